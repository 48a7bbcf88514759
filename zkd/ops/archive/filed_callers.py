"""Reads the callers in the segment files of a history, and adds callers that arrive late."""

from __future__ import annotations

import json
from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from zkd.base.errors import BAD_JSON
from zkd.ops.archive.callers import Caller, Callers, certain_callers
from zkd.ops.archive.names import SegmentFile, parse
from zkd.ops.archive.packing import Damaged, unpacked
from zkd.ops.archive.store import Missing, Store
from zkd.ops.archive.timeline import Timeline, put_segment

PIECE_BYTES: Final = 16 << 10
"""The first line of a segment is read in pieces of this size."""


def segment_files(store: Store, ranges: Iterable[tuple[int, int]]) -> list[SegmentFile]:
    """The segments of all timelines that overlap one of the ranges of zxids, by their beginnings. A
    range is given as `after` and `upto`. Raises OperatorError."""
    wanted = list(ranges)
    files = [
        file
        for name in (store.names() if wanted else ())
        if isinstance(file := parse(name), SegmentFile)
        and any(file.after < upto and after < file.last for after, upto in wanted)
    ]
    return sorted(files, key=lambda file: file.after)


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
    except (Missing, Damaged):
        return
    sessions = segment.sessions()
    if added := [caller for caller in lacking if caller.session in sessions]:
        merged = Callers(segment.callers)
        merged.widen(added)
        segment.callers = list(merged)
        put_segment(store, file.timeline, segment)
