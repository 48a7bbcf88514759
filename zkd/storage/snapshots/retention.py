"""Snapshot retention: a pure function that selects the snapshots to keep.

It keeps the newest snapshots, the last of each recent hour, day and week, and recent manual ones.
If they take too much space, it first drops the one that leaves the smallest gap for its age. It
orders snapshots by zxid and uses only differences of their times, so a clock jump expires none.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence, Set
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Final

HOUR_S: Final = 3600
DAY_S: Final = 24 * HOUR_S
WEEK_S: Final = 7 * DAY_S
MONDAY_S: Final = 3 * DAY_S
"""The time from the preceding Monday to the Unix epoch, a Thursday."""
GAP_MAX_S: Final = 2 * DAY_S
"""A manual snapshot's age is the sum of the gaps between later snapshots. Each gap counts at most
this much, so that a jump of the clock does not expire the snapshot."""


@dataclass(frozen=True, slots=True)
class KeptSnapshot:
    """A complete snapshot file, taken at the Unix time `taken_s`, by a person if `by_hand`."""

    path: Path
    zxid: int
    taken_s: float
    size: int
    by_hand: bool = False


@dataclass(frozen=True, slots=True)
class RetentionRule:
    """The numbers of newest, hourly, daily and weekly snapshots to keep. Manual snapshots are kept
    for `by_hand_s` seconds. `room` limits the total bytes of the kept snapshots."""

    newest: int
    hourly: int
    daily: int
    weekly: int
    by_hand_s: float
    room: float


def by_hand_mark(path: Path) -> Path:
    """Return the path of the empty file that marks a snapshot as taken by a person."""
    return path.with_name(f".{path.name}.by-hand")


def superfluous(existing: Sequence[KeptSnapshot], rule: RetentionRule) -> list[KeptSnapshot]:
    """Return the snapshots that may be removed, the newest first."""
    snapshots = sorted(
        existing, key=lambda snapshot: (snapshot.zxid, snapshot.taken_s), reverse=True
    )
    if not snapshots:
        return []
    times = _times(snapshots, float("inf"))
    by_hand_times = _times(snapshots, GAP_MAX_S)
    newest = frozenset(range(max(1, rule.newest)))
    by_hand = {
        number
        for number, snapshot in enumerate(snapshots)
        if snapshot.by_hand and by_hand_times[0] - by_hand_times[number] < rule.by_hand_s
    }
    staying = {number for number in newest if number < len(snapshots)} | by_hand
    staying |= _last_of_each(times, lambda time_s: time_s // HOUR_S, rule.hourly)
    staying |= _last_of_each(times, lambda time_s: time_s // DAY_S, rule.daily)
    staying |= _last_of_each(times, lambda time_s: (time_s + MONDAY_S) // WEEK_S, rule.weekly)
    sizes = [snapshot.size for snapshot in snapshots]
    for removable in (staying - newest - by_hand, by_hand - newest):
        staying = _thinned(staying, removable, times, sizes, rule.room)
    return [snapshot for number, snapshot in enumerate(snapshots) if number not in staying]


def _times(snapshots: Sequence[KeptSnapshot], gap_max_s: float) -> list[float]:
    """Return the times of `snapshots`, given newest first, corrected for jumps of the clock: the
    gap between two consecutive snapshots is clamped to between 0 and `gap_max_s`."""
    times = [snapshots[0].taken_s]
    for newer, older in pairwise(snapshots):
        times.append(times[-1] - min(max(0.0, newer.taken_s - older.taken_s), gap_max_s))
    return times


def _last_of_each(
    times: Sequence[float], period_of: Callable[[float], float], count: int
) -> set[int]:
    """Return the index of the last snapshot in each of the last `count` periods that have any."""
    last: dict[float, int] = {}
    for number, time_s in enumerate(times):
        last.setdefault(period_of(time_s), number)
    return set(list(last.values())[:count])


def _thinned(
    staying: Set[int],
    removable: Set[int],
    times: Sequence[float],
    sizes: Sequence[int],
    room: float,
) -> set[int]:
    """Return the snapshots `staying`, minus enough of `removable` to fit in `room` bytes. The sets
    hold indexes into `times` and `sizes`. The first to go leaves the smallest gap for its age."""
    left = sorted(staying)
    used = sum(sizes[number] for number in left)

    def distance(at: int) -> float:
        """Return the time between the neighbors of snapshot `left[at]`, divided by its age."""
        if at + 1 == len(left):
            return float("inf")
        return (times[left[at - 1]] - times[left[at + 1]]) / (times[0] - times[left[at]] + 1)

    while used > room:
        places = [at for at, number in enumerate(left) if number in removable]
        if not places:
            break
        used -= sizes[left.pop(min(places, key=distance))]
    return set(left)
