"""The election port and hand-made peers: what a bad, silent or unknown one costs, and is told."""

from __future__ import annotations

import asyncio
import struct

import pytest
from election_ports import Group, Password, Raw
from net_support import LOCAL, OnLoop, until

from zkd.base.jute.election import ANONYMOUS, encode_initial, frame
from zkd.server.peer.wire import election_connection, election_port, sockets

pytestmark = pytest.mark.system

BAD = {
    "random": b"GET / HTTP/1.1\r\n\r\n" * 3,
    "old version": struct.pack(">q", -2),
    "huge address": struct.pack(">qqi", -65536, 3, 1 << 30),
    "myself": encode_initial(2, [(LOCAL, 1)], many=False),
    "huge notification": encode_initial(3, [(LOCAL, 1)], many=False) + b"\x7f\xff\xff\xff",
    "negative notification": encode_initial(3, [(LOCAL, 1)], many=False) + b"\xff\xff\xff\xff",
    "nothing": b"",
    "half": b"\xff\xff\xff\xff\xff\xff\0\0\0",
}


@pytest.mark.parametrize("name", list(BAD))
def test_a_bad_connection_costs_itself_only(on_loop: OnLoop, name: str) -> None:
    async def work() -> None:
        async with Group((1, 2, 3)) as group:
            two = await group.start(2, handshake_timeout_s=0.2)
            await group.start(1)
            two.send(1, b"before")
            await until(lambda: two.connected() == {1})
            bad = await Raw.connect(two.listening[0][1])
            bad.writer.write(BAD[name])
            assert await bad.ended()
            await bad.close()
            await until(lambda: two.connected() == {1})
            two.send(1, b"after")
            await until(lambda: group.events[1].of(2)[-1] == b"after")
            assert group.events[2].messages == []

    on_loop(work())


class Late(Password):
    """Its answer takes a while: `woken` tells that it is there."""

    ready = False

    def feed(self, data: bytes) -> bytes:
        self.done = self.ready
        return b"OK" if self.ready else b""


def test_a_login_that_ends_after_its_connection_changes_nothing(on_loop: OnLoop) -> None:
    async def work() -> None:
        login = Late(b"word", client=False)
        async with Group((1, 2)) as group:
            two = await group.start(2, security=sockets.Security(server_exchange=lambda: login))
            one = await Raw.connect(two.listening[0][1])
            one.writer.write(encode_initial(1, [(LOCAL, 1)], many=False))
            await until(lambda: two._entering)
            await one.close()
            await until(lambda: not two._connections)
            login.ready = True
            login.woken()
            assert two.connected() == set()

    on_loop(work())


def test_connections_that_say_nothing_are_limited(
    on_loop: OnLoop, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(election_port, "HANDSHAKES_MAX", 3)

    async def work() -> None:
        async with Group((1, 2)) as group:
            two = await group.start(2)
            port = two.listening[0][1]
            stuck = [await Raw.connect(port) for _ in range(3)]
            await until(lambda: len(two._entering) == 3)
            more = await Raw.connect(port)
            assert await more.ended()
            for raw in [*stuck, more]:
                await raw.close()
            await until(lambda: not two._entering)
            one = await group.start(1)
            one.send(2, b"hello")
            await until(lambda: group.events[2].messages)

    on_loop(work())


def test_a_larger_id_that_comes_again_takes_the_place_of_its_old_connection(
    on_loop: OnLoop,
) -> None:
    async def work() -> None:
        async with Group((2, 3)) as group:
            two = await group.start(2)
            two.send(3, b"vote")
            port = two.listening[0][1]
            first = await Raw.connect(port)
            first.writer.write(encode_initial(3, [(LOCAL, 1)], many=False) + frame(b"a"))
            assert await first.reader.readexactly(8) == frame(b"vote")
            second = await Raw.connect(port)
            second.writer.write(encode_initial(3, [(LOCAL, 1)], many=False) + frame(b"b"))
            assert await second.reader.readexactly(8) == frame(b"vote"), "sent again"
            assert await first.ended()
            await until(lambda: group.events[2].messages == [(3, b"a"), (3, b"b")])
            await first.close()
            await second.close()

    on_loop(work())


def test_a_server_of_no_configuration_is_answered(on_loop: OnLoop) -> None:
    """A larger one over its connection, a smaller one at the address that it tells; one from before
    3.5 tells none: nothing can be done for it."""

    async def work() -> None:
        async with Group((2,)) as group:
            two = await group.start(2)
            port = two.listening[0][1]
            larger = await Raw.connect(port)
            larger.writer.write(struct.pack(">q", 9) + frame(b"who leads?"))
            await until(lambda: group.events[2].of(9))
            two.send(9, b"I do")
            assert await larger.reader.readexactly(8) == frame(b"I do")
            await larger.close()
            await until(lambda: 9 not in two._peers)

            arrived: asyncio.Queue[Raw] = asyncio.Queue()
            server = await asyncio.start_server(
                lambda reader, writer: arrived.put_nowait(Raw(reader, writer)), LOCAL, 0
            )
            where = server.sockets[0].getsockname()
            smaller = await Raw.connect(port)
            smaller.writer.write(encode_initial(1, [where], many=False))
            back = await arrived.get()
            first = encode_initial(2, group.members[2], many=False)
            assert await back.reader.readexactly(len(first)) == first
            back.writer.write(frame(b"hello"))
            await until(lambda: group.events[2].of(1))
            two.send(1, b"vote")
            assert await back.reader.readexactly(8) == frame(b"vote")
            await smaller.close()
            await back.close()
            await until(lambda: 1 not in two._peers)

            old = await Raw.connect(port)
            old.writer.write(struct.pack(">q", 1))
            assert await old.ended()
            await until(lambda: not two._peers)
            two.send(77, b"nobody")
            assert 77 not in two._peers
            await old.close()
            server.close()
            await server.wait_closed()

    on_loop(work())


@pytest.mark.parametrize(
    ("sid", "source", "announced", "dialed"),
    [
        (1, "192.0.2.1", "127.0.1.1", LOCAL),
        (1, "192.0.2.1", "localhost", LOCAL),
        (1, "2001:db8::1", "0:0:0:0:0:0:0:1", LOCAL),
        (1, "192.0.2.1", "192.0.2.7", "192.0.2.7"),  # the member has moved
        (1, LOCAL, "127.0.1.1", "127.0.1.1"),  # the member runs on this machine
        (0, "192.0.2.1", "127.0.1.1", "192.0.2.1"),  # the server is not a member yet
    ],
)
def test_the_loopback_address_of_a_remote_server_is_not_dialed(
    on_loop, monkeypatch, sid, source, announced, dialed
):
    hosts = []

    async def dial(loop, addresses, *_):
        hosts.extend(host for host, _ in addresses)
        raise ConnectionRefusedError

    monkeypatch.setattr(sockets, "dial", dial)
    monkeypatch.setattr(election_connection, "_end", lambda *_: (source, 40000))

    async def work():
        async with Group((1, 2)) as group:
            port = (await group.start(2)).listening[0][1]
            smaller = await Raw.connect(port)
            smaller.writer.write(encode_initial(sid, [(announced, port)], many=False))
            await until(lambda: hosts)
            await smaller.close()

    on_loop(work())
    assert hosts[0] == dialed


def test_observers_without_an_id_get_one_each(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Group((2,)) as group:
            two = await group.start(2)
            raws = []
            for _ in range(2):
                raw = await Raw.connect(two.listening[0][1])
                raw.writer.write(encode_initial(ANONYMOUS, [(LOCAL, 1)], many=False) + frame(b"?"))
                raws.append(raw)
            await until(lambda: {sid for sid, _ in group.events[2].messages} == {-1, -2})
            for sid, _ in group.events[2].messages:
                two.send(sid, b"%d" % sid)
            answers = {await raw.reader.readexactly(6) for raw in raws}
            assert answers == {frame(b"-1"), frame(b"-2")}
            for raw in raws:
                await raw.close()

    on_loop(work())


def test_a_peer_that_reads_nothing_costs_one_message_of_memory(on_loop: OnLoop) -> None:
    async def work() -> None:
        async with Group((2, 3)) as group:
            two = await group.start(2)
            stuck = await Raw.connect(two.listening[0][1])
            stuck.reader._transport.pause_reading()  # type: ignore[attr-defined]
            stuck.writer.write(encode_initial(3, [(LOCAL, 1)], many=False))
            await until(lambda: two.connected())
            for number in range(300):
                two.send(3, number.to_bytes(4, "big") * 25_000)
                await asyncio.sleep(0)
            assert not two.delivered()
            connection = two._peers[3].connection
            assert connection is not None
            assert connection._transport is not None
            assert connection._transport.get_write_buffer_size() < 400_000
            stuck.reader._transport.resume_reading()  # type: ignore[attr-defined]
            last = frame((299).to_bytes(4, "big") * 25_000)
            seen = b""
            while not seen.endswith(last):
                seen = (seen + await stuck.reader.read(1 << 20))[-len(last) :]
            assert two.delivered()
            await stuck.close()

    on_loop(work())
