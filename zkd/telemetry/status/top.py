"""The top lists of a server: the costliest, busiest and most watched paths, sessions and users.

They are made of the metrics that the processes answer with (`Gathered.dumps()`). Requests are
sampled under load, so their numbers are estimates. The names are the clients' own, not escaped.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from zkd.telemetry.metrics.cost import UNIT


@dataclass(frozen=True, slots=True)
class TopRow:
    """One path, session (hexadecimal) or user of a top list."""

    name: str
    count: int
    """Requests in the period of `pathStats.*` (15 minutes), or the present number of watches."""
    per_second: float
    """Requests a second in the last few seconds; 0 for watches."""
    servers: tuple[int, ...] = ()
    """In the lists of an ensemble: the members that have counted it, the busiest first. Writes have
    none, because every member applies all writes."""
    subtree: bool = False
    """Whether the row also counts paths below its own: they were cut to this depth, they are
    sequential, or none of them is busy enough for the sample."""


@dataclass(frozen=True, slots=True)
class SessionCost:
    """The cost of a session (hexadecimal) in the last few seconds, and its parts, per second."""

    name: str
    cost: float
    operations: float
    bytes: float = 0.0
    watch_events: float = 0.0
    servers: tuple[int, ...] = ()
    """In the lists of an ensemble: the members that have borne the cost, the most loaded first."""


@dataclass(frozen=True, slots=True)
class TopLists:
    """Each list begins with what is busiest now, followed by what was busy earlier."""

    reads: list[TopRow]
    writes: list[TopRow]
    watches: list[TopRow]
    sessions: list[TopRow]
    users: list[TopRow]
    costly_paths: list[TopRow] = field(default_factory=list)
    """These rows count cost instead of requests."""
    costly_sessions: list[SessionCost] = field(default_factory=list)

    def session_names(self) -> set[str]:
        """The sessions that any list names."""
        return {row.name for row in self.sessions} | {row.name for row in self.costly_sessions}

    def marked(self, depth: int) -> TopLists:
        """The lists with `subtree` set, if read and written paths are cut after `depth` names."""
        reads, writes, costly = (
            [replace(row, subtree=row.subtree or _is_cut(row.name, depth)) for row in rows]
            for rows in (self.reads, self.writes, self.costly_paths)
        )
        return replace(self, reads=reads, writes=writes, costly_paths=costly)


def _is_cut(path: str, depth: int) -> bool:
    return 0 < depth <= path.rstrip("/").count("/")


def top_lists(dumps: Iterable[Mapping[str, Any]], limit: int = 20) -> TopLists:
    """The top lists in the metrics of a server's processes, each of at most `limit` rows."""
    every = list(dumps)

    def rows(name: str) -> list[TopRow]:
        return _rows(every, f"zkd_top_{name}")[:limit]

    costs = _ranked_costs(cost for dump in every for cost in _costs(dump))[:limit]
    return TopLists(
        rows("path_reads"), rows("path_writes"), rows("path_watches"), rows("session_requests"),
        rows("user_requests"), rows("path_cost"), costs,
    )  # fmt: skip


def _costs(dump: Mapping[str, Any]) -> Iterable[SessionCost]:
    for name, operations in dump.get("zkd_top_session_operations_rate", {}).items():
        size = dump["zkd_top_session_bytes_rate"][name]
        events = dump["zkd_top_session_events_rate"][name]
        yield SessionCost(name, operations + size / UNIT + events, operations, size, events)


def _ranked_costs(parts: Iterable[SessionCost]) -> list[SessionCost]:
    """One row for each session, with the sums of its parts, the costliest first."""
    rows: dict[str, SessionCost] = {}
    for part in sorted(parts, key=lambda part: -part.cost):
        row = rows.get(part.name, SessionCost(part.name, 0.0, 0.0))
        rows[part.name] = SessionCost(
            part.name,
            round(row.cost + part.cost, 1),
            round(row.operations + part.operations, 1),
            round(row.bytes + part.bytes, 1),
            round(row.watch_events + part.watch_events, 1),
            row.servers + part.servers,
        )
    return sorted(rows.values(), key=lambda row: (-row.cost, row.name))


def joined_lists(by_server: Mapping[int, TopLists], own_id: int, limit: int) -> TopLists:
    """The sums of the members' lists. The writes are the own server's, or else another member's."""

    def added(name: str) -> list[TopRow]:
        parts: dict[str, list[tuple[int, TopRow]]] = {}
        for sid, lists in by_server.items():
            for row in getattr(lists, name):
                parts.setdefault(row.name, []).append((sid, row))
        return sorted(map(_sum, parts.values()), key=_rank)[:limit]

    source = by_server.get(own_id) or next(iter(by_server.values()), None)
    writes = source.writes if source else []
    costs = _ranked_costs(
        replace(row, servers=(sid,))
        for sid, lists in by_server.items()
        for row in lists.costly_sessions
    )
    return TopLists(
        added("reads"), writes, added("watches"), added("sessions"), added("users"),
        added("costly_paths"), costs[:limit],
    )  # fmt: skip


def _sum(parts: Sequence[tuple[int, TopRow]]) -> TopRow:
    """One row for the rows that several servers have of one name."""
    rows = [row for _, row in parts]
    return TopRow(
        rows[0].name,
        sum(row.count for row in rows),
        round(sum(row.per_second for row in rows), 1),
        tuple(sid for sid, _ in sorted(parts, key=lambda part: _rank(part[1]))),
        any(row.subtree for row in rows),
    )


def _rank(row: TopRow) -> tuple[float, int, str]:
    return -row.per_second, -row.count, row.name


def _rows(dumps: Sequence[Mapping[str, Any]], metric: str) -> list[TopRow]:
    counts: Counter[str] = Counter()
    recent: Counter[str] = Counter()
    rates: dict[str, float] = {}
    for dump in dumps:
        counts.update(dump.get(metric, {}))
        for name, rate in dump.get(f"{metric}_rate", {}).items():
            rates[name] = rates.get(name, 0.0) + rate
            recent[name] += max(1, round(rate))
    rows: dict[str, TopRow] = {}
    for key, count in (counts | recent).items():
        name = (key.removesuffix("/") or key) if "_path_" in metric else key
        row = rows.get(name, TopRow(name, 0, 0.0))  # a path and its subtree share a row
        rate = round(row.per_second + rates.get(key, 0.0), 1)
        rows[name] = TopRow(name, row.count + count, rate, subtree=row.subtree or name != key)
    return sorted(rows.values(), key=_rank)
