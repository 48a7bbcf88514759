"""A follower or a relay that serves observers and acts as their leader.

    informed <= delivered: an observer hears what is committed and durable here, nothing else
    what an observer asks for goes to the leader as this server's own, and the answers come back in
    the order of the questions
    commits and the answers to syncs are passed on in the leader's order

It waits for no quorum: its epoch stands. An observer is brought up to date from this server's own
log and tree, then gets an INFORM for each transaction that is delivered here. Bodies are kept from
the proposal until then. What an observer touches, this server has touched.

An observer that comes from a faster follower may be ahead of this one, within the epoch: all that
it has is committed, so it waits until this server has delivered as much. (Apache ZooKeeper's would
tell it to truncate.)

Source: `ObserverMaster.java`; docs/development/quorum-protocol.md 10; for relays
docs/development/regions.md.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from zkd.base.jute.codec import Malformed
from zkd.base.jute.neighbors import RELAYED_VERSION, feeds, moved
from zkd.base.jute.protocol import Op
from zkd.base.jute.quorum import (
    PROTOCOL_VERSION,
    Authinfo,
    Kind,
    LearnerInfo,
    Packet,
    designate,
    name,
    read_request,
    read_revalidate,
    read_touches,
    revalidated,
)
from zkd.zab.faults import DriverFault, PeerFault
from zkd.zab.inputs import Txn
from zkd.zab.leading import admission
from zkd.zab.leading.learner_handler import FORWARDING, HandlerPhase, LearnerHandler
from zkd.zab.leading.sides import SideConnections
from zkd.zab.leading.synchronize import decide
from zkd.zab.learning.reports import SessionReports
from zkd.zab.outputs import (
    Close,
    Moved,
    SendHistory,
    SendInforms,
    SendPackets,
    SendSnapshot,
    Touched,
)
from zkd.zab.sessions.owners import HERE, Owners
from zkd.zab.state import PeerState
from zkd.zab.zxid import counter_of, epoch_of, text

_VERSION_DATA = PROTOCOL_VERSION.to_bytes(4, "big")

Ask = Callable[[Packet, int, bool], None]
"""Hand a packet of a connection on to the leader; True: it is a sync, to be answered in order."""


def _is_zkd(link: LearnerHandler) -> bool:
    """Whether an observer runs zkd. Apache ZooKeeper would ignore MOVED and wait for ever."""
    return link.relayed or link.identity is not None


class ObserverMaster:
    """Steps for the observers of a learner that serves; writes to `state.out`."""

    def __init__(
        self,
        state: PeerState,
        epoch: int,
        ask: Ask,
        reports: SessionReports,
        *,
        relay: bool = False,
    ) -> None:
        """`relay`: this server feeds its region."""
        self.relay = relay
        self.owners = Owners()
        self._beat_ms = 0
        self._busy_until_ms = 0
        self._told: list[int] = []
        """The observers that the last FEEDS named."""
        self._mark = state.freshness.latest
        """The last mark that was passed on."""
        self.state = state
        self.epoch = epoch
        self.handlers: dict[int, LearnerHandler] = {}
        self.sides = SideConnections(state, self.handlers)
        self._ask = ask
        self._reports = reports
        self._informed = state.positions.delivered
        self._bodies: dict[int, bytes] = {}
        self._activations: dict[int, int] = {}  # zxid of a reconfiguration: who leads then
        self._asked: list[tuple[int, int]] = []  # (session, connection) of REVALIDATE
        self._next_ping_ms = state.now_ms + state.settings.tick_ms // 2

    # ---- from the leader

    def proposed(self, txns: Sequence[Txn]) -> None:
        self._bodies.update(txns)
        if self.relay and self.state.now_ms >= self._beat_ms:
            self._beat()

    def activated(self, zxid: int, leader: int) -> None:
        self._activations[zxid] = leader

    def delivered(self) -> None:
        """This server has delivered more: the observers hear of it."""
        self._inform_upto(self.state.positions.delivered)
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
        if self.owners.known:
            self.owners.delivered(txns)
        conns = [link.conn for link in self.handlers.values() if link.phase in FORWARDING]
        run: list[Txn] = []
        for txn in txns:
            leader = self._activations.pop(txn[0], None)
            if leader is None:
                run.append(txn)
                continue
            self._inform(conns, run)
            run = []
            packet = (Kind.INFORM_AND_ACTIVATE, txn[0], designate(leader, txn[1]), None)
            for conn in conns:
                self.state.out.append(SendPackets(conn, (packet,)))
        self._inform(conns, run)

    def _is_ahead(self, link: LearnerHandler) -> bool:
        return link.last_zxid > self._informed and epoch_of(link.last_zxid) == self.epoch

    def _admit_waiting(self) -> None:
        for link in list(self.handlers.values()):
            if link.phase is HandlerPhase.READY and not self._is_ahead(link):
                self._try_to_synchronize(link)

    def _inform(self, conns: list[int], txns: list[Txn]) -> None:
        if conns and txns:
            self.state.out.append(SendInforms(conns, txns))

    def revalidated(self, session: int, valid: bool) -> bool:
        """The leader's answer; True if it was for an observer."""
        if not valid:
            self.owners.forget(session)
        for asked in self._asked:
            if asked[0] == session:
                self._asked.remove(asked)
                packet = (Kind.REVALIDATE, -1, revalidated(session, valid), None)
                if asked[1] in self.handlers:
                    self.state.out.append(SendPackets(asked[1], (packet,)))
                return asked[1] != HERE
        return False

    def synced(self, conn: int, zxid: int) -> None:
        """Answer a sync that the leader has answered behind the commit of `zxid`."""
        self._inform_upto(zxid)
        if conn in self.handlers:
            self.state.out.append(SendPackets(conn, ((Kind.SYNC, 0, None, None),)))

    def pass_on_mark(self) -> None:
        """Tell the observers of a relay at once what the leader has called committed."""
        if self.relay and self._mark != self.state.freshness.latest:
            self._announce()

    def _announce(self) -> None:
        mark = self._mark = self.state.freshness.latest
        age_ms = self.state.now_ms - mark[1] if mark is not None else 0
        self.sides.announce(max(self._informed, self._reports.leader_committed), age_ms)

    # ---- this server's own clients

    def revalidates(self, session: int) -> None:
        """The answers for one session come in the order of the questions, whoever has asked."""
        self._asked.append((session, HERE))
        self.owners.claim(session, HERE)

    def without_moved(
        self, requests: Sequence[tuple[bytes, Authinfo]]
    ) -> list[tuple[bytes, Authinfo]]:
        """The requests whose sessions no neighbor has claimed. The others are refused."""
        kept = []
        for request in requests:
            session, cxid, op, _ = read_request(request[0])
            if self.owners.admits(session, op, HERE):
                kept.append(request)
            else:
                self.state.out.append(Moved(session, cxid))
        return kept

    # ---- observers

    def relayed(self) -> list[int]:
        """The observers of the region that are connected."""
        links = self.handlers.values()
        return [link.sid for link in links if link.relayed and link.sid is not None]

    def accepted(self, conn: int) -> None:
        settings, now = self.state.settings, self.state.now_ms
        self.handlers[conn] = LearnerHandler(conn, now + settings.init_ms, now)

    def received(self, conn: int, packets: Sequence[Packet]) -> None:
        if self.sides.takes(conn, packets, self._reports.ask):
            return
        link = self.handlers.get(conn)
        if link is None:
            return
        try:
            for packet in packets:
                if link.phase is HandlerPhase.LIVE:
                    self._live(link, packet)
                else:
                    self._handshake(link, packet)
        except (PeerFault, Malformed) as fault:
            self._drop(link, str(fault))

    def receiving(self, conn: int) -> None:
        link = self.handlers.get(conn)
        if link is not None and link.phase is HandlerPhase.LIVE:
            link.reply_ms = self.state.now_ms + self.state.settings.sync_ms
        elif link is not None:
            link.progresses(self.state.now_ms, self.state.settings.init_ms)

    def _handshake(self, link: LearnerHandler, packet: Packet) -> None:
        kind, zxid, data, _ = packet
        if link.phase is HandlerPhase.INFO and kind == Kind.OBSERVER_INFO:
            info = LearnerInfo.read(data)
            if info.config_version > self.state.committed.version:
                raise PeerFault("the observer's configuration is newer")
            link.identity = admission.admit(self.state, info.sid or 0, info.identity, named=True)
            link.relayed = info.protocol_version == RELAYED_VERSION
            if link.relayed and not self.relay:
                raise PeerFault("the observer expects a relay, but this server is not one")
            if _is_zkd(link):
                self._drop_earlier(info.sid)
            link.sid, link.observer = info.sid, True
            self._send(link, (Kind.LEADER_INFO, self.epoch << 32, _VERSION_DATA, None))
            link.enter(HandlerPhase.ACK_EPOCH, self.state.now_ms, self.state.settings.init_ms)
        elif link.phase is HandlerPhase.ACK_EPOCH and kind == Kind.ACK_EPOCH:
            link.last_zxid = zxid
            if self._is_ahead(link):
                link.enter(HandlerPhase.READY, self.state.now_ms, 0)
            else:
                self._synchronize(link)
        elif link.phase is HandlerPhase.SYNC and kind == Kind.ACK:
            self._send(link, (Kind.UP_TO_DATE, -1, self.sides.offer(link), None))
            link.sync = None
            link.enter(HandlerPhase.LIVE, self.state.now_ms, self.state.settings.sync_ms)
        else:
            raise PeerFault(f"{name(kind)} in phase {link.phase.name}")

    def _drop_earlier(self, sid: int | None) -> None:
        for other in list(self.handlers.values()):
            if other.sid is not None and other.sid == sid:
                self._drop(other, f"server {sid} has reconnected")

    def _try_to_synchronize(self, link: LearnerHandler) -> None:
        try:
            self._synchronize(link)
        except PeerFault as fault:
            self._drop(link, str(fault))

    def _synchronize(self, link: LearnerHandler) -> None:
        state, settings = self.state, self.state.settings
        end = self._informed
        decision = decide(
            link.last_zxid,
            state.history,
            end,
            max(end, self.epoch << 32),
            limits=settings.sync_limits,
            force_snapshot=settings.force_snapshot,
            across_epochs=link.identity is not None,
        )
        snap = decision.kind == Kind.SNAP
        limit = settings.snap_syncs_max if snap else settings.diff_syncs_max
        sync = Kind.SNAP if snap else Kind.DIFF
        if link.relayed and sum(other.sync == sync for other in self.handlers.values()) >= limit:
            link.enter(HandlerPhase.READY, state.now_ms, 0)  # or it would fetch from the leader
            return
        link.begins_sync(decision.kind, self.handlers.values(), limit)
        if snap:
            link.sending = True
            link.enter(HandlerPhase.SNAPSHOT, self.state.now_ms, 0)
            state.out.append(SendSnapshot(link.conn))
            return
        self._send(link, (decision.kind, decision.zxid, None, None))
        self._go_on_from(link, decision.after)

    def snapshot_started(self, conn: int, zxid: int) -> None:
        link = self.handlers.get(conn)
        if link is not None:
            if zxid > self._informed:
                raise DriverFault(f"the snapshot is at {text(zxid)}, which is not delivered")
            self._go_on_from(link, zxid)

    def sent(self, conn: int) -> None:
        link = self.handlers.get(conn)
        if link is not None:
            link.all_sent(self.state.now_ms, self.state.settings.init_ms)

    def _go_on_from(self, link: LearnerHandler, after: int) -> None:
        if after < self._informed:
            link.sending = True
            self.state.out.append(SendHistory(link.conn, after, self._informed))
        admission.introduce(self.state, link, self.state.history)
        config = self.state.list_to_send().encode()
        self._send(link, (Kind.NEW_LEADER, self.epoch << 32, config, None))
        link.enter(HandlerPhase.SYNC, self.state.now_ms, self.state.settings.init_ms)

    def _live(self, link: LearnerHandler, packet: Packet) -> None:
        kind, zxid, data, _ = packet
        link.reply_ms = self.state.now_ms + self.state.settings.sync_ms
        if kind == Kind.REQUEST:
            session, cxid, op, _ = read_request(data)
            if self.owners.admits(session, op, link.conn) or not _is_zkd(link):
                self._ask(packet, link.conn, op == Op.SYNC)
            else:
                self._send(link, (Kind.MOVED, 0, moved(session, cxid), None))
        elif kind == Kind.REVALIDATE:
            session = read_revalidate(data)[0]
            self._asked.append((session, link.conn))
            self.owners.claim(session, link.conn)
            self._ask(packet, link.conn, False)
        elif kind == Kind.PING:
            touches = read_touches(data)
            if touches:
                self.state.out.append(Touched(link.conn, touches))
        elif kind == Kind.HAND_OVER:  # its operator's wish
            self._ask(packet, link.conn, False)
        elif kind == Kind.ACK and counter_of(zxid):
            raise PeerFault("unexpected ACK: observers do not acknowledge proposals")

    def disconnected(self, conn: int) -> None:
        self.handlers.pop(conn, None)
        self.sides.disconnected(conn)

    # ---- time

    def tick(self) -> None:
        now = self.state.now_ms
        for link in list(self.handlers.values()):
            if link.overdue(now):
                self._drop(link, f"timed out in phase {link.phase.name}", dead=True)
        if now >= self._next_ping_ms:
            self._next_ping_ms = now + self.state.settings.tick_ms // 2
            for link in self.handlers.values():
                if link.phase in FORWARDING or (link.relayed and link.phase is HandlerPhase.READY):
                    self._send(link, (Kind.PING, self._informed, None, None))
            self._announce()
        if self.relay:
            self._beat()
            self._admit_waiting()
            self._tell_leader()

    def _beat(self) -> None:
        """Ticks call this, and so do data: a long series of packets delays the next tick."""
        self._beat_ms = self.state.now_ms + self.state.settings.period_ms
        self.sides.beat(busy=self.state.now_ms < self._busy_until_ms, relayed_only=True)

    def leader_is_busy(self) -> None:
        """A transaction that delays the leader will delay this relay too."""
        now_ms = self.state.now_ms
        is_news = now_ms >= self._busy_until_ms
        self._busy_until_ms = now_ms + self.state.settings.sync_ms
        if self.relay and is_news:
            self._beat()

    def _tell_leader(self) -> None:
        """Name the observers that are up to date, if they have changed."""
        side, links = self._reports.side, self.handlers.values()
        sids = [one.sid or 0 for one in links if one.relayed and one.phase in FORWARDING]
        if side is not None and sids != self._told:
            self._told = sids
            self.state.out.append(SendPackets(side, ((Kind.FEEDS, 0, feeds(sids), None),)))

    def close(self, reason: str) -> None:
        for link in list(self.handlers.values()):
            self._drop(link, reason)

    def _send(self, link: LearnerHandler, packet: Packet) -> None:
        self.state.out.append(SendPackets(link.conn, (packet,)))

    def _drop(self, link: LearnerHandler, reason: str, *, dead: bool = False) -> None:
        del self.handlers[link.conn]
        self.state.out.append(Close(link.conn, reason, dead))
