"""What the exporters say about their server, seen by a collector of the test."""

from __future__ import annotations

import http.server
import socket
import threading

import pytest
from opentelemetry.proto.collector.metrics.v1 import metrics_service_pb2 as metrics_pb
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2 as trace_pb

import zkd_metrics_otlp
import zkd_metrics_statsd
import zkd_traces_otlp
from tests.harness.errors import raises
from zkd import config
from zkd.plugins.api import HistogramValue, MetricFamily, Span
from zkd.server.admin.exporters import exporter_settings

HISTOGRAM = MetricFamily(
    "h",
    "histogram",
    "",
    samples={"": HistogramValue(buckets=((1.0, 1), (float("inf"), 2)), sum=3.0)},
)


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.last = self.path, self.headers, body
        self.send_response(200)
        self.send_header("Content-Type", "application/x-protobuf")
        self.end_headers()
        self.wfile.write(self.server.answer)

    def log_message(self, *_):
        """Log nothing."""


@pytest.fixture
def collector():
    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.answer, server.url = b"", f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def member(tmp_path):
    (tmp_path / "myid").write_text("2")
    lines = {"server.1": "a:1:2;2181", "server.2": "b:1:2;2182", "initLimit": "5", "syncLimit": "2"}
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}\n")
    return exporter_settings(config.load(tmp_path / "zoo.cfg", lines))


def test_metrics_name_their_member(collector, member, monkeypatch):
    monkeypatch.setenv("OTEL_RESOURCE_ATTRIBUTES", "site=north")
    own = {"plugin.metrics.otlp.endpoint": collector.url, "plugin.metrics.otlp.headers": "a=b%20c"}
    [exporter] = zkd_metrics_otlp.zkd_metrics_exporters(member | own)
    exporter.push([HISTOGRAM])
    path, headers, body = collector.last
    [sent] = metrics_pb.ExportMetricsServiceRequest.FromString(body).resource_metrics
    found = {one.key: one.value.string_value for one in sent.resource.attributes}
    assert (path, headers["a"], found["site"]) == ("/v1/metrics", "b c", "north")
    assert found["service.instance.id"] == f"{socket.gethostname()}:2182/2"
    [point] = sent.scope_metrics[0].metrics[0].histogram.data_points
    assert (point.count, point.HasField("min"), point.HasField("max")) == (2, False, False)

    rejection = {"rejected_data_points": 1, "error_message": "too old"}
    answer = metrics_pb.ExportMetricsServiceResponse(partial_success=rejection)
    collector.answer = answer.SerializeToString()
    with pytest.raises(ConnectionError, match=r"\b1 data points.*too old"):
        exporter.push([HISTOGRAM])
    exporter.stop()


def test_rejected_spans_are_a_failure_and_a_warning_is_none(collector, member):
    own = {"plugin.traces.otlp.endpoint": collector.url}
    [exporter] = zkd_traces_otlp.zkd_trace_exporters(member | own)
    spans = [Span(trace_id=1, span_id=1, parent_id=0, name="get", start_ns=1, end_ns=2)]

    def export(**partial):
        answer = trace_pb.ExportTraceServiceResponse(partial_success=partial)
        collector.answer = answer.SerializeToString()
        exporter.export(spans)

    export(error_message="deprecated")
    assert b":2182/2" in collector.last[2]
    with raises(ConnectionError, 1, "full"):
        export(rejected_spans=1, error_message="full")


@pytest.mark.parametrize(
    ("own", "line"),
    [
        ({"tags": "env:a"}, "zookeeper.g:1|g|#env:a,server_id:2"),
        ({"dialect": "plain", "prefix": "zk.{id}."}, "zk.2.g:1|g"),
    ],
)
def test_statsd_names_its_member(member, own, line):
    settings = {f"plugin.metrics.statsd.{key}": value for key, value in own.items()}
    [exporter] = zkd_metrics_statsd.zkd_metrics_exporters(member | settings)
    assert list(exporter.lines([MetricFamily("g", "gauge", "", samples={"": 1})])) == [line]
