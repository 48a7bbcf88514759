"""Joins the small segments of a continuous backup into larger ones, without I/O."""

from __future__ import annotations

from typing import Final

from zkd.ops.archive.segment import SEGMENT_BYTES, Segment

FAN_IN: Final = 30
"""The number of segments of one level that become one segment of the next level."""


class Merger:
    """The last segments of a timeline that are still small: less than SEGMENT_BYTES together."""

    def __init__(self) -> None:
        self._stack: list[tuple[int, Segment]] = []
        """Level and segment, the oldest first."""

    def add(self, segment: Segment) -> Segment | None:
        """Note a segment that was stored. If a merge is due, return the segment that covers it and
        earlier ones."""
        stack = self._stack
        last = stack[-1][1] if stack else None
        if last is not None and (last.last != segment.after or last.last_ms > segment.first_ms):
            stack.clear()  # within a file there is no gap, and the times do not go back
        stack.append((0, segment))
        if sum(len(part.content) for _, part in stack) >= SEGMENT_BYTES:
            parts = [part for _, part in stack]
            stack.clear()
            return Segment.joined(parts) if len(parts) > 1 else None
        merged = None
        while len(stack) >= FAN_IN and (level := stack[-1][0]) == stack[-FAN_IN][0]:
            merged = Segment.joined([part for _, part in stack[-FAN_IN:]])
            stack[-FAN_IN:] = [(level + 1, merged)]
        return merged
