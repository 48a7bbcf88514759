"""All timelines of a server or a backup: the changes of znodes, and the moments to go back to."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Final

from zkd.archive.callers import Caller
from zkd.archive.changes import Change, ChangeFinder
from zkd.archive.packing import Damaged
from zkd.archive.segment import Segment, time_of
from zkd.archive.timeline import Span, Timeline
from zkd.ensemble_identity import EnsembleIdentity
from zkd.errors import OperatorError
from zkd.jute.codec import Malformed
from zkd.storage.log import MAX_ZXID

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
        """Whose data these are; the empty identity if that is not known."""
        return self.timeline.ensemble

    def time_ms(self) -> int | None:
        """The time of its transaction; None if only its tree is known. Raises OperatorError."""
        body = self.timeline.transaction(self.zxid)
        return None if body is None else time_of(body)


class History:
    """Timelines, the one that ended first at the beginning. All methods raise OperatorError."""

    def __init__(self, timelines: Sequence[Timeline], where: str) -> None:
        """`where` names them in messages."""
        self.timelines = timelines
        self.where = where

    def spans(self) -> list[Span]:
        """The ranges in which all transactions are known, by their beginnings."""
        found = [span for timeline in self.timelines for span in timeline.spans()]
        return sorted(found, key=lambda span: span.first_ms)

    def highest_zxid(self) -> int:
        """The highest zxid that a timeline is known to have reached, also if files are missing."""
        return max((timeline.end() for timeline in self.timelines), default=0)

    def given_up(self, point: Point) -> list[EnsembleIdentity]:
        """The identities that a restore to a point ends besides the point's own: those of all
        timelines that restores and recoveries connect with it. For `EnsembleIdentity.renewed`."""
        own = point.ensemble
        line = {own.known, *own.former} - {""}
        found = dict.fromkeys(timeline.ensemble for timeline in self.timelines)
        return [
            one
            for one in found
            if one != own and (not line or not line.isdisjoint((one.known, *one.former)))
        ]

    # -- changes -------------------------------------------------------------------------------

    def changes(
        self,
        path: str,
        *,
        recursive: bool = False,
        since: Moment | None = None,
        until: Moment | None = None,
    ) -> Iterator[Change]:
        """The changes of a znode, with `recursive` also of those below it, the oldest first. Both
        `since` and `until` are included."""
        since, until = since or Moment(), until or Moment()
        earliest = -math.inf if since.time_ms is None else since.time_ms
        latest = math.inf if until.time_ms is None else until.time_ms
        finder = ChangeFinder(path, recursive=recursive)
        upto = MAX_ZXID if until.zxid is None else until.zxid
        for segment in self._segments((since.zxid or 0) - 1, upto, earliest, latest):
            try:
                found = list(finder.changes(segment))
            except Malformed as error:
                what = f"a transaction above 0x{segment.after:x} cannot be read: {error}"
                raise Damaged(what, self.where) from error
            yield from (change for change in found if earliest <= change.time_ms <= latest)

    def _segments(self, after: int, upto: int, earliest: float, latest: float) -> Iterator[Segment]:
        """The transactions of all timelines that may lie between two zxids and two times. One that
        several timelines have comes once, with the callers that all of them know."""
        done: list[tuple[Timeline, Span]] = []
        spans = [(timeline, span) for timeline in self.timelines for span in timeline.spans()]
        spans.sort(key=lambda pair: pair[1].first_ms)
        for number, (timeline, span) in enumerate(spans):
            if span.last_ms < earliest or span.first_ms > latest:
                continue
            shared = [_shared_end(timeline, span, *other) for other in done]
            early = [one.last for one in timeline.files if one.last_ms < earliest]
            late = [one.after for one in timeline.files if one.first_ms > latest]
            begin = max(after, span.first, *shared, *(z for z in early if z <= span.last))
            end = min(upto, span.last, *(z for z in late if z >= span.first))
            others = [one for one, its in spans[number + 1 :] if its.first_ms <= span.last_ms]
            for segment in timeline.segments(begin, end):
                for other in others:
                    _add_callers(segment, other)
                yield segment
            done.append((timeline, span))

    def callers(self, zxids: Iterable[int]) -> Iterator[Caller]:
        """The callers that may have sent the transactions with these zxids."""
        wanted = sorted(set(zxids))
        for timeline in self.timelines:
            done = -1
            for zxid in wanted:
                if zxid > done and (segment := next(timeline.segments(zxid - 1, wanted[-1]), None)):
                    done = segment.last
                    yield from segment.callers

    # -- moments -------------------------------------------------------------------------------

    def find(self, moment: Moment, timeline: str | None = None) -> Point:
        """The point that a moment means. `timeline`: the name of the only one to look at."""
        chosen = [one for one in self.timelines if timeline in (None, one.name)]
        if timeline is not None and not chosen:
            known = ", ".join(one.name for one in self.timelines) or "none"
            raise OperatorError(f"there is no timeline {timeline}", self.where, f"known: {known}")
        if moment == Moment() and chosen and chosen[-1].is_present:
            chosen = chosen[-1:]  # the ends of earlier timelines are not the present
        points = [point for one in chosen if (point := _point(one, moment)) is not None]
        if not points:
            raise self._not_covered(moment, chosen)
        if moment.zxid is not None and len(chosen) > 1:
            self._require_one(moment, [Point(one, points[-1].zxid) for one in chosen])
        return points[-1]

    def _require_one(self, moment: Moment, points: Sequence[Point]) -> None:
        """Raises OperatorError if a zxid means different transactions in these timelines."""
        times = {one.timeline.name: time for one in points if (time := one.time_ms()) is not None}
        if len(set(times.values())) > 1:
            which = ", ".join(f"{name} at {time_text(time)}" for name, time in times.items())
            raise OperatorError(
                f"{moment} was used more than once, by restored or different servers: {which}",
                self.where,
                "give a time, or name one of them with --timeline",
            )

    def _not_covered(self, moment: Moment, timelines: Sequence[Timeline]) -> OperatorError:
        spans = sorted(
            (span for timeline in timelines for span in timeline.restorable()),
            key=lambda span: span.last_ms,
        )
        mend = "no moment can be restored from here: use a backup"
        if spans:
            more = "..., " if len(spans) > SPANS_SHOWN else ""
            mend = f"choose a moment of {more}" + ", or of ".join(
                map(span_text, spans[-SPANS_SHOWN:])
            )
        return OperatorError(f"the tree at {moment} is not known", self.where, mend)


def _point(timeline: Timeline, moment: Moment) -> Point | None:
    """The point of a timeline that a moment means; None if its tree cannot be made."""
    spans = timeline.restorable()
    zxid = moment.zxid
    if moment.time_ms is not None:
        zxid = timeline.zxid_at(moment.time_ms)
    elif zxid is None and spans:
        zxid = timeline.spans()[-1].last
        if timeline.quiet_until()[0] > zxid:
            return None  # its last files are missing
    elif zxid and not zxid & COUNTER:  # the beginning of an epoch is no transaction
        zxid = next((segment.after for segment in timeline.segments(zxid, zxid + 1)), zxid)
    if zxid is None or not any(span.first <= zxid <= span.last for span in spans):
        return None
    is_base = zxid == 0 or any(zxid == base for base, _ in timeline.bases())
    return Point(timeline, zxid) if is_base or timeline.transaction(zxid) is not None else None


def _shared_end(timeline: Timeline, span: Span, earlier: Timeline, its: Span) -> int:
    """The zxid up to which a span has the same transactions as a span that began earlier; 0 if it
    has none of them."""
    last = min(span.last, its.last)
    if last <= max(span.first, its.first):
        return 0
    body = timeline.transaction(last)
    return last if body is not None and body == earlier.transaction(last) else 0


def _add_callers(segment: Segment, other: Timeline) -> None:
    """Add to a segment the callers that another member has recorded for its transactions."""
    for same in other.segments(segment.after, segment.last):
        own = segment.part(same.last - 1, same.last)
        if own is not None and own[0] == same[-1]:
            segment.callers = [*segment.callers, *same.callers]


def time_text(time_ms: float) -> str:
    """A time in ms since 1970 as the commands print and read it."""
    moment = datetime.fromtimestamp(time_ms / 1000, UTC)
    return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")


def span_text(span: Span) -> str:
    """A span for messages."""
    times = f"{time_text(span.first_ms)} to {time_text(span.last_ms)}"
    return f"{times} (0x{span.first:x} to 0x{span.last:x})"
