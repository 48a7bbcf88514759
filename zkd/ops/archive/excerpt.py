"""Copies a subtree and the znodes above it out of a tree file, as the base of a replay."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any, Final

import apsw

from zkd.storage.treefile import schema
from zkd.storage.treefile.reader import COLUMNS

ZNODES_MAX: Final = 200_000
BYTES_MAX: Final = 128 << 20
"""The limits of an excerpt. A larger subtree is read from a copy of the whole file."""
_ROWS: Final = f"SELECT parent, name, {COLUMNS} FROM node WHERE "
_BELOW: Final = (
    "SELECT rowid FROM node WHERE parent = ?1"
    " UNION ALL SELECT rowid FROM node WHERE parent > ?1 || '/' AND parent < ?1 || '0'"
)
_ON_THE_WAY: Final = "instr(path || '/', ?1 || '/') = 1 OR instr(?1, path || '/') = 1"
"""The condition that a path is at, below or above another."""


def write_excerpt(source: apsw.Connection, top: str, path: Path) -> bool:
    """Write a tree file with the subtree at `top`, which is not the root. Its rows keep their
    checksums. Return False if it has too many znodes. Raises apsw errors, also beyond BYTES_MAX,
    and TreeDamaged."""
    meta = schema.TreeMeta.read(source, path, may_lack_values=True)
    if source.execute(f"{_BELOW} LIMIT 1 OFFSET {ZNODES_MAX}", (top,)).fetchall():
        return False
    above = [top[:at] for at, letter in enumerate(top + "/") if letter == "/"]
    with closing(apsw.Connection(str(path))) as db:
        db.pragma("synchronous", "off")
        db.pragma("max_page_count", BYTES_MAX // db.pragma("page_size"))
        with db:
            schema.create_tree(db, meta.id, meta.generation)
            schema.put_tree_meta(db, schema.read_meta(source))
            keys = map(schema.split, above)
            rows: Any = source.executemany(f"{_ROWS} parent = ? AND name = ?", keys)
            db.executemany(schema.PUT_NODE, rows)
            # In the order of rowids, no piece of a compressed file is needed twice.
            db.executemany(schema.PUT_NODE, source.execute(f"{_ROWS} rowid IN ({_BELOW})", (top,)))
            tables = ["ephemeral", "special"]
            if source.table_exists(None, schema.OMITTED):
                db.execute(f"CREATE TABLE {schema.OMITTED}(path TEXT, size INTEGER)")
                tables.append(schema.OMITTED)
            for table in tables:
                rows = source.execute(f"SELECT * FROM {table} WHERE {_ON_THE_WAY}", (top,))
                db.executemany(f"INSERT INTO {table} VALUES(?, ?)", rows)
            db.executemany(schema.PUT_SESSION, source.execute("SELECT * FROM session"))
    return True
