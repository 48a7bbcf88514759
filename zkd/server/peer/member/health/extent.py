"""Measures the size and the age of a member's tree, and describes two ensembles by them."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from time import time

from zkd.base.ensemble_identity import Extent
from zkd.base.units import duration, plural
from zkd.storage.errors import RowDamaged
from zkd.tree.origin import birth, births
from zkd.tree.state import TreeState
from zkd.zab.peer import QuorumPeer


def measure(tree: TreeState, before: Extent | None) -> Extent:
    """Return the extent of `tree`. `before` is its last one, whose age is not read again."""
    if before is not None and (before.since_ms or before.znodes == tree.node_count):
        return Extent(tree.node_count, before.since_ms)
    times: list[int] = []
    with suppress(RowDamaged):  # the reader has reported it
        times = [ctime for _, ctime in births(tree.nodes.base).values()]
    if not times:  # a new tree is not in its file yet
        times = [birth(node.stat)[1] for node in tree.nodes.changed().values() if node.stat]
    return Extent(tree.node_count, min(filter(None, times), default=0))


def describe(core: QuorumPeer, others: Iterable[int]) -> str:
    """Say how large and how old the trees of this server and of the `others` are."""
    sides = {sid: core.election.identities.extent_of(sid) for sid in others}
    sides[core.state.sid] = core.extent
    return "; ".join(f"server {sid} {_text(sides[sid])}" for sid in sorted(sides))


def _text(extent: Extent | None) -> str:
    if extent is None:
        return "has not stated its size"
    if not extent.since_ms:
        return "has an empty tree"
    age = duration(max(0.0, time() * 1000 - extent.since_ms))
    return f"has {plural(extent.znodes, 'znode')}, the oldest created {age} ago"
