"""Keeps the effects of a member's replay, so that its front-ends need not compute them again."""

from __future__ import annotations

from zkd.base.bus.messages import Replayed
from zkd.base.pieces import Encoded, joined


class ReplayedTxns:
    """The encoded transactions from the tree file's zxid until the peer serves, or none of them."""

    def __init__(self, most_bytes: int) -> None:
        self._most_bytes = most_bytes
        self.is_collecting = False
        self._generation = self._after = self._upto = self._bytes = 0
        self._frames: list[bytes] = []

    def start(self, generation: int, after: int) -> None:
        """Begin to collect the transactions that follow a tree file at the zxid `after`."""
        self.drop()
        self.is_collecting, self._generation = True, generation
        self._after = self._upto = after

    def add(self, last: int, frame: Encoded) -> None:
        """Append the next TXNS message, whose last zxid is `last`."""
        if self._bytes + len(frame) > self._most_bytes:
            self.drop()
        if self.is_collecting:
            self._frames.append(joined(frame))
            self._bytes += len(frame)
            self._upto = last

    def take(self) -> Replayed | None:
        """Return the transactions, if there are any, and stop collecting."""
        frames = self._frames
        self.drop()
        return (self._generation, self._after, self._upto, frames) if frames else None

    def drop(self) -> None:
        self.is_collecting, self._frames, self._bytes = False, [], 0
