"""The metric registry of one process, and the merging of several processes' metrics.

A process asks its `Metrics` once for the objects that it feeds and keeps them; feeding is a plain
attribute (`counter.value += 1`) or one short call. `dump()` is what travels over the bus: a dict of
plain values that marshal takes. `merge` adds dumps up and is closed: what it gives can be merged
again. Everything shown comes from a merged dump: `mntr_lines`, `monitor`, `families`.

    value of a dump, by kind
    gauge, tally, counter     a number
    summary                   (count, sum, min, max, ((count, array('q') bytes of a sample), ...))
    sizes                     (last, min, max)
    histogram                 (counts per bucket, sum of seconds)
    a set                     {key: one of the above}

A summary without a data point is not in a dump, nor is a gauge that says None.
Not for several threads: each object is fed by one.
"""

from __future__ import annotations

import os
import resource
from collections.abc import Callable, Iterable, Mapping
from typing import Any, cast

from zkd.base import installation
from zkd.telemetry.metrics.descriptors import open_files, open_files_max
from zkd.telemetry.metrics.instruments import (
    BASIC_SAMPLE_MAX,
    SAMPLE_MAX,
    Counter,
    CounterSet,
    Histogram,
    HistogramSet,
    Number,
    Sizes,
    Summary,
    SummarySet,
)
from zkd.telemetry.metrics.table import (
    BY_NAME,
    HISTOGRAMS,
    SETS,
    SUMMARIES,
    SUMMARY_SETS,
    MetricType,
    Spec,
)

__all__ = ["Dump", "Metrics", "Sizes", "Summary", "merge", "resident_bytes"]

Dump = dict[str, Any]


class Metrics:
    """All metrics that one process feeds. `process` names it in the sets of a label `process`.

    Asking twice for one name gives the same object. An unknown name, or one of another kind, is a
    ValueError: the table (table.py) is the only place where metrics are made.
    """

    def __init__(self, process: str = "") -> None:
        self._objects: dict[str, Any] = {}
        self._gauges: dict[str, Callable[[], Any]] = {}
        if process:
            self._watch_process(process)

    def _watch_process(self, process: str) -> None:
        self.gauge("open_file_descriptor_count", open_files)
        self.gauge("max_file_descriptor_count", open_files_max)
        self.gauge("zkd_compiled", lambda: int(installation.plain() is None))
        self.gauge_set("zkd_process_open_files", lambda: {process: open_files()})
        self.gauge_set("zkd_process_resident_bytes", lambda: {process: resident_bytes()})
        # The one counter that is read instead of fed: the kernel keeps it.
        self._gauges["zkd_process_cpu_seconds_total"] = lambda: {process: cpu_seconds()}

    def counter(self, name: str) -> Counter:
        """A counter or tally: feed `.value`."""
        return self._make(name, (MetricType.COUNTER, MetricType.TALLY), Counter)

    def summary(self, name: str) -> Summary:
        """A summary of either kind. `latency` feeds avg_, min_ and max_latency."""
        advanced = _spec(name).kind is MetricType.ADVANCED
        room = SAMPLE_MAX if advanced else BASIC_SAMPLE_MAX
        return self._make(name, SUMMARIES, lambda: Summary(room))

    def sizes(self, name: str) -> Sizes:
        """`client_response_size` or `proposal_size` (a leader's only)."""
        return self._make(name, (MetricType.SIZES,), Sizes)

    def histogram(self, name: str) -> Histogram:
        return self._make(name, (MetricType.HISTOGRAM,), Histogram)

    def histogram_set(self, name: str) -> HistogramSet:
        return self._make(name, (MetricType.HISTOGRAM_SET,), HistogramSet)

    def counter_set(self, name: str) -> CounterSet:
        return self._make(name, (MetricType.COUNTER_SET,), CounterSet)

    def summary_set(self, name: str) -> SummarySet:
        advanced = _spec(name).kind is MetricType.ADVANCED_SET
        room = SAMPLE_MAX if advanced else BASIC_SAMPLE_MAX
        return self._make(name, SUMMARY_SETS, lambda: SummarySet(room))

    def gauge(self, name: str, read: Callable[[], Number | None]) -> None:
        """`read` is called by dump; None: this process has no value now."""
        _spec(name, MetricType.GAUGE)
        self._gauges[name] = read

    def gauge_set(self, name: str, read: Callable[[], Mapping[str, Number]]) -> None:
        _spec(name, MetricType.GAUGE_SET)
        self._gauges[name] = read

    def read_set(self, name: str, read: Callable[[], Mapping[str, Number]]) -> None:
        """A set of gauges or counters whose owner keeps the numbers; `read` is called by dump."""
        _spec(name, MetricType.GAUGE_SET, MetricType.COUNTER_SET)
        self._gauges[name] = read

    def drop(self, name: str) -> None:
        """Forget a gauge or sizes: what only a leader has."""
        self._gauges.pop(name, None)
        self._objects.pop(name, None)

    def _make[T](self, name: str, kinds: tuple[MetricType, ...], new: Callable[[], T]) -> T:
        _spec(name, *kinds)
        if name not in self._objects:
            self._objects[name] = new()
        return cast(T, self._objects[name])

    def dump(self) -> Dump:
        """All values, for marshal."""
        dump: Dump = {}
        for name, made in self._objects.items():
            if (value := made.dump()) is not None:
                dump[name] = value
        for name, read in self._gauges.items():
            if (value := read()) is not None:
                dump[name] = dict(value) if isinstance(value, Mapping) else value
        return dump

    def reset(self) -> None:
        """What `srst` does: everything of Apache ZooKeeper's except gauges. zkd's own go on."""
        for name, made in self._objects.items():
            if not BY_NAME[name].own:
                made.reset()


def _spec(name: str, *kinds: MetricType) -> Spec:
    spec = BY_NAME.get(name)
    if spec is None:
        raise ValueError(f"unknown metric: {name!r}")
    if kinds and spec.kind not in kinds:
        raise ValueError(f"{name} is a {spec.kind.value}")
    return spec


def merge(dumps: Iterable[Dump]) -> Dump:
    """The values of several processes as one dump. Names that no table knows are dropped."""
    merged: Dump = {}
    for dump in dumps:
        for name, value in dump.items():
            spec = BY_NAME.get(name)
            if spec is None:
                continue
            merged[name] = _add(spec, merged[name], value) if name in merged else value
    return merged


def _add(spec: Spec, one: Any, other: Any) -> Any:
    if spec.kind in SETS:
        both = dict(one)
        for key, value in other.items():
            both[key] = _add_one(spec, both[key], value) if key in both else value
        return both
    return _add_one(spec, one, other)


def _add_one(spec: Spec, one: Any, other: Any) -> Any:
    kind = spec.kind
    if kind in SUMMARIES or kind in SUMMARY_SETS:
        count, total, low, high, samples = one
        return (
            count + other[0],
            total + other[1],
            min(low, other[2]),
            max(high, other[3]),
            tuple(samples) + tuple(other[4]),
        )
    if kind in HISTOGRAMS:
        return ([a + b for a, b in zip(one[0], other[0], strict=True)], one[1] + other[1])
    if kind is MetricType.SIZES:
        return _add_sizes(one, other)
    if kind in (MetricType.GAUGE, MetricType.GAUGE_SET) and spec.merge != "sum":
        return max(one, other) if spec.merge == "max" else min(one, other)
    return one + other


def _add_sizes(one: Any, other: Any) -> tuple[int, int, int]:
    """`last` is the first process's that has one: which was later, nobody knows."""
    if one[0] < 0:
        return other[0], other[1], other[2]
    if other[0] < 0:
        return one[0], one[1], one[2]
    return (one[0], min(one[1], other[1]), max(one[2], other[2]))


def resident_bytes(pid: int | str = "self") -> int:
    """Return the resident memory of a process, by default of this one. Raises OSError. Every
    process calls this function, and psutil would add more than 1 MB to each."""
    with open(f"/proc/{pid}/statm", "rb") as statm:
        return int(statm.read().split()[1]) * resource.getpagesize()


def cpu_seconds() -> float:
    """CPU time of this process, user and system."""
    return sum(os.times()[:2])
