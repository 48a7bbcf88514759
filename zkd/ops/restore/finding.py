"""Finds the actions at and below a path, and the one that needs no choice. All functions raise
OperatorError."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import cached_property
from itertools import chain, islice
from typing import Final

from zkd.base.errors import OperatorError
from zkd.base.jute.changes import MULTI
from zkd.base.jute.codec import long_at
from zkd.ops.archive.changes import HistoryEntry
from zkd.ops.archive.history import time_text
from zkd.ops.restore import naming
from zkd.ops.restore.actions import BUSY_RUNS, REPEAT_MS, SMALL, Action, actions_of
from zkd.ops.restore.reading import HistoryReader
from zkd.ops.restore.runs import (
    CREATE,
    DELETE,
    SET_ACL,
    SET_DATA,
    Position,
    Run,
    RunPage,
    is_routine,
)
from zkd.ops.restore.selection import WriteRange, author_of
from zkd.storage.treefile.named import NamedNode
from zkd.storage.txnlog.log import MAX_ZXID
from zkd.tree.stat import CZXID

CHANGES_SEARCHED: Final = 500_000
CHANGES_GLANCED_AT: Final = 10_000
"""A search begins no further run after this many changes, which take some seconds. The lower limit
applies if the user need not choose."""
CHANGES_MAX: Final = 3_000_000
RUNS_MAX: Final = 100_000
"""Beyond these numbers, a search also stops looking for the beginning of an action."""
RUNS_HELD: Final = 5000
"""Beyond this number, a search forgets the routine runs of applications."""
LISTED: Final = 8
ABOVE_PLAN: Final = 5
LARGEST: Final = 3
"""The lengths of the list, alone and above a plan, so that either fits on a screen."""
PATHS_PROBED: Final = 1000

Lookup = Callable[[Iterable[str]], list[NamedNode | None]]
"""Returns the present znodes at some paths, without their data."""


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
    likely one first."""

    action: Action | None = None
    doubt: OperatorError | None = None
    related: Sequence[Action] = ()


@dataclass(frozen=True)
class Finder:
    """The searches of one command."""

    history: HistoryReader
    path: str
    present: Lookup

    def propose(self) -> Proposal:
        """Propose to finish an interrupted undo, or else to undo the last change of the znode
        itself, if nothing else that happened there lately can be meant."""
        history, path = self.history, self.path
        if not (spans := history.timeline.spans()):
            where = history.timeline.store.where
            raise OperatorError("the history is empty", where, "restore from a backup")
        changes = history.of_znode(path)
        last = next((c for c in changes if c.session not in history.marks(c.zxid).of_session), None)
        if (again := self._again(last)) is not None:
            return again
        if last is None:
            since = time_text(spans[-1].first_ms) + ", and has a gap before" * (len(spans) > 1)
            what = f"the history has no change of this znode itself since {since}"
            return self._doubt(what, code="no_change_recorded")
        if last.op == CREATE:
            if deletions := [one for one in self._recent.actions if path in one.paths(DELETE)]:
                what = f"this znode was deleted, and created again at {last.zxid:#x}"
                return self._doubt(what, deletions[0], code="node_exists")
            what = f"this znode itself has not changed since its creation at {last.zxid:#x}"
            return self._doubt(what, code="nothing_to_undo")
        if last.op not in (DELETE, SET_DATA, SET_ACL):
            what = "a change of the ensemble's members cannot be undone"
            raise OperatorError(what, path, "see `zkd ensemble`", code="nothing_to_undo")
        return self._of_change(last)

    def _again(self, last: HistoryEntry | None) -> Proposal | None:
        """The proposal if the command repeats an undo. `last` is a client's last change."""
        if (mark := naming.last_undo(self.history, self.path)) is None:
            return None
        is_same, since = mark.asked == "", last and last.zxid > mark.zxid
        if not (is_same or since) or not (action := naming.of_mark(self.history, mark)):
            return None
        if not action.undone or not (last and since):
            return Proposal(action) if is_same else None
        is_new = last.caller is not None and last.caller.first > mark.zxid
        is_author = is_new and author_of(last) == author_of(action.newest)
        if is_author or last.session == action.newest.session or action.marks.is_restored(last):
            return None
        return self._doubt(f"this was already undone {mark}, and the znode was written since")

    def _of_change(self, last: HistoryEntry) -> Proposal:
        is_command = last.op != DELETE and last.caller and last.caller.first == last.zxid
        found = self._search(CHANGES_GLANCED_AT if is_command else CHANGES_SEARCHED, last)
        whole = next((one for one in found.actions if last.zxid in one.zxids), None)
        if whole is None and (found.since_ms or 0) < last.time_ms:
            raise ephemeral_error(self.path)
        if whole is None:
            return self._doubt("clients have written much below this znode since its last change")
        final, *earlier = [run for run in whole.runs if run.is_deletion] or whole.runs
        is_repeated = last.op == DELETE and any(run.count > 1 for run in earlier)
        action = whole
        if last.op != DELETE or (earlier and final.count > 1) or is_repeated:
            first = final.oldest.zxid if last.op == DELETE else last.zxid
            action = naming.named(self.history, self.path, [WriteRange(first, last.zxid)])
        own = set(action.paths())
        if action.undone is not None:
            return Proposal(whole if whole.undone else action)
        if is_repeated:
            return self._doubt("this deletion seems to continue an earlier one", whole, action)
        is_batch = last.op == SET_ACL or (last.op == SET_DATA and last.cause == MULTI)
        if is_batch and not own.issuperset(whole.paths()):
            return self._doubt("this change is part of a larger action", whole, action)
        (node,) = self.present([self.path])
        created = node and next(self.history.of_znode(self.path, long_at(node.stat, CZXID)), None)
        is_blank = isinstance(created, HistoryEntry) and not created.size
        others = [one for one in found.actions if one.newest.time_ms >= last.time_ms - REPEAT_MS]
        if whole.is_routine or (is_blank and not is_command):  # an application reacts at any time
            others = self._recent.actions
        others = [one for one in others if one.is_notable and last.zxid not in one.zxids]
        others.sort(key=lambda one: -one.size)
        if losses := self._losses(others, last, is_blank=is_blank):
            return self._doubt("a client has also deleted znodes here", *losses, action)
        may_follow = last.op != DELETE and not whole.runs[-1].is_first
        related = (one for one in others if may_follow or not own.issuperset(one.paths()))
        return Proposal(action, None, list(islice(related, LARGEST)))

    def _losses(self, others: list[Action], last: HistoryEntry, *, is_blank: bool) -> list[Action]:
        """The actions that have deleted what is still missing, or this znode if it was only
        created again empty. An earlier single delete is taken to be deliberate."""
        deleted = [(one, list(islice(one.paths(DELETE), PATHS_PROBED))) for one in others]
        deleted = [pair for pair in deleted if pair[1] and (last.op != DELETE or last.by_server)]
        return [
            one
            for one, paths in deleted[:LISTED]
            if (is_blank and self.path in paths)
            or (
                (paths[1:] or one.newest.zxid > last.zxid or last.by_server)
                and None in self.present(paths)
            )
        ]

    def _doubt(self, what: str, *related: Action, code: str = "action_required") -> Proposal:
        return Proposal(None, OperatorError(what, self.path, code=code), related[: LARGEST + 1])

    def choices(self, proposal: Proposal) -> FoundActions:
        """Return the actions to offer, author by author. Possible mistakes come first, and routine
        writes last. No author fills the list."""
        found = self._search(CHANGES_GLANCED_AT) if proposal.action else self._recent
        groups: dict[tuple[str, bool], list[Action]] = {}
        for action in sorted(found.actions, key=_order):
            groups.setdefault(action.group, []).append(action)
        latest = [own[: 1 if own[0].is_routine else LISTED // 2] for own in groups.values()]
        largest = sorted((one for one in found.actions if one.is_notable), key=lambda a: -a.size)
        meant = [*filter(None, [proposal.action]), *proposal.related, *largest[:LARGEST]]
        chosen = {one.name: one for one in (*meant, *sorted(chain(*latest), key=_order))}
        listed = islice(chosen.values(), ABOVE_PLAN if proposal.action else LISTED)
        actions = sorted(
            listed, key=lambda one: (_order(groups.get(one.group, [one])[0]), _order(one))
        )
        names = {action.name for action in actions}
        unlisted = [one for one in found.actions if not (one.is_routine or one.name in names)]
        return FoundActions(actions, found.since_ms, unlisted)

    @cached_property
    def _recent(self) -> FoundActions:
        return self._search(CHANGES_SEARCHED)

    def _search(self, most: int, past: HistoryEntry | None = None) -> FoundActions:
        """Search backward through `most` changes, or until the list is full. With `past`, count
        only older changes, and end REPEAT_MS before that change."""
        page = RunPage(Position(MAX_ZXID, {}), math.inf, follows=_is_followed)
        searched = counted = lowest = 0
        since_ms, judged_at = None, CHANGES_GLANCED_AT
        for changes, part in self.history.backwards(self.path):
            page.add(changes, part.first_ms)
            searched, lowest = searched + len(changes), part.after
            counted += len(changes) * (past is None or part.last < past.zxid)
            since_ms = part.first_ms if page.following() is None else since_ms
            if len(page.runs) > RUNS_HELD:
                page.runs = [run for run in page.runs if _is_held(run, page)]
            is_enough = counted > most or searched > CHANGES_SEARCHED or len(page.runs) > RUNS_HELD
            if past is not None:
                is_enough |= part.first_ms < past.time_ms - REPEAT_MS
            elif searched > judged_at:
                judged_at *= 2
                is_enough |= sum(one.is_notable for one in self._actions(page, lowest)) >= LISTED
            if lowest and (searched > CHANGES_MAX or len(page.runs) > RUNS_MAX):
                page.give_up(lowest)
            elif lowest and is_enough:
                page.close(lowest)
            if page.is_done:
                break
        if lowest:
            page.end_at_gap()
        is_all = not lowest and page.following() is None
        return FoundActions(self._actions(page, lowest), None if is_all else since_ms)

    def _actions(self, page: RunPage, lowest: int) -> list[Action]:
        actions = actions_of(page, self.history.marks(lowest))
        return [one for one in actions if any(run.released < run.count for run in one.runs)]


def ephemeral_error(path: str, mend: str = "its client must write it again") -> OperatorError:
    """The refusal to undo a change that concerns only ephemeral znodes."""
    return OperatorError(
        "an ephemeral znode cannot be restored", path, mend, code="ephemeral_znode"
    )


def _order(action: Action) -> tuple[bool, bool, int]:
    return action.is_routine, not action.is_notable, -action.newest.zxid


def _is_followed(run: Run) -> bool:
    return (run.is_first or run.ops <= {DELETE, SET_ACL}) and not is_routine([run])


def _is_held(run: Run, page: RunPage) -> bool:
    return page.open.get(run.session) is run or run.number <= BUSY_RUNS or run.count >= SMALL
