"""The top lists of a server: busiest and most watched paths, chattiest sessions and users.

They are made of the metrics that the processes answer with (`Gathered.dumps()`). Requests are
sampled under load, so their numbers are estimates. The names are the clients' own, not escaped.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any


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
    """Whether the row also counts paths below its own: they were cut to this depth, or none of them
    is busy enough for the sample."""


@dataclass(frozen=True, slots=True)
class TopLists:
    """Five lists. Each begins with what is busiest now, followed by what was busy earlier."""

    reads: list[TopRow]
    writes: list[TopRow]
    watches: list[TopRow]
    sessions: list[TopRow]
    users: list[TopRow]

    def marked(self, depth: int) -> TopLists:
        """The lists with `subtree` set, if read and written paths are cut after `depth` names."""
        reads, writes = (
            [replace(row, subtree=row.subtree or _is_cut(row.name, depth)) for row in rows]
            for rows in (self.reads, self.writes)
        )
        return replace(self, reads=reads, writes=writes)


def _is_cut(path: str, depth: int) -> bool:
    return 0 < depth <= path.rstrip("/").count("/")


def top_lists(dumps: Iterable[Mapping[str, Any]], limit: int = 20) -> TopLists:
    """The top lists in the metrics of a server's processes, each of at most `limit` rows."""
    every = list(dumps)
    names = ("path_reads", "path_writes", "path_watches", "session_requests", "user_requests")
    return TopLists(*(_rows(every, f"zkd_top_{name}")[:limit] for name in names))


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
    return TopLists(added("reads"), writes, added("watches"), added("sessions"), added("users"))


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
