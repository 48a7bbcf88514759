"""The exporters of a real server, each read by what it is made for."""

from __future__ import annotations

import http.server
import json
import re
import select
import socket
import subprocess
import threading
import time
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
import yaml
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsServiceRequest,
)

from tests.harness.monitoring import Scraped, exporting
from tests.harness.servers import free_port
from tests.harness.waiting import until
from zkd.testing import server as zkd_server

ROOT = Path(__file__).parents[3]
ALERTS = ROOT / "conf" / "alerts.yaml"
SLOW = 'ALERTS{alertstate="pending",alertname=~"ZkdDiskSlow|ZkdWritesSlow"}'
"""One slow write is enough, as on a busy machine."""
WITHIN_S = 20.0


class Collector:
    """Takes OTLP over HTTP, as an OpenTelemetry collector does."""

    def __init__(self) -> None:
        self.requests: list[ExportMetricsServiceRequest] = []
        requests = self.requests

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                body = self.rfile.read(int(self.headers["Content-Length"]))
                assert self.path == "/v1/metrics"
                requests.append(ExportMetricsServiceRequest.FromString(body))
                self.send_response(200)
                self.end_headers()

            def log_message(self, format: str, *args: object) -> None:
                """Quietly."""

        self.server = http.server.HTTPServer(("127.0.0.1", 0), Handler)
        self.thread = threading.Thread(target=self.server.serve_forever)
        self.thread.start()

    def close(self) -> None:
        self.server.shutdown()
        self.thread.join()
        self.server.server_close()

    def newest(self) -> dict[str, object]:
        """The metrics of the last request by name."""
        [resource] = self.requests[-1].resource_metrics
        return {metric.name: metric for metric in resource.scope_metrics[0].metrics}


class Exported:
    """A server whose metrics go three ways."""

    def __init__(self, scraped: Scraped, collector: Collector, statsd: socket.socket) -> None:
        self.scraped = scraped
        self.collector = collector
        self.statsd = statsd

    def statsd_lines(self, count: int) -> list[str]:
        """All that comes until so many writes have been told of."""
        lines: list[str] = []
        told, end = 0, time.monotonic() + WITHIN_S
        while told < count:
            assert time.monotonic() < end, f"{told} of {count} writes"
            lines += self.statsd.recv(65536).decode().splitlines()
            grown = re.findall(r"(?m)^zk\.op_count_create:(\d+)\|c", "\n".join(lines))
            told = sum(map(int, grown))
        assert told == count
        return lines


@pytest.fixture(scope="module")
def exported() -> Iterator[Exported]:
    port, collector = free_port(), Collector()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as statsd:
        statsd.bind(("127.0.0.1", 0))
        statsd.settimeout(WITHIN_S)
        settings = {
            "metrics.exporters": "statsd,otlp",
            "plugin.metrics.statsd.address": f"127.0.0.1:{statsd.getsockname()[1]}",
            "plugin.metrics.statsd.interval": "0.5s",
            "plugin.metrics.statsd.prefix": "zk.",
            "plugin.metrics.statsd.tags": "env:test",
            "plugin.metrics.otlp.endpoint": f"http://127.0.0.1:{collector.server.server_port}"
            "/v1/metrics",
            "plugin.metrics.otlp.interval": "0.5s",
            "plugin.metrics.otlp.attributes": "deployment.environment=test",
        }
        with zkd_server(exporting(port, frontends=1, **settings)) as server:
            scraped = Scraped(server, port)
            until(scraped.up)
            yield Exported(scraped, collector, statsd)
        collector.close()


def test_statsd_gets_growth_and_gauges_with_tags(exported: Exported) -> None:
    client = exported.scraped.server.client()
    until(lambda: exported.collector.requests, 120)  # the SDK is imported with a low priority
    exported.statsd.recv(65536)  # the first time only says where counting begins
    while select.select([exported.statsd], [], [], 0)[0]:  # a full socket would lose datagrams
        exported.statsd.recv(65536)
    for _ in range(7):
        client.create("/s/n", b"x", sequence=True, makepath=True)
    client.get_children("/s")
    lines = exported.statsd_lines(8)  # and /s; a create that was refused is none

    def has_come(pattern: str) -> bool:
        """A report has several datagrams."""
        lines.extend(exported.statsd.recv(65536).decode().splitlines())
        return any(re.match(pattern, line) for line in lines)

    until(lambda: has_come(r"zk\.znode_count:\d+\|g"))
    until(lambda: has_come(r"zk\.updatelatency:.*quantile:0\.99"))
    for line in lines:
        assert re.fullmatch(r"zk\.\w+:-?[\d.e+-]+\|[gc]\|#env:test(,\w+:[^|,\s]+)*", line), line


def test_a_collector_gets_sums_gauges_and_histograms(exported: Exported) -> None:
    client = exported.scraped.server.client()
    client.create("/o", b"x")
    creates = exported.scraped.samples()["op_count_create"]

    def told() -> dict[str, object] | None:
        """The gauges of a process that has answered late are missing from a report."""
        metrics = exported.collector.newest()
        points = metrics["op_count_create"].sum.data_points  # type: ignore[attr-defined]
        whole = "znode_count" in metrics and points and points[0].as_int >= creates
        return metrics if whole else None

    metrics = until(told)
    assert metrics["znode_count"].gauge.data_points[0].as_int > 5  # type: ignore[attr-defined]
    histogram = metrics["zkd_request_seconds"].histogram  # type: ignore[attr-defined]
    by_op = {point.attributes[0].value.string_value: point for point in histogram.data_points}
    assert by_op["create"].count == sum(by_op["create"].bucket_counts) >= creates
    attributes = exported.collector.requests[-1].resource_metrics[0].resource.attributes
    assert {"deployment.environment", "service.name"} <= {one.key for one in attributes}


@pytest.fixture
def with_histograms(exported: Exported) -> None:
    """The histograms of requests appear with the first request."""
    exported.scraped.server.client().create("/first", sequence=True)
    until(lambda: "zkd_request_seconds_bucket" in exported.scraped.text())


@pytest.mark.needs("prometheus")
@pytest.mark.usefixtures("with_histograms")
def test_promtool_finds_no_fault_with_zkds_own_names(exported: Exported) -> None:
    """It reads all; what it says against Apache ZooKeeper's names stands for ever."""
    checked = subprocess.run(
        ["promtool", "check", "metrics"],
        input=exported.scraped.text(),
        capture_output=True,
        text=True,
    )
    told = (checked.stdout + checked.stderr).splitlines()
    assert checked.returncode in (0, 3), told
    assert [line for line in told if line.startswith("zkd_")] == []
    assert [
        line for line in told if not re.search(r'"_count" suffix|abbreviated units', line)
    ] == []


@pytest.mark.needs("prometheus")
@pytest.mark.usefixtures("with_histograms")
def test_prometheus_scrapes_a_running_server(exported: Exported, tmp_path: Path) -> None:
    port = free_port()
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(ALERTS)],
        "scrape_configs": [
            {
                "job_name": "zkd",
                "static_configs": [{"targets": [f"127.0.0.1:{exported.scraped.port}"]}],
            }
        ],
    }
    (tmp_path / "prometheus.yml").write_text(yaml.safe_dump(config))
    command = [
        "prometheus",
        f"--config.file={tmp_path}/prometheus.yml",
        f"--storage.tsdb.path={tmp_path}/data",
        f"--web.listen-address=127.0.0.1:{port}",
    ]
    with open(tmp_path / "log", "wb") as log:
        prometheus = subprocess.Popen(command, stdout=log, stderr=log)
    try:

        def query(text: str) -> list[dict[str, object]]:
            url = f"http://127.0.0.1:{port}/api/v1/query?query={urllib.parse.quote(text)}"
            try:
                with urllib.request.urlopen(url, timeout=WITHIN_S) as answer:
                    found: list[dict[str, object]] = json.load(answer)["data"]["result"]
            except OSError:
                return []
            return found

        until(lambda: query("up==1"), 60)
        until(lambda: query("zkd_request_seconds_bucket"), 30)
        rate = "histogram_quantile(0.99,sum(rate(zkd_request_seconds_bucket[1m]))by(le))"
        client = exported.scraped.server.client()
        end = time.monotonic() + 30
        while not query(rate):
            client.create("/p", sequence=True)
            assert time.monotonic() < end
        quiet = f"vector(1) unless on() (ALERTS unless {SLOW})"
        until(lambda: query(quiet), why=lambda: query("ALERTS"))  # ZkdNotScraped pends at first
    finally:
        prometheus.terminate()
        prometheus.wait(30)
