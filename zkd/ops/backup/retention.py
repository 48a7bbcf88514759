"""Backup retention: selects the files to remove by their names."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path

from zkd.ops.archive.names import SegmentFile, SnapshotFile
from zkd.ops.archive.retention import plausible_times
from zkd.ops.archive.timeline import Timeline
from zkd.storage.snapshots import retention


@dataclass(frozen=True, slots=True)
class Rule:
    """What a backup keeps: every moment since `horizon_ms` (ms since 1970), and the last snapshot
    of each of the last `hourly` hours, `daily` days and `weekly` weeks. `now_ms` is the present."""

    horizon_ms: float
    hourly: int
    daily: int
    weekly: int
    now_ms: int


def base_of(timeline: Timeline, rule: Rule) -> SnapshotFile | None:
    """The snapshot that restores the rule's horizon: the last one that is not younger."""
    times = plausible_times([snapshot.time_ms for snapshot in timeline.snapshots], rule.now_ms)
    count = bisect_right(times, rule.horizon_ms)
    return timeline.snapshots[count - 1] if count else None


def expired(
    present: Iterable[Timeline], ended: Iterable[Timeline], rule: Rule
) -> list[SegmentFile | SnapshotFile]:
    """The files that no kept moment needs. The `ended` timelines have no moment after the horizon.

    Segments come first, the newest first. So a removal that is interrupted leaves no transactions
    without their snapshot."""
    segments: list[SegmentFile] = []
    old: list[SnapshotFile] = []
    needed: list[SnapshotFile] = []
    for timeline in present:
        base = base_of(timeline, rule)
        segments += [file for file in timeline.files if base and file.last <= base.zxid]
        for snapshot in timeline.snapshots:
            (old if base and snapshot < base else needed).append(snapshot)
    for timeline in ended:
        segments += timeline.files
        old += timeline.snapshots
    periodic = _periodic([*old, *needed], rule)
    return [*sorted(segments, reverse=True), *(file for file in old if file not in periodic)]


def _periodic(snapshots: Sequence[SnapshotFile], rule: Rule) -> set[SnapshotFile]:
    """The newest snapshot, and the last one of each period. They are ordered by time, because the
    zxids of different timelines cannot be compared."""
    ordered = sorted(snapshots, key=lambda snapshot: (snapshot.time_ms, snapshot))
    candidates = [
        retention.KeptSnapshot(Path(snapshot.name), number, snapshot.time_ms / 1000, 0)
        for number, snapshot in enumerate(ordered)
    ]
    counts = retention.RetentionRule(1, rule.hourly, rule.daily, rule.weekly, 0, math.inf)
    return set(ordered) - {ordered[kept.zxid] for kept in retention.superfluous(candidates, counts)}
