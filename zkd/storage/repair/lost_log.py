"""Lets an ensemble member that has lost its log start from its tree file and rejoin.

The lost log may have held acknowledged transactions, so the member gets a new log that is flagged
as incomplete, and does not vote until it has a leader's snapshot. Until then the tree file stays,
and the new log has the same ID as the lost one, so an operator can still put the lost log back.
"""

from __future__ import annotations

import time
from contextlib import closing
from pathlib import Path

import apsw

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.system.files import sync_file
from zkd.storage.files import (
    LOG_NAME,
    MARK_NAME,
    SAVED,
    TREE_FILE,
    TREES,
    database_files,
    value_files,
)
from zkd.storage.repair.aside import REPLACED, Folders, Move, folders_of, move, moves_aside
from zkd.storage.settings import StorageSettings
from zkd.storage.treefile.generation import remove_tree
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.txnlog.log import LogReader, LogWriter


def is_replaceable(settings: StorageSettings) -> bool:
    """Whether this server may start without its lost log and get the data from other members."""
    has_others = settings.rank is not None and settings.rank()[1] > 1
    return has_others and settings.autocreate and not settings.commit_on_append


def replace_lost_log(data_dir: Path, log_dir: Path, settings: StorageSettings) -> str:
    """Create a new log for the tree file if its log is missing, empty, unreadable or outdated.
    Returns a note for the operator, or "" if nothing was done. The directories must be locked."""
    trees = {int(match[1]): p for p in data_dir.glob(TREES) if (match := TREE_FILE.match(p.name))}
    if not (is_replaceable(settings) and trees):
        return ""
    if any(log_dir.glob(f"*-{LOG_NAME}")):
        return ""  # the new log of a restore or an import that was killed: its tree is unfinished
    path = trees.pop(min(trees))  # a later one may be a snapshot that was never installed
    try:
        with closing(TreeReader(path, vfs=settings.vfs)) as tree:
            tree_id, generation, zxid = tree.id, tree.generation, tree.zxid
        if not _is_lost(log_dir / LOG_NAME, tree_id, generation, settings):
            return ""
    except apsw.Error, OperatorError, UnicodeDecodeError:
        return ""
    draft = log_dir / (LOG_NAME + SAVED)
    remove_tree(draft)
    with closing(LogWriter(draft, cache_bytes=0, vfs=settings.vfs)) as log:
        # The number of earlier losses is unknown, and the history needs one that is new.
        log.succeed(tree_id, generation, zxid, losses=int(time.time()))
    sync_file(draft)
    databases = (log_dir / LOG_NAME, *trees.values())
    old = [
        *(file for database in databases for file in database_files(database)),
        *value_files(log_dir),
        log_dir / MARK_NAME,
    ]
    folders = Folders(data_dir, log_dir)
    moves = moves_aside(filter(on_disk.exists, old), folders.new_set(REPLACED))
    move(folders, [*moves, Move(draft, log_dir / LOG_NAME, aside=False)])
    aside = "".join(f"; the old files are in {folder}" for folder in folders_of(moves))
    return f"{log_dir} had no usable log for {path}: a new log starts at 0x{zxid:x}{aside}"


def _is_lost(path: Path, tree_id: bytes, generation: int, settings: StorageSettings) -> bool:
    """Whether the log is missing, unreadable, empty or older than the tree. The log of another tree
    does not count as lost, because two servers' files may have been exchanged."""
    if not on_disk.exists(path):
        return True
    try:
        with closing(LogReader(path, vfs=settings.vfs)) as log:
            meta = log.meta()
    except apsw.CorruptError, apsw.NotADBError:
        return True
    return meta.generation == 0 or (meta.id == tree_id and meta.generation < generation)
