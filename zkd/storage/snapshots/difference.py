"""The writes that turn a live tree into the *wanted* tree, such as a snapshot's.

Both trees are walked together once, in key order; only the paths to delete are kept, in a file. The
writes (*parts*, zkd/tree/rewrite.py) create parents first, and delete children first.

- The snapshot's ephemerals are left out. Live ones stay, with their ancestors: they may be locks.
- A znode of another kind (container, TTL, ephemeral) is deleted with its descendants, and created
  again with versions and counters above the live ones.
- Data and ACL are written in an order that exposes no data to new readers (acl_change.py).
- /zookeeper/config, /zookeeper/observers and the usage of quotas are left alone.
- If the history archive omits a znode's wanted data, the znode is restored only if the live tree
  still has that data. If the live tree lacks the znode, its descendants are not created either.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import chain, repeat
from pathlib import Path
from struct import Struct
from typing import Final, NamedTuple

import apsw

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import wrap_int
from zkd.base.omitted import is_omitted
from zkd.storage import database
from zkd.storage.treefile.named import NamedRow, node_at, row_of, subtree_rows
from zkd.storage.treefile.reader import RowSource
from zkd.storage.treefile.schema import join, split
from zkd.tree import acl as acls
from zkd.tree import rewrite
from zkd.tree.acl_change import admits_readers_of, between
from zkd.tree.ephemeral import CONTAINER, NORMAL, TTL, kind, ttl_ms
from zkd.tree.paths import CONFIG, OBSERVERS, QUOTA, ROOT, SPECIAL, is_below
from zkd.tree.quota import STATS_NODE
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import CZXID, MTIME, MZXID

_NUMBERS: Final = Struct(">32xiiiq4xi8x")

Leaves = Callable[[NamedRow | None, NamedRow | None], bool]
"""A filter that takes a znode's current and desired rows (None if absent); True skips the znode."""
END: Final = NamedRow("\U0010ffff", "", None, b"", None)
"""A row whose key is above all others. It marks the end of a tree during the walk."""


class _Numbers(NamedTuple):
    """Some fields of a raw stat. `counter` is the raw cversion: the number of created children."""

    version: int
    counter: int
    aversion: int
    owner: int
    children: int


def _numbers(stat: bytes) -> _Numbers:
    return _Numbers._make(_NUMBERS.unpack(stat))


def is_same_write(stat: bytes, other: bytes) -> bool:
    """Whether two raw stats show the same znode with data written by the same transaction."""
    return all(stat[at : at + 8] == other[at : at + 8] for at in (CZXID, MZXID, MTIME))


def _with_acl(
    parts: list[bytes], live_row: NamedRow, wanted_row: NamedRow, aversion: int
) -> list[bytes]:
    """Return `parts`, the writes that set a znode's data, combined with the change of its ACL. The
    order shows the old data only to the old ACL's readers, and the new only to the new ACL's."""
    path = live_row.path
    set_acl = rewrite.set_acl(path, wanted_row.acl, aversion)
    old, new = acls.parse(live_row.acl), acls.parse(wanted_row.acl)
    if live_row.data == wanted_row.data or admits_readers_of(new, old):
        return [*parts, set_acl]
    if admits_readers_of(old, new):
        return [set_acl, *parts]
    closed = rewrite.set_acl(path, acls.encode(between(old, new)), _numbers(live_row.stat).aversion)
    return [closed, *parts, set_acl]


def _is_servers_own(path: str) -> bool:
    """Whether a znode describes the running ensemble, so that no restore may change it."""
    return path == CONFIG or is_below(path, OBSERVERS)


def _highest(counter: int, other: int) -> int:
    """Return the later of two counters, which may have wrapped."""
    return other if rewrite.is_ahead(other, counter) else counter


class Difference:
    """Computes the writes that turn the tree `live` into the tree `wanted`. The public attributes
    are complete only after the iterator `parts()` has been exhausted."""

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
        """Compare the subtree at the path `below`, skipping znodes for which `leaves` is true.
        `scratch` is a temporary file. `delete_ephemerals` deletes live ephemerals that block a
        deletion. `keeps_types` updates a non-ephemeral znode of the wrong type in place."""
        self._keeps_types = keeps_types
        self._delete_ephemerals = delete_ephemerals
        self._live = live
        self._wanted = wanted
        self._below = below
        self._leaves = leaves
        self._settings = settings
        self._scratch = scratch
        self.replaced: set[str] = set()
        """The paths of znodes that are deleted and recreated because their type differs."""
        self.ephemerals: dict[str, int] = {}
        """Maps the path of each existing ephemeral that blocks a deletion to its session ID."""
        self.omitted: list[str] = []
        """The paths that are not restored, because the history archive omits their data."""
        self._absent: set[str] = set()
        """The paths that stay missing from the live tree, because the archive omits their data."""
        self._spared: set[str] = set()
        """The paths that cannot be deleted, because an ephemeral below them is being kept."""
        self._parent = "?"
        self._parents_counter: int | None = None
        """The child-create count of `_parent` in the desired tree; None if absent or ephemeral."""
        self._filled = "?"
        """The parent path of the last generated create; "?" before the first."""
        self._next_counters: Iterator[int] = iter(())
        """The values for the next creates to set as the sequence counter of parent `_filled`."""

    def parts(self) -> Iterator[bytes]:
        """Yield the encoded writes in the order in which they must be applied."""
        with database.writing(apsw.Connection(str(self._scratch))) as gone:
            gone.pragma("journal_mode", "off")
            gone.pragma("synchronous", "off")
            gone.execute("CREATE TABLE gone (path TEXT)")
            gone.execute("BEGIN")
            self._gone = gone.cursor()
            yield from self._above()
            yield from self._walk()
            for (path,) in gone.execute("SELECT path FROM gone ORDER BY rowid DESC"):
                if path not in self._spared:
                    yield rewrite.delete(path, ephemeral=path in self.ephemerals)
                if path in self.replaced:
                    yield from self._recreate(path)

    def _above(self) -> Iterator[bytes]:
        """Yield the writes that create the missing ancestors of the compared subtree."""
        below = self._below
        for path in (below[:at] for at in range(1, len(below)) if below[at] == "/"):
            if self._live.node(path) is None and (node := node_at(self._wanted, path)) is not None:
                if is_omitted(node.data):
                    what = "this ancestor is missing, and the history omits its value"
                    mend = "create it first, or restore from a backup"
                    raise OperatorError(what, path, mend, code="values_omitted")
                yield from self._only_wanted(row_of(path, node))

    def _walk(self) -> Iterator[bytes]:
        live, wanted = (
            subtree_rows(self._live, self._below),
            subtree_rows(self._wanted, self._below),
        )
        live_row, wanted_row = next(live, END), next(wanted, END)
        while live_row is not END or wanted_row is not END:
            live_key, wanted_key = live_row.key, wanted_row.key
            if wanted_key <= live_key and self._is_ephemeral(wanted_row):
                wanted_row = next(wanted, END)
                continue
            parts: list[bytes] = []
            pair = (
                live_row if live_key <= wanted_key else None,
                wanted_row if wanted_key <= live_key else None,
            )
            if wanted_key < live_key and wanted_row.parent in self._absent:
                self._without_value(None, wanted_row)
            elif not self._is_skipped(min(live_row.parent, wanted_row.parent)) and not (
                self._leaves and self._leaves(*pair)
            ):
                if wanted_key <= live_key and is_omitted(wanted_row.data):
                    parts = self._without_value(pair[0], wanted_row)
                elif live_key == wanted_key:
                    parts = self._in_both(live_row, wanted_row)
                elif live_key < wanted_key:
                    self._only_live(live_row)
                else:
                    parts = self._only_wanted(wanted_row)
            if live_key <= wanted_key:
                live_row = next(live, END)
            if wanted_key <= live_key:
                wanted_row = next(wanted, END)
            yield from parts

    def _without_value(self, live_row: NamedRow | None, wanted_row: NamedRow) -> list[bytes]:
        """Return the writes that restore a znode whose data the history archive did not record. If
        the live znode does not still have that data, return none and add the path to `omitted`."""
        if live_row is not None and is_same_write(live_row.stat, wanted_row.stat):
            return self._in_both(live_row, wanted_row._replace(data=live_row.data))
        self.omitted.append(path := wanted_row.path)
        if live_row is None:
            self._absent.add(path)
        return []

    def _in_both(self, live_row: NamedRow, wanted_row: NamedRow) -> list[bytes]:
        """Return the writes for a znode that exists in both trees."""
        path = live_row.path
        if _is_servers_own(path):
            return []
        is_kept = self._keeps_types and not self._is_ephemeral(live_row)
        if self._kind(live_row) != self._kind(wanted_row) and not is_kept:
            if any(is_omitted(row.data) for row in subtree_rows(self._wanted, path)):
                raise OperatorError(
                    "this znode has another type now, and replacing it would delete values that "
                    "the history omits",
                    path,
                    "restore from a backup, or restore other subtrees with --path",
                    code="values_omitted",
                )
            self._note_ephemerals(path)
            if self._delete_ephemerals or not (path in self._spared or path in self.ephemerals):
                self.replaced.add(path)
                self._drop_all(path)
            if path not in self._spared:
                return []
        parts = []
        version, counter, aversion, _, _ = _numbers(live_row.stat)
        wanted_version, wanted_counter, wanted_aversion, _, _ = _numbers(wanted_row.stat)
        counted = path.startswith(QUOTA) and path.endswith("/" + STATS_NODE)
        if (
            live_row.data != wanted_row.data or rewrite.is_ahead(wanted_version, version)
        ) and not counted:
            parts.append(rewrite.set_data(path, wanted_row.data, wanted_version))
        if rewrite.is_ahead(wanted_counter, counter):
            parts.append(rewrite.set_counter(path, wanted_counter))
        if live_row.acl == wanted_row.acl and not rewrite.is_ahead(wanted_aversion, aversion):
            return parts
        return _with_acl(parts, live_row, wanted_row, wanted_aversion)

    def _only_live(self, row: NamedRow) -> None:
        path = row.path
        if path in SPECIAL or _is_servers_own(path):
            return
        if not self._is_ephemeral(row):
            self._drop(path)
        elif self._counter_of(row.parent) is None:
            self._note_obstacle(row)
            if self._delete_ephemerals:
                self._drop(path)

    def _note_ephemerals(self, path: str) -> None:
        """Record each live ephemeral at or below `path` as an obstacle to recreating `path`."""
        for row in subtree_rows(self._live, path):
            if self._is_ephemeral(row):
                self._note_obstacle(row)

    def _note_obstacle(self, ephemeral: NamedRow) -> None:
        parent = ephemeral.parent
        self.ephemerals[ephemeral.path] = _numbers(ephemeral.stat).owner
        while not self._delete_ephemerals and parent and parent not in self._spared:
            self._spared.add(parent)
            parent = split(parent)[0]

    def _recreate(self, top: str) -> Iterator[bytes]:
        """Yield the writes that create the deleted subtree at `top` as the desired tree has it."""
        for row in subtree_rows(self._wanted, top):
            if not self._is_ephemeral(row):
                node = node_at(self._live, row.path)
                yield from (
                    self._replaced(row_of(row.path, node), row) if node else self._only_wanted(row)
                )

    def _replaced(self, live_row: NamedRow, wanted_row: NamedRow) -> list[bytes]:
        """Return the writes that recreate a deleted znode with its desired type (such as
        container), and with versions above the old ones. If a client has meanwhile created a child,
        the deletion fails, and these writes update the old znode instead."""
        version, counter, aversion, _, _ = _numbers(live_row.stat)
        wanted_version, wanted_counter, wanted_aversion, _, _ = _numbers(wanted_row.stat)
        if self._kind(wanted_row)[0] != CONTAINER:  # whose counter rises with its first child
            wanted_counter = _highest(wanted_counter, counter)
        create = self._create(wanted_row, rewrite.later(wanted_version, version), wanted_counter)
        is_exposed = live_row.data != wanted_row.data and live_row.acl != wanted_row.acl
        data = [rewrite.set_data(wanted_row.path, wanted_row.data, wanted_version)] * is_exposed
        return [
            create,
            *_with_acl(data, live_row, wanted_row, rewrite.later(wanted_aversion, aversion)),
        ]

    def _only_wanted(self, row: NamedRow) -> list[bytes]:
        path = row.path
        if _is_servers_own(path):
            return []
        version, counter, aversion, _, _ = _numbers(row.stat)
        part = self._create(row, version, counter)
        return [part, rewrite.set_acl(path, row.acl, aversion)] if aversion else [part]

    def _create(self, row: NamedRow, version: int, counter: int) -> bytes:
        parent, name, data, stat, acl = row
        if parent != self._filled:
            self._filled, self._next_counters = parent, self._counters_for(parent)
        # A container gets its cversion with its first child; before that, it would expire as empty.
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
        """Whether a raw stat belongs to a container znode with children."""
        *_, owner, children = _numbers(stat)
        return bool(children) and kind(owner, self._settings) == CONTAINER

    def _counters_for(self, parent: str) -> Iterator[int]:
        """Return the values to which successive creates below `parent` set its counter for
        sequential names. A newly created parent gets the desired tree's value. The leader
        increases the counter of an existing parent with each create."""
        live, wanted = node_at(self._live, parent or ROOT), node_at(self._wanted, parent or ROOT)
        counter = self._counter_of(parent) or 0
        if live is not None:
            first = _highest(counter, _numbers(live.stat).counter) + 1
            return repeat(wrap_int(first) or 1)
        lacks_it = wanted is not None and self._is_filled_container(wanted.stat)
        return chain([counter] * lacks_it, repeat(rewrite.KEEP_COUNTER))

    def _is_ephemeral(self, row: NamedRow) -> bool:
        return self._kind(row)[0] == NORMAL

    def _kind(self, row: NamedRow) -> tuple[int, int]:
        """Return the kind of a znode, and its TTL in ms or 0."""
        owner = _numbers(row.stat).owner
        what = kind(owner, self._settings)
        return what, ttl_ms(owner) if what == TTL else 0

    def _counter_of(self, parent: str) -> int | None:
        if parent != self._parent:
            node = node_at(self._wanted, parent or "/")
            self._parent, self._parents_counter = parent, None
            if node is not None:
                _, counter, _, owner, _ = _numbers(node.stat)
                if kind(owner, self._settings) != NORMAL:
                    self._parents_counter = counter
        return self._parents_counter

    def _is_skipped(self, parent: str) -> bool:
        """Whether the comparison skips the children of `parent`. It skips all znodes below a znode
        that is recreated or is a live ephemeral."""
        while (self.replaced or self.ephemerals) and parent:
            if parent in self.replaced or parent in self.ephemerals:
                return True
            parent = parent[: parent.rfind("/")]
        return False

    def _drop(self, path: str) -> None:
        self._gone.execute("INSERT INTO gone VALUES (?)", (path,))

    def _drop_all(self, path: str) -> None:
        """Schedule the deletion of a live znode and its descendants."""
        for row in subtree_rows(self._live, path):
            self._drop(row.path)
