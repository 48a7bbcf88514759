"""Detects stalls, in which an event loop was busy for too long or was not scheduled.

Apache ZooKeeper has a thread that sleeps and looks how late it wakes (`JvmPauseMonitor.java`); here
each process looks at its own loop. Every stall is counted, and `jvm.pause.monitor` has long ones
logged. The timeline has the long ones in any case.
"""

from __future__ import annotations

from typing import Final

from zkd.config import Config
from zkd.telemetry import logs
from zkd.telemetry.logs import Log
from zkd.telemetry.metrics.registry import Metrics

STALL_S: Final = 0.005
"""A shorter one is none."""


class Stalls:
    """Counts and logs the stalls of one process."""

    def __init__(self, metrics: Metrics, config: Config, log: Log) -> None:
        self._seconds = metrics.histogram("zkd_loop_stall_seconds")
        self._ms = metrics.summary("jvm_pause_time_ms")
        self._config = config
        self._log = log

    def late(self, seconds: float) -> None:
        """The loop has stood still for so long."""
        if seconds <= STALL_S:
            return
        self._seconds.add(seconds)
        ms = round(seconds * 1000)
        self._ms.add(ms)
        config = self._config
        if ms <= config.pause_info_threshold:
            return
        warn = ms > config.pause_warn_threshold
        if config.pause_monitor:
            (self._log.warning if warn else self._log.info)("loop.stalled", ms=ms)
        else:
            logs.note("warning" if warn else "info", "loop.stalled", ms=ms)
