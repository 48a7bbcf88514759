"""Writes a whole tree into a new tree-N.db, for a leader's snapshot, a restore or an import.

The file is unused until `Engine.switch_generation` makes the log refer to it. So it is written
without a journal or lock, and synced once at the end. After a crash, the next start removes it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import apsw

from zkd.base import budget, failpoints
from zkd.base.errors import OperatorError
from zkd.base.system.files import sync_file, sync_folder
from zkd.storage.database import INCREMENTAL, note_cause
from zkd.storage.files import tree_path
from zkd.storage.treefile import schema, sums
from zkd.storage.treefile.schema import (
    PUT_NODE,
    PUT_SESSION,
    node_row,
    put_tree_meta,
    session_row,
    signed,
    split,
)
from zkd.tree import ephemeral, stat
from zkd.tree.digest import MASK, node_digest
from zkd.tree.settings import TreeSettings

NodeRow = tuple[str, bytes | None, bytes, bytes | None]
"""A znode as (path, data, raw stat, ACL). The stat's dataLength and numChildren may be wrong."""

BATCH = 500
BATCH_BYTES = 1 << 20


def remove_tree(path: Path) -> None:
    """Remove a database, with its WAL, shared memory and journal."""
    for suffix in ("", "-wal", "-shm", "-journal"):
        path.with_name(path.name + suffix).unlink(missing_ok=True)


def sync_generation(path: Path) -> None:
    """Sync a complete new tree file and its directory."""
    failpoints.hit("generation.written")
    sync_file(path)
    sync_folder(path.parent)
    failpoints.hit("generation.synced")


def _batches(nodes: Iterable[NodeRow]) -> Iterator[list[NodeRow]]:
    """Yield the znodes in batches that end at BATCH znodes, or BATCH_BYTES of data and ACLs."""
    batch: list[NodeRow] = []
    size = 0
    for node in nodes:
        batch.append(node)
        size += len(node[1] or b"") + len(node[3] or b"")
        if len(batch) >= BATCH or size >= BATCH_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


class GenerationWriter:
    """Writes one new tree-N.db. Call `finish` or `abandon`; `with` abandons after an exception."""

    def __init__(
        self, folder: Path, generation: int, tree_id: bytes, settings: TreeSettings
    ) -> None:
        """Create tree-`generation`.db in `folder`. `tree_id` is the ID of the log it belongs to."""
        self.path = tree_path(folder, generation)
        self.settings = settings
        self.digest = 0
        self.node_count = 1
        self.data_bytes = 0
        remove_tree(self.path)
        self.db = apsw.Connection(str(self.path))
        self.db.pragma("page_size", 4096)
        self.db.pragma("auto_vacuum", INCREMENTAL)
        self.db.pragma("locking_mode", "EXCLUSIVE")
        self.db.pragma("journal_mode", "OFF")
        self.db.pragma("synchronous", "OFF")
        self.db.pragma("cache_size", -budget.NEW_TREE.most // 1024)
        schema.create_tree(self.db, tree_id, generation)
        self.db.execute("BEGIN")

    def __enter__(self) -> GenerationWriter:
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        if error is not None:
            note_cause(error, self.db)
            self.abandon()

    def nodes(self, nodes: Iterable[NodeRow]) -> int:
        """Write znodes in any order, and return their number. A duplicate raises OperatorError."""
        count = 0
        for batch in _batches(nodes):
            try:
                self._batch(batch)
            except apsw.ConstraintError as e:
                where = f"between {batch[0][0]} and {batch[-1][0]}"
                raise OperatorError(
                    "a path occurs twice", where, "the source is damaged", code="file_damaged"
                ) from e
            count += len(batch)
        return count

    def _batch(self, batch: list[NodeRow]) -> None:
        rows: list[tuple[Any, ...]] = []
        plain: list[tuple[int, str]] = []
        special: list[tuple[str, int]] = []
        digest = size = 0
        for path, data, raw, acl in batch:
            if path == "":
                path = "/"
            length = len(data) if data else 0
            raw = raw[:52] + length.to_bytes(4, "big") + bytes(4) + raw[60:]
            digest += node_digest(path, data, raw)
            size += len(path) + length
            owner = stat.owner(raw)
            if owner:
                if ephemeral.kind(owner, self.settings) == ephemeral.NORMAL:
                    plain.append((owner, path))
                else:
                    special.append((path, owner))
            rows.append(node_row(path, data, raw, acl))
        self.db.executemany(PUT_NODE, rows)
        self.db.executemany("INSERT INTO ephemeral VALUES(?, ?)", plain)
        self.db.executemany("INSERT INTO special VALUES(?, ?)", special)
        self.digest = (self.digest + digest) & MASK
        self.node_count += len(rows)
        self.data_bytes += size

    def sessions(self, sessions: Iterable[tuple[int, int]]) -> None:
        """Write sessions, given as (session ID, timeout in ms)."""
        self.db.executemany(PUT_SESSION, (session_row(*session) for session in sessions))

    def finish(self, zxid: int) -> int:
        """Complete the tree at `zxid`, sync the file and its directory, and return the digest."""
        self._fresh_system_nodes()
        self._count_children()
        put_tree_meta(
            self.db,
            {
                "zxid": zxid,
                "digest": signed(self.digest) if self.settings.digest_enabled else 0,
                "node_count": self.node_count,
                "data_bytes": self.data_bytes,
            },
        )
        self.db.execute("COMMIT")
        self.db.close()
        sync_generation(self.path)
        return self.digest

    def _fresh_system_nodes(self) -> None:
        """Add the system znodes that the source lacks. Old snapshots have no /zookeeper/config."""
        find = "SELECT 1 FROM node WHERE parent = ? AND name = ?"
        missing = [
            node
            for node in schema.FRESH_NODES
            if self.db.execute(find, split(node[0])).fetchone() is None
        ]
        self.nodes(missing)

    def _count_children(self) -> None:
        """Set numChildren in every parent's stat. Raises OperatorError if a parent is missing."""
        count = "SELECT parent, count(*) FROM node WHERE parent {} ? AND name <> ''"
        count += " GROUP BY parent LIMIT ?"
        find = "SELECT stat FROM node WHERE parent = ? AND name = ?"
        update = "UPDATE node SET stat = ?, stat_sum = ? WHERE parent = ? AND name = ?"
        last, beyond = "", ">="
        while True:
            rows: list[Any] = self.db.execute(count.format(beyond), (last, BATCH)).fetchall()
            for parent, children in rows:
                path = parent or "/"
                row: Any = self.db.execute(find, split(path)).fetchone()
                if row is None:
                    raise OperatorError(
                        f"znodes without a parent: {parent} is missing",
                        "",
                        "the source is damaged",
                        code="file_damaged",
                    )
                (old,) = row
                raw = old[:56] + children.to_bytes(4, "big") + old[60:]
                self.db.execute(update, (raw, sums.stat_sum(path, raw), *split(path)))
            if len(rows) < BATCH:
                return
            last, beyond = rows[-1][0], ">"

    def abandon(self) -> None:
        """Close and remove the unfinished file."""
        self.db.close()
        remove_tree(self.path)
