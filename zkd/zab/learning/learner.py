"""The role of a follower or an observer: it accepts the epoch, synchronizes and then serves.

    (CHOOSING ->) CONNECTING -> DISCOVERY -> PROMISING -> HEAD -> (RECEIVING ->) SYNCING
    -> PERSISTING -> WAITING -> BROADCAST -> OVER

    ACKEPOCH is sent only after acceptedEpoch is durable (PROMISING is over)
    NEWLEADER is acknowledged only after the history before it and currentEpoch are durable
    committed <= received, and nothing is committed through this connection before UPTODATE

A leader that is not established yet sends its whole log as PROPOSAL and COMMIT, and only UPTODATE
shows that a quorum has that log. UPTODATE confirms the rows that this server had at DIFF, TRUNC or
SNAP, and every COMMIT since. A proposal without a COMMIT still waits for one.

This file has every change of phase. The parts do the work, and never call the learner: `Neighbors`
(the choice of a relay), `CatchUp` (the synchronization) and `Following` (the broadcast).

Unlike in Apache ZooKeeper, a gap between proposals ends the connection in every phase, because the
log must have no gap. Where a Java server exits, this server closes the connection.
Source: `Learner.java`, `Follower.java`, `Observer.java`; docs/development/quorum-protocol.md 7, 8.
"""

from __future__ import annotations

import enum
from collections.abc import Sequence
from typing import Final

from zkd.base.jute.codec import Malformed
from zkd.base.jute.neighbors import RELAYED_VERSION, Status
from zkd.base.jute.quorum import (
    PROTOCOL_VERSION,
    Kind,
    LearnerInfo,
    Packet,
    name,
    read_appointed,
    read_long,
)
from zkd.config.servers import OBSERVER, ServerLine
from zkd.zab.electing.votes import ServerState, Vote
from zkd.zab.faults import LEADER_CLOSED, Diverged, DriverFault, PeerFault
from zkd.zab.heartbeats import Heartbeats
from zkd.zab.identities import statement
from zkd.zab.inputs import TXN_ZXID, Txn
from zkd.zab.leading.observer_master import ObserverMaster
from zkd.zab.learning.catch_up import CatchUp
from zkd.zab.learning.following import RELAY_TIMEOUTS, Following
from zkd.zab.learning.neighbors import NeighborFailures, Neighbors, has_observers
from zkd.zab.learning.reports import SessionReports, Upstream
from zkd.zab.outputs import Close, Connect, LeaderBelow, ReconfigCommitted, SendPackets, Serving
from zkd.zab.reconfiguration import role_of
from zkd.zab.sessions import keys
from zkd.zab.state import PeerState
from zkd.zab.zxid import epoch_of, start_of, text


class LearnerPhase(enum.Enum):
    """The phases of a learner, in their order. The names appear in the log."""

    CHOOSING = enum.auto()  # an observer asks its neighbors for a relay
    CONNECTING = enum.auto()
    DISCOVERY = enum.auto()  # LEADERINFO is expected
    PROMISING = enum.auto()  # acceptedEpoch is being written
    HEAD = enum.auto()  # DIFF, TRUNC or SNAP is expected
    RECEIVING = enum.auto()  # the driver reads the snapshot
    SYNCING = enum.auto()  # NEWLEADER is expected
    PERSISTING = enum.auto()  # the history and currentEpoch are being written
    WAITING = enum.auto()  # UPTODATE is expected
    BROADCAST = enum.auto()
    OVER = enum.auto()


_UNTIMED: Final = (
    LearnerPhase.CHOOSING,
    LearnerPhase.PROMISING,
    LearnerPhase.RECEIVING,
    LearnerPhase.PERSISTING,
    LearnerPhase.OVER,
)
"""The phases in which the leader's silence has no deadline, because no packet is awaited."""
_STREAMING: Final = (
    LearnerPhase.BROADCAST,
    LearnerPhase.SYNCING,
    LearnerPhase.PERSISTING,
    LearnerPhase.WAITING,
)
"""The phases in which proposals and commits arrive."""


class Learner:
    """This server's role as follower or observer of one leader; writes to `state.out`."""

    def __init__(
        self,
        state: PeerState,
        failures: NeighborFailures,
        leader: int,
        *,
        observer: bool,
        line: ServerLine | None = None,
    ) -> None:
        """`line`: the leader's address, if this server's configuration does not name the leader."""
        assert state.settled, "a learner knows what its log holds"
        self.state = state
        self.leader = leader
        self._line = line
        self.observer = observer
        self.role = ServerState.OBSERVING if observer else ServerState.FOLLOWING
        self.phase = LearnerPhase.CHOOSING
        self.conn: int | None = None
        """The main connection to the leader, or to the relay or observer master in its place."""
        self.epoch = 0
        """The leader's epoch; 0 before LEADERINFO."""
        self.head: int | None = None
        """The leader's method of synchronization (Kind.DIFF, TRUNC or SNAP), once known."""
        self.committed = 0
        """The zxid of the last COMMIT. It takes effect only with UPTODATE."""
        self.heard_ms = self._began_ms = state.now_ms
        """When the leader was last heard, or the phase began if that is later."""
        self._head_zxid = 0
        """The zxid in DIFF, TRUNC or SNAP."""
        self._skip_upto = 0
        """The zxid of the received snapshot. Proposals up to this zxid are skipped."""
        self._history_end = 0
        """The last zxid before NEWLEADER. It must be durable before the ACK of NEWLEADER."""
        self._committed_at_new_leader = 0
        self._got_session_key = False
        self._for_observers: list[Txn] = []
        """The proposals received before UPTODATE that this server's observers may still need."""

        # The outcome, which `QuorumPeer` reads.
        self.over: str | None = None
        """The reason why the role has ended; None while it lasts."""
        self.halt: str | None = None
        """Why a snapshot must replace this server's data; None if the data is usable."""
        self.appointed: Vote | None = None
        """The vote for the next leader, if the present leader has named one."""

        self.catch_up = CatchUp(state, leader, observer=observer)
        self.following: Following | None = None
        """The state of the broadcast phase; None before UPTODATE."""
        self.neighbors: Neighbors | None = None
        """The other members of this region, if one of them is to relay a remote leader."""
        region = state.settings.region
        if leader not in region and (len(region) > 1 if observer else has_observers(state)):
            self.neighbors = Neighbors(state, failures, leader, voter=not observer)
        if self.neighbors is not None and observer:
            self._choose()
        else:
            self._connect()

    @property
    def in_discovery(self) -> bool:
        """Whether ACKEPOCH has not been sent yet."""
        return self.phase in (
            LearnerPhase.CHOOSING,
            LearnerPhase.CONNECTING,
            LearnerPhase.DISCOVERY,
            LearnerPhase.PROMISING,
        )

    @property
    def relay(self) -> int | None:
        """The ID of the server that relays the leader's stream to this observer, if any."""
        chosen = None if self.neighbors is None else self.neighbors.relay
        return None if chosen is None else chosen.sid

    @property
    def master(self) -> ObserverMaster | None:
        """This server's observer master; None unless it serves, and accepts observers."""
        return None if self.following is None else self.following.master

    @property
    def reports(self) -> SessionReports | None:
        """The sender of session activity to the leader; None before UPTODATE."""
        return None if self.following is None else self.following.reports

    @property
    def heartbeats(self) -> Heartbeats | None:
        """The heartbeats of the leader or the relay; None until the first has arrived."""
        return None if self.following is None else self.following.heartbeats

    def serving(self) -> Following:
        """The state of the broadcast phase. Raises DriverFault before UPTODATE."""
        if self.following is None:
            raise DriverFault("a request before this server serves")
        return self.following

    def final_zxid(self) -> int:
        """A zxid up to which the log is durable here and will never be truncated; 0 if unknown.
        A leader that has committed a transaction of its own epoch is established, so its COMMITs
        are final before UPTODATE."""
        state = self.state
        is_established = max(self._head_zxid, self.committed) > start_of(self.epoch)
        is_replaced = self.catch_up.snapshot is not None or state.installing is not None
        if self.phase not in _STREAMING or is_replaced or state.truncating is not None:
            return 0
        return min(self.committed, state.positions.logged) if is_established else 0

    # ---- the phases

    def _enter(self, phase: LearnerPhase) -> None:
        self.phase = phase
        self.heard_ms = self.state.now_ms

    def leave(self, reason: str, *, dead: bool = False) -> None:
        """End the role and close its connection. `dead` resets it, which discards unsent data."""
        following = self.following
        if self.neighbors is not None and (following is None or following.reports.connecting):
            self.neighbors.refused()
        if self.relay is not None:
            reason = f"{reason} (through the relay, server {self.relay})"
        self.over = reason
        self.phase = LearnerPhase.OVER
        if following is not None:
            following.end(reason)
        if self.conn is not None:
            self.state.out.append(Close(self.conn, reason, dead))
            self.conn = None

    def abandon(self, reason: str) -> None:
        """End the role and reset its connection, because the leader is presumed dead."""
        self.leave(reason, dead=True)

    def _choose(self) -> None:
        """Connect once the source (relay or leader) is chosen; leave if a better relay appears."""
        neighbors = self.neighbors
        if neighbors is None or self.over is not None:
            return
        if neighbors.choosing:
            if neighbors.choose():
                self._connect()
        elif neighbors.outdated:
            self.leave("a member of the region names another leader for this epoch")
        elif (better := neighbors.better()) is not None:
            neighbors.leave_for(better)
            self.leave(f"server {better} also has a stream for this region, and is to feed it")

    def _connect(self) -> None:
        relay = self.relay
        self._enter(LearnerPhase.CONNECTING)
        self.state.out.append(
            Connect(self.leader, self._line) if relay is None else Connect(relay, relay=True)
        )

    def _introduce(self, conn: int) -> None:
        state = self.state
        self.conn = conn
        identity = b""
        if state.identity is not None:
            identity = statement(
                state.identity,
                state.positions.committed,
                state.last_zxid,
                state.progress,
                early_commits=self._asks_for_early_commits(),
                commit_point=self._asks_for_early_commits() and state.settings.delivers_ahead,
            )
        identity = keys.with_key(identity, state.session_key, observer=self.observer)
        version = PROTOCOL_VERSION if self.relay is None else RELAYED_VERSION
        info = LearnerInfo(state.sid, version, state.committed.version, identity).encode()
        kind = Kind.OBSERVER_INFO if self.observer else Kind.FOLLOWER_INFO
        self._send((kind, start_of(state.highest_epoch), info, None))
        self._enter(LearnerPhase.DISCOVERY)

    def _asks_for_early_commits(self) -> bool:
        return self.state.settings.early_commits and not self.observer

    def _leader_info(self, epoch: int) -> None:
        state = self.state
        self.epoch = epoch
        if epoch < state.accepted:
            is_direct = self.relay is None and not state.settings.behind_master
            if epoch < state.current:
                state.abstention.refused(self.leader, epoch, state.now_ms, is_direct=is_direct)
            state.below_accepted.seen(self.leader, epoch, state.now_ms)
            if is_direct or state.below_accepted.persists:
                state.out.append(LeaderBelow(self.leader, epoch, state.accepted, state.current))
            raise PeerFault(f"epoch {epoch} is below the accepted epoch {state.accepted}")
        if epoch == state.accepted:
            self._acknowledge_epoch(-1)
        else:
            self._enter(LearnerPhase.PROMISING)
            state.save_epochs(epoch, state.current)

    def _acknowledge_epoch(self, current: int) -> None:
        """Send ACKEPOCH with the currentEpoch, or -1 if the epoch was accepted before. A -1 counts
        toward no quorum, so a server with a wrong tree may then claim no log, to get a snapshot."""
        zxid = -1 if current == -1 and self.catch_up.wants_tree else self.state.last_zxid
        self._send((Kind.ACK_EPOCH, zxid, current.to_bytes(4, "big", signed=True), None))
        self._enter(LearnerPhase.HEAD)
        if self.neighbors is not None:
            self.neighbors.fetches()

    def epochs_saved(self) -> None:
        """Send ACKEPOCH or the ACK of NEWLEADER, if the epoch that it promises is now durable."""
        state = self.state
        if self.phase is LearnerPhase.PROMISING and state.accepted == self.epoch:
            self._acknowledge_epoch(state.current)
        elif self.phase is LearnerPhase.PERSISTING and state.current == self.epoch:
            if state.positions.logged < self._history_end:
                raise DriverFault("epochs were saved before what was appended")
            self.catch_up.persisted()
            self._send((Kind.ACK, start_of(self.epoch), None, None))
            self._enter(LearnerPhase.WAITING)

    def _head(self, conn: int, kind: int, zxid: int) -> None:
        """Handle the packet that begins the synchronization: DIFF, TRUNC or SNAP."""
        state = self.state
        self.head, self._head_zxid = kind, zxid
        if kind == Kind.SNAP:
            self._enter(LearnerPhase.RECEIVING)
            state.receive_snapshot(conn, zxid)
        elif kind not in (Kind.DIFF, Kind.TRUNC):
            raise PeerFault(f"{name(kind)} instead of DIFF, TRUNC or SNAP")
        elif not state.trusted:
            raise PeerFault(f"{name(kind)} although a snapshot is required")
        elif self.catch_up.wants_tree:
            # The leader has now checked this server's log. The second ACKEPOCH asks for the tree.
            state.out.append(Close(conn, "a snapshot is required"))
            self.conn = self.head = None
            self._connect()
        else:
            if kind == Kind.TRUNC:
                self.catch_up.truncate(zxid, self.epoch)
            self.committed = state.positions.received
            self._enter(LearnerPhase.SYNCING)

    def snapshot_received(self, zxid: int) -> None:
        if self.phase is LearnerPhase.RECEIVING:
            self.catch_up.snapshot = self.committed = self._skip_upto = zxid
            self._enter(LearnerPhase.SYNCING)

    def snapshot_failed(self, reason: str) -> None:
        if self.phase is LearnerPhase.RECEIVING:
            self.leave(f"the snapshot was not received: {reason}")

    def _new_leader(self, zxid: int, data: bytes | None) -> None:
        if zxid != start_of(self.epoch):
            raise PeerFault(f"NEWLEADER with {text(zxid)} in epoch {self.epoch}")
        if not self._got_session_key:
            keys.stop_using(self.state)
        self._history_end = self.catch_up.received()
        self._committed_at_new_leader = self.committed
        self.catch_up.new_leader(self.epoch, self.committed, data)
        self._enter(LearnerPhase.PERSISTING)

    def _up_to_date(self, offer: bytes | None) -> None:
        state, via_relay = self.state, self.relay is not None
        self.catch_up.up_to_date(self.epoch, self.committed)
        self._skip_upto = 0
        self._send((Kind.ACK, start_of(self.epoch), None, None))
        self._enter(LearnerPhase.BROADCAST)
        indirect = via_relay or (self.observer and state.settings.behind_master)
        state.out.append(Serving(self.role, self.epoch, indirect))
        assert self.conn is not None
        following = self.following = Following(
            state,
            Upstream(state, self.conn),
            offer,
            leader=self.leader,
            epoch=self.epoch,
            acked=max(self._committed_at_new_leader, start_of(self.epoch)),
            observer=self.observer,
            via_relay=via_relay,
            began_ms=self._began_ms,
            early_commits=self._asks_for_early_commits() and self.catch_up.identified,
        )
        if self.neighbors is not None:
            self.neighbors.serves(self.epoch)
        if self._accepts_observers():
            following.serve_observers(self._for_observers, relay=self.neighbors is not None)
        if following.master is not None and self._got_session_key:
            following.master.pass_on_session_key()
        self._for_observers = []
        following.acknowledge()

    def _accepts_observers(self) -> bool:
        """Whether this server is an observer master or a relay once it serves."""
        if self.neighbors is not None:
            return self.relay is None
        return self.state.settings.observer_master and not self.observer

    # ---- packets

    def received(self, conn: int, packets: Sequence[Packet]) -> None:
        following = self.following
        if conn == self.conn:
            if following is not None:
                following.leader_heard()
            if packets:
                self._received_from_leader(conn, packets)
        elif following is not None and conn == following.reports.side:
            try:
                following.received_on_side(conn, packets)
            except Malformed as fault:
                self.leave(str(fault))
            following.pass_on_mark()
        elif following is not None and following.master is not None:
            following.master.received(conn, packets)

    def _received_from_leader(self, conn: int, packets: Sequence[Packet]) -> None:
        self.heard_ms = self.state.now_ms
        try:
            taken = 0
            while taken < len(packets) and self.phase not in _STREAMING:
                self._handshake_packet(conn, packets[taken])
                taken += 1
                if self.conn is None:
                    return
            if taken < len(packets):
                self._stream(packets[taken:] if taken else packets)
        except (PeerFault, Malformed) as fault:
            if isinstance(fault, Diverged):
                self.halt = str(fault)
            self.leave(str(fault))

    def _handshake_packet(self, conn: int, packet: Packet) -> None:
        kind, zxid, _data, _authinfo = packet
        if self.phase is LearnerPhase.DISCOVERY:
            if kind != Kind.LEADER_INFO:
                raise PeerFault(f"{name(kind)} instead of LEADERINFO")
            self._leader_info(epoch_of(zxid))
        elif self.phase is LearnerPhase.HEAD:
            if kind != Kind.PING or self.relay is None:  # a relay pings an observer that must wait
                self._head(conn, kind, zxid)
        elif self.phase is LearnerPhase.RECEIVING:
            raise DriverFault("packets arrived before the snapshot was received")
        else:
            raise PeerFault(f"{name(kind)} in phase {self.phase.name}")

    def _stream(self, packets: Sequence[Packet]) -> None:
        """Process the leader's packets in order, with proposals and commits in batches."""
        txns: list[Txn] = []
        received, committed = self.catch_up.received(), self.committed
        skip_upto = self._skip_upto
        for packet in packets:
            kind, zxid, data, _ = packet
            if kind == Kind.PROPOSAL and (not self.observer or self.following is None):
                if zxid <= skip_upto:
                    continue
                if zxid != received + 1:
                    _check_later_epoch(zxid, received, "PROPOSAL")
                txns.append((zxid, data or b""))
                received = zxid
            elif kind == Kind.COMMIT and (not self.observer or self.following is None):
                if zxid <= skip_upto:
                    continue
                if zxid != committed + 1:
                    _check_later_epoch(zxid, committed, "COMMIT")
                if zxid > received:
                    raise PeerFault(f"COMMIT of {text(zxid)}, which was not proposed")
                committed = zxid
            elif kind == Kind.INFORM and self.observer:
                if zxid <= skip_upto:
                    continue
                if zxid != received + 1:
                    _check_later_epoch(zxid, received, "INFORM")
                if committed != received:
                    raise PeerFault(f"INFORM of {text(zxid)} before COMMIT of {text(received)}")
                txns.append((zxid, data or b""))
                received = committed = zxid
            else:
                self._take(txns, committed)
                txns = []
                self._control_packet(packet)
                if self.over is not None:
                    return
                received, committed = self.catch_up.received(), self.committed
        self._take(txns, committed)

    def _take(self, txns: list[Txn], committed: int) -> None:
        """Log a batch of proposals, and record `committed` as the zxid of the last COMMIT."""
        self.committed = committed
        if self.following is not None:
            self.following.take(txns, committed)
        elif txns:
            self.catch_up.take(txns)
            if self._accepts_observers():
                if self.phase is not LearnerPhase.SYNCING:
                    committed = min(committed, self.state.positions.logged)
                self._for_observers = [
                    txn for txn in self._for_observers + txns if txn[TXN_ZXID] > committed
                ]

    def _control_packet(self, packet: Packet) -> None:
        kind, zxid, data, _ = packet
        following = self.following
        if kind == Kind.NEW_LEADER and self.phase is LearnerPhase.SYNCING:
            self._new_leader(zxid, data)
        elif kind == Kind.UP_TO_DATE and self.phase is LearnerPhase.WAITING:
            self._up_to_date(data)
        elif kind == Kind.IDENTITY:
            self.catch_up.take_identity(zxid, data)
            if following is not None and following.master is not None:
                following.master.learners.announce_identity()
        elif kind == Kind.SESSION_KEY:
            self._got_session_key = True
            keys.take_key(self.state, packet)
            if following is not None and following.master is not None:
                following.master.pass_on_session_key()
        elif kind in (Kind.COMMIT_AND_ACTIVATE, Kind.INFORM_AND_ACTIVATE):
            self._commit_reconfiguration(packet)
        elif following is None:
            if kind in (Kind.NEW_LEADER, Kind.UP_TO_DATE, Kind.DIFF, Kind.TRUNC, Kind.SNAP):
                raise PeerFault(f"{name(kind)} in phase {self.phase.name}")
            # Others are ignored: the leader wants no answer to a PING before it has the ACK.
        elif kind == Kind.HAND_OVER and data is not None:
            successor, last_zxid, round_, epoch = read_appointed(data)
            self.appointed = Vote(successor, last_zxid, round_, epoch)
            self.conn = None  # the leader closes it
            self.leave(f"server {self.leader} has handed over to {successor}")
        else:
            following.received(packet)

    def _commit_reconfiguration(self, packet: Packet) -> None:
        """Handle COMMITANDACTIVATE or INFORMANDACTIVATE. Leave if the new configuration changes the
        leader or this server's role."""
        state, master = self.state, self.master
        kind, zxid, data, authinfo = packet
        leader = read_long(data, name(kind))
        if master is not None:
            master.activated(zxid, leader)
        if kind == Kind.COMMIT_AND_ACTIVATE:
            self._stream([(Kind.COMMIT, zxid, None, authinfo)])
        else:
            assert data is not None
            self._stream([(Kind.INFORM, zxid, data[8:], authinfo)])
        state.out.append(ReconfigCommitted(zxid, leader))
        if not state.settings.reconfig_enabled or self.following is None:
            return
        if state.last_seen.version != zxid:
            raise PeerFault(f"{text(zxid)} was committed as a reconfiguration but is not one")
        state.activate()
        observer = role_of(state.sid, state.committed) == OBSERVER
        if leader != self.leader or observer != self.observer:
            self.appointed = Vote(leader, zxid, 0, self.epoch)
            self.leave("the new configuration changes the leader or this server's role")

    def _send(self, packet: Packet) -> None:
        assert self.conn is not None
        self.state.out.append(SendPackets(self.conn, (packet,)))

    def appended(self) -> None:
        """Acknowledge the newly durable proposals, and emit `Committed` for the committed ones."""
        if self.following is not None:
            self.following.acknowledge()
            self.following.deliver()

    # ---- connections

    def connected(self, conn: int) -> None:
        if self.following is not None and self.following.reports.connecting:
            self.following.side_connected(conn)
        elif self.phase is LearnerPhase.CONNECTING:
            self._introduce(conn)
        else:
            raise DriverFault("a second connection to the leader")

    def connect_failed(self, reason: str) -> None:
        following = self.following
        if following is not None and following.reports.connecting:
            following.warn(f"no side connection: {reason}")
            if self.relay is None:
                following.reports.connect_failed()
            else:
                self.leave("no side connection")
        elif self.phase is LearnerPhase.CONNECTING:
            self.leave(reason)

    def receiving(self, conn: int) -> None:
        master = self.master
        if conn == self.conn:
            self.heard_ms = self.state.now_ms
            if self.following is not None:
                self.following.leader_heard()
        elif master is not None:
            master.receiving(conn)

    def disconnected(self, conn: int, reason: str) -> None:
        reports, master = self.reports, self.master
        if conn == self.conn:
            self.conn = None
            self.leave(reason or LEADER_CLOSED)
        elif reports is not None and conn == reports.side:
            reports.disconnected()
        elif master is not None:
            master.learners.disconnected(conn)

    def neighbor_heard(self, sid: int, status: Status | None, *, answered: bool) -> None:
        """Record the status of `sid` in this region, from its query or (`answered`) its answer."""
        if answered and self.following is not None:
            self.following.probed(sid, status)
        if self.neighbors is not None:
            self.neighbors.heard(sid, status, answered=answered)
            self._choose()

    # ---- time

    def tick(self) -> None:
        state, master = self.state, self.master
        if master is not None:
            master.tick()
        limit_ms = state.settings.init_ms if self.following is None else state.settings.sync_ms
        if state.now_ms - self.heard_ms > limit_ms and self.phase not in _UNTIMED:
            self.abandon(f"the leader is silent in phase {self.phase.name}")
            return
        if self.neighbors is not None:
            self.neighbors.tick(() if master is None else master.relayed())
            self._choose()
            self._watch_relay(self.neighbors)
        if self.following is not None and self.over is None:
            reason = self.following.tick(self.heard_ms)
            if reason is not None:
                self.abandon(reason)

    def _watch_relay(self, neighbors: Neighbors) -> None:
        """Until the relay's heartbeats begin, check it with status queries, and leave if it is
        silent. A relay that has heartbeats turned off is not checked."""
        reports = self.reports
        uses_side = reports is not None and reports.leader_committed > 0
        if self.over is None and self.heartbeats is None and not uses_side:
            silence = neighbors.call_relay(self.heard_ms)
            # Another process reads a snapshot, so its bytes do not end the silence.
            timeouts = RELAY_TIMEOUTS * (2 if self.phase is LearnerPhase.RECEIVING else 1)
            if silence is not None and silence.overdue(self.state.now_ms, timeouts):
                self.abandon("no answer")

    def suspects(self) -> bool:
        """Whether the leader's heartbeats are overdue. A relay's heartbeats do not count."""
        heartbeats = self.heartbeats if self.relay is None and self.over is None else None
        return heartbeats is not None and heartbeats.overdue(self.state.now_ms)

    def lease_ms(self) -> int:
        """The time until which clients may be served without hearing from the leader again."""
        heard_ms = self.heard_ms
        if self.relay is not None and self.following is not None:
            heard_ms = min(heard_ms, self.following.reports.marked_ms)
        return heard_ms + self.state.settings.sync_ms


def _check_later_epoch(zxid: int, before: int, packet_name: str) -> None:
    """Raise PeerFault unless `zxid` is in a later epoch than `before`. Call this at a zxid gap."""
    if epoch_of(zxid) <= epoch_of(before):
        raise PeerFault(f"{packet_name} of {text(zxid)} after {text(before)}")
