"""All timelines of a server or a backup: the changes of znodes, and the restorable points."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import Final

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.errors import OperatorError
from zkd.base.jute.codec import Malformed
from zkd.ops.archive import lineage, times
from zkd.ops.archive.callers import Callers, certain_callers
from zkd.ops.archive.changes import ChangeFinder, HistoryEntry
from zkd.ops.archive.omitting import is_same_transaction
from zkd.ops.archive.packing import Damaged
from zkd.ops.archive.segment import Segment, time_of
from zkd.ops.archive.store import Store
from zkd.ops.archive.timeline import Timeline, ZxidSpan, timelines
from zkd.storage.snapshots.renewal import Renewal, lineage_of, related
from zkd.storage.txnlog.log import MAX_ZXID

SPANS_SHOWN: Final = 4
COUNTER: Final = 0xFFFF_FFFF
"""The bits of a zxid that count within its epoch."""


@dataclass(frozen=True, slots=True)
class Moment:
    """A place in a history: a zxid, or a time in ms since 1970. With neither it is the end."""

    zxid: int | None = None
    time_ms: float | None = None

    def __str__(self) -> str:
        if self.zxid is not None:
            return f"0x{self.zxid:x}"
        return "the last transaction" if self.time_ms is None else time_text(self.time_ms)


@dataclass(frozen=True, slots=True)
class Point:
    """A zxid of a timeline."""

    timeline: Timeline
    zxid: int

    @property
    def ensemble(self) -> EnsembleIdentity:
        """The identity of the timeline's data; empty if it is unknown."""
        return self.timeline.ensemble

    def time_ms(self) -> int | None:
        """The time of the point's transaction; None if only a snapshot covers it. Raises
        OperatorError."""
        body = self.timeline.transaction(self.zxid)
        return None if body is None else time_of(body)


@dataclass(frozen=True, slots=True)
class Stretch:
    """The transactions of a timeline above `after` up to `upto`. `others` are the timelines that
    may have the same transactions, with more callers."""

    timeline: Timeline
    after: int
    upto: int
    others: Sequence[Timeline]

    def add_callers(self, segment: Segment) -> None:
        """Add to one of its segments the callers that other members have recorded."""
        for other in self.others:
            for same in other.segments(segment.after, segment.last):
                own = segment.part(same.last - 1, same.last)
                if own is not None and is_same_transaction(own[0], same[-1]):
                    known = Callers(segment.callers)
                    known.widen(certain_callers(same.callers, same.last))
                    segment.callers = list(known)


class ArchiveHistory:
    """All timelines of an archive, with a server's current one last. All methods raise
    OperatorError."""

    def __init__(self, timelines: Sequence[Timeline], where: str) -> None:
        """`where` names the archive in messages."""
        self.timelines = timelines
        self.where = where

    def spans(self) -> list[ZxidSpan]:
        """The ranges in which all transactions are known, by their beginnings."""
        spans = [span for timeline in self.timelines for span in timeline.spans()]
        return sorted(spans, key=lambda span: span.first_ms)

    def highest_zxid(self) -> int:
        """The highest zxid that a timeline is known to have reached, also if files are missing."""
        return max((timeline.end() for timeline in self.timelines), default=0)

    def identity_at(self, point: Point) -> EnsembleIdentity:
        """Return the identity that a restore to `point` renews. It is the point's own, except that
        a fork which goes back to before the fork does not become the original's successor."""
        present = self.timelines[-1]
        if present.is_present and lineage_of(point.ensemble) & set(present.ensemble.copy_of):
            return present.ensemble
        return point.ensemble

    def given_up(self, point: Point) -> list[EnsembleIdentity]:
        """Return the archive's identities that a restore to `point` ends, besides `identity_at`.
        These are the identities that may be related to it by restores and recoveries. They are
        passed to `EnsembleIdentity.renewed`."""
        own = self.identity_at(point)
        ensembles = dict.fromkeys(timeline.ensemble for timeline in self.timelines)
        return [
            ensemble
            for ensemble in ensembles
            if ensemble != own and related(own, ensemble) is not False
        ]

    def passed_over(self, point: Point) -> list[Timeline]:
        """Return the other timelines that end after `point`, or cannot be ordered with it."""
        own = point.timeline
        return [
            timeline
            for timeline in self.timelines
            if timeline is not own
            and timeline.end()
            and not lineage.follows(own, timeline)
            and (
                lineage.height(timeline) > lineage.height(own)
                or not lineage.comparable(own, timeline)
            )
        ]

    # -- changes -------------------------------------------------------------------------------

    def changes(
        self,
        path: str,
        *,
        recursive: bool = False,
        since: Moment | None = None,
        until: Moment | None = None,
    ) -> Iterator[HistoryEntry]:
        """The changes of a znode, with `recursive` also of those below it, the oldest first. Both
        `since` and `until` are included."""
        since, until = since or Moment(), until or Moment()
        finder = ChangeFinder(path, recursive=recursive)
        changes = self.changes_in(self.stretches(since, until), finder)
        return (change for change in changes if is_between(change, since, until))

    def changes_in(
        self, stretches: Iterable[Stretch], finder: ChangeFinder
    ) -> Iterator[HistoryEntry]:
        """Yield the changes that a finder finds in consecutive stretches."""
        for stretch in stretches:
            for segment in stretch.timeline.segments(stretch.after, stretch.upto, finder.keys):
                if not segment.is_skipped:
                    stretch.add_callers(segment)
                    with self.explained(segment):
                        yield from finder.changes(segment)

    @contextmanager
    def explained(self, segment: Segment) -> Iterator[None]:
        """Report a malformed transaction of a segment as damage."""
        try:
            yield
        except Malformed as error:
            what = f"a transaction after 0x{segment.after:x} cannot be read: {error}"
            raise Damaged(what, self.where) from error

    def stretches(self, since: Moment, until: Moment) -> Iterator[Stretch]:
        """Yield the stretches of all timelines that may lie between two moments, the oldest first.
        A transaction that is in several timelines is in one stretch."""
        after = (since.zxid or 0) - 1
        upto = MAX_ZXID if until.zxid is None else until.zxid
        earliest = -math.inf if since.time_ms is None else since.time_ms
        latest = math.inf if until.time_ms is None else until.time_ms
        done: list[tuple[Timeline, ZxidSpan]] = []
        spans = [(timeline, span) for timeline in self.timelines for span in timeline.spans()]
        if all(related(timeline.ensemble, spans[0][0].ensemble) for timeline, _ in spans):
            spans.sort(key=lambda pair: (pair[0].ensemble.floor, pair[1].first))
        else:
            spans.sort(key=lambda pair: pair[1].first_ms)
        for number, (timeline, span) in enumerate(spans):
            begin, end = max(after, span.first), min(upto, span.last)
            if (earliest, latest) != (-math.inf, math.inf):
                runs = [
                    run
                    for run in timeline.runs()
                    if span.first < run.last <= span.last
                    and max(run.first_ms, run.last_ms) >= earliest
                    and min(run.first_ms, run.last_ms) <= latest
                ]
                if not runs:
                    continue
                begin, end = max(begin, runs[0].first), min(end, max(run.last for run in runs))
            begin = max([begin, *(_shared_end(timeline, span, *other) for other in done)])
            others = [
                timeline for timeline, its in spans[number + 1 :] if its.first_ms <= span.last_ms
            ]
            yield Stretch(timeline, begin, end, others)
            done.append((timeline, span))

    # -- moments -------------------------------------------------------------------------------

    def find(self, moment: Moment, timeline: str | None = None) -> Point:
        """Return the point that `moment` denotes. `timeline` restricts the search to the timeline
        of that name."""
        chosen = [other for other in self.timelines if timeline in (None, other.name)]
        if timeline is not None and not chosen:
            known = ", ".join(timeline.name for timeline in self.timelines) or "none"
            raise OperatorError(f"there is no timeline {timeline}", self.where, f"known: {known}")
        if moment.zxid is not None:
            return self._at_zxid(moment.zxid, chosen)
        if moment.time_ms is not None:
            return self._at_time(moment.time_ms, chosen)
        return self._last(chosen)

    def _last(self, timelines: Sequence[Timeline]) -> Point:
        """Return the end of the latest timeline. If that end cannot be restored, raise
        OperatorError instead of returning an older state."""
        last, doubtful = lineage.last_of(timelines)
        if doubtful:
            which = "; ".join(map(timeline_text, dict.fromkeys([*last[-1:], *doubtful])))
            raise OperatorError(
                f"cannot determine which of these timelines has the latest state: {which}",
                self.where,
                "select one of them with --timeline",
                code="moment_ambiguous",
            )
        for timeline in reversed(last):
            if (timeline.is_present or timeline.described) and (
                point := _point(timeline, timeline.end())
            ):
                return point
        why = ""
        if last:
            is_described = last[-1].is_present or last[-1].described
            lost = "files of" if is_described else f"{last[-1].name}.json, which records the end of"
            why = f"{lost} timeline {last[-1].name} cannot be read"
        raise self._not_covered(Moment(), timelines, why)

    def _at_time(self, time_ms: float, timelines: Sequence[Timeline]) -> Point:
        moment = Moment(time_ms=time_ms)
        refusal = self._not_covered(moment, timelines)
        for timeline in reversed(timelines):
            for state in times.states_at(timeline, time_ms):
                if (point := _point(timeline, state.zxid)) is None:
                    continue
                if (mark := times.objection(state, time_ms, timelines)) is None:
                    return point
                refusal = self._ambiguous(moment, point, mark)
        raise refusal

    def _ambiguous(self, moment: Moment, point: Point, mark: times.TimeMark) -> OperatorError:
        is_own = mark.timeline is point.timeline
        why = (
            "a clock was set backward" if is_own else "the timelines disagree, or files are missing"
        )
        return OperatorError(
            f"the tree at {moment} is ambiguous because {why}: it may be at 0x{point.zxid:x} in "
            f"timeline {point.timeline.name}, but timeline {mark.timeline.name} was at "
            f"0x{mark.zxid:x} at {time_text(mark.time_ms)}",
            self.where,
            "specify a zxid from `zkd history`"
            + ("" if is_own else ", or select a timeline with --timeline"),
            code="moment_ambiguous",
        )

    def _at_zxid(self, zxid: int, timelines: Sequence[Timeline]) -> Point:
        points = [
            point for timeline in timelines if (point := _point(timeline, _before(timeline, zxid)))
        ]
        if not points:
            raise self._not_covered(Moment(zxid), timelines)
        # A timeline that has the transaction comes before one that only begins with its snapshot.
        chosen = max(reversed(points), key=lambda point: point.time_ms() is not None)
        others = [timeline for timeline in timelines if _may_differ(chosen, timeline, zxid)]
        if others:
            used = {
                timeline.name: Point(timeline, zxid).time_ms()
                for timeline in (chosen.timeline, *others)
            }
            which = ", ".join(
                name if time is None else f"{name} at {time_text(time)}"
                for name, time in used.items()
            )
            raise OperatorError(
                f"0x{zxid:x} was used more than once, by restored or different servers: {which}",
                self.where,
                "specify a time, or select one of them with --timeline",
                code="moment_ambiguous",
            )
        return chosen

    def _not_covered(
        self, moment: Moment, timelines: Sequence[Timeline], why: str = ""
    ) -> OperatorError:
        spans = sorted(
            (span for timeline in timelines for span in timeline.restorable()),
            key=lambda span: span.last_ms,
        )
        mend = "no point in time can be restored from here: use a backup"
        if spans:
            more = "..., " if len(spans) > SPANS_SHOWN else ""
            mend = f"choose a point in time from {more}" + ", or from ".join(
                map(span_text, spans[-SPANS_SHOWN:])
            )
            mend += "; another member's history or a backup may cover other times"
        what = f"the tree at {moment} is not available" + (why and f": {why}")
        return OperatorError(what, self.where, mend, code="moment_unavailable")


def _before(timeline: Timeline, zxid: int) -> int:
    """Return `zxid`, or the preceding zxid if it is the beginning of an epoch, which is not a
    transaction."""
    if zxid and not zxid & COUNTER:
        return next((segment.after for segment in timeline.segments(zxid, zxid + 1)), zxid)
    return zxid


def _point(timeline: Timeline, zxid: int) -> Point | None:
    """Return the point at `zxid`, or None if the timeline cannot restore its tree."""
    if not any(span.first <= zxid <= span.last for span in timeline.restorable()):
        return None
    is_base = zxid == 0 or any(zxid == base for base, _ in timeline.bases())
    return Point(timeline, zxid) if is_base or timeline.transaction(zxid) is not None else None


def _may_differ(point: Point, other: Timeline, zxid: int) -> bool:
    """Whether `zxid`, which has led to `point`, may denote a different tree in the timeline
    `other`."""
    own = point.timeline
    if other is own or zxid == 0:
        return False
    if zxid != point.zxid:  # the state before the first transaction of an epoch
        return _before(other, zxid) not in (zxid, point.zxid) or _may_differ(
            Point(own, zxid + 1), other, zxid + 1
        )
    time_ms, its_ms = point.time_ms(), Point(other, zxid).time_ms()
    if time_ms is not None and its_ms is not None:
        return time_ms != its_ms
    first = min((piece.first for piece in other.pieces()), default=0)
    if not first <= zxid <= other.end() or lineage.comparable(own, other):
        return False
    if lineage.are_rivals(own, other) or related(own.ensemble, other.ensemble) is False:
        return its_ms is not None or _point(other, zxid) is not None or _is_lost(other, zxid)
    own_first = min(piece.first for piece in own.pieces())
    return zxid not in (first, own_first) and (its_ms is not None or _is_lost(other, zxid))


def _is_lost(timeline: Timeline, zxid: int) -> bool:
    """Whether `zxid` lies outside the timeline's spans, so that its transaction is unknown."""
    return not any(span.first < zxid <= span.last for span in timeline.spans())


def _shared_end(timeline: Timeline, span: ZxidSpan, earlier: Timeline, its: ZxidSpan) -> int:
    """The zxid up to which a span has the same transactions as a span that began earlier; 0 if it
    has none of them."""
    last = min(span.last, its.last)
    if last <= max(span.first, its.first):
        return 0
    return last if is_same_transaction(timeline.transaction(last), earlier.transaction(last)) else 0


def is_between(change: HistoryEntry, since: Moment, until: Moment) -> bool:
    """Whether a change lies within the times of two moments, as far as they are times."""
    is_early = since.time_ms is not None and change.time_ms < since.time_ms
    return not is_early and (until.time_ms is None or change.time_ms <= until.time_ms)


def time_text(time_ms: float) -> str:
    """A time in ms since 1970 as the commands print and read it."""
    moment = datetime.fromtimestamp(time_ms / 1000, UTC)
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def timeline_text(timeline: Timeline) -> str:
    """A timeline with its ensemble and its end, for messages."""
    end = f"up to 0x{timeline.end():x}"
    if spans := timeline.spans():
        end += f", {time_text(spans[-1].last_ms)}"
    manifest = timeline.described
    if manifest is None and not timeline.is_present:
        return f"{timeline.name} (no manifest, {end})"
    server = "" if manifest is None else f"{manifest.origin}, "
    return f"{timeline.name} (ensemble ID {timeline.ensemble}, {server}{end})"


def span_text(span: ZxidSpan) -> str:
    """A span for messages."""
    times = f"{time_text(span.first_ms)} to {time_text(span.last_ms)}"
    return f"{times} (0x{span.first:x} to 0x{span.last:x})"


def with_archive(renewal: Renewal, store: Store) -> Renewal:
    """Return `renewal` with the highest zxid and the ensemble identities of an archive added.
    Raises OperatorError."""
    history = ArchiveHistory(timelines(store), store.where)
    return replace(
        renewal,
        highest_zxid=max(renewal.highest_zxid, history.highest_zxid()),
        archived=(*renewal.archived, *(timeline.ensemble for timeline in history.timelines)),
    )
