"""A metrics exporter for OTLP over HTTP, based on the exporter of the OpenTelemetry SDK.

The server has already aggregated its metrics, so they are passed on unchanged: counters as
cumulative sums, histograms with their buckets. OTLP's summary type exists only for legacy formats,
so a summary is sent as `_count`, `_sum` and a gauge with the attribute `quantile`.

Requires the `otlp` extra. Settings: `plugin.metrics.otlp.endpoint`
(http://127.0.0.1:4318/v1/metrics), `.interval` (10s), `.headers` (`name=value,...`), `.certificate`
(the collector's CA certificate, in PEM), `.attributes` (`deployment.environment=test,...`).
"""

from __future__ import annotations

import logging
import sys
import time
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final

from zkd.plugins.api import (
    Config,
    HistogramValue,
    MetricFamily,
    MetricsExporter,
    PushingExporter,
    SummaryValue,
    hookimpl,
    settings,
)
from zkd.plugins.support import interval_s

if TYPE_CHECKING:
    from opentelemetry.sdk.metrics.export import Metric

ENDPOINT: Final = "http://127.0.0.1:4318/v1/metrics"


class Encoder:
    """A converter from zkd's metrics to the SDK's types. Times are in ns since the Unix epoch."""

    def __init__(self, began_ns: int) -> None:
        from opentelemetry.sdk.metrics import export

        self._sdk = export
        self._began_ns = began_ns
        self._now_ns = began_ns

    def metrics(self, families: Sequence[MetricFamily], now_ns: int) -> list[Metric]:
        """Convert all metric families."""
        self._now_ns = now_ns
        return [metric for family in families for metric in self._family(family)]

    def _family(self, family: MetricFamily) -> Iterator[Metric]:
        samples = [(family.labels(key), value) for key, value in family.samples.items()]
        if family.kind == "histogram":
            yield self._histogram(family, samples)
        elif family.kind == "summary":
            yield from self._summary(family, samples)
        elif family.kind == "counter":
            yield self._sum(family.name, family.help, samples)
        else:
            yield self._gauge(family.name, family.help, samples)

    def _numbers(self, samples: Sequence[tuple[dict[str, str], Any]]) -> list[Any]:
        point = self._sdk.NumberDataPoint
        return [point(labels, self._began_ns, self._now_ns, value) for labels, value in samples]

    def _sum(self, name: str, help: str, samples: Sequence[tuple[dict[str, str], Any]]) -> Metric:
        sdk = self._sdk
        cumulative = sdk.AggregationTemporality.CUMULATIVE
        data = sdk.Sum(self._numbers(samples), cumulative, True)
        return self._metric(name, help, "", data)

    def _gauge(self, name: str, help: str, samples: Sequence[tuple[dict[str, str], Any]]) -> Metric:
        return self._metric(name, help, "", self._sdk.Gauge(self._numbers(samples)))

    def _metric(self, name: str, help: str, unit: str, data: Any) -> Metric:
        made: Metric = self._sdk.Metric(name, help, unit, data)
        return made

    def _summary(
        self, family: MetricFamily, samples: Sequence[tuple[dict[str, str], Any]]
    ) -> Iterator[Metric]:
        counts: list[tuple[dict[str, str], Any]] = []
        sums: list[tuple[dict[str, str], Any]] = []
        quantiles: list[tuple[dict[str, str], Any]] = []
        for labels, value in samples:
            assert isinstance(value, SummaryValue)
            counts.append((labels, value.count))
            sums.append((labels, value.sum))
            quantiles += [({**labels, "quantile": f"{q:g}"}, v) for q, v in value.quantiles]
        yield self._sum(f"{family.name}_count", family.help, counts)
        yield self._sum(f"{family.name}_sum", family.help, sums)
        if quantiles:
            yield self._gauge(family.name, family.help, quantiles)

    def _histogram(
        self, family: MetricFamily, samples: Sequence[tuple[dict[str, str], Any]]
    ) -> Metric:
        sdk = self._sdk
        found = []
        for labels, value in samples:
            assert isinstance(value, HistogramValue)
            upto = [count for _, count in value.buckets]
            counts = [now - before for now, before in zip(upto, [0, *upto[:-1]], strict=True)]
            bounds = [bound for bound, _ in value.buckets[:-1]]
            times = (self._began_ns, self._now_ns)
            unknown: Any = None  # of minimum and maximum; the SDK then leaves the fields out
            found.append(
                sdk.HistogramDataPoint(
                    labels, *times, upto[-1], value.sum, counts, bounds, unknown, unknown
                )
            )
        data = sdk.Histogram(found, sdk.AggregationTemporality.CUMULATIVE)
        return self._metric(family.name, family.help, "s", data)


class OtlpExporter(PushingExporter):
    name = "otlp"

    def __init__(self, config: Config) -> None:
        own = {"endpoint": ENDPOINT} | settings(config, "metrics.otlp")
        super().__init__(interval_s(own.get("interval")))
        logging.getLogger("opentelemetry").setLevel(logging.CRITICAL)  # `push` reports it once
        from opentelemetry.exporter.otlp.proto.http.metric_exporter import OTLPMetricExporter

        from zkd.plugins import otlp

        self._connection = otlp.Connection(own, "metrics")
        timeout = max(1, int(self.interval_s))
        self._exporter = OTLPMetricExporter(**self._connection.arguments, timeout=timeout)
        self._resource = otlp.resource(config, own.get("attributes", ""))
        self._encoder = Encoder(time.time_ns())

    def push(self, families: Sequence[MetricFamily]) -> None:
        from opentelemetry.proto.collector.metrics.v1 import metrics_service_pb2
        from opentelemetry.sdk.metrics import export
        from opentelemetry.sdk.util.instrumentation import InstrumentationScope

        metrics = self._encoder.metrics(families, time.time_ns())
        scope = export.ScopeMetrics(InstrumentationScope("zkd"), metrics, "")
        data = export.MetricsData([export.ResourceMetrics(self._resource, [scope], "")])
        answer = metrics_service_pb2.ExportMetricsServiceResponse
        self._connection.export(self._exporter, data, answer, "data points")

    def stop(self) -> None:
        super().stop()
        self._exporter.shutdown()


@hookimpl
def zkd_metrics_exporters(config: Config) -> list[MetricsExporter]:
    try:
        return [OtlpExporter(config)]
    except ImportError as error:
        package = "opentelemetry-exporter-otlp-proto-http"
        raise ImportError(f"{error}: {sys.executable} -m pip install {package}") from error
