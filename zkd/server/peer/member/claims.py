"""The front-ends' messages about sessions: claims after a change of role, and confirmations.

A front-end claims the sessions of the connections that it has kept from an earlier role:

    revalidations (the fence) -> sync (the barrier) -> createSession and another sync, to revive

The front-end's part is `zkd/server/frontend/writing/resumption.py`; the rules and their reasons are
in docs/development/elections.md.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Any

from zkd.base.bus.messages import (
    CLAIMED,
    LOCAL,
    REVALIDATE,
    REVIVE,
    UNFENCED,
    ClaimMessage,
    ConfirmedMessage,
    ConfirmMessage,
    RecalledMessage,
    RecallMessage,
    SpareMessage,
)
from zkd.server.peer.member.learner import LearnerRole
from zkd.server.peer.sessions import VACATED, Conn, FrontEndLink
from zkd.zab.inputs import ReportSessions

if TYPE_CHECKING:
    from zkd.server.peer.frontends import FrontEndLinks
    from zkd.server.peer.member.driver import Driver
    from zkd.server.peer.member.service import ClientService
    from zkd.server.peer.member.sessions import MemberSessions
    from zkd.zab.outputs import Confirmed


class Claim:
    """The claim of one connection."""

    def __init__(self, conn: Conn, timeout_ms: int, how: int) -> None:
        self.conn = conn
        self.timeout_ms = timeout_ms
        self.how = how
        self.valid = True

    def revalidated(self, valid: bool) -> None:
        """Record whether the leader knows the session."""
        self.valid = valid


class SessionClaims:
    """Answers CLAIM in the current role, and SPARE and RECALL also between roles."""

    def __init__(
        self, service: ClientService, frontends: FrontEndLinks, sessions: MemberSessions
    ) -> None:
        self._service = service
        self._frontends = frontends
        self._sessions = sessions

    def on_spare(self, message: SpareMessage) -> None:
        """Let a session be created again if it expires: losing the leader has ended its
        connection."""
        self._sessions.spare(message.session, message.until, monotonic())

    def on_recall(self, message: RecallMessage) -> None:
        """Answer whether a returning client's session is known here, so that it may read stale
        data."""
        session = message.session
        service, sessions, link = (
            self._service,
            self._sessions,
            self._frontends.links.get(message.launch),
        )
        local = session in sessions.local
        known = local or session in sessions.known() or sessions.is_spared(session, monotonic())
        admitted = (service.begun or service.awaited) and sessions.password_fits(
            session, message.password
        )
        if link is not None:
            link.outbox.send(RecalledMessage(message.conn, known and admitted, local))

    def on_claim(self, message: ClaimMessage) -> None:
        """Check and answer a front-end's claims. A claim for an earlier role is dropped, because
        the front-end repeats it."""
        service, link = self._service, self._frontends.links.get(message.launch)
        if link is None or not service.begun or message.serial != service.serial:
            return
        claims = [self._take(link, *item) for item in message.claims]
        role = service.role
        if not isinstance(role, LearnerRole):  # a leader has committed the whole history
            link.answers.append(self._answer(message.tag, service.seen_zxid(), claims))
            return
        for claim in claims:
            session = claim.conn.session
            if claim.valid and claim.how & REVALIDATE and session not in self._sessions.local:
                role.revalidate(session, claim.timeout_ms, claim.revalidated)
        role.barrier(partial(self._passed, role, message.launch, message.tag, claims))

    def _take(
        self,
        link: FrontEndLink,
        number: int,
        session: int,
        timeout_ms: int,
        identities: Any,
        how: int,
    ) -> Claim:
        """Make the connection the owner of its session on this server, unless another connection
        is."""
        sessions = self._sessions
        conn = link.conns.get(number)
        if conn is None:
            conn = link.add(number, session, identities)
        claim = Claim(conn, timeout_ms, how)
        now_ms = int(monotonic() * 1000)
        if how & UNFENCED:
            sessions.unfenced.add(session)
        if how & REVIVE and sessions.fence(session, monotonic()):
            how &= ~LOCAL
        if not self._is_free(conn):
            claim.valid = False
        elif how & LOCAL and session not in sessions.known():
            sessions.owners[session] = conn
            sessions.local.create(session, timeout_ms, now_ms)
        elif not sessions.leading:
            sessions.own(session, timeout_ms, conn)
        elif how & REVIVE:
            claim.valid = False  # its lease would begin without a confirmation
        else:
            claim.valid = sessions.adopt(conn) and sessions.tracker.touch(
                session, now_ms, timeout_ms
            )
        return claim

    def _is_free(self, conn: Conn) -> bool:
        """Return whether the connection still exists and no other connection has taken its
        session."""
        owner = self._sessions.owners.get(conn.session)
        free = owner is None or owner is conn or (owner is VACATED and not self._sessions.leading)
        return conn.link.conns.get(conn.number) is conn and free

    def _passed(
        self, role: LearnerRole, launch: int, tag: int, claims: list[Claim], zxid: int
    ) -> None:
        """Finish the claims after the barrier, when everything up to `zxid` is committed."""
        sessions = self._sessions
        known, revived = sessions.known(), False
        for claim in claims:
            conn, session = claim.conn, claim.conn.session
            if not self._is_free(conn):
                claim.valid = False
            elif session in known:
                sessions.own(session, claim.timeout_ms, conn)
            elif claim.how & REVIVE and session not in sessions.local:
                claim.how &= ~REVIVE
                claim.valid = revived = True
                role.create_session(conn, claim.timeout_ms)
        if revived:
            role.barrier(partial(self._passed, role, launch, tag, claims))
        else:
            role.answer_in_order(zxid, launch, self._answer(tag, zxid, claims))

    def _answer(self, tag: int, zxid: int, claims: list[Claim]) -> tuple[Any, ...]:
        known, local = self._sessions.known(), self._sessions.local
        results = []
        for claim in claims:
            session = claim.conn.session
            results.append(known.get(session, 0 if session in local else -1) if claim.valid else -1)
        return (0, tag, zxid, CLAIMED, results)


class Confirmations:
    """Has the leader confirm the sessions that front-ends report (`zkd/zab/sessions/leases.py`)."""

    def __init__(
        self,
        driver: Driver,
        service: ClientService,
        frontends: FrontEndLinks,
        sessions: MemberSessions,
    ) -> None:
        self._driver = driver
        self._service = service
        self._frontends = frontends
        self._sessions = sessions
        self._launches: deque[int] = deque()
        """The front-end of each report that is not confirmed yet."""

    def on_confirm(self, message: ConfirmMessage) -> None:
        """Pass a front-end's request to the core. Without a leader, the request gets no answer."""
        service = self._service
        if message.launch not in self._frontends.links or not service.begun:
            return
        if service.role is None or service.role.read_only:
            return
        now = monotonic()
        for session, password, timeout_ms in message.returning:
            self._sessions.returning(session, password, timeout_ms, now)
        self._launches.append(message.launch)
        self._driver.feed(ReportSessions(message.asked_ms))

    def confirmed(self, output: Confirmed) -> None:
        """Send the core's answer to the front-end of the oldest request."""
        link = self._frontends.links.get(self._launches.popleft()) if self._launches else None
        if link is not None:
            link.outbox.send(ConfirmedMessage(output.tag, output.late_ms))

    def role_over(self) -> None:
        """Forget the unanswered requests."""
        self._launches.clear()
