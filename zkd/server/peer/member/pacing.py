"""Decides when a leader proposes the next small batch. Pure.

Each batch costs every server an fsync and several wake-ups, however small it is. The next batch
therefore waits until the last one is committed. If the followers are far away, that would add a
round trip to each write, so the next batch then waits only for the leader's own disk.

Clients that write again as soon as they have a reply would thus form groups that take turns, and
each write would wait for the commits of the other groups. So after a commit the leader *gathers*:
it waits until the answered clients are back, for at most twice as long as the commit took. If fewer
than half come back, gathering pauses for a number of batches, which doubles with each failure.
"""

from __future__ import annotations

from typing import Final

from librt.strings import read_i64_be

from zkd.base.bus.messages import Txn
from zkd.base.bus.txns import BODY, ZXID

FULL_BATCH: Final = 128
"""The number of transactions at which a batch is proposed without waiting for the previous one."""
FULL_BYTES: Final = 32 << 10
"""The same limit in bytes. The servers gain more by working on several such batches at once."""
NEAR_S: Final = 0.0002
"""Followers count as near if a commit follows the leader's own fsync within this time."""
FAR: Final = 16
"""The followers count as far away when a score of slow commits has reached this value. The score
rises by 1 with each commit that comes more than NEAR_S after the leader's own fsync."""
NEAR_WEIGHT: Final = 4
"""How much a fast commit lowers the score of slow commits by which followers count as far."""
REMOTE_S: Final = 0.003
"""A leader does not gather if commits follow its own fsync by more than this time on average."""
GATHER_MAX_S: Final = 0.005
"""The longest wait for clients."""
GATHERED_PERCENT: Final = 90
"""The share of the expected transactions at which gathering ends. The others come next."""
PAUSE_MAX: Final = 255
"""The most batches between two attempts to gather."""


class Pacing:
    """Decides whether a leader's next batch waits, so that batches grow."""

    def __init__(self) -> None:
        self._proposed = self._committed = self._durable = 0
        self._timed = 0
        """The last zxid of the batch whose commit is being timed; 0 if no batch is timed."""
        self._timed_at = 0.0
        self._durable_at: float | None = None
        self._score = FAR
        self._commit_s = 0.0
        """The duration of the last timed commit."""
        self._late_s = REMOTE_S
        """The mean delay of a commit after the leader's own fsync."""
        self.gathers_until = 0.0
        """The time at which the present batch stops waiting for clients; 0 if it need not wait."""
        self._writers: list[int] = []
        """The session of each transaction in the last batch."""
        self._early = 0
        """The number of transactions that were waiting when gathering began."""
        self._has_gathered = False
        """Whether the present batch has waited for clients."""
        self._pause = self._last_pause = 0
        """The number of batches until the next attempt to gather, and the length of that pause."""

    def proposed(self, batch: list[Txn], now_s: float) -> None:
        """Note a proposed batch, and judge whether it was worth waiting for clients."""
        writers: list[int] = [read_i64_be(txn[BODY], 0) for txn in batch]
        if self._has_gathered:
            answered = set(self._writers)
            returned = len([session for session in writers[self._early :] if session in answered])
            if 2 * returned >= len(self._writers):
                self._last_pause //= 2
            else:
                self._pause = self._last_pause = min(2 * self._last_pause + 1, PAUSE_MAX)
        elif self._pause:
            self._pause -= 1
        self._writers, self._has_gathered, self.gathers_until = writers, False, 0.0
        self._proposed = batch[-1][ZXID]
        if not self._timed:
            self._timed, self._timed_at, self._durable_at = self._proposed, now_s, None

    def progress(self, durable: int, committed: int, waiting: int, now_s: float) -> None:
        """Note the leader's last durable and committed zxids. The next batch has `waiting`
        transactions so far."""
        if self._timed:
            self._time(durable, committed, now_s)
        if self._committed < self._proposed <= committed and self._gathers():
            self._early = waiting
            self.gathers_until = now_s + min(2 * self._commit_s, GATHER_MAX_S)
        self._durable, self._committed = durable, committed

    def _time(self, durable: int, committed: int, now_s: float) -> None:
        """Judge whether followers are near or far, by the delay from local fsync to commit."""
        if committed >= self._timed:
            late_s = 0.0 if self._durable_at is None else now_s - self._durable_at
            step = 1 if late_s > NEAR_S else -NEAR_WEIGHT
            self._score = min(max(self._score + step, 0), 2 * FAR)
            self._late_s += (late_s - self._late_s) / 8
            self._commit_s, self._timed = now_s - self._timed_at, 0
        elif durable >= self._timed and self._durable_at is None:
            self._durable_at = now_s

    def _gathers(self) -> bool:
        return not self._pause and self._late_s < REMOTE_S

    def waits(self, batch: list[Txn], now_s: float) -> bool:
        """Return whether a nonempty batch has to wait, at the latest until the next `progress` or
        until `gathers_until`."""
        size = len(batch)
        body: bytes = batch[-1][BODY]
        if size >= FULL_BATCH or size * len(body) >= FULL_BYTES:
            return False
        if self._committed < self._proposed:
            return self._durable < self._proposed or self._score < FAR or self._gathers()
        expected = self._early + len(self._writers)
        if now_s >= self.gathers_until or 100 * size >= GATHERED_PERCENT * expected:
            return False
        self._has_gathered = True
        return True
