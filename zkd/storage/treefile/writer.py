"""The only writer of tree-N.db, which buffers committed transactions and flushes their net effect.

    synced (durable) <= zxid (visible to readers) <= taken (buffered)

A flush writes the buffer in one SQLite transaction, so readers always see the tree at one zxid.
Flush, sync and checkpoint run in a thread with sole use of the connection, so that appends to the
log do not wait. The members of an ensemble take turns at this work (stagger.py).

SQLite reuses a WAL only when all of it is checkpointed and no reader uses it. So `version` grows,
which tells readers to refresh, both after a flush and after the checkpoint that follows.

On a small volume, a flush and the WAL are limited to about a *step* (space/rule.py). Changes beyond
that wait as further flushes, and flushes pause while the WAL is *cut*: checkpointed and emptied.
"""

from __future__ import annotations

import math
import time
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from itertools import islice
from pathlib import Path
from struct import Struct
from typing import Any

import apsw

from zkd.base import failpoints
from zkd.base.bus.messages import Txn
from zkd.storage import database
from zkd.storage.settings import StorageSettings
from zkd.storage.space.rule import UNLIMITED
from zkd.storage.space.shrinking import FreePages, compact_copy
from zkd.storage.stagger import wait_for_slot
from zkd.storage.treefile import schema
from zkd.storage.treefile.changes import Changes
from zkd.storage.treefile.counters import TopCounters
from zkd.storage.treefile.noderows import NodeRows
from zkd.storage.treefile.schedule import CYCLE_S, delay_s, is_urgent, wal_bytes
from zkd.storage.treefile.sums import intact
from zkd.tree import ephemeral
from zkd.tree.effects import Effect
from zkd.tree.paths import CONFIG as CONFIG_PATH

FRAME_BYTES = database.FRAME_HEADER_BYTES + database.PAGE_BYTES
CHUNK = 128
"""The number of rows written to the tree file between two checks for an order to stop."""
TRASH = 1000
"""The number of already written changes that `work` frees between two checks of its deadline."""
RUN = 2048
"""The number of changed paths that a flush sorts in one step, to write znodes in key order."""
SAMPLED = 32
"""`in_order` takes one in this many paths as a sample, to divide the paths into even pieces."""
READERS_S = 0.2
"""The delay before a checkpoint, in which the tree file's readers can move to its newest state."""
RETRY_S = 1.0
"""The pause before a flush is retried after a full disk."""
OVERDUE_WALS = 3
"""The multiple of `tree_wal_bytes` at which a member checkpoints without waiting for its turn."""
CUT_RETRY_S = 0.005
CUT_WAIT_S = 1.0
"""How long flushes wait for readers to let the WAL be cut, if the volume has room to go on."""
SHRINK_S = 0.1
"""The longest step of returning free pages. A pause of the same length follows each step."""
COPY_MAX = 256 << 20
"""The largest tree that returns all its free pages in one step, by being copied."""

PUT_OWNER = "INSERT OR REPLACE INTO ephemeral VALUES(?, ?)"
DELETE_OWNER = "DELETE FROM ephemeral WHERE owner = ? AND path = ?"
PUT_SPECIAL = "INSERT OR REPLACE INTO special(owner, path) VALUES(?, ?)"
DELETE_SPECIAL = "DELETE FROM special WHERE owner = ? AND path = ?"
REPLACE_SESSION = schema.PUT_SESSION.replace("INSERT", "INSERT OR REPLACE")
REPLACE_NODE = schema.PUT_NODE.replace("INSERT", "INSERT OR REPLACE")
CONFIG_ROW = (
    "SELECT data, stat, acl, data_sum, stat_sum, acl_sum FROM node WHERE parent = ? AND name = ?"
)
CONFIG_STAT = Struct(">8sq8sqi16si12s")
DELETE_SESSION = "DELETE FROM session WHERE id = ?"


class TreeWriter:
    """Buffers committed changes and flushes them to one tree file. Times are monotonic."""

    def __init__(self, path: Path, settings: StorageSettings) -> None:
        self.path = path
        self.settings = settings
        database.settle_wal(path)
        compact_copy(path).unlink(missing_ok=True)
        self.db = database.open_writer(
            path, synchronous="NORMAL", cache_bytes=settings.tree_cache_bytes, vfs=settings.vfs
        )
        self.wal_frames = 0
        self._synced_bytes = 0
        """The length of the WAL that was synced after the last flush."""
        self.db.set_wal_hook(self._wal_hook)
        self._checkpointer: apsw.Connection | None = None
        meta = schema.TreeMeta.read(self.db, path)
        self.id = meta.id
        self.generation = meta.generation
        self.zxid = meta.zxid
        self.digest = meta.digest
        self.node_count = meta.node_count
        self.data_bytes = meta.data_bytes
        self.fuzzy_upto = meta.fuzzy_upto
        values = schema.read_meta(self.db)
        self.based: Any = values.get("based", 0)
        """The zxid of the last full checkpoint, to detect an old main file beside a newer WAL."""
        self.synced = self.zxid
        """The last zxid that is durable in the tree file. The log may be purged up to it."""
        self.version = 0
        """A number that grows whenever readers should refresh their view of the tree file."""
        self.taken = self.zxid
        """The last zxid whose changes this writer has received, whether written yet or not."""
        self.awaited = 0
        """A zxid, at most `taken`, up to which a replay waits for a flush."""
        self.full = False
        """Whether the last write or checkpoint of the tree file failed on a full disk."""
        self.refusals = 0
        """The number of flushes and checkpoints that have failed on a full disk."""
        self.flushes = self.checkpoints = 0
        self.flush_s = 0.0
        self._new = Changes()
        self._since = 0.0
        self._since_unix = 0.0
        """The Unix time at which the oldest unwritten change was buffered."""
        self._planned_by: StorageSettings | None = None
        self._after_s = 0.0
        """How long changes are buffered (`delay_s`). It is computed again when it has passed."""
        self._flushing: Changes | None = None
        self._began = 0.0
        self._requested = 0
        """The zxid up to which a reader has asked for a flush."""
        self.counters = TopCounters(values.get("counters"))
        self._rows = NodeRows(self.db, self.counters)
        self._trash: dict[str, Effect] = {}
        """Written changes, which are freed in slices because freeing all at once is slow."""
        self._counts = (self.node_count, self.data_bytes, self.digest)
        self._job: Future[Any] | None = None
        self._after: Callable[[Any], None] = _nothing
        self._retry_at = 0.0
        self._checkpoint_at = 0.0
        self._hurried = False
        """Whether a caller is waiting for the background thread, which then skips its pauses."""
        self._halted = False
        """Whether the background thread must abandon its write to the tree file."""
        self.pages = FreePages(self.db)
        self.pages_zxid = self.zxid
        """The last zxid that `pages` includes. The thread advances it before `zxid` follows."""
        self._step = self._log_step = self._free = UNLIMITED
        self._waiting: list[Changes] = []
        """Changes older than `_new`, each of which fills a flush."""
        self._cutting_since = 0.0
        """The time since which the WAL is to be cut; 0 if it is not."""
        self._cut_at = self._release_at = self._copied_until = 0.0
        self._is_releasing = False
        self._is_copied = False
        """Whether readers have been told that the main file has all of the WAL."""
        self._worker = ThreadPoolExecutor(1, thread_name_prefix="tree")

    def _wal_hook(self, db: apsw.Connection, name: str, frames: int) -> int:
        self.wal_frames = frames
        return apsw.SQLITE_OK

    # -- folding -- -----------------------------------------------------------------------------

    def accumulate(self, txns: Iterable[Txn]) -> None:
        """Buffer committed, durable transactions for the next flush, each once, in zxid order."""
        new = self._new
        if not new.txns:
            self._since = time.monotonic()
            self._since_unix = time.time()  # read once: a clock jump must not delay the flush
            self._planned_by = None
        new.fold(txns)
        if new.txns:
            self.taken = new.zxid
            if wal_bytes(new, self.pages.used) >= 2 * self._step:
                self._waiting.append(new)
                self._new = Changes()

    def set_digest(self, digest: int) -> None:
        """Replace the digest stored in the tree file. No changes may be buffered yet."""
        with self.db:
            schema.put_tree_meta(self.db, {"digest": schema.signed(digest)})
        self.digest = digest

    def set_fuzzy(self, upto: int) -> None:
        """Record that the tree is from a fuzzy snapshot, with some changes up to zxid `upto`."""
        with self.db:
            schema.put_tree_meta(self.db, {"fuzzy_upto": upto})
        self.fuzzy_upto = upto

    def set_configuration(self, text: bytes, version: int, time_ms: int) -> None:
        """Write the data of /zookeeper/config if it differs. No changes may be buffered yet.

        Each member sets this znode outside any transaction, and no digest covers it. As in Apache
        ZooKeeper, the stat's version is -1, and its mzxid is the configuration's `version`.
        """
        row: Any = self.db.execute(CONFIG_ROW, schema.split(CONFIG_PATH)).fetchone()
        if row is None or row[0] == text or not intact(CONFIG_PATH, row):
            return  # new checksums would hide the damage
        old, raw, acl = row[:3]
        raw = configuration_stat(raw, version, time_ms, len(text))
        size = self.data_bytes + len(text) - len(old or b"")
        with self.db:
            self.db.execute(REPLACE_NODE, schema.node_row(CONFIG_PATH, text, raw, acl))
            schema.put_tree_meta(self.db, {"data_bytes": size})
        self.data_bytes = size
        self._counts = (self.node_count, size, self.digest)

    @property
    def pinned_bytes(self) -> int:
        """The estimated memory of the changes that are not yet written to the tree file."""
        size = self._new.bytes + (self._flushing.bytes if self._flushing is not None else 0)
        for changes in self._waiting:
            size += changes.bytes
        return size

    @property
    def pinned_txns(self) -> int:
        """The number of buffered transactions that are not yet written to the tree file."""
        count = self._new.txns + (self._flushing.txns if self._flushing is not None else 0)
        for changes in self._waiting:
            count += changes.txns
        return count

    @property
    def busy(self) -> bool:
        """Whether the background thread is running a flush, a sync or a checkpoint."""
        return self._job is not None

    def _due(self, now: float) -> bool:
        """Whether to flush. A fuzzy tree cannot be copied, so it is made exact without delay."""
        new = self._new
        if not (new.txns or self._waiting) or now < self._retry_at:
            return False
        if self._waiting or new.logged_bytes >= self._log_step:
            return True
        if wal_bytes(new, self.pages.used) >= self._step:
            return True
        settings = self.settings
        if self.zxid < self._requested <= self.taken or is_urgent(new, settings):
            return True
        if self.zxid < self.awaited or self.zxid < self.fuzzy_upto <= self.taken:
            return True
        if self._planned_by is not settings or now - self._since >= self._after_s:
            self._planned_by, self._after_s = settings, delay_s(new, settings, self._since_unix)
        return now - self._since >= self._after_s

    def _may_checkpoint(self, now: float) -> bool:
        """Whether a due checkpoint may begin. Ensemble members take turns, so a member waits unless
        its disk is full, it has waited two cycles, or its WAL is OVERDUE_WALS times the limit."""
        ranked = self.settings.rank
        if ranked is None or self.full or now >= self._checkpoint_at + 2 * CYCLE_S:
            return True
        if self.wal_frames * database.PAGE_BYTES >= OVERDUE_WALS * self.settings.tree_wal_bytes:
            return True
        rank, members = ranked()
        return not wait_for_slot(rank, members, CYCLE_S / members, time.time() - CYCLE_S / 2)

    # -- work ----------------------------------------------------------------------------------

    def work(self, deadline: float) -> bool:
        """Start writing or checkpointing the tree file if due; do housekeeping until `deadline`.
        Returns True if work remains. Raises the thread's errors, except a full disk."""
        self._collect()
        while self._trash:
            for _ in range(min(TRASH, len(self._trash))):
                self._trash.popitem()
            if time.monotonic() >= deadline:
                return True
        now = time.monotonic()
        if self._job is not None:
            return False
        if self._cutting_since and now >= self._cut_at:
            self._cut_at = now + RETRY_S  # if the disk is full
            self._run(self._cut_wal, self._after_cut)
            return False
        if self._awaits_cut(now):
            return False
        if self._flushing is None:
            if self._checkpoint_at and now >= self._checkpoint_at and self._may_checkpoint(now):
                self._checkpoint_at = 0.0
                self._run(self._checkpoint, self._checkpointed)
                return False
            is_due = self._due(now)
            if (
                self.pages.due
                and now >= self._release_at + (RETRY_S if is_due else 0.0)
                and not self._cutting_since
            ):
                self._began = now
                self._run(self._release, self._released)
                return False
            if not is_due:
                return self._scan_counters(deadline)
            self._flushing = self._next_changes()
        elif now < self._retry_at:
            return False
        self._start_flush()
        return False

    def work_at(self) -> float:
        """After `work`, return when it has more to do; 0 while a task is in progress."""
        is_writing = self.busy or self._flushing is not None or self._waiting
        if is_writing or self._checkpoint_at or self.is_shrinking:
            return 0.0
        if not self._new.txns:
            return math.inf
        return self._since + self._after_s if self._planned_by is self.settings else 0.0

    def _scan_counters(self, deadline: float) -> bool:
        """Scan for the highest sequence counters until `deadline`; return True if unfinished."""
        while self.counters.scanning:
            self.counters.scan(self.db)
            if time.monotonic() >= deadline:
                return self.counters.scanning
        return False

    def _next_changes(self) -> Changes:
        if self._waiting:
            return self._waiting.pop(0)
        changes, self._new = self._new, Changes()
        return changes

    def _start_flush(self) -> None:
        self._began = time.monotonic()
        self._run(self._flush, self._flushed)

    def flush(self) -> None:
        """Write and sync all buffered changes, and wait. Raises all errors, even a full disk."""
        self._hurried = True
        try:
            self._wait()
            while self._flushing is not None or self._waiting or self._new.txns:
                self.settle(shrinks=False)
                self._retry_at = 0.0
                if self._flushing is None:
                    self._flushing = self._next_changes()
                self._start_flush()
                self._wait()
                if self.full:
                    raise apsw.FullError(f"{self.path}: the disk is full")
        finally:
            self._hurried = False

    def request_flush(self, age_s: float, at_least: int) -> int:
        """Make a flush due if a buffered change is older than `age_s`, or the file is below the
        zxid `at_least`. Returns the zxid to wait for, or the present one if none can be written."""
        if self.full:
            return self.zxid
        is_old = self._new.txns > 0 and time.monotonic() - self._since >= age_s
        if self.zxid < at_least or is_old or self._waiting:
            self._requested = max(self.taken, at_least)
            return self._requested
        return self.zxid if self._flushing is None else self._flushing.zxid

    def retry(self) -> None:
        """Let a flush that failed on a full disk be retried without the usual pause."""
        self._retry_at = 0.0

    def _wait(self) -> None:
        while self._job is not None:
            self._job.exception()
            self._collect()

    def _run(self, job: Callable[[], Any], after: Callable[[Any], None]) -> None:
        self._after = after
        self._job = self._worker.submit(job)

    def _collect(self) -> None:
        """If the background thread has finished its job, run its callback or handle its error."""
        if self._job is None or not self._job.done():
            return
        try:
            result = self._job.result()  # a local name would form a cycle with the job's error
        except (apsw.Error, OSError) as e:
            self._job_failed(e)
            return
        finally:
            self._job = None
        self._after(result)

    def _job_failed(self, error: apsw.Error | OSError) -> None:
        """Roll back a failed flush or checkpoint. Retry later on a full disk, or raise `error`."""
        if self.db.in_transaction:
            self.db.execute("ROLLBACK")
        if not database.is_full(error, self.db):
            raise error
        self.full = True
        self.refusals += 1
        self._retry_at = time.monotonic() + RETRY_S

    # -- one flush, in the thread --------------------------------------------------------------

    def _flush(self) -> None:
        assert self._flushing is not None
        for _ in self._write(self._flushing):
            if self._halted:
                return
        self.db.execute("COMMIT")
        failpoints.hit("tree.after-commit")
        self.pages.measure()
        self.pages_zxid = self._flushing.zxid

    def _write(self, changes: Changes) -> Iterator[None]:
        """Write `changes` to the tree file without committing; yield where it may be aborted."""
        self._counts = (self.node_count, self.data_bytes, self.digest)
        rows = self._rows
        rows.count, rows.size = self.node_count, self.data_bytes
        self.db.execute("BEGIN IMMEDIATE")
        nodes = changes.nodes
        paths = iter(nodes)
        runs = []
        while run := sorted(islice(paths, RUN)):
            runs.append(run)
            yield
        for piece in in_order(runs):
            for at in range(0, len(piece), CHUNK):
                failpoints.hit("tree.slice")
                rows.write([nodes[path] for path in piece[at : at + CHUNK]], self.zxid)
                yield
        owners = iter(changes.owners.items())
        while chunk := list(islice(owners, CHUNK)):
            self._write_owners(chunk)
            yield
        sessions = iter(changes.sessions.items())
        while ids := list(islice(sessions, CHUNK)):
            many = self.db.executemany
            many(REPLACE_SESSION, [schema.session_row(i, t) for i, t in ids if t is not None])
            many(DELETE_SESSION, [(i,) for i, timeout in ids if timeout is None])
            yield
        self._write_meta(changes)
        failpoints.hit("tree.before-commit")

    def _write_owners(self, chunk: list[tuple[tuple[int, str], bool]]) -> None:
        by_sql: dict[str, list[tuple[int, str]]] = {}
        for key, exists in chunk:
            if ephemeral.kind(key[0], self.settings.tree) == ephemeral.NORMAL:
                sql = PUT_OWNER if exists else DELETE_OWNER
            else:
                sql = PUT_SPECIAL if exists else DELETE_SPECIAL
            by_sql.setdefault(sql, []).append(key)
        for sql, keys in by_sql.items():
            self.db.executemany(sql, keys)

    def _write_meta(self, changes: Changes) -> None:
        count, size, digest = self._rows.count, self._rows.size, self.digest
        known = changes.digest()
        if known is not None:
            digest = known
        self._counts = (count, size, digest)
        values: dict[str, int | bytes | str] = {
            "zxid": changes.zxid,
            "digest": schema.signed(digest),
            "node_count": count,
            "data_bytes": size,
            "based": self.based,
        }
        counters = self.counters.store()
        if counters is not None:
            values["counters"] = counters
        schema.put_tree_meta(self.db, values)

    # -- after a flush -------------------------------------------------------------------------

    def _flushed(self, _: object) -> None:
        assert self._flushing is not None
        self.zxid = self._flushing.zxid
        self.node_count, self.data_bytes, self.digest = self._counts
        self._trash = self._flushing.nodes
        self._flushing = None
        self.full = False
        self.flushes += 1
        self.flush_s = time.monotonic() - self._began
        self._written()
        zxid, end = self.zxid, self.wal_frames * FRAME_BYTES
        begin = self._synced_bytes if self._synced_bytes < end else 0
        self._synced_bytes = end
        self._run(lambda: self._sync(zxid, begin, end), self._synced)

    def _sync(self, zxid: int, begin: int, end: int) -> int:
        database.sync_wal(self.path, begin, end, self._patience)
        failpoints.hit("tree.after-sync")
        return zxid

    def _patience(self) -> float:
        """Return how long a background sync pauses after each piece, as a fraction of the piece's
        write time. The pauses let the log's syncs pass, and shrink as unwritten changes pile up."""
        if self._hurried or self._waiting or self._cutting_since:
            return 0.0
        new = self._new
        return 1.0 - max(
            new.bytes / (2 * self.settings.flush_bytes), new.logged_bytes / self._log_step
        )

    def _synced(self, zxid: int) -> None:
        self.synced = zxid
        if (
            self.wal_frames * database.PAGE_BYTES >= self.settings.tree_wal_bytes
            and not self._checkpoint_at
        ):
            self._checkpoint_at = time.monotonic() + READERS_S

    def _checkpoint(self) -> tuple[int, int]:
        failpoints.hit("tree.checkpoint")
        if self._checkpointer is None:
            self._checkpointer = database.open_writer(
                self.path, synchronous="NORMAL", cache_bytes=0, vfs=self.settings.vfs, second=True
            )
        return database.checkpoint(self._checkpointer)

    def _checkpointed(self, result: tuple[int, int]) -> None:
        frames, done = result
        if frames == done:
            self.based = self.zxid
            self.version += 1
            self.checkpoints += 1
        else:
            self._checkpoint_at = time.monotonic() + 1.0

    # -- disk space ----------------------------------------------------------------------------

    def limit(self, step: int, log_step: int, free: int, wal: int, *, at_once: bool) -> None:
        """Apply the steps of the tree's and the log's volume. The tree's volume has `free` bytes,
        and the WAL's file takes `wal` bytes. With `at_once`, all free pages are to be returned."""
        self._step, self._log_step, self._free = step, log_step, free
        now = time.monotonic()
        self.pages.plan(now, min(self.settings.rewrite_bytes, 4 * step), at_once=at_once)
        if wal >= step:
            self._begin_cut()

    @property
    def is_cutting(self) -> bool:
        """Whether the WAL is to be cut, which any open read transaction can prevent."""
        return self._cutting_since > 0

    @property
    def is_shrinking(self) -> bool:
        """Whether free pages or the WAL have yet to be returned to the file system."""
        return self.pages.due > 0 or self._cutting_since > 0 or self._is_releasing

    @property
    def has_work(self) -> bool:
        """Whether waiting can free disk space, in the WAL or by a flush in the log."""
        return self._cutting_since > 0 or self.synced < self.taken

    @property
    def is_behind(self) -> bool:
        """Whether a whole flush is waiting."""
        return bool(self._waiting)

    def settle(self, *, shrinks: bool) -> None:
        """Cut the WAL now if that is due and no reader prevents it. If `shrinks`, also return the
        free pages that are due. The background thread must be idle."""
        while True:
            if self._cutting_since:
                self._after_cut(self._cut_wal())
            if self._cutting_since or not (shrinks and self.pages.due):
                return
            self._release()
            self._released(None)

    def _written(self) -> None:
        self.version += 1
        self._is_copied = False
        if self.wal_frames * FRAME_BYTES >= self._step:
            self._begin_cut()

    def _begin_cut(self) -> None:
        if not self._cutting_since:
            self._cutting_since = self._cut_at = time.monotonic()

    def _awaits_cut(self, now: float) -> bool:
        """Whether the next flush must wait, because it would keep the WAL from being cut."""
        if not self._cutting_since or self.full:
            return False
        if now < self._cutting_since + CUT_WAIT_S or (self._is_copied and now < self._copied_until):
            return True
        changes = self._waiting[0] if self._waiting else self._new
        return self.wal_frames * FRAME_BYTES + wal_bytes(changes, self.pages.used) > self._free

    def _cut_wal(self) -> tuple[bool, bool]:
        """Return whether the main file has all of the WAL, and whether the WAL is now empty."""
        database.cut_unused_wal(self.db, self.path)
        frames, done = self._checkpoint()
        return frames == done, frames == done and database.cut_wal(self.db, 0)

    def _after_cut(self, result: tuple[bool, bool]) -> None:
        is_copied, is_empty = result
        now = time.monotonic()
        if is_copied and not self._is_copied:
            self._is_copied, self._copied_until = True, now + CUT_WAIT_S
            self._checkpointed((0, 0))
        self._cut_at = now + min(READERS_S, max(CUT_RETRY_S, (now - self._cutting_since) / 8))
        if is_empty:
            self._cutting_since = self._checkpoint_at = 0.0
            self.wal_frames = self._synced_bytes = 0
            self.full = self.full and self._flushing is not None

    def _release(self) -> None:
        self._is_releasing = True
        step = min(self._step, 4 * self.settings.tree_wal_bytes)
        self.pages.release(step, SHRINK_S, min(self._step, self._free // 3, COPY_MAX))

    def _released(self, _: object) -> None:
        now = time.monotonic()
        self._is_releasing = False
        self._release_at = now + min(SHRINK_S, now - self._began)
        self._written()
        if not self.pages.due or self.wal_frames * FRAME_BYTES >= self.settings.tree_wal_bytes:
            self._begin_cut()

    # -- closing -------------------------------------------------------------------------------

    def halt(self) -> None:
        """Stop the background thread, and roll back its write; the log still has those changes."""
        self._hurried = self._halted = True
        self._worker.shutdown()
        self._discard_job()

    def close(self) -> None:
        """Stop the background thread and close the file, without writing buffered changes."""
        self.halt()
        if self._checkpointer is not None:
            self._checkpointer.close()
        self.db.close()

    def _discard_job(self) -> None:
        self._job, self._after = None, _nothing  # a cycle would keep a replaced tree's changes
        if self.db.in_transaction:
            self.db.execute("ROLLBACK")


def in_order(runs: list[list[str]]) -> Iterator[list[str]]:
    """Merge sorted lists of paths into lists of about RUN, ten times as fast as `heapq.merge`."""
    if len(runs) < 2:
        yield from runs
        return
    sample = sorted([path for run in runs for path in run[::SAMPLED]])
    places = [0] * len(runs)
    for border in [*sample[RUN // SAMPLED :: RUN // SAMPLED], None]:
        piece: list[str] = []
        for which, run in enumerate(runs):
            begin = places[which]
            end = places[which] = len(run) if border is None else bisect_left(run, border, begin)
            piece += run[begin:end]
        piece.sort()
        yield piece


def _nothing(_: object) -> None:
    return None


def configuration_stat(raw: bytes, version: int, time_ms: int, size: int) -> bytes:
    """Return the stat of /zookeeper/config for a new configuration of `size` bytes."""
    head, tail = (raw, version, raw[16:24], time_ms), (-1, raw[36:52], size, raw[56:])
    return CONFIG_STAT.pack(*head, *tail)
