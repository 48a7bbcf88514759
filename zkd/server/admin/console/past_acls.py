"""Finds the ACL that a znode had at an earlier zxid.

Only transactions and trees count as evidence. `aversion` does not, because the restores of earlier
releases have set it back. An ACL that cannot be found in time is UNKNOWN.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

from zkd.base.jute.records import Stat
from zkd.config.gate import UNKNOWN
from zkd.ops.archive.changes import ChangeFinder, HistoryEntry
from zkd.ops.archive.names import SnapshotFile
from zkd.ops.archive.omitted_files import insert_placeholders
from zkd.ops.archive.packing import unpacked
from zkd.ops.archive.server import ServerTimeline
from zkd.server.admin.console import past
from zkd.server.admin.console.frontends import Znode
from zkd.storage.treefile.reader import TreeReader
from zkd.tree import acl as acls

SEARCH_WITHIN_S: Final = 2.0
"""The limit of a search in one direction."""
TREE_BYTES_MAX: Final = 128 << 20
"""A tree of the history is decompressed for a request only up to this size."""


def set_by(change: HistoryEntry) -> bytes:
    """The ACL of a create or a setAcl."""
    if change.acl is None:
        return UNKNOWN
    return acls.encode((one.perms, one.id.scheme, one.id.id) for one in change.acl)


def then_and_last(
    timeline: ServerTimeline, path: str, zxid: int, now: Znode | None
) -> tuple[bytes, bytes]:
    """Two ACLs of the znode that existed just after `zxid`: its ACL then, and its ACL when it was
    deleted or now. `now`: the znode at this path, read before `timeline` was opened."""
    present = None
    if now is not None and Stat.from_bytes(now.stat).czxid <= zxid:
        present = acls.expand(now.acl)
    later, is_complete = _last_set(timeline, path, zxid)
    if present is not None and is_complete and later is None:
        return present, present
    then = at(timeline, path, zxid)
    return then, present or ((later or then) if is_complete else UNKNOWN)


def at(timeline: ServerTimeline, path: str, zxid: int) -> bytes:
    """The ACL of the znode that existed just after `zxid`."""
    deadline = time.monotonic() + SEARCH_WITHIN_S
    searched = zxid
    for step, searched in past.backwards(timeline, path, 0, zxid):
        for change in step:
            if change.op in ("create", "setAcl", "delete"):
                return set_by(change)
        if searched and time.monotonic() > deadline:
            break
    snapshots = [snapshot for snapshot in timeline.snapshots if searched <= snapshot.zxid <= zxid]
    return _in_snapshot(timeline, snapshots[-1], path) if snapshots else UNKNOWN


def _last_set(timeline: ServerTimeline, path: str, zxid: int) -> tuple[bytes | None, bool]:
    """The last ACL that was set above `zxid` before the znode was deleted, None if none was; and
    whether the search has reached the deletion or the present."""
    deadline = time.monotonic() + SEARCH_WITHIN_S
    finder = ChangeFinder(path, recursive=False)
    last = None
    for segment in timeline.segments(zxid):
        if segment.after > zxid or time.monotonic() > deadline:
            break
        for change in finder.changes(segment):
            if change.op in ("create", "delete"):
                return last, True
            if change.op == "setAcl":
                last = set_by(change)
        zxid = segment.last
    return last, zxid >= timeline.committed


def _in_snapshot(timeline: ServerTimeline, snapshot: SnapshotFile, path: str) -> bytes:
    with tree_of(timeline, snapshot) as tree:
        node = None if tree is None else tree.node(path)
    return UNKNOWN if node is None else acls.expand(node[2])


@contextmanager
def tree_of(timeline: ServerTimeline, snapshot: SnapshotFile) -> Iterator[TreeReader | None]:
    """A tree of the history in a temporary file; None if it exceeds TREE_BYTES_MAX."""
    store = timeline.store
    with tempfile.TemporaryDirectory(prefix="zkd-console-") as folder:
        copy = Path(folder, "tree")
        with store.open(snapshot.name) as stream, copy.open("xb") as file:
            for piece in unpacked(stream, store.place(snapshot.name)):
                if file.tell() + len(piece) > TREE_BYTES_MAX:
                    yield None
                    return
                file.write(piece)
        insert_placeholders(copy)
        with closing(TreeReader(copy)) as reader:
            yield reader
