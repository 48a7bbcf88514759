"""Copies open databases to new files.

If a running server's files are removed or moved, `OpenFiles` writes them back by SQLite's backup,
which reads through the open connection and so has every commit. Closing the old connections is then
safe: SQLite neither removes nor checkpoints anything for a file that has lost its name. `rescue`
copies a member's tree before a leader's snapshot replaces committed data. That copy stays in
`dataDir/rescued-DATE-TIME` until an operator removes it.

If the files were moved, their new directory is only a stale copy. Other files that were put in
their place are moved to `found-DATE-TIME`.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

import apsw

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.system.files import replace_bytes, replacing, sync_file, sync_folder
from zkd.base.system.folder_watch import FolderWatch
from zkd.storage import database, identity
from zkd.storage.errors import FilesLost
from zkd.storage.files import SAVED, SMALL_FILES, WAL_SUFFIXES, DirectoryLock, database_files
from zkd.storage.repair.aside import FOUND, RESCUED, Folders, put_aside, remove_empty
from zkd.storage.repair.presence import Presence, has_name
from zkd.storage.repair.recovery import explained
from zkd.storage.treefile.generation import remove_tree
from zkd.storage.treefile.schema import put_meta
from zkd.storage.treefile.writer import TreeWriter
from zkd.storage.txnlog.log import LogWriter
from zkd.storage.txnlog.mark import Mark, MarkClaims
from zkd.storage.txnlog.values import FILE_BYTES, ValueFile

PAGES: Final = 2048
"""The number of database pages that are copied between two signs of life to the supervisor."""


class OpenFiles:
    """Notices when a running server's files are removed or moved, and writes them again."""

    def __init__(
        self, log: LogWriter, tree: TreeWriter, mark: Mark, locks: list[DirectoryLock]
    ) -> None:
        data_dir, log_dir = tree.path.parent, log.path.parent
        self._folders = Folders(data_dir, log_dir)
        self._log, self._mark, self._locks = log, mark, locks
        self._volumes = {folder: folder.stat().st_dev for folder in (data_dir, log_dir)}
        self._small: dict[Path, bytes] = {}
        """The contents of myid and the other small files, to rewrite them if removed."""
        self._small_watch = FolderWatch()
        self._saved: set[Path] = set()
        """The removed or moved database files that have already been rewritten."""
        self.watch(tree)

    def watch(self, tree: TreeWriter) -> None:
        """Record the inodes of the open files, with `tree` as the current tree file."""
        self._tree = tree
        self._databases = [*database_files(self._log.path), *database_files(tree.path)]
        locks = [lock.path for lock in self._locks]
        self._presence = Presence([*self._databases, self._mark.path, *locks])

    def lost(self) -> dict[Path, str]:
        """Map each file that was removed or moved to its new name, or to "" if it was removed."""
        lost = {path: self._presence.moved_to(path) for path in self._presence.lost()}
        return lost | {file.path: "" for file in self._lost_values()}

    def _lost_values(self) -> list[ValueFile]:
        files = self._log.values.files.values()
        return [file for file in files if file.fd >= 0 and not has_name(file.fd, file.path)]

    def remember_small_files(self) -> None:
        """Cache the contents of SMALL_FILES, such as myid, so that `save` can recreate them."""
        if not self._small_watch.has_changed(self._folders.data):
            return
        for path in (self._folders.data / name for name in SMALL_FILES):
            if path not in self._small or path.suffix in (".json", ".key"):  # these can change
                with suppress(OSError):  # not created yet, or not readable by this user
                    self._small[path] = path.read_bytes()

    def check(self, claims: MarkClaims) -> list[Path]:
        """Recreate removed lock and mark files, and return their paths. `claims` is the mark file's
        record of what is durable. Raises FilesLost if a data file was removed or moved."""
        if values := self._lost_values():
            raise FilesLost(", ".join(str(file.path) for file in values))
        lost = self._presence.lost()
        if not lost:
            self.remember_small_files()
            return lost
        if not set(self._databases).isdisjoint(lost):
            raise FilesLost(", ".join(map(str, lost)))
        for lock in self._locks:
            if lock.path in lost:
                lock.renew()
        if self._mark.path in lost:
            self._mark.renew(claims)
        self.watch(self._tree)
        return lost

    def save(self, claims: MarkClaims, alive: Callable[[], None]) -> list[Path]:
        """Recreate removed or moved files durably, while no thread uses the databases. Files in the
        way are moved to new directories, which are returned. `claims` records what is durable, and
        `alive` is a heartbeat. A failure may be retried."""
        lost = set(self._presence.lost()) - self._saved
        moved: list[Path] = []
        for folder, device in self._volumes.items():
            require_same_volume(folder, device)
        values = [file for file in self._lost_values() if file.path not in self._saved]
        for db, path in ((self._tree.db, self._tree.path), (self._log.db, self._log.path)):
            is_log = db is self._log.db
            others = [file.path for file in values] if is_log else []
            if path in lost and on_disk.exists(path):
                others += database_files(path) + (self._log.values.unlisted() if is_log else [])
            if others := [other for other in others if on_disk.exists(other)]:
                self._folders.data.mkdir(parents=True, exist_ok=True)
                moved += put_aside(self._folders, others, FOUND)
            for file in values if is_log else ():
                _save_values(file)
                self._saved.add(file.path)
                alive()
            if set(database_files(path)).isdisjoint(lost):
                continue
            save(db, path, alive)
            self._saved.update(database_files(path))
        with explained(self._folders.log, ""):
            if self._mark.path in lost:
                self._mark.renew(claims)
            for path, content in self._small.items():
                if not on_disk.exists(path):
                    replace_bytes(path, content, sync="content and name")
        return moved


def require_same_volume(folder: Path, device: int) -> None:
    """Raise OperatorError unless `folder`, or its nearest existing ancestor, is on the file system
    `device`. The data of an unmounted volume must not be written to its mount point."""
    existing = next(path for path in (folder, *folder.parents) if on_disk.exists(path))
    if existing.stat().st_dev != device:
        raise OperatorError(
            "the directory is now on a different file system from the open files",
            str(folder),
            "mount the volume of this directory again",
        )


def save(db: apsw.Connection, path: Path, alive: Callable[[], None]) -> None:
    """Copy `db` to `path` durably, calling the heartbeat `alive`. OperatorError means no change."""
    fresh = path.with_name(path.name + SAVED)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        remove_tree(fresh)
        _copy(db, fresh, alive)
        sync_file(fresh)
        fresh.rename(path)
        for suffix in WAL_SUFFIXES:  # the copy includes their contents
            path.with_name(path.name + suffix).unlink(missing_ok=True)
        sync_folder(path.parent)
    except (apsw.Error, OSError) as e:
        with suppress(OSError):
            remove_tree(fresh)
        raise _not_saved(path, e) from e


def _save_values(file: ValueFile) -> None:
    """Copy an open value file to its path durably. OperatorError means no change."""
    draft = file.path.with_name(file.path.name + SAVED)
    try:
        file.path.parent.mkdir(parents=True, exist_ok=True)
        with replacing(file.path, sync="content and name", mode=0o600, draft=draft) as copy:
            while piece := os.pread(file.fd, FILE_BYTES, copy.tell()):
                copy.write(piece)
    except OSError as e:
        raise _not_saved(file.path, e) from e


def _not_saved(path: Path, error: Exception) -> OperatorError:
    mend = "check that this user can write there, or move the directory back"
    if database.is_full(error):
        mend = "free disk space"
    return OperatorError(f"the open files cannot be saved: {error}", str(path), mend)


def _copy(db: apsw.Connection, target: Path, alive: Callable[[], None]) -> None:
    with database.writing(apsw.Connection(str(target))) as copy:
        copy.pragma("journal_mode", "OFF")
        copy.pragma("synchronous", "OFF")
        with copy.backup("main", db, "main") as backup:
            while not backup.done:
                backup.step(PAGES)
                alive()


def require_room(tree: Path) -> None:
    """Raise OperatorError if the disk has no room for a copy of this tree."""
    needed = sum(path.stat().st_size for path in database_files(tree) if on_disk.exists(path))
    if shutil.disk_usage(tree.parent).free < needed:
        what = (
            "this server's data cannot be moved aside, so it is not replaced with the leader's data"
        )
        raise OperatorError(what, str(tree.parent), f"free {needed // 1_000_000 + 1} MB there")


def rescue(tree: apsw.Connection, zxid: int, data_dir: Path, alive: Callable[[], None]) -> Path:
    """Copy the open tree file, at `zxid`, to a new rescued-* directory; return the copy's path."""
    folder = data_dir / Folders(data_dir, data_dir).new_set(RESCUED)
    path = folder / f"snapshot.{zxid:x}.zkd"
    try:
        save(tree, path, alive)
    except OperatorError as error:
        remove_empty(folder)
        what = f"this server's data is not replaced with the leader's data because {error.what}"
        raise OperatorError(what, error.where, error.mend, code=error.code) from error
    with database.writing(apsw.Connection(str(path))) as copy:
        copy.pragma("journal_mode", "DELETE")
        put_meta(copy, {identity.META_KEY: identity.read(data_dir).text()})
    sync_folder(data_dir)
    return path


def count_rescued(data_dir: Path) -> int:
    """Return how many trees, saved before a leader's snapshot replaced them, are in dataDir."""
    return sum(1 for _ in data_dir.glob(f"{RESCUED}-*/snapshot.*.zkd"))
