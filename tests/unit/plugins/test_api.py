"""zkd.plugins.api: the names on which plugins of other people rely."""

from __future__ import annotations

import re
import subprocess
import sys
from collections.abc import Sequence
from queue import Queue

import pytest

from zkd.plugins import api

VERSION_1 = """
    AuditEvent AuditResult AuditSink AuthExchange AuthFailed AuthProvider Change ChangeKind Commit
    CommitObserver Config Disconnect ENTRY_POINT_GROUP HOOKSPEC_VERSION HistogramValue Identity
    KINDS MetricFamily MetricKind MetricsExporter Number Origin PROJECT Page PageAnswer PageRequest
    ReadMetrics SUPER SnapshotFormat SnapshotNode SnapshotSource SummaryValue Value flag hookimpl
    settings
""".split()  # noqa: SIM905


def test_every_name_of_version_1_is_exported() -> None:
    assert set(VERSION_1) <= set(api.__all__)


def test_every_exported_name_is_there() -> None:
    assert [name for name in api.__all__ if not hasattr(api, name)] == []


def test_a_name_that_is_not_there_is_an_attribute_error() -> None:
    with pytest.raises(AttributeError, match="no attribute 'AuthProvder'"):
        api.AuthProvder  # noqa: B018


def test_importing_the_api_loads_neither_threads_nor_the_log() -> None:
    code = "import sys, zkd.plugins.api; assert not {'threading', 'logging'} & set(sys.modules)"
    subprocess.run([sys.executable, "-c", code], check=True)


class Exporter(api.PushingExporter):
    """Fails once, then keeps what it is to send."""

    name = "mine"

    def __init__(self) -> None:
        super().__init__(0.001)
        self.calls = 0
        self.sent: Queue[Sequence[api.MetricFamily]] = Queue()

    def push(self, families: Sequence[api.MetricFamily]) -> None:
        self.calls += 1
        if self.calls == 1:
            raise OSError("nobody listens")
        self.sent.put(families)


def test_a_pushing_exporter_goes_on_after_a_failure(caplog: pytest.LogCaptureFixture) -> None:
    families = [api.MetricFamily("a", "gauge", "", samples={"": 1})]
    exporter = Exporter()
    exporter.start(lambda: families)
    sent = [exporter.sent.get(timeout=10) for _ in range(2)]
    exporter.stop()
    exporter.stop()
    assert sent == [families, families]
    failed, recovered = (record.getMessage() for record in caplog.records)
    assert re.match(r"mine: .*: nobody listens", failed)
    assert re.match(r"mine: .*again", recovered)
