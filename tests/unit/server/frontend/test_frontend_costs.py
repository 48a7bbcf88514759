"""What a front-end charges to sessions and paths, and the recent requests that it keeps."""

from __future__ import annotations

from itertools import count
from time import monotonic
from typing import Any

import pytest
from one_process import Client, InOneProcess

from tests.harness import wire
from zkd.base.bus.queries import RecentRequests
from zkd.base.jute.names import OP_LABELS
from zkd.server.frontend.reading import long_reads
from zkd.server.frontend.reading.reads import SLICE_NAMES
from zkd.server.frontend.reporting.costs import FIELDS, RECENT_MAX
from zkd.telemetry.metrics.cost import UNIT
from zkd.telemetry.status.top import top_lists

STAT = 68
GET = wire.GET_DATA, wire.watched("/a")
SET = wire.SET_DATA, wire.set_data("/a", b"", -1)


def create(path: str, size: int = 0, flags: int = 0) -> tuple[int, bytes]:
    return wire.CREATE, wire.create(path, bytes(size), wire.OPEN, flags)


def recent(client: Client) -> list[tuple[Any, ...]]:
    """The client's recent requests without their times, the oldest first."""
    rows = client.front.frontend.queries.reply(RecentRequests(client.connection.session))["value"]
    return [tuple(row[name] for name in FIELDS[1:]) for row in reversed(rows)]


def usage(client: Client) -> tuple[int, int]:
    return client.connection.usage.operations, client.connection.usage.size


def test_reads_cost_their_bytes_whether_cached_deferred_or_refused(front: InOneProcess) -> None:
    front.client().ask(*create("/a", 5000))
    client, reply = front.client(), 4 + 5000 + STAT
    for _ in range(5):
        client.ask(*GET)
    assert front.frontend.reporters.counters.fast_reads
    client.batch((wire.SYNC, wire.text("/")), GET, (wire.GET_DATA, wire.watched("/b")))
    client.request(wire.PING)
    front.peer.work()
    front.until(lambda: not client.connection.pending)
    assert recent(client) == [("GETD", "/a", 1, 7, reply)] * 6 + [("GETD", "/b", 1, 7, 0)]
    assert usage(client) == (9, 7 * 7 + 6 * reply)


def test_the_cached_reads_of_a_batch_are_each_charged_once(front: InOneProcess) -> None:
    front.client().ask(*create("/a"))
    front.client().ask(*GET)
    client = front.client()
    client.batch(GET, GET, (wire.PING, b""))
    assert usage(client) == (3, 2 * (7 + 4 + STAT))


def test_a_cached_read_is_recorded_if_it_is_sampled_or_followed(front: InOneProcess) -> None:
    front.client().ask(*create("/a"))
    front.client().ask(*GET)
    client, sampler = front.client(), front.frontend.reporters.costs.sampler
    weight, row = UNIT + 7 + 4 + STAT, ("GETD", "/a", 1, 7, 4 + STAT)
    sampler.left = 3 * weight - 1
    client.batch(GET, GET)
    assert sampler.left == weight - 1
    client.batch(GET)
    assert recent(client) == [row]
    sampler.left = 3 * weight
    client.batch(GET)
    assert (recent(client), sampler.left) == ([row] * 2, 2 * weight)


def test_a_long_read_is_charged_once(front: InOneProcess) -> None:
    client = front.client()
    client.request(wire.GET_ALL_CHILDREN_NUMBER, wire.text("/"))
    front.until(client.replies)
    assert recent(client) == [(OP_LABELS[wire.GET_ALL_CHILDREN_NUMBER], "/", 1, 6, 4)]


@pytest.mark.parametrize("op", [wire.GET_CHILDREN, wire.GET_CHILDREN2])
def test_the_latency_of_a_long_read_covers_all_its_steps(
    front: InOneProcess, monkeypatch: pytest.MonkeyPatch, op: int
) -> None:
    client, metrics = front.client(), front.frontend.reporters.request_metrics
    client.ask(wire.MULTI, wire.multi([create("/n", 0, wire.SEQUENTIAL)] * (SLICE_NAMES + 1)))
    monkeypatch.setattr(long_reads, "monotonic", count(monotonic(), 100).__next__)
    before = metrics.latency()[0]
    client.request(op, wire.watched("/"))
    metrics.count()
    front.until(client.replies)
    requests, _, _, longest_ms = metrics.latency()
    assert requests == before + 1
    assert longest_ms > 99_000


@pytest.mark.parametrize("size", [10, 900_000], ids=["at once", "streamed"])
def test_each_read_of_a_multi_read_is_charged(begin: Any, size: int) -> None:
    front = begin(**{"clickhouse.extensions": "true"})
    front.client().ask(*create("/a", size))
    client, label = front.client(), OP_LABELS[wire.MULTI_READ]
    client.connection.multi_read_max = 1 << 20
    others = [(wire.GET_CHILDREN, wire.watched("/a")), (wire.GET_DATA, wire.watched("/b"))]
    client.request(wire.MULTI_READ, wire.multi([GET] * 3 + others))
    front.until(lambda: not client.connection.pending)
    *reads, listing, missing = recent(client)
    assert set(reads) == {(label, "/a", 1, 7, 9 + 4 + size + STAT)}
    assert len(reads) == (3 if size == 10 else 6), "a stream repeats the reads that did not fit"
    assert (listing, missing) == ((label, "/a", 1, 7, 13), (label, "/b", 1, 7, 13))


def test_each_write_of_a_multi_is_charged_even_if_it_fails(front: InOneProcess) -> None:
    client = front.client()
    multi = wire.multi([create("/a"), *[create("/a/n-", 0, wire.SEQUENTIAL)] * 2, create("/b")])
    done, failed = (len(client.ask(wire.MULTI, multi)[1]) for _ in range(2))
    assert [row[1:] for row in recent(client)] == [
        ("/a", 4, len(multi), done),
        ("", 4, len(multi), failed),
    ]
    assert usage(client) == (8, 2 * len(multi) + done + failed)
    assert front.metric("zkd_top_path_cost") == {"/a": 1, "/a/": 2, "/b": 1}


@pytest.mark.parametrize("is_connected", [True, False])
def test_watch_events_are_charged_to_the_writer(front: InOneProcess, is_connected: bool) -> None:
    for _ in range(5):
        front.client().ask(wire.ADD_WATCH, wire.text("/") + wire.int_(1))
    writer = front.client()
    writer.request(wire.MULTI, wire.multi([create("/a"), SET, create("/b")]))
    if not is_connected:
        writer.connection.close("as if it were a client of another member")
    front.peer.work()
    costs = {"/": 5, "/a": 10 + 2 * is_connected, "/b": 5 + is_connected}
    assert front.metric("zkd_top_path_cost") == costs
    front.frontend.reporters.costs.tick(monotonic() + 1)
    session = hex(writer.connection.session)
    events = front.metric("zkd_top_session_events_rate")
    one_operation = min(filter(None, front.metric("zkd_top_session_operations_rate").values()))
    assert events.pop(session) == pytest.approx(15 * one_operation)
    assert not any(events.values())


def test_sessions_are_ranked_by_cost_until_they_are_idle(front: InOneProcess) -> None:
    def ranked(after_s: int) -> list[str]:
        front.frontend.reporters.tick(monotonic() + after_s, 0.0, 0)
        lists = top_lists([front.frontend.metrics.registry.dump()])
        return [row.name for row in lists.costly_sessions if row.bytes]

    chatty, bulky = front.client(), front.client()
    for _ in range(20):
        chatty.ask(*GET)
    bulky.ask(*create("/a", 100_000))
    both = [hex(client.connection.session) for client in (bulky, chatty)]
    assert [ranked(after_s) for after_s in (1, 2, 3, 4)] == [both, both, both, []]


def test_a_client_is_followed_without_samples_once_it_is_asked_about(begin: Any) -> None:
    client = begin(**{"metrics.sampling": "false"}).client()
    client.ask(*GET)
    assert recent(client) == []
    paths = [f"/{number}" for number in range(RECENT_MAX)]
    for path in ["/" + "x" * 5000, *paths]:
        client.ask(wire.EXISTS, wire.watched(path))
    assert [row[1] for row in recent(client)] == ["", *paths[:-1]]
    client.ask(*create("/a"))
    assert [row[1] for row in recent(client)] == [*paths[:-1], "/a"]
