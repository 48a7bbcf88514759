"""Passes committed transactions from the log to the tree file's writer, in zxid order.

To *fold* a transaction is to add its effects to the writer's buffer. A transaction from the peer
brings its effects along. A *pending row*, found in the log at startup or received with a snapshot,
does not: it is read again when committed, and its effects are computed from the tree.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from zkd.base.bus.messages import Txn
from zkd.base.bus.txns import EFFECTS, ZXID
from zkd.storage.settings import StorageSettings
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.writer import TreeWriter
from zkd.storage.txnlog.log import LogWriter
from zkd.tree.effects import Effect
from zkd.tree.state import TreeState

EffectsOf = Callable[[TreeReader], Callable[[bytes], list[Effect]]]
"""Takes a reader of the tree file, and returns a function that computes a transaction's effects.
That function must be called for each transaction above the tree file's zxid, in order."""
REPLAY_CACHE_BYTES = 16 << 20
"""The size of the cache of znodes while the log is replayed."""

FOLD_TXNS: Final = 64
"""The maximum number of transactions that are passed to the tree file's writer in one call."""
FOLD_EFFECTS: Final = 256
"""Transactions go to the tree file's writer in groups. A group ends at this many effects."""


def replayer(settings: StorageSettings) -> EffectsOf:
    """Return a factory of functions that compute logged transactions' effects over a tree file."""

    def over(reader: TreeReader) -> Callable[[bytes], list[Effect]]:
        return TreeState(reader, cache_bytes=REPLAY_CACHE_BYTES, settings=settings.tree).apply

    return over


def replayed_txn(zxid: int, body: bytes, effects: list[Effect]) -> Txn:
    """Return the transaction tuple for a row of the log, which answers no client's request."""
    return zxid, 0, 0, 0, 0, body, effects, None


class FoldQueue:
    """The durable transactions that have yet to be passed to the tree file's writer. Those up to
    `pending_upto` are only in the log; later ones are in memory, with their effects."""

    def __init__(
        self, log: LogWriter, tree: TreeWriter, effects_of: EffectsOf, pending_upto: int
    ) -> None:
        self._log, self._tree = log, tree
        self._effects_of = effects_of
        self._pending_upto = pending_upto
        self._committed: deque[list[Txn]] = deque()
        self._uncommitted: deque[list[Txn]] = deque()
        self._reader: TreeReader | None = None
        """The reader of the tree file, while effects of logged transactions are computed."""
        self._apply: Callable[[bytes], list[Effect]] | None = None

    @property
    def has_pending_rows(self) -> bool:
        """Whether any transaction must still be read back from the log to compute its effects."""
        return self._tree.taken < self._pending_upto

    @property
    def batches(self) -> int:
        """The number of committed batches that wait in memory."""
        return len(self._committed)

    def add(self, txns: list[Txn]) -> None:
        self._uncommitted.append(txns)

    def add_pending(self, upto: int) -> None:
        """Queue the rows up to zxid `upto` without their effects. No `add` may precede this."""
        assert not self._committed
        assert not self._uncommitted
        self._pending_upto = upto

    def commit(self, zxid: int) -> None:
        """Mark the queued transactions up to `zxid` as committed."""
        waiting = self._uncommitted
        while waiting and waiting[0][0][ZXID] <= zxid:
            ready, rest = _split(waiting.popleft(), zxid)
            self._committed.append(ready)
            if rest:
                waiting.appendleft(rest)

    def truncate(self, zxid: int) -> None:
        """Drop the transactions above `zxid`. None of them may be committed."""
        kept = [_split(txns, zxid)[0] for txns in self._uncommitted]
        self._uncommitted = deque(txns for txns in kept if txns)
        self._pending_upto = min(self._pending_upto, zxid)

    def fold(self, committed: int, deadline: float) -> bool:
        """Pass committed transactions to the tree writer until the monotonic `deadline`, but at
        least one group. Returns True if some remain."""
        if self.has_pending_rows and self._fold_pending(committed, deadline):
            return True
        batches = self._committed
        while batches:
            txns = batches.popleft()
            count = _slice_length(txns)
            if len(txns) > count:
                batches.appendleft(txns[count:])
                txns = txns[:count]
            self._tree.accumulate(txns)
            if time.monotonic() >= deadline:
                return bool(batches)
        return False

    def _fold_pending(self, committed: int, deadline: float) -> bool:
        upto = min(committed, self._pending_upto)
        more = self._tree.taken < upto
        while more:
            more = self._fold_rows(upto)
            if time.monotonic() >= deadline:
                break
        if not self.has_pending_rows:
            self.close()
        return more

    def _fold_rows(self, upto: int) -> bool:
        """Read some log rows up to zxid `upto` into the tree writer; True if more may follow."""
        if self._apply is None:
            settings = self._tree.settings
            self._reader = TreeReader(
                self._tree.path, cache_bytes=settings.tree_cache_bytes, vfs=settings.vfs
            )
            self._apply = self._effects_of(self._reader)
        txns = []
        for zxid, body in self._log.verify(self._tree.taken):
            if zxid > upto:
                break
            txns.append(replayed_txn(zxid, body, self._apply(body)))
            if len(txns) == FOLD_TXNS:
                break
        self._tree.accumulate(txns)
        return len(txns) == FOLD_TXNS

    def close(self) -> None:
        """Close the reader of the tree, whose read transaction would hold up checkpoints."""
        self._apply = None
        if self._reader is not None:
            self._reader.close()
            self._reader = None


def _split(txns: list[Txn], zxid: int) -> tuple[list[Txn], list[Txn]]:
    """Return the transactions up to `zxid`, and the transactions above it."""
    count = len(txns)
    while count and txns[count - 1][ZXID] > zxid:
        count -= 1
    return (txns, []) if count == len(txns) else (txns[:count], txns[count:])


def _slice_length(txns: list[Txn]) -> int:
    """Return how many of `txns` to pass to the tree writer next, by FOLD_TXNS and FOLD_EFFECTS."""
    total = count = 0
    for txn in txns[:FOLD_TXNS]:
        count += 1
        effects: list[Any] = txn[EFFECTS]
        total += len(effects)
        if total >= FOLD_EFFECTS:
            break
    return count
