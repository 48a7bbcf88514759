"""The view `sessions`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from zkd.archive.callers import Callers
from zkd.sql.conditions import Condition, equal_number
from zkd.sql.tables import HEX, INTEGER, TEXT, TIME, Column, View, time_of
from zkd.sql.tree import TreeIndex


class Session(NamedTuple):
    """A row. The last three are None without a connection to this server."""

    id: int
    timeout_ms: int
    ephemerals: int
    address: str | None = None
    connected: str | None = None
    identity: str | None = None


VIEW: Final = View(
    "sessions",
    "One row for each session of the ensemble.",
    [
        Column("id", HEX, "the session's id", lambda row: row.id, 1),
        Column("timeout_ms", INTEGER, "its timeout", lambda row: row.timeout_ms),
        Column("ephemerals", INTEGER, "number of its ephemerals", lambda row: row.ephemerals),
        Column("address", TEXT, "HOST:PORT of a client of this server", lambda row: row.address),
        Column("connected", TIME, "when that client connected", lambda row: row.connected),
        Column("identity", TEXT, "its logins at its last write", lambda row: row.identity),
    ],
    "id",
    1e3,
)


class Sessions:
    """The sessions of a tree, and the local ones, which only their connections show."""

    def __init__(
        self, tree: TreeIndex, connections: Mapping[int, Mapping[str, Any]], callers: Callers
    ) -> None:
        """`connections`: by session, as the front-ends describe them (zkd/status/answers.py)."""
        self._tree = tree
        self._connections = connections
        self._identities = {(one.session, one.address): one.identity for one in sorted(callers)}
        self._timeouts = {sid: int(one["timeout_ms"]) for sid, one in connections.items()}
        self._timeouts.update(tree.sessions)

    def rows(self, conditions: Sequence[Condition], _: frozenset[str]) -> Iterator[Session]:
        """At least the sessions that meet the conditions."""
        wanted = equal_number(conditions, "id")
        for session in sorted(self._timeouts) if wanted is None else [wanted]:
            if session in self._timeouts:
                yield self._row(session)

    def _row(self, session: int) -> Session:
        known = (session, self._timeouts[session], self._tree.ephemeral_counts[session])
        connection = self._connections.get(session)
        if connection is None:
            return Session(*known)
        address = f"{connection['address']}:{connection['port']}"
        identity = self._identities.get((session, address)) or None
        return Session(*known, address, time_of(connection["established_ms"]), identity)
