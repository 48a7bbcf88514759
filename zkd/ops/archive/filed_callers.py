"""Reads the callers in the segment files of a history, and adds callers that arrive late."""

from __future__ import annotations

import json
import threading
import time
from collections.abc import Iterable
from contextlib import suppress
from operator import attrgetter
from typing import Final

from zkd.base.errors import BAD_JSON
from zkd.ops.archive.callers import Caller, Callers, certain_callers
from zkd.ops.archive.names import SegmentFile, parse
from zkd.ops.archive.packing import Damaged, unpacked
from zkd.ops.archive.store import FolderStore, Missing, Store
from zkd.ops.archive.timeline import Timeline, put_segment

PIECE_BYTES: Final = 16 << 10
"""The first line of a segment is read in pieces of this size."""
SETTLED_S: Final = 1.0
"""After this time, a further change of a directory gets another modification time."""


class _Listing:
    """The segments of the directory that was listed last. Members ask for callers every second,
    but a history changes seldom. Any thread may use this class."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._state: tuple[str, int, int] | None = None
        """The directory's path, inode and modification time."""
        self._seen_at = self._listed_at = 0.0
        """The monotonic times at which that state was first seen, and last listed."""
        self._parsed: dict[str, object] = {}
        self._result: tuple[list[SegmentFile], list[tuple[int, int]]] = [], []

    def of(self, store: FolderStore) -> tuple[list[SegmentFile], list[tuple[int, int]]]:
        """Return the segments by their beginnings, and the ranges that they cover."""
        with self._lock:
            now, state = time.monotonic(), None
            with suppress(OSError):
                status = store.path.stat()
                state = store.where, status.st_ino, status.st_mtime_ns
            if state is None or state != self._state:
                self._state, self._seen_at = state, now
            if self._listed_at < self._seen_at + SETTLED_S:
                self._list(store)
                self._listed_at = now
            return self._result

    def _list(self, store: FolderStore) -> None:
        known = self._parsed
        self._parsed = {name: known.get(name) or parse(name) for name in store.names()}
        if self._parsed.keys() == known.keys():
            return
        files = [file for file in self._parsed.values() if isinstance(file, SegmentFile)]
        files.sort(key=attrgetter("after"))
        ranges: list[tuple[int, int]] = []
        for file in files:
            if not ranges or file.after > ranges[-1][1]:
                ranges.append((file.after, file.last))
            elif file.last > ranges[-1][1]:
                ranges[-1] = ranges[-1][0], file.last
        self._result = files, ranges


_LISTING: Final = _Listing()


def filed_ranges(store: FolderStore) -> list[tuple[int, int]]:
    """The ranges of zxids that the segments of all timelines cover, each as `after` and `upto`.
    Raises OperatorError."""
    return _LISTING.of(store)[1]


def segment_files(store: FolderStore, ranges: Iterable[tuple[int, int]]) -> list[SegmentFile]:
    """The segments of all timelines that overlap one of the ranges of zxids, by their beginnings. A
    range is given as `after` and `upto`. Raises OperatorError."""
    if not (wanted := list(ranges)):
        return []
    lowest = min(after for after, _ in wanted)
    return [
        file
        for file in _LISTING.of(store)[0]
        if file.last > lowest
        and any(file.after < upto and after < file.last for after, upto in wanted)
    ]


def callers_in(store: Store, file: SegmentFile) -> list[Caller]:
    """The callers of a segment, cut at its end. The transactions are not read. A file that is
    damaged or has been removed has none. Raises OperatorError."""
    pieces = []
    with (
        suppress(Missing, Damaged, *BAD_JSON),
        store.open(file.name) as stream,
    ):
        for piece in unpacked(stream, store.place(file.name), PIECE_BYTES):
            line, end, _ = piece.partition(b"\n")
            pieces.append(line)
            if end:
                head = json.loads(b"".join(pieces))
                return certain_callers(map(Caller.of, head["callers"]), file.last)
    return []


def amend(store: Store, file: SegmentFile, callers: Callers) -> None:
    """Write a segment again if it lacks one of these callers. A file that is damaged or has been
    removed is left alone. Raises OperatorError."""
    known = Callers(callers_in(store, file))
    offered = callers.within(callers.sessions(), file.after, file.last)
    lacking = [caller for caller in offered if not known.covers(caller.upto(file.last))]
    if not lacking:
        return
    try:
        segment = Timeline(store, file.timeline, ()).read(file)
    except Missing, Damaged:
        return
    sessions = segment.sessions()
    if added := [caller for caller in lacking if caller.session in sessions]:
        merged = Callers(segment.callers)
        merged.widen(added)
        segment.callers = list(merged)
        put_segment(store, file.timeline, segment)
