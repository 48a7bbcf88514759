"""What processes gather and count later gives the same as counting at once."""

from __future__ import annotations

from collections import deque
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkd.plugins.api import HistogramValue, MetricFamily, SummaryValue
from zkd.plugins.provider_metrics import is_sound
from zkd.server.admin.metrics import CounterTotals, as_families
from zkd.server.storage.metrics import seconds_left
from zkd.telemetry.metrics.instruments import Histogram, Sizes, Summary, SummarySet
from zkd.telemetry.metrics.registry import Metrics, merge
from zkd.telemetry.metrics.render import families
from zkd_metrics_statsd import StatsdExporter

INF = float("inf")


@given(st.lists(st.lists(st.integers(-5, 5000), max_size=40), max_size=8))
def test_many_points_at_once_are_as_many_one_by_one(batches: list[list[int]]) -> None:
    at_once, one_by_one = Summary(16), Summary(16)
    for batch in batches:
        at_once.add_all(batch)
        for value in batch:
            one_by_one.add(value)
    for name in ("count", "total", "min", "max"):
        assert getattr(at_once, name) == getattr(one_by_one, name)
    assert len(at_once._sample) == len(one_by_one._sample)
    assert set(at_once._sample) <= {value for batch in batches for value in batch}


def test_a_sample_stays_uniform() -> None:
    """Of 100,000 points in batches of 1,000 each tenth has about a tenth of the sample."""
    summary = Summary(4096)
    for start in range(0, 100_000, 1000):
        summary.add_all(list(range(start, start + 1000)))
    tenths = [0] * 10
    for value in summary._sample:
        tenths[value // 10_000] += 1
    assert all(250 < count < 600 for count in tenths), tenths


@given(st.lists(st.floats(0, 20), max_size=50))
def test_many_observations_at_once(seconds: list[float]) -> None:
    at_once, one_by_one = Histogram(), Histogram()
    at_once.add_all(seconds)
    for value in seconds:
        one_by_one.add(value)
    assert at_once.counts == one_by_one.counts
    assert at_once.total == pytest.approx(one_by_one.total)


@given(st.lists(st.integers(0, 9999)))
def test_many_sizes_at_once(sizes: list[int]) -> None:
    at_once, one_by_one = Sizes(), Sizes()
    at_once.add_all(sizes)
    for size in sizes:
        one_by_one.add(size)
    assert at_once.dump() == one_by_one.dump()


def test_a_set_counts_equal_points() -> None:
    both = SummarySet(8)
    both.add_many("a", 7, 3)
    both.add("a", 1)
    assert both.dump()["a"][:4] == (4, 22, 1, 7)


@pytest.mark.parametrize(
    ("seen", "now", "free", "expected"),
    [
        ([], 100.0, 50, None),
        ([(0.0, 100)], 30.0, 50, None),
        ([(0.0, 100)], 100.0, 50, 100.0),
        ([(0.0, 100)], 100.0, 100, None),
        ([(0.0, 900), (3000.0, 100)], 4000.0, 50, 1000.0),
    ],
)
def test_the_time_until_a_disk_is_full(
    seen: list[tuple[float, int]], now: float, free: int, expected: float | None
) -> None:
    assert seconds_left(deque(seen), now, free) == expected


GOOD = MetricFamily("zkd_x_total", "counter", "help", "label", {"a": 1})


@pytest.mark.parametrize(
    ("family", "sound"),
    [
        (GOOD, True),
        (MetricFamily("zkd_s", "summary", "", samples={"": SummaryValue(1, 2, 2, 2)}), True),
        (
            MetricFamily("zkd_h", "histogram", "", samples={"": HistogramValue(((INF, 1),), 2)}),
            True,
        ),
        (MetricFamily("x", "gauge", ""), False),
        (MetricFamily("zkd_x y", "gauge", ""), False),
        (MetricFamily("zkd_x", "meter", ""), False),  # type: ignore[arg-type]
        (MetricFamily("zkd_x", "gauge", "", "1st"), False),
        (MetricFamily("zkd_x", "gauge", "", samples={"": "1"}), False),  # type: ignore[dict-item]
        (MetricFamily("zkd_x", "gauge", "", samples={1: 1}), False),  # type: ignore[dict-item]
        (MetricFamily("zkd_x", "summary", "", samples={"": 1}), False),
        (MetricFamily("zkd_x", "gauge", None), False),  # type: ignore[arg-type]
        ("zkd_x", False),
    ],
)
def test_only_sound_families_of_plugins_are_shown(family: object, sound: bool) -> None:
    assert is_sound(family) is sound


def test_observers_cannot_take_the_servers_names() -> None:
    mine = MetricFamily("zkd_fsync_seconds", "gauge", "", samples={"": 1})
    found = as_families([{"znode_count": 5}], 2, [mine, GOOD, GOOD])
    by_name = {family.name: family for family in found}
    assert len(by_name) == len(found)
    assert by_name["zkd_fsync_seconds"].kind == "histogram"
    assert by_name["zkd_x_total"] is GOOD
    assert by_name["znode_count"].samples == {"": 5}
    assert by_name["zkd_missing_processes"].samples == {"": 2}


def test_labels_of_observers_are_printable_too() -> None:
    [*_, found] = as_families([], 0, [replace(GOOD, samples={"a\x1b[2J": 1})])
    assert found.samples == {"a\\x1b[2J": 1}


@given(st.lists(st.floats(0, 20), min_size=1, max_size=50), st.integers(1, 9))
def test_some_observations_stand_for_all(seconds: list[float], times: int) -> None:
    some, all_of_them = Histogram(), Histogram()
    some.add_some(seconds, len(seconds) * times, sum(seconds) * times)
    all_of_them.add_all(seconds * times)
    assert some.counts == all_of_them.counts
    assert some.total == pytest.approx(all_of_them.total)


@given(st.lists(st.tuples(st.integers(0, 50), st.integers(1, 30)), max_size=12))
def test_batches_count_all_their_points(batches: list[tuple[int, int]]) -> None:
    at_once, one_by_one = Summary(64), Summary(64)
    at_once.add_batches([value for value, _ in batches], [times for _, times in batches])
    for value, times in batches:
        one_by_one.add_many(value, times)
    for name in ("count", "total", "min", "max"):
        assert getattr(at_once, name) == getattr(one_by_one, name)
    assert set(at_once._sample) <= {value for value, _ in batches}


# -- sums over processes that fall silent or restart -----------------------------------------------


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
