"""A serving learner's requests to its leader, and its reports of sessions.

    a report is confirmed when the leader has its touch table and a quorum has followed since

A leader or observer master that runs zkd offers a side connection (`leading/learners.py`), on which
nothing waits behind data. Without a side connection, the report is a PING, and the confirmation is
the answer to a sync behind that PING. The rules of the other server then apply:

- Apache ZooKeeper takes a PING at any time. It answers a sync without asking a quorum.
- zkd checks its quorum by PINGs and counts the answers, so a follower must not send it a PING
  unasked. It answers this learner's sync only after a PING or a proposal, so an answer without
  either shows that the leader does not count PINGs. Until then, the sync provokes the PING that
  carries the report.
- An observer master of either kind holds the touch table until its leader's next PING.

A relay states in each confirmation how late its own confirmation was.

Source: `LearnerHandler.java`, `Leader.processSync`, `ObserverMaster.java`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Final

from zkd.base.jute.neighbors import delay, read_delay
from zkd.base.jute.protocol import Op
from zkd.base.jute.quorum import Kind, Packet, read_marks, request
from zkd.zab.learning.freshness import CommitMark
from zkd.zab.outputs import Confirmed, ConnectSide, SendPackets, SendPing
from zkd.zab.progress import merged
from zkd.zab.quorum import voters_of
from zkd.zab.state import PeerState
from zkd.zab.zxid import counter_of

SYNC_REQUEST: Final = request(0, 0, Op.SYNC, b"\0\0\0\1/")
"""The data of a REQUEST for a sync that belongs to no session."""
SYNC: Final[Packet] = (Kind.REQUEST, -1, SYNC_REQUEST, None)
FOR_REPORTS: Final = -1
"""Marks a sync that a learner sent only to learn that the leader has its active sessions."""


class ForwardedSync:
    def __init__(self, conn: int | None, tag: int) -> None:
        self.conn = conn
        """Who awaits the answer: an observer's connection, FOR_REPORTS, or None (a client)."""
        self.tag = tag
        self.zxid = 0
        """The last zxid committed when the leader's answer arrived; 0 before that."""
        self.note: bytes | None = None


class Upstream:
    """The sending end of a serving learner's connection to its leader. Writes to `state.out`."""

    def __init__(self, state: PeerState, conn: int) -> None:
        self._state = state
        self.conn = conn
        self.syncs: deque[ForwardedSync] = deque()
        """The unanswered syncs. The leader answers them in this order."""

    def send(self, packet: Packet) -> None:
        self._state.out.append(SendPackets(self.conn, (packet,)))

    def send_sync(self, packet: Packet, conn: int | None, tag: int) -> None:
        """Send a sync to the leader, and remember that its answer is for `conn` and `tag`."""
        self.syncs.append(ForwardedSync(conn, tag))
        self.send(packet)


class PendingReport:
    """A report of session activity that the leader has not confirmed yet."""

    def __init__(self, number: int, side: int | None, tag: int) -> None:
        self.number = number
        self.side = side
        """The connection of the observer that has asked; None if this server has asked."""
        self.tag = tag


class ReportSync:
    """A sync whose answer confirms the reports of session activity up to `number`."""

    def __init__(self, number: int, sent_ms: int, prompts: int) -> None:
        self.number = number
        self.sent_ms = sent_ms
        self.prompts = prompts
        """The count of the leader's PINGs and proposals when the sync was sent."""


class SessionReports:
    """Reports a learner's session activity to the leader, and tracks the leader's confirmations."""

    def __init__(
        self, state: PeerState, upstream: Upstream, offer: bytes | None, *, observer: bool
    ) -> None:
        """`offer`: the leader's token for a second (side) connection, from UPTODATE."""
        self._state = state
        self._upstream = upstream
        self._offer = offer if state.settings.side_connections else None
        """The leader's token for the second (side) connection; None if none will be opened."""
        self.is_offered = bool(self._offer)
        """The leader has offered a side connection, whether or not it could be opened."""
        self.side: int | None = None
        self.side_lost_ms: int | None = None
        self.full_member: int | None = None
        """The number in the leader's last FULL."""
        self.leader_committed = 0
        """The last commit announced on the second (side) connection; the main one may lag."""
        self.marked_ms = state.now_ms
        """When the leader last announced its committed zxid, to this server or to its relay."""
        self._undelivered: deque[CommitMark] = deque()
        """The announced commits that are not visible here yet, each with its time of arrival."""

        self._may_ping = observer
        """This learner may send the leader an unsolicited PING on the main connection."""
        self._late_ms = state.settings.tick_ms // 2 if state.settings.behind_master else 0
        self._wanted = 0
        """The number of the last report of session activity that was requested."""
        self._sent = 0
        """The number of the last report of session activity that was sent to the leader."""
        self._sent_ms = state.now_ms
        self._pending: deque[PendingReport] = deque()
        self._syncs: deque[ReportSync] = deque()
        self._pings = 0
        if self._offer:
            state.out.append(ConnectSide(upstream.conn))

    def ask(self, side: int | None, tag: int) -> None:
        """Report session activity to the leader, and get a confirmation for `tag`. `side`: the
        connection of the observer that wants the confirmation; None for this server."""
        self._wanted += 1
        self._pending.append(PendingReport(self._wanted, side, tag))
        self._report()

    def _report(self) -> None:
        if self.side is not None:
            self._send_table(self.side, self._wanted if self._wanted > self._sent else 0)
        elif not self._offer:
            if self._may_ping:
                self._send_table(self._upstream.conn, 0)
            self._send_sync()

    def _send_table(self, conn: int, zxid: int) -> None:
        self._sent, self._sent_ms = self._wanted, self._state.now_ms
        self._state.out.append(SendPing(conn, zxid))

    def _confirm(self, upto: int, late_ms: int) -> None:
        out, pending = self._state.out, self._pending
        while pending and pending[0].number <= upto:
            report = pending.popleft()
            if report.side is None:
                out.append(Confirmed(report.tag, late_ms))
            else:
                packet = (Kind.SYNC, report.tag, delay(late_ms), None)
                out.append(SendPackets(report.side, (packet,)))

    def tick(self) -> None:
        """Report the active sessions regularly, even if nobody has asked for a confirmation."""
        silent_ms, tick_ms = self._state.now_ms - self._sent_ms, self._state.settings.tick_ms
        if self.side is not None and silent_ms >= tick_ms // 2:
            self._report()
        elif self._wanted and self._may_ping and not self._offer and silent_ms >= tick_ms:
            self._send_table(self._upstream.conn, 0)

    def behind_ms(self) -> int:
        """How long, in ms, the oldest known commit of the leader has not been visible here."""
        self._forget_delivered()
        if self._undelivered:
            return self._state.now_ms - self._undelivered[0].at_ms
        return self._state.now_ms - self._syncs[0].sent_ms if self._syncs else 0

    def _forget_delivered(self) -> None:
        delivered, marks = self._state.positions.delivered, self._undelivered
        while marks and marks[0].zxid <= delivered:
            marks.popleft()

    # ---- the main connection

    def pinged(self, zxid: int) -> None:
        """Answer the leader's PING with the active sessions. If a second (side) connection reports
        the sessions, the answer is empty, so that no report can overtake another."""
        if self._offer:
            self._upstream.send((Kind.PING, zxid, b"", None))
            return
        self._pings += 1
        wanted = self._wanted > self._sent
        self._send_table(self._upstream.conn, zxid)
        if wanted:
            self._send_sync()

    def _prompts(self) -> int:
        """A counter that grows with each PING and each proposal from the leader."""
        return self._pings + self._state.positions.received

    def _send_sync(self) -> None:
        self._syncs.append(ReportSync(self._sent, self._state.now_ms, self._prompts()))
        self._upstream.send_sync(SYNC, FOR_REPORTS, 0)

    def synced(self) -> None:
        """Confirm the reports of active sessions that preceded the sync() just answered."""
        sync = self._syncs.popleft()
        self._confirm(sync.number, self._late_ms)
        if not self._may_ping and sync.prompts == self._prompts():
            self._may_ping = True
            self._report()

    # ---- the side connection

    @property
    def connecting(self) -> bool:
        """Whether the second (side) connection to the leader is being opened."""
        return bool(self._offer) and self.side is None and self.side_lost_ms is None

    def connected(self, conn: int) -> None:
        self.side = conn
        self._state.out.append(SendPackets(conn, ((Kind.SIDE, 0, self._offer, None),)))
        self._report()

    def connect_failed(self) -> None:
        """Report sessions on the main connection, because the second one could not be opened."""
        self._offer = None
        self._report()

    def disconnected(self) -> None:
        """Record the loss of the second connection; session activity is no longer confirmed."""
        self.side, self.side_lost_ms = None, self._state.now_ms

    def received(self, conn: int, packets: Sequence[Packet]) -> None:
        state = self._state
        for packet in packets:
            kind, zxid, data, _ = packet
            if kind == Kind.SYNC:
                self._confirm(min(zxid, self._sent), read_delay(data))
            elif kind == Kind.QUORUM_CHECK:
                state.out.append(SendPackets(conn, (packet,)))
            elif kind == Kind.FULL:
                self.full_member = zxid
            elif kind == Kind.MARKS:
                voters = voters_of(state.verifiers)
                marks = merged(state.marks, read_marks(data), state.current, voters)
                state.keep_progress(marks, rolled_back=False)
            elif kind == Kind.COMMIT:
                self.marked_ms = state.now_ms - read_delay(data)
                state.mark(zxid, self.marked_ms)
                if zxid > self.leader_committed:
                    self.leader_committed = zxid
                    if counter_of(zxid):  # the beginning of an epoch is never delivered
                        self._undelivered.append(CommitMark(zxid, state.now_ms))
                self._forget_delivered()
                position = (Kind.ACK, state.positions.received, None, None)
                state.out.append(SendPackets(conn, (position,)))
