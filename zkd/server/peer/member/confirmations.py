"""The leader's confirmation of the sessions that front-ends report
(`zkd/zab/sessions/leases.py`)."""

from __future__ import annotations

from collections import deque
from time import monotonic
from typing import TYPE_CHECKING, Any

from zkd.base.bus.messages import CONFIRMED
from zkd.zab.inputs import Report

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
        self._lives: deque[int] = deque()
        """The front-end of each report that is not confirmed yet."""

    def on_confirm(self, message: tuple[Any, ...]) -> None:
        """A front-end asks. Without a leader it gets no answer."""
        _, life, asked_ms, returning = message
        service = self._service
        if life not in self._frontends.links or not service.begun:
            return
        if service.role is None or service.role.read_only:
            return
        now = monotonic()
        for session, password, timeout_ms in returning:
            self._sessions.returning(session, password, timeout_ms, now)
        self._lives.append(life)
        self._driver.feed(Report(asked_ms))

    def confirmed(self, output: Confirmed) -> None:
        """The core answers in the order of the reports."""
        link = self._frontends.links.get(self._lives.popleft()) if self._lives else None
        if link is not None:
            link.outbox.send((CONFIRMED, output.tag, output.late_ms))

    def role_over(self) -> None:
        """No report is answered any more."""
        self._lives.clear()
