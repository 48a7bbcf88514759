"""One learner, as its leader or its observer master sees it: handshake, synchronization and acks.

A follower acknowledges proposals in order, so an ack covers all earlier ones. Three deadlines
apply. `reply_ms` limits the wait for the answer that the phase needs. `synced_ms` limits how long a
silent learner counts in the quorum (tickOfNextAckDeadline). syncLimit bounds the wait for an ack;
as in Apache ZooKeeper, only the oldest and the newest outstanding proposal are timed.

A learner that sends its ensemble identity gets IDENTITY before NEWLEADER, and again when the
identity becomes final. Source: `LearnerHandler.java`; docs/development/quorum-protocol.md 6 and 16.
"""

from __future__ import annotations

import enum
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.jute.quorum import PROTOCOL_VERSION, Kind, Packet
from zkd.base.session_key import SessionKey
from zkd.zab.faults import PeerFault
from zkd.zab.heartbeats import Heartbeats
from zkd.zab.history import LoggedHistory
from zkd.zab.identities import (
    NO_SHARED_ZXID,
    asks_for_commit_point,
    asks_for_early_commits,
    read_committed,
    read_identity,
    read_rolled_back,
)
from zkd.zab.inputs import TXN_ZXID, Txn
from zkd.zab.leading.synchronize import Decision, decide
from zkd.zab.outputs import RolledBack, SendHistory, SendPackets, SendSnapshot, Stranger, Warned
from zkd.zab.progress import position
from zkd.zab.sessions.keys import key_packet, read_stated
from zkd.zab.sessions.resumption import TAKES_CLAIMS
from zkd.zab.state import PeerState
from zkd.zab.zxid import is_new_epoch, start_of, text

ACK_LAG_MS: Final = 20
"""A follower whose acks take longer gets COMMITPOINT. A healthy disk syncs in a few milliseconds,
and a packet with each commit would cost more than that wait."""


class HandlerPhase(enum.Enum):
    """The steps of a learner's handshake, in their order. The names appear in the log."""

    INFO = enum.auto()  # FOLLOWERINFO or OBSERVERINFO is expected
    EPOCH = enum.auto()  # the learner waits until the epoch is chosen and durable
    ACK_EPOCH = enum.auto()  # LEADERINFO is sent, and ACKEPOCH is expected
    READY = enum.auto()  # the learner waits for its synchronization to begin
    SNAPSHOT = enum.auto()  # the learner waits until the driver has begun the snapshot
    SYNC = enum.auto()  # NEWLEADER is queued, and its ACK is expected
    SYNCED = enum.auto()  # the learner waits until the leader serves
    LIVE = enum.auto()  # UPTODATE is queued


_REPLY_WITHIN_INIT_LIMIT: Final = (HandlerPhase.INFO, HandlerPhase.ACK_EPOCH, HandlerPhase.SYNC)
FORWARDING: Final = (HandlerPhase.SYNC, HandlerPhase.SYNCED, HandlerPhase.LIVE)
"""The phases in which a learner is sent new proposals, commits and pings."""
DISTANCE_MAX_MS: Final = 1000
"""The longest round trip that distance can explain. One by a geostationary satellite takes 600."""


class PendingPing:
    """A PING that the learner has not answered yet."""

    def __init__(self, check: int, sent_ms: int, committed: int) -> None:
        self.check = check
        """The number of the leader's last check that a quorum still follows, at this PING."""
        self.sent_ms = sent_ms
        self.committed = committed
        """The last zxid whose commit was queued before the PING."""


class TimedProposal:
    """A proposal whose ack is due within syncLimit."""

    def __init__(self, zxid: int, sent_ms: int) -> None:
        self.zxid = zxid
        self.sent_ms = sent_ms


class LearnerHandler:
    """The leader's or observer master's end of one learner's connection; writes to `state.out`."""

    def __init__(self, state: PeerState, conn: int) -> None:
        self._state = state
        self.conn = conn
        self.phase = HandlerPhase.INFO

        # Known from the handshake.
        self.sid: int | None = None
        self.observer = False
        self.relayed = False
        """The learner is an observer to which this server relays the leader's stream."""
        self.empty = False
        """The learner has never taken part in an epoch."""
        self.rolled_back: bool | None = None
        """Whether the learner's disk counts as old; None if nothing is known against it."""
        self.identity: EnsembleIdentity | None = None
        """The learner's ensemble identity; None unless both servers use ensemble IDs."""
        self.session_key: SessionKey | None = None
        """The session key that the learner has stated; None unless both servers know such keys."""
        self.key_holders: Mapping[int, bool] = {}
        """The content of the learner's last KEYHOLDERS."""
        self.last_zxid = 0
        """The end of the learner's log, from its ACKEPOCH."""
        self._committed = 0
        """The learner's last committed zxid, if it has stated one."""
        self.takes_early_commits = False
        """Both servers allow a COMMIT before the learner's ack (`broadcast.py`)."""
        self._takes_commit_point = False
        """The learner has asked for COMMITPOINT, and this server sends it."""

        # Synchronization.
        self.sync: int | None = None
        """The transfer under way: Kind.SNAP, Kind.DIFF (also for TRUNC), or None."""
        self._sending = False
        """A history or a snapshot is being written, so the learner's answer has no deadline."""
        self.has_read_up_to_date = False
        self._history_end = 0
        """The last zxid that was sent before NEWLEADER."""

        # Broadcast.
        self.sent = 0
        self.acked = 0
        self.read = 0
        """The learner is known to have received everything up to this zxid."""
        self.answered = 0
        """The number of the leader's last "do you still follow?" query that has its answer."""
        self.syncs: deque[int] = deque()
        """For each sync for which this follower has vouched: the zxid whose COMMIT it awaits."""
        self.sync_notes: deque[bytes | None] = deque()
        """The data for the answer to each waiting sync. The learner matches answers by order."""
        self.pings: deque[PendingPing] = deque()
        self._shortest_ms: int | None = None
        """The shortest round trip of a PING, which is the learner's distance."""
        self._longest_ms = 0
        """The longest round trip of a PING since `take_round_trip_ms`."""
        self.oldest: TimedProposal | None = None
        self._newest: TimedProposal | None = None
        self._ack_ms = 0
        """How long the last timed proposal has waited for its ack."""
        self._commit_point = 0
        """The zxid in the last COMMITPOINT."""

        # The side connection (`learners.py`).
        self.side: int | None = None
        self.heartbeats: Heartbeats | None = None
        """The heartbeat exchange with the learner; None until the learner asks for it."""
        self.feeds: tuple[int, ...] = ()
        """The observers to which the learner relays the leader's stream."""
        self.room: tuple[int, int] | None = None
        """The zxid and the bytes in the learner's last ROOM."""
        self.marks: Mapping[int, int] = {}
        """The content of the last MARKS that the learner was sent."""

        # Deadlines.
        reply_ms = state.now_ms + state.settings.init_ms
        self.reply_ms: int | None = reply_ms
        """The deadline for the learner's next packet; None while it waits for this server."""
        self.synced_ms = reply_ms + state.settings.sync_ms
        self.heard_ms: int | None = None
        """When the last packet arrived; None before UPTODATE."""
        self._joins_until_ms = 0
        """Until this time, syncLimit does not apply to the acks of a learner with a backlog."""
        self._awaited_until_ms = 0
        """Until this time, writes may wait for that backlog. Progress does not extend it."""

    def enter(self, phase: HandlerPhase) -> None:
        """Enter `phase`, and set the deadline for the learner's next packet."""
        state = self._state
        self.phase = phase
        if phase is HandlerPhase.LIVE:
            self.reply_ms = state.now_ms + state.settings.sync_ms
            self._joins_until_ms = state.now_ms + state.settings.init_ms
        elif phase in _REPLY_WITHIN_INIT_LIMIT:
            self.reply_ms = state.now_ms + state.settings.init_ms
        else:
            self.reply_ms = None

    def is_overdue(self) -> bool:
        """Whether the learner has missed the deadline of its phase."""
        reply_ms = self.reply_ms
        return reply_ms is not None and not self._sending and self._state.now_ms > reply_ms

    def send(self, packet: Packet) -> None:
        self._state.out.append(SendPackets(self.conn, (packet,)))

    def warn(self, problem: str) -> None:
        self._state.out.append(Warned(f"learner {self.sid}: {problem}"))

    # ---- discovery

    def take_identity(self, sid: int, stated: bytes, *, named: bool) -> None:
        """Store the ensemble ID that learner `sid` sent, and pass it to `check_identity`."""
        if self._state.identity is not None and stated:
            self.identity = read_identity(stated)
            self._committed = read_committed(stated)
            self.session_key = None if self._state.session_key is None else read_stated(stated)
            self.rolled_back = self._state.progress is not None and read_rolled_back(stated)
            allowed = self._state.settings.early_commits
            self.takes_early_commits = allowed and asks_for_early_commits(stated)
            allowed = self._state.settings.delivers_ahead
            self._takes_commit_point = allowed and asks_for_commit_point(stated)
            self.check_identity(sid, named=named)

    def check_identity(self, sid: int, *, named: bool) -> None:
        """Raise PeerFault if the learner's data belongs to another ensemble. `named`: this server's
        ensemble ID is fixed for this epoch, so it can no longer adopt the learner's ID."""
        own, theirs = self._state.identity, self.identity
        if own is None or theirs is None:
            return
        if own.excludes(theirs) or (named and theirs.settled and theirs.id != own.id):
            self._state.out.append(Stranger(sid, theirs, own))
            raise PeerFault(
                f"its data belongs to ensemble {theirs}, but this server's data belongs to {own}"
            )

    @property
    def has_foreign_data(self) -> bool:
        """Whether the learner has data without the ensemble ID, which every voter has stored. An
        observer that runs Apache ZooKeeper never has the ID, so nothing follows from that."""
        own, theirs = self._state.identity, self.identity
        if own is None or self.last_zxid <= 0 or (theirs is None and self.observer):
            return False
        return own.disowns(theirs or EnsembleIdentity())

    def check_disk(self, current: int) -> None:
        """Compare the learner's ACKEPOCH with its mark. Apache ZooKeeper does not do that."""
        state, sid = self._state, self.sid
        if sid is None or current <= 0 or self.last_zxid == -1 or self.rolled_back is not None:
            return
        if self.has_foreign_data:
            return
        reached, mark = position(current, self.last_zxid), state.marks.get(sid, 0)
        if reached < mark:
            self.rolled_back = True
            state.out.append(RolledBack(sid, reached, mark, state.sid))

    def send_leader_info(self, epoch: int) -> None:
        self.enter(HandlerPhase.ACK_EPOCH)
        self.send((Kind.LEADER_INFO, start_of(epoch), PROTOCOL_VERSION.to_bytes(4, "big"), None))

    # ---- synchronization

    def choose_sync(self, history: LoggedHistory, end: int, processed: int) -> Decision:
        """Choose DIFF, TRUNC or SNAP for this learner. `end`: the last zxid that may be sent as
        committed. `processed`: Apache ZooKeeper's lastProcessedZxid."""
        settings = self._state.settings
        return decide(
            self.last_zxid,
            history,
            end,
            processed,
            limits=settings.sync_limits,
            force_snapshot=settings.force_snapshot or self.has_foreign_data,
            across_epochs=self.identity is not None,
        )

    def begin_sync(self, decision: Decision) -> None:
        """Send DIFF or TRUNC, or have the driver send a snapshot. The caller must then call
        `send_history` and `send_new_leader`; for a snapshot, only after `SnapshotStarted`."""
        self.sync = decision.transfer
        if decision.kind == Kind.SNAP:
            self._sending = True
            self.enter(HandlerPhase.SNAPSHOT)
            self._state.out.append(SendSnapshot(self.conn))
        else:
            self.send((decision.kind, decision.zxid, None, None))

    def send_history(self, after: int, end: int, unlogged: Sequence[Txn] = ()) -> None:
        """Send the rows of the log above `after` up to `end`, and then `unlogged`: committed
        transactions that this server's disk has not written yet."""
        out = self._state.out
        if after < end:
            self._sending = True
            out.append(SendHistory(self.conn, after, end))
        self.acked = self.sent = unlogged[-1][TXN_ZXID] if unlogged else max(after, end)
        self._history_end = self.sent
        packets: list[Packet] = []
        for zxid, body in unlogged:
            packets.append((Kind.PROPOSAL, zxid, body, None))
            packets.append((Kind.COMMIT, zxid, None, None))
        if packets:
            out.append(SendPackets(self.conn, packets))

    def send_new_leader(
        self, epoch: int, history: LoggedHistory, unshared: int = NO_SHARED_ZXID
    ) -> None:
        """Send NEWLEADER, after IDENTITY if the learner uses ensemble IDs. IDENTITY has the last
        zxid that both logs may share, or the marker `unshared` if the logs do not overlap."""
        if self.identity is not None:
            shared = history.floor(self.last_zxid)
            if self._committed and not history.has(self._committed):
                shared = history.floor(self._committed) or shared
            self.send_identity(unshared if shared is None else shared)
        self.send_session_key()
        self.send((Kind.NEW_LEADER, start_of(epoch), self._state.list_to_send().encode(), None))
        self.enter(HandlerPhase.SYNC)

    def send_identity(self, shared: int) -> None:
        identity = self._state.identity
        assert identity is not None
        self.send((Kind.IDENTITY, shared, identity.text().encode(), None))

    def send_session_key(self) -> None:
        """Send this server's session key, if the learner can store it."""
        key = self._state.session_key
        if key is not None and self.session_key is not None:
            self.send(key_packet(key))

    def all_sent(self) -> None:
        """Start the deadline for the learner's ACK, because its history or snapshot is sent."""
        self._sending = False
        self.extend_sync()

    def extend_sync(self) -> bool:
        """Restart the deadline for the ACK of NEWLEADER. False if that ACK is not expected."""
        if self.phase is not HandlerPhase.SYNC:
            return False
        self.enter(HandlerPhase.SYNC)
        return True

    def new_leader_acknowledged(self, committed: int) -> None:
        """End the synchronization, and begin to time the proposals above `committed`."""
        self.enter(HandlerPhase.SYNCED)
        self.sync = None
        if self.sent > max(self.acked, committed):
            self.oldest = TimedProposal(self.sent, self._state.now_ms)

    def send_up_to_date(self) -> None:
        self.enter(HandlerPhase.LIVE)
        self.heard_ms = self._state.now_ms
        self._awaited_until_ms = self._joins_until_ms
        self.send((Kind.UP_TO_DATE, -1, self.side_offer(), None))

    def extend_catch_up(self) -> None:
        """Restart the deadlines of a learner that is reading the proposals before its UPTODATE."""
        self.enter(HandlerPhase.LIVE)
        if self.oldest is not None:
            self.oldest, self._newest = TimedProposal(self.sent, self._state.now_ms), None

    def side_offer(self) -> bytes | None:
        """A unique token, sent in UPTODATE, with which the learner opens its second (side)
        connection for pings. None if side connections are turned off."""
        if not self._state.settings.side_connections:
            return None
        return f"side {self._state.current} {self.sid} {self.conn}".encode() + TAKES_CLAIMS

    # ---- broadcast

    def proposed(self, zxid: int) -> None:
        """Record that the proposals up to `zxid` are queued for the learner."""
        self.sent = zxid
        if self.phase is HandlerPhase.SYNC:
            return
        if self.oldest is None:
            self.oldest = TimedProposal(zxid, self._state.now_ms)
        else:
            self._newest = TimedProposal(zxid, self._state.now_ms)

    def acknowledged(self, zxid: int, committed: int) -> None:
        """Record the learner's ACK. Raises PeerFault if it skips a proposal above `committed`, or
        names a zxid that was not sent."""
        if zxid <= self.acked:
            return
        if zxid > self.sent:
            raise PeerFault(f"ACK of {text(zxid)}, but the last zxid sent is {text(self.sent)}")
        if zxid - 1 > max(self.acked, committed):
            raise PeerFault(f"ACK of {text(zxid)} after the ACK of {text(self.acked)}")
        self.acked = zxid
        if self.oldest is not None and zxid >= self.oldest.zxid:
            self._ack_ms = self._state.now_ms - self.oldest.sent_ms
            newest, self._newest = self._newest, None
            self.oldest = None if newest is None or zxid >= newest.zxid else newest

    def prove_commit(self, committed: int) -> None:
        """Send COMMITPOINT if the follower's acks lag, so that it need not wait for its disk. A
        quorum has logged up to `committed`, and the COMMITs are sent."""
        oldest = self.oldest
        if oldest is None or committed <= max(self.acked, self._commit_point):
            return
        lags = max(self._ack_ms, self._state.now_ms - oldest.sent_ms) > ACK_LAG_MS
        takes_it = self._takes_commit_point and self.phase is HandlerPhase.LIVE
        if lags and takes_it and not is_new_epoch(committed):
            self._commit_point = committed
            self.send((Kind.COMMIT_POINT, committed, None, None))

    def durable(self) -> int:
        """The last zxid that a serving follower is known to have logged. Apache ZooKeeper 3.8.0
        acknowledges NEWLEADER before it logs the history, so only a later ACK proves that."""
        return self.acked if self.identity is not None or self.acked > self._history_end else 0

    def extend_join(self, has_backlog: bool) -> bool:
        """Renew the deadlines of the acks while the learner reads the proposals that were made
        during its synchronization. Return whether writes should wait for the learner."""
        if not has_backlog:
            self._joins_until_ms = 0
        if self._state.now_ms >= self._joins_until_ms:
            return False
        for proposal in (self.oldest, self._newest):
            if proposal is not None:
                proposal.sent_ms = self._state.now_ms
        return self._state.now_ms < self._awaited_until_ms

    def is_slow(self) -> bool:
        """Whether a proposal has waited for its ack for longer than syncLimit."""
        state, oldest = self._state, self.oldest
        return oldest is not None and state.now_ms - oldest.sent_ms > state.settings.sync_ms

    def ping(self, proposed: int, check: int, committed: int) -> None:
        """Send PING. After UPTODATE a learner answers every PING, in order."""
        if self.phase is HandlerPhase.LIVE:
            self.pings.append(PendingPing(check, self._state.now_ms, committed))
        self.send((Kind.PING, proposed, None, None))

    def ping_answered(self) -> None:
        """Record the learner's answer to the oldest PING. The answer's zxid proves nothing: it
        repeats the leader's last proposal, which an observer has not received."""
        if self.pings:
            ping = self.pings.popleft()
            self.answered = max(self.answered, ping.check)
            self.read = max(self.read, ping.committed)
            took_ms, shortest_ms = self._state.now_ms - ping.sent_ms, self._shortest_ms
            self._longest_ms = max(self._longest_ms, took_ms)
            self._shortest_ms = took_ms if shortest_ms is None else min(shortest_ms, took_ms)

    def measure(self, *, was_late: bool) -> None:
        """Send a PING between the regular ones, if the round trip is of interest: while proposals
        are open, after it has been late, and to learn the distance."""
        if not self.pings and (self.acked < self.sent or was_late or self._shortest_ms is None):
            self.ping(self.sent, 0, 0)

    def take_round_trip_ms(self) -> int:
        """The longest round trip since the last call, finished or not, beyond the distance."""
        open_ms = self._state.now_ms - self.pings[0].sent_ms if self.pings else 0
        longest_ms, self._longest_ms = max(self._longest_ms, open_ms), 0
        return max(0, longest_ms - min(self._shortest_ms or 0, DISTANCE_MAX_MS))


def relayed(handlers: Iterable[LearnerHandler]) -> dict[int, LearnerHandler]:
    """The observers connected only through a relaying learner, each with that learner's handler."""
    known = list(handlers)
    direct = {handler.sid for handler in known}
    return {sid: handler for handler in known for sid in handler.feeds if sid not in direct}
