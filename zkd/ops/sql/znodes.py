"""The view `znodes`, and the index of the tree that it shares with the view `sessions`."""

from __future__ import annotations

import heapq
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property, lru_cache
from struct import Struct
from typing import Final

from zkd.base.jute.protocol import letters
from zkd.ops.sql.conditions import Condition, equal_number, equal_text, prefix
from zkd.ops.sql.tables import BLOB, HEX, INTEGER, TEXT, TIME, Column, View, text_of, time_of
from zkd.plugins.trees import CurrentTree
from zkd.storage.treefile.named import NamedNode, NamedRow, node_at, row_of
from zkd.storage.treefile.schema import join, split
from zkd.tree import acl as acls
from zkd.tree import ephemeral
from zkd.tree import stat as stats
from zkd.tree.settings import TreeSettings

# -- lookups in a server's current tree ------------------------------------------------------------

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

    def at(self, path: str, *, data: bool) -> Iterator[NamedRow]:
        """The znode of this path, if there is one."""
        return self._between(split(path), split(path), data)

    def children(self, parent: str, *, data: bool) -> Iterator[NamedRow]:
        """The children of a znode. The root counts as a child of itself."""
        parent = parent.rstrip("/")
        return self._between((parent, ""), (parent, HIGHEST), data)

    def beginning(self, prefix: str, *, data: bool) -> Iterator[NamedRow]:
        """The znodes whose paths begin with this text."""
        prefix = prefix or "/"
        parent, stem = split(prefix)
        yield from self._between((parent, stem), (parent, stem + HIGHEST), data)
        yield from self._between((prefix, ""), (prefix + HIGHEST, ""), data)

    def owned_by(self, session: int, *, data: bool) -> Iterator[NamedRow]:
        """The ephemerals of a session; perhaps also znodes that have taken the place of one."""
        for path in sorted({*self._reader.ephemerals(session), *self._owned.get(session, ())}):
            yield from self.at(path, data=data)

    @cached_property
    def _owned(self) -> dict[int, list[str]]:
        """The paths of the changed znodes by their raw owners."""
        paths: dict[int, list[str]] = {}
        for path, node in self._changed.items():
            if node is not None:
                paths.setdefault(stats.owner(NamedNode(*node).stat), []).append(path)
        return paths

    @cached_property
    def ephemeral_counts(self) -> Counter[int]:
        """The number of ephemerals of each session."""
        counts = Counter(dict(self._reader.ephemeral_owners()))
        counts.update({owner: len(paths) for owner, paths in self._owned.items()})
        before = (node_at(self._reader, path) for path in self._changed)
        counts.subtract(stats.owner(node.stat) for node in before if node is not None)
        return counts

    def _between(self, first: Key, last: Key, data: bool) -> Iterator[NamedRow]:
        """The znodes from one key up to another, in that order. The keys have the same parent, or
        else only their parents count."""
        stored = self._stored(first, last, data)
        begin, end = bisect_left(self._keys, first), bisect_right(self._keys, last)
        if begin == end:
            return stored
        paths = (join(*key) for key in self._keys[begin:end])
        changed = (row_of(path, node) for path in paths if (node := self._changed[path]))
        return heapq.merge(stored, changed)

    def _stored(self, first: Key, last: Key, data: bool) -> Iterator[NamedRow]:
        """The file's znodes between two keys, except the znodes that have changed since."""
        siblings = first[0] == last[0]
        values = (*first, last[1]) if siblings else (first[0], last[0])
        rows = self._reader.rows(_CHILDREN if siblings else _PARENTS, values, data=data)
        return (row for row in map(NamedRow._make, rows) if row.path not in self._changed)


# -- the view --------------------------------------------------------------------------------------

NAME: Final = "znodes"
_INT: Final = Struct(">i")
_LONG: Final = Struct(">q")


def view(settings: TreeSettings) -> View:
    """Return the view with its columns. `settings` say which owners are sessions."""

    def kind(row: NamedRow) -> int:
        return ephemeral.kind(stats.owner(row.stat), settings)

    def owner(row: NamedRow) -> int | None:
        return stats.owner(row.stat) if kind(row) == ephemeral.NORMAL else None

    def ttl_ms(row: NamedRow) -> int | None:
        return ephemeral.ttl_ms(stats.owner(row.stat)) if kind(row) == ephemeral.TTL else None

    def cversion(row: NamedRow) -> int:
        return int(_INT.unpack_from(stats.client_stat(row.stat, settings), stats.CVERSION)[0])

    ctime, mtime = _field(_LONG, stats.CTIME), _field(_LONG, stats.MTIME)
    columns = [
        Column("path", TEXT, "the whole path", lambda row: row.path, 1),
        Column("parent", TEXT, "the parent's path; NULL for the root", _parent, 100),
        Column("name", TEXT, "the last part of the path", lambda row: row.name),
        Column("depth", INTEGER, "0 for the root, 1 for its children", _depth),
        Column("data", BLOB, "the data; NULL if the znode has none", lambda row: row.data),
        Column("text", TEXT, "the data if it is UTF-8, else NULL", lambda row: text_of(row.data)),
        Column("size", INTEGER, "bytes of data (dataLength)", _field(_INT, stats.DATA_LENGTH)),
        Column(
            "kind",
            TEXT,
            "persistent, ephemeral, container or ttl",
            lambda r: ephemeral.KIND_NAMES[kind(r)],
            choices=tuple(ephemeral.KIND_NAMES.values()),
        ),
        Column("ephemeral_owner", HEX, "the session of an ephemeral, else NULL", owner, 10),
        Column("ttl_ms", INTEGER, "the time to live of a TTL znode, else NULL", ttl_ms),
        Column("num_children", INTEGER, "number of children", _field(_INT, stats.NUM_CHILDREN)),
        Column("version", INTEGER, "number of changes of the data", _field(_INT, stats.VERSION)),
        Column("cversion", INTEGER, "number of changes of the list of children", cversion),
        Column("aversion", INTEGER, "number of changes of the ACL", _field(_INT, stats.AVERSION)),
        Column("czxid", HEX, "the zxid that created it", _field(_LONG, stats.CZXID)),
        Column("mzxid", HEX, "the zxid that last set its data", _field(_LONG, stats.MZXID)),
        Column("pzxid", HEX, "the zxid that last changed its children", _field(_LONG, stats.PZXID)),
        Column("ctime", INTEGER, "when it was created, in ms since 1970", ctime),
        Column("mtime", INTEGER, "when its data was last set, in ms since 1970", mtime),
        Column("created", TIME, "ctime as text", lambda row: time_of(ctime(row))),
        Column("modified", TIME, "mtime as text", lambda row: time_of(mtime(row))),
        Column("acl", TEXT, "SCHEME:ID:PERMISSIONS, separated by commas", lambda r: _acl(r.acl)),
    ]
    return View(NAME, "One row for each znode.", columns, "path", 1e6)


def rows(
    tree: TreeIndex, conditions: Sequence[Condition], used: frozenset[str]
) -> Iterator[NamedRow]:
    """At least the znodes that meet the conditions."""
    data = not used.isdisjoint(("data", "text"))
    if (path := equal_text(conditions, "path")) is not None:
        return tree.at(path, data=data)
    if (session := equal_number(conditions, "ephemeral_owner")) is not None:
        return tree.owned_by(session, data=data)
    if (parent := equal_text(conditions, "parent")) is not None:
        return tree.children(parent, data=data)
    beginning = max(prefix(conditions, "path"), prefix(conditions, "parent"), key=len)
    return tree.beginning(beginning, data=data)


def _field(form: Struct, at: int) -> Callable[[NamedRow], int]:
    return lambda row: int(form.unpack_from(row.stat, at)[0])


def _parent(row: NamedRow) -> str | None:
    return (row.parent or "/") if row.name else None


def _depth(row: NamedRow) -> int:
    return row.parent.count("/") + 1 if row.name else 0


@lru_cache(maxsize=64)
def _acl(raw: bytes | None) -> str:
    entries = acls.parse(raw)
    return ",".join(f"{scheme}:{name or ''}:{letters(bits)}" for bits, scheme, name in entries)
