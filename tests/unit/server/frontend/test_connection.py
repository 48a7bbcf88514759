"""Order, framing and statistics of a connection, and the index of all connections."""

from __future__ import annotations

import pytest
from one_process import InOneProcess

from tests.harness import wire
from tests.harness.wire import RAW_STAT
from zkd.base.bus.queries import Reset, Statistics
from zkd.server.frontend.connections import replies, states
from zkd.server.frontend.connections.client import NO_OP, Clients
from zkd.server.frontend.grant import Grant


def create(path: str, data: bytes = b"") -> bytes:
    return wire.create(path, data, wire.OPEN, 0)


def test_a_read_behind_a_write_sees_it_and_is_answered_after_it(front: InOneProcess) -> None:
    client = front.client()
    client.request(wire.CREATE, create("/a", b"new"))
    client.request(wire.GET_DATA, wire.watched("/a"))
    assert client.replies() == []
    front.peer.work()
    (first, _, _, _), (second, _, err, body) = client.replies()
    assert (first, second, err) == (1, 2, 0)
    assert body.startswith(wire.buffer(b"new"))


def test_a_read_is_answered_at_once_if_nothing_is_pending(front: InOneProcess) -> None:
    writer, reader = front.client(), front.client()
    writer.request(wire.CREATE, create("/a"))
    reader.request(wire.EXISTS, wire.watched("/a"))
    assert reader.replies() == [(1, 0, -101, b"")]


def test_the_reply_to_a_multi_has_the_path_and_the_stat_after_each_operation(
    front: InOneProcess,
) -> None:
    client = front.client()
    parts = [
        (wire.CREATE, create("/a", b"1")),
        (wire.CHECK, wire.versioned("/a", 0)),
        (wire.SET_DATA, wire.set_data("/a", b"22", 0)),
        (wire.SET_DATA, wire.set_data("/a", b"333", 1)),
        (wire.CREATE2, create("/a/b")),
        (wire.DELETE, wire.versioned("/a/b", -1)),
    ]
    err, body = client.ask(wire.MULTI, wire.multi(parts))
    assert err == 0
    place = 0

    def result(size: int) -> tuple[int, bytes]:
        nonlocal place
        head, place = body[place : place + 9], place + 9 + size
        assert head[4:] == bytes(5)
        return int.from_bytes(head[:4], "big"), body[place - size : place]

    assert result(6) == (wire.CREATE, wire.text("/a"))
    assert result(0) == (wire.CHECK, b"")
    for version, length in ((1, 2), (2, 3)):
        kind, stat = result(RAW_STAT.size)
        assert (kind, *RAW_STAT.unpack(stat)[4:9:4]) == (wire.SET_DATA, version, length)
    kind, made = result(8 + RAW_STAT.size)
    assert (kind, made[:8]) == (wire.CREATE2, wire.text("/a/b"))
    assert result(0) == (wire.DELETE, b"")
    assert body[place:] == replies.MULTI_END


def test_the_reply_to_a_multi_that_was_not_done_has_the_code_of_each_operation(
    front: InOneProcess,
) -> None:
    parts = [
        (wire.CREATE, create("/a")),
        (wire.DELETE, wire.versioned("/none", -1)),
        (wire.CREATE, create("/b")),
    ]
    err, body = front.client().ask(wire.MULTI, wire.multi(parts))
    codes = [wire.int_(-1) + b"\0" + 2 * wire.int_(code) for code in (0, -101, -2)]
    assert (err, body) == (0, b"".join(codes) + replies.MULTI_END)


@pytest.mark.parametrize("size", [1, 3, 5, 64])
def test_requests_may_come_in_pieces(front: InOneProcess, size: int) -> None:
    client = front.client()
    frames = b"".join(wire.frame(wire.request(xid, wire.PING)) for xid in range(5))
    for at in range(0, len(frames), size):
        client.send(frames[at : at + size])
    assert len(client.replies()) == 5


@pytest.mark.parametrize("length", [-1, 7, 1 << 30])
def test_a_length_that_no_request_can_have_ends_the_connection(
    front: InOneProcess, length: int
) -> None:
    client = front.client()
    client.send(wire.int_(length) + bytes(8))
    assert client.transport.closing
    assert front.frontend.clients.connections == {}


def test_an_unknown_opcode_is_answered_and_ends_the_connection(front: InOneProcess) -> None:
    client = front.client()
    client.request(77)
    assert client.replies() == [(1, -1, -6, b"")]
    assert client.state == states.CLOSED


def test_a_client_that_takes_nothing_gets_its_answers_later(front: InOneProcess) -> None:
    client = front.client()
    client.protocol.pause_writing()
    client.request(wire.EXISTS, wire.watched("/zookeeper"))
    assert client.replies() == []
    client.protocol.resume_writing()
    assert [reply[0] for reply in client.replies()] == [1]


def test_prepared_replies_leave_in_the_order_of_their_requests(front: InOneProcess) -> None:
    """Short ones are copied into one piece, long ones are not."""
    client = front.client()
    sizes = {"/short": 10, "/long": 100_000, "/middle": 5000}
    for path, size in sizes.items():
        client.ask(wire.CREATE, create(path, bytes(size)))
    asked = [path for _ in range(3) for path in ("/short", "/long", "/short", "/middle", "/none")]
    for _ in range(2):
        requests = [
            wire.request(xid, wire.GET_DATA, wire.watched(path)) for xid, path in enumerate(asked)
        ]
        client.send(b"".join(map(wire.frame, requests)))
        answers = client.replies()
        assert [answer[0] for answer in answers] == list(range(len(asked)))
        for path, (_, _, err, body) in zip(asked, answers, strict=True):
            assert err == (-101 if path == "/none" else 0)
            assert path == "/none" or len(body) == 4 + sizes[path] + 68


def test_a_socket_is_read_again_when_no_reason_for_the_pause_is_left(front: InOneProcess) -> None:
    client = front.client()
    client.connection.pause_reading(states.WRITES_WAIT)
    client.connection.pause_reading(states.NO_ROOM)
    client.connection.resume_reading(states.NO_ROOM)
    assert not client.transport.reading
    client.connection.resume_reading(states.WRITES_WAIT)
    assert client.transport.reading


def test_a_client_is_found_by_its_session_until_another_has_it(front: InOneProcess) -> None:
    clients, first, second = Clients(), front.unconnected(), front.unconnected()
    for client in (first, second):
        client.number, client.session = clients.next_number(), 7
        clients.add(client)
    assert clients.sessionless == {first, second}
    clients.attach(first)
    clients.attach(second)
    clients.remove(first)
    assert clients.sessions == {7: second}
    assert clients.connections == {2: second}
    clients.remove(second)
    assert not any((clients.sessions, clients.connections, clients.sessionless, clients.touched))


def test_packets_of_connections_that_have_ended_still_count(front: InOneProcess) -> None:
    client, reply = front.client(), front.frontend.queries.reply
    client.ask(wire.AUTH, wire.auth("digest", b"ann:one"))
    client.ask(wire.EXISTS, wire.watched("/a", 1))
    client.request(wire.CREATE, create("/a"))
    front.peer.work()
    client.batch(*[(wire.GET_DATA, wire.watched("/a"))] * 3)
    front.until(lambda: client.connection.sent == 8)
    assert reply(Statistics())["packets_sent"] == 8
    assert reply(Reset("connections"))["packets_sent"] == 8
    client.protocol.connection_lost(None)
    assert reply(Statistics())["packets_sent"] == 8
    assert reply(Reset("server"))["packets_sent"] == 0


class Unlisted(dict):
    """A table that fails the test if anything goes through its entries."""

    __iter__ = keys = values = items = lambda self: pytest.fail("the cost grows with the clients")


def test_the_basic_statistics_visit_no_connection(front: InOneProcess, monkeypatch) -> None:
    front.client().ask(wire.EXISTS, wire.watched("/a", 1))
    clients, watches = front.frontend.clients, front.frontend.replica.watches
    with monkeypatch.context() as patch:
        for part, table in ((clients, "connections"), (clients, "sessions"), (watches, "_held")):
            patch.setattr(part, table, Unlisted(getattr(part, table)))
        answer = front.frontend.queries.reply(Statistics())
    assert (answer["connection_count"], answer["watch_connections"]) == (1, 1)


@pytest.mark.parametrize(("part", "fields"), [("traffic", 6), ("expiries", 4)])
def test_a_short_description_agrees_with_the_full_one(front: InOneProcess, part, fields) -> None:
    front.client().request(wire.CREATE, create("/a"))
    (short,), (full,) = (
        front.frontend.queries.reply(Statistics([one]))["connections"]
        for one in (part, "connections")
    )
    assert len(short) == fields
    assert short.pop("expires_ms", full["expires_ms"]) == pytest.approx(full["expires_ms"], abs=999)
    assert short.items() <= full.items()


def test_the_end_of_a_session_ends_its_connection_alone(front: InOneProcess) -> None:
    ending, staying = front.client(), front.client()
    front.frontend.clients.end_session(ending.connection.session)
    assert (ending.state, staying.state) == (states.CLOSED, states.OPEN)


def test_clients_that_wait_for_the_peer_can_be_closed(front: InOneProcess) -> None:
    waiting, idle = front.client(), front.client()
    waiting.request(wire.SYNC, wire.text("/"))
    front.frontend.clients.close_unanswered("the peer has died")
    assert (waiting.state, idle.state) == (states.CLOSED, states.OPEN)


def test_a_share_of_the_clients_is_shed(front: InOneProcess) -> None:
    clients = [front.client() for _ in range(4)]
    assert front.frontend.clients.shed(50) == 2
    assert [client.state for client in clients].count(states.CLOSED) == 2


def test_latencies_of_a_client(front: InOneProcess) -> None:
    client = front.unconnected()
    for xid, latency_ms in ((1, 4.0), (2, 1.0), (-2, 7.0)):
        client.record_reply(xid, 9, latency_ms)
    assert (client.latency_min, client.latency_max, client.latency_sum) == (1.0, 7.0, 12.0)
    assert (client.last_xid, client.last_zxid, client.timed) == (2, 9, 3)
    client.reset_statistics()
    assert (client.last_op, client.timed, client.latency_min) == (NO_OP, 0, -1.0)


def test_the_address_of_a_client_as_text(front: InOneProcess) -> None:
    client = front.unconnected()
    client.address = ("::1", 2000)
    assert client.host_port == "[::1]:2000"
    client.address = ("10.0.0.1", 2000)
    assert client.host_port == "10.0.0.1:2000"


def test_a_grant_lasts_until_its_deadline() -> None:
    grant = Grant()
    assert grant.lapsed()
    grant.deadline = float("inf")
    assert not grant.lapsed()
