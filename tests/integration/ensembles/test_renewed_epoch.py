"""Apache ZooKeeper follows a leader that was restored or recovered.

Such a leader skips more than 1,024 epochs, and its first transaction is a multi without operations.
"""

from __future__ import annotations

import re
import struct

import pytest

from tests.harness import wire
from tests.harness.async_ensemble import AsyncEnsemble
from tests.integration.ensembles.scenes import DIFF, SNAP, Rejoin, same_trees
from zkd.base.jute.protocol import Op
from zkd.cli import main

pytestmark = pytest.mark.needs("apache")
KINDS = "AZZ"


def create(members: AsyncEnsemble, sid: int, path: str) -> None:
    host, port = members.address(sid)
    with wire.Client(port, 60.0, host) as client:
        assert client.call(wire.CREATE, wire.create(path, b"", wire.OPEN, 0))[0] == 0
        client.close()


def config(members: AsyncEnsemble, sid: int) -> str:
    return str(members.member_folder(sid) / "zoo.cfg")


def apache_has_empty_multi(members: AsyncEnsemble, zxid: int) -> bool:
    """Whether member 1 has logged a header (zxid, any time, type) with a list of no operations."""
    before, after = struct.pack(">q", zxid), struct.pack(">ii", Op.MULTI, 0)
    record = re.compile(re.escape(before) + b".{8}" + re.escape(after), re.S)
    logs = members.member_folder(1).glob("data/version-2/log.*")
    return any(record.search(log.read_bytes()) for log in logs)


async def diverge(members: AsyncEnsemble) -> str:
    """Stop member 1 after /kept, and the others after /later; return a snapshot of /kept."""
    await members.start_led_by(3)
    create(members, 3, "/kept")
    await members.at_rest()
    snapshot = str(members.folder / "kept.zkd")
    assert main(["snapshot", config(members, 3), "--output", snapshot]) == 0
    await members.stop(1)
    create(members, 3, "/later")
    await members.stop(2, 3)
    return snapshot


async def follows_and_restarts(members: AsyncEnsemble, *sids: int, logged: bool = True) -> set[str]:
    """Check member 1 before and after a restart from its own log; return the paths of the tree.

    `logged`: whether member 1 got the empty multi as a transaction, and not in a snapshot."""
    assert await members.leader() == 3
    create(members, 1, "/renewed")
    epoch = await members.zxid(3) >> 32
    assert epoch > 1024
    assert apache_has_empty_multi(members, epoch << 32 | 1) == logged
    await same_trees(members, *sids)

    members.kill(1)
    rejoin = Rejoin(members, 1)
    await members.start(1)
    await members.serving(*sids)
    assert rejoin.first == DIFF
    create(members, 1, "/restarted")
    tree = await same_trees(members, *sids)
    assert (await members.monitor(1))["zk_digest_mismatches_count"] == "0"
    assert list(members.complaints()) == []
    return {path for path in tree if not path.startswith("/zookeeper")}


@pytest.mark.parametrize("way", ["broadcast", "snapshot"])
async def test_apache_zookeeper_follows_a_restored_leader(way: str) -> None:
    async with AsyncEnsemble(KINDS) as members:
        snapshot = await diverge(members)
        for sid in (2, 3):
            assert main(["restore", snapshot, config(members, sid), "--replace"]) == 0
        # The leader proposes nothing before it has a quorum.
        early = way == "broadcast"
        first, last = (1, 2) if early else (2, 1)
        rejoin = Rejoin(members, 1)
        await members.start(first, 3)
        await members.start(last)
        assert rejoin.first == (DIFF if early else SNAP)
        paths = await follows_and_restarts(members, 1, 2, 3, logged=early)
        assert paths == {"/", "/kept", "/renewed", "/restarted"}


async def test_apache_zookeeper_is_added_to_a_recovered_server() -> None:
    """Its data lacks the ID of the recovered ensemble, so it gets a snapshot."""
    async with AsyncEnsemble(
        KINDS, settings={"reconfigEnabled": "true", "skipACL": "yes"}
    ) as members:
        await diverge(members)
        assert main(["ensemble", "recover", config(members, 3), "--yes"]) == 0
        members.servers[3].spawn({})  # with the configuration that the recovery has written
        await members.serving(3)
        del members.places[2]
        rejoin = Rejoin(members, 1)
        await members.start(1)
        assert rejoin.first == SNAP
        host, port = members.address(3)
        line = f"1={members.places[1].line};{members.places[1].client_port}"
        assert main(["ensemble", "add", line, "-s", f"{host}:{port}"]) == 0
        paths = await follows_and_restarts(members, 1, 3, logged=False)
        assert paths == {"/", "/kept", "/later", "/renewed", "/restarted"}
