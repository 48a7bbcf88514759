"""The admin process of a real server: scrapes, observers, plugins that misbehave, its death."""

from __future__ import annotations

import contextlib
import math
import re
import time
import tracemalloc
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.harness.monitoring import Scraped, exporting, parsed
from tests.harness.plugins import PluginFolder
from tests.harness.plugins import plugins as plugins
from tests.harness.process_tree import still
from tests.harness.servers import free_port
from tests.harness.stranger import listening_ports
from tests.harness.waiting import quickest, until
from tests.harness.words import complete
from zkd.server.admin.metrics import Starts
from zkd.server.admin.observers.feed import BATCH_BYTES, BY_SNAPSHOT, PURGED, Gap, ObservedLog
from zkd.storage.files import LOG_NAME
from zkd.storage.txnlog.log import LogReader, LogWriter
from zkd.telemetry.status.health import lag
from zkd.testing import server as zkd_server
from zkd.testing.throwaway import Server

RECORDER = """
    import os
    from zkd.plugins.api import CommitObserver, hookimpl

    class Recorder(CommitObserver):
        name = "recorder"
        from_oldest = True
        def __init__(self, path):
            self.path = path
        def on_commit(self, batch):
            with open(self.path, "a") as file:
                for commit in batch:
                    paths = ",".join(one.path for one in commit.changes if one.path)
                    file.write(f"{commit.zxid} {paths}\\n")

    @hookimpl
    def zkd_commit_observers(config):
        return [Recorder(config["plugin.observer.recorder.file"])]
    """


@pytest.fixture(scope="module")
def scraped() -> Iterator[Scraped]:
    port = free_port()
    with zkd_server(exporting(port, frontends=2)) as server:
        found = Scraped(server, port)
        until(found.up)
        yield found


def test_a_scrape_has_apaches_names_with_sensible_values(scraped: Scraped) -> None:
    clients = [scraped.server.client() for _ in range(2)]
    for number, client in enumerate(clients):
        client.create(f"/seen{number}", b"12345")
        client.create(f"/seen{number}/e", ephemeral=True)
        client.get(f"/seen{number}", watch=lambda event: None)
    samples = scraped.samples()
    assert samples["num_alive_connections"] == 2
    assert samples["global_sessions"] == 2
    assert samples["ephemerals_count"] == 2
    assert samples["watch_count"] == 2
    assert samples["znode_count"] == 9
    assert samples["outstanding_requests"] == 0
    assert samples["approximate_data_size"] > 10
    assert 10 < samples["open_file_descriptor_count"] < samples["max_file_descriptor_count"]
    assert samples["packets_received"] >= 8
    assert samples["updatelatency_count"] >= 6
    assert samples["fsynctime_count"] >= 6
    assert samples['updatelatency{quantile="0.99"}'] < 10_000
    assert samples["zkd_missing_processes"] == 0
    for process in ("supervisor", "frontend 1", "frontend 2", "peer", "storage", "admin"):
        assert samples[f'zkd_process_resident_bytes{{process="{process}"}}'] > 1 << 20


def test_a_scrape_has_the_names_of_mntr(scraped: Scraped) -> None:
    mntr = complete(scraped.server.port, "mntr")
    plain = set(re.findall(r"(?m)^zk_((?!avg_|min_|max_|cnt_|sum_|p\d|\w*_zkd_|zkd_)\w+)\t", mntr))
    shown = {name.partition("{")[0] for name in scraped.samples()}
    assert plain - shown - {"version", "server_state"} == set()


def test_a_notice_may_take_several_slots(scraped: Scraped) -> None:
    """A new admin process gets the callers of all connections in one notice."""
    for number in range(10):
        client = scraped.server.client(auth_data=[("digest", f"{number:01000}:secret")])
        client.set("/", b"")
        client.stop()
    scraped.server.kill("admin")
    until(lambda: scraped.up() and scraped.samples()["zkd_missing_processes"] == 0)
    assert "process.failed" not in scraped.server.log.read_text()


def test_many_may_ask_at_once(scraped: Scraped) -> None:
    with ThreadPoolExecutor(8) as threads:
        texts = list(threads.map(lambda _: scraped.samples(), range(24)))
    assert all(samples["zkd_missing_processes"] == 0 for samples in texts)
    assert all(samples["znode_count"] > 0 for samples in texts)


def test_the_commit_counter_shows_in_a_scrape(scraped: Scraped) -> None:
    client = scraped.server.client()
    client.create("/counted", b"")
    for _ in range(4):
        client.set("/counted", b"x")
    name = 'zkd_namespace_changes_total{namespace="counted"}'
    until(lambda: scraped.samples().get(name) == 5)
    until(lambda: scraped.samples()['zkd_observer_lag_txns{observer="commit_counter"}'] == 0)


def test_a_process_that_does_not_answer_counts_with_its_last_word(scraped: Scraped) -> None:
    """Its gauges are left out. A counter that falls has begun anew, for whoever reads it."""
    scraped.server.client().ensure_path("/counted")
    before = scraped.samples()["fsynctime_count"]
    samples: dict[str, float] = {}

    def scrape_s() -> float:
        """How long it takes; endless if somebody else was silent as well."""
        samples.clear()
        began = time.monotonic()
        with still(scraped.server, "storage"), contextlib.suppress(OSError):
            samples.update(parsed(scraped.once()))
        alone = samples.get("zkd_missing_processes") == 1
        return time.monotonic() - began if alone else math.inf

    assert quickest(scrape_s, 3) < 3
    assert samples["znode_count"] > 0
    assert samples["fsynctime_count"] >= before > 0
    assert "zkd_log_bytes" not in samples


def test_by_default_it_listens_nowhere(zookeeper: Server) -> None:
    zookeeper.client().create("/a")
    until(lambda: "plugins.loaded" in zookeeper.log.read_text())
    assert listening_ports([zookeeper.pids()["admin"]]) == []


def test_its_death_is_nobodys_business(plugins: PluginFolder, tmp_path: Path) -> None:
    """Clients go on; the observer gets every transaction in order, what it had handled since its
    cursor was kept once more."""
    plugins.add("observer.recorder", RECORDER)
    record = tmp_path / "record"
    with zkd_server({"plugin.observer.recorder.file": record}) as server:
        client = server.client()
        for number in range(30):
            client.create(f"/n{number}")
            if number % 10 == 5:
                until(lambda: "admin" in server.pids())
                server.kill("admin")
        until(lambda: record.exists() and "/n29\n" in record.read_text())
        assert client.client_state == "CONNECTED"
        rows = [line.split(" ") for line in record.read_text().splitlines()]
        first_seen = list(dict.fromkeys(row[1] for row in rows if row[1].startswith("/n")))
        assert first_seen == [f"/n{number}" for number in range(30)]
        assert "process.died name=admin" in server.log.read_text()


def test_plugins_that_block_or_raise_are_named_and_hold_up_nobody(plugins: PluginFolder) -> None:
    plugins.add(
        "observer.bad",
        """
        import threading
        from zkd.plugins.api import CommitObserver, MetricFamily, hookimpl

        class Blocks(CommitObserver):
            name = "blocks"
            def on_commit(self, batch):
                threading.Event().wait()

        class Raises(CommitObserver):
            name = "raises"
            def on_commit(self, batch):
                raise RuntimeError("no room for commits")
            def metrics(self):
                return [MetricFamily("zkd_fine", "gauge", "", samples={"": 1}),
                        MetricFamily("zkd_rubbish", "gauge", "", samples={"": "one"})]

        @hookimpl
        def zkd_commit_observers(config):
            return [Blocks(), Raises()]
        """,
    )
    plugins.add(
        "metrics.bad",
        """
        import threading
        from zkd.plugins.api import MetricsExporter, hookimpl

        class Blocks(MetricsExporter):
            name = "blocks"
            def start(self, read_metrics):
                threading.Event().wait()
            def stop(self):
                pass

        class Raises(Blocks):
            name = "raises"
            def start(self, read_metrics):
                raise RuntimeError("nobody to export to")

        @hookimpl
        def zkd_metrics_exporters(config):
            return [Blocks(), Raises()]
        """,
    )
    plugins.add("observer.unwell", "raise RuntimeError('unwell from the start')")
    port = free_port()
    with zkd_server(exporting(port, **{"metrics.exporters": "bad"})) as server:
        scraped = Scraped(server, port)
        until(scraped.up)
        lag = 'zkd_observer_lag_txns{observer="blocks"}'
        until(lambda: lag in scraped.samples())
        client = server.client()
        for number in range(20):
            client.create(f"/n{number}")
        faults = 'zkd_plugin_faults_total{plugin="observer.bad"}'
        until(lambda: scraped.samples().get(faults, 0) >= 2)
        until(lambda: scraped.samples().get("zkd_fine") == 1)
        assert "zkd_rubbish" not in scraped.samples()
        until(lambda: samples_of_counter(scraped) == 20)

        def stop_s() -> float:
            """Endless also if there was no time to say who is left behind."""
            server.start()
            until(lambda: scraped.samples().get(faults, 0) >= 2)
            until(lambda: scraped.samples().get(lag, 0) > 0)
            took = stopped_s(server)
            told = server.log.read_text()
            return took if all(text in told for text in LEFT_BEHIND) else math.inf

        took = quickest(stop_s, 2)
        told = server.log.read_text()
    event = r"(?i)\berror\b.* library\.message library=zkd\.plugins .*"
    for text in (
        event + r"observer.bad \(acme-observer-bad 1.0\) .*on_commit.*no room for commits",
        event + r"metrics.bad \(acme-metrics-bad 1.0\) .*\bstart\b.*nobody to export to",
        event + r"observer.unwell \(acme-observer-unwell 1.0\) .*unwell from the start",
        *LEFT_BEHIND,
    ):
        assert re.search(text, told), text
    assert took < 2


LEFT_BEHIND = ("observer blocks did not stop", "exporter blocks did not stop in time")


def stopped_s(server: Server) -> float:
    """Stop it; how long that takes, endless if a process had to be killed."""
    before = len(server.log.read_text())
    began = time.monotonic()
    server.stop()
    took = time.monotonic() - began
    return math.inf if "process.killed" in server.log.read_text()[before:] else took


def samples_of_counter(scraped: Scraped) -> float:
    changes = re.compile(r'zkd_namespace_changes_total\{namespace="n\d+"\}')
    return sum(value for name, value in scraped.samples().items() if changes.fullmatch(name))


def test_an_import_that_blocks_does_not_delay_the_stop(plugins: PluginFolder) -> None:
    plugins.add("observer.slow", "import time\ntime.sleep(60)\n")
    with zkd_server() as server:

        def stop_s() -> float:
            server.start()
            server.client().ensure_path("/a")
            return stopped_s(server)

        assert quickest(stop_s, 2) < 2


def test_purged_rows_are_told_as_such(tmp_path: Path) -> None:
    writer = LogWriter(tmp_path / LOG_NAME, cache_bytes=1 << 20)
    writer.append([(zxid, bytes(12) + zxid.to_bytes(8, "big") + b"body") for zxid in range(1, 8)])
    log = ObservedLog(tmp_path)
    assert [zxid for zxid, _ in log.read(0, 3)] == [1, 2, 3]
    writer.purge(4, 10)
    with pytest.raises(Gap) as purged:
        log.read(2)
    assert (purged.value.upto, purged.value.reason) == (4, PURGED)
    assert [zxid for zxid, _ in log.read(4)] == [5, 6, 7]
    assert log.history() == writer.meta.id.hex()
    writer.replace(2, 20, None)
    with pytest.raises(Gap) as purged:
        log.read(7)
    assert (purged.value.upto, purged.value.reason) == (20, BY_SNAPSHOT)
    writer.close()


def test_observers_read_few_large_transactions_at_a_time(tmp_path: Path) -> None:
    size = BATCH_BYTES // 2
    writer = LogWriter(tmp_path / LOG_NAME, cache_bytes=1 << 20)
    writer.append([(z, bytes(12) + z.to_bytes(8, "big") + bytes(size)) for z in range(1, 20)])
    log = ObservedLog(tmp_path)
    tracemalloc.start()
    found: list[int] = []
    while rows := log.read(found[-1] if found else 0):
        assert len(rows) <= 2
        found += [zxid for zxid, _ in rows]
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert found == list(range(1, 20))
    assert peak < 6 * BATCH_BYTES
    reader = LogReader(tmp_path / LOG_NAME)
    assert [zxid for zxid, _ in reader.backwards(pytest.fail)] == found[::-1]
    reader.close()
    writer.close()


def test_the_history_of_a_log_that_is_not_there(tmp_path: Path) -> None:
    assert ObservedLog(tmp_path).history() is None


def test_starts_are_counted_over_restarts(tmp_path: Path) -> None:
    path = tmp_path / "starts.json"
    Starts(path).count({"peer": 1, "storage": 2})
    starts = Starts(path)
    starts.count({"peer": 1, "storage": 5})
    starts.count({"peer": 1, "storage": 5})
    assert Starts(path).counts == {"peer": 1, "storage": 2}
    path.write_text('{"peer": 1}')
    assert Starts(path).counts == {}


@pytest.mark.parametrize(
    ("zxid", "committed", "expected"),
    [(5, 9, 4), (9, 9, 0), (10, 9, 0), (1 << 32 | 7, 2 << 32 | 3, 3), (2 << 32 | 3, 1 << 32, 0)],
)
def test_lag_counts_transactions(zxid: int, committed: int, expected: int) -> None:
    assert lag(zxid, committed) == expected
