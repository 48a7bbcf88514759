"""A tree file made from a snapshot of Apache ZooKeeper, for its log to be applied to.

Apache ZooKeeper keeps serving while it writes a snapshot, so the file is fuzzy: it has the tree at
the zxid in its name, and some later changes. Source: `DataTree.deserialize` of Apache ZooKeeper.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable
from pathlib import Path

from zkd.storage.apache_format import SnapshotReader, open_snapshot, zxid_of
from zkd.storage.apache_nodes import UNKNOWN_ACL, write_nodes
from zkd.storage.generation import GenerationWriter, NodeRow
from zkd.storage.schema import FRESH_NODES
from zkd.tree.settings import TreeSettings


def write_tree_file(
    snapshot: Path | None,
    folder: Path,
    settings: TreeSettings,
    *,
    more_sessions: Iterable[tuple[int, int]] = (),
    watched: Callable[[Iterable[NodeRow]], Iterable[NodeRow]] = iter,
) -> Path:
    """Write a tree file into `folder`, at the zxid in the snapshot's name; None is the empty tree.

    `more_sessions` are (session, timeout in ms). `watched` wraps the znodes, for a progress bar.
    Raises OperatorError and apsw errors.
    """
    writer = GenerationWriter(folder, 0, os.urandom(16), settings)
    zxid = 0 if snapshot is None else zxid_of(snapshot.name)
    try:
        if snapshot is None:
            writer.nodes(FRESH_NODES)
        else:
            with open_snapshot(snapshot) as file:
                reader = SnapshotReader(file, str(snapshot), unknown_acl=UNKNOWN_ACL)
                write_nodes(writer, watched(reader.nodes()))
                writer.sessions(reader.sessions.items())
        writer.sessions(more_sessions)
        writer.finish(zxid)
    except BaseException:
        writer.abandon()
        raise
    return writer.path
