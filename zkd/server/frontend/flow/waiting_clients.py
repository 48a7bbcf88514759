"""Keeps the sessions and connections of clients whose pings wait behind a request without room."""

from __future__ import annotations

from typing import Final

from zkd.server.frontend.connections import socket_buffers, states
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.connections.unread import Unread
from zkd.server.frontend.flow.intake import Intake

SILENCE_SHARE: Final = 1 / 6
"""The fraction of the session timeout after which the server renews a waiting client's session,
or sends the client an unrequested ping reply."""
STAND_IN_TIMEOUTS: Final = 4
"""The number of session timeouts for which the server renews a waiting client's session."""


def keep_alive(clients: Clients, intake: Intake, unread: Unread, now: float) -> None:
    """Touch the sessions whose sockets are not read, and send ping replies to waiting clients."""
    for client in intake.paused.union(unread.line.waiting):
        if not client.session or client.state >= states.CLOSING:
            continue
        due = now - client.timeout_ms / 1000 * SILENCE_SHARE
        is_unheard = client.heard_at < due and client in intake.paused
        if is_unheard and not (
            unread.is_stalled(client)
            or socket_buffers.has_left(client.transport)
            or _is_silent(client)
        ):
            clients.touch(client, now)
        if client.answered_at < due and _may_ping(client):
            client.reply(-2, 0)
            client.flush()


def _is_silent(client: ClientConnection) -> bool:
    """Return whether a client seems to have stopped within a request. The kernel of a frozen client
    still acknowledges, and behind a closed window such a client looks like one that waits."""
    transport, missing = client.transport, client.awaited_bytes()
    if not missing:
        return False
    is_its_move = socket_buffers.received_bytes(transport) < missing and socket_buffers.could_send(
        transport
    )
    timeouts = SILENCE_SHARE if is_its_move else STAND_IN_TIMEOUTS
    return socket_buffers.silence_s(transport) > timeouts * client.timeout_ms / 1000


def _may_ping(client: ClientConnection) -> bool:
    """Return whether a client may get a ping reply unasked. During a login that is fatal to kazoo,
    and during a write `Resumption.reassure` decides."""
    if client.is_blocked():
        return False
    if client.pending:
        return isinstance(client.pending[0], states.Deferred)
    return not client.pending_bytes
