"""Keeps the sessions and connections of clients whose pings wait behind a request without room."""

from __future__ import annotations

from typing import Final

from zkd.server.frontend.connections import socket_buffers, states
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.flow.intake import Intake
from zkd.server.frontend.flow.unread import Unread

SILENCE_SHARE: Final = 1 / 6
"""The fraction of the session timeout after which the server stands in for a ping or its reply."""


def keep_alive(clients: Clients, intake: Intake, unread: Unread, now: float) -> None:
    """Touch the sessions whose sockets are not read, and send ping replies to waiting clients."""
    for client in intake.paused.union(unread.line.waiting):
        if not client.session or client.state >= states.CLOSING:
            continue
        due = now - client.timeout_ms / 1000 * SILENCE_SHARE
        is_unheard = client.heard_at < due and client in intake.paused
        if is_unheard and not (
            unread.is_stalled(client) or socket_buffers.has_left(client.transport)
        ):
            clients.touch(client, now)
        if client.answered_at < due and _may_ping(client):
            client.reply(-2, 0)
            client.flush()


def _may_ping(client: ClientConnection) -> bool:
    """Return whether a client may get a ping reply unasked. During a login that is fatal to kazoo,
    and during a write `Resumption.reassure` decides."""
    if client.is_blocked():
        return False
    if client.pending:
        return isinstance(client.pending[0], states.Deferred)
    return not client.pending_bytes
