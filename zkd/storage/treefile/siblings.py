"""Sums the znodes of a subtree by parent, inside SQLite. The rows are not verified."""

from __future__ import annotations

import heapq
from bisect import bisect_right
from collections.abc import Iterator, Mapping
from operator import attrgetter
from typing import Any, Final, NamedTuple

from zkd.storage.treefile.reader import SKIP, Node, TreeReader
from zkd.storage.treefile.schema import join, split
from zkd.tree.paths import is_below
from zkd.tree.stat import data_length

SLICE_ROWS: Final = 5000
"""The number of rows that one query sums."""
_LAST_NAME: Final = "\U0010ffff"
_SUMS: Final = (
    "SELECT parent, count(*), ifnull(sum(length(data)), 0), sum(octet_length(name)), min(acl),"
    " max(acl) IS NULL OR (count(acl) = count(*) AND min(acl) = max(acl))"
    " FROM node WHERE (parent, name) > (?, ?) AND (parent, name) <= (?, ?)"
    " GROUP BY parent ORDER BY parent"
)
_MEMBERS: Final = (
    "SELECT name, ifnull(length(data), 0), acl FROM node"
    " WHERE parent = ? AND name > ? AND name <= ? ORDER BY name"
)


class Siblings(NamedTuple):
    """Some children of `parent`, which is "" for the root. If `has_one_acl`, all of them have
    `acl`. Their names are above `after` up to `upto`; `after` is None for a changed znode."""

    parent: str
    znodes: int
    data_bytes: int
    name_bytes: int
    acl: bytes | None
    has_one_acl: bool
    after: str | None
    upto: str


class SiblingScan:
    """The znodes below `top` in a tree file. `changed` overrides the file; None is a deletion."""

    def __init__(self, reader: TreeReader, top: str, changed: Mapping[str, Node | None]) -> None:
        self._reader = reader
        self._top = top.rstrip("/")
        self._changed = changed
        self._keys = sorted(split(path) for path in changed if path != top and is_below(path, top))

    def __iter__(self) -> Iterator[Siblings]:
        """Yield sums that count each znode once, sorted by parent."""
        if not self._keys:
            return self._stored()
        unchanged = (rest for some in self._stored() if (rest := self._unchanged(some)).znodes)
        changed = (
            Siblings(parent, 1, data_length(node[1]), len(name.encode()), node[2], True, None, name)
            for parent, name in self._keys
            if (node := self._changed[join(parent, name)]) is not None
        )
        return iter(heapq.merge(unchanged, changed, key=attrgetter("parent")))

    def members(self, siblings: Siblings) -> Iterator[tuple[str, int, bytes | None]]:
        """Yield the path, the bytes of data and the ACL of each znode of a sum."""
        parent = siblings.parent
        if siblings.after is None:
            yield join(parent, siblings.upto), siblings.data_bytes, siblings.acl
            return
        rows: Any = self._reader.db.execute(_MEMBERS, (parent, siblings.after, siblings.upto))
        for name, size, acl in rows:
            if (path := join(parent, name)) not in self._changed:
                yield path, size, acl

    def _stored(self) -> Iterator[Siblings]:
        execute: Any = self._reader.db.execute
        top = self._top
        for begin, end in ((top, top + "\0"), (top + "/", top + "0")):
            low = begin, ""
            while low[0] < end:
                high = execute(SKIP, (*low, end, SLICE_ROWS - 1)).get or (end, "")
                for row in execute(_SUMS, (*low, *high)):
                    after = low[1] if row[0] == low[0] else ""
                    upto = high[1] if row[0] == high[0] else _LAST_NAME
                    yield Siblings._make((*row, after, upto))
                low = high

    def _unchanged(self, siblings: Siblings) -> Siblings:
        parent, znodes, data_bytes, name_bytes, _, _, after, upto = siblings
        begin, end = (bisect_right(self._keys, (parent, name or "")) for name in (after, upto))
        if begin == end:
            return siblings
        for _, name in self._keys[begin:end]:
            if stat := self._reader.stat(join(parent, name)):
                znodes -= 1
                data_bytes -= data_length(stat)
                name_bytes -= len(name.encode())
        return siblings._replace(znodes=znodes, data_bytes=data_bytes, name_bytes=name_bytes)
