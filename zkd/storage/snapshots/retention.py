"""Snapshot retention: a pure function that selects the snapshots to keep.

The newest ones stay, the last one of each of the last hours, days and weeks that have one, and for
some time those that a person took. If they need more room than they may have, those go first whose
neighbours in time are closest, measured by their age; the newest ones stay in any case.

Snapshots are ordered by their zxids, which never go back. Wall clocks do: a snapshot whose file is
older than the file of an earlier state counts as taken at the same time, and only differences are
used. So a clock that jumps moves old snapshots in time together, and makes none of them
superfluous.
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
"""From a Monday to the beginning of Unix time."""
GAP_MAX_S: Final = 2 * DAY_S
"""A longer time between two snapshots counts as so much against those that a person took: it may be
a clock that was put forward."""


@dataclass(frozen=True, slots=True)
class KeptSnapshot:
    """A whole snapshot in a file. `taken_s`: Unix time. `by_hand`: a person wanted this one."""

    path: Path
    zxid: int
    taken_s: float
    size: int
    by_hand: bool = False


@dataclass(frozen=True, slots=True)
class RetentionRule:
    """How many stay. `by_hand_s`: how long those that a person took. `room`: bytes for all."""

    newest: int
    hourly: int
    daily: int
    weekly: int
    by_hand_s: float
    room: float


def by_hand_mark(path: Path) -> Path:
    """The empty file beside a snapshot which says that a person took it."""
    return path.with_name(f".{path.name}.by-hand")


def superfluous(found: Sequence[KeptSnapshot], rule: RetentionRule) -> list[KeptSnapshot]:
    """Return the snapshots that may be removed, the newest first."""
    snapshots = sorted(found, key=lambda one: (one.zxid, one.taken_s), reverse=True)
    if not snapshots:
        return []
    times = _times(snapshots, float("inf"))
    by_hand_times = _times(snapshots, GAP_MAX_S)
    newest = frozenset(range(max(1, rule.newest)))
    by_hand = {
        number
        for number, one in enumerate(snapshots)
        if one.by_hand and by_hand_times[0] - by_hand_times[number] < rule.by_hand_s
    }
    staying = {number for number in newest if number < len(snapshots)} | by_hand
    staying |= _last_of_each(times, lambda time_s: time_s // HOUR_S, rule.hourly)
    staying |= _last_of_each(times, lambda time_s: time_s // DAY_S, rule.daily)
    staying |= _last_of_each(times, lambda time_s: (time_s + MONDAY_S) // WEEK_S, rule.weekly)
    sizes = [one.size for one in snapshots]
    for removable in (staying - newest - by_hand, by_hand - newest):
        staying = _thinned(staying, removable, times, sizes, rule.room)
    return [one for number, one in enumerate(snapshots) if number not in staying]


def _times(snapshots: Sequence[KeptSnapshot], gap_max_s: float) -> list[float]:
    """When each was taken, never later than a newer one, and at most so much before the next."""
    times = [snapshots[0].taken_s]
    for newer, one in pairwise(snapshots):
        times.append(times[-1] - min(max(0.0, newer.taken_s - one.taken_s), gap_max_s))
    return times


def _last_of_each(
    times: Sequence[float], period_of: Callable[[float], float], count: int
) -> set[int]:
    """The last one of each of the last `count` periods that have one."""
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
    """`staying` without the entries of `removable` that are missed least, until the rest fits."""
    left = sorted(staying)
    used = sum(sizes[number] for number in left)

    def distance(at: int) -> float:
        """Between its neighbours, for its age. Nothing stands for the oldest one."""
        if at + 1 == len(left):
            return float("inf")
        return (times[left[at - 1]] - times[left[at + 1]]) / (times[0] - times[left[at]] + 1)

    while used > room:
        places = [at for at, number in enumerate(left) if number in removable]
        if not places:
            break
        used -= sizes[left.pop(min(places, key=distance))]
    return set(left)
