"""Backup retention: selects the files to remove by their names."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from zkd.ops.archive.names import SegmentFile, SnapshotFile
from zkd.ops.archive.timeline import Timeline
from zkd.storage.aging import plausible_times
from zkd.storage.snapshots import retention


@dataclass(frozen=True, slots=True)
class Rule:
    """What a backup keeps: every moment since `horizon_ms` (ms since 1970), and the last snapshot
    of each of the last `hourly` hours, `daily` days and `weekly` weeks. `now_ms` is the present.
    Another member's timeline stays if it has grown since `silent_ms`."""

    horizon_ms: float
    hourly: int
    daily: int
    weekly: int
    now_ms: int
    silent_ms: float


def base_of(timeline: Timeline, rule: Rule) -> SnapshotFile | None:
    """The snapshot that restores the rule's horizon: the last one that is not younger."""
    count = bisect_right(_times(timeline, rule), rule.horizon_ms)
    return timeline.snapshots[count - 1] if count else None


def _times(timeline: Timeline, rule: Rule) -> list[int]:
    return plausible_times([snapshot.time_ms for snapshot in timeline.snapshots], rule.now_ms)


def expired(
    present: Sequence[Timeline], ended: Sequence[Timeline], rule: Rule
) -> list[SegmentFile | SnapshotFile]:
    """The files that no kept moment needs. The `ended` timelines have no moment after the horizon.

    Segments come first, the newest first. So a removal that is interrupted leaves no transactions
    without their snapshot."""
    segments: list[SegmentFile] = []
    old: list[SnapshotFile] = []
    for timeline in present:
        base = base_of(timeline, rule)
        segments += [file for file in timeline.files if base and file.last <= base.zxid]
        old += [snapshot for snapshot in timeline.snapshots if base and snapshot < base]
    for timeline in ended:
        segments += timeline.files
        old += timeline.snapshots
    periodic = _periodic([*present, *ended], rule)
    return [*sorted(segments, reverse=True), *(file for file in old if file not in periodic)]


def _periodic(timelines: Sequence[Timeline], rule: Rule) -> set[SnapshotFile]:
    """The newest snapshot, and the last one of each period. They are ordered by time, because the
    zxids of different timelines cannot be compared."""
    ordered = sorted(
        timed
        for timeline in timelines
        for timed in zip(_times(timeline, rule), timeline.snapshots, strict=True)
    )
    candidates = [
        retention.KeptSnapshot(Path(snapshot.name), number, time_ms / 1000, 0)
        for number, (time_ms, snapshot) in enumerate(ordered)
    ]
    counts = retention.RetentionRule(1, rule.hourly, rule.daily, rule.weekly, 0, math.inf)
    gone = {kept.zxid for kept in retention.superfluous(candidates, counts, rule.now_ms / 1000)}
    return {snapshot for number, (_, snapshot) in enumerate(ordered) if number not in gone}
