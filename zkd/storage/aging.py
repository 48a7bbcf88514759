"""The age by which the history, backups and manual snapshots expire. Times are ms since 1970.

A deletion cannot be taken back, so a reading of the clock is no proof of age. Time counts as far
as the server's progress shows it:

- The time for which the process has watched the clock run without a step counts fully.
- Any other gap between the times of two files, or after the last one, may be a step of the clock.
  It counts only up to `longest_gap_ms`.

An age is therefore never greater than by the clock. Times are compared in their sorted order, so
all files of one wrong clock make one gap, and those in the future make none.

The watching process is the server for the history, and `zkd backup --follow` for a backup. A step
is a jump of an hour or more. Manual snapshots age only by the second rule.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import accumulate
from typing import Final

from zkd.base import syscalls

STEP_MS: Final = 3600 * 1000
"""A smaller change of the clock is trusted. This is the usual interval of snapshots and backups."""
GAP_MAX_MS: Final = 48 * STEP_MS
"""Twice the interval of daily files."""
GAP_SHARE: Final = 7
"""A gap counts at most this part of the retention: one day of the default week."""


def longest_gap_ms(keep_ms: int) -> int:
    """Return the most that one gap counts toward a retention of `keep_ms`."""
    return min(max(keep_ms // GAP_SHARE, STEP_MS), GAP_MAX_MS)


@dataclass(frozen=True, slots=True)
class ClockReading:
    """The clock shows `now_ms`, and has been seen to run without a step for `watched_ms`. Pure."""

    now_ms: int
    watched_ms: int = 0

    @property
    def since_ms(self) -> int:
        """The time from which the clock has been watched."""
        return self.now_ms - self.watched_ms

    def age_ms(self, time_ms: int, times: Iterable[int], keep_ms: int) -> int:
        """Return the age of a time, given the times of all files, for a retention of `keep_ms`."""
        later = (other for other in times if other > time_ms)
        gaps = self._gaps([time_ms, *later], keep_ms)
        return min(max(0, self.now_ms - time_ms), self.watched_ms) + sum(gap for _, gap in gaps)

    def horizon_ms(self, times: Iterable[int], keep_ms: int) -> int:
        """Return the time that has the age `keep_ms`, given the times of all files."""
        left_ms, reached_ms = keep_ms - self.watched_ms, self.since_ms
        if left_ms > 0:
            for time_ms, gap_ms in self._gaps(times, keep_ms):
                if gap_ms >= left_ms:
                    break
                left_ms, reached_ms = left_ms - gap_ms, time_ms
        return reached_ms - left_ms

    def _gaps(self, times: Iterable[int], keep_ms: int) -> Iterator[tuple[int, int]]:
        """Yield each time before the watch, the latest first, with what the gap after it counts."""
        later_ms, longest_ms = self.since_ms, longest_gap_ms(keep_ms)
        for time_ms in sorted(times, reverse=True):
            if time_ms < later_ms:
                yield time_ms, min(later_ms - time_ms, longest_ms)
                later_ms = time_ms


def plausible_times(times: Sequence[int], now_ms: int) -> list[int]:
    """Correct the times of files, which are given in the order of their content. A wrong clock must
    neither expire a file early nor keep it forever. A file that is dated in the future therefore
    gets the next file's time. A file that is dated before an earlier file gets that file's time."""
    corrected, following = [], now_ms
    for time_ms in reversed(times):
        following = time_ms if time_ms <= now_ms else following
        corrected.append(following)
    return list(accumulate(reversed(corrected), max))


class ClockWatch:
    """Reads the system's clock, and notices its steps by comparing it with a steady clock."""

    def __init__(self) -> None:
        self._began_ms, self._began_steady_ms = _both_clocks()

    def read(self) -> ClockReading:
        """Read the clock. After a step, the watch begins again."""
        now_ms, steady_ms = _both_clocks()
        passed_ms = steady_ms - self._began_steady_ms
        if abs(now_ms - self._began_ms - passed_ms) >= STEP_MS:
            self._began_ms, self._began_steady_ms, passed_ms = now_ms, steady_ms, 0
        return ClockReading(now_ms, passed_ms)


def _both_clocks() -> tuple[int, int]:
    """Return the system's time, and a time that never steps and includes suspensions."""
    steady_ns = time.clock_gettime_ns(syscalls.CLOCK_BOOTTIME)
    return time.time_ns() // 1_000_000, steady_ns // 1_000_000
