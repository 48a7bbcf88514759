"""Finds the actions at and below a path, and the one that needs no choice. All functions raise
OperatorError."""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, islice
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.jute.changes import MULTI
from zkd.ops.archive.changes import HistoryEntry
from zkd.ops.archive.history import time_text
from zkd.ops.restore import naming, runs
from zkd.ops.restore.actions import BUSY_RUNS, REPEAT_MS, SMALL, Action, actions_of
from zkd.ops.restore.reading import HistoryReader
from zkd.ops.restore.runs import CREATE, DELETE, SET_ACL, SET_DATA, Position, Run, RunPage
from zkd.ops.restore.selection import WriteRange, author_of
from zkd.storage.txnlog.log import MAX_ZXID

CHANGES_MIN: Final = 10_000
CHANGES_SEARCHED: Final = 500_000
CHANGES_MAX: Final = 3_000_000
"""A search may stop after the first number of changes, begins no run after the second, which takes
seconds, and does not even look for the beginning of an action after the third."""
RUNS_HELD: Final = 5000
RUNS_MAX: Final = 100_000
"""The same limits for the runs that a search keeps in memory."""
LISTED: Final = 8
ABOVE_PLAN: Final = 5
"""The lengths of the list, alone and above a plan, so that either fits on a screen."""


@dataclass(frozen=True, slots=True)
class FoundActions:
    """Some actions. `since_ms` is the time at which the search has ended; None if it has reached
    the first transaction of the server. `unlisted` were left out, and are no routine."""

    actions: list[Action]
    since_ms: int | None
    unlisted: Sequence[Action] = ()


@dataclass(frozen=True, slots=True)
class Proposal:
    """What `zkd undo PATH` does if no action is named. It has an `action`, or a `doubt` that says
    why the user must choose. `related` are other actions that the user may have meant, the most
    likely one first. `found` is the search that has made the action evident."""

    action: Action | None = None
    doubt: OperatorError | None = None
    related: Sequence[Action] = ()
    found: FoundActions | None = None


def propose(history: HistoryReader, path: str) -> Proposal:
    """Propose what the same command has meant before, or else to undo the last change of the znode
    itself, if nothing else that happened there lately can be meant.

    The user must choose in these cases:

    - The znode itself has not changed since its creation, or its last change made no difference.
    - The deletion continues an earlier attempt, or the change is part of a larger `setAcl -R` or
      import.
    - A client has lately deleted znodes there that are still missing, or the znode itself was
      deleted and created again empty.
    - An application has been writing the znode for long, or another client has written it since it
      was last undone.
    """
    if not (spans := history.timeline.spans()):
        where = history.timeline.store.where
        raise OperatorError("the history is empty", where, "restore from a backup")
    every = history.of_znode(path)
    changes = (one for one in every if one.session not in history.marks(one.zxid).of_session)
    last = next(changes, None)
    if (again := _again(history, path, last)) is not None:
        return again
    if last is None:
        since = time_text(spans[-1].first_ms) + ", and has a gap before" * (len(spans) > 1)
        what = f"the history has no change of this znode itself since {since}"
        return doubt(path, what, code="no_change_recorded")
    if last.op == CREATE and next(changes, None):
        what = f"this znode was deleted, and created again at {last.zxid:#x}"
        return doubt(path, what, code="node_exists")
    if last.op == CREATE:
        what = f"this znode itself has not changed since its creation at {last.zxid:#x}"
        return doubt(path, what, code="nothing_to_undo")
    if last.op not in (DELETE, SET_DATA, SET_ACL):
        what = "a change of the ensemble's members cannot be undone"
        raise OperatorError(what, path, "see `zkd ensemble`", code="nothing_to_undo")
    return _of_change(history, last, changes)


def doubt(path: str, what: str, *related: Action, code: str = "action_required") -> Proposal:
    return Proposal(None, OperatorError(what, path, code=code), related)


def ephemeral_error(path: str, mend: str = "its client must write it again") -> OperatorError:
    """The refusal to undo a change that concerns only ephemeral znodes."""
    what = "an ephemeral znode cannot be restored"
    return OperatorError(what, path, mend, code="ephemeral_znode")


def _again(history: HistoryReader, path: str, last: HistoryEntry | None) -> Proposal | None:
    """The proposal if the command follows an undo. A later change is evident only if the author of
    the undone action has made it, or a restore."""
    if (mark := naming.last_undo(history, path)) is None:
        return None
    is_same, since = mark.asked == "", last if last and last.zxid > mark.zxid else None
    if not (is_same or since) or not (action := naming.of_mark(history, mark)):
        return None
    if not (action.undone and since):
        return Proposal(action) if is_same else None
    is_new = since.caller is not None and since.caller.first > mark.zxid
    is_author = is_new and author_of(since) == author_of(action.newest)
    is_author |= since.session == action.newest.session or action.marks.is_restored(since)
    what = f"an action here was already undone {mark}, and another client has written since"
    return None if is_author or since.op == CREATE else doubt(path, what)


def _of_change(
    history: HistoryReader, last: HistoryEntry, rest: Iterator[HistoryEntry]
) -> Proposal:
    """`rest` are the earlier changes of the znode."""
    path, found = last.path, _search(history, last.path, last)
    whole = next((one for one in found.actions if last.zxid in one.zxids), None)
    if whole is None and (found.since_ms or 0) < last.time_ms:
        raise ephemeral_error(path)
    if whole is None or (whole.is_routine and not whole.is_complete):
        return doubt(path, "applications keep writing here")
    attempts = [run for run in whole.runs if run.is_deletion and run.count > 1]
    action, first = whole, whole.runs[0].oldest.zxid if last.op == DELETE else last.zxid
    if last.op != DELETE or (attempts and whole.runs[1:] and not whole.undone):
        action = naming.named(history, path, [WriteRange(first, last.zxid)])
    own = set(action.paths())
    if action.undone is not None:
        return Proposal(action, found=found)
    if last.op == DELETE and any(run.oldest.zxid < first for run in attempts):
        return doubt(path, "this deletion seems to continue an earlier one", whole, action)
    is_batch = last.op == SET_ACL or (last.op == SET_DATA and last.cause == MULTI)
    if is_batch and not own.issuperset(whole.paths()):
        return doubt(path, "this change is part of a larger action", whole, action)
    since_ms = -math.inf if whole.is_routine else last.time_ms - REPEAT_MS
    others = [one for one in _largest(found) if one is not whole]
    others = [one for one in others if one.newest.time_ms >= since_ms or path in one.paths(DELETE)]
    if (last.op != DELETE or last.by_server) and (loss := _loss(others, found, last, rest)):
        return doubt(path, "a client has also deleted znodes here", loss, action)
    may_follow = last.op != DELETE and not whole.runs[-1].is_first
    related = [one for one in others if may_follow or not own.issuperset(one.paths())]
    return Proposal(action, None, related[:2], found)


def _loss(
    others: list[Action], found: FoundActions, last: HistoryEntry, rest: Iterator[HistoryEntry]
) -> Action | None:
    """The first action that has deleted what was not created again, or this znode if it was
    created again empty. A single delete before a client's change is taken to be deliberate."""
    created = {path: one.newest.zxid for one in found.actions[::-1] for path in one.paths(CREATE)}
    for other in others:
        deleted, zxid = set(other.paths(DELETE)), other.newest.zxid
        is_deliberate = len(deleted) == 1 and zxid < last.zxid and not last.by_server
        if not is_deliberate and any(created.get(path, 0) < zxid for path in deleted):
            return other
        creations = (change for change in rest if change.op == CREATE)
        if last.path in deleted and (creation := next(creations, None)) and not creation.size:
            return other
    return None


def choices(history: HistoryReader, path: str, proposal: Proposal) -> FoundActions:
    """Return the actions to offer, author by author. Possible mistakes come first, and routine
    writes last. No author fills the list."""
    found = proposal.found or _search(history, path)
    groups: dict[tuple[str, bool], list[Action]] = {}
    for action in sorted(found.actions, key=_order):
        groups.setdefault(action.group, []).append(action)
    latest = [own[: 1 if own[0].is_routine else LISTED // 2] for own in groups.values()]
    meant = [*filter(None, [proposal.action]), *proposal.related, *_largest(found)[:3]]
    chosen = {one.name: one for one in (*meant, *sorted(chain(*latest), key=_order))}
    actions = sorted(islice(chosen.values(), ABOVE_PLAN if proposal.action else LISTED), key=_order)
    actions.sort(key=lambda one: _order(groups.get(one.group, [one])[0]))
    names = {action.name for action in actions}
    unlisted = [one for one in found.actions if not (one.is_routine or one.name in names)]
    return FoundActions(actions, found.since_ms, unlisted)


def _largest(found: FoundActions) -> list[Action]:
    return sorted((one for one in found.actions if one.is_notable), key=lambda one: -one.size)


def _order(action: Action) -> tuple[bool, bool, int]:
    return action.is_routine, not action.is_notable, -action.newest.zxid


def _search(history: HistoryReader, path: str, past: HistoryEntry | None = None) -> FoundActions:
    """Search backward until the list is full, or until the time before the change `past`. For the
    first write of a connection, which is no reaction of an application, that time may be short."""
    page = RunPage(Position(MAX_ZXID, {}), math.inf, follows=_is_followed)
    is_command = past and past.op != DELETE and past.caller and past.caller.first == past.zxid
    searched, lowest, since_ms, judged_at = 0, 0, None, CHANGES_MIN
    for changes, part in history.backwards(path):
        page.add(changes, part.first_ms)
        searched, lowest = searched + len(changes), part.after
        since_ms = part.first_ms if page.following() is None else since_ms
        if len(page.runs) > RUNS_HELD:
            page.runs = [run for run in page.runs if _is_held(run, page)]
        is_enough = searched > CHANGES_SEARCHED or len(page.runs) > RUNS_HELD
        if past is not None and searched > CHANGES_MIN:
            is_enough |= part.first_ms < past.time_ms - (0 if is_command else REPEAT_MS)
        elif searched > judged_at:
            judged_at *= 2
            actions = actions_of(page, history.marks(lowest))
            is_enough |= sum(action.is_notable for action in actions) >= LISTED
        if lowest and (searched > CHANGES_MAX or len(page.runs) > RUNS_MAX):
            page.give_up(lowest)
        elif lowest and is_enough:
            page.close(lowest)
        if page.is_done:
            break
    if lowest:
        page.end_at_gap()
    page.runs = [run for run in page.runs if run.released < run.count]
    is_all = not lowest and page.following() is None
    return FoundActions(actions_of(page, history.marks(lowest)), None if is_all else since_ms)


def _is_followed(run: Run) -> bool:
    return (run.is_first or run.ops <= {DELETE, SET_ACL}) and not runs.is_routine([run])


def _is_held(run: Run, page: RunPage) -> bool:
    return page.open.get(run.session) is run or run.number <= BUSY_RUNS or run.count >= SMALL
