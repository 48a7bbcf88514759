"""Three servers of one kind become three of the other, one at a time, under load; and back.

Nobody notices but by reconnecting: no session ends, no write is lost, and the tree is the same at
the end, node by node and Stat by Stat.
"""

from __future__ import annotations

import asyncio
from contextlib import ExitStack, closing
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from tests.harness import wire
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.commands import zkd_process
from tests.harness.trees import furnish, tree_of
from tests.harness.waiting import until_async
from tests.integration.ensembles.load import SHAPE, EnsembleLoad, clients
from tests.integration.ensembles.scenes import below, cases, same_trees
from zkd.ops.migration import old_server
from zkd.ops.migration.record import read_record
from zkd.zab.sessions.tracker import password_of

TOP = "/furnished"


async def move_to(members: AsyncEnsemble, load: EnsembleLoad, kinds: str, *, keep: bool) -> None:
    """Followers first, the leader last: clients see one election."""
    leader = await members.leader()
    for sid in sorted(members.places, key=lambda sid: (sid == leader, sid)):
        load.note(f"{members.kinds[sid]} to {kinds[sid - 1]} as {sid}")
        await members.replace(sid, kinds[sid - 1], keep=keep)
        await load.served()


@cases("AAA-AAA", "AAA-ZZZ")
async def test_servers_are_replaced_one_at_a_time_and_back(kinds: str) -> None:
    """Back on the folders they had: those are old, and are brought up to date."""
    before, after = kinds.split("-")
    async with AsyncEnsemble(before) as members:
        await members.start_led_by(3)
        furnish(members.address(1), TOP)
        written = below(await tree_of(members.address(2)), TOP)
        async with clients(members) as load:
            await move_to(members, load, after, keep=False)
            await load.served()
            furnish(members.address(2), "/between")
            await move_to(members, load, before, keep=after != before)
            await load.come_to_rest()
            tree = await same_trees(members)
            assert below(tree, TOP) == written
            assert len(below(tree, "/between")) == len(written)


def has_secret_passwords(members: AsyncEnsemble) -> bool:
    host, port = members.address(1)
    with closing(wire.Client(port, 30.0, host)) as client:
        return client.session.password != password_of(client.session.session)


def stop_zkd(config: Path) -> None:
    if record := read_record(config):
        record.new.stop()


@pytest.mark.needs("apache")
async def test_zkd_migrate_switches_each_member_under_load_and_back() -> None:
    """The members are processes without a service manager. Member 3 leads, and goes last."""
    async with AsyncEnsemble("AAA", settings={"maxSessionTimeout": "60000"}) as members:
        await members.start_led_by(3)
        furnish(members.address(1), TOP)
        written = below(await tree_of(members.address(2)), TOP)
        hosts = ",".join(f"{host}:{port}" for host, port in members.addresses())
        with ExitStack() as cleanup:

            async def migrate(sid: int, option: str, *more: str) -> None:
                new = members.folder / f"{sid}-new"
                places = ["--output", new / "zoo.cfg", "--set", f"dataDir={new}/data"]
                load.note(f"zkd migrate {option} on {sid}")
                old = members.member_folder(sid)
                words = ["migrate", old, *places, "-s", hosts, option, *more]
                await asyncio.to_thread(zkd_process, *words)
                assert ("zkd" in await members.answer(sid, "srvr")) == (option == "--switch")
                await load.served()

            for sid, server in members.servers.items():
                cleanup.callback(old_server.find(server.config).service.stop)
                cleanup.callback(stop_zkd, members.folder / f"{sid}-new" / "zoo.cfg")
            async with clients(members, shape=replace(SHAPE, timeout_ms=60_000)) as load:
                for sid in (1, 2, 3):
                    await migrate(sid, "--switch")
                furnish(members.address(2), "/between")
                await until_async(partial(has_secret_passwords, members))
                leader = await members.leader()
                for sid in sorted(members.places, key=lambda sid: sid == leader):
                    # The load's short sessions have secret passwords, and end before they can move.
                    await migrate(sid, "--switch-back", "--yes")
                await load.come_to_rest()
                tree = await tree_of(members.address(await members.leader()))
                assert below(tree, TOP) == written
                assert len(below(tree, "/between")) == len(written)
