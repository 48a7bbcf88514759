"""A tree file made from a snapshot of Apache ZooKeeper, for its log to be applied to.

Apache ZooKeeper keeps serving while it writes a snapshot, so the file is fuzzy: it has the tree at
the zxid in its name, and some later changes. Source: `DataTree.deserialize` of Apache ZooKeeper.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, Final

from zkd.storage.apache_format import SnapshotReader, open_snapshot, zxid_of
from zkd.storage.apache_log import logged_above
from zkd.storage.generation import GenerationWriter, NodeRow
from zkd.storage.schema import FRESH_NODES, split
from zkd.tree import acl as acls
from zkd.tree import quota
from zkd.tree.settings import TreeSettings

UNKNOWN_ACL: Final = acls.encode([(0, "digest", "unknown:unknown")])
"""Stands for an ACL that was first used while the snapshot was written; the log sets it again."""
_USAGE: Final = f"/{quota.STATS_NODE}"
_COUNT: Final = (
    "SELECT count(*), total(length(data)) FROM node WHERE parent = ?1"
    " OR (parent > ?1 || '/' AND parent < ?1 || '0') OR (parent = ?2 AND name = ?3)"
)


def log_reaches(snapshot: Path) -> bool:
    """Whether the log beside a snapshot reaches its youngest znode. Raises OperatorError."""
    zxid = zxid_of(snapshot.name)
    end = max((logged for logged, _ in logged_above(snapshot.parent, zxid)), default=zxid)
    with open_snapshot(snapshot) as file:
        nodes = SnapshotReader(file, str(snapshot), unknown_acl=UNKNOWN_ACL).nodes()
        return all(_czxid(node) <= end for node in nodes)


def _czxid(node: NodeRow) -> int:
    return int.from_bytes(node[2][:8])


def write_tree_file(
    snapshot: Path | None,
    folder: Path,
    settings: TreeSettings,
    *,
    log_is_complete: bool,
    more_sessions: Iterable[tuple[int, int]] = (),
    watched: Callable[[Iterable[NodeRow]], Iterable[NodeRow]] = iter,
) -> Path:
    """Write a tree file into `folder`, at the zxid in the snapshot's name; None is the empty tree.

    With `log_is_complete`, znodes that were created after that zxid are left out: the log creates
    them. `more_sessions` are (session, timeout in ms). `watched` wraps the znodes, for a progress
    bar. Raises OperatorError and apsw errors.
    """
    writer = GenerationWriter(folder, 0, os.urandom(16), settings)
    zxid = 0 if snapshot is None else zxid_of(snapshot.name)
    try:
        if snapshot is None:
            writer.nodes(FRESH_NODES)
        else:
            with open_snapshot(snapshot) as file:
                reader = SnapshotReader(file, str(snapshot), unknown_acl=UNKNOWN_ACL)
                nodes = watched(reader.nodes())
                if log_is_complete:
                    nodes = (node for node in nodes if _czxid(node) <= zxid)
                _write_nodes(writer, nodes)
                writer.sessions(reader.sessions.items())
        writer.sessions(more_sessions)
        writer.finish(zxid)
    except BaseException:
        writer.abandon()
        raise
    return writer.path


def _write_nodes(writer: GenerationWriter, nodes: Iterable[NodeRow]) -> None:
    """The usage of quotas is counted again, as Apache ZooKeeper does when it loads a snapshot."""
    usages: list[tuple[str, NodeRow]] = []

    def others() -> Iterator[NodeRow]:
        for node in nodes:
            subtree = node[0].endswith(_USAGE) and quota.subtree_of(node[0].removesuffix(_USAGE))
            if subtree:
                usages.append((subtree, node))
            else:
                yield node

    writer.nodes(others())
    for subtree, (path, _, raw, acl) in usages:
        row: Any = writer.db.execute(_COUNT, (subtree, *split(subtree))).fetchone()
        writer.nodes([(path, quota.render({"count": row[0], "bytes": int(row[1])}), raw, acl)])
