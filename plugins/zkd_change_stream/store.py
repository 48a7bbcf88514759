"""The database of the change stream: its events, and the ACLs that control who can read them.

    oldest <= zxid          the events of all transactions in (oldest, zxid] are here

The database also stores, as of `zxid`, every ACL other than world:anyone:31 and the owner of every
ephemeral znode. The ACL of a deleted znode is available nowhere else, and the transaction that
closes a large session does not list its ephemeral znodes. Both are loaded from the tree, and then
updated in the same database transaction as the events, so they stay consistent after a crash.

One thread writes. Each reader has its own connection.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any, Final, NamedTuple

import apsw

from zkd.plugins.api import Change, Commit, SnapshotNode
from zkd.plugins.support import is_restore, private_files

SCHEMA: Final = """
CREATE TABLE meta(key TEXT PRIMARY KEY, value) WITHOUT ROWID;
CREATE TABLE acl(id INTEGER PRIMARY KEY, list BLOB UNIQUE);
CREATE TABLE node(path TEXT PRIMARY KEY, acl INTEGER, owner INTEGER) WITHOUT ROWID;
CREATE INDEX owned ON node(owner) WHERE owner <> 0;
CREATE TABLE event(zxid INTEGER, n INTEGER, time INTEGER, session INTEGER, kind TEXT, path TEXT,
    data BLOB, version INTEGER, owner INTEGER, acl INTEGER, PRIMARY KEY(zxid, n)) WITHOUT ROWID;
"""
VERSION: Final = 1
MAX_ZXID: Final = (1 << 63) - 1
OPEN: Final = 0
"""The ID of world:anyone:31, which is not stored in any table."""
CACHE_KB: Final = 2048
READER_KB: Final = 48
"""The cache of each reader, and the size of the events that it reads at a time."""
CACHED_ACLS: Final = 256
BUSY_MS: Final = 5000
WEIGHT: Final = 100
"""The size of an event in bytes, excluding its path and data."""
KINDS: Final = frozenset(("create", "delete", "set_data", "set_acl"))
OMITTED: Final = ":omitted"
"""Ends the kind of an event whose data is not stored (history.omit). Earlier releases send no data
for such a kind."""
PUT: Final = "INSERT OR REPLACE INTO event VALUES(?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
DELETIONS: Final = (
    "CREATE INDEX IF NOT EXISTS deletion ON event(path, zxid, n) WHERE kind = 'delete'"
)
DROP_UNUSED_ACLS: Final = (
    "DELETE FROM acl WHERE id NOT IN (SELECT acl FROM event UNION SELECT acl FROM node)"
)
BELOW: Final = """
SELECT e.zxid, e.n, e.time, e.session, e.kind, e.path, e.data, e.version, e.owner, a.list, b.list
FROM event e LEFT JOIN acl a ON a.id = e.acl
LEFT JOIN acl b ON b.id = coalesce(
    (SELECT d.acl FROM event d INDEXED BY deletion WHERE d.kind = 'delete' AND d.path = e.path
        AND (d.zxid, d.n) >= (e.zxid, e.n) ORDER BY d.zxid, d.n LIMIT 1),
    (SELECT acl FROM node WHERE path = e.path))
WHERE e.zxid > ? AND (e.path = ? OR e.path > ? AND e.path < ?)
ORDER BY e.zxid, e.n"""


class Event(NamedTuple):
    """One change to a znode.

    `then` is the znode's ACL after the change, or before its deletion. `last` is its current ACL,
    or its ACL when it was deleted. None stands for world:anyone:31.
    """

    zxid: int
    n: int
    time_ms: int
    session: int
    kind: str
    path: str
    data: bytes | None
    version: int | None
    owner: int
    then: bytes | None
    last: bytes | None


def connect(path: Path) -> apsw.Connection:
    """Open a connection to the store, for use by one thread at a time."""
    db = apsw.Connection(str(path))
    db.set_busy_timeout(BUSY_MS)
    db.pragma("cache_size", -CACHE_KB)
    return db


class Store:
    """The writer of the store. `retain` is the number of bytes of events to keep. The values that
    `omits` selects are not stored."""

    def __init__(
        self, path: Path, retain: int, omits: Callable[[str, bytes | None], bool] | None = None
    ) -> None:
        self._omits = omits
        self.path = path
        self._retain = retain
        path.parent.mkdir(parents=True, exist_ok=True)
        self._db = self._open()
        self._acls: dict[bytes, int] = {}
        """The IDs of some recent ACLs."""
        self._acl_bytes = retain
        """The bytes of the ACLs that were added since the unused ones were last removed."""
        found: dict[str, int] = dict(self._db.execute("SELECT key, value FROM meta"))
        self.zxid = found.get("zxid", -1)
        """The last stored zxid, or -1 before the store is initialized."""
        self.oldest = found.get("oldest", -1)
        self.doubtful = found.get("doubtful", 0)
        """A reader's zxid between `oldest` and this value may belong to an abandoned history that a
        snapshot replaced.
        """
        self.acls_changed = 0, 0
        """The number of calls of `begin`, and the last zxid since then that has set an ACL. It
        moves before that zxid can be read, so `Event.last` holds if it was read at or after it."""
        self._size = self._count("SELECT total(length(path) + ifnull(length(data), 0)), count(*) "
                                 "FROM event")  # fmt: skip

    def _open(self) -> apsw.Connection:
        """Open the database. A damaged or incompatible file is replaced, which causes a gap."""
        with private_files():
            try:
                db = connect(self.path)
                if db.pragma("user_version") == VERSION:
                    return self._prepared(db)
                db.close()
            except apsw.NotADBError, apsw.CorruptError:
                pass
            for suffix in ("", "-wal", "-shm"):
                self.path.with_name(self.path.name + suffix).unlink(missing_ok=True)
            db = connect(self.path)
            db.pragma("journal_mode", "wal")
            with db:
                db.execute(SCHEMA)
                db.pragma("user_version", VERSION)
            return self._prepared(db)

    def _prepared(self, db: apsw.Connection) -> apsw.Connection:
        db.pragma(
            "synchronous", "normal"
        )  # no fsync beside the log's: a power failure may cost the last ones
        db.execute(DELETIONS)
        return db

    def _count(self, sql: str) -> int:
        size, count = self._db.execute(sql).fetchone()  # type: ignore[misc]
        return int(size) + WEIGHT * int(count)

    # -- beginning -----------------------------------------------------------------------------

    def begin(self, zxid: int, nodes: Iterable[SnapshotNode]) -> None:
        """Clear the store and initialize it from the `nodes` of the tree at `zxid`."""
        self.doubtful = max(self.doubtful, self.zxid)
        with self._db:
            for table in ("event", "node", "acl"):
                self._db.execute(f"DELETE FROM {table}")
            self._acls.clear()
            self._db.executemany("INSERT INTO node VALUES(?, ?, ?)", self._rows(nodes))
            self._tell(zxid, zxid)
        self.acls_changed = self.acls_changed[0] + 1, 0
        self.zxid = self.oldest = zxid
        self._size = 0

    def _rows(self, nodes: Iterable[SnapshotNode]) -> Iterator[tuple[str, int, int]]:
        for node in nodes:
            owner = node.stat_fields.owner
            if node.acl is not None or owner:
                yield node.path, self._acl(node.acl), owner

    def _tell(self, zxid: int, oldest: int) -> None:
        rows = (("zxid", zxid), ("oldest", oldest), ("doubtful", self.doubtful))
        self._db.executemany("INSERT OR REPLACE INTO meta VALUES(?, ?)", rows)

    def _acl(self, acl: bytes | None) -> int:
        """Return the ID of an ACL."""
        if acl is None:
            return OPEN
        known = self._acls.get(acl)
        if known is None:
            self._db.execute("INSERT OR IGNORE INTO acl(list) VALUES(?)", (acl,))
            self._acl_bytes += (len(acl) + WEIGHT) * self._db.changes()
            if len(self._acls) >= CACHED_ACLS:
                self._acls.clear()
            row: Any = self._db.execute("SELECT id FROM acl WHERE list = ?", (acl,)).fetchone()
            known = self._acls[acl] = int(row[0])
        return known

    # -- following -----------------------------------------------------------------------------

    def add(self, batch: Sequence[Commit]) -> None:
        """Store the transactions after `zxid`, in order."""
        size, oldest = self._size, self.oldest
        try:
            with self._db:
                before = self.zxid
                for commit in batch:
                    if is_restore(before, commit.zxid):
                        self.doubtful = max(self.doubtful, commit.zxid - 1)
                    self._take(commit)
                    before = commit.zxid
                oldest = self._purged()
                self._tell(batch[-1].zxid, oldest)
        except BaseException:
            self._size = size
            self._acls.clear()  # some may have been rolled back
            raise
        self.zxid, self.oldest = batch[-1].zxid, oldest

    def _take(self, commit: Commit) -> None:
        for n, (change, acl) in enumerate(self._changes(commit)):
            kind: str = change.kind
            data = change.data
            if kind == "set_acl":
                self.acls_changed = self.acls_changed[0], commit.zxid
            if self._omits and self._omits(change.path or "", data):
                kind, data = kind + OMITTED, None
            values = (commit.zxid, n, commit.time_ms, commit.session, kind, change.path)
            more = (data, change.version, change.owner, acl)
            self._db.execute(PUT, (*values, *more))
            self._size += WEIGHT + len(change.path or "") + len(data or b"")

    def _changes(self, commit: Commit) -> Iterator[tuple[Change, int]]:
        """Yield the znode changes of a transaction, each with the ID of its ACL."""
        for change in commit.changes:
            path = change.path
            if change.kind == "close_session":
                for left in self._owned(change.owner):
                    yield self._deleted(Change("delete", left, owner=change.owner))
            elif path is None or change.kind not in KINDS:
                continue
            elif change.kind == "delete":
                yield self._deleted(change)
            elif change.kind == "set_data":
                yield change, self._known(path)[0]
            else:
                acl = self._acl(change.acl)
                owner = change.owner if change.kind == "create" else self._known(path)[1]
                self._remember(path, acl, owner)
                yield change, acl

    def _deleted(self, change: Change) -> tuple[Change, int]:
        assert change.path is not None
        acl, _ = self._known(change.path)
        self._db.execute("DELETE FROM node WHERE path = ?", (change.path,))
        return change, acl

    def _known(self, path: str) -> tuple[int, int]:
        """Return the ACL ID and the owner of a znode."""
        row: Any = self._db.execute(
            "SELECT acl, owner FROM node WHERE path = ?", (path,)
        ).fetchone()
        return row if row is not None else (OPEN, 0)

    def _remember(self, path: str, acl: int, owner: int) -> None:
        if acl == OPEN and not owner:
            self._db.execute("DELETE FROM node WHERE path = ?", (path,))
        else:
            self._db.execute("INSERT OR REPLACE INTO node VALUES(?, ?, ?)", (path, acl, owner))

    def _owned(self, session: int) -> list[str]:
        """Return the ephemeral znodes of a closed session that its transaction did not list."""
        rows: Any = self._db.execute("SELECT path FROM node WHERE owner = ?", (session,))
        return [path for (path,) in rows]

    def _purged(self) -> int:
        """Remove the oldest events over `retain`, plus a tenth, and return the new `oldest`."""
        oldest = self.oldest
        if self._size <= self._retain:
            return oldest
        keep = self._retain * 9 // 10
        rows: Any = self._db.execute(
            "SELECT zxid, length(path) + ifnull(length(data), 0) FROM event ORDER BY zxid, n"
        )
        for zxid, size in rows:
            if self._size <= keep and zxid != oldest:
                break
            self._size -= WEIGHT + size
            oldest = zxid
        self._db.execute("DELETE FROM event WHERE zxid <= ?", (oldest,))
        if self._acl_bytes >= self._retain - keep:
            self._db.execute(DROP_UNUSED_ACLS)
            self._acls.clear()
            self._acl_bytes = 0
        return oldest

    def close(self) -> None:
        self._db.close()


class Reading:
    """A reader of the events for the znode `top` and its descendants."""

    def __init__(self, path: Path, top: str) -> None:
        below = top.rstrip("/")
        self._below = (top, f"{below}/", f"{below}0")  # "0" comes after "/"
        self.zxid = -1
        """The store's last zxid at the last read."""
        self._db = connect(path)
        self._db.pragma("query_only", True)
        self._db.pragma("cache_size", -READER_KB)

    def read(self, after: int, limit: int) -> tuple[int, int, list[Event]]:
        """Return (oldest, upto, events in (after, upto]) from one consistent read.

        The result contains about `limit` events, or fewer if they are large, and never splits a
        transaction.
        """
        with self._db:
            found: Any = dict(self._db.execute("SELECT key, value FROM meta"))
            upto = self.zxid = found.get("zxid", -1)
            events: list[Event] = []
            size = 0
            with closing(self._db.execute(BELOW, (after, *self._below))) as rows:
                for event in map(Event._make, rows):
                    is_full = len(events) >= limit or size >= READER_KB << 10
                    if is_full and event.zxid != events[-1].zxid:
                        upto = events[-1].zxid
                        break
                    events.append(event)
                    size += len(event.path) + len(event.data or b"") + len(event.then or b"")
        return found.get("oldest", -1), upto, events

    def close(self) -> None:
        self._db.close()
