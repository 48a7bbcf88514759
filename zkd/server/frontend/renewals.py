"""A front-end's reports of sessions to the peer and, on a member, the leases of its clients.

The rules are in `zkd/zab/leases.py`. The front-end ends leases by its own clock, so they end also
while the peer hangs. Local sessions own no locks and need no lease.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from zkd.bus.messages import CONFIRM, TOUCH
from zkd.server.frontend import states
from zkd.server.frontend.client import Client
from zkd.server.frontend.clients import Clients
from zkd.server.frontend.grant import Grant
from zkd.server.frontend.metrics import FrontEndMetrics
from zkd.server.frontend.to_peer import ToPeer
from zkd.zab.leases import NEVER, Leases
from zkd.zab.sessions import clamp_timeout

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.logs import Log

monotonic: Final = time.monotonic


class Renewals:
    """Asks for confirmations, and closes the connections whose leases have ended."""

    def __init__(
        self,
        config: Config,
        life: int,
        loop: asyncio.AbstractEventLoop,
        log: Log,
        clients: Clients,
        grant: Grant,
        to_peer: ToPeer,
        metrics: FrontEndMetrics,
        spare: Callable[[Client], bool],
    ) -> None:
        """`spare` is asked when a lease has ended: does the connection go on without one?"""
        self._spare = spare
        self._config = config
        self._life = life
        self._loop = loop
        self._log = log
        self._clients = clients
        self._grant = grant
        self._to_peer = to_peer
        self._metrics = metrics
        self._leases = Leases()
        self._returning: dict[int, tuple[tuple[int, bytes, int], Callable[[], None]]] = {}
        """By connection: session, password and timeout; what follows the confirmation."""
        self._timer: asyncio.TimerHandle | None = None
        self._timer_ms = NEVER

    def send_touches(self, now: float) -> None:
        """Report to the peer which sessions have been heard of."""
        peer, touched, leases = self._to_peer.peer, self._clients.touched, self._leases
        if peer is None:
            return
        touches = []
        for client in touched:
            if client.session:
                heard_ms = int(client.heard * 1000)
                touches.append((client.session, heard_ms))
                leases.heard(client.number, heard_ms)
        touched.clear()
        peer.send((TOUCH, self._life, int(now * 1000), touches))

    # -- connections ---------------------------------------------------------------------------

    def wait(self, client: Client, session: int, timeout_ms: int, then: Callable[[], None]) -> None:
        """A client has returned with a session: call `then` after the next confirmation, unless the
        connection has ended by then."""
        config = self._config
        least, most = config.min_session_timeout, config.max_session_timeout
        timeout_ms = clamp_timeout(timeout_ms, least, most)
        self._returning[client.number] = ((session, client.password, timeout_ms), then)
        self._leases.wait(client.number, timeout_ms)
        self._arm()

    def begin(self, client: Client, asked: float, created_with_ms: int) -> None:
        """The client has a session of the ensemble, which it asked for at `asked`."""
        if not client.trusted:
            client.leased = True
            self._leases.begin(client.number, client.timeout_ms, int(asked * 1000), created_with_ms)
            self._arm()

    def created(self, session: int, timeout_ms: int) -> None:
        """A transaction has created this session. If its client is here without a lease, the
        session was local until one of the requests that are under way."""
        client = self._clients.sessions.get(session)
        if client is None or client.leased or client.standing == states.CUT_OFF:
            return
        sent = [one[states.ARRIVED] for one in client.pending if one[states.STATE] == states.SENT]
        self.begin(client, sent[0] if sent else client.heard, timeout_ms)

    def remove(self, client: Client) -> None:
        """The client's connection has ended."""
        self._leases.end(client.number)
        self._returning.pop(client.number, None)

    def role_began(self) -> None:
        """The member has a new role."""
        self._leases.role_began(int(monotonic() * 1000))
        self._arm()

    # -- time ----------------------------------------------------------------------------------

    def confirmed(self, message: tuple[Any, ...]) -> None:
        """The answer to a CONFIRM."""
        _, asked_ms, late_ms = message
        for number in self._leases.confirmed(asked_ms, late_ms, int(monotonic() * 1000)):
            self._returning.pop(number)[1]()
        self._arm()

    def close_overdue(self) -> None:
        """Close the connections whose sessions may expire soon."""
        now = monotonic()
        unconfirmed = 0
        for number in self._leases.overdue(int(now * 1000) + 1):
            client = self._clients.connections.get(number)
            if client is None:
                continue
            if (now - client.heard) * 1000 > client.timeout_ms * 2 / 3:
                client.close("the client stopped responding")
            elif not self._spare(client):
                unconfirmed += 1
                client.close("the leader has not confirmed the session")
        if unconfirmed:
            self._metrics.unconfirmed.value += unconfirmed
            self._log.warning("session.unconfirmed", connections=unconfirmed)
        self._arm()

    def _arm(self) -> None:
        leases = self._leases
        self._grant.leases_due = leases.due_ms / 1000
        at_ms = min(leases.ask_ms, leases.due_ms)
        if at_ms < self._timer_ms:
            if self._timer is not None:
                self._timer.cancel()
            self._timer_ms = at_ms
            self._timer = self._loop.call_later(max(0.0, at_ms / 1000 - monotonic()), self._due)

    def _due(self) -> None:
        self._timer, self._timer_ms = None, NEVER
        now, peer = monotonic(), self._to_peer.peer
        now_ms = int(now * 1000)
        if now_ms >= self._leases.ask_ms:
            self.send_touches(now)
            self._leases.ask(now_ms)
            if peer is not None:
                returning = [claim for claim, _ in self._returning.values()]
                peer.send((CONFIRM, self._life, now_ms, returning))
        self.close_overdue()
