"""Sampled latencies of transactions between servers, under Apache ZooKeeper's metric names.

    at a learner   prepared at the leader -> proposal here -> durable here -> committed here
    at a leader    proposed -> acknowledged by each follower

The leader's time of preparation is in each transaction; other servers' clocks may differ from its
clock, so these numbers say more of changes than of lengths. Four times a second it is looked at
what waits for learners to read, and LOOKED_AT batches may be followed until the next time.
(`Follower.java`, `Leader.java`, `LearnerHandler.java`, `Request.logLatency`)
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Iterable, Sequence
from time import monotonic
from typing import TYPE_CHECKING, Final

from zkd.base.jute.quorum import Kind
from zkd.base.jute.txn import time_of

if TYPE_CHECKING:
    from zkd.base.jute.quorum import Packet
    from zkd.telemetry.metrics.instruments import Summary
    from zkd.telemetry.metrics.registry import Metrics

LOOKED_AT: Final = 25


class Latencies:
    """Follows some transactions on their way."""

    def __init__(self, metrics: Metrics) -> None:
        self.left = LOOKED_AT
        """This many batches are still followed before the next look."""
        self.proposed_at: tuple[int, float] | None = None
        """Zxid and time of the proposal whose acks are waited for."""
        self._acked: set[int] = set()
        self._undurable: deque[tuple[int, int]] = deque()
        self._uncommitted: deque[tuple[int, int]] = deque()
        """(zxid, prepared at)"""
        self._since: dict[int, float] = {}
        """Learners for which something waits, and since when."""
        self._received = metrics.summary("proposal_latency")
        self._created = metrics.summary("proposal_ack_creation_latency")
        self._committed = metrics.summary("commit_propagation_latency")
        self._acks = metrics.summary_set("ack_latency")
        self._queue = metrics.summary_set("learner_handler_qp_size")
        self._queue_ms = metrics.summary_set("learner_handler_qp_time_ms")

    def role(self) -> None:
        """Another role has begun."""
        self.proposed_at = None
        self._undurable.clear()
        self._uncommitted.clear()
        self._since.clear()

    def proposed(self, zxid: int, body: bytes) -> None:
        """By this leader, while `left`."""
        self.left -= 1
        self._undurable.append((zxid, time_of(body)))
        now = monotonic()
        if self.proposed_at is None or now - self.proposed_at[1] > 1.0:
            self.proposed_at = (zxid, now)
            self._acked.clear()

    def received(self, zxid: int, body: bytes) -> None:
        """From the leader, while `left`."""
        self.left -= 1
        prepared_ms = time_of(body)
        _add(self._received, prepared_ms)
        self._undurable.append((zxid, prepared_ms))
        self._uncommitted.append((zxid, prepared_ms))

    def durable(self, zxid: int) -> None:
        """The log has gone on: an ack is made."""
        waiting = self._undurable
        while waiting and waiting[0][0] <= zxid:
            _add(self._created, waiting.popleft()[1])

    def committed(self, zxid: int) -> None:
        """A learner hears of a commit."""
        waiting = self._uncommitted
        while waiting and waiting[0][0] <= zxid:
            _add(self._committed, waiting.popleft()[1])

    def acknowledged(self, sid: int, packets: Sequence[Packet], followers: int) -> None:
        """Packets of a follower, while `proposed_at`. After the last one another is chosen."""
        assert self.proposed_at is not None
        zxid, at = self.proposed_at
        if sid in self._acked or not any(p[0] == Kind.ACK and p[1] >= zxid for p in packets):
            return
        self._acked.add(sid)
        self._acks.add(str(sid), int((monotonic() - at) * 1000))
        if len(self._acked) >= followers:
            self.proposed_at = None

    def look(self, waiting: Iterable[tuple[int, int]]) -> None:
        """`waiting`: (sid, how many items wait for it to read)."""
        self.left = LOOKED_AT
        now = monotonic()
        for sid, items in waiting:
            since = self._since.setdefault(sid, now) if items else now
            if not items:
                self._since.pop(sid, None)
            self._queue.add(str(sid), items)
            self._queue_ms.add(str(sid), int((now - since) * 1000))


def _add(summary: Summary, since_ms: int) -> None:
    """A clock that is behind the leader's gives no latency."""
    ms = int(time.time() * 1000) - since_ms
    if ms >= 0:
        summary.add(ms)
