"""Maintenance of the log: checkpointing its WAL and purging old rows.

A WAL restarts from its beginning when all of it is in the main file. A thread copies it there
during the appends, in *steps* that are synced in pieces, so an append's fsync seldom waits for more
than a piece. When the WAL is full, its short tail is copied between two appends. That delays writes
by milliseconds, so the WAL of a busy log is extended to restart less often.

Large values can arrive faster than the thread copies them, and the history archive's reads can
block a restart. So when the WAL reaches twice `log_wal_bytes`, appends wait until all of it is
copied. They wait at most READERS_MS for readers; a longer read lets the WAL grow.

The purge keeps `log_retain` rows, and fewer if they exceed `log_retain_bytes`. While the log is
below `hold_bytes`, it also keeps the rows that the history archive or a learner still needs.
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

PURGE_ROWS = 1024
"""The usual number of log rows that one purge removes. More would slow the next append's fsync."""
PURGE_SLACK = 64
"""An idle server starts purging when the log has (1 + 1/PURGE_SLACK) times the rows to retain. A
busy server starts at twice the rows to retain."""
HOLD_BYTES_MAX = 2 << 30
HOLD_SHARE = 10
"""The purge spares rows for the history archive and learners only while the log takes less than
1/HOLD_SHARE of the disk space that it could use."""
WEIGH_S = 0.25
"""The interval between measurements of the log's size."""
STEP_BYTES = 4 << 20
"""The bytes of WAL not yet in the main file at which a background checkpoint starts."""
TAIL_BYTES = 1 << 20
"""The maximum bytes of WAL that are checkpointed in the foreground, between two appends."""
READERS_MS = 50
"""The longest that appends wait for readers to let an oversized WAL be checkpointed."""
WAL_START_BYTES = 4 << 20
"""The size to which the WAL is extended at startup."""
WAL_STEP_BYTES = 1 << 20
"""How many bytes the WAL's file grows by at once."""
RETRY_S = 1.0
"""The pause before the next checkpoint after the disk was found full."""
SLOT_S = 0.15
"""The length of each member's turn to checkpoint its log; short, as a WAL fills in seconds."""


class LogKeeper:
    """Checkpoints and purges one log. Its methods pass SQLite's errors on."""

    def __init__(self, log: LogWriter, settings: StorageSettings) -> None:
        self.log = log
        self.settings = settings
        self.rows = log.count(ALL_ZXIDS)
        """The number of rows in the log."""
        self._new_rows = self._new_bytes = 0
        self.checkpoints = 0
        """The number of complete checkpoints, after each of which the WAL restarts."""
        self.used_bytes = 0
        """The size of the log's content when it was last measured."""
        self.backlog_bytes = 0
        """An estimate of the bytes in the log that the history archive has not copied yet."""
        self.hold_bytes = HOLD_BYTES_MAX
        """The log size above which the purge spares no rows for the history archive or learners."""
        self._weigh_at = 0.0
        self._opened_end = log.end
        """The log's last zxid at startup. Earlier rows do not count as the history archive's
        backlog, because the archive has not reported its position yet."""
        self._allowed = settings.log_retain
        self._purging = False
        self._frame_bytes = database.FRAME_HEADER_BYTES + log.page_bytes
        self._step_frames, self._tail_frames = (
            STEP_BYTES // log.page_bytes,
            TAIL_BYTES // log.page_bytes,
        )
        """STEP_BYTES and TAIL_BYTES, converted to WAL frames."""
        self._full_frames = self._next = settings.log_wal_bytes // self._frame_bytes
        """`log_wal_bytes` in frames, and the WAL length at which the next restart is attempted."""
        self._grace = max(self._full_frames, self._step_frames)
        """The frames by which the WAL may exceed `log_wal_bytes` before appends must wait."""
        self._overdue_at = self._full_frames + self._grace
        self._copied = 0
        """How many frames of the WAL are in the main file too."""
        self._step_at = self._step_frames
        """The length of the WAL in frames at which the next background checkpoint starts."""
        self._wal_bytes = database.wal_path(log.path).stat().st_size
        self._retry_at = 0.0
        self._job: Future[int] | None = None
        self._connection: apsw.Connection | None = None
        self._worker = ThreadPoolExecutor(1, thread_name_prefix="log")

    def appended(self, rows: int, size: int) -> None:
        """Count an appended batch of `rows` rows and `size` bytes."""
        self.rows += rows
        self._new_rows += rows
        self._new_bytes += size

    def recount(self) -> None:
        """Count the rows again after a truncation or a new generation."""
        self.rows = self.log.count(ALL_ZXIDS)

    def became_full(self) -> None:
        """After a full disk, schedule a complete checkpoint, so that the WAL's space is reused."""
        self._next = 0
        self._retry_at = time.monotonic() + RETRY_S

    @property
    def busy(self) -> bool:
        """Whether a checkpoint is running."""
        return self._job is not None

    def checkpoint(self) -> None:
        """Extend the WAL, and finish or start a background checkpoint, as each is due."""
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
            elif frames >= self._next and 0 < left <= self._tail_frames:
                with self.log.syncing("FULL"):
                    total, done = database.checkpoint(self.log.db)
                if total == done:
                    self._copied = frames
            if self._copied >= frames:  # greater if the WAL has already restarted
                self.log.wal_frames = self._copied = 0
                self.checkpoints += 1
                self._next, self._step_at = self._full_frames, self._step_frames
                self._overdue_at = self._full_frames + self._grace
                return
            if self._copied > before:
                self._step_at = self._copied + self._step_frames
            else:  # a reader holds an old state
                self._next = self._step_at = frames + self._full_frames // 8
        wanted = frames >= min(self._next, self._step_at)
        if (
            frames
            and wanted
            and time.monotonic() >= self._retry_at
            and self._may_start_step(frames)
        ):
            self._job = self._worker.submit(self._copy_step)

    def _catch_up(self, frames: int) -> None:
        """Checkpoint the whole WAL, now `frames` long, while appends wait. If a reader prevents
        that, postpone the next attempt until the WAL has grown by `_grace` frames."""
        with self.log.syncing("FULL"):
            complete = database.checkpoint_after_readers(self.log.db, READERS_MS)
        if complete:
            self._copied = frames
        else:
            self._overdue_at = frames + self._grace

    def _may_start_step(self, frames: int) -> bool:
        """Whether a due checkpoint may begin: in this member's turn, or when it is overdue."""
        ranked = self.settings.rank
        if ranked is None or frames >= min(self._next, self._step_at) + self._slack():
            return True
        rank, members = ranked()
        return not wait_for_slot(rank, members, SLOT_S, time.time())

    def _slack(self) -> int:
        """Return the frames that the WAL may grow by while a due checkpoint awaits its turn."""
        return 0 if self.settings.rank is None else min(self._next, self._full_frames) // 2

    def _patience(self) -> float:
        """Return a background sync's ratio of pause to write time; it falls as the WAL fills."""
        return 1.0 - self.log.wal_frames / max(1, self._next + self._slack())

    def _copy_step(self) -> int:
        """Checkpoint and sync in the background; return the WAL frames now in the main file."""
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
        """Measure the log and update the purge's limits, at most every WEIGH_S. The history archive
        has yet to copy the rows above the zxid `needed_above`."""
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
            available += self.log.values.used_bytes()
            self.hold_bytes = min(HOLD_BYTES_MAX, available // HOLD_SHARE)

    def purge(self, upto: int, *, quiet: bool) -> None:
        """Remove a few old log rows, none above zxid `upto`. `quiet` means that no write waits.

        One call removes little, because writes wait for it. But it may remove twice what was
        appended since the last call, so that a busy log stays bounded.
        """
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
        """Checkpoint the whole WAL before a close; raises a background checkpoint's error first."""
        self.close()
        if self._job is not None:
            with suppress(apsw.FullError):
                self._job.result()
        with self.log.syncing("FULL"):
            database.empty_wal(self.log.db)

    def close(self) -> None:
        """Stop the checkpoint thread, letting it finish without pauses; close its connection."""
        self._next = 0
        self._worker.shutdown()
        if self._connection is not None:
            self._connection.close()
