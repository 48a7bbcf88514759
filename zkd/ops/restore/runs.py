"""Groups the changes of a subtree into runs, going back in time. Pure.

A run is a session's consecutive transactions of one kind in the subtree, at most PAUSE_MS apart.
Other sessions do not interrupt it, so a recursive delete in a busy subtree is one run. An entry is
a run's changes with one operation.
"""

from __future__ import annotations

import posixpath
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import groupby
from typing import Final, NamedTuple

from zkd.base.jute.changes import CLOSED, EXPIRED, MULTI
from zkd.ops.archive.changes import PAUSE_MS, HistoryEntry
from zkd.ops.restore.selection import author_of
from zkd.tree.paths import parent_and_name

CREATE: Final = "create"
DELETE: Final = "delete"
SET_DATA: Final = "setData"
SET_ACL: Final = "setAcl"


class Position(NamedTuple):
    """Where a page begins: at the zxid `upto`. `listed`: for some sessions, the zxid down to
    which earlier pages have listed their changes."""

    upto: int
    listed: Mapping[int, int]


@dataclass(slots=True)
class RunEntry:
    """Changes with one operation. `newest` and `oldest` have no data. `zxids`: the newest change
    of each znode, by its path."""

    newest: HistoryEntry
    oldest: HistoryEntry
    count: int = 0
    zxids: dict[str, int] = field(default_factory=dict)

    def tops(self) -> list[str]:
        """The changed znodes whose parents were not changed, the newest first."""
        parents = ((path, parent_and_name(path)[0]) for path in self.zxids)
        return [path for path, parent in parents if parent == path or parent not in self.zxids]

    def path(self) -> str:
        """The lowest znode whose subtree has all changes."""
        return posixpath.commonpath(self.tops())


@dataclass(slots=True, eq=False)
class Run:
    """Transactions of one session that have the same operations. `newest` and `oldest` have no
    data. `number` counts the session's later runs. `is_complete` is false if the search has not
    reached the run's beginning."""

    ops: frozenset[str]
    newest: HistoryEntry
    oldest: HistoryEntry
    number: int
    entries: dict[str, RunEntry] = field(default_factory=dict)
    is_complete: bool = True
    has_multi: bool = False
    zxids: list[int] = field(default_factory=list)
    creations: list[int] = field(default_factory=list)
    """The zxids at which its deleted znodes were created, as far as that was seen."""
    released: int = 0
    """The number of its deleted znodes that were the session's own ephemerals."""

    @property
    def session(self) -> int:
        return self.newest.session

    @property
    def is_deletion(self) -> bool:
        return self.ops == {DELETE}

    @property
    def count(self) -> int:
        """The number of changes."""
        return sum(entry.count for entry in self.entries.values())

    def continues(self, change: HistoryEntry, ops: frozenset[str]) -> bool:
        """Whether the session's previous transaction, which has this change and these operations,
        belongs to the run. A znode is created only once in a run."""
        is_again = ops == self.ops == {CREATE} and change.path in self.entries[CREATE].zxids
        is_near = abs(self.oldest.time_ms - change.time_ms) <= PAUSE_MS
        return ops == self.ops and is_near and not is_again

    @property
    def is_first(self) -> bool:
        """Whether the run begins with the first write of its connection, as a command's does."""
        return self.oldest.caller is not None and self.oldest.caller.first == self.oldest.zxid


def is_routine(runs: Sequence[Run]) -> bool:
    """Whether runs look like the steady work of an application: they mostly write the same znodes
    again, or delete znodes as they arrive."""
    entries = [entry for run in runs for entry in run.entries.values()]
    znodes = len(set().union(*(entry.zxids for entry in entries)))
    first = min(run.oldest.zxid for run in runs)
    consumed = sum(run.released + sum(zxid > first for zxid in run.creations) for run in runs)
    deleted = sum(entry.count for entry in entries if entry.newest.op == DELETE)
    return sum(entry.count for entry in entries) > 2 * znodes or deleted < 2 * consumed


class RunPage:
    """Collects the runs of one page from changes that come the newest first.

    After `close`, or with `limit` entries, the page only follows some of the runs that it has begun
    to their beginning, by default the deletions: undoing a part of a recursive delete would look
    like success. A command that ends just before the same author's next one continues that one's
    entry, so a page does not end within a loop either.
    """

    def __init__(
        self,
        position: Position,
        limit: float,
        *,
        only_deletions: bool = False,
        follows: Callable[[Run], bool] = lambda run: run.is_deletion,
    ) -> None:
        self.runs: list[Run] = []
        """The runs, by their newest change."""
        self.count = 0
        """The changes in the runs."""
        self.activity: Counter[int] = Counter()
        """By session, the number of its runs and of the ephemerals that it has created."""
        self.open: dict[int, Run] = {}
        """The run of each session that older changes may still join."""
        self._listed = dict(position.listed)
        self._room = limit
        self._only_deletions = only_deletions
        self._follows = follows
        self._numbers: Counter[int] = Counter()
        self._commands: dict[str, Run] = {}
        """By author, the oldest run so far that begins a connection."""
        self._deleters: dict[str, Run] = {}
        """The run that has deleted each znode whose creation was not seen yet."""
        self._next: int | None = None

    @property
    def is_done(self) -> bool:
        """Whether no older change can belong to the page."""
        return self._next is not None and not self.open

    @property
    def is_closed(self) -> bool:
        return self._next is not None

    def awaits_creation(self, path: str) -> bool:
        """Whether a run has deleted a znode whose creation was not seen yet."""
        return path in self._deleters

    def add(self, changes: list[HistoryEntry], time_ms: int) -> None:
        """Take the changes of whole transactions. The history was read down to `time_ms`."""
        self.activity.update(change.session for change in changes if change.ephemeral)
        for zxid, group in groupby(_deliberate(changes), lambda change: change.zxid):
            transaction = list(group)
            if self._room <= 0 and self._next is None:
                self._end_runs_before(transaction[0].time_ms)
                self.close(zxid)
            self._add_transaction(transaction)
        self._end_runs_before(time_ms)

    def _end_runs_before(self, time_ms: int) -> None:
        self.open = {
            session: run
            for session, run in self.open.items()
            if abs(run.oldest.time_ms - time_ms) <= PAUSE_MS
        }

    def close(self, zxid: int) -> None:
        """Begin no further run. The next page begins at `zxid`."""
        if self._next is None:
            self._next = zxid
            self._cut(lambda run: not self._follows(run))

    def give_up(self, zxid: int) -> None:
        """End the page although a run may have begun at `zxid` or earlier."""
        self.close(zxid)
        self._cut(lambda run: True)

    def end_at_gap(self) -> None:
        """End the page where the history begins. A deletion may have begun earlier, unless its last
        znode was created within the history."""
        self._cut(lambda run: run.is_deletion and self._deleters.get(run.newest.path) is run)

    def following(self) -> Position | None:
        """The position of the next page; None if the page has not been closed."""
        if (upto := self._next) is None:
            return None
        return Position(upto, {key: low for key, low in self._listed.items() if low <= upto})

    def _cut(self, is_cut: Callable[[Run], bool]) -> None:
        for run in list(filter(is_cut, self.open.values())):
            run.is_complete = False
            del self.open[run.session]

    def _add_transaction(self, changes: list[HistoryEntry]) -> None:
        first = _bare(changes[0])
        session = first.session
        self._note_creations(changes)
        changes = [change for change in changes if not change.ephemeral]
        if not changes or first.zxid >= self._listed.get(session, first.zxid + 1):
            return
        run, ops = self.open.pop(session, None), frozenset(change.op for change in changes)
        if run is None or not run.continues(first, ops):
            run = Run(ops, first, first, self._numbers[session])
            self._numbers[session] += 1
            self.activity[session] += 1
            is_loop = self._continues_loop(run)
            if (self._next is not None and not is_loop) or (
                self._only_deletions and DELETE not in ops
            ):
                return
            self.runs.append(run)
            self._room += len(ops) * is_loop
        self.open[session] = run
        run.oldest = first
        run.zxids.append(first.zxid)
        if run.is_first:
            self._commands[author_of(first)] = run
        run.has_multi |= first.cause == MULTI
        if self._next is not None:
            self._listed[session] = first.zxid
        for change in changes:
            if change.op == DELETE or not self._only_deletions:
                self._add_change(run, change)

    def _continues_loop(self, run: Run) -> bool:
        """Whether a new run may be the command before an open one of the same author."""
        later = self._commands.get(author_of(run.newest))
        if later is None or run.number or self.open.get(later.session) is not later:
            return False
        return later.continues(run.newest, run.ops) and later.oldest.path != run.newest.path

    def _note_creations(self, changes: list[HistoryEntry]) -> None:
        for change in changes:
            if change.op == CREATE and (run := self._deleters.pop(change.path, None)):
                run.creations.append(change.zxid)
                run.released += change.ephemeral and change.session == run.session

    def _add_change(self, run: Run, change: HistoryEntry) -> None:
        bare = _bare(change)
        if (entry := run.entries.get(change.op)) is None:
            entry = run.entries[change.op] = RunEntry(bare, bare)
            self._room -= 1
        entry.oldest = bare
        entry.count += 1
        entry.zxids.setdefault(change.path, change.zxid)
        if change.op == DELETE:
            self._deleters[change.path] = run
        self.count += 1


def _bare(change: HistoryEntry) -> HistoryEntry:
    return HistoryEntry(change.header, change.type, change.path, None, change.caller)


def _deliberate(changes: list[HistoryEntry]) -> Iterator[HistoryEntry]:
    """The changes without the ends of sessions, without what a session does to an ephemeral that
    these changes show to be its own, and without a znode that one transaction creates and deletes
    in order to move a counter."""
    created: dict[str, int] = {}
    """By path, the index in `kept` of the last creation."""
    kept: list[HistoryEntry | None] = []
    for change in reversed(changes):
        index = created.pop(change.path, None) if change.op == DELETE else created.get(change.path)
        creation = None if index is None else kept[index]
        if change.op == CREATE:
            created[change.path] = len(kept)
        elif change.cause in (CLOSED, EXPIRED):
            continue
        elif creation is not None and creation.session == change.session:
            if index is not None and change.op == DELETE and creation.zxid == change.zxid:
                kept[index] = None
                continue
            if creation.ephemeral:
                continue
        kept.append(change)
    return filter(None, reversed(kept))
