"""What a front-end answers to the questions of the console (zkd/server/admin/console).

The admin process has checked the caller's permissions, and gives each question a limit.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from itertools import dropwhile, islice
from typing import Any, Final

from zkd.bus.messages import READ_ONLY, REFUSE
from zkd.jute.protocol import Op
from zkd.server.frontend import replies, states
from zkd.server.frontend.client import Client
from zkd.server.frontend.shared import Shared
from zkd.tree.errors import ClientRefusal

CLOSE_XID: Final = 0x7FFF_FFFF
"""The xid of a closeSession that the console sends in the name of a client."""

Row = tuple[bytes, bytes | None, bytes | None]
"""Raw stat, ACL and data of a znode."""


def answer(shared: Shared, name: str, arguments: tuple[Any, ...]) -> dict[str, Any]:
    """The result of one of QUESTIONS as `value`, or the reason why there is none as `error`."""
    if name in NEED_TREE and not shared.replica.started:
        return {"error": "the server has not opened its tree yet"}
    try:
        return {"value": QUESTIONS[name](shared, *arguments)}
    except ClientRefusal:
        return {"error": "the stored data are damaged: run `zkd check`"}


def _znodes(shared: Shared, paths: list[str], data_bytes: int) -> dict[str, Row]:
    """The znodes that exist at these paths, each with at most `data_bytes` of its data."""
    found = {}
    for path in paths:
        if (node := shared.replica.view.get(path)) is not None:
            found[path] = (node.stat, node.acl, node.data and node.data[:data_bytes])
    return found


def _children(shared: Shared, path: str, after: str, limit: int) -> tuple[dict[str, Row], bool]:
    """A page of children by their paths, without data, and whether more follow."""
    names, more = shared.replica.view.page(path, after, limit)
    return _znodes(shared, [f"{path.rstrip('/')}/{name}" for name in names], 0), more


def _session(shared: Shared, client: Client) -> dict[str, Any]:
    return {
        "session": client.session,
        "address": client.peer,
        "identities": client.identities,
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
    """The sessions of `limit` connections with numbers above `after`, and the number of the last
    of these connections; 0 if no more follow."""
    connections = shared.clients.connections
    numbers = list(islice(dropwhile(after.__ge__, connections), limit + 1))
    clients = [connections[number] for number in numbers[:limit]]
    rows = [_session(shared, one) for one in clients if one.session and not one.trusted]
    return rows, numbers[limit - 1] if len(numbers) > limit else 0


def _sessions(shared: Shared, sessions: list[int]) -> list[dict[str, Any]]:
    """Those of these sessions that are connected to this front-end."""
    connected = shared.clients.sessions
    return [_session(shared, connected[one]) for one in sessions if one in connected]


def _applied(shared: Shared) -> int:
    return shared.replica.applied


def _session_count(shared: Shared) -> int:
    return len(shared.clients.sessions)


def _watch_paths(shared: Shared, session: int, limit: int) -> list[str]:
    client = shared.clients.sessions.get(session)
    return [] if client is None else shared.replica.watches.some_paths_of(client, limit)


def _ephemerals(shared: Shared, session: int, limit: int) -> tuple[int, list[str]]:
    """The number of a session's ephemeral znodes, and the first `limit` paths."""
    paths = shared.replica.view.ephemerals(session)
    return len(paths), sorted(paths)[:limit]


def _close_session(shared: Shared, session: int) -> str | None:
    """Send a closeSession in the name of a client, which gets no further replies. Returns "" if it
    was sent, the reason if it was not, and None if the session is not connected here."""
    client = shared.clients.sessions.get(session)
    if client is None:
        return None
    if not shared.serving or shared.grant.writes in (READ_ONLY, REFUSE):
        return "the server accepts no writes at present"
    if client.state == states.CLOSING:
        return ""
    if client.state not in (states.OPEN, states.HELD):
        return "its client has not logged in yet"
    client.muted = True
    client.heard = time.monotonic()
    shared.to_peer.send_write(client, CLOSE_XID, Op.CLOSE_SESSION, b"")
    return ""


def _slow_requests(shared: Shared) -> list[dict[str, Any]]:
    return list(shared.slow_requests.last)


QUESTIONS: Final[dict[str, Callable[..., Any]]] = {
    "applied": _applied,
    "znodes": _znodes,
    "children": _children,
    "session_page": _session_page,
    "sessions": _sessions,
    "session_count": _session_count,
    "watch_paths": _watch_paths,
    "ephemerals": _ephemerals,
    "close_session": _close_session,
    "slow_requests": _slow_requests,
}
NEED_TREE: Final = frozenset({"znodes", "children", "ephemerals"})
