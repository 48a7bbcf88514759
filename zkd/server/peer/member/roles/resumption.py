"""Handles the front-ends' requests to resume sessions in a new role, and to renew their leases.

A front-end can keep client connections through an election. A learner then revalidates their
sessions with the leader, which from then on refuses their writes from before the election. The
learner answers after a sync() with the leader. See docs/development/zab.md.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from time import monotonic
from typing import Any

from zkd.base.bus import messages
from zkd.server.peer.frontends import FrontEndLinks
from zkd.server.peer.member.clients.service import ClientService
from zkd.server.peer.member.clients.sessions import MemberSessions
from zkd.server.peer.member.driver import Driver
from zkd.server.peer.member.roles.learner import LearnerRole
from zkd.server.peer.sessions import VACATED, Conn, FrontEndLink
from zkd.zab.inputs import ReportSessions
from zkd.zab.outputs import Confirmed


class ResumeRequest:
    """A front-end's request that a connection keep its session after a change of role."""

    def __init__(self, conn: Conn, timeout_ms: int, how: int) -> None:
        self.conn = conn
        self.timeout_ms = timeout_ms
        self.how = how
        self.valid = True

    def revalidated(self, valid: bool) -> None:
        """Record the leader's answer to the revalidation: whether the session exists."""
        self.valid = valid


class SessionResumption:
    """Handles the front-ends' requests to keep sessions through elections and partitions."""

    def __init__(
        self, service: ClientService, frontends: FrontEndLinks, sessions: MemberSessions
    ) -> None:
        self._service = service
        self._frontends = frontends
        self._sessions = sessions

    def on_spare(self, message: messages.SpareMessage) -> None:
        """Note that a session cut off by a partition may be recreated if its client returns."""
        self._sessions.spare(message.session, message.until, monotonic())

    def on_recall(self, message: messages.RecallMessage) -> None:
        """Tell a front-end whether a reconnecting client's session is known and its password right.
        An observer without a leader relies on this check to let the client read stale data."""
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
            link.outbox.send(messages.RecalledMessage(message.conn, known and admitted, local))

    def on_resume(self, message: messages.ResumeMessage) -> None:
        """Answer a front-end's request to keep its connections' sessions in the new role. A request
        for an earlier role is dropped, because the front-end repeats it."""
        service, link = self._service, self._frontends.links.get(message.launch)
        if link is None or not service.begun or message.serial != service.serial:
            return
        requests = [self._take(link, *item) for item in message.sessions]
        role = service.role
        if not isinstance(role, LearnerRole):  # a leader has committed the whole history
            link.answers.append(self._answer(message.tag, service.seen_zxid(), requests))
            return
        for request in requests:
            session = request.conn.session
            if (
                request.valid
                and request.how & messages.REVALIDATE
                and session not in self._sessions.local
            ):
                role.revalidate(session, request.timeout_ms, request.revalidated)
        role.barrier(partial(self._passed, role, message.launch, message.tag, requests))

    def _take(
        self,
        link: FrontEndLink,
        number: int,
        session: int,
        timeout_ms: int,
        identities: Any,
        how: int,
    ) -> ResumeRequest:
        """Try to give a session back to connection `number`, which stayed open through an election.
        `how` has flags: LOCAL for a local session, REVIVE to recreate the session if it expired."""
        sessions = self._sessions
        conn = link.conns.get(number)
        if conn is None:
            conn = link.add(number, session, identities)
        request = ResumeRequest(conn, timeout_ms, how)
        now_ms = int(monotonic() * 1000)
        if how & messages.UNFENCED:
            sessions.unfenced.add(session)
        if how & messages.REVIVE and sessions.fence(session, monotonic()):
            how &= ~messages.LOCAL
        if not self._is_free(conn):
            request.valid = False
        elif how & messages.LOCAL and session not in sessions.known():
            sessions.owners[session] = conn
            sessions.local.create(session, timeout_ms, now_ms)
        elif not sessions.leading:
            sessions.own(session, timeout_ms, conn)
        elif how & messages.REVIVE:
            request.valid = False  # its lease would begin without a confirmation
        else:
            request.valid = sessions.adopt(conn) and sessions.tracker.touch(
                session, now_ms, timeout_ms
            )
        return request

    def _is_free(self, conn: Conn) -> bool:
        """Return whether the connection is still open and its session has no other owner."""
        owner = self._sessions.owners.get(conn.session)
        free = owner is None or owner is conn or (owner is VACATED and not self._sessions.leading)
        return conn.link.conns.get(conn.number) is conn and free

    def _passed(
        self, role: LearnerRole, launch: int, tag: int, requests: list[ResumeRequest], zxid: int
    ) -> None:
        """Tell a front-end which connections of its `requests` keep their sessions in the new role.
        Called when the leader has revalidated the sessions and answered a sync() with `zxid`.
        Expired sessions that the front-end has marked with REVIVE are recreated first."""
        sessions = self._sessions
        known, revived = sessions.known(), False
        for request in requests:
            conn, session = request.conn, request.conn.session
            if not self._is_free(conn):
                request.valid = False
            elif session in known:
                sessions.own(session, request.timeout_ms, conn)
            elif request.how & messages.REVIVE and session not in sessions.local:
                request.how &= ~messages.REVIVE
                request.valid = revived = True
                role.create_session(conn, request.timeout_ms)
        if revived:
            role.barrier(partial(self._passed, role, launch, tag, requests))
        else:
            role.answer_in_order(zxid, launch, self._answer(tag, zxid, requests))

    def _answer(self, tag: int, zxid: int, requests: list[ResumeRequest]) -> messages.Answer:
        known, local = self._sessions.known(), self._sessions.local
        results = []
        for request in requests:
            session = request.conn.session
            result = known.get(session, 0 if session in local else -1)
            results.append(result if request.valid else -1)
        return (0, tag, zxid, messages.RESUMED, results)


class Confirmations:
    """Relays the front-ends' requests to renew session leases, and the leader's answers."""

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
        """The launch of the front-end behind each unanswered request, oldest first."""

    def on_confirm(self, message: messages.ConfirmMessage) -> None:
        """Have the leader confirm a front-end's active sessions. Without a leader, do nothing."""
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
        """Send the leader's confirmation to the front-end that has waited longest."""
        link = self._frontends.links.get(self._launches.popleft()) if self._launches else None
        if link is not None:
            link.outbox.send(messages.ConfirmedMessage(output.tag, output.late_ms))

    def role_over(self) -> None:
        """Forget the lease renewals that the leader has not answered."""
        self._launches.clear()
