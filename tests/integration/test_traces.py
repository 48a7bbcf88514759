"""Spans of real servers, as a collector gets them by OTLP."""

from __future__ import annotations

import http.server
import threading
import time
from collections.abc import Iterator
from itertools import pairwise
from typing import Any

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from tests.harness.ensemble import Ensemble
from tests.harness.waiting import until
from zkd.testing import server as zkd_server


class Collector(http.server.ThreadingHTTPServer):
    """Keeps the bodies and headers of the requests that it has answered with `status` 200."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.status = 200
        self.bodies: list[bytes] = []
        self.headers: Any = None

    def resources(self) -> list[Any]:
        requests = map(ExportTraceServiceRequest.FromString, list(self.bodies))
        return [resource for request in requests for resource in request.resource_spans]

    def spans(self) -> list[Span]:
        return [span for one in self.resources() for span in one.scope_spans[0].spans]

    def trace(self, prefix: int, zxid: int) -> list[Span]:
        wanted = f"{prefix:016x}{zxid:016x}"
        return until(lambda: [span for span in self.spans() if span.trace_id.hex() == wanted])


class Handler(http.server.BaseHTTPRequestHandler):
    server: Collector

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        status = self.server.status if self.path == "/v1/traces" else 404
        if status == 200:
            self.server.headers = self.headers
            self.server.bodies.append(body)
        self.send_response(status)
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        """Log nothing."""


@pytest.fixture
def collector() -> Iterator[Collector]:
    with Collector() as made:
        thread = threading.Thread(target=made.serve_forever, args=(0.05,))
        thread.start()
        yield made
        made.shutdown()
        thread.join()


def attributes(of: Any) -> dict[str, object]:
    return {one.key: getattr(one.value, one.value.WhichOneof("value")) for one in of.attributes}


def hops(root: Span, children: list[Span]) -> list[str]:
    """The names of the children, which must fill the request's span without a gap."""
    assert {child.parent_span_id for child in children} == {root.span_id}
    assert children[0].start_time_unix_nano == root.start_time_unix_nano
    assert children[-1].end_time_unix_nano == root.end_time_unix_nano
    assert all(a.end_time_unix_nano == b.start_time_unix_nano for a, b in pairwise(children))
    return [child.name for child in children]


def test_one_server_configured_by_variables(
    collector: Collector, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", collector.url)
    monkeypatch.setenv("OTEL_SERVICE_NAME", "locks")
    collector.status = 400
    with zkd_server({"frontends": 1, "trace.rate": 1000}) as server:
        client = server.client(auth_data=[("digest", "shop:hunter2")])
        until(lambda: client.exists("/") and "traces.not_sent" in server.log.read_text())
        collector.status = 200
        until(lambda: client.exists("/") and "traces.sent_again" in server.log.read_text())

        before = time.time_ns()
        _, stat = client.create("/a", b"private data", include_data=True)
        client.get("/a")
        root, *children = collector.trace(1, stat.czxid)
        [read] = until(lambda: [span for span in collector.spans() if span.name == "get_data"])
        session = hex(client.client_id[0] & (1 << 64) - 1)

    assert (root.name, root.kind) == ("create", Span.SPAN_KIND_SERVER)
    assert before < root.start_time_unix_nano < read.start_time_unix_nano < time.time_ns()
    assert hops(root, children) == ["queue", "prep", "log", "fsync", "apply"]
    found = attributes(read)
    assert found.pop("client.port") > 0
    assert found == {
        "db.system.name": "zookeeper",
        "db.operation.name": "get_data",
        "db.response.status_code": "OK",
        "client.address": "127.0.0.1",
        "session.id": session,
        "user.name": "shop",
        "zookeeper.path": "/a",
        "zookeeper.zxid": hex(stat.czxid),
        "zookeeper.request.size": 15,
        "zookeeper.response.size": 100,
    }
    assert attributes(collector.resources()[0].resource)["service.name"] == "locks"
    assert not any(b"hunter2" in body or b"private" in body for body in collector.bodies)


def test_a_slow_write_through_a_follower(collector: Collector) -> None:
    settings = {
        "trace.rate": 0.001,
        "slow.request.ms": 0,
        "trace.id.prefix": 7,
        "plugin.traces.otlp.endpoint": collector.url,
        "plugin.traces.otlp.headers": "x-tenant=shop",
    }
    with Ensemble(3, frontends=1, **settings) as ensemble:
        follower = min(set(ensemble.servers) - {ensemble.leader()})
        _, stat = ensemble.client(follower).create("/a", include_data=True)
        root, *children = collector.trace(7, stat.czxid)
    wanted = {"zookeeper.server.id": follower, "zookeeper.slow": True, "zookeeper.path": "/a"}
    assert attributes(root).items() >= wanted.items()
    assert hops(root, children)[-5:] == ["prep", "log", "fsync", "quorum", "apply"]
    assert collector.headers["x-tenant"] == "shop"
