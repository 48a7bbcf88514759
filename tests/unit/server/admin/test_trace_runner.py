"""Spans that are made of samples, and exporters that fail or hang."""

from __future__ import annotations

import threading
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from tests.harness.waiting import until
from zkd.base.jute.protocol import Err
from zkd.config import load
from zkd.plugins import loader
from zkd.plugins.guard import Provenance
from zkd.server.admin import traces
from zkd.telemetry.metrics.registry import Metrics
from zkd.telemetry.traces import TracedRequest, spans_of
from zkd_traces_otlp import OtlpExporter

READ = TracedRequest("exists", "/a", 0, 5, False, 1.0, 2.0, -1, "::1", 9, "", 20, 84, False)


def test_hops_are_left_out_if_their_moments_are_forgotten() -> None:
    def names(**moments: float) -> list[str]:
        write = READ._replace(is_write=True)
        return [one.name for one in spans_of(write, moments, id_prefix=1, server_id=0, clock_ns=0)]

    assert names(prepared=1.2, durable=1.5) == ["exists", "prep", "fsync", "apply"]
    assert names(durable=1.5) == ["exists"]


def test_only_system_errors_are_failures_and_names_stay_text() -> None:
    found = [
        spans_of(READ._replace(error=code, path="/\x1b"), {}, id_prefix=1, server_id=0, clock_ns=0)
        for code in (Err.NO_NODE, Err.MARSHALLING_ERROR)
    ]
    assert [(span.failed, span.attributes.get("error.type")) for [span] in found] == [
        (False, None),
        (True, "MARSHALLING_ERROR"),
    ]
    assert found[0][0].attributes["zookeeper.path"] == "/\\x1b"
    assert found[0][0].attributes["session.id"] == "0xffffffffffffffff"


def runner(
    folder: Path, monkeypatch: pytest.MonkeyPatch, export: Callable[..., object]
) -> tuple[traces.TraceRunner, Metrics, Mock]:
    exporter = SimpleNamespace(name="test", export=export)
    plugins = loader.PluginSet(tracers=[loader.Loaded(Provenance("traces.test", "", ""), exporter)])
    monkeypatch.setattr(loader, "load", lambda config, role, **_: plugins)
    monkeypatch.setattr(traces, "EXPORT_EVERY_S", 0.01)
    metrics, log = Metrics(), Mock()
    config = load(None, {"dataDir": str(folder)})
    return traces.TraceRunner(config, log, metrics, Mock()), metrics, log


def test_the_queue_of_a_hanging_exporter_is_bounded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    hangs, free = threading.Event(), threading.Event()
    running, metrics, _ = runner(tmp_path, monkeypatch, lambda spans: (hangs.set(), free.wait(30)))
    running.take([READ])
    assert hangs.wait(10)
    running.take([READ] * (traces.QUEUED_MAX + 3))
    free.set()
    running.stop(30)
    assert metrics.dump()["zkd_traces_dropped_total"] == {"queue": 3, "export": 0}
    assert metrics.dump()["zkd_traces_exported_total"] == traces.QUEUED_MAX + 1


def test_failures_are_counted_and_logged_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    export = Mock(side_effect=[OSError("away"), OSError("away"), None])
    running, metrics, log = runner(tmp_path, monkeypatch, export)
    for calls in (1, 2, 3):
        running.take([READ])
        until(lambda calls=calls: export.call_count == calls)
    running.stop(10)
    assert [call.args[0] for call in log.method_calls] == ["traces.not_sent", "traces.sent_again"]
    assert metrics.dump()["zkd_traces_dropped_total"]["export"] == 2


def test_an_endpoint_without_a_scheme_is_refused_by_its_key() -> None:
    with pytest.raises(ValueError, match=r"plugin\.traces\.otlp\.endpoint .*URL"):
        OtlpExporter({"plugin.traces.otlp.endpoint": "127.0.0.1:4318"})
