"""The top lists of a server: busiest and most watched paths, chattiest sessions and users.

They are made of the metrics that the processes answer with (`Gathered.dumps()`). Requests are
sampled under load, so their numbers are estimates. The names are the clients' own, not escaped.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class Row:
    """One path, session (hexadecimal) or user of a top list."""

    name: str
    count: int
    """Requests in the period of `pathStats.*` (15 minutes), or the present number of watches."""
    per_second: float
    """Requests a second in the last few seconds; 0 for watches."""


@dataclass(frozen=True, slots=True)
class TopLists:
    """Five lists. Each begins with what is busiest now, followed by what was busy earlier."""

    reads: list[Row]
    writes: list[Row]
    watches: list[Row]
    sessions: list[Row]
    users: list[Row]


def top_lists(dumps: Iterable[Mapping[str, Any]], limit: int = 20) -> TopLists:
    """The top lists in the metrics of a server's processes, each of at most `limit` rows."""
    every = list(dumps)
    names = ("path_reads", "path_writes", "path_watches", "session_requests", "user_requests")
    return TopLists(*(_rows(every, f"zkd_top_{name}")[:limit] for name in names))


def _rows(dumps: Sequence[Mapping[str, Any]], metric: str) -> list[Row]:
    counts: Counter[str] = Counter()
    recent: Counter[str] = Counter()
    rates: dict[str, float] = {}
    for dump in dumps:
        counts.update(dump.get(metric, {}))
        for name, rate in dump.get(f"{metric}_rate", {}).items():
            rates[name] = rates.get(name, 0.0) + rate
            recent[name] += max(1, round(rate))
    rows = [
        Row(name, count, round(rates.get(name, 0.0), 1))
        for name, count in (counts | recent).items()
    ]
    return sorted(rows, key=lambda row: (-row.per_second, -row.count, row.name))
