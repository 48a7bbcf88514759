"""The learner that serves: a follower or an observer in the broadcast phase.

    a proposal is acknowledged only when it is durable, every one and in order
    delivered = min(committed, logged)
    syncs are answered in their order, each when all that was committed before it is delivered

Requests go to the leader as they are. A follower may serve observers (`observer_master.py`): their
questions go out between this server's own, and the answers find their way back by order.
Source: `Follower.java`, `Observer.java`, `SendAckRequestProcessor.java`;
docs/development/quorum-protocol.md 8.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence

from zkd.config.servers import OBSERVER, ServerLine
from zkd.jute.quorum import (
    Authinfo,
    Kind,
    Packet,
    name,
    read_appointed,
    read_long,
    read_revalidated,
    revalidate,
)
from zkd.zab.catch_up import CatchUp, Phase
from zkd.zab.faults import DriverFault, PeerFault
from zkd.zab.observer_master import ObserverMaster
from zkd.zab.outputs import (
    ReconfigCommitted,
    Revalidated,
    SendAcks,
    SendPing,
    Synced,
    Warned,
)
from zkd.zab.reconfiguration import role_of
from zkd.zab.state import State
from zkd.zab.votes import Vote
from zkd.zab.zxid import text

_Sync = tuple[int | None, int]
"""The observer's connection, or None and the tag of a client here."""


class Learner(CatchUp):
    """Steps of a server that follows or observes; writes to `state.out`."""

    def __init__(
        self, state: State, leader: int, *, observer: bool, line: ServerLine | None = None
    ) -> None:
        super().__init__(state, leader, observer=observer, line=line)
        self._syncs: deque[_Sync] = deque()  # in the order they were asked
        self._answered: deque[tuple[int, _Sync]] = deque()  # with the zxid to be delivered first

    # ---- broadcast

    def _live(self, packet: Packet) -> None:
        kind, zxid, data, _ = packet
        if kind == Kind.PING:
            assert self.conn is not None
            self.state.out.append(SendPing(self.conn, zxid))
        elif kind == Kind.REVALIDATE:
            session, valid = read_revalidated(data)
            if self.master is None or not self.master.revalidated(session, valid):
                self.state.out.append(Revalidated(session, valid))
        elif kind == Kind.SYNC:
            self._sync_answered()
        elif kind == Kind.HAND_OVER:
            self._handed_over(data)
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
            self._send((Kind.HAND_OVER, 0, None, None))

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
        if self.state.settings.reconfig_enabled and self.phase is Phase.BROADCAST:
            self._reconfigured(zxid, leader)

    def _reconfigured(self, zxid: int, leader: int) -> None:
        """Use the configuration that was proposed at `zxid`; leave if leader or role is another."""
        state = self.state
        if state.last_seen.version != zxid:
            raise PeerFault(f"{text(zxid)} is committed as a reconfiguration, and is none")
        state.activate()
        observer = role_of(state.sid, state.committed) == OBSERVER
        if leader != self.leader or observer != self.observer:
            self.appointed = Vote(leader, zxid, 0, self.epoch)
            self._lose("the new configuration has another leader, or another role for us")

    def appended(self) -> None:
        if self.phase is Phase.BROADCAST:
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
        self._send(*[(Kind.REQUEST, -1, data, authinfo) for data, authinfo in requests])

    def sync(self, tag: int, data: bytes, authinfo: Authinfo) -> None:
        self._must_serve()
        self._syncs.append((None, tag))
        self._send((Kind.REQUEST, -1, data, authinfo))

    def revalidate(self, session: int, timeout_ms: int) -> None:
        self._must_serve()
        self._send((Kind.REVALIDATE, -1, revalidate(session, timeout_ms), None))

    def _must_serve(self) -> None:
        if self.phase is not Phase.BROADCAST:
            raise DriverFault("a request before this server serves")

    def _sync_answered(self) -> None:
        if not self._syncs:
            self.state.out.append(Warned(f"leader {self.leader}: SYNC that nobody asked for"))
            return
        self._answered.append((self.committed, self._syncs.popleft()))
        self._answer_syncs()

    def _answer_syncs(self) -> None:
        delivered = self.state.positions.delivered
        while self._answered and self._answered[0][0] <= delivered:
            zxid, (conn, tag) = self._answered.popleft()
            if conn is None:
                self.state.out.append(Synced(tag, zxid))
            elif self.master is not None:
                self.master.synced(conn)

    def _delivered(self) -> None:
        if self.master is not None:
            self.master.delivered()
        self._answer_syncs()

    # ---- observers of this follower

    def _serve_observers(self) -> None:
        """From now on; the proposals under way are not delivered yet, and go to them then."""
        if not self.observer and self.state.settings.observer_master:
            self.master = ObserverMaster(self.state, self.epoch, self._ask)
            delivered = self.state.positions.delivered
            self.master.proposed([txn for txn in self._under_way if txn[0] > delivered])
        self._under_way = []

    def _ask(self, packet: Packet, conn: int, sync: bool) -> None:
        if sync:
            self._syncs.append((conn, 0))
        self._send(packet)

    def lease_ms(self) -> int:
        """Until when the leader counts as heard of."""
        return self.heard_ms + self.state.settings.sync_ms
