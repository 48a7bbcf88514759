"""Sends the Zab core's disk writes to storage in order, and keeps the peer's tree current.

`Disk.sent` is the last zxid given to storage, and `Disk.logged` the last durable zxid. Storage
needs each transaction's effects, which are computed by applying it to the peer's tree. Appends, and
the writes behind them, therefore wait until the tree is loaded. After TRUNC or a snapshot the tree
is reloaded in short slices, so that elections and heartbeats continue.

If the transactions that the tree file lacks do not fit in memory, the peer is *behind*: it has no
tree and serves no clients, but still logs and acknowledges. Storage computes the effects from the
log. Once the tree file has come close to the end of the log, the peer loads the tree again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from time import monotonic
from typing import Final

from zkd.base import budget
from zkd.base.bus import messages
from zkd.base.bus.txns import ZXID
from zkd.config import Config
from zkd.config.derived import in_progress_bytes, unflushed_bytes
from zkd.ops.local.replaying import can_replay_again
from zkd.server.peer.member.clients.service import ClientService
from zkd.server.peer.member.driver import Driver
from zkd.server.peer.member.metrics import MemberMetrics
from zkd.server.peer.member.persistence.loading import TreeLoading
from zkd.server.peer.storage_link import StorageLink
from zkd.server.peer.validator import DIGEST_EVERY, Validator
from zkd.storage.errors import LOG_DAMAGE
from zkd.storage.files import LOG_NAME, tree_path
from zkd.storage.txnlog.log import LogReader
from zkd.storage.txnlog.staged import StagedRows
from zkd.telemetry import logs
from zkd.tree import lookups
from zkd.tree.state import Applied
from zkd.zab.inputs import TXN_ZXID, Appended, EpochsSaved, SnapshotInstalled, Truncated
from zkd.zab.learning.learner import Learner
from zkd.zab.outputs import Append, InstallSnapshot, SaveEpochs, StageTxns, Truncate

SLICE_S = 0.003
"""The longest time for which loading the tree occupies the event loop at a stretch."""
ROW_BYTES: Final = 400
"""The memory of a transaction in this process and in storage, beside two copies of its body."""

Write = Append | SaveEpochs | Truncate | InstallSnapshot


class Disk:
    """Queues the Zab core's writes for storage, and applies appended transactions to the tree."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        config: Config,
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
        self._config = config
        self._in_progress_max = in_progress_bytes(config)
        frontend_max = 2 * unflushed_bytes(config)  # the backlog counts a znode's data twice
        self._catch_up_max = min(budget.CATCH_UP.of(config.memory_budget), frontend_max)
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
        self._queued_bytes = 0
        """The size of the appends that have had to wait since the queue was last empty."""
        self.is_behind = False
        self._behind_at = 0
        """The zxid that the tree file must reach before the tree is loaded again."""
        self._tree_zxid = 0
        self._staged = StagedRows(config.data_log_dir)
        self._staged_batches = 0
        self._under_way: Truncate | InstallSnapshot | None = None
        self._loading: TreeLoading | None = None
        self._scheduled = False
        self._version_read = -1
        """Storage's version number of the tree file when the peer last opened that file."""
        self._put_aside = ""
        """The reason to keep a copy of the data that the next snapshot replaces; "" if none."""
        self._fenced = False
        """Whether a digest mismatch or an error stops all writes until the next incarnation."""
        self._differs: Applied | None = None
        """The last applied transaction, if its digest differs from the digest of the tree."""
        self._awaits_snapshot = False
        """Whether storage has found the log incomplete or damaged."""

    def begin(self, durable: int, *, awaits_snapshot: bool = False) -> None:
        """Start with a new incarnation of storage, whose log ends at `durable`."""
        self.logged = self.sent = durable
        self._awaits_snapshot = awaits_snapshot
        self._queue.clear()
        self._queued_bytes = 0
        self._under_way = None
        self._fenced = False
        self.reload()

    def may_serve(self) -> bool:
        """Return False if this learner's digest differs from the leader's after synchronization.
        The check is needed because a DIFF compares only zxids: the learner may have another
        ensemble's data with the same zxids."""
        is_loaded = self._validator.tree is not None
        if is_loaded and self._differs is not None and self._fences(self._differs):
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
        if self._queue and isinstance(write, Append):
            self._queued_bytes += _size_of(write)

    def is_congested(self) -> bool:
        """Return whether too many transactions are on their way into the log."""
        return self._queued_bytes + self._storage.backlog.after(self.logged) > self._in_progress_max

    def stage(self, write: StageTxns) -> None:
        """Keep transactions in a file until the snapshot is installed. After an OSError, nothing
        is written until the next incarnation."""
        if self._fenced:
            return
        self._staged_batches += 1
        try:
            self._staged.add(write.txns, is_first=self._staged_batches == 1)
        except OSError:
            self._fenced = True
            raise

    def role_over(self) -> None:
        """Remove the transactions of a snapshot that will not be installed."""
        if self._staged_batches:
            self._staged_batches = 0
            self._staged.remove()

    def _pump(self) -> None:
        storage, queue = self._storage, self._queue
        while queue and self._under_way is None and not self._fenced:
            write = queue[0]
            if isinstance(write, Append):
                if self._validator.tree is None and not self.is_behind:
                    return
                queue.pop(0)
                if self.is_behind:
                    self._append_without_effects(write)
                else:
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
                            self._staged_batches,
                        )
                    )
                    self._staged_batches = 0
        if not queue:
            self._queued_bytes = 0

    def _append(self, write: Append) -> None:
        service, txns = self._service, write.txns
        prepared = service.prepared
        if prepared and prepared[0][ZXID] == txns[0][TXN_ZXID]:
            batch, service.prepared = prepared[: len(txns)], prepared[len(txns) :]
        else:
            tree = self._validator.tree
            assert tree is not None
            self._metrics.received(txns)
            if self._validator.prefetcher.credit > 0:
                self._validator.prefetch([lookups.of_txn(encoded) for _, encoded in txns])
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
        if (
            service.role is None
            and self._storage.backlog.after(service.announced) > self._catch_up_max
        ):
            self._fall_behind(self.sent)

    # -- being behind --------------------------------------------------------------------------

    def _fall_behind(self, until: int) -> None:
        """Drop the tree until the tree file has reached the zxid `until`."""
        differs = self._differs
        self._drop()
        self.is_behind, self._behind_at, self._differs = True, until, differs
        logs.get("peer").info("member.far_behind", zxid=hex(self.sent))

    def _append_without_effects(self, write: Append) -> None:
        storage = self._storage
        self.sent = write.txns[-1][TXN_ZXID]
        storage.backlog.add(self.sent, _size_of(write))
        storage.send(messages.RowsMessage(storage.incarnation, list(write.txns), b""))

    def _catch_up(self) -> None:
        """While behind, let storage apply what is committed, and load the tree once it fits."""
        core, backlog = self._driver.core, self._storage.backlog
        if core is None:
            return
        role = core.role
        self._service.skip_to(role.final_zxid() if isinstance(role, Learner) else 0)
        unflushed = backlog.after(self._tree_zxid) - backlog.after(self.logged)
        fits = self._tree_zxid >= self._behind_at and unflushed <= self._catch_up_max
        if fits and (role is None or core.serving):
            self.is_behind = False
            self._load_soon()

    def tick(self) -> None:
        """While behind, ask storage not to postpone its replay and its flushes."""
        if self.is_behind:
            self._catch_up()
            self._storage.send(messages.FlushMessage(0))

    # -- storage's answers ---------------------------------------------------------------------

    def on_durable(self, message: messages.DurableMessage) -> None:
        if message.incarnation == self._storage.incarnation and self._driver.core is not None:
            self._storage.durable, self._tree_zxid = message.durable, message.tree_zxid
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
        if self.is_behind:
            self._catch_up()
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
        self._tree_zxid = zxid
        self._put_aside = ""
        self._awaits_snapshot = False
        self._service.snapshot_installed(zxid, end)
        self._snapshot_installed(zxid)
        self.reload()
        self._driver.feed(SnapshotInstalled(zxid))
        self._pump()

    # -- the tree ------------------------------------------------------------------------------

    def applied_zxid(self) -> int:
        """Return how far the tree that is being loaded has come, or else the tree file."""
        return self._tree_zxid if self._loading is None else self._loading.tree.zxid

    def reload(self) -> None:
        """Discard the tree, and load it again from the tree file and the log."""
        self._drop()
        self._load_soon()

    def _drop(self) -> None:
        if self._loading is not None:
            self._loading.close()
            self._loading = None
        self._differs = None
        self.is_behind = False
        self._storage.backlog.clear()
        self._validator.drop()
        self._service.held.replace([])
        self._service.replayed.drop()
        self._service.prepared.clear()

    def _load_soon(self) -> None:
        """Schedule the next slice of loading the tree, once all sent transactions are durable."""
        if (
            self._validator.tree is None
            and self._under_way is None
            and self.logged == self.sent
            and not (self._scheduled or self.is_behind)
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
            announced, replayed = self._service.announced, self._service.replayed
            self._loading = TreeLoading(self._config, validator, replayed, announced, self.logged)
        loading = self._loading
        try:
            loading.work(monotonic() + SLICE_S)
        except LOG_DAMAGE as e:
            loading.close()
            self._loading = None
            if self._awaits_snapshot:
                return  # receiving a snapshot needs no tree
            if not can_replay_again(self._config, loading.base.zxid, e):
                raise
        if loading.is_too_large():
            # Without a leader, storage can apply only what is already committed.
            committed = self._service.announced
            self._fall_behind(committed if loading.base.zxid < committed else self.sent)
            self._pump()
            return
        if not loading.is_done:
            self._load_soon()
            return
        self._loading = None
        self._service.held.replace(loading.held)
        storage.backlog.clear()
        storage.backlog.add(self.logged, loading.held_bytes)
        validator.begin(loading.base, loading.tree, loading.tree.zxid, loading.took_s)
        if self._service.role is not None and self.may_serve():
            self._service.begin()
        if storage.tree_version != self._version_read:
            self._rebase()
        self._pump()

    def _rebase(self) -> None:
        self._version_read = self._storage.tree_version
        self._validator.rebase()


def _size_of(write: Append) -> int:
    return sum([2 * len(body) + ROW_BYTES for _, body in write.txns])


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
