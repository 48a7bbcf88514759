"""Opens a tree for reading: a snapshot, the current tree of a server, or a tree of the past.

A tree is read in the order of its rows, by parent and then by name, and is never held in memory.
A snapshot of Apache ZooKeeper, a compressed snapshot and a past tree are first converted to an
SQLite file in the directory for temporary files.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager

import apsw

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.ops.archive.history import Point
from zkd.ops.archive.packing import Damaged
from zkd.ops.archive.replay import tree_at, trees_at
from zkd.ops.client.target import Target
from zkd.ops.local.server_files import is_configuration
from zkd.ops.snapshots.reading import opened_snapshot
from zkd.plugins.api import SnapshotNode, SnapshotSource
from zkd.plugins.trees import TreeSource
from zkd.storage.database import leaving_no_trace
from zkd.storage.repair.check import Progress
from zkd.storage.treefile.named import subtree_rows
from zkd.storage.treefile.reader import TreeReader
from zkd.tree.settings import TreeSettings


@contextmanager
def opened_tree(target: Target, warn: Callable[[str], None]) -> Iterator[SnapshotSource]:
    """Open the snapshot or tree-N.db that a target names, or else the current tree of its server.
    No file of the server is created or changed. Raises OperatorError."""
    given = target.path
    try:
        with leaving_no_trace():
            if given is None or on_disk.is_dir(given) or is_configuration(given):
                with closing(target.current_tree(warn)) as tree:
                    yield tree
            else:
                with opened_snapshot(given, target.format_config) as reader:
                    yield TreeSource(reader)
    except (apsw.Error, UnicodeDecodeError) as error:
        where, mend = str(given or target.files.data_dir), "check a server's files with `zkd check`"
        raise OperatorError(f"this tree cannot be read: {error}", where, mend) from error


@contextmanager
def past_tree(point: Point, below: str, progress: Progress) -> Iterator[TreeReader]:
    """Open the tree at a point of a history. Only the subtree `below` is correct in it. Raises
    OperatorError."""
    try:
        with tree_at(point, TreeSettings(), below, progress, partial=True) as reader:
            yield reader
    except (apsw.CorruptError, UnicodeDecodeError) as error:
        raise Damaged(f"the tree is damaged: {error}", point.timeline.store.where) from error


@contextmanager
def past_trees(
    points: tuple[Point, Point], below: str, progress: Progress
) -> Iterator[tuple[TreeReader, TreeReader]]:
    """Open the trees at two points of a history, as `past_tree` does."""
    try:
        with trees_at(points, TreeSettings(), below, progress) as readers:
            yield readers
    except (apsw.CorruptError, UnicodeDecodeError) as error:
        raise Damaged(f"the tree is damaged: {error}", points[0].timeline.store.where) from error


def subtree_nodes(reader: TreeReader, path: str) -> Iterator[SnapshotNode]:
    """Yield the znodes at and below a path, sorted by parent and then by name."""
    return (SnapshotNode(row.path, *row.node) for row in subtree_rows(reader, path))
