"""Exporters: the runner, and the Prometheus exporter over real HTTP."""

from __future__ import annotations

import queue
import re
import socket
import ssl
import threading
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from prometheus_client.openmetrics import parser as openmetrics
from prometheus_client.parser import text_string_to_metric_families

import zkd_metrics_prometheus as prometheus
import zkd_metrics_statsd as statsd
from tests.harness.certificates import Authority
from tests.harness.waiting import until
from zkd.base.errors import OperatorError
from zkd.plugins.api import MetricFamily, MetricsExporter, ReadMetrics
from zkd.plugins.guard import PluginFaults, Provenance
from zkd.plugins.loader import Loaded
from zkd.server.admin.exporters import ExporterRunner
from zkd.telemetry.metrics.registry import Metrics
from zkd.telemetry.metrics.render import families

pytestmark = pytest.mark.system

DEADLINE_S = 20.0


class Exporter(MetricsExporter):
    def __init__(self, name: str = "test", failures: int = 0) -> None:
        self.name = name
        self.failures = failures
        self.calls: list[str] = []
        self.gate = threading.Event()
        self.gate.set()

    def start(self, read_metrics: ReadMetrics) -> None:
        self.calls.append("start")
        assert self.gate.wait(DEADLINE_S)
        if self.failures:
            self.failures -= 1
            raise OSError("port taken")

    def stop(self) -> None:
        self.calls.append("stop")


def loaded(exporter: MetricsExporter) -> Loaded[MetricsExporter]:
    return Loaded(Provenance(f"metrics.{exporter.name}", "acme", "1"), exporter)


def test_an_exporter_that_fails_is_started_again_and_cleared_away_before(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("zkd.server.admin.exporters.BACK_OFF_S", 0.001)
    exporter, faults = Exporter(failures=2), PluginFaults()
    runner = ExporterRunner([loaded(exporter)], list, faults=faults)
    runner.start()
    until(lambda: exporter.calls.count("start") == 3)
    runner.stop(DEADLINE_S)
    assert exporter.calls == ["start", "stop", "start", "stop", "start", "stop"]
    assert faults.counts == {("metrics.test", "raised"): 2}


def test_one_that_blocks_holds_up_no_other_and_is_named_when_it_does_not_stop() -> None:
    blocked, good, faults = Exporter("blocked"), Exporter("good"), PluginFaults()
    blocked.gate.clear()
    runner = ExporterRunner([loaded(blocked), loaded(good)], list, faults=faults)
    runner.start()
    until(lambda: good.calls == ["start"])
    runner.stop(1.0)
    assert good.calls == ["start", "stop"]
    assert faults.counts == {("metrics.blocked", "late"): 1}
    blocked.gate.set()


@pytest.fixture
def exporter() -> Iterator[prometheus.PrometheusExporter]:
    config = {"metricsProvider.httpHost": "127.0.0.1", "metricsProvider.httpPort": "0"}
    (exporter,) = prometheus.zkd_metrics_exporters(config)
    assert isinstance(exporter, prometheus.PrometheusExporter)
    yield exporter
    exporter.stop()


@pytest.fixture
def scrape(exporter: prometheus.PrometheusExporter) -> Callable[[Metrics], str]:
    def start(metrics: Metrics) -> str:
        exporter.start(lambda: families(metrics.dump()))
        (port,) = exporter.ports
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=10) as answer:
            return str(answer.read().decode())

    return start


@pytest.mark.parametrize("query", ["", "any=query"])
def test_a_busy_server_answers_a_scrape_with_503(query: str) -> None:
    def busy() -> list[MetricFamily]:
        raise TimeoutError

    environ = {"REQUEST_METHOD": "GET", "PATH_INFO": "/metrics", "QUERY_STRING": query}
    statuses = []
    body = prometheus.Application(busy, {})(
        environ | {"REMOTE_ADDR": "127.0.0.1"}, lambda status, *more: statuses.append(status)
    )
    assert statuses == ["503 Service Unavailable"]
    assert b"busy" in b"".join(body)


def test_a_scrape_can_select_metrics_by_name() -> None:
    families = [MetricFamily(name, "gauge", "", "", {"": 7}) for name in ("one", "two", "three")]
    environ = {"REQUEST_METHOD": "GET", "PATH_INFO": "/metrics", "REMOTE_ADDR": "127.0.0.1"}
    body = prometheus.Application(lambda: families, {})(
        environ | {"QUERY_STRING": "name[]=one&name[]=three&name[]=four"}, lambda *response: None
    )
    lines = b"".join(body).decode().splitlines()
    assert [line for line in lines if not line.startswith("#")] == ["one 7.0", "three 7.0"]


@pytest.mark.parametrize(("path", "count"), [("/metrics", 1), ("/", 1), ("/favicon.ico", 0)])
def test_a_scrape_reads_the_metrics_once(path: str, count: int) -> None:
    reads: list[None] = []
    environ = {"REQUEST_METHOD": "GET", "PATH_INFO": path, "REMOTE_ADDR": "127.0.0.1"}
    prometheus.Application(lambda: reads.append(None) or [], {})(
        environ | {"QUERY_STRING": ""}, lambda *response: None
    )
    assert len(reads) == count


def test_metrics_are_scraped_with_apaches_names(scrape: Callable[[Metrics], str]) -> None:
    metrics = Metrics("zkd: peer")
    metrics.gauge("znode_count", lambda: 7)
    metrics.counter("commit_count").add(3)
    metrics.counter("op_count_total").add(4)
    metrics.counter("zkd_watch_events_total").add(5)
    metrics.summary("readlatency").add(2)
    metrics.summary("fsynctime").add(1)
    metrics.summary_set("read_per_namespace").add("a", 73)
    metrics.counter_set("zkd_sessions_expired_total").add("timeout")
    metrics.histogram("zkd_read_latency_seconds").add(0.003)
    text = scrape(metrics)
    for line in (
        "# TYPE znode_count gauge\nznode_count 7.0\n",
        "# TYPE commit_count untyped\ncommit_count 3.0\n",
        "# TYPE op_count_total counter\nop_count_total 4.0\n",
        "# TYPE zkd_watch_events_total counter\nzkd_watch_events_total 5.0\n",
        '# TYPE readlatency summary\nreadlatency{quantile="0.5"} 2.0\n'
        'readlatency{quantile="0.9"} 2.0\n'
        'readlatency{quantile="0.95"} 2.0\nreadlatency{quantile="0.99"} 2.0\n'
        "readlatency_count 1.0\nreadlatency_sum 2.0\n",
        'fsynctime{quantile="0.5"} 1.0\nfsynctime_count 1.0\n',
        'read_per_namespace_sum{key="a"} 73.0\n',
        'zkd_sessions_expired_total{reason="timeout"} 1.0\n',
        'zkd_read_latency_seconds_bucket{le="0.0025"} 0.0\n',
        'zkd_read_latency_seconds_bucket{le="+Inf"} 1.0\nzkd_read_latency_seconds_count 1.0\n',
    ):
        assert line in text
    names = [family.name for family in text_string_to_metric_families(text)]
    assert len(names) == len(set(names)) > 150


@pytest.mark.parametrize(
    ("names", "lines", "absent"),
    [
        (
            "3.10",
            ["# TYPE commit_count_total counter\ncommit_count_total 3.0\n"],
            "\ncommit_count ",
        ),
        ("both", ["\ncommit_count 3.0\n", "\ncommit_count_total 3.0\n"], "_total_total"),
    ],
)
def test_counters_have_the_names_of_apache_zookeeper_3_10(
    names: str, lines: list[str], absent: str
) -> None:
    """All of them end in _total; a scraper may ask for either of Prometheus' formats."""
    metrics = Metrics("zkd: peer")
    metrics.counter("commit_count").add(3)
    metrics.counter("op_count_total").add(4)
    metrics.counter_set("quota_exceeded_error_per_namespace").add("a")
    config = {
        "metricsProvider.httpHost": "127.0.0.1",
        "metricsProvider.httpPort": "0",
        "metrics.counter.names": names,
    }
    (exporter,) = prometheus.zkd_metrics_exporters(config)
    assert isinstance(exporter, prometheus.PrometheusExporter)
    exporter.start(lambda: families(metrics.dump()))
    try:
        (port,) = exporter.ports
        url = f"http://127.0.0.1:{port}/metrics"
        with urllib.request.urlopen(url, timeout=10) as answer:
            text = str(answer.read().decode())
        headers = {"Accept": "application/openmetrics-text; version=1.0.0"}
        request = urllib.request.Request(url, None, headers)
        with urllib.request.urlopen(request, timeout=10) as answer:
            strict = list(openmetrics.text_string_to_metric_families(answer.read().decode()))
    finally:
        exporter.stop()
    for line in (*lines, "\nop_count_total 4.0\n"):
        assert line in text
    assert 'quota_exceeded_error_per_namespace_total{key="a"} 1.0' in text
    assert absent not in text
    samples = {sample.name for family in strict for sample in family.samples}
    assert {"commit_count_total", "op_count_total"} <= samples
    assert ("commit_count" in samples) is (names == "both")


def test_silent_connections_take_a_bounded_number_of_threads(
    exporter: prometheus.PrometheusExporter,
) -> None:
    """...and keep no scraper out."""
    exporter.start(lambda: families(Metrics().dump()))
    (port,) = exporter.ports
    before = threading.active_count()
    silent = [socket.create_connection(("127.0.0.1", port)) for _ in range(100)]
    try:
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=10) as answer:
            assert b"avg_latency" in answer.read()
        until(lambda: threading.active_count() <= before + prometheus.SCRAPERS_MAX)
    finally:
        for connection in silent:
            connection.close()


def test_a_port_that_is_taken_is_named_with_its_key() -> None:
    """Of two servers on one machine with the same lines the second says this in its log."""
    with socket.create_server(("127.0.0.1", 0)) as holder:
        port = holder.getsockname()[1]
        config = {"metricsProvider.httpHost": "127.0.0.1", "metricsProvider.httpPort": str(port)}
        (exporter,) = prometheus.zkd_metrics_exporters(config)
        with pytest.raises(OSError, match=rf"127\.0\.0\.1:{port}: .*see metricsProvider.httpPort"):
            exporter.start(list)
        exporter.stop()


def test_no_port_no_exporter_and_a_secure_one_needs_a_certificate() -> None:
    assert prometheus.zkd_metrics_exporters({"metricsProvider.httpPort": "-1"}) == []
    with pytest.raises(OperatorError, match=r"metricsProvider\.ssl\.keyStore"):
        prometheus.zkd_metrics_exporters({"metricsProvider.httpsPort": "7001"})


@pytest.mark.parametrize("asked", ["need", "want"])
def test_https_asks_scrapers_for_a_certificate(tmp_path: Path, asked: str) -> None:
    """...and one that never ends its handshake holds up nobody."""
    authority = Authority(tmp_path)
    config = {
        "metricsProvider.httpPort": "-1",
        "metricsProvider.httpsPort": "0",
        "metricsProvider.httpHost": "127.0.0.1",
        "metricsProvider.ssl.keyStore.location": str(authority.issue("server")),
        "metricsProvider.ssl.trustStore.location": str(authority.trusted),
        "metricsProvider.ssl.need.client.auth": str(asked == "need").lower(),
    }
    (exporter,) = prometheus.zkd_metrics_exporters(config)
    assert isinstance(exporter, prometheus.PrometheusExporter)
    exporter.start(lambda: families(Metrics().dump()))
    (port,) = exporter.ports
    known = ssl.create_default_context(cafile=str(authority.trusted))
    known.load_cert_chain(authority.issue("scraper"))
    stranger = ssl.create_default_context(cafile=str(authority.trusted))

    def scraped(context: ssl.SSLContext) -> bool:
        try:
            with urllib.request.urlopen(f"https://localhost:{port}/", context=context) as answer:
                return b"znode_count" in answer.read() or answer.status == 200
        except OSError:
            return False

    try:
        with socket.create_connection(("127.0.0.1", port)):
            assert scraped(known)
            assert scraped(stranger) is (asked == "want")
    finally:
        exporter.stop()


@pytest.mark.parametrize("scraper", ["leaves", "stalls"])
def test_a_scraper_that_does_not_read_its_answer_causes_no_traceback(tmp_path, scraper, capsys):
    authority = Authority(tmp_path)
    (exporter,) = prometheus.zkd_metrics_exporters({
        "metricsProvider.httpPort": "-1",
        "metricsProvider.httpsPort": "0",
        "metricsProvider.httpHost": "127.0.0.1",
        "metricsProvider.ssl.keyStore.location": str(authority.issue("server")),
        "metricsProvider.ssl.trustStore.location": str(authority.trusted),
        "metricsProvider.ssl.need.client.auth": "false",
    })  # fmt: skip
    handlers = queue.SimpleQueue()

    def read_metrics():
        handlers.put(threading.current_thread())
        if scraper == "stalls":
            (connection,) = exporter._servers[0]._open
            connection.settimeout(0.01)
        return [MetricFamily("large", "gauge", "x" * 20_000_000, "", {"": 7})]

    exporter.start(read_metrics)
    context = ssl.create_default_context(cafile=str(authority.trusted))
    try:
        with (
            socket.create_connection(("127.0.0.1", *exporter.ports)) as plain,
            context.wrap_socket(plain, server_hostname="localhost") as connection,
        ):
            connection.sendall(b"GET /metrics HTTP/1.0\r\n\r\n")
            handler = handlers.get(timeout=30)
            if scraper == "leaves":
                connection.close()
            handler.join(30)
            assert not handler.is_alive()
    finally:
        exporter.stop()
    assert capsys.readouterr().err == ""


def test_http_and_https_on_one_port(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    with socket.create_server(("127.0.0.1", 0)) as holder:
        port = holder.getsockname()[1]
    config = {
        "metricsProvider.httpPort": str(port),
        "metricsProvider.httpsPort": str(port),
        "metricsProvider.httpHost": "127.0.0.1",
        "metricsProvider.ssl.keyStore.location": str(authority.issue("server")),
        "metricsProvider.ssl.trustStore.location": str(authority.trusted),
        "metricsProvider.ssl.need.client.auth": "false",
    }
    (exporter,) = prometheus.zkd_metrics_exporters(config)
    exporter.start(lambda: families(Metrics().dump()))
    context = ssl.create_default_context(cafile=str(authority.trusted))
    try:
        with socket.create_connection(("127.0.0.1", port)):  # one that says nothing
            for scheme, used in (("http", None), ("https", context), ("http", None)):
                url = f"{scheme}://localhost:{port}/metrics"
                with urllib.request.urlopen(url, context=used, timeout=10) as answer:
                    assert answer.status == 200
                    answer.read()
    finally:
        exporter.stop()


PAGE = {"Origin": "https://other.example"}


@pytest.mark.parametrize(
    ("address", "headers", "public", "shown"),
    [
        ("127.0.0.1", {}, "false", False),
        ("10.0.0.9", {"Host": "zk1.example:7000"}, "false", False),
        ("10.0.0.9", {"Host": "zk1.example:7000"}, "true", True),
        ("127.0.0.1", PAGE, "true", None),
        ("127.0.0.1", {"Origin": "null"}, "true", None),
    ],
)
def test_paths_users_and_sessions_are_not_for_scrapers_without_a_certificate(
    address: str, headers: dict[str, str], public: str, shown: bool | None
) -> None:
    """...unless a key says so. Any name of the server will do: Prometheus may know another one.
    None: refused."""
    metrics = Metrics()
    metrics.gauge("znode_count", lambda: 7)
    metrics.gauge_set("zkd_top_session_requests", lambda: {"0x10001": 3})
    metrics.gauge_set("zkd_sequence_highest", lambda: {"/app/locks": 12})
    told = {"metrics.top.public": public}
    answer = prometheus.Application(lambda: families(metrics.dump()), told)
    environ = {f"HTTP_{name.upper().replace('-', '_')}": text for name, text in headers.items()}
    environ |= {"REQUEST_METHOD": "GET", "PATH_INFO": "/metrics", "REMOTE_ADDR": address}
    statuses = []
    body = b"".join(answer(environ, lambda status, *more: statuses.append(status))).decode()
    if shown is None:
        assert statuses == ["403 Forbidden"]
        assert body.startswith(f"Origin: {headers['Origin']}: ")
        return
    assert statuses == ["200 OK"]
    assert "znode_count 7.0" in body
    assert ('zkd_top_session_requests{session="0x10001"} 3.0' in body) is shown
    assert ("/app/locks" in body) is shown
    assert ("zkd_sequence_highest 12.0" in body) is not shown


@pytest.mark.parametrize("dialect", ["dogstatsd", "plain"])
def test_statsd_gets_a_name_of_its_own_for_each_label(dialect: str) -> None:
    """Ordinary text stays as it is; what would end a tag, or another label's name, does not."""
    [exporter] = statsd.zkd_metrics_exporters({"plugin.metrics.statsd.dialect": dialect})
    assert isinstance(exporter, statsd.StatsdExporter)
    metrics = Metrics()
    keys = [f"/app/a{one}b" for one in "_ /,|\x1b\u3000"]
    metrics.gauge_set("zkd_top_path_reads", lambda: dict.fromkeys(keys, 1))
    read = [one for one in families(metrics.dump()) if one.name == "zkd_top_path_reads"]
    found = list(exporter.lines(read))
    assert len(set(found)) == len(keys)
    assert found == list(exporter.lines(read)), "the same the next time"
    start = r"zookeeper\.zkd_top_path_reads"
    form = rf"{start}:1\|g\|#path:[^\s,|#]+" if dialect == "dogstatsd" else rf"{start}\.[\w-]+:1\|g"
    assert all(line.isprintable() and re.fullmatch(form, line) for line in found)
    plain = MetricFamily("m", "gauge", "", "path", {"/app/a_b-c.d": 1})
    expected = "m:1|g|#path:/app/a_b-c.d" if dialect == "dogstatsd" else "m._app_a_b-c_d:1|g"
    assert list(exporter.lines([plain])) == [f"zookeeper.{expected}"]
