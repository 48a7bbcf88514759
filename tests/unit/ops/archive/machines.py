"""Data directories without a server, which the real backup reads. Each transaction creates a znode
of its own, and carries no digest: only the choice of files can make a restored tree right."""

from __future__ import annotations

import shutil
import tempfile
import time
from contextlib import closing
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from typing import Any

import apsw
import pytest

from tests.harness.trees import encode_txn
from zkd import config as configuration
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.protocol import Op
from zkd.ops.archive import replay
from zkd.ops.archive.history import ArchiveHistory, Moment, Point
from zkd.ops.archive.store import FolderStore
from zkd.ops.archive.timeline import timelines
from zkd.ops.backup.destination import destination_of
from zkd.ops.backup.sending import Round, Sender
from zkd.storage import identity
from zkd.storage.files import LOG_NAME, tree_path
from zkd.storage.treefile import schema
from zkd.storage.treefile.reader import TreeReader, subtree
from zkd.storage.txnlog.log import LogWriter
from zkd.tree.settings import TreeSettings

BEGIN_MS = 1_800_000_000_000
_numbers = count(1)


class Clock:
    """The time in this process while a test runs. The system's clock is wrong by `error_ms`."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.ms = BEGIN_MS
        self.error_ms = 0
        boot_ns = time.time_ns() - time.clock_gettime_ns(time.CLOCK_BOOTTIME)
        monkeypatch.setattr(time, "time_ns", lambda: self.ms * 1_000_000)
        monkeypatch.setattr(
            time, "clock_gettime_ns", lambda _: (self.ms - self.error_ms) * 1_000_000 - boot_ns
        )

    def step(self, error_ms: int) -> None:
        """Set the system's clock to the true time plus an error."""
        self.ms, self.error_ms = self.ms - self.error_ms + error_ms, error_ms


@dataclass(frozen=True, eq=False)
class Version:
    """The tree after a transaction. `chain`: the versions before it, without the empty tree."""

    zxid: int = 0
    time_ms: int = 0
    name: str = ""
    chain: tuple[Version, ...] = ()

    def next(self, time_ms: int, epoch: int = 0) -> Version:
        zxid = max(self.zxid, epoch << 32) + 1
        return Version(zxid, time_ms, f"n{next(_numbers)}", self.all())

    def all(self) -> tuple[Version, ...]:
        return (*self.chain, self) if self.zxid else ()

    def names(self) -> frozenset[str]:
        return frozenset(one.name for one in self.all())

    def body(self) -> bytes:
        header = txn.TxnHeader(1, 1, self.zxid, self.time_ms, Op.CREATE)
        acl = [rec.ACL(31, rec.Id("world", "anyone"))]
        return encode_txn(header, rec.CreateTxn(f"/{self.name}", b"", acl, False, len(self.all())))

    def __repr__(self) -> str:
        return f"{self.name}@0x{self.zxid:x}"


EMPTY = Version()


def named(number: int, before: EnsembleIdentity | None = None) -> EnsembleIdentity:
    """A settled identity."""
    return (before or EnsembleIdentity()).named(f"{number:016x}", settled=True)


class Machine:
    """A data directory whose backups go to the directory `to`."""

    def __init__(self, data: Path, to: Path, *, member: bool = False, **settings: str) -> None:
        self.data, self.to, self.member = data, to, member
        for directory in (data, to):
            directory.mkdir(exist_ok=True)
        keys = {"dataDir": str(data), "backup.to": str(to), "backup.keep.transactions": "9999d"}
        self.config = configuration.load(None, keys | settings)
        self.version = self.flushed = EMPTY

    def install(self, version: Version, ensemble: EnsembleIdentity) -> Machine:
        """Replace log and tree, as a restore does or a snapshot from the leader."""
        for path in (*self.data.glob("tree-*"), *self.data.glob(f"{LOG_NAME}*")):
            path.unlink()
        with self._log() as log, closing(apsw.Connection(str(tree_path(self.data, 1)))) as db, db:
            log.replace(1, version.zxid, (0, 0))
            schema.create_tree(db, log.meta.id, 1)
            schema.fill_fresh(db)
            schema.put_meta(db, {"member": int(self.member)})
        self.version, self.flushed = version, EMPTY
        self.flush()
        self.rename(ensemble)
        return self

    def rename(self, ensemble: EnsembleIdentity) -> None:
        self.ensemble = ensemble
        identity.write(self.data, ensemble)

    def reach(self, version: Version) -> None:
        """Append the transactions up to a version."""
        if rows := [(one.zxid, one.body()) for one in version.all()[len(self.version.all()) :]]:
            with self._log() as log:
                log.append(rows)
        self.version = version

    def write(self, clock: Clock, count: int = 1) -> Version:
        """Log transactions ten seconds apart, above the floor."""
        for _ in range(count):
            clock.ms += 10_000
            self.reach(self.version.next(clock.ms, self.ensemble.floor and self.ensemble.floor + 1))
        clock.ms += 10_000
        return self.version

    def flush(self) -> None:
        """Bring the log into the tree."""
        bodies = (one.body() for one in self.version.all()[len(self.flushed.all()) :])
        replay._replay(tree_path(self.data, 1), bodies, self.version.zxid, TreeSettings())
        self.flushed = self.version

    def purge(self) -> None:
        """Drop all rows of the log."""
        self.flush()
        with self._log() as log:
            log.purge(self.version.zxid, 10_000)

    def copy(self, data: Path) -> Machine:
        """A plain copy of the directory, with the same configuration."""
        shutil.copytree(self.data, data)
        other = Machine(data, self.to, member=self.member)
        other.version, other.flushed, other.ensemble = self.version, self.flushed, self.ensemble
        return other

    def sender(self, *, serving: bool = True) -> Sender:
        def committed() -> int | None:
            return self.version.zxid if serving and self.member else None

        destination = destination_of(self.config)
        return Sender(self.config, destination, committed, list, lambda *_: None, self.flush)

    def backup(
        self, sender: Sender | None = None, *, serving: bool = True, **options: Any
    ) -> Round:
        with destination_of(self.config).state.locked(""):
            return (sender or self.sender(serving=serving)).send(**options)

    def _log(self) -> closing[LogWriter]:
        return closing(LogWriter(self.data / LOG_NAME, cache_bytes=0, force_sync=False))


def history_of(directory: Path) -> ArchiveHistory:
    return ArchiveHistory(timelines(FolderStore(directory)), str(directory))


def names_at(point: Point) -> frozenset[str]:
    """The znodes of the tree that is restored for a point."""
    with tempfile.TemporaryDirectory(dir=Path(point.timeline.store.where).parent) as scratch:
        path = replay.write_tree_at(point.timeline, point.zxid, Path(scratch), TreeSettings())
        with closing(TreeReader(path)) as reader:
            return frozenset(row[1] for row in subtree(reader, "/") if row[1].startswith("n"))


def restored(directory: Path, timeline: str | None = None, **moment: int) -> frozenset[str]:
    return names_at(history_of(directory).find(Moment(**moment), timeline))
