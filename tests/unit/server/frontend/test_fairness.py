"""A client that sends without waiting takes a bounded part of a front-end, without any tenant."""

from __future__ import annotations

import time
from collections.abc import Callable

import pytest
from one_process import InOneProcess

from tests.harness import wire
from zkd.server.frontend.connections.frames import PIECE_BYTES
from zkd.server.frontend.writing.write_queue import BULKY

Begin = Callable[..., InOneProcess]
LONG_PATH = "/" + "x" * 1000


def frames(count: int, op: int, body: bytes) -> bytes:
    return b"".join(wire.frame(wire.request(n + 1, op, body)) for n in range(count))


@pytest.mark.parametrize("limit", [1, 40])
def test_writes_beyond_the_outstanding_limit_stay_at_the_front_end(
    begin: Begin, limit: int
) -> None:
    front = begin(globalOutstandingLimit=str(limit))
    flooding, quiet = front.client(), front.client()
    write = wire.set_data("/", bytes(1000), -1)
    flooding.send(frames(250, wire.SET_DATA, write))
    assert front.frontend.to_peer.in_flight <= limit + PIECE_BYTES // 1000
    quiet.request(wire.SET_DATA, write)
    assert quiet.transport.reading
    assert not flooding.transport.reading
    found = []

    def answered() -> bool:
        front.peer.work()
        found.extend(flooding.replies())
        return len(found) == 250

    front.until(answered)
    assert [(xid, err) for xid, _, err, _ in found] == [(n + 1, 0) for n in range(250)]
    assert quiet.replies()[0][1] <= limit + PIECE_BYTES // 1000 + 1
    assert flooding.transport.reading


def test_a_connection_is_not_read_from_while_much_of_it_is_unhandled(begin: Begin) -> None:
    front = begin(**{"jute.maxbuffer": "4096"})
    client = front.client()
    connection = client.connection
    client.protocol.data_received(frames(4000, wire.EXISTS, wire.watched(LONG_PATH)))
    assert 0 < connection.sent < 4000
    while sum(map(len, connection.buffer)) > 4096:
        assert not client.transport.reading
        front.frontend.pipeline.continue_reads(connection)
    front.until(lambda: connection.sent == 4001)
    assert client.transport.reading
    assert [reply[0] for reply in client.replies()] == list(range(1, 4001))


def test_many_connections_share_the_outstanding_limit_and_take_turns(begin: Begin) -> None:
    front = begin(globalOutstandingLimit="40")
    clients = [front.client() for _ in range(10)]
    for client in clients:
        client.send(frames(40, wire.SET_DATA, wire.set_data("/", b"", -1)))
    order: list[int] = []
    while requests := front.peer.requests():
        assert len(requests) <= 41 + len(clients)
        order += [request[0] for request in requests]
        front.peer.work(requests)
        front.iterate()
    assert min(order[:200].count(client.connection.number) for client in clients) > 10
    for client in clients:
        assert [reply[0] for reply in client.replies()] == list(range(1, 41))
        assert client.transport.reading


def test_clients_with_one_request_each_do_not_starve_one_that_pipelines(begin: Begin) -> None:
    front = begin(globalOutstandingLimit="2")
    pipelining, *others = [front.client() for _ in range(6)]
    write = wire.set_data("/", b"", -1)
    for other in others:
        other.request(wire.SET_DATA, write)
    assert len(front.peer.requests()) == len(others)
    pipelining.send(frames(3, wire.SET_DATA, write))
    for _ in range(3):
        front.peer.work()
        front.iterate()
    assert [reply[0] for reply in pipelining.replies()] == [1, 2, 3]
    assert pipelining.transport.reading


def test_the_bytes_in_flight_are_limited_but_a_small_write_passes(begin: Begin) -> None:
    front, size = begin(frontends="64"), 20_000
    most = (2 << 20) // 64 // size + 1
    quiet, *clients = [front.client() for _ in range(3 * most)]
    for client in clients:
        client.request(wire.SET_DATA, wire.set_data("/", bytes(size), -1))
    quiet.request(wire.SET_DATA, wire.set_data("/", b"", -1))
    order: list[int] = []
    while requests := front.peer.requests():
        assert len(requests) <= most + 1
        order += [request[0] for request in requests]
        front.peer.work(requests)
        front.iterate()
    assert order == [one.connection.number for one in (*clients[:most], quiet, *clients[most:])]
    assert all(client.transport.reading for client in clients)


@pytest.mark.parametrize("frontends", [1, 8])
def test_bulky_writes_wait_for_the_flush_of_the_tree_but_a_small_write_passes(
    begin: Begin, frontends: int
) -> None:
    front = begin(**{"cache.bytes": "8MB", "frontends": str(frontends)})
    replica, size = front.frontend.replica, 200_000
    quiet, *clients = [front.client() for _ in range(20)]
    for number, client in enumerate(clients):
        client.request(wire.CREATE, wire.create(f"/{number}", bytes(size), wire.OPEN, 0))
        front.peer.work()
        front.iterate()
    assert 0 < replica.pinned_bytes < min(2 << 20, replica.cache_bytes) + 2 * size
    assert not clients[-1].transport.reading
    quiet.request(wire.SET_DATA, wire.set_data("/", b"", -1))
    assert [request[0] for request in front.peer.requests()] == [quiet.connection.number]
    for _ in range(3):
        replica.view.pinned_bytes = replica.cache_bytes  # as if small writes kept it there
        front.frontend.tick()
        [passed] = front.peer.requests()
        front.peer.work([passed])
        front.iterate()
    replica.view.pinned_bytes = 0
    front.frontend.writes.release()
    assert front.peer.requests()


def test_a_member_pings_a_client_whose_writes_wait_for_their_turn(begin: Begin) -> None:
    front = begin(globalOutstandingLimit="1")
    front.frontend.writes.outlasts_roles = True
    waiting, other = front.client(), front.client()
    write = wire.set_data("/", b"", -1)
    waiting.connection.heard_at = waiting.connection.answered_at = time.monotonic() - 19
    for xid in (1, 2, 3):
        front.frontend.writes.submit(waiting.connection, xid, wire.SET_DATA, write)
    other.request(wire.SET_DATA, write)
    front.peer.work(front.peer.requests()[-1:])
    front.frontend.tick()
    assert [reply[0] for reply in waiting.replies()] == [wire.PING_XID]


def test_a_member_pings_a_client_whose_write_waits_while_none_is_in_flight(begin: Begin) -> None:
    front = begin()
    front.frontend.writes.outlasts_roles = True
    waiting = front.client()
    front.frontend.replica.view.pinned_bytes = front.frontend.replica.cache_bytes + 1
    front.frontend.writes._had_last_write.add(waiting.connection)
    waiting.connection.heard_at = waiting.connection.answered_at = time.monotonic() - 19
    write = wire.set_data("/", bytes(BULKY), -1)
    front.frontend.writes.submit(waiting.connection, 1, wire.SET_DATA, write)
    front.frontend.tick()
    assert not front.peer.requests()
    assert [reply[0] for reply in waiting.replies()] == [wire.PING_XID]


def test_the_end_of_a_session_does_not_wait_for_its_turn(begin: Begin) -> None:
    front = begin(globalOutstandingLimit="2")
    leaving, *others = [front.client() for _ in range(3)]
    write = wire.set_data("/", b"", -1)
    for client in (leaving, *others):
        client.request(wire.SET_DATA, write)
    leaving.request(wire.CLOSE_SESSION)
    assert front.peer.requests()[-1][2] == wire.CLOSE_SESSION


def test_a_client_that_leaves_before_it_has_a_local_session_leaves_nothing_in_flight(
    front: InOneProcess,
) -> None:
    client = front.connect()
    client.send(wire.frame(wire.connect_request()))
    assert front.frontend.to_peer.in_flight == 1
    client.protocol.connection_lost(None)
    front.peer.work()
    assert front.frontend.to_peer.in_flight == 0
