"""Spans for an OpenTelemetry collector: OTLP over HTTP, by OpenTelemetry's own exporter.

Needs the extra `otlp`. Settings: `plugin.traces.otlp.endpoint`, `.headers` (`name=value,...`),
`.certificate` (PEM of who signed the collector's), `.attributes` (`service.name=zk,...`). For what
is not set there, the SDK reads its OTEL_* variables.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence

from zkd.plugins.api import Config, Span, TraceExporter, hookimpl, settings

try:
    from opentelemetry import trace
    from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
    from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceResponse
    from opentelemetry.sdk.trace import ReadableSpan
    from opentelemetry.sdk.util.instrumentation import InstrumentationScope

    from zkd.plugins import otlp
except ImportError as error:
    PACKAGE = "opentelemetry-exporter-otlp-proto-http"
    raise ImportError(f"{error}: {sys.executable} -m pip install {PACKAGE}") from error


class OtlpExporter(TraceExporter):
    """Sends each batch of spans in one HTTP request."""

    name = "otlp"

    def __init__(self, config: Config) -> None:
        """Raises ValueError for an endpoint that is no HTTP URL."""
        own = settings(config, "traces.otlp")
        self._connection = otlp.Connection(own, "traces")
        self._exporter = OTLPSpanExporter(**self._connection.arguments)
        self._resource = otlp.resource(config, own.get("attributes", ""))
        self._scope = InstrumentationScope("zkd")

    def export(self, spans: Sequence[Span]) -> None:
        """Send the spans. Raises ConnectionError if the collector has not accepted them."""
        converted = [self._converted(span) for span in spans]
        self._connection.export(self._exporter, converted, ExportTraceServiceResponse, "spans")

    def _converted(self, span: Span) -> ReadableSpan:
        def context(span_id: int) -> trace.SpanContext:
            sampled = trace.TraceFlags(trace.TraceFlags.SAMPLED)
            return trace.SpanContext(span.trace_id, span_id, False, sampled)

        return ReadableSpan(
            span.name,
            context(span.span_id),
            context(span.parent_id) if span.parent_id else None,
            self._resource,
            span.attributes,
            kind=trace.SpanKind.INTERNAL if span.parent_id else trace.SpanKind.SERVER,
            status=trace.Status(trace.StatusCode.ERROR if span.failed else trace.StatusCode.UNSET),
            start_time=span.start_ns,
            end_time=span.end_ns,
            instrumentation_scope=self._scope,
        )


@hookimpl
def zkd_trace_exporters(config: Config) -> list[TraceExporter]:
    if os.environ.get("OTEL_SDK_DISABLED", "").strip().lower() == "true":
        return []
    return [OtlpExporter(config)]
