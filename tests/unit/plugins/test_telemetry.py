"""What the exporters send and how they fail, seen by a collector of the test."""

from __future__ import annotations

import http.server
import math
import queue
import socket
import ssl
import threading

import pytest
from google.rpc.status_pb2 import Status
from opentelemetry.proto.collector.metrics.v1 import metrics_service_pb2 as metrics_pb
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2 as trace_pb

import zkd_metrics_otlp
import zkd_metrics_statsd
import zkd_traces_otlp
from tests.harness.certificates import Authority
from tests.harness.errors import raises
from tests.harness.waiting import until
from zkd import config
from zkd.plugins.api import HistogramValue, MetricFamily, Span
from zkd.plugins.configuration import plugin_config
from zkd.plugins.push_thread import REASONS_MAX, PushThread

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
        self.send_response(self.server.status)
        self.send_header("Content-Type", "application/x-protobuf")
        self.end_headers()
        self.wfile.write(self.server.answer)

    def log_message(self, *_):
        """Log nothing."""


@pytest.fixture
def collector():
    with http.server.HTTPServer(("127.0.0.1", 0), Handler) as server:
        server.status = 200
        server.answer, server.url = b"", f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.fixture
def member(tmp_path):
    (tmp_path / "myid").write_text("2")
    lines = {"server.1": "a:1:2;2181", "server.2": "b:1:2;2182", "initLimit": "5", "syncLimit": "2"}
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}\n")
    return plugin_config(config.load(tmp_path / "zoo.cfg", lines))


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


@pytest.mark.parametrize("dialect", ["dogstatsd", "plain"])
def test_statsd_holds_each_gauge_s_value_even_if_packets_are_reordered(dialect):
    """The receiver follows the protocol: a gauge with a sign is a change."""
    [exporter] = zkd_metrics_statsd.zkd_metrics_exporters(
        {"plugin.metrics.statsd.dialect": dialect}
    )
    held = {}
    for value in (7, -1, -1, 3, -0.0, -2.5):
        gauges = [MetricFamily(f"g{n}", "gauge", "", samples={"": value}) for n in range(500)]
        for packet in reversed(list(zkd_metrics_statsd.packets(exporter.lines(gauges)))):
            for line in packet.decode().splitlines():
                name, text = line.removesuffix("|g").split(":")
                held[name] = float(text) + (held[name] if text[0] in "+-" else 0)
        assert list(held.values()) == [value] * 500


def test_statsd_gets_only_finite_numbers():
    [exporter] = zkd_metrics_statsd.zkd_metrics_exporters({})
    sent = []
    for value in (1, math.nan, math.inf, -math.inf, 3):
        both = [MetricFamily(kind, kind, "", samples={"": value}) for kind in ("gauge", "counter")]
        sent += exporter.lines(both)
    assert sent == ["zookeeper.gauge:1|g", "zookeeper.gauge:3|g", "zookeeper.counter:2|c"]


@pytest.fixture(params=["metrics", "traces"])
def sender(request, monkeypatch):
    """`sender(**settings)` makes an OTLP exporter, and returns a function that sends with it.

    The SDK's pause before a retry is infinite here, so it gives up after the first failure.
    """
    monkeypatch.setattr("random.uniform", lambda *_: math.inf)
    spans = [Span(trace_id=1, span_id=1, parent_id=0, name="get", start_ns=1, end_ns=2)]

    def make(**own):
        settings = {f"plugin.{request.param}.otlp.{key}": str(value) for key, value in own.items()}
        if request.param == "metrics":
            [metrics] = zkd_metrics_otlp.zkd_metrics_exporters(settings)
            return lambda: metrics.push([HISTOGRAM])
        [traces] = zkd_traces_otlp.zkd_trace_exporters(settings)
        return lambda: traces.export(spans)

    return make


def secure(collector, certificate, clients_ca=None):
    """Make the collector use TLS, and return its URL."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate)
    if clients_ca is not None:
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(clients_ca)

    def get_request():
        plain, address = collector.socket.accept()
        return context.wrap_socket(plain, server_side=True), address

    collector.get_request = get_request
    collector.handle_error = lambda *_: None  # an exporter hangs up on a revoked certificate
    return f"https://localhost:{collector.server_port}"


def test_the_named_ca_is_trusted_as_elsewhere_in_zkd(collector, sender, tmp_path, monkeypatch):
    """The CA is no root, and the certificate lacks what strict verification requires."""
    ca = Authority(tmp_path).below("Issuing CA")
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(Authority(tmp_path, "Other CA").trusted))
    sender(endpoint=secure(collector, ca.issue_plainly("collector")), certificate=ca.trusted)()
    assert collector.last[2]


def test_only_the_named_ca_is_trusted_until_its_file_changes(
    collector, sender, tmp_path, monkeypatch
):
    ca, named = Authority(tmp_path), Authority(tmp_path, "Other CA").trusted
    for variable in ("REQUESTS_CA_BUNDLE", "SSL_CERT_FILE", "OTEL_EXPORTER_OTLP_CERTIFICATE"):
        monkeypatch.setenv(variable, str(ca.trusted))
    monkeypatch.setattr("requests.adapters.DEFAULT_CA_BUNDLE_PATH", str(ca.trusted))
    certificate = ca.issue("collector")
    send = sender(endpoint=secure(collector, certificate), certificate=named)
    with pytest.raises(ConnectionError, match="certificate verify failed"):
        send()
    named.unlink()
    with pytest.raises(ConnectionError, match=rf"{named.name}.*No such file"):
        send()
    named.write_bytes(ca.trusted.read_bytes())
    send()
    named.write_bytes(ca.trusted.read_bytes() + ca.revoke(certificate))
    with pytest.raises(ConnectionError, match="revoked"):
        send()


def test_the_collector_s_name_is_checked(collector, sender, tmp_path):
    ca = Authority(tmp_path)
    url = secure(collector, ca.issue("collector", ["other.example"]))
    with pytest.raises(ConnectionError, match="not valid for 'localhost'"):
        sender(endpoint=url, certificate=ca.trusted)()


@pytest.mark.parametrize("variable", ["OTEL_EXPORTER_OTLP_CERTIFICATE", "SSL_CERT_FILE"])
def test_certificates_can_come_from_the_environment(
    collector, sender, tmp_path, monkeypatch, variable
):
    ca = Authority(tmp_path)
    monkeypatch.setenv(variable, str(ca.trusted))
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE", str(ca.issue("zkd")))
    sender(endpoint=secure(collector, ca.issue("collector"), clients_ca=ca.trusted))()
    assert collector.last[2]


def test_a_proxy_is_used_and_netrc_is_not(collector, sender, tmp_path, monkeypatch):
    (tmp_path / "netrc").write_text("default login ann password one\n")
    monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
    monkeypatch.setenv("http_proxy", collector.url)
    for variable in ("no_proxy", "NO_PROXY"):
        monkeypatch.delenv(variable, raising=False)
    sender(endpoint=f"{collector.url}/own", headers="authorization=Bearer%20t")()
    path, headers, _ = collector.last
    assert (path, headers["Authorization"]) == (f"{collector.url}/own", "Bearer t")


@pytest.mark.parametrize("status", [308, 401, 503])
def test_a_refusal_has_the_collector_s_reason(collector, sender, status):
    collector.status = status
    collector.answer = Status(message="no\ntenant" + "!" * 9000).SerializeToString()
    with pytest.raises(ConnectionError, match=rf"status {status} .*: no.+tenant!{{1,300}}$"):
        sender(endpoint=collector.url)()


def test_a_failed_connection_has_its_reason_and_no_secret(sender):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        with pytest.raises(ConnectionError, match=rf"{address}.*Connection refused") as failure:
            sender(endpoint=f"http://ann:hidden@{address}/?key=hidden")()
    assert "hidden" not in str(failure.value)


def test_each_new_reason_of_a_failed_push_is_logged_up_to_a_limit(caplog):
    reasons = queue.SimpleQueue()
    for reason in ["a", "a", *map(str, range(2 * REASONS_MAX)), None, "a"]:
        reasons.put(reason)

    def push():
        if not reasons.empty() and (reason := reasons.get()):
            raise ConnectionError(reason)

    thread = PushThread("test", 0.001, push)
    try:
        until(lambda: caplog.text.count("sent again") == 2)
    finally:
        thread.stop()
    logged = [one.args[1].args[0] for one in caplog.records if "cannot be sent" in one.msg]
    assert logged == ["a", *map(str, range(REASONS_MAX - 1)), "a"]
