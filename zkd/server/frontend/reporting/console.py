"""A front-end's replies to the console's queries, which zkd/base/bus/queries.py describes.

The admin process has checked the caller's permissions, and gives each question a limit.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from functools import cache, partial
from itertools import dropwhile
from typing import Any, Final

from zkd.base.bus import queries
from zkd.base.bus.messages import READ_ONLY, REFUSE
from zkd.base.jute.protocol import Op
from zkd.plugins.api import Identity
from zkd.server.frontend.connections import replies, states
from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.shared import Shared
from zkd.telemetry.status.connections import user_in
from zkd.tree.errors import ClientRefusal

CLOSE_XID: Final = 0x7FFF_FFFF
"""The xid of a closeSession that the console sends in the name of a client."""
PAGE_WITHIN_S: Final = 0.005
"""How long a page of sessions may keep the clients waiting."""
NAME_CHARS_MAX: Final = 1000
"""Clients choose the names of digest users, and must not make a list too large to send."""

Row = tuple[bytes, bytes | None, bytes | None]
"""Raw stat, ACL and data of a znode."""


def answer(shared: Shared, query: queries.ConsoleQuery) -> queries.Reply:
    """Return the result of a query as `value`, or the reason why there is none as `error`."""
    if isinstance(query, NEED_TREE) and not shared.replica.started:
        return {"error": "the server has not opened its tree yet"}
    try:
        return {"value": HANDLERS[type(query)](shared, *query)}
    except ClientRefusal:
        return {"error": "the stored data is damaged: run `zkd check`"}


def _znodes(shared: Shared, paths: list[str], data_bytes: int) -> dict[str, Row]:
    found = {}
    for path in paths:
        if (node := shared.replica.view.get(path)) is not None:
            found[path] = (node.stat, node.acl, node.data and node.data[:data_bytes])
    return found


def _children(shared: Shared, path: str, after: str, limit: int) -> tuple[dict[str, Row], bool]:
    names, more = shared.replica.view.page(path, after, limit)
    return _znodes(shared, [f"{path.rstrip('/')}/{name}" for name in names], 0), more


def _names(shared: Shared, identities: Sequence[Identity]) -> list[tuple[str, str]]:
    """The scheme and the user's name of each identity, without secrets."""
    auth = shared.auth
    return [
        (scheme, (auth.user_name(scheme, id_) or auth.redact(scheme, id_))[:NAME_CHARS_MAX])
        for scheme, id_ in identities
    ]


def _user(shared: Shared, identities: Sequence[Identity]) -> str | None:
    user = user_in(_names(shared, shared.auth.without_groups(identities)))
    return user and user[:NAME_CHARS_MAX]


def _session(shared: Shared, client: Client, user: str | None) -> dict[str, Any]:
    return {
        "session": client.session,
        "frontend": shared.child.name,
        "address": client.peer,
        "user": user,
        "secure": client.secure,
        "timeout_ms": client.timeout_ms,
        "established_ms": int(client.established * 1000),
        "idle_ms": int((time.monotonic() - client.heard) * 1000),
        "received": client.received,
        "sent": client.sent,
        "queued": len(client.pending),
        "last_op": replies.LAST_OPERATIONS.get(client.last_op, "NA"),
        "latency_ms": round(client.latency_sum / max(client.timed, 1), 2),
        "watches": shared.replica.watches.count_of(client),
    }


def _session_page(shared: Shared, after: int, limit: int) -> tuple[list[dict[str, Any]], int]:
    """A page ends early after PAGE_WITHIN_S, because plugins name the users."""
    connections = shared.clients.connections
    rows: list[dict[str, Any]] = []
    user, deadline = cache(partial(_user, shared)), time.monotonic() + PAGE_WITHIN_S
    for count, number in enumerate(dropwhile(after.__ge__, connections)):
        if count == limit or (count and time.monotonic() > deadline):
            return rows, after
        client, after = connections[number], number
        if client.session and not client.trusted:
            rows.append(_session(shared, client, user(client.identities)))
    return rows, 0


def _sessions(shared: Shared, sessions: list[int]) -> list[dict[str, Any]]:
    connected = shared.clients.sessions
    user, names = cache(partial(_user, shared)), cache(partial(_names, shared))
    return [
        _session(shared, one, user(one.identities)) | {"identities": names(one.identities)}
        for one in (connected[session] for session in sessions if session in connected)
    ]


def _watch_paths(shared: Shared, session: int, limit: int) -> list[str]:
    client = shared.clients.sessions.get(session)
    return [] if client is None else shared.replica.watches.some_paths_of(client, limit)


def _ephemerals(shared: Shared, session: int, limit: int) -> tuple[int, list[str]]:
    paths = shared.replica.view.ephemerals(session)
    return len(paths), sorted(paths)[:limit]


def _close_session(shared: Shared, session: int) -> str | None:
    """Send a closeSession in the name of a client, which gets no further replies. Returns "" if it
    was sent, the reason if it was not, and None if the session is not connected here."""
    client = shared.clients.sessions.get(session)
    if client is None:
        return None
    refusing = not shared.serving or shared.grant.writes in (READ_ONLY, REFUSE)
    if refusing or client.standing == states.CUT_OFF:
        return "the server is not accepting writes"
    if client.state == states.CLOSING:
        return ""
    if client.state not in (states.OPEN, states.HELD):
        return "its client has not authenticated yet"
    client.muted = True
    client.heard = time.monotonic()
    shared.to_peer.send_write(client, CLOSE_XID, Op.CLOSE_SESSION, b"")
    return ""


HANDLERS: Final[dict[type, Callable[..., Any]]] = {
    queries.Applied: lambda shared: shared.replica.applied,
    queries.Znodes: _znodes,
    queries.Children: _children,
    queries.SessionPage: _session_page,
    queries.Sessions: _sessions,
    queries.SessionCount: lambda shared: len(shared.clients.sessions),
    queries.WatchPaths: _watch_paths,
    queries.Ephemerals: _ephemerals,
    queries.SlowRequests: lambda shared: list(shared.slow_requests.last),
    queries.CloseSession: _close_session,
}
"""Each handler takes the fields of its query."""
NEED_TREE: Final = (queries.Znodes, queries.Children, queries.Ephemerals)
