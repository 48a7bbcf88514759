"""Files on a disk that cannot be written, or that fails to read a sound tree."""

from __future__ import annotations

import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from faulty_vfs import faulty
from storage_model import Model, feed, open_engine

from tests.harness import disks
from zkd.plugins.trees import open_current, reading_tree
from zkd.server.frontend.replica.cache import Cache
from zkd.server.frontend.replica.tree_view import TreeView
from zkd.storage.database import keep_wal
from zkd.storage.errors import DiskFull, RowDamaged
from zkd.storage.files import LOG_NAME, MARK_NAME, OLD_LOG_NAME, OLD_MARK_NAME
from zkd.storage.repair.check import check
from zkd.storage.treefile.reader import TreeReader
from zkd.tree.settings import TreeSettings

NOBODY = 65534


@pytest.fixture(name="folder")
def _folder() -> Iterator[Path]:
    """In a place that every user can reach."""
    folder = Path(tempfile.mkdtemp(prefix="zkd-read-only-"))
    engine = open_engine(folder)
    engine.open_incarnation()
    model = Model()
    feed(engine, [model.create(f"/n{i}", b"x") for i in range(20)])
    engine.close()
    yield folder
    for path in (folder, *folder.iterdir()):
        path.chmod(0o755)
    shutil.rmtree(folder)


def findings_of_another_user(folder: Path) -> str:
    """What `check` finds as a user who may only read."""
    reader, writer = os.pipe()
    child = os.fork()
    if child == 0:
        try:
            if os.geteuid() == 0:
                os.setresuid(NOBODY, NOBODY, NOBODY)
            told = str(check(folder / "data", folder / "log"))
        except BaseException as error:  # noqa: BLE001
            told = repr(error)
        os.write(writer, told.encode())
        os._exit(0)
    os.close(writer)
    with os.fdopen(reader) as answer:
        told = answer.read()
    os.waitpid(child, 0)
    return told


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")  # the child only reads files
@pytest.mark.parametrize("old", [False, True])
def test_files_are_checked_where_nothing_can_be_written(folder: Path, old: bool) -> None:
    if old:
        (folder / "log" / LOG_NAME).rename(folder / "log" / OLD_LOG_NAME)
        (folder / "log" / MARK_NAME).rename(folder / "log" / OLD_MARK_NAME)
    for path in folder.rglob("*"):
        path.chmod(0o555 if path.is_dir() else 0o444)
    folder.chmod(0o555)
    before = sorted(folder.rglob("*"))
    assert findings_of_another_user(folder) == "[]"
    assert sorted(folder.rglob("*")) == before


@pytest.mark.needs("root")
@pytest.mark.parametrize("full", ["data", "log"])
def test_a_full_disk_is_no_damage(folder: Path, tmp_path: Path, full: str) -> None:
    places = {"data": folder / "data", "log": folder / "log", full: tmp_path}
    with disks.mounted(tmp_path, 64):
        shutil.copytree(folder / full, tmp_path, dirs_exist_ok=True)
        ballast = disks.fill(tmp_path)
        with pytest.raises(DiskFull):
            check(places["data"], places["log"])
        with pytest.raises(DiskFull), reading_tree(tmp_path):
            open_current(places["data"], places["log"], TreeSettings())
        ballast.unlink()
        assert check(places["data"], places["log"]) == []


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.parametrize("name", ["data/tree-1.db", f"log/{LOG_NAME}"])
def test_a_wal_in_a_read_only_directory_is_no_damage(folder: Path, name: str) -> None:
    """SQLite cannot create the -shm file that the WAL needs."""
    (folder / f"{name}-wal").write_bytes(bytes(100))
    for path in folder.rglob("*"):
        path.chmod(0o555 if path.is_dir() else 0o444)
    folder.chmod(0o555)
    said = findings_of_another_user(folder)
    assert said.startswith("OperatorError")
    assert "read-only" in said or "chown" in said
    assert "zkd restore" not in said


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
