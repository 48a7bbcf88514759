"""The rows of a tree file with named fields, for code that serves no client requests.

`TreeReader` returns the plain tuples of SQLite, because a named tuple would cost each read of a
client another object.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from zkd.storage.treefile.reader import Node, RowSource, subtree
from zkd.storage.treefile.schema import join, split


class NamedNode(NamedTuple):
    """The content of a znode: a `Node` with names. `stat` is a raw stat (zkd/tree/stat.py), and
    `acl` is an encoded ACL, or None for the open ACL."""

    data: bytes | None
    stat: bytes
    acl: bytes | None


class NamedRow(NamedTuple):
    """A znode with its key: a `Row` with names. The `parent` of the root's children is empty."""

    parent: str
    name: str
    data: bytes | None
    stat: bytes
    acl: bytes | None

    @property
    def key(self) -> tuple[str, str]:
        """The parent and the name, by which the rows of a tree are sorted."""
        return self.parent, self.name

    @property
    def path(self) -> str:
        return join(self.parent, self.name)

    @property
    def node(self) -> NamedNode:
        return NamedNode(self.data, self.stat, self.acl)


def row_of(path: str, node: Node) -> NamedRow:
    """Return the row of the znode that has this path and this content."""
    return NamedRow._make((*split(path), *node))


def node_at(tree: RowSource, path: str) -> NamedNode | None:
    """Return the znode at `path`, or None if it does not exist."""
    node = tree.node(path)
    return None if node is None else NamedNode._make(node)


def subtree_rows(tree: RowSource, path: str) -> Iterator[NamedRow]:
    """Yield the znode at `path` and its descendants in key order; nothing if it does not exist."""
    return map(NamedRow._make, subtree(tree, path))
