"""The leader's side of one connection to a learner: its phase, its deadlines, its acks.

    acked <= sent                       zxids of proposals; both rise only
    a follower acknowledges every proposal in order: an ack stands for all below it that were sent

Three clocks run. `reply_ms`: when the learner must have answered what this phase waits for; none
while it waits for us. `synced_ms`: until when it counts as following (Apache's
tickOfNextAckDeadline). The oldest proposal without an ack, looked at before each ping: of the
proposals under way only the oldest known and the newest are timed, as Apache does it.

Source: `LearnerHandler.java` (class SyncLimitCheck), `LearnerSyncThrottler.java`;
docs/development/quorum-protocol.md 6 and 16.
"""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Iterable
from typing import Final

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.jute.quorum import Kind, name
from zkd.zab.faults import PeerFault
from zkd.zab.heartbeats import Heartbeats
from zkd.zab.zxid import text


class HandlerPhase(enum.Enum):
    INFO = enum.auto()  # FOLLOWERINFO or OBSERVERINFO is to come
    EPOCH = enum.auto()  # waits until the epoch is decided and promised
    ACK_EPOCH = enum.auto()  # LEADERINFO is sent, ACKEPOCH is to come
    READY = enum.auto()  # waits until a quorum has acknowledged the epoch
    SNAPSHOT = enum.auto()  # waits until the driver has begun the snapshot
    SYNC = enum.auto()  # NEWLEADER is queued, its ACK is to come
    SYNCED = enum.auto()  # waits until the leader serves
    LIVE = enum.auto()  # UPTODATE is queued


REPLY_DUE = frozenset(
    {HandlerPhase.INFO, HandlerPhase.ACK_EPOCH, HandlerPhase.SYNC, HandlerPhase.LIVE}
)
FORWARDING: Final = (HandlerPhase.SYNC, HandlerPhase.SYNCED, HandlerPhase.LIVE)
"""Live proposals and commits are queued, and pings."""


class LearnerHandler:
    """One learner, as its leader or observer master sees it through its connection."""

    __slots__ = (
        "acked",
        "answered",
        "asked",
        "conn",
        "empty",
        "feeds",
        "heard_ms",
        "heartbeats",
        "identity",
        "last_zxid",
        "newest",
        "observer",
        "oldest",
        "phase",
        "read",
        "relayed",
        "reply_ms",
        "sending",
        "sent",
        "sid",
        "side",
        "sync",
        "synced_ms",
        "timed",
    )

    def __init__(self, conn: int, reply_ms: int, synced_ms: int) -> None:
        self.conn = conn
        self.sid: int | None = None  # until it has said
        self.observer = False
        self.relayed = False
        """It is an observer of this relay's region."""
        self.feeds: tuple[int, ...] = ()
        """The observers whose relay it is."""
        self.empty = False
        """It has never taken part in an epoch."""
        self.identity: EnsembleIdentity | None = None
        """The identity of its data when it connected; None if it knows no identities."""
        self.phase = HandlerPhase.INFO
        self.reply_ms: int | None = reply_ms
        self.synced_ms = synced_ms
        self.heard_ms: int | None = None
        """When a packet came last, since UPTODATE is due."""
        self.last_zxid = 0
        """The zxid in its ACKEPOCH: the end of the learner's log."""
        self.acked = 0
        self.sent = 0
        self.sending = False
        """A history or a snapshot is on its way: the answer has no deadline until it is sent."""
        self.sync: int | None = None
        """Kind.SNAP or Kind.DIFF from then on until NEWLEADER is acknowledged: counted among the
        syncs under way."""
        self.asked: deque[tuple[int, int, int]] = deque()
        """For each unanswered PING since UPTODATE: its question, its time, and the last commit."""
        self.answered = 0
        """The last question that is."""
        self.side: int | None = None
        """Its side connection (`sides.py`)."""
        self.heartbeats: Heartbeats | None = None
        """From the time that the learner has asked its leader for heartbeats."""
        self.read = 0
        """It is known to have received everything up to this zxid."""
        self.timed = False
        self.oldest: tuple[int, int] | None = None  # zxid, time
        self.newest: tuple[int, int] | None = None

    def enter(self, phase: HandlerPhase, now_ms: int, within_ms: int = 0) -> None:
        """Go on to a phase; if it waits for an answer, that is due within this time."""
        self.phase = phase
        self.reply_ms = now_ms + within_ms if phase in REPLY_DUE else None

    def all_sent(self, now_ms: int, init_ms: int) -> None:
        """All that was queued is written: the time for the learner's answer begins."""
        self.sending = False
        if self.phase is HandlerPhase.SYNC:
            self.enter(HandlerPhase.SYNC, now_ms, init_ms)

    def progresses(self, now_ms: int, init_ms: int) -> bool:
        """The learner has taken more of its snapshot or history, so the time for its answer begins
        again. False if it is not being brought up to date."""
        if self.phase is HandlerPhase.SYNC:
            self.enter(HandlerPhase.SYNC, now_ms, init_ms)
        return self.phase is HandlerPhase.SYNC

    def sent_upto(self, zxid: int, now_ms: int) -> None:
        """Proposals up to this one are queued."""
        self.sent = zxid
        if not self.timed:
            return
        if self.oldest is None:
            self.oldest = (zxid, now_ms)
        else:
            self.newest = (zxid, now_ms)

    def acknowledged(self, zxid: int, committed: int) -> None:
        """An ACK. What it skips must have been committed before: such proposals a learner may
        have met while it was brought up to date, and owes no ack for them."""
        if zxid <= self.acked:
            return
        if zxid > self.sent:
            raise PeerFault(f"ACK of {text(zxid)}, but the last zxid sent is {text(self.sent)}")
        if zxid - 1 > max(self.acked, committed):
            raise PeerFault(f"ACK of {text(zxid)} after the ACK of {text(self.acked)}")
        self.acked = zxid
        if self.oldest is not None and zxid >= self.oldest[0]:
            self.oldest, self.newest = self.newest, None
            if self.oldest is not None and zxid >= self.oldest[0]:
                self.oldest = None

    def pinged(self, question: int, now_ms: int, committed: int) -> None:
        """PING is queued. Behind UPTODATE a learner answers each of them, in their order."""
        if self.phase is HandlerPhase.LIVE:
            self.asked.append((question, now_ms, committed))

    def pings_back(self) -> None:
        """An answer to the oldest PING. The zxid that it repeats is the last proposal's, which an
        observer has not received."""
        if self.asked:
            question, _, committed = self.asked.popleft()
            self.answered = max(self.answered, question)
            self.read = max(self.read, committed)

    def slow(self, now_ms: int, sync_ms: int) -> bool:
        """Has a proposal waited longer than syncLimit for its ack?"""
        return self.oldest is not None and now_ms - self.oldest[1] > sync_ms

    def begins_sync(self, kind: int, others: Iterable[LearnerHandler], limit: int) -> None:
        """The learner is to get a snapshot, or rows. Followers get them whatever is under way."""
        self.sync = Kind.SNAP if kind == Kind.SNAP else Kind.DIFF
        under_way = sum(other.sync == self.sync for other in others if other is not self)
        if self.observer and under_way >= limit:
            raise PeerFault(f"{under_way} learners are already receiving a {name(self.sync)}")

    def overdue(self, now_ms: int) -> bool:
        return self.reply_ms is not None and not self.sending and now_ms > self.reply_ms


def relayed(links: Iterable[LearnerHandler]) -> dict[int, LearnerHandler]:
    """The observers that are connected only through a relay, each with the relay's link."""
    known = list(links)
    direct = {link.sid for link in known}
    return {sid: link for link in known for sid in link.feeds if sid not in direct}
