"""Configurations as people write them: see configurations.py."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.compatibility.conformance.configurations import Difference, compare

ALONE = """\
# what a template leaves behind whose variables are not set
dataDir=/var/lib/zookeeper
clientPort=2181
clientPortAddress=
snapCount=
maxCnxns=
autopurge.purgeInterval=0
ssl.keyStore.location=
globalOutstandingLimit=0
maxBatchSize=0
flushDelay=-1
minSessionTimeout=0
cnxTimeout=0
snapshot.compression.method=none
request_throttle_stall_time=0
initLimit=0
"""
MEMBER = """\
tickTime=2000
initLimit=10
syncLimit=5
dataDir=/data
dataLogDir=/datalog
clientPort=2181
autopurge.purgeInterval=1
autopurge.snapRetainCount=1
electionPortBindRetry=-1
extendedTypesEnabled=true
server.0=zk-0.zk.default.svc.cluster.local:2888:3888
server.1=zk-1.zk.default.svc.cluster.local:2888:3888:participant
server.2=[2001:db8::2]:2888:3888
server.10=far:2888:3888:observer
"""
REFUSED = "dataDir=/data\nclientPort=2181\nlocalSessionsEnabled=yes\n"


@pytest.mark.needs("java")
def test_both_read_the_same(tmp_path: Path) -> None:
    texts = {
        "alone": ALONE,
        "member": MEMBER,
        "refused": REFUSED,
        "blank": MEMBER + "server.3=a:1:2 ",
    }
    paths = [tmp_path / name for name in texts]
    for path, text in zip(paths, texts.values(), strict=True):
        path.write_text(text)
    found = compare(paths)
    [blank] = found.pop(tmp_path / "blank")
    assert isinstance(blank, Difference)
    assert blank.reason == "zkd ignores blanks at the end of a server line"
    assert list(found.values()) == [[], [], []]
