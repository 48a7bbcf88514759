"""The role of a follower or an observer, which forwards its clients' writes to the leader.

Forwarded requests wait in one queue for each session. A transaction is matched to its request only
by session and cxid. If the transaction of a later request arrives first, the leader could not read
the earlier request. Apache ZooKeeper sends nothing then, so this role answers the request.
Source: `FollowerRequestProcessor.java`, `CommitProcessor.java`, `Learner.java`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from time import monotonic
from typing import Any, Final

from zkd.base.bus import messages
from zkd.base.jute import quorum
from zkd.base.jute.protocol import Err, Op
from zkd.config import Config
from zkd.server.peer.frontends import FrontEndLinks
from zkd.server.peer.member.clients import local_clients
from zkd.server.peer.member.clients.local_clients import LocalClients
from zkd.server.peer.member.clients.service import ClientService
from zkd.server.peer.member.clients.sessions import Claim, MemberSessions
from zkd.server.peer.member.driver import Driver
from zkd.server.peer.member.metrics import MemberMetrics
from zkd.server.peer.role import PeerRole
from zkd.server.peer.sessions import Conn, FrontEndLink
from zkd.server.peer.validator import Validator
from zkd.tree import effects as fx
from zkd.tree import screen
from zkd.tree.state import Applied
from zkd.zab.inputs import Forward, Revalidate, Sync
from zkd.zab.learning.reports import SYNC_REQUEST
from zkd.zab.outputs import Revalidated, Synced, Touched
from zkd.zab.sessions.resumption import NO_CLAIM, has_moved

Request = tuple[bytes, tuple[tuple[str, str], ...] | None]
TXN: Final = 0
"""The state of a request that waits for its transaction."""
SYNC: Final = 1
"""The state of a sync that waits for the leader's answer."""
ANSWER: Final = 2
"""The state of a request that is answered without a transaction, after earlier requests."""
DONE: Final = 3
"""The state of a request whose transaction has arrived while an earlier request still waits."""


class Waiting:
    """A client's request on a learner, queued until it can be answered in the client's order."""

    __slots__ = ("answer", "launch", "number", "state", "xid")

    def __init__(self, state: int, xid: int, launch: int, number: int, answer: Any = None) -> None:
        """Record a request of connection `number` on the front-end `launch` (0, 0: no client).

        `answer` depends on `state`. A request that awaits its transaction (TXN) has results that
        replace the transaction's, or None. One that needs no transaction (ANSWER) has its answer's
        kind and payload. One whose transaction has arrived (DONE) has the zxid.
        """
        self.state = state
        self.xid = xid
        self.launch = launch
        self.number = number
        self.answer = answer


class _Ordered:
    """An answer for a front-end that is held until `zxid` is committed."""

    def __init__(self, zxid: int, launch: int, answer: messages.Answer) -> None:
        self.zxid = zxid
        self.launch = launch
        self.answer = answer


class LearnerRole(PeerRole):
    """Forwards requests to the leader, and matches the leader's transactions to them."""

    def __init__(
        self,
        config: Config,
        driver: Driver,
        service: ClientService,
        frontends: FrontEndLinks,
        sessions: MemberSessions,
        local: LocalClients | None,
        validator: Validator,
        metrics: MemberMetrics,
    ) -> None:
        """Create the role. `local` handles local sessions; None if they are not enabled."""
        super().__init__(validator)
        self._driver = driver
        self._service = service
        self._frontends = frontends
        self._sessions = sessions
        self._local = local
        self._metrics = metrics
        self._forwarded: dict[int, list[Waiting]] = {}
        """The waiting requests of each session, in the client's order."""
        self._requests: list[Request] = []
        """The requests that are collected to be forwarded to the leader in one batch."""
        self._ordered: list[_Ordered] = []
        """The answers that need no transaction, each held until an earlier zxid is committed."""
        self._syncs: dict[int, tuple[FrontEndLink, Conn, Waiting]] = {}
        """The clients' syncs that wait for the leader, by the sync's number."""
        self._barriers: dict[int, Callable[[int], None]] = {}
        """The callback of each sync() that this server sent for itself, by the sync's number."""
        self._last_tag = 0
        self._screens = bool(config.enable_eager_acl_check and not config.skip_acl)
        """Whether ACLs are checked before a write is forwarded (enableEagerACLCheck)."""
        self._revalidating: dict[int, deque[Callable[[bool], None]]] = {}

    def begin(self) -> None:
        self._sessions.reset()

    def end(self) -> None:
        sessions = self._sessions
        for session, line in self._forwarded.items():
            if session in sessions.local and any(request.state == TXN for request in line):
                sessions.unfenced.add(session)

    # -- requests ------------------------------------------------------------------------------

    def handle(self, link: FrontEndLink, items: list[Any]) -> None:
        if self._local is not None:
            items = self._local.filter(link, items, self.barrier)
        conns, owners = link.conns, self._sessions.owners
        forwarded, launch = self._forwarded, link.launch
        for number, xid, op, payload in items:
            if op < 0 and op != Op.CLOSE_SESSION:
                self._connection_item(link, number, xid, op, payload)
                continue
            conn = conns.get(number)
            if conn is None:
                continue
            session = conn.session
            if owners.get(session) is not conn:
                self._moved(link, number, xid)
            elif op == Op.SYNC:
                self._sync(link, conn, xid, payload)
            elif self._screens and (code := self._screen(op, payload, conn)):
                self._answer_behind(link, session, number, xid, (messages.DENIED, code))
            else:
                self._requests.append((quorum.request(session, xid, op, payload), conn.identities))
                line = forwarded.get(session)
                if line is None:
                    line = forwarded[session] = []
                line.append(Waiting(TXN, xid, launch, number))
        self._send()

    def _send(self) -> None:
        if self._requests:
            requests, self._requests = self._requests, []
            self._metrics.forwarded(len(requests))
            self._driver.feed(Forward(requests))

    def _screen(self, op: int, payload: bytes, conn: Conn) -> int:
        """Return the error code if a local ACL check refuses a write; 0 if the check allows it."""
        tree = self.validator.tree
        if tree is None:
            return 0
        registry, limits = self.validator.registry, self.validator.preparer.operations.acl_limits
        return screen.refusal(op, payload, conn.identities, tree, registry, limits)

    def _moved(self, link: FrontEndLink, number: int, xid: int) -> None:
        seen = self._service.announced
        link.answers.append((number, xid, seen, messages.MOVED, "session moved or expired"))

    def throttle(self, link: FrontEndLink, items: list[Any]) -> None:
        """Answer requests with THROTTLED, each after the forwarded requests of its session."""
        for item in items:
            number, xid, op, _ = item
            if op > 0:
                self._refuse(link, number, xid, messages.THROTTLED)
            else:
                self.handle(link, [item])

    def _refuse(self, link: FrontEndLink, number: int, xid: int, kind: int) -> None:
        """Queue the refusal `kind`, such as THROTTLED, behind the client's earlier requests."""
        conn = link.conns.get(number)
        if conn is not None:
            self._answer_behind(link, conn.session, number, xid, (kind, None))

    def _sync(self, link: FrontEndLink, conn: Conn, xid: int, payload: bytes) -> None:
        self._send()
        self._last_tag += 1
        waiting = Waiting(SYNC, xid, link.launch, conn.number)
        self._syncs[self._last_tag] = (link, conn, waiting)
        self._forwarded.setdefault(conn.session, []).append(waiting)
        data = quorum.request(conn.session, xid, Op.SYNC, payload)
        self._driver.feed(Sync(self._last_tag, data, conn.identities))

    def barrier(self, then: Callable[[int], None]) -> None:
        """Send the leader a sync() behind all forwarded requests; `then` gets the answer's zxid."""
        self._send()
        self._last_tag += 1
        self._barriers[self._last_tag] = then
        self._driver.feed(Sync(self._last_tag, SYNC_REQUEST, None))

    def answer_in_order(self, zxid: int, launch: int, answer: messages.Answer) -> None:
        """Queue an answer for a front-end until `zxid` is committed."""
        self._ordered.append(_Ordered(zxid, launch, answer))

    def synced(self, output: Synced) -> None:
        if output.zxid > self._service.applied():
            return  # a digest has differed, and the role is about to end
        if output.tag in self._barriers:
            self._barriers.pop(output.tag)(output.zxid)
            return
        link, conn, waiting = self._syncs.pop(output.tag)
        answer = (conn.number, waiting.xid, output.zxid, messages.SYNCED, output.note)
        self.answer_in_order(output.zxid, link.launch, answer)
        line = self._forwarded[conn.session]
        line.remove(waiting)
        self._settle(line, conn.session, output.zxid)

    def _ask(
        self, link: FrontEndLink, number: int, session: int, cxid: int, timeout: bytes, results: Any
    ) -> None:
        """Queue a createSession for the leader. `results`, if given, is the client's answer."""
        self._requests.append((quorum.request(session, cxid, Op.CREATE_SESSION, timeout), None))
        line = self._forwarded.setdefault(session, [])
        line.append(Waiting(TXN, cxid, link.launch, number, results))

    # -- connections ---------------------------------------------------------------------------

    def _connection_item(
        self, link: FrontEndLink, number: int, xid: int, op: int, payload: Any
    ) -> None:
        sessions = self._sessions
        if op == messages.NEW_SESSION:
            timeout_ms, identities = payload
            session, timeout_ms, password = sessions.new(timeout_ms)
            sessions.own(session, timeout_ms, link.add(number, session, identities))
            results = (session, timeout_ms, password)
            self._ask(link, number, session, 0, timeout_ms.to_bytes(4, "big"), results)
        elif op == messages.CLAIM:
            self._claim(link, number, *payload)
        elif op == messages.REATTACH:
            self._reattach(link, number, *payload)
        elif op == messages.CLIENT_SESSION:
            asking = link.conns.get(number)
            if asking is None or sessions.owners.get(asking.session) is not asking:
                self._moved(link, number, xid)
            elif len(payload) < 4:
                self._refuse(link, number, xid, messages.UNREADABLE)
            else:
                self._ask(link, number, asking.session, xid, payload[:4], None)
        elif op == messages.IDENTITIES:
            self._frontends.identify(link, number, payload)
        elif op == messages.GONE:
            self._frontends.gone(link, number)
        elif op in local_clients.OWN:
            self._local_item(link, number, xid, op, payload)

    def _local_item(self, link: FrontEndLink, number: int, xid: int, op: int, payload: Any) -> None:
        """Make a local session global, close it, or refuse its ephemeral znode, as `op` says."""
        sessions, conn = self._sessions, link.conns.get(number)
        if conn is None:
            return
        session = conn.session
        if op == local_clients.UPGRADE:
            self.create_session(conn, payload)
            return
        answer: tuple[int, Any] = (messages.DENIED, Err.EPHEMERAL_ON_LOCAL_SESSION)
        if op == local_clients.END:
            sessions.end_local(session)
            answer = (messages.SESSION_CLOSED, None)
        self._answer_behind(link, session, number, xid, answer)

    def create_session(self, conn: Conn, timeout_ms: int) -> None:
        """Have the leader create a connection's session. No client gets an answer for this."""
        session, timeout = conn.session, timeout_ms.to_bytes(4, "big")
        self._sessions.own(session, timeout_ms, conn)
        self._requests.append((quorum.request(session, 0, Op.CREATE_SESSION, timeout), None))
        self._forwarded.setdefault(session, []).append(Waiting(TXN, 0, 0, 0))

    def _answer_behind(
        self, link: FrontEndLink, session: int, number: int, xid: int, answer: tuple[int, Any]
    ) -> None:
        """Queue `answer` (kind, payload) behind the session's unanswered requests."""
        line = self._forwarded.setdefault(session, [])
        line.append(Waiting(ANSWER, xid, link.launch, number, answer))
        self._settle(line, session, self._last_logged())

    def _claim(
        self,
        link: FrontEndLink,
        number: int,
        session: int,
        password: bytes,
        timeout_ms: int,
        applied: int,
    ) -> None:
        """Try to take a session over while its handshake still awaits the leader's confirmation.
        See docs/development/zab.md, "A client that returns"."""
        sessions, core = self._sessions, self._driver.core
        if core is None or not core.may_claim() or session in sessions.owners:
            return
        if (
            applied > 0
            and session in sessions.known()
            and sessions.password_fits(session, password)
        ):
            claim = sessions.claims[session] = Claim(link.launch, number)
            self._take_over(session, sessions.clamp(timeout_ms), claim.settle, applied)

    def _reattach(
        self,
        link: FrontEndLink,
        number: int,
        session: int,
        password: bytes,
        timeout_ms: int,
        identities: Any,
    ) -> None:
        """Move a session to a new connection, after the leader has revalidated the session."""
        sessions = self._sessions
        conn = link.add(number, session, identities)
        old = self._frontends.evict(session)
        if old is not None:
            sessions.gone(old)
        if not sessions.password_fits(session, password):
            self._frontends.refuse(conn)
            return
        timeout_ms = sessions.clamp(timeout_ms)
        self._metrics.revalidation_sent()

        def attach(valid: bool) -> None:
            self._attach(conn, timeout_ms, old, valid=valid)

        def proceed(claimed: bool) -> None:
            if claimed:
                attach(True)
            elif link.conns.get(number) is conn:
                self._take_over(session, timeout_ms, attach, NO_CLAIM)

        claim = sessions.claims.pop(session, None)
        if claim is not None and claim.handshake == (link.launch, number):
            claim.when_settled(proceed)
        else:
            proceed(False)

    def _take_over(
        self, session: int, timeout_ms: int, then: Callable[[bool], None], claim_zxid: int
    ) -> None:
        """Ask the leader to make this server a session's owner, and call `then` with its answer."""
        # Clients reuse xids, so the writes of the earlier connection have to complete first.
        answers: list[bool] = []
        self.revalidate(session, timeout_ms, answers.append, claim_zxid)
        self.barrier(lambda _: then(answers == [True]))

    def revalidate(
        self,
        session: int,
        timeout_ms: int,
        then: Callable[[bool], None],
        claim_zxid: int = NO_CLAIM,
    ) -> None:
        """Revalidate a session with the leader, and call `then` with whether the session exists."""
        self._revalidating.setdefault(session, deque()).append(then)
        self._driver.feed(Revalidate(session, timeout_ms, claim_zxid))

    def revalidated(self, output: Revalidated) -> None:
        """Pass the leader's answer to the callback of the session's oldest revalidation."""
        line = self._revalidating.get(output.session)
        if not line:
            return
        then = line.popleft()
        if not line:
            del self._revalidating[output.session]
        then(output.valid)

    def _attach(self, conn: Conn, timeout_ms: int, old: Conn | None, *, valid: bool) -> None:
        sessions, link, session = self._sessions, conn.link, conn.session
        if link.conns.get(conn.number) is not conn:
            return
        if session not in sessions.known() and sessions.is_spared(session, monotonic()):
            self.create_session(conn, timeout_ms)
            self.barrier(lambda _: self._attach(conn, timeout_ms, old, valid=True))
            return
        if not valid or session not in sessions.known():
            self._frontends.refuse(conn)
            return
        sessions.own(session, timeout_ms, conn)
        self._frontends.attach(conn, timeout_ms, after=old)

    # -- the leader's transactions -------------------------------------------------------------

    def answered_by(self, applied: Applied) -> tuple[int, int, int, Any]:
        session = applied.session
        results: Any = applied.results
        line = self._forwarded.get(session)
        launch = number = xid = 0
        request = self._take(line, applied) if line else None
        if request is not None:
            launch, number, xid = request.launch, request.number, request.xid
            results = request.answer or results
        for effect in applied.effects:
            if effect[fx.KIND] == fx.CLOSED:
                self._sessions.ended(effect[fx.SESSION_ID])
            elif effect[fx.KIND] == fx.SESSION:
                self._sessions.local.committed(effect[fx.SESSION_ID])
        return launch, number, xid, results

    def _take(self, line: list[Waiting], applied: Applied) -> Waiting | None:
        """Remove and return the request in the session's queue `line` that a transaction answers;
        None if the request was sent through another server."""
        session, cxid, zxid = applied.session, applied.cxid, applied.zxid
        request = line[0]
        if request.state == TXN and request.xid == cxid:
            line.pop(0)
            self._settle(line, session, zxid)
            return request
        at = next(
            (n for n, other in enumerate(line) if other.state == TXN and other.xid == cxid), None
        )
        if at is None:
            return None
        request = line[at]
        line[at] = Waiting(DONE, cxid, request.launch, request.number, zxid)
        # The leader could not read the earlier ones, unless this is a copy from an earlier link.
        late = applied.type == Op.CLOSE_SESSION or has_moved(applied.err, applied.results)
        for n in range(at):
            if line[n].state == TXN:
                line[n].state = ANSWER
                line[n].answer = (
                    (messages.MOVED, "the result is unknown")
                    if late
                    else (messages.UNREADABLE, None)
                )
        self._settle(line, session, zxid - 1)
        return request

    def _last_logged(self) -> int:
        """Return the last zxid given to the log, whether it is committed or not."""
        return self._service.held.last(self._service.announced)

    def _settle(self, line: list[Waiting], session: int, zxid: int) -> None:
        """Remove the finished requests from the head of `line`, a session's queue. Their answers
        are sent once `zxid` and the session's earlier transactions are committed."""
        while line and line[0].state in (ANSWER, DONE):
            request = line.pop(0)
            if request.state == DONE:
                zxid = max(zxid, request.answer)
            else:
                answer = (request.number, request.xid, zxid, *request.answer)
                self.answer_in_order(zxid, request.launch, answer)
        if not line:
            self._forwarded.pop(session, None)

    def refused_by_relay(self, session: int, cxid: int) -> None:
        """Answer MOVED to a request that the relay (the server that feeds this observer) has
        refused, because the session has moved to another server of the region."""
        line = self._forwarded.get(session, [])
        for request in line:
            if request.state == TXN and request.xid == cxid:
                request.state, request.answer = ANSWER, (messages.MOVED, "session moved or expired")
                self._settle(line, session, self._last_logged())
                return

    def before_commit(self, zxid: int) -> None:
        if not self._ordered:
            return
        ready = [entry for entry in self._ordered if entry.zxid <= zxid]
        self._ordered = [entry for entry in self._ordered if entry.zxid > zxid]
        ready.sort(key=lambda entry: entry.zxid)  # front-ends give them in this order
        for entry in ready:
            link = self._frontends.links.get(entry.launch)
            if link is not None:
                link.answers.append(entry.answer)

    def touched(self, output: Touched) -> None:
        """Add the active sessions of this server's observers to its next report to the leader."""
        self._sessions.table.update(output.sessions)
