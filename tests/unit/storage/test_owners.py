"""Whose a node is: both tables of owners follow the settings, and a check needs none of them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import apsw
import pytest

from tests.harness.wire import RAW_STAT
from zkd.storage.repair.check import check_tree_file
from zkd.storage.treefile.generation import GenerationWriter
from zkd.storage.treefile.schema import FRESH_NODES
from zkd.storage.treefile.stored_settings import settle_owners
from zkd.tree.ephemeral import CONTAINER_OWNER, ttl_owner
from zkd.tree.settings import TreeSettings

PLAIN = TreeSettings()
EMULATED = TreeSettings(extended_types_enabled=True, emulate_353=True)
OWNERS = {
    "/container": CONTAINER_OWNER,
    "/old": CONTAINER_OWNER | 5000,  # a TTL node of 3.5.3, or a session of server 128
    "/session": 0x77,
    "/ttl": ttl_owner(5000),
}


def node(path: str) -> tuple[str, bytes, bytes, None]:
    return path, b"", RAW_STAT.pack(*[0] * 7, OWNERS[path], 0, 0, 0), None


def tables(db: apsw.Connection) -> tuple[set[str], set[str]]:
    """The paths in `ephemeral` and in `special`."""

    def paths(table: str) -> set[str]:
        rows: Any = db.execute(f"SELECT path FROM {table}")
        return {path for (path,) in rows}

    return paths("ephemeral"), paths("special")


@pytest.mark.parametrize("written", [PLAIN, EMULATED])
def test_nodes_are_listed_where_the_settings_want_them(tmp_path: Path, written: Any) -> None:
    writer = GenerationWriter(tmp_path, 1, bytes(16), written)
    writer.nodes([*FRESH_NODES, *(node(path) for path in OWNERS)])
    writer.finish(8)
    for settings in (EMULATED, PLAIN, EMULATED):
        assert check_tree_file(writer.path, None) == []
        db = apsw.Connection(str(writer.path))
        settle_owners(db, settings)
        ephemeral, special = tables(db)
        db.close()
        assert ephemeral == ({"/session"} if settings is EMULATED else {"/session", "/old"})
        assert special == set(OWNERS) - ephemeral


def test_an_index_of_an_earlier_version_is_put_right(tmp_path: Path) -> None:
    """Without extendedTypesEnabled it took TTL nodes for those of sessions."""
    writer = GenerationWriter(tmp_path, 1, bytes(16), PLAIN)
    writer.nodes([*FRESH_NODES, node("/ttl")])
    writer.finish(8)
    db = apsw.Connection(str(writer.path))
    db.execute("DELETE FROM special")
    db.execute("INSERT INTO ephemeral VALUES(?, '/ttl')", (OWNERS["/ttl"],))
    assert check_tree_file(writer.path, None) == []
    settle_owners(db, PLAIN)
    assert tables(db) == (set(), {"/ttl"})
    db.close()
