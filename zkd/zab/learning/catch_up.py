"""A learner's startup: it accepts the epoch, syncs with the leader and awaits confirmation.

    (CHOOSING ->) CONNECTING -> DISCOVERY -> PROMISING -> HEAD -> (RECEIVING ->) SYNCING
    -> PERSISTING -> WAITING -> BROADCAST

    ACKEPOCH leaves only after acceptedEpoch is durable (PROMISING is over)
    NEWLEADER is acknowledged only after all that came before it and currentEpoch are durable
    committed <= received: up to where the leader has sent COMMIT
    nothing is committed by this connection before UPTODATE

A leader that is not established yet sends all of its log as PROPOSAL and COMMIT: only UPTODATE says
that a quorum has it. It then confirms what this server had at DIFF, TRUNC or SNAP and every COMMIT
since; a proposal under way that came before NEWLEADER still waits for its own COMMIT.

After DIFF or TRUNC rows are handed to the disk as they come, also before NEWLEADER: a server that
crashes between holds a longer log under its old epoch, of a leader whose history held all that was
committed. After SNAP they are held back, and take their place with the snapshot and the epoch in
one step at NEWLEADER: the snapshot may be older than what this server has acknowledged.

Differences from Apache ZooKeeper: a gap between proposals ends the connection in every phase (the
log must have none); what a Java server leaves by exiting, this one leaves by closing.
Source: `Learner.java`, `Follower.java`, `Observer.java`; docs/development/quorum-protocol.md 7
and 8.
"""

from __future__ import annotations

import enum
from collections.abc import Sequence
from typing import Final

from zkd.base.jute.codec import Malformed
from zkd.base.jute.neighbors import RELAYED_VERSION
from zkd.base.jute.quorum import PROTOCOL_VERSION, Kind, LearnerInfo, Packet, name
from zkd.config.servers import OBSERVER, Membership, ServerLine, parse_membership
from zkd.zab.electing.lists import Served, lists_in, share_a_server
from zkd.zab.electing.votes import ServerState, Vote
from zkd.zab.faults import DriverFault, PeerFault
from zkd.zab.inputs import Txn
from zkd.zab.leading import admission
from zkd.zab.leading.observer_master import ObserverMaster
from zkd.zab.learning.neighbors import Neighbors, has_observers
from zkd.zab.outputs import (
    Close,
    Connect,
    LeaderBelow,
    PutAside,
    SendPackets,
    Serving,
    Warned,
)
from zkd.zab.quorum import verifier_of
from zkd.zab.reconfiguration import is_participant, last_configuration, role_of
from zkd.zab.state import PeerState
from zkd.zab.zxid import epoch_of, is_new_epoch, text


class LearnerPhase(enum.Enum):
    CHOOSING = enum.auto()  # an observer asks its neighbors (`neighbors.py`)
    CONNECTING = enum.auto()
    DISCOVERY = enum.auto()  # LEADERINFO is to come
    PROMISING = enum.auto()  # acceptedEpoch goes to the disk
    HEAD = enum.auto()  # DIFF, TRUNC or SNAP is to come
    RECEIVING = enum.auto()  # the snapshot is read
    SYNCING = enum.auto()  # NEWLEADER is to come
    PERSISTING = enum.auto()  # all of that and currentEpoch go to the disk
    WAITING = enum.auto()  # UPTODATE is to come
    BROADCAST = enum.auto()
    OVER = enum.auto()


_HEARING = {
    LearnerPhase.DISCOVERY,
    LearnerPhase.HEAD,
    LearnerPhase.SYNCING,
    LearnerPhase.WAITING,
    LearnerPhase.BROADCAST,
}
"""The leader may not be silent. In the others this server's own disk, or the driver, is awaited."""
_STREAM: Final = (
    LearnerPhase.BROADCAST,
    LearnerPhase.SYNCING,
    LearnerPhase.PERSISTING,
    LearnerPhase.WAITING,
)


class CatchUp:
    """Steps of a learner until it serves; writes to `state.out`.

    `over`: why it follows no more. `halt`: why this server cannot go on with its own state.
    """

    def __init__(
        self, state: PeerState, leader: int, *, observer: bool, line: ServerLine | None = None
    ) -> None:
        """`line`: where the leader is, if this server's own configuration does not name it."""
        assert state.settled, "a learner knows what its log holds"
        self.state = state
        self.leader = leader
        self._line = line
        self.observer = observer
        self.role = ServerState.OBSERVING if observer else ServerState.FOLLOWING
        self.phase = LearnerPhase.CONNECTING
        self.over: str | None = None
        self.halt: str | None = None
        self.appointed: Vote | None = None
        """Whom to follow next, or that this server leads: the leader has handed over."""
        self.conn: int | None = None
        self.head: int | None = None
        """How it is brought up to date: Kind.DIFF, TRUNC or SNAP, once the leader has said."""
        self.epoch = 0
        self.committed = 0
        """COMMIT has come up to here; before UPTODATE it is not more than a promise."""
        self.acked = 0
        self.heard_ms = state.now_ms
        """When the leader was last heard of."""
        self._skip_upto = 0  # proposals that the snapshot holds already
        self._snapshot: int | None = None  # received, and not installed yet
        self._held: list[Txn] = []  # what follows it
        self._under_way: list[Txn] = []  # for the observers: not delivered at UPTODATE
        self._mark = 0  # what must be durable before NEWLEADER is acknowledged
        self._had_committed = state.positions.committed
        self._wants_tree = not state.sound or leader == state.doubts
        """This server's log is good, and its tree is not."""
        self.master: ObserverMaster | None = None
        """For the observers of this follower, once it serves."""
        self._list: Membership | None = None
        """By which the leader counts majorities, if it has said so."""
        self.introduced = False
        """The leader has sent its identity."""
        self._leader_is_new = False
        """The leader was elected without this ensemble's ID: its data may be another one's."""
        self._shared = -1
        """The last zxid that the leader's log shares with this log; -1 if that is not known."""
        self.neighbors: Neighbors | None = None
        """The other members of the region, if they share a stream from another region."""
        region = state.settings.region
        if leader not in region and (len(region) > 1 if observer else has_observers(state)):
            self.neighbors = Neighbors(state, leader, voter=not observer)
        if self.neighbors is not None and observer:
            self.phase = LearnerPhase.CHOOSING
            self._choose()
        else:
            self._connect()

    @property
    def in_discovery(self) -> bool:
        """Whether ACKEPOCH has not been sent yet."""
        return self.phase.value <= LearnerPhase.PROMISING.value

    # ---- the way to the leader

    @property
    def relay(self) -> int | None:
        """The neighbor that feeds this observer."""
        chosen = None if self.neighbors is None else self.neighbors.relay
        return None if chosen is None else chosen.sid

    @property
    def _feeds_others(self) -> bool:
        """Whether this server takes in observers once it serves."""
        if self.neighbors is not None:
            return self.relay is None
        return self.state.settings.observer_master and not self.observer

    def _connect(self) -> None:
        relay = self.relay
        self._enter(LearnerPhase.CONNECTING)
        self.state.out.append(
            Connect(self.leader, self._line) if relay is None else Connect(relay, relay=True)
        )

    def _choose(self) -> None:
        """Connect when the neighbors allow it; leave if a neighbor is to feed the region."""
        neighbors = self.neighbors
        if neighbors is None or self.over is not None:
            return
        if neighbors.choosing:
            if neighbors.choose():
                self._connect()
        elif neighbors.outdated:
            self._lose("a member of the region names another leader for this epoch")
        elif (better := neighbors.better()) is not None:
            self.state.failures.left_for = better
            self._lose(f"server {better} also has a stream for this region, and is to feed it")

    # ---- discovery

    def connected(self, conn: int) -> None:
        if self.phase is not LearnerPhase.CONNECTING:
            raise DriverFault("a second connection to the leader")
        state = self.state
        self.conn = conn
        identity = b"" if state.identity is None else state.identity.text().encode()
        version = PROTOCOL_VERSION if self.relay is None else RELAYED_VERSION
        info = LearnerInfo(state.sid, version, state.committed.version, identity).encode()
        kind = Kind.OBSERVER_INFO if self.observer else Kind.FOLLOWER_INFO
        self._send((kind, state.highest_epoch << 32, info, None))
        self._enter(LearnerPhase.DISCOVERY)

    def _leader_info(self, packet: Packet) -> None:
        kind, zxid, _, _ = packet
        if kind != Kind.LEADER_INFO:
            raise PeerFault(f"{name(kind)} instead of LEADERINFO")
        state = self.state
        self.epoch = epoch_of(zxid)
        if self.epoch < state.accepted:
            state.out.append(LeaderBelow(self.leader, self.epoch, state.accepted, state.current))
            if self.epoch < state.current:
                state.abstention.refused(self.leader, self.epoch, state.now_ms)
            raise PeerFault(f"epoch {self.epoch} is below the accepted epoch {state.accepted}")
        if self.epoch == state.accepted:
            self._acknowledge_epoch(-1)
        else:
            self._enter(LearnerPhase.PROMISING)
            state.save_epochs(self.epoch, state.current)

    def _acknowledge_epoch(self, current: int) -> None:
        """`current`: -1 if this server has promised the epoch before. Then the leader does not
        count it, and it may say that it has nothing, to be given a snapshot."""
        state = self.state
        zxid = -1 if current == -1 and self._wants_tree else state.last_zxid
        data = current.to_bytes(4, "big", signed=True)
        self._send((Kind.ACK_EPOCH, zxid, data, None))
        self._enter(LearnerPhase.HEAD)
        if self.neighbors is not None:
            self.neighbors.fetches()

    def epochs_saved(self) -> None:
        state = self.state
        if self.phase is LearnerPhase.PROMISING and state.accepted == self.epoch:
            self._acknowledge_epoch(state.current)
        elif self.phase is LearnerPhase.PERSISTING and state.current == self.epoch:
            if state.positions.logged < self._mark:
                raise DriverFault("epochs were saved before what was appended")
            self._send((Kind.ACK, self.epoch << 32, None, None))
            self._enter(LearnerPhase.WAITING)

    # ---- the leader's history

    def _head(self, packet: Packet) -> None:
        kind, zxid, _, _ = packet
        state, positions = self.state, self.state.positions
        self.head = kind
        if kind == Kind.SNAP:
            assert self.conn is not None
            self._enter(LearnerPhase.RECEIVING)
            state.receive_snapshot(self.conn, zxid)
            return
        if kind not in (Kind.DIFF, Kind.TRUNC):
            raise PeerFault(f"{name(kind)} instead of DIFF, TRUNC or SNAP")
        if not state.trusted:
            raise PeerFault(f"{name(kind)} although a snapshot is required")
        if self._wants_tree:
            self._connect_again()
            return
        if kind == Kind.TRUNC and zxid < positions.received and not self._truncate(zxid):
            return
        self.committed = positions.received
        self._enter(LearnerPhase.SYNCING)

    def _connect_again(self) -> None:
        """The leader knows by now what this server has logged, and its history holds it. Only its
        tree is of use here: the second time it is asked for that."""
        assert self.conn is not None
        self.state.out.append(Close(self.conn, "a snapshot is required"))
        self.conn = self.head = None
        self._connect()

    def _truncate(self, zxid: int) -> bool:
        """Drop what the leader does not have; False: that cannot be done here."""
        state, committed = self.state, self.state.positions.committed
        if zxid < committed:
            self._behind(f"TRUNC to {text(zxid)}")
            return False
        known = zxid == committed or state.history.has(zxid)
        if is_new_epoch(zxid) and state.history.has(zxid + 1):
            # All of an epoch goes. What is below it came from that epoch's leader.
            zxid = max(state.history.floor(zxid) or 0, committed)
            known = True
        if not known:
            self._stop(f"TRUNC to {text(zxid)}, which is not in the log")
            return False
        state.truncate(zxid)
        return True

    def _behind(self, what: str) -> None:
        """The other side has less than is committed here. An observer may have come from a server
        that is ahead of it, in this very epoch. Otherwise a majority has lost it, or was given
        older files: who has halted because of that, and comes back for a snapshot, goes along."""
        committed = self._had_committed
        if self.observer and epoch_of(committed) == self.epoch:
            raise PeerFault(f"{what}, which is behind {text(committed)} here")
        what = f"{what}, but {text(committed)} is committed here"
        if self.state.trusted:
            self._stop(what)
        else:
            self.state.out.append(Warned(f"{what}: discarded"))
            self._put_aside(what)

    def _put_aside(self, reason: str) -> None:
        if self._had_committed and self.state.identity is not None:
            self.state.out.append(PutAside(self._had_committed, reason))

    def _is_newcomer(self) -> bool:
        """Whether data with a settled ID meet a leader that cannot refuse them, although they have
        never served with any of these members."""
        state = self.state
        if self.introduced or state.identity is None or not state.identity.settled:
            return False
        served = (one.membership for one in state.lists)
        return not any(share_a_server(state.sid, one, state.committed) for one in served)

    def _check_snapshot(self) -> None:
        """A snapshot may be ahead of this server and still lack what is committed here."""
        committed = self._had_committed
        if 0 <= self._shared < committed and not is_new_epoch(committed):
            shared = f"the leader's history has no transactions between {text(self._shared)}"
            self._put_aside(f"{shared} and {text(committed)}, which is committed here")
        elif self.state.abstention.holds(self.state.now_ms) and self._shared < 0:
            self._put_aside("the data was ahead of a leader that had a quorum")
        elif self._leader_is_new and self._shared < 0:
            self._put_aside(
                "the leader's data had no ensemble ID and shares no known transaction with this "
                "server's data"
            )

    def snapshot_received(self, zxid: int) -> None:
        if self.phase is LearnerPhase.RECEIVING:
            self._snapshot = self.committed = self._skip_upto = zxid
            self._enter(LearnerPhase.SYNCING)

    def snapshot_failed(self, reason: str) -> None:
        if self.phase is LearnerPhase.RECEIVING:
            self._lose(f"the snapshot was not received: {reason}")

    @property
    def _received(self) -> int:
        """The last zxid of this server's history with what the leader has sent."""
        if self._snapshot is None:
            return self.state.positions.received
        return self._held[-1][0] if self._held else self._snapshot

    def _stream(self, packets: Sequence[Packet]) -> None:
        """Proposals and commits, in runs; whatever else is between them."""
        txns: list[Txn] = []
        received, committed = self._received, self.committed
        skip_upto = self._skip_upto
        for packet in packets:
            kind, zxid, data, _ = packet
            if kind == Kind.PROPOSAL and not (
                self.observer and self.phase is LearnerPhase.BROADCAST
            ):
                if zxid <= skip_upto:
                    continue
                if zxid != received + 1:
                    self._check_order(zxid, received, "PROPOSAL")
                txns.append((zxid, data or b""))
                received = zxid
            elif kind == Kind.COMMIT and not (
                self.observer and self.phase is LearnerPhase.BROADCAST
            ):
                if zxid <= skip_upto:
                    continue
                if zxid != committed + 1:
                    self._check_order(zxid, committed, "COMMIT")
                if zxid > received:
                    raise PeerFault(f"COMMIT of {text(zxid)}, which was not proposed")
                committed = zxid
            elif kind == Kind.INFORM and self.observer:
                if zxid <= skip_upto:
                    continue
                if zxid != received + 1:
                    self._check_order(zxid, received, "INFORM")
                if committed != received:
                    raise PeerFault(f"INFORM of {text(zxid)} before COMMIT of {text(received)}")
                txns.append((zxid, data or b""))
                received = committed = zxid
            else:
                self._take(txns, committed)
                txns = []
                self._control(packet)
                if self.over is not None:
                    return
                received, committed = self._received, self.committed
        self._take(txns, committed)

    @staticmethod
    def _check_order(zxid: int, before: int, what: str) -> None:
        """Not the next of its epoch: only the beginning of a later epoch may follow."""
        if epoch_of(zxid) <= epoch_of(before):
            raise PeerFault(f"{what} of {text(zxid)} after {text(before)}")

    def _take(self, txns: list[Txn], committed: int) -> None:
        if txns and self._snapshot is not None:
            self._held += txns
        elif txns:
            self.state.append(txns)
            if self.master is not None:
                self.master.proposed(txns)
        if committed > self.committed:
            self.committed = committed
            if self.phase is LearnerPhase.BROADCAST:
                self.state.commit(committed)
                self._delivered()
        if txns and self.phase is not LearnerPhase.BROADCAST and self._feeds_others:
            self._under_way += txns
            if self.phase is LearnerPhase.SYNCING:
                self._under_way = [txn for txn in self._under_way if txn[0] > self.committed]

    def _control(self, packet: Packet) -> None:
        kind, zxid, data, _ = packet
        if kind == Kind.NEW_LEADER and self.phase is LearnerPhase.SYNCING:
            self._new_leader(zxid, data)
        elif kind == Kind.UP_TO_DATE and self.phase is LearnerPhase.WAITING:
            self._up_to_date(data)
        elif kind == Kind.IDENTITY:
            self._identified(zxid, data)
        elif kind in (Kind.COMMIT_AND_ACTIVATE, Kind.INFORM_AND_ACTIVATE):
            self._activate(packet)
        elif self.phase is not LearnerPhase.BROADCAST:
            if kind in (Kind.NEW_LEADER, Kind.UP_TO_DATE, Kind.DIFF, Kind.TRUNC, Kind.SNAP):
                raise PeerFault(f"{name(kind)} in phase {self.phase.name}")
            # A PING, above all: the leader wants no answer before NEWLEADER is acknowledged.
        else:
            self._live(packet)

    def _identified(self, shared: int, data: bytes | None) -> None:
        self.introduced = True
        self._shared = max(self._shared, shared)
        own, theirs = self.state.identity, admission.read(data)
        if own is not None and own.settled and own.id != theirs.id:
            raise PeerFault(
                f"the leader's data belongs to ensemble {theirs}, but this server's data belongs "
                f"to {own}"
            )
        if shared == admission.UNNAMED and own is not None and own.settled:
            self._leader_is_new = True
        self.state.identify(theirs)
        if self.master is not None:
            admission.announce(self.state, self.master.handlers.values())

    def _new_leader(self, zxid: int, data: bytes | None) -> None:
        state = self.state
        if zxid != self.epoch << 32:
            raise PeerFault(f"NEWLEADER with {text(zxid)} in epoch {self.epoch}")
        lists: tuple[Served, ...] = ()
        if data:
            try:
                config = self._list = parse_membership(data.decode())
                verifier_of(config)
                lists = lists_in(data.decode())
            except ValueError as fault:
                raise PeerFault(f"NEWLEADER with an invalid configuration: {fault}") from fault
            if state.settings.reconfig_enabled:
                self._see(config)
        if self._snapshot is not None and self._is_newcomer():
            self._put_aside(
                f"the data belongs to ensemble {state.identity}, but the leader does not support "
                "ensemble IDs"
            )
            state.forget_identity()
        elif self.committed < self._had_committed:
            self._behind(f"the leader's history ends at {text(self.committed)}")
            if self.over is not None:
                return
        elif self._snapshot is not None:
            self._check_snapshot()
        self.acked = max(self.committed, self.epoch << 32)
        self._mark = self._received
        if self._list is not None:
            state.begin_by(self._list, self.epoch, lists)
        self._enter(LearnerPhase.PERSISTING)
        if self._snapshot is None:
            state.save_epochs(self.epoch, self.epoch)
        else:
            state.install(self._snapshot, self._held, self.committed, self.epoch)
            self._snapshot, self._held = None, []

    def _see(self, config: Membership) -> None:
        """Take the configuration of NEWLEADER. After a snapshot, the reconfiguration before it is
        among the leader's transactions, not in this server's log."""
        state = self.state
        if self._snapshot is not None:
            before = last_configuration([txn for txn in self._held if txn[0] < config.version])
            if before is None or before.version <= state.committed.version:
                state.see(config)
                return
            state.see(before)
        state.see_next(config)

    def _up_to_date(self, offer: bytes | None) -> None:
        state = self.state
        seen = state.last_seen
        state.commit(self.committed)
        # What an epoch begins with is committed by UPTODATE, a reconfiguration by its COMMIT.
        stands = is_new_epoch(seen.version) or seen.version <= self.committed
        changes = state.settings.reconfig_enabled and seen.version > state.committed.version
        if self._list is not None and not changes:
            state.serve_by(self._list, self.epoch)
        if changes and stands:
            state.activate()
            observer = role_of(state.sid, seen) == OBSERVER
            if observer != self.observer or not is_participant(self.leader, seen):
                self._lose("the new configuration changes the leader or this server's role")
                return
        self._skip_upto = 0
        self._send((Kind.ACK, self.epoch << 32, None, None))
        self._enter(LearnerPhase.BROADCAST)
        relayed = self.relay is not None or (self.observer and state.settings.behind_master)
        state.out.append(Serving(self.role, self.epoch, relayed))
        self._serve(offer)
        self._acknowledge()

    # ---- the connection

    def received(self, conn: int, packets: Sequence[Packet]) -> None:
        if self.master is not None and conn != self.conn:
            self.master.received(conn, packets)
            return
        if not packets or not self._leads_to_leader(conn):
            return
        self.heard_ms = self.state.now_ms
        try:
            at = 0
            while at < len(packets) and self.phase not in _STREAM:
                if self.over is not None or not self._leads_to_leader(conn):
                    return
                self._handshake(packets[at])
                at += 1
            if at < len(packets):
                self._stream(packets[at:] if at else packets)
        except (PeerFault, Malformed) as fault:
            self._lose(str(fault))

    def _leads_to_leader(self, conn: int) -> bool:
        """Is this the connection to the leader? Each packet may end that."""
        return conn == self.conn

    def _handshake(self, packet: Packet) -> None:
        if self.phase is LearnerPhase.DISCOVERY:
            self._leader_info(packet)
        elif self.phase is LearnerPhase.HEAD:
            if packet[0] != Kind.PING or self.relay is None:  # a relay may let this server wait
                self._head(packet)
        elif self.phase is LearnerPhase.RECEIVING:
            raise DriverFault("packets arrived before the snapshot was received")
        else:
            raise PeerFault(f"{name(packet[0])} in phase {self.phase.name}")

    def connect_failed(self, reason: str) -> None:
        if self.phase is LearnerPhase.CONNECTING:
            self._lose(reason)

    def disconnected(self, conn: int, reason: str) -> None:
        if self.master is not None:
            self.master.disconnected(conn)
        if conn == self.conn and self.over is None:
            self.conn = None
            self._lose(reason or "the leader has closed the connection")

    def tick(self) -> None:
        if self.master is not None:
            self.master.tick()
        settings = self.state.settings
        silent_ms = self.state.now_ms - self.heard_ms
        limit_ms = settings.sync_ms if self.phase is LearnerPhase.BROADCAST else settings.init_ms
        awaited = self.phase in _HEARING or self.phase is LearnerPhase.CONNECTING
        if awaited and silent_ms > limit_ms:
            self.abandon(f"the leader is silent in phase {self.phase.name}")

    def _enter(self, phase: LearnerPhase) -> None:
        self.phase = phase
        self.heard_ms = self.state.now_ms

    def _send(self, *packets: Packet) -> None:
        assert self.conn is not None
        self.state.out.append(SendPackets(self.conn, packets))

    def abandon(self, reason: str) -> None:
        """Leave a leader that is taken for dead."""
        self._lose(reason, dead=True)

    def _lose(self, reason: str, *, dead: bool = False) -> None:
        if self.relay is not None:
            reason = f"{reason} (through the relay, server {self.relay})"
        self.over = reason
        self.phase = LearnerPhase.OVER
        if self.master is not None:
            self.master.close(reason)
        if self.conn is not None:
            self.state.out.append(Close(self.conn, reason, dead))
            self.conn = None

    def _stop(self, reason: str) -> None:
        self._put_aside(reason)
        self.halt = reason
        self._lose(reason)

    # ---- what the learner that serves makes of it

    def _live(self, packet: Packet) -> None:
        raise NotImplementedError

    def _activate(self, packet: Packet) -> None:
        raise NotImplementedError

    def _acknowledge(self) -> None:
        raise NotImplementedError

    def _delivered(self) -> None:
        raise NotImplementedError

    def _serve(self, offer: bytes | None) -> None:
        raise NotImplementedError
