"""The contract test for metrics exporters. docs/plugins.md has an example.

An exporter may change the punctuation of names, so the tests look only for words and numbers.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from zkd.plugins.api import (
    INSTANCE,
    HistogramValue,
    MetricFamily,
    MetricKind,
    MetricsExporter,
    SummaryValue,
    Value,
)
from zkd.plugins.guard import Limited
from zkd.testing import contract

WORDS: Final = {
    "apples": "a gauge",
    "4217": "a gauge's value",
    "berries": "a counter",
    "cherries": "a summary",
    "dates": "a histogram",
    "north": "a label's value",
    "south": "a second sample",
    "inland": "a part of a label",
}
"""What must be exported for the families of `_Metrics`, with its description."""
QUIET_S: Final = 0.3
"""How long a test watches a stopped exporter: several of the intervals that a case should set."""


@dataclass(frozen=True)
class MetricsCase:
    """What `MetricsExporterContract` needs to know about a plugin, from the fixture `metrics_case`.

    - `plugin`: the name of the entry point, such as `metrics.jsonfile`.
    - `settings`: the plugin's settings without their prefix. Set an interval of about 50 ms.
    - `exported`: returns the text that the back end has received, or that the exporter serves. It
      may raise an exception until the first export.
    """

    plugin: str
    settings: Mapping[str, object] = field(repr=False)
    exported: Callable[[], str] = field(repr=False)


class MetricsExporterContract:
    """The tests that every exporter should pass. A subclass defines the fixture `metrics_case`."""

    def test_loads_by_its_entry_point(self, metrics_case: MetricsCase) -> None:
        contract.check_settings(metrics_case, {})
        _exporter(metrics_case)

    def test_exports_every_kind_of_metric(self, metrics_case: MetricsCase) -> None:
        with _started(_exporter(metrics_case), _Metrics()):
            _await(metrics_case, WORDS)

    def test_continues_after_a_failure(self, metrics_case: MetricsCase) -> None:
        metrics = _Metrics()
        with _started(_exporter(metrics_case), metrics):
            _await(metrics_case, {"4217": WORDS["4217"]})
            metrics.is_stalled = True

            def has_failed() -> None:
                with suppress(Exception):  # a scrape fails too
                    metrics_case.exported()
                assert metrics.failures, "the exporter does not call read_metrics again"

            contract.eventually(has_failed)
            metrics.apples, metrics.is_stalled = 9583, False
            _await(metrics_case, {"9583": "a new value after read_metrics has failed"})

    def test_stops(self, metrics_case: MetricsCase) -> None:
        metrics, exporter = _Metrics(), _exporter(metrics_case)
        with closing(Limited(exporter.name)) as thread:  # as after a start that has failed at once
            contract.call_in(thread, "without a start, stop", exporter.stop, contract.STOP_LIMIT_S)
        with _started(exporter, metrics):
            _await(metrics_case, {"4217": WORDS["4217"]})
        reads = metrics.reads
        with suppress(Exception):
            metrics_case.exported()
        time.sleep(QUIET_S)
        assert metrics.reads == reads, "the exporter calls read_metrics after stop"

    def test_exports_the_metrics_of_a_server(self, metrics_case: MetricsCase) -> None:
        with contract.serving(_config(metrics_case)):
            _await(metrics_case, {"uptime": "the server's metric"})


class _Metrics:
    """A stand-in for a server's metrics. Its totals rise, for exporters that send differences."""

    def __init__(self) -> None:
        self.apples = 4217
        self.is_stalled = False
        self.reads = self.failures = 0

    def read(self) -> Sequence[MetricFamily]:
        if self.is_stalled:
            self.failures += 1
            raise TimeoutError("the server has not answered")
        n = self.reads = self.reads + 1
        summary = SummaryValue(n, 5 * n, 1, 9, ((0.5, 5), (0.99, 9.0)))
        histogram = HistogramValue(((0.1, n), (math.inf, 2 * n)), 0.5 * n)
        parts = {"coast:inland": 1}
        return [
            _family("apples", "gauge", {"": self.apples}),
            _family("berries_total", "counter", {"": n}),
            _family("cherries", "summary", {"": summary}),
            _family("dates_seconds", "histogram", {"north": histogram}, "key"),
            _family("elder", "gauge", {"north": -0.5, "south": 2**62, 'ä "=,\\ {}': 0}, "key"),
            _family("figs", "gauge", parts, "route", ("origin", "target")),
            _family("unmeasured", "summary", {"": SummaryValue(0, 0, 0, 0)}),
            _family("without_samples", "counter", {}, "key"),
        ]


def _family(
    name: str,
    kind: MetricKind,
    samples: Mapping[str, Value],
    label: str = "",
    parts: tuple[str, ...] = (),
) -> MetricFamily:
    return MetricFamily(
        f"zkd_{name}", kind, "A test", label, samples, label_is_public=True, label_parts=parts
    )


def _config(case: MetricsCase) -> dict[str, str]:
    return {"metrics.exporters": case.plugin.removeprefix("metrics."), **contract.own_keys(case)}


def _exporter(case: MetricsCase) -> MetricsExporter:
    config = _config(case) | {INSTANCE: "localhost:2181"}
    exporter: MetricsExporter = contract.first_of(case, config, "metrics")
    return exporter


@contextmanager
def _started(exporter: MetricsExporter, metrics: _Metrics) -> Iterator[None]:
    with closing(Limited(exporter.name)) as thread:
        try:
            contract.call_in(thread, "start", partial(exporter.start, metrics.read))
            yield
        finally:
            contract.call_in(thread, "stop", exporter.stop, contract.STOP_LIMIT_S)


def _await(case: MetricsCase, words: Mapping[str, str]) -> None:
    """Wait until each word has been exported."""
    waiting = dict(words)

    def check() -> None:
        text = case.exported()
        for word in [word for word in waiting if word in text]:
            del waiting[word]
        missing = ", ".join(f"{what} ({word})" for word, what in waiting.items())
        assert not missing, f"the exported text lacks {missing}; see the log for errors of push"

    contract.eventually(check)
