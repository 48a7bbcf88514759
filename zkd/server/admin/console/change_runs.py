"""Groups the changes of a subtree into the entries that the console lists. Pure.

A run is a session's consecutive transactions of one kind in the subtree, at most PAUSE_MS apart.
Other sessions do not interrupt it, so a recursive delete in a busy subtree is one run. An entry is
a run's changes with one operation.
"""

from __future__ import annotations

import posixpath
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from itertools import groupby
from typing import Final, NamedTuple

from zkd.base.jute.changes import CLOSED, EXPIRED
from zkd.ops.archive.changes import PAUSE_MS, HistoryEntry
from zkd.tree import rewrite
from zkd.tree.paths import parent_and_name

DELETE: Final = "delete"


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
    is_complete: bool = True
    """False for a deletion whose beginning was not reached."""

    def tops(self) -> list[str]:
        """The changed znodes whose parents were not changed, the newest first."""
        parents = {path: parent_and_name(path)[0] for path in self.zxids}
        return [path for path, parent in parents.items() if parent == path or parent not in parents]

    def path(self) -> str:
        """The lowest znode whose subtree has all changes."""
        return posixpath.commonpath(self.tops())


@dataclass(slots=True)
class _Run:
    ops: frozenset[str]
    time_ms: int
    """The time of its oldest transaction so far."""
    entries: dict[str, RunEntry] = field(default_factory=dict)


class RunPage:
    """Collects the entries of one page from changes that come the newest first.

    After `close`, or with `limit` entries, it only follows the deletions that it has begun to their
    beginning: undoing a part of a recursive delete would look like success.
    """

    def __init__(self, position: Position, limit: int, *, only_deletions: bool) -> None:
        self.entries: list[RunEntry] = []
        self.count = 0
        """The changes in the entries."""
        self._listed = dict(position.listed)
        self._limit = limit
        self._only_deletions = only_deletions
        self._runs: dict[int, _Run] = {}
        """The run of each session that older changes may still join."""
        self._next: int | None = None

    @property
    def is_done(self) -> bool:
        """Whether no older change can belong to the page."""
        return self._next is not None and not self._runs

    def add(self, changes: list[HistoryEntry], time_ms: int) -> None:
        """Take the changes of whole transactions. The history was read down to `time_ms`."""
        for zxid, group in groupby(_lasting(changes), lambda change: change.zxid):
            if len(self.entries) >= self._limit:
                self.close(zxid)
            self._add_transaction(list(group))
        self._runs = {
            session: run
            for session, run in self._runs.items()
            if abs(run.time_ms - time_ms) <= PAUSE_MS
        }

    def close(self, zxid: int) -> None:
        """Begin no further run. The next page begins at `zxid`."""
        if self._next is None:
            self._next = zxid
            self._runs = {key: run for key, run in self._runs.items() if run.ops == {DELETE}}

    def give_up(self, zxid: int) -> None:
        """End the page although a deletion may have begun at `zxid` or earlier."""
        self.close(zxid)
        for run in self._runs.values():
            run.entries[DELETE].is_complete = False
        self._runs = {}

    def following(self) -> Position | None:
        """The position of the next page; None if the page has not been closed."""
        if (upto := self._next) is None:
            return None
        return Position(upto, {key: low for key, low in self._listed.items() if low <= upto})

    def _add_transaction(self, changes: list[HistoryEntry]) -> None:
        first, ops = changes[0], frozenset(change.op for change in changes)
        session = first.session
        if first.zxid >= self._listed.get(session, first.zxid + 1):
            return
        run = self._runs.pop(session, None)
        if run is None or run.ops != ops or abs(run.time_ms - first.time_ms) > PAUSE_MS:
            if self._next is not None or (self._only_deletions and DELETE not in ops):
                return
            run = _Run(ops, first.time_ms)
        self._runs[session], run.time_ms = run, first.time_ms
        if self._next is not None:
            self._listed[session] = first.zxid
        for change in changes:
            if change.op == DELETE or not self._only_deletions:
                self._add_change(run, change)

    def _add_change(self, run: _Run, change: HistoryEntry) -> None:
        bare = HistoryEntry(change.header, change.type, change.path, None, change.caller)
        if (entry := run.entries.get(change.op)) is None:
            entry = run.entries[change.op] = RunEntry(bare, bare)
            self.entries.append(entry)
        entry.oldest = bare
        entry.count += 1
        entry.zxids.setdefault(change.path, change.zxid)
        self.count += 1


def _lasting(changes: list[HistoryEntry]) -> Iterator[HistoryEntry]:
    """The changes without those that concern znodes which these changes show to be ephemeral, and
    without the child by which a restore moves a counter."""
    passing: set[str] = set()
    kept = []
    for change in reversed(changes):
        if change.op == "create":
            is_restores = parent_and_name(change.path)[1] == rewrite.PASSING
            (passing.add if change.ephemeral or is_restores else passing.discard)(change.path)
        if change.path not in passing and change.cause not in (CLOSED, EXPIRED):
            kept.append(change)
    return reversed(kept)
