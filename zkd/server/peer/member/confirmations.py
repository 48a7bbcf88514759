"""The leader's confirmation of the sessions that front-ends report
(`zkd/zab/sessions/leases.py`)."""

from __future__ import annotations

from collections import deque
from time import monotonic
from typing import TYPE_CHECKING

from zkd.base.bus.messages import ConfirmedMessage, ConfirmMessage
from zkd.zab.inputs import ReportSessions

if TYPE_CHECKING:
    from zkd.server.peer.frontends import FrontEnds
    from zkd.server.peer.member.driver import Driver
    from zkd.server.peer.member.service import Service
    from zkd.server.peer.member.sessions import MemberSessions
    from zkd.zab.outputs import Confirmed


class Confirmations:
    """Takes CONFIRM to the core, and the core's answer back."""

    def __init__(
        self, driver: Driver, service: Service, frontends: FrontEnds, sessions: MemberSessions
    ) -> None:
        self._driver = driver
        self._service = service
        self._frontends = frontends
        self._sessions = sessions
        self._launches: deque[int] = deque()
        """The front-end of each report that is not confirmed yet."""

    def on_confirm(self, message: ConfirmMessage) -> None:
        """A front-end asks. Without a leader it gets no answer."""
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
        """The core answers in the order of the reports."""
        link = self._frontends.links.get(self._launches.popleft()) if self._launches else None
        if link is not None:
            link.outbox.send(ConfirmedMessage(output.tag, output.late_ms))

    def role_over(self) -> None:
        """No report is answered any more."""
        self._launches.clear()
