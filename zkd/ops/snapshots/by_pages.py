"""Writes a snapshot in zkd's format from the pages of the tree file and the changes in the log."""

from __future__ import annotations

import os
from pathlib import Path

import apsw

from zkd.base.system.files import sync_file
from zkd.plugins.trees import CurrentTree, Progress
from zkd.storage.identity import META_KEY
from zkd.storage.treefile import schema
from zkd.storage.treefile.copying import copy_pages, replace_owner
from zkd.storage.treefile.generation import remove_tree
from zkd.storage.treefile.stored_settings import settle_owners
from zkd.storage.treefile.verification import in_znodes
from zkd.tree import ephemeral, stat
from zkd.tree.settings import TreeSettings

_PUT_NODE = (
    f"{schema.PUT_NODE} ON CONFLICT DO UPDATE"
    " SET data = ?3, stat = ?4, acl = ?5, data_sum = ?6, stat_sum = ?7, acl_sum = ?8"
)


def write_by_pages(
    tree: CurrentTree, path: Path, settings: TreeSettings, progress: Progress
) -> bool:
    """Write, verify and sync a snapshot. Returns False if it must be written znode by znode."""

    def edit(db: apsw.Connection) -> None:
        settle_owners(db, settings)
        growth = sum(_update(db, tree, changed, settings) for changed in sorted(tree.changed))
        db.execute("DELETE FROM session")
        sessions = (schema.session_row(*session) for session in tree.sessions().items())
        db.executemany(schema.PUT_SESSION, sessions)
        replace_owner(
            db,
            {
                "id": os.urandom(16),
                "generation": 0,
                "zxid": tree.zxid,
                "digest": schema.signed(tree.digest or 0),
                "node_count": count,
                "data_bytes": tree.reader.data_bytes + growth,
                META_KEY: tree.ensemble,
            },
        )

    count = tree.node_count
    remove_tree(path)  # a killed process may have left a link to its finished snapshot
    if not copy_pages(tree.reader, path, edit, in_znodes(progress, count)):
        return False
    sync_file(path)
    progress(count, count)
    return True


def _update(db: apsw.Connection, tree: CurrentTree, path: str, settings: TreeSettings) -> int:
    """Bring one znode of the copy up to date, and return by how much `data_bytes` grows."""
    growth = 0
    if old := tree.reader.node(path):
        growth -= len(path) + len(old[0] or b"")
        if owner := stat.owner(old[1]):
            table = _table_of(owner, settings)
            db.execute(f"DELETE FROM {table} WHERE owner = ? AND path = ?", (owner, path))
    if new := tree.changed[path]:
        growth += len(path) + len(new[0] or b"")
        db.execute(_PUT_NODE, schema.node_row(path, *new))
        if owner := stat.owner(new[1]):
            table = _table_of(owner, settings)
            db.execute(f"INSERT INTO {table}(owner, path) VALUES(?, ?)", (owner, path))
    else:
        db.execute("DELETE FROM node WHERE parent = ? AND name = ?", schema.split(path))
    return growth


def _table_of(owner: int, settings: TreeSettings) -> str:
    return "ephemeral" if ephemeral.kind(owner, settings) == ephemeral.NORMAL else "special"
