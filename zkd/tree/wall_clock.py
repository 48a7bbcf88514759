"""The age of a znode by a wall clock that may have been stepped ahead since its mtime.

A step ahead must not end a TTL znode early, and must not prolong one that was written after it. So
each period between two steps keeps its own offset from the monotonic clock.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

STEP_MS: Final = 1000
"""A smaller change of the offset is not taken for a step."""
PERIODS_KEPT: Final = 16


@dataclass(slots=True)
class _Period:
    """The wall clock has shown times from `first_ms` to `last_ms` at most, with this offset."""

    first_ms: int
    last_ms: int
    offset_ms: int


class WallClock:
    """The steps of the wall clock. `now_ms` is always a time of the monotonic clock."""

    def __init__(self, now_ms: int, wall_ms: int) -> None:
        self._periods = [_Period(0, wall_ms, wall_ms - now_ms)]
        self._now_ms, self._wall_ms = now_ms, wall_ms

    def observe(self, now_ms: int, wall_ms: int) -> None:
        """Note a reading of both clocks."""
        periods, offset_ms = self._periods, wall_ms - now_ms
        periods[-1].last_ms = now_ms + periods[-1].offset_ms  # a step may have come just now
        if abs(offset_ms - periods[-1].offset_ms) > STEP_MS:
            periods.append(_Period(self._now_ms + offset_ms, wall_ms, offset_ms))
        if len(periods) > PERIODS_KEPT:
            a, b = periods[:2]
            periods[:2] = [_Period(0, max(a.last_ms, b.last_ms), min(a.offset_ms, b.offset_ms))]
        self._now_ms, self._wall_ms = now_ms, wall_ms

    def now_for(self, mtime_ms: int) -> int:
        """The time of the last reading, by the clock that has stamped `mtime_ms`. In doubt it is
        the earliest that is possible."""
        begun = [one for one in self._periods if one.first_ms <= mtime_ms] or self._periods
        possible = [one for one in begun if mtime_ms <= one.last_ms + STEP_MS] or begun
        return min(self._wall_ms, self._now_ms + min(one.offset_ms for one in possible))
