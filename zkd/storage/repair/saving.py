"""Saving open databases to their original paths after their files were removed or moved.

What is open is complete: main file, WAL and shared memory stay with the process, whatever happens
to their names. SQLite's backup reads it by the open connection, so all that was committed is in the
copy. A copy is synced before it gets its name.

SQLite neither removes nor checkpoints anything under the name of a database whose main file no
longer has that name. So the old connections can be closed when the copy is there.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

import apsw

from zkd.base.errors import OperatorError
from zkd.base.system.files import sync_file, sync_folder
from zkd.storage import database, identity
from zkd.storage.files import SAVED, WAL_SUFFIXES, database_files
from zkd.storage.repair.aside import RESCUED, Folders, remove_empty
from zkd.storage.treefile.generation import remove_tree
from zkd.storage.treefile.schema import put_meta

PAGES: Final = 2048
"""Copied between two signs of life."""


def require_same_volume(folder: Path, device: int) -> None:
    """OperatorError unless a directory, or the place where it was, is on the file system with this
    number: the data of a volume that is not mounted any more must not be written beside it."""
    there = next(one for one in (folder, *folder.parents) if one.exists())
    if there.stat().st_dev != device:
        raise OperatorError(
            "the directory is now on a different file system from the open files",
            str(folder),
            "mount the volume of this directory again",
        )


def save(db: apsw.Connection, path: Path, alive: Callable[[], None]) -> None:
    """Write all that `db` holds into a new database at `path`, durably. OperatorError if that
    cannot be done; nothing has changed then."""
    fresh = path.with_name(path.name + SAVED)
    try:
        path.parent.mkdir(parents=True, exist_ok=True)
        remove_tree(fresh)
        _copy(db, fresh, alive)
        sync_file(fresh)
        fresh.rename(path)
        for suffix in WAL_SUFFIXES:  # of the lost database: all that they hold is in the copy
            path.with_name(path.name + suffix).unlink(missing_ok=True)
        sync_folder(path.parent)
    except (apsw.Error, OSError) as e:
        with suppress(OSError):
            remove_tree(fresh)
        full = database.is_full(e)
        mend = (
            "free disk space"
            if full
            else "check that this user can write there, or move the directory back"
        )
        raise OperatorError(f"the open files cannot be saved: {e}", str(path), mend) from e


def _copy(db: apsw.Connection, target: Path, alive: Callable[[], None]) -> None:
    with closing(apsw.Connection(str(target))) as copy:
        copy.pragma("journal_mode", "OFF")
        copy.pragma("synchronous", "OFF")
        with copy.backup("main", db, "main") as backup:
            while not backup.done:
                backup.step(PAGES)
                alive()


def require_room(tree: Path) -> None:
    """Raises OperatorError if the disk has no room for a copy of this tree."""
    needed = sum(path.stat().st_size for path in database_files(tree) if path.exists())
    if shutil.disk_usage(tree.parent).free < needed:
        what = (
            "this server's data cannot be moved aside, so it is not replaced with the leader's data"
        )
        raise OperatorError(what, str(tree.parent), f"free {needed // 1_000_000 + 1} MB there")


def rescue(tree: apsw.Connection, zxid: int, data_dir: Path, alive: Callable[[], None]) -> Path:
    """Copy the open tree, which is at `zxid`, durably; the copy. Raises OperatorError."""
    folder = data_dir / Folders(data_dir, data_dir).new_set(RESCUED)
    path = folder / f"snapshot.{zxid:x}.zkd"
    try:
        save(tree, path, alive)
    except OperatorError as error:
        remove_empty(folder)
        what = f"this server's data is not replaced with the leader's data because {error.what}"
        raise OperatorError(what, error.where, error.mend) from error
    with closing(apsw.Connection(str(path))) as copy:
        copy.pragma("journal_mode", "DELETE")
        put_meta(copy, {identity.META_KEY: identity.read(data_dir).text()})
    sync_folder(data_dir)
    return path


def count_rescued(data_dir: Path) -> int:
    """The number of copies that no operator has removed yet."""
    return sum(1 for _ in data_dir.glob(f"{RESCUED}-*/snapshot.*.zkd"))
