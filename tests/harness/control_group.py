"""A control group with a memory limit, for processes that a test starts. It needs root."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.harness.waiting import until

ROOT = Path("/sys/fs/cgroup")


class Group:
    """One group in each hierarchy that has memory or its pressure: two with cgroup v1."""

    def __init__(self) -> None:
        lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
        own = {names: path.lstrip("/") for _, names, path in lines}
        name = f"zkd-test-{os.getpid()}"
        self._is_v1 = "memory" in own
        if self._is_v1:
            self._homes = [ROOT / "memory" / own["memory"], ROOT / "unified" / own[""]]
            self._folders = [home / name for home in self._homes]
        else:  # a group that has processes cannot give its children a memory limit
            self._homes, self._folders = [ROOT / own[""]], [ROOT / name]

    def __enter__(self) -> Group:
        for folder in self._folders:
            folder.mkdir()
        return self

    def __exit__(self, *_: object) -> None:
        for folder in self._folders:
            until(lambda folder=folder: folder.rmdir() is None)

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Processes that start in this block belong to the group."""
        try:
            for folder in self._folders:
                (folder / "cgroup.procs").write_text("0")
            yield
        finally:
            for home in self._homes:
                (home / "cgroup.procs").write_text("0")

    def limit(self, size: int) -> None:
        """Set the memory limit in bytes, without swap."""
        limit, swap = "memory.max", "memory.swap.max"
        if self._is_v1:
            limit, swap = "memory.limit_in_bytes", "memory.swappiness"
        with suppress(OSError):  # a kernel without swap has no such file
            (self._folders[0] / swap).write_text("0")
        (self._folders[0] / limit).write_text(str(size))
