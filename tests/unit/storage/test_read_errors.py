"""A disk that fails to read a sound tree. SQLite reports EIO as a malformed database."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest
from faulty_vfs import faulty
from storage_model import Model, feed, open_engine

from zkd.server.frontend.reading.cache import Cache
from zkd.server.frontend.reading.tree_view import TreeView
from zkd.storage.database import keep_wal
from zkd.storage.errors import RowDamaged
from zkd.storage.treefile.reader import TreeReader
from zkd.tree.settings import TreeSettings


def test_a_failed_read_points_to_the_disk_and_the_reader_continues(tmp_path: Path) -> None:
    with closing(open_engine(tmp_path)) as engine:
        engine.open_incarnation()
        feed(engine, [Model().create("/a", b"sound")])
    path = tmp_path / "data" / "tree-1.db"
    with faulty() as faults, closing(TreeReader(path, vfs="faulty")) as reader:
        keep_wal(reader.db)  # this VFS would report the failed checkpoint of a reader
        faults.arm("read", "", "eio")
        with pytest.raises(RowDamaged) as raised:
            reader.node("/a")
        assert reader.refresh() == 1
        assert reader.node("/a")[0] == b"sound"
    assert "dmesg" in raised.value.mend


def test_a_front_end_takes_unreadable_ephemerals_for_locks(tmp_path: Path) -> None:
    with closing(open_engine(tmp_path)) as engine:
        engine.open_incarnation()
        feed(engine, [Model().create("/a", b"sound")])
    path = tmp_path / "data" / "tree-1.db"
    with faulty() as faults, closing(TreeReader(path, vfs="faulty")) as reader:
        keep_wal(reader.db)
        view = TreeView(reader, lambda: reader, Cache(1 << 20), TreeSettings())
        for read in (lambda: view.ephemerals(7), lambda: reader.count_below("/")):
            faults.arm("read", "", "eio")
            with pytest.raises(RowDamaged):
                read()
            reader.refresh()
        faults.arm("read", "", "eio")
        assert view.may_own_ephemerals(7)
        reader.refresh()
        assert not view.may_own_ephemerals(7)
