"""The views `sessions` and `callers`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from zkd.ops.archive.callers import Callers
from zkd.ops.sql.conditions import Condition, equal_number
from zkd.ops.sql.tables import HEX, INTEGER, TEXT, TIME, Column, View, time_of
from zkd.ops.sql.znodes import TreeIndex


class SqlSession(NamedTuple):
    """A row of the view `sessions`. The fields from `address` on are None without a known
    connection."""

    id: int
    timeout_ms: int
    ephemerals: int
    address: str | None = None
    connected: str | None = None
    identity: str | None = None
    server: int | None = None
    user: str | None = None
    watches: int | None = None
    requests: int | None = None


FIELDS: Final = ("address", "timeout_ms", "user", "watches", "received")
"""The fields of each connection that the view needs (zkd/ops/local/views.py)."""
VIEW: Final = View(
    "sessions",
    "One row for each session of the ensemble.",
    [
        Column("id", HEX, "the session's id", lambda row: row.id, 1),
        Column("timeout_ms", INTEGER, "its timeout", lambda row: row.timeout_ms),
        Column("ephemerals", INTEGER, "number of its ephemerals", lambda row: row.ephemerals),
        Column("address", TEXT, "HOST:PORT of its client", lambda row: row.address),
        Column("connected", TIME, "when that client connected", lambda row: row.connected),
        Column("identity", TEXT, "its logins at its last write", lambda row: row.identity),
        Column("server", INTEGER, "the client's member; 0 if standalone", lambda row: row.server),
        Column("user", TEXT, "the client's present users", lambda row: row.user),
        Column("watches", INTEGER, "number of its watches", lambda row: row.watches),
        Column("requests", INTEGER, "packets on this connection", lambda row: row.requests),
    ],
    "id",
    1e3,
)
CALLERS: Final = View(
    "callers",
    "One row for each login and address that has connected to the ensemble.",
    [
        Column("address", TEXT, "the client's address, without a port", lambda row: row.address),
        Column("scheme", TEXT, "the login's scheme; empty without a login", lambda row: row.scheme),
        Column("user", TEXT, "the login's user; empty without a login", lambda row: row.user),
        Column("credential", TEXT, "which SASL password, or empty", lambda row: row.credential),
        Column("issuer", TEXT, "its certificate's trusted CA, or empty", lambda row: row.issuer),
        Column("first_seen", TIME, "when it first connected", lambda r: time_of(r.first_seen_ms)),
        Column("last_seen", TIME, "when it was last connected", lambda r: time_of(r.last_seen_ms)),
        Column("connections", INTEGER, "its connections so far", lambda row: row.connections),
        Column("connected", INTEGER, "its present connections", lambda row: row.connected),
        Column("session", HEX, "its last session", lambda row: row.session or None),
        Column("refusal", TEXT, "what a trial would have refused", lambda row: row.refusal or None),
    ],
    "address, scheme, user, credential, issuer",
    1e3,
)


class SessionsView:
    """The sessions of a tree, and the local ones, which only their connections show."""

    def __init__(
        self, tree: TreeIndex, connections: Mapping[int, Mapping[str, Any]], callers: Callers
    ) -> None:
        """Join the tree's sessions with `connections`, which has the known FIELDS of each
        session."""
        self._tree = tree
        self._connections = connections
        self._identities = {
            (caller.session, caller.address): caller.identity for caller in sorted(callers)
        }
        self._timeouts = {
            sid: int(connection["timeout_ms"]) for sid, connection in connections.items()
        }
        self._timeouts.update(tree.sessions)

    def rows(self, conditions: Sequence[Condition], _: frozenset[str]) -> Iterator[SqlSession]:
        """At least the sessions that meet the conditions."""
        wanted = equal_number(conditions, "id")
        for session in sorted(self._timeouts) if wanted is None else [wanted]:
            if session in self._timeouts:
                yield self._row(session)

    def _row(self, session: int) -> SqlSession:
        known = (session, self._timeouts[session], self._tree.ephemeral_counts[session])
        connection = self._connections.get(session)
        if connection is None:
            return SqlSession(*known)
        address = connection["address"]
        identity = self._identities.get((session, address)) or None
        more = map(connection.get, ("server", "user", "watches", "received"))
        bare = address.replace("[", "").replace("]", "")  # this column has no brackets for IPv6
        return SqlSession(*known, bare, time_of(connection["established_ms"]), identity, *more)
