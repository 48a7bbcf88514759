"""Loads a member's tree in slices, by replaying the log over the tree file."""

from __future__ import annotations

from collections.abc import Iterator
from time import monotonic
from typing import Final

from zkd.base import budget
from zkd.base.bus.messages import Txn, txns_frame
from zkd.base.bus.txns import ZXID, without_bodies
from zkd.config import Config
from zkd.config.derived import unflushed_bytes
from zkd.server.peer.member.clients.replayed import ReplayedTxns
from zkd.server.peer.validator import Validator
from zkd.storage.files import LOG_NAME
from zkd.storage.txnlog.log import LogReader
from zkd.tree.stat import data_length
from zkd.tree.state import TreeState

CLOCK_BYTES: Final = 16 << 10
"""The size of the transactions that are replayed between two checks of the clock."""
EFFECT_BYTES: Final = 400
"""The memory that one effect takes, without the znode's data."""


class TreeLoading:
    """A tree that is being loaded."""

    def __init__(
        self,
        config: Config,
        validator: Validator,
        replayed: ReplayedTxns,
        committed: int,
        upto: int,
    ) -> None:
        """Prepare to replay the log up to zxid `upto`, and to keep the uncommitted transactions.
        All transactions are also added to `replayed`."""
        self.took_s = 0.0
        self.held: list[Txn] = []
        self.held_bytes = 0
        self.is_done = False
        self.base = validator.open_tree()
        self.tree: TreeState = validator.state_over(self.base)
        self._replayed = replayed
        replayed.start(self.base.generation, self.base.zxid)
        self._log = LogReader(config.data_log_dir / LOG_NAME)
        self._rows: Iterator[tuple[int, bytes]] | None = None
        self._committed, self._upto = committed, upto
        self._held_max = budget.CATCH_UP.of(config.memory_budget)
        self._changes_max = unflushed_bytes(config)
        self._data_bytes = self._uncounted_bytes = 0
        """The data of the changed znodes at the last count, and the log replayed since then."""

    def work(self, until: float) -> None:
        """Replay the log until the monotonic time `until`. Raises LogCorrupt."""
        began = monotonic()
        if self._rows is None:
            self._rows = self._log.read(self.base.zxid, self._upto)
        unclocked = 0
        txns: list[Txn] = []
        for zxid, body in self._rows:
            applied = self.tree.process(body)
            if zxid < self.base.fuzzy_upto:
                self.tree.digest_mismatches = 0  # the snapshot holds later changes too
            size = 2 * len(body) + EFFECT_BYTES * max(1, len(applied.effects))
            txn: Txn = (zxid, 0, 0, 0, applied.err, body, applied.effects, applied.results)
            txns.append(txn)
            if zxid > self._committed:
                self.held.append(txn)
                self.held_bytes += size
            self._uncounted_bytes += len(body)
            unclocked += size
            if unclocked >= CLOCK_BYTES:
                unclocked = 0
                if monotonic() >= until:
                    break
        else:
            self._log.close()
            self.is_done = True
        if txns and self._replayed.is_collecting:
            self._replayed.add(txns[-1][ZXID], txns_frame(0, 0, without_bodies(txns)))
        self.took_s += monotonic() - began

    def is_too_large(self) -> bool:
        """Return whether the transactions so far exceed their memory, here or in a front-end. A
        front-end applies them too, and also keeps the data of the changed znodes."""
        nodes = self.tree.nodes
        if self._uncounted_bytes > self._changes_max // 4:
            changed = nodes.changed().values()
            self._data_bytes = sum([data_length(node.stat) for node in changed if node.stat])
            self._uncounted_bytes = 0
        changes = nodes.pinned_bytes + self._data_bytes
        return self.held_bytes > self._held_max or changes > self._changes_max

    def close(self) -> None:
        self._log.close()
        self.base.close()
