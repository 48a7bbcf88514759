"""Notices that the kernel has stopped this server, because its cgroup has used up a CPU quota.

Sources: the kernel's Documentation/scheduler/sched-bwc.rst and admin-guide/cgroup-v2.rst.
"""

from __future__ import annotations

import re
from pathlib import Path

from zkd.base.system.cgroup import ControlGroup, kernel_text


class CpuQuota(ControlGroup):
    """The CPU quotas of this process's cgroup and of the groups above it."""

    def __init__(self, proc: Path = Path("/proc")) -> None:
        super().__init__(proc)
        self._periods = self._throttled_periods()

    def has_throttled(self) -> bool:
        """Whether a quota has been used up since the previous call."""
        before, self._periods = self._periods, self._throttled_periods()
        return self._periods > before

    def _throttled_periods(self) -> int:
        # To report cpu.stat, the kernel adds up all groups below, so only limited groups are asked.
        stats = "".join(kernel_text(one / "cpu.stat") for one in self._cpu if _has_quota(one))
        return sum(map(int, re.findall(r"^nr_throttled (\d+)$", stats, re.MULTILINE)))


def _has_quota(folder: Path) -> bool:
    """Whether a group of cgroup v2 or v1 has a quota. Without one, its file has "max" or -1."""
    return any(kernel_text(folder / name)[:1].isdigit() for name in ("cpu.max", "cpu.cfs_quota_us"))
