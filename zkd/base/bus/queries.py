"""The queries and commands that a QUERY carries, and their encoding on the bus.

The form is fixed: after an upgrade of the package, a new `zkd` command talks to a server of the
previous release until that server is restarted. A process ignores what it does not know.
zkd/telemetry/status/answers.py describes the replies.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple

Reply = dict[str, Any]

Part = Literal[
    "callers", "connections", "digests", "ensemble", "ephemerals", "expiries", "metrics",
    "requests", "sample", "scrape", "sessions", "sizes", "traffic", "watches",
]  # fmt: skip
"""A part of the statistics that is costly, and therefore collected only on request."""


class Statistics(NamedTuple):
    """Ask a process for its basic statistics, and for the costly ones that `parts` names."""

    parts: Collection[Part] = ()
    steps: Sequence[int] = ()
    """The zxids of traced writes; the reply says when the process handled each write."""
    clients: Sequence[int] = ()
    """Session IDs; the reply has each session's current or last client address."""
    owners: Sequence[int] = ()
    """The connected sessions for which to report the address and the user."""


# -- orders: a process carries one out, and replies with the result and its basic figures --------


class Reset(NamedTuple):
    """Reset statistics, for the commands crst, srst and orst."""

    scope: Literal["connections", "server", "observers"]


class SetTraceMask(NamedTuple):
    """Set the trace mask, which the four-letter word gtmk shows."""

    mask: int


class ShedConnections(NamedTuple):
    """Close `percent` of the client connections. The reply's `shed` is the number closed."""

    percent: float


class MoveLeader(NamedTuple):
    """Make server `to` the leader. If that is refused, the peer's replies have `move_refused`."""

    to: int


class Flush(NamedTuple):
    """Make storage flush the tree file if that lacks a change older than `age_s`. The file has all
    such changes once `tree_zxid` has reached the reply's `flushing_to`."""

    age_s: float


class Purge(NamedTuple):
    """Make storage return all free pages now. Its replies have `purging` until that is done, and
    the bytes of each kind that it has `given_up` since its start."""

    now: bool = True


# -- the console's queries, which zkd/server/frontend/reporting/console.py answers -------


class LastApplied(NamedTuple):
    """Ask for the last zxid that the front-end has applied."""


class Znodes(NamedTuple):
    """Ask for the znodes that exist at these paths, each with at most `data_bytes` of its data."""

    paths: list[str]
    data_bytes: int


class Children(NamedTuple):
    """Ask for up to `limit` children of `path` that sort after `after`, and whether more follow."""

    path: str
    after: str
    limit: int


class ListSessions(NamedTuple):
    """Ask for one page of sessions: those of up to `limit` connections with numbers above `after`.
    The reply has the next page's `after`, or 0 on the last page."""

    after: int
    limit: int


class SessionConnections(NamedTuple):
    """Ask for the connections of these sessions."""

    sessions: list[int]


class ConnectedCallers(NamedTuple):
    """Ask for the rows of the connected callers. The front-end first reports its changes."""


class Departed(NamedTuple):
    """Ask for the last clients of these sessions, or of all sessions that were not closed."""

    sessions: list[int] | None


class SessionCount(NamedTuple):
    """Ask for the number of connected sessions."""


class WatchPaths(NamedTuple):
    """Ask for at most `limit` paths that a session watches."""

    session: int
    limit: int


class RecentRequests(NamedTuple):
    """Ask for the recent requests of a connected session, the newest first."""

    session: int


class Ephemerals(NamedTuple):
    """Ask for the number of a session's ephemeral znodes, and the first `limit` paths."""

    session: int
    limit: int


class SlowRequests(NamedTuple):
    """Ask for the latest slow requests."""


class CloseSession(NamedTuple):
    """Order the front-end to send a closeSession in the name of a client."""

    session: int


# -- questions between members (zkd/ops/local/members.py) ------------------------------------


class AskMembers(NamedTuple):
    """Ask ensemble members the encoded question `body`. Sent to the peer, it returns the other
    members' answers as `bodies`; sent to the admin process, this server's answer as `body`."""

    body: bytes
    timeout_s: float
    only: list[int] | None = None
    """The IDs of the servers that are asked; None for all."""


Order = Reset | SetTraceMask | ShedConnections | MoveLeader | Flush | Purge
ConsoleQuery = (
    LastApplied | Znodes | Children | ListSessions | SessionConnections | SessionCount
    | WatchPaths | RecentRequests | Ephemerals | SlowRequests | CloseSession | ConnectedCallers
    | Departed
)  # fmt: skip
Query = Statistics | Order | ConsoleQuery | AskMembers

_ORDERS: Final[dict[str, type[Order]]] = {
    "reset": Reset, "trace_mask": SetTraceMask, "shed": ShedConnections, "move_leader": MoveLeader,
    "flush": Flush, "purge": Purge,
}  # fmt: skip
_CONSOLE: Final[dict[str, type[ConsoleQuery]]] = {
    "applied": LastApplied, "znodes": Znodes, "children": Children, "session_page": ListSessions,
    "sessions": SessionConnections, "session_count": SessionCount, "watch_paths": WatchPaths,
    "ephemerals": Ephemerals, "slow_requests": SlowRequests, "close_session": CloseSession,
    "recent_requests": RecentRequests, "connected_callers": ConnectedCallers, "departed": Departed,
}  # fmt: skip
_NAMES: Final[dict[type, str]] = {kind: name for name, kind in (_ORDERS | _CONSOLE).items()}


def pack(query: Query) -> dict[str, Any]:
    """Encode a query as the dictionary that a QUERY message carries."""
    if isinstance(query, Statistics):
        lists = {"zxids": query.steps, "clients": query.clients, "owners": query.owners}
        parts = sorted([*query.parts, "steps"] if query.steps else query.parts)
        return {"parts": parts} | {key: list(ids) for key, ids in lists.items() if ids}
    if isinstance(query, AskMembers):
        return {"parts": [], "members": tuple(query)}
    if isinstance(query, Order):
        return {"parts": [], _NAMES[type(query)]: query[0]}
    return {"console": (_NAMES[type(query)], tuple(query))}


def unpack(form: Mapping[str, Any]) -> Query:
    """Decode a query from the dictionary that a QUERY message carries."""
    if "members" in form:
        return AskMembers(*form["members"][:3])
    if "console" in form:
        name, arguments = form["console"]
        return _CONSOLE[name](*arguments)
    for name, order in _ORDERS.items():
        if name in form:
            return order(form[name])
    parts = [part for part in form.get("parts", ()) if part != "steps"]
    return Statistics(parts, form.get("zxids", ()), form.get("clients", ()), form.get("owners", ()))


Orders = dict[type, Callable[[Any], Reply | None]]
"""A process's handlers for orders (queries that change something, like `Reset`), by class."""


def reply(query: Query, statistics: Callable[[Statistics], Reply], orders: Orders) -> Reply:
    """Return the reply to a query: statistics, plus the result of its handler in `orders`."""
    if isinstance(query, Statistics):
        return statistics(query)
    result = orders[type(query)](query) if type(query) in orders else None
    return statistics(Statistics()) | (result or {})
