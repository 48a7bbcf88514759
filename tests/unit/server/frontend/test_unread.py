"""The limits on replies and events that clients have not read."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from one_process import Client, InOneProcess

from tests.harness import wire
from zkd.server.frontend.connections import replies
from zkd.server.frontend.connections.turns import STALLED_S, StallClock
from zkd.server.frontend.connections.unread import LINGER_S, MODEST_BYTES

MB = 1 << 20
BOUND = 16 * MB
READ = wire.watched("/large")


@pytest.fixture
def front(begin: Callable[..., InOneProcess]) -> InOneProcess:
    front = begin(**{"memory.budget": "256MB"})
    front.client().ask(wire.CREATE, wire.create("/large", bytes(50_000), wire.OPEN, 0))
    return front


def behind(front: InOneProcess, size: int) -> Client:
    """A client whose socket has not taken a reply of this size."""
    client = front.client()
    client.transport.is_full = True
    send(client, 0, size)
    return client


def use_up_modest_room(front: InOneProcess) -> None:
    for _ in range(19):
        behind(front, MODEST_BYTES)


def fill(front: InOneProcess) -> Client:
    """Make all large reads wait until the returned client is drained."""
    use_up_modest_room(front)
    return [behind(front, 3 * MB) for _ in range(3)][-1]


def drain(client: Client) -> None:
    client.transport.is_full, client.transport.unread = False, 0
    client.protocol.resume_writing()
    client.front.iterate()


def send(client: Client, xid: int, size: int = 0) -> None:
    client.connection.reply(xid, 0, bytes(size))
    client.connection.flush()


@pytest.mark.parametrize("closed", [False, True])
def test_what_waits_behind_a_full_transport_is_sent_in_order(
    front: InOneProcess, closed: bool
) -> None:
    client = behind(front, MB)
    for xid in (1, 2, 3):
        send(client, xid, 40_000)
    assert client.xids() == [0]
    if closed:
        client.connection.close("session ended")
    assert not client.transport.closing
    drain(client)
    assert client.xids() == [1, 2, 3]
    assert client.transport.closing == closed
    assert front.frontend.unread.total == 0


@pytest.mark.parametrize(
    ("op", "body"),
    [(wire.GET_DATA, READ), (wire.MULTI_READ, wire.multi([(wire.GET_DATA, READ)]))],
    ids=["getData", "multiRead"],
)
def test_a_large_read_waits_for_room_and_keeps_its_place(
    front: InOneProcess, op: int, body: bytes
) -> None:
    other, reader = front.client(), front.client()
    for _ in range(3):  # the reply is cached
        other.ask(op, body)
    slow = fill(front)
    reader.request(wire.SYNC, wire.text("/"))
    reader.request(op, body)
    reader.request(wire.DELETE, wire.versioned("/large", -1))
    assert other.ask(wire.EXISTS, READ)[0] == 0
    other.request(op, body)
    assert (reader.xids(), other.xids()) == ([1], [])
    drain(slow)
    front.peer.work()
    assert [(xid, len(reply) > 50_000) for xid, _, _, reply in reader.replies()] == [
        (2, True),
        (3, False),
    ]
    assert other.xids() == [other.xid]


def test_a_read_that_waits_loads_no_data(front: InOneProcess) -> None:
    fill(front)
    reader, view = front.client(), front.frontend.replica.view
    loads = view.hits + view.misses
    reader.request(wire.GET_DATA, READ)
    assert (reader.xids(), view.hits + view.misses) == ([], loads)
    for path in ("/", "/zookeeper", "/missing"):  # from memory, and from the tree file
        assert view.data_bytes(path) == 0
    assert view.reader.stat("/zookeeper") == view.get("/zookeeper").stat


def test_a_client_whose_read_waits_is_pinged(front: InOneProcess) -> None:
    fill(front)
    reader = front.client()
    reader.request(wire.GET_DATA, READ)
    reader.connection.answered_at -= 10
    front.frontend.tick()
    assert reader.xids() == [wire.PING_XID]


def test_only_clients_without_progress_are_closed_and_only_if_others_wait(
    front: InOneProcess,
) -> None:
    clients = reading, trickling, _, _ = [
        behind(front, size) for size in (3 * MB, 3 * MB, 3 * MB, 100)
    ]
    front.frontend.unread.tick(STALLED_S)
    assert not any(one.transport.closing for one in clients)
    use_up_modest_room(front)
    waiting = front.client()
    waiting.request(wire.GET_DATA, READ)
    reading.transport.unread -= MB
    trickling.transport.unread -= 1
    front.frontend.unread.tick(STALLED_S)
    assert [one.transport.aborted for one in clients] == [False, True, True, False]
    front.until(waiting.replies)


def test_output_that_cannot_wait_displaces_the_stalled_clients(front: InOneProcess) -> None:
    stalled = [behind(front, MB) for _ in range(14)]
    front.frontend.unread.tick(0.25)
    reading = behind(front, MB)
    for xid in range(8):
        send(reading, xid, MB)
        assert front.frontend.unread.total <= BOUND
    assert not reading.transport.closing
    assert 0 < sum(one.transport.aborted for one in stalled) < 14


def test_one_reply_may_exceed_the_bound(front: InOneProcess) -> None:
    clients = [behind(front, size) for size in (BOUND + MB, MB, BOUND + 2 * MB)]
    assert [one.transport.aborted for one in clients] == [False, False, True]


def test_a_closed_connection_does_not_wait_for_its_client_forever(front: InOneProcess) -> None:
    closed, still_open = behind(front, 100), behind(front, MB)
    closed.connection.close("session ended")
    front.frontend.unread.tick(LINGER_S - 1)
    assert not closed.transport.aborted
    front.frontend.unread.tick(1)
    assert closed.transport.aborted
    assert not still_open.transport.closing


def test_the_same_events_for_many_clients_are_stored_once(front: InOneProcess) -> None:
    events = [replies.event(1, f"/{number:01000}", 1) for number in range(1000)]
    gone, *clients = [behind(front, 100) for _ in range(30)]
    for client in (gone, *clients):
        client.replies()
        client.connection.out += events
        client.connection.flush()
        send(client, 7)
    assert MB // 2 < front.frontend.unread.total < 2 * MB
    gone.protocol.connection_lost(None)
    for client in clients:
        drain(client)
        assert client.transport.written[:-20] == b"".join(events)
    assert front.frontend.unread.total == 0


def test_a_write_waits_behind_more_reads_than_there_is_room_for(front: InOneProcess) -> None:
    client = front.client()
    client.ask(wire.SET_DATA, wire.set_data("/large", bytes(10**6), -1))
    write = wire.frame(wire.request(1, wire.SET_DATA, wire.set_data("/", b"", -1)))
    client.transport.is_full = True
    client.send(write + wire.frame(wire.request(2, wire.GET_DATA, READ)) * 30 + write)
    front.peer.work()
    assert not client.transport.aborted
    client.protocol.connection_lost(None)
    assert front.frontend.unread.room.promised == 0


@pytest.mark.parametrize("cached", [False, True])
def test_a_listing_of_long_names_waits_for_room(front: InOneProcess, cached: bool) -> None:
    client = front.client()
    for number in range(20):
        client.ask(wire.CREATE, wire.create(f"/large/{number:01000}", b"", wire.OPEN, 0))
    if cached:
        client.ask(wire.GET_CHILDREN, READ)
    slow = fill(front)
    xid = client.request(wire.GET_CHILDREN, READ)
    assert not client.xids()
    drain(slow)
    assert client.xids() == [xid]


@pytest.mark.parametrize(("unread", "size"), [([MB] * 9, 50_000), ([BOUND], 10**6)])
def test_a_reply_passes_much_larger_ones(front: InOneProcess, unread: list[int], size: int) -> None:
    client = front.client()
    client.ask(wire.SET_DATA, wire.set_data("/large", bytes(size), -1))
    for held in unread:
        behind(front, held)
    assert client.ask(wire.GET_DATA, READ)[0] == 0


def test_a_huge_reply_needs_no_higher_rate() -> None:
    clock = StallClock()
    clock.tick(1.0, 80_000, 20 * MB)
    assert not clock.idle_s
