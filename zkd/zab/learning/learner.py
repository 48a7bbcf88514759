"""A serving learner: a follower or an observer in the broadcast phase.

    a proposal is acknowledged only when it is durable, every one and in order
    delivered = min(committed, logged)
    syncs are answered in their order, each when all that was committed before it is delivered

Requests go to the leader as they are. A learner may serve observers (`observer_master.py`): their
questions go out between this server's own, and the answers find their way back by order.
Source: `Follower.java`, `Observer.java`, `SendAckRequestProcessor.java`;
docs/development/quorum-protocol.md 8.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Final

from zkd.base.jute.codec import Malformed
from zkd.base.jute.neighbors import Status, read_moved
from zkd.base.jute.quorum import (
    Authinfo,
    Kind,
    Packet,
    name,
    read_appointed,
    read_long,
    read_revalidated,
    revalidate,
)
from zkd.config.servers import OBSERVER, ServerLine
from zkd.zab.electing.votes import Vote
from zkd.zab.faults import DriverFault, PeerFault
from zkd.zab.heartbeats import OPENING, Heartbeats
from zkd.zab.leading.handover import PROBES, Probe, probe_ms
from zkd.zab.leading.observer_master import ObserverMaster
from zkd.zab.learning.catch_up import CatchUp, LearnerPhase
from zkd.zab.learning.neighbors import Neighbors
from zkd.zab.learning.reports import SessionReports
from zkd.zab.outputs import (
    Moved,
    OpenQuorumPort,
    ReconfigCommitted,
    Revalidated,
    SendAcks,
    SendPackets,
    Synced,
    Warned,
)
from zkd.zab.reconfiguration import role_of
from zkd.zab.state import PeerState
from zkd.zab.zxid import text

_Sync = tuple[int | None, int]
"""The observer's connection, or None and the tag of a client here."""
_OF_REPORTS: Final = -1
"""In place of a connection: the sync confirms a report."""
RELAY_TIMEOUTS: Final = 2
"""An observer leaves its relay after this many heartbeat timeouts, without asking anyone."""
SIDE_TIMEOUTS: Final = 2
"""A learner leaves if its side connection alone is silent for this many heartbeat timeouts."""


SIDE_DOUBLINGS: Final = 6
"""How often the limit doubles on a line that is merely congested. syncLimit bounds it too."""


class Learner(CatchUp):
    """Steps of a server that follows or observes; writes to `state.out`."""

    def __init__(
        self, state: PeerState, leader: int, *, observer: bool, line: ServerLine | None = None
    ) -> None:
        super().__init__(state, leader, observer=observer, line=line)
        self._syncs: deque[_Sync] = deque()  # in the order they were asked
        self._answered: deque[tuple[int, _Sync]] = deque()  # with the zxid to be delivered first
        self.reports: SessionReports | None = None
        """From the time that this server serves."""
        self._answered_ms = state.now_ms
        """When the leader last got a sign of life that it can count on."""
        self.heartbeats: Heartbeats | None = None
        """From the leader's first heartbeat."""
        self._beat_ms = 0
        """When a heartbeat is sent even if no tick has come."""
        self._side_left_ms = state.settings.sync_ms
        """How much longer the side connection may be silent while the leader is heard."""
        self._ticked_ms = state.now_ms
        self._probe: Probe | None = None

    def _serve(self, offer: bytes | None) -> None:
        """The proposals under way are not delivered yet, and go to the observers then."""
        state = self.state
        assert self.conn is not None
        self._answered_ms = state.now_ms
        self.reports = SessionReports(
            state, self.conn, offer, self._sync_reports, observer=self.observer
        )
        if self.relay is None:
            state.mark(self.committed, state.now_ms)
        if self.neighbors is not None:
            self.neighbors.serves(self.epoch)
        if self._feeds_others:
            relay = self.neighbors is not None
            self.master = ObserverMaster(state, self.epoch, self._ask, self.reports, relay=relay)
            delivered = state.positions.delivered
            self.master.proposed([txn for txn in self._under_way if txn[0] > delivered])
        self._under_way = []

    # ---- broadcast

    def _live(self, packet: Packet) -> None:
        kind, zxid, data, _ = packet
        if kind == Kind.PING:
            self._answered_ms = self.state.now_ms
            self._reports().pinged(zxid)
            if self.relay is None and self._reports().side is None:
                self.state.mark(self.committed, self.state.now_ms - self._reports().behind_ms())
                self._pass_on_mark()
        elif kind == Kind.MOVED:
            self.state.out.append(Moved(*read_moved(data)))
        elif kind == Kind.REVALIDATE:
            session, valid = read_revalidated(data)
            if self.master is None or not self.master.revalidated(session, valid):
                self.state.out.append(Revalidated(session, valid))
        elif kind == Kind.SYNC:
            self._sync_answered()
        elif kind == Kind.HAND_OVER:
            self._handed_over(data)
        elif kind == Kind.REACH:
            self._reach(zxid)
        else:
            self.state.out.append(Warned(f"leader {self.leader}: {name(kind)} is ignored"))

    def _handed_over(self, data: bytes | None) -> None:
        """The leader asks who would go along (no data), or has left its place to a follower."""
        if data is not None:
            leader, zxid, round_, peer_epoch = read_appointed(data)
            self.appointed = Vote(leader, zxid, round_, peer_epoch)
            self.conn = None  # which the leader closes
            self._lose(f"server {self.leader} has handed over to {leader}")
        elif not self.observer:
            probes = self.state.settings.election.brief_ms is not None
            self._send((Kind.HAND_OVER, PROBES if probes else 0, None, None))

    def _reach(self, successor: int) -> None:
        """Probe the successor's quorum port, or open it. An unknown address is not probed."""
        state = self.state
        if successor == state.sid:
            state.out.append(OpenQuorumPort(2 * probe_ms(state)))
        elif successor in state.committed.servers:
            self._probe = Probe(state, successor)
            return
        self._send((Kind.REACH, successor, None, None))

    def probed(self, sid: int, status: Status | None) -> None:
        """The outcome of a question to a quorum port."""
        if self._probe is not None and self._probe.succeeds(sid, status):
            self._probe = None
            self._send((Kind.REACH, sid, None, None))

    def hand_over(self, to: int | None) -> None:
        """Tell the leader that its operator wants another one."""
        self._must_serve()
        self._send((Kind.HAND_OVER, 0, (to or 0).to_bytes(8, "big"), None))

    def step_back(self, reason: str) -> None:
        """Leave the leader, because this server cannot keep up with it."""
        self._lose(reason)

    def _activate(self, packet: Packet) -> None:
        """A reconfiguration is committed; for an observer its transaction comes along."""
        kind, zxid, data, authinfo = packet
        leader = read_long(data, name(kind))
        if self.master is not None:
            self.master.activated(zxid, leader)
        if kind == Kind.COMMIT_AND_ACTIVATE:
            self._stream([(Kind.COMMIT, zxid, None, authinfo)])
        else:
            assert data is not None
            self._stream([(Kind.INFORM, zxid, data[8:], authinfo)])
        if self.over is not None:
            return
        self.state.out.append(ReconfigCommitted(zxid, leader))
        if self.state.settings.reconfig_enabled and self.phase is LearnerPhase.BROADCAST:
            self._reconfigured(zxid, leader)

    def _reconfigured(self, zxid: int, leader: int) -> None:
        """Use the configuration that was proposed at `zxid`; leave if leader or role is another."""
        state = self.state
        if state.last_seen.version != zxid:
            raise PeerFault(f"{text(zxid)} was committed as a reconfiguration but is not one")
        state.activate()
        observer = role_of(state.sid, state.committed) == OBSERVER
        if leader != self.leader or observer != self.observer:
            self.appointed = Vote(leader, zxid, 0, self.epoch)
            self._lose("the new configuration changes the leader or this server's role")

    def appended(self) -> None:
        if self.phase is LearnerPhase.BROADCAST:
            self._acknowledge()
            self.state.deliver()
            self._delivered()

    def _acknowledge(self) -> None:
        logged = self.state.positions.logged
        if self.observer or logged <= self.acked:
            return
        assert self.conn is not None
        self.state.out.append(SendAcks(self.conn, self.acked + 1, logged))
        self.acked = logged

    def forward(self, requests: Sequence[tuple[bytes, Authinfo]]) -> None:
        self._must_serve()
        if self.master is not None and (self.master.handlers or self.master.owners.known):
            requests = self.master.without_moved(requests)
        if requests:
            self._send(*[(Kind.REQUEST, -1, data, authinfo) for data, authinfo in requests])

    def sync(self, tag: int, data: bytes, authinfo: Authinfo) -> None:
        self._must_serve()
        self._syncs.append((None, tag))
        self._send((Kind.REQUEST, -1, data, authinfo))

    def revalidate(self, session: int, timeout_ms: int) -> None:
        self._must_serve()
        if self.master is not None:
            self.master.revalidates(session)
        self._send((Kind.REVALIDATE, -1, revalidate(session, timeout_ms), None))

    def _must_serve(self) -> None:
        if self.phase is not LearnerPhase.BROADCAST:
            raise DriverFault("a request before this server serves")

    def _sync_answered(self) -> None:
        if not self._syncs:
            self.state.out.append(Warned(f"leader {self.leader}: unexpected SYNC"))
            return
        sync = self._syncs.popleft()
        if sync[0] == _OF_REPORTS:
            self._reports().synced()
            return
        self._answered.append((self.committed, sync))
        self._answer_syncs()

    def _answer_syncs(self) -> None:
        delivered = self.state.positions.delivered
        while self._answered and self._answered[0][0] <= delivered:
            zxid, (conn, tag) = self._answered.popleft()
            if conn is None:
                self.state.out.append(Synced(tag, zxid))
            elif self.master is not None:
                self.master.synced(conn, zxid)

    def _delivered(self) -> None:
        self._answer_syncs()
        if self.master is not None:
            self.master.delivered()

    # ---- sessions and signs of life

    def _reports(self) -> SessionReports:
        self._must_serve()
        assert self.reports is not None
        return self.reports

    def report(self, tag: int) -> None:
        self._reports().ask(None, tag)

    def _sync_reports(self, packet: Packet) -> None:
        self._ask(packet, _OF_REPORTS, True)

    def connected(self, conn: int) -> None:
        if self.reports is not None and self.reports.connecting:
            self.reports.connected(conn)
            if self.state.settings.heartbeat_timeout_ms:
                self.state.out.append(SendPackets(conn, (OPENING,)))
        else:
            super().connected(conn)

    def connect_failed(self, reason: str) -> None:
        if self.reports is not None and self.reports.connecting:
            self.state.out.append(Warned(f"leader {self.leader}: no side connection: {reason}"))
            if self.relay is None:
                self.reports.connect_failed()
            else:
                self._lose("no side connection")
        else:
            super().connect_failed(reason)

    def received(self, conn: int, packets: Sequence[Packet]) -> None:
        if self.reports is not None and conn == self.reports.side:
            self.reports.received(conn, packets)
            self._take_beats(packets)
            self._side_left_ms = self._side_limit_ms()
            self._pass_on_mark()
            return
        if conn == self.conn:
            self._heard()
        super().received(conn, packets)

    def receiving(self, conn: int) -> None:
        if conn == self.conn:
            self.heard_ms = self.state.now_ms
            self._heard()
        elif self.master is not None:
            self.master.receiving(conn)

    def disconnected(self, conn: int, reason: str) -> None:
        if self.reports is not None and conn == self.reports.side:
            self.reports.disconnected()
        else:
            super().disconnected(conn, reason)

    def tick(self) -> None:
        super().tick()
        if self.neighbors is not None and self.over is None:
            self.neighbors.tick(() if self.master is None else self.master.relayed())
            self._choose()
            self._watch_relay(self.neighbors)
        if self.phase is not LearnerPhase.BROADCAST:
            return
        if self._probe is not None:
            self._probe.tick()
        reports, now, settings = self._reports(), self.state.now_ms, self.state.settings
        if reports.side_lost_ms is not None and now - reports.side_lost_ms > settings.tick_ms:
            self.abandon("the side connection has ended")  # the main one had time for last words
            return
        reports.tick()
        if self.heartbeats is not None:
            self.heartbeats.tick(now)
            self._beat(self.heartbeats)
            if self.relay is not None and self.heartbeats.overdue(now, RELAY_TIMEOUTS):
                self.abandon("no heartbeats")
                return
        if reports.side is not None and self._side_is_silent():
            stalls = min(self.state.side_stalls + 1, SIDE_DOUBLINGS)
            self.abandon("the side connection is silent, so no session can be renewed")
            self.state.side_stalls = stalls
            return
        if self.heard_ms - self._answered_ms >= min(settings.tick_ms, settings.sync_ms // 2):
            # Data arrive, and the PINGs wait behind them. Every leader ignores this ACK.
            self._answered_ms = now
            self._send((Kind.ACK, self.epoch << 32, None, None))

    # ---- heartbeats

    def _take_beats(self, packets: Sequence[Packet]) -> None:
        state = self.state
        try:
            for packet in packets:
                if packet[0] == Kind.BEAT:
                    if self.heartbeats is None:
                        self.heartbeats = Heartbeats(state.settings, state.now_ms)
                        self._beat(self.heartbeats)
                    self.heartbeats.received(packet, state.now_ms)
                    if self.master is not None and self.heartbeats.busy:
                        self.master.leader_is_busy()
        except Malformed as fault:
            self._lose(str(fault))

    def _heard(self) -> None:
        if self.heartbeats is not None:
            self.heartbeats.heard(self.state.now_ms)
            if self.state.now_ms >= self._beat_ms:
                self._beat(self.heartbeats)

    def _beat(self, heartbeats: Heartbeats) -> None:
        """Ticks call this, and so do data: a long series of packets delays the next tick."""
        state = self.state
        if self.reports is None or self.reports.side is None:
            return
        self._beat_ms = state.now_ms + state.settings.period_ms
        state.out.append(SendPackets(self.reports.side, (heartbeats.packet(state.now_ms),)))

    def _side_limit_ms(self) -> int:
        heartbeats, sync_ms = self.heartbeats, self.state.settings.sync_ms
        if heartbeats is None or heartbeats.busy:
            return sync_ms
        return min(SIDE_TIMEOUTS * heartbeats.timeout_ms << self.state.side_stalls, sync_ms)

    def _side_is_silent(self) -> bool:
        """Call this with each tick. The time counts only while the main connection is alive: the
        voters decide on a leader that is silent on both."""
        state, heartbeats = self.state, self.heartbeats
        passed_ms = min(state.now_ms - self._ticked_ms, state.settings.period_ms)
        self._ticked_ms = state.now_ms
        recent_ms = state.settings.tick_ms if heartbeats is None else heartbeats.timeout_ms
        if state.settings.heartbeat_timeout_ms and state.now_ms - self.heard_ms < recent_ms:
            self._side_left_ms -= passed_ms
        return self._side_left_ms < 0

    def suspects(self) -> bool:
        """Whether the leader's heartbeats are overdue. A relay's say nothing about the leader."""
        heartbeats = self.heartbeats if self.relay is None else None
        return (
            self.over is None and heartbeats is not None and heartbeats.overdue(self.state.now_ms)
        )

    # ---- the region

    def neighbor_said(self, sid: int, status: Status | None, *, answered: bool) -> None:
        if self.neighbors is not None:
            self.neighbors.heard(sid, status, answered=answered)
            self._choose()

    def _watch_relay(self, neighbors: Neighbors) -> None:
        """Until the relay's heartbeats begin, its answers to questions take their place. A relay
        that uses the side connection and sends no heartbeats has turned them off."""
        marked = self.reports is not None and self.reports.leader_committed > 0
        if self.over is None and self.heartbeats is None and not marked:
            silence = neighbors.call_relay(self.heard_ms)
            # The bytes of a snapshot are read by another process, and do not count here.
            timeouts = RELAY_TIMEOUTS * (2 if self.phase is LearnerPhase.RECEIVING else 1)
            if silence is not None and silence.overdue(self.state.now_ms, timeouts):
                self.abandon("no answer")

    def _pass_on_mark(self) -> None:
        if self.master is not None:
            self.master.pass_on_mark()

    def _lose(self, reason: str, *, dead: bool = False) -> None:
        if self.neighbors is not None and (self.reports is None or self.reports.connecting):
            self.neighbors.refused()
        if self.reports is not None:
            self.state.side_stalls = 0
        super()._lose(reason, dead=dead)

    # ---- observers of this server

    def _ask(self, packet: Packet, conn: int, sync: bool) -> None:
        if sync:
            self._syncs.append((conn, 0))
        self._send(packet)

    def lease_ms(self) -> int:
        """Until when the leader counts as heard of."""
        heard_ms = self.heard_ms
        if self.relay is not None and self.reports is not None:
            heard_ms = min(heard_ms, self.reports.marked_ms)
        return heard_ms + self.state.settings.sync_ms
