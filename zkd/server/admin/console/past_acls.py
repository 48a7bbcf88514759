"""Finds the ACLs that znodes had at an earlier zxid.

Only transactions and trees count as evidence. `aversion` does not, because the restores of earlier
releases have set it back. An ACL that cannot be found in time is UNKNOWN.
"""

from __future__ import annotations

import posixpath
import tempfile
import time
from collections.abc import Collection, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any, Final, NamedTuple

import apsw

from zkd.base.jute.codec import int_, string
from zkd.base.jute.protocol import Op
from zkd.base.jute.records import Stat
from zkd.base.jute.txn import HEADER_BYTES
from zkd.config import Config
from zkd.ops.archive import scanning
from zkd.ops.archive.changes import ChangeFinder, HistoryEntry
from zkd.ops.archive.names import SnapshotFile
from zkd.ops.archive.packing import unpacked
from zkd.ops.archive.segment import Segment
from zkd.ops.archive.server import ServerTimeline
from zkd.server.admin.console import past
from zkd.server.admin.console.frontends import RawZnode
from zkd.server.admin.gate import UNKNOWN
from zkd.storage.treefile.reader import NODE, TreeReader
from zkd.storage.treefile.schema import split
from zkd.storage.treefile.sums import intact
from zkd.tree import acl as acls

SEARCH_WITHIN_S: Final = 2.0
"""The limit of a search in one direction."""
TREE_BYTES_MAX: Final = 128 << 20
"""A tree of the history is decompressed for a request only up to this size."""


def set_by(change: HistoryEntry) -> bytes:
    """The ACL of a create or a setAcl."""
    if change.acl is None:
        return UNKNOWN
    return acls.encode((entry.perms, entry.id.scheme, entry.id.id) for entry in change.acl)


def then_and_last(
    timeline: ServerTimeline, path: str, zxid: int, now: RawZnode | None, then: bytes | None = None
) -> tuple[bytes, bytes]:
    """Two ACLs of the znode that existed just after `zxid`: its ACL then, and its ACL when it was
    deleted or now. `now`: the znode at this path, read before `timeline` was opened. `then`: the
    first of the two ACLs, if the caller has it."""
    present = None
    if now is not None and Stat.from_bytes(now.stat).czxid <= zxid:
        present = acls.expand(now.acl)
    later, is_complete = _last_set(timeline, path, zxid)
    if present is not None and is_complete and later is None:
        return present, present
    then = then or at(timeline, path, zxid)
    return then, present or ((later or then) if is_complete else UNKNOWN)


def at(timeline: ServerTimeline, path: str, zxid: int) -> bytes:
    """The ACL of the znode that existed just after `zxid`."""
    deadline = time.monotonic() + SEARCH_WITHIN_S
    searched = zxid
    for step, searched in scanning.backwards(timeline, path, 0, zxid):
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
    for segment in timeline.segments(zxid, keys=finder.keys):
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
        return UNKNOWN if tree is None else _acl_in(tree, path)


def _acl_in(tree: apsw.Connection, path: str) -> bytes:
    row: Any = tree.execute(NODE, split(path)).get
    return acls.expand(row[2]) if row is not None and intact(path, row) else UNKNOWN


@contextmanager
def tree_of(timeline: ServerTimeline, snapshot: SnapshotFile) -> Iterator[apsw.Connection | None]:
    """A tree of the history; None if it has no index and exceeds TREE_BYTES_MAX."""
    with timeline.open_snapshot(snapshot.zxid) as db:
        if db is not None:
            yield db
            return
    store = timeline.store
    with tempfile.TemporaryDirectory(prefix="zkd-console-") as folder:
        copy = Path(folder, "tree")
        with store.open(snapshot.name) as stream, copy.open("xb") as file:
            for piece in unpacked(stream, store.place(snapshot.name)):
                if file.tell() + len(piece) > TREE_BYTES_MAX:
                    yield None
                    return
                file.write(piece)
        with closing(TreeReader(copy, may_lack_values=True)) as reader:
            yield reader.db


# -- the ACLs of many znodes -----------------------------------------------------------------------
# One pass reads the history backwards, and only as far as the lookups require.

FEW_PATHS: Final = 500
"""With at most this many paths, only the transactions that contain one of them are decoded."""
_SET_DATA: Final = int_(Op.SET_DATA)


class _Event(NamedTuple):
    """A create, a setAcl or a delete. The `acl` of a delete is UNKNOWN."""

    zxid: int
    op: str
    acl: bytes


class SubtreeAcls:
    """The ACLs that the znodes at some paths have had."""

    def __init__(
        self, timeline: ServerTimeline, paths: Collection[str], deadline: float, stack: ExitStack
    ) -> None:
        self.has_gaps = False
        """Whether an answer was UNKNOWN."""
        self._timeline = timeline
        self._deadline = deadline
        self._stack = stack
        self._top = posixpath.commonpath(list(paths) or ["/"])
        self._needles = [*map(string, paths)] if len(paths) <= FEW_PATHS else [self._top.encode()]
        self._events: dict[str, list[_Event]] = {path: [] for path in paths}
        """The events above `_searched`, the newest first."""
        self._searched = timeline.committed
        self._parts = scanning.parts(
            timeline, 0, timeline.committed, [path.encode() for path in paths]
        )
        self._trees: dict[SnapshotFile, apsw.Connection | None] = {}

    def then(self, path: str, zxid: int, now: RawZnode | None) -> bytes:
        """The ACL just after `zxid`. `now`: the znode at this path, read before the history."""
        events = self._events[path]
        if not self._search_to(zxid):
            return self._unknown()
        is_same = now is not None and Stat.from_bytes(now.stat).czxid <= zxid
        if now is not None and is_same and (not events or events[0].zxid <= zxid):
            return acls.expand(now.acl)
        earlier = [snapshot for snapshot in self._timeline.snapshots if snapshot.zxid <= zxid]
        base = earlier[-1] if earlier else None
        while not events or events[-1].zxid > zxid:
            tree = self._tree(base) if base is not None and self._searched <= base.zxid else None
            if tree is not None:
                return _acl_in(tree, path)
            if not self._step():
                return self._first(path)
        return next(event.acl for event in events if event.zxid <= zxid)

    def last(self, path: str, zxid: int, then: bytes | None) -> bytes | None:
        """The last ACL of the znode that had the ACL `then` just after `zxid`."""
        if not self._search_to(zxid):
            return self._unknown()
        for event in reversed(self._events[path]):
            if event.zxid > zxid:
                if event.op != "setAcl":
                    break
                then = event.acl
        return then

    def _first(self, path: str) -> bytes:
        """The ACL of a znode that has no earlier event. Every tree begins with an open root."""
        return acls.WORLD_ALL if path == "/" and not self._searched else self._unknown()

    def _unknown(self) -> bytes:
        self.has_gaps = True
        return UNKNOWN

    def _search_to(self, zxid: int) -> bool:
        while self._searched > zxid and self._step():
            pass
        return self._searched <= zxid

    def _step(self) -> bool:
        """Read some more transactions. False at a gap, at the beginning and after the deadline."""
        part = next(self._parts, None) if time.monotonic() < self._deadline else None
        if part is None:
            return False
        bodies = part.containing(self._needles)
        wanted = [body for body in bodies if body[HEADER_BYTES - 4 : HEADER_BYTES] != _SET_DATA]
        if wanted:
            finder = ChangeFinder(self._top, recursive=True)
            changes = finder.changes(Segment.of(part.after, wanted))
            for change in reversed(list(changes)):
                if change.path in self._events and change.op in ("create", "setAcl", "delete"):
                    event = _Event(change.zxid, change.op, set_by(change))
                    self._events[change.path].append(event)
        self._searched = part.after
        return True

    def _tree(self, snapshot: SnapshotFile) -> apsw.Connection | None:
        if snapshot not in self._trees and time.monotonic() < self._deadline:
            tree = tree_of(self._timeline, snapshot)
            self._trees[snapshot] = self._stack.enter_context(tree)
        return self._trees.get(snapshot)


@contextmanager
def opened_acls(
    config: Config, committed: int, paths: Collection[str], deadline: float
) -> Iterator[SubtreeAcls]:
    """The ACLs of these paths up to the zxid `committed`. Raises ApiError."""
    with past.opened(config, committed) as timeline, ExitStack() as stack:
        yield SubtreeAcls(timeline, paths, deadline, stack)
