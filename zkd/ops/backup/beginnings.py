"""The beginnings of timelines that a server has started since its last backup.

A first backup begins with the present tree. After that, a restore or a snapshot from the leader
must not interrupt it, so each new timeline begins with its first snapshot in the server's history.
"""

from __future__ import annotations

import tempfile
from contextlib import closing
from dataclasses import replace
from operator import attrgetter
from pathlib import Path

from zkd.base.errors import OperatorError
from zkd.ops.archive import lineage
from zkd.ops.archive.names import SnapshotFile
from zkd.ops.archive.packing import PIECE_BYTES, packed
from zkd.ops.archive.replay import write_tree_at
from zkd.ops.archive.timeline import Timeline
from zkd.ops.backup.catalog import Catalog
from zkd.ops.backup.retention import Rule, base_of
from zkd.storage.database import has_wal
from zkd.storage.snapshots.renewal import related
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.verification import verify_pages
from zkd.tree.settings import TreeSettings


def is_continuation(server: Timeline, name: str, catalog: Catalog) -> bool:
    """Whether the server's timeline `name` continues a backup: the server's own, or the backup of
    the data from which the server was restored, unless another member continues that backup."""
    if catalog.own - {name}:
        return True
    others = [
        catalog.described(other_name).ensemble for other_name in catalog.timeline_names() - {name}
    ]
    is_restored = any(lineage.succeeds(server.ensemble, ensemble) for ensemble in others)
    return is_restored and not any(
        lineage.is_same(server.ensemble, ensemble) for ensemble in others
    )


def was_skipped(source: Timeline, server: Timeline, catalog: Catalog) -> bool:
    """Whether an ended timeline of the server's history came after one that was backed up, and has
    no snapshot or transaction at the destination."""
    manifest = source.described
    is_foreign = source.name in catalog.timeline_names() - catalog.own
    return (
        manifest is not None
        and not catalog.own.isdisjoint(set(manifest.follows) - {server.name})
        and related(server.ensemble, source.ensemble) is not False
        and not (is_foreign or catalog.timeline(source.name).pieces())
    )


def first_base(source: Timeline, rule: Rule) -> SnapshotFile | None:
    """The snapshot from which a history restores the most moments after the horizon, up to its end.
    It may be the empty tree, which has no file."""
    span = source.spans()[-1]
    snapshots = [snapshot for snapshot in source.snapshots if snapshot.zxid >= span.first]
    if (old := base_of(source, rule)) in snapshots:
        return old
    if span.first == 0:
        return SnapshotFile(source.name, 0, span.first_ms)
    return next(iter(snapshots), None)


def begins_late(source: Timeline, first: SnapshotFile, catalog: Catalog) -> bool:
    """Whether the destination lacks transactions between the server's earlier timelines and
    `first`, the first snapshot of `source`.

    Transactions that a snapshot from the leader has skipped count as lacking, unless another member
    has sent them. Restored data, which begins below its floor, lacks no earlier transactions.
    """
    others = [catalog.described(name) for name in catalog.timeline_names() - {first.timeline}]
    ends = [
        piece.last
        for timeline in others
        if timeline.name in catalog.own
        for piece in timeline.pieces()
    ]
    begin = source.spans()[0].first
    reached = max([begin if begin < lineage.floor_of(source) else 0, *ends])
    members = (
        timeline
        for timeline in others
        if related(source.ensemble, timeline.ensemble) is not False
        and timeline.ensemble.floor
        <= source.ensemble.floor  # a later restore spans what it discards
    )
    for span in sorted(
        (span for timeline in members for span in timeline.spans()), key=attrgetter("first")
    ):
        if span.first <= reached:
            reached = max(reached, span.last)
    return reached < first.zxid


def send_base(
    source: Timeline, base: SnapshotFile, stored: Timeline, scratch: Path, settings: TreeSettings
) -> SnapshotFile | None:
    """Send a snapshot of a history. Returns None if it is damaged, has been removed or omits
    values. Raises OperatorError and OSError if it cannot be sent."""
    with tempfile.TemporaryDirectory(dir=scratch) as folder:
        try:
            path = write_tree_at(source, base.zxid, Path(folder), settings)
            if has_wal(path) or not verify_pages(path):
                with closing(TreeReader(path)) as tree:
                    tree.verify()
        except OperatorError:
            return None
        file = replace(base, timeline=stored.name)
        with path.open("rb") as plain:
            stored.store.put(file.name, packed(iter(lambda: plain.read(PIECE_BYTES), b"")))
    return file
