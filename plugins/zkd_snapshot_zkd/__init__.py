"""zkd's native snapshot format: one SQLite file with the tables of tree-N.db and no WAL.

The file can be inspected with any SQLite tool, checked with `zkd check` and restored by copying. It
is written under a temporary name, so a file with the final name is complete and on disk. Like a
tree, each snapshot has its own random ID, so it is never mistaken for the tree of a running server.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from itertools import islice
from pathlib import Path
from typing import Any, Final

import apsw

from zkd.base.errors import OperatorError
from zkd.base.system.files import sync_file, sync_folder
from zkd.ops.snapshots.trees import TreeSource
from zkd.plugins.api import (
    Config,
    SnapshotFormat,
    SnapshotNode,
    SnapshotSource,
    flag,
    hookimpl,
)
from zkd.storage.identity import META_KEY
from zkd.storage.repair.check import check_tree_file
from zkd.storage.treefile import schema
from zkd.storage.treefile.reader import TreeReader
from zkd.tree import ephemeral, stat
from zkd.tree.settings import TreeSettings

BATCH: Final = 1000
CACHE_BYTES: Final = 8 << 20
PAGE_BYTES: Final = 32 << 10
"""The SQLite page size. A row that fits in a page is not split, so with the default of 4096 bytes,
1 kB znodes would leave a quarter of each page empty.
"""
FINDINGS_SHOWN: Final = 5


class ZkdFormat(SnapshotFormat):
    """The zkd snapshot format. `settings` determine whether an owner is a session or a TTL."""

    name = "zkd"
    suffix = ".zkd"

    def __init__(self, settings: TreeSettings | None = None) -> None:
        self._settings = settings if settings is not None else TreeSettings()

    def write(self, source: SnapshotSource, path: Path) -> None:
        if path.exists():
            raise FileExistsError(f"{path} exists")
        part = path.with_name(path.name + ".part")
        part.unlink(missing_ok=True)
        try:
            self._fill(source, part)
            sync_file(part)
            part.replace(path)
            sync_folder(path.parent)
        finally:
            part.unlink(missing_ok=True)

    def verify(self, path: Path) -> int:
        found = check_tree_file(path, None, self._settings)
        if found:
            findings = "; ".join(finding.what for finding in found[:FINDINGS_SHOWN])
            raise ValueError(f"{path}: {findings}")
        source = self.read(path)
        try:
            return source.zxid
        finally:
            source.close()

    def read(self, path: Path) -> TreeSource:
        try:
            return TreeSource(TreeReader(path, cache_bytes=CACHE_BYTES))
        except OperatorError as error:
            raise ValueError(f"{path}: {error.what}") from error
        except apsw.Error as error:
            raise ValueError(f"{path}: cannot be read: {error}") from error

    def _fill(self, source: SnapshotSource, path: Path) -> None:
        db = apsw.Connection(str(path))
        try:
            # Nobody sees the file before it is complete: no journal, no sync but one at the end.
            db.pragma("page_size", PAGE_BYTES)
            db.pragma("journal_mode", "off")
            db.pragma("synchronous", "off")
            db.pragma("cache_size", -CACHE_BYTES // 1024)
            schema.create_tree(db, os.urandom(16), 0)
            with db:
                count, size = self._put_nodes(db, source.nodes())
                sessions = [schema.session_row(*item) for item in source.sessions().items()]
                db.executemany(schema.PUT_SESSION, sessions)
                schema.put_tree_meta(
                    db,
                    {
                        "zxid": source.zxid,
                        "digest": schema.signed(source.digest or 0),
                        "node_count": count + 1,
                        "data_bytes": size,
                    },
                )
                if source.ensemble:
                    schema.put_meta(db, {META_KEY: source.ensemble})
        finally:
            db.close()

    def _put_nodes(self, db: apsw.Connection, nodes: Iterator[SnapshotNode]) -> tuple[int, int]:
        """Insert the znodes, and return their count and the total size of their paths and data."""
        count = size = 0
        while batch := list(islice(nodes, BATCH)):
            rows = [schema.node_row(node.path, node.data, node.stat, node.acl) for node in batch]
            db.executemany(schema.PUT_NODE, rows)
            self._put_owners(db, batch)
            count += len(batch)
            size += sum(len(node.path) + len(node.data or b"") for node in batch)
        return count, size

    def _put_owners(self, db: apsw.Connection, nodes: Iterable[SnapshotNode]) -> None:
        sessions: list[tuple[Any, ...]] = []
        specials: list[tuple[Any, ...]] = []
        for node in nodes:
            owner = stat.owner(node.stat)
            kind = ephemeral.kind(owner, self._settings)
            if kind == ephemeral.NORMAL:
                sessions.append((owner, node.path))
            elif kind != ephemeral.VOID:
                specials.append((node.path, owner))
        db.executemany("INSERT INTO ephemeral VALUES(?, ?)", sessions)
        db.executemany("INSERT INTO special VALUES(?, ?)", specials)


@hookimpl
def zkd_snapshot_formats(config: Config) -> list[SnapshotFormat]:
    return [
        ZkdFormat(
            TreeSettings(
                extended_types_enabled=flag(config, "extendedTypesEnabled", False),
                emulate_353=flag(config, "emulate353TTLNodes", False),
            )
        )
    ]
