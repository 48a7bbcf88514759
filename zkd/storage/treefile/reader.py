"""Reads tree-N.db at one zxid, while its writer continues. A damaged row raises RowDamaged.

A `TreeReader` always holds a read transaction, which keeps SQLite from reusing the WAL. So call
`refresh` whenever storage announces a new `Engine.tree_version`, even at the same zxid.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from operator import length_hint
from pathlib import Path
from time import monotonic
from typing import Any, Final, Protocol

import apsw

from zkd.base import budget
from zkd.storage import database
from zkd.storage.errors import MEND_READ, MEND_ROW, RowDamaged, TreeDamaged
from zkd.storage.files import find_log, tree_path
from zkd.storage.treefile.prefetch import Prefetcher
from zkd.storage.treefile.schema import TreeMeta, join, split
from zkd.storage.treefile.sums import intact, session_sum, sum_of
from zkd.tree.paths import ROOT

Node = tuple[bytes | None, bytes, bytes | None]
"""A znode as (data, raw stat, ACL)."""
Row = tuple[str, str, bytes | None, bytes, bytes | None]
"""A znode as (parent, name, data, raw stat, ACL). The first two are its key."""

_READ_ONLY = apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_URI
NO_OWNER = -(1 << 63)
"""A value below all session IDs, used as the highest owner in a tree without ephemerals."""
QUOTA_ROOT = "/zookeeper/quota"
LIMITS_NAME = "zookeeper_limits"

COLUMNS = "data, stat, acl, data_sum, stat_sum, acl_sum"
NODE = f"SELECT {COLUMNS} FROM node WHERE parent = ? AND name = ?"
CHILDREN = "SELECT name FROM node WHERE parent = ? AND name > ? ORDER BY name LIMIT ?"
LAST_CHILD = "SELECT name FROM node WHERE parent = ? ORDER BY name DESC LIMIT 1"
SKIP = (
    "SELECT parent, name FROM node WHERE (parent, name) > (?, ?) AND parent < ?"
    " ORDER BY parent, name LIMIT 1 OFFSET ?"
)
COUNT = "SELECT count(*) FROM node WHERE (parent, name) > (?, ?) AND parent < ?"
USAGE = (
    "SELECT count(*), total(length(data)) FROM node WHERE (parent, name) > (?, ?) AND parent < ?"
)
ROWS = f"SELECT parent, name, {COLUMNS} FROM node WHERE "
ROWS_WITHOUT_DATA = "SELECT parent, name, NULL, stat, acl, NULL, stat_sum, acl_sum FROM node WHERE "
ABOVE = "(parent, name) > (?, ?) ORDER BY parent, name LIMIT ?"

SLOW_S: Final = 0.0001
"""A lookup that takes longer than this may have waited for the disk."""
SLICE: Final = 256
"""The number of rows that one query reads while a subtree is walked."""
SLICE_BYTES: Final = budget.ADMIN_BATCH.of(budget.SMALL_BUDGET)


def first_rows[AnyRow: tuple[Any, ...]](rows: Iterable[AnyRow], limit: int) -> list[AnyRow]:
    """Take rows that begin as a `Row` does, until there are `limit` or they have SLICE_BYTES."""
    taken: list[AnyRow] = []
    size = 0
    for row in rows:
        taken.append(row)
        size += length_hint(row[0]) + length_hint(row[1])  # a damaged value may have no length
        size += length_hint(row[2]) + length_hint(row[4])
        if len(taken) == limit or size >= SLICE_BYTES:
            break
    return taken


class TreeReader:
    """A consistent view of the tree file at one zxid, until `refresh`."""

    zxid: int
    digest: int
    node_count: int
    data_bytes: int

    def __init__(
        self,
        path: Path,
        *,
        cache_bytes: int = 8 << 20,
        vfs: str = "",
        tree_id: bytes | None = None,
        on_damage: Callable[[RowDamaged], None] | None = None,
        may_lack_values: bool = False,
    ) -> None:
        """Open a tree file; raises TreeDamaged unless it has the ID `tree_id`, if given.
        `on_damage` sees each RowDamaged before it is raised. `may_lack_values` accepts a tree from
        a history archive that omits znode data."""
        self.path = path
        self._may_lack_values = may_lack_values
        self._on_damage = on_damage
        self._prefetcher: Prefetcher | None = None
        self.db = database.open_reader(path, cache_bytes, vfs)
        self._cursor = self.db.cursor()
        self._execute = self._cursor.execute
        self.db.execute("BEGIN")
        self._read_meta()
        if tree_id is not None and self.id != tree_id:
            raise TreeDamaged(
                "this tree belongs to another log",
                str(path),
                "use the tree and the log of the same server, or restore a snapshot",
                code="files_mismatch",
            )

    def _read_meta(self) -> None:
        self._last_owner: int | None = None
        """The highest session ID that owns ephemerals, once read; higher IDs need no query."""
        meta = TreeMeta.read(self.db, self.path, may_lack_values=self._may_lack_values)
        self.id = meta.id
        self.generation = meta.generation
        self.zxid = meta.zxid
        self.digest = meta.digest
        self.node_count = meta.node_count
        self.data_bytes = meta.data_bytes
        self.fuzzy_upto = meta.fuzzy_upto

    def refresh(self) -> int:
        """Move to the newest state of the file, and return its zxid. Earlier results stay valid."""
        self._cursor.close()
        self.db.execute("ROLLBACK")  # COMMIT would fail after a page could not be read
        self._cursor = self.db.cursor()
        self._execute = self._cursor.execute
        self.db.execute("BEGIN")
        self._read_meta()
        return self.zxid

    def prefetch_with(self, prefetcher: Prefetcher) -> None:
        """Let `prefetcher` work for this reader from now on, and report each lookup to it."""
        self._prefetcher = prefetcher
        prefetcher.follow(self.db, self.path)

    # -- single nodes --------------------------------------------------------------------------

    def node(self, path: str) -> Node | None:
        """Return the data, raw stat and ACL of a znode, or None. "" also denotes the root."""
        parent, _, name = path.rpartition("/")
        began = monotonic()
        try:
            row: Any = self._execute(NODE, (parent, name)).fetchone()
        except (apsw.CorruptError, UnicodeDecodeError) as e:
            raise self._damaged(path or "/", e) from e
        if self._prefetcher is not None:
            took_s = monotonic() - began
            if took_s > SLOW_S:
                self._prefetcher.note_slow_read(took_s)
            else:
                self._prefetcher.note_fast_read()
        if row is None:
            return None
        if intact(path or "/", row):
            return row[:3]  # type: ignore[no-any-return]
        raise self._damaged(path or "/")

    def stat(self, path: str) -> bytes:
        """Return the raw stat of a znode without reading its data; empty if it does not exist."""
        parent, _, name = path.rpartition("/")
        rows = list(self.rows("parent = ? AND name = ?", (parent, name), data=False))
        return rows[0][3] if rows else b""

    def unchecked(self, path: str) -> tuple[Any, Any, Any, bool] | None:
        """Return the unverified data, stat and ACL of a znode, and whether they match their
        checksums; None if it does not exist. Damaged values may have any type."""
        parent, _, name = path.rpartition("/")
        row: Any = self._execute(NODE, (parent, name)).fetchone()
        if row is None:
            return None
        data, stat, acl = row[:3]
        return data, stat, acl, intact(path or "/", row)

    def _damaged(self, path: str, error: Exception | None = None) -> RowDamaged:
        """Report a damaged row to `on_damage`, and return the error to raise."""
        why = f"cannot be read ({error})" if error else "does not match its checksum"
        mend = MEND_READ if isinstance(error, apsw.CorruptError) else MEND_ROW
        return self._reported(f"the data of {path} {why}", mend)

    def _reported(self, what: str, mend: str = MEND_ROW) -> RowDamaged:
        damaged = RowDamaged(what, str(self.path), mend)
        if self._on_damage is not None:
            self._on_damage(damaged)
        return damaged

    # -- many nodes ----------------------------------------------------------------------------

    def rows(self, condition: str, values: tuple[Any, ...], *, data: bool = True) -> Iterator[Row]:
        """Yield the rows that an SQL condition selects, each verified. The condition may end with
        ORDER BY and LIMIT. If `data` is false, the data is not read and is None."""
        sql = (ROWS if data else ROWS_WITHOUT_DATA) + condition
        row: Any
        try:
            for row in self.db.execute(sql, values):
                if not intact(path := f"{row[0]}/{row[1]}", row[2:]):
                    raise self._damaged(path)
                yield row[:5]
        except (apsw.CorruptError, UnicodeDecodeError) as e:
            raise self._damaged("some znodes", e) from e

    def nodes(self) -> Iterator[tuple[str, bytes | None, bytes, bytes | None]]:
        """Yield path, data, raw stat and ACL of every znode, the root first and parents before
        their children. Raises RowDamaged at the end if rows are missing."""
        count = 0
        for parent, name, data, stat, acl in self.rows("true ORDER BY parent, name", ()):
            count += 1
            yield f"{parent}/{name}", data, stat, acl
        if count + 1 != self.node_count:
            raise self._reported(f"the tree has {count} znodes instead of {self.node_count - 1}")

    def verify(self) -> None:
        """Raise RowDamaged unless all znodes and sessions match their checksums."""
        self.sessions()
        for _ in self.nodes():
            pass

    # -- slices --------------------------------------------------------------------------------

    def children(self, path: str, after: str = "", limit: int = 1000) -> tuple[list[str], bool]:
        """Return the names of at most `limit` children above `after`, in the order of their UTF-8
        bytes, and whether there are more."""
        parent = "" if path == "/" else path
        try:
            names = [name for (name,) in self._execute(CHILDREN, (parent, after, limit + 1))]
        except (apsw.CorruptError, UnicodeDecodeError) as e:
            raise self._damaged(f"the children of {path}", e) from e
        more = len(names) > limit
        if more:
            names.pop()
        return names, more

    def last_child(self, path: str) -> str:
        """Return the name of the last child in the order of UTF-8 bytes; "" without children."""
        try:
            row: Any = self._execute(LAST_CHILD, ("" if path == "/" else path,)).fetchone()
        except (apsw.CorruptError, UnicodeDecodeError) as e:
            raise self._damaged(f"the children of {path}", e) from e
        return "" if row is None else str(row[0])

    def count_below(
        self, path: str, after: tuple[str, str] | None = None, limit: int = 10_000
    ) -> tuple[int, tuple[str, str] | None]:
        """Count at most `limit` descendants of `path`, continuing from the (parent, name) `after`.
        Returns the count and the next `after`, which is None at the beginning and at the end."""
        top = "" if path == "/" else path
        if after is None:
            after = (top, "")
        if after[0] == top:
            count, place = self._count(after, top + "\0", limit)
            if place is not None:
                return count, place
            return count, (top + "/", "")
        return self._count(after, top + "0", limit)

    def usage(self, path: str) -> tuple[int, int]:
        """Return (znodes, bytes of data) of the subtree at `path`, including its root; (0, 0) if it
        does not exist. This reads the whole subtree, so use it only when a quota is created."""
        own = self.node(path)
        if own is None:
            return 0, 0
        top = "" if path == "/" else path
        count, size = 1, len(own[0] or b"")
        for start, end in ((top, top + "\0"), (top + "/", top + "0")):
            try:
                row: Any = self._execute(USAGE, (start, "", end)).fetchone()
            except apsw.CorruptError as e:
                raise self._damaged(f"some znodes below {path}", e) from e
            znodes, data_bytes = row
            count += znodes
            size += int(data_bytes)
        return count, size

    def _count(
        self, after: tuple[str, str], end: str, limit: int
    ) -> tuple[int, tuple[str, str] | None]:
        try:
            row: Any = self._execute(SKIP, (*after, end, limit - 1)).fetchone()
            if row is not None:
                return limit, row
            row = self._execute(COUNT, (*after, end)).fetchone()
        except (apsw.CorruptError, UnicodeDecodeError) as e:
            raise self._damaged("some znodes", e) from e
        return int(row[0]), None

    def scan(self, after: tuple[str, str] = ("", "\0"), limit: int = 1000) -> list[Row]:
        """Return at most `limit` znodes above `after` in (parent, name) order; never the root.
        Large znodes come in shorter lists, so only an empty list marks the end."""
        return first_rows(self.rows(ABOVE, (*after, limit)), limit)

    def scan_unchecked(self, after: tuple[str, str], limit: int) -> list[tuple[Any, ...]]:
        """Return at most `limit` znodes above `after` in (parent, name) order, each with a final
        field that tells whether it matches its checksums. Damaged values may have any type."""
        with closing(self.db.execute(ROWS + ABOVE, (*after, limit))) as cursor:
            rows: list[Any] = first_rows(cursor, limit)
        return [(*row[:5], intact(join(row[0], row[1]), row[2:])) for row in rows]

    # -- small tables --------------------------------------------------------------------------

    def ephemerals(self, owner: int) -> list[str]:
        """Return the sorted paths of a session's ephemerals."""
        if self._last_owner is None:
            row: Any = self._execute("SELECT max(owner) FROM ephemeral").fetchone()
            self._last_owner = NO_OWNER if row[0] is None else row[0]
        if owner > self._last_owner:
            return []
        sql = "SELECT path FROM ephemeral WHERE owner = ? ORDER BY path"
        rows: Any = self._execute(sql, (owner,))
        return [path for (path,) in rows]

    def ephemerals_for_client(self, owner: int) -> list[str]:
        """Like `ephemerals`, but a damaged page raises RowDamaged, which fails only the client's
        request. Do not use this for closing a session, which must not fail."""
        try:
            return self.ephemerals(owner)
        except (apsw.CorruptError, UnicodeDecodeError) as e:
            raise self._damaged("some ephemeral znodes", e) from e

    def all_ephemerals(self) -> list[tuple[int, str]]:
        """Return the owner and the path of each ephemeral."""
        rows: list[Any] = self._execute("SELECT owner, path FROM ephemeral").fetchall()
        return rows

    def ephemeral_owners(self) -> list[tuple[int, int]]:
        """Return (session, number of ephemerals) for every session that owns any."""
        sql = "SELECT owner, count(*) FROM ephemeral GROUP BY owner"
        rows: list[Any] = self._execute(sql).fetchall()
        return rows

    def sessions(self) -> dict[int, int]:
        """Return the timeout in ms of each session."""
        return self._sessions("true", ())

    def session_timeout(self, session: int) -> int | None:
        """Return the timeout of a session in ms, or None if there is no such session."""
        return self._sessions("id = ?", (session,)).get(session)

    def _sessions(self, condition: str, values: tuple[int, ...]) -> dict[int, int]:
        sql = f"SELECT id, timeout, sum FROM session WHERE {condition}"
        rows: list[Any] = self._execute(sql, values).fetchall()
        for session, timeout, stored in rows:
            if stored != session_sum(session, timeout):
                raise self._damaged(f"session 0x{session & (1 << 64) - 1:x}")
        return {session: timeout for session, timeout, _ in rows}

    def specials(self) -> list[tuple[str, int]]:
        """Return (path, the stat's stored ephemeralOwner) of all container and TTL znodes."""
        sql = "SELECT path, owner FROM special ORDER BY path"
        rows: list[Any] = self._execute(sql).fetchall()
        return rows

    def acl_lists(self) -> list[bytes]:
        """Return every distinct ACL except world:anyone:31. This reads all znodes."""
        sql = "SELECT DISTINCT acl, acl_sum FROM node WHERE acl IS NOT NULL"
        rows: list[Any] = self._execute(sql).fetchall()
        if not all(isinstance(acl, bytes) and sum_of(acl) == stored for acl, stored in rows):
            self.verify()  # names the znode
        return [acl for acl, _ in rows]

    def quotas(self) -> list[tuple[str, bytes | None]]:
        """Return (path, data) of every zookeeper_limits znode."""
        values = QUOTA_ROOT + "/", QUOTA_ROOT + "0", LIMITS_NAME
        rows = self.rows("parent > ? AND parent < ? AND name = ?", values)
        limits = [(join(parent, name), data) for parent, name, data, _, _ in rows]
        own = self.node(join(QUOTA_ROOT, LIMITS_NAME))
        if own is not None:
            limits.append((join(QUOTA_ROOT, LIMITS_NAME), own[0]))
        return limits

    def close(self) -> None:
        self.db.close()


def main_zxid(path: Path, vfs: str = "") -> int | None:
    """Return the zxid in a tree's main file, ignoring its WAL, or None if it is unreadable. This
    process must not have the database open, or it would lose its POSIX locks on the file."""
    uri = path.absolute().as_uri() + "?immutable=1"
    try:
        with closing(apsw.Connection(uri, flags=_READ_ONLY, vfs=vfs or None)) as db:
            row: Any = db.execute("SELECT value FROM meta WHERE key = 'zxid'").fetchone()
    except apsw.Error:  # half of a checkpoint, which the WAL completes
        return None
    return row[0] if row is not None and isinstance(row[0], int) else None


def open_tree(
    data_dir: Path,
    log_dir: Path,
    *,
    cache_bytes: int,
    vfs: str = "",
    on_damage: Callable[[RowDamaged], None] | None = None,
) -> TreeReader:
    """Open a reader of the server's current tree file, whose generation the log records."""
    from zkd.storage.txnlog.log import LogReader

    with closing(LogReader(find_log(log_dir), vfs=vfs)) as log:
        meta = log.meta()
        while True:
            try:
                return TreeReader(
                    tree_path(data_dir, meta.generation),
                    cache_bytes=cache_bytes,
                    vfs=vfs,
                    tree_id=meta.id,
                    on_damage=on_damage,
                )
            except apsw.Error:  # a file that is removed while it is opened gives an I/O error
                named, meta = meta.generation, log.meta()
                if meta.generation == named:
                    raise


class RowSource(Protocol):
    """A tree at one zxid that can be read in key order, such as a `TreeReader`."""

    def node(self, path: str) -> Node | None:
        """Return the data, raw stat and ACL of a znode, or None if it does not exist."""

    def scan(self, after: tuple[str, str], limit: int) -> list[Row]:
        """Return up to `limit` znodes above `after` in (parent, name) order; [] only at the end."""


def subtree(tree: RowSource, path: str) -> Iterator[Row]:
    """Yield the znode at `path` and its descendants in key order; nothing if it does not exist."""
    node = tree.node(path)
    if node is None:
        return
    yield (*split(path), *node)
    top = "" if path == ROOT else path
    for start, end in ((top, top + "\0"), (top + "/", top + "0")):  # children, then deeper ones
        place = (start, "")
        while place[0] < end and (rows := tree.scan(place, SLICE)):
            yield from (row for row in rows if row[0] < end)
            place = rows[-1][:2]
