"""Handshakes that wait for a leader.

A client that is refused may pause for seconds, and an election usually takes a fraction of one. So
a handshake waits for the next role, and one that the last role has not answered begins again. If no
leader answers in time, an observer that serves old data lets a session that it knows read.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

from zkd.base.bus.messages import RecalledMessage, RecallMessage
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.connections.clients import Clients
from zkd.server.frontend.reading.replica import Replica
from zkd.server.frontend.reporting.metrics import FrontEndMetrics
from zkd.server.frontend.writing.from_peer import NO_LIMIT
from zkd.server.frontend.writing.renewals import Renewals
from zkd.server.frontend.writing.resumption import Resumption
from zkd.server.frontend.writing.to_peer import ToPeer
from zkd.zab.sessions.leases import PATIENCE_SHARE

monotonic: Final = time.monotonic


class Newcomers:
    """The connections whose ConnectRequest has not gone to the peer yet."""

    def __init__(
        self,
        launch: int,
        clients: Clients,
        replica: Replica,
        to_peer: ToPeer,
        renewals: Renewals,
        resumption: Resumption,
        metrics: FrontEndMetrics,
        proceed: Callable[[Client], None],
    ) -> None:
        """`proceed` continues a handshake in a role."""
        self._launch = launch
        self._clients = clients
        self._replica = replica
        self._to_peer = to_peer
        self._renewals = renewals
        self._resumption = resumption
        self._metrics = metrics
        self._proceed = proceed
        self._waiting: dict[Client, float] = {}
        """Until when each one waits for a leader."""

    def add(self, client: Client) -> None:
        """Let a handshake wait for a role, or in a role for a confirmation."""
        now = monotonic()
        until = now + client.hello[1] * PATIENCE_SHARE / 1000
        if self._resumption.waits:
            until = min(until, self._resumption.wait_ends(client.hello[1]))
        self._waiting[client] = until
        if until <= now:
            self._stop_waiting(client)

    def remove(self, client: Client) -> None:
        """The handshake has gone to the peer, or its connection has ended."""
        self._waiting.pop(client, None)

    def role_over(self) -> None:
        """Take back the handshakes that the role has not answered."""
        for client in [one for one in self._clients.fresh if one.state == states.STARTING]:
            self._renewals.remove(client)
            self._clients.renumber(client)
            self.add(client)

    def role_began(self) -> None:
        """Continue the handshakes that have waited."""
        waiting, self._waiting = self._waiting, {}
        for client in waiting:
            self._proceed(client)

    def look(self, now: float) -> None:
        """End the waits that have lasted too long."""
        for client in [one for one, until in self._waiting.items() if now >= until]:
            self._stop_waiting(client)

    def _stop_waiting(self, client: Client) -> None:
        self._waiting[client] = NO_LIMIT
        peer = self._to_peer.peer
        if peer is not None and self._may_read(client):
            peer.send(RecallMessage(self._launch, client.number, client.hello[2], client.password))
        else:
            self._refuse(client)

    def recalled(self, message: RecalledMessage) -> None:
        """The peer's answer to a RECALL."""
        client = self._clients.connections.get(message.conn)
        if client is None or client not in self._waiting:
            return
        if not message.known or not self._may_read(client):
            self._refuse(client)
            return
        _, timeout_ms, session = client.hello
        self.remove(client)
        self._renewals.remove(client)
        if (old := self._clients.sessions.get(session)) is not None:
            old.close("session moved to another connection")
        self._resumption.admit(client, local=message.local)
        client.attached(session, timeout_ms, client.password)
        client.flush()

    def _may_read(self, client: Client) -> bool:
        """Whether the client has seen no later state, and has no lock that it could lose."""
        last_zxid, _, session = client.hello
        if not session or client.trusted or not self._resumption.serves_old_data():
            return False
        return last_zxid <= self._replica.applied and not self._replica.view.may_own_ephemerals(
            session
        )

    def _refuse(self, client: Client) -> None:
        """In a role the client waits on: the confirmation may only be slow."""
        if self._resumption.waits:
            self._metrics.not_serving.value += 1
            client.close("not serving")
