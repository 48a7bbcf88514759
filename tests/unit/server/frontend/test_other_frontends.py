"""What one client has seen, every client of the server sees."""

from __future__ import annotations

import functools
from collections.abc import Callable
from pathlib import Path

import pytest
from one_process import PEER_LAUNCH, InOneProcess

from tests.harness import wire
from tests.harness.waiting import until
from zkd.base.bus import messages as bus
from zkd.base.bus.bus import Bus
from zkd.base.bus.queries import Znodes, pack
from zkd.server.frontend.connections import states

Begin = Callable[..., InOneProcess]


@pytest.fixture(name="front")
def _front(begin: Begin) -> InOneProcess:
    front = begin(frontends="2")
    assert front.frontend.config.frontends > 1
    return front


def test_a_read_waits_for_what_another_front_end_has_applied(front: InOneProcess) -> None:
    writer, reader = front.client(), front.client()
    writer.request(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
    front.frontend.child.board.view[1] = front.peer.zxid + 1  # as if another one had done it
    reader.request(wire.EXISTS, wire.watched("/a"))
    assert reader.state == states.HELD
    front.peer.work()
    assert reader.state == states.OPEN
    assert [reply[:3] for reply in reader.replies()] == [(1, 1, 0)]


def test_the_console_waits_for_what_another_front_end_has_applied(front: InOneProcess) -> None:
    front.client().request(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
    requests = front.peer.requests()
    front.frontend.child.board.view[1] = front.peer.zxid + 1
    query = bus.QueryMessage(7, pack(Znodes(["/a"], 0)), ("peer", PEER_LAUNCH))
    front.frontend.handlers[bus.QueryMessage](query)
    front.peer.work(requests)
    (reply,) = until(lambda: [m for m in front.peer.received() if isinstance(m, bus.ReplyMessage)])
    assert list(reply[-1]["value"]) == ["/a"]


def test_a_client_that_was_at_another_front_end_waits_for_its_last_zxid(
    front: InOneProcess,
) -> None:
    writer, client = front.client(), front.connect()
    writer.request(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
    front.frontend.child.board.view[1] = 1
    client.send(wire.frame(wire.connect_request(zxid=1)))
    assert client.state == states.STARTING
    front.peer.work()
    front.iterate()
    front.peer.work()
    assert client.state == states.OPEN


def test_who_waits_is_called_once_when_enough_is_applied(front: InOneProcess) -> None:
    frontend = front.frontend
    called: list[int] = []
    others = frontend.other_frontends
    for zxid in (1, 2):
        others.wait_for(zxid, functools.partial(called.append, zxid))
    for applied in (0, 1, 1, 5):
        frontend.applied.zxid = applied
        others.wake()
        called.append(0)
    assert called == [0, 1, 0, 0, 2, 0]


def test_a_new_front_end_gets_the_counts_of_this_one(front: InOneProcess, tmp_path: Path) -> None:
    front.client()
    others = front.frontend.other_frontends
    second = Bus("frontend 2", 3, tmp_path)
    others.connect("frontend 2", 3)
    others.send_counts()
    others.send_counts()
    front.connect("10.0.0.1")
    others.send_counts()
    found = [_next(second) for _ in range(2)]
    second.close()
    assert [message.counts for message in found] == [
        {"127.0.0.1": 1},
        {"127.0.0.1": 1, "10.0.0.1": 1},
    ]


def _next(receiver: Bus) -> bus.CountsMessage:
    while not (frame := receiver.inbox.recv(5.0)):
        pass
    message: bus.CountsMessage = bus.decode(frame)
    return message
