"""Decides when a leader proposes the next small batch. Pure.

Each batch costs every server an fsync and several wake-ups, however small it is. The next batch
therefore waits until the last one is committed. If the followers are far away, that would add a
round trip to each write, so the next batch then waits only for the leader's own disk.

Under either rule, clients that write again after each reply form groups that take turns, and each
write waits for the commits of the other groups. The leader therefore *gathers*: the next batch
waits for the commit, and then for as many new writes as the commit has answered. Waits that run out
show that the clients do not work that way, and gathering then pauses.
"""

from __future__ import annotations

from typing import Final

from zkd.base.bus.messages import Txn
from zkd.base.bus.txns import BODY, ZXID

FULL_BATCH: Final = 128
"""The number of transactions at which a batch is proposed without waiting for the previous one."""
FULL_BYTES: Final = 32 << 10
"""The same limit in bytes. A batch's size is estimated from its last transaction."""
NEAR_S: Final = 0.0002
"""Followers count as near if a commit follows the leader's own fsync within this time."""
FAR: Final = 16
"""The followers count as far away when a score of slow commits has reached this value. The score
rises by 1 with each commit that comes more than NEAR_S after the leader's own fsync."""
NEAR_WEIGHT: Final = 4
"""How much a fast commit lowers the score of slow commits by which followers count as far."""
REMOTE_S: Final = 0.003
"""A leader does not gather if commits follow its own fsync by this time on average, as they do
between regions. Even an occasional wait for such a commit would be noticed."""
GATHER_MAX_S: Final = 0.005
"""The longest wait for clients. A wait also ends after the duration of the commit, because a longer
wait costs more than another commit. Clients that read between their writes are that slow."""
CROWD: Final = 32
"""A wait lasts up to twice as long for a batch of this size, whose replies take time to send."""
GATHERED_PERCENT: Final = 90
"""The share of the expected transactions at which a wait for clients has succeeded."""
FAILED_PERCENT: Final = 75
"""A wait has failed if it runs out before this share of the answered writes has been replaced."""
CREDIT_MAX: Final = 16
"""The highest credit for gathering. A success adds 1, and gathering pauses below 0."""
FAILURE_COST: Final = 2
PAUSE_MIN: Final = 16
PAUSE_MAX: Final = 1024
"""The most batches in a pause of gathering. Pauses double until the credit is full again."""


class Pacing:
    """Decides whether a leader's next batch waits, so that batches grow."""

    def __init__(self) -> None:
        self._proposed = self._committed = self._durable = 0
        self._size = 0
        """The number of transactions in the last proposed batch."""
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
        """The time at which the next batch stops waiting for clients; 0 if it need not wait."""
        self._early = 0
        """The number of transactions that the next batch had when the last one was committed."""
        self._has_gathered = False
        """Whether the next batch has waited for clients."""
        self._credit = FAILURE_COST
        self._pause, self._next_pause = 0, PAUSE_MIN
        """The number of batches until gathering resumes, and the length of the next pause."""

    def proposed(self, batch: list[Txn], now_s: float) -> None:
        if self._has_gathered:
            self._judge(len(batch) - self._early, now_s)
        elif self._pause:
            self._pause -= 1
        self._proposed, self._size = batch[-1][ZXID], len(batch)
        self._has_gathered, self.gathers_until = False, 0.0
        if not self._timed:
            self._timed, self._timed_at, self._durable_at = self._proposed, now_s, None

    def _judge(self, gathered: int, now_s: float) -> None:
        """Update the credit after a wait for clients, which has added `gathered` transactions."""
        if now_s < self.gathers_until:
            self._credit = min(self._credit + 1, CREDIT_MAX)
        elif 100 * gathered < FAILED_PERCENT * self._size:
            self._credit -= FAILURE_COST
        if self._credit == CREDIT_MAX:
            self._next_pause = PAUSE_MIN
        elif self._credit < 0:
            self._pause, self._credit = self._next_pause, FAILURE_COST
            self._next_pause = min(2 * self._pause, PAUSE_MAX)

    def progress(self, durable: int, committed: int, waiting: int, now_s: float) -> None:
        """Note the leader's last durable and committed zxids. The next batch has `waiting`
        transactions so far."""
        if self._timed:
            self._time(durable, committed, now_s)
        if self._committed < self._proposed <= committed and self._gathers():
            self._early = waiting
            wait_s = self._commit_s * (1 + min(self._size / CROWD, 1.0))
            self.gathers_until = now_s + min(wait_s, GATHER_MAX_S)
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
        """Return whether a nonempty batch has to wait: until `gathers_until` if that is set, and
        otherwise for further `progress`."""
        size = len(batch)
        body: bytes = batch[-1][BODY]
        if size >= FULL_BATCH or size * len(body) >= FULL_BYTES:
            return False
        if self._committed < self._proposed:
            return self._durable < self._proposed or self._score < FAR or self._gathers()
        expected = self._early + self._size
        if now_s >= self.gathers_until or 100 * size >= GATHERED_PERCENT * expected:
            return False
        self._has_gathered = True
        return True
