"""The rule by which small writes to an observer in another region share a TCP segment.

A segment and its acknowledgement have 132 bytes of headers, about as many as a compressed
transaction. After a write, the next write therefore waits for a quarter of the round trip.
Source: docs/development/quorum-protocol.md 20.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from zkd.base.jute.quorum import Kind, Packet

LONGEST_S: Final = 0.05
SHORTEST_S: Final = 0.002
"""The event loop cannot time a shorter wait."""
ENOUGH_BYTES: Final = 8 << 10
"""So many bytes fill a segment after compression, and never wait."""


class Linger:
    """The times at which one connection may write. Times are in seconds of a monotonic clock."""

    def __init__(self, round_trip_s: float) -> None:
        self._round_trip_s = round_trip_s
        self._interval_s = min(round_trip_s / 4, LONGEST_S)
        self._next_write = 0.0
        self._awaited_until = 0.0

    def received(self, packets: Iterable[Packet], now: float) -> None:
        """Note the observer's packets. For one round trip after a request, nothing waits."""
        if any(packet[0] != Kind.PING for packet in packets):
            self._awaited_until = now + self._round_trip_s

    def wait_s(self, queued_bytes: int, now: float) -> float:
        """How long the queued bytes have to wait. If that is 0, the caller must write them."""
        left = self._next_write - now
        if left >= SHORTEST_S and queued_bytes < ENOUGH_BYTES and now >= self._awaited_until:
            return left
        self._next_write = now + self._interval_s
        return 0.0
