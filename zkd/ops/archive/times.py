"""Maps a point in time to a state of the tree.

Times come from clocks, which can be set. A time has an answer only if all that the archive knows
agrees with it: no earlier transaction has a later time, no later transaction has an earlier time,
and no other server had another state then. A time far in the future is known to be wrong, and does
not count against later transactions. Times are ms since 1970.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from zkd.base.ensemble_identity import EPOCH_JUMP
from zkd.ops.archive.lineage import comparable, floor_of
from zkd.ops.archive.omitting import is_same_transaction
from zkd.ops.archive.segment import now_ms, time_of, zxid_of
from zkd.ops.archive.timeline import Timeline, ZxidSpan

SKEW_MS: Final = 1000
"""The largest difference between the clocks of two machines that does not count as a clock step."""
FUTURE_MS: Final = 24 * 3600 * 1000
"""A time that is this far ahead of the present comes from a clock that has been corrected since."""


@dataclass(frozen=True, slots=True)
class TimeMark:
    """A timeline was at `zxid` when a clock showed `time_ms`."""

    timeline: Timeline
    zxid: int
    time_ms: float


@dataclass(frozen=True, slots=True)
class TimedState:
    """A state of the tree, and the time for which it lasted according to its own timeline.

    The tree at `zxid` lasted from `since_ms` until `until_ms`, which is the time of the next
    transaction if that is known. `place` is `zxid`, or the floor of restored data that has no
    transaction of its own yet.
    """

    timeline: Timeline
    zxid: int
    place: int
    since_ms: float
    until_ms: float


def states_at(timeline: Timeline, time_ms: float) -> Iterator[TimedState]:
    """For each span that covers a time, the state before its first later transaction. A snapshot
    without transactions covers only the time at which it was taken. Raises OperatorError."""
    runs = timeline.runs()
    for span in timeline.spans():
        within = [run for run in runs if span.first < run.last <= span.last]
        covers = span.first_ms <= time_ms <= _end_ms(span, within)
        if covers and (state := _state_in(timeline, span, within, time_ms)):
            yield state


def _end_ms(span: ZxidSpan, runs: Sequence[ZxidSpan]) -> int:
    """Return the latest time of a span's end and of some of its runs."""
    return max([span.last_ms, *(run.last_ms for run in runs)])


def _state_in(
    timeline: Timeline, span: ZxidSpan, runs: Sequence[ZxidSpan], time_ms: float
) -> TimedState | None:
    zxid, since_ms, following = span.first, span.first_ms, None
    wrong_ms = _wrong_after(time_ms)
    for number in range(len(runs) - 1, 0, -1):
        if runs[number - 1].last_ms > wrong_ms and runs[number].first_ms <= time_ms:
            zxid, runs = runs[number].first, runs[number:]
            if time_ms > _end_ms(span, runs):
                return None  # only the wrong times reach so far
            break
    for run in runs:
        if max(run.first_ms, run.last_ms) > time_ms:
            break
        if run.last > zxid:
            zxid, since_ms = run.last, run.last_ms
    for body in (body for segment in timeline.unbroken(zxid, span.last) for body in segment):
        if time_of(body) > time_ms:
            following = body
            break
        zxid, since_ms = zxid_of(body), time_of(body)
    until_ms = time_ms if following is None else time_of(following)
    floor = floor_of(timeline)
    upto = max(zxid, floor) if following is None else zxid_of(following)
    if (upto >> 32) - (zxid >> 32) < EPOCH_JUMP:
        return TimedState(timeline, zxid, zxid, since_ms, until_ms)
    # A restore or a recovery has come between. Before it, the ensemble may have been ahead.
    restored_ms = min(
        (snapshot.time_ms for snapshot in timeline.snapshots if snapshot.zxid == zxid),
        default=math.inf,
    )
    if zxid == span.first:
        restored_ms = span.first_ms
    if zxid < floor <= upto and restored_ms <= time_ms:
        return TimedState(timeline, zxid, floor, restored_ms, until_ms)
    return TimedState(timeline, zxid, zxid, since_ms, since_ms) if since_ms == time_ms else None


def objection(state: TimedState, time_ms: float, timelines: Sequence[Timeline]) -> TimeMark | None:
    """Return evidence in the timelines that `time_ms` may denote another state than `state`, or
    None. Raises OperatorError."""
    earliest = min(time_ms, state.since_ms + SKEW_MS)
    latest = max(time_ms + 1, state.until_ms - SKEW_MS)
    wrong_ms = _wrong_after(time_ms)
    for timeline in timelines:
        if timeline is not state.timeline and _has_never_served(timeline):
            continue
        if comparable(state.timeline, timeline):
            for place, mark, is_exact in _marks(timeline, state):
                if place > state.place and mark.time_ms < latest:
                    return mark
                if place <= state.place and is_exact and earliest < mark.time_ms <= wrong_ms:
                    return mark
            continue
        marks = sorted((mark for _, mark, _ in _marks(timeline, state)), key=lambda m: m.time_ms)
        if marks and marks[0].time_ms < latest and marks[-1].time_ms > earliest - 1:
            other = next(states_at(timeline, time_ms), None)
            if other is None:
                return min(marks, key=lambda mark: abs(mark.time_ms - time_ms))
            if not _is_same(state, other):
                return TimeMark(timeline, other.zxid, time_ms)
    return None


def _wrong_after(time_ms: float) -> float:
    """Return the time beyond which times are wrong, unless `time_ms` itself is one of them."""
    limit_ms = now_ms() + FUTURE_MS
    return limit_ms if time_ms < limit_ms else math.inf


def _marks(timeline: Timeline, state: TimedState) -> Iterator[tuple[int, TimeMark, bool]]:
    """Yield each time that a timeline knows as (place among the zxids, mark, whether it is exact).

    An inexact mark says only that the zxid had been reached, because a member may have been behind
    or stopped. Only the segments around `state` are read. In the other segments the times do not go
    back, unless an earlier release has written them.
    """
    for run in timeline.runs():
        if run.first <= state.place < run.last or run.first < state.zxid <= run.last:
            for segment in timeline.segments(run.first, run.last):
                for body in segment:
                    yield zxid_of(body), TimeMark(timeline, zxid_of(body), time_of(body)), True
        else:
            yield run.first + 1, TimeMark(timeline, run.first + 1, run.first_ms), True
            yield run.last, TimeMark(timeline, run.last, run.last_ms), True
    floor = floor_of(timeline)
    # An empty tree may have the time of the first transaction, long before a recovery.
    beginnings = {run.first_ms for run in timeline.runs() if run.first == 0}
    for snapshot in timeline.snapshots:
        if snapshot.zxid or snapshot.time_ms not in beginnings:
            mark = TimeMark(timeline, snapshot.zxid, snapshot.time_ms)
            yield max(snapshot.zxid, floor), mark, False
    zxid, time_ms = timeline.quiet_until()
    if time_ms:
        was_replaced = max(zxid, floor) < floor_of(state.timeline) <= state.place
        yield max(zxid, floor), TimeMark(timeline, zxid, time_ms), was_replaced


def _has_never_served(timeline: Timeline) -> bool:
    """Whether a timeline consists of restored data that no client has seen."""
    return not timeline.ensemble.id and timeline.end() < floor_of(timeline)


def _is_same(one: TimedState, other: TimedState) -> bool:
    if one.zxid != other.zxid:
        return False
    return is_same_transaction(*(state.timeline.transaction(one.zxid) for state in (one, other)))
