"""The two ways into an inbox: order, sizes, a receiver that is slow or gone."""

from __future__ import annotations

import contextlib
import marshal
import random
import select
import socket
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import zmq

from zkd.base.bus.places import listen
from zkd.base.bus.shared import BUFFER_BYTES
from zkd.base.bus.sockets import Inbox, NoticeOutbox, QueueOutbox, StreamOutbox
from zkd.base.pieces import Pieces

LAUNCH = 7
WAIT_S = 30.0


class Bus:
    """Inboxes of several processes, all in this one."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.context: zmq.Context[Any] = zmq.Context()
        self.inboxes: list[Inbox] = []

    def inbox(self, name: str, launch: int = LAUNCH) -> Inbox:
        inbox = Inbox(self.context, self.folder, name, launch, listen(self.folder, name, launch))
        self.inboxes.append(inbox)
        return inbox

    def close(self) -> None:
        for inbox in self.inboxes:
            inbox.close()
        self.context.destroy(0)


@pytest.fixture
def bus(tmp_path: Path) -> Iterator[Bus]:
    with contextlib.closing(Bus(tmp_path)) as one:
        yield one


def take(inbox: Inbox, count: int) -> list[Any]:
    """That many messages, decoded."""
    found: list[Any] = []
    end = time.monotonic() + WAIT_S
    while len(found) < count:
        if frame := inbox.recv(WAIT_S):
            found.append(marshal.loads(frame))
        assert time.monotonic() < end, f"only {len(found)} of {count} messages came"
    return found


def test_messages_come_in_order_whatever_their_size(bus: Bus) -> None:
    receiver, sender = bus.inbox("peer"), bus.inbox("frontend 1")
    out = StreamOutbox(sender, bus.folder, "peer", LAUNCH)
    sizes = [0, 1, 10, 100_000, 3, 700_000, 5, 1 << 20, 2, 20 << 20, 1]
    for number, size in enumerate(sizes):
        out.send_frame(marshal.dumps((number, bytes(size))))
    found = []
    while len(found) < len(sizes):
        frame = receiver.recv(0.05)
        if frame:
            found.append(marshal.loads(frame))
        else:
            sender.recv()  # flushes what the receiver takes now
    assert [(number, len(data)) for number, data in found] == list(enumerate(sizes))
    out.close()


def connected(bus: Bus) -> tuple[Inbox, Inbox, StreamOutbox]:
    """A receiver that has had the chance to map the sender's memory, the sender, and its outbox."""
    receiver, sender = bus.inbox("peer"), bus.inbox("frontend 1")
    out = StreamOutbox(sender, bus.folder, "peer", LAUNCH)
    out.send_frame(marshal.dumps("first"))
    assert take(receiver, 1) == ["first"]
    assert not receiver.recv()
    return receiver, sender, out


def test_long_messages_keep_passing_beside_the_socket(bus: Bus) -> None:
    receiver, _, out = connected(bus)
    for number in range(10):
        message = (number, bytes(BUFFER_BYTES * 2 // 3))  # the socket would need the sender's help
        out.send_frame(marshal.dumps(message))
        assert marshal.loads(receiver.recv()) == message
        assert not receiver.read()
    out.close()


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.system
def test_no_message_is_overwritten_before_it_is_decoded(bus: Bus, seed: int) -> None:
    receiver, sender, out = connected(bus)
    dice, sent = random.Random(seed), []
    for _ in range(400):
        frame = receiver.recv()
        for _ in range(dice.choice((0, 0, 1, 1, 2))):
            sent.append(bytes([dice.randrange(256)]) * dice.choice((9, 5000, 300_000, 1_500_000)))
            out.send_frame(marshal.dumps(sent[-1]))
        if frame:
            assert hash(marshal.loads(frame)) == hash(sent.pop(0))
        sender.recv()
    deadline = time.monotonic() + WAIT_S
    while sent:
        if frame := receiver.recv():
            assert hash(marshal.loads(frame)) == hash(sent.pop(0))
        sender.recv()
        assert time.monotonic() < deadline
    out.close()


def test_an_unheard_message_in_shared_memory_comes_with_the_next_wakeup(bus: Bus) -> None:
    receiver, _, out = connected(bus)
    out.send_unheard(marshal.dumps("begins the unheard stream"))
    take(receiver, 1)
    out.send_unheard(marshal.dumps(b"long" * 10_000))
    assert not receiver.recv(0.01)
    out.send_frame(marshal.dumps("heard"))
    assert take(receiver, 2) == [b"long" * 10_000, "heard"]
    out.close()


def test_only_the_semaphore_frees_shared_memory(bus: Bus) -> None:
    """The test takes the receiver's post away. No other sign may let the sender overwrite."""
    receiver, _, out = connected(bus)
    frame = marshal.dumps(bytes(BUFFER_BYTES * 2 // 3))
    out.send_frame(frame)
    shared = out._shared
    assert len(receiver.recv()) == len(frame)
    assert not shared.put(frame)
    assert not receiver.read()
    assert shared._try_wait() == 0
    assert not shared.put(frame)
    shared._post()
    assert shared.put(frame)
    out.close()


def test_a_place_in_shared_memory_may_arrive_byte_by_byte(bus: Bus) -> None:
    receiver, _, out = connected(bus)
    held = bytearray()
    out._send_some = lambda data: held.extend(data) or len(data)
    out.send_frame(marshal.dumps(b"long" * 10_000))
    for byte in held[:-1]:
        out.sock.send(bytes([byte]))
        assert not receiver.recv()
    out.sock.send(held[-1:])
    assert take(receiver, 1) == [b"long" * 10_000]
    out.close()


def test_a_message_in_shared_memory_outlasts_its_sender(bus: Bus) -> None:
    receiver, _, out = connected(bus)
    out.send_frame(marshal.dumps(b"last" * 10_000))
    out.close()
    assert take(receiver, 1) == [b"last" * 10_000]


def test_a_receiver_without_free_descriptors_gets_all_by_the_socket(
    bus: Bus, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(socket, "recv_fds", lambda sock, size, _: (sock.recv(size), [], 0, None))
    receiver, _, out = connected(bus)
    out.send_frame(marshal.dumps(b"long" * 10_000))
    assert take(receiver, 1) == [b"long" * 10_000]
    out.close()


@pytest.mark.parametrize(
    ("send", "source", "target"),
    [("send_frame", "frontend 1", "peer"), ("send_unheard", "peer", "frontend 1")],
)
def test_a_receiver_that_takes_nothing_blocks_nobody(
    bus: Bus, send: str, source: str, target: str
) -> None:
    receiver, sender = bus.inbox(target), bus.inbox(source)
    out = StreamOutbox(sender, bus.folder, target, LAUNCH)
    for number in range(500):
        getattr(out, send)(marshal.dumps((number, bytes(10_000))))
    found = 0
    while found < 500:
        frame = receiver.recv(0.05)
        if frame:
            assert marshal.loads(frame)[0] == found
            found += 1
        else:
            sender.recv()
    out.close()


def test_an_unheard_message_wakes_nobody_and_comes_before_what_follows(bus: Bus) -> None:
    receiver, sender = bus.inbox("frontend 1"), bus.inbox("peer")
    out = StreamOutbox(sender, bus.folder, "frontend 1", LAUNCH)
    out.send_frame(marshal.dumps(("watched",)))
    out.send_unheard(marshal.dumps(("first", bytes(100_000))))
    assert take(receiver, 2)[1][0] == "first"
    out.send_unheard(marshal.dumps(("second",)))
    assert not receiver.recv(0.01)
    out.send_frame(marshal.dumps(("third",)))
    assert take(receiver, 2) == [("second",), ("third",)]
    out.send_unheard(marshal.dumps(("fourth",)))
    other = StreamOutbox(sender, bus.folder, "frontend 1", LAUNCH)
    other.send_frame(marshal.dumps(("of another",)))
    assert {message[0] for message in take(receiver, 2)} == {"fourth", "of another"}
    out.close()
    assert not receiver.recv(0.01)
    other.close()


def test_two_senders_at_once_keep_their_own_order(bus: Bus) -> None:
    receiver = bus.inbox("peer")
    outs = []
    for name in ("frontend 1", "frontend 2"):
        outs.append(StreamOutbox(bus.inbox(name), bus.folder, "peer", LAUNCH))
    for number in range(200):
        for who, out in enumerate(outs):
            out.send_frame(marshal.dumps((who, number)))
    found = take(receiver, 400)
    for who in range(2):
        assert [number for one, number in found if one == who] == list(range(200))
    for out in outs:
        out.close()


def test_both_ways_reach_the_same_inbox(bus: Bus) -> None:
    receiver, sender = bus.inbox("storage"), bus.inbox("peer")
    direct = StreamOutbox(sender, bus.folder, "storage", LAUNCH)
    through = QueueOutbox(bus.context, bus.folder, "storage", LAUNCH)
    direct.send_frame(marshal.dumps(("direct",)))
    through.send_frame(marshal.dumps(("through zmq",)))
    assert {message[0] for message in take(receiver, 2)} == {"direct", "through zmq"}
    direct.close()
    through.close()


def test_what_is_meant_for_a_launch_that_has_ended_is_dropped(bus: Bus) -> None:
    sender = bus.inbox("frontend 1")
    out = StreamOutbox(sender, bus.folder, "peer", LAUNCH)
    out.send_frame(marshal.dumps(("to nobody",)))
    receiver = bus.inbox("peer", LAUNCH + 1)
    later = StreamOutbox(sender, bus.folder, "peer", LAUNCH + 1)
    later.send_frame(marshal.dumps(("one",)))
    assert take(receiver, 1) == [("one",)]
    receiver.close()
    bus.inboxes.remove(receiver)
    for _ in range(100):
        later.send_frame(marshal.dumps(("two", bytes(10_000))))
    assert not sender.recv()
    later.close()
    out.close()


def test_an_empty_inbox_says_so_in_time(bus: Bus) -> None:
    assert not bus.inbox("peer").recv(0.01)


def test_notices_that_nobody_reads_are_dropped_by_their_bytes(bus: Bus) -> None:
    out = NoticeOutbox(bus.context, bus.folder, "admin", LAUNCH)
    for number in range(20):
        out.send_frame(marshal.dumps((number, bytes(1 << 20))))
    receiver = bus.inbox("admin")
    assert [number for number, _ in take(receiver, 4)] == [0, 1, 2, 3]
    while not (frame := receiver.recv(0.01)):
        out.send_frame(marshal.dumps(("later", b"")))
    assert marshal.loads(frame)[0] == "later"
    out.close()


def test_only_the_last_state_waits_for_a_receiver(bus: Bus) -> None:
    receiver, sender = bus.inbox("frontend 1"), bus.inbox("storage")
    out = StreamOutbox(sender, bus.folder, "frontend 1", LAUNCH)
    for number in range(20_001):
        out.send_state(marshal.dumps(number))
    found = take(receiver, 1)
    while found[-1] < 20_000:
        sender.recv()
        found += take(receiver, 1)
    assert len(found) < 10_000
    out.close()


@pytest.mark.parametrize("size", [100, 100_000, BUFFER_BYTES])
def test_a_message_in_pieces_arrives_whole_and_counts_if_it_is_long(bus: Bus, size: int) -> None:
    receiver, sender = bus.inbox("peer"), bus.inbox("frontend 1")
    out = StreamOutbox(sender, bus.folder, "peer", LAUNCH)
    out.send_frame(marshal.dumps("maps the shared memory"))
    take(receiver, 1)
    frame = marshal.dumps(value := random.randbytes(size))
    out.send_frame(Pieces([frame[:3], memoryview(frame)[3:-9], frame[-9:]]))
    while not (received := receiver.recv(0.05)):
        out.flush()
    assert marshal.loads(received) == value
    out.close()
    counted = [len(frame) if size > 100 else 0, 0]
    for inbox in (receiver, sender):
        assert [inbox.take_long_bytes(), inbox.take_long_bytes()] == counted


def test_data_on_another_socket_ends_one_wait(bus: Bus) -> None:
    inbox, (ours, theirs) = bus.inbox("peer"), socket.socketpair()
    with ours, theirs:
        inbox.wake_on(ours.fileno())
        for _ in range(2):
            theirs.send(b"an order")
            assert not inbox.recv(3600.0)
            assert not select.select([inbox.fd], [], [], 0)[0], "although the data is unread"
