"""Actions: what one author did, as the user of an undo sees and names it. Pure.

An action is a run (runs.py), or several runs that belong together: the commands of a loop, the
batches of an import, the attempts of a recursive delete, or all writes of an undo.

A loop has the commands of one login, or of one host without a login, at most 10 s apart. An action
does not include the writes that made the state which it destroyed. Except in an import, creations
and changes of ACLs are actions of their own.
"""

from __future__ import annotations

import posixpath
from bisect import bisect, bisect_left
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from itertools import takewhile
from typing import Final

from zkd.base.units import plural
from zkd.ops.archive.changes import PAUSE_MS, HistoryEntry
from zkd.ops.archive.history import time_text
from zkd.ops.restore.marks import UndoMark, UndoMarks
from zkd.ops.restore.runs import CREATE, DELETE, SET_ACL, SET_DATA, Run, RunPage, is_routine
from zkd.ops.restore.selection import WriteRange, author_of, author_of_caller
from zkd.tree.paths import upwards

REPEAT_MS: Final = 600_000
"""The longest pause between two attempts of a recursive delete."""
BUSY_RUNS: Final = 20
SMALL: Final = 10
"""A session with more than BUSY_RUNS other runs is an application. Its actions of fewer than SMALL
changes are routine."""
RANGES_SPELLED: Final = 3
"""A loop with more sessions is named by one range."""
_VERBS: Final = {
    DELETE: "deleted",
    CREATE: "created",
    SET_DATA: "set the data of",
    SET_ACL: "set the ACL of",
}


@dataclass(frozen=True)
class Action:
    """Runs that are undone together, the newest first. `ranges` select their writes, and `name` is
    the text for these ranges. `marks` has the undos since the action began. `unknown` says why
    writes that the ranges may select are missing."""

    runs: Sequence[Run]
    ranges: Sequence[WriteRange]
    name: str
    marks: UndoMarks = field(default_factory=UndoMarks)
    is_routine: bool = False
    unknown: str | None = None

    @cached_property
    def zxids(self) -> frozenset[int]:
        return frozenset(zxid for run in self.runs for zxid in run.zxids)

    @cached_property
    def oldest(self) -> HistoryEntry:
        return min((run.oldest for run in self.runs), key=lambda change: change.zxid)

    @property
    def newest(self) -> HistoryEntry:
        return self.runs[0].newest

    @property
    def is_complete(self) -> bool:
        return all(run.is_complete for run in self.runs)

    @property
    def group(self) -> tuple[str, bool]:
        """The heading under which a list has this action: its author, and whether it is routine."""
        return author_of(self.newest), self.is_routine

    @property
    def is_undo(self) -> bool:
        return self.marks.is_restored(self.newest)

    @property
    def is_notable(self) -> bool:
        """Whether the action may be a mistake that has destroyed something and is not undone."""
        is_known = self.is_routine or self.is_undo or self.undone is not None
        return not is_known and self.counts.keys() != {CREATE}

    @cached_property
    def undos(self) -> list[UndoMark]:
        """The undos that concern writes of this action, the newest first."""
        later = takewhile(lambda mark: mark.zxid > self.oldest.zxid, self.marks.valid)
        marks = (mark for mark in later if mark.overlaps(self.path))
        return [mark for mark in marks if any(map(mark.touches, self.runs))]

    @cached_property
    def undone(self) -> UndoMark | None:
        """The last undo, if finished undos cover the whole action."""
        is_covered = all(any(mark.covers(run) for mark in self.undos) for run in self.runs)
        return next(mark for mark in self.undos if mark.is_finished) if is_covered else None

    @cached_property
    def path(self) -> str:
        """The lowest znode whose subtree has all changes."""
        entries = (entry for run in self.runs for entry in run.entries.values())
        return posixpath.commonpath([entry.path() for entry in entries])

    @cached_property
    def counts(self) -> dict[str, int]:
        """The number of znodes for each operation. A created znode counts only as created."""
        created = set(self.paths(CREATE))
        counts = {
            op: len(created if op == CREATE else set(self.paths(op)) - created) for op in _VERBS
        }
        return {op: count for op, count in counts.items() if count}

    @property
    def size(self) -> int:
        """The number of changed znodes."""
        return len(set(self.paths()))

    @property
    def summary(self) -> str:
        """What the author did, such as "deleted 21 znodes"."""
        bound = "" if self.is_complete else "at least "
        counts = self.counts.items()
        return ", ".join(f"{_VERBS[op]} {bound}{plural(count, 'znode')}" for op, count in counts)

    def __str__(self) -> str:
        (op, *more), nouns = self.counts, {DELETE: "deletion", CREATE: "creation"}
        which = "" if self.path in self.paths() else f"{plural(self.size, 'znode')} in "
        zxids = " to ".join(map(hex, sorted({self.oldest.zxid, self.newest.zxid})))
        when = f"at {zxids}, {time_text(self.newest.time_ms)}"
        return f"the {'changes' if more else nouns.get(op, op)} of {which}{self.path} {when}"

    def paths(self, *ops: str) -> Iterator[str]:
        """Yield the znodes that the action has changed, or has changed with one of `ops`."""
        for run in self.runs:
            for op, entry in run.entries.items():
                if op in ops or not ops:
                    yield from entry.zxids


class _Group:
    """The runs of an action while older runs may join them."""

    def __init__(self) -> None:
        self.runs: list[Run] = []
        self._written: dict[str, set[str]] = {}
        """By operation, the znodes of the runs."""

    def add(self, run: Run) -> None:
        self.runs.append(run)
        for op, entry in run.entries.items():
            self._written.setdefault(op, set()).update(entry.zxids)

    def continues(self, run: Run, *, uses_multis: bool) -> bool:
        """Whether the run closely precedes these runs, and has not written the state that they
        have destroyed. Creations are usually a set-up, and an ACL may protect a new value, so
        either joins other operations only in an import."""
        later = self.runs[-1]
        if later.oldest.time_ms - run.newest.time_ms > PAUSE_MS:
            return False
        if run.ops & {CREATE, SET_ACL} != later.ops & {CREATE, SET_ACL} and not uses_multis:
            return False
        is_same = run.session == later.session
        return all(
            paths.isdisjoint(entry.zxids)
            or ({op, other} <= {SET_DATA, SET_ACL} and (op != other or is_same))
            for op, entry in run.entries.items()
            for other, paths in self._written.items()
        )

    def repeats_deletion(self, run: Run) -> bool:
        """Whether the run is an earlier attempt of this deletion. A single delete is taken to be
        deliberate."""
        later = self.runs[-1].oldest
        return (
            run.count > 1
            and run.newest.zxid < later.zxid
            and later.time_ms - run.newest.time_ms <= REPEAT_MS
            and author_of(run.newest) == author_of(later)
            and not self._written[DELETE].issuperset(run.entries[DELETE].zxids)
        )


def actions_of(page: RunPage, marks: UndoMarks) -> list[Action]:
    """Join the runs of a page into actions, the newest first."""
    groups: list[_Group] = []
    of_session: dict[int, _Group] = {}
    loops: dict[str, _Group] = {}
    """By author, the group of its oldest command so far."""
    deletions: dict[str, _Group] = {}
    """By the top of a deletion, its oldest group so far."""
    with_multis = {run.session for run in page.runs if run.has_multi}
    for run in page.runs:
        author, own = author_of(run.newest), of_session.pop(run.session, None)
        is_undo, is_only = marks.is_restored(run.newest), page.activity[run.session] == 1
        is_apart = is_undo or not run.session or is_routine([run])
        group = own if is_undo else None
        if not is_apart:
            own = own if own and own.runs[-1].number + 1 == run.number else None
            near = own or (loops.get(author) if is_only and run.is_first else None)
            if near and near.continues(run, uses_multis=run.session in with_multis):
                group = near
            elif run.is_deletion:
                later = filter(None, map(deletions.get, upwards(run.entries[DELETE].path())))
                attempts = (one for one in later if one is own or is_only)
                group = next((one for one in attempts if one.repeats_deletion(run)), None)
        if group is None:
            groups.append(group := _Group())
        group.add(run)
        if is_undo or not is_apart:
            of_session[run.session] = group
        if run.is_first and not is_apart:
            loops[author] = group
        if run.is_deletion and not is_apart:
            deletions[run.entries[DELETE].path()] = group
    callers = filter(None, (run.oldest.caller for run in page.runs))
    starts = sorted({(author_of_caller(caller), caller.first) for caller in callers})
    actions = (_action(group.runs, page, marks, starts) for group in groups)
    return [action for action in actions if action.counts]


def _action(
    runs: list[Run], page: RunPage, marks: UndoMarks, starts: list[tuple[str, int]]
) -> Action:
    """`starts` has the author and the first write of each connection, in order."""
    newest, author = runs[0].newest, author_of(runs[0].newest)
    spans: dict[int, tuple[int, int]] = {}
    for run in runs:
        spans[run.session] = run.oldest.zxid, spans.get(run.session, (0, run.newest.zxid))[1]
    ranges = sorted(WriteRange(*span, hex(session)) for session, span in spans.items())
    if len(ranges) > RANGES_SPELLED:
        ranges = _as_loops(ranges, author, starts)
    name = ",".join(str(writes._replace(by="")) for writes in ranges)
    is_small = sum(run.count for run in runs) < SMALL
    is_busy = page.activity[newest.session] - len(runs) > BUSY_RUNS
    is_steady = not newest.session or (is_small and is_busy) or is_routine(runs)
    return Action(runs, ranges, name, marks, is_steady)


def _as_loops(
    own: list[WriteRange], author: str, starts: list[tuple[str, int]]
) -> list[WriteRange]:
    """Return fewer ranges for the same writes. A range of new connections must have no other one,
    so the list is halved until that holds."""
    loop = WriteRange(own[0].first, max(writes.last for writes in own), author, only_new=True)
    begun = starts[bisect_left(starts, (author, loop.first)) : bisect(starts, (author, loop.last))]
    if len(own) == 1 or [first for _, first in begun] == [writes.first for writes in own]:
        return own if len(own) == 1 else [loop]
    halves = own[: len(own) // 2], own[len(own) // 2 :]
    return [writes for half in halves for writes in _as_loops(half, author, starts)]
