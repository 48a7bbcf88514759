"""The samples that the charts show: recent samples as taken, and the peaks of each minute. Pure."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple

FIELDS: Final = (
    "reads_per_s", "writes_per_s", "read_p50_ms", "read_p95_ms", "read_p99_ms", "write_p50_ms",
    "write_p95_ms", "write_p99_ms", "fsync_p50_ms", "fsync_p99_ms", "watches", "watch_events_per_s",
    "sessions", "connections", "outstanding", "znodes", "memory_bytes",
)  # fmt: skip
MINUTE_MS: Final = 60_000
RECENT_MINUTES: Final = 10
DAY_MINUTES: Final = 24 * 60
RECENT_MAX: Final = 800
PEAKS_MAX: Final = DAY_MINUTES + 360
"""A gap divides its minute, so a day can have more peaks than minutes."""
GAP_MS: Final = 15_000
"""Nothing is known about the time between two samples that are further apart."""


class Sample(NamedTuple):
    """The values of FIELDS at a time. `after_gap`: the time before it was not measured."""

    time_ms: int
    after_gap: bool
    values: tuple[float | None, ...]

    def as_object(self) -> dict[str, Any]:
        """Return the sample as /series lists it."""
        named = dict(zip(FIELDS, self.values, strict=True))
        return {"time_ms": self.time_ms, "after_gap": self.after_gap, **named}


class SampleStore:
    """Samples in the order of their times. The store is limited by number and not by age, so a
    clock that is wrong for a moment does not empty it. It is for one thread at a time."""

    def __init__(self, earlier: Iterable[Sample] = ()) -> None:
        """`earlier`: the samples of earlier runs of the server."""
        self._recent: deque[Sample] = deque(maxlen=RECENT_MAX)
        self._peaks: deque[Sample] = deque(maxlen=PEAKS_MAX)
        self._last_ms: int | None = None
        """The time of the last measurement in this run."""
        for sample in earlier:
            self._add(sample)

    def record(self, time_ms: int, values: Mapping[str, float | None]) -> Sample:
        """Add a measurement, and return its sample."""
        follows = self._last_ms is not None and 0 < time_ms - self._last_ms <= GAP_MS
        sample = Sample(time_ms, not follows, tuple(values[name] for name in FIELDS))
        self._last_ms = time_ms
        self._add(sample)
        return sample

    def last(self, minutes: int, now_ms: int) -> list[Sample]:
        """Return the samples of the last minutes; beyond RECENT_MINUTES, only the peaks."""
        samples = self._recent if minutes <= RECENT_MINUTES else self._peaks
        return [one for one in samples if now_ms - minutes * MINUTE_MS <= one.time_ms <= now_ms]

    def peaks(self) -> list[Sample]:
        """Return the highest values of each minute, with the time of the minute's last sample."""
        return list(self._peaks)

    def _add(self, sample: Sample) -> None:
        for samples in (self._recent, self._peaks):
            while samples and samples[-1].time_ms >= sample.time_ms:  # the clock was set back
                samples.pop()
        self._recent.append(sample)
        minute = self._peaks[-1].time_ms // MINUTE_MS if self._peaks else None
        if not sample.after_gap and sample.time_ms // MINUTE_MS == minute:
            before = self._peaks.pop()
            highest = tuple(map(_higher, before.values, sample.values))
            sample = Sample(sample.time_ms, before.after_gap, highest)
        self._peaks.append(sample)


def _higher(one: float | None, other: float | None) -> float | None:
    return other if one is None else one if other is None else max(one, other)
