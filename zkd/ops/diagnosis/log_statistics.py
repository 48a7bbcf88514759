"""Counts the transactions of a log by operation, path and session, in constant memory."""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import Any, Final

import apsw

from zkd.base.jute.names import op_name
from zkd.base.jute.protocol import Op
from zkd.ops.archive.history import time_text
from zkd.ops.diagnosis.transactions import Transaction
from zkd.tree.paths import is_below

TOP: Final = 10
HELD: Final = 10_000
"""The number of paths or sessions that are counted in memory before they go into a file."""


class Tally:
    """Counts any number of names exactly: what does not fit into memory is in a temporary file."""

    def __init__(self) -> None:
        self._db = apsw.Connection("")
        self._db.execute("CREATE TABLE seen(name TEXT PRIMARY KEY, n INTEGER) WITHOUT ROWID")
        self._held: Counter[str] = Counter()

    def add(self, name: str) -> None:
        self._held[name] += 1
        if len(self._held) >= HELD:
            self._store()

    def _store(self) -> None:
        with self._db:
            self._db.executemany(
                "INSERT INTO seen VALUES(?, ?) ON CONFLICT(name) DO UPDATE SET n = n + excluded.n",
                self._held.items(),
            )
        self._held.clear()

    def top(self) -> list[tuple[str, int]]:
        """Return the most frequent names with their counts."""
        self._store()
        sql = "SELECT name, n FROM seen ORDER BY n DESC, name LIMIT ?"
        rows: list[Any] = self._db.execute(sql, (TOP,)).fetchall()
        return rows


@dataclass(slots=True)
class LogStatistics:
    """The counts of the transactions that were added. `operations` counts by label."""

    first: Transaction | None = None
    last: Transaction | None = None
    transactions: int = 0
    bytes: int = 0
    operations: Counter[str] = field(default_factory=Counter)
    errors: Counter[str] = field(default_factory=Counter)
    paths: Tally = field(default_factory=Tally)
    sessions: Tally = field(default_factory=Tally)

    def add(self, one: Transaction, below: str | None) -> None:
        """Count a transaction. Of its paths, only those at or below `below` are counted."""
        self.first = self.first or one
        self.last = one
        self.transactions += 1
        self.bytes += one.size
        self.operations[one.label] += 1
        if one.error:
            self.errors[one.result] += 1
            return
        self.sessions.add(hex(one.session))
        for change in one.changes:
            if change.type != Op.CHECK and (below is None or is_below(change.path, below)):
                self.paths.add(change.path)

    def as_object(self) -> dict[str, Any]:
        """Return the counts as `zkd log stats --json` prints them."""
        seconds = 0.0
        if self.first and self.last:
            seconds = (self.last.header.time_ms - self.first.header.time_ms) / 1000
        by_name: Counter[str] = Counter()
        for label, count in self.operations.items():
            by_name[op_name(label)] += count
        return {
            "first": _end(self.first),
            "last": _end(self.last),
            "transactions": self.transactions,
            "bytes": self.bytes,
            "per_second": round(self.transactions / seconds, 3) if seconds > 0 else None,
            "operations": dict(self.operations.most_common()),
            "by_operation": dict(by_name.most_common()),
            "errors": dict(self.errors.most_common()),
            "paths": [{"path": name, "writes": n} for name, n in self.paths.top()],
            "sessions": [{"session": name, "writes": n} for name, n in self.sessions.top()],
        }


def _end(one: Transaction | None) -> dict[str, str] | None:
    if one is None:
        return None
    return {"zxid": hex(one.header.zxid), "time": time_text(one.header.time_ms)}
