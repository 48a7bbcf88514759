"""Measures how many bytes a consumer of the peer's transactions is behind. Pure."""

from __future__ import annotations

from bisect import bisect_right
from typing import Final

STEP_BYTES: Final = 256 << 10
"""The distance between two marks, and thus the precision of the measure."""
MARKS_MAX: Final = 16_384
"""The number of marks at which the older half is dropped. That half spans more than any bound."""


class TxnBacklog:
    """The sizes of the recent transactions, by zxid. The size of a batch is the sum of its
    messages to storage and to a front-end, which approximates its memory in each process."""

    def __init__(self) -> None:
        self.largest = 0
        """The size of the largest batch."""
        self.total = self._marked = 0
        self._zxids: list[int] = []
        self._totals: list[int] = []
        """For each of `_zxids`, the total size up to the mark before it."""
        self._last = -1

    def add(self, zxid: int, size: int) -> None:
        """Count a batch that ends at `zxid`."""
        self.total += size
        if self.total - self._marked < STEP_BYTES:
            return
        if len(self._zxids) == MARKS_MAX:
            self._zxids = self._zxids[MARKS_MAX // 2 :]
            self._totals = self._totals[MARKS_MAX // 2 :]
        self._zxids.append(zxid)
        self._totals.append(self._marked)
        self._marked, self._last = self.total, zxid
        self.largest = max(self.largest, size)

    def after(self, zxid: int) -> int:
        """Return the size of the transactions above `zxid`."""
        if zxid >= self._last:
            return 0
        return self.total - self._totals[bisect_right(self._zxids, zxid)]

    def clear(self) -> None:
        """Forget all transactions, so that zxids may repeat."""
        self.total = self._marked = self.largest = 0
        self._zxids, self._totals, self._last = [], [], -1
