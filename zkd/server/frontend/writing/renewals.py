"""Keeping sessions alive: heartbeats to the peer and, in an ensemble, the clients' leases.

A lease is the time for which the leader's confirmation guarantees that a session has not expired
(zkd/zab/sessions/leases.py). The front-end ends leases by its own clock, so they end even while the
peer hangs. Local sessions own no locks and need no lease.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from typing import Final

from zkd.base.bus.messages import ConfirmedMessage, ConfirmMessage, TouchMessage
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.grant import Grant
from zkd.server.frontend.metrics import FrontEndMetrics
from zkd.server.frontend.replica.replica import Replica
from zkd.server.frontend.writing.to_peer import ToPeer
from zkd.telemetry.logs import Log
from zkd.zab.sessions.leases import NEVER, Leases
from zkd.zab.sessions.resumption import present_until

monotonic: Final = time.monotonic


class Renewals:
    """Renews sessions' leases with the leader, and delays or closes connections if that fails."""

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
        *,
        cut_off: Callable[[ClientConnection], bool],
        release_replies: Callable[[ClientConnection], None],
    ) -> None:
        """`cut_off` is called when a client's lease expires, and returns whether the client may
        stay for stale reads. `release_replies` sends the replies that have waited for a renewal."""
        self._cut_off = cut_off
        self._release_replies = release_replies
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
        """The reconnecting clients that wait for the leader to confirm their sessions, by
        connection number: (session, password, timeout), and the callback for the confirmation."""
        self._withheld: set[ClientConnection] = set()
        self._without_locks: dict[ClientConnection, int] = {}
        """For each client, the zxid at which its session was last found to own no ephemerals."""
        self._timer: asyncio.TimerHandle | None = None
        self._timer_ms = NEVER
        clients.on_close(self.remove)

    def send_touches(self, now: float, *, crowded: bool = False) -> None:
        """Report to the peer the sessions whose clients have sent anything since the last call,
        and whether the TLS port is `crowded`."""
        peer, touched, leases = self._to_peer.peer, self._clients.touched, self._leases
        if peer is None:
            return
        touches = []
        for client in touched:
            if client.session:
                heard_ms = int(client.heard_at * 1000)
                touches.append((client.session, heard_ms))
                leases.heard(client.number, heard_ms)
        touched.clear()
        peer.send(TouchMessage(self._launch, int(now * 1000), touches, crowded))

    # -- connections ---------------------------------------------------------------------------

    def wait(
        self, client: ClientConnection, session: int, timeout_ms: int, then: Callable[[], None]
    ) -> None:
        """Delay a reconnecting client until the leader next confirms sessions; then call `then`."""
        self._returning[client.number] = ((session, client.password, timeout_ms), then)
        self._leases.wait(client.number, timeout_ms)
        self._set_timer()

    def begin(self, client: ClientConnection, asked: float, created_with_ms: int) -> None:
        """Begin a global session's lease, counted from `asked`, the time of the client's request.
        `created_with_ms` is the timeout with which the session was created."""
        if not client.trusted:
            client.leased = True
            self._leases.begin(client.number, client.timeout_ms, int(asked * 1000), created_with_ms)
            self._set_timer()

    def created(self, session: int, timeout_ms: int) -> None:
        """Begin the lease of a connected local session that a transaction has just made global."""
        client = self._clients.sessions.get(session)
        if client is None or client.leased or client.session_state == states.CUT_OFF:
            return
        forwarded = client.forwarded()
        self.begin(client, forwarded[0].arrived if forwarded else client.heard_at, timeout_ms)

    def remove(self, client: ClientConnection) -> None:
        """Forget a connection's lease, and any wait of the connection for the leader."""
        self._leases.end(client.number)
        self._returning.pop(client.number, None)
        self._withheld.discard(client)
        self._without_locks.pop(client, None)

    def role_ended(self) -> None:
        """Stop asking the leader to renew leases, because the member has lost its role."""
        self._leases.role_ended()
        self._set_timer()

    def role_began(self) -> None:
        """Resume asking the leader to renew leases, because the member has a new role."""
        self._leases.role_began(int(monotonic() * 1000))
        self._set_timer()

    # -- replies -------------------------------------------------------------------------------

    def withholds(self, client: ClientConnection, now: float) -> bool:
        """Return whether a client's replies must wait for a lease renewal. A reply restarts the
        client's own timeout, so after a reply late in the lease the client could still believe that
        it owns its ephemerals when the session has already expired."""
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

    def is_withheld(self, client: ClientConnection) -> bool:
        """Return whether the client's replies are waiting for the leader to renew its lease."""
        return client in self._withheld

    def _may_reply(self, client: ClientConnection, now: float) -> bool:
        leases, number = self._leases, client.number
        return number not in leases or now * 1000 < leases.replies_until(number)

    def _release_withheld(self, now: float) -> None:
        self._without_locks.clear()
        for client in [c for c in self._withheld if self._may_reply(c, now)]:
            self._withheld.discard(client)
            answered_ms = int(client.answered_at * 1000)
            if client.answered_at and now * 1000 >= present_until(
                NEVER, answered_ms, client.timeout_ms
            ):
                client.close("the client may have moved to another server")
            else:
                self._release_replies(client)

    # -- time ----------------------------------------------------------------------------------

    def take_confirmed(self, message: ConfirmedMessage) -> None:
        """Renew the leases that the leader confirms; continue waiting handshakes and replies."""
        now = monotonic()
        for number in self._leases.confirmed(message.asked_ms, message.late_ms, int(now * 1000)):
            self._returning.pop(number)[1]()
        self._set_timer()
        self._release_withheld(now)

    def close_overdue(self) -> None:
        """Close the connections whose leases have ended, because their sessions may expire soon."""
        now = monotonic()
        unconfirmed = 0
        for number in self._leases.overdue(int(now * 1000) + 1):
            client = self._clients.connections.get(number)
            if client is None:
                continue
            if (now - client.heard_at) * 1000 > client.timeout_ms * 2 / 3:
                client.close("the client stopped responding")
            elif not self._cut_off(client):
                unconfirmed += 1
                client.close("the leader has not confirmed the session")
        if unconfirmed:
            self._metrics.unconfirmed.value += unconfirmed
            self._log.warning("session.unconfirmed", connections=unconfirmed)
        self._set_timer()

    def _set_timer(self) -> None:
        """Set the timer for the next lease renewal or expiry, and update the grant's deadlines."""
        leases = self._leases
        self._grant.leases_due = leases.due_ms / 1000
        self._grant.replies_due = leases.replies_due_ms / 1000
        at_ms = min(leases.ask_ms, leases.due_ms)
        if at_ms < self._timer_ms:
            if self._timer is not None:
                self._timer.cancel()
            self._timer_ms = at_ms
            self._timer = self._loop.call_later(
                max(0.0, at_ms / 1000 - monotonic()), self._on_timer
            )

    def _on_timer(self) -> None:
        self._timer, self._timer_ms = None, NEVER
        now, peer = monotonic(), self._to_peer.peer
        now_ms = int(now * 1000)
        if now_ms >= self._leases.ask_ms:
            self.send_touches(now)
            self._leases.ask(now_ms)
            if peer is not None:
                returning = [request for request, _ in self._returning.values()]
                peer.send(ConfirmMessage(self._launch, now_ms, returning))
        self.close_overdue()
