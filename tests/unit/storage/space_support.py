"""A space manager on volumes that have only numbers.

Sizes are in MiB, unless they are multiplied by MIB.
"""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

from zkd.storage.space.manager import SpaceManager
from zkd.storage.space.rule import MIB
from zkd.storage.space.survey import ArchiveSizes, VolumeSurvey

TREE, LOG = "/data/tree-1.db", "/log/log.db"
HISTORY, SNAPSHOTS = "/data/history", "/data/snapshots"
TOTAL, RESERVE = 3000, 256
BLOCK = 4096


class Archive:
    """A directory whose files can be given up to the byte."""

    def __init__(self):
        self.has()

    def has(self, spare=0, precious=0, fixed=0, drafts=0):
        self.bytes = [size * MIB for size in (spare, precious, fixed, drafts)]

    def sizes(self):
        return ArchiveSizes(*self.bytes)

    def give_up(self, size, *, precious, plan):
        assert size > 0 < self.bytes[precious]  # each call lists the directory
        size = min(size, self.bytes[precious])
        self.bytes[precious] -= 0 if plan else size
        return size


class Writer:
    """Stands in for the tree's writer and for the log's keeper."""

    def __init__(self, path):
        self.path, self.log, self.settings = Path(path), self, SimpleNamespace(purge=True)
        self.pages = SimpleNamespace(used=0, free=0, returned=0)
        self.values = SimpleNamespace(file_bytes=lambda: 0, closing_bytes=lambda: 0)
        self.pages_zxid, self.synced, self.pinned_bytes, self.given_up = 7, 5, 0, 0
        self.db = None
        self.busy = self.is_cutting = self.is_shrinking = self.has_work = self.is_behind = False
        self.is_crowded = self.has_excess = self.needs_flush = False

    def limit(self, *limits, at_once):
        self.limits, self.at_once = limits, at_once

    def can_shrink(self, upto):
        return upto == self.synced and self.has_excess

    def awaits_flush(self, upto):
        return upto == self.synced and self.needs_flush


class Server:
    """A manager with its files, volumes and clock. `devices` has the volume of each directory."""

    def __init__(self):
        self.devices = dict.fromkeys(("/data", "/log", HISTORY, SNAPSHOTS), 1)
        self.files, self.foreign, self.total, self.now = {}, {1: 0, 2: 0}, TOTAL, 100.0
        self.tree, self.keeper = Writer(TREE), Writer(LOG)
        self.history, self.snapshots = Archive(), Archive()
        self.archives = {"history": self.history, "snapshots": self.snapshots}
        self.reserve = SimpleNamespace(size=0, held=True)
        self.manager = SpaceManager(self.reserve, self.archives)
        self.has(tree=100, log=10)

    def has(self, **sizes):
        names = {"tree": TREE, "log": LOG, "tree_wal": TREE + "-wal", "log_wal": LOG + "-wal"}
        self.files |= {names[name]: int(size * MIB) for name, size in sizes.items()}
        self.tree.pages.used = self.files[TREE]

    def free(self, device=1):
        sizes = self.files | {f"/data/{n}/": sum(one.bytes) for n, one in self.archives.items()}
        own = [
            n for path, n in sizes.items() if self.devices.get(path.rpartition("/")[0]) == device
        ]
        return self.total * MIB - self.foreign[device] - sum(own)

    def leave(self, free, device=1):
        """Let another program take all but `free`."""
        self.foreign[device] += self.free(device) - int(free * MIB)

    def measure(self, after_s=1.0, appended=0):
        self.now += after_s
        self.manager.appended += appended
        self.manager.measure(self.keeper, self.tree)
        return self.manager

    def confirms(self, after_s=1.0):
        self.now += after_s
        return self.manager.confirm(self.now)

    def room(self):
        return self.measure().room_bytes / MIB

    def lost(self):
        return {name: size / MIB for name, size in self.manager.given_up.items() if size}

    def survey(self):
        return VolumeSurvey(Path(TREE), Path(LOG), 0, self.archives)

    # -- the modules `os` and `time`

    def stat(self, path):
        if str(path) not in self.files | self.devices:
            raise FileNotFoundError(path)
        return SimpleNamespace(
            st_size=self.files.get(str(path)), st_dev=self.devices.get(str(path))
        )

    def statvfs(self, path):
        self.stat(path)
        free = self.free(self.devices[str(path)]) // BLOCK
        return SimpleNamespace(f_blocks=self.total * MIB // BLOCK, f_bavail=free, f_frsize=BLOCK)

    def monotonic(self):
        return self.now
