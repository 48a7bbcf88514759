"""A member whose tree is not the others': found at the next transaction, out of service, healed.

The difference is made in the stopped member's database, with checksums that agree: nothing but the
digests of transactions can tell.
"""

from __future__ import annotations

import asyncio
import json
import time
from pathlib import Path

import apsw
import pytest
from click.testing import CliRunner

from tests.harness import wire
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.ensemble import APACHE
from tests.harness.waiting import until_async
from tests.integration.ensembles.scenes import cases, same_trees
from zkd.cli.doctor import doctor
from zkd.storage.treefile import sums
from zkd.storage.treefile.reader import open_tree

WITHIN_S = 60.0


async def flushed(members: AsyncEnsemble, *sids: int, path: str) -> None:
    """Wait until the trees of these members on the disk have a znode, not their logs alone: a
    server that is stopped may have no time for that."""
    end = time.monotonic() + WITHIN_S
    for sid in sids:
        data = members.member_folder(sid) / "data"
        while True:
            tree = open_tree(data, data, cache_bytes=1 << 20)
            try:
                if tree.node(path) is not None:
                    break
            finally:
                tree.close()
            assert time.monotonic() < end, f"{path} is not in the tree of {sid}"
            await asyncio.sleep(0.02)  # between two looks, not instead of one


def spoil(data: Path, path: str, value: bytes) -> None:
    """Give a znode another value in the tree of a server that does not run."""
    (tree,) = data.glob("tree-*.db")
    db = apsw.Connection(str(tree))
    parent, _, name = path.rpartition("/")
    told = (value, sums.sum_of(value), parent, name)
    db.execute("UPDATE node SET data = ?, data_sum = ? WHERE parent = ? AND name = ?", told)
    assert db.changes() == 1
    db.close()


def write(members: AsyncEnsemble, sid: int, *paths: str, create: bool = False) -> None:
    host, port = members.address(sid)
    client = wire.Client(port, 20.0, host)
    try:
        for path in paths:
            if create:
                told = client.call(wire.CREATE, wire.create(path, b"right", wire.OPEN, 0))
            else:
                told = client.call(wire.SET_DATA, wire.set_data(path, b"next", -1))
            assert told[0] == 0
    finally:
        client.drop()


async def logged(members: AsyncEnsemble, sid: int, text: str) -> None:
    """Wait until a member has logged this."""
    await until_async(
        lambda: text in members.log_from(sid),
        why=lambda: f"{text!r} is not logged\n{members.tails()}",
    )


def compared(members: AsyncEnsemble, *options: str) -> tuple[int, str]:
    """Exit status and output of `zkd doctor digest`; asked again while it is 2 with all members
    there: one was late with its answer."""
    servers = ",".join(f"{host}:{port}" for host, port in members.addresses())
    end = time.monotonic() + WITHIN_S
    while True:
        done = CliRunner().invoke(doctor, ["digest", servers, *options])
        whole = all(server.running for server in members.servers.values())
        if done.exit_code != 2 or not whole or time.monotonic() > end:
            return done.exit_code, done.output


async def healed(members: AsyncEnsemble, sid: int, before: dict[int, int]) -> None:
    """It says what was wrong, keeps that, and has the others' tree from a snapshot. `before`: where
    the logs of those ended that need none."""
    await logged(members, sid, "member.diverged ")
    await logged(members, sid, "snapshot.installed")
    await logged(members, sid, "member.divergence_over")
    await members.serving()
    await members.caught_up()
    await same_trees(members)
    data = members.member_folder(sid) / "data"
    assert not (data / "diverged.json").exists()
    (kept,) = data.glob("diverged-*.json")
    assert json.loads(kept.read_text())["zxid"].startswith("0x")
    assert (await members.monitor(sid))["zk_zkd_divergences_total"] == "1"
    for other, end in before.items():
        assert "snapshot.installed" not in members.log_from(other, end)


@cases("ZZZ", "ZAA")
async def test_a_follower_whose_tree_differs_is_healed_by_a_snapshot(kinds: str) -> None:
    async with AsyncEnsemble(kinds) as members:
        await members.start_led_by(3)
        write(members, 3, "/a", "/b", create=True)
        await members.caught_up()
        await flushed(members, 1, path="/a")
        await members.stop(1)
        spoil(members.member_folder(1) / "data", "/a", b"wrong")
        await members.start(1)
        write(members, 3, "/b")  # the spoiled znode has no part in it
        assert "member.diverged " not in members.log_from(1)
        others = () if APACHE in kinds else (2, 3)
        before = {sid: members.log_end(sid) for sid in others}
        write(members, 3, "/a")
        await healed(members, 1, before)
        assert await members.leader() == 3
        status, output = compared(members, "--advance")
        assert status == 0, output
        assert "are equal" in output


@cases("ZZZ")
async def test_a_leader_whose_tree_differs_steps_down_and_is_healed(kinds: str) -> None:
    """Its followers agree with each other: they take nothing of its tree."""
    async with AsyncEnsemble(kinds) as members:
        await members.start_led_by(3)
        write(members, 3, "/a", create=True)
        await members.caught_up()
        await flushed(members, 3, path="/a")
        await members.stop(1, 2, 3)
        spoil(members.member_folder(3) / "data", "/a", b"wrong")
        await members.start(2, 3)
        await members.start(1)
        assert await members.leader() == 3
        before = {sid: members.log_end(sid) for sid in (1, 2)}
        with pytest.raises((ConnectionError, wire.ServerSilent)):
            write(members, 3, "/a")
        await healed(members, 3, before)
        assert await members.leader() in (1, 2)
        write(members, 3, "/a")
        assert compared(members)[0] == 0


@cases("ZZ")
async def test_digests_are_compared_and_the_status_tells(kinds: str) -> None:
    async with AsyncEnsemble(kinds) as members:
        await members.start()
        write(members, 1, "/a", create=True)
        await members.caught_up()
        status, output = compared(members, "--json")
        assert status == 0, output
        assert json.loads(output)["alike"] is True
        await members.stop(1)
        assert compared(members)[0] == 2
