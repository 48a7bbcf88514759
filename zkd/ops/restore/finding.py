"""Finds the actions at and below a path in a server's history, and the one that needs no choice.

Only the present timeline is read, back to its last gap: a gap may hide a later change, and the
changes of an earlier timeline may have been discarded. All functions raise OperatorError.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import chain, islice
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.jute.changes import MULTI
from zkd.base.jute.codec import long_at
from zkd.ops.archive import scanning
from zkd.ops.archive.changes import PAUSE_MS, ChangeFinder, HistoryEntry, keys_of
from zkd.ops.archive.history import time_text
from zkd.ops.archive.segment import Segment
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.restore.actions import REPEAT_MS, Action, WriteRange, actions_of
from zkd.ops.restore.runs import CREATE, DELETE, SET_ACL, SET_DATA, Position, Run, RunPage
from zkd.storage.treefile.named import NamedNode
from zkd.storage.txnlog.log import MAX_ZXID
from zkd.tree.stat import CZXID, num_children

CHANGES_SEARCHED: Final = 500_000
CHANGES_GLANCED_AT: Final = 10_000
"""A search begins no further run after this many changes. The lower limit applies if the user need
not choose."""
CHANGES_MAX: Final = 3_000_000
"""After this many changes, a search also stops looking for the beginning of a deletion."""
RUNS_HELD: Final = 5000
RUNS_OF_SESSION: Final = 50
SMALL_RUN: Final = 10
"""Beyond RUNS_HELD, a search forgets the runs of fewer than SMALL_RUN changes that have
RUNS_OF_SESSION later runs in their session."""
LATEST: Final = 5
LATEST_OF_SESSION: Final = 2
LARGEST: Final = 3
"""The numbers of actions that are offered."""
PATHS_PROBED: Final = 1000

Lookup = Callable[[Iterable[str]], list[NamedNode | None]]
"""Returns the present znodes at some paths, without their data."""


@dataclass(frozen=True, slots=True)
class FoundActions:
    """Actions, the newest first. `since_ms` is the time at which the search has ended; None if it
    has reached the first transaction of the server. `unlisted` counts the actions that were found
    and left out."""

    actions: list[Action]
    since_ms: int | None
    unlisted: int = 0

    def including(self, change: HistoryEntry) -> Action | None:
        return next((action for action in self.actions if action.includes(change)), None)


@dataclass(frozen=True, slots=True)
class Proposal:
    """What `zkd undo PATH` does if no action is named. It has an `action`, or a `doubt` that says
    why the user must choose. `related` are other actions that the user may have meant, the most
    likely one first."""

    action: Action | None = None
    doubt: OperatorError | None = None
    related: Sequence[Action] = field(default_factory=list)


def named(
    timeline: ServerTimeline,
    path: str,
    ranges: Iterable[WriteRange],
    check: Callable[[int], None] = lambda changes: None,
) -> Action:
    """Return the writes of these ranges at and below a path. `check` gets the number of changes so
    far, and may raise to end the search."""
    runs: list[Run] = []
    for writes in sorted(ranges, reverse=True):
        first = next(timeline.segments(writes.first - 1, writes.first), None)
        if first is None:
            what = f"the history of this server has no transaction {writes.first:#x}"
            mend = "check the action's name, or try another member"
            raise OperatorError(what, path, mend, code="moment_unavailable")
        (session,) = first.sessions()
        page, lowest = RunPage(Position(writes.last, {}), math.inf), writes.last
        for part in _parts(timeline, path, first.after, writes.last):
            check(page.count)
            changes = _changes(part, path)
            page.add([one for one in changes if one.header.session == session], part.first_ms)
            lowest = part.after
        if lowest > first.after:
            raise timeline.gap(first.after, lowest)
        runs += page.runs
    if not (action := Action(runs)).counts:
        what = "this action has changed no znode at or below this path"
        raise OperatorError(what, path, "check the path and the action", code="no_change_recorded")
    oldest, begins = runs[-1], timeline.spans()[-1]
    if oldest.is_deletion and begins.first and oldest.oldest.time_ms - begins.first_ms <= PAUSE_MS:
        found = _search(timeline, path, CHANGES_GLANCED_AT, oldest.newest.zxid, oldest.newest)
        oldest.is_complete = (found.including(oldest.newest) or action).is_complete
    return action


def choices(timeline: ServerTimeline, path: str, proposal: Proposal) -> FoundActions:
    """Return the actions to offer: those of the proposal, the latest ones, and the largest ones.
    No session fills the list, so that a busy application does not hide the mistake."""
    found = _search(timeline, path, CHANGES_GLANCED_AT if proposal.action else CHANGES_SEARCHED)
    shown: Counter[int] = Counter()
    latest = []
    for action in found.actions:
        shown[action.newest.session] += 1
        if shown[action.newest.session] <= LATEST_OF_SESSION and action.newest.session:
            latest.append(action)
    notable = sorted(filter(_is_notable, found.actions), key=lambda action: -action.size)
    own = [*filter(None, [proposal.action]), *proposal.related]
    by_name = {one.name: one for one in (*latest[:LATEST], *notable[:LARGEST], *own)}
    actions = sorted(by_name.values(), key=lambda action: (-action.newest.zxid, action.first))
    unlisted = sum(action.name not in by_name for action in found.actions)
    return FoundActions(actions, found.since_ms, unlisted)


def propose(timeline: ServerTimeline, path: str, present: Lookup) -> Proposal:
    """Propose the action that last changed the znode itself, unless the history suggests that the
    mistake is another one."""
    if not (spans := timeline.spans()):
        raise OperatorError("the history is empty", timeline.store.where, "restore from a backup")
    last, creation, deletion = _own_changes(timeline, path, present)
    if last is None:
        since = time_text(spans[-1].first_ms)
        what = f"the history has no change of this znode itself since {since}"
        if len(spans) > 1:
            what += ", and has a gap before that time"
        return Proposal(doubt=OperatorError(what, path, code="no_change_recorded"))
    if last.op == DELETE:
        return _of_deletion(timeline, last)
    if last.op not in (CREATE, SET_DATA, SET_ACL):
        what = "a change of the ensemble's members cannot be undone"
        raise OperatorError(what, path, "see `zkd ensemble`", code="nothing_to_undo")
    earlier = deletion and _before(timeline, deletion).including(deletion)
    if creation is not None and creation.zxid == last.zxid:
        what = f"this znode itself has not changed since its creation at {last.zxid:#x}"
        code = "nothing_to_undo"
        if deletion is not None and last.op == CREATE:
            what = f"this znode was deleted at {deletion.zxid:#x}, and created again at "
            what, code = f"{what}{last.zxid:#x}", "node_exists"
        return Proposal(None, OperatorError(what, path, code=code), [earlier] if earlier else [])
    proposal = _of_change(timeline, last, present)
    if not (earlier and creation and deletion):
        return proposal
    is_recent = last.time_ms - deletion.time_ms <= REPEAT_MS
    is_reaction = last.session == creation.session != deletion.session
    lacks_children = _lacks_znodes(earlier, present)
    fills_blank = (last.op, creation.size) == (SET_DATA, 0) and (last.version == 1 or is_reaction)
    # An application has created the znode again, and has begun to write to it.
    if (lacks_children and (is_recent or is_reaction)) or (
        is_recent and fills_blank and creation.session != deletion.session
    ):
        what = f"this znode was deleted at {deletion.zxid:#x}, and then created again and changed"
        others = [*filter(None, [proposal.action]), *proposal.related]
        return _doubtful(what, path, earlier, *others)
    if is_recent or lacks_children:
        return Proposal(proposal.action, proposal.doubt, [*proposal.related, earlier])
    return proposal


def whole(timeline: ServerTimeline, path: str, part: Action) -> Action:
    """Return the action at and below `path` that includes the last change of `part`."""
    return (
        _search(timeline, path, CHANGES_SEARCHED, past=part.newest).including(part.newest) or part
    )


def likeliest(proposal: Proposal, offered: FoundActions) -> Action | None:
    """The action that an example should name: a related one, or else the largest one by a client
    that did nothing else there."""
    commands = (one for one in offered.actions if one.is_isolated and _is_notable(one))
    return next(iter(proposal.related), None) or max(
        commands, key=lambda one: one.size, default=None
    )


def ephemeral_error(path: str, mend: str = "its client must write it again") -> OperatorError:
    """The refusal to undo a change that concerns only ephemeral znodes."""
    return OperatorError(
        "an ephemeral znode cannot be restored", path, mend, code="ephemeral_znode"
    )


def _of_deletion(timeline: ServerTimeline, last: HistoryEntry) -> Proposal:
    found = _before(timeline, last)
    if (action := found.including(last)) is None:
        raise ephemeral_error(last.path)
    if len(action.runs) > 1:
        what = "this deletion seems to continue an earlier one"
        return _doubtful(what, last.path, action, Action(action.runs[:1]))
    deleted = set(action.paths())
    earlier = [
        other
        for other in found.actions
        if (other.is_isolated or _is_notable(other)) and not deleted.issuperset(other.paths(DELETE))
    ][:LARGEST]
    if earlier and last.by_server:
        what = "the server has removed this znode after a client had deleted its children"
        return _doubtful(what, last.path, *earlier, action)
    return Proposal(action, None, earlier)


def _of_change(timeline: ServerTimeline, last: HistoryEntry, present: Lookup) -> Proposal:
    path = last.path
    found = glance = _search(timeline, path, CHANGES_GLANCED_AT, past=last, far=True)
    is_quiet = _is_reached(glance, last.time_ms - REPEAT_MS)
    if not is_quiet:
        found = _search(timeline, path, CHANGES_SEARCHED, past=last)
    if (run := found.including(last)) is None and _is_reached(found, last.time_ms):
        raise ephemeral_error(path)
    action = named(timeline, path, [WriteRange(last.zxid, last.zxid)])
    wider = [run] if run and not set(action.paths()).issuperset(run.paths()) else []
    if wider and (last.op == SET_ACL or last.cause == MULTI):
        return _doubtful("this change is part of a larger action", path, *wider, action)
    later = [one for one in found.actions if one is not run and one.newest.zxid > last.zxid]
    later.sort(key=lambda other: -other.size)
    if deletions := [other for other in later if DELETE in other.counts and not _is_routine(other)]:
        (node,) = present([path])
        is_emptied = node is not None and not num_children(node.stat)
        if is_emptied or any(other.is_isolated and other.size > 1 for other in deletions):
            what = "a client has deleted znodes below this one since its last change"
            return _doubtful(what, path, *deletions[:LARGEST], action)
    others = [
        other
        for other in later
        if _is_notable(other) or (other.is_isolated and DELETE in other.counts)
    ]
    earlier, is_application = _commands_before(timeline, last, glance if is_quiet else None)
    missing = [other for other in earlier if other.size > 1 and _lacks_znodes(other, present)]
    if missing and is_application:
        what = "an application has changed this znode after a client deleted znodes below it"
        return _doubtful(what, path, *missing[:LARGEST], action)
    return Proposal(action, None, [*wider, *[*others, *earlier][:LARGEST]])


def _commands_before(
    timeline: ServerTimeline, last: HistoryEntry, found: FoundActions | None
) -> tuple[list[Action], bool]:
    """Return the isolated deletions and overwrites shortly before a change, the largest first, and
    whether the session of that change had written there before, as an application does. `found` is
    a search that has covered that time, if there is one."""
    search = partial(_search, timeline, last.path, upto=last.zxid - 1, past=last, far=True)
    found = found or search(CHANGES_GLANCED_AT)
    own = (other for other in found.actions if other.newest.session == last.session)
    is_application = any(other.first < last.zxid for other in own)
    if is_application and not _is_reached(found, last.time_ms - REPEAT_MS):
        found = search(CHANGES_SEARCHED)
    commands = [
        other
        for other in found.actions
        if other.is_isolated
        and other.newest.zxid < last.zxid
        and other.newest.session != last.session
        and last.time_ms - other.newest.time_ms <= REPEAT_MS
        and (DELETE in other.counts or (is_application and CREATE not in other.counts))
    ]
    return sorted(commands, key=lambda other: -other.size), is_application


def _lacks_znodes(action: Action, present: Lookup) -> bool:
    """Whether one of the last znodes that an action has deleted is missing."""
    return DELETE in action.counts and None in present(islice(action.paths(DELETE), PATHS_PROBED))


def _doubtful(what: str, path: str, *related: Action) -> Proposal:
    return Proposal(None, OperatorError(what, path, code="action_required"), related)


def _is_notable(action: Action) -> bool:
    """Whether an action has removed or overwritten several znodes, and is no routine."""
    return action.size > 1 and action.counts.keys() != {CREATE} and not _is_routine(action)


def _is_routine(action: Action) -> bool:
    return all(run.is_routine for run in action.runs) or not action.newest.session


def _is_reached(found: FoundActions, time_ms: int) -> bool:
    return found.since_ms is None or found.since_ms < time_ms


def _own_changes(
    timeline: ServerTimeline, path: str, present: Lookup
) -> tuple[HistoryEntry | None, HistoryEntry | None, HistoryEntry | None]:
    """The last change of a znode itself, its last creation and its last deletion. The changes since
    the creation are skipped, because there may be millions."""

    def changes(upto: int) -> Iterator[HistoryEntry]:
        steps = scanning.backwards(timeline, path, timeline.spans()[-1].first, upto)
        return chain.from_iterable(found for found, _ in steps)

    last, creation = next(changes(MAX_ZXID), None), None
    if last is None or last.op == DELETE:
        return last, None, last
    (node,) = present([path])
    for change in changes(min(last.zxid, long_at(node.stat, CZXID)) if node else last.zxid):
        if change.op == DELETE:
            return last, creation, change
        creation = change if change.op == CREATE else creation
    return last, creation, None


def _before(timeline: ServerTimeline, deletion: HistoryEntry) -> FoundActions:
    """The action that ends with the deletion of a znode, and the actions shortly before it."""
    return _search(timeline, deletion.path, CHANGES_SEARCHED, deletion.zxid, deletion)


def _search(
    timeline: ServerTimeline,
    path: str,
    most: int,
    upto: int = MAX_ZXID,
    past: HistoryEntry | None = None,
    *,
    far: bool = False,
) -> FoundActions:
    """Search backward from the zxid `upto` through `most` changes. With `past`, the search ends
    earlier, where nothing can belong to the action of that change, or with `far` REPEAT_MS before
    the change."""

    def follows(run: Run) -> bool:
        if run.is_deletion and past is not None and run.session == past.session:
            return True
        return (run.is_deletion or run.ops == {SET_ACL}) and not run.is_routine

    page = RunPage(Position(upto, {}), math.inf, follows=follows)
    reach_ms = REPEAT_MS if far or (past is not None and past.op == DELETE) else PAUSE_MS
    began_ms = -math.inf if past is None else past.time_ms
    searched, since_ms, lowest = 0, None, 0
    for part in _parts(timeline, path, 0, upto):
        page.add(changes := _changes(part, path), part.first_ms)
        searched, lowest = searched + len(changes), part.after
        if page.following() is None:
            since_ms = part.first_ms
        if past is not None and past.op == DELETE and (own := page.open.get(past.session)):
            began_ms = own.oldest.time_ms if own.number == 0 else began_ms
        if len(page.runs) > RUNS_HELD:
            page.runs = [run for run in page.runs if _is_held(run, page)]
        followed = sum(run.count for run in page.open.values() if follows(run))
        is_spent = searched - followed > most or len(page.runs) > RUNS_HELD
        if lowest and searched > CHANGES_MAX:
            page.give_up(lowest)
        elif lowest and (is_spent or part.first_ms < began_ms - reach_ms):
            page.close(lowest)
        if page.is_done:
            break
    if lowest:
        page.end_at_gap()
    page.runs = [run for run in page.runs if run.released < run.count]
    actions = [action for action in actions_of(page) if action.counts]
    return FoundActions(actions, since_ms if lowest or page.following() else None)


def _is_held(run: Run, page: RunPage) -> bool:
    is_open = page.open.get(run.session) is run
    return is_open or run.number < RUNS_OF_SESSION or run.count >= SMALL_RUN


def _parts(timeline: ServerTimeline, path: str, after: int, upto: int) -> Iterable[Segment]:
    return scanning.parts(timeline, after, upto, keys_of(path, recursive=True))


def _changes(part: Segment, path: str) -> list[HistoryEntry]:
    return list(ChangeFinder(path, recursive=True).changes(part))[::-1]
