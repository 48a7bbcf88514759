"""What a front-end reports about itself and its clients' requests."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any

import pytest
from one_process import LAUNCH, InOneProcess

from tests.harness import wire
from zkd.base.bus.queries import Reset, Statistics
from zkd.config import load
from zkd.server.frontend.counters import BATCHES_A_TICK, CommitMetrics, Counters
from zkd.server.frontend.metrics import FrontEndMetrics
from zkd.server.frontend.reporting.request_metrics import parts_of, path_of
from zkd.server.frontend.reporting.sightings import LEFT_MAX
from zkd.telemetry import logs
from zkd.telemetry.metrics.registry import Metrics
from zkd.telemetry.status.answers import Gathered

Begin = Callable[..., InOneProcess]


def metrics(front: InOneProcess) -> dict[str, Any]:
    found: dict[str, Any] = front.frontend.queries.reply(Statistics(["metrics"]))["metrics"]
    return found


def test_every_request_counts_as_its_operation(front: InOneProcess) -> None:
    client = front.client()
    client.ask(wire.CREATE, wire.create("/a", b"", wire.OPEN, 0))
    for _ in range(5):
        client.ask(wire.GET_DATA, wire.watched("/a"))
    client.ask(wire.SET_DATA, wire.set_data("/none", b"", -1))
    found = metrics(front)
    assert (found["op_count_create"], found["op_count_get_data"]) == (1, 5)
    assert found["op_count_set_data"] == 0  # it was refused
    assert found["response_packet_cache_hits"] == 4
    assert found["packets_received"] == 8
    assert found["num_alive_connections"] == 1
    assert found["zkd_request_seconds"].keys() >= {"create", "get_data"}


def test_reset_statistics_begin_at_0(front: InOneProcess) -> None:
    client = front.client()
    client.ask(wire.EXISTS, wire.watched("/"))
    answer = front.frontend.queries.reply(Reset("server"))
    assert (answer["packets_received"], answer["packets_sent"], answer["latency_count"]) == (
        0,
        0,
        0,
    )
    client.ask(wire.EXISTS, wire.watched("/"))
    answer = front.frontend.queries.reply(Statistics())
    assert (answer["packets_received"], answer["packets_sent"]) == (1, 1)


def test_the_last_requests_and_their_clients(begin: Begin) -> None:
    front = begin()
    client = front.client()
    client.ask(wire.EXISTS, wire.watched("/zookeeper"))
    session = client.connection.session
    client.protocol.connection_lost(None)
    answer = front.frontend.queries.reply(Statistics(["requests"], clients=[session]))
    assert answer["requests"][-1][3:6] == (session, "EXIS", "/zookeeper")
    assert answer["clients"] == {session: ("127.0.0.1", 40000)}


def test_the_addresses_of_the_last_clients_are_kept(front: InOneProcess) -> None:
    """A session that comes back and leaves again counts as one that left last."""
    kept = front.frontend.reporters.sightings
    for session in (*range(1, LEFT_MAX + 1), 1, LEFT_MAX + 1):
        client = front.unconnected()
        client.session, client.address = session, ("10.0.0.1", session)
        kept.disconnected(client)
    assert kept.addresses([1, 2, 3]) == {1: ("10.0.0.1", 1), 3: ("10.0.0.1", 3)}
    assert len(kept.departed(None)) == LEFT_MAX


def test_all_processes_are_asked_and_their_answers_come_together(front: InOneProcess) -> None:
    found: list[Gathered] = []
    front.frontend.child.launches = {"frontend 1": LAUNCH}
    front.frontend.queries.gather(Statistics(), found.append)
    (gathered,) = found
    assert [one and one["name"] for one in gathered.frontends] == ["frontend 1"]


def test_batches_of_commits_are_sampled() -> None:
    registry = Metrics()
    commits = CommitMetrics(registry, sampling=True)
    commits.applied(time.monotonic(), count=3, own=2, drained=1)
    assert commits.batches == BATCHES_A_TICK - 1
    commits.tick(1, [3])
    dump = registry.dump()
    assert dump["write_commit_proc_issued"][:2] == (1, 2)
    assert dump["read_commit_proc_req_queued"][:2] == (1, 2)
    assert commits.batches == BATCHES_A_TICK


@pytest.mark.parametrize(
    ("op", "body", "path"),
    [
        (wire.GET_DATA, wire.watched("/a"), "/a"),
        (wire.GET_DATA, wire.watched("a"), ""),
        (wire.GET_DATA, wire.watched("/long")[:-3], ""),
        (wire.PING, b"", ""),
    ],
)
def test_the_path_of_a_request(op: int, body: bytes, path: str) -> None:
    assert path_of(op, wire.int_(op) + body) == path


def test_the_parts_of_a_multi_as_far_as_they_are_there() -> None:
    body = wire.multi(
        [(wire.DELETE, wire.versioned("/a", 1)), (wire.CHECK, wire.versioned("/b", 1))]
    )
    head = wire.int_(wire.MULTI) + body
    assert parts_of(wire.MULTI, head) == [("DELE", "/a"), ("CHEC", "/b")]
    assert parts_of(wire.MULTI, head[:30]) == [("DELE", "/a")]


@pytest.mark.parametrize(("interrupted", "counted"), [(True, 3), (False, 0)])
def test_missed_events_count_after_an_election(interrupted: bool, counted: int) -> None:
    config = load(None, {"dataDir": "/tmp"})
    metrics = FrontEndMetrics("frontend 1", config, logs.get("test"))
    if interrupted:
        metrics.interrupted()
    metrics.missed_events(3)
    buckets, _ = metrics.registry.dump()["zkd_watch_interruption_seconds"]
    assert sum(buckets) == counted


def test_counters_begin_at_0() -> None:
    counters = Counters()
    assert {tally.count for tally in counters.slow_reads.values()} == {0}
    assert counters.fast_reads == counters.sample_at == 0


@pytest.mark.parametrize("epoch", [1, 1024])
@pytest.mark.parametrize("writes_before", [1, 5])
def test_the_first_commit_of_an_epoch_counts_as_one_transaction(
    front: InOneProcess, epoch: int, writes_before: int
) -> None:
    client = front.client()
    for _ in range(writes_before):
        client.ask(wire.SET_DATA, wire.set_data("/", b"", -1))
    front.peer.zxid = epoch << 32
    client.request(wire.SET_DATA, wire.set_data("/", b"", -1))
    ((number, *request),) = front.peer.requests()
    front.peer.work([(number + 1, *request)])  # another connection's write
    assert metrics(front)["write_final_proc_time_ms"][0] == writes_before + 1


def test_only_sessions_with_pending_requests_have_a_queue(front: InOneProcess) -> None:
    waiting, _ = front.client(), front.client()
    for _ in range(3):
        waiting.request(wire.SYNC, wire.text("/"))
    assert front.frontend.clients.queue_lengths() == [3]


def test_the_size_of_the_volume_is_reported(begin: Begin) -> None:
    (total,) = metrics(begin())["zkd_disk_total_bytes"].values()
    assert total > 0
