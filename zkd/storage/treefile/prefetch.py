"""Brings the pages of many znodes into the kernel's page cache at once, before they are read.

Prefetching is only a hint. No byte that it reads reaches a client or a transaction, and after any
failure the ordinary read waits for the disk by itself.

A `Descent` gets its pages by reads that never wait. At a page that is not in memory, the kernel is
told to read it, and the descent pauses. The WAL is ignored, because it was written recently.
"""

from __future__ import annotations

import resource
from collections import deque
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final

import apsw

from zkd.base import budget, syscalls
from zkd.storage.database import PAGE_BYTES, descriptor
from zkd.storage.treefile.descent import OVERFLOW_BYTES, Descent, is_interior

CREDIT: Final = 2000
"""The highest credit. A request that needs no lookup costs 1 while prefetching is on."""
DEBT: Final = 2000
"""The credit's lowest value below 0. A few misses do not make up for it."""
NEEDLESS_COST: Final = 100
"""The cost of a lookup whose pages are all in memory, which prefetching would repeat in vain."""
FETCH_S: Final = 0.00005
"""The CPU time of a fetch. A miss earns NEEDLESS_COST for each such time that the disk takes."""
WAIT_MAX_S: Final = FETCH_S * CREDIT / NEEDLESS_COST
WAIT_GROWTH: Final = 1.25
"""The most that one lookup raises the estimate of the disk's time. A long wait may have been one
for a CPU, so the estimate follows the short waits."""
FETCHES_MAX: Final = budget.PREFETCHES.of(budget.SMALL_BUDGET) // PAGE_BYTES
INTERIOR_MAX: Final = budget.INTERIOR_PAGES.of(budget.SMALL_BUDGET) // PAGE_BYTES
RUN_PAGES: Final = 32
"""The most overflow pages that are read at once. Those of one row usually follow each other."""
ROOTS: Final = "SELECT name, rootpage FROM sqlite_schema WHERE typeof(rootpage) = 'integer'"


class Prefetcher:
    """Prefetches from the tree file of one thread, while that pays: while the waits for the disk
    would take longer than the second lookup of each znode."""

    def __init__(self) -> None:
        self.credit = 0
        """Prefetching is on while this is positive. The caller subtracts 1 for each request."""
        self._wait_s = WAIT_MAX_S
        """The estimated time for which a lookup waits if it needs the disk."""
        self._blocks = _blocks_read()
        self._db: Any = None
        self._path = Path()
        self._file: Any = None
        """The `PageCache` of the connection's descriptor, from the first fetch on."""
        self._index_root = 0
        self._table_root = 0
        self._interior: dict[int, bytes] = {}

    def follow(self, db: apsw.Connection, path: Path) -> None:
        """Prefetch for this connection to the tree file at `path`, instead of any earlier one."""
        self._db, self._path = db, path
        self._file = None
        self._interior.clear()

    def note_fast_read(self) -> None:
        """Count a lookup that has not waited. While prefetching is on, `begin` has counted it."""
        if self.credit <= 0:
            self._count_hit()

    def note_slow_read(self, took_s: float) -> None:
        """Count a lookup as a miss, unless the thread has only waited for a CPU."""
        blocks = _blocks_read()
        if blocks == self._blocks:
            self.note_fast_read()
            return
        self._blocks = blocks
        self._wait_s = max(FETCH_S, min(took_s, self._wait_s * WAIT_GROWTH, WAIT_MAX_S))
        was_off = self.credit <= 0
        self._count_miss()
        if was_off and self.credit > 0:  # the file may have been compacted meanwhile
            self.follow(self._db, self._path)

    def _count_hit(self) -> None:
        self.credit = max(self.credit - NEEDLESS_COST, -DEBT)

    def _count_miss(self) -> None:
        self.credit = min(self.credit + round(NEEDLESS_COST * self._wait_s / FETCH_S), CREDIT)

    def begin(self, path: str, lists: bool = False) -> Descent | None:
        """Begin to fetch a znode, and with `lists` its children's names. Return the fetch if it
        awaits the disk."""
        if not self._open():
            return None
        fetch = Descent(path, lists, self._index_root, self._table_root)
        if not self.advance(fetch):
            self._count_miss()
            return fetch
        self._count_hit()
        return None

    def advance(self, fetch: Descent, wait: bool = False) -> bool:
        """Continue a fetch. Return True if it has ended, or False if it awaits a page. With `wait`,
        first wait for the page that it has awaited so far."""
        if not self._open():
            return True
        try:
            while fetch.page:
                page = self._interior.get(fetch.page)
                if page is None:
                    page = self._read(fetch, wait and fetch.is_awaited)
                if page is None:
                    return False
                fetch.step(page)
        except OSError:  # the file system may have no reads that do not wait
            self.credit = 0
        return True

    def fetch_all(self, paths: Iterable[str]) -> None:
        """Fetch znodes in parallel, and wait for all of them."""
        waiting: deque[Descent] = deque()
        for path in paths:
            fetch = self.begin(path)
            if fetch is not None:
                waiting.append(fetch)
                self._wait(waiting, FETCHES_MAX - 1)
        self._wait(waiting, 0)

    def _wait(self, waiting: deque[Descent], most: int) -> None:
        while len(waiting) > most:
            fetch = waiting.popleft()
            if not self.advance(fetch, True):
                waiting.append(fetch)

    def _open(self) -> bool:
        """Return whether the file can be read."""
        if not self._db:  # a closed connection's descriptor may belong to another file
            return False
        if self._file is None:
            try:
                roots: dict[Any, int] = dict(self._db.execute(ROOTS).fetchall())
                self._index_root = roots.get("path", 0)
                self._table_root = roots.get("node", 0)
                self._file = syscalls.PageCache(descriptor(self._db, self._path), PAGE_BYTES)
            except apsw.Error, OSError, UnicodeError:
                self.credit = 0
                return False
        return True

    def _read(self, fetch: Descent, wait: bool) -> bytes | None:
        """Return the next page of a fetch, or else have the disk deliver it."""
        page: bytes | None = self._file.read(fetch.page - 1, wait)
        if page is None:
            if not fetch.is_awaited:
                fetch.is_awaited = True
                pages = min(1 + max(fetch.overflow - 1, 0) // OVERFLOW_BYTES, RUN_PAGES)
                self._file.request(fetch.page - 1, pages)
        elif is_interior(page):
            if len(self._interior) >= INTERIOR_MAX:
                del self._interior[next(iter(self._interior))]
            self._interior[fetch.page] = page
        return page


def _blocks_read() -> int:
    return resource.getrusage(resource.RUSAGE_THREAD).ru_inblock
