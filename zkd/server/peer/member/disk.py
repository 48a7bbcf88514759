"""Sends the Zab core's disk writes to storage in order, and keeps the peer's tree current.

`Disk.sent` is the last zxid given to storage, and `Disk.logged` the last durable zxid. Storage
needs each transaction's effects, which are computed by applying it to the peer's tree. Appends, and
the writes behind them, therefore wait until the tree is loaded. After TRUNC or a snapshot the tree
is reloaded in short slices, so that elections and heartbeats continue.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from time import monotonic
from typing import TYPE_CHECKING

from zkd.base.bus import messages
from zkd.base.bus.txns import ZXID
from zkd.server.peer.validator import DIGEST_EVERY
from zkd.storage.errors import LogCorrupt
from zkd.storage.files import LOG_NAME, tree_path
from zkd.storage.txnlog.log import LogReader
from zkd.zab.inputs import TXN_ZXID, Appended, EpochsSaved, SnapshotInstalled, Truncated
from zkd.zab.outputs import Append, InstallSnapshot, SaveEpochs, Truncate

if TYPE_CHECKING:
    import asyncio
    from pathlib import Path

    from zkd.config import Config
    from zkd.server.peer.member.driver import Driver
    from zkd.server.peer.member.metrics import MemberMetrics
    from zkd.server.peer.member.service import ClientService
    from zkd.server.peer.storage_link import StorageLink
    from zkd.server.peer.validator import Validator
    from zkd.tree.state import Applied, TreeState

SLICE_S = 0.003
"""The longest time for which loading the tree occupies the event loop at a stretch."""
ROWS_AT_ONCE = 32
"""The number of transactions that are replayed between two checks of the clock."""

Write = Append | SaveEpochs | Truncate | InstallSnapshot


class Disk:
    """Queues the Zab core's writes for storage, and applies appended transactions to the tree."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        log_dir: Path,
        driver: Driver,
        storage: StorageLink,
        validator: Validator,
        service: ClientService,
        metrics: MemberMetrics,
        *,
        fences: Callable[[Applied], bool],
        halt: Callable[[str], None],
        installed: Callable[[int], None],
    ) -> None:
        """Set the callbacks. `fences` is called on a digest mismatch, and returns whether to stop
        serving. `halt` is called with a reason when only a snapshot can repair this server's data.
        `installed` is called with the zxid of each installed snapshot."""
        self._loop = loop
        self._log_path = log_dir / LOG_NAME
        self._driver = driver
        self._storage = storage
        self._validator = validator
        self._service = service
        self._metrics = metrics
        self._fences = fences
        self._halt = halt
        self._snapshot_installed = installed
        self.logged = self.sent = 0
        self._queue: list[Write] = []
        self._under_way: Truncate | InstallSnapshot | None = None
        self._loading: _Loading | None = None
        self._scheduled = False
        self._version_read = -1
        """Storage's version number of the tree file when the peer last opened that file."""
        self._put_aside = ""
        """The reason to keep a copy of the data that the next snapshot replaces; "" if none."""
        self._fenced = False
        """Whether a digest mismatch has stopped all writes until the next incarnation."""
        self._differs: Applied | None = None
        """The last applied transaction, if its digest differs from the digest of the tree."""
        self._awaits_snapshot = False
        """Whether storage has found the log incomplete or damaged."""

    def begin(self, durable: int, *, awaits_snapshot: bool = False) -> None:
        """Start with a new incarnation of storage, whose log ends at `durable`."""
        self.logged = self.sent = durable
        self._awaits_snapshot = awaits_snapshot
        self._queue.clear()
        self._under_way = None
        self._fenced = False
        self.reload()

    def may_serve(self) -> bool:
        """Return False if this learner's digest differs from the leader's after synchronization.
        The check is needed because a DIFF compares only zxids: the learner may have another
        ensemble's data with the same zxids."""
        if self._differs is not None and self._fences(self._differs):
            self._fenced = True
        return not self._fenced

    def end(self) -> None:
        """Drop the queued writes and the tree in memory, when the running Zab core is discarded."""
        self._queue.clear()
        self._under_way = None
        self._drop()

    def keep_old_data(self, reason: str) -> None:
        """Have storage keep a copy of the data that the next snapshot replaces; "" cancels."""
        self._put_aside = reason

    # -- the core's writes ---------------------------------------------------------------------

    def submit(self, write: Write) -> None:
        """Queue a disk write of the Zab core. Writes are sent to storage in order."""
        self._queue.append(write)
        self._pump()

    def _pump(self) -> None:
        storage, queue = self._storage, self._queue
        while queue and self._under_way is None and not self._fenced:
            write = queue[0]
            if isinstance(write, Append):
                if self._validator.tree is None:
                    return
                queue.pop(0)
                self._append(write)
            elif isinstance(write, SaveEpochs):
                queue.pop(0)
                storage.send(
                    messages.EpochsMessage(storage.incarnation, write.accepted, write.current)
                )
            else:
                queue.pop(0)
                self._under_way = write
                self._drop()
                if isinstance(write, Truncate):
                    storage.send(messages.TruncateMessage(storage.incarnation, write.zxid))
                else:
                    storage.send(
                        messages.InstallMessage(
                            storage.incarnation,
                            write.zxid,
                            list(write.txns),
                            write.fuzzy_upto,
                            write.accepted,
                            write.current,
                            self._put_aside,
                        )
                    )

    def _append(self, write: Append) -> None:
        service, txns = self._service, write.txns
        prepared = service.prepared
        if prepared and prepared[0][ZXID] == txns[0][TXN_ZXID]:
            batch, service.prepared = prepared[: len(txns)], prepared[len(txns) :]
        else:
            tree = self._validator.tree
            assert tree is not None
            self._metrics.received(txns)
            batch = []
            mismatches = tree.digest_mismatches
            for zxid, body in txns:
                applied = tree.process(body)
                self._differs = None
                if tree.digest_mismatches != mismatches:
                    mismatches = tree.digest_mismatches
                    if self._fences(applied):
                        self._fenced = True
                        return
                    self._differs = applied
                if not zxid % DIGEST_EVERY:
                    self._validator.digests.append((zxid, tree.digest))
                launch, number, xid, results = service.answered_by(applied)
                batch.append(
                    (zxid, launch, number, xid, applied.err, body, applied.effects, results)
                )
        self.sent = txns[-1][TXN_ZXID]
        service.distribute(batch)

    # -- storage's answers ---------------------------------------------------------------------

    def on_durable(self, message: messages.DurableMessage) -> None:
        if message.incarnation == self._storage.incarnation and self._driver.core is not None:
            self._storage.durable = message.durable
            self.durable(message.durable, message.tree_version)

    def on_done(
        self, message: messages.SavedMessage | messages.TruncatedMessage | messages.InstalledMessage
    ) -> None:
        if message.incarnation != self._storage.incarnation or self._driver.core is None:
            return
        if isinstance(message, messages.SavedMessage):
            self.saved(message.accepted, message.current)
        elif isinstance(message, messages.TruncatedMessage):
            self.truncated(message.zxid)
        else:
            self.installed(message.zxid)

    def durable(self, zxid: int, tree_version: int) -> None:
        """Report `zxid` to the Zab core as durable, and reopen the tree file if it changed."""
        if self._under_way is None and zxid > self.logged:
            self.logged = zxid
            self._metrics.latencies.durable(zxid)
            self._driver.feed(Appended(zxid))
            if self._service.role is None:
                self._service.release_synchronized(zxid)
        if tree_version != self._storage.tree_version:
            self._storage.tree_version = tree_version
            if self._validator.tree is not None:
                self._rebase()
        self._load_soon()

    def saved(self, accepted: int, current: int) -> None:
        """Notify the Zab core that acceptedEpoch and currentEpoch are durable."""
        self._driver.feed(EpochsSaved(accepted, current))

    def truncated(self, zxid: int) -> None:
        """Reload the tree after storage truncated the log; get a snapshot if it could not."""
        under_way, self._under_way = self._under_way, None
        assert isinstance(under_way, Truncate)
        if zxid == messages.IMPOSSIBLE:
            self._halt(f"the log cannot be truncated at 0x{under_way.zxid:x}")
            return
        self.logged = self.sent = zxid
        self.reload()
        self._driver.feed(Truncated(zxid))
        self._pump()

    def installed(self, zxid: int) -> None:
        """Reload the tree and notify the Zab core, after storage has installed a snapshot."""
        under_way, self._under_way = self._under_way, None
        assert isinstance(under_way, InstallSnapshot)
        end = under_way.txns[-1][TXN_ZXID] if under_way.txns else zxid
        self.logged = self.sent = end
        self._put_aside = ""
        self._awaits_snapshot = False
        self._service.snapshot_installed(zxid, end)
        self._snapshot_installed(zxid)
        self.reload()
        self._driver.feed(SnapshotInstalled(zxid))
        self._pump()

    # -- the tree ------------------------------------------------------------------------------

    def reload(self) -> None:
        """Discard the tree, and load it again from the tree file and the log."""
        self._drop()
        self._load_soon()

    def _drop(self) -> None:
        if self._loading is not None:
            self._loading.close()
            self._loading = None
        self._differs = None
        self._validator.drop()
        self._service.held.replace([])
        self._service.prepared.clear()

    def _load_soon(self) -> None:
        """Schedule the next slice of loading the tree, once all sent transactions are durable."""
        if (
            self._validator.tree is None
            and self._under_way is None
            and self.logged == self.sent
            and not self._scheduled
        ):
            self._scheduled = True
            self._loop.call_soon(self._load)

    def _load(self) -> None:
        """Replay the log for up to SLICE_S. Once the tree is whole, start the role and writes."""
        self._scheduled = False
        storage, validator = self._storage, self._validator
        if validator.tree is not None or self._under_way is not None or not storage.incarnation:
            return
        if self._loading is None:
            self._version_read = storage.tree_version
            announced = self._service.announced
            self._loading = _Loading(validator, self._log_path, announced, self.logged)
        loading = self._loading
        try:
            more = loading.work(monotonic() + SLICE_S)
        except LogCorrupt as e:
            loading.close()
            self._loading = None
            if self._awaits_snapshot:
                return  # receiving a snapshot needs no tree
            if e.good != loading.base.zxid or storage.tree_version == self._version_read:
                raise  # real damage, and not rows that were purged during the load
            more = True
        if more:
            self._load_soon()
            return
        self._loading = None
        self._service.held.replace(loading.held)
        validator.begin(loading.base, loading.tree, loading.tree.zxid, loading.took_s)
        if self._service.role is not None:
            self._service.begin()
        if storage.tree_version != self._version_read:
            self._rebase()
        self._pump()

    def _rebase(self) -> None:
        self._version_read = self._storage.tree_version
        self._validator.rebase()


class _Loading:
    """A tree that is being loaded, by replaying the log over the tree file."""

    def __init__(self, validator: Validator, log: Path, committed: int, upto: int) -> None:
        """Prepare to replay the log up to zxid `upto`, and to keep the uncommitted transactions."""
        self.took_s = 0.0
        self.held: list[messages.Txn] = []
        self.base = validator.open_tree()
        self.tree: TreeState = validator.state_over(self.base)
        self._log = LogReader(log)
        self._rows: Iterator[tuple[int, bytes]] = self._log.read(self.base.zxid, upto)
        self._committed = committed

    def work(self, until: float) -> bool:
        """Replay the log until the monotonic time `until`. Return True if more is left."""
        began = now = monotonic()
        process = self.tree.process
        while now < until:
            for _ in range(ROWS_AT_ONCE):
                row = next(self._rows, None)
                if row is None:
                    self._log.close()
                    self.took_s += monotonic() - began
                    return False
                zxid, body = row
                applied = process(body)
                if zxid < self.base.fuzzy_upto:
                    self.tree.digest_mismatches = 0  # the snapshot holds later changes too
                if zxid > self._committed:
                    outcome = (applied.err, body, applied.effects, applied.results)
                    self.held.append((zxid, 0, 0, 0, *outcome))
            now = monotonic()
        self.took_s += now - began
        return True

    def close(self) -> None:
        self._log.close()
        self.base.close()


class LogHistory:
    """The Zab core's read access to the transaction log (see `zkd/zab/history.py`)."""

    def __init__(self, config: Config) -> None:
        self._data_dir = config.data_dir
        self._log = LogReader(config.data_log_dir / LOG_NAME)
        self._damaged = 0
        """The highest zxid found damaged while a learner was synchronized; 0 if none was."""

    def skip(self, zxid: int) -> None:
        """Stop offering the log before the damaged `zxid`. Learners that need it get a SNAP."""
        self._damaged = max(self._damaged, zxid)

    def first(self) -> int | None:
        first = self._log.first()
        return None if first is None else max(first, self._log.floor(self._damaged) or first)

    def last(self) -> int | None:
        return self._log.floor((1 << 63) - 1)

    def floor(self, zxid: int) -> int | None:
        return self._log.floor(zxid)

    def has(self, zxid: int) -> bool:
        return self._log.floor(zxid) == zxid

    def row_bytes(self, after: int, upto: int) -> int:
        return self._log.row_bytes(after, upto)

    def tree_bytes(self) -> int:
        return tree_path(self._data_dir, self._log.meta().generation).stat().st_size

    def close(self) -> None:
        self._log.close()
