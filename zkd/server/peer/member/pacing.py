"""Decides when a leader proposes the next small batch.

Each batch costs every server an fsync and several wake-ups, however small it is. The next batch
therefore waits until the last one is committed. If the followers are far away, that would add a
round trip to each write, so the next batch then waits only for the leader's own disk.
"""

from __future__ import annotations

from typing import Final

FULL_BATCH: Final = 128
"""The number of transactions at which a batch is proposed without waiting for the previous one."""
NEAR_S: Final = 0.0002
"""Followers count as near if a commit follows the leader's own fsync within this time."""
FAR: Final = 16
"""The followers count as far away when a score of slow commits has reached this value. The score
rises by 1 with each commit that comes more than NEAR_S after the leader's own fsync."""
NEAR_WEIGHT: Final = 4
"""How much a fast commit lowers the score of slow commits by which followers count as far."""


class Pacing:
    """Decides whether a leader's next batch waits for the previous one, so that batches grow."""

    def __init__(self) -> None:
        self._proposed = 0
        self._timed = 0
        """The last zxid of the batch whose commit is being timed; 0 if no batch is timed."""
        self._durable_at: float | None = None
        self._score = FAR

    def proposed(self, zxid: int) -> None:
        self._proposed = zxid
        if not self._timed:
            self._timed, self._durable_at = zxid, None

    def progress(self, durable: int, committed: int, now_s: float) -> None:
        """Judge whether followers are near or far, by the delay from local fsync to commit."""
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
