"""Passes committed transactions from the log to the tree file's writer, in zxid order.

To *fold* a transaction is to add its effects to the writer's buffer. A transaction from the peer
usually brings its effects along. A *pending row* is only in the log: it is read again when it is
committed, and its effects are computed from the tree. That *replay* runs in parts, each of which is
flushed before the next begins, so its memory does not depend on its length.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, Final

from zkd.base import budget
from zkd.base.bus.messages import Txn
from zkd.base.bus.txns import BODY, EFFECTS, ZXID
from zkd.storage.settings import StorageSettings
from zkd.storage.treefile.changes import ENTRY_BYTES
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.writer import TreeWriter
from zkd.storage.txnlog.log import LogWriter
from zkd.tree.effects import DIGEST, Effect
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
FOLD_BYTES: Final = 1 << 20
"""A group of replayed transactions also ends at this size."""
OWED_BYTES_MAX: Final = 8 << 20
"""Appends wait while the replay is this far from gaining on them."""


def replayer(settings: StorageSettings) -> EffectsOf:
    """Return a factory of functions that compute logged transactions' effects over a tree file."""

    def over(reader: TreeReader) -> Callable[[bytes], list[Effect]]:
        state = TreeState(reader, cache_bytes=REPLAY_CACHE_BYTES, settings=settings.tree)

        def apply(body: bytes) -> list[Effect]:
            applied = state.process(body)
            if state.digest_known and applied.digest not in (None, state.digest):
                applied.effects.append((DIGEST, state.digest))
            return applied.effects

        return apply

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
        self._version = 0
        """The version of the tree file that `_reader` reads."""
        self._rows: Iterator[tuple[int, bytes]] | None = None
        self._waiting_bytes = 0
        """The size of the transactions that wait in memory behind pending rows."""
        self._owed_bytes = 0
        """How much the replay must process to be half as fast again as the appends."""

    @property
    def has_pending_rows(self) -> bool:
        """Whether any transaction must still be read back from the log to compute its effects."""
        return self._tree.taken < self._pending_upto

    @property
    def batches(self) -> int:
        """The number of committed batches that wait in memory."""
        return len(self._committed)

    @property
    def is_outrun(self) -> bool:
        """Whether appends must wait, because the replay would otherwise never reach them."""
        return self._owed_bytes > OWED_BYTES_MAX

    def add(self, txns: list[Txn]) -> None:
        """Queue transactions with their effects. Behind a replay, only a few stay in memory."""
        self._uncommitted.append(txns)
        if self.has_pending_rows:
            size = sum([_size_of(txn[BODY]) for txn in txns])
            self._owed_bytes += size + size // 2
            self._waiting_bytes += size + sum([ENTRY_BYTES * len(txn[EFFECTS]) for txn in txns])
            if self._waiting_bytes > budget.CATCH_UP.of(self._tree.settings.memory_budget):
                self._leave_in_log(txns[-1][ZXID])

    def add_pending(self, rows: list[Txn]) -> None:
        """Queue (zxid, body) rows that have no effects."""
        size = sum([_size_of(row[1]) for row in rows])
        self._owed_bytes += size + size // 2
        self._leave_in_log(rows[-1][ZXID])

    def _leave_in_log(self, upto: int) -> None:
        self._committed.clear()
        self._uncommitted.clear()
        self._pending_upto, self._waiting_bytes = upto, 0

    def forgive(self) -> None:
        """Let appends continue, because the replay cannot or need not run now."""
        self._owed_bytes = 0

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
        self.forgive()

    def fold(self, committed: int, deadline: float) -> bool:
        """Pass committed transactions to the tree writer until the monotonic `deadline`, but at
        least one group. Returns True if more can be passed without a flush."""
        if self._reader is not None or self.has_pending_rows:
            more = self._fold_pending(min(committed, self._pending_upto), deadline)
            if self.has_pending_rows:
                return more
            if self._committed:
                self.close()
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

    def _fold_pending(self, upto: int, deadline: float) -> bool:
        """Replay the log up to zxid `upto`. Returns True if `deadline` has interrupted that."""
        tree = self._tree
        if self._version != tree.version:
            self.close()
        while tree.taken < upto:
            if tree.pinned_bytes >= tree.settings.flush_bytes:
                self.close()
            if self._apply is None:
                if tree.zxid < tree.taken:
                    tree.awaited = tree.taken
                    return False
                self._reader = TreeReader(
                    tree.path, cache_bytes=tree.settings.tree_cache_bytes, vfs=tree.settings.vfs
                )
                self._apply, self._version = self._effects_of(self._reader), tree.version
            if not self._fold_rows(self._apply, upto):
                break
            if tree.taken < upto and time.monotonic() >= deadline:
                return True
        if tree.taken == tree.zxid:  # no flush would close the reader
            self.close()
        self.forgive()
        return False

    def _fold_rows(self, apply: Callable[[bytes], list[Effect]], upto: int) -> bool:
        """Read one group of rows up to zxid `upto` into the tree writer; False if none is left."""
        is_continued = self._rows is not None
        if self._rows is None:
            self._rows = self._log.verify(self._tree.taken, upto)
        txns: list[Txn] = []
        size = 0
        for zxid, body in self._rows:
            txns.append(replayed_txn(zxid, body, apply(body)))
            size += _size_of(body)
            if len(txns) == FOLD_TXNS or size >= FOLD_BYTES:
                break
        else:
            self._rows = None
        self._tree.accumulate(txns)
        self._owed_bytes = max(0, self._owed_bytes - size)
        return is_continued or bool(txns)

    def close(self) -> None:
        """Close the reader of the tree, whose read transaction would hold up checkpoints."""
        self._apply = self._rows = None
        if self._reader is not None:
            self._reader.close()
            self._reader = None


def _size_of(body: bytes) -> int:
    """Estimate the memory of a transaction with one effect."""
    return 2 * len(body) + ENTRY_BYTES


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
