"""A front-end's reports of sessions to the peer and, on a member, the leases of its clients.

The rules are in `zkd/zab/sessions/leases.py`. The front-end ends leases by its own clock, so they
end also while the peer hangs. Local sessions own no locks and need no lease.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from zkd.base.bus.messages import ConfirmedMessage, ConfirmMessage, TouchMessage
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.connections.clients import Clients
from zkd.server.frontend.reading.replica import Replica
from zkd.server.frontend.reporting.metrics import FrontEndMetrics
from zkd.server.frontend.writing.grant import Grant
from zkd.server.frontend.writing.to_peer import ToPeer
from zkd.zab.sessions.leases import NEVER, Leases
from zkd.zab.sessions.resumption import present_until

if TYPE_CHECKING:
    from zkd.telemetry.logs import Log

monotonic: Final = time.monotonic


class Renewals:
    """Asks for confirmations, withholds replies without them, and closes the connections whose
    leases have ended."""

    def __init__(
        self,
        launch: int,
        loop: asyncio.AbstractEventLoop,
        log: Log,
        clients: Clients,
        grant: Grant,
        replica: Replica,
        to_peer: ToPeer,
        metrics: FrontEndMetrics,
        spare: Callable[[Client], bool],
    ) -> None:
        """`spare` is asked when a lease has ended: does the connection go on without one?"""
        self._spare = spare
        self._replica = replica
        self._launch = launch
        self._loop = loop
        self._log = log
        self._clients = clients
        self._grant = grant
        self._to_peer = to_peer
        self._metrics = metrics
        self._leases = Leases()
        self._returning: dict[int, tuple[tuple[int, bytes, int], Callable[[], None]]] = {}
        """By connection: session, password and timeout; what follows the confirmation."""
        self._withheld: set[Client] = set()
        self._without_locks: dict[Client, int] = {}
        """Since the last confirmation: the zxid at which a client's session had no ephemerals."""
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
        peer.send(TouchMessage(self._launch, int(now * 1000), touches))

    # -- connections ---------------------------------------------------------------------------

    def wait(self, client: Client, session: int, timeout_ms: int, then: Callable[[], None]) -> None:
        """A client has returned with a session: call `then` after the next confirmation, unless the
        connection has ended by then."""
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
        self._withheld.discard(client)
        self._without_locks.pop(client, None)

    def role_ended(self) -> None:
        """The member has no role."""
        self._leases.role_ended()
        self._arm()

    def role_began(self) -> None:
        """The member has a new role."""
        self._leases.role_began(int(monotonic() * 1000))
        self._arm()

    # -- replies -------------------------------------------------------------------------------

    def withholds(self, client: Client, now: float) -> bool:
        """Whether a reply would restart the timer of a client whose lock may be gone before that
        timer ends. If so, `release_replies` is called when the session is confirmed."""
        if self.is_withheld(client):
            return True
        applied = self._replica.applied
        if self._may_reply(client, now) or self._without_locks.get(client) == applied:
            return False
        if not self._replica.view.may_own_ephemerals(client.session):
            self._without_locks[client] = applied
            return False
        self._withheld.add(client)
        return True

    def is_withheld(self, client: Client) -> bool:
        """Whether the client's replies wait for a confirmation."""
        return client in self._withheld

    def _may_reply(self, client: Client, now: float) -> bool:
        leases, number = self._leases, client.number
        return number not in leases or now * 1000 < leases.replies_until(number)

    def _release_replies(self, now: float) -> None:
        self._without_locks.clear()
        for client in [one for one in self._withheld if self._may_reply(one, now)]:
            self._withheld.discard(client)
            answered_ms = int(client.answered * 1000)
            if client.answered and now * 1000 >= present_until(
                NEVER, answered_ms, client.timeout_ms
            ):
                client.close("the client may have moved to another server")
            else:
                client.release_replies()

    # -- time ----------------------------------------------------------------------------------

    def confirmed(self, message: ConfirmedMessage) -> None:
        """The answer to a CONFIRM."""
        now = monotonic()
        for number in self._leases.confirmed(message.asked_ms, message.late_ms, int(now * 1000)):
            self._returning.pop(number)[1]()
        self._arm()
        self._release_replies(now)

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
        self._grant.replies_due = leases.replies_due_ms / 1000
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
                peer.send(ConfirmMessage(self._launch, now_ms, returning))
        self.close_overdue()
