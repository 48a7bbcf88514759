"""The broadcast phase of a follower or an observer: acks, sync(), heartbeats and its own observers.

A follower acknowledges every proposal in order, once it is durable. A client's sync() goes to the
leader, which answers in order. So each answer belongs to the oldest waiting sync(), of a client or
of an observer of this server. It is passed on once the commits before it are visible here.

Source: `Follower.java`, `Observer.java`, `SendAckRequestProcessor.java`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Final

from zkd.base.jute import quorum
from zkd.base.jute.neighbors import Status, read_moved
from zkd.base.jute.quorum import PACKET_KIND, Authinfo, Kind, Packet, name
from zkd.zab import outputs
from zkd.zab.heartbeats import OPENING, Heartbeats
from zkd.zab.inputs import TXN_ZXID, Txn
from zkd.zab.leading.handover import PROBES, SuccessorProbe
from zkd.zab.leading.observer_master import HERE, ObserverMaster
from zkd.zab.learning.reports import FOR_REPORTS, ForwardedSync, SessionReports, Upstream
from zkd.zab.sessions.resumption import NO_CLAIM, TAKES_CLAIMS
from zkd.zab.state import PeerState
from zkd.zab.zxid import start_of

RELAY_TIMEOUTS: Final = 2
"""The number of heartbeat timeouts after which an observer leaves a silent relay."""
SIDE_TIMEOUTS: Final = 2
"""A learner leaves if its second (side) connection is silent for this many heartbeat timeouts."""
SIDE_DOUBLINGS: Final = 6
"""The timeout of the second connection doubles each time it expires, at most this many times."""


class Following:
    """The broadcast phase of a follower or an observer. Outputs go to `state.out`."""

    def __init__(
        self,
        state: PeerState,
        upstream: Upstream,
        offer: bytes | None,
        *,
        leader: int,
        epoch: int,
        acked: int,
        observer: bool,
        via_relay: bool,
        began_ms: int,
        early_commits: bool,
    ) -> None:
        """`offer`: the leader's token with which to open a second connection, for pings.
        `early_commits`: a COMMIT of this leader may be early, and so proves no quorum."""
        self._state = state
        self._leader = leader
        self._epoch = epoch
        self._observer = observer
        self._via_relay = via_relay
        self._early_commits = early_commits
        self._leader_takes_claims = offer is not None and offer.endswith(TAKES_CLAIMS)
        self.upstream = upstream
        self.reports = SessionReports(state, upstream, offer, observer=observer)
        self.master: ObserverMaster | None = None
        self.acked = acked
        """The last zxid that is acknowledged, or that needs no ack."""
        self._answered: deque[ForwardedSync] = deque()
        """The sync() calls that the leader has answered, and whose commits are not delivered."""
        self._probe: SuccessorProbe | None = None

        self.heartbeats: Heartbeats | None = None
        """The heartbeat exchange with the leader; None until the leader's first heartbeat."""
        self._next_beat_ms = 0
        """When the next heartbeat is due. Incoming data triggers it too, as ticks may be late."""
        self._pinged_ms = state.now_ms
        """When this learner last answered a PING, or sent an ACK only to show that it is alive."""
        self._side_left_ms = state.settings.sync_ms
        """The time left until the silence of the second (side) connection ends this role."""
        self._side_stalled = False
        self._ticked_ms = began_ms
        if not via_relay:
            state.mark(state.positions.committed, state.now_ms)

    def serve_observers(self, proposals: list[Txn], *, relay: bool) -> None:
        """Become an observer master. `proposals` must include all that are not yet stored."""
        state = self._state
        self.master = ObserverMaster(state, self._epoch, self.upstream, self.reports, relay=relay)
        self.master.proposed([t for t in proposals if t[TXN_ZXID] > state.positions.stored])

    def end(self, reason: str) -> None:
        """Disconnect the observers, because the role has ended."""
        state = self._state
        state.side_stalls = min(state.side_stalls + 1, SIDE_DOUBLINGS) if self._side_stalled else 0
        if self.master is not None:
            self.master.learners.drop_all(reason)

    # ---- proposals and commits

    def take(self, txns: list[Txn], committed: int) -> None:
        """Log the leader's next proposals, and commit up to `committed`."""
        state = self._state
        if txns:
            state.append(txns)
            if self.master is not None:
                self.master.proposed(txns)
        if committed > state.positions.committed:
            state.positions.commit(committed)
            self.deliver(0 if self._early_commits else committed)

    def acknowledge(self) -> None:
        """Acknowledge the proposals that have become durable."""
        logged = self._state.positions.logged
        if not self._observer and logged > self.acked:
            self._state.out.append(outputs.SendAcks(self.upstream.conn, self.acked + 1, logged))
            self.acked = logged

    def deliver(self, proven: int = 0) -> None:
        """Emit `Committed`, and answer waiting syncs. A quorum has logged up to `proven`."""
        self._state.deliver(proven)
        self._answer_syncs()
        if self.master is not None:
            self.master.delivered()

    # ---- requests and their answers

    def forward(self, requests: Sequence[tuple[bytes, Authinfo]]) -> None:
        master = self.master
        if master is not None and (master.handlers or master.owners.known):
            requests = master.without_moved(requests)
        if requests:
            packets = tuple([(Kind.REQUEST, -1, data, authinfo) for data, authinfo in requests])
            self._state.out.append(outputs.SendPackets(self.upstream.conn, packets))

    def sync(self, tag: int, data: bytes, authinfo: Authinfo) -> None:
        self.upstream.send_sync((Kind.REQUEST, -1, data, authinfo), None, tag)

    def may_claim(self) -> bool:
        """Whether the leader checks claims, and this link carries only this server's clients."""
        return self._leader_takes_claims and not self._observer and self.master is None

    def revalidate(self, session: int, timeout_ms: int, claim_zxid: int = NO_CLAIM) -> None:
        if self.master is not None:
            self.master.revalidates(session, HERE)
        data = quorum.revalidate(session, timeout_ms)
        self.upstream.send((Kind.REVALIDATE, claim_zxid, data, None))

    def received(self, packet: Packet) -> None:
        """Handle a leader's packet that neither extends the log nor ends the role."""
        state = self._state
        kind, zxid, data, _ = packet
        if kind == Kind.PING:
            self._pinged_ms = state.now_ms
            self.reports.pinged(zxid)
            if not self._via_relay and self.reports.side is None:
                state.mark(state.positions.committed, state.now_ms - self.reports.behind_ms())
                self.pass_on_mark()
        elif kind == Kind.COMMIT_POINT:
            self.deliver(zxid)
        elif kind == Kind.MOVED:
            state.out.append(outputs.Moved(*read_moved(data)))
        elif kind == Kind.REVALIDATE:
            session, valid = quorum.read_revalidated(data)
            if self.master is None or not self.master.revalidated(session, valid):
                state.out.append(outputs.Revalidated(session, valid))
        elif kind == Kind.SYNC:
            self._sync_answered(data)
        elif kind == Kind.HAND_OVER:  # the leader asks for willing followers (`handover.py`)
            if not self._observer:
                self.upstream.send((Kind.HAND_OVER, PROBES, None, None))
        elif kind == Kind.REACH:
            self._reach(zxid)
        else:
            self.warn(f"{name(kind)} is ignored")

    def warn(self, problem: str) -> None:
        self._state.out.append(outputs.Warned(f"leader {self._leader}: {problem}"))

    def _sync_answered(self, note: bytes | None) -> None:
        if not self.upstream.syncs:
            self.warn("unexpected SYNC")
            return
        sync = self.upstream.syncs.popleft()
        if sync.conn == FOR_REPORTS:
            self.reports.synced()
            return
        sync.zxid, sync.note = self._state.positions.committed, note
        self._answered.append(sync)
        self._answer_syncs()

    def _answer_syncs(self) -> None:
        delivered = self._state.positions.delivered
        while self._answered and self._answered[0].zxid <= delivered:
            sync = self._answered.popleft()
            if sync.conn is None:
                self._state.out.append(outputs.Synced(sync.tag, sync.zxid, sync.note))
            elif self.master is not None:
                self.master.synced(sync.conn, sync.zxid, sync.note)

    def pass_on_mark(self) -> None:
        if self.master is not None:
            self.master.pass_on_mark()

    # ---- the handover

    def ask_for_handover(self, to: int | None) -> None:
        """Pass an operator's request for another leader on to the leader."""
        self.upstream.send((Kind.HAND_OVER, 0, (to or 0).to_bytes(8, "big"), None))

    def _reach(self, successor: int) -> None:
        """Handle REACH in a handover: test the connection to the successor, if that is another
        server whose address is known."""
        state = self._state
        if successor != state.sid and successor in state.committed.servers:
            self._probe = SuccessorProbe(state, successor)
            return
        self.upstream.send((Kind.REACH, successor, None, None))

    def probed(self, sid: int, status: Status | None) -> None:
        """Handle a connection test in a handover: send REACH if the successor has answered."""
        if self._probe is not None and self._probe.succeeds(sid, status):
            self._probe = None
            self.upstream.send((Kind.REACH, sid, None, None))

    # ---- the side connection and signs of life

    def side_connected(self, conn: int) -> None:
        self.reports.connected(conn)
        if self._state.settings.heartbeat_timeout_ms:
            self._state.out.append(outputs.SendPackets(conn, (OPENING,)))

    def received_on_side(self, conn: int, packets: Sequence[Packet]) -> None:
        """Handle packets of the second connection to the leader (heartbeats). Raises Malformed."""
        state = self._state
        self.reports.received(conn, packets)
        for packet in packets:
            if packet[PACKET_KIND] == Kind.BEAT:
                if self.heartbeats is None:
                    self.heartbeats = Heartbeats(state.settings, state.now_ms)
                    self._beat(self.heartbeats)
                self.heartbeats.received(packet, state.now_ms)
                if self.master is not None and self.heartbeats.busy:
                    self.master.leader_is_busy()
        self._side_left_ms = self._side_limit_ms()

    def leader_heard(self) -> None:
        """Count data on the main connection as a heartbeat."""
        if self.heartbeats is not None:
            self.heartbeats.heard(self._state.now_ms)
            if self._state.now_ms >= self._next_beat_ms:
                self._beat(self.heartbeats)

    def _beat(self, heartbeats: Heartbeats) -> None:
        state, side = self._state, self.reports.side
        if side is not None:
            self._next_beat_ms = state.now_ms + state.settings.period_ms
            state.out.append(outputs.SendPackets(side, (heartbeats.packet(state.now_ms),)))

    def tick(self, heard_ms: int) -> str | None:
        """Send due heartbeats and pings. Returns a reason if the caller must abandon the leader.
        `heard_ms`: when the main connection last brought data."""
        reports, now_ms, settings = self.reports, self._state.now_ms, self._state.settings
        if self._probe is not None:
            self._probe.tick()
        if reports.side_lost_ms is not None and now_ms - reports.side_lost_ms > settings.tick_ms:
            return "the side connection has ended"  # the main one had a tick for its last packets
        reports.tick()
        if self.heartbeats is not None:
            self.heartbeats.tick(now_ms)
            self._beat(self.heartbeats)
            if self._via_relay and self.heartbeats.overdue(now_ms, RELAY_TIMEOUTS):
                return "no heartbeats"
        if reports.side is not None and self._side_is_silent(heard_ms):
            self._side_stalled = True
            return "the side connection is silent, so no session can be renewed"
        if heard_ms - self._pinged_ms >= min(settings.tick_ms, settings.sync_ms // 2):
            # Data arrives, and the PINGs wait behind it. This ACK is only a sign of life.
            self._pinged_ms = now_ms
            self.upstream.send((Kind.ACK, start_of(self._epoch), None, None))
        return None

    def _side_limit_ms(self) -> int:
        heartbeats, sync_ms = self.heartbeats, self._state.settings.sync_ms
        if heartbeats is None or heartbeats.busy:
            return sync_ms
        return min(SIDE_TIMEOUTS * heartbeats.timeout_ms << self._state.side_stalls, sync_ms)

    def _side_is_silent(self, heard_ms: int) -> bool:
        """Whether the second (side) connection to the leader has been silent for too long. Silence
        counts only while data arrives on the main connection; `Suspicion` handles a dead leader."""
        state, heartbeats = self._state, self.heartbeats
        passed_ms = min(state.now_ms - self._ticked_ms, state.settings.period_ms)
        self._ticked_ms = state.now_ms
        recent_ms = state.settings.tick_ms if heartbeats is None else heartbeats.timeout_ms
        if state.settings.heartbeat_timeout_ms and state.now_ms - heard_ms < recent_ms:
            self._side_left_ms -= passed_ms
        return self._side_left_ms < 0
