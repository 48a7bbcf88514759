"""What zkd counts beyond Apache ZooKeeper, each moved by doing the thing, as Prometheus sees it."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator

import pytest
from kazoo.exceptions import NoAuthError
from kazoo.security import make_digest_acl

from tests.harness import wire
from tests.harness.monitoring import Scraped, exporting
from tests.harness.process_tree import still
from tests.harness.servers import free_port
from tests.harness.waiting import until
from zkd.telemetry.metrics.shares import FREQUENT
from zkd.testing import server as zkd_server

TOLD = {
    "metrics.top.public": "true",
    "tickTime": "200",
    "minSessionTimeout": "6000",  # a peer that stands still for half of it costs no connection
    "maxSessionTimeout": "30000",
    "jvm.pause.monitor": "true",
    "jvm.pause.info-threshold.ms": "50",
    "pathStats.enabled": "true",
    "pathStats.initialDelay": "0s",
    "pathStats.delay": "1s",
}


@pytest.fixture(scope="module")
def scraped() -> Iterator[Scraped]:
    port = free_port()
    with zkd_server(exporting(port, frontends=2, **TOLD)) as server:
        found = Scraped(server, port)
        until(found.up)
        yield found


def grows(scraped: Scraped, name: str, before: dict[str, float], by: float = 1) -> None:
    """Wait until a sample is so much larger than before."""
    until(lambda: scraped.samples().get(name, 0) >= before.get(name, 0) + by)


def sampled(scraped: Scraped, name: str, read: Callable[[], object]) -> dict[str, float]:
    """Repeat a read until a scrape has `name`; that scrape. A front-end looks at only some
    requests of a tick, and counts other reads for a path only if it has often seen that path."""

    def look() -> dict[str, float]:
        read()
        samples = scraped.samples()
        return samples if name in samples else {}

    return until(look)


def test_latency_by_operation_is_a_histogram(scraped: Scraped) -> None:
    client = scraped.server.client()
    before = scraped.samples()
    client.create("/h", b"x" * 10)
    for _ in range(20):
        client.set("/h", b"y")
        client.get("/h")
    after = scraped.samples()
    for op, count in (("create", 1), ("set_data", 20), ("get_data", 20)):
        name = f'zkd_request_seconds_count{{op="{op}"}}'
        assert after[name] - before.get(name, 0) == count
        buckets = [
            v for k, v in after.items() if 'zkd_request_seconds_bucket{le="' in k and op in k
        ]
        assert max(buckets) == after[name]
    assert (
        after["zkd_write_latency_seconds_count"] - before["zkd_write_latency_seconds_count"] == 21
    )
    assert after["zkd_read_latency_seconds_count"] - before["zkd_read_latency_seconds_count"] == 20


def test_the_busiest_paths_sessions_and_users(scraped: Scraped) -> None:
    client = scraped.server.client()
    client.create("/busy")
    client.create("/busy/node")
    reads = 'zkd_top_path_reads{path="/busy/node"}'
    writes = 'zkd_top_path_writes{path="/busy/node"}'
    while sampled(scraped, writes, lambda: client.set("/busy/node", b""))[writes] < FREQUENT:
        pass  # until then, only the picked writes of a batch count for the path
    before = sampled(scraped, reads, lambda: client.get("/busy/node"))
    while before[reads] < FREQUENT:
        before = sampled(scraped, reads, lambda: client.get("/busy/node"))
    for _ in range(30):
        client.set("/busy/node", b"x")
        client.get("/busy/node", watch=lambda event: None)
    samples = scraped.samples()
    session = hex(client.client_id[0])
    grows(scraped, writes, before, 20)
    assert samples[reads] == before[reads] + 30
    assert samples['zkd_top_path_watches{path="/busy/node"}'] == 1
    assert samples[f'zkd_top_session_requests{{session="{session}"}}'] >= 60
    assert samples['zkd_top_user_requests{user="127.0.0.1"}'] >= 60
    for kind in ("path_writes", "path_reads", "session_requests"):
        assert len([name for name in samples if name.startswith(f"zkd_top_{kind}")]) <= 40


def test_writes_to_many_znodes_make_none_of_them_busy(scraped: Scraped) -> None:
    client = scraped.server.client()
    client.create("/spread")
    for created in [client.create_async(f"/spread/{n}") for n in range(2000)]:
        created.get()
    head = 'zkd_top_path_writes{path="/spread/'
    counts = {name: count for name, count in scraped.samples().items() if name.startswith(head)}
    assert counts.pop(f'{head}"}}') > 100
    assert set(counts.values()) <= {1}


def test_every_write_of_a_multi_counts_for_its_path(scraped: Scraped) -> None:
    client = scraped.server.client()
    client.ensure_path("/table/log")
    client.create("/table/pointer")

    def are_counted() -> bool:
        multi = client.transaction()
        multi.create("/table/log/entry-", sequence=True)
        multi.set_data("/table/pointer", b"")
        multi.commit()
        samples, name = scraped.samples(), 'zkd_top_path_writes{{path="/table/{}"}}'.format
        return all(samples.get(name(path), 0) > 2 for path in ("log/", "pointer"))

    until(are_counted)


def test_the_busiest_paths_are_logged(scraped: Scraped) -> None:
    client = scraped.server.client()
    client.create("/logged")

    def told() -> bool:
        client.get("/logged")
        client.set("/logged", b"")
        text = scraped.server.log.read_text()
        return all(f"paths.busiest what={what} paths=" in text for what in ("reads", "writes"))

    until(told)


def test_bytes_by_namespace(scraped: Scraped) -> None:
    client = scraped.server.client()
    client.create("/tenant", b"x" * 1000)
    reads = 'read_per_namespace_sum{key="tenant"}'
    samples = sampled(scraped, reads, lambda: client.get("/tenant"))
    assert samples['write_per_namespace_sum{key="tenant"}'] == 1007
    assert samples[reads] == 1000 + 7 + 68


def test_ephemerals_come_and_go_and_watch_events_are_timed(scraped: Scraped) -> None:
    before = scraped.samples()
    client = scraped.server.client()
    client.exists("/e", watch=lambda event: None)
    client.create("/e", ephemeral=True)
    client.delete("/e")
    grows(scraped, "zkd_ephemerals_created_total", before)
    grows(scraped, "zkd_ephemerals_deleted_total", before)
    grows(scraped, "zkd_watch_events_total", before)
    grows(scraped, "zkd_watch_delivery_seconds_count", before)


def test_who_is_refused_and_which_sessions_end(scraped: Scraped) -> None:
    before = scraped.samples()
    client = scraped.server.client()
    client.create("/closed", acl=[make_digest_acl("ann", "secret", read=True)])
    with pytest.raises(NoAuthError):
        client.get("/closed")
    with pytest.raises(NoAuthError):
        client.set("/closed", b"")
    raw = wire.Client(scraped.server.port, timeout_ms=6000)
    raw.send(wire.request(-4, wire.AUTH, wire.auth("nonsense", b"x")))
    raw.wait_closed()
    raw.drop()
    grows(scraped, 'zkd_acl_denied_total{op="GETD"}', before)
    grows(scraped, 'zkd_acl_denied_total{op="SETD"}', before)
    grows(scraped, 'zkd_auth_failed_total{scheme="unknown"}', before)
    grows(scraped, 'zkd_sessions_expired_total{reason="timeout"}', before)


def test_stalls_restarts_and_queues(scraped: Scraped) -> None:
    before = scraped.samples()
    raw = wire.Client(scraped.server.port)
    raw.call(wire.CREATE, wire.create("/queue", b"", wire.OPEN, 0))
    with still(scraped.server, "storage"):
        raw.send(wire.request(9, wire.SET_DATA, wire.set_data("/queue", b"x", -1)))
        until(lambda: scraped.samples().get('zkd_queued_txns{process="peer"}', 0) > 0)
    raw.receive()
    raw.drop()
    grows(scraped, "zkd_loop_stall_seconds_count", before)
    until(lambda: stalled(scraped))
    scraped.server.kill("frontend 2")
    grows(scraped, 'zkd_process_starts_total{process="frontend 2"}', before)


def stalled(scraped: Scraped) -> bool:
    """Stop storage while it waits for work, and see whether it says so."""
    with still(scraped.server, "storage"):
        scraped.samples()  # which waits for it in vain
    return "storage loop.stalled ms=" in scraped.server.log.read_text()


def test_a_server_with_a_silent_peer_does_not_count_as_accepting_writes(scraped: Scraped) -> None:
    until(lambda: scraped.samples()["zkd_accepting_writes"] == 1)
    with still(scraped.server, "peer"):
        assert scraped.samples()["zkd_accepting_writes"] == 0
    until(lambda: scraped.samples()["zkd_accepting_writes"] == 1)


def test_the_usual_process_metrics_cover_the_whole_server(scraped: Scraped) -> None:
    samples = scraped.samples()

    def parts(name: str) -> list[float]:
        return [value for key, value in samples.items() if key.startswith(f"zkd_process_{name}{{")]

    assert samples["process_cpu_seconds_total"] == pytest.approx(sum(parts("cpu_seconds_total")))
    resident = samples["process_resident_memory_bytes"]
    assert resident == pytest.approx(sum(parts("resident_bytes")), rel=0.1)
    assert samples["process_virtual_memory_bytes"] > resident
    assert samples["process_open_fds"] == samples["open_file_descriptor_count"]
    assert samples["process_max_fds"] == samples["max_file_descriptor_count"]
    age_s = time.time() - samples["process_start_time_seconds"]
    assert 0 <= age_s - samples["uptime"] / 1000 < 600


def test_every_process_and_disk_is_there(scraped: Scraped) -> None:
    samples = scraped.samples()
    for process in ("supervisor", "frontend 1", "frontend 2", "peer", "storage", "admin"):
        assert samples[f'zkd_process_cpu_seconds_total{{process="{process}"}}'] > 0
    assert [v for k, v in samples.items() if re.match("zkd_disk_free_bytes", k) and v > 0]
    for name in (
        "zkd_cache_hits_total",
        "zkd_log_bytes",
        "zkd_tree_bytes",
        "zkd_fsync_seconds_count",
    ):
        assert samples[name] > 0
