"""Which requests a front-end traces, and what it reports of them."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import closing

import pytest
from one_process import InOneProcess

from tests.harness import wire
from zkd.base.bus.bus import Bus
from zkd.base.bus.messages import decode
from zkd.base.jute.protocol import Err
from zkd.server.frontend.connections import replies
from zkd.server.frontend.reporting.traces import SLOW_MAX, find_reply
from zkd.telemetry.traces import TracedRequest

Begin = Callable[..., InOneProcess]


@pytest.fixture(name="admin")
def _admin(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bus]:
    """The end of the bus at which the samples arrive."""
    with closing(Bus("admin", 1, tmp_path_factory.mktemp("admin"))) as bus:
        yield bus


@pytest.fixture(name="tracing")
def _tracing(begin: Begin, admin: Bus) -> Iterator[Begin]:
    """Starts a front-end that may use the traces of one second."""
    with closing(admin.connect_queue("admin", 1)) as outbox:

        def start(rate: int, slow_ms: int = -1) -> InOneProcess:
            settings = {"trace.rate": str(rate), "slow.request.ms": str(slow_ms)}
            front = begin(**settings, **{"history.retain": "off"})
            front.frontend.reporters.callers.admin = outbox
            front.frontend.reporters.traces.tick(time.monotonic() + 60)
            return front

        yield start


def samples(front: InOneProcess, admin: Bus, count: int) -> list[TracedRequest]:
    found: list[TracedRequest] = []

    def have_arrived() -> bool:
        while frame := admin.inbox.recv(0.0):
            found.extend(map(TracedRequest._make, decode(frame).samples))
        return len(found) >= count

    front.until(have_arrived)
    return found


def test_reads_and_writes_have_path_result_and_sizes(tracing: Begin, admin: Bus) -> None:
    front = tracing(100)
    client, create = front.client(), wire.create("/a", b"12345", wire.OPEN, 0)
    client.ask(wire.CREATE, create)
    client.ask(wire.CREATE, create)
    client.request(wire.PING)
    client.replies()
    for path in ("/a", "/a", "/b"):  # the second one from prepared bytes
        client.ask(wire.GET_DATA, wire.watched(path))
    client.ask(wire.MULTI, wire.multi([(wire.DELETE, wire.versioned("/a", -1))]))
    found = samples(front, admin, 6)
    assert [(one.operation, one.path, one.error, one.reply_bytes) for one in found] == [
        ("create", "/a", 0, 22),
        ("create", "/a", Err.NODE_EXISTS, 16),
        ("get_data", "/a", 0, 93),
        ("get_data", "/a", 0, 93),
        ("get_data", "/b", Err.NO_NODE, 16),
        ("multi", "/a", 0, 34),
    ]
    assert found[0].request_bytes == 8 + len(create)
    assert [one.is_write for one in found] == [True, True, False, False, False, True]


def test_no_more_are_traced_than_the_rate_allows(tracing: Begin, admin: Bus) -> None:
    front = tracing(3)
    client = front.client()
    for number in range(10):
        client.ask(wire.EXISTS, wire.watched(f"/{number}"))
    assert [one.path for one in samples(front, admin, 3)] == ["/0", "/1", "/2"]


def test_a_rate_below_one_adds_up_and_0_ends_tracing(begin: Begin) -> None:
    frontend = begin(**{"trace.rate": "0.25"}).frontend
    now, allowed = time.monotonic(), []
    for seconds in (1, 2, 5, 100):
        frontend.reporters.traces.tick(now + seconds)
        allowed.append(frontend.reporters.counters.traces)
    assert allowed == [0, 0, 1, 1]
    frontend.config.take({"trace_rate": 0.0})
    frontend.reporters.traces.tick(now + 101)
    assert (frontend.reporters.counters.traces, frontend.reporters.counters.tracing) == (0, False)


def test_slow_writes_are_traced_beyond_the_rate_up_to_a_limit(tracing: Begin, admin: Bus) -> None:
    front = tracing(1, slow_ms=0)
    client = front.client()
    bodies = [wire.create(f"/{n}", b"", wire.OPEN, 0) for n in range(SLOW_MAX + 7)]
    client.send(b"".join(wire.frame(wire.request(n, wire.CREATE, b)) for n, b in enumerate(bodies)))
    front.peer.work()
    found = samples(front, admin, SLOW_MAX)
    dropped = front.frontend.metrics.registry.dump()["zkd_traces_dropped_total"]
    assert len(found) + dropped.get("busy", 0) == len(bodies)
    assert (found[9].path, found[9].is_slow) == ("/9", True)


def test_a_reply_is_found_behind_events_and_replies_in_pieces() -> None:
    queued = [replies.event(1, "/a", 5), replies.header(3, 7, 5, 0), b"abc"]
    queued.append(replies.header(0, 8, 6, Err.NO_NODE))
    assert [find_reply(queued, xid) for xid in (7, 8, 9)] == [(5, 0, 19), (6, -101, 16), None]
