"""The files of history.omit: a server's record of the setting, and trees without the values."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import apsw

from zkd.base import on_disk
from zkd.base.errors import OperatorError, system_code
from zkd.base.omitted import placeholder
from zkd.base.system.files import replace_bytes
from zkd.config.omission import Omission
from zkd.storage import database
from zkd.storage.treefile import schema, sums

SETTING_NAME: Final = "history.omit"
"""The file in dataDir that lists the omitted paths, one on each line. Commands that are not given
the server's CONFIG read it."""
_NODES: Final = "SELECT parent, name, data, stat, acl, data_sum, stat_sum, acl_sum FROM node"
_PUT_DATA: Final = "UPDATE node SET data = ?, data_sum = ? WHERE parent = ? AND name = ?"


def stored_paths(data_dir: Path) -> tuple[str, ...]:
    """Return the paths with which a server was started last. Raises OperatorError."""
    file = data_dir / SETTING_NAME
    try:
        return tuple(filter(None, file.read_bytes().decode(errors="replace").split("\n")))
    except FileNotFoundError:
        return ()
    except OSError as error:
        mend = "run this as the server's user, or as root"
        raise OperatorError(
            f"cannot be read: {error.strerror}", str(file), mend, code=system_code(error)
        ) from error


def store_paths(data_dir: Path, paths: tuple[str, ...]) -> None:
    """Bring the record of the setting up to date. Raises OperatorError, OSError."""
    if stored_paths(data_dir) == paths:
        return
    text = "".join(f"{path}\n" for path in paths)
    replace_bytes(data_dir / SETTING_NAME, text.encode(), sync="content and name", adopted=True)


def has_omitted(data_dir: Path) -> bool:
    """Return whether a server has ever had the setting, so that its history may lack values."""
    return on_disk.exists(data_dir / SETTING_NAME)


def copy_without_values(source: apsw.Connection, copy: Path, omission: Omission) -> None:
    """Copy a tree into an empty file row by row, so that no page ever holds an omitted value."""
    sizes: list[tuple[str, int]] = []

    def nodes() -> Iterator[Any]:
        rows: Any = source.execute(_NODES)
        for row in rows:
            if omission.omits(path := schema.join(row[0], row[1]), row[2]):
                sizes.append((path, len(row[2])))
                yield (*row[:2], None, *row[3:5], None, *row[6:])
            else:
                yield row

    with database.writing(apsw.Connection(str(copy))) as db:
        db.pragma("page_size", source.pragma("page_size"))
        db.pragma("journal_mode", "off")
        db.pragma("synchronous", "off")
        with source, db:
            parts: Any = source.execute("SELECT type, name, sql FROM sqlite_schema ORDER BY rowid")
            for kind, name, sql in parts.fetchall():
                db.execute(sql)
                if name == "node":
                    db.executemany(schema.PUT_NODE, nodes())
                elif kind == "table":
                    values = ",".join(
                        "?" * len(db.execute(f"PRAGMA table_info({name})").fetchall())
                    )
                    rows = source.execute(f"SELECT * FROM {name}")
                    db.executemany(f"INSERT INTO {name} VALUES({values})", rows)
            if sizes:
                db.execute(f"CREATE TABLE {schema.OMITTED}(path TEXT, size INTEGER)")
                db.executemany(f"INSERT INTO {schema.OMITTED} VALUES(?, ?)", sizes)
                schema.put_tree_meta(db, {"digest": 0})


def insert_placeholders(tree: Path) -> bool:
    """Make a temporary copy of a history's tree readable. Return whether it lacks values."""
    with database.writing(apsw.Connection(str(tree))) as db:
        if not db.table_exists(None, schema.OMITTED):
            return False
        db.pragma("synchronous", "off")
        with db:
            sizes: Any = db.execute(f"SELECT path, size FROM {schema.OMITTED}").fetchall()
            for path, size in sizes:
                data = placeholder(size)
                db.execute(_PUT_DATA, (data, sums.sum_of(data), *schema.split(path)))
            db.execute(f"DROP TABLE {schema.OMITTED}")
    return True
