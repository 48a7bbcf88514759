"""Keeping a member's tree before a leader's snapshot replaces committed data.

The copy is a snapshot in `dataDir/rescued-DATE-TIME`. It stays until an operator removes it.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import apsw

from zkd.base.errors import OperatorError
from zkd.base.system.files import sync_folder
from zkd.storage import identity
from zkd.storage.files import with_beside
from zkd.storage.repair.aside import RESCUED, Folders, remove_empty
from zkd.storage.repair.saving import save
from zkd.storage.treefile.schema import put_meta


def require_room(tree: Path) -> None:
    """Raises OperatorError if the disk has no room for a copy of this tree."""
    needed = sum(path.stat().st_size for path in with_beside(tree) if path.exists())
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


def count(data_dir: Path) -> int:
    """The number of copies that no operator has removed yet."""
    return sum(1 for _ in data_dir.glob(f"{RESCUED}-*/snapshot.*.zkd"))
