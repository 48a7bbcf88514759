"""The election port: who keeps a connection, what is sent again, what a bad connection costs."""

from __future__ import annotations

import asyncio
import operator
import socket
from itertools import pairwise
from typing import Any

import pytest
from election_ports import Group, Raw, security
from net_support import LOCAL, OnLoop, has_ipv6, until

from tests.harness.errors import raises
from tests.harness.servers import free_port
from zkd.base.jute.election import KEEP, encode_initial, frame
from zkd.base.system import lookups
from zkd.server.peer.wire import election_connection, sockets


@pytest.fixture
def unreachable(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The server of each failed attempt to connect."""
    sids: list[int] = []

    def warning(event: str, /, **fields: Any) -> None:
        if event == "election.unreachable":
            assert fields["reason"]
            sids.append(fields["sid"])

    monkeypatch.setattr(sockets.log, "warning", warning)
    return sids


@pytest.fixture
def patient_dial_back(monkeypatch: pytest.MonkeyPatch) -> None:
    """No pause of the machine makes the higher ID accept an offer. Its own connection would replace
    the offered one, and the last message would arrive twice."""
    monkeypatch.setattr(election_connection, "DIAL_BACK_S", 60.0)


@pytest.mark.usefixtures("patient_dial_back")
def test_every_pair_talks_over_the_connection_of_the_larger_id(
    on_loop: OnLoop, unreachable: list[int]
) -> None:
    async def work() -> None:
        async with Group() as group:
            for sid in group.members:
                await group.start(sid)
            for sid, own in group.nets.items():
                for other in group.members:
                    own.send(other, b"%d to %d" % (sid, other))
            for sid, events in group.events.items():
                await until(lambda e=events: len({s for s, _ in e.messages}) == 3)
                assert {m for _, m in events.messages} == {
                    b"%d to %d" % (other, sid) for other in group.members
                }
            await until(lambda: all(own.delivered() for own in group.nets.values()))
            for sid, own in group.nets.items():
                assert own.connected() == set(group.members) - {sid}
                for other, peer in own._peers.items():
                    assert peer.connection is not None
                    assert peer.connection._outgoing == (sid > other)
                group.nets[sid].connect_all()  # does nothing
            assert not unreachable

    on_loop(work())


@pytest.mark.parametrize("login", [False, True])
@pytest.mark.parametrize("blocked", [1, 2])
@pytest.mark.parametrize("hangs", [False, True])
def test_one_direction_is_enough(
    on_loop: OnLoop, monkeypatch: pytest.MonkeyPatch, hangs: bool, blocked: int, login: bool
) -> None:
    dial = sockets.dial

    async def work() -> None:
        async def filtered(loop: asyncio.AbstractEventLoop, addresses: Any, *more: Any) -> Any:
            if list(addresses) != group.members[blocked]:
                return await dial(loop, addresses, *more)
            if hangs:
                await asyncio.Event().wait()
            raise ConnectionRefusedError

        monkeypatch.setattr(sockets, "dial", filtered)
        async with Group((1, 2)) as group:
            more = {"security": security(b"12345678")} if login else {}
            one, two = await group.start(1, **more), await group.start(2, **more)
            one.send(2, b"1")
            two.send(1, b"2")
            await until(lambda: group.events[1].messages and group.events[2].messages)
            assert set(group.events[1].messages) == {(2, b"2")}
            assert set(group.events[2].messages) == {(1, b"1")}

    on_loop(work())


@pytest.mark.usefixtures("patient_dial_back")
def test_an_offer_is_not_taken_if_both_directions_work(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Group((1, 2)) as group:
            one, two = await group.start(1, back_off_s=(60.0, 60.0)), await group.start(2)
            one.send(2, b"1")
            await until(lambda: group.events[2].messages)
            await until(lambda: len(one.connections) == len(two.connections) == 1)
            assert [connection._outgoing for connection in two.connections] == [True]

    on_loop(work())


def test_a_lower_id_that_makes_no_offer_gets_no_byte(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Group((1, 2)) as group:
            two = await group.start(2)
            two.send(1, b"vote")
            one = await Raw.connect(two.listening[0][1])
            one.writer.write(encode_initial(1, group.members[1], many=False))
            assert await one.ended()
            await one.close()

    on_loop(work())


def test_a_higher_id_that_ignores_offers_gets_no_vote_with_them(on_loop: OnLoop) -> None:
    """Apache ZooKeeper and zkd 1.3.0 close the connection, and connect back."""

    async def work() -> None:
        async with Group((1, 2)) as group:
            arrived: asyncio.Queue[Raw] = asyncio.Queue()
            async with await asyncio.start_server(
                lambda *ends: arrived.put_nowait(Raw(*ends)), *group.members[2][0]
            ):
                one = await group.start(1, back_off_s=(60.0, 60.0))
                one.send(2, b"vote")
                offer = await arrived.get()
                offer.writer.write_eof()
                first = encode_initial(1, group.members[1], many=False)
                assert await offer.reader.read() == first + frame(KEEP)
                await offer.close()
                back = await Raw.connect(one.listening[0][1])
                back.writer.write(encode_initial(2, group.members[2], many=False))
                assert await back.reader.readexactly(8) == frame(b"vote")
                await back.close()

    on_loop(work())


@pytest.mark.usefixtures("patient_dial_back")
def test_the_last_message_is_sent_again_when_the_peer_comes_back(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Group((1, 2)) as group:
            two = await group.start(2)
            await group.start(1)
            two.send(1, b"first")
            two.send(1, b"vote")
            await until(lambda: b"vote" in group.events[1].of(2))
            await group.stop(1)
            await until(lambda: not two.connected())
            assert two.delivered()
            group.events[1].messages.clear()
            one = await group.start(1)
            one.send(2, b"new here")
            await until(lambda: group.events[1].messages)
            assert group.events[1].messages == [(2, b"vote")]
            await until(lambda: group.events[2].messages)
            assert group.events[2].messages == [(1, b"new here")]

    on_loop(work())


@pytest.mark.usefixtures("patient_dial_back")
def test_of_what_waits_for_a_peer_only_the_newest_is_sent(
    on_loop: OnLoop, unreachable: list[int]
) -> None:
    async def work() -> None:
        async with Group((1, 2)) as group:
            for mine, other in ((2, 1), (1, 2)):
                own = await group.start(mine)
                for number in range(50):
                    own.send(other, b"%d" % number)
                await until(lambda o=other: unreachable.count(o) >= 3)
                assert not own.delivered()
                await group.start(other)
                await until(lambda o=other: group.events[o].messages)
                assert group.events[other].messages == [(mine, b"49")]
                assert own.delivered()
                for sid in (1, 2):
                    await group.stop(sid)
                    group.events[sid].messages.clear()

    on_loop(work())


def test_attempts_are_a_back_off_apart(on_loop: OnLoop, monkeypatch: pytest.MonkeyPatch) -> None:
    begun: list[float] = []
    dial = sockets.dial

    async def noted(loop: asyncio.AbstractEventLoop, *more: Any) -> Any:
        begun.append(loop.time())
        return await dial(loop, *more)

    monkeypatch.setattr(sockets, "dial", noted)

    async def work() -> None:
        async with Group((1, 2)) as group:
            own = await group.start(2, back_off_s=(0.05, 0.2))

            def asked_often() -> bool:
                own.send(1, b"again")
                own.connect_all()
                return len(begun) >= 5

            await until(asked_often)
            pauses = [later - sooner for sooner, later in pairwise(begun[:5])]
            least = [0.75 * back_off_s for back_off_s in (0.05, 0.1, 0.2, 0.2)]
            assert all(map(operator.ge, pauses, least, strict=False)), pauses

    on_loop(work())


def test_a_name_is_resolved_at_every_attempt(
    on_loop: OnLoop, unreachable: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    dead, asked = free_port(), []
    resolve = lookups.resolve

    async def work() -> None:
        async with Group((1, 2)) as group:
            live = group.members[1][0]

            async def moving(host: str, port: int) -> Any:
                if host != "zk1.test":
                    return await resolve(host, port)
                asked.append(host)
                return await resolve(*(live if len(asked) > 2 else (LOCAL, dead)))

            monkeypatch.setattr(lookups, "resolve", moving)
            await group.start(1)
            group.members[1] = [("zk1.test", 3888)]
            own = await group.start(2)
            own.send(1, b"hello")
            await until(lambda: group.events[1].messages)
            assert len(asked) == 3
            assert unreachable == [1, 1]

    on_loop(work())


def test_a_name_that_is_unknown_costs_an_attempt_only(
    on_loop: OnLoop, unreachable: list[int]
) -> None:
    async def work() -> None:
        async with Group((1, 2)) as group:
            group.members[1] = [("no-such-host.invalid", 3888), ("x" * 70 + ".invalid", 1)]
            own = await group.start(2)
            own.send(1, b"hello")
            await until(lambda: unreachable)

    on_loop(work())


def test_of_several_addresses_the_one_that_answers_is_used(
    on_loop: OnLoop, unreachable: list[int]
) -> None:
    async def work() -> None:
        async with Group((1, 2)) as group:
            await group.start(1)
            group.members[1] = [(LOCAL, free_port()), ("127.0.0.2", free_port()), *group.members[1]]
            own = await group.start(2, multi_address=True)
            own.send(1, b"hello")
            await until(lambda: group.events[1].messages)
            assert unreachable == []

    on_loop(work())


@pytest.mark.skipif(not has_ipv6(), reason="no IPv6 on this machine")
def test_ipv6_and_all_addresses(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Group((1, 2), "::1") as group:
            one = await group.start(1)
            two = await group.start(2)
            one.send(2, b"1")  # the larger one connects back to the address in the first message
            two.send(1, b"2")
            await until(lambda: group.events[1].messages and group.events[2].messages)
            assert [a[0] for a in one.listening] == ["::1"]
        async with Group((1, 2)) as group:
            everywhere = await group.start(1, listen_on_all=True)
            (port,) = {port for _, port in everywhere.listening}
            for host in (LOCAL, "::1"):
                _, writer = await asyncio.open_connection(host, port)
                writer.close()
                await writer.wait_closed()

    on_loop(work())


def test_a_port_that_is_taken_is_tried_again_then_reported(
    on_loop: OnLoop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sockets, "BIND_PAUSE_S", 0.01)
    tries, bind = [], sockets.bind

    async def counted(*args: Any, **more: Any) -> Any:
        tries.append(1)
        return await bind(*args, **more)

    monkeypatch.setattr(sockets, "bind", counted)

    async def work() -> None:
        async with Group((1,)) as group:
            with socket.socket() as taken:
                taken.bind(group.members[1][0])
                taken.listen()
                with raises("port_in_use", "election"):
                    await group.start(1, bind_retry=2)
                assert len(tries) == 2
                starting = asyncio.ensure_future(group.start(1, bind_retry=0))
                await until(lambda: len(tries) == 8)
                assert not starting.done()
            assert (await starting).listening == group.members[1]

    on_loop(work())


@pytest.mark.parametrize("right", [True, False])
@pytest.mark.usefixtures("patient_dial_back")
def test_an_exchange_stands_between_the_first_message_and_the_votes(
    on_loop: OnLoop, right: bool
) -> None:
    async def work() -> None:
        async with Group((1, 2)) as group:
            one = await group.start(1, security=security(b"12345678"))
            two = await group.start(2, security=security(b"12345678" if right else b"87654321"))
            one.send(2, b"1")
            two.send(1, b"2")
            if right:
                await until(lambda: group.events[1].messages == [(2, b"2")])
                await until(lambda: group.events[2].messages == [(1, b"1")])
            else:
                await asyncio.sleep(0.2)  # some attempts
                assert group.events[1].messages == group.events[2].messages == []
                assert not one.connected()

    on_loop(work())


def test_members_may_change_while_connections_stand(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Group((1, 2, 3)) as group:
            members = dict(group.members)
            del group.members[3]
            two = await group.start(2)
            one = await group.start(1)
            two.send(1, b"x")
            await until(lambda: one.connected())
            two.send(3, b"nobody")
            group.members = members
            three = await group.start(3)
            two.set_members(members)
            one.set_members(members)
            two.send(3, b"joined")
            await until(lambda: set(group.events[3].messages) == {(2, b"joined")})
            three.send(1, b"hello")
            await until(lambda: group.events[1].of(3))
            await until(lambda: two.connected() == {1, 3})

    on_loop(work())


def test_a_dead_peer_is_looked_for_on_idle_connections() -> None:
    with socket.socket() as sock:
        sockets.SocketOptions(dead_after_s=9.0).apply(sock)
        assert sock.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) == 3
        assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 9000
        assert sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY)
