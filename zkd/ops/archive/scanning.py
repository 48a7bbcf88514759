"""Reads the changes in a timeline in bounded steps, forward or backward."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Final

from zkd.base.jute import txn
from zkd.base.jute.changes import TxnChange, changes
from zkd.base.jute.names import ZNODE_WRITES
from zkd.base.jute.protocol import Op
from zkd.ops.archive.changes import ChangeFinder, HistoryEntry, keys_of
from zkd.ops.archive.segment import SEGMENT_BYTES, Segment, zxid_of
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.archive.store import Missing
from zkd.ops.archive.timeline import Keys, Timeline
from zkd.tree.paths import is_below

LOG_STEP: Final = 20_000
"""The most zxids that are read from the log at once."""
DECODE_STEP: Final = 2000
"""The transactions that are searched at once."""


def transactions(
    timeline: ServerTimeline, path: str, after: int, upto: int, is_wanted: Callable[[bytes], bool]
) -> Iterator[list[TxnChange]]:
    """Yield all writes of each transaction that changes a subtree, the oldest transaction first.
    `is_wanted` selects among them before they are decoded. Raises OperatorError at a gap."""
    for segment in timeline.unbroken(after, upto, keys_of(path, recursive=True)):
        for body in segment.containing([path.encode()]):
            if not is_wanted(body):
                continue
            operations = changes(txn.decode(body))
            writes = [change for change in operations if change.type in ZNODE_WRITES]
            has_failed = any(change.type == Op.ERROR for change in operations)
            if not has_failed and any(is_below(change.path, path) for change in writes):
                yield writes


def backwards(
    timeline: ServerTimeline, path: str, after: int, upto: int
) -> Iterator[tuple[list[HistoryEntry], int]]:
    """The changes of a znode above the zxid `after` up to `upto`, in short steps. Each step has its
    changes, the newest first, and the zxid above which all has been searched. The steps end early
    where the history begins, or has a gap."""
    for part in parts(timeline, after, upto, keys_of(path, recursive=False)):
        yield list(ChangeFinder(path, recursive=False).changes(part))[::-1], part.after


def parts(timeline: ServerTimeline, after: int, upto: int, keys: Keys = ()) -> Iterator[Segment]:
    """The transactions above the zxid `after` up to `upto`, in short segments, the newest segment
    first. They end early where the history begins, or has a gap."""
    upto = min(upto, timeline.committed)
    span = next((span for span in timeline.spans() if span.first < upto <= span.last), None)
    after = upto if span is None else max(after, span.first)
    step, known_damage = LOG_STEP, len(timeline.damage)
    while upto > after:
        begin = max(after, _window_begin(timeline, upto, step))
        window, size = [], 0
        for segment in timeline.segments(begin, upto, keys):
            window.append(segment)
            if (size := size + len(segment.content)) >= SEGMENT_BYTES and step > 1:
                break
        if len(timeline.damage) > known_damage:  # the span may have a gap now
            yield from parts(timeline, after, upto, keys)
            return
        if size >= SEGMENT_BYTES and window[-1].last < upto and step > 1:
            step = max(1, min(step, sum(map(len, window))) // 2)  # the window was too large
            continue
        if size < SEGMENT_BYTES // 4:
            step = min(LOG_STEP, 2 * step)
        for segment in reversed(window):
            yield from split_backwards(segment)
        upto = begin


def split_backwards(segment: Segment) -> Iterator[Segment]:
    """Yield a segment in parts of DECODE_STEP transactions, the newest part first."""
    for end in range(len(segment), 0, -DECODE_STEP):
        low = zxid_of(segment[end - DECODE_STEP - 1]) if end > DECODE_STEP else segment.after
        part = segment.part(low, zxid_of(segment[end - 1]))
        assert part is not None
        yield part


def segments_backwards(timeline: Timeline, after: int, upto: int, keys: Keys) -> Iterator[Segment]:
    """Yield what `Timeline.segments` does, the newest segment first. Unlike `parts`, this reads any
    timeline, and continues below a gap."""
    for file, begin, end in reversed(timeline.covering(after, upto)):
        yield from _logged_backwards(timeline, end, upto)
        try:
            if (segment := timeline.filed(file, begin, end, keys)) is not None:
                yield segment
        except Missing:  # since it was listed, it has expired or was joined with others
            yield from reversed(list(timeline.segments(begin, end, keys)))
        upto = begin
    yield from _logged_backwards(timeline, after, upto)


def _logged_backwards(timeline: Timeline, after: int, upto: int) -> Iterator[Segment]:
    """Yield a server's transactions in a range that no listed file covers, the newest first."""
    while isinstance(timeline, ServerTimeline) and upto > after:
        for part in parts(timeline, after, upto):
            yield part
            upto = part.after
        upto = max((span.last for span in timeline.spans() if span.last < upto), default=after)


def _window_begin(timeline: ServerTimeline, upto: int, step: int) -> int:
    """The beginning of the file that has `upto`, or else the zxid `step` before it in the log."""
    for file in reversed(timeline.files):
        if file.after < upto <= file.last:
            return file.after
    recorded = max((file.last for file in timeline.files if file.last < upto), default=0)
    newest = timeline.log.floor(upto) or 0
    return max(recorded, timeline.log.floor(newest - step) or 0)
