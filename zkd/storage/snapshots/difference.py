"""The writes that turn a live tree into the tree of a snapshot.

Both are walked together, once, in the order of their keys; nothing but the paths to be deleted is
kept, in a file. Parts (zkd/tree/rewrite.py) come parents first where nodes are created, children
first where they are deleted.

    a snapshot's ephemerals are left out: their sessions are over
    live ephemerals stay with all znodes above them: they may be locks that clients hold
    a node of another kind (container, TTL, ephemeral) is deleted with all below it, and created
    again with versions and counters that are above the live ones
    data and ACL are written in an order that shows nobody what is closed to them (acl_change.py)
    /zookeeper/config is each server's own, and so is what a quota has counted
    a node whose wanted value a history omits stays as it is, unless it still has that value; if it
    is missing, so is all below it
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from itertools import chain, count, repeat
from pathlib import Path
from struct import Struct
from typing import Final, NamedTuple

import apsw

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import wrap_int
from zkd.base.omitted import is_omitted
from zkd.storage.treefile.reader import Row, RowSource, subtree
from zkd.storage.treefile.schema import join, split
from zkd.tree import acl as acls
from zkd.tree import rewrite
from zkd.tree.acl_change import admits_readers_of, between
from zkd.tree.ephemeral import CONTAINER, NORMAL, TTL, kind, ttl_ms
from zkd.tree.paths import CONFIG, QUOTA, ROOT, SPECIAL
from zkd.tree.quota import STATS_NODE
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import CZXID, MTIME, MZXID

_NUMBERS: Final = Struct(">32xiiiq4xi8x")
_PARENT: Final = 0
_DATA: Final = 2
_STAT: Final = 3
_ACL: Final = 4
"""The indexes into a Row. Its first two fields are its key."""
_NODE_DATA: Final = 0
_NODE_STAT: Final = 1
"""The indexes into a Node."""

Leaves = Callable[[Row | None, Row | None], bool]
"""Whether to leave a znode alone, by its live row and the wanted one; None where there is none."""
END: Final[Row] = ("\U0010ffff", "", None, b"", None)


class _Numbers(NamedTuple):
    """Some fields of a raw stat. `counter` is the raw cversion: the number of created children."""

    version: int
    counter: int
    aversion: int
    owner: int
    children: int


def _numbers(stat: bytes) -> _Numbers:
    return _Numbers._make(_NUMBERS.unpack(stat))


def _path(row: Row) -> str:
    return join(*row[:2])


def is_same_write(one: bytes, other: bytes) -> bool:
    """Whether two raw stats show that one transaction has written the values of both nodes."""
    return all(one[at : at + 8] == other[at : at + 8] for at in (CZXID, MZXID, MTIME))


def _with_acl(parts: list[bytes], mine: Row, other: Row, aversion: int) -> list[bytes]:
    """Add the wanted ACL to the parts that write the wanted data, in an order that exposes neither
    the live data nor the wanted data."""
    path = _path(mine)
    set_acl = rewrite.set_acl(path, other[_ACL], aversion)
    old, new = acls.parse(mine[_ACL]), acls.parse(other[_ACL])
    if mine[_DATA] == other[_DATA] or admits_readers_of(new, old):
        return [*parts, set_acl]
    if admits_readers_of(old, new):
        return [set_acl, *parts]
    closed = rewrite.set_acl(path, acls.encode(between(old, new)), _numbers(mine[_STAT]).aversion)
    return [closed, *parts, set_acl]


def _highest(counter: int, other: int) -> int:
    return other if rewrite.is_ahead(other, counter) else counter


class Difference:
    """The writes that turn one tree into another. `found` grows while `parts` is read."""

    _gone: apsw.Cursor

    def __init__(
        self,
        live: RowSource,
        wanted: RowSource,
        settings: TreeSettings,
        scratch: Path,
        below: str = ROOT,
        leaves: Leaves | None = None,
        *,
        delete_ephemerals: bool = False,
        keeps_types: bool = False,
    ) -> None:
        """`scratch`: a file that is not there yet. `below`: only this subtree is compared, and what
        is missing above it is created. `delete_ephemerals`: live ephemerals that are in the way are
        deleted. `keeps_types`: a live node of another kind is changed instead of replaced, unless
        it is an ephemeral."""
        self._keeps_types = keeps_types
        self._delete_ephemerals = delete_ephemerals
        self._live = live
        self._wanted = wanted
        self._below = below
        self._leaves = leaves
        self._settings = settings
        self._scratch = scratch
        self.found = 0
        """Nodes that differ."""
        self.replaced: set[str] = set()
        """Nodes of another kind: they are deleted and created again."""
        self.ephemerals: dict[str, int] = {}
        """The live ephemerals that are in the way, and their sessions."""
        self.omitted: list[str] = []
        """The nodes that are not restored, because their wanted values are not known."""
        self._absent: set[str] = set()
        """The nodes in `omitted` that the live tree lacks."""
        self._spared: set[str] = set()
        """The znodes above those that stay."""
        self._parent = "?"
        self._parents_counter: int | None = None
        """In the snapshot; None if no such node is there to stay."""
        self._filled = "?"
        """The parent of the last created node."""
        self._next_counters: Iterator[int] = iter(())
        """What the following creates carry for that parent."""

    def parts(self) -> Iterator[bytes]:
        """All that has to be written, in this order."""
        with closing(apsw.Connection(str(self._scratch))) as gone:
            gone.pragma("journal_mode", "off")
            gone.pragma("synchronous", "off")
            gone.execute("CREATE TABLE gone (path TEXT)")
            gone.execute("BEGIN")
            self._gone = gone.cursor()
            yield from self._above()
            yield from self._walk()
            for (path,) in gone.execute("SELECT path FROM gone ORDER BY rowid DESC"):
                if path not in self._spared:
                    self.found += 1
                    yield rewrite.delete(path, ephemeral=path in self.ephemerals)
                if path in self.replaced:
                    yield from self._again(path)

    def _above(self) -> Iterator[bytes]:
        """Create the missing znodes on the way to the subtree."""
        below = self._below
        for path in (below[:at] for at in range(1, len(below)) if below[at] == "/"):
            if self._live.node(path) is None and (node := self._wanted.node(path)) is not None:
                if is_omitted(node[_NODE_DATA]):
                    what = "this ancestor is missing, and the history omits its value"
                    raise OperatorError(what, path, "create it first, or restore from a backup")
                self.found += 1
                yield from self._only_wanted((*split(path), *node))

    def _walk(self) -> Iterator[bytes]:
        live, wanted = subtree(self._live, self._below), subtree(self._wanted, self._below)
        mine, other = next(live, END), next(wanted, END)
        while mine is not END or other is not END:
            here, there = mine[:2], other[:2]
            if there <= here and self._is_ephemeral(other):
                other = next(wanted, END)
                continue
            parts: list[bytes] = []
            pair = mine if here <= there else None, other if there <= here else None
            if there < here and other[_PARENT] in self._absent:
                self._without_value(None, other)
            elif not self._goes(min(here, there)[_PARENT]) and not (
                self._leaves and self._leaves(*pair)
            ):
                if there <= here and is_omitted(other[_DATA]):
                    parts = self._without_value(pair[0], other)
                elif here == there:
                    parts = self._mend(mine, other)
                elif here < there:
                    self._only_live(mine)
                else:
                    parts = self._only_wanted(other)
            if here <= there:
                mine = next(live, END)
            if there <= here:
                other = next(wanted, END)
            self.found += bool(parts)
            yield from parts

    def _without_value(self, mine: Row | None, other: Row) -> list[bytes]:
        """The wanted value is omitted. Another value does not get the wanted ACL either."""
        if mine is not None and is_same_write(mine[_STAT], other[_STAT]):
            return self._mend(mine, (*other[:2], mine[_DATA], *other[3:]))
        self.omitted.append(path := _path(other))
        if mine is None:
            self._absent.add(path)
        return []

    def _mend(self, mine: Row, other: Row) -> list[bytes]:
        """The node is in both trees."""
        path = _path(mine)
        if path == CONFIG:
            return []
        is_kept = self._keeps_types and not self._is_ephemeral(mine)
        if self._kind(mine) != self._kind(other) and not is_kept:
            if any(is_omitted(row[_DATA]) for row in subtree(self._wanted, path)):
                raise OperatorError(
                    "this znode has another type now, and replacing it would delete values that "
                    "the history omits",
                    path,
                    "restore from a backup, or restore other subtrees with --path",
                )
            self._note_ephemerals(path)
            if self._delete_ephemerals or not (path in self._spared or path in self.ephemerals):
                self.replaced.add(path)
                self._drop_all(path)
            if path not in self._spared:
                return []
        parts = []
        version, counter, aversion, _, _ = _numbers(mine[_STAT])
        its_version, its_counter, its_aversion, _, _ = _numbers(other[_STAT])
        counted = path.startswith(QUOTA) and path.endswith("/" + STATS_NODE)
        if (mine[_DATA] != other[_DATA] or rewrite.is_ahead(its_version, version)) and not counted:
            parts.append(rewrite.set_data(path, other[_DATA], its_version))
        if rewrite.is_ahead(its_counter, counter):
            parts.append(rewrite.set_counter(path, its_counter))
        if mine[_ACL] == other[_ACL] and not rewrite.is_ahead(its_aversion, aversion):
            return parts
        return _with_acl(parts, mine, other, its_aversion)

    def _only_live(self, row: Row) -> None:
        path = _path(row)
        if path in SPECIAL:
            return
        if not self._is_ephemeral(row):
            self._drop(path)
        elif self._counter_of(row[_PARENT]) is None:
            self._in_the_way(row)
            if self._delete_ephemerals:
                self._drop(path)

    def _note_ephemerals(self, path: str) -> None:
        """Note the ephemerals that keep a live node from being replaced."""
        for row in subtree(self._live, path):
            if self._is_ephemeral(row):
                self._in_the_way(row)

    def _in_the_way(self, ephemeral: Row) -> None:
        parent = ephemeral[_PARENT]
        self.ephemerals[_path(ephemeral)] = _numbers(ephemeral[_STAT]).owner
        while not self._delete_ephemerals and parent and parent not in self._spared:
            self._spared.add(parent)
            parent = split(parent)[0]

    def _again(self, top: str) -> Iterator[bytes]:
        """Create the wanted subtree at a node that was deleted for its kind."""
        for row in subtree(self._wanted, top):
            if not self._is_ephemeral(row):
                self.found += 1
                node = self._live.node(_path(row))
                yield from (
                    self._replaced((*row[:2], *node), row) if node else self._only_wanted(row)
                )

    def _replaced(self, mine: Row, other: Row) -> list[bytes]:
        """No version that a client has read of the live node is valid for its successor. A new
        child prevents the deletion, and the live node then gets the parts after the create."""
        version, counter, aversion, _, _ = _numbers(mine[_STAT])
        its_version, its_counter, its_aversion, _, _ = _numbers(other[_STAT])
        if self._kind(other)[0] != CONTAINER or _numbers(other[_STAT]).children:
            its_counter = _highest(its_counter, counter)
        create = self._create(other, rewrite.later(its_version, version), its_counter)
        is_exposed = mine[_DATA] != other[_DATA] and mine[_ACL] != other[_ACL]
        data = [rewrite.set_data(_path(other), other[_DATA], its_version)] * is_exposed
        return [create, *_with_acl(data, mine, other, rewrite.later(its_aversion, aversion))]

    def _only_wanted(self, row: Row) -> list[bytes]:
        path = _path(row)
        if path == CONFIG:
            return []
        version, counter, aversion, _, _ = _numbers(row[_STAT])
        part = self._create(row, version, counter)
        return [part, rewrite.set_acl(path, row[_ACL], aversion)] if aversion else [part]

    def _create(self, row: Row, version: int, counter: int) -> bytes:
        parent, name, data, stat, acl = row
        if parent != self._filled:
            self._filled, self._next_counters = parent, self._counters_for(parent)
        return rewrite.create(
            join(parent, name),
            data,
            acl,
            raw_owner=_numbers(stat).owner,
            version=version,
            counter=0 if self._is_filled_container(stat) else counter,
            parents_counter=next(self._next_counters),
        )

    def _is_filled_container(self, stat: bytes) -> bool:
        """Used and empty, such a node would be removed. So its first child brings its counter."""
        *_, owner, children = _numbers(stat)
        return bool(children) and kind(owner, self._settings) == CONTAINER

    def _counters_for(self, parent: str) -> Iterator[int]:
        """The counter of a parent for each create below it. A parent that is created gets exactly
        its wanted counter. The counter of a live parent grows with each create: the leader ensures
        that, but a leader of release 1.0.0 takes the counter as it is sent."""
        live, wanted = self._live.node(parent or ROOT), self._wanted.node(parent or ROOT)
        counter = self._counter_of(parent) or 0
        if live is not None:
            first = _highest(counter, _numbers(live[_NODE_STAT]).counter) + 1
            return (wrap_int(one) or 1 for one in count(first))
        lacks_it = wanted is not None and self._is_filled_container(wanted[_NODE_STAT])
        return chain([counter] * lacks_it, repeat(rewrite.KEEP_COUNTER))

    def _is_ephemeral(self, row: Row) -> bool:
        return self._kind(row)[0] == NORMAL

    def _kind(self, row: Row) -> tuple[int, int]:
        """Kind, and the life of a TTL node."""
        if row is END:
            return 0, 0
        owner = _numbers(row[_STAT]).owner
        what = kind(owner, self._settings)
        return what, ttl_ms(owner) if what == TTL else 0

    def _counter_of(self, parent: str) -> int | None:
        if parent != self._parent:
            node = self._wanted.node(parent or "/")
            self._parent, self._parents_counter = parent, None
            if node is not None:
                _, counter, _, owner, _ = _numbers(node[_NODE_STAT])
                if kind(owner, self._settings) != NORMAL:
                    self._parents_counter = counter
        return self._parents_counter

    def _goes(self, parent: str) -> bool:
        """Does this parent, or one above it, go because of its kind, is it an ephemeral, or does it
        stay absent?"""
        while (self.replaced or self.ephemerals or self._absent) and parent:
            if parent in self.replaced or parent in self.ephemerals or parent in self._absent:
                return True
            parent = parent[: parent.rfind("/")]
        return False

    def _drop(self, path: str) -> None:
        self._gone.execute("INSERT INTO gone VALUES (?)", (path,))

    def _drop_all(self, path: str) -> None:
        """Delete a live node and all below it."""
        for parent, name, *_ in subtree(self._live, path):
            self._drop(join(parent, name))
