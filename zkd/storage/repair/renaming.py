"""Renames an earlier version's log.db and log.mark to transactions.db and transactions.mark.

SQLite finds a WAL, which may hold the only copy of transactions, by the name of its database. So
the files beside the database first get their new names as links; then the database is renamed, and
the old names are removed. After a power failure at any point, the database finds its other files.
The caller must hold the directory's lock.
"""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from zkd.base import failpoints, on_disk
from zkd.base.errors import OperatorError
from zkd.base.system.files import sync_file, sync_folder
from zkd.storage.files import LOG_NAME, MARK_NAME, OLD_LOG_NAME, OLD_MARK_NAME, WAL_SUFFIXES

COMPANIONS = (
    *((OLD_LOG_NAME + suffix, LOG_NAME + suffix) for suffix in WAL_SUFFIXES),
    (OLD_MARK_NAME, MARK_NAME),
)


def rename_old_files(folder: Path) -> None:
    """Rename the log in dataLogDir if it has its old name. Raises OperatorError for two logs."""
    old, new = folder / OLD_LOG_NAME, folder / LOG_NAME
    if not on_disk.exists(old):
        if on_disk.exists(new):
            _remove_old(folder)
        return
    if on_disk.exists(new):
        raise OperatorError(
            f"there are two logs: {OLD_LOG_NAME}, from an earlier version of zkd, and {LOG_NAME}",
            str(folder),
            "move the log that you do not want to another directory, together with its -wal file "
            f"and its mark file ({OLD_MARK_NAME} or {MARK_NAME})",
            code="two_logs",
        )
    for before, after in COMPANIONS:
        (folder / after).unlink(missing_ok=True)  # left by an interrupted renaming
        if on_disk.exists(folder / before):
            _link_or_copy(folder / before, folder / after)
    sync_folder(folder)
    failpoints.hit("names.beside")
    old.rename(new)
    sync_folder(folder)
    failpoints.hit("names.renamed")
    _remove_old(folder)


def _link_or_copy(before: Path, after: Path) -> None:
    """Give a file a second name, by a copy if the file system has no hard links."""
    try:
        os.link(before, after)
    except OSError:
        shutil.copy2(before, after)
        sync_file(after)


def _remove_old(folder: Path) -> None:
    for before, _ in COMPANIONS:
        (folder / before).unlink(missing_ok=True)
