"""Renders a merged dump of metrics for people, scripts and exporters.

`mntr_lines`: the four-letter command, byte for byte as Apache ZooKeeper prints it: TAB-separated,
in the table's order, numbers as Java writes them. `monitor`: the AdminServer's command. `families`:
for exporters. (`MonitorCommand.java`, `DefaultMetricsProvider.java`,
`AvgMinMaxPercentileCounter.java`)

Backslashes and unprintable characters in labels are escaped as in the audit log. If a namespace is
withheld from a caller, `zkd_quota_used_percent` has only its highest value: without a label for
exporters, and as `_other` in `mntr` and `monitor`.
"""

from __future__ import annotations

import re
from array import array
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from decimal import ROUND_HALF_UP, Decimal
from itertools import accumulate, chain
from math import floor, inf
from typing import Any, Final

from zkd.base.escape import printable
from zkd.plugins.api import HistogramValue, MetricFamily, MetricKind, SummaryValue, Value
from zkd.telemetry.metrics.instruments import Number
from zkd.telemetry.metrics.namespace_writes import OTHER
from zkd.telemetry.metrics.registry import Dump
from zkd.telemetry.metrics.table import (
    BY_NAME,
    HISTOGRAMS,
    SECONDS,
    SETS,
    SUMMARIES,
    SUMMARY_SETS,
    TABLE,
    MetricType,
    Spec,
)

PERCENTILES: Final = (("p50", 0.5), ("p95", 0.95), ("p99", 0.99), ("p999", 0.999))

QUANTILES: Final = (0.5, 0.9, 0.95, 0.99)
"""For exporters: those of Apache ZooKeeper 3.9 and of 3.10."""

_EMPTY: Final = (0, 0, 0, 0, ())
_UNFIT: Final = re.compile(r"[^A-Za-z0-9_]+")
"""What no name of zkd's own metrics may hold: agents refuse or skip such lines."""

PLACES: Final = frozenset({"directory", "file", "path"})
"""Labels whose values are paths, on a disk or in the tree. They are no part of a name."""

_ONE_OF: Final[dict[str, Callable[[Iterable[Any]], Any]]] = {"sum": sum, "min": min, "max": max}


def mntr_lines(merged: Dump) -> str:
    """The metrics as `mntr` prints them, without its first lines (version, server_state, ...)."""
    return "".join(f"zk_{name}\t{java_number(value)}\n" for name, value in flatten(merged))


def monitor(merged: Dump) -> dict[str, Number]:
    """The fields of the AdminServer's `monitor`."""
    return dict(flatten(merged))


def flatten(merged: Dump) -> Iterator[tuple[str, Number]]:
    """(name without `zk_`, number), in mntr's order. A counter that nobody fed is 0."""
    for spec in TABLE:
        if not spec.flat:
            continue
        if spec.kind in SETS:
            values = merged.get(spec.name, {})
            if values and spec.label in PLACES:
                yield spec.name, _ONE_OF[spec.merge](values.values())
            for key, value in sorted(values.items()):
                if name := _name_of_key(spec, key):
                    yield from _lines(spec, f"{name}_{spec.name}", value)
        elif (value := _value(spec, merged)) is not None:
            yield from _lines(spec, spec.name, value)


def _name_of_key(spec: Spec, key: str) -> str:
    """What stands before the metric's name for one key of a set; "" if the key has no line.

    Apache ZooKeeper's sets keep its names. A directory has a line of its own, such as
    `_var_lib_zkd_zkd_disk_free_bytes`, only if monitoring agents would accept that name.
    """
    if not spec.own:
        return "".join(one if one.isprintable() and one != " " else "_" for one in key)
    if spec.label not in PLACES:
        return _UNFIT.sub("_", key)
    had = spec.label == "directory" and not set(key) & {".", "-"}
    return _UNFIT.sub("_", key) if had else ""


def _value(spec: Spec, merged: Dump) -> Any:
    if spec.kind is MetricType.DERIVED:
        return _derived(spec, merged)
    if spec.name in merged:
        return merged[spec.name]
    if spec.kind in SUMMARIES:
        return _EMPTY
    if spec.kind in (MetricType.COUNTER, MetricType.TALLY) and not spec.optional:
        return 0
    if spec.kind is MetricType.HISTOGRAM:
        return ([0] * (len(SECONDS) + 1), 0.0)
    return spec.default


def _derived(spec: Spec, merged: Dump) -> Number | None:
    name, part = spec.source
    source = BY_NAME[name]
    value = merged.get(name)
    if source.kind is MetricType.SIZES:
        if value is None:
            return source.default
        return int(value[("last", "min", "max").index(part)])
    count, total, low, high, _ = value or _EMPTY
    if part == "avg":
        return average(total, count)
    return int(low if part == "min" else high)


def _lines(spec: Spec, name: str, value: Any) -> Iterator[tuple[str, Number]]:
    kind = spec.kind
    if kind in HISTOGRAMS:
        yield f"{name}_count", sum(value[0])
        yield f"{name}_sum", value[1]
    elif kind in SUMMARIES or kind in SUMMARY_SETS:
        count, total, low, high, samples = value
        yield f"avg_{name}", average(total, count)
        yield f"min_{name}", low
        yield f"max_{name}", high
        yield f"cnt_{name}", count
        yield f"sum_{name}", total
        if kind in (MetricType.ADVANCED, MetricType.ADVANCED_SET):
            wanted = [quantile for _, quantile in PERCENTILES]
            for (word, _), found in zip(PERCENTILES, quantiles(samples, wanted), strict=True):
                yield f"{word}_{name}", floor(found + 0.5)
    else:
        yield name, value


def average(total: int, count: int) -> float:
    """Four decimals, halves up."""
    if not count:
        return 0.0
    return float(Decimal(total / count).quantize(Decimal("0.0001"), ROUND_HALF_UP))


def quantiles(samples: Sequence[tuple[int, bytes]], wanted: Sequence[float]) -> list[float]:
    """Values at `wanted` of several samples, each standing for (count) data points.

    One sample, or only complete ones: as Apache ZooKeeper's `UniformSnapshot` interpolates.
    Otherwise each value weighs what its sample stands for.
    """
    parts = [(count, array("q", data)) for count, data in samples if data]
    if not parts:
        return [0.0] * len(wanted)
    if len(parts) == 1 or all(count == len(values) for count, values in parts):
        ordered = sorted(chain.from_iterable(values for _, values in parts))
        return [_interpolated(ordered, q) for q in wanted]
    weights: dict[int, float] = {}
    for count, values in parts:  # a sample of thousands has few different values
        for value, times in Counter(values).items():
            weights[value] = weights.get(value, 0.0) + times * count / len(values)
    ordered = sorted(weights)
    sums = list(accumulate(weights[value] for value in ordered))
    return [float(ordered[bisect_left(sums, q * sums[-1])]) for q in wanted]


def percentile_ms(counts: Sequence[int], share: float) -> float | None:
    """Return a percentile of a histogram with the buckets SECONDS, interpolated within its bucket.
    An empty histogram has no percentile."""
    rank, below = share * sum(counts), 0
    for count, low, high in zip(counts, (0.0, *SECONDS), (*SECONDS, SECONDS[-1]), strict=True):
        if count and below + count >= rank:
            return round((low + (high - low) * (rank - below) / count) * 1000, 3)
        below += count
    return None


def _interpolated(ordered: Sequence[int], q: float) -> float:
    n = len(ordered)
    position = q * (n + 1)
    index = int(position)
    if index < 1:
        return float(ordered[0])
    if index >= n:
        return float(ordered[-1])
    low, high = ordered[index - 1], ordered[index]
    return low + (position - index) * (high - low)


def java_number(value: Number) -> str:
    """As Java's Long.toString and Double.toString."""
    if isinstance(value, int):
        return str(int(value))
    if value != value or value in (inf, -inf):
        return {inf: "Infinity", -inf: "-Infinity"}.get(value, "NaN")
    if value == 0 or 1e-3 <= abs(value) < 1e7:
        return f"{Decimal(repr(value)):f}" if "e" in repr(value) else repr(value)
    sign, digits, exponent = Decimal(repr(value)).normalize().as_tuple()
    assert isinstance(exponent, int)
    tail = "".join(map(str, digits[1:])) or "0"
    return f"{'-' if sign else ''}{digits[0]}.{tail}E{exponent + len(digits) - 1}"


# --- for exporters --------------------------------------------------------------------------

_SHOWN: Final[dict[MetricType, MetricKind]] = {
    MetricType.GAUGE: "gauge",
    MetricType.TALLY: "gauge",
    MetricType.DERIVED: "gauge",
    MetricType.GAUGE_SET: "gauge",
    MetricType.COUNTER: "counter",
    MetricType.COUNTER_SET: "counter",
    MetricType.BASIC: "summary",
    MetricType.BASIC_SET: "summary",
    MetricType.ADVANCED: "summary",
    MetricType.ADVANCED_SET: "summary",
    MetricType.HISTOGRAM: "histogram",
    MetricType.HISTOGRAM_SET: "histogram",
}


def families(merged: Dump) -> list[MetricFamily]:
    """All metrics of a merged dump, in the table's order; sets without a key are left out. Labels
    may come from clients, so what does not print is escaped in them."""
    found: list[MetricFamily] = []
    for spec in TABLE:
        if spec.hidden:
            continue
        samples: dict[str, Value] = {}
        if spec.kind in SETS:
            for key, value in sorted(merged.get(spec.name, {}).items()):
                samples[printable(key)] = _shown(spec, value)
        elif (value := _value(spec, merged)) is not None:
            samples[""] = _shown(spec, value)
        if samples:
            shown = _SHOWN[spec.kind]
            is_public = not has_names(spec.name, spec.label)
            found.append(MetricFamily(spec.name, shown, spec.help, spec.label, samples, is_public))
    return found


def _shown(spec: Spec, value: Any) -> Value:
    kind = _SHOWN[spec.kind]
    if kind == "summary":
        count, total, low, high, samples = value
        advanced = spec.kind in (MetricType.ADVANCED, MetricType.ADVANCED_SET)
        wanted = QUANTILES if advanced else (0.5,)
        pairs = tuple(zip(wanted, quantiles(samples, wanted), strict=True)) if count else ()
        return SummaryValue(count, total, low, high, pairs)
    if kind == "histogram":
        bounds = (*SECONDS, inf)
        return HistogramValue(tuple(zip(bounds, accumulate(value[0]), strict=True)), value[1])
    number: Number = value
    return number


NAMING_LABELS: Final = frozenset({"path", "session", "tenant", "user"})
QUOTA_USED: Final = "zkd_quota_used_percent"


def is_by_namespace(metric: str, label: str) -> bool:
    """Whether the values of this metric's label are the names of top-level znodes."""
    return label == "namespace" or metric == QUOTA_USED or metric.endswith("_per_namespace")


def has_names(metric: str, label: str) -> bool:
    """Whether the values of this metric's label are names of znodes, users, sessions or tenants."""
    return label in NAMING_LABELS or metric.startswith("zkd_top_") or is_by_namespace(metric, label)


def without_names(merged: dict[str, Any], *, keep_tenants: bool = False) -> dict[str, Any]:
    """A merged dump without the metrics that contain names, except those of tenants if asked.

    The highest counter of sequential znodes and the highest use of a quota stay, without their
    names, because alerts and `zkd status` need them.
    """
    kept = {}
    for metric, value in merged.items():
        spec = BY_NAME.get(metric)
        if metric == "zkd_sequence_highest" and value:
            kept[metric] = {"": max(value.values())}
        elif metric == QUOTA_USED and value:
            kept[metric] = {OTHER: max(value.values())}
        elif spec is None:
            continue
        elif not has_names(metric, spec.label) or (keep_tenants and spec.label == "tenant"):
            kept[metric] = value
    return kept
