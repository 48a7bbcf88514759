"""Decides when a leader proposes the next small batch. No I/O.

Each batch costs every server a sync and several wake-ups, however small it is. So the next batch is
collected until the last one is committed. If the followers are far away, that would add a round
trip to each write; then the next batch waits only for the leader's own disk.
"""

from __future__ import annotations

from typing import Final

FULL_BATCH: Final = 128
"""The number of transactions from which a batch is proposed without waiting."""
NEAR_S: Final = 0.0002
"""The delay between the leader's own sync and the commit within which the followers count as
near."""
FAR: Final = 16
"""The score from which the followers count as far away. Each late commit adds 1, up to 2 * FAR."""
NEAR_WEIGHT: Final = 4
"""The amount that a commit within NEAR_S subtracts from the score."""


class Pacing:
    """Decides whether a leader's next batch waits. Times are seconds of a monotonic clock."""

    def __init__(self) -> None:
        self._proposed = 0
        self._timed = 0
        """The last zxid of the batch whose commit is being timed; 0 if no batch is timed."""
        self._durable_at: float | None = None
        self._score = FAR

    def proposed(self, zxid: int) -> None:
        """Record that a batch ending with `zxid` was proposed."""
        self._proposed = zxid
        if not self._timed:
            self._timed, self._durable_at = zxid, None

    def progress(self, durable: int, committed: int, now_s: float) -> None:
        """Update the estimate of the followers' distance from the leader's durable and committed
        zxids."""
        if not self._timed:
            return
        if committed >= self._timed:
            late = self._durable_at is not None and now_s - self._durable_at > NEAR_S
            self._score = min(max(self._score + (1 if late else -NEAR_WEIGHT), 0), 2 * FAR)
            self._timed = 0
        elif durable >= self._timed and self._durable_at is None:
            self._durable_at = now_s

    def waits(self, size: int, durable: int, committed: int) -> bool:
        """Return whether a batch of `size` transactions has to wait for the previous batch."""
        if size >= FULL_BATCH or committed >= self._proposed:
            return False
        return durable < self._proposed or self._score < FAR
