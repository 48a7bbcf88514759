"""Converts a tree file from an earlier storage format, or one that cannot shrink, at startup.

All rows are copied to the next tree-N.db, with their old checksums, so damage stays detectable. The
copy is synced and compared, and takes effect with one commit of the log; an earlier crash changes
nothing. If the disk is too full or a page is unreadable, the server keeps the old file.
"""

from __future__ import annotations

import errno
import os
import shutil
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from itertools import islice, zip_longest
from pathlib import Path
from typing import Any, Final

import apsw

from zkd.base import failpoints
from zkd.base.errors import OperatorError
from zkd.base.system.files import open_descriptor, sync_file, sync_folder
from zkd.storage import database, formats
from zkd.storage.errors import inaccessible
from zkd.storage.files import tree_path
from zkd.storage.repair.agreement import MEND_TREE
from zkd.storage.settings import StorageSettings
from zkd.storage.treefile import schema
from zkd.storage.treefile.generation import remove_tree
from zkd.storage.treefile.writer import TreeWriter
from zkd.storage.txnlog.log import LogWriter

Progress = Callable[[int, int], None]
"""A progress callback, given (steps done, total). Each znode is two steps: write and read back."""

SLICE: Final = 1000
CACHE_BYTES: Final = 32 << 20
NODE_BYTES: Final = 400
"""The estimated bytes that a znode takes in a tree file, beyond twice its path and data."""

TABLES: Final = {
    "node": "parent, name, data, stat, acl, data_sum, stat_sum, acl_sum",
    "ephemeral": "owner, path",
    "special": "path, owner",
    "session": "id, timeout, sum",
}
"""The columns that are copied from each table of the old tree file, the key first."""
COPY: Final = (
    f"INSERT INTO main.node({TABLES['node']}) SELECT {TABLES['node']} FROM old.node"
    " WHERE (parent, name) {} (?, ?) ORDER BY parent, name LIMIT ?"
)
COPIED: Final = "SELECT parent, name FROM main.node WHERE rowid = last_insert_rowid()"


@dataclass(frozen=True)
class Migration:
    """The result of an attempt to convert a tree file to the current storage format."""

    old_format: int
    nodes: int
    seconds: float
    refusal: OperatorError | None = None
    """Why the tree keeps its old format; None if it was migrated."""


def migrated(
    log: LogWriter, tree: TreeWriter, settings: StorageSettings, progress: Progress | None
) -> tuple[TreeWriter, Migration | None]:
    """Convert the log's tree file to the current format, before any transaction is applied. Returns
    the writer to use (`tree` unless converted) and the result (None if not needed)."""
    old_format: Any = schema.read_meta(tree.db)["format"]
    if old_format == formats.TREE and tree.pages.is_incremental:
        return tree, None
    began = time.monotonic()
    path = tree_path(tree.path.parent, tree.generation + 1)
    remove_tree(path)
    try:
        _require_room(tree, path)
        _Copy(tree, path, settings.vfs, progress).run()
    except (apsw.Error, OSError, OperatorError, UnicodeDecodeError) as error:
        remove_tree(path)
        refusal = _refusal(error, tree)
        return tree, Migration(old_format, tree.node_count, time.monotonic() - began, refusal)
    new = TreeWriter(path, settings)
    try:
        log.name_tree(new.generation, is_converted=True)
    except BaseException:
        new.close()
        raise
    failpoints.hit("migration.switched")
    tree.close()
    remove_tree(tree.path)
    return new, Migration(old_format, new.node_count, time.monotonic() - began)


def _need(tree: TreeWriter) -> int:
    """Return an upper bound on the converted tree file's bytes, disregarding large ACLs."""
    return min(tree.pages.used * 5 // 4, 2 * tree.data_bytes + NODE_BYTES * tree.node_count)


def _require_room(tree: TreeWriter, path: Path) -> None:
    if shutil.disk_usage(path.parent).free < _need(tree):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), str(path))


def _refusal(error: Exception, tree: TreeWriter) -> OperatorError:
    """Return the error that explains why the tree keeps its format."""
    if isinstance(error, OperatorError):
        return error
    folder = tree.path.parent
    if database.is_full(error):
        need, free = (size >> 20 for size in (_need(tree), shutil.disk_usage(folder).free))
        return OperatorError(
            f"not enough space to migrate the tree to storage format {formats.TREE}: this takes "
            f"up to {need + 1} MB in addition to the current file, and {free} MB is free",
            str(folder),
            "free disk space and restart the server; until then it keeps using the old format, "
            "in which a large file does not shrink",
            code="disk_full",
        )
    return inaccessible(tree.path, error) or OperatorError(
        f"the tree cannot be written in storage format {formats.TREE}: {error}",
        str(tree.path),
        f"see `zkd check`; {MEND_TREE}",
    )


class _Copy:
    """Copies a tree file into the current storage format, and verifies the copy."""

    def __init__(self, tree: TreeWriter, path: Path, vfs: str, progress: Progress | None) -> None:
        self.tree = tree
        self.path = path
        self.vfs = vfs
        self.progress = progress
        self.done = 0

    def run(self) -> None:
        """Write, sync and verify the new tree file. Raises OperatorError, OSError, apsw errors."""
        self.path.touch(0o600)
        self.path.chmod(self.tree.path.stat().st_mode & 0o777)
        flags = apsw.SQLITE_OPEN_READWRITE | apsw.SQLITE_OPEN_URI
        db = apsw.Connection(str(self.path), flags=flags, vfs=self.vfs or None)
        with database.writing(db):
            for pragma in ("page_size = 4096", "journal_mode = OFF", "synchronous = OFF"):
                db.execute(f"PRAGMA main.{pragma}")
            db.pragma("auto_vacuum", database.INCREMENTAL, schema="main")
            db.pragma("cache_size", -CACHE_BYTES // 1024, schema="main")
            schema.create_tree(db, self.tree.id, self.tree.generation + 1)
            db.execute("ATTACH ? AS old", (self.tree.path.absolute().as_uri() + "?mode=ro",))
            with db:
                self._fill(db)
        failpoints.hit("migration.written")
        sync_file(self.path)
        sync_folder(self.path.parent)
        self._compare()
        failpoints.hit("migration.proven")

    def _step(self, nodes: int) -> None:
        self.done += nodes
        if self.progress is not None:
            self.progress(self.done, 2 * self.tree.node_count)

    def _fill(self, db: apsw.Connection) -> None:
        place, beyond = ("", ""), ">="
        while True:
            db.execute(COPY.format(beyond), (*place, SLICE))
            copied = db.changes()
            self._step(copied)
            if copied < SLICE:
                break
            last: Any = db.execute(COPIED).fetchone()
            place, beyond = last, ">"
        for table, columns in TABLES.items():
            if table != "node":
                db.execute(f"INSERT INTO main.{table} SELECT {columns} FROM old.{table}")
        schema.put_tree_meta(db, self._meta())

    def _meta(self) -> dict[str, int | str | bytes]:
        """Return the old tree's meta values, except the keys that describe the file itself."""
        own = ("format", "since", "generation")
        return {k: v for k, v in schema.read_meta(self.tree.db).items() if k not in own}

    def _compare(self) -> None:
        """Read the new tree file from disk; raise OperatorError if it differs from the old one."""
        drop_cached(self.path)
        with closing(database.open_reader(self.path, CACHE_BYTES, self.vfs)) as new:
            for table, columns in TABLES.items():
                key = ", ".join(columns.split(", ")[:2])
                rows = f"SELECT {columns} FROM {table} ORDER BY {key}"
                pairs = zip_longest(self.tree.db.execute(rows), new.execute(rows))
                while batch := list(islice(pairs, SLICE)):
                    if any(old != copy for old, copy in batch):
                        raise OperatorError(
                            "the copy of the tree differs from the original",
                            str(self.path),
                            "check the disk",
                            code="files_mismatch",
                        )
                    if table == "node":
                        self._step(len(batch))


def drop_cached(path: Path) -> None:
    """Drop a synced file from the page cache, so that it is read from the disk. This process must
    not have the database open (database.py)."""
    with open_descriptor(path, os.O_RDONLY) as fd:
        os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
