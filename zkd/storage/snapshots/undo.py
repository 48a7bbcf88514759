"""Undoes a restore on a stopped server by moving the replaced files back.

The log comes back with its WAL, so no acknowledged transaction is missing. The current files are
kept too. If they have served clients, the data gets a new ensemble ID and its sessions end.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import apsw

from zkd.base import on_disk
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.errors import OperatorError
from zkd.storage import identity
from zkd.storage.database import is_full, leaving_no_trace
from zkd.storage.files import END_SESSIONS_NAME, IDENTITY_NAME, MARK_NAME, DiskReserve, find_log
from zkd.storage.repair.aside import (
    ABOUT,
    REPLACED,
    UNDONE,
    Folders,
    Move,
    common_zxid,
    folders_of,
    move,
    moves_aside,
    remove_empty,
    roll_back,
)
from zkd.storage.repair.renaming import rename_old_files
from zkd.storage.settings import StorageSettings
from zkd.storage.snapshots.renewal import (
    NEW_IDENTITY,
    Renewal,
    identity_moves,
    order_end_of_sessions,
)
from zkd.storage.snapshots.restore import (
    files_of,
    later_snapshots,
    locked,
    recover_once,
    with_stored_role,
    writing,
)
from zkd.storage.txnlog.log import LogReader, LogWriter
from zkd.storage.txnlog.mark import read_mark
from zkd.storage.txnlog.replay import EffectsOf


@dataclass(frozen=True)
class Undone:
    """The result of undoing a restore. The files in `folder` are back, and the files that they
    replaced are in the directories `moved`."""

    folder: Path
    zxid: int
    nodes: int | None
    """The number of znodes; None if the log could not be fully replayed into the tree yet."""
    moved: tuple[Path, ...]
    refusal: OperatorError | None
    """Why the server would refuse to start with these files; None if it starts."""
    ensemble: EnsembleIdentity | None = None
    """The ensemble identity given to the recovered files; None if they keep their old identity."""


def undo(
    data_dir: Path,
    log_dir: Path,
    settings: StorageSettings,
    *,
    effects_of: EffectsOf,
    folder: Path | None = None,
    before_replacing: Callable[[], None] = lambda: None,
    renewal: Renewal | None = None,
) -> Undone:
    """Bring back the files that the last restore moved aside, or the files in `folder`, a
    replaced-* or undone-* directory. If OperatorError is raised, nothing was changed.
    `before_replacing` is called while the current files are still in place."""
    for directory in (data_dir, log_dir):
        if not on_disk.is_dir(directory):
            raise OperatorError(
                "there is no such directory",
                str(directory),
                "specify the server's dataDir",
                code="directory_missing",
            )
    folders = Folders(data_dir, log_dir)
    renewal = renewal or Renewal()
    with locked(data_dir, log_dir):
        roll_back(folders)
        rename_old_files(log_dir)
        name = _wanted(folders, folder)
        before_replacing()
        renewed = None
        if _may_have_served(folders, name):
            renewed = renewal.of_restore(identity.read_or_empty(data_dir / name), folders, 0)
        ends = renewed is not None and not renewal.keep_sessions
        with writing(data_dir):
            exchange = partial(_exchange, folders, name, settings, renewed, ends_sessions=ends)
            moved = _with_reserve(log_dir, exchange)
    settings = with_stored_role(settings, folders)
    zxid, nodes, refusal = recover_once(data_dir, log_dir, settings, effects_of)
    return Undone(log_dir / name, zxid, nodes, moved, refusal, renewed)


def _may_have_served(folders: Folders, name: str) -> bool:
    """Whether the server may have served clients since its old files moved to directory `name`."""
    if identity.read_or_empty(folders.data).id or name != folders.sets(REPLACED, UNDONE)[0]:
        return True
    if not on_disk.exists(find_log(folders.log)):
        return False
    try:
        with leaving_no_trace(), closing(LogReader(find_log(folders.log))) as log:
            return log.first() is not None or log.last() != common_zxid(folders.log / name)
    except apsw.Error, OperatorError, UnicodeDecodeError:
        return True


def _wanted(folders: Folders, folder: Path | None) -> str:
    """Return the name of the directory to recover files from: `folder` if given, or else the
    directory of files replaced by the last restore. A restore that kept the log does not count."""
    replaced, undone = (
        [name for name in folders.sets(kind) if on_disk.exists(find_log(folders.log / name))]
        for kind in (REPLACED, UNDONE)
    )
    known = ", ".join(str(folders.log / name) for name in (*replaced, *undone))
    mend = (
        f"specify one of these directories: {known}"
        if known
        else "only a restore with --replace can be undone"
    )
    if folder is None:
        for name in folders.sets(REPLACED):
            if name in replaced:
                return name
            if on_disk.exists(folders.data / name / IDENTITY_NAME):
                what = "the last restore found no log to save, so it cannot be undone"
                again = "run `zkd restore FILE CONFIG --replace` with the tree-N.db there"
                older = f"; for older data, {mend}" if known else ""
                raise OperatorError(
                    what, str(folders.data / name), again + older, code="log_missing"
                )
        raise OperatorError(
            "there is no restore to undo", str(folders.log), mend, code="no_restore"
        )
    beside = {directory.resolve() for directory in folders.all}
    if folder.name not in (*replaced, *undone) or folder.resolve().parent not in beside:
        raise OperatorError(
            "this directory does not contain a log saved by a restore of this server",
            str(folder),
            mend,
            code="no_restore",
        )
    return folder.name


def _exchange(
    folders: Folders,
    name: str,
    settings: StorageSettings,
    renewed: EnsembleIdentity | None,
    *,
    ends_sessions: bool,
) -> tuple[Path, ...]:
    """Move the current files aside, and move the files in the subdirectories `name` back, with the
    identity `renewed` if given. Returns the directories of the files moved aside."""
    sources = [folder / name for folder in folders.all if on_disk.is_dir(folder / name)]
    _keep_promise(folders.log, find_log(folders.log / name), settings)
    back = [
        Move(path, folder.parent / path.name, aside=False)
        for folder in sources
        for path in sorted(folder.iterdir())
        if path.name != ABOUT and (path.name != IDENTITY_NAME or renewed is None)
    ]
    old_identity, new_identity = identity_moves(folders.data, renewed)
    present = [*files_of(folders.log), *files_of(folders.data), *old_identity]
    common = common_zxid(folders.log / name)
    if common is not None:
        present += later_snapshots(folders.data, common)
    present += [step.target for step in back if on_disk.exists(step.target)]
    aside = moves_aside(dict.fromkeys(present), folders.new_set(UNDONE))
    order = folders.data / f"restore-{END_SESSIONS_NAME}"
    try:
        if ends_sessions and not on_disk.exists(folders.data / name / END_SESSIONS_NAME):
            order_end_of_sessions(order)
            back.append(Move(order, folders.data / END_SESSIONS_NAME, aside=False))
        move(folders, [*aside, *new_identity, *back], common)
    finally:
        (folders.data / NEW_IDENTITY).unlink(missing_ok=True)
        order.unlink(missing_ok=True)
    (folders.data / name / IDENTITY_NAME).unlink(missing_ok=True)
    for folder in sources:
        remove_empty(folder)
    return folders_of(aside)


def _keep_promise(log_dir: Path, path: Path, settings: StorageSettings) -> None:
    """Raise the accepted epoch in the log at `path`, which undoing a restore brings back, to the
    member's present accepted epoch. Otherwise the member could follow an older leader."""
    claims, _ = read_mark(log_dir / MARK_NAME)
    if claims is None or not claims.accepted_epoch:
        return
    try:
        log = LogWriter(path, cache_bytes=settings.log_cache_bytes)
    except apsw.CorruptError, apsw.NotADBError, OperatorError:
        return  # it was damaged before: the next start reports that
    with closing(log):
        if log.meta.accepted_epoch < claims.accepted_epoch:
            log.set_epochs(claims.accepted_epoch, log.meta.current_epoch)


def _with_reserve(log_dir: Path, action: Callable[[], tuple[Path, ...]]) -> tuple[Path, ...]:
    """Run `action`; on a full disk, delete the file of reserved space and run it once more."""
    try:
        return action()
    except (OSError, apsw.Error) as error:
        if not is_full(error):
            raise
    DiskReserve(log_dir, 0).release()
    return action()
