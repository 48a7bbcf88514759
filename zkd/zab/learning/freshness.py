"""The age of a member's data: the time since it last had all that the leader had committed."""

from __future__ import annotations

from collections import deque
from typing import Final, NamedTuple

MARKS_MAX: Final = 4096
"""The maximum number of (zxid, time) samples that are kept to compute the data's age."""


class CommitMark(NamedTuple):
    """The leader had committed nothing above `zxid` at `at_ms`, a time of this server's clock."""

    zxid: int
    at_ms: int


class Freshness:
    """Tracks when this server last had everything that the leader had committed."""

    def __init__(self) -> None:
        self.latest: CommitMark | None = None
        self._marks: deque[CommitMark] = deque()
        self._fresh_ms: int | None = None

    def mark(self, zxid: int, at_ms: int, delivered: int) -> None:
        """Record that `zxid` was the leader's last commit at `at_ms`. `delivered`: the last zxid
        that is visible to this server's clients."""
        while self._marks and (self._marks[-1].zxid >= zxid or len(self._marks) >= MARKS_MAX):
            self._marks.pop()
        self.latest = CommitMark(zxid, at_ms)
        self._marks.append(self.latest)
        self.fresh_ms(delivered)

    def fresh_ms(self, delivered: int) -> int | None:
        """The last time at which the data was known to be complete; None if it never was."""
        marks = self._marks
        while marks and marks[0].zxid <= delivered:
            at_ms = marks.popleft().at_ms
            self._fresh_ms = at_ms if self._fresh_ms is None else max(self._fresh_ms, at_ms)
        return self._fresh_ms
