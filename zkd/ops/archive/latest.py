"""Finds the last changes of a znode or a subtree by reading a history from its end.

A transaction shows its changes by itself, with one exception: the end of a session need not list
the ephemeral znodes that it deletes. Such an *unlisted end* matters only if the session has created
a wanted znode. The history is then read forward from that creation.
A file's filter does not show such an end. So the search reads either the files that it has skipped
or the earlier files that name the path, whichever have fewer transactions.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import islice
from typing import Final

from zkd.base.jute import txn
from zkd.base.jute.codec import int_, long, long_at
from zkd.base.jute.names import OP_NAMES, ZNODE_WRITES
from zkd.base.jute.path_filter import session_key
from zkd.base.jute.protocol import Op
from zkd.ops.archive import scanning
from zkd.ops.archive.callers import Callers
from zkd.ops.archive.changes import ChangeFinder, HistoryEntry, Wanted, keys_of
from zkd.ops.archive.history import ArchiveHistory, Moment, Stretch, is_between
from zkd.ops.archive.segment import Segment, zxid_of
from zkd.ops.archive.store import Missing
from zkd.ops.archive.timeline import KEYS_MAX, Keys
from zkd.storage.treefile.schema import signed
from zkd.storage.txnlog.log import count_between

_Place = tuple[int, int]
"""The number of a stretch, and a zxid in it."""
_TYPE: Final = slice(txn.HEADER_BYTES - 4, txn.HEADER_BYTES)


def last_changes(
    history: ArchiveHistory,
    wanted: Wanted,
    count: int,
    since: Moment | None = None,
    until: Moment | None = None,
) -> Sequence[HistoryEntry]:
    """Return the last `count` of the changes that `ArchiveHistory.changes` yields and that are
    wanted, the oldest first. Raises OperatorError."""
    search = _Search(history, wanted, since or Moment(), until or Moment())
    found, begin = search.listed_changes(count)
    if wanted.has_operation("delete") and (created := search.first_creation()) is not None:
        return deque(search.changes_from(min(begin, created)), count)
    return found


class _Search:
    """One search for the last changes. `listed_changes` is called first."""

    def __init__(self, history: ArchiveHistory, wanted: Wanted, since: Moment, until: Moment):
        self._history = history
        self._wanted = wanted
        self._bounds = since, until
        self._stretches = list(history.stretches(since, until))
        self._keys = keys_of(wanted.path, recursive=wanted.recursive)
        self._creations = _pattern(wanted, ["create"])
        self._rest = self._backwards()
        """The segments that have not been read yet."""
        self._reached: _Place = 0, 0
        """The place at which they end."""
        self._skipped: list[Stretch] = []
        """The files among the last changes that name no wanted znode. They may end sessions."""
        self._creators: set[int] = set()
        """At least the sessions that have created a wanted znode, unless they exceed KEYS_MAX."""
        self._ended: set[int] = set()
        """The sessions with an unlisted end."""

    def listed_changes(self, count: int) -> tuple[list[HistoryEntry], _Place]:
        """Return the last changes that transactions list, and the place at which they begin."""
        places = list(islice(self._listed_changes(), count))[::-1]
        begin = (places[0][0], places[0][1].zxid) if len(places) == count else (0, 0)
        return [change for _, change in places], begin

    def _listed_changes(self) -> Iterator[tuple[int, HistoryEntry]]:
        wanted = self._wanted
        finder = ChangeFinder(wanted.path, recursive=wanted.recursive)
        patterns = [_pattern(wanted, wanted.operations)]
        if "delete" in wanted.operations:
            patterns.append(re.compile(re.escape(int_(Op.CLOSE_SESSION))))
        author = b"" if wanted.session is None else long(signed(wanted.session))
        for number, segment in self._rest:
            stretch, self._reached = self._stretches[number], (number, segment.after)
            if segment.is_skipped:
                self._skipped.append(replace(stretch, after=segment.after, upto=segment.last))
            elif author in segment.content:
                self._note_ends(segment)
                self._note_creators(segment)
                if not any(pattern.search(segment.content) for pattern in patterns):
                    continue
                stretch.add_callers(segment)
                callers = Callers(segment.callers)
                for part in scanning.split_backwards(segment):
                    bodies = [body for body in part.matching(*patterns) if body.startswith(author)]
                    for body in reversed(bodies):
                        with self._history.explained(part):
                            changes = finder.listed(body, callers)
                        for change in reversed(changes):
                            if wanted.admits(change) and is_between(change, *self._bounds):
                                yield number, change

    def first_creation(self) -> _Place | None:
        """Return the place at which a session with an unlisted end first created a wanted znode."""
        self._read_skipped()
        first = None
        segments = self._backwards()
        while self._ended and (item := next(segments, None)) is not None:
            number, segment = item
            for body in segment.matching(self._creations):
                if long_at(body, 0) in self._ended:
                    first = min(first or (number, segment.last), (number, zxid_of(body)))
            self._ended -= {long_at(body, 0) for body in _of_type(segment, Op.CREATE_SESSION)}
        return first

    def _read_skipped(self) -> None:
        """Note the unlisted ends in the skipped files. Their filters can exclude them only if all
        creators are known. That takes the unread files, so the shorter way is chosen."""
        skipped = sum(count_between(file.after, file.upto) for file in self._skipped)
        keys: Keys = ()
        if skipped and not self._unread_exceeds(skipped):
            for _, segment in self._rest:
                self._note_creators(segment)
            if not self._creators:
                return
            keys = set(map(session_key, self._creators))
        for file in self._skipped:
            for segment in file.timeline.segments(file.after, file.upto, keys):
                self._note_ends(segment)

    def _unread_exceeds(self, most: int) -> bool:
        """Whether the unread files that may name a wanted znode have over `most` transactions."""
        number, zxid = self._reached
        for stretch in [*self._stretches[:number], replace(self._stretches[number], upto=zxid)]:
            for file, after, upto in stretch.timeline.covering(stretch.after, stretch.upto):
                with suppress(Missing):  # the reading finds what has replaced it
                    if not stretch.timeline.lacks(file, self._keys):
                        most -= count_between(after, upto)
                if most < 0:
                    return True
        return False

    def changes_from(self, place: _Place) -> Iterator[HistoryEntry]:
        """Yield the wanted changes from a place on, the oldest first."""
        first, *later = self._stretches[place[0] :]
        stretches = [replace(first, after=max(first.after, place[1] - 1)), *later]
        finder = ChangeFinder(self._wanted.path, recursive=self._wanted.recursive)
        for change in self._history.changes_in(stretches, finder):
            if self._wanted.admits(change) and is_between(change, *self._bounds):
                yield change

    def _backwards(self) -> Iterator[tuple[int, Segment]]:
        """Yield all segments with the numbers of their stretches, the newest first."""
        for number, stretch in reversed(list(enumerate(self._stretches))):
            timeline, after, upto = stretch.timeline, stretch.after, stretch.upto
            for segment in scanning.segments_backwards(timeline, after, upto, self._keys):
                yield number, segment

    def _note_ends(self, segment: Segment) -> None:
        ends = _of_type(segment, Op.CLOSE_SESSION)
        self._ended.update(long_at(body, 0) for body in ends if not txn.has_paths(body))

    def _note_creators(self, segment: Segment) -> None:
        if len(self._creators) <= KEYS_MAX:
            self._creators.update(long_at(body, 0) for body in segment.matching(self._creations))


def _of_type(segment: Segment, op: int) -> Iterator[bytes]:
    code = int_(op)
    return (body for body in segment.containing([code]) if body[_TYPE] == code)


def _pattern(wanted: Wanted, operations: Collection[str]) -> re.Pattern[bytes]:
    """Return a pattern that is in each transaction that has one of these operations on a wanted
    znode, except a session's end. Without operations, it is in all that name such a znode.

    A path follows its length, and that follows the operation's code. In a multi, the length of the
    part lies between them. The pattern begins with the path, which is the fastest to search for."""
    own = wanted.path.encode()
    path = re.escape(own)
    if not wanted.recursive:
        path += b"(?<=%s)" % re.escape(int_(len(own)) + own)
    if not operations:
        return re.compile(path)
    codes = b"|".join(re.escape(int_(op)) for op in ZNODE_WRITES if OP_NAMES[op] in operations)
    behind = [b"(?<=(?:%s).{%d})" % (codes, len(own) + between) for between in (4, 8)]
    return re.compile(b"%s(?:%s|%s)" % (path, *behind), re.DOTALL)
