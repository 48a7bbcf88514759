"""Metrics of pressure, swap and the cgroup's memory, and warnings about them in the log."""

from __future__ import annotations

import contextlib
import re
from pathlib import Path
from typing import TYPE_CHECKING, Final

from zkd.base.system.cgroup import ControlGroup
from zkd.config.memory import ENOUGH, LOW

if TYPE_CHECKING:
    from zkd.telemetry.logs import Log
    from zkd.telemetry.metrics.registry import Dump

LOOK_EVERY_S: Final = 2.0
SWAPPED_BYTES: Final = 16 << 20
"""The log warns from this much swap on, and again each time the amount has doubled."""


class MemoryWatch:
    """Reads what the kernel reports about one server. For the main thread of the admin process."""

    def __init__(self, log: Log, supervisor: int, proc: Path = Path("/proc")) -> None:
        """`supervisor`: its pid. `proc`: where procfs is mounted."""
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
        swapped = self._swap_bytes() or 0
        if swapped >= self._swap_warning:
            self._swap_warning = 2 * swapped
            mend = "free memory on this machine, or set MemorySwapMax=0 in the systemd unit"
            self._log.warning("memory.swapped", bytes=swapped, mend=mend)
        elif swapped < SWAPPED_BYTES // 2:
            self._swap_warning = SWAPPED_BYTES

    def _swap_bytes(self) -> int | None:
        """The swap of the supervisor and its children; None if the kernel reports none."""
        pids = [str(self._supervisor)]
        with contextlib.suppress(OSError):
            pids += (self._proc / pids[0] / "task" / pids[0] / "children").read_text().split()
        kilobytes: list[bytes] = []
        for pid in pids:
            with contextlib.suppress(OSError):
                status = (self._proc / pid / "status").read_bytes()
                kilobytes += re.findall(rb"^VmSwap:\s+(\d+) kB", status, re.MULTILINE)
        return sum(map(int, kilobytes)) * 1024 if kilobytes else None
