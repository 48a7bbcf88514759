"""A write is answered when the log on enough disks has been synced since it was sent.

The servers run with a library that writes down each sync of a file (sync_counter.c).
"""

from __future__ import annotations

import subprocess
from collections import Counter
from pathlib import Path

import pytest

from tests.harness import wire
from zkd import testing

SOURCE = Path(__file__).parent / "sync_counter.c"
WRITES = 30
LOG = "transactions.db-wal"


class Syncs:
    """The syncs of logs that servers have done, by the path of the log."""

    def __init__(self, file: Path) -> None:
        self._file = file

    def counts(self) -> Counter[str]:
        lines = self._file.read_text().splitlines() if self._file.exists() else []
        return Counter(line for line in lines if line.endswith(LOG))


@pytest.fixture(name="syncs")
def _syncs(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Syncs:
    library = tmp_path / "sync_counter.so"
    subprocess.run(
        ["gcc", "-shared", "-fPIC", "-Wall", "-o", str(library), str(SOURCE), "-ldl"], check=True
    )
    monkeypatch.setenv("LD_PRELOAD", str(library))
    monkeypatch.setenv("ZKD_SYNCS", str(tmp_path / "syncs"))
    return Syncs(tmp_path / "syncs")


def synced_logs(syncs: Syncs, host: str, port: int) -> list[int]:
    """How many logs were synced between the request and the answer of each of some writes."""
    client = wire.Client(port, 30.0, host)
    synced = []
    for number in range(WRITES):
        before = syncs.counts()
        err, _ = client.call(wire.CREATE, wire.create(f"/n{number}", b"x", wire.OPEN, 0))
        assert err == 0
        synced.append(len(syncs.counts() - before))
    client.close()
    return synced


def test_each_write_is_synced_before_it_is_answered(syncs: Syncs) -> None:
    with testing.server() as server:
        assert synced_logs(syncs, server.host, server.port) == [1] * WRITES


def test_each_write_is_synced_by_a_majority_before_it_is_answered(syncs: Syncs) -> None:
    with testing.ensemble(3) as ensemble:
        leader = ensemble.leader()
        assert min(synced_logs(syncs, leader.host, leader.port)) >= 2


def test_a_server_without_syncs_is_noticed(syncs: Syncs) -> None:
    """What the other tests rely on."""
    with testing.server({"forceSync": "no"}) as server:
        assert sum(synced_logs(syncs, server.host, server.port)) == 0
