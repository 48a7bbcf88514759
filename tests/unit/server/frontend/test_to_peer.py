"""Requests on their way to the peer: their order, their waits, and the throttle."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from one_process import InOneProcess

from tests.harness import wire
from zkd.base.bus import messages as bus
from zkd.base.bus.messages import GONE, IDENTITIES
from zkd.base.jute.protocol import Op
from zkd.config import load
from zkd.server.frontend.connections import states
from zkd.server.frontend.flow.throttle import Throttle
from zkd.server.frontend.metrics import FrontEndMetrics
from zkd.server.frontend.writing.to_peer import SEND_AT
from zkd.telemetry import logs

Begin = Callable[..., InOneProcess]
SYNC = wire.text("/")


def create(name: str, size: int = 0) -> bytes:
    return wire.create(f"/{name}", bytes(size), wire.OPEN, 0)


def test_requests_of_one_iteration_go_out_together(front: InOneProcess) -> None:
    client = front.client()
    frames = [wire.frame(wire.request(xid, wire.SYNC, SYNC)) for xid in (1, 2, 3)]
    client.send(b"".join(frames))
    (message,) = [one for one in front.peer.received() if type(one) is bus.RequestsMessage]
    assert [xid for _, xid, _, _ in message.items] == [1, 2, 3]
    assert front.frontend.to_peer.in_flight == 3


def test_the_peer_need_not_wait_until_all_is_read(front: InOneProcess) -> None:
    connection = front.client().connection
    for xid in range(SEND_AT + 1):
        front.frontend.writes.submit(connection, xid, wire.SYNC, SYNC)
    assert len(front.peer.requests()) == SEND_AT
    front.iterate()
    assert len(front.peer.requests()) == 1


def test_a_client_is_not_read_from_while_too_much_is_in_flight(begin: Begin) -> None:
    front = begin(globalOutstandingLimit="2")
    client = front.client()
    for _ in range(3):
        client.request(wire.SYNC, SYNC)
    assert not client.transport.is_reading()
    front.peer.work()
    assert client.transport.is_reading()
    assert front.frontend.to_peer.in_flight == 0


def test_while_writes_are_held_each_client_may_send_one(front: InOneProcess) -> None:
    front.frontend.grant.writes = bus.HOLD
    client = front.client()
    for name in "ab":
        client.request(wire.CREATE, create(name))
    first = front.peer.requests()
    assert [xid for _, xid, _, _ in first] == [1]
    assert not client.transport.is_reading()
    front.frontend.grant.writes = bus.ACCEPT
    front.peer.work(first)
    front.iterate()
    front.peer.work()
    assert [reply[0] for reply in client.replies()] == [1, 2]
    assert client.transport.is_reading()


def bulk(first: int, size: int) -> bytes:
    """A multi of 10 creates with `size` bytes of data each."""
    return wire.multi((wire.CREATE, create(f"{first + i}", size)) for i in range(10))


def test_a_client_has_one_large_multi_at_the_peer_and_the_others_go_between(
    front: InOneProcess,
) -> None:
    client, other = front.client(), front.client()
    for first in range(0, 50, 10):
        client.request(wire.MULTI, bulk(first, 10_000))
    client.request(wire.CREATE, create("last"))
    other.request(wire.CREATE, create("other"))
    assert not client.transport.is_reading()
    order: list[list[tuple[int, int]]] = []
    while requests := front.peer.requests():
        order.append([(number, xid) for number, xid, _, _ in requests])
        front.peer.work(requests[:1])
        front.iterate()
        front.peer.work(requests[1:])
        front.iterate()
    one, two = client.connection.number, other.connection.number
    assert order[0] == [(one, 1), (two, 1)]
    assert [at for some in order[1:] for at in some] == [(one, xid) for xid in (2, 3, 4, 5, 6)]
    assert [reply[:1] for reply in client.replies()] == [(xid,) for xid in range(1, 7)]
    assert client.transport.is_reading()


def test_the_peer_gets_the_next_large_multi_when_it_has_handed_out_the_last(
    front: InOneProcess,
) -> None:
    """It need not wait for the disk. But not too many are under way."""
    client = front.client()
    for first in range(0, 50, 10):
        client.request(wire.MULTI, bulk(first, 10_000))
    for xid in (1, 2, 3):
        requests = front.peer.requests()
        assert [request[1] for request in requests] == [xid]
        front.peer.work(requests, durable=False)
        front.iterate()
    assert front.peer.requests() == []
    front.peer.tell(bus.DurableMessage, 0, front.peer.zxid, 0, -1)
    front.iterate()
    while requests := front.peer.requests():
        front.peer.work(requests)
        front.iterate()
    assert [reply[0] for reply in client.replies()] == [1, 2, 3, 4, 5]
    assert client.transport.is_reading()
    client.connection.close("the end of the test")
    assert not front.frontend.writes.multis.validated


def test_large_multis_wait_for_the_disk_before_other_writes_do(front: InOneProcess) -> None:
    front.frontend.grant.writes = bus.HOLD_MULTIS
    importing, other = front.client(), front.client()
    importing.request(wire.MULTI, bulk(0, 10_000))
    for name in "abc":
        other.request(wire.CREATE, create(name))
    assert [(op, xid) for _, xid, op, _ in front.peer.requests()] == [
        (wire.CREATE, xid) for xid in (1, 2, 3)
    ]
    assert not importing.transport.is_reading()
    assert other.transport.is_reading()
    front.frontend.grant.writes = bus.ACCEPT
    front.iterate()
    front.frontend.writes.release()
    front.iterate()
    front.peer.work()
    assert [reply[0] for reply in importing.replies()] == [1]
    assert importing.transport.is_reading()


def test_smaller_multis_are_sent_ahead(front: InOneProcess) -> None:
    client = front.client()
    for first in range(0, 100, 10):
        client.request(wire.MULTI, bulk(first, 500))
    assert len(front.peer.requests()) == 10


def test_a_read_behind_a_kept_multi_is_answered_in_its_order(front: InOneProcess) -> None:
    client = front.client()
    for first in range(0, 30, 10):
        client.request(wire.GET_DATA, wire.text(f"/{first}") + b"\0")
        client.request(wire.MULTI, bulk(first, 10_000))
    while requests := front.peer.requests():
        front.peer.work(requests)
        front.iterate()
    assert [reply[0] for reply in client.replies()] == list(range(1, 7))


def test_a_peer_that_accepts_no_writes_costs_the_connection(front: InOneProcess) -> None:
    client = front.client()
    front.frontend.grant.writes = bus.REFUSE
    client.request(wire.CREATE, create("a"))
    assert client.state == states.CLOSED


def test_large_requests_share_a_budget_and_give_it_back(begin: Begin) -> None:
    front = begin(largeRequestThreshold="100", largeRequestMaxBytes="1000")
    client, other = front.client(), front.client()
    client.request(wire.CREATE, create("a", 700))
    other.request(wire.CREATE, create("b", 700))
    assert (client.state, other.state) == (states.OPEN, states.CLOSED)
    front.peer.work()
    assert front.frontend.writes.large.in_flight == 0


def test_throttled_requests_keep_their_order(begin: Begin) -> None:
    front = begin(request_throttle_max_requests="1")
    first, second = front.client(), front.client()
    first.request(wire.SYNC, SYNC)
    second.request(wire.SYNC, SYNC)
    first.request(wire.SYNC, SYNC)
    assert front.frontend.to_peer.outstanding() == 3
    answered = []
    for _ in range(3):
        (request,) = front.peer.requests()
        answered.append(request[:2])
        front.peer.work([request])
        front.iterate()
    one, two = first.connection.number, second.connection.number
    assert answered == [(one, 1), (two, 1), (one, 2)]
    assert front.frontend.to_peer.outstanding() == 0


def throttle(**settings: str) -> Throttle:
    config = load(None, {"dataDir": "/tmp", "frontends": "1", **settings})
    return Throttle(config, FrontEndMetrics("frontend 1", config, logs.get("test")))


@pytest.mark.parametrize(("in_flight", "held"), [(0, False), (1, False), (2, True)])
def test_a_request_waits_while_too_many_are_in_flight(
    front: InOneProcess, in_flight: int, held: bool
) -> None:
    line = throttle(request_throttle_max_requests="2")
    assert line.holds(front.unconnected(), 1, Op.SYNC, b"", in_flight) == held


def test_nothing_overtakes_what_waits(front: InOneProcess) -> None:
    line, client = throttle(request_throttle_max_requests="1"), front.unconnected()
    assert not line.holds(client, 0, IDENTITIES, (), 1)
    assert line.holds(client, 1, Op.SYNC, b"", 1)
    assert line.holds(client, 0, GONE, "", 0)
    assert line.take_next(1) is None
    taken = [line.take_next(0), line.take_next(1), line.take_next(0)]
    assert [item and item.op for item in taken] == [Op.SYNC, GONE, None]


def test_requests_of_a_client_that_has_gone_are_dropped_but_not_its_end(
    front: InOneProcess,
) -> None:
    line, gone, other = (
        throttle(request_throttle_max_requests="1"),
        front.unconnected(),
        front.unconnected(),
    )
    for client, op in ((gone, Op.SYNC), (gone, Op.CREATE), (gone, GONE), (other, Op.SYNC)):
        line.holds(client, 1, op, b"", 1)
    gone.connection_lost("client closed")
    taken = [line.take_next(0) for _ in range(3)]
    assert [item and item.op for item in taken] == [GONE, Op.SYNC, None]
