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
The log's share of its volume (space/rule.py) overrides all of these; `shrink` enforces it.
"""

from __future__ import annotations

import math
import time
from concurrent.futures import Future, ThreadPoolExecutor

import apsw

from zkd.base import failpoints
from zkd.storage import database
from zkd.storage.settings import StorageSettings
from zkd.storage.space.rule import UNLIMITED
from zkd.storage.space.shrinking import FreePages
from zkd.storage.stagger import wait_for_slot
from zkd.storage.txnlog.log import ALL_ZXIDS, MAX_ZXID, PURGE_BYTES, LogWriter, mean_row_bytes

PURGE_ROWS = 1024
"""The usual number of log rows that one purge removes. More would slow the next append's fsync."""
PURGE_SLACK = 64
"""An idle server starts purging when the log has (1 + 1/PURGE_SLACK) times the rows to retain. A
busy server starts at twice the rows to retain."""
HOLD_BYTES_MAX = 2 << 30
"""The log size above which no rows are spared for the history archive and learners."""
SPARED_BYTES = 16 << 20
"""The most unrecorded bytes that exceed the log's share while another program fills the volume."""
SHRINK_S = 0.002
"""The duration of one step of returning free pages, which appends wait for."""
CUT_RETRY_S = 0.25
"""The pause after a reader has prevented cutting the WAL."""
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
        self.is_crowded = False
        """Whether another program has filled the volume, and no write needs the log's space."""
        self._recorded = MAX_ZXID
        self._weigh_at = 0.0
        self._weighed = self._weight_inputs()
        self._opened_end = log.end
        """The log's last zxid at startup. Earlier rows do not count as the history archive's
        backlog, because the archive has not reported its position yet."""
        self._allowed = settings.log_retain
        self._purging = False
        self._has_purged = False
        """Whether the last call of `purge` has removed rows, so that the next one may too."""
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
        self.pages = FreePages(log.db)
        self.given_up = 0
        """The bytes of transactions that were purged only to keep the log within its share."""
        self._share = self._step = self._rows_share = UNLIMITED
        """`_rows_share` limits the main file's content while that file has to be rewritten."""
        self._excess = 0
        self._wal_limit = self._wal_limit_max = settings.log_wal_bytes
        self._cuts_wal = self._lacks_space = False
        """Whether the WAL's file is to be emptied, and whether a full disk has prevented that."""
        self._cut_at = self._release_at = 0.0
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

    def work_at(self, upto: int) -> float:
        """Return when the log needs maintenance; 0 while a task is in progress or awaits its turn.
        `upto` is as for `shrink`."""
        if self.busy or self._wants_checkpoint() or self._has_purged or self.can_shrink(upto):
            return 0.0
        return math.inf if self._weighed == self._weight_inputs() else self._weigh_at

    def _weight_inputs(self) -> tuple[int, int, StorageSettings]:
        return self.rows, self._recorded, self.settings

    def _wants_checkpoint(self) -> bool:
        return self.log.wal_frames >= max(1, min(self._next, self._step_at))

    def checkpoint(self) -> None:
        """Extend the WAL, and finish or start a background checkpoint, as each is due."""
        frames = self.log.wal_frames
        room = self._wal_bytes - frames * self._frame_bytes
        if room < WAL_STEP_BYTES // 2 and self._wal_bytes < self._wal_limit:
            self._wal_bytes += min(WAL_STEP_BYTES, self._step // 2)
            database.extend_wal(self.log.path, self._wal_bytes, sync=False)
        if self._job is not None:
            if not self._job.done():
                return
            try:
                before, self._copied = self._copied, self._job.result()
            finally:
                self._job = None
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
                self._restarted()
                return
            if self._copied > before:
                self._step_at = self._copied + self._step_frames
            else:  # a reader holds an old state
                self._next = self._step_at = frames + self._full_frames // 8
        if (
            self._wants_checkpoint()
            and not self._cuts_wal
            and time.monotonic() >= self._retry_at
            and self._may_start_step(frames)
        ):
            self._job = self._worker.submit(self._copy_step)

    def _restarted(self) -> None:
        self.log.wal_frames = self._copied = 0
        self.checkpoints += 1
        self._next, self._step_at = self._full_frames, self._step_frames
        self._overdue_at = self._full_frames + self._grace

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
        self._recorded = needed_above
        now = time.monotonic()
        if now < self._weigh_at:
            return
        self._weigh_at, self._weighed = now + WEIGH_S, self._weight_inputs()
        settings = self.settings
        used = self.used_bytes = self.log.used_bytes()
        allowed = settings.log_retain
        if used > settings.log_retain_bytes:
            allowed = min(allowed, self.rows * settings.log_retain_bytes // used)
        self._allowed = allowed
        waiting = self.log.count(max(needed_above, self._opened_end))
        self.backlog_bytes = used * waiting // max(1, self.rows)

    def limit(self, share: int, step: int, wal_bytes: int, *, at_once: bool) -> None:
        """Apply the log's `share` and `step` (space/rule.py). `wal_bytes` is the size of the WAL's
        file. With `at_once`, all free pages are to be returned."""
        pages, values = self.pages, self.log.values
        pages.measure()
        self._share, self._step = share, step
        self.hold_bytes = min(HOLD_BYTES_MAX, share)
        values.file_limit = step // 2
        self._wal_limit = min(self._wal_limit_max, step // 2)
        frames = self._wal_limit // self._frame_bytes
        if frames != self._full_frames:
            self._full_frames, self._next = frames, min(self._next, frames)
            self._grace = max(frames, min(self._step_frames, step // 2 // self._frame_bytes))
        self._cuts_wal |= wal_bytes > step * 3 // 2
        is_too_large = pages.used + pages.free + values.file_bytes() > share + step // 2
        rewrite_bytes = min(self.settings.rewrite_bytes, step)
        self._rows_share = UNLIMITED
        if not pages.is_incremental and is_too_large and pages.free > step // 2:
            self._rows_share = rewrite_bytes // 2
        at_once |= is_too_large and pages.free > step // 2
        pages.plan(time.monotonic(), rewrite_bytes, at_once=at_once)
        self._find_excess()

    def _find_excess(self) -> None:
        self.pages.measure()
        used = self.pages.used
        self._excess = max(
            used + self.log.values.file_bytes() - self._share, used - self._rows_share
        )

    def awaits_flush(self, upto: int) -> bool:
        """Whether the log exceeds its share although it has no rows up to zxid `upto`."""
        return self._excess > 0 and upto <= self.log.meta.purged_to

    def can_shrink(self, upto: int) -> bool:
        """Whether `shrink` has work left."""
        has_rows = self._excess > 0 and self._expendable(upto) > self.log.meta.purged_to
        return has_rows or self.pages.due > 0 or self._cuts_wal

    def shrink(self, upto: int, *, hurried: bool) -> bool:
        """Do one step toward the log's share: purge rows up to zxid `upto`, return free pages, or
        cut the WAL. Unless `hurried`, pause between steps. Returns whether a step was done."""
        if not self.can_shrink(upto):
            return False
        now, log = time.monotonic(), self.log
        if self._cuts_wal and self._job is None and now >= self._cut_at:
            self._cut_at = now + CUT_RETRY_S
            if self.cut_wal(READERS_MS if hurried else 1):
                return True
        if now < self._retry_at:
            return False
        if self._excess > 0 and self._give_up_rows(self._expendable(upto)):
            return True
        is_pinned = log.wal_frames * self._frame_bytes > 2 * self._step
        if not self.pages.due or not (hurried or now >= self._release_at):
            return False
        if is_pinned and self._cuts_wal and not self._lacks_space:
            return False
        self.pages.release(self._step, SHRINK_S)
        self._release_at = now + 5 * (time.monotonic() - now)
        if not self.pages.due:
            self._cuts_wal, self._cut_at = True, 0.0
        return True

    def _expendable(self, upto: int) -> int:
        """Return the last zxid up to `upto` that may be purged for the log's share. Another
        program's files are no reason for a gap in the history."""
        is_spared = self.is_crowded and self.backlog_bytes <= SPARED_BYTES
        return min(upto, self.log.end, self._recorded if is_spared else MAX_ZXID)

    def _give_up_rows(self, upto: int) -> bool:
        log, first = self.log, self.log.first()
        self._find_excess()  # `purge` may have run since
        if first is None or first > upto or self._excess <= 0:
            return False
        before = log.used_bytes()
        row_bytes = max(1, mean_row_bytes(log.db, first - 1, first + PURGE_SLACK))
        size = max(self._excess, min(PURGE_BYTES, self._step // 8))
        self.rows -= log.purge(upto, min(PURGE_ROWS, 1 + size // row_bytes))
        self.given_up += max(0, before - log.used_bytes())
        self._find_excess()
        return True

    def cut_wal(self, wait_ms: int) -> bool:
        """Empty the WAL's file, which also cuts the main file. Returns whether it succeeded."""
        self._lacks_space = False
        try:
            with self.log.syncing("FULL"):
                if not database.cut_wal(self.log.db, wait_ms):
                    return False
        except apsw.Error as error:
            if not database.is_full(error):
                raise
            self._lacks_space = True  # the main file cannot grow until rows are purged
            database.cut_unused_wal(self.log.db, self.log.path)
            return False
        self._cuts_wal, self._cut_at, self._wal_bytes = False, 0.0, 0
        self._restarted()
        return True

    def purge(self, upto: int, *, quiet: bool) -> None:
        """Remove a few old log rows, none above zxid `upto`. `quiet` means that no write waits.

        One call removes little, because writes wait for it. But it may remove twice what was
        appended since the last call, so that a busy log stays bounded.
        """
        new_rows, new_bytes = self._new_rows, self._new_bytes
        self._new_rows = self._new_bytes = 0
        self._has_purged = False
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
        self._purging = self._has_purged = gone > 0

    def finish(self) -> None:
        """Checkpoint the whole WAL before a close; raises a background checkpoint's error first."""
        self.close()
        if self._job is not None:
            with database.unless_full(self.log.db):
                self._job.result()
        with self.log.syncing("FULL"):
            database.empty_wal(self.log.db)

    def close(self) -> None:
        """Stop the checkpoint thread, letting it finish without pauses; close its connection."""
        self._next = 0
        self._worker.shutdown()
        if self._connection is not None:
            self._connection.close()
