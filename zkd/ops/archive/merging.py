"""Joins the small segments of a history, so that the number of its files does not grow with age.

A server that writes little closes a segment every two minutes. The segments of a past hour become
one file if they fit, and later the files of a past day do too. The joined file is written first.
A later call removes its parts, so a reader that lists the directory finds the file or its parts.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Final, TypeGuard

from zkd.ops.archive.callers import certain_callers
from zkd.ops.archive.names import SegmentFile, parse
from zkd.ops.archive.packing import Damaged
from zkd.ops.archive.retention import PERIODS, HistoryLimits
from zkd.ops.archive.segment import SEGMENT_BYTES, Segment
from zkd.ops.archive.store import FolderStore, Missing
from zkd.ops.archive.timeline import Timeline, put_segment
from zkd.storage.txnlog.log import count_between

PERIODS_MS: Final = (24 * 3600 * 1000, 3600 * 1000)
SMALL_BYTES: Final = 1 << 20
SMALL_TXNS: Final = 10_000
"""A file is joined with others only if it is below both limits."""
CALLER_BYTES: Final = 300
"""The memory of one caller of a segment."""
FORGET_FILES: Final = 512
"""The parsed names are forgotten whenever this many files have been removed."""
ROOM_SHARE: Final = 32
"""A joined file has at most this part of the history's room, because it is removed as a whole."""


def covered(files: Iterable[SegmentFile], before_ms: float = math.inf) -> list[SegmentFile]:
    """The segments of one timeline that lie within a larger one which ends before `before_ms`."""
    redundant = []
    reach = -1
    for file in sorted(files, key=lambda file: (file.after, -file.last)):
        if file.last <= reach:
            redundant.append(file)
        elif file.last_ms < before_ms:
            reach = file.last
    return redundant


def groups(
    sizes: Mapping[str, int], limits: HistoryLimits, now_ms: int
) -> Iterator[list[SegmentFile]]:
    """Yield the runs of small files that lie in one past period, without a gap and without a step
    of the clock. `sizes` has the bytes of all files by their names. Pure."""
    periods = [period for period in PERIODS_MS if period <= limits.time_ms // PERIODS]
    group: list[SegmentFile] = []
    group_key = None
    for file in sorted(filter(_is_segment, map(parse, sizes))):
        past = (period for period in periods if file.last_ms // period < now_ms // period)
        key = next(((file.timeline, period, file.last_ms // period) for period in past), None)
        is_small = (
            sizes[file.name] < SMALL_BYTES and count_between(file.after, file.last) < SMALL_TXNS
        )
        follows = group and group[-1].last == file.after and group[-1].last_ms <= file.first_ms
        if not (follows and is_small and key == group_key):
            yield from [group] * (len(group) > 1)
            group, group_key = [], key
        if is_small and key is not None:
            group.append(file)
    yield from [group] * (len(group) > 1)


def _is_segment(file: object) -> TypeGuard[SegmentFile]:
    return isinstance(file, SegmentFile)


class HistoryMerger:
    """Joins the files of one history. The caller keeps other writers out during each step."""

    def __init__(self, store: FolderStore) -> None:
        self._store = store
        self._final: set[str] = set()
        """The files that are damaged, or too large to be joined with their successors."""

    def steps(self, limits: HistoryLimits, now_ms: int) -> Iterator[None]:
        """Remove the parts of earlier joins, and join further files. Yield after each file that was
        written or removed; the caller may stop there. Raises OperatorError."""
        sizes = self._store.sizes()
        self._final &= sizes.keys()
        by_timeline: dict[str, list[SegmentFile]] = defaultdict(list)
        for file in filter(_is_segment, map(parse, sizes)):
            by_timeline[file.timeline].append(file)
        for files in by_timeline.values():
            for file in covered(files):
                self._store.remove(file.name)
                del sizes[file.name]
                if len(sizes) % FORGET_FILES == 0:
                    parse.cache_clear()
                yield
        most = min(SEGMENT_BYTES, limits.room // ROOM_SHARE)
        open_sizes = {name: size for name, size in sizes.items() if name not in self._final}
        for group in groups(open_sizes, limits, now_ms):
            yield from self._join(group, most)

    def _join(self, group: list[SegmentFile], most: int) -> Iterator[None]:
        timeline = Timeline(self._store, group[0].timeline, ())
        parts: list[Segment] = []
        size = 0
        for file in group:
            try:
                segment = timeline.read(file)
            except Missing, Damaged:  # its neighbors are joined by the next call
                self._final.add(file.name)
                break
            # A caller that was still connected must not stand for the later parts.
            segment.callers = certain_callers(segment.callers, segment.last)
            own = len(segment.content) + CALLER_BYTES * len(segment.callers)
            if parts and size + own > most:
                self._final.add(self._put(timeline.name, parts).name)
                parts, size = [], 0
                yield
            parts.append(segment)
            size += own
        if parts:
            self._put(timeline.name, parts)
        yield

    def _put(self, timeline: str, parts: list[Segment]) -> SegmentFile:
        if len(parts) == 1:
            return parts[0].file(timeline)
        return put_segment(self._store, timeline, Segment.joined(parts))
