"""The metrics of the admin process, and the merging of all processes' metrics into one list.

The admin process reports its own memory and CPU time and the supervisor's, because the supervisor
is not on the bus. It also reports the start count of each process (kept in
dataDir/process-starts.json), the lag of the commit observers and the age of the backup.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import psutil

from zkd.base.attempts import BACKGROUND
from zkd.base.escape import printable
from zkd.base.system.cgroup import ControlGroup, kernel_text
from zkd.base.system.files import replace_bytes
from zkd.config import Config
from zkd.config.memory import ENOUGH, LOW
from zkd.ops.backup import status as backup_status
from zkd.ops.backup.destination import state_of
from zkd.plugins.api import MetricFamily
from zkd.plugins.provider_metrics import families_in
from zkd.telemetry.logs import Log
from zkd.telemetry.metrics.descriptors import open_files_max
from zkd.telemetry.metrics.loop_stalls import Stalls
from zkd.telemetry.metrics.namespace_writes import OTHER
from zkd.telemetry.metrics.registry import Dump, Metrics, merge
from zkd.telemetry.metrics.render import families, is_by_namespace
from zkd.telemetry.metrics.table import BY_NAME, HISTOGRAMS, SUMMARIES, SUMMARY_SETS, MetricType

STARTS_NAME: Final = "process-starts.json"
PROC: Final = Path("/proc")


class AdminMetrics:
    """The metrics of the admin process."""

    def __init__(self, name: str, config: Config, log: Log) -> None:
        """Create the metrics of the process `name`."""
        self.registry = Metrics(name)
        self._starts = Starts(config.data_dir / STARTS_NAME)
        configured = config.backup_to is not None or bool(config.backup_put)
        backup_status.record_configured(
            config.data_dir, state_of(config).name if configured else None
        )
        for metric, read in backup_status.gauges(config.data_dir, configured=configured).items():
            self.registry.gauge(metric, read)
        self.registry.read_set("zkd_failing_tasks", BACKGROUND.sentences)
        self.stalls = Stalls(self.registry, config, log)
        self.memory = MemoryWatch(log, os.getppid())

    def count_starts(self, launches: dict[str, int]) -> None:
        """Count the processes that have started again. The supervisor's pid stands for its
        launch."""
        self._starts.count({**launches, "supervisor": os.getppid()})

    def count(self, name: str) -> None:
        """Add one to the counter of this name."""
        self.registry.counter(name).add()

    def took(self, name: str, seconds: float) -> None:
        """Add a duration to the summary of this name."""
        self.registry.summary(name).add(round(seconds * 1000))

    def dump(self) -> Dump:
        """Return the present metrics of this process and of the supervisor."""
        self.registry.counter_set("zkd_process_starts_total").values = dict(self._starts.counts)
        return merge([self.registry.dump(), supervisor_dump(os.getppid()), self.memory.dump()])


class Starts:
    """How often each process was launched, over all starts of the server. A restart that
    nobody saw (the admin process was down itself, twice) is not counted."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self.counts: dict[str, int] = {}
        self._launches: dict[str, int] = {}
        with contextlib.suppress(OSError, ValueError, TypeError, AttributeError):
            for name, (count, launch) in json.loads(path.read_text()).items():
                self.counts[str(name)], self._launches[str(name)] = int(count), int(launch)

    def count(self, launches: dict[str, int]) -> None:
        """Count the new launches, and store the counts in a file. A failed write is ignored."""
        new = {
            name: launch for name, launch in launches.items() if launch != self._launches.get(name)
        }
        if not new:
            return
        self._launches.update(new)
        for name in new:
            self.counts[name] = self.counts.get(name, 0) + 1
        text = json.dumps({name: [n, self._launches[name]] for name, n in self.counts.items()})
        with contextlib.suppress(OSError):
            replace_bytes(self._path, f"{text}\n".encode(), sync="nothing")


def supervisor_dump(pid: int) -> Dump:
    """Memory and CPU of the supervisor; nothing if it is gone."""
    try:
        process = psutil.Process(pid)
        return {
            "zkd_process_resident_bytes": {"supervisor": process.memory_info().rss},
            "zkd_process_cpu_seconds_total": {"supervisor": sum(process.cpu_times()[:2])},
        }
    except psutil.Error, OSError:
        return {}


def process_families(dumps: Sequence[Dump], supervisor: int, started: float) -> list[MetricFamily]:
    """Return the `process_*` metrics of Prometheus's client libraries, for the whole server. The
    limit on files applies to each process, so the process with the most open files counts."""
    sizes = []
    for pid in _family(PROC, supervisor):
        with contextlib.suppress(psutil.Error, OSError):  # the process has ended
            sizes.append(psutil.Process(pid).memory_info())
    cpu_s = sum(sum(dump.get("zkd_process_cpu_seconds_total", {}).values()) for dump in dumps)
    files = max((dump.get("open_file_descriptor_count", 0) for dump in dumps), default=0)
    gauges = {
        "start_time_seconds": ("start of the server, in Unix time", started),
        "open_fds": ("open files in the process that has the most", files),
        "max_fds": ("limit on the open files of each process", open_files_max()),
        "virtual_memory_bytes": ("virtual memory of all processes", sum(s.vms for s in sizes)),
        "resident_memory_bytes": ("resident memory of all processes", sum(s.rss for s in sizes)),
    }
    about = "CPU time of all processes"
    return [
        MetricFamily("process_cpu_seconds_total", "counter", about, samples={"": cpu_s}),
        *(
            MetricFamily(f"process_{name}", "gauge", text, samples={"": value})
            for name, (text, value) in gauges.items()
        ),
    ]


def _family(proc: Path, supervisor: int) -> list[int]:
    """Return the PIDs of the supervisor and its children. psutil would read all processes of the
    machine, and needs /proc/stat, which the systemd units hide."""
    children = kernel_text(proc / f"{supervisor}/task/{supervisor}/children")
    return [supervisor, *map(int, children.split())]


def as_families(
    dumps: Sequence[dict[str, Any]], missing: int, others: Sequence[MetricFamily]
) -> list[MetricFamily]:
    """Return the server's metrics, the number of processes `missing` in them, and the plugins'
    metrics. A plugin's metric is left out if its name is already taken."""
    merged = merge(dumps)
    result = families(merged)
    about = "some processes did not report their metrics in time"
    result.append(MetricFamily("zkd_missing_processes", "gauge", about, samples={"": missing}))
    taken = {family.name for family in result} | set(BY_NAME)
    for family in (*others, *families_in(merged)):
        if family.name not in taken:
            taken.add(family.name)
            samples = {printable(key): value for key, value in family.samples.items()}
            same = samples.keys() == family.samples.keys()
            result.append(family if same else replace(family, samples=samples))
    return result


def with_hidden_namespaces(
    found: list[MetricFamily], listed: Callable[[set[str]], set[str]]
) -> list[MetricFamily]:
    """Set `hidden_labels`. `listed` selects the namespaces that every client can list."""
    by_namespace = {one.name: one for one in found if is_by_namespace(one.name, one.label)}
    names = {name for family in by_namespace.values() for name in family.samples}
    hidden = frozenset(names - listed(names) - {OTHER})
    return [
        replace(one, hidden_labels=hidden) if one.name in by_namespace else one for one in found
    ]


# -- counters that do not fall when a process is silent or restarts --------------------------------
# A server's counter is the sum of the counters of its processes. If a process times out or
# restarts, the sum would fall. A monitoring system would take that for a reset, and `rate()` would
# show the whole total as a spike.
#
# A process that does not respond therefore counts with its last reported values, and the sums of a
# dead process are kept. They are lost if the admin process itself restarts.

GROWING: Final = {
    MetricType.COUNTER,
    MetricType.COUNTER_SET,
    *HISTOGRAMS,
    *SUMMARIES,
    *SUMMARY_SETS,
}


class CounterTotals:
    """Keeps the server's counters from falling when a process restarts, by adding the last values
    of ended processes. Any thread may use it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._last: dict[str, tuple[int, Dump]] = {}
        """For each process, its PID and the last values of its counters."""
        self._left: Dump = {}

    def complete(self, answers: Mapping[str, Mapping[str, Any]]) -> list[Dump]:
        """Return the metrics in the answers of processes, and further dumps with the counts of the
        processes that are missing."""
        dumps: list[Dump] = [answer.get("metrics", {}) for answer in answers.values()]
        with self._lock:
            for (name, answer), dump in zip(answers.items(), dumps, strict=True):
                pid, before = answer.get("pid", 0), self._last.get(name)
                if before is not None and before[0] != pid:
                    self._left = merge((self._left, before[1]))
                self._last[name] = pid, _sums(dump)
            silent = [dump for name, (_, dump) in self._last.items() if name not in answers]
            return [*dumps, *silent, self._left]


def _sums(dump: Dump) -> Dump:
    """Return the metrics that only grow. Summaries lose their samples, because quantiles come from
    running processes."""
    sums = {}
    for name, value in dump.items():
        kind = BY_NAME[name].kind if name in BY_NAME else None
        if kind in SUMMARIES:
            value = (*value[:4], ())
        elif kind in SUMMARY_SETS:
            value = {key: (*summary[:4], ()) for key, summary in value.items()}
        if kind in GROWING:
            sums[name] = value
    return sums


# -- pressure, swap and the cgroup's memory --------------------------------------------------------

LOOK_EVERY_S: Final = 2.0
SWAPPED_BYTES: Final = 16 << 20
"""The log warns from this much swap on, and again each time the amount has doubled."""


class MemoryWatch:
    """Reads what the kernel reports about one server. For the main thread of the admin process."""

    def __init__(self, log: Log, supervisor: int, proc: Path = PROC) -> None:
        """Watch the server whose supervisor has the PID `supervisor`. procfs is mounted at
        `proc`."""
        self._log = log
        self._supervisor = supervisor
        self._proc = proc
        self._group = ControlGroup(proc)
        self._next = 0.0
        self._is_low = False
        self._swap_warning = SWAPPED_BYTES

    def dump(self) -> Dump:
        """The metrics by name, without those that the kernel does not have."""
        group = self._group
        memory = group.memory()
        values = {
            "zkd_pressure_some_seconds_total": group.pressure("some") or None,
            "zkd_pressure_full_seconds_total": group.pressure("full") or None,
            "zkd_memory_limit_bytes": memory.limit if memory else None,
            "zkd_memory_used_bytes": memory.used if memory else group.used(),
            "zkd_oom_kills_total": group.oom_kills(),
            "zkd_swap_bytes": self._swap_bytes(),
        }
        return {name: value for name, value in values.items() if value is not None}

    def look(self, now: float) -> None:
        """Log what has changed, at most every LOOK_EVERY_S. `now` is of the monotonic clock."""
        if now < self._next:
            return
        self._next = now + LOOK_EVERY_S
        self._look_at_limit()
        self._look_at_swap()

    def _look_at_limit(self) -> None:
        memory = self._group.memory()
        if memory is not None and memory.share >= LOW and not self._is_low:
            self._is_low = True
            mend = "raise the memory limit of the cgroup, or lower cache.bytes"
            self._log.warning("memory.low", used=memory.used, limit=memory.limit, mend=mend)
        elif self._is_low and (memory is None or memory.share < ENOUGH):
            self._is_low = False
            self._log.info("memory.enough")

    def _look_at_swap(self) -> None:
        has_no_swap = kernel_text(self._proc / "swaps").count("\n") == 1  # only the heading
        swapped = 0 if has_no_swap else self._swap_bytes() or 0
        if swapped >= self._swap_warning:
            self._swap_warning = 2 * swapped
            mend = "free memory on this machine, or set MemorySwapMax=0 in the systemd unit"
            self._log.warning("memory.swapped", bytes=swapped, mend=mend)
        elif swapped < SWAPPED_BYTES // 2:
            self._swap_warning = SWAPPED_BYTES

    def _swap_bytes(self) -> int | None:
        """The swap of the supervisor and its children; None if the kernel reports none. psutil
        would have the kernel walk all pages of each process."""
        kilobytes: list[bytes] = []
        for pid in _family(self._proc, self._supervisor):
            with contextlib.suppress(OSError):
                status = (self._proc / f"{pid}/status").read_bytes()
                kilobytes += re.findall(rb"^VmSwap:\s+(\d+) kB", status, re.MULTILINE)
        return sum(map(int, kilobytes)) * 1024 if kilobytes else None
