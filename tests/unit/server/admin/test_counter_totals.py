"""Sums over processes that fall silent, and begin anew."""

from __future__ import annotations

from typing import Any

from zkd.plugins.api import HistogramValue, SummaryValue
from zkd.server.admin.metrics import CounterTotals
from zkd.telemetry.metrics.registry import Metrics, merge
from zkd.telemetry.metrics.render import families
from zkd_metrics_statsd import StatsdExporter


def told(pid: int, count: int) -> dict[str, Any]:
    """What a front-end answers that has counted so many."""
    metrics = Metrics()
    metrics.counter("op_count_total").add(count)
    metrics.counter_set("zkd_auth_failed_total").add("digest", count)
    metrics.gauge("num_alive_connections", lambda: 5)
    for _ in range(count):
        metrics.summary("readlatency").add(2)
        metrics.histogram("zkd_read_latency_seconds").add(0.003)
    return {"pid": pid, "metrics": metrics.dump()}


def test_sums_never_fall() -> None:
    """...or a scrape while one front-end is busy shows all its requests once more."""
    sums = CounterTotals()
    seen = []
    for answers in (
        {"frontend 1": told(1, 10), "frontend 2": told(2, 20)},
        {"frontend 1": told(1, 11)},  # the other one is busy
        {"frontend 1": told(1, 12), "frontend 2": told(2, 25)},
        {"frontend 1": told(1, 12), "frontend 2": told(3, 1)},  # it has died
        {"frontend 1": told(4, 0), "frontend 2": told(3, 1)},
    ):
        found = {one.name: one.samples for one in families(merge(sums.complete(answers)))}
        summary = found["readlatency"][""]
        histogram = found["zkd_read_latency_seconds"][""]
        assert isinstance(summary, SummaryValue)
        assert isinstance(histogram, HistogramValue)
        count = found["op_count_total"][""]
        assert count == summary.count == histogram.buckets[-1][1]
        assert count == found["zkd_auth_failed_total"]["digest"]
        assert found["num_alive_connections"][""] == 5 * len(answers), "gauges are those of now"
        seen.append(count)
    assert seen == [30, 31, 37, 38, 38]


def test_statsd_is_told_of_what_happens_for_the_first_time() -> None:
    """A label that was not there before has grown from nothing; what is there at first has not."""
    exporter = StatsdExporter(("127.0.0.1", 1), 10, "zk.", "", dog=True)
    metrics = Metrics()
    metrics.counter("op_count_total").add(7)
    assert not [line for line in exporter.lines(families(metrics.dump())) if "|c" in line]
    metrics.counter_set("zkd_auth_failed_total").add("digest", 1)
    grown = [line for line in exporter.lines(families(metrics.dump())) if "|c" in line]
    assert grown == ["zk.zkd_auth_failed_total:1|c|#scheme:digest"]
