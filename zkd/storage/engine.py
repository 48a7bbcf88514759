"""The storage engine: all file operations of the storage process, without the bus.

    the tree file's zxid <= committed <= durable = end of the log

`append` is one commit and one fsync. Slower work (updating the tree file, checkpoints, purging the
log) runs in short calls of `work`, and in two threads. A failed write or fsync is never retried.

The engine keeps its files within their shares of the volume (space/). If the disk fills up all the
same, the engine rolls the batch back, deletes a file that reserves space for this case,
and refuses writes. `open_incarnation` ends the refusal once that file fits on the disk again.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing, suppress
from itertools import chain
from pathlib import Path
from typing import Any

import apsw

from zkd.base import failpoints, on_disk
from zkd.base.bus.messages import Txn
from zkd.base.bus.txns import ZXID, rows_of
from zkd.base.errors import OperatorError
from zkd.storage import database
from zkd.storage.errors import DiskFull, FilesLost, LogCorrupt, LogFailed, LogFull, TreeDamaged
from zkd.storage.files import LOG_NAME, TREES, DirectoryLock, DiskReserve, find_log, tree_path
from zkd.storage.repair.recovery import (
    GivenUp,
    Opened,
    Progress,
    explained,
    open_files,
    renew_digest,
    replay,
)
from zkd.storage.repair.saving import OpenFiles, require_room, rescue
from zkd.storage.settings import StorageSettings
from zkd.storage.space.manager import SpaceManager
from zkd.storage.space.survey import Archive
from zkd.storage.treefile import stored_settings
from zkd.storage.treefile.generation import remove_tree
from zkd.storage.treefile.migration import Migration
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.writer import TreeWriter
from zkd.storage.txnlog.keeper import LogKeeper
from zkd.storage.txnlog.log import MAX_ZXID, count_between, mean_row_bytes
from zkd.storage.txnlog.mark import MarkClaims
from zkd.storage.txnlog.replay import EffectsOf, FoldQueue
from zkd.storage.txnlog.staged import Rows, StagedRows
from zkd.tree import origin

ROOM_BYTES = 1 << 20
"""The minimum free bytes, besides the file that reserves space, for writing after a full disk."""
MARK_SYNC_S = 2.0
"""How long a member's committed zxid may be durable neither in the tree file nor in the mark."""
SHORT_FLUSH_S = 0.5
"""The age at which changes are flushed while disk space is short."""
LONG_REPLAY_TXNS = 10_000
LONG_REPLAY_BYTES = 16 << 20
REPLAY_DELAY_S = 10.0
"""How long a member postpones a long replay for the tree file, unless a flush is requested. The
peer replays the same transactions meanwhile, and clients wait only for that replay."""


class Engine:
    """One server's log and tree file: opens and recovers them, and performs all writes to them."""

    def __init__(
        self,
        data_dir: Path,
        log_dir: Path,
        settings: StorageSettings,
        *,
        effects_of: EffectsOf,
        progress: Progress | None = None,
        migrating: Progress | None = None,
        archives: dict[str, Archive] | None = None,
    ) -> None:
        """Lock the directories, open and check the files, and replay the log. `progress` and
        `migrating` get (done, total) of the replay and of a format conversion. Raises OperatorError
        if the server cannot continue from these files. `archives` may be trimmed for space."""
        self.settings = settings
        self.data_dir, self.log_dir = Path(data_dir), Path(log_dir)
        self.effects_of = effects_of
        self.needed_above = MAX_ZXID
        """The zxid above which the purge keeps the log, for the history archive to copy."""
        self.learners_need_above = MAX_ZXID
        """The zxid above which the purge keeps the log, because learners still need that part."""
        self.owns_next_tree = False
        """Whether the peer has handed over a new tree-N.db that is not yet installed or removed."""
        self.created = False
        self.notes: list[str] = []
        self.given_up: GivenUp | None = None
        self.migration: Migration | None = None
        """These four are as in `Opened`, but include a first attempt that met a full disk."""
        self._migrating = migrating
        began = time.monotonic()
        log_path = find_log(self.log_dir)
        if settings.must_exist and not on_disk.exists(log_path):
            raise OperatorError(
                "the data of this server was removed while it was running",
                str(log_path),
                "restore the directory, or stop the server and restore a snapshot (docs/repair.md)",
                code="data_removed",
            )
        with explained(self.data_dir, "check the owner and permissions of the directories"):
            self._locks = self._lock()
        self.reserve = DiskReserve(self.log_dir, settings.reserve_bytes)
        self.space = SpaceManager(self.reserve, archives or {})
        self.is_behind = False
        """Whether the caller should let `work` free disk space before it appends more."""
        self.appended_bytes = 0
        """The size of all transactions appended so far."""
        self._measure_at, self._measure_bytes = 0.0, 0
        """The time and the value of `appended_bytes` at which the volumes are measured again."""
        self._measured: tuple[object, ...] = ()
        """The `_space_inputs` of the last measurement."""
        try:
            with explained(self.log_dir, "run `zkd check` to find the damaged file"):
                self._open_with_room(progress)
        except BaseException:
            for lock in self._locks:
                lock.release()
            raise
        self.recovery_s = time.monotonic() - began
        self._files = OpenFiles(self.log, self.tree, self.mark, self._locks)

    def _lock(self) -> list[DirectoryLock]:
        locks: list[DirectoryLock] = []
        folders = [self.data_dir]
        if self.log_dir.resolve() != self.data_dir.resolve():
            folders.append(self.log_dir)
        try:
            for folder in folders:
                self._require_folder(folder)
                locks.append(DirectoryLock(folder))
        except BaseException:
            for lock in locks:
                lock.release()
            raise
        return locks

    def _require_folder(self, folder: Path) -> None:
        if on_disk.is_dir(folder):
            return
        if not self.settings.create_folders:
            raise OperatorError(
                "this directory does not exist, and datadir.autocreate=false prevents creating it",
                str(folder),
                "check that the volume is mounted, or create the directory",
                code="directory_missing",
            )
        folder.mkdir(parents=True, exist_ok=True)

    def _open_with_room(self, progress: Progress | None) -> None:
        """Open the files. On a full disk, delete the file that reserves space, and retry once."""
        try:
            self._open(progress)
        except (DiskFull, apsw.Error, OSError) as e:
            is_full = isinstance(e, DiskFull) or database.is_full(e)
            if not is_full or not on_disk.exists(self.reserve.path):
                raise
            self.reserve.release()
            self.space.is_refused = True
            self._open(progress)
        self.full = self.space.is_refused = not self.reserve.make()

    def _open(self, progress: Progress | None) -> None:
        settings = self.settings
        self.accepting = False
        """Whether an incarnation is open, so that `append` may be called."""
        self.full = False
        """Whether the disk is full. The file that reserves disk space is then absent."""
        self.dead = ""
        """The text of the I/O error after which the engine refuses all writes; "" before any."""
        self.halted = False
        """Whether `save` has stopped all work, so that `close` must not write to the old files."""
        self.replayed = 0
        """The number of transactions that were replayed at startup."""
        self._claims = MarkClaims()
        self._mark_synced, self._mark_sync_at = 0, 0.0
        """The committed zxid at the mark file's last sync, and the monotonic time of the next."""
        for path in (self.log_dir / LOG_NAME, *self.data_dir.glob(TREES)):
            with explained(path, ""):
                database.revalidate_wal(path)
        opened = open_files(self.data_dir, self.log_dir, settings, self._migrating, progress)
        self.log, self.tree, self.mark = opened.log, opened.tree, opened.mark
        self.created |= opened.created
        self.must_synchronize = opened.must_synchronize
        self.notes = list(dict.fromkeys(self.notes + opened.notes))
        self.given_up = self.given_up or opened.given_up
        self.migration = self.migration or opened.migration
        self.durable = self.log.end
        self.committed = opened.committed
        self.keeper = LogKeeper(self.log, settings)
        is_replayed_later = not (settings.commit_on_append or self.must_synchronize)
        pending_upto = self.durable if is_replayed_later else 0
        self._queue = FoldQueue(self.log, self.tree, self.effects_of, pending_upto)
        try:
            with database.noting_cause(self.tree.db):
                self._recover(opened, progress)
        except BaseException:
            self._close_files()
            raise
        self._recovered = self.committed
        """The committed zxid when the replay began. The age of the changes up to it is unknown."""
        self._replay_at = 0.0
        """The monotonic time until which the replay is postponed; 0 once the replay may run."""
        is_exact = self.tree.fuzzy_upto <= self.tree.zxid  # commands wait for a fuzzy tree
        if pending_upto and is_exact and self._is_long_replay(pending_upto):
            self._replay_at = time.monotonic() + min(REPLAY_DELAY_S, settings.flush_interval_s)

    def _is_long_replay(self, upto: int) -> bool:
        count = count_between(self.tree.taken, upto)
        size = count * mean_row_bytes(self.log.db, self.tree.taken, upto)
        return count >= LONG_REPLAY_TXNS or size >= LONG_REPLAY_BYTES

    def _recover(self, opened: Opened, progress: Progress | None) -> None:
        self.space.settle(self.keeper, self.tree)
        renew_digest(opened.tree, self.settings)
        self._configure(opened.tree)
        if self.settings.commit_on_append:
            self.replayed = replay(opened, self.effects_of, self.settings, progress)
            self.committed = self.durable
        elif opened.ends_sessions:
            self.replayed = replay(opened, self.effects_of, self.settings, progress, self.committed)
        self._claim()

    def _configure(self, tree: TreeWriter) -> None:
        """Write the server's settings, and a member's /zookeeper/config, into the tree file. Sync
        them, because they are not transactions and a replay of the log would not restore them."""
        settings = self.settings
        stored_settings.store(tree.db, self.data_dir, self.log_dir, settings)
        if settings.configuration:
            now_ms = int(time.time() * 1000)
            text = settings.configuration.encode()
            tree.set_configuration(text, settings.configuration_version, now_ms)
        database.settle_wal(tree.path)

    def _claim(self) -> None:
        """Record the last durable zxid and the epochs in the mark file, to detect a lost log."""
        meta, claims = self.log.meta, self._claims
        claims.log_id, claims.cut, claims.incarnation = meta.id, meta.cut, meta.incarnation
        claims.accepted_epoch, claims.current_epoch = meta.accepted_epoch, meta.current_epoch
        claims.generation, claims.tree_synced = meta.generation, self.tree.synced
        claims.zxid, claims.committed = self.durable, self.committed
        self.mark.write(claims)

    def record_committed(self, now: float) -> None:
        """Record the committed zxid in the mark file, for a restart and for commands that read the
        files of a killed member. Call this a few times a second. Raises LogFailed."""
        with suppress(LogFull):
            if self._claims.committed != self.committed:
                self._guarded(self._claim)
            if self.settings.commit_on_append or not self.settings.force_sync:
                return
            if self.committed <= max(self.tree.synced, self._mark_synced):
                self._mark_sync_at = now + MARK_SYNC_S
            elif now >= self._mark_sync_at:
                self._mark_synced, self._mark_sync_at = self.committed, now + MARK_SYNC_S
                self._guarded(self.mark.sync)

    # -- state ---------------------------------------------------------------------------------

    @property
    def room_bytes(self) -> int:
        """The bytes by which the tree may still grow; 0 or less if it has filled the volume."""
        return self.space.room_bytes

    @property
    def tree_zxid(self) -> int:
        """The last zxid whose changes are in the tree file."""
        return self.tree.zxid

    @property
    def tree_version(self) -> int:
        """A number that grows whenever readers should refresh their view of the tree file."""
        return self.tree.version

    @property
    def incarnation(self) -> int:
        """The number of the current incarnation; 0 before the first."""
        return self.log.meta.incarnation

    @property
    def generation(self) -> int:
        """The N of the current tree-N.db."""
        return self.log.meta.generation

    @property
    def epochs(self) -> tuple[int, int]:
        """The accepted epoch and the current epoch."""
        return self.log.meta.accepted_epoch, self.log.meta.current_epoch

    # -- the log -------------------------------------------------------------------------------

    def reconfigure(self, settings: StorageSettings) -> None:
        """Apply new limits for flushing and purging. Other settings need a restart."""
        self.settings = self.tree.settings = self.keeper.settings = settings

    def open_incarnation(self) -> int:
        """Start the next incarnation durably, and return its number. All appended transactions are
        kept, even uncommitted ones. Raises LogFull while the disk is full."""
        self._require_alive()
        self.learners_need_above = MAX_ZXID
        StagedRows(self.log_dir).remove()
        if self.owns_next_tree:
            self._remove_next_tree()
        if self.full:
            # Require more than the space that the reserve has just released. With only that, the
            # disk is full again at once, and a voter that comes and goes unseats every leader.
            size = self.reserve.size
            if not self.reserve.make(beside=max(size // 4, ROOM_BYTES)):
                raise LogFull(
                    f"{self.log_dir}: the disk is full: no space left apart from the reserve of "
                    f"{size} bytes"
                )
        else:
            self.reserve.make()
        self._files.remember_small_files()
        number: int = self._guarded(self.log.open_incarnation)
        self._claim()
        self.accepting = True
        self.full = False
        self.tree.retry()
        return number

    def _remove_next_tree(self) -> None:
        """Remove the tree-N.db of a leader's snapshot that could not be installed. The failed log
        commit that names this file might still take effect after a crash, so first overwrite that
        commit with a new one."""
        self._guarded(self.log.open_incarnation)
        remove_tree(tree_path(self.data_dir, self.generation + 1))
        self.owns_next_tree = False

    def append(self, txns: list[Txn]) -> int:
        """Log transactions and queue their effects for the tree. Returns the last zxid."""
        self.append_rows(rows_of(txns))
        self.add_effects(txns)
        return self.durable

    def append_rows(self, rows: list[Txn]) -> None:
        """Write a non-empty batch of consecutive (zxid, body) durably. The caller must pass the
        same transactions to `add_effects`, before any other change of the log and before `close`.
        Raises LogFailed, or LogFull, after which nothing is accepted until `open_incarnation`."""
        if not self.accepting:
            self._require_alive()
            raise LogFull(
                f"{self.log_dir}: the disk is full: writes are suspended until space is freed"
            )
        try:
            self.log.append(rows)
            failpoints.hit("log.after-commit")
        except (apsw.Error, OSError) as e:
            raise self._classify(e) from e
        self.durable = zxid = self._claims.zxid = self.log.end
        try:
            self.mark.write(self._claims)
        except OSError as e:
            raise self._classify(e) from e
        failpoints.hit("log.after-mark")
        size = 0
        for row in rows:
            body: bytes = row[1]
            size += len(body)
        self.appended_bytes += size
        self.keeper.appended(len(rows), size)
        if self.settings.commit_on_append:
            self.committed = zxid

    def add_effects(self, txns: list[Txn]) -> None:
        """Queue the next transactions for the tree, except those whose append has failed."""
        if txns and txns[-1][ZXID] > self.durable:
            txns = [txn for txn in txns if txn[ZXID] <= self.durable]
        if txns:
            self._queue.add(txns)
            self._queue.commit(self.committed)
        if self._replay_at:
            self._queue.forgive()

    def add_pending(self, rows: list[Txn]) -> None:
        """Like `add_effects`, for (zxid, body) rows whose effects a replay has to compute."""
        if rows := [row for row in rows if row[ZXID] <= self.durable]:
            self._begin_replay()
            self._queue.add_pending(rows)

    def is_congested(self) -> bool:
        """Return whether the caller must call `work` instead of appending, to bound the memory."""
        is_behind = self.tree.pinned_bytes > self.settings.unflushed_bytes or self._queue.is_outrun
        return is_behind and self.accepting

    def commit(self, zxid: int) -> None:
        """In an ensemble, mark the transactions up to `zxid` as committed. They must be durable."""
        assert zxid <= self.durable, (hex(zxid), hex(self.durable))
        self._queue.commit(zxid)
        if zxid > self.committed:
            self.committed = zxid

    def truncate(self, zxid: int) -> bool:
        """Remove the transactions above `zxid` durably, for TRUNC. Returns False and changes
        nothing if a committed transaction would be lost, or if the log does not contain `zxid`."""
        if zxid < max(self.committed, self.tree.zxid) or not self.log.has(zxid):
            return False
        self._guarded(lambda: self.log.truncate(zxid))
        failpoints.hit("log.truncated")
        self.durable = self.log.end
        self._queue.truncate(self.durable)
        self.keeper.recount()
        self._claim()
        return True

    def set_epochs(self, accepted: int, current: int) -> None:
        """Write both epochs durably. The peer may acknowledge an epoch only after this returns."""
        self._guarded(lambda: self.log.set_epochs(accepted, current))
        self._claim()

    def is_next_tree_unrelated(self, alive: Callable[[], None]) -> bool:
        """Whether the next tree-N.db, which holds a leader's snapshot, shares no znode with this
        server's data. False if the data is damaged. `alive` is a heartbeat."""
        with suppress(TreeDamaged, LogCorrupt):
            if not self._has_znodes():  # the first ones may be only in the log
                self._guarded(lambda: self._flush_committed(alive))
            with self._reader(self.generation) as old, self._reader(self.generation + 1) as new:
                return origin.is_unrelated(old, new)
        return False

    def _has_znodes(self) -> bool:
        with self._reader(self.generation) as tree:
            return bool(origin.births(tree))

    def _reader(self, generation: int) -> closing[TreeReader]:
        return closing(TreeReader(tree_path(self.data_dir, generation), vfs=self.settings.vfs))

    def rescue(self, alive: Callable[[], None]) -> Path:
        """Before a leader's snapshot replaces committed data, copy the tree with the whole log
        applied; return the copy's path. `alive` is a heartbeat. Raises OperatorError."""
        require_room(self.tree.path)
        self.commit(self.durable)
        self._guarded(lambda: self._flush_committed(alive))
        return rescue(self.tree.db, self.tree.zxid, self.data_dir, alive)

    def switch_generation(
        self,
        zxid: int,
        epochs: tuple[int, int] | None = None,
        rows: Sequence[tuple[int, bytes]] = (),
        fuzzy_upto: int = 0,
        staged: Iterable[Rows] = (),
    ) -> None:
        """Replace the tree by the next tree-N.db, which holds a leader's snapshot at `zxid`.

        One durable commit makes the log refer to the new file, sets `epochs` (accepted, current),
        and replaces all log rows by `rows`, the uncommitted (zxid, body) above `zxid`. Changes that
        are buffered for the old file are dropped, and readers must open the new file. A fuzzy
        snapshot may already contain changes of `rows` up to the zxid `fuzzy_upto`. The batches of
        `staged` precede `rows`.
        """
        number = self.generation + 1
        path = tree_path(self.data_dir, number)
        new: TreeWriter = self._guarded(lambda: TreeWriter(path, self.settings))
        try:
            if (new.id, new.generation, new.zxid) != (self.log.meta.id, number, zxid):
                raise TreeDamaged(
                    "this is not the expected tree", str(new.path), code="files_mismatch"
                )
            self._guarded(lambda: self._prepare(new, fuzzy_upto))
            self._guarded(lambda: self.log.replace(number, zxid, epochs, chain(staged, [rows])))
        except BaseException:
            new.close()
            raise
        self.owns_next_tree = False
        failpoints.hit("generation.switched")
        old, self.tree = self.tree, new
        new.version = old.version + 1
        old.close()
        remove_tree(old.path)
        self.durable, self.committed = self.log.end, zxid
        self._queue.close()
        self._queue = FoldQueue(self.log, new, self.effects_of, self.durable)
        self._files.watch(new)
        self._measure_at = 0.0
        self.keeper.recount()
        self.must_synchronize = ""
        self._mark_synced = self._recovered = 0
        self._replay_at = 0.0
        self._claim()
        self.mark.sync()

    def _prepare(self, new: TreeWriter, fuzzy_upto: int) -> None:
        with database.noting_cause(new.db):
            new.set_fuzzy(fuzzy_upto)
            self._configure(new)

    # -- errors --------------------------------------------------------------------------------

    def _require_alive(self) -> None:
        if self.dead:
            raise LogFailed(self.dead)

    def _guarded(self, write: Callable[[], Any]) -> Any:
        """Run a write other than an append, and raise its errors as LogFull or LogFailed."""
        self._require_alive()
        try:
            return write()
        except (apsw.Error, OSError) as e:
            raise self._classify(e) from e

    def _classify(self, error: Exception) -> LogFull | LogFailed:
        """Stop accepting writes, and return the exception for an I/O error: FilesLost if files were
        removed, LogFull if a full disk rolled the write back, and otherwise LogFailed."""
        self.accepting = False
        if isinstance(error, FileNotFoundError | apsw.CantOpenError) and self.lost():
            return FilesLost(str(error))
        if database.is_full(error, self.log.db) and not self.log.db.in_transaction:
            self._became_full()
            return LogFull(f"{self.log_dir}: the disk is full ({error.__cause__ or error})")
        self.dead = f"{self.log.path}: {type(error).__name__}: {error}"
        return LogFailed(self.dead)

    def _became_full(self) -> None:
        self.accepting = False
        self.full = self.space.is_refused = True
        self._measure_at = 0.0
        self.reserve.release()
        self.keeper.became_full()
        self.request_flush(0.0)  # only flushed transactions can be purged

    # -- removed or moved files ----- -----------------------------------------------------------

    def lost(self) -> dict[Path, str]:
        """Map each open data file that was removed or moved to its new name, or "" if removed."""
        return self._files.lost()

    def check_files(self) -> list[Path]:
        """Recreate a removed lock file or mark file (which records the last durable zxid), and
        return their paths. Raises FilesLost if the log or the tree file was removed or moved."""
        return self._files.check(self._claims)

    def save(self, alive: Callable[[], None]) -> list[Path]:
        """Stop all work, and rewrite removed or moved data files; then the engine must be closed.
        Returns where files in the way were moved. Calls `alive` as a heartbeat."""
        self.accepting = False
        self.halted = True
        self._queue.close()
        self.keeper.close()
        self.tree.halt()
        return self._files.save(self._claims, alive)

    # -- work ----------------------------------------------------------------------------------

    def work(self, budget_s: float, *, quiet: bool = True) -> bool:
        """Update the tree file, checkpoint and purge the log for about `budget_s` seconds; call
        this after changes and at `work_at`. `quiet` means that no write is waiting, so optional
        work may run. Returns True if more work is ready. Raises LogFailed."""
        self._require_alive()
        deadline = time.monotonic() + budget_s
        try:
            if deadline >= self._measure_at or self.appended_bytes >= self._measure_bytes:
                self._measure()
            self.keeper.weigh(self.needed_above)
            self.keeper.purge(self._purgeable(), quiet=False)
            if deadline >= self._replay_at:
                self._begin_replay()
            more = not self._replay_at and self._fold(deadline)
            if self.tree.is_cutting:
                self._queue.close()
            synced, refusals = self.tree.synced, self.tree.refusals
            more |= self.tree.work(deadline)
            if self.tree.synced != synced:
                self._claim()
            if self.tree.refusals != refusals:
                self._became_full()
            self.keeper.checkpoint()
            more |= self.keeper.shrink(self.tree.synced, hurried=self.is_behind)
            if quiet and not more:
                self.keeper.purge(self._purgeable(), quiet=True)
            return more
        except (apsw.Error, OSError) as e:
            failure = self._classify(e)
            if isinstance(failure, LogFull):
                return False
            raise failure from e

    def work_at(self) -> float:
        """After a quiet `work` that has left nothing ready, return the monotonic time at which it
        has more to do. The time is in the past while a task is in progress."""
        return min(self._measure_at, self._task_at())

    def _task_at(self) -> float:
        due = min(self.tree.work_at(), self.keeper.work_at(self.tree.synced))
        return min(due, self._replay_at) if self._replay_at else due

    def stays_idle(self, now: float) -> bool:
        """At `work_at`, return whether `work` is needless: no task is due, and a measurement would
        find what the last one has. This takes a fraction of the time of that measurement."""
        if now >= self._task_at() or self._measured != self._space_inputs():
            return False
        if not self.space.confirm(now):
            return False
        self._measure_at = self.space.measure_at
        return True

    def _space_inputs(self) -> tuple[object, ...]:
        """Return values that change whenever the engine changes its files or its need for space."""
        tree, keeper = self.tree, self.keeper
        files = tree.version, tree.taken, tree.synced, self.durable, keeper.rows, keeper.checkpoints
        return files, self.learners_need_above, self.full, self.settings

    def _measure(self) -> None:
        space = self.space
        space.is_log_needed = self.learners_need_above != MAX_ZXID
        space.appended, space.is_waiting = self.appended_bytes, self.full
        space.measure(self.keeper, self.tree)
        self._measure_at, self._measured = space.measure_at, self._space_inputs()
        self._measure_bytes = self.appended_bytes + space.measure_bytes
        self.is_behind = space.is_behind
        if space.is_behind or space.is_short:
            self.request_flush(0.0 if space.is_behind else SHORT_FLUSH_S)

    def fold_recent(self) -> None:
        """Pass committed transactions to the tree writer while they are in the CPU cache. Call this
        soon after appends. At most one batch is left for `work`, which alone would fall behind."""
        if not self._queue.has_pending_rows:
            while self._fold(0.0) and self._queue.batches > 1:
                pass

    def request_flush(self, age_s: float) -> int:
        """Make a flush due if the tree file lacks a change older than `age_s`, or one from before
        the start. Returns the zxid at which the file has all such changes."""
        self._begin_replay()
        return self.tree.request_flush(age_s, self._recovered)

    def _begin_replay(self) -> None:
        """End the delay of a postponed replay."""
        if self._replay_at:
            self._replay_at, self._recovered = 0.0, self.committed

    def _purgeable(self) -> int:
        """Return the last zxid that may be purged from the log. Rows that the history archive or a
        learner needs stay, unless the log is too large (keeper.py)."""
        if self.keeper.used_bytes > self.keeper.hold_bytes:
            return self.tree.synced
        return min(self.tree.synced, self.needed_above, self.learners_need_above)

    def _fold(self, deadline: float) -> bool:
        """Pass committed transactions to the tree writer until `deadline`; True if some remain."""
        return self._queue.fold(self.committed, deadline)

    def _flush_committed(self, alive: Callable[[], None]) -> None:
        """Write all committed transactions to the tree file. `alive` is a heartbeat."""
        while True:
            while self._fold(time.monotonic() + 1):
                alive()
            if self.tree.synced == self.tree.taken:
                return
            self.tree.flush()
            alive()

    # -- closing -------------------------------------------------------------------------------

    def close(self) -> None:
        """Flush, checkpoint and close the files. After a failure, only close them."""
        try:
            if not self.dead and not self.halted:
                self._flush_all()
        except BaseException as e:
            self.dead = repr(e)  # SQLite's close would repeat a sync that has failed
            raise
        finally:
            self._close_files()
            for lock in self._locks:
                lock.release()

    def _flush_all(self) -> None:
        try:
            self._flush_committed(lambda: None)
        except apsw.Error as error:
            if database.is_full(error):
                return  # the log has every transaction
            raise
        self._claim()
        if not self.lost():  # as in SQLite's close
            self.keeper.finish()
            self.tree.halt()  # its thread may be shrinking the file
            database.empty_wal(self.tree.db)

    def _close_files(self) -> None:
        self._queue.close()
        self.keeper.close()
        if self.dead:  # a WAL may have the only copy of pages that its main file has lost
            self.tree.halt()
            database.keep_wal(self.tree.db)
            database.keep_wal(self.log.db)
        self.tree.close()
        self.log.close()
        self.mark.close()
