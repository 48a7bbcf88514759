"""A front-end's replies to the console's queries, which the admin process has authorized."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from functools import cache
from itertools import dropwhile
from typing import Any, Final

from zkd.base.bus import queries
from zkd.base.bus.messages import READ_ONLY, REFUSE
from zkd.base.jute.protocol import Op
from zkd.plugins.api import Identity
from zkd.plugins.auth import AuthRegistry
from zkd.server.frontend.connections import replies, states
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.grant import Grant
from zkd.server.frontend.replica.replica import Replica
from zkd.server.frontend.reporting.reporters import Reporters
from zkd.server.frontend.writing.write_queue import WriteQueue
from zkd.telemetry.status.connections import user_in
from zkd.tree.errors import ClientRefusal

CLOSE_XID: Final = 0x7FFF_FFFF
"""The xid of a closeSession that the console sends in the name of a client."""
PAGE_WITHIN_S: Final = 0.005
"""The time limit for listing one page of sessions, during which no client is served."""
NAME_CHARS_MAX: Final = 1000
"""The maximum length of a user's name in a reply. Clients choose digest names of any length."""

NEED_TREE: Final = (queries.Znodes, queries.Children, queries.Ephemerals)

Row = tuple[bytes, bytes | None, bytes | None]
"""The raw stat, the ACL and the data of a znode."""


class ConsoleQueries:
    """Answers the console's queries about one front-end's tree and sessions."""

    def __init__(
        self,
        name: str,
        auth: AuthRegistry,
        clients: Clients,
        grant: Grant,
        replica: Replica,
        writes: WriteQueue,
        reporters: Reporters,
    ) -> None:
        self._name = name
        self._auth = auth
        self._clients = clients
        self._grant = grant
        self._replica = replica
        self._writes = writes
        self._costs = reporters.costs
        self._handlers: dict[type, Callable[..., Any]] = {
            queries.LastApplied: lambda: replica.applied,
            queries.Znodes: self._znodes,
            queries.Children: self._children,
            queries.ListSessions: self._session_page,
            queries.SessionConnections: self._sessions,
            queries.SessionCount: lambda: len(clients.sessions),
            queries.WatchPaths: self._watch_paths,
            queries.RecentRequests: self._recent_requests,
            queries.Ephemerals: self._ephemerals,
            queries.SlowRequests: lambda: list(reporters.slow_requests.last),
            queries.ConnectedCallers: reporters.sightings.connected,
            queries.Departed: reporters.sightings.departed,
            queries.CloseSession: self._close_session,
        }
        """The handler of each type of query. It takes the query's fields."""

    def answer(self, query: queries.ConsoleQuery) -> queries.Reply:
        """Return the result of a query as `value`, or the reason for its failure as `error`."""
        if isinstance(query, NEED_TREE) and not self._replica.started:
            return {"error": "the server has not opened its tree yet"}
        try:
            return {"value": self._handlers[type(query)](*query)}
        except ClientRefusal:
            return {"error": "the stored data is damaged: run `zkd check`"}

    def _znodes(self, paths: list[str], data_bytes: int) -> dict[str, Row]:
        rows = {}
        for path in paths:
            if (node := self._replica.view.get(path)) is not None:
                rows[path] = (node.stat, node.acl, node.data and node.data[:data_bytes])
        return rows

    def _children(self, path: str, after: str, limit: int) -> tuple[dict[str, Row], bool]:
        names, more = self._replica.view.page(path, after, limit)
        return self._znodes([f"{path.rstrip('/')}/{name}" for name in names], 0), more

    def _names(self, identities: Sequence[Identity]) -> list[tuple[str, str]]:
        """Return the scheme and the user's name of each identity, without secrets."""
        auth = self._auth
        return [
            (scheme, (auth.user_name(scheme, id_) or auth.redact(scheme, id_))[:NAME_CHARS_MAX])
            for scheme, id_ in identities
        ]

    def _user(self, identities: Sequence[Identity]) -> str | None:
        user = user_in(self._names(self._auth.without_groups(identities)))
        return user and user[:NAME_CHARS_MAX]

    def _session(self, client: ClientConnection, user: str | None) -> dict[str, Any]:
        return {
            "session": client.session,
            "frontend": self._name,
            "address": client.host_port,
            "user": user,
            "secure": client.secure,
            "timeout_ms": client.timeout_ms,
            "established_ms": int(client.established * 1000),
            "idle_ms": int((time.monotonic() - client.heard_at) * 1000),
            "received": client.received,
            "sent": client.sent,
            "queued": len(client.pending),
            "last_op": replies.LAST_OPERATIONS.get(client.last_op, "NA"),
            "latency_ms": round(client.latency_sum / max(client.timed, 1), 2),
            "watches": self._replica.watches.count_of(client),
        }

    def _session_page(self, after: int, limit: int) -> tuple[list[dict[str, Any]], int]:
        """Return a page of sessions with connection numbers above `after`, and the next page's
        `after` (0 at the end). PAGE_WITHIN_S may cut a page short, as plugins may be slow."""
        connections = self._clients.connections
        rows: list[dict[str, Any]] = []
        user, deadline = cache(self._user), time.monotonic() + PAGE_WITHIN_S
        for count, number in enumerate(dropwhile(after.__ge__, connections)):
            if count == limit or (count and time.monotonic() > deadline):
                return rows, after
            client, after = connections[number], number
            if client.session and not client.trusted:
                rows.append(self._session(client, user(client.identities)))
        return rows, 0

    def _sessions(self, sessions: list[int]) -> list[dict[str, Any]]:
        connected = self._clients.sessions
        user, names = cache(self._user), cache(self._names)
        return [
            self._session(client, user(client.identities))
            | {"identities": names(client.identities)}
            for client in (connected[session] for session in sessions if session in connected)
        ]

    def _watch_paths(self, session: int, limit: int) -> list[str]:
        client = self._clients.sessions.get(session)
        return [] if client is None else self._replica.watches.some_paths_of(client, limit)

    def _recent_requests(self, session: int) -> list[dict[str, Any]]:
        client = self._clients.sessions.get(session)
        return [] if client is None else self._costs.recent(client)

    def _ephemerals(self, session: int, limit: int) -> tuple[int, list[str]]:
        paths = self._replica.view.ephemerals(session)
        return len(paths), sorted(paths)[:limit]

    def _close_session(self, session: int) -> str | None:
        """Send a closeSession in the name of a client, which gets no further replies. Return "" if
        it was sent, the reason if it was not, and None if the session is not connected here."""
        client = self._clients.sessions.get(session)
        if client is None:
            return None
        refusing = not self._grant.serving or self._grant.writes in (READ_ONLY, REFUSE)
        if refusing or client.session_state == states.CUT_OFF:
            return "the server is not accepting writes"
        if client.state == states.CLOSING:
            return ""
        if client.state not in (states.OPEN, states.HELD):
            return "its client has not authenticated yet"
        client.mute()
        client.heard_at = time.monotonic()
        self._writes.submit(client, CLOSE_XID, Op.CLOSE_SESSION, b"")
        return ""
