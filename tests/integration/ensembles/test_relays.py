"""The observers of a region share one stream (docs/development/zab.md, "Relays")."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Sequence
from pathlib import Path

import pytest

from tests.harness import wire
from tests.harness.admin import ON, Api, ask, port_of
from tests.harness.async_ensemble import AsyncEnsemble
from tests.harness.certificates import Authority
from tests.harness.secured import between_members
from tests.harness.waiting import until, until_async
from tests.harness.words import four_letters_async
from tests.integration.ensembles.load import clients
from tests.integration.ensembles.scenes import SNAP, Rejoin, cases, moved, same_trees
from zkd.base.jute.neighbors import RELAYED_VERSION
from zkd.base.jute.quorum import Kind, LearnerInfo, encode
from zkd.ops.client.addresses import joined
from zkd.ops.client.server_status import inquire

WITHIN_S = 60.0
EAST = (4, 5, 6)
REGIONS = {"region.home": "1,2,3", "region.east": "4,5,6"}
ONE_VOTER = {"standaloneEnabled": "false", "region.east": "2,3"}


async def fed_by(members: AsyncEnsemble, sids: Sequence[int]) -> dict[int, int]:
    """The server that feeds each of these, when all of them serve."""
    found = {}
    for sid in sids:

        async def source(sid: int = sid) -> str | None:
            return (await members.monitor(sid)).get("zk_zkd_fed_by")

        found[sid] = int(await until_async(source, WITHIN_S, members.tails))
    return found


async def one_stream(members: AsyncEnsemble, sids: Sequence[int]) -> int:
    """Wait until the leader feeds one of these servers, and that one feeds the rest; its ID."""

    async def relay() -> int:
        leader, sources = await members.leader(), await fed_by(members, sids)
        relays = [sid for sid, source in sources.items() if source == leader]
        shared = len(relays) == 1 and set(sources.values()) <= {leader, *relays}
        return relays[0] if shared else 0

    return await until_async(relay, WITHIN_S, members.tails)


async def counts_observers(members: AsyncEnsemble, count: int) -> None:
    async def counted() -> bool:
        figures = await members.monitor(await members.leader())
        return figures.get("zk_synced_observers") == str(count)

    await until_async(counted, WITHIN_S, members.tails)


async def test_a_relay_feeds_its_region_and_is_replaced() -> None:
    """The observers start empty. The relay is killed, and its return displaces no one."""
    settings = ONE_VOTER | {"region.east": "2,3,4"}
    async with AsyncEnsemble("ZZZZ", observers=(2, 3, 4), settings=settings) as members:
        await members.start()
        first = await one_stream(members, (2, 3, 4))
        others = [sid for sid in (2, 3, 4) if sid != first]
        await counts_observers(members, 3)
        assert (await members.monitor(1))["zk_learners"] == "1"
        async with clients(members, at=others) as load:
            await load.served()
            members.kill(first)
            await load.served()
            second = await one_stream(members, others)
            await counts_observers(members, 2)
            members.drop_data(first)
            rejoin, position = Rejoin(members, first), members.log_end(1)
            await members.start(first)
            assert rejoin.first == SNAP
            assert await one_stream(members, (2, 3, 4)) == second
            assert "learner.connected" not in members.log_from(1, position)
            await load.come_to_rest()
            await same_trees(members)


@pytest.mark.needs("namespaces")
async def test_a_region_that_is_cut_off_reads_on_and_catches_up_through_its_relay(network) -> None:
    settings = ONE_VOTER | {"observer.maxStaleness": "5m", "maxSessionTimeout": "60000"}

    def connect(sid: int) -> wire.Client:
        host, port = members.address(sid)
        return wire.Client(port, WITHIN_S, host, timeout_ms=60_000)

    def reads(client: wire.Client, value: bytes) -> bool:
        err, reply = client.call(wire.GET_DATA, wire.watched("/owner"))
        return err == 0 and reply[4:].startswith(value)

    with network.inside():
        ensemble = AsyncEnsemble("ZZZ", observers=(2, 3), settings=settings, hosts=network)
        async with ensemble as members:
            await members.start()
            fed = 5 - await one_stream(members, (2, 3))
            with connect(1) as home, connect(fed) as distant:
                home.ask(wire.CREATE, wire.create("/owner", b"old", wire.OPEN, 0))
                until(lambda: reads(distant, b"old"))
                network.part([1], [2, 3])
                home.ask(wire.SET_DATA, wire.set_data("/owner", b"new", -1))
                await members.mode_is(fed, "")
                assert reads(distant, b"old")
                network.heal()
                until(lambda: reads(distant, b"new"), WITHIN_S)
                await one_stream(members, (2, 3))
                distant.ask(wire.SET_DATA, wire.set_data("/owner", b"distant", -1))
                assert reads(home, b"distant")


@cases("ZZZZZZ", "AAAZZZ")
async def test_a_frozen_relay_and_an_election_at_home(kinds: str) -> None:
    async with AsyncEnsemble(kinds, observers=EAST, settings=REGIONS) as members:
        await members.start_led_by(3)
        relay = await one_stream(members, EAST)
        others = [sid for sid in EAST if sid != relay]
        async with clients(members, at=others, allow=("sessions",)) as load:
            await load.served()
            members.freeze(relay)
            await load.served()
            await one_stream(members, others)
            members.thaw(relay)
            await one_stream(members, EAST)
            members.kill(3)
            await load.served()
            await members.start(3)
            await one_stream(members, EAST)
            await load.come_to_rest()
            await same_trees(members)


async def test_a_follower_feeds_its_region_under_tls_and_sasl_and_can_lead(tmp_path: Path) -> None:
    settings = between_members(tmp_path) | {"region.east": "1,4,5"}
    async with AsyncEnsemble("ZZZZZ", observers=(4, 5), settings=settings) as members:
        await members.start(2, 3)
        await members.start(4, 5)
        await one_stream(members, (4, 5))
        async with clients(members, at=(4, 5)) as load:
            await members.start(1)
            assert await one_stream(members, (1, 4, 5)) == 1
            await load.served()
            await moved(members, 1, asked=3)
            await load.served()
            assert await fed_by(members, (2, 3, 4, 5)) == {2: 1, 3: 1, 4: 1, 5: 1}
            await load.come_to_rest()
            await same_trees(members)


async def test_a_neighbour_whose_certificate_is_rejected_is_named(tmp_path: Path) -> None:
    """Server 2 reaches the leader, but its certificate is for another host than its own."""
    ca = Authority(tmp_path)
    settings = ONE_VOTER | {
        "sslQuorum": "true",
        "ssl.quorum.keyStore.location": str(ca.issue("server")),
        "ssl.quorum.trustStore.location": str(ca.trusted),
    }
    misnamed = {"ssl.quorum.keyStore.location": str(ca.issue("other", ["localhost"]))}
    async with AsyncEnsemble("ZZZ", observers=(2, 3), settings=settings) as members:
        await members.start(1)
        members.settings |= misnamed
        await members.start(2)
        members.settings |= settings
        await members.start(3)
        assert await fed_by(members, (2, 3)) == {2: 1, 3: 1}

        async def warnings() -> list[str]:
            return re.findall(r"region\.handshake_failed .*", members.log_from(3))

        (warning,) = await until_async(warnings, WITHIN_S, members.tails)
        assert "sid=2" in warning
        assert "certificate" in warning


async def test_an_observer_waits_at_a_busy_relay_for_longer_than_init_limit() -> None:
    """The test plays server 4, whose slow acknowledgement occupies the relay for 10 s."""
    settings = ONE_VOTER | {"region.east": "2,3,4", "initLimit": "6", "syncLimit": "6"}
    settings |= {"leader.maxConcurrentSnapSyncs": "1", "forceSnapshotSync": "true"}
    async with AsyncEnsemble("ZZZZ", observers=(2, 3, 4), settings=settings) as members:
        await members.start(1, 2)
        relay = members.places[2]
        reader, writer = await asyncio.open_connection(relay.host, relay.quorum_port)
        writer.write(encode(Kind.OBSERVER_INFO, 0, LearnerInfo(4, RELAYED_VERSION).encode()))
        await reader.read(100)
        writer.write(encode(Kind.ACK_EPOCH, 0, bytes(4)))
        await reader.readuntil(b"BenWasHere")
        position = members.log_end(1)
        members.spawn(3)
        for byte in encode(Kind.ACK, 1 << 32):
            await asyncio.sleep(0.5)
            writer.write(bytes([byte]))
        await members.serving(3)
        writer.close()
        assert await fed_by(members, (3,)) == {3: 2}
        assert "learner.connected" not in members.log_from(1, position)


@cases("ZZZA")
async def test_an_observer_of_apache_zookeeper_keeps_its_own_stream(kinds: str) -> None:
    settings = ONE_VOTER | {"region.east": "2,3,4"}
    async with AsyncEnsemble(kinds, observers=(2, 3, 4), settings=settings) as members:
        await members.start()
        await one_stream(members, (2, 3))
        await counts_observers(members, 3)
        assert (await members.monitor(1))["zk_learners"] == "2"
        await members.caught_up()


async def test_a_relay_refuses_the_writes_of_a_connection_that_was_left_for_a_neighbour() -> None:
    def moves(members: AsyncEnsemble, old: int, new: int) -> None:
        path = f"/from-{old}"
        with wire.Client(members.address(old)[1]) as left:
            port, kept = members.address(new)[1], left.session
            with wire.Client(port, session=kept.session, password=kept.password) as present:
                with pytest.raises(ConnectionError):
                    left.call(wire.CREATE, wire.create(path, b"", wire.OPEN, 0))
                assert present.call(wire.CREATE, wire.create(path, b"", wire.OPEN, 0))[0] == 0

    async with AsyncEnsemble("ZZZ", observers=(2, 3), settings=ONE_VOTER) as members:
        await members.start()
        await one_stream(members, (2, 3))
        await asyncio.to_thread(moves, members, 2, 3)
        await asyncio.to_thread(moves, members, 3, 2)


async def test_the_age_of_the_data_grows_while_the_leader_is_away() -> None:
    async with AsyncEnsemble("ZZZ", observers=(2, 3), settings=ONE_VOTER) as members:
        await members.start()
        await one_stream(members, (2, 3))

        async def age_s(sid: int) -> float:
            status = await asyncio.to_thread(inquire, joined(*members.address(sid)), 5.0)
            assert status.facts.get("region", "east") == "east"
            return status.facts.get("data_age_seconds", -1.0)

        async def are_fresh() -> bool:
            return all([0 <= await age_s(sid) < 2 for sid in (2, 3)])

        await until_async(are_fresh, WITHIN_S)
        members.freeze(1)
        frozen = time.monotonic()
        for sid in (2, 3):

            async def is_looking(sid: int = sid) -> bool:
                return "Data age" in await four_letters_async(members.address(sid), "srvr")

            await until_async(is_looking, WITHIN_S)
            at_least_s = time.monotonic() - frozen
            assert at_least_s - 0.5 <= await age_s(sid) < time.monotonic() - frozen + 3
        members.thaw(1)
        await until_async(are_fresh, WITHIN_S)


async def test_readyz_and_the_console_show_regions_sources_and_ages() -> None:
    def look(members: AsyncEnsemble, relay: int, fed: int) -> None:
        ports = {sid: port_of(server) for sid, server in members.servers.items()}
        api = Api(ports[1]).user("digest root:r")

        def shown() -> list[dict]:
            found = api.get("/overview")["members"]
            return found if all(one["data_age_seconds"] is not None for one in found) else []

        rows = {one["id"]: (one["region"], one["fed_by"]) for one in until(shown)}
        assert rows == {1: (None, None), relay: ("east", 1), fed: ("east", relay)}
        ready = ask(ports[fed], "/readyz").json
        assert (ready["region"], ready["fed_by"]) == ("east", relay)
        members.kill(1)
        until(lambda: ask(ports[fed], "/readyz").json.get("data_age_seconds", 0) > 3)
        assert ask(ports[fed], "/readyz").status == 503

    settings = ONE_VOTER | {name: str(value) for name, value in ON.items()}
    async with AsyncEnsemble("ZZZ", observers=(2, 3), settings=settings) as members:
        lines = {
            f"server.{sid}": f"{place.line};{joined(*members.address(sid))}"
            for sid, place in members.places.items()
        }
        members.membership = lambda: lines  # the console needs the client ports
        await members.start()
        relay = await one_stream(members, (2, 3))
        await asyncio.to_thread(look, members, relay, 5 - relay)
