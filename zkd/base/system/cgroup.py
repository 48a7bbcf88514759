"""The kernel's reports on the cgroup of a process: limits, memory, OOM kills and pressure.

The files belong to cgroup v2, and to the memory and cpu controllers of cgroup v1. A value that the
kernel does not have, or that this process may not read, is None or left out.
"""

from __future__ import annotations

import os
import re
from dataclasses import dataclass
from functools import cache
from io import FileIO
from pathlib import Path, PurePosixPath
from typing import Final

RESOURCES: Final = ("cpu", "memory", "io")
UNLIMITED: Final = 1 << 62
"""cgroup v1 shows "no limit" as a number above this."""
USED_V1: Final = ("total_rss", "total_shmem")
USED_V2: Final = ("anon", "shmem", "sock", "kernel_stack", "pagetables", "slab_unreclaimable")
"""The lines of memory.stat that the kernel cannot free without swap."""
_LIMIT_ABOVE_V1: Final = r"hierarchical_memory_limit (\d+)"


@dataclass(frozen=True, slots=True)
class Memory:
    """The limit of a cgroup and its use without the page cache, both in bytes."""

    limit: int
    used: int

    @property
    def share(self) -> float:
        """The used part of the limit, from 0 to about 1."""
        return self.used / self.limit


@dataclass(frozen=True, slots=True)
class Resources:
    """The whole cores and the bytes of memory that a process may use."""

    cores: int
    memory: int


class ControlGroup:
    """The cgroup in which this process is when the object is made."""

    def __init__(self, proc: Path = Path("/proc")) -> None:
        """`proc`: where procfs is mounted."""
        self._proc = proc
        groups, mounts = kernel_text(proc / "self/cgroup"), kernel_text(proc / "self/mountinfo")
        self._unified = _folders(groups, mounts, "")
        legacy = _folders(groups, mounts, "memory")
        self._is_v1 = bool(legacy)
        self._memory = legacy or self._unified
        self._cpu = _folders(groups, mounts, "cpu") or self._unified

    def restrict(self, machine: Resources) -> Resources:
        """The part of a machine that the limits of this group and the groups above it leave."""
        cores = [machine.cores, *map(_cores, self._cpu)]
        memory = [machine.memory, *map(self._limit, self._memory)]
        return Resources(min(filter(None, cores)), min(filter(None, memory)))

    def memory(self) -> Memory | None:
        """The fullest of this group and the groups above it that have a limit; None if none has."""
        found = [
            Memory(limit, used)
            for folder in self._memory
            if (limit := self._limit(folder)) and (used := self._used(folder)) is not None
        ]
        return max(found, key=lambda one: one.share, default=None)

    def used(self) -> int | None:
        """The bytes that this group uses, without the page cache."""
        return self._used(self._memory[0]) if self._memory else None

    def oom_kills(self) -> int | None:
        """How many processes of this group the kernel has killed for lack of memory."""
        name = "memory.oom_control" if self._is_v1 else "memory.events"
        return _numbers(self._memory[0] / name).get("oom_kill") if self._memory else None

    def pressure(self, kind: str) -> dict[str, float]:
        """Seconds in which "some" or all ("full") tasks waited, by resource (PSI). They are those
        of this group, or of the machine if the group has none."""
        found = {}
        for resource in RESOURCES:
            text = kernel_text(self._unified[0] / f"{resource}.pressure") if self._unified else ""
            text = text or kernel_text(self._proc / "pressure" / resource)
            if line := re.search(rf"^{kind} .*total=(\d+)", text, re.MULTILINE):
                found[resource] = int(line[1]) / 1e6
        return found

    def _limit(self, folder: Path) -> int | None:
        """Return the memory limit of one group, or None. memory.high counts as a limit, because the
        kernel throttles the group severely above it. Only cgroup v1 also reports the limit of the
        groups above, which a container cannot see."""
        names = ("memory.limit_in_bytes",) if self._is_v1 else ("memory.max", "memory.high")
        texts = [kernel_text(folder / name).strip() for name in names]
        limits = [int(text) for text in texts if text.isdecimal()]
        if self._is_v1:
            above = re.search(_LIMIT_ABOVE_V1, kernel_text(folder / "memory.stat"))
            limits.append(int(above[1]) if above else UNLIMITED)
        return min((limit for limit in limits if limit < UNLIMITED), default=None)

    def _used(self, folder: Path) -> int | None:
        stat = _numbers(folder / "memory.stat")
        names = USED_V1 if self._is_v1 else USED_V2
        return sum(stat.get(name, 0) for name in names) if names[0] in stat else None


@cache
def available() -> Resources:
    """The resources of this process at the first call, so that a reload keeps the defaults."""
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return ControlGroup().restrict(Resources(len(os.sched_getaffinity(0)), memory))


def has_spare_core() -> bool:
    """Whether busy polling leaves a core to other processes, and spends no CPU quota."""
    return available().cores == len(os.sched_getaffinity(0)) > 1


def _cores(folder: Path) -> int | None:
    """The CPU quota of one group in whole cores, at least one."""
    names = ("cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us")  # cgroup v2 has the first only
    match " ".join(kernel_text(folder / name) for name in names).split():
        case [quota, period] if quota.isdecimal() and period.isdecimal():
            return max(1, int(quota) // int(period))
    return None


def _folders(groups: str, mounts: str, controller: str) -> list[Path]:
    """The directory of the process's group and those above it, from the texts of /proc/self/cgroup
    and mountinfo. `controller` is one of cgroup v1, or "" for cgroup v2."""
    lines = [line.split(":", 2) for line in groups.splitlines() if line.count(":") >= 2]
    group = next((path for _, names, path in lines if controller in names.split(",")), None)
    if group is None or ".." in PurePosixPath(group).parts:
        return []
    for line in reversed(mounts.splitlines()):  # a later mount hides an earlier one
        mount, _, filesystem = line.partition(" - ")
        kind, *_, options = f"{filesystem} ".split(" ", 2)
        if kind != ("cgroup" if controller else "cgroup2"):
            continue
        root, place = map(_unescaped, mount.split(" ")[3:5])
        is_wanted = not controller or controller in options.strip().split(",")
        if is_wanted and PurePosixPath(group).is_relative_to(root):
            inner = PurePosixPath(group).relative_to(root)
            return [Path(place, part) for part in (inner, *inner.parents)]
    return []


def _unescaped(field: str) -> str:
    """A path of mountinfo, where spaces and backslashes are octal escapes."""
    return re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), field)


def _numbers(path: Path) -> dict[str, int]:
    """The lines "name number" of a file."""
    return {
        name: int(n) for name, n in re.findall(r"^(\w+) (\d+)$", kernel_text(path), re.MULTILINE)
    }


def kernel_text(path: Path) -> str:
    """Return the text of a file of the kernel, or an empty text if it cannot be read."""
    try:
        with FileIO(path) as file:  # a text file takes longer to open than this takes to read
            return os.fsdecode(file.readall())
    except OSError:
        return ""
