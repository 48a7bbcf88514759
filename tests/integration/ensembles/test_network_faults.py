"""Real processes over real networks: cables pulled, networks parted, frames delayed."""

from __future__ import annotations

import asyncio
import itertools
import statistics
import time
from collections.abc import Awaitable, Callable

import pytest

from tests.faults.chaos.client import Client
from tests.faults.chaos.history import History
from tests.harness.async_ensemble import QUICK, SYNC_LIMIT_S, AsyncEnsemble
from tests.harness.network import Network
from tests.integration.ensembles.load import EnsembleLoad, clients
from tests.integration.ensembles.scenes import cases, quickest, same_trees

pytestmark = pytest.mark.needs("namespaces")

MIXED = ("AAZ", "ZZA")
KINDS = ("AAA", *MIXED, "ZZZ")
SETTLED_MS = 30_000


def run(network: Network, kinds: str, work: Callable[[AsyncEnsemble], Awaitable[None]]) -> None:
    """Three members on the network, 3 leading; `work` is where their clients are."""

    async def whole() -> None:
        async with AsyncEnsemble(kinds, settings=QUICK, hosts=network) as members:
            await members.start_led_by(3)
            await work(members)

    with network.inside():
        asyncio.run(whole())


async def end(load: EnsembleLoad, members: AsyncEnsemble) -> None:
    await load.served()
    await load.come_to_rest()
    await same_trees(members)


@pytest.mark.alone
@cases(*KINDS)
def test_clients_write_again_within_a_second_of_the_leaders_death(
    network: Network, kinds: str
) -> None:
    """Of three leaders' deaths one may take longer (the machine is not ours alone), but not longer
    than nobody being told would."""

    async def work(members: AsyncEnsemble) -> None:
        async with clients(members) as load:

            async def three_deaths() -> float:
                took = []
                for _ in range(3):
                    leader = await members.leader()
                    load.note(f"kill the leader, {leader}")
                    members.kill(leader)
                    took.append(await load.served())
                    await members.start(leader)
                    await members.caught_up()
                print("writers waited (s):", [round(one, 2) for one in took])
                assert max(took) < 2 * SYNC_LIMIT_S
                return statistics.median(took)

            await load.served()
            assert await quickest(three_deaths, 1.0) < 1.0
            await end(load, members)

    run(network, kinds, work)


@pytest.mark.alone
@cases(*KINDS)
def test_clients_write_again_when_the_leader_is_cut_off(network: Network, kinds: str) -> None:
    """Nobody is told: the others notice by what they do not hear. Twice syncLimit is the worst."""

    async def work(members: AsyncEnsemble) -> None:
        async with clients(members) as load:

            async def cut_off() -> float:
                leader = await members.leader()
                load.note(f"unplug the leader, {leader}")
                network.unplug(leader)
                took = await load.served()
                await members.leader(*members.places.keys() - {leader})
                await members.mode_is(leader, "")
                load.note("plug it in")
                network.heal()
                await members.mode_is(leader, "follower")
                await members.caught_up()
                return took

            await load.served()
            assert await quickest(cut_off, 2 * SYNC_LIMIT_S) < 2 * SYNC_LIMIT_S
            await end(load, members)

    run(network, kinds, work)


@cases(*KINDS)
@pytest.mark.parametrize("alone", [1, 3], ids=["follower", "leader"])
def test_a_minority_serves_no_write_and_catches_up_when_healed(
    network: Network, kinds: str, alone: int
) -> None:
    rest = [sid for sid in (1, 2, 3) if sid != alone]

    async def work(members: AsyncEnsemble) -> None:
        history = History()
        lone = Client(0, members.addresses(alone), history, SETTLED_MS)
        await lone.start()
        await lone.create("/alone", "before")
        async with clients(members, at=rest) as load:
            await load.served()
            load.note(f"part {alone} from {rest}")
            network.part([alone], rest)
            asked = asyncio.create_task(lone.set("/alone", "parted"))
            await members.mode_is(alone, "")
            await load.served()
            assert not (await asked).answered  # zkd closes the connection after election.wait
            load.note("heal")
            network.heal()
            await members.serving(alone)
            await members.caught_up()
            assert (await lone.set("/alone", "healed")).answered
            await end(load, members)
        await lone.close()

    run(network, kinds, work)


@cases(*KINDS)
@pytest.mark.parametrize("fault", ["deafen", "mute"])
def test_a_leader_that_is_heard_or_hears_one_way_only_is_replaced(
    network: Network, kinds: str, fault: str
) -> None:
    """Its followers may still hear its pings, or it theirs: neither is enough to lead."""

    async def work(members: AsyncEnsemble) -> None:
        async with clients(members) as load:
            await load.served()
            load.note(f"{fault} the leader")
            getattr(network, fault)(3)
            assert await members.leader(1, 2) in (1, 2)
            await load.served()
            await members.mode_is(3, "")
            load.note("heal")
            network.heal()
            await members.mode_is(3, "follower")
            await members.caught_up()
            await end(load, members)

    run(network, kinds, work)


@pytest.mark.alone
@cases(*KINDS)
def test_a_far_follower_slows_nobody_else_and_stays_in_step(network: Network, kinds: str) -> None:
    far_ms = 40.0

    async def work(members: AsyncEnsemble) -> None:
        network.delay(1, far_ms)
        await members.serving(1)
        near = Client(0, members.addresses(3), History(), SETTLED_MS)
        far = Client(1, members.addresses(1), History(), SETTLED_MS)
        await near.start()
        await far.start()
        await near.create("/far", "")
        times = []
        for number in range(50):
            begin = time.monotonic()
            assert (await near.set("/far", str(number))).answered
            times.append(time.monotonic() - begin)
        assert statistics.median(times) < 2 * far_ms / 1000  # the way there and back
        begin = time.monotonic()
        assert (await far.sync("/far")).answered
        assert time.monotonic() - begin > 2 * far_ms / 1000
        assert (await far.get("/far")).states[0].value == "49"
        await near.close()
        await far.close()
        await same_trees(members)

    run(network, kinds, work)


def test_the_only_one_of_five_voters_that_reaches_the_others_is_elected() -> None:

    async def work(network: Network) -> None:
        async with AsyncEnsemble("ZZZZZ", settings=QUICK, hosts=network) as members:
            await members.start_led_by(5)
            async with clients(members) as load:
                await load.served()
                load.note("only the links of 1 remain")
                for one, other in itertools.combinations((2, 3, 4, 5), 2):
                    network.sever(one, other)
                await members.mode_is(1, "leader")
                for sid in (2, 3, 4, 5):
                    await members.mode_is(sid, "follower")
                await end(load, members)

    with Network(5) as network, network.inside():
        asyncio.run(work(network))
