"""The order in which connections get room for a large request or reply, and when they lose it.

intake.py and unread.py share these rules. See docs/development/architecture.md, "Overload".
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Hashable
from typing import Final

STALLED_S: Final = 2.0
"""The time without progress after which a connection loses room that others wait for."""
PROGRESS_PARTS: Final = 16
"""A transfer makes progress whenever it has moved another 1/PROGRESS_PARTS of its size."""
PROGRESS_BYTES: Final = 64 << 10
"""The bytes that are progress in a transfer of any size."""


class StallClock:
    """Measures for how long the transfer of a request or of replies has made no progress."""

    def __init__(self) -> None:
        self.idle_s = 0.0
        self._moved = 0

    def tick(self, tick_s: float, moved: int, size: int) -> None:
        """Note that `moved` bytes have been transferred so far. Each call counts as `tick_s`, so
        that a stall of the server is not blamed on the client."""
        if moved - self._moved >= min(size / PROGRESS_PARTS, PROGRESS_BYTES):
            self._moved, self.idle_s = moved, 0.0
        else:
            self.idle_s += tick_s


class WaitingLine[C: Hashable]:
    """The connections that wait for room.

    Every second turn goes to the connection that has waited longest, so that none starves. The
    other turns let a modest client pass a flood: they prefer a connection that does not pipeline,
    then the smaller size, and then the newest connection in the line.
    """

    def __init__(self) -> None:
        self.waiting: OrderedDict[C, tuple[bool, int]] = OrderedDict()
        """The rank of each connection, in the order of arrival."""
        self._by_rank: dict[tuple[bool, int], OrderedDict[C, None]] = {}
        self._oldest_is_next = True

    def add(self, client: C, size: int, *, pipelines: bool) -> None:
        """Add a connection that needs `size` bytes. One that already waits keeps its place."""
        if client not in self.waiting:
            rank = self.waiting[client] = (pipelines, size.bit_length())
            self._by_rank.setdefault(rank, OrderedDict())[client] = None

    def remove(self, client: C) -> None:
        if (rank := self.waiting.pop(client, None)) is not None:
            del self._by_rank[rank][client]
            if not self._by_rank[rank]:
                del self._by_rank[rank]

    def take(self) -> C:
        """Remove and return the connection whose turn is next. The line must not be empty."""
        if self._oldest_is_next:
            client = next(iter(self.waiting))
        else:
            client = next(reversed(self._by_rank[min(self._by_rank)]))
        self._oldest_is_next = not self._oldest_is_next
        self.remove(client)
        return client
