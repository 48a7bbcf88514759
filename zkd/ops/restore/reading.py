"""Reads what an undo needs of a server's present timeline: changes with their authors, and marks.

A backward read ends at a gap, because the gap may hide a later change. All methods raise
OperatorError.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Container, Iterator
from functools import partial
from itertools import chain

from zkd.base.errors import Reason
from zkd.base.jute.codec import long_at
from zkd.config import Config
from zkd.ops.archive import scanning
from zkd.ops.archive.changes import ChangeFinder, HistoryEntry, keys_of
from zkd.ops.archive.segment import Segment, zxid_of
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.local.authors import with_authors
from zkd.ops.restore.focus import Focus
from zkd.ops.restore.marks import PARENT, UndoMark, UndoMarks
from zkd.ops.restore.selection import author_of_caller
from zkd.storage.txnlog.log import MAX_ZXID
from zkd.tree.paths import ROOT

Step = tuple[list[HistoryEntry], Segment]
"""The wanted changes of a short segment, the newest first, and that segment."""


class HistoryReader:
    """An open timeline, with the authors and the marks that were found so far."""

    def __init__(self, timeline: ServerTimeline, server: Config) -> None:
        self.timeline = timeline
        self.unknown: dict[int, Reason | None] = {}
        """The sessions whose clients no member has named, each with the reason."""
        self._server = server
        self._late: set[str] = set()
        self._marks = UndoMarks()
        self._marks_above = timeline.committed

    def backwards(
        self,
        path: str,
        after: int = 0,
        upto: int = MAX_ZXID,
        since_ms: float = -math.inf,
        focus: Focus | None = None,
    ) -> Iterator[Step]:
        """The changes of a subtree above the zxid `after` up to `upto`, back to a time. With
        `focus`, each step must be added to its page before the next one is taken."""
        for part in scanning.parts(self.timeline, after, upto, keys_of(path, recursive=True)):
            select = partial(focus.select, segment=part) if focus else iter
            changes = ChangeFinder(path, recursive=True).changes(part, select)
            yield self.completed([one for one in changes if one.time_ms >= since_ms])[::-1], part
            if part.first_ms < since_ms:
                return

    def of_znode(self, path: str, upto: int = MAX_ZXID) -> Iterator[HistoryEntry]:
        """The changes of a znode itself, the newest first."""
        steps = scanning.backwards(self.timeline, path, self.timeline.spans()[-1].first, upto)
        return chain.from_iterable(self.completed(changes) for changes, _ in steps)

    def of_commands(
        self,
        sessions: Collection[int],
        authors: Collection[str],
        since_ms: int,
        until_ms: int,
        without: Container[int] = (),
    ) -> Iterator[Step]:
        """The changes of the whole tree in a period, by some signed sessions and by the new
        connections of some authors. It skips other transactions, and the zxids `without`."""
        after = self.zxid_before(since_ms)
        upto = min((f.last for f in self.timeline.files if f.last_ms > until_ms), default=MAX_ZXID)
        for part in scanning.parts(self.timeline, after, upto):
            if part.last_ms < since_ms:
                return
            new = (one for one in part.callers if one.first > after and one.last > part.after)
            wanted = {*sessions, *(one.session for one in new if author_of_caller(one) in authors)}
            bodies = [body for body in part if long_at(body, 0) in wanted]
            bodies = [body for body in bodies if zxid_of(body) not in without]
            if bodies and part.first_ms <= until_ms:
                own = Segment.of(part.after, bodies, part.callers)
                changes = list(ChangeFinder(ROOT, recursive=True).changes(own))
                yield self.completed(changes)[::-1], part

    def zxid_before(self, time_ms: float) -> int:
        """A zxid that is older than a time, as far as the names of the files show it."""
        return max((file.last for file in self.timeline.files if file.last_ms < time_ms), default=0)

    def marks(self, after: int) -> UndoMarks:
        """The marks above a zxid, and the older ones that were read before."""
        if after < self._marks_above:
            finder = ChangeFinder(PARENT, recursive=True)
            segments = self.timeline.segments(after, self._marks_above, finder.keys)
            # Without the ends of sessions, which `finder` would decode in every segment.
            bodies = [body for one in segments for body in one.containing([f"{PARENT}/".encode()])]
            changes = finder.changes(Segment.of(after, bodies)) if bodies else ()
            self._marks.add([mark for change in changes if (mark := UndoMark.of(change))][::-1])
            self._marks_above = after
        return self._marks

    def completed(self, changes: list[HistoryEntry]) -> list[HistoryEntry]:
        """Return the changes with the clients that only other members have recorded so far."""
        lacking = [one for one in changes if one.caller is None and not one.by_server]
        asked = [one for one in lacking if one.session not in self.unknown]
        for change in with_authors(asked, self._server, self._late):
            if change.caller is None:
                self.unknown[change.session] = change.author_unknown
        for change in lacking:
            change.author_unknown = None if change.caller else self.unknown[change.session]
        return changes
