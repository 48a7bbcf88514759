"""Startup recovery, which opens a server's log and tree file or explains why it cannot.

The log records the N of its tree-N.db. A first start creates the log with N = 0, then the tree
file, and only then records the real N, so a crash leaves nothing that could be mistaken for data.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import apsw

from zkd.base import failpoints, on_disk
from zkd.base.bus.messages import Txn
from zkd.base.errors import OperatorError
from zkd.base.system.files import sync_folder
from zkd.storage import database, identity
from zkd.storage.errors import LogBehind, LogCorrupt, LogMissing, TreeDamaged, inaccessible
from zkd.storage.files import (
    END_SESSIONS_NAME,
    IDENTITY_NAME,
    LOG_NAME,
    MARK_NAME,
    PERMIT_NAME,
    SAVED,
    TREE_FILE,
    UNPACKED,
    tree_path,
)
from zkd.storage.repair.agreement import (
    GO_ON,
    MEND_LOG,
    MEND_MEMBER,
    MEND_OLD_TREE,
    MEND_TREE,
    MEND_WAL,
    missing,
    tree_fault,
    was_copied_before_tree,
)
from zkd.storage.repair.check import EMPTY_LOG, check_tree_file, last_durable, tree_digest
from zkd.storage.repair.lost_log import replace_lost_log
from zkd.storage.repair.old_pages import has_damaged_page, keep_only_rows_above
from zkd.storage.repair.renaming import rename_old_files
from zkd.storage.settings import StorageSettings
from zkd.storage.snapshots.renewal import end_sessions_as_ordered, end_sessions_of
from zkd.storage.treefile import schema, stored_settings
from zkd.storage.treefile.migration import Migration, migrated
from zkd.storage.treefile.reader import TreeReader, main_zxid
from zkd.storage.treefile.writer import TreeWriter
from zkd.storage.txnlog.keeper import WAL_START_BYTES
from zkd.storage.txnlog.log import MAX_ZXID, LogWriter
from zkd.storage.txnlog.mark import Mark, committed_in
from zkd.storage.txnlog.replay import EffectsOf, replayed_txn
from zkd.tree.effects import Effect

Progress = Callable[[int, int], None]
"""A progress callback, which takes the number of items done and the total."""

REPLAY_ROWS = 10_000
"""The number of replayed transactions from which the tree file is written before the server starts,
so that the other processes need not replay them too."""
PROGRESS_ROWS = 256
GROUP_BYTES = 8 << 10
"""The bytes of replayed transactions that are passed to the tree writer together."""
FORGET_ROWS = 1000
GIVEN_UP_ROWS = 1000
"""The maximum number of discarded transactions that `zkd check --accept-log-end` lists."""


@dataclass(frozen=True)
class GivenUp:
    """What was discarded when a damaged or incomplete log was accepted as it is."""

    reason: str
    end: int
    """The zxid at which the log now ends."""
    promised: int
    """The zxid that the log should have reached. Transactions were lost if it is above `end`."""
    rows: tuple[tuple[int, bytes], ...]
    """The (zxid, body) of discarded transactions that were readable, at most GIVEN_UP_ROWS."""
    forgotten: int = 0
    """The zxid of the last damaged log row purged because the tree file has its changes, or 0."""
    snapshots: tuple[Path, ...] = ()
    """The paths to which snapshots were moved because they contain discarded transactions."""
    renewed: bool = False
    """Whether the data got a new ensemble ID and a higher epoch, and its sessions were ended."""


@dataclass
class Opened:
    """A server's open files, after the checks and before the replay."""

    log: LogWriter
    tree: TreeWriter
    mark: Mark
    created: bool
    must_synchronize: str = ""
    """Why this member may not vote until it has synchronized with a leader; "" if it may vote."""
    notes: list[str] = field(default_factory=list)
    """Warnings about the files, for the server's log."""
    given_up: GivenUp | None = None
    forgotten: int = 0
    """The zxid up to which the log was removed because of a damaged page, or 0."""
    migration: Migration | None = None
    """The result of converting the tree file to the current format; None if not needed."""
    committed: int = 0
    """The last zxid that is known to be committed, by the tree file or the mark file."""
    ends_sessions: bool = False
    """Whether a restore has asked that all sessions be ended once the log is replayed."""


@contextmanager
def explained(path: Path, mend: str) -> Iterator[None]:
    """Raise errors of SQLite and the system in the block as OperatorError about `path`. `mend` is
    the remedy if the file is damaged."""
    try:
        yield
    except (apsw.CorruptError, apsw.NotADBError, apsw.SQLError, UnicodeDecodeError) as e:
        raise TreeDamaged(f"the file is damaged: {e}", str(path), mend, code="file_damaged") from e
    except (apsw.Error, OSError) as e:
        if (refusal := inaccessible(path, e)) is None:
            raise
        raise refusal from e


def open_files(
    data_dir: Path,
    log_dir: Path,
    settings: StorageSettings,
    migrating: Progress | None = None,
    progress: Progress | None = None,
) -> Opened:
    """Open or create a server's files; the directories must be locked. `migrating` gets the
    progress of a format conversion. `progress` is called during a full check of the tree file."""
    rename_old_files(log_dir)
    try:
        return _open_files(data_dir, log_dir, settings, migrating, progress)
    except (LogMissing, LogBehind, TreeDamaged) as refusal:
        with explained(log_dir, MEND_LOG):
            note = replace_lost_log(data_dir, log_dir, settings)
        if not note:
            if not settings.commit_on_append:
                refusal.mend = f"{refusal.mend}. {MEND_MEMBER}"
            raise
    opened = _open_files(data_dir, log_dir, settings, migrating, progress)
    opened.notes.insert(0, note)
    return opened


def _open_files(
    data_dir: Path,
    log_dir: Path,
    settings: StorageSettings,
    migrating: Progress | None,
    progress: Progress | None,
) -> Opened:
    log_path = log_dir / LOG_NAME
    created = not on_disk.exists(log_path)
    if created:
        refuse_without_log(data_dir, log_dir, settings)
        if not settings.autocreate:
            (data_dir / PERMIT_NAME).unlink()
        (data_dir / IDENTITY_NAME).unlink(missing_ok=True)  # it named the data that are gone
    mark: Mark | None = None
    log: LogWriter | None = None
    tree: TreeWriter | None = None
    try:
        with explained(log_path, MEND_LOG):
            log = LogWriter(
                log_path,
                cache_bytes=settings.log_cache_bytes,
                vfs=settings.vfs,
                force_sync=settings.force_sync,
                values_threshold=settings.log_values_threshold if settings.purge else 0,
            )
            mark = Mark(log_dir)
            if log.meta.generation == 0:
                created = True
                _refuse_lost_log(log, mark, data_dir, settings.vfs)
                _fresh_tree(log, data_dir, 1, settings)
                log.replace(1, 0, None)
                sync_folder(log_dir)
            tree = open_tree_writer(log, data_dir, settings)
            opened = Opened(log, tree, mark, created)
            marked = committed_in(mark.claims, log.meta)
            if not created:
                _check_tree(opened, settings, progress)
                _check_log(opened, settings, progress)
            if not opened.must_synchronize:  # an incomplete log may be replaced by the right one
                for path in log.values.unlisted():
                    path.unlink()
            tree, opened.migration = migrated(log, tree, settings, migrating)
            opened.tree = tree
            opened.committed = max(
                tree.zxid, 0 if opened.must_synchronize else min(marked, log.end)
            )
            if on_disk.exists(data_dir / END_SESSIONS_NAME):
                if settings.commit_on_append or opened.committed > tree.zxid:
                    opened.ends_sessions = True
                else:  # a member replays only what its leader has committed
                    end_sessions_as_ordered(tree)
            database.extend_wal(log_path, min(settings.log_wal_bytes, WAL_START_BYTES))
        _remove_leftovers(data_dir, log_dir, log.meta.generation)
    except BaseException:
        for file in (tree, log, mark):
            if file is not None:
                file.close()
        raise
    return opened


def refuse_without_log(data_dir: Path, log_dir: Path, settings: StorageSettings) -> None:
    """Raise OperatorError if a server without a log may not create one, for example because the
    new log would hide other data. Changes nothing."""
    trees = [p for p in data_dir.glob("*") if TREE_FILE.match(p.name)]
    if trees:
        raise LogMissing(
            f"there is a tree ({trees[0].name}) but no {LOG_NAME}",
            str(log_dir),
            f"check whether dataLogDir has changed; if not, {MEND_LOG}",
        )
    saved = [*data_dir.glob(f"*{SAVED}"), *log_dir.glob(f"*{SAVED}")]
    if saved:
        raise OperatorError(
            "the server stopped while it was rewriting its removed files here, so the files are "
            "incomplete",
            str(saved[0]),
            "restore a snapshot (docs/repair.md)",
        )
    if any(on_disk.is_dir(folder / "version-2") for folder in (data_dir, log_dir)):
        from zkd.storage.apache.log_file import refuse_folders  # late: it slows every start

        refuse_folders(data_dir, log_dir)
    if not settings.autocreate and not on_disk.exists(permit := data_dir / PERMIT_NAME):
        raise OperatorError(
            "there is no data, and db.autocreate=false prevents starting without data",
            str(data_dir),
            f"restore the data; for a new server, create the file {permit}",
            code="no_data",
        )


def _refuse_lost_log(log: LogWriter, mark: Mark, data_dir: Path, vfs: str) -> None:
    """Raise LogBehind if a log that looks newly created has in fact lost its WAL. The evidence is a
    nonzero zxid in the mark file (the record of what was durable) or in a tree file."""
    durable = last_durable(data_dir, mark.claims, vfs)
    if durable:
        raise LogBehind(
            EMPTY_LOG.format(durable), str(log.path), end=0, promised=durable, mend=MEND_LOG
        )


def _fresh_tree(log: LogWriter, data_dir: Path, generation: int, settings: StorageSettings) -> None:
    """Durably create tree-`generation`.db with only the root and the /zookeeper znodes."""
    path = tree_path(data_dir, generation)
    for name in (path.name, path.name + "-wal", path.name + "-shm"):
        (data_dir / name).unlink(missing_ok=True)
    db = database.open_writer(path, synchronous="FULL", cache_bytes=0, vfs=settings.vfs)
    with db:
        schema.create_tree(db, log.meta.id, generation)
        schema.fill_fresh(db)
    db.close()
    sync_folder(data_dir)


def open_tree_writer(log: LogWriter, data_dir: Path, settings: StorageSettings) -> TreeWriter:
    """Open the tree file that belongs to a log. Raises TreeDamaged."""
    path = tree_path(data_dir, log.meta.generation)
    if not on_disk.exists(path) and settings.trust_empty and log.meta.purged_to == 0:
        _fresh_tree(log, data_dir, log.meta.generation, settings)
    if not on_disk.exists(path):
        raise TreeDamaged(
            f"{log.path} refers to this tree, which does not exist"
            + (", and no longer starts with the first transaction" if settings.trust_empty else ""),
            str(path),
            f"check whether dataDir has changed; if not, {MEND_TREE}",
            code="tree_missing",
        )
    main = main_zxid(path, settings.vfs)
    with explained(path, MEND_TREE):
        tree = TreeWriter(path, settings)
    if tree.id != log.meta.id or tree.generation != log.meta.generation:
        tree.close()
        raise TreeDamaged(
            f"this tree does not belong to {log.path}",
            str(path),
            f"use the tree and the log of the same server; failing that, {MEND_TREE}",
            code="files_mismatch",
        )
    if main is not None and not tree.based <= main <= tree.zxid:
        database.keep_wal(tree.db)  # a checkpoint would mix the two for good
        tree.close()
        raise TreeDamaged(
            "this file and its -wal file do not match; they may have been copied while their "
            "server was running",
            str(path),
            MEND_WAL,
            code="files_mismatch",
        )
    return tree


def _check_tree(opened: Opened, settings: StorageSettings, progress: Progress | None) -> None:
    """Raise TreeDamaged unless the log can continue from the tree file. A tree file behind its last
    recorded sync is an old copy or has lost part of its WAL, and must pass a full check."""
    log, tree, claims = opened.log, opened.tree, opened.mark.claims
    fault = tree_fault(log.meta, tree.zxid, tree.generation, claims)
    if not fault or (settings.trust_empty and tree.zxid == log.meta.purged_to == 0):
        return
    if tree.zxid < log.meta.purged_to:
        raise TreeDamaged(fault, str(tree.path), MEND_OLD_TREE)
    if stored_settings.has_foreign_log(tree.db, tree.path.parent, log.path.parent):
        mend = (
            "this is a copy, but dataLogDir contains the log of the original: copy that directory "
            "too"
        )
        raise TreeDamaged(fault, str(tree.path), mend, code="files_mismatch")
    _require_sound(opened, fault, progress)
    opened.notes.append(f"{fault}: the tree is intact, and the log brings it up to date")


def _require_sound(opened: Opened, fault: str, progress: Progress | None) -> None:
    """Check all of a tree file that is suspect for the reason `fault`; raise TreeDamaged for any
    defect. A missing digest is a defect: only the digest shows that all pages are of one moment."""
    tree = opened.tree
    if tree.zxid and not tree.digest:
        raise TreeDamaged(f"{fault}, and it has no digest", str(tree.path), MEND_OLD_TREE)
    _require_intact(tree, fault, progress, max(1, opened.log.count(tree.zxid)))


def _require_intact(tree: TreeWriter, fault: str, progress: Progress | None, rows: int) -> None:
    """Read all of a tree file, and raise TreeDamaged for any defect. `rows` is the total that
    `progress` is told."""

    def report(_what: str, _done: int, _total: int) -> None:
        if progress is not None:
            progress(0, rows)

    for finding in check_tree_file(tree.path, tree.id, report):
        raise TreeDamaged(f"{fault}; {finding.what}", str(tree.path), MEND_TREE)


def _check_log(opened: Opened, settings: StorageSettings, progress: Progress | None) -> None:
    """Check the log for lost transactions, and for damage above the tree file's zxid. After either,
    a member must synchronize with a leader. A standalone server raises LogBehind, unless the
    operator accepts the loss or the files were copied from a running server."""
    log, tree, claims = opened.log, opened.tree, opened.mark.claims
    if claims is None:
        opened.notes.append(
            f"{MARK_NAME} has no valid content, so it is unknown whether transactions are missing "
            "at the end of the log"
        )
    if has_damaged_page(log, progress, thorough=settings.accept_log_end):
        _require_intact(tree, f"{log.path} has a damaged page", progress, 1)
        keep_only_rows_above(log, tree.zxid)
        opened.forgotten = log.meta.purged_to
        opened.notes.append(
            f"{log.path} had a damaged page, so its transactions up to 0x{opened.forgotten:x} were "
            "removed; the tree already contains them; check the disk"
        )
    reason, promised = missing(log.meta, log.end, tree.zxid, claims)
    if not reason:
        reason, promised = _verify(opened)
    if settings.accept_log_end:
        _accept(opened, settings, reason, max(promised, log.end))
    elif not reason:
        return
    elif not settings.commit_on_append:
        log.mark_incomplete()  # the mark is about to be overwritten
        opened.must_synchronize = f"{log.path}: {reason}"
    elif _is_copy(opened, settings):
        _require_sound(opened, reason, progress)
        data_dir = tree.path.parent
        identity.write(data_dir, identity.read(data_dir).renewed(tree.zxid))
        end_sessions_of(tree)
        _accept(opened, settings, f"{reason}, as in a copy of a running server's files", promised)
    else:
        raise LogBehind(reason, str(log.path), end=log.end, promised=promised, mend=GO_ON)


def _is_copy(opened: Opened, settings: StorageSettings) -> bool:
    """Whether the tree file is ahead of the log because both were copied from a running server.
    False if another cause is possible: a separate dataLogDir, or forceSync=no."""
    log, tree = opened.log, opened.tree
    return (
        settings.force_sync
        and log.path.parent.samefile(tree.path.parent)
        and was_copied_before_tree(log.meta, log.end, tree.zxid, opened.mark.claims)
    )


def _verify(opened: Opened) -> tuple[str, int]:
    """Return (error, the log's last zxid) if a row that needs replay is damaged, else ("", 0)."""
    try:
        for _ in opened.log.verify(opened.tree.zxid):
            pass
    except LogCorrupt as e:
        return e.what, opened.log.end
    return "", 0


def _accept(opened: Opened, settings: StorageSettings, reason: str, promised: int) -> None:
    """Accept the data loss that `reason` describes, if any: drop the log's damaged rows, and set
    `opened.given_up`. `promised` is the zxid that the log should have reached."""
    log, tree, claims = opened.log, opened.tree, opened.mark.claims
    if not reason:
        forgotten = _forget_damaged(log, tree.zxid) or opened.forgotten
        opened.given_up = GivenUp("", log.end, log.end, (), forgotten)
        return
    good = tree.zxid
    if tree.zxid <= log.end:
        with suppress(LogCorrupt):
            for zxid, _ in log.verify(tree.zxid):
                good = zxid
    rows = tuple(log.unchecked(good, GIVEN_UP_ROWS))
    if settings.before_giving_up is not None:
        settings.before_giving_up(good, promised)
    log.give_up(good, tree.zxid, claims.cut if claims is not None else 0)
    forgotten = _forget_damaged(log, tree.zxid) or opened.forgotten
    opened.given_up = GivenUp(reason, good, promised, rows, forgotten)
    opened.notes.append(f"{reason}: accepted, the log ends at 0x{good:x}")


def _forget_damaged(log: LogWriter, tree_zxid: int) -> int:
    """Purge the log through its last damaged row up to `tree_zxid`; return its zxid, or 0."""
    forgotten = 0
    while True:
        try:
            for zxid, _ in log.verify(log.meta.purged_to):
                if zxid >= tree_zxid:
                    break
            return forgotten
        except LogCorrupt as e:
            if e.zxid > tree_zxid:
                return forgotten
            forgotten = e.zxid
            while log.meta.purged_to < e.zxid:
                log.purge(e.zxid, FORGET_ROWS)


def _remove_leftovers(data_dir: Path, log_dir: Path, generation: int) -> None:
    """Remove the trees of other generations, and the temporary files of killed processes."""
    for path in list(data_dir.glob(UNPACKED)):
        shutil.rmtree(path) if on_disk.is_dir(path) else path.unlink()
    for path in {*data_dir.glob(f"*{SAVED}"), *log_dir.glob(f"*{SAVED}")}:
        path.unlink()
    for path in list(data_dir.iterdir()):
        match = TREE_FILE.match(path.name)
        if match and int(match[1]) != generation:
            path.unlink()


def replay(
    opened: Opened,
    effects_of: EffectsOf,
    settings: StorageSettings,
    progress: Progress | None,
    upto: int = MAX_ZXID,
) -> int:
    """Apply the logged transactions that the tree lacks, up to `upto`, and return their number."""
    log, tree = opened.log, opened.tree
    total = log.count(tree.zxid) - log.count(upto)
    done = 0
    while done < total:
        with _reading(tree, settings) as reader:
            done += _replay_some(opened, effects_of(reader), done, total, progress)
        if done < total:
            tree.flush()
    if total >= REPLAY_ROWS:
        with database.unless_full(tree.db):  # the running server tries again
            tree.flush()
    failpoints.hit("recovery.replayed")
    if opened.ends_sessions:
        end_sessions_as_ordered(tree)
    return total


def renew_digest(tree: TreeWriter, settings: StorageSettings) -> None:
    """If digests are enabled but the tree has none, compute it by reading the whole tree."""
    if tree.digest or not settings.tree.digest_enabled:
        return
    with _reading(tree, settings) as reader:
        digest = tree_digest(reader)
    tree.set_digest(digest)


def _reading(tree: TreeWriter, settings: StorageSettings) -> closing[TreeReader]:
    cache_bytes = max(settings.tree_cache_bytes, settings.flush_bytes)  # other caches are empty
    return closing(TreeReader(tree.path, cache_bytes=cache_bytes, vfs=settings.vfs))


def _replay_some(
    opened: Opened,
    apply: Callable[[bytes], list[Effect]],
    done: int,
    total: int,
    progress: Progress | None,
) -> int:
    """Replay until the changes take as much memory as the two flushes of a running server, and
    return the number of transactions."""
    count, size, tree = 0, 0, opened.tree
    txns: list[Txn] = []
    for zxid, body in opened.log.verify(tree.taken):
        txns.append(replayed_txn(zxid, body, apply(body)))
        count, size = count + 1, size + len(body)
        is_reported = (done + count) % PROGRESS_ROWS == 0
        if size < GROUP_BYTES and done + count < total and not is_reported:
            continue
        tree.accumulate(txns)
        txns, size = [], 0
        if progress is not None and is_reported:
            progress(done + count, total)
        is_full = tree.pinned_bytes >= 2 * tree.settings.flush_bytes
        if done + count == total or is_full:
            break
    return count
