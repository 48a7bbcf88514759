"""Returns the free pages of a database to the file system, while other processes read it.

With `auto_vacuum=INCREMENTAL`, SQLite can move a file's last pages into free ones, a few at a time.
It searches the list of free pages for each one, so the cost of a page grows with that list. A file
that is mostly free is therefore overwritten with a compact copy of itself, if the copy is small.

The file is cut at the next complete checkpoint. A file of release 1.1.0 or earlier lacks the
pointer map that the steps take, and gets it by being rewritten.
Such a tree is converted at the start if its copy fits, and otherwise by `VACUUM` once it is small.
A log is converted only in the second way, and is purged for that if it exceeds its share.
"""

from __future__ import annotations

import time
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

import apsw

from zkd.storage import database

FREE_BYTES_MIN: Final = 256 << 10
"""A file with fewer bytes in free pages is left as it is."""
UNUSED_S: Final = 20.0
"""How long pages stay free before they are returned, unless the volume needs them."""
PAGES_AT_ONCE: Final = 16
SHORT_LIST_BYTES: Final = 16 << 20
"""With this many bytes in free pages, the search of their list costs less than moving a page."""


class FreePages:
    """The free pages of one database. Only the thread that is using the connection may call
    `measure` and `release`."""

    def __init__(self, db: apsw.Connection) -> None:
        self._db = db
        self._page_bytes: int = db.pragma("page_size")
        self.is_incremental: bool = db.pragma("auto_vacuum") == database.INCREMENTAL
        self.used = self.free = 0
        """The bytes in used and in free pages."""
        self.due = 0
        """The bytes that are to be returned now."""
        self.returned = 0
        """The bytes returned so far."""
        self._unused = 0
        """The minimum of `free` in the present period."""
        self._period_ends = self._retry_at = self._copy_at = 0.0
        self.measure()

    def measure(self) -> None:
        """Read `used` and `free` from the database."""
        free: int = self._db.execute("PRAGMA freelist_count").get
        pages: int = self._db.execute("PRAGMA page_count").get
        self.used, self.free = (pages - free) * self._page_bytes, free * self._page_bytes
        self._unused = min(self._unused, self.free)

    def plan(self, now: float, rewrite_bytes: int, *, at_once: bool) -> None:
        """Set `due` to the pages that writes have not needed for a period, or to all if `at_once`.
        A file of an earlier release must have at most `rewrite_bytes` of content."""
        wanted = self.free if at_once else 0
        if now >= self._period_ends:
            wanted = max(wanted, self._unused)
            self._unused, self._period_ends = self.free, now + UNUSED_S
        is_possible = self.is_incremental or self.used <= rewrite_bytes
        if not is_possible or now < self._retry_at:
            self.due = 0
        elif wanted >= FREE_BYTES_MIN:
            self.due = wanted

    def release(self, step: int, seconds: float, copy_max: int = 0) -> None:
        """Return some of the due pages in one transaction, which writes less than `step` bytes and
        takes about `seconds`. A mostly free file with at most `copy_max` bytes of content returns
        all free pages instead. A full disk or a damaged page only postpones the work."""
        self.measure()
        before = self.used + self.free
        try:
            if not self.is_incremental:
                self._db.pragma("auto_vacuum", database.INCREMENTAL)
                self._db.execute("VACUUM")
                self.is_incremental = True
            elif self.used > min(copy_max, self.free - SHORT_LIST_BYTES) or not self._compact():
                self._move(min(self.due, self.free, step // 4), time.monotonic() + seconds)
        except apsw.CorruptError:
            self._retry_at = time.monotonic() + UNUSED_S
        except apsw.Error as error:
            if not database.is_full(error, self._db):
                raise
            self._retry_at = time.monotonic() + 1.0
        finally:
            if self._db.in_transaction:
                self._db.execute("ROLLBACK")
        self.measure()
        gained = max(0, before - self.used - self.free)
        self.returned += gained
        self.due = max(0, min(self.due - gained, self.free)) if gained else 0

    def _move(self, size: int, deadline: float) -> None:
        self._db.execute("BEGIN IMMEDIATE")
        for _ in range(0, size, PAGES_AT_ONCE * self._page_bytes):
            self._db.execute(f"PRAGMA incremental_vacuum({PAGES_AT_ONCE})").fetchall()
            if time.monotonic() >= deadline:
                break
        self._db.execute("COMMIT")

    def _compact(self) -> bool:
        """Do what VACUUM does, but keep the copy on the file's volume instead of in memory. Returns
        False if that fails, and then for a period."""
        if time.monotonic() < self._copy_at:
            return False
        db, copy = self._db, compact_copy(Path(self._db.filename))
        try:
            _write_copy(db, copy)
            source = apsw.Connection(str(copy), apsw.SQLITE_OPEN_READONLY, db.open_vfs)
            with closing(source), db.backup("main", source, "main") as backup:
                backup.step()
        except apsw.Error, OSError:  # if the cause is the file itself, `_move` meets it too
            self._copy_at = time.monotonic() + UNUSED_S
            return False
        finally:
            with suppress(OSError):
                copy.unlink()
        return True


def _write_copy(db: apsw.Connection, copy: Path) -> None:
    """Write a compact copy of a database, without syncing it."""
    copy.unlink(missing_ok=True)
    synchronous = db.pragma("synchronous")
    try:
        db.pragma("synchronous", "off")
        db.execute("VACUUM INTO ?", (str(copy),))
    finally:
        db.pragma("synchronous", synchronous)


def compact_copy(path: Path) -> Path:
    """Return the temporary file through which a database shrinks. A crash can leave it."""
    return path.with_name(f".{path.name}.compact")
