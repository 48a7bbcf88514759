"""A Prometheus exporter that uses the metric names of Apache ZooKeeper's provider.

Names have no `zk_` prefix, metric sets have the label `key`, and summaries have quantiles. Apache
ZooKeeper's counters keep their names and are `untyped`, because the Prometheus text format requires
a counter's name to end in `_total`. `metrics.counter.names=3.10` uses the names of Apache ZooKeeper
3.10, which end in `_total`, and `both` exports each counter under both names. zkd's own metrics
(`zkd_*`) are real counters and histograms.
(`org.apache.zookeeper.metrics.prometheus.PrometheusMetricsProvider`)

Settings: `metricsProvider.httpHost` (0.0.0.0), `.httpPort` (7000; -1 disables it), `.httpsPort`
(-1), and `.ssl.*` for the key store, the trust store, the protocols and client certificates
(`.ssl.need.client.auth`, true). Changed certificates are reloaded without a restart. If both ports
are the same, the first byte of a connection selects HTTP or HTTPS.

Paths, users and session IDs (`zkd_top_*` and the label of `zkd_sequence_highest`) are shown only to
scrapers with a certificate, unless `metrics.top.public=true`. So are the namespaces that not every
client can list. If clients must authenticate, all namespaces and tenants are withheld. If the
configuration lists scrapers, only their certificates are trusted.

Cross-site requests are refused (`CrossSiteGuard`). Any host name is accepted, because a
scraper may use a name that the server does not know.
"""

from __future__ import annotations

import contextlib
import io
import socket
import ssl
import threading
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from http import HTTPStatus
from math import inf
from socketserver import ThreadingMixIn
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import parse_qs
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer

from prometheus_client import CollectorRegistry, make_wsgi_app
from prometheus_client.core import Metric
from prometheus_client.registry import Collector

from zkd.plugins import support
from zkd.plugins.api import (
    LOGIN_REQUIRED,
    SCRAPERS,
    Config,
    HistogramValue,
    MetricFamily,
    MetricsExporter,
    ReadMetrics,
    SummaryValue,
    Value,
    flag,
    hookimpl,
)

if TYPE_CHECKING:
    from wsgiref.types import StartResponse, WSGIApplication, WSGIEnvironment

PREFIX: Final = "metricsProvider."
PORT: Final = 7000
SILENT_S: Final = 10.0
"""The idle timeout of a scraper's connection."""
TOP: Final = "zkd_top_"
QUOTA_USED: Final = "zkd_quota_used_percent"
HANDSHAKE: Final = b"\x16"
"""The first byte of a TLS connection."""
SECURED: Final = "zkd.tls"
"""The WSGI environment key that says whether the request came over TLS."""
COMMON_NAMES: Final = "zkd.tls.names"
"""The WSGI environment key for the common names in the scraper's certificate."""
TOTAL: Final = "_total"
AS_3_9, AS_3_10, BOTH = "3.9", "3.10", "both"
"""Values of `metrics.counter.names`."""
SCRAPERS_MAX: Final = 32
"""The maximum number of connections. Each uses a thread, and the server's threads are limited."""


def to_prometheus(family: MetricFamily) -> Metric:
    """Convert a zkd metric to a prometheus-client metric."""
    add = _ADD[family.kind]
    metric = _empty(family)
    for key, value in family.samples.items():
        add(metric, family.labels(key), value)
    return metric


def by_names(family: MetricFamily, names: str) -> Iterator[Metric]:
    """Yield the metric under each name that `metrics.counter.names` selects."""
    renamed = family.kind == "counter" and not family.name.endswith(TOTAL) and names != AS_3_9
    if not renamed or names == BOTH:
        yield to_prometheus(family)
    if renamed:
        metric = to_prometheus(replace(family, name=family.name + TOTAL))
        if names == BOTH:  # as a counter it would be the same family as the other in OpenMetrics
            metric.name, metric.type = family.name + TOTAL, "unknown"
        yield metric


def _empty(family: MetricFamily) -> Metric:
    if family.kind != "counter":
        return Metric(family.name, family.help, family.kind)
    if family.name.endswith(TOTAL):
        return Metric(family.name.removesuffix(TOTAL), family.help, "counter")
    return Metric(family.name, family.help, "unknown")


def _add_number(metric: Metric, labels: dict[str, str], value: Value) -> None:
    assert isinstance(value, (int, float))
    name = metric.name + TOTAL if metric.type == "counter" else metric.name
    metric.add_sample(name, labels, value)


def _add_summary(metric: Metric, labels: dict[str, str], value: Value) -> None:
    assert isinstance(value, SummaryValue)
    for quantile, found in value.quantiles:
        metric.add_sample(metric.name, {**labels, "quantile": repr(quantile)}, found)
    metric.add_sample(metric.name + "_count", labels, value.count)
    metric.add_sample(metric.name + "_sum", labels, value.sum)


def _add_histogram(metric: Metric, labels: dict[str, str], value: Value) -> None:
    assert isinstance(value, HistogramValue)
    for bound, count in value.buckets:
        metric.add_sample(metric.name + "_bucket", {**labels, "le": _bound(bound)}, count)
    metric.add_sample(metric.name + "_count", labels, value.buckets[-1][1])
    metric.add_sample(metric.name + "_sum", labels, value.sum)


def _bound(bound: float) -> str:
    return "+Inf" if bound == inf else repr(bound)


_ADD: Final[dict[str, Callable[[Metric, dict[str, str], Value], None]]] = {
    "gauge": _add_number,
    "counter": _add_number,
    "summary": _add_summary,
    "histogram": _add_histogram,
}


class ZkdCollector(Collector):
    """A collector that reads zkd's metrics at every scrape.

    `named` includes paths, users and session IDs. `closed` means that clients must authenticate, so
    namespaces and tenants are also treated as names. `counters` selects the counter names.
    """

    def __init__(
        self,
        read_metrics: ReadMetrics,
        *,
        named: bool = True,
        closed: bool = False,
        counters: str = AS_3_9,
    ) -> None:
        self._read_metrics = read_metrics
        self._named = named
        self._closed = closed
        self._counters = counters

    def collect(self) -> Iterator[Metric]:
        for family in self.shown():
            yield from by_names(family, self._counters)

    def shown(self) -> Iterator[MetricFamily]:
        """Yield the metrics that the scraper is allowed to see."""
        for family in self._read_metrics():
            if self._named or not family.label or family.label_is_public:
                yield family
            elif family.name.startswith(TOP):
                continue
            elif family.label == "path" or (family.name == QUOTA_USED and self._hides(family)):
                yield _without_path(family)
            elif not self._closed:
                hidden = family.hidden_labels
                samples = {key: value for key, value in family.samples.items() if key not in hidden}
                yield replace(family, samples=samples) if hidden else family

    def _hides(self, family: MetricFamily) -> bool:
        return self._closed or not family.hidden_labels.isdisjoint(family.samples)


def _without_path(family: MetricFamily) -> MetricFamily:
    """Reduce a metric that is labelled by znode path to its highest value, without the label."""
    numbers = [value for value in family.samples.values() if isinstance(value, (int, float))]
    return replace(family, label="", samples={"": max(numbers)} if numbers else {})


class Application:
    """The WSGI application, which returns the metrics that a scraper is allowed to see."""

    def __init__(self, read_metrics: ReadMetrics, config: Config) -> None:
        self._public = flag(config, "metrics.top.public", False)
        self._closed = flag(config, LOGIN_REQUIRED, False)
        listed = config.get(SCRAPERS)
        self._scrapers = None if listed is None else set(filter(None, listed.split(",")))
        self._guard = support.CrossSiteGuard(config)
        self._counters = config.get("metrics.counter.names", AS_3_9).strip().lower()
        self._read_metrics = read_metrics

    def __call__(
        self, environ: WSGIEnvironment, start_response: StartResponse, *, known: bool = False
    ) -> Iterable[bytes]:
        """Handle a scrape. `known` means that TLS clients have presented a certificate."""
        headers = {
            name[5:].replace("_", "-").title(): value
            for name, value in environ.items()
            if name.startswith("HTTP_")
        }
        if refusal := self._guard.refusal(environ["REQUEST_METHOD"], headers):
            return _refuse(start_response, *refusal)
        known = known and environ.get(SECURED, True)
        if self._scrapers is not None and self._scrapers.isdisjoint(environ.get(COMMON_NAMES, ())):
            known = False
        named = self._public or known
        collector = ZkdCollector(
            self._read_metrics, named=named, closed=self._closed, counters=self._counters
        )
        # `name[]` selects among the names that are read at registration.
        selects = "name[]" in parse_qs(environ.get("QUERY_STRING"))
        registry = CollectorRegistry(auto_describe=selects)
        answer: WSGIApplication = make_wsgi_app(registry)
        try:
            registry.register(collector)
            return answer(environ, start_response)
        except TimeoutError:
            return _refuse(start_response, 503, "The admin process is busy. Try again.")


def _refuse(start_response: StartResponse, status: int, text: str) -> list[bytes]:
    headers = [("Content-Type", "text/plain; charset=utf-8")]
    start_response(f"{status} {HTTPStatus(status).phrase}", headers)
    return [f"{text}\n".encode()]


@dataclass(frozen=True, slots=True)
class Endpoint:
    """An address to listen on. Without `tls` it serves HTTP; with `plain`, HTTP and HTTPS."""

    host: str
    port: int
    tls: ssl.SSLContext | None = None
    plain: bool = False


class _Server(ThreadingMixIn, WSGIServer):
    """A server with one thread per scraper, so that a stalled handshake does not block others."""

    daemon_threads = True

    def __init__(
        self, sock: socket.socket, end: Endpoint, application: Application, opened: dict[Any, None]
    ) -> None:
        """`opened`: the connections of all sockets of the endpoint, the oldest first."""
        super().__init__(sock.getsockname(), _Handler, bind_and_activate=False)
        self.socket.close()
        self.socket, self._open = sock, opened
        self.tls, self.plain = end.tls, end.plain
        self.server_name, self.server_port = sock.getsockname()[:2]
        self.setup_environ()
        known = end.tls is not None and end.tls.verify_mode == ssl.CERT_REQUIRED
        self.set_app(partial(application, known=known))
        name = f"metrics {self.server_port}"
        self.thread = threading.Thread(target=self.serve_forever, name=name, daemon=True)

    def process_request(self, request: Any, client_address: Any) -> None:
        """Start a thread for the connection. At the limit, close the oldest connection first."""
        while len(self._open) >= SCRAPERS_MAX:
            oldest = next(iter(list(self._open)))
            self._open.pop(oldest, None)
            with contextlib.suppress(OSError):
                oldest.shutdown(socket.SHUT_RDWR)
        self._open[request] = None
        super().process_request(request, client_address)

    def shutdown_request(self, request: Any) -> None:
        self._open.pop(request, None)
        super().shutdown_request(request)

    def get_request(self) -> tuple[socket.socket, Any]:
        connection, address = super().get_request()
        connection.settimeout(SILENT_S)
        if self.tls is not None and not self.plain:
            connection = self.tls.wrap_socket(
                connection, server_side=True, do_handshake_on_connect=False
            )
        return connection, address

    def finish_request(self, request: Any, client_address: Any) -> None:
        """Serve the connection in its own thread, which may wait for the first byte."""
        if self.tls is None or not self.plain or request.recv(1, socket.MSG_PEEK) != HANDSHAKE:
            super().finish_request(request, client_address)
            return
        duplicate = request.dup()  # the server closes the connection that it knows
        duplicate.settimeout(SILENT_S)
        with self.tls.wrap_socket(duplicate, server_side=True) as secured:
            super().finish_request(secured, client_address)

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignore errors such as a rejected certificate or a scraper that has disconnected."""


class _Writer(io.BufferedIOBase):
    """Writes to a scraper, and reports every failure as an aborted connection. For any other
    exception, such as a timeout or the end of a TLS stream, wsgiref prints a traceback."""

    def __init__(self, connection: socket.socket) -> None:
        self._connection = connection

    def write(self, data: Any) -> int:
        try:
            self._connection.sendall(data)
        except OSError as error:
            raise ConnectionAbortedError from error
        return len(data)


class _Handler(WSGIRequestHandler):
    def setup(self) -> None:
        super().setup()
        self.wfile = _Writer(self.connection)

    def get_environ(self) -> WSGIEnvironment:
        environ = super().get_environ()
        environ[SECURED] = isinstance(self.connection, ssl.SSLSocket)
        if environ[SECURED]:
            environ[COMMON_NAMES] = support.common_names(self.connection.getpeercert() or {})
        return environ

    def log_message(self, format: str, *args: Any) -> None:
        """Do not log scrapes."""


def listen(end: Endpoint, application: Application) -> list[_Server]:
    """Serve the application at an endpoint, in a new thread for each address. Raises OSError."""
    try:
        sockets = support.listen(end.host, end.port)
    except OSError as error:
        key = PREFIX + ("httpsPort" if end.tls else "httpPort")
        text = f"cannot listen on {end.host}:{end.port}: {error.strerror} (see {key})"
        raise OSError(error.errno, text) from None
    opened: dict[Any, None] = {}
    servers = [_Server(sock, end, application, opened) for sock in sockets]
    for server in servers:
        server.thread.start()
    return servers


class PrometheusExporter(MetricsExporter):
    name = "prometheus"

    def __init__(self, endpoints: list[Endpoint], config: Config | None = None) -> None:
        self._endpoints = endpoints
        self._config = config or {}
        self._servers: list[_Server] = []

    @property
    def ports(self) -> list[int]:
        """Return the listening ports, in the order of the endpoints."""
        return list(dict.fromkeys(server.server_port for server in self._servers))

    def start(self, read_metrics: ReadMetrics) -> None:
        application = Application(read_metrics, self._config)
        for end in self._endpoints:
            self._servers += listen(end, application)

    def stop(self) -> None:
        while self._servers:
            server = self._servers.pop()
            server.socket.shutdown(socket.SHUT_RDWR)  # wakes its loop, which polls twice a second
            server.shutdown()
            server.server_close()
            server.thread.join()


@hookimpl
def zkd_metrics_exporters(config: Config) -> list[MetricsExporter]:
    host = config.get(PREFIX + "httpHost", "0.0.0.0").strip()
    plain = int(config.get(PREFIX + "httpPort", PORT))
    secure = int(config.get(PREFIX + "httpsPort", -1))
    one = plain == secure > 0
    endpoints = [Endpoint(host, plain)] if plain >= 0 and not one else []
    if secure >= 0:
        endpoints.append(Endpoint(host, secure, support.metrics_tls(config), plain=one))
    return [PrometheusExporter(endpoints, config)] if endpoints else []
