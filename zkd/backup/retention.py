"""Which files of a backup may be removed: pure functions of their names."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from zkd.archive.names import SegmentFile, TreeFile
from zkd.archive.timeline import Timeline
from zkd.storage import retention as snapshots


@dataclass(frozen=True, slots=True)
class Rule:
    """Every moment from `horizon_ms` (since 1970) on stays. So does the last tree of each of so
    many hours, days and weeks."""

    horizon_ms: float
    hourly: int
    daily: int
    weekly: int


def base_of(timeline: Timeline, horizon_ms: float) -> TreeFile | None:
    """The tree from which the moment `horizon_ms` is restored: the last one that is not younger."""
    return next((tree for tree in reversed(timeline.trees) if tree.time_ms <= horizon_ms), None)


def expired(
    present: Iterable[Timeline], ended: Iterable[Timeline], rule: Rule
) -> list[SegmentFile | TreeFile]:
    """The files that no kept moment needs. The `ended` timelines have no moment after the horizon.

    Segments come first, the newest first. So a removal that is interrupted leaves no transactions
    without their tree."""
    segments: list[SegmentFile] = []
    old: list[TreeFile] = []
    needed: list[TreeFile] = []
    for timeline in present:
        base = base_of(timeline, rule.horizon_ms)
        segments += [file for file in timeline.files if base and file.last <= base.zxid]
        for tree in timeline.trees:
            (old if base and tree < base else needed).append(tree)
    for timeline in ended:
        segments += timeline.files
        old += timeline.trees
    periodic = _periodic([*old, *needed], rule)
    return [*sorted(segments, reverse=True), *(tree for tree in old if tree not in periodic)]


def _periodic(trees: Sequence[TreeFile], rule: Rule) -> set[TreeFile]:
    """The newest tree, and the last one of each period. They are ordered by time, because the zxids
    of different timelines cannot be compared."""
    ordered = sorted(trees, key=lambda tree: (tree.time_ms, tree))
    found = [
        snapshots.KeptSnapshot(Path(tree.name), number, tree.time_ms / 1000, 0)
        for number, tree in enumerate(ordered)
    ]
    counts = snapshots.RetentionRule(1, rule.hourly, rule.daily, rule.weekly, 0, math.inf)
    return set(ordered) - {ordered[one.zxid] for one in snapshots.superfluous(found, counts)}


def covered(files: Iterable[SegmentFile], before_ms: float = math.inf) -> list[SegmentFile]:
    """The segments of one timeline that lie within a larger one which ends before `before_ms`."""
    found = []
    reach = -1
    for file in sorted(files, key=lambda one: (one.after, -one.last)):
        if file.last <= reach:
            found.append(file)
        elif file.last_ms < before_ms:
            reach = file.last
    return found
