"""Spans of real servers, as a collector gets them by OTLP."""

from __future__ import annotations

import http.server
import threading
import time
from collections.abc import Iterator
from itertools import pairwise
from typing import Any

import pytest
from kazoo.client import KazooClient
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from tests.harness.ensemble import Ensemble
from tests.harness.waiting import until
from zkd.testing import server as zkd_server

IMPORTED_WITHIN_S = 120
"""The admin process imports the SDK with a low priority."""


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

    def traced_write(self, client: KazooClient, prefix: int) -> tuple[int, list[Span]]:
        """Set /a until a write has child spans, which one may lack on a busy machine; its zxid and
        its spans, found by the trace id that the zxid gives."""
        zxids: list[int] = []

        def look() -> tuple[int, list[Span]] | None:
            zxids.append(client.set("/a", b"private data").mzxid)
            spans = self.spans()
            for zxid in zxids:
                found = [one for one in spans if one.trace_id.hex() == f"{prefix:016x}{zxid:016x}"]
                if len(found) > 1:
                    return zxid, found
            return None

        client.ensure_path("/a")
        until(lambda: self.bodies, IMPORTED_WITHIN_S)
        return until(look)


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
        until(
            lambda: client.exists("/") and "traces.not_sent" in server.log.read_text(),
            IMPORTED_WITHIN_S,
        )
        collector.status = 200
        until(lambda: client.exists("/") and "traces.sent_again" in server.log.read_text())

        before = time.time_ns()
        zxid, (root, *children) = collector.traced_write(client, 1)
        _, stat = client.get("/a")
        [read] = until(lambda: [span for span in collector.spans() if span.name == "get_data"])
        session = hex(client.client_id[0] & (1 << 64) - 1)

    assert (root.name, root.kind) == ("set_data", Span.SPAN_KIND_SERVER)
    assert attributes(root)["zookeeper.zxid"] == hex(zxid)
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
        "zookeeper.zxid": hex(stat.mzxid),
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
        _, (root, *children) = collector.traced_write(ensemble.client(follower), 7)
    wanted = {"zookeeper.server.id": follower, "zookeeper.slow": True, "zookeeper.path": "/a"}
    assert attributes(root).items() >= wanted.items()
    assert hops(root, children)[-5:] == ["prep", "log", "fsync", "quorum", "apply"]
    assert collector.headers["x-tenant"] == "shop"
