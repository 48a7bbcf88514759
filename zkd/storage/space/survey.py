"""Measures the volumes of a server for the rule (rule.py), without opening a file."""

from __future__ import annotations

import os
from collections import Counter
from pathlib import Path
from typing import Final, NamedTuple, Protocol

from zkd.storage.files import HISTORY_NAME, SNAPSHOTS_NAME, tree_path
from zkd.storage.space.giving_up import Deletions, VolumeMemory, VolumeReading, decide
from zkd.storage.space.rule import UNLIMITED, VolumeUsage, divide

_ARCHIVES: Final = (HISTORY_NAME, SNAPSHOTS_NAME)
"""The archives, in the order in which their spare files go."""


class Archive(Protocol):
    """A directory with files that can be given up: the history, or the snapshots."""

    def sizes(self) -> ArchiveSizes:
        """Measure the directory."""

    def give_up(self, size: int, *, precious: bool, plan: bool = False) -> int:
        """Remove spare or precious files of at least `size` bytes, or all of them. With `plan`,
        only count them. Returns their bytes."""


class ArchiveSizes(NamedTuple):
    """The bytes in an archive. `spare` and `precious` can be given up (giving_up.py)."""

    spare: int = 0
    precious: int = 0
    fixed: int = 0
    """The complete files that are never given up."""
    drafts: int = 0
    """The unfinished copies of the tree."""


def file_bytes(path: Path | str) -> int:
    """Return the size of a file, or 0 if it does not exist."""
    try:
        return os.stat(path).st_size  # noqa: PTH116  a Path for each name is slow
    except FileNotFoundError:
        return 0


def volume_bytes(folder: Path | str) -> tuple[int, int]:
    """Return the size and the free space of a directory's volume. Raises OSError."""
    disk = os.statvfs(folder)
    total, free = disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize
    return (total, free) if total else (UNLIMITED, UNLIMITED)  # ramfs, a tmpfs without a limit


class VolumeSurvey:
    """The usage of the volumes at one moment. Directories on one volume share one object."""

    def __init__(self, tree: Path, log: Path, values: int, archives: dict[str, Archive]) -> None:
        """`values` is the size of the value files. `archives` are named by their directories in
        dataDir. Raises OSError."""
        self._volumes: dict[int, VolumeUsage] = {}
        self._archives = archives
        sizes = {name: archive.sizes() for name, archive in archives.items()}
        self._sizes = {name: sizes.get(name, ArchiveSizes()) for name in _ARCHIVES}
        self.drafts = self._sizes[HISTORY_NAME].drafts
        """The copy of the tree that the history is making, and would give up."""
        self.tree, self.log = self._volume(tree.parent), self._volume(log.parent)
        self.by_folder = {tree.parent: self.tree}
        """The volumes of the tree and the log, each once."""
        if self.log is not self.tree:
            self.by_folder[log.parent] = self.log
        self.tree.tree = file_bytes(tree)
        self.log.log = file_bytes(log) + values
        self.tree_wal, self.log_wal = file_bytes(f"{tree}-wal"), file_bytes(f"{log}-wal")
        self.tree.wals += self.tree_wal
        self.log.wals += self.log_wal
        self.history = self._archive_volume(f"{tree.parent}/{HISTORY_NAME}")
        self.snapshots = self._archive_volume(f"{tree.parent}/{SNAPSHOTS_NAME}")
        self.history.history = sum(self._sizes[HISTORY_NAME][:2])
        self.snapshots.snapshots = sum(self._sizes[SNAPSHOTS_NAME][:2])
        self.tree.other += file_bytes(_next_tree(tree))
        for name, own in self._sizes.items():
            self._volume_of(name).other += own.fixed + own.drafts

    def _volume(self, folder: Path | str) -> VolumeUsage:
        device = os.stat(folder).st_dev  # noqa: PTH116
        if device not in self._volumes:
            self._volumes[device] = VolumeUsage(*volume_bytes(folder))
        return self._volumes[device]

    def _archive_volume(self, folder: str) -> VolumeUsage:
        try:
            return self._volume(folder)
        except OSError:
            return self.tree

    def _volume_of(self, name: str) -> VolumeUsage:
        return self.history if name == HISTORY_NAME else self.snapshots

    def with_archives(self) -> dict[int, VolumeUsage]:
        """The volumes that have an archive, by their devices."""
        volumes = self._volumes.items()
        return {key: one for key, one in volumes if one is self.history or one is self.snapshots}

    def reading(self, usage: VolumeUsage, now: float) -> VolumeReading:
        """Describe a volume for giving_up.py, without what the server writes."""
        own = [sizes for name, sizes in self._sizes.items() if self._volume_of(name) is usage]
        spare, precious = sum(one.spare for one in own), sum(one.precious for one in own)
        reserve = divide(usage).reserve
        return VolumeReading(
            now, usage.free, reserve, usage.working, usage.foreign, spare, precious
        )

    def give_up(
        self, usage: VolumeUsage, decision: Deletions, *, plan: bool = False
    ) -> Counter[str]:
        """Carry out the decision for a volume, and return the bytes removed from each archive."""
        removed: Counter[str] = Counter()
        for is_precious, size in ((False, decision.spare), (True, decision.precious)):
            for name in _ARCHIVES:
                if size > 0 and self._sizes[name][is_precious] and self._volume_of(name) is usage:
                    freed = self._archives[name].give_up(size, precious=is_precious, plan=plan)
                    removed[name] += freed
                    size -= freed
        return removed

    def give_up_at_once(
        self, most: int = UNLIMITED, *, precious: bool = False, plan: bool = False
    ) -> Counter[str]:
        """Free up to `most` bytes of each working reserve, for `zkd purge` and for a start.
        Without `precious`, only spare files are removed."""
        removed: Counter[str] = Counter()
        for usage in self.with_archives().values():
            reading = self.reading(usage, 0.0)
            reading = reading if precious else reading._replace(precious=0)
            reserve = min(reading.reserve, reading.working + most)
            decision = decide(reading._replace(reserve=reserve, is_ordered=True), VolumeMemory())
            removed += self.give_up(usage, decision, plan=plan)
        return removed


def _next_tree(tree: Path) -> Path:
    """The file of the following generation, into which a leader's snapshot is received."""
    return tree_path(tree.parent, int(tree.stem.rpartition("-")[2]) + 1)
