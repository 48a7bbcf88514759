"""Writes a batch of changed znodes to the tree file with as few statements as possible.

The tree's total size needs the length of each row's old data. The statement that overwrites a row
passes that length to an SQL function, so the row is looked up only once.
"""

from __future__ import annotations

from typing import Any, Final

import apsw
from librt.strings import read_i32_be, read_i64_be

from zkd.base.checksums import adler32
from zkd.base.pieces import Data
from zkd.storage.database import VALUES_BYTES
from zkd.storage.treefile.counters import TopCounters
from zkd.storage.treefile.schema import PUT_NODE
from zkd.storage.treefile.sums import stat_sum, sum_of
from zkd.tree.effects import ACL, CREATED, DELETED, KIND, NEW_STAT, PATH, STAT, Effect
from zkd.tree.paths import SiblingRun
from zkd.tree.stat import AVERSION, CVERSION, CZXID

ROWS_AT_ONCE: Final = 32
"""The maximum number of znodes in one INSERT. Batching saves a quarter of the time."""
MORE_VALUES: Final = "," + PUT_NODE[PUT_NODE.rindex("(") :]
INSERT: Final = PUT_NODE.replace("INSERT", "INSERT OR FAIL")
"""A conflict keeps the rows before it, so SQLite need not save pages for undoing the statement."""
CHILDREN: Final = "FROM node WHERE parent = ? AND name "
SIZE: Final = "length(name) + ifnull(length(data), 0)"
PUT: Final = (
    f"{PUT_NODE} ON CONFLICT(parent, name) DO UPDATE SET data = excluded.data,"
    " data_sum = excluded.data_sum, stat = excluded.stat, acl = excluded.acl,"
    " acl_sum = excluded.acl_sum,"
    f" stat_sum = add_totals(-1, -(length(parent) + 1 + {SIZE}), excluded.stat_sum)"
)
"""Writes a whole row, and subtracts the row that it replaces from the totals."""
COUNT_CHILDREN: Final = f"SELECT count(*), total({SIZE}) {CHILDREN}"
DELETE_CHILDREN: Final = "DELETE " + CHILDREN
RANGE: Final = "BETWEEN ? AND ?"
COUNT_RANGE: Final = (
    "SELECT count(*), total(size)"
    f" FROM (SELECT name, {SIZE} AS size {CHILDREN}{RANGE} ORDER BY name LIMIT ?)"
    " HAVING group_concat(name, '/') = ?"
)
"""COUNT_CHILDREN for a range, which has a result only if the range has exactly some names."""
RANGE_NAMES: Final = 16
"""From this many deleted siblings on, a flush tests whether they are adjacent. Deleting a range
takes half the time of looking each name up."""
SET_DATA: Final = (
    "UPDATE node SET data = ?1, data_sum = ?2, stat = ?3, stat_sum = iif(length(data) IS ?7, ?4,"
    " add_totals(0, ?7 - ifnull(length(data), 0), ?4)) WHERE parent = ?5 AND name = ?6"
)
"""Overwrites a row's data with ?7 bytes, and adds the growth to the totals."""
SET_ACL: Final = (
    "UPDATE node SET stat = ?, stat_sum = ?, acl = ?, acl_sum = ? WHERE parent = ? AND name = ?"
)
SET_STAT: Final = "UPDATE node SET stat = ?, stat_sum = ? WHERE parent = ? AND name = ?"

Values = list[tuple[Any, ...]]


class _TotalChanges:
    """What overwritten rows add to the znode count and the total size. The connection refers to
    this object. A reference back would be a cycle that the garbage collector cannot free."""

    def __init__(self) -> None:
        self.count = 0
        self.size = 0

    def add(self, *arguments: Any) -> Any:
        """The SQL function `add_totals`. It returns its last argument."""
        count, size, result = arguments
        self.count += count
        self.size += size
        return result


class NodeRows:
    """Writes changed znodes to the tree file, tracking the tree's znode count and total size."""

    def __init__(self, db: apsw.Connection, counters: TopCounters) -> None:
        self.db = db
        self.counters = counters
        self._siblings = SiblingRun()
        self.count = 0
        self.size = 0
        self._changes = _TotalChanges()
        db.create_scalar_function("add_totals", self._changes.add, 3)

    def write(self, chunk: list[Effect], since: int) -> None:
        """Write effects, at most one for each znode. `since` is the tree file's previous zxid."""
        if len(chunk) > 1 and _values_bytes(chunk) > VALUES_BYTES:
            self.write(chunk[: len(chunk) // 2], since)
            self.write(chunk[len(chunk) // 2 :], since)
            return
        counters = self.counters
        floor = counters.floor
        stats: Values = []
        acls: Values = []
        fresh: list[Effect] = []
        rest: list[Effect] = []
        deleted: dict[str, list[str]] = {}
        for entry in chunk:
            kind: int = entry[KIND]
            path: str = entry[PATH]
            if kind == DELETED:
                counters.drop(path)
                parent = self._siblings.parent(path)
                deleted.setdefault(parent, []).append(path[len(parent) + 1 :])
                continue
            raw: bytes = entry[NEW_STAT]
            if read_i32_be(raw, CVERSION) and (cversion := raw[CVERSION:AVERSION]) > floor:
                counters.note(path, cversion)
            if kind == STAT:
                parent, _, name = path.rpartition("/")
                stats.append((raw, stat_sum(path, raw), parent, name))
            elif kind == ACL:
                parent, _, name = path.rpartition("/")
                _, _, _, acl = entry
                acls.append((raw, stat_sum(path, raw), acl, sum_of(acl), parent, name))
            elif kind == CREATED and read_i64_be(raw, CZXID) > since:
                fresh.append(entry)
            else:
                rest.append(entry)
        many = self.db.executemany
        if stats:
            many(SET_STAT, stats)
        if acls:
            many(SET_ACL, acls)
        if fresh:
            rest += self._insert(fresh)
        if rest:
            self._replace(rest)
        for parent, names in deleted.items():
            self._delete(parent, names)

    def _delete(self, parent: str, names: list[str]) -> None:
        """Delete the rows of these children of `parent`; a short-lived child may have no row."""
        among, values = RANGE, [parent, names[0], names[-1]]
        row: Any = None
        if len(names) >= RANGE_NAMES:
            row = self.db.execute(COUNT_RANGE, [*values, len(names) + 1, "/".join(names)]).get
        if row is None:
            among, values = f"IN ({','.join('?' * len(names))})", [parent, *names]
            row = self.db.execute(COUNT_CHILDREN + among, values).get
        count: int
        count, size = row
        if count:
            self.db.execute(DELETE_CHILDREN + among, values)
            self.count -= count
            self.size -= count * (len(parent) + 1) + int(size)

    def _insert(self, fresh: list[Effect]) -> list[Effect]:
        """Insert new znodes, and return the effects that were skipped because a row exists."""
        left: list[Effect] = []
        at, most = 0, ROWS_AT_ONCE
        while batch := fresh[at : at + most]:
            values: list[Any] = []
            for entry in batch:
                values.extend(_row(entry, self._siblings))
            before: int = self.db.total_changes()
            try:
                self.db.execute(INSERT + MORE_VALUES * (len(batch) - 1), values)
                at, most = at + len(batch), ROWS_AT_ONCE if most > 1 else 2
            except apsw.ConstraintError:
                at += self.db.total_changes() - before
                left.append(fresh[at])
                at, most = at + 1, 1  # the next path probably has a row too
        self.count += len(fresh) - len(left)
        self.size += _size(fresh) - _size(left)
        return left

    def _replace(self, entries: list[Effect]) -> None:
        """Write effects that may overwrite a row, and update the znode count and total size."""
        puts: Values = []
        data_sets: Values = []
        data: Data
        for entry in entries:
            kind: int = entry[KIND]
            if kind == CREATED:
                puts.append(_row(entry, self._siblings))
                self.count += 1
                self.size += _size([entry])
            else:
                path: str = entry[PATH]
                _, _, raw, data = entry
                slash = path.rfind("/")
                parent, name = path[:slash], path[slash + 1 :]
                size = 0 if data is None else len(data)
                data_sets.append((data, sum_of(data), raw, stat_sum(path, raw), parent, name, size))
        changes = self._changes
        changes.count = changes.size = 0
        if puts:
            self.db.executemany(PUT, puts)
        if data_sets:
            self.db.executemany(SET_DATA, data_sets)
        self.count += changes.count
        self.size += changes.size


def _values_bytes(chunk: list[Effect]) -> int:
    """Return the total length of the paths, stats, data and ACLs in these effects."""
    size = 0
    for entry in chunk:
        for value in entry:
            if value is not None and not isinstance(value, int):  # a test for views is slow
                size += len(value)
    return size


def _size(created: list[Effect]) -> int:
    """Return the total length of the paths and data in these CREATED effects."""
    size = 0
    path: str
    data: Data
    for entry in created:
        _, path, _, data, _ = entry
        size += len(path) + (0 if data is None else len(data))
    return size


def _row(entry: Effect, siblings: SiblingRun) -> tuple[Any, ...]:
    """Return the column values of a CREATED effect's row. This inlines `node_row`, for speed."""
    path: str
    raw: bytes
    _, path, raw, data, acl = entry
    parent = siblings.parent(path)
    name = path[len(parent) + 1 :]
    summed = adler32(path.encode() + raw)
    data_sum = None if data is None else adler32(data)
    return parent, name, data, raw, acl, data_sum, summed, None if acl is None else adler32(acl)
