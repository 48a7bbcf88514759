"""Measures the volumes of a server for the rule (rule.py), without opening a file."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Protocol

from zkd.storage.files import HISTORY_NAME, SNAPSHOTS_NAME
from zkd.storage.space.rule import UNLIMITED, VolumeUsage, divide


class Archive(Protocol):
    """A directory with files that can be given up: the history, or the snapshots."""

    def size(self) -> int:
        """Return the bytes that can be given up."""

    def draft_bytes(self) -> int:
        """Return the size of an unfinished copy of the tree that its writer would give up."""

    def trim(self, room: int, *, plan: bool = False) -> int:
        """Reduce `size` to `room`, unless `plan` is set. Returns the bytes removed."""


def file_bytes(path: Path | str) -> int:
    """Return the size of a file, or 0 if it does not exist."""
    try:
        return os.stat(path).st_size  # noqa: PTH116  a Path for each name is slow
    except FileNotFoundError:
        return 0


class VolumeSurvey:
    """The usage of the volumes at one moment. Directories on one volume share one object."""

    def __init__(self, tree: Path, log: Path, values: int, archives: dict[str, Archive]) -> None:
        """`values` is the size of the value files. `archives` are named by their directories in
        dataDir. Raises OSError."""
        self._volumes: dict[int, VolumeUsage] = {}
        self._archives = archives
        self._sizes = sizes = {name: archive.size() for name, archive in archives.items()}
        self.drafts = sum(archive.draft_bytes() for archive in archives.values())
        self.tree, self.log = self._volume(tree.parent), self._volume(log.parent)
        self.tree.tree = file_bytes(tree)
        self.log.log = file_bytes(log) + values
        self.tree_wal, self.log_wal = file_bytes(f"{tree}-wal"), file_bytes(f"{log}-wal")
        self.tree.wals += self.tree_wal
        self.log.wals += self.log_wal
        self.history = self._archive_volume(f"{tree.parent}/{HISTORY_NAME}")
        self.snapshots = self._archive_volume(f"{tree.parent}/{SNAPSHOTS_NAME}")
        self.history.history = sizes.get(HISTORY_NAME, 0)
        self.snapshots.snapshots = sizes.get(SNAPSHOTS_NAME, 0)

    def _volume(self, folder: Path | str) -> VolumeUsage:
        device = os.stat(folder).st_dev  # noqa: PTH116
        if device not in self._volumes:
            disk = os.statvfs(folder)
            total, free = disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize
            if not total:  # ramfs, and a tmpfs without a limit
                total = free = UNLIMITED
            self._volumes[device] = VolumeUsage(total, free)
        return self._volumes[device]

    def _archive_volume(self, folder: str) -> VolumeUsage:
        try:
            return self._volume(folder)
        except OSError:
            return self.tree

    def trim_archives(self, *, plan: bool = False) -> dict[str, int]:
        """Reduce the archives that reach into a working reserve to their shares, and return the
        bytes removed from each. Until then, the admin process applies their retention."""
        removed = {}
        for name, archive in self._archives.items():
            usage = self.history if name == HISTORY_NAME else self.snapshots
            shares = divide(usage)
            share = shares.history if name == HISTORY_NAME else shares.snapshots
            if self._sizes[name] > share and usage.history + usage.snapshots > shares.room:
                removed[name] = archive.trim(share, plan=plan)
        return removed
