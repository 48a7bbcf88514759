"""Checks whether a history or a backup covers its configured retention period."""

from __future__ import annotations

from collections.abc import Iterable

from zkd.ops.archive.timeline import Timeline


def first_restorable(timeline: Timeline) -> int | None:
    """The zxid from which every moment up to the end of a timeline can be restored; None if the end
    cannot be restored. Raises OperatorError."""
    spans = timeline.restorable()
    return spans[-1].first if spans and spans[-1].last == timeline.spans()[-1].last else None


def shortfall_ms(timelines: Iterable[Timeline], horizon_ms: float) -> float:
    """By how much the time up to which moments were lost lies behind the horizon; 0 if all moments
    since the horizon are kept. What was never recorded does not count: a young archive is not
    short. Raises OperatorError."""
    lost_until = horizon_ms
    for timeline in timelines:
        manifest = timeline.described
        if manifest is None or manifest.first is None or not timeline.pieces():
            continue
        first = first_restorable(timeline)
        if first is None:
            lost_until = max(lost_until, timeline.spans()[-1].last_ms)
        elif first > manifest.first:
            lost_until = max(lost_until, timeline.restorable()[-1].first_ms)
    return lost_until - horizon_ms
