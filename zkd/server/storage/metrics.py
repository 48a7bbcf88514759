"""The metrics of the storage process."""

from __future__ import annotations

import contextlib
import math
import os
import time
from collections import deque
from pathlib import Path
from typing import Final

from zkd.base.bus.messages import Txn
from zkd.base.bus.txns import EFFECTS, ZXID
from zkd.base.jute.txn import time_of
from zkd.config import Config
from zkd.server.storage.warnings import ExposedFiles
from zkd.storage.engine import Engine
from zkd.storage.files import LOG_NAME, TREES
from zkd.storage.repair import saving
from zkd.telemetry.logs import Log
from zkd.telemetry.metrics.loop_stalls import Stalls
from zkd.telemetry.metrics.moments import Marks, known
from zkd.telemetry.metrics.namespace_writes import NamespaceWrites
from zkd.telemetry.metrics.registry import Dump, Metrics
from zkd.telemetry.metrics.shares import Pace, Shares, evenly_picked, path_pick
from zkd.telemetry.metrics.top_keys import TopKeys, TopKeysLog, shortened
from zkd.tree.effects import CHANGED, KIND, PATH, Effect

BATCHES_MAX: Final = 64
"""The maximum number of log commits whose timings are buffered before they enter the metrics."""
TICK_S: Final = 0.25
"""The length of one period in which writes are sampled for the metric `zkd_top_path_writes`."""
TREND_S: Final = 3600.0
TREND_STEP_S: Final = 60.0
"""The interval between samples of the free disk space, from which a full disk is predicted."""


class StorageMetrics(Metrics):
    """The metrics of the storage process. For Apache ZooKeeper's SyncRequestProcessor metrics, a
    transaction's processing time is the time taken to commit its whole batch to the log."""

    def __init__(self, config: Config, log: Log, engine: Engine, exposed: ExposedFiles) -> None:
        super().__init__("storage")
        self._engine = engine
        self._folders = sorted({config.data_dir, config.data_log_dir})
        self._log, self._data = config.data_log_dir, config.data_dir
        self._batches: list[tuple[float, int, int, int, float]] = []
        """The batches that are not counted yet: the duration of the commit in s, the number of
        transactions, the age of the first one in ms, the last zxid, and the monotonic end time."""
        self._marks = {"append": Marks(), "durable": Marks()}
        self._took_ms = 0
        """The duration of the previous log commit: an upper bound on the next batch's wait."""
        self.stalls = Stalls(self, config, log)
        self._flushes = 0
        self._free: dict[Path, deque[tuple[float, int]]] = {path: deque() for path in self._folders}
        self._fsync = self.summary("fsynctime")
        self._fsync_seconds = self.histogram("zkd_fsync_seconds")
        self._flush_seconds = self.histogram("zkd_tree_flush_seconds")
        self._each_flush = self.summary("sync_processor_queue_flush_time_ms")
        self._each_queued = self.summary("sync_processor_queue_time_ms")
        self._each_wait = self.summary("sync_processor_queue_and_flush_time_ms")
        self._propagation = self.summary("propagation_latency")
        self._writes_by = self.summary_set("write_per_namespace")
        self._tally = NamespaceWrites()
        self._paths = TopKeys(config)
        self._top_log = TopKeysLog(config, log, writes=self._paths)
        self._depth = config.path_stats_max_depth
        self._samples = config.metrics_sampling
        self._shares, self._pace = Shares(self._paths), Pace()
        self._unsampled = self._gap = 0
        """The writes since the last sample for `zkd_top_path_writes`, and between two samples."""
        self._in_tick = 0
        """The writes that samples for `zkd_top_path_writes` have stood for in this TICK_S."""
        self._tick_began = -math.inf
        self.gauge_set("zkd_top_path_writes", lambda: self._paths.top(time.monotonic()))
        self.gauge_set("zkd_top_path_writes_rate", lambda: self._paths.rates(time.monotonic()))
        self.gauge("zkd_log_bytes", lambda: size_of(self._log, f"{LOG_NAME}*"))
        self.gauge("zkd_tree_bytes", lambda: size_of(self._data, f"{TREES}*"))
        self.gauge("zkd_log_backlog_txns", lambda: engine.tree.pinned_txns)
        self.gauge_set("zkd_sequence_highest", self._sequence)
        self.gauge("zkd_rescued_trees", lambda: saving.count_rescued(self._data))
        self.gauge_set("zkd_exposed_files", exposed.counts)
        self.gauge_set("zkd_disk_free_bytes", self._disk_free)
        self.gauge_set("zkd_disk_limit_bytes", self._disk_limits)
        self.gauge_set("zkd_disk_free_inodes", self._free_inodes)
        self.gauge_set("zkd_disk_full_seconds", self._disk_full)
        if not engine.created:
            self.summary("startup_txns_loaded").add(engine.replayed)
            self.summary("startup_txns_load_time").add(round(engine.recovery_s * 1000))

    # -- recording-----------------------------------------------------------------------------

    def appended(self, rows: list[Txn], took_s: float, now: float) -> None:
        """Record the commit of (zxid, body) rows to the log, which took `took_s` until `now`."""
        late_ms = max(0, int(time.time() * 1000) - time_of(rows[0][1]))
        self._batches.append((took_s, len(rows), late_ms, rows[-1][ZXID], now))

    def count_writes(self, batch: list[Txn]) -> None:
        """Count logged writes by their namespaces and paths, with every operation of a multi."""
        writes = self._tally.add(batch)
        if self._samples:
            now = time.monotonic()
            if now >= self._tick_began + TICK_S:
                self._begin_tick(now)
            self._unsampled += writes
            if writes and self._unsampled >= self._gap:
                self._sample(batch, now)
        if len(self._batches) >= BATCHES_MAX:
            self._count()

    def _begin_tick(self, now: float) -> None:
        if self._unsampled:  # they belong to the last tick, which may be long past
            self._shares.divide(self._unsampled, self._tick_began + TICK_S)
        self._pace.begin()
        self._unsampled = self._gap = self._in_tick = 0
        self._tick_began = now
        self._top_log.look(now)

    def _sample(self, batch: list[Txn], now: float) -> None:
        """Pick some of a batch's paths for the metric of the most written paths. Together, the
        picks stand for all writes since the previous sample."""
        paths: list[str] = []
        for txn in batch:
            effects: list[Effect] = txn[EFFECTS]
            for effect in effects:
                kind: int = effect[KIND]
                if kind <= CHANGED:
                    paths.append(effect[PATH])
        picked = evenly_picked(paths, self._pace.picks(len(paths)))
        self._shares.picked([path_pick(shortened(path, self._depth)) for path in picked])
        self._shares.divide(self._unsampled, now)
        self._in_tick += self._unsampled
        self._unsampled, self._gap = 0, self._pace.gap(self._in_tick)

    def tree_changed(self) -> None:
        """Record the duration of the last flush to the tree file, unless already recorded."""
        tree = self._engine.tree
        if tree.flushes != self._flushes:
            self._flushes = tree.flushes
            self._flush_seconds.add(tree.flush_s)
            self.summary("snapshottime").add(round(tree.flush_s * 1000))

    def _count(self) -> None:
        """Add the buffered timings and sizes of log commits to the metrics."""
        batches, self._batches = self._batches, []
        for name, sums in self._tally.take().items():
            self._writes_by.add_sum(name, *sums)
        if not batches:
            return
        times_ms = [round(took_s * 1000) for took_s, _, _, _, _ in batches]
        sizes = [size for _, size, _, _, _ in batches]
        self._fsync.add_all(times_ms)
        self._fsync_seconds.add_all([took_s for took_s, _, _, _, _ in batches])
        self.summary("sync_process_time").add_all(times_ms)
        self.summary("sync_processor_batch_size").add_all(sizes)
        self.summary("sync_processor_queue_size").add_all(sizes)
        self.counter("sync_processor_request_queued").value += sum(sizes)
        for took_s, _, _, zxid, end in batches:
            self._marks["append"].add(zxid, end - took_s)
            self._marks["durable"].add(zxid, end)
        late_ms = [late for _, _, late, _, _ in batches]
        before_ms, self._took_ms = [self._took_ms, *times_ms], times_ms[-1]
        queued_ms = [
            max(0, min(late - ms, before))
            for late, ms, before in zip(late_ms, times_ms, before_ms, strict=False)
        ]
        self._each_queued.add_batches(queued_ms, sizes)
        self._each_flush.add_batches(times_ms, sizes)
        self._each_wait.add_batches(late_ms, sizes)
        self._propagation.add_batches(late_ms, sizes)

    def steps(self, zxids: list[int]) -> dict[int, dict[str, float]]:
        """Return when each known zxid was appended and became durable, to explain slow requests."""
        self._count()
        return known(self._marks, zxids)

    # -- reporting-----------------------------------------------------------------------------

    def dump(self) -> Dump:
        self._count()
        return super().dump()

    def fsync_counts(self) -> list[int]:
        """Return the number of the log's syncs in each bucket of `zkd_fsync_seconds`."""
        self._count()
        return list(self._fsync_seconds.counts)

    def reset(self) -> None:
        """Reset the metrics, as the four-letter word `srst` does."""
        self._count()
        super().reset()

    def _sequence(self) -> dict[str, int]:
        """Return {parent path: value} for the highest sequential-znode counter, if known."""
        path, counter = self._engine.tree.counters.highest()
        return {path: counter} if path else {}

    def _disk_free(self) -> dict[str, int]:
        free = {folder: free_bytes(folder) for folder in self._folders}
        free |= {folder: usage.free for folder, usage in self._engine.space.limited.items()}
        return {str(folder): size for folder, size in free.items()}

    def _disk_limits(self) -> dict[str, int]:
        return {str(folder): usage.limit for folder, usage in self._engine.space.limited.items()}

    def _free_inodes(self) -> dict[str, int]:
        """Some file systems, such as btrfs, have no fixed number of inodes, and report 0 in all."""
        disks = {str(folder): os.statvfs(folder) for folder in self._folders}
        return {folder: disk.f_favail for folder, disk in disks.items() if disk.f_files}

    def _disk_full(self) -> dict[str, float]:
        """Return the seconds until each shrinking disk is full, at the rate of the last hour.
        Files that the server would give up by itself count as free."""
        now = time.monotonic()
        seconds: dict[str, float] = {}
        for folder, samples in self._free.items():
            if (free := self._engine.space.usable.get(folder)) is None:
                continue
            left_s = seconds_left(samples, now, free)
            if left_s is not None:
                seconds[str(folder)] = left_s
            if not samples or now - samples[-1][0] >= TREND_STEP_S:
                samples.append((now, free))
        return seconds


def seconds_left(samples: deque[tuple[float, int]], now: float, free: int) -> float | None:
    """Return the seconds until `free` bytes are used up at the last hour's rate; None if unknown or
    never. `samples` are (time in s, free bytes); those older than an hour are removed."""
    while samples and now - samples[0][0] > TREND_S:
        samples.popleft()
    if not samples or now - samples[0][0] < TREND_STEP_S or samples[0][1] <= free:
        return None
    return free * (now - samples[0][0]) / (samples[0][1] - free)


def free_bytes(folder: Path) -> int:
    """Return the bytes that an ordinary user may still write to the file system of `folder`."""
    disk = os.statvfs(folder)
    return disk.f_bavail * disk.f_frsize


def size_of(folder: Path, pattern: str) -> int:
    """Return the total size in bytes of the files in `folder` that match a glob pattern."""
    total = 0
    for path in folder.glob(pattern):
        with contextlib.suppress(FileNotFoundError):
            total += path.stat().st_size
    return total
