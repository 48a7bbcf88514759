"""Reading tree-N.db: the tree at one zxid T, while its writer goes on.

A `TreeReader` holds a read transaction all the time: whatever it answers belongs to the same T,
`zxid`, until `refresh`. A held transaction keeps the writer's WAL from being reused, so its owner
refreshes whenever storage says so, also when T is the same (see writer.py).
What does not agree with its checksum (sums.py) is never handed out: RowDamaged.
Every answer is bounded: what may be large comes row by row, or in slices with a place to continue.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, Final, Protocol

import apsw

from zkd.storage import database
from zkd.storage.errors import MEND_READ, MEND_ROW, RowDamaged, TreeDamaged
from zkd.storage.files import find_log, tree_path
from zkd.storage.treefile.schema import TreeMeta, join, split
from zkd.storage.treefile.sums import intact, session_sum, sum_of
from zkd.tree.paths import ROOT

Node = tuple[bytes | None, bytes, bytes | None]
"""data, raw stat, acl."""
Row = tuple[str, str, bytes | None, bytes, bytes | None]
"""parent, name, data, raw stat, acl."""

ALONE = apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_URI
NO_OWNER = -(1 << 63)
"""No session has this id (zkd/zab/sessions/tracker.py)."""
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

SLICE: Final = 256


class TreeReader:
    """A consistent snapshot of the tree on disk (`zkd.tree`'s Base)."""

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
        """Open one generation; `tree_id`, if given, must be the file's (TreeDamaged).

        `on_damage` is called with every RowDamaged before it is raised. `may_lack_values`: see
        `TreeMeta.read`."""
        self.path = path
        self._may_lack_values = may_lack_values
        self._on_damage = on_damage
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
            )

    def _read_meta(self) -> None:
        self._last_owner: int | None = None
        """The greatest session that owns ephemerals, once it was asked for. A server gives its
        sessions growing ids, so a short session that began after this snapshot is above it."""
        meta = TreeMeta.read(self.db, self.path, may_lack_values=self._may_lack_values)
        self.id = meta.id
        self.generation = meta.generation
        self.zxid = meta.zxid
        self.digest = meta.digest
        self.node_count = meta.node_count
        self.data_bytes = meta.data_bytes
        self.fuzzy_upto = meta.fuzzy_upto

    def refresh(self) -> int:
        """Move to the newest snapshot; its zxid. What was handed out before stays as it was."""
        self._cursor.close()
        self.db.execute("ROLLBACK")  # COMMIT would fail after a page could not be read
        self._cursor = self.db.cursor()
        self._execute = self._cursor.execute
        self.db.execute("BEGIN")
        self._read_meta()
        return self.zxid

    # -- single nodes --------------------------------------------------------------------------

    def node(self, path: str) -> Node | None:
        """data, raw stat and acl; None if there is no such node. "" is the root too."""
        parent, _, name = path.rpartition("/")
        try:
            row: Any = self._execute(NODE, (parent, name)).fetchone()
        except (apsw.CorruptError, UnicodeDecodeError) as e:
            raise self._damaged(path or "/", e) from e
        if row is None:
            return None
        if intact(path or "/", row):
            return row[:3]  # type: ignore[no-any-return]
        raise self._damaged(path or "/")

    def unchecked(self, path: str) -> tuple[Any, Any, Any, bool] | None:
        """As `node`, but whatever is there (of any type), and whether it is intact."""
        parent, _, name = path.rpartition("/")
        row: Any = self._execute(NODE, (parent, name)).fetchone()
        if row is None:
            return None
        data, stat, acl = row[:3]
        return data, stat, acl, intact(path or "/", row)

    def _damaged(self, path: str, error: Exception | None = None) -> RowDamaged:
        """The error to raise for a damaged row, after it has been reported."""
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
        """Raises RowDamaged unless all znodes and sessions match their checksums."""
        self.sessions()
        for _ in self.nodes():
            pass

    # -- slices --------------------------------------------------------------------------------

    def children(self, path: str, after: str = "", limit: int = 1000) -> tuple[list[str], bool]:
        """The names of at most `limit` children above `after`, in the order of their UTF-8 bytes,
        and whether there are more."""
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
        """The name of the last child in the order of UTF-8 bytes; "" if there is none."""
        try:
            row: Any = self._execute(LAST_CHILD, ("" if path == "/" else path,)).fetchone()
        except (apsw.CorruptError, UnicodeDecodeError) as e:
            raise self._damaged(f"the children of {path}", e) from e
        return "" if row is None else str(row[0])

    def count_below(
        self, path: str, after: tuple[str, str] | None = None, limit: int = 10_000
    ) -> tuple[int, tuple[str, str] | None]:
        """How many nodes of the subtree below `path` (itself left out) come after the place
        `after`, at most `limit`; and the place to go on from, None at the end.

        The direct children are one row range, everything deeper another: begin with None.
        """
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
        """Nodes and bytes of data of the subtree at `path`, itself included; (0, 0) if there is no
        such node. Reads the whole subtree: only for the moment a quota is made."""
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
            count += row[0]
            size += int(row[1])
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
        """(parent, name, data, stat, acl) of at most `limit` rows above a place in key order
        (parents before children within a level, not depth first). The root alone is
        `node("/")`: begin with ("", "") to leave it out."""
        return list(self.rows(ABOVE, (*after, limit)))

    def scan_unchecked(self, after: tuple[str, str], limit: int) -> list[tuple[Any, ...]]:
        """As `scan`, but (parent, name, data, stat, acl, whether it is intact), whatever is there
        (the values may be of any type)."""
        rows: list[Any] = self._execute(ROWS + ABOVE, (*after, limit)).fetchall()
        return [(*row[:5], intact(join(row[0], row[1]), row[2:])) for row in rows]

    # -- small tables --------------------------------------------------------------------------

    def ephemerals(self, owner: int) -> list[str]:
        """The paths of a session's ephemerals."""
        if self._last_owner is None:
            row: Any = self._execute("SELECT max(owner) FROM ephemeral").fetchone()
            self._last_owner = NO_OWNER if row[0] is None else row[0]
        if owner > self._last_owner:
            return []
        sql = "SELECT path FROM ephemeral WHERE owner = ? ORDER BY path"
        rows: Any = self._execute(sql, (owner,))
        return [path for (path,) in rows]

    def ephemerals_for_client(self, owner: int) -> list[str]:
        """As `ephemerals`, but raises RowDamaged, which refuses one request. The end of a session
        must not be refused."""
        try:
            return self.ephemerals(owner)
        except (apsw.CorruptError, UnicodeDecodeError) as e:
            raise self._damaged("some ephemeral znodes", e) from e

    def ephemeral_owners(self) -> list[tuple[int, int]]:
        """(session, number of ephemerals) of every session that has any."""
        sql = "SELECT owner, count(*) FROM ephemeral GROUP BY owner"
        rows: list[Any] = self._execute(sql).fetchall()
        return rows

    def sessions(self) -> dict[int, int]:
        """session -> timeout_ms."""
        return self._sessions("true", ())

    def session_timeout(self, session: int) -> int | None:
        """The timeout of a session in ms; None if there is no such session."""
        return self._sessions("id = ?", (session,)).get(session)

    def _sessions(self, condition: str, values: tuple[int, ...]) -> dict[int, int]:
        sql = f"SELECT id, timeout, sum FROM session WHERE {condition}"
        rows: list[Any] = self._execute(sql, values).fetchall()
        for session, timeout, stored in rows:
            if stored != session_sum(session, timeout):
                raise self._damaged(f"session 0x{session & (1 << 64) - 1:x}")
        return {session: timeout for session, timeout, _ in rows}

    def specials(self) -> list[tuple[str, int]]:
        """(path, raw owner) of containers and TTL nodes."""
        sql = "SELECT path, owner FROM special ORDER BY path"
        rows: list[Any] = self._execute(sql).fetchall()
        return rows

    def acl_lists(self) -> list[bytes]:
        """Every ACL that occurs, but world:anyone:31. Reads all nodes."""
        sql = "SELECT DISTINCT acl, acl_sum FROM node WHERE acl IS NOT NULL"
        rows: list[Any] = self._execute(sql).fetchall()
        if not all(isinstance(acl, bytes) and sum_of(acl) == stored for acl, stored in rows):
            self.verify()  # names the znode
        return [acl for acl, _ in rows]

    def quotas(self) -> list[tuple[str, bytes | None]]:
        """(path, data) of every zookeeper_limits node."""
        values = QUOTA_ROOT + "/", QUOTA_ROOT + "0", LIMITS_NAME
        rows = self.rows("parent > ? AND parent < ? AND name = ?", values)
        found = [(join(parent, name), data) for parent, name, data, _, _ in rows]
        own = self.node(join(QUOTA_ROOT, LIMITS_NAME))
        if own is not None:
            found.append((join(QUOTA_ROOT, LIMITS_NAME), own[0]))
        return found

    def close(self) -> None:
        """Give the snapshot up."""
        self.db.close()


def main_zxid(path: Path, vfs: str = "") -> int | None:
    """T of a tree's main file alone, as if it had no WAL; None if it does not say. Not while this
    process has the file open (database.py)."""
    uri = path.absolute().as_uri() + "?immutable=1"
    try:
        with closing(apsw.Connection(uri, flags=ALONE, vfs=vfs or None)) as db:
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
    """A reader of the generation that the log names at this moment."""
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
    """A tree at one zxid, as `TreeReader` reads it."""

    def node(self, path: str) -> Node | None:
        """Data, raw stat and ACL of a znode; None if there is none."""

    def scan(self, after: tuple[str, str], limit: int) -> list[Row]:
        """About `limit` rows above a parent and a name; none only at the end."""


def subtree(tree: RowSource, path: str) -> Iterator[Row]:
    """The znode at a path and all below it; nothing if it does not exist."""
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
