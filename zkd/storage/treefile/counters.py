"""Tracks the znodes with the highest sequence counters, to warn before one overflows.

A sequential name takes its number from the parent's raw cversion, which wraps after 2147483647. The
tree file is rescanned if all tracked znodes are deleted, or if it has no stored list of them.
"""

from __future__ import annotations

import json
from typing import Any

import apsw

from zkd.storage.treefile.schema import join

KEEP = 16
ROOM = 64
"""The most sequence counters that `TopCounters` holds. Beyond that, only the KEEP highest stay."""
LOWEST = b"\0\0\0\1"
"""The value 1, big-endian. `TopCounters` ignores sequence counters (raw cversions) up to it."""
SCAN_ROWS = 100
_FROM_PLACE = "FROM node WHERE (parent, name) >= (?, ?) ORDER BY parent, name"
SCAN = (
    f"SELECT * FROM (SELECT parent, name, substr(stat, 37, 4) AS counter {_FROM_PLACE} LIMIT ?)"
    " WHERE counter > ?"
)
NEXT_PLACE = f"SELECT parent, name {_FROM_PLACE} LIMIT 1 OFFSET ?"


class TopCounters:
    """Tracks the highest sequence counters (raw cversions) in the tree, with their paths."""

    __slots__ = ("_place", "_top", "floor")

    def __init__(self, stored: object) -> None:
        """Load the counters from `stored`, the text that `store` returned, or else start a scan."""
        self.floor = LOWEST
        """Only sequence counters above this are tracked. It is 4 bytes, big-endian."""
        self._top: dict[str, bytes] = {}
        self._place: tuple[str, str] | None = ("", "")
        if isinstance(stored, str):
            self._load(stored)

    def _load(self, stored: str) -> None:
        try:
            floor, top = json.loads(stored)
            self._top = {str(path): int(count).to_bytes(4, "big") for path, count in top}
            self.floor = int(floor).to_bytes(4, "big")
            self._place = None
        except ValueError, TypeError, OverflowError:
            self._top = {}

    def store(self) -> str | None:
        """Return the highest counters as JSON for the `meta` table; None while still scanning."""
        if self._place is not None:
            return None
        top = [(path, int.from_bytes(count, "big")) for path, count in self._top.items()]
        return json.dumps((int.from_bytes(self.floor, "big"), top))

    def note(self, path: str, counter: bytes) -> None:
        """Remember a znode's sequence counter (raw cversion). It must exceed `self.floor`."""
        top = self._top
        top[path] = counter
        if len(top) > ROOM:
            best = sorted(top.items(), key=lambda item: item[1], reverse=True)
            self._top = dict(best[:KEEP])
            self.floor = best[KEEP][1]

    def drop(self, path: str) -> None:
        """Forget a deleted znode's counter. Rescan the tree if the highest is then unknown."""
        if path not in self._top:
            return
        del self._top[path]
        if not self._top and self.floor != LOWEST:
            self.floor = LOWEST
            self._place = ("", "")

    def highest(self) -> tuple[str, int]:
        """Return the path and unsigned value of the highest sequence counter, or ("", 0)."""
        top = dict(self._top)  # a flush changes it in another thread
        if not top:
            return "", 0
        path, counter = max(top.items(), key=lambda item: item[1])
        return path, int.from_bytes(counter, "big")

    @property
    def scanning(self) -> bool:
        """Whether the tree file is still being searched for its highest sequence counters."""
        return self._place is not None

    def scan(self, db: apsw.Connection) -> None:
        """Read the sequence counters of the next few znodes in the tree file."""
        assert self._place is not None
        rows: list[Any] = db.execute(SCAN, (*self._place, SCAN_ROWS, self.floor)).fetchall()
        for parent, name, counter in rows:
            if counter > self.floor:
                path = join(parent, name)
                if path not in self._top:
                    self.note(path, counter)
        self._place = db.execute(NEXT_PLACE, (*self._place, SCAN_ROWS)).get
