"""The rows of a tree file's tables, and the contents of a fresh tree.

In `node`, a path is split at its last slash: `/a/b` is ('/a', 'b'), and the root is ('', ''). The
descendants of P thus have the parent P, or a parent from P + '/' to before P + '0'.

As in Apache ZooKeeper's metrics, `node_count` counts the root twice, and `data_bytes` sums the
lengths of all paths and data: a fresh tree has 5 nodes and 44 bytes.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import apsw

from zkd.storage import formats
from zkd.storage.errors import TreeDamaged
from zkd.storage.treefile import sums

PUT_NODE = (
    "INSERT INTO node(parent, name, data, stat, acl, data_sum, stat_sum, acl_sum)"
    " VALUES(?, ?, ?, ?, ?, ?, ?, ?)"
)
PUT_SESSION = "INSERT INTO session VALUES(?, ?, ?)"
PUT_META = "INSERT INTO meta(key, value) VALUES(?, ?) ON CONFLICT DO UPDATE SET value = ?2"
OMITTED = "omitted"
"""The name of an extra table in an archived tree, listing znodes whose data was left out."""

EMPTY_DIGEST = 0x51C6D660
EMPTY_NODES = 5
EMPTY_BYTES = 44

_READ_ONLY_ACL = b"\0\0\0\1" + b"\0\0\0\1" + b"\0\0\0\5world" + b"\0\0\0\6anyone"  # world:anyone:1


def _stat(children: int, aversion: int = 0) -> bytes:
    version = aversion.to_bytes(4, "big", signed=True)
    return bytes(40) + version + bytes(12) + children.to_bytes(4, "big") + bytes(8)


FRESH_NODES: tuple[tuple[str, bytes, bytes, bytes | None], ...] = (
    ("/", b"", _stat(1), None),
    ("/zookeeper", b"", _stat(2), None),
    ("/zookeeper/config", b"", _stat(0, -1), _READ_ONLY_ACL),
    ("/zookeeper/quota", b"", _stat(0), None),
)
"""The znodes of a new tree, as (path, data, raw stat, ACL)."""


def split(path: str) -> tuple[str, str]:
    """Return the key of a path's row: (parent, name)."""
    parent, _, name = path.rpartition("/")
    return parent, name


def join(parent: str, name: str) -> str:
    return f"{parent}/{name}"


def signed(digest: int) -> int:
    """Convert an unsigned 64-bit number to the signed number that SQLite can store."""
    return digest - (1 << 64) if digest >> 63 else digest


def unsigned(value: int) -> int:
    """Convert a stored number back to an unsigned 64-bit number."""
    return value & 0xFFFFFFFFFFFFFFFF


def read_meta(db: apsw.Connection) -> dict[str, int | str | bytes]:
    """Return all values of the `meta` table; empty if the table does not exist."""
    if not db.table_exists(None, "meta"):
        return {}
    rows: list[Any] = db.execute("SELECT key, value FROM meta").fetchall()
    return dict(rows)


def require(db: apsw.Connection, tables: str, path: Path) -> None:
    """Raise TreeDamaged unless the file's schema consists of exactly the statements in `tables`."""
    wanted = {part.strip() for part in tables.split(";") if part.strip()}
    rows: Any = db.execute("SELECT sql FROM sqlite_schema")
    if {sql for (sql,) in rows} != wanted:
        if db.table_exists(None, OMITTED):
            raise TreeDamaged(
                "this tree comes from a history that omits values (history.omit)",
                str(path),
                "use a snapshot or a backup, or restore from the history with --path or --live",
                code="values_omitted",
            )
        raise TreeDamaged(
            "the tables do not match this version of zkd",
            str(path),
            "see `zkd check`; `zkd restore SNAPSHOT` repairs it (docs/repair.md)",
            code="wrong_tables",
        )


@dataclass(frozen=True)
class TreeMeta:
    """The values in a tree's `meta` table, which change in one transaction with its znodes."""

    id: bytes
    generation: int
    zxid: int
    digest: int
    """The unsigned digest of the tree; 0 if it is unknown."""
    node_count: int
    data_bytes: int
    fuzzy_upto: int
    """For a tree from a fuzzy snapshot, the last zxid whose changes it may partly have; else 0."""

    @classmethod
    def read(cls, db: apsw.Connection, path: Path, *, may_lack_values: bool = False) -> TreeMeta:
        """Read a tree file's `meta` table. Raises TreeDamaged for damage, an unknown format, or,
        unless `may_lack_values`, a tree from a history archive that omits znode data."""
        values: dict[str, Any] = dict(read_meta(db))
        form = formats.TREES.get(values.get("format", 0))
        if form is None or not isinstance(values.get("id"), bytes):
            what, mend = formats.refusal(values, formats.TREES)
            mend += ", or `zkd restore SNAPSHOT --keep-log` (docs/repair.md)"
            raise TreeDamaged(
                f"not a readable tree: {what}",
                str(path),
                mend,
                code="unknown_format" if "format" in values else "",
            )
        if not (may_lack_values and db.table_exists(None, OMITTED)):
            require(db, form.tables, path)
        names = ("generation", "zxid", "digest", "node_count", "data_bytes")
        numbers: list[Any] = [values.get(name) for name in names]
        is_intact = values.get("sum") == sums.meta_sum(values)
        if not is_intact or not all(isinstance(number, int) for number in numbers):
            raise TreeDamaged(
                "the meta table is damaged",
                str(path),
                "run `zkd restore SNAPSHOT --keep-log` (docs/repair.md)",
                code="meta_damaged",
            )
        generation, zxid, digest, node_count, data_bytes = numbers
        fuzzy_upto: int = values.get("fuzzy_upto", 0)
        return cls(
            values["id"], generation, zxid, unsigned(digest), node_count, data_bytes, fuzzy_upto
        )


def put_meta(db: apsw.Connection, values: dict[str, int | bytes | str]) -> None:
    """Write values to `meta`, within the caller's transaction."""
    db.executemany(PUT_META, list(values.items()))


def put_tree_meta(db: apsw.Connection, values: dict[str, int | bytes | str]) -> None:
    """Write values to a tree's `meta` and update its checksum, within the caller's transaction."""
    put_meta(db, {**values, "sum": sums.meta_sum(read_meta(db) | values)})


def node_row(
    path: str, data: bytes | None, stat: bytes, acl: bytes | None
) -> tuple[str, str, bytes | None, bytes, bytes | None, int | None, int, int | None]:
    """Return the column values of a znode's row, including the checksums."""
    return (*split(path), data, stat, acl, *sums.row(path, data, stat, acl))


def session_row(session: int, timeout: int) -> tuple[int, int, int]:
    """Return the column values of a session's row, including the checksum."""
    return session, timeout, sums.session_sum(session, timeout)


def create_tree(db: apsw.Connection, tree_id: bytes, generation: int) -> None:
    """Create the tables in an empty file, without any znode, in one transaction."""
    form = formats.TREES[formats.TREE]
    with db:
        db.execute(form.tables)
        put_tree_meta(
            db,
            {
                "format": formats.TREE,
                "since": form.since,
                "id": tree_id,
                "generation": generation,
                "zxid": 0,
                "digest": 0,
                "node_count": 1,
                "data_bytes": 1,
            },
        )


def fill_fresh(db: apsw.Connection) -> None:
    """Insert the root and the /zookeeper znodes into an empty tree file."""
    with db:
        db.executemany(PUT_NODE, [node_row(*node) for node in FRESH_NODES])
        put_tree_meta(
            db,
            {
                "digest": EMPTY_DIGEST,
                "node_count": EMPTY_NODES,
                "data_bytes": EMPTY_BYTES,
                "counters": "[1, []]",  # none above 1: see counters.py
            },
        )
