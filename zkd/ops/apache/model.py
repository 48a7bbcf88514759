"""An independent model of Apache ZooKeeper's data, used to verify an import or export.

It applies transactions by the rules of `DataTree.processTxn` and uses none of the server's code
for that (zkd/tree/state.py). The znodes are kept in a scratch SQLite file, with a hash in place of
their data, so memory does not grow with the tree.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator
from itertools import zip_longest
from pathlib import Path
from struct import Struct
from typing import Any, Final, NamedTuple
from zlib import crc32

import apsw

from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.codec import Malformed, Reader, wrap_int
from zkd.base.jute.protocol import Op
from zkd.storage.treefile.generation import NodeRow
from zkd.storage.treefile.schema import split
from zkd.tree import acl as acls
from zkd.tree.digest import MASK
from zkd.tree.ephemeral import CONTAINER_OWNER, MAX_TTL_MS, ttl_owner

CONFIG: Final = "/zookeeper/config"
QUOTAS: Final = "/zookeeper/quota"
USAGE: Final = "/zookeeper_stats"
_RAW: Final = Struct(">qqqqiiiqiiq")
_DIGESTED: Final = Struct(">qqqqqiiiq")
_COLUMNS: Final = (
    "czxid, mzxid, ctime, mtime, version, cversion, aversion, owner, size, pzxid, crc, hash, acl"
)
_PUT: Final = f"INSERT OR REPLACE INTO node VALUES({', '.join('?' * 15)})"
_TTLS: Final = {ttl_owner(1) - 1, CONTAINER_OWNER}
"""The high bits of the owner of a TTL znode: today's, and those of Apache ZooKeeper 3.5.3."""
_CREATES: Final = (rec.CreateTxn, rec.CreateContainerTxn, rec.CreateTTLTxn)


class _Node(NamedTuple):
    czxid: int
    mzxid: int
    ctime: int
    mtime: int
    version: int
    cversion: int
    aversion: int
    owner: int
    size: int
    pzxid: int
    crc: int
    """The CRC-32 of path and data, which is part of the digest."""
    hash: bytes | None
    """The hash of the data; None for null."""
    acl: bytes | None


def _content(path: str, data: bytes | None) -> tuple[int, bytes | None]:
    """Return the fields `crc` and `hash` of a znode."""
    crc = crc32(data or b"", crc32(b"" if path == "/" else path.encode()))
    return crc, None if data is None else hashlib.sha256(data).digest()[:16]


def _node(path: str, data: bytes | None, raw: bytes, acl: bytes | None) -> _Node:
    fields = _RAW.unpack(raw)
    return _Node._make((*fields[:9], fields[10], *_content(path, data), acl))


def _digest(path: str, node: _Node | None) -> int:
    if node is None or path.startswith("/zookeeper/"):
        return 0
    return crc32(_DIGESTED.pack(node.czxid, node.mzxid, node.pzxid, *node[2:8]), node.crc)


def _acl(entries: Iterable[rec.ACL] | None) -> bytes | None:
    listed = [(entry.perms, entry.id.scheme, entry.id.id) for entry in entries or ()]
    return acls.compact(acls.encode(listed))


class ApacheModel:
    """The tree that Apache ZooKeeper has after it has loaded a snapshot and applied transactions.

    Methods raise apsw errors if the scratch file cannot be written.
    """

    def __init__(self, scratch: Path) -> None:
        """Create an empty model in the new file `scratch`. The caller removes that file."""
        self._db = apsw.Connection(str(scratch))
        self._db.execute(
            "PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF; PRAGMA cache_size = -32768;"
            f"CREATE TABLE node(parent, name, {_COLUMNS}, PRIMARY KEY(parent, name)) WITHOUT ROWID;"
            "CREATE INDEX owned ON node(owner) WHERE owner <> 0; BEGIN"
        ).fetchall()
        self.sessions: dict[int, int] = {}
        self.digest = 0
        self.newest_change = 0
        """The highest zxid in the stats of the snapshot's znodes."""

    def close(self) -> None:
        """Close the scratch file."""
        self._db.close()

    def load(self, nodes: Iterable[NodeRow], sessions: dict[int, int]) -> None:
        """Replace all content by that of a snapshot."""
        self._db.execute("DELETE FROM node")
        self.sessions = dict(sessions)
        self.digest = self.newest_change = 0

        def rows() -> Iterator[tuple[Any, ...]]:
            for path, data, raw, acl in nodes:
                node = _node(path, data, raw, acl)
                self.digest = (self.digest + _digest(path, node)) & MASK
                if path != CONFIG:  # its mzxid is the version of the configuration
                    self.newest_change = max(self.newest_change, node.mzxid, node.pzxid)
                yield *split(path), *node

        self._db.executemany(_PUT, rows())

    # -- transactions --------------------------------------------------------------------------

    def apply(self, body: bytes) -> int | None:
        """Apply a transaction, and return the digest that it carries, if any. Raises Malformed."""
        decoded = txn.decode(body)
        header, record = decoded.header, decoded.record
        if isinstance(record, rec.CreateSessionTxn):
            self.sessions[header.session] = record.timeOut
        elif header.type == Op.CLOSE_SESSION:
            named = record.paths2Delete if isinstance(record, rec.CloseSessionTxn) else None
            owned = "SELECT parent || '/' || name FROM node WHERE owner = ? AND owner <> 0"
            for path in (*(named or ()), *self._column(owned, header.session)):
                self._delete(path or "", header.zxid)
            self.sessions.pop(header.session, None)
        elif isinstance(record, rec.MultiTxn):
            parts = record.txns or ()
            if any(part.type not in txn.RECORDS for part in parts):
                raise Malformed("an operation in a multi has an unknown type")
            if all(part.type != Op.ERROR for part in parts):
                for part in parts:
                    self._change(header, txn.decode_record(part.type, Reader(part.data or b"")))
        elif record is not None:
            self._change(header, record)
        return decoded.digest

    def _change(self, header: txn.TxnHeader, record: rec.Record) -> None:
        if isinstance(record, _CREATES):
            self._create(header, record)
        elif isinstance(record, rec.DeleteTxn):
            self._delete(record.path or "", header.zxid)
        elif isinstance(record, rec.SetDataTxn | rec.SetACLTxn):
            path = record.path or ""
            old = self._get(path)
            if old is None:
                return
            if isinstance(record, rec.SetACLTxn):
                new = old._replace(acl=_acl(record.acl), aversion=record.version)
            else:
                crc, hashed = _content(path, record.data)
                new = old._replace(crc=crc, hash=hashed, size=len(record.data or b""))
                new = new._replace(mzxid=header.zxid, mtime=header.time_ms, version=record.version)
            self._put(path, old, new)

    def _create(
        self,
        header: txn.TxnHeader,
        record: rec.CreateTxn | rec.CreateContainerTxn | rec.CreateTTLTxn,
    ) -> None:
        """Create a znode, even if the fuzzy snapshot already has it: the log has all its
        changes."""
        path, zxid, time_ms = record.path or "", header.zxid, header.time_ms
        above = split(path)[0] or "/"
        parent = self._get(above)
        if parent is None:
            return
        count = record.parentCVersion
        if count == -1:
            count = wrap_int(parent.cversion + 1)
        if wrap_int(count - parent.cversion) > 0:
            self._put(above, parent, parent._replace(cversion=count, pzxid=zxid))
        if isinstance(record, rec.CreateTxn):
            owner = header.session if record.ephemeral else 0
        elif isinstance(record, rec.CreateContainerTxn):
            owner = CONTAINER_OWNER
        elif 0 < record.ttl <= MAX_TTL_MS:
            owner = ttl_owner(record.ttl)
        else:
            raise Malformed(f"a TTL of {record.ttl} ms")
        stat = (zxid, zxid, time_ms, time_ms, 0, 0, 0, owner, len(record.data or b""), zxid)
        new = _Node(*stat, *_content(path, record.data), _acl(record.acl))
        self._put(path, self._get(path), new)

    def _delete(self, path: str, zxid: int) -> None:
        """Delete a znode unless it has children, which a fuzzy snapshot has from a later create."""
        above = split(path)[0] or "/"
        parent = self._get(above)
        if parent is not None and zxid > parent.pzxid:
            self._put(above, parent, parent._replace(pzxid=zxid))
        if self._column("SELECT 1 FROM node WHERE parent = ? LIMIT 1", path):
            return
        self.digest = (self.digest - _digest(path, self._get(path))) & MASK
        self._db.execute("DELETE FROM node WHERE parent = ? AND name = ?", split(path))

    def _get(self, path: str) -> _Node | None:
        find = f"SELECT {_COLUMNS} FROM node WHERE parent = ? AND name = ?"
        row: Any = self._db.execute(find, split(path)).fetchone()
        return None if row is None else _Node._make(row)

    def _put(self, path: str, old: _Node | None, new: _Node) -> None:
        self.digest = (self.digest - _digest(path, old) + _digest(path, new)) & MASK
        self._db.execute(_PUT, (*split(path), *new))

    # -- results -------------------------------------------------------------------------------

    def _column(self, query: str, *values: int | bytes | str) -> list[Any]:
        return [row[0] for row in self._db.execute(query, values)]

    def node_count(self) -> int:
        """The number of znodes, the root among them."""
        return int(self._column("SELECT count(*) FROM node")[0])

    def has(self, path: str) -> bool:
        """Whether a znode exists."""
        return self._get(path) is not None

    def with_acl(self, acl: bytes, limit: int) -> list[str]:
        """The paths of at most `limit` znodes that have this ACL."""
        query = "SELECT parent || '/' || name FROM node WHERE acl = ? LIMIT ?"
        return self._column(query, acl, limit)

    def _other_owners(self) -> set[int]:
        """The owners that are neither a session nor the mark of a container."""
        query = "SELECT DISTINCT owner FROM node WHERE owner <> 0 AND owner <> ?"
        return set(self._column(query, CONTAINER_OWNER)) - self.sessions.keys()

    def lost_sessions(self) -> list[int]:
        """The sessions that do not exist, but own ephemeral znodes."""
        return sorted(owner for owner in self._other_owners() if owner & ~MAX_TTL_MS not in _TTLS)

    def needed_settings(self) -> dict[str, str]:
        """The settings without which a server does not know the TTL znodes of this tree."""
        marks = {owner & ~MAX_TTL_MS for owner in self._other_owners()} & _TTLS
        settings = {"extendedTypesEnabled": "true"} if marks else {}
        if CONTAINER_OWNER in marks:
            settings["emulate353TTLNodes"] = "true"
        return settings

    def largest_value(self) -> tuple[str, int]:
        """The path of the znode with the most data, and the bytes of that data."""
        [(path, size)] = self._db.execute("SELECT parent || '/' || name, max(size) FROM node")
        return path, size

    def largest_listing(self, overhead: int) -> tuple[str, int]:
        """The path whose children's names take the most bytes, and those bytes. Each name takes
        `overhead` bytes more than its length."""
        [(path, size)] = self._db.execute(
            "SELECT parent, sum(octet_length(name) + ?) FROM node"
            " GROUP BY parent ORDER BY 2 DESC LIMIT 1",
            (overhead,),
        )
        return path or "/", size

    def total_bytes(self) -> int:
        """The bytes of all paths and data."""
        return int(self._column("SELECT total(octet_length(parent || name) + size) FROM node")[0])

    def acls(self) -> Iterator[tuple[str, bytes]]:
        """Yield each ACL other than the open one, after the path of a znode that has it."""
        query = "SELECT parent || '/' || name, acl FROM node WHERE acl IS NOT NULL GROUP BY acl"
        yield from self._db.execute(query)

    def first_difference(self, nodes: Iterable[NodeRow]) -> str | None:
        """The first difference to a tree that is sorted by parent and name; None if there is none.

        The data of a quota's usage is not compared: servers compute it outside of transactions.
        """
        rows: Any = self._db.execute(
            "SELECT parent || '/' || name, (SELECT count(*) FROM node AS child"
            " WHERE child.name <> ''"
            " AND child.parent = rtrim(node.parent || '/' || node.name, '/')),"
            f" {_COLUMNS} FROM node ORDER BY parent, name"
        )
        lacking = {path for path in (CONFIG, QUOTAS) if not self.has(path)}  # old snapshots
        for row, other in zip_longest(rows, (node for node in nodes if node[0] not in lacking)):
            if row is None or other is None or row[0] != other[0]:
                path = min((side[0] for side in (row, other) if side is not None), key=split)
                return f"{path} is only in one of them"
            path, children, mine, its = row[0], row[1], _Node._make(row[2:]), _node(*other)
            if path.startswith(QUOTAS) and path.endswith(USAGE):
                its = its._replace(size=mine.size, crc=mine.crc, hash=mine.hash)
            if mine != its:
                names = (n for n, a, b in zip(_Node._fields, mine, its, strict=True) if a != b)
                shown = dict.fromkeys("data" if n in ("crc", "hash", "size") else n for n in names)
                return f"{path} differs in {', '.join(shown)}"
            if _RAW.unpack(other[2])[9] != children + (len(lacking) if path == "/zookeeper" else 0):
                return f"{path} differs in numChildren"
        return None
