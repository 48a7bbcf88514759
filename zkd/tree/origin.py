"""Tells trees apart by their top-level znodes, which outlive all other znodes.

A znode's czxid and ctime are the same on all members of an ensemble, and in no other ensemble.
"""

from __future__ import annotations

from typing import Final

from librt.strings import read_i64_be

from zkd.tree.base import Base
from zkd.tree.stat import CTIME, CZXID

EXAMINED: Final = 100
"""The most top-level znodes that are read. An application has one, or a few."""


def birth(stat: bytes) -> tuple[int, int]:
    """Return the czxid and the ctime in a stored stat."""
    return read_i64_be(stat, CZXID), read_i64_be(stat, CTIME)


def births(tree: Base) -> dict[str, tuple[int, int]]:
    """Return the czxid and the ctime of the first top-level znodes that clients have created."""
    paths = [f"/{name}" for name in tree.children("/", "", EXAMINED)[0]]
    found = {path: _birth_in(tree, path) for path in paths}
    return {path: born for path, born in found.items() if born[0] > 0}


def is_unrelated(old: Base, new: Base) -> bool:
    """Whether `old` has znodes that `new` is recent enough to have, and `new` has none of them."""
    expected = {path: born for path, born in births(old).items() if born[0] <= new.zxid}
    return bool(expected) and all(_birth_in(new, path) != born for path, born in expected.items())


def _birth_in(tree: Base, path: str) -> tuple[int, int]:
    node = tree.node(path)
    return (0, 0) if node is None else birth(node[1])
