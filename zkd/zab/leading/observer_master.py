"""An observer master: a follower, or a region's relay, that acts as the leader of observers.

It synchronizes an observer from its own log and tree, and then sends an INFORM for each transaction
that is delivered here. It forwards the observers' requests and session touches as its own, and
passes on commits and the answers to syncs in the leader's order.

An observer from a faster follower may be ahead within the epoch. All its transactions are
committed, so it waits until this server has caught up, where Apache ZooKeeper would send TRUNC.

Source: `ObserverMaster.java`; docs/development/quorum-protocol.md 10 and zab.md, "Relays".
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import Final

from zkd.base.jute import txn
from zkd.base.jute.codec import Malformed
from zkd.base.jute.neighbors import RELAYED_VERSION, feeds, moved
from zkd.base.jute.protocol import Op
from zkd.base.jute.quorum import (
    Authinfo,
    Kind,
    LearnerInfo,
    Packet,
    designate,
    holders,
    name,
    read_holders,
    read_request,
    read_revalidate,
    revalidated,
)
from zkd.zab.faults import DriverFault, PeerFault
from zkd.zab.history import LoggedHistory
from zkd.zab.inputs import TXN_ZXID, Txn
from zkd.zab.leading.key_holders import key_holders
from zkd.zab.leading.learner_handler import FORWARDING, HandlerPhase, LearnerHandler
from zkd.zab.leading.learners import Learners
from zkd.zab.leading.synchronize import WithBodies
from zkd.zab.learning.reports import SessionReports, Upstream
from zkd.zab.outputs import Moved, SendInforms, SendPackets
from zkd.zab.state import PeerState
from zkd.zab.zxid import counter_of, epoch_of, start_of, text

HERE: Final = -1
"""Stands for a client of the observer master itself, in place of an observer's connection."""

_TYPE_OFFSET: Final = txn.HEADER_BYTES - 4
_CLOSE_SESSION: Final = Op.CLOSE_SESSION.to_bytes(4, "big", signed=True)


class ForwardedSessions:
    """Tracks which observer of an observer master owns each session.

    The leader sees only the observer master as the owner. So the observer master itself refuses
    writes from an observer that the client has left, in the order in which it forwards them.
    """

    def __init__(self) -> None:
        self.known: dict[int, int] = {}
        """The connection that has last created or revalidated each session; HERE if local."""

    def admits(self, session: int, op: int, conn: int) -> bool:
        """Whether `conn` may write for `session`. A createSession makes `conn` the owner."""
        if op == Op.CREATE_SESSION:
            self.known[session] = conn
        return op == Op.SYNC or self.known.get(session, conn) == conn

    def claim(self, session: int, conn: int) -> None:
        self.known[session] = conn

    def forget(self, session: int) -> None:
        self.known.pop(session, None)

    def forget_closed(self, txns: Sequence[Txn]) -> None:
        for _, body in txns:
            if body.startswith(_CLOSE_SESSION, _TYPE_OFFSET):
                self.forget(int.from_bytes(body[:8], "big", signed=True))


def _runs_zkd(handler: LearnerHandler) -> bool:
    """Whether an observer runs zkd rather than Apache ZooKeeper, and so understands MOVED."""
    return handler.relayed or handler.identity is not None


class ObserverMaster:
    """The part of a learner that acts as the leader of observers. Outputs go to `state.out`."""

    def __init__(
        self,
        state: PeerState,
        epoch: int,
        upstream: Upstream,
        reports: SessionReports,
        *,
        relay: bool = False,
    ) -> None:
        self._state = state
        self._epoch = epoch
        self._upstream = upstream
        self._reports = reports
        self.relay = relay
        """This server relays the leader's stream to the other observers of its region."""
        learners = Learners(state)
        self.learners = learners
        self.handlers = learners.handlers
        self.owners = ForwardedSessions()
        self._revalidating: dict[int, list[int]] = {}
        """By session: the connections, or HERE, whose REVALIDATE the leader has not answered."""

        self._informed = state.positions.stored
        """The last zxid that the observers were sent."""
        self._bodies: dict[int, bytes] = {}
        """The proposals that are not yet sent to the observers, by zxid."""
        self._unlogged: deque[Txn] = deque()
        """The transactions that the observers were sent, and that are not durable here yet."""
        self._activations: dict[int, int] = {}
        """The leader named by each committed reconfig that is not yet sent to the observers."""

        self._next_ping_ms = state.now_ms + state.settings.tick_ms // 2
        self._busy_until_ms = 0
        self._announced_mark = state.freshness.latest
        self._announced_observers: list[int] = []
        """The observers that were last reported to the leader as served by this server."""
        self._announced_holders: dict[int, bool] | None = None
        """The content of the last KEYHOLDERS; None if the leader knows no session keys."""

    # ---- from the leader

    def proposed(self, txns: Sequence[Txn]) -> None:
        """Hold the leader's proposals until they are committed and can go to the observers."""
        self._bodies.update(txns)
        if self.relay and self._state.now_ms >= self.learners.next_beat_ms:
            self._beat()

    def activated(self, zxid: int, leader: int) -> None:
        """Record that proposal `zxid` is a reconfiguration, after which `leader` leads."""
        self._activations[zxid] = leader

    def delivered(self) -> None:
        """Send the observers the transactions that are now delivered here."""
        self._inform_upto(self._state.positions.delivered)
        self._admit_waiting()

    def _inform_upto(self, upto: int) -> None:
        bodies = self._bodies
        txns: list[Txn] = []
        while bodies:
            zxid = next(iter(bodies))
            if zxid > upto:
                break
            txns.append((zxid, bodies.pop(zxid)))
        self._informed = max(self._informed, upto)
        unlogged, logged = self._unlogged, self._state.positions.logged
        if upto > logged:
            unlogged.extend(txns)
        while unlogged and unlogged[0][TXN_ZXID] <= logged:
            unlogged.popleft()
        if self.owners.known:
            self.owners.forget_closed(txns)
        conns = [handler.conn for handler in self.handlers.values() if handler.phase in FORWARDING]
        batch: list[Txn] = []
        for transaction in txns:
            zxid, body = transaction
            leader = self._activations.pop(zxid, None)
            if leader is None:
                batch.append(transaction)
                continue
            self._inform(conns, batch)
            batch = []
            packet = (Kind.INFORM_AND_ACTIVATE, zxid, designate(leader, body), None)
            for conn in conns:
                self.learners.send(conn, packet)
        self._inform(conns, batch)

    def _inform(self, conns: list[int], txns: list[Txn]) -> None:
        if conns and txns:
            self._state.out.append(SendInforms(conns, txns))

    def revalidated(self, session: int, valid: bool) -> bool:
        """Forward the leader's REVALIDATE answer to the observer that asked; False if none did."""
        if not valid:
            self.owners.forget(session)
        conns = self._revalidating.get(session)
        if conns is None:
            return False
        conn = conns.pop(0)
        if not conns:
            del self._revalidating[session]
        self.learners.send(conn, (Kind.REVALIDATE, -1, revalidated(session, valid), None))
        return conn != HERE

    def synced(self, conn: int, zxid: int, note: bytes | None = None) -> None:
        """Answer the sync of the observer at `conn`, after sending all commits up to `zxid`."""
        self._inform_upto(zxid)
        self.learners.send(conn, (Kind.SYNC, 0, note, None))

    def pass_on_mark(self) -> None:
        """As a relay, pass the leader's last announced committed zxid to the observers at once."""
        if self.relay and self._announced_mark != self._state.freshness.latest:
            self._announce_commit()

    def _announce_commit(self) -> None:
        mark = self._announced_mark = self._state.freshness.latest
        age_ms = 0 if mark is None else self._state.now_ms - mark.at_ms
        self.learners.announce_commit(max(self._informed, self._reports.leader_committed), age_ms)

    def pass_on_session_key(self) -> None:
        """Send the observers the leader's session key, and report from now on which have it."""
        self.learners.announce_session_key()
        if self._announced_holders is None:
            self._announced_holders = {}

    def _announce_holders(self) -> None:
        """Report to the leader which observers have stored the session key, if that has changed."""
        found = key_holders(self._state, self.learners)
        if self._announced_holders is not None and found != self._announced_holders:
            self._announced_holders = found
            self._upstream.send((Kind.KEY_HOLDERS, 0, holders(found), None))

    def leader_is_busy(self) -> None:
        """Warn the observers that heartbeats may pause while the leader handles a large write."""
        now_ms = self._state.now_ms
        is_news = now_ms >= self._busy_until_ms
        self._busy_until_ms = now_ms + self._state.settings.sync_ms
        if self.relay and is_news:
            self._beat()

    # ---- sessions

    def revalidates(self, session: int, conn: int) -> None:
        """Record that `conn` (an observer, or HERE) awaits the revalidation of `session`."""
        self._revalidating.setdefault(session, []).append(conn)
        self.owners.claim(session, conn)

    def without_moved(
        self, requests: Sequence[tuple[bytes, Authinfo]]
    ) -> list[tuple[bytes, Authinfo]]:
        """Return the `requests` of this server's clients that may go to the leader. A request whose
        session has moved to an observer is refused with `Moved`."""
        kept = []
        for request in requests:
            data, _ = request
            session, cxid, op, _body = read_request(data)
            if self.owners.admits(session, op, HERE):
                kept.append(request)
            else:
                self._state.out.append(Moved(session, cxid))
        return kept

    # ---- from the observers

    def relayed(self) -> list[int]:
        """The IDs of the connected observers that use this server as their region's relay."""
        handlers = self.handlers.values()
        return [handler.sid for handler in handlers if handler.relayed and handler.sid is not None]

    def received(self, conn: int, packets: Sequence[Packet]) -> None:
        if self.learners.received_on_side(conn, packets, self._reports.ask):
            return
        handler = self.handlers.get(conn)
        if handler is None:
            return
        try:
            for packet in packets:
                if handler.phase is HandlerPhase.LIVE:
                    self._live_packet(handler, packet)
                else:
                    self._handshake_packet(handler, packet)
        except (PeerFault, Malformed) as fault:
            self.learners.drop(handler, str(fault))

    def receiving(self, conn: int) -> None:
        """Restart the deadline of an observer whose connection makes progress."""
        handler = self.handlers.get(conn)
        if handler is not None and handler.phase in (HandlerPhase.SYNC, HandlerPhase.LIVE):
            handler.enter(handler.phase)

    def _handshake_packet(self, handler: LearnerHandler, packet: Packet) -> None:
        kind, zxid, data, _ = packet
        if handler.phase is HandlerPhase.INFO and kind == Kind.OBSERVER_INFO:
            self._observer_info(handler, LearnerInfo.read(data))
        elif handler.phase is HandlerPhase.ACK_EPOCH and kind == Kind.ACK_EPOCH:
            handler.last_zxid = zxid
            handler.enter(HandlerPhase.READY)
            self._synchronize(handler)
        elif handler.phase is HandlerPhase.SYNC and kind == Kind.ACK:
            handler.new_leader_acknowledged(self._informed)
            handler.send_up_to_date()
        else:
            raise PeerFault(f"{name(kind)} in phase {handler.phase.name}")

    def _observer_info(self, handler: LearnerHandler, info: LearnerInfo) -> None:
        if info.config_version > self._state.committed.version:
            raise PeerFault("the observer's configuration is newer")
        handler.take_identity(info.sid or 0, info.identity, named=True)
        handler.relayed = info.protocol_version == RELAYED_VERSION
        if handler.relayed and not self.relay:
            raise PeerFault("the observer expects a relay, but this server is not one")
        if _runs_zkd(handler) and info.sid is not None:
            self.learners.reconnected(info.sid, dead=False)
        handler.sid, handler.observer = info.sid, True
        handler.send_leader_info(self._epoch)

    def _live_packet(self, handler: LearnerHandler, packet: Packet) -> None:
        kind, zxid, data, _ = packet
        handler.reply_ms = self._state.now_ms + self._state.settings.sync_ms
        if kind == Kind.REQUEST:
            session, cxid, op, _body = read_request(data)
            if not self.owners.admits(session, op, handler.conn) and _runs_zkd(handler):
                handler.send((Kind.MOVED, 0, moved(session, cxid), None))
            elif op == Op.SYNC:
                self._upstream.send_sync(packet, handler.conn, 0)
            else:
                self._upstream.send(packet)
        elif kind == Kind.REVALIDATE:
            session, _timeout_ms = read_revalidate(data)
            self.revalidates(session, handler.conn)
            self._upstream.send(packet)
        elif kind == Kind.PING:
            self.learners.touch_sessions(handler, data)
        elif kind == Kind.KEY_HOLDERS:
            handler.key_holders = read_holders(data)
        elif kind == Kind.HAND_OVER:  # an operator's request at the observer
            self._upstream.send(packet)
        elif kind == Kind.ACK and counter_of(zxid):
            raise PeerFault("unexpected ACK: observers do not acknowledge proposals")

    # ---- an observer's synchronization

    def _synchronize(self, handler: LearnerHandler) -> None:
        """Begin to synchronize an observer. It must wait if it is ahead of this server, or if this
        relay has too many transfers under way. Raises PeerFault."""
        end, epoch = self._informed, self._epoch
        processed = max(end, start_of(epoch))
        if handler.last_zxid > processed and epoch_of(handler.last_zxid) == epoch:
            return
        decision = handler.choose_sync(self._history(), end, processed)
        if handler.relayed and self.learners.is_throttled(decision.transfer):
            return  # if refused, it would fetch the data from the leader
        self.learners.check_throttle(decision.transfer)
        handler.begin_sync(decision)
        if decision.kind != Kind.SNAP:
            self._finish_sync(handler, decision.after)

    def _admit_waiting(self) -> None:
        for handler in self.learners.in_phase(HandlerPhase.READY):
            try:
                self._synchronize(handler)
            except PeerFault as fault:
                self.learners.drop(handler, str(fault))

    def snapshot_started(self, conn: int, zxid: int) -> None:
        if conn not in self.handlers:
            return
        if zxid > self._readable_end():
            raise DriverFault(f"the snapshot is at {text(zxid)}, which is not delivered")
        self._finish_sync(self.handlers[conn], zxid)

    def _finish_sync(self, handler: LearnerHandler, after: int) -> None:
        unlogged = [one for one in self._unlogged if one[TXN_ZXID] > after]
        handler.send_history(after, self._readable_end(), unlogged)
        handler.send_new_leader(self._epoch, self._history())
        self._announce_holders()

    def _readable_end(self) -> int:
        """The last zxid that may be read from the log to synchronize an observer."""
        return min(self._informed, self._state.positions.logged)

    def _history(self) -> LoggedHistory:
        """The log, continued by what the observers were sent ahead of the disk."""
        history = self._state.history
        return WithBodies(history, dict(self._unlogged)) if self._unlogged else history

    # ---- time

    def tick(self) -> None:
        now_ms = self._state.now_ms
        self.learners.drop_overdue()
        self._announce_holders()
        if now_ms >= self._next_ping_ms:
            self._next_ping_ms = now_ms + self._state.settings.tick_ms // 2
            for handler in self.handlers.values():
                waits = handler.relayed and handler.phase is HandlerPhase.READY
                if waits or handler.phase in FORWARDING:
                    handler.send((Kind.PING, self._informed, None, None))
            self._announce_commit()
        if self.relay:
            self._beat()
            self._admit_waiting()
            self._announce_observers()

    def _beat(self) -> None:
        self.learners.beat(busy=self._state.now_ms < self._busy_until_ms, relayed_only=True)

    def _announce_observers(self) -> None:
        """Report to the leader which observers this relay serves, if they have changed."""
        side, fed = self._reports.side, self.learners.forwarding(observers=True)
        sids = [handler.sid or 0 for handler in fed if handler.relayed]
        if side is not None and sids != self._announced_observers:
            self._announced_observers = sids
            self._state.out.append(SendPackets(side, ((Kind.FEEDS, 0, feeds(sids), None),)))
