"""Reads the action that a user has named, and finds what that name leaves out. All functions raise
OperatorError."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from zkd.base.errors import OperatorError
from zkd.ops.archive.changes import PAUSE_MS, HistoryEntry
from zkd.ops.archive.history import Moment
from zkd.ops.restore.actions import REPEAT_MS, Action, actions_of
from zkd.ops.restore.focus import Focus
from zkd.ops.restore.marks import UndoMark
from zkd.ops.restore.reading import HistoryReader
from zkd.ops.restore.runs import CREATE, SET_ACL, SET_DATA, Position, Run, RunPage
from zkd.ops.restore.selection import RANGES_MAX, WriteRange, author_of
from zkd.storage.txnlog.log import MAX_ZXID
from zkd.tree.paths import ROOT, is_below

REMEMBERED_MS: Final = 86_400_000
"""For this long, the same command means the action that it has meant before."""
NEAR_MS: Final = 3 * PAUSE_MS
"""A slow mistake falls into several actions, which are usually not further apart than this."""
_FOUNDED: Final = 1 << 32
"""A history that begins at this zxid has all transactions of its ensemble."""
CHANGES_AROUND: Final = 500_000
"""The limit of the search for the rest of an action."""

Check = Callable[[int], None]
"""Gets the number of changes so far, and may raise to end a search."""


def named(
    history: HistoryReader, path: str, ranges: Sequence[WriteRange], check: Check = lambda _: None
) -> Action:
    """Return the writes of these ranges at and below a path."""
    resolved = [own for writes in ranges for own in _resolved(history, path, writes)]
    name = ",".join(str(writes._replace(by="")) for writes in ranges)
    name = f"{ranges[0].by}@{name}" if ranges[0].by else name
    if (action := _selected(history, path, resolved, name, check)) is None:
        what = "this action has changed no znode at or below this path"
        raise OperatorError(what, path, "check the path and the action", code="no_change_recorded")
    return action


def by_author(
    history: HistoryReader, path: str, author: str, since: Moment, until: Moment
) -> Action | None:
    """Return the writes of an author in a period; None if there are none."""
    earliest = -math.inf if since.time_ms is None else since.time_ms
    latest = math.inf if until.time_ms is None else until.time_ms
    writes = WriteRange(since.zxid or 1, MAX_ZXID if until.zxid is None else until.zxid, author)
    if not (action := _selected(history, path, [writes], "", lambda _: None, (earliest, latest))):
        return None
    writes = WriteRange(action.oldest.zxid, action.newest.zxid, author)
    return replace(action, ranges=[writes], name=str(writes))


def includes_set_up(action: Action) -> bool:
    """Whether an earlier job has created a znode that a later job has overwritten or deleted. The
    creation was then probably right, and its undo would remove the znode."""
    created: dict[str, HistoryEntry] = {}
    for run in reversed(action.runs):
        for op, entry in run.entries.items():
            if op == CREATE:
                created |= dict.fromkeys(entry.zxids, run.newest)
                continue
            for creation in filter(None, map(created.get, entry.zxids)):
                is_later = run.oldest.time_ms - creation.time_ms > PAUSE_MS
                if is_later and creation.session != run.session:
                    return True
    return False


def last_undo(history: HistoryReader, path: str, asked: str | None = None) -> UndoMark | None:
    """The last recent undo of an action that was given this path, and these options if any."""
    since_ms = history.timeline.opened_ms - REMEMBERED_MS
    marks = history.marks(history.zxid_before(since_ms)).valid
    own = (one for one in marks if one.action and one.path == path and asked in (None, one.asked))
    return next((mark for mark in own if mark.time_ms >= since_ms), None)


def of_mark(history: HistoryReader, mark: UndoMark) -> Action | None:
    """Return the action that an undo has named; None if it has left the history."""
    if min(mark.ranges).first <= history.timeline.spans()[-1].first:
        return None
    return _selected(history, mark.path, mark.ranges, mark.action, lambda _: None)


def left_out(
    history: HistoryReader, part: Action, upto: int = 0, near: str | None = None
) -> list[Action]:
    """Return the actions of the same author, anywhere in the tree, that have writes beside `part`
    and overlap it in time. `upto` extends that time to a zxid. At and below the path `near`, it is
    enough that an action has destroyed other znodes shortly before or afterward. The actions that
    `part` repeats are returned together with it. The largest action comes first."""
    first, last = part.oldest, part.newest
    sessions = {run.newest.header.session for run in part.runs}
    authors = {author_of(run.newest) for run in part.runs}
    timeline, upto = history.timeline, max(last.zxid, min(upto, history.timeline.committed))
    ends = (segment.last_ms for segment in timeline.segments(upto - 1, upto))
    last_ms, reach_ms = next(ends, last.time_ms), NEAR_MS
    while True:
        page = RunPage(Position(MAX_ZXID, {}), math.inf)
        period = first.time_ms - reach_ms, last_ms + reach_ms
        beside = history.of_commands(sessions, authors, *period, without=part.zxids)
        if not any(changes for changes, _ in beside):
            return []
        for changes, segment in history.of_commands(sessions, authors, *period):
            page.add(changes, segment.first_ms)
            if page.count > CHANGES_AROUND:
                page.give_up(segment.after)
                break
        actions = actions_of(page, history.marks(history.zxid_before(period[0])))
        found = [
            one for one in actions if one.oldest.zxid <= upto and one.newest.zxid >= first.zxid
        ]
        is_cut = any(
            min(one.oldest.time_ms - period[0], period[1] - one.newest.time_ms) <= PAUSE_MS
            for one in found
            if not one.is_routine
        )
        if not is_cut or reach_ms >= REPEAT_MS:
            break
        reach_ms *= 4
    own, paths = _changes(part.runs), set(part.paths())
    others = {one.name: one for one in found if not own.issuperset(_changes(_pending(one)))}
    for one in actions:
        if near and one.is_notable and is_below(one.path, near) and paths.isdisjoint(one.paths()):
            others[one.name] = one
    if (loop := _with_repeated(part, actions)) is not None:
        others[loop.name] = loop
    return sorted(others.values(), key=lambda one: -one.size)


def _with_repeated(part: Action, actions: Sequence[Action]) -> Action | None:
    """Return `part` together with the commands just before it that have set the same znodes. They
    may be one loop, whose earlier values the undo of `part` alone would bring back. The writes of
    a single znode are no loop, and a name with an author has a period that the user has chosen."""
    loop = part
    for one in () if "@" in part.name else actions:
        first, ranges = loop.oldest, [*one.ranges, *loop.ranges]
        is_near = one.newest.zxid < first.zxid and first.time_ms - one.newest.time_ms <= PAUSE_MS
        if not (is_near and one.is_notable and one.runs[0].is_first and len(ranges) <= RANGES_MAX):
            continue
        if any(set(one.paths(op)) & set(loop.paths(op)) for op in (SET_DATA, SET_ACL)):
            loop = Action([*loop.runs, *one.runs], ranges, f"{one.name},{loop.name}", one.marks)
    return loop if loop is not part and len(set(loop.paths())) > 1 else None


def _pending(action: Action) -> list[Run]:
    """The runs that are not undone."""
    return [run for run in action.runs if not any(mark.covers(run) for mark in action.undos)]


def _changes(runs: Sequence[Run]) -> set[tuple[str, int]]:
    entries = (entry for run in runs for entry in run.entries.values())
    return {change for entry in entries for change in entry.zxids.items()}


def _resolved(history: HistoryReader, path: str, writes: WriteRange) -> Iterator[WriteRange]:
    """Yield ranges that say whose writes they have."""
    if writes.by:
        yield writes
        return
    first = next(history.timeline.segments(writes.first - 1, writes.first), None)
    if first is None:
        what = f"the history of this server has no transaction {writes.first:#x}"
        mend = "check the action's name, or try another member"
        raise OperatorError(what, path, mend, code="moment_unavailable")
    steps = history.backwards(ROOT, writes.first - 1, writes.first) if writes.only_new else ()
    change = next((change for changes, _ in steps for change in changes), None)
    loop = change and writes._replace(by=author_of(change))
    if loop:
        yield loop
    if not (change and loop and loop.includes(change)):
        (session,) = first.sessions()
        yield WriteRange(writes.first, writes.last, hex(session % (1 << 64)))


def _selected(
    history: HistoryReader,
    path: str,
    ranges: Sequence[WriteRange],
    name: str,
    check: Check,
    period: tuple[float, float] = (-math.inf, math.inf),
) -> Action | None:
    """The writes of an undo are selected only by their session, because their author may be the
    author of the mistake."""
    after, upto = min(own.first for own in ranges) - 1, max(own.last for own in ranges)
    page, given = RunPage(Position(upto, {}), math.inf), {own.by for own in ranges}
    is_whole, unknown, marks = True, None, history.marks(MAX_ZXID)
    needs_authors = not all(by.startswith("0x") for by in given)
    for changes, part in history.backwards(path, after, upto, period[0], Focus(page, given)):
        check(page.count)
        for one in changes if needs_authors else ():
            if one.author_unknown and one.time_ms <= period[1]:
                unknown = f"writes of unknown authors stay. {one.author_unknown}"
        changes = [one for one in changes if any(own.includes(one) for own in ranges)]
        history.marks(part.after if changes else MAX_ZXID)
        changes = [
            one
            for one in changes
            if one.time_ms <= period[1]
            and (one.session not in marks.of_session or hex(one.session) in given)
        ]
        page.add(changes, part.first_ms)
        is_whole = part.after <= after or part.after == _FOUNDED or part.first_ms < period[0]
    if not page.count:
        return None
    oldest, span = page.runs[-1], history.timeline.spans()[-1]
    if oldest.is_deletion and span.first and oldest.oldest.time_ms - span.first_ms <= PAUSE_MS:
        earlier = history.of_znode(oldest.newest.path, oldest.newest.zxid)
        is_whole &= any(change.op == CREATE for change in earlier)
    oldest.is_complete = is_whole
    last = page.runs[0].newest.zxid
    ranges = [own._replace(last=min(own.last, last)) for own in ranges if own.first <= last]
    action = Action(page.runs, ranges, name, marks, unknown=unknown)
    return action if action.counts else None
