"""The age of a member's data: the time since it last had everything that the leader had committed.

A *mark* says that the leader had committed nothing above a zxid at a time of this server's clock.
It counts once that zxid is delivered here. See docs/development/regions.md.
"""

from __future__ import annotations

from collections import deque
from typing import Final

MARKS_MAX: Final = 4096
"""Beyond this the newest mark is replaced, which can only overstate the age."""


class Freshness:
    """The marks of one server, over all its roles."""

    def __init__(self) -> None:
        self.latest: tuple[int, int] | None = None
        """The newest mark: zxid and time."""
        self._marks: deque[tuple[int, int]] = deque()
        self._fresh_ms: int | None = None

    def mark(self, zxid: int, at_ms: int, delivered: int) -> None:
        """Note a mark. `delivered`: the last zxid that is delivered here."""
        while self._marks and (self._marks[-1][0] >= zxid or len(self._marks) >= MARKS_MAX):
            self._marks.pop()
        self.latest = (zxid, at_ms)
        self._marks.append(self.latest)
        self.fresh_ms(delivered)

    def fresh_ms(self, delivered: int) -> int | None:
        """The time from which the age counts; None if there has been no such time."""
        marks = self._marks
        while marks and marks[0][0] <= delivered:
            at_ms = marks.popleft()[1]
            self._fresh_ms = at_ms if self._fresh_ms is None else max(self._fresh_ms, at_ms)
        return self._fresh_ms
