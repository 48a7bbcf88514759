"""Looks up parts of a server's current tree through the index of its file."""

from __future__ import annotations

import heapq
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterator
from functools import cached_property
from typing import Final

from zkd.plugins.trees import CurrentTree
from zkd.storage.treefile.schema import join, split
from zkd.tree import stat as stats

Znode = tuple[str, str, bytes | None, bytes, bytes | None]
"""Parent and name as the file has them (zkd/storage/treefile/schema.py), data, raw stat and ACL."""
Key = tuple[str, str]

HIGHEST: Final = "\U0010ffff"
"""Sorts after every character of a path."""
_CHILDREN: Final = "parent = ? AND name BETWEEN ? AND ? ORDER BY name"
_PARENTS: Final = "parent BETWEEN ? AND ? ORDER BY parent, name"


class TreeIndex:
    """Looks into a `CurrentTree`, one row at a time. With `data` false the data of a znode may be
    left out. The methods raise RowDamaged and apsw errors for a damaged file."""

    def __init__(self, tree: CurrentTree) -> None:
        self._reader = tree.reader
        self._changed = tree.changed
        self._keys = sorted(map(split, self._changed))
        self.sessions = tree.sessions()

    def at(self, path: str, *, data: bool) -> Iterator[Znode]:
        """The znode of this path, if there is one."""
        return self._between(split(path), split(path), data)

    def children(self, parent: str, *, data: bool) -> Iterator[Znode]:
        """The children of a znode. The root counts as a child of itself."""
        parent = parent.rstrip("/")
        return self._between((parent, ""), (parent, HIGHEST), data)

    def beginning(self, prefix: str, *, data: bool) -> Iterator[Znode]:
        """The znodes whose paths begin with this text."""
        prefix = prefix or "/"
        parent, stem = split(prefix)
        yield from self._between((parent, stem), (parent, stem + HIGHEST), data)
        yield from self._between((prefix, ""), (prefix + HIGHEST, ""), data)

    def owned_by(self, session: int, *, data: bool) -> Iterator[Znode]:
        """The ephemerals of a session; perhaps also znodes that have taken the place of one."""
        for path in sorted({*self._reader.ephemerals(session), *self._owned.get(session, ())}):
            yield from self.at(path, data=data)

    @cached_property
    def _owned(self) -> dict[int, list[str]]:
        """The paths of the changed znodes by their raw owners."""
        found: dict[int, list[str]] = {}
        for path, node in self._changed.items():
            if node is not None:
                found.setdefault(stats.owner(node[1]), []).append(path)
        return found

    @cached_property
    def ephemeral_counts(self) -> Counter[int]:
        """The number of ephemerals of each session."""
        counts = Counter(dict(self._reader.ephemeral_owners()))
        counts.update({owner: len(paths) for owner, paths in self._owned.items()})
        before = map(self._reader.node, self._changed)
        counts.subtract(stats.owner(node[1]) for node in before if node is not None)
        return counts

    def _between(self, first: Key, last: Key, data: bool) -> Iterator[Znode]:
        """The znodes from one key up to another, in that order. The keys have the same parent, or
        else only their parents count."""
        stored = self._stored(first, last, data)
        begin, end = bisect_left(self._keys, first), bisect_right(self._keys, last)
        if begin == end:
            return stored
        nodes = ((key, self._changed[join(*key)]) for key in self._keys[begin:end])
        return heapq.merge(stored, ((*key, *node) for key, node in nodes if node is not None))

    def _stored(self, first: Key, last: Key, data: bool) -> Iterator[Znode]:
        """The file's znodes between two keys, except the znodes that have changed since."""
        siblings = first[0] == last[0]
        values = (*first, last[1]) if siblings else (first[0], last[0])
        rows = self._reader.rows(_CHILDREN if siblings else _PARENTS, values, data=data)
        return (row for row in rows if f"{row[0]}/{row[1]}" not in self._changed)
