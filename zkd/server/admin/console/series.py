"""The samples for the console's charts, computed from two successive replies of the processes."""

from __future__ import annotations

import statistics
from collections.abc import Mapping, Sequence
from typing import Any, Final

from zkd.telemetry.metrics.render import percentile_ms
from zkd.telemetry.metrics.table import SECONDS

SAMPLES_MIN: Final = 3
"""A rate or a latency is typical only if at least this number of samples have it."""
ByProcess = Mapping[str, Mapping[str, Any]]
"""The answers to a question for the part "sample", by the name of the process."""


def sample(before: ByProcess, now: ByProcess, seconds: float) -> dict[str, Any]:
    """Rates and percentiles of the `seconds` between two answers, and the gauges of the second. A
    process that was silent or has restarted adds nothing to the rates."""
    pairs = [
        (before[name], answer)
        for name, answer in now.items()
        if name in before and before[name]["pid"] == answer["pid"]
    ]

    def added(key: str) -> list[int]:
        counts = [0] * (len(SECONDS) + 1)
        for old, new in pairs:
            for sign, answer in ((-1, old), (1, new)):
                for histogram in answer.get(key, ()):
                    counts = [a + sign * b for a, b in zip(counts, histogram, strict=True)]
        return counts

    def gauge(key: str) -> int | None:
        values = [answer[key] for answer in now.values() if key in answer]
        return sum(values) if values else None

    reads, writes, fsyncs = added("reads"), added("writes"), added("fsyncs")
    events = sum(new.get("events", 0) - old.get("events", 0) for old, new in pairs)
    return {
        "reads_per_s": round(sum(reads) / seconds, 1),
        "writes_per_s": round(sum(writes) / seconds, 1),
        **{f"read_p{n}_ms": percentile_ms(reads, n / 100) for n in (50, 95, 99)},
        **{f"write_p{n}_ms": percentile_ms(writes, n / 100) for n in (50, 95, 99)},
        **{f"fsync_p{n}_ms": percentile_ms(fsyncs, n / 100) for n in (50, 99)},
        "watches": gauge("watches"),
        "watch_events_per_s": round(events / seconds, 1),
        "sessions": gauge("session_count"),
        "connections": gauge("connections"),
        "outstanding": gauge("outstanding"),
        "znodes": gauge("node_count"),
    }


def typical(samples: Sequence[Mapping[str, Any]], name: str) -> float | None:
    """Return the median of one field of the samples, or None if too few samples have it."""
    values: list[float] = [one[name] for one in samples if one[name] is not None]
    return statistics.median(values) if len(values) >= SAMPLES_MIN else None
