"""The thread that records the server's history from its log: docs/undo.md.

Clients never wait for it. Storage purges no row that is not recorded, up to a limit, so the thread
may be seconds behind. It opens the files for each piece of work, because restores replace them.
"""

from __future__ import annotations

import math
import shutil
import sys
import threading
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing, suppress
from typing import Any, Final

import apsw

from zkd.base.attempts import BACKGROUND
from zkd.base.errors import OperatorError
from zkd.base.system.flag import Flag
from zkd.base.system.heap import keep_no_large_blocks, reuse_large_blocks
from zkd.config import Config
from zkd.config.derived import rank_among_members
from zkd.ops.archive import filed_callers, recording
from zkd.ops.archive.callers import Callers
from zkd.ops.archive.merging import HistoryMerger
from zkd.ops.archive.names import SegmentFile, parse
from zkd.ops.archive.omitted_files import store_paths
from zkd.ops.archive.recording import origin_of
from zkd.ops.archive.retention import PERIODS, HistoryLimits
from zkd.ops.archive.segment import SEGMENT_BYTES, now_ms, time_of
from zkd.ops.archive.server import ServerTimeline, SnapshotUnavailable
from zkd.ops.archive.store import FolderStore
from zkd.ops.archive.timeline import first_restorable, shortfall_ms, timelines
from zkd.ops.local.processes import refresh_tree_file
from zkd.server.admin.callers import CallerJournal
from zkd.server.admin.shared_log import SharedLog
from zkd.storage.aging import ClockWatch
from zkd.storage.files import HISTORY_NAME
from zkd.storage.stagger import wait_for_slot
from zkd.storage.txnlog.log import MAX_ZXID, LogReader, count_between
from zkd.telemetry.logs import Log
from zkd.telemetry.logs.format import trace
from zkd.telemetry.metrics.registry import Metrics

LOOK_EVERY_S: Final = 0.5
"""A transaction is recorded one look after it was committed: by then its caller has arrived."""
SEGMENT_S: Final = 120.0
"""A transaction is put into a segment at the latest after this time."""
EARLY_SHARE: Final = 64
EARLY_BYTES_MIN: Final = 128 << 10
"""A log on a nearly full volume is short, so this part of the free space makes a segment."""
BUSY_S: Final = 5.0
"""While recordings follow each other within this time, they reuse blocks of the heap."""
UPKEEP_S: Final = 60.0
UPKEEP_SHARE: Final = 32
"""The files are compared with their limits after this time, or when this part of the room has been
written."""
MERGE_S: Final = 5.0
MERGE_PAUSE_S: Final = 1.0
"""One upkeep joins files for at most MERGE_S. After such work, the next one follows soon."""
TASK: Final = "Recording the history"
RETRY_S: Final = 5.0
SNAPSHOT_PAUSE: Final = 50
"""The shortest pause after a snapshot, as a multiple of the time that the snapshot took."""
SLOT_S: Final = 10.0
"""The length of each member's slot for snapshots (zkd/storage/stagger.py)."""
GAP_MEND: Final = (
    "the log was purged before the history had copied it; correct the cause of an earlier "
    "history.lags or history.failed; enlarge the volume if disk.reclaimed names the log, and "
    "otherwise raise log.retain"
)
DAMAGE_MEND: Final = (
    "these transactions are damaged in the log; the history continues from a new snapshot; run "
    "`zkd check`, and check the disk"
)


def failure_fields(error: Exception) -> dict[str, Any]:
    """The log fields of an error: its text, and the traceback of an unexpected error."""
    is_expected = isinstance(error, OperatorError | OSError | apsw.Error)
    return {"reason": str(error)} | ({} if is_expected else {"trace": trace(error)})


class Recorder:
    """Records while `history.retain` is not 0. `run` is the thread; the attributes `committed`,
    `launches` and `callers` are for the main thread to feed, `needed_above` for it to pass on."""

    def __init__(self, config: Config, log: Log, metrics: Metrics) -> None:
        self._config = config
        self._log = log
        self._errors = metrics.counter("zkd_history_errors_total")
        self._store = FolderStore(config.data_dir / HISTORY_NAME)
        self.callers = CallerJournal(self._store, config.memory_budget)
        self._merger = HistoryMerger(self._store)
        self._merge_error = ""
        self._clock = ClockWatch()
        self.shared_log = SharedLog(config.data_log_dir)
        self.collect: Callable[[int], None] = lambda _: None
        """Fetches the other members' callers up to a zxid, so that the next segment has them."""
        self._files = threading.Lock()
        """Held while segments are written or removed."""
        self.committed = -1
        """The last zxid that storage has reported as committed; -1 before its first report."""
        self.launches: Iterable[int] = ()
        """The present launches of the server's processes."""
        self.needed_above: int | None = None
        """The log has to keep the rows above this zxid. None until the history has been read:
        storage keeps its previous value."""
        self._bytes = 0
        self._oldest_ms = 0
        """The time of the oldest transaction in the history; 0 if there is none."""
        metrics.gauge("zkd_history_bytes", lambda: self._bytes)
        metrics.gauge("zkd_history_reach_seconds", self._reach_s)
        self._shortfall_s = 0.0
        metrics.gauge("zkd_history_shortfall_seconds", lambda: self._shortfall_s)
        self._ending = Flag()
        self._log_identity: tuple[bytes, int, int] | None = None
        """Id, generation and losses of the log when the last work was done."""
        self._launches_seen: Iterable[int] | None = None
        self._recorded = 0
        self._weighed, self._row_bytes = (0, 0), 0
        """The range of zxids that was last weighed, and the mean size of its transactions."""
        self._recorded_at = self._busy_until = -math.inf
        self._reuses_blocks = False
        self._gap_at = 0.0
        """The monotonic time from which the next gap is logged."""
        self._damage: set[int] = set()
        """The zxid before each damaged part of the log that has been reported."""
        self._allowance = sys.maxsize
        """The bytes that may be written before the next upkeep."""
        self._segment_at = self._upkeep_at = self._snapshot_at = 0.0
        """The monotonic times at which the next segment, upkeep and snapshot are due."""
        self._store_omitted_paths()

    def _store_omitted_paths(self) -> None:
        with suppress(OperatorError, OSError):  # on a full disk the next work tries again
            store_paths(self._config.data_dir, self._config.history_omit)

    def stop(self, timeout_s: float) -> None:
        """End the thread after the segment at hand; the log keeps the rest."""
        self._ending.set()
        self.shared_log.close()

    def learn(
        self, callers: Callers, ranges: Iterable[tuple[int, int]], reached: Mapping[int, int]
    ) -> None:
        """Store the callers that other members report for some ranges of zxids, each as `after` and
        `upto`. For any thread. Raises OperatorError."""
        with self._files:
            for file in filed_callers.segment_files(self._store, ranges):
                filed_callers.amend(self._store, file, callers)
            self.callers.learn(
                (caller for caller in callers if caller.last > self._recorded), reached
            )

    def run(self) -> None:
        """Record until `stop`."""
        with suppress(OperatorError):  # no upkeep runs before a new copy, or without a history
            self._store.remove_partial()
        settled, pause_s, reported = -1, LOOK_EVERY_S, ""
        while self._rest(pause_s):
            before, settled, pause_s = settled, self.committed, LOOK_EVERY_S
            if before == settled:
                self.shared_log.close()
            if not self._config.history_retain:
                self.needed_above, self._log_identity, self._shortfall_s = MAX_ZXID, None, 0.0
                BACKGROUND.clear(TASK)
                continue
            if self._config.force_sync:
                self.callers.sync()
            try:
                if before >= 0 and self._is_due(before):
                    self._work(before)
                    reported = ""
                self.callers.compact()
                BACKGROUND.clear(TASK)
            except Exception as error:  # noqa: BLE001  the thread's main loop
                self._log_identity, pause_s = None, RETRY_S
                self._errors.add()
                BACKGROUND.failed(TASK, error)
                if reported != (reported := getattr(error, "what", repr(error))):
                    self._log.error("history.failed", **failure_fields(error))

    def is_busy(self) -> bool:
        """Whether the next recording will soon need the free memory of the heap. For any thread."""
        return time.monotonic() < self._busy_until

    def _rest(self, pause_s: float) -> bool:
        """Wait for the next look at the log. Return False if the thread has to end."""
        if self._reuses_blocks and not self.is_busy():
            self._reuses_blocks = False
            keep_no_large_blocks()
        return not self._ending.wait(pause_s)

    def _is_due(self, settled: int) -> bool:
        """Return whether `_work` has something to do. This check takes a fraction of the time of
        `_work`."""
        now = time.monotonic()
        if settled > self._recorded:
            self._segment_at = min(self._segment_at, now + min(SEGMENT_S, self._period_s()))
        if self._log_identity is None or self._launches_seen is not self.launches:
            return True
        if now >= min(self._segment_at, self._upkeep_at):
            return True
        if settled == self._recorded:
            return False
        if self._weighed == (self._recorded, settled):  # an idle server does not open the log
            return self._is_weighed_much()
        with self.shared_log.reader() as log:
            meta = log.meta()
            if (meta.id, meta.generation, meta.losses) != self._log_identity:
                return True
            return self._is_much(log, settled)

    def _is_much(self, log: LogReader, settled: int) -> bool:
        """Return whether the unrecorded transactions fill a segment, have many callers, or would
        delay the purge of the log."""
        self._row_bytes = log.row_bytes(self._recorded, settled)
        self._weighed = self._recorded, settled
        return self._is_weighed_much()

    def _is_weighed_much(self) -> bool:
        rows = count_between(*self._weighed)
        if rows > self._config.log_retain // 2 or self.callers.needs_segment():
            return True
        free = shutil.disk_usage(self._config.data_log_dir).free
        share = max(EARLY_BYTES_MIN, free // EARLY_SHARE)
        return rows * self._row_bytes >= min(SEGMENT_BYTES // 2, share)

    def _work(self, settled: int) -> None:
        """Record what is due. At intervals take a snapshot if needed, and remove old files."""
        config, launches = self._config, self.launches
        with suppress(OperatorError, OSError):  # on a full disk the upkeep makes room
            self.callers.repair()
        self._store_omitted_paths()
        place = config.data_dir, config.data_log_dir
        with closing(ServerTimeline(*place, settled, config.history_omit)) as timeline:
            if launches is not self._launches_seen:
                self.callers.end_orphans(launches, timeline.log.last())
            self._launches_seen = launches
            meta = timeline.meta
            if self._log_identity != (meta.id, meta.generation, meta.losses):
                self._upkeep_at = 0.0
                if self._log_identity is not None:  # a new timeline needs a snapshot at once
                    self._snapshot_at = 0.0
            self._log_identity = (meta.id, meta.generation, meta.losses)
            before, self._recorded = self._recorded, recording.recorded(timeline)
            self.needed_above = self._recorded
            if self._recorded < before:  # the directory was removed
                self._upkeep_at = 0.0
            try:
                if time.monotonic() >= self._segment_at or self._is_much(timeline.log, settled):
                    if self._segment_at:  # the first segment waits for no member
                        self.collect(settled)
                    with self._files:
                        self._record(timeline, settled)
            finally:  # on a full disk the upkeep makes room
                if time.monotonic() >= self._upkeep_at or self._allowance <= 0:
                    self._upkeep(timeline)

    def _period_s(self) -> float:
        return self._config.history_retain.time_ms / 1000 / PERIODS

    def _record(self, timeline: ServerTimeline, settled: int) -> None:
        now = time.monotonic()
        if now < self._recorded_at + BUSY_S:
            self._busy_until = now + BUSY_S
        self._reuses_blocks = True
        reuse_large_blocks(2 * SEGMENT_BYTES)
        self._segment_at, self._recorded_at = math.inf, now
        timeline.callers = self.callers.known()
        for file in recording.record(timeline, origin_of(self._config), settled):
            is_purged = all(damage.upto != file.after for damage in timeline.damage)
            if 0 < self._recorded < file.after and is_purged and now >= self._gap_at:
                self._gap_at = now + UPKEEP_S  # on a small volume, heavy writes cause many gaps
                fields = {"after": hex(self._recorded), "upto": hex(file.after)}
                self._log.warning("history.gap", **fields, mend=GAP_MEND)
            self._recorded = self.needed_above = file.last
            self._allowance -= (self._store.path / file.name).stat().st_size
            if self._ending.is_set() or self._allowance <= 0:
                self._segment_at = 0.0  # the rest is due after the upkeep
                break
        for after, upto in sorted(timeline.damage):
            if after not in self._damage:
                self._damage.add(after)
                self._log.warning("history.gap", after=hex(after), upto=hex(upto), mend=DAMAGE_MEND)
                self._upkeep_at = self._snapshot_at = 0.0
        self.callers.forget(self._recorded)

    def _upkeep(self, timeline: ServerTimeline) -> None:
        """Take a snapshot if one is due, join small files, enforce the limits, and renew the
        metrics."""
        limits = recording.limits_of(self._config)
        self._upkeep_at = time.monotonic() + min(UPKEEP_S, self._period_s())
        self._allowance = limits.room // UPKEEP_SHARE
        if time.monotonic() >= self._snapshot_at:
            has_begun = self._take_snapshot(timeline, limits)
        else:
            self._upkeep_at = min(self._upkeep_at, self._snapshot_at)
            has_begun = timeline.described is not None and timeline.described.first is not None
        timeline.list_again(self._store.names())
        if has_begun:
            base = recording.base_of(timeline)
            first = first_restorable(timeline) if base is None else base.zxid
            with suppress(OperatorError, OSError):  # on a full disk `trim` makes room
                recording.begin(timeline, origin_of(self._config), first)
        with self._files:
            if not self._merge(limits):  # joined files count twice until their parts are removed
                recording.trim(self._store, timeline.name, limits, self._clock.read())
        self._measure(timeline)
        self._measure_shortfall(timeline, limits)

    def _merge(self, limits: HistoryLimits) -> bool:
        """Join small files, and return whether there was work. A failure only postpones it."""
        began, has_worked = time.monotonic(), False
        try:
            for _ in self._merger.steps(limits, now_ms()):
                has_worked = True
                self._upkeep_at = min(self._upkeep_at, began + MERGE_PAUSE_S)
                if self._ending.is_set() or time.monotonic() > began + MERGE_S:
                    break
        except OperatorError as error:
            self._errors.add()
            if self._merge_error != error.what:
                self._log.warning("history.not_joined", **error.fields())
            self._merge_error = error.what
            return False  # on a full disk, `trim` may make room
        self._merge_error = ""
        return has_worked

    def _take_snapshot(self, timeline: ServerTimeline, limits: HistoryLimits) -> bool:
        """Take a snapshot at once if there is none, otherwise in this member's slot when due.
        False if the server's tree cannot be copied yet."""
        base = recording.base_of(timeline)
        if base is not None:
            if not recording.needs_snapshot(timeline, base, limits):
                return True
            if wait_s := wait_for_slot(*rank_among_members(self._config), SLOT_S, time.time()):
                self._upkeep_at = min(self._upkeep_at, time.monotonic() + wait_s)
                return True
        if base is not None or not timeline.damage:
            refresh_tree_file(self._config)
        elif timeline.tree_zxid < max(timeline.damage).upto:  # else the older tree restores more
            refresh_tree_file(self._config, age_s=0.0)
        began = time.monotonic()
        try:
            recording.begin(timeline, origin_of(self._config))
            snapshot = recording.add_snapshot(timeline, self._config, limits)
        except SnapshotUnavailable:
            self._upkeep_at = began + RETRY_S
            return False
        except OperatorError as error:
            self._snapshot_at = began + min(self._period_s(), 3600)
            self._log.warning("history.no_tree", **error.fields())
            return True
        took_s = time.monotonic() - began
        self._snapshot_at = began + took_s * SNAPSHOT_PAUSE
        self._log.info("history.tree", zxid=hex(snapshot.zxid), seconds=round(took_s, 3))
        return True

    def extent(self) -> dict[str, int | None]:
        """The history as the last upkeep measured it. Any thread may call this method."""
        return {
            "oldest_ms": self._oldest_ms or None,
            "bytes": self._bytes,
            "shortfall_seconds": round(self._shortfall_s),
        }

    def _reach_s(self) -> float:
        return max(0.0, time.time() - self._oldest_ms / 1000) if self._oldest_ms else 0.0

    def _measure(self, timeline: ServerTimeline) -> None:
        """Renew the values of the metrics."""
        sizes = self._store.sizes()
        self._bytes = sum(sizes.values())
        first_times = [
            file.first_ms for name in sizes if isinstance(file := parse(name), SegmentFile)
        ]
        first = timeline.log.first_body(0, MAX_ZXID)
        self._oldest_ms = min(first_times + ([time_of(first)] if first else []), default=0)

    def _measure_shortfall(self, timeline: ServerTimeline, limits: HistoryLimits) -> None:
        """Warn when moments within history.retain can no longer be restored."""
        timeline.list_again(self._store.names())
        earlier = [other for other in timelines(self._store) if other.name != timeline.name]
        all_timelines, horizon_ms = [*earlier, timeline], time.time() * 1000 - limits.time_ms
        lost_ms = shortfall_ms(all_timelines, horizon_ms)
        if timeline.log.meta().generation != timeline.meta.generation:
            return  # a snapshot has replaced the log meanwhile; the next timeline is measured
        if lost_ms and not self._shortfall_s:
            mend = "raise the size or lower the time in history.retain, or free disk space"
            unbroken = (other for other in all_timelines if len(other.spans()) < 2)
            if not shortfall_ms(unbroken, horizon_ms):
                mend = "the history has a gap, and its size is not the cause; see history.gap"
            self._log.warning(
                "history.short",
                reach_s=round(max(0, limits.time_ms - lost_ms) / 1000),
                configured_s=limits.time_ms // 1000,
                room_bytes=limits.room,
                mend=mend,
            )
        self._shortfall_s = lost_ms / 1000
