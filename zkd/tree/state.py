"""The tree after the last transaction prepared or applied."""

from __future__ import annotations

from zkd.tree import apply as replay
from zkd.tree.base import Base
from zkd.tree.effects import Effect
from zkd.tree.mutable import MutableTree
from zkd.tree.nodes import NODE_COST, PNode
from zkd.tree.settings import TreeSettings

__all__ = ["NODE_COST", "PNode", "TreeState"]


class TreeState(MutableTree):
    """The tree of one server, which a `Preparer` changes or committed transactions do.

    `zxid`, `digest` (unsigned 64 bit), `node_count`, `data_bytes` and `sessions` (id to timeout in
    ms) are those after the last transaction. `get(path)` gives a node, `ephemerals(session)` paths,
    `pinned_bytes` the memory of own changes; `rebase(base)` unpins what base holds. Not for use by
    several threads.
    """

    def __init__(self, base: Base, *, cache_bytes: int, settings: TreeSettings) -> None:
        """`cache_bytes` bounds the clean nodes; pinned ones come on top (`pinned_bytes`)."""
        super().__init__(base, cache_bytes=cache_bytes, settings=settings)
        self.digest_mismatches = 0

    def apply(self, body: bytes) -> list[Effect]:
        """Apply a committed transaction; its effects. Raises Malformed."""
        return self.process(body).effects

    def process(self, body: bytes) -> replay.Applied:
        """Apply a committed transaction: header, error, effects, results. Raises Malformed.

        Replaying what the tree already holds is harmless. A digest in the transaction that
        differs from the tree's is counted, nothing else.
        """
        applied = replay.process(self, body)
        if applied.zxid > self.zxid:
            self.reached(applied.zxid)
        expected = applied.digest
        if expected is not None and self._digested and expected != self.digest:
            self.digest_mismatches += 1
        return applied
