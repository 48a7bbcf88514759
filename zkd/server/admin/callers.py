"""The callers that front-ends and other members report, kept in memory and in a journal until they
are in a segment.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Iterable, Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

import apsw

from zkd.base import budget
from zkd.base.errors import OperatorError
from zkd.base.system.files import make_durable
from zkd.ops.archive.callers import (
    JOURNAL,
    OPEN,
    Caller,
    Callers,
    journal_lines,
    reached_line,
    read_journal,
    read_reached,
)
from zkd.ops.archive.store import FolderStore
from zkd.storage.files import HISTORY_NAME, find_log
from zkd.storage.txnlog.log import LogReader

CALLER_BYTES: Final = 500
"""The memory of a caller, without its identity."""
NO_LAUNCH: Final = 0
"""Stands for the front-end of a caller that was read from the journal, or that another member has
reported."""
SPARE_LINES: Final = 10_000
"""The outdated lines that `compact` always tolerates."""


class CallerJournal:
    """The callers of transactions that are in no segment yet.

    Any thread may add callers. Only one thread may call `forget`, `compact`, `repair` and `sync`.
    """

    def __init__(self, store: FolderStore, memory_budget: int = budget.SMALL_BUDGET) -> None:
        self._memory_max = budget.ADMIN_QUEUE.of(memory_budget)
        self._memory = self._memory_kept = 0
        """The bytes of `_callers`: now, and after the last segment."""
        self._store = store
        self._lock = threading.Lock()
        self._callers: dict[tuple[int, int], tuple[Caller, int]] = {}
        """By session and first zxid: each with the launch of the front-end that has reported it."""
        self._meanwhile: list[tuple[Caller, int]] | None = None
        """While the file is being replaced: the callers that were added since."""
        self.reached: Mapping[int, int] = {}
        """By server ID: the zxid up to which its callers were collected from other members."""
        self._is_synced = True
        self._lines = 0
        self._bytes = 0
        """The size of the file while it has all of `_callers`."""
        with suppress(OSError):  # the recorder reports what is wrong with the directory
            self._bytes = self._size()
            self.reached = read_reached(store.path)
            for caller in read_journal(store.path):
                self._keep(caller, NO_LAUNCH)
                self._lines += 1

    def add(self, launch: int, callers: Iterable[Caller]) -> None:
        """Take what a front-end reports. It replaces what is known of the same callers."""
        with self._lock:
            self._add([(caller, launch) for caller in callers])

    def learn(self, callers: Iterable[Caller], reached: Mapping[int, int]) -> None:
        """Take what other members report. It never shortens a caller."""
        with self._lock:
            longer = [
                (caller, NO_LAUNCH)
                for caller in callers
                if (known := self._callers.get(caller[:2])) is None or known[0].last < caller.last
            ]
            if longer or reached != self.reached:
                self.reached = reached
                self._add(longer, reached_line(reached))

    def known(self, after: int = -1) -> Callers:
        """A copy of the callers that reach above a zxid."""
        with self._lock:
            known = list(self._callers.values())
        return Callers(caller for caller, _ in known if caller.last > after)

    def needs_segment(self) -> bool:
        """Whether the callers added since the last segment exceed a quarter of the bound."""
        return self._memory - self._memory_kept > self._memory_max // 4

    def _keep(self, caller: Caller, launch: int) -> None:
        if (known := self._callers.get(caller[:2])) is not None:
            self._memory -= _memory_of(known[0])
        self._callers[caller[:2]] = caller, launch
        self._memory += _memory_of(caller)

    def _make_room(self) -> None:
        """Forget the callers that have ended first, until a fourth of the memory is free."""
        for key in sorted(self._callers, key=lambda key: self._callers[key][0].last):
            if self._memory <= self._memory_max * 3 // 4:
                break
            self._memory -= _memory_of(self._callers.pop(key)[0])

    def _add(self, callers: list[tuple[Caller, int]], ending: bytes = b"") -> None:
        for caller, launch in callers:
            self._keep(caller, launch)
        if self._memory > self._memory_max:
            self._make_room()
        if (meanwhile := self._meanwhile) is not None:
            meanwhile.extend(callers)
        self._append(callers, ending)

    def _append(self, callers: list[tuple[Caller, int]], ending: bytes) -> None:
        self._lines += len(callers) + bool(ending)
        lines = journal_lines(caller for caller, _ in callers) + ending
        self._bytes += len(lines)
        with suppress(OSError):  # `repair` writes the file again, or reports why it cannot
            self._make_directory()
            flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC
            with os.fdopen(os.open(self._store.path / JOURNAL, flags, 0o600), "wb") as file:
                file.write(lines)
            self._is_synced = False

    def sync(self) -> None:
        """Make the lines durable that were appended since the last call."""
        if not self._is_synced:
            self._is_synced = True
            with suppress(OSError):  # as in `_append`
                make_durable(self._store.path / JOURNAL)

    def end_orphans(self, launches: Iterable[int], zxid: int) -> None:
        """End at `zxid` the callers of all front-ends but those with these launches."""
        living = set(launches)
        with self._lock:
            orphans = [
                (caller._replace(last=max(zxid, caller.first)), launch)
                for caller, launch in self._callers.values()
                if caller.last == OPEN and launch not in living
            ]
            if orphans:
                self._add(orphans)

    def forget(self, recorded: int) -> None:
        """Forget the callers that have ended at or below a zxid, and write the file again if most
        of its lines are outdated. Raises OperatorError."""
        with self._lock:
            self._callers = {
                key: known for key, known in self._callers.items() if known[0].last > recorded
            }
            self._memory = sum(_memory_of(caller) for caller, _ in self._callers.values())
            self._memory_kept = self._memory
            is_outdated = self._lines > 2 * len(self._callers)
        if is_outdated:
            self._write()

    def compact(self) -> None:
        """Write the file again if it has grown far beyond its content. Another member's connection
        adds a line for each second in which it writes. Raises OperatorError."""
        if self._lines > 4 * len(self._callers) + SPARE_LINES:
            self._write()

    def repair(self) -> None:
        """Write the file again if it was removed, or if a write to it has failed. Raises
        OperatorError, OSError."""
        with self._lock:
            is_wrong = bool(self._callers) and self._size() != self._bytes
        if is_wrong:
            self._make_directory()
            self._write()

    def _make_directory(self) -> None:
        with suppress(FileExistsError):
            self._store.path.mkdir(mode=0o700)
            make_durable(self._store.path)

    def _size(self) -> int:
        try:
            return (self._store.path / JOURNAL).stat().st_size
        except FileNotFoundError:
            return 0

    def _write(self) -> None:
        """Replace the file. The lock is free during the sync, so that `add` does not wait."""
        meanwhile: list[tuple[Caller, int]] = []
        with self._lock:
            known, self._meanwhile = list(self._callers.values()), meanwhile
        try:
            self._store.put(JOURNAL, [journal_lines(caller for caller, _ in known)])
            with self._lock:
                self._lines, self._bytes = len(known), self._size()
                self._append(meanwhile, reached_line(self.reached))
        finally:
            self._meanwhile = None


def _memory_of(caller: Caller) -> int:
    return CALLER_BYTES + len(caller.identity)


def end_callers_of_last_run(data_dir: Path, log_dir: Path) -> None:
    """End the callers that a crash has left open, at the end of the log. A member does this before
    it synchronises, because their sessions may have written through other members meanwhile."""
    journal = CallerJournal(FolderStore(data_dir / HISTORY_NAME))
    if any(caller.last == OPEN for caller in journal.known()):
        with (
            suppress(OperatorError, OSError, apsw.Error),  # storage reports what is wrong
            closing(LogReader(find_log(log_dir), cache_bytes=0)) as log,
        ):
            journal.end_orphans((), log.last())
