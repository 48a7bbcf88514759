"""Writing the znodes of a fuzzy snapshot, from a file or from a leader, into a new tree file.

Two things in such a snapshot may not fit its znodes: the list of ACLs, which was written before
them, and the usage of quotas. Source: `DataTree.deserialize` of Apache ZooKeeper;
docs/development/storage-formats.md 3.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final

from zkd.storage.generation import GenerationWriter, NodeRow
from zkd.storage.schema import split
from zkd.tree import acl as acls
from zkd.tree import quota

UNKNOWN_ACL: Final = acls.encode([(0, "digest", "unknown:unknown")])
"""Stands for an ACL that was first used while the snapshot was written, until a transaction sets
that ACL again. It grants nothing."""
GROUP_NODES: Final = 500
GROUP_BYTES: Final = 1 << 20

_USAGE: Final = f"/{quota.STATS_NODE}"
_COUNT: Final = (
    "SELECT count(*), total(length(data)) FROM node WHERE parent = ?1"
    " OR (parent > ?1 || '/' AND parent < ?1 || '0') OR (parent = ?2 AND name = ?3)"
)


def write_nodes(writer: GenerationWriter, nodes: Iterable[NodeRow]) -> int:
    """Write the znodes, with the usage of each quota counted from them; returns their number.

    Raises OperatorError if a path occurs twice.
    """
    usages: list[tuple[str, str, bytes, bytes | None]] = []

    def others() -> Iterator[NodeRow]:
        for node in nodes:
            path, _, raw, acl = node
            subtree = path.endswith(_USAGE) and quota.subtree_of(path.removesuffix(_USAGE))
            if subtree:
                usages.append((subtree, path, raw, acl))
            else:
                yield node

    count = sum(writer.nodes(group) for group in _groups(others()))
    for subtree, path, raw, acl in usages:
        row: Any = writer.db.execute(_COUNT, (subtree, *split(subtree))).fetchone()
        writer.nodes([(path, quota.render({"count": row[0], "bytes": int(row[1])}), raw, acl)])
    return count + len(usages)


def _groups(nodes: Iterator[NodeRow]) -> Iterator[list[NodeRow]]:
    """A few nodes, and not too many bytes, at a time."""
    group: list[NodeRow] = []
    size = 0
    for node in nodes:
        group.append(node)
        size += len(node[1] or b"")
        if len(group) >= GROUP_NODES or size >= GROUP_BYTES:
            yield group
            group, size = [], 0
    if group:
        yield group
