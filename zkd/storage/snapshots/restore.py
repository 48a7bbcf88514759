"""Creates the files of a stopped server from a snapshot, for `zkd restore`.

`--keep-log` rebuilds the tree from the snapshot and the server's own log, whose digests show that
the two belong together. `--replace` gives the data a new ensemble ID, ends the sessions, and starts
a new log, which begins with the later transactions of any log that came with the snapshot. The new
files are written and checked first, and then take effect atomically. The old files move to a
directory `replaced-...`, from which undo.py can bring them back.
"""

from __future__ import annotations

import shlex
import shutil
import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field, replace
from enum import Enum
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Any

import apsw

from zkd.base import on_disk
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.errors import OperatorError
from zkd.base.jute import txn
from zkd.base.jute.codec import Malformed
from zkd.base.system.file_systems import require_features
from zkd.base.system.files import sync_file, sync_folder
from zkd.base.system.ownership import give_to_owner, make_folder
from zkd.storage import database, identity
from zkd.storage.apache import log_file
from zkd.storage.apache.conversion import write_tree_file
from zkd.storage.apache.snapshot_file import is_snapshot, zxid_of
from zkd.storage.database import leaving_no_trace
from zkd.storage.engine import Engine
from zkd.storage.errors import LogCorrupt
from zkd.storage.files import (
    END_SESSIONS_NAME,
    LOG_NAME,
    MARK_NAME,
    SNAPSHOTS_NAME,
    TREE_FILE,
    DirectoryLock,
    database_files,
    find_log,
    tree_path,
    value_files,
)
from zkd.storage.repair import aside
from zkd.storage.repair.agreement import MEND_LOG
from zkd.storage.repair.check import Progress, check_tree_file
from zkd.storage.repair.recovery import Opened, explained, replay
from zkd.storage.repair.renaming import rename_old_files
from zkd.storage.settings import StorageSettings
from zkd.storage.snapshots.renewal import (
    NEW_IDENTITY,
    Renewal,
    end_sessions_in,
    identity_moves,
    related,
    with_ended_sessions,
)
from zkd.storage.snapshots.retention import by_hand_mark
from zkd.storage.snapshots.snapshot import ensemble_of, opened, require_related, restore_tree
from zkd.storage.treefile.generation import remove_tree
from zkd.storage.treefile.reader import TreeReader, open_tree
from zkd.storage.treefile.stored_settings import is_member
from zkd.storage.treefile.writer import TreeWriter
from zkd.storage.txnlog.log import LogReader, LogWriter
from zkd.storage.txnlog.mark import Mark, marked_committed, read_mark
from zkd.storage.txnlog.replay import REPLAY_CACHE_BYTES, EffectsOf
from zkd.tree.effects import DIGEST, Effect
from zkd.tree.state import TreeState

NEW_LOG = f"restore-{LOG_NAME}"
DIGEST_ROWS = 1000
"""The maximum number of log rows searched for a tree digest to compare with a snapshot's."""
FINDINGS_SHOWN = 5
ROWS_A_COMMIT = 1000


class ExistingData(Enum):
    """What a restore does if the server already has data."""

    REFUSE = "refuse"
    KEEP_LOG = "keep-log"
    REPLACE = "replace"


@dataclass(frozen=True)
class Restored:
    snapshot_zxid: int
    zxid: int
    """The zxid from which the server continues."""
    nodes: int
    """The number of znodes, as `zk_znode_count` reports it."""
    replayed: int
    """The number of transactions that were applied after the snapshot."""
    moved: tuple[Path, ...]
    """The directories to which the old files were moved."""
    refusal: OperatorError | None
    """Why the server would still refuse to start, such as an incomplete log; None if it starts."""
    ensemble: EnsembleIdentity | None = None
    """The new ensemble identity of the restored data; None if no later data was discarded."""
    source: EnsembleIdentity = field(default_factory=EnsembleIdentity)
    """The ensemble identity that is recorded in the snapshot."""


def restore(
    snapshot: Path,
    data_dir: Path,
    log_dir: Path,
    settings: StorageSettings,
    *,
    effects_of: EffectsOf,
    progress: Progress,
    existing: ExistingData = ExistingData.REFUSE,
    before_replacing: Callable[[], None] = lambda: None,
    renewal: Renewal | None = None,
    other_ensemble: bool = False,
) -> Restored:
    """Create a server's files from a snapshot, or raise OperatorError and change nothing.
    `before_replacing` is called after the snapshot is checked, while the old files are still in
    place. `other_ensemble` allows a snapshot of another ensemble."""
    renewal = renewal or Renewal()
    if on_disk.is_dir(snapshot):
        if on_disk.exists(find_log(snapshot)):
            raise OperatorError(
                "this is a directory with a server's files, not a snapshot",
                str(snapshot),
                f"if a restore created it, `zkd restore --undo {snapshot}` moves the files back; "
                "otherwise specify the tree-N.db in it",
                code="no_snapshot",
            )
        newest = log_file.newest_snapshot(snapshot) or log_file.newest_snapshot(snapshot.parent)
        mend = "specify a file in it"
        if newest:
            mend = f"run `zkd import {shlex.quote(str(snapshot))}`, or specify the file: {newest}"
        raise OperatorError(
            "this is a directory, not a snapshot file", str(snapshot), mend, code="no_snapshot"
        )
    if not on_disk.is_file(snapshot):
        raise OperatorError(
            "there is no such snapshot", str(snapshot), "see `zkd snapshot`", code="not_found"
        )
    for folder in (data_dir, log_dir):
        require_features(folder)
        make_folder(folder)
    with locked(data_dir, log_dir), ExitStack() as stack:
        aside.roll_back(aside.Folders(data_dir, log_dir))
        rename_old_files(log_dir)
        _refuse(data_dir, log_dir, existing)
        with explained(snapshot, "use another snapshot, in zkd or apache format"):
            reader = stack.enter_context(_opened(snapshot, data_dir, settings))
        stack.enter_context(writing(data_dir))
        _check(reader.path, None, progress, f"{snapshot} is damaged")
        source = ensemble_of(snapshot, reader)
        if existing is ExistingData.REPLACE and not other_ensemble:
            require_related(source, str(snapshot), data_dir, log_dir, "--other-ensemble")
        before_replacing()
        job = RestoreJob(reader, data_dir, log_dir, settings, effects_of, progress)
        if existing is ExistingData.KEEP_LOG:
            replayed = job.with_own_log()
        else:
            foreign = is_snapshot(snapshot)
            if foreign:
                rows = log_file.rows_above(snapshot, reader.zxid)
            else:
                rows = _rows_above(snapshot, reader, log_dir)
            if is_in_apache_folder(snapshot):
                standalone = settings.commit_on_append
                imported = partial(renewal.of_import, job.folders, standalone=standalone)
                replayed = job.with_new_log(rows, fuzzy=True, identity_at=imported)
            else:
                if related(renewal.source_of(source), identity.read_or_empty(data_dir)) is False:
                    job.unrelated = snapshot
                renewed = partial(renewal.of_restore, source, job.folders)
                ends = not renewal.keep_sessions
                replayed = job.with_new_log(
                    rows, fuzzy=foreign, identity_at=renewed, ends_sessions=ends
                )
    zxid, nodes, refusal = recover_once(data_dir, log_dir, job.settings, effects_of)
    if refusal is not None:
        zxid = reader.zxid
    nodes = job.node_count if nodes is None else nodes
    return Restored(reader.zxid, zxid, nodes, replayed, job.moved, refusal, job.ensemble, source)


def require_restorable(job: RestoreJob, name: str, existing: ExistingData) -> None:
    """Raise OperatorError if the snapshot `name` or the existing data prevents a restore."""
    _refuse(job.data_dir, job.log_dir, existing)
    _check(job.reader.path, None, job.progress, f"{name} is damaged")
    if existing is ExistingData.KEEP_LOG:
        with leaving_no_trace():
            job.fitting_log()


def is_in_apache_folder(snapshot: Path) -> bool:
    """Whether this is an Apache ZooKeeper snapshot in its `version-2` directory."""
    in_folder = snapshot.parent.name == log_file.FOLDER and zxid_of(snapshot.name) >= 0
    return in_folder and is_snapshot(snapshot)


@contextmanager
def _opened(snapshot: Path, data_dir: Path, settings: StorageSettings) -> Iterator[TreeReader]:
    """Open a snapshot for a restore. A snapshot in Apache ZooKeeper's directory is opened at the
    zxid in its name, where it was begun, because the log has to be applied from there."""
    if not is_in_apache_folder(snapshot):
        with opened(snapshot, data_dir, settings.tree) as reader:
            yield reader
        return
    with scratch_folder(data_dir) as scratch:
        path = write_tree_file(snapshot, scratch, settings.tree)
        with closing(TreeReader(path)) as reader:
            yield reader


@contextmanager
def scratch_folder(data_dir: Path) -> Iterator[Path]:
    """Create a temporary directory in dataDir, whose lock the caller must hold. Directories of
    killed processes are removed first."""
    for left in data_dir.glob("snapshot-*.tmp"):
        shutil.rmtree(left, ignore_errors=True)
    with tempfile.TemporaryDirectory(prefix="snapshot-", suffix=".tmp", dir=data_dir) as folder:
        yield Path(folder)


def with_stored_role(settings: StorageSettings, folders: aside.Folders) -> StorageSettings:
    """Return a member's settings if the tree file is a member's. A command that was given only the
    dataDir has a standalone server's settings, with which an engine would commit all proposals."""
    with (
        suppress(apsw.Error, OperatorError, UnicodeDecodeError),  # the engine reports damage
        leaving_no_trace(),
        closing(open_tree(folders.data, folders.log, cache_bytes=0)) as tree,
    ):
        if is_member(tree.db):
            return replace(settings, commit_on_append=False)
    return settings


def recover_once(
    data_dir: Path, log_dir: Path, settings: StorageSettings, effects_of: EffectsOf
) -> tuple[int, int | None, OperatorError | None]:
    """Open and close the data files as a server would, and give them to their directory's owner.
    Returns (last zxid, number of znodes, None), or (0, None, error) if a server would not start.
    The number of znodes is None if the log could not be fully replayed into the tree file."""
    try:
        engine = Engine(data_dir, log_dir, settings, effects_of=effects_of)
        zxid = engine.durable
        engine.close()
        return zxid, engine.tree.node_count if engine.tree.zxid == zxid else None, None
    except OperatorError as refusal:
        return 0, None, refusal
    finally:
        for folder in {data_dir, log_dir}:
            give_to_owner(folder)


def _rows_above(snapshot: Path, reader: TreeReader, log_dir: Path) -> Iterator[tuple[int, bytes]]:
    """If `snapshot` is a server's tree-N.db, find that server's log, and yield the (zxid, body)
    above the tree's zxid. Stops silently at a damaged row."""
    if not TREE_FILE.match(snapshot.name):
        return
    for folder in dict.fromkeys((snapshot.parent, log_dir, log_dir / snapshot.parent.name)):
        try:
            log = LogReader(find_log(folder))
        except apsw.Error, OperatorError:
            continue
        try:
            if log.meta().id == reader.id:
                yield from log.read(reader.zxid)
                return
        except apsw.Error, OperatorError, UnicodeDecodeError:
            return
        finally:
            log.close()


def roll_back_interrupted(data_dir: Path, log_dir: Path) -> None:
    """Undo the moves of a killed restore. Raises OperatorError if a directory is in use."""
    with locked(data_dir, log_dir):
        aside.roll_back(aside.Folders(data_dir, log_dir))


@contextmanager
def locked(data_dir: Path, log_dir: Path) -> Iterator[None]:
    """Hold the locks of both directories. Raises OperatorError if a server is using one."""
    with ExitStack() as locks:
        locks.callback(DirectoryLock(data_dir).release)
        if log_dir.resolve() != data_dir.resolve():
            locks.callback(DirectoryLock(log_dir).release)
        yield


@contextmanager
def writing(data_dir: Path) -> Iterator[None]:
    """Raise errors of SQLite and the system in the block as OperatorError about `data_dir`."""
    try:
        yield
    except (apsw.Error, OSError, UnicodeDecodeError) as e:
        raise OperatorError(
            f"the restored files could not be written: {e}",
            str(data_dir),
            "check that the disk has free space and that this user can write there",
            code=database.error_code(e),
        ) from e


def _refuse(data_dir: Path, log_dir: Path, existing: ExistingData) -> None:
    """Raise OperatorError for Apache ZooKeeper's data, or for zkd's if `existing` is REFUSE."""
    for folder in (data_dir, log_dir):
        old = folder / "version-2"
        if on_disk.is_dir(old) and any(old.iterdir()):
            raise OperatorError(
                "this directory contains Apache ZooKeeper data",
                str(old),
                "choose another dataDir",
                code="apache_data",
            )
    files = files_of(data_dir) + files_of(log_dir)
    if files and existing is ExistingData.REFUSE:
        raise OperatorError(
            "this directory already contains server data",
            str(files[0]),
            "--keep-log rebuilds the tree from the snapshot and replays this server's log; "
            "--replace replaces the data (the old data is moved aside)",
            code="data_exists",
        )


def files_of(folder: Path) -> list[Path]:
    """Return a server's data files in one directory, beginning with the log's main file."""
    log = database_files(folder / LOG_NAME) + value_files(folder)
    files = [
        path
        for path in [*log, folder / MARK_NAME, folder / END_SESSIONS_NAME]
        if on_disk.exists(path)
    ]
    return files + sorted(path for path in folder.iterdir() if TREE_FILE.match(path.name))


def _check(path: Path, tree_id: bytes | None, progress: Progress, text: str) -> None:
    findings = check_tree_file(path, tree_id, progress)
    if findings:
        listed = "; ".join(finding.what for finding in findings[:FINDINGS_SHOWN])
        raise OperatorError(
            f"{text}: {listed}", str(path), "use another snapshot", code="snapshot_damaged"
        )


class RestoreJob:
    """Writes the files of one restore. The caller locks the directories and checks the snapshot."""

    def __init__(
        self,
        reader: TreeReader,
        data_dir: Path,
        log_dir: Path,
        settings: StorageSettings,
        effects_of: EffectsOf,
        progress: Progress,
    ) -> None:
        self.reader = reader
        self.data_dir, self.log_dir = data_dir, log_dir
        self.settings = settings
        self.effects_of = effects_of
        self.progress = progress
        self.folders = aside.Folders(data_dir, log_dir)
        self.moved: tuple[Path, ...] = ()
        self.unrelated: Path | None = None
        """The snapshot's path if it belongs to another ensemble than the server, or None."""
        self.node_count = reader.node_count
        self.epochs = (0, 0)
        """The accepted and the current epoch of a new log."""
        self.ensemble: EnsembleIdentity | None = None
        """The new ensemble identity of the restored data, if it has been given one."""

    def _write_tree(self, number: int, tree_id: bytes) -> Path:
        settings = self.settings.tree
        return restore_tree(self.reader, self.data_dir, number, tree_id, settings, self.progress)

    # -- a new log -----------------------------------------------------------------------------

    def with_new_log(
        self,
        rows: Iterable[tuple[int, bytes]],
        *,
        fuzzy: bool,
        identity_at: Callable[[int], EnsembleIdentity | None],
        ends_sessions: bool = False,
        epochs: tuple[int, int] = (0, 0),
        verify: Callable[[Path, Path], None] = lambda tree, log: None,
    ) -> int:
        """Replace all data by the snapshot and a new log of `rows`, and return their number.

        `fuzzy` means that the snapshot may already contain changes of the rows. `identity_at` maps
        the new log's last zxid to the data's ensemble identity. `epochs` are the minimum accepted
        and current epoch. `verify` takes the paths of the new tree and log; it raises to reject.
        """
        old = [int(match[1]) for p in self.data_dir.iterdir() if (match := TREE_FILE.match(p.name))]
        number = max(old, default=0) + 1
        fresh = self.log_dir / NEW_LOG
        remove_tree(fresh)
        rows = self._readable(rows) if fuzzy else rows
        rows = with_ended_sessions(rows) if ends_sessions else iter(rows)
        try:
            tree_id, count, end = self._write_log(fresh, number, rows, epochs)
            self.ensemble = identity_at(end)
            path = self._write_tree(number, tree_id)
            if ends_sessions:
                end_sessions_in(path, self.settings)
            _check(path, tree_id, self.progress, "the written data is damaged")
            if count and fuzzy:
                self._mark_fuzzy(path, end)
            verify(path, fresh)
            present = dict.fromkeys(files_of(self.log_dir) + files_of(self.data_dir))
            old_files = [p for p in present if not p.name.startswith(path.name)]
            old_identity, new_identity = identity_moves(self.data_dir, self.ensemble)
            new_log = aside.Move(fresh, self.log_dir / LOG_NAME, aside=False)
            self._put_aside([*old_files, *self._given_up(), *old_identity], *new_identity, new_log)
        except BaseException:
            (self.data_dir / NEW_IDENTITY).unlink(missing_ok=True)
            if on_disk.exists(
                fresh
            ):  # otherwise it has become the server's log, which needs the tree
                remove_tree(tree_path(self.data_dir, number))
            remove_tree(fresh)
            raise
        return count

    def _given_up(self) -> list[Path]:
        """Return the server's snapshots above the restored one; all if it is another ensemble's."""
        if self.unrelated is None:
            return later_snapshots(self.data_dir, self.reader.zxid)
        return [p for p in later_snapshots(self.data_dir, -1) if not p.samefile(self.unrelated)]

    def _readable(self, rows: Iterable[tuple[int, bytes]]) -> Iterator[tuple[int, bytes]]:
        """Yield the (zxid, body) in `rows`, but raise OperatorError at a malformed transaction."""
        for number, (zxid, body) in enumerate(rows):
            if number % ROWS_A_COMMIT == 0:  # start again from the snapshot, to bound memory
                apply = self.effects_of(self.reader)
            try:
                apply(body)
            except Malformed as error:
                what = f"transaction 0x{zxid:x} cannot be read: {error}"
                mend = "use the directories of another member; see `zkd log dump`"
                raise OperatorError(
                    what, "the log of the snapshot", mend, code="log_corrupt"
                ) from error
            yield zxid, body

    def _put_aside(self, files: Iterable[Path], *more: aside.Move) -> None:
        moves = aside.moves_aside(files, self.folders.new_set(aside.REPLACED))
        aside.move(self.folders, [*moves, *more], self.reader.zxid)
        self.moved = aside.folders_of(moves)

    def _mark_fuzzy(self, path: Path, end: int) -> None:
        """Record that a tree from a fuzzy snapshot may already contain changes up to zxid `end`."""
        with closing(TreeWriter(path, self.settings)) as tree:
            tree.set_fuzzy(end)

    def _write_log(
        self, path: Path, number: int, rows: Iterator[tuple[int, bytes]], least: tuple[int, int]
    ) -> tuple[bytes, int, int]:
        """Write a log of `rows` for tree generation `number`, with at least the epochs `least`.
        Returns the log's ID, the number of rows, and the last zxid."""
        claims, _ = read_mark(self.log_dir / MARK_NAME)
        if claims is not None:
            least = (max(least[0], claims.accepted_epoch), max(least[1], claims.current_epoch))
        with closing(LogWriter(path, cache_bytes=self.settings.log_cache_bytes)) as log:
            log.replace(number, self.reader.zxid, None)
            count = 0
            while batch := list(islice(rows, ROWS_A_COMMIT)):
                log.append(batch)
                count += len(batch)
            log.set_epochs(*(max(log.end >> 32, epoch) for epoch in least))
            log.db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)
        sync_file(path)
        self.epochs = (log.meta.accepted_epoch, log.meta.current_epoch)
        return log.meta.id, count, log.end

    # -- the server's own log ------------------------------------------------------------------

    def with_own_log(self) -> int:
        """Rebuild the tree from the snapshot and the server's log; count the replayed rows."""
        with explained(path := self._log_to_keep(), MEND_LOG):
            log = LogWriter(path, cache_bytes=self.settings.log_cache_bytes)
        with closing(log):
            old = log.meta.generation
            replayed = self._replay(log, old + 1, self.fitting_log())
        name = tree_path(self.data_dir, old).name
        self._put_aside([p for p in files_of(self.data_dir) if p.name.startswith(name)])
        return replayed

    def _log_to_keep(self) -> Path:
        path = find_log(self.log_dir)
        if not on_disk.exists(path):
            raise OperatorError("there is no log to keep", str(path), MEND_LOG, code="log_missing")
        return path

    def fitting_log(self) -> int:
        """Return the zxid up to which the server's log will be replayed onto the snapshot. Raises
        OperatorError if the log does not continue the snapshot. Writes nothing."""
        with explained(path := self._log_to_keep(), MEND_LOG), closing(LogReader(path)) as log:
            upto = self._committed(log)
            if not self._compare(log) and _digest_at(log, upto) is None:
                self._trial_replay(log)
        return upto

    def _committed(self, log: LogReader) -> int:
        """Return the last zxid in the log that is known to be committed. For an ensemble member,
        that is the highest zxid that its old tree file, its mark file or the snapshot proves."""
        flushed, member = 0, is_member(self.reader.db)
        old = tree_path(self.data_dir, log.meta().generation)
        with (
            suppress(apsw.Error, OperatorError, UnicodeDecodeError),
            leaving_no_trace(),
            closing(TreeReader(old, tree_id=log.meta().id)) as tree,
        ):
            flushed, member = tree.zxid, is_member(tree.db)
        if member:  # also if the command was given only its dataDir
            self.settings = replace(self.settings, commit_on_append=False)
        if self.settings.commit_on_append:
            return log.last()
        claims, _ = read_mark(self.log_dir / MARK_NAME)
        if claims is not None and claims.log_id == log.meta().id:
            flushed = claims.tree_synced
        return max(flushed, self.reader.zxid, marked_committed(self.log_dir, log))

    def _compare(self, log: LogReader) -> bool:
        """Return True if the log is known to continue the snapshot, and False if only a trial
        replay can tell. Raises OperatorError if their zxids or tree digests do not fit together."""
        zxid, where = self.reader.zxid, str(log.path)
        if not log.meta().purged_to <= zxid <= log.last():
            raise OperatorError(
                f"the log covers 0x{log.meta().purged_to:x} to 0x{log.last():x}, but the snapshot "
                f"is at 0x{zxid:x}: the log cannot continue from there",
                where,
                "use a snapshot within the range of the log, or --replace",
                code="log_gap",
            )
        if log.meta().id == self.reader.id:  # a copy of the directories has that ID too
            if not self.reader.digest or _digest_in(log, zxid) in (None, self.reader.digest):
                return True
        elif (digest := _digest_at(log, zxid)) is None:
            if self.reader.digest and log.last() > zxid:
                return False
        elif digest == self.reader.digest:
            return True
        raise _unidentified(log)

    def _trial_replay(self, log: LogReader) -> None:
        """Test whether the log continues the snapshot, by replaying some transactions in memory.
        Raises OperatorError if they carry tree digests and none matches the replayed tree."""
        state = TreeState(self.reader, cache_bytes=REPLAY_CACHE_BYTES, settings=self.settings.tree)
        with suppress(LogCorrupt, apsw.CorruptError):
            for _, body in islice(log.read(self.reader.zxid), DIGEST_ROWS):
                if state.process(body).digest == state.digest:
                    return
        if state.digest_mismatches:
            raise _unidentified(log)

    def _as_logged(self, reader: TreeReader) -> Callable[[bytes], list[Effect]]:
        """Like `effects_of`, but the tree file gets the log's digest even if its znodes have
        another one. The check of that file then shows whether the snapshot matches the log."""
        apply = self.effects_of(reader)
        return lambda body: [effect for effect in apply(body) if effect[0] != DIGEST]

    def _replay(self, log: LogWriter, number: int, upto: int) -> int:
        """Write the snapshot as tree-`number`.db, replay the log into it up to `upto`, check it,
        and make the log refer to it. Returns the number of replayed transactions."""
        path = self._write_tree(number, log.meta.id)
        mark = Mark(self.log_dir)
        tree = TreeWriter(path, self.settings)
        try:
            now = Opened(log, tree, mark, created=False)
            total = log.count(tree.zxid)
            # Replay the intact rows. The next start reports the damage.
            with suppress(LogCorrupt, apsw.CorruptError):
                replay(now, self._as_logged, self.settings, partial(self.progress, "log"), upto)
            tree.flush()
            replayed = total - log.count(tree.zxid)
            self.node_count = tree.node_count
        finally:
            tree.close()
            mark.close()
        try:
            text = "the snapshot does not match the log"
            _check(path, log.meta.id, self.progress, text)
        except BaseException:
            remove_tree(path)
            raise
        sync_file(path)
        sync_folder(self.data_dir)
        log.name_tree(number)
        return replayed


def later_snapshots(data_dir: Path, zxid: int) -> list[Path]:
    """Return the snapshots above `zxid`, with the marker files of those taken by hand. A server
    that is restored to `zxid` must not find them, because they contain discarded transactions."""
    snapshots = (data_dir / SNAPSHOTS_NAME).glob("snapshot.*")
    later = sorted(
        path for path in snapshots if on_disk.is_file(path) and zxid_of(path.name) > zxid
    )
    return later + [mark for path in later if on_disk.exists(mark := by_hand_mark(path))]


def _unidentified(log: LogReader) -> OperatorError:
    return OperatorError(
        "this snapshot cannot be identified as part of this server's history",
        str(log.path),
        "use a snapshot of this server, or --replace",
        code="other_history",
    )


def _digest_in(log: LogReader, zxid: int) -> int | None:
    """Return the digest in transaction `zxid`, or None if it is missing or unreadable."""
    with suppress(OperatorError, apsw.CorruptError, Malformed):
        for logged, body in log.read(zxid - 1):
            return txn.decode(body).digest if logged == zxid else None
    return None


def _digest_at(log: LogReader, zxid: int) -> int | None:
    """Return the tree digest of the last transaction up to `zxid` that carries one, or None."""
    rows: list[Any] = log.db.execute(
        "SELECT zxid FROM txn WHERE zxid <= ? ORDER BY zxid DESC LIMIT ?", (zxid, DIGEST_ROWS)
    ).fetchall()
    for (logged,) in rows:
        try:
            digest = txn.decode(log.body(logged) or b"").digest
        except Malformed:
            return None
        if digest is not None:
            return digest
    return None
