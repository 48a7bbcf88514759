"""A lost reconfiguration keeps a member of Apache ZooKeeper out, until the nemesis repairs it."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from tests.faults.nemesis.site import SUPERUSER, Site
from tests.faults.nemesis.topology import Topology
from tests.harness import wire
from tests.harness.network import Network
from tests.harness.servers import ROOT, folder_for
from tests.harness.waiting import until_async
from tests.harness.words import four_letters_async
from tests.integration.ensembles.scenes import same_trees

pytestmark = [pytest.mark.suite("faults"), pytest.mark.needs("namespaces", "java")]

WITHIN_S = 120.0
"""More than a busy machine needs."""
STAYS_OUT_S = 7.0
"""Apache ZooKeeper asks for a leader six times in this time."""


@pytest.fixture(params=["AAA", "ZZA"])
def site(request: pytest.FixtureRequest) -> Iterator[Site]:
    topology = Topology(request.param, voters=3)
    with folder_for("nemesis") as folder, Network(3) as network, network.inside():
        site = Site(folder, topology, network, own_disks=False, checkout=ROOT)
        site.settings["syncLimit"] = "480"  # the leader outlasts its frozen followers
        with site.equipped():
            yield site


async def lose_reconfig(site: Site) -> list[int]:
    """Only the leader stores the removal of a follower. All members are down then; their ranks."""
    await site.start()
    leader, *followers = await site.ranks()
    assert not site.runs_zkd(leader)
    host, port = site.address(leader)
    with wire.Client(port, WITHIN_S, host) as client:
        client.ask(wire.AUTH, wire.auth("digest", SUPERUSER))
        for sid in followers:
            site.freeze(sid)
        lists = b"".join(map(wire.text, (None, str(followers[0]), None)))
        client.begin(wire.RECONFIG, lists + wire.long(-1))
        await until_async(lambda: (one := site.proposal(leader)) and len(one.voters()) == 2)
        assert not await site.drop_lost_reconfig(leader), "it can still be committed"
        site.kill(leader, *followers)
    return [leader, *followers]


def test_a_member_with_a_lost_reconfig_joins_only_after_the_repair(site: Site) -> None:
    async def play() -> None:
        stuck, *others = await lose_reconfig(site)
        await site.start(*others)
        site.spawn(stuck)
        await until_async(lambda: four_letters_async(site.address(stuck), "srvr"), WITHIN_S)
        await asyncio.sleep(STAYS_OUT_S)
        assert not await site.mode(stuck)

        async with asyncio.TaskGroup() as group:
            manager = group.create_task(site.restart_what_exits())
            await site.mode_is(stuck, "follower", WITHIN_S)
            manager.cancel()
        assert await same_trees(site)
        assert not site.exits

    asyncio.run(play())
