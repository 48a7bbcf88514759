"""Members of different regions: compression, other kinds of servers, and a cut in a snapshot."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path

import pytest

from tests.harness import wire
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.ensemble import ZKD
from tests.harness.secured import between_members
from tests.harness.waiting import until_async
from tests.integration.ensembles.load import clients
from tests.integration.ensembles.scenes import cases, same_trees
from tests.performance.regions.line import HOME, regions
from tests.performance.regions.traffic import OBSERVER, connect, fill
from tests.performance.regions.values import json_values, random_values

APART = {"region.east": "1", "region.west": "2,3"}


def compressed_with(members: AsyncEnsemble, sid: int) -> set[int]:
    found = re.findall(r"quorum\.remote .*sid=(\d+) compressed=true", members.log_from(sid), re.I)
    return set(map(int, found))


async def rejoins_under_load(members: AsyncEnsemble) -> None:
    """Member 1 comes back with its data, and then without them."""
    async with clients(members) as load:
        await load.served()
        for keep in (True, False):
            await members.replace(1, members.kinds[1], keep=keep)
            await members.caught_up()
            await load.served()
        await load.come_to_rest()
        await same_trees(members)


async def test_only_the_connection_between_regions_is_compressed(tmp_path: Path) -> None:
    async with AsyncEnsemble("ZZZ", settings=APART | between_members(tmp_path)) as members:
        await members.start_led_by(3)
        await rejoins_under_load(members)
        assert [compressed_with(members, sid) for sid in (1, 2, 3)] == [{3}, set(), {1}]
        assert "quorum.logged_in" in members.log_from(3)
        figures = await members.monitor(3)
        before, after = (
            float(figures[f"zk_zkd_compression_{side}_bytes_total"]) for side in ("input", "output")
        )
        assert 0 < after < before


@pytest.mark.parametrize("compression", ["true", "false"])
async def test_a_remote_observer_follows_an_observer_master(compression: str) -> None:
    settings = {"observerMasterPort": "2191", "quorum.compression": compression}
    async with regions(ZKD, settings=settings) as (members, line):
        await members.start(*HOME[1:])
        await asyncio.to_thread(fill, members, json_values(), 1_000_000)
        before = line.carried()
        await members.start(OBSERVER)
        assert (line.carried() - before < 400_000) == (compression == "true")
        assert compressed_with(members, OBSERVER) == ({2} if compression == "true" else set())
        with connect(members, OBSERVER) as client:
            client.ask(wire.SET_DATA, wire.set_data("/group-0", b"from far away", -1))
            client.close()
        await same_trees(members, *HOME[1:], OBSERVER)


@cases("AZZ", "ZZA")
async def test_apache_zookeeper_in_another_region(kinds: str) -> None:
    async with AsyncEnsemble(kinds, settings=APART) as members:
        await members.start_led_by(3)
        await rejoins_under_load(members)
        assert not any("quorum.remote" in members.log_from(sid) for sid in members.kinds)


@pytest.mark.parametrize("masters", [{}, {"observerMasterPort": "2191"}], ids=["leader", "master"])
async def test_a_snapshot_resumes_after_a_cut(masters: dict[str, str]) -> None:
    size = 12_000_000
    settings = {"tickTime": "1000", "initLimit": "6"} | masters
    settings |= {"log.retain": "10", "history.retain": "off"}  # only the transfer keeps rows
    async with regions(ZKD, settings=settings) as (members, line):
        await members.start(*HOME[1:])
        await members.start(HOME[0])
        await asyncio.to_thread(fill, members, random_values(), size)
        members.spawn(OBSERVER)

        async def half_has_arrived() -> bool:
            return line.carried() > size / 2

        async def has_given_up() -> bool:
            return "role=looking" in members.log_from(OBSERVER).partition("by=SNAP")[2]

        await until_async(half_has_arrived, 60, members.tails)
        line.cut()
        with connect(members, HOME[0]) as client:
            client.ask(wire.CREATE, wire.create("/meanwhile", b"", wire.OPEN, 0))
            for n in range(50):
                client.ask(wire.CREATE, wire.create(f"/meanwhile/{n}", b"", wire.OPEN, 0))
            client.close()
        await until_async(has_given_up, 60, members.tails)
        line.heal()
        await members.serving(OBSERVER)
        assert "/meanwhile" in await same_trees(members)
        resumed = re.findall(r"snapshot\.resumed .*offset=(\d+)", members.log_from(OBSERVER))
        assert int(resumed[0]) > size / 4
        assert line.carried() < 1.5 * size
        assert len(list((members.member_folder(OBSERVER) / "data").glob("tree-*.db"))) == 1
