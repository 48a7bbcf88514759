"""Maintenance of the log: checkpointing its WAL and purging old rows.

A WAL begins again at its start when all of it is in the main file. A thread copies it there beside
the appends, STEP_BYTES at a time, and brings each step to the disk piece by piece: an append's
fsync never waits for more than one step, and seldom for more than a piece. When the WAL is full,
what the appends have added meanwhile, at most TAIL_BYTES, is copied between two appends, so that
the next one finds the WAL empty. That costs writes milliseconds, so a log that is much written to
gets a larger WAL, step by step, and needs it less often.

Large values can arrive faster than the thread copies them, and the history may always be reading.
So when the WAL has twice its size, appends wait until all of it is copied.

A member of an ensemble begins each step in its own slot (stagger.py), unless the WAL has grown by
half its size since the step was due.

The purge keeps `log_retain` rows, and fewer if they exceed `log_retain_bytes`. It also keeps the
rows that the history has not copied or a learner is yet to be sent, but only while the log is below
`hold_bytes`.
"""

from __future__ import annotations

import os
import time
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress

import apsw

from zkd.base import failpoints
from zkd.storage import database
from zkd.storage.settings import StorageSettings
from zkd.storage.stagger import wait_for_slot
from zkd.storage.txnlog.log import ALL_ZXIDS, PURGE_BYTES, LogWriter

PURGE_ROWS = 256
"""Log rows removed in one transaction: their pages are written anew, 90 KB of small rows, and the
next append's fsync has to wait for that."""
PURGE_SLACK = 64
"""In quiet moments the log is purged when it is longer than allowed by 1/PURGE_SLACK. Otherwise it
may get twice as long."""
HOLD_BYTES_MAX = 2 << 30
HOLD_SHARE = 10
"""The purge waits for the history while the log is below HOLD_BYTES_MAX, and below 1/HOLD_SHARE of
the disk space that would be free without the log."""
WEIGH_S = 0.25
"""How often the size of the log is measured."""
STEP_BYTES = 4 << 20
"""How much of the WAL the thread copies at a time, if there is not more already."""
TAIL_BYTES = 1 << 20
"""How much of the WAL the log's own connection may checkpoint inside a slice."""
READERS_MS = 50
"""How long appends wait for the readers of an overdue WAL."""
WAL_START_BYTES = 4 << 20
"""The WAL of a server that has just been started."""
WAL_STEP_BYTES = 1 << 20
"""How many bytes the WAL's file grows by at once."""
RETRY_S = 1.0
"""After a full disk, before the next checkpoint."""
SLOT_S = 0.15
"""A member's slot for a step. It is short because a busy WAL is full within a few seconds."""


class LogKeeper:
    """Owns the checkpoints and the purge of one log. Errors of SQLite go through."""

    def __init__(self, log: LogWriter, settings: StorageSettings) -> None:
        self.log = log
        self.settings = settings
        self.rows = log.count(ALL_ZXIDS)
        """Rows in the log."""
        self._new_rows = self._new_bytes = 0
        self.checkpoints = 0
        """How often the WAL became free to begin again."""
        self.used_bytes = 0
        """The size of the log's content when it was last measured."""
        self.backlog_bytes = 0
        """An estimate of how much of that content the history has not copied."""
        self.hold_bytes = HOLD_BYTES_MAX
        """The size of the log above which the purge waits for neither history nor learners."""
        self._weigh_at = 0.0
        self._opened_end = log.end
        """Earlier rows count as no backlog: after a start, the history has not reported yet."""
        self._allowed = settings.log_retain
        self._purging = False
        self._frame_bytes = database.FRAME_HEADER_BYTES + log.page_bytes
        self._step, self._tail = STEP_BYTES // log.page_bytes, TAIL_BYTES // log.page_bytes
        """STEP_BYTES and TAIL_BYTES in frames."""
        self._at = self._next = settings.log_wal_bytes // self._frame_bytes
        """The WAL begins again when it has this many frames: in general, and the next time."""
        self._grace = max(self._at, self._step)
        """The WAL is overdue when it has this many frames more than it should have."""
        self._overdue_at = self._at + self._grace
        self._copied = 0
        """How many frames of the WAL are in the main file too."""
        self._step_at = self._step
        """The thread begins again when the WAL has this many frames."""
        self._wal_bytes = database.wal_path(log.path).stat().st_size
        self._retry_at = 0.0
        self._job: Future[int] | None = None
        self._connection: apsw.Connection | None = None
        self._worker = ThreadPoolExecutor(1, thread_name_prefix="log")

    def appended(self, rows: int, size: int) -> None:
        """This many rows with this many bytes were appended."""
        self.rows += rows
        self._new_rows += rows
        self._new_bytes += size

    def recount(self) -> None:
        """Rows were removed by somebody else."""
        self.rows = self.log.count(ALL_ZXIDS)

    def became_full(self) -> None:
        """The disk is full: a checkpoint soon, what it frees may help."""
        self._next = 0
        self._retry_at = time.monotonic() + RETRY_S

    @property
    def busy(self) -> bool:
        """Whether a checkpoint is running."""
        return self._job is not None

    def checkpoint(self) -> None:
        """Begin a checkpoint, or end one."""
        frames = self.log.wal_frames
        room = self._wal_bytes - frames * self._frame_bytes
        if room < WAL_STEP_BYTES // 2 and self._wal_bytes < self.settings.log_wal_bytes:
            self._wal_bytes += WAL_STEP_BYTES
            database.extend_wal(self.log.path, self._wal_bytes, sync=False)
        if self._job is not None:
            if not self._job.done():
                return
            job, self._job = self._job, None
            before, self._copied = self._copied, job.result()
            left, gained = frames - self._copied, self._copied - before
            gains_on_appends = gained > left > self._grace
            if frames >= self._overdue_at and gained > 0 and not gains_on_appends:
                self._catch_up(frames)
            elif frames >= self._next and 0 < left <= self._tail:
                with self.log.syncing("FULL"):
                    total, done = database.checkpoint(self.log.db)
                if total == done:
                    self._copied = frames
            if self._copied >= frames:  # more than now: the WAL has begun again already
                self.log.wal_frames = self._copied = 0
                self.checkpoints += 1
                self._next, self._step_at = self._at, self._step
                self._overdue_at = self._at + self._grace
                return
            if self._copied > before:
                self._step_at = self._copied + self._step
            else:  # somebody reads an old state
                self._next = self._step_at = frames + self._at // 8
        wanted = frames >= min(self._next, self._step_at)
        if frames and wanted and time.monotonic() >= self._retry_at and self._may_begin(frames):
            self._job = self._worker.submit(self._in_thread)

    def _catch_up(self, frames: int) -> None:
        """Copy the rest of an overdue WAL. If a reader prevents that, the WAL grows by its normal
        size before appends wait again."""
        with self.log.syncing("FULL"):
            complete = database.checkpoint_after_readers(self.log.db, READERS_MS)
        if complete:
            self._copied = frames
        else:
            self._overdue_at = frames + self._grace

    def _may_begin(self, frames: int) -> bool:
        """Whether a step that is due begins now: in the member's slot, or when it is overdue."""
        ranked = self.settings.rank
        if ranked is None or frames >= min(self._next, self._step_at) + self._slack():
            return True
        rank, members = ranked()
        return not wait_for_slot(rank, members, SLOT_S, time.time())

    def _slack(self) -> int:
        """How many frames a member's WAL may grow by while a step waits for its slot; none when the
        disk is full or the log is being closed."""
        return 0 if self.settings.rank is None else min(self._next, self._at) // 2

    def _patience(self) -> float:
        """The fuller the WAL is, the sooner it must be in the main file."""
        return 1.0 - self.log.wal_frames / max(1, self._next + self._slack())

    def _in_thread(self) -> int:
        """Copy what is in the WAL now, and bring it to the disk; how many frames are copied."""
        failpoints.hit("log.checkpoint")
        if self._connection is None:
            self._connection = database.open_writer(
                self.log.path, synchronous="FULL", cache_bytes=0, vfs=self.settings.vfs, second=True
            )
        before = self._copied
        _, copied = database.checkpoint(self._connection)
        if self._patience() <= 0:  # the pages are only needed for pauses between them
            before = copied
        pages = database.pages_in_wal(self.log.path, self.log.page_bytes, before, copied)
        self.log.sync_main(pages, self._patience)  # SQLite does it only if nothing was appended
        return copied

    def weigh(self, needed_above: int) -> None:
        """At intervals, measure the log and derive its limits. The history has not copied the rows
        above `needed_above`."""
        now = time.monotonic()
        if now < self._weigh_at:
            return
        self._weigh_at = now + WEIGH_S
        settings = self.settings
        used = self.used_bytes = self.log.used_bytes()
        allowed = settings.log_retain
        if used > settings.log_retain_bytes:
            allowed = min(allowed, self.rows * settings.log_retain_bytes // used)
        self._allowed = allowed
        waiting = self.log.count(max(needed_above, self._opened_end))
        self.backlog_bytes = used * waiting // max(1, self.rows)
        with suppress(OSError):  # the engine notices a removed file
            disk = os.statvfs(self.log.path)
            available = disk.f_bavail * disk.f_frsize + self.log.path.stat().st_size
            self.hold_bytes = min(HOLD_BYTES_MAX, available // HOLD_SHARE)

    def purge(self, upto: int, *, quiet: bool) -> None:
        """One slice of old rows, none above `upto`. More of them are no reason to hurry: what is
        not `quiet` comes often, and what is quiet should stay so. But a slice may take twice what
        was appended since the last call, or a busy log would grow without bound."""
        new_rows, new_bytes = self._new_rows, self._new_bytes
        self._new_rows = self._new_bytes = 0
        if not self.settings.purge or upto <= self.log.meta.purged_to:
            return
        surplus = self.rows - self._allowed
        spared = self._allowed // PURGE_SLACK if quiet else self._allowed
        if surplus <= (0 if quiet and self._purging else spared):
            if quiet:
                self._purging = False
            return
        rows = max(PURGE_ROWS, 2 * new_rows)
        size = max(PURGE_BYTES, 2 * new_bytes)
        gone = self.log.purge(upto, min(rows, surplus), size)
        self.rows -= gone
        self._purging = gone > 0

    def finish(self) -> None:
        """The last checkpoint. An error of the thread's checkpoint goes through first."""
        self.close()
        if self._job is not None:
            with suppress(apsw.FullError):
                self._job.result()
        with self.log.syncing("FULL"):
            database.empty_wal(self.log.db)

    def close(self) -> None:
        """Wait for the thread, which hurries, and close its connection."""
        self._next = 0
        self._worker.shutdown()
        if self._connection is not None:
            self._connection.close()
