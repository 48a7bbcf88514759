"""The metrics of the admin process, and the merging of all processes' metrics into one list.

The admin process reports its own memory and CPU time and the supervisor's, because the supervisor
is not on the bus. It also reports the start count of each process (kept in
dataDir/process-starts.json), the lag of the commit observers and the age of the backup.
"""

from __future__ import annotations

import contextlib
import json
import os
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from zkd.base.escape import printable
from zkd.base.system.files import replace_bytes
from zkd.ops.backup import status as backup_status
from zkd.ops.backup.destination import state_of
from zkd.plugins.api import MetricFamily
from zkd.plugins.provider_metrics import families_in
from zkd.server.admin.memory_watch import MemoryWatch
from zkd.telemetry.metrics.loop_stalls import Stalls
from zkd.telemetry.metrics.registry import Dump, Metrics, merge, resident_bytes
from zkd.telemetry.metrics.render import families
from zkd.telemetry.metrics.table import BY_NAME

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.telemetry.logs import Log

STARTS_NAME: Final = "process-starts.json"


class AdminMetrics:
    """The metrics of the admin process."""

    def __init__(
        self,
        name: str,
        config: Config,
        log: Log,
        *,
        observer_lags: Callable[[], dict[str, int]],
        certificate_seconds_left: Callable[[], dict[str, float]],
    ) -> None:
        """`name`: of the process. The functions give the values of two gauges, by observer and by
        certificate."""
        self.registry = Metrics(name)
        self._starts = Starts(config.data_dir / STARTS_NAME)
        self.registry.gauge_set("zkd_observer_lag_txns", observer_lags)
        self.registry.gauge_set("zkd_certificate_expiry_seconds", certificate_seconds_left)
        configured = config.backup_to is not None or bool(config.backup_put)
        backup_status.record_configured(
            config.data_dir, state_of(config).name if configured else None
        )
        for metric, read in backup_status.gauges(config.data_dir, configured=configured).items():
            self.registry.gauge(metric, read)
        self.stalls = Stalls(self.registry, config, log)
        self.memory = MemoryWatch(log, os.getppid())

    def count_starts(self, launches: dict[str, int]) -> None:
        """Count the processes that have started anew. The supervisor's pid stands for its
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
        """Count the launches that are new, and keep the sum; a full disk only costs its memory."""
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
    """Memory and CPU of the supervisor, from /proc; nothing if it is gone."""
    try:
        resident = resident_bytes(pid)
        ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    except (OSError, IndexError, ValueError):
        return {}
    seconds = sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")
    return {
        "zkd_process_resident_bytes": {"supervisor": resident},
        "zkd_process_cpu_seconds_total": {"supervisor": seconds},
    }


def as_families(
    dumps: Sequence[dict[str, Any]], missing: int, others: Sequence[MetricFamily]
) -> list[MetricFamily]:
    """The server's metrics, how many processes are `missing` in them, and the plugins' own; a
    name of zkd's, or one that occurs twice, is not a plugin's to use."""
    merged = merge(dumps)
    found = families(merged)
    found.append(
        MetricFamily(
            "zkd_missing_processes",
            "gauge",
            "some processes did not report their metrics in time",
            samples={"": missing},
        )
    )
    taken = {family.name for family in found} | set(BY_NAME)
    for family in (*others, *families_in(merged)):
        if family.name not in taken:
            taken.add(family.name)
            samples = {printable(key): value for key, value in family.samples.items()}
            same = samples.keys() == family.samples.keys()
            found.append(family if same else replace(family, samples=samples))
    return found
