"""The bound on the requests that a front-end has received and not answered."""

from __future__ import annotations

import contextlib
import gc
import socket
import time
from collections.abc import Callable

import pytest
from one_process import Client, InOneProcess

from tests.harness import wire
from zkd.server.frontend.connections import socket_buffers
from zkd.server.frontend.connections.client import ClientConnection
from zkd.server.frontend.connections.socket_buffers import SO_BUF_LOCK, SOCK_RCVBUF_LOCK, ShortReads
from zkd.server.frontend.connections.turns import STALLED_S, WaitingLine
from zkd.server.frontend.flow.intake import CALM_S

Begin = Callable[..., InOneProcess]
SMALL = {"memory.budget": "256MB", "frontends": "32", "cache.bytes": "256MB"}
BOUND = 256 << 10
SIZE = 50_000
WRITE = wire.frame(wire.request(1, wire.SET_DATA, wire.set_data("/", bytes(SIZE), -1)))
SYNC = wire.frame(wire.request(1, wire.SYNC, wire.text("/")))
LOGIN = wire.frame(wire.request(wire.AUTH_XID, wire.AUTH, wire.auth("digest", b"a:" + bytes(SIZE))))
LONG_READ = wire.frame(wire.request(1, wire.EXISTS, wire.watched("/" + "x" * SIZE)))


class Sockets:
    """The bytes that clients have sent, which the front-end reads as an event loop would."""

    def __init__(self, clients: list[Client], data: bytes) -> None:
        self.unread = dict.fromkeys(clients, data)
        self.taken = 0
        self.read()

    def read(self) -> None:
        while ready := [one for one, rest in self.unread.items() if rest and one.transport.reading]:
            for client in ready:
                protocol, rest = client.transport.protocol, self.unread[client]
                size = len(protocol.get_buffer(-1)) if type(protocol) is ShortReads else 30_000
                if client.transport.reading:
                    self.unread[client] = rest[size:]
                    self.taken += min(size, len(rest))
                    protocol.data_received(rest[:size])


def crowd(front: InOneProcess) -> list[Client]:
    return [front.client() for _ in range(30)]


def is_bounded(sockets: Sockets) -> bool:
    return sockets.taken < BOUND + 2 * SIZE + len(sockets.unread) * (20 << 10)


@pytest.mark.parametrize(
    ("data", "count", "settings"),
    [
        pytest.param(WRITE * 3, 3, {}, id="writes"),
        pytest.param(SYNC + LONG_READ * 2, 3, {}, id="deferred reads"),
        pytest.param(LOGIN, 1, {}, id="logins"),
        pytest.param(
            LOGIN,
            1,
            {"enforce.auth.enabled": "true", "enforce.auth.schemes": "digest"},
            id="required logins",
        ),
        pytest.param(
            WRITE * 2,
            2,
            {"address.requests.rate": "200", "address.rate.burst": "200"},
            id="rate limit",
        ),
    ],
)
def test_requests_stay_in_their_sockets_and_all_are_answered(
    begin: Begin, data: bytes, count: int, settings: dict[str, str]
) -> None:
    front = begin(**SMALL, **settings)
    clients = crowd(front)
    sockets = Sockets(clients, data)
    assert is_bounded(sockets)

    def answered() -> bool:
        front.peer.work()
        sockets.read()
        return all(one.connection.sent == 1 + count for one in clients)

    front.until(answered, 30)
    front.frontend.intake.tick(CALM_S)
    assert not front.frontend.intake.total
    for client in clients:
        assert not client.connection.pending_bytes
        assert client.transport.reading
        assert type(client.transport.protocol) is not ShortReads


def test_small_requests_count_with_their_objects(begin: Begin) -> None:
    clients = crowd(begin(**SMALL, globalOutstandingLimit="100000000"))
    Sockets(clients, SYNC * 5000)
    assert sum(len(one.connection.pending) for one in clients) < 10_000


def test_the_bound_holds_for_connect_requests_and_during_an_election(begin: Begin) -> None:
    front = begin(**SMALL)
    hello = wire.frame(wire.connect_request() + bytes(SIZE))
    strangers = [front.connect() for _ in range(30)]
    assert is_bounded(Sockets(strangers, hello[:-1]))
    assert not any(stranger.transport.reading for stranger in strangers)
    for stranger in strangers:
        stranger.protocol.connection_lost(None)
    clients = crowd(front)
    for client in clients:
        client.connection.await_role()
    assert is_bounded(Sockets(clients, WRITE * 3))


def test_only_stalled_turns_are_closed_and_waiting_clients_keep_their_sessions(
    begin: Begin,
) -> None:
    front = begin(**SMALL)
    stalled, bystander = crowd(front), front.client()
    Sockets(stalled, WRITE[:-1])
    assert bystander.ask(wire.SET_DATA, wire.set_data("/", b"", -1))[0] == 0
    sockets = Sockets([bystander], WRITE)
    assert not bystander.transport.reading
    now = time.monotonic()
    bystander.connection.heard_at = bystander.connection.answered_at = now - 10
    front.frontend.tick()
    assert bystander.connection.heard_at >= now
    assert [reply[0] for reply in bystander.replies()] == [wire.PING_XID]
    had_turns = [one.transport.reading for one in stalled]
    front.frontend.intake.tick(STALLED_S)
    assert [one.transport.closing for one in stalled] == had_turns
    sockets.read()
    front.iterate()
    front.peer.work()
    assert [reply[0] for reply in bystander.replies()] == [1]


def test_connections_that_end_without_room_leave_nothing(begin: Begin) -> None:
    front = begin(**SMALL)
    gc.disable()
    try:
        clients = crowd(front)
        Sockets(clients, WRITE * 2)
        while clients:
            clients[-1].protocol.connection_lost(None)
            clients.pop().transport.protocol = None
        front.iterate()
        left = [one for one in gc.get_objects() if type(one) is ClientConnection]
    finally:
        gc.enable()
    assert not [one for one in left if one._context is front.frontend.context]
    assert not front.frontend.intake.total


def test_receive_buffers_stop_growing_while_others_have_grown(begin: Begin) -> None:
    front = begin(**SMALL)
    *grown, late = clients = [front.client() for _ in range(4)]
    with contextlib.ExitStack() as stack, socket.create_server(("127.0.0.1", 0)) as listener:
        for client in clients:
            sock = stack.enter_context(socket.create_connection(listener.getsockname()))
            if client is not late:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 200_000)
            client.transport.get_extra_info = {"socket": sock}.get
            client.send(WRITE[:20_000])
        assert sock.getsockopt(socket.SOL_SOCKET, SO_BUF_LOCK) == SOCK_RCVBUF_LOCK
        for client in grown:
            client.protocol.connection_lost(None)
        front.frontend.tick()
        assert sock.getsockopt(socket.SOL_SOCKET, SO_BUF_LOCK) == 0


def test_turns_alternate_between_the_oldest_and_the_most_modest() -> None:
    line: WaitingLine[str] = WaitingLine()
    for name, size in zip("abcDEFg", (9, 9, 9, 1, 9, 9, 1), strict=True):
        line.add(name, size, pipelines=name.islower())
    assert "".join(line.take() for _ in range(7)) == "aDbFcEg"


@pytest.mark.parametrize(
    ("is_window_full", "timeout_ms", "is_touched"),
    [(False, 1000, False), (True, 1000, True), (True, 10, False)],
)
def test_a_client_that_freezes_within_a_request_is_not_kept_alive(
    begin: Begin, is_window_full: bool, timeout_ms: int, is_touched: bool
) -> None:
    front = begin(**SMALL)
    clients = crowd(front)
    Sockets(clients, wire.frame(bytes(10**6))[:SIZE])
    client = next(one for one in clients if not one.transport.reading)
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as sender,
        listener.accept()[0] as sock,
    ):
        client.transport.get_extra_info = {"socket": sock}.get
        if is_window_full:
            sender.send(bytes(900_000), socket.MSG_DONTWAIT)
        front.until(lambda: socket_buffers.silence_s(client.transport) > 0.4)
        client.connection.timeout_ms, client.connection.heard_at = timeout_ms, 0.0
        front.frontend.tick()
        assert bool(client.connection.heard_at) == is_touched
