"""Snapshot retention: a pure function that selects the snapshots to keep.

It keeps the newest snapshots, the last of each recent hour, day and week, and recent manual ones.
If they take too much space, it first drops the one that leaves the smallest gap for its age, but
never a manual one. It orders snapshots by zxid and counts only the periods that have any, so a
clock jump expires none. Manual snapshots age by the rule of zkd/storage/aging.py.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence, Set
from dataclasses import dataclass, replace
from itertools import pairwise
from pathlib import Path
from typing import Final

from zkd.storage.aging import ClockReading, plausible_times

HOUR_S: Final = 3600
DAY_S: Final = 24 * HOUR_S
WEEK_S: Final = 7 * DAY_S
MONDAY_S: Final = 3 * DAY_S
"""The time from the preceding Monday to the Unix epoch, a Thursday."""


@dataclass(frozen=True, slots=True)
class KeptSnapshot:
    """A complete snapshot file, taken at the Unix time `taken_s`, by a person if `by_hand`."""

    path: Path
    zxid: int
    taken_s: float
    size: int
    by_hand: bool = False
    earlier_age_s: float = 0.0
    """The part of a manual snapshot's age that only removed snapshots have shown."""


@dataclass(frozen=True, slots=True)
class RetentionRule:
    """The numbers of newest, hourly, daily and weekly snapshots to keep. Manual snapshots are kept
    for `by_hand_s` seconds. `room` limits the total bytes, as far as the others can go."""

    newest: int
    hourly: int
    daily: int
    weekly: int
    by_hand_s: float
    room: float


def by_hand_mark(path: Path) -> Path:
    """Return the path of the file that marks a snapshot as taken by a person. It is empty, or has
    `earlier_age_s` in decimal digits."""
    return path.with_name(f".{path.name}.by-hand")


def superfluous(
    existing: Sequence[KeptSnapshot], rule: RetentionRule, now_s: float
) -> list[KeptSnapshot]:
    """Return the snapshots that may be removed, the newest first."""
    snapshots = _in_order(existing)[::-1]
    if not snapshots:
        return []
    times = _times(snapshots)
    ages = manual_ages(snapshots, rule, now_s)
    newest = frozenset(range(max(1, rule.newest)))
    by_hand = {
        number
        for number, snapshot in enumerate(snapshots)
        if snapshot.by_hand and ages[snapshot.path] < rule.by_hand_s
    }
    staying = {number for number in newest if number < len(snapshots)} | by_hand
    staying |= _last_of_each(times, lambda time_s: time_s // HOUR_S, rule.hourly)
    staying |= _last_of_each(times, lambda time_s: time_s // DAY_S, rule.daily)
    staying |= _last_of_each(times, lambda time_s: (time_s + MONDAY_S) // WEEK_S, rule.weekly)
    sizes = [snapshot.size for snapshot in snapshots]
    staying = _thinned(staying, staying - newest - by_hand, times, sizes, rule.room)
    return [snapshot for number, snapshot in enumerate(snapshots) if number not in staying]


def manual_ages(
    existing: Sequence[KeptSnapshot], rule: RetentionRule, now_s: float
) -> dict[Path, float]:
    """Return the age of each manual snapshot in seconds. It is at most the age by the clock, which
    takes back what a wrong clock has added to `earlier_age_s`."""
    snapshots, clock = _in_order(existing), ClockReading(int(now_s * 1000))
    times = plausible_times([int(snapshot.taken_s * 1000) for snapshot in snapshots], clock.now_ms)
    keep_ms = int(rule.by_hand_s * 1000)
    return {
        snapshot.path: min(
            snapshot.earlier_age_s + clock.age_ms(time_ms, times, keep_ms) / 1000,
            (clock.now_ms - time_ms) / 1000,
        )
        for snapshot, time_ms in zip(snapshots, times, strict=True)
        if snapshot.by_hand
    }


def earlier_ages(
    existing: Sequence[KeptSnapshot], gone: Set[Path], rule: RetentionRule, now_s: float
) -> dict[Path, float]:
    """Return the changed values of `earlier_age_s` with which the manual snapshots keep their ages
    after the removal of `gone`. The long gaps between the remaining ones do not count fully."""
    left = [one for one in existing if one.path not in gone]
    before = manual_ages(existing, rule, now_s)
    after = manual_ages([replace(one, earlier_age_s=0.0) for one in left], rule, now_s)
    lost = {path: max(0.0, before[path] - age_s) for path, age_s in after.items()}
    return {
        one.path: lost[one.path]
        for one in left
        if one.by_hand and abs(lost[one.path] - one.earlier_age_s) >= 1
    }


def _in_order(snapshots: Sequence[KeptSnapshot]) -> list[KeptSnapshot]:
    return sorted(snapshots, key=lambda snapshot: (snapshot.zxid, snapshot.taken_s))


def _times(snapshots: Sequence[KeptSnapshot]) -> list[float]:
    """Return the times of `snapshots`, given newest first, without backward jumps of the clock."""
    times = [snapshots[0].taken_s]
    for newer, older in pairwise(snapshots):
        times.append(times[-1] - max(0.0, newer.taken_s - older.taken_s))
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
