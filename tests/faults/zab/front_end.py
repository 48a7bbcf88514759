"""A front-end whose connections outlast a role, by the rules of docs/development/zab.md.

    WAITING -> RESUMING -> BARRIER -> SERVING

It decides by `zkd.zab.sessions.resumption` and `zkd.zab.sessions.leases`, and by session, cxid and
kind of a transaction alone. It survives the peer. Everything for the peer leaves from `_work`,
which never runs within a step of the core.
"""

from __future__ import annotations

import enum
import itertools
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Protocol

from tests.faults.zab.bodies import Body, Kind
from tests.faults.zab.ledger import znode_of
from zkd.base.jute.protocol import Op
from zkd.zab.sessions import resumption
from zkd.zab.sessions.leases import NEVER, Leases

if TYPE_CHECKING:
    from tests.faults.zab.node import Node
    from tests.faults.zab.resuming_front import ResumingFront

LOCAL = 1 << 40
"""The bit in the ID of a local session."""
TAGS = 1 << 40
"""The tags of this front-end's syncs and reports begin here."""
POLL_MS = 50
"""A twentieth of the shortest timeout."""

_WRITES = {Op.SET_DATA: Kind.WRITE, Op.CLOSE_SESSION: Kind.CLOSE}
_TYPES = {Kind.CREATE: Op.CREATE_SESSION, Kind.CLOSE: Op.CLOSE_SESSION, Kind.WRITE: Op.SET_DATA}


class Phase(enum.Enum):
    WAITING = enum.auto()
    RESUMING = enum.auto()
    BARRIER = enum.auto()
    SERVING = enum.auto()


@dataclass(eq=False)
class Request:
    xid: int
    op: int
    watch: int | None = None
    """The znode that a read watches."""
    in_flight: bool = False
    forwarded: bool = False
    """In this role or in an earlier one."""
    synced: bool = False


class Socket(Protocol):
    """The client's end of a connection."""

    def retransmitting(self) -> bool: ...
    def granted(self) -> None: ...
    def replied(self, request: Request | None, zxid: int, body: Body | None) -> None: ...
    def notified(self, znode: int, zxid: int) -> None: ...
    def closed(self, reason: str) -> None: ...


@dataclass(eq=False)
class Connection:
    number: int
    session: int
    timeout_ms: int
    socket: Socket
    returns: bool
    """The client has had the session on an earlier connection."""
    inbox: list[Request | None] = field(default_factory=list)
    """What has arrived and is not read. None is the end of the stream."""
    requests: deque[Request] = field(default_factory=deque)
    watches: set[int] = field(default_factory=set)
    asked_ms: int = 0
    heard_ms: int = 0
    answered_ms: int = 0
    claiming: bool = False
    """Its claim is under way."""
    claimed: bool = False
    confirmed: bool = False
    granted: bool = False
    resuming: bool = False
    owns_lock: bool = False

    @property
    def local(self) -> bool:
        return bool(self.session & LOCAL)

    @property
    def writes_in_flight(self) -> bool:
        return any(one.in_flight and one.op in _WRITES for one in self.requests)


class FrontEnd:
    def __init__(self, node: Node, peer: ResumingFront) -> None:
        self.node = node
        self.group = node.group
        self.peer = peer
        self.phase = Phase.WAITING
        self.zxid = 0
        """The last transaction that is applied."""
        self.connections: dict[int, Connection] = {}
        """By session."""
        self._leases = Leases()
        self._epoch, self._relayed = 0, False
        self._earlier_epoch, self._earlier_relayed = 0, False
        self._gives_up_ms = NEVER
        self._before_snapshot: int | None = None
        """From a snapshot until a role begins: what was applied before it."""
        self._disk = node.disk
        self._tags = itertools.count(TAGS)
        self._syncs: dict[int, Callable[[], None]] = {}
        self._revalidating: dict[int, deque[Connection]] = {}
        self._admitted: list[int] = []
        self._wakes_ms = NEVER

    # ---- clients

    def accepts(self, seen: int, session: int = 0) -> bool:
        """`session`: of a client that returns, and owns no lock."""
        return self.phase is Phase.SERVING and self.zxid >= seen and self.peer.may_serve()

    def connect(self, connection: Connection) -> None:
        session = connection.session
        if session in self.connections:
            self._close(self.connections[session], "the client has connected again")
        self.connections[session] = connection
        connection.asked_ms = connection.heard_ms = self.node.clock_ms
        if self._relayed and self.node.sid not in self.group.identifying:
            self.group.ledger.relayed.add(session)
        if connection.returns:
            self._leases.wait(connection.number, connection.timeout_ms)
            if self._may_claim(session):
                connection.claiming = True
                self._revalidate(connection, self.zxid)
                self._sync(partial(self._claim_settled, connection))
        else:
            self._admitted.append(connection.number)
        self.wake()

    def _may_claim(self, session: int) -> bool:
        is_known = self.phase is Phase.SERVING and session in self.peer.known
        return is_known and self.node.peer.may_claim()

    def _claim_settled(self, connection: Connection) -> None:
        connection.claiming = False
        if connection.confirmed:
            self._admitted.append(connection.number)
            self.wake()

    def answers(self, session: int) -> bool:
        """Whether a client of this session gets replies now."""
        connection = self.connections.get(session)
        if connection is None or not connection.granted or self.node.stalled:
            return False
        return connection.local or self.node.clock_ms < self._leases.until(connection.number)

    def _is_open(self, connection: Connection) -> bool:
        return self.connections.get(connection.session) is connection

    def _close(self, connection: Connection, reason: str) -> None:
        if self._is_open(connection):
            del self.connections[connection.session]
            self._leases.end(connection.number)
            if connection.granted:
                self.group.count(f"closed:{reason}")
            self.group.log(self.node.sid, f"closes connection {connection.number}:", reason)
            connection.socket.closed(reason)

    def _close_if(self, condition: Callable[[Connection], bool], reason: str) -> None:
        for connection in list(filter(condition, self.connections.values())):
            self._close(connection, reason)

    def close_all(self, reason: str) -> None:
        self._close_if(lambda _: True, reason)

    def _grant(self, connection: Connection) -> None:
        if not self._is_open(connection):
            return
        connection.granted, connection.answered_ms = True, self.node.clock_ms
        if not connection.local:
            self._leases.begin(connection.number, connection.timeout_ms, connection.asked_ms)
        connection.socket.granted()

    def _reply(
        self, connection: Connection, request: Request | None, body: Body | None = None
    ) -> None:
        """Without a request it is a ping reply."""
        send = partial(connection.socket.replied, request, self.zxid, body)
        if not self._withholds(connection, send):
            connection.answered_ms = self.node.clock_ms
            send()

    def _withholds(self, connection: Connection, send: Callable[[], None]) -> bool:
        """Whether `send` is called later. No session of this front-end owns a lock."""
        return False

    # ---- roles

    def role_ends(self) -> None:
        node = self.node
        self.phase = Phase.WAITING
        self._gives_up_ms = min(self._gives_up_ms, node.clock_ms + self.group.election_wait_ms)
        for things in (self._syncs, self._revalidating, self._admitted):
            things.clear()
        self._close_if(lambda one: not one.granted, "no session")
        if not self.group.election_wait_ms:
            self.close_all("election.wait is 0")
        elif node.peer is not None and node.peer.waits.disk_stalled:
            self.close_all("the disk is stalled")
        for connection in self.connections.values():
            connection.resuming = True

    def peer_starts(self, zxid: int) -> None:
        """`zxid`: of the tree on disk. The new peer delivers everything above it again."""
        disk = self.node.disk
        if disk is not self._disk or not disk.trusted or not disk.sound or disk.doubts:
            self.close_all("the data are in doubt")
        self._disk = disk
        if zxid > self.zxid or not self.connections:
            self.snapshot(zxid)
        else:
            self.group.count("restarts of a peer with connections")
            self._gives_up_ms = min(
                self._gives_up_ms, self.node.clock_ms + self.group.election_wait_ms
            )

    def snapshot(self, zxid: int) -> None:
        if self._before_snapshot is None:
            self._before_snapshot = self.zxid
        self.zxid = zxid
        self._close_if(self._needs_transactions, "snapshot")

    @staticmethod
    def _needs_transactions(connection: Connection) -> bool:
        return connection.writes_in_flight or bool(connection.watches)

    def role_begins(self, epoch: int, *, relayed: bool) -> None:
        self._earlier_epoch, self._earlier_relayed = self._epoch, self._relayed
        self._epoch, self._relayed = epoch, relayed
        if self._has_gone_back():
            self.close_all("the zxid has gone back")
        self._before_snapshot = None
        if relayed and self.node.sid not in self.group.identifying:
            self.group.ledger.relayed.update(self.connections)
        self._close_if(lambda one: one.writes_in_flight and not self._is_fenced(one), "no fence")
        if self.connections:
            self.phase = Phase.RESUMING
            self.wake()
        else:
            self._barrier()

    def _has_gone_back(self) -> bool:
        return self._before_snapshot is not None and self.zxid < self._before_snapshot

    def _is_fenced(self, connection: Connection) -> bool:
        relayed = self._relayed or self._earlier_relayed
        return resumption.is_fenced(
            self._earlier_epoch, self._epoch, local=connection.local, relayed=relayed
        )

    def _fence(self) -> None:
        self.phase = Phase.BARRIER
        self._close_if(self._is_absent, "the client may have left")
        for connection in list(self.connections.values()):
            if not connection.local:
                self._ask_to_resume(connection)
        self._sync_for_barrier()
        self._leases.role_began(self.node.clock_ms)
        self.wake(1)

    def _ask_to_resume(self, connection: Connection) -> None:
        self._touch(connection)
        if resumption.must_revalidate(self._earlier_epoch, self._epoch):
            self._revalidate(connection)

    def _touch(self, connection: Connection) -> None:
        """The leader gets a sign of life that is later than all that were lost with the role."""
        self.peer.heard(connection.session, connection.timeout_ms)

    def _sync_for_barrier(self) -> None:
        self._sync(self._barrier)

    def _barrier(self) -> None:
        self.phase, self._gives_up_ms = Phase.SERVING, NEVER
        known = self.peer.known
        self._close_if(lambda one: not one.local and one.session not in known, "session ended")
        for connection in self.connections.values():
            self._take_back(connection)
        self.wake()

    @staticmethod
    def _take_back(connection: Connection) -> None:
        """The requests that the history has not answered will never be executed."""
        for request in connection.requests:
            request.in_flight = False

    def _is_absent(self, connection: Connection) -> bool:
        return not resumption.is_present(
            self.node.clock_ms,
            connection.heard_ms,
            connection.answered_ms,
            connection.timeout_ms,
            retransmitting=connection.socket.retransmitting(),
        )

    def _release(self, connection: Connection) -> None:
        if self._is_absent(connection):
            self._close(connection, "the client may have left")
            return
        connection.resuming = False
        account = self.group.ledger.accounts[connection.number]
        account.released_late = account.released_late or account.left
        epoch = "the same epoch" if self._epoch == self._earlier_epoch else "a later epoch"
        self.group.count(f"resumed:in {epoch}")
        self.group.log(self.node.sid, "releases connection", connection.number)

    # ---- work

    def wake(self, after_ms: int = 0) -> None:
        when = max(self.group.now + after_ms, self.node.stalled_until_ms)
        if when < self._wakes_ms:
            self._wakes_ms = when
            self.group.at(when, partial(self._wakes, when))

    def _wakes(self, when: int) -> None:
        node = self.node
        if when != self._wakes_ms:
            return
        self._wakes_ms = NEVER
        if self.connections or self.phase is Phase.RESUMING:
            if not node.stalled:
                node.catch_up()
                self._work(node.clock_ms)
                if events := self.peer.flush():
                    node.feed(*events)
            self.wake(POLL_MS)

    def _work(self, now_ms: int) -> None:
        leases = self._leases
        if now_ms >= self._gives_up_ms:
            self._give_up(lambda _: True, "election.wait is over")
        if over := leases.overdue(now_ms):
            self._give_up(lambda one: one.number in over, "lease")
        if self.phase is Phase.RESUMING:
            self._fence()
        admitted, self._admitted = self._admitted, []
        for connection in list(self.connections.values()):
            if connection.number in admitted:
                self._admit(connection)
            self._serve(connection, now_ms)
        if self.phase is not Phase.WAITING and now_ms >= leases.ask_ms:
            leases.ask(now_ms)
            self.peer.report(TAGS + now_ms)

    def _give_up(self, condition: Callable[[Connection], bool], reason: str) -> None:
        """These connections cannot wait for the leader any longer."""
        self._close_if(condition, reason)

    def _admit(self, connection: Connection) -> None:
        if connection.local:
            self._grant(connection)
        elif connection.claiming:
            connection.confirmed = True
        elif connection.claimed and connection.session in self.peer.known:
            self.group.count("claims accepted")
            self._grant(connection)
        elif connection.returns:
            self._revalidate(connection)
            self._settle(connection)
        else:
            body = Body(Kind.CREATE, connection.session, 0, 0, connection.timeout_ms)
            self.peer.forward(Op.CREATE_SESSION, body)

    def _settle(self, connection: Connection) -> None:
        """An earlier connection of the session may have used the same xids."""
        self._sync(partial(self._grant, connection))

    def _serve(self, connection: Connection, now_ms: int) -> None:
        if connection.local and now_ms >= connection.heard_ms + connection.timeout_ms:
            self._close(connection, "session ended")
        ended = self._read(connection, now_ms)
        if connection.resuming and self.phase is Phase.SERVING and not ended:
            self._release(connection)
        if not self._is_open(connection):
            return
        if connection.requests:
            if not connection.resuming:
                self._forward(connection)
            self._drain(connection)
        if ended:
            self._close(connection, "by the client")
        elif connection.requests and now_ms >= resumption.reassure_at(
            connection.answered_ms, connection.timeout_ms
        ):
            self.group.count("ping replies sent unasked")
            self._reply(connection, None)

    def _read(self, connection: Connection, now_ms: int) -> bool:
        """Return whether the stream has ended."""
        inbox, connection.inbox = connection.inbox, []
        for request in inbox if self._is_open(connection) else ():
            if request is None:
                return True
            connection.heard_ms = now_ms
            self._leases.heard(connection.number, now_ms)
            if self.phase is not Phase.WAITING and not connection.local:
                self.peer.heard(connection.session, connection.timeout_ms)
            if request.op == Op.PING:
                self._reply(connection, None)
            else:
                connection.requests.append(request)
        return False

    def _forward(self, connection: Connection) -> None:
        for request in connection.requests:
            if request.in_flight or request.synced or request.op == Op.GET_DATA:
                continue
            if request.forwarded:
                self.group.count(f"resumed:{'syncs' if request.op == Op.SYNC else 'writes'} resent")
            request.in_flight = request.forwarded = True
            if request.op == Op.SYNC:
                self._sync(partial(self._client_synced, connection, request))
            else:
                kind = _WRITES[request.op]
                body = Body(kind, connection.session, 1, request.xid, connection=connection.number)
                self.peer.forward(request.op, body)

    def _drain(self, connection: Connection) -> None:
        """Answer the reads and the complete syncs that are next."""
        requests = connection.requests
        while requests and (requests[0].synced or requests[0].op == Op.GET_DATA):
            if self._holds_reads():
                return
            request = requests.popleft()
            if request.watch is not None:
                connection.watches.add(request.watch)
            if self.phase is Phase.WAITING:
                self.group.count("reads without a role")
            self._reply(connection, request)

    def _holds_reads(self) -> bool:
        """A snapshot may be older than what clients have seen."""
        return self._before_snapshot is not None

    # ---- the peer's answers

    def _sync(self, then: Callable[[], None]) -> None:
        tag = next(self._tags)
        self._syncs[tag] = then
        self.peer.forward_sync(tag)

    def synced(self, tag: int) -> None:
        self._syncs.pop(tag)()

    def _client_synced(self, connection: Connection, request: Request) -> None:
        request.synced = True
        if self._is_open(connection):
            self._drain(connection)

    def _revalidate(self, connection: Connection, claim_zxid: int = resumption.NO_CLAIM) -> None:
        self._revalidating.setdefault(connection.session, deque()).append(connection)
        self.peer.revalidate(connection.session, connection.timeout_ms, claim_zxid)

    def has_asked(self, session: int) -> bool:
        return bool(self._revalidating.get(session))

    def revalidated(self, session: int, *, valid: bool) -> None:
        connection = self._revalidating[session].popleft()
        if connection.claiming:
            connection.claimed = valid
        elif not valid:
            self._close(connection, "session ended")

    def refused_by_relay(self, session: int) -> None:
        self._close_if(lambda one: one.session == session, "refused by a relay")

    def confirmed(self, tag: int, late_ms: int) -> None:
        now_ms = self.node.clock_ms
        self._admitted += self._leases.confirmed(tag - TAGS, late_ms, now_ms)
        if self._admitted:
            self.wake()
        leader = self.group.leader()
        if leader is None or not self.group.guarantees.clocks_agree:
            return
        for one in self.connections.values():
            left_ms = leader.front.expires_in_ms(one.session)
            if left_ms is not None and one.number in self._leases:
                more_ms = self._leases.until(one.number) - now_ms - max(0, left_ms)
                if more_ms > 0:
                    what = f"the lease of connection {one.number} outlasts its session by {more_ms}"
                    self.group.checks.demand(False, "locks", f"{what} ms")

    # ---- transactions

    def apply(self, zxid: int, body: Body | None) -> None:
        if zxid <= self.zxid:
            return
        connection = self.connections.get(body.session) if body is not None else None
        request = self._answered_by(connection, body) if connection is not None else None
        self.zxid = zxid
        self._fire(znode_of(zxid))
        if connection is None or not self._is_open(connection):
            return
        if request is not None:
            if connection.resuming:
                self.group.count("resumed:writes answered from the history")
            self._reply(connection, request, body)
        if body.kind is Kind.CLOSE:
            self._close(connection, "session ended")
        elif body.kind is Kind.CREATE and not connection.returns:
            self._grant(connection)
        else:
            self._drain(connection)

    def _answered_by(self, connection: Connection, body: Body) -> Request | None:
        """Answer everything before the request of this transaction, and take that request."""
        sent = [one for one in connection.requests if one.in_flight]
        kind = _TYPES.get(body.kind, Op.ERROR)
        at = resumption.answered([(one.xid, one.op) for one in sent], body.cxid, kind)
        if at == resumption.NO_REQUEST:
            return None
        if at == resumption.UNKNOWN or self._has_moved(body):
            self._close(connection, "SESSIONMOVED" if body.kind is Kind.MOVED else "unknown result")
            return None
        for request in sent[:at]:
            request.synced = True
        self._drain(connection)
        assert connection.requests[0] is sent[at], "a write is answered before its turn"
        return connection.requests.popleft()

    @staticmethod
    def _has_moved(body: Body) -> bool:
        return body.kind is Kind.MOVED

    def _fire(self, znode: int) -> None:
        for connection in self.connections.values():
            if znode in connection.watches:
                connection.watches.remove(znode)
                send = partial(connection.socket.notified, znode, self.zxid)
                if not self._withholds(connection, send):
                    send()
