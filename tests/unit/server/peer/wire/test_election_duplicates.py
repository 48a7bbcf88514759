"""Two servers with one number: who is kept, and whose logs name both."""

from __future__ import annotations

import asyncio
import itertools
import random
import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from election_ports import BACK_OFF, Group, Raw, Recorder
from net_support import LOCAL, OnLoop, until

from tests.harness.servers import free_port
from zkd.base.jute.election import encode_initial, frame
from zkd.server.peer.wire import duplicates as claims
from zkd.server.peer.wire.election_connection import ElectionPortSettings
from zkd.server.peer.wire.election_port import ElectionNet

pytestmark = pytest.mark.system


@pytest.fixture(autouse=True)
def soon(monkeypatch: pytest.MonkeyPatch) -> None:
    """Every connection has stood for long enough."""
    monkeypatch.setattr(claims, "STOOD_S", -1.0)  # uvloop counts whole ms


@asynccontextmanager
async def copied(group: Group, sid: int) -> AsyncIterator[tuple[ElectionNet, Recorder]]:
    """Another server with this number, which has its own address in its server list."""
    own, events = [(LOCAL, free_port())], Recorder()
    settings = ElectionPortSettings(sid, own, back_off_s=BACK_OFF)
    members = group.members | {sid: own}
    loop = asyncio.get_running_loop()
    made = ElectionNet(loop, settings, members, events, random.Random(7))
    await made.start()
    try:
        yield made, events
    finally:
        await made.close()


async def connected(group: Group) -> None:
    """All servers of the group have talked to each other."""
    for sid in group.members:
        await group.start(sid)
    for lower, higher in itertools.combinations(sorted(group.members), 2):
        await group.connect(lower, higher)
    for sid, own in group.nets.items():
        for other in group.members:
            own.send(other, b"vote of %d" % sid)
    everybody = set(group.members)
    for sid, own in group.nets.items():
        await until(lambda sid=sid, own=own: own.connected() == everybody - {sid})
        await until(lambda sid=sid: {told for told, _ in group.events[sid].messages} == everybody)


def duplicates(log: str) -> list[dict[str, str]]:
    """The fields of each log entry about two servers with one number."""
    lines = [line for line in log.splitlines() if " election.duplicate_id " in line]
    return [dict(re.findall(r"(\w+)=(\S+)", line)) for line in lines]


def test_the_server_at_the_configured_address_keeps_its_connections(
    on_loop: OnLoop, capfd: pytest.CaptureFixture[str]
) -> None:
    """Server 1 waits to be connected to, server 3 connects by itself: both keep the true one."""
    addresses: dict[str, str] = {}

    async def work() -> None:
        async with Group() as group:
            await connected(group)
            true = {sid: own._peers[2].connection for sid, own in group.nets.items() if sid != 2}
            async with copied(group, 2) as (other, events):
                addresses["true"] = f"{LOCAL}:{group.members[2][0][1]}"
                addresses["other"] = f"{LOCAL}:{other.listening[0][1]}"

                seen = [group.nets[sid].duplicates.replacements[2] for sid in (1, 3)]

                def named() -> bool:
                    other.send(1, b"false vote")
                    other.send(3, b"false vote")
                    return all(peer.named_at > 0 for peer in seen)

                await until(named)
                await until(lambda: not any(peer.checking for peer in seen))
                assert {sid: group.nets[sid]._peers[2].connection for sid in true} == true
                group.nets[2].send(1, b"again")
                group.nets[2].send(3, b"again")
                for sid in (1, 3):
                    await until(lambda sid=sid: b"again" in group.events[sid].of(2))
                    assert b"false vote" not in group.events[sid].of(2)
                assert events.messages == []

    on_loop(work())
    true, other = addresses["true"], addresses["other"]
    found = duplicates(capfd.readouterr().err)
    by_others = [entry for entry in found if "kept" in entry]
    assert by_others == [{"sid": "2", "kept": true, "refused": other}] * 2, "once a minute each"
    by_themselves = {(entry["other"], entry["seen_by"]) for entry in found if "other" in entry}
    assert by_themselves == {(true, "1"), (other, "1"), (true, "3"), (other, "3")}


def test_the_server_at_the_configured_address_takes_its_place_back(
    on_loop: OnLoop, capfd: pytest.CaptureFixture[str]
) -> None:
    async def work() -> None:
        async with Group((1, 2)) as group:
            one = await group.start(1)
            async with copied(group, 2) as (other, events):
                other.send(1, b"false vote")
                await until(lambda: b"false vote" in group.events[1].of(2))
                two = await group.start(2)
                two.send(1, b"vote")
                await until(lambda: b"vote" in group.events[1].of(2))
                one.send(2, b"answer")
                await until(lambda: group.events[2].of(1) == [b"answer"])
                assert events.messages == []

    on_loop(work())
    found = duplicates(capfd.readouterr().err)
    assert len([entry for entry in found if "kept" in entry]) == 1
    assert len([entry for entry in found if "other" in entry]) == 2


def test_a_member_that_has_moved_takes_the_place_of_its_dead_connection(
    on_loop: OnLoop, capfd: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its old machine acknowledges nothing any more."""

    async def silent(transport: object, within_s: float) -> bool:
        return False

    monkeypatch.setattr("zkd.server.peer.wire.election_connection.acknowledges", silent)

    async def work() -> None:
        async with Group((1, 2, 3)) as group:
            await connected(group)
            async with copied(group, 2) as (moved, _):
                for sid in (1, 3):
                    moved.send(sid, b"moved")
                    await until(lambda sid=sid: b"moved" in group.events[sid].of(2))

    on_loop(work())
    assert duplicates(capfd.readouterr().err) == []


def test_a_server_that_comes_again_from_its_address_is_not_doubted(
    on_loop: OnLoop, capfd: pytest.CaptureFixture[str]
) -> None:
    async def work() -> None:
        async with Group((1, 2)) as group:
            one = await group.start(1)
            first = encode_initial(2, group.members[2], many=False)
            raws = []
            for number in range(6):
                raws.append(await Raw.connect(one.listening[0][1]))
                raws[-1].writer.write(first + frame(b"%d" % number))
                await until(lambda n=number: group.events[1].of(2)[-1:] == [b"%d" % n])
            for raw in raws:
                await raw.close()

    on_loop(work())
    assert duplicates(capfd.readouterr().err) == []


@pytest.mark.parametrize(("age_s", "is_named"), [(3, False), (1000, True)])
def test_a_late_connection_from_another_interface_is_no_second_server(
    on_loop: OnLoop, capfd: pytest.CaptureFixture[str], age_s: int, is_named: bool
) -> None:
    """Server 1 listens on 127.0.0.2, and connects from 127.0.0.1."""

    async def work() -> None:
        async with Group((1, 2)) as group:
            group.members[1] = [("127.0.0.2", free_port())]
            await group.start(1)
            two = await group.start(2, handshake_timeout_s=100.0)
            two.send(1, b"vote")
            await until(lambda: group.events[1].of(2))
            kept = two._peers[1].connection
            kept.settled_at -= age_s
            late = await Raw.connect(two.listening[0][1])
            late.writer.write(encode_initial(1, group.members[1], many=False))
            assert await late.ended()
            await late.close()
            assert two._peers[1].connection is kept

    on_loop(work())
    assert bool(duplicates(capfd.readouterr().err)) == is_named


def test_a_server_that_reaches_itself_says_which_address_is_wrong(
    on_loop: OnLoop, capfd: pytest.CaptureFixture[str]
) -> None:
    async def work() -> None:
        async with Group((1, 2)) as group:
            group.members[1] = group.members[2]
            two = await group.start(2)
            two.send(1, b"vote")
            await until(lambda: two._peers[1].failures and not two.connected())

    on_loop(work())
    log = capfd.readouterr().err
    assert duplicates(log) == []
    assert re.search(r"election\.reached_itself sid=1 address=127\.0\.0\.1:\d+", log)


def test_a_server_at_another_machines_address_says_so(
    on_loop: OnLoop, capfd: pytest.CaptureFixture[str]
) -> None:
    async def work() -> None:
        async with Group((1, 2)) as group:
            port = group.members[2][0][1]
            group.members[2] = [("192.0.2.7", port)]
            await group.start(2, listen_on_all=True)
            await group.start(1, listen_on_all=True)
            await asyncio.sleep(0.05)

    on_loop(work())
    log = capfd.readouterr().err
    assert re.findall(r"election\.not_own_address sid=(\d) address=192\.0\.2\.7:\d+", log) == ["2"]


@pytest.mark.parametrize("other", [("10.1.2.3", 3888), ("2001:db8::7", 65535)])
def test_a_warning_is_shorter_than_any_notification(other: tuple[str, int]) -> None:
    message = claims.encode_warning(other)
    assert len(message) < 28
    assert claims.read_warning(message) == other
    assert claims.read_warning(message[:-1]) is claims.read_warning(b"x" * len(message)) is None
