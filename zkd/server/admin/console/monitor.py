"""The measurements that all viewers of the console share: the samples for charts."""

from __future__ import annotations

import contextlib
import os
import shutil
import threading
import time
from collections import deque
from collections.abc import Iterable
from typing import Any, Final

from zkd.base.bus.queries import Statistics
from zkd.base.system.flag import Flag
from zkd.config import Config
from zkd.server.admin.console import samples
from zkd.server.admin.console.cached import Cached
from zkd.server.admin.console.samples import RECENT_MAX, ChartSample, SampleFile, SampleStore
from zkd.server.admin.thread_queries import ThreadQueries
from zkd.telemetry.metrics.registry import resident_bytes
from zkd.telemetry.status.answers import Gathered
from zkd.telemetry.status.problems import RATE_LIMITS

WATCHED_EVERY_S: Final = 0.8
"""The least time between two samples: a page that polls each second gets a new one each time."""
UNWATCHED_EVERY_S: Final = 5.0


class Monitor:
    """Samples the server in a thread of its own, and more often on request. Its methods block, and
    raise TimeoutError if the admin process is busy."""

    def __init__(self, config: Config, queries: ThreadQueries) -> None:
        self._config = config
        self._queries = queries
        self._file = SampleFile(config.data_dir, config.my_id or 0)
        self._store = SampleStore()
        self._store_lock = threading.Lock()
        self._unsaved: deque[ChartSample] = deque(maxlen=RECENT_MAX)
        self._before: tuple[float, samples.ByProcess] | None = None
        self._series = Cached(self._take_sample)
        self._ending = Flag()

    def start(self) -> None:
        """Begin to sample, so that charts have a past when somebody opens them."""
        threading.Thread(target=self._run, name="console", daemon=True).start()

    def stop(self) -> None:
        """End the thread."""
        self._ending.set()

    def samples(self, minutes: int, since_ms: int = 0) -> list[dict[str, Any]]:
        """The samples of the last minutes that are later than `since_ms`, the oldest first."""
        self._series.get(WATCHED_EVERY_S)
        with self._store_lock:
            recent = self._store.last(minutes, int(time.time() * 1000))
        return [sample.as_object() for sample in recent if sample.time_ms > since_ms]

    def rates(self) -> dict[str, float | None]:
        """The typical values of the last minute, for `Symptoms.rates`. It takes no sample."""
        with self._store_lock:
            recent = self._store.last(1, int(time.time() * 1000))
        last = [sample.as_object() for sample in recent]
        return {name: samples.typical(last, name) for name, *_ in RATE_LIMITS}

    def state(self) -> Gathered:
        """The answers of peer and storage, less than a second old. The front-ends' answers have
        only the part "sample"."""
        return self._series.get(WATCHED_EVERY_S)

    def _run(self) -> None:
        pause_s = 1.0
        while not self._ending.wait(pause_s):
            pause_s = UNWATCHED_EVERY_S
            if self._config.console_enabled:
                with contextlib.suppress(TimeoutError):
                    self._series.get(UNWATCHED_EVERY_S / 2)
                self._save()

    def _save(self) -> None:
        """Write the new samples to the file. No request waits for that."""
        if new := [self._unsaved.popleft() for _ in range(len(self._unsaved))]:
            self._file.write(new, self._peaks)

    def _peaks(self) -> list[ChartSample]:
        with self._store_lock:
            self._unsaved.clear()  # the peaks include them
            return self._store.peaks()

    def _take_sample(self) -> Gathered:
        answers = self._queries.wait(Statistics(["sample", "ensemble"])).by_name
        now, time_ms = time.monotonic(), int(time.time() * 1000)
        if self._before is None:
            self._store = SampleStore(self._file.read())
        else:
            sample = samples.sample_values(self._before[1], answers, now - self._before[0])
            pids = [os.getppid(), *(answer["pid"] for answer in answers.values())]
            sample["memory_bytes"] = _resident_bytes(pids)
            sample["disk_used_percent"] = _disk_used_percent(self._config)
            with self._store_lock:
                self._unsaved.append(self._store.record(time_ms, sample))
        self._before = now, answers
        return Gathered.of(answers, self._config.frontends)


def _resident_bytes(pids: Iterable[int]) -> int:
    total = 0
    for pid in pids:
        with contextlib.suppress(OSError):
            total += resident_bytes(pid)
    return total


def _disk_used_percent(config: Config) -> float | None:
    """The unavailable share of the disk of dataDir or of dataLogDir, whichever is higher."""
    try:
        disks = map(shutil.disk_usage, (config.data_dir, config.data_log_dir))
        return round(max(100 - 100 * disk.free / disk.total for disk in disks), 2)
    except OSError, ZeroDivisionError:
        return None
