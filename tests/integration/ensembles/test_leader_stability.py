"""What does not unseat a leader, what a planned stop costs, how far away an observer may be."""

from __future__ import annotations

import asyncio
import statistics
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.faults.chaos.client import Client
from tests.faults.chaos.history import History
from tests.harness import wire
from tests.harness.async_ensemble import QUICK, AsyncEnsemble
from tests.harness.network import Network
from tests.integration.ensembles.load import clients
from tests.integration.ensembles.scenes import DIFF, Rejoin, cases, quickest, same_trees

FAR_MS = 40.0


@pytest.fixture
def network() -> Iterator[Network]:
    with Network(4) as network:
        yield network


async def epoch(members: AsyncEnsemble, sid: int) -> int:
    return await members.zxid(sid) >> 32


@pytest.mark.alone
@cases("ZZZ")
async def test_each_leader_has_an_epoch_of_its_own_and_a_planned_stop_costs_less_than_a_second(
    kinds: str,
) -> None:
    """With tickTime as it comes: nobody waits for a limit. Epochs go on over a start of all."""
    async with AsyncEnsemble(kinds, settings={"tickTime": "2000"}) as members:
        await members.start_led_by(3)
        epochs = []
        async with clients(members) as load:

            async def three_stops() -> float:
                gaps = []
                for _ in range(3):
                    await load.served()
                    leader = await members.leader()
                    epochs.append(await epoch(members, leader))
                    load.note(f"stop the leader, {leader}")
                    stopping = asyncio.create_task(members.stop(leader))
                    gaps.append(await load.served_during(stopping))
                    await stopping
                    await members.start(leader)
                print("writers waited (s):", [round(gap, 2) for gap in gaps])
                return statistics.median(gaps)

            assert await quickest(three_stops, 1.0) < 1.0
            await load.served()
            epochs.append(await epoch(members, await members.leader()))
            await load.come_to_rest()
            await same_trees(members)
        assert epochs == list(range(epochs[0], epochs[0] + len(epochs)))
        await members.stop(1, 2, 3)
        await members.start()
        async with clients(members, seed=2) as load:
            await load.served()
            assert await epoch(members, 1) > epochs[-1]


@pytest.mark.alone
@cases("ZZZ")
async def test_a_server_that_comes_and_goes_unseats_nobody(kinds: str) -> None:
    """Killed, stopped, standing still: what it votes for when it is back moves no leader. Nor does
    a leader that stands still for a moment lose its place."""
    settings = {"tickTime": "500", "syncLimit": "8", "heartbeat.timeout": "2s"}
    async with AsyncEnsemble(kinds, settings=settings) as members:
        await members.start_led_by(3)
        async with clients(members) as load:
            await load.served()
            began = await epoch(members, 3)
            for number in range(6):
                load.note(f"{number}: 1 goes and comes, 3 hesitates")
                if number % 3 == 0:
                    members.kill(1)
                    await load.served()
                    await members.start(1)
                elif number % 3 == 1:
                    await members.stop(1)
                    await members.start(1)
                else:
                    members.freeze(1)
                    await asyncio.sleep(4.5)  # longer than syncLimit: how long it stands still
                    members.thaw(1)
                    await members.serving(1)
                members.freeze(3)
                await asyncio.sleep(0.5)  # below the timeout: how long it stands still
                members.thaw(3)
                await load.served()
            assert await members.leader() == 3
            assert await epoch(members, 3) == began
            await load.come_to_rest()
            await same_trees(members)


@cases("ZZZ", "AAA")
async def test_two_of_three_killed_are_served_again_when_one_is_back(kinds: str) -> None:
    async with AsyncEnsemble(kinds, settings=QUICK) as members:
        await members.start_led_by(3)
        async with clients(members) as load:
            await load.served()
            load.note("kill 2 and 3")
            members.kill(2, 3)
            await members.mode_is(1, "")
            members.spawn(2)
            began = time.monotonic()
            await load.served()
            took = time.monotonic() - began
            print(f"{kinds}: writes {took:.2f} s after the start of the second server")
            assert took < 30.0
            await members.start(3)
            await load.come_to_rest()
            await same_trees(members)


@cases("ZZZz")
async def test_an_observer_has_a_log_and_comes_back_by_diff(kinds: str) -> None:
    """However much was written meanwhile: the limit is out of reach."""
    settings = {"commitLogCount": "1000000"}
    async with AsyncEnsemble(kinds.upper(), observers=[4], settings=settings) as members:
        await members.start_led_by(3)
        async with clients(members, at=[1, 2, 3]) as load:
            await load.served()
            members.kill(4)
            await load.served()
            rejoin = Rejoin(members, 4)
            await members.start(4)
            assert rejoin.first == DIFF
            await members.caught_up(4)
            await load.come_to_rest()
            await same_trees(members)


@pytest.mark.needs("namespaces")
@pytest.mark.alone
@cases("ZZZz")
async def test_an_observer_far_away_reads_at_once(network: Network, kinds: str) -> None:
    """80 ms to the voters and back: that is what a write takes there, and a read nothing."""
    with network.inside():
        far = AsyncEnsemble(kinds.upper(), observers=[4], settings=QUICK, hosts=network)
        async with far as members:
            await members.start_led_by(3)
            network.delay(4, FAR_MS)
            await members.serving(4)
            client = Client(0, members.addresses(4), History(), 10_000)
            await client.start()
            times: dict[str, list[float]] = {"set": [], "get": []}
            await client.create("/far", "")
            for number in range(30):
                begin = time.monotonic()
                assert (await client.set("/far", str(number))).answered
                times["set"].append((time.monotonic() - begin) * 1000)
                begin = time.monotonic()
                assert (await client.get("/far")).states[0].value == str(number)
                times["get"].append((time.monotonic() - begin) * 1000)
            await client.close()
            middle = {name: statistics.median(ms) for name, ms in times.items()}
            print({name: (round(min(ms), 2), round(middle[name], 2)) for name, ms in times.items()})
            assert min(times["get"]) < 2.0  # the machine's other work can only add to it
            assert middle["get"] < 2 * FAR_MS  # the way there and back
            assert 2 * FAR_MS < min(times["set"]) < 3 * FAR_MS
            assert middle["set"] < 4 * FAR_MS  # there and back twice


@pytest.mark.needs("namespaces")
@cases("ZZZ")
async def test_a_leader_that_is_cut_off_answers_no_sync(network: Network, kinds: str) -> None:
    """Before it can know: others may lead and have written. (Apache's answers at once.)"""
    with network.inside():
        async with AsyncEnsemble(kinds, settings=QUICK, hosts=network) as members:
            await members.start_led_by(3)
            host, port = members.address(3)
            client = wire.Client(port, 10.0, host)
            assert client.call(wire.SYNC, wire.text("/"))[0] == 0
            network.unplug(3)
            with pytest.raises(ConnectionError):
                await asyncio.to_thread(client.call, wire.SYNC, wire.text("/"))
            client.drop()
            network.heal()
            await members.serving(3)


def see_syncs(members: AsyncEnsemble) -> None:
    """What was written at member 2 can be read at each member after a sync there."""
    host, port = members.address(2)
    with wire.Client(port, 10.0, host) as writer:
        assert writer.call(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))[0] == 0
        for sid in members.places:
            host, port = members.address(sid)
            with wire.Client(port, 10.0, host) as reader:
                for number in range(50):
                    data = f"{sid}-{number}".encode()
                    assert writer.call(wire.SET_DATA, wire.set_data("/a", data, -1))[0] == 0
                    assert reader.call(wire.SYNC, wire.text("/a"))[0] == 0
                    err, reply = reader.call(wire.GET_DATA, wire.watched("/a"))
                    assert (err, reply[4 : 4 + len(data)]) == (0, data)


@cases("ZZZz", "AAZa", "ZAZz")
async def test_a_sync_is_answered_on_every_member(kinds: str) -> None:
    """With Apache's learners too: their answers to PING are what a leader waits for."""
    async with AsyncEnsemble(kinds.upper(), observers=[4]) as members:
        await members.start_led_by(3)
        with members.awake():
            see_syncs(members)


def _pair(oracle: Path) -> AsyncEnsemble:
    return AsyncEnsemble("ZZ", settings=QUICK | {"oraclePath": str(oracle)})


async def test_one_of_two_goes_on_when_the_oracle_says_so(tmp_path: Path) -> None:
    oracle = tmp_path / "oracle"
    oracle.write_text("0")
    async with _pair(oracle) as members:
        await members.start()
        async with clients(members) as load:
            await load.served()
            load.note("kill 2")
            members.kill(2)
            await members.mode_is(1, "")
            oracle.write_text("1")
            await members.mode_is(1, "leader")
            await load.served()
            oracle.write_text("0")
            await members.start(2)
            await members.caught_up()
            await load.served()
            await load.come_to_rest()
            await same_trees(members)
