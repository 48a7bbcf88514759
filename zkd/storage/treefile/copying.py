"""Copies a tree file page by page, for a snapshot, a backup, a restore or another member.

Pages also carry damage and deleted data, so a copy may be used only after `finish_copy`. Whenever
pages do not serve, the caller copies rows, which names a damaged znode and leaves other damage
behind.

Rows are also copied in these cases:

- The history has omitted values, a plugin writes the snapshot, or the tree is still fuzzy.
- The file has an earlier format, no pointer map, or pages other than 4 KB, as a snapshot that was
  written by rows does.
- Its free pages exceed a sixteenth of the used ones, or it is about three times as large as its
  znodes.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing
from pathlib import Path
from typing import Any, Final

import apsw

from zkd.base import budget
from zkd.storage import database, formats
from zkd.storage.errors import TreeDamaged
from zkd.storage.space.shrinking import FREE_BYTES_MIN, FreePages
from zkd.storage.treefile import schema
from zkd.storage.treefile.btree import REPORT_PAGES
from zkd.storage.treefile.generation import remove_tree, sync_generation
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.stored_settings import settle_owners
from zkd.storage.treefile.verification import (
    PageProgress,
    VerifiedTree,
    in_znodes,
    quiet,
    verify_pages,
)
from zkd.tree.settings import TreeSettings

RUN_PAGES: Final = budget.PAGE_RUN.most // database.PAGE_BYTES
FREE_SHARE: Final = 16
"""A file is not copied by pages if its free pages exceed 1/FREE_SHARE of the used ones."""
SPARSE: Final = 3
"""A file is not copied by pages if it is over this many times as large as its znodes."""
ROW_BYTES: Final = 150
"""The estimated size of a znode without its path and data."""
_WAL_FLAGS: Final = slice(18, 20)
"""The bytes of the file's header that are 2 in WAL mode, and otherwise 1."""
_CONTENT_KEYS: Final = ("format", "since", "zxid", "digest", "node_count", "data_bytes")
"""The keys of `meta` that describe the tree, and not the server that has it."""

Run = tuple[int, bytes]
"""Adjacent pages, as (offset in the file, content)."""
Edit = Callable[[apsw.Connection], None]
"""A function that changes a copy, within a transaction, before the copy is verified."""


def can_copy_pages(tree: TreeReader) -> bool:
    """Return whether a tree's file is like a newly written one, and not much larger."""
    pages = FreePages(tree.db)
    content = tree.data_bytes + ROW_BYTES * tree.node_count
    return (
        schema.read_meta(tree.db)["format"] == formats.TREE
        and tree.db.pragma("page_size") == database.PAGE_BYTES
        and tree.fuzzy_upto <= tree.zxid
        and pages.is_incremental
        and pages.free <= pages.used // FREE_SHARE + FREE_BYTES_MIN
        and pages.used <= SPARSE * content + FREE_BYTES_MIN
    )


def copy_pages(
    tree: TreeReader, path: Path, edit: Edit, progress: PageProgress = quiet
) -> VerifiedTree | None:
    """Write a verified copy of a tree to a missing or empty file, without syncing it. Returns None,
    and leaves no file, if the caller must copy rows instead. `progress` counts znodes. Raises
    OSError and apsw errors."""
    verified, report = None, in_znodes(progress, tree.node_count)
    try:
        if can_copy_pages(tree):
            write_runs(path, read_runs(tree, lambda done, of: report(done, 2 * of)))
            verified = finish_copy(path, edit, lambda done, of: report(of + done, 2 * of))
            report(1, 1)
    finally:
        if verified is None:
            remove_tree(path)
    return verified


def read_runs(tree: TreeReader, progress: PageProgress = quiet) -> Iterator[Run]:
    """Yield all pages as the reader sees them, in any order, as those of a file without a WAL."""
    sink = _Sink()
    try:
        with closing(apsw.Connection("pages", vfs=sink.name)) as db:
            db.pragma("journal_mode", "off")
            db.pragma("cache_size", 1)
            with db.backup("main", tree.db, "main") as backup:
                while not backup.done:
                    backup.step(RUN_PAGES)
                    yield from sink.file.take()
                    progress(backup.page_count - backup.remaining, backup.page_count)
    finally:
        sink.unregister()


def write_runs(path: Path, runs: Iterable[Run]) -> None:
    """Write pages to a missing or empty file. A new file gets the mode that SQLite would use."""
    flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW
    with open(os.open(path, flags, 0o644), "wb") as file:
        for offset, pages in runs:
            file.seek(offset)
            file.write(pages)


def finish_copy(path: Path, edit: Edit, progress: PageProgress = quiet) -> VerifiedTree | None:
    """Edit a file of copied pages, remove all deleted data from it, and verify the result. Returns
    None if it is damaged. Raises OSError, and apsw's errors about the disk."""
    try:
        with database.writing(_open_copy(path)) as db:
            schema.TreeMeta.read(db, path)  # an edit would give damaged values a new checksum
            with db:
                edit(db)
                pages = db.pragma("page_count")
                for _ in range(0, min(db.pragma("freelist_count"), pages), REPORT_PAGES):
                    progress(0, pages)
                    db.execute(f"PRAGMA incremental_vacuum({REPORT_PAGES})").fetchall()
            if db.pragma("freelist_count"):
                return None
    except database.DISK_ERRORS:
        raise
    except apsw.Error, TreeDamaged, UnicodeDecodeError, TypeError:  # damage has any type
        return None
    return verify_pages(path, progress, wipes=True)


def _open_copy(path: Path) -> apsw.Connection:
    """Open a file that nobody uses yet, for writing without a journal or syncs."""
    db = apsw.Connection(str(path))
    db.pragma("journal_mode", "off")
    db.pragma("synchronous", "off")
    return db


def replace_owner(db: apsw.Connection, values: Mapping[str, int | bytes | str]) -> None:
    """Replace what a copy's `meta` says about its server. `values` must have ID and generation."""
    db.execute(f"DELETE FROM meta WHERE key NOT IN {_CONTENT_KEYS}")
    schema.put_tree_meta(db, dict(values))


def as_generation(generation: int, tree_id: bytes, settings: TreeSettings) -> Edit:
    """Return the edit that makes a copy the tree-`generation`.db of the log `tree_id`."""

    def edit(db: apsw.Connection) -> None:
        replace_owner(db, {"id": tree_id, "generation": generation})
        settle_owners(db, settings)

    return edit


def finish_generation(path: Path, verified: VerifiedTree, settings: TreeSettings) -> None:
    """Complete a verified copy as `GenerationWriter.finish` completes its file."""
    digest = schema.signed(verified.digest) if settings.digest_enabled else 0
    with database.writing(_open_copy(path)) as db, db:
        schema.put_tree_meta(db, {"digest": digest})
    sync_generation(path)


class _SinkFile:
    """A file of apsw's VFS interface that is always empty, and collects what is written to it."""

    def __init__(self) -> None:
        self._runs: list[tuple[int, list[bytes]]] = []
        self._end = -1

    def take(self) -> list[Run]:
        runs, self._runs, self._end = self._runs, [], -1
        return [(offset, b"".join(pages)) for offset, pages in runs]

    def xWrite(self, page: bytes, offset: int) -> None:
        if offset == 0:
            first = bytearray(page)
            first[_WAL_FLAGS] = b"\1\1"
            page = bytes(first)
        if offset != self._end:
            self._runs.append((offset, []))
        self._runs[-1][1].append(bytes(page))
        self._end = offset + len(page)

    def xRead(self, amount: int, offset: int) -> bytes:
        return b""

    def _nothing(self, *_: object) -> bool:
        return False

    xFileSize = xFileControl = xCheckReservedLock = xDeviceCharacteristics = _nothing
    xSectorSize = xLock = xUnlock = xSync = xTruncate = xClose = _nothing


class _Sink(apsw.VFS):
    """The destination of a backup by SQLite, which has no other way to give out its pages."""

    def __init__(self) -> None:
        self.name = f"pages-{id(self)}"
        self.file = _SinkFile()
        super().__init__(self.name, "")

    def xOpen(self, name: object, flags: list[int]) -> Any:
        return self.file

    def xAccess(self, pathname: str, flags: int) -> bool:
        return False

    def xFullPathname(self, name: str) -> str:
        return name
