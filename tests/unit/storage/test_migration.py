"""A tree of the first storage format becomes one of the present at a start, or stays whole."""

from __future__ import annotations

import os
import random
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import apsw
import pytest
from storage_model import SMALL, Model, dump, expected, feed, open_engine, random_txns

from tests.harness.data_files import compress, verify
from tests.harness.errors import matches
from zkd.base import failpoints
from zkd.storage import formats
from zkd.storage.errors import RowDamaged
from zkd.storage.repair.check import check
from zkd.storage.snapshots.snapshot import list_snapshots, opened
from zkd.storage.treefile import migration
from zkd.storage.treefile.reader import TreeReader, open_tree
from zkd.storage.treefile.schema import read_meta

HERE = Path(__file__).parent
MEMBER = replace(SMALL, commit_on_append=False)


def tree_file(folder: Path) -> Path:
    """The only one that there is."""
    (path,) = (folder / "data").glob("tree-*.db")
    return path


def format_of(path: Path) -> Any:
    db = apsw.Connection(str(path))
    found = read_meta(db)
    db.close()
    assert found["since"] == formats.TREES[found["format"]].since  # type: ignore[index]
    return found["format"]


def change(path: Path, sql: str) -> None:
    db = apsw.Connection(str(path))
    db.execute(sql)
    assert db.changes() == 1
    db.close()


@contextmanager
def first_version() -> Iterator[None]:
    """Write trees of the first format, and leave them as they are."""
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(formats, "TREE", 1)
        yield


@pytest.fixture(name="model")
def _model(tmp_path: Path) -> Model:
    """What is in the folder `tmp_path`, whose tree has the first format."""
    model = Model()
    with first_version():
        engine = open_engine(tmp_path)
        engine.open_incarnation()
        feed(engine, random_txns(model, random.Random(1), 300), 50)
        feed(engine, [model.session(7), model.create("/mine", b"", 7), model.create("/null", None)])
        engine.close()
    assert format_of(tree_file(tmp_path)) == 1
    return model


def test_every_row_is_in_the_new_tree(tmp_path: Path, model: Model) -> None:
    tree_file(tmp_path).chmod(0o640)
    told: list[tuple[int, int]] = []
    engine = open_engine(tmp_path, migrating=lambda done, total: told.append((done, total)))
    assert engine.migration is not None
    assert (engine.migration.old_format, engine.migration.refusal) == (1, None)
    assert all(done <= total for done, total in told)
    assert dump(tmp_path) == expected(model)
    reader = open_tree(tmp_path / "data", tmp_path / "log", cache_bytes=1 << 20)
    assert reader.sessions() == model.sessions
    assert sorted(reader.ephemerals(7)) == sorted(p for p, s in model.owners.items() if s == 7)
    reader.close()
    engine.open_incarnation()
    engine.append([model.create("/later")])
    engine.close()
    assert format_of(tree_file(tmp_path)) == formats.TREE
    assert tree_file(tmp_path).stat().st_mode & 0o777 == 0o640
    assert check(tmp_path / "data", tmp_path / "log") == []
    engine = open_engine(tmp_path)
    assert engine.migration is None, "once is enough"
    engine.close()
    assert dump(tmp_path) == expected(model)


CHILD = """
import sys
from pathlib import Path
from storage_model import open_engine
open_engine(Path(sys.argv[1]))
"""


@pytest.mark.parametrize(
    ("point", "new"),
    [
        ("migration.written", False),
        ("migration.proven", False),
        ("log.truncate", False),  # the log names the new tree, not committed
        ("migration.switched", True),
    ],
)
@pytest.mark.system
def test_killed_in_the_middle_it_begins_again_or_goes_on(
    tmp_path: Path, model: Model, point: str, new: bool
) -> None:
    env = {
        **os.environ,
        "ZKD_FAILPOINTS": f"{point}=kill",
        "PYTHONPATH": f"{HERE.parents[2]}:{HERE}",
    }
    done = subprocess.run([sys.executable, "-c", CHILD, str(tmp_path)], env=env, check=False)
    assert done.returncode == -signal.SIGKILL
    assert check(tmp_path / "data", tmp_path / "log") == []
    assert dump(tmp_path) == expected(model), "commands read it without a start"
    engine = open_engine(tmp_path)
    assert (engine.migration is None) == new
    engine.close()
    assert format_of(tree_file(tmp_path)) == formats.TREE
    assert dump(tmp_path) == expected(model)
    assert check(tmp_path / "data", tmp_path / "log") == []


def test_what_a_member_has_not_committed_stays_in_its_log(tmp_path: Path, model: Model) -> None:
    committed = model.copy()
    with first_version():
        engine = open_engine(tmp_path, MEMBER)
        engine.open_incarnation()
        engine.append([model.create("/open1"), model.create("/open2")])
        engine.close()
    engine = open_engine(tmp_path, MEMBER)
    assert engine.migration is not None
    assert (engine.committed, engine.durable) == (committed.zxid, model.zxid)
    assert dump(tmp_path) == expected(committed)
    engine.open_incarnation()
    engine.commit(model.zxid)
    engine.close()
    assert dump(tmp_path) == expected(model)


def test_without_room_it_goes_on_in_the_old_format(
    tmp_path: Path, model: Model, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whether the room is missed before or in the middle."""
    usage = shutil.disk_usage(tmp_path)
    for seen_before in (True, False):
        with monkeypatch.context() as patched:
            if seen_before:
                patched.setattr(shutil, "disk_usage", lambda _: usage._replace(free=100))
            else:
                failpoints.arm("migration.written=enospc")
            engine = open_engine(tmp_path)
            failpoints.arm("")
        assert engine.migration is not None
        refusal = engine.migration.refusal
        assert refusal is not None
        assert matches(refusal, "disk_full", " 1 MB")
        assert refusal.where == str(tmp_path / "data")
        assert refusal.code == "disk_full"
        engine.open_incarnation()
        engine.append([model.create(f"/later{seen_before}", b"x" * 2000)])
        engine.close()
        assert format_of(tree_file(tmp_path)) == 1
        assert check(tmp_path / "data", tmp_path / "log") == []
    open_engine(tmp_path).close()
    assert format_of(tree_file(tmp_path)) == formats.TREE
    assert dump(tmp_path) == expected(model)


def test_a_damaged_row_stays_known_as_damaged(tmp_path: Path, model: Model) -> None:
    change(tree_file(tmp_path), "UPDATE node SET data = x'00' WHERE name = 'mine'")
    open_engine(tmp_path).close()
    path = tree_file(tmp_path)
    assert format_of(path) == formats.TREE
    reader = TreeReader(path)
    with pytest.raises(RowDamaged):
        reader.node("/mine")
    assert reader.node("/null") == model.get("/null")
    reader.close()


def test_a_tree_with_an_unreadable_page_is_gone_on_with(tmp_path: Path) -> None:
    model = Model()
    with first_version():
        engine = open_engine(tmp_path)
        engine.open_incarnation()
        feed(engine, [model.create(f"/n{i:03}", b"x" * 300) for i in range(200)], 200)
        engine.close()
    path = tree_file(tmp_path)
    whole = path.read_bytes()
    page = whole.index(b"n100") & -4096
    path.write_bytes(whole[:page] + b"\xff" * 100 + whole[page + 100 :])
    engine = open_engine(tmp_path)
    assert engine.migration is not None
    assert engine.migration.refusal is not None
    assert "malformed" in engine.migration.refusal.what
    assert "zkd check" in engine.migration.refusal.mend
    engine.close()
    reader = TreeReader(tree_file(tmp_path))
    assert reader.node("/n199") == model.get("/n199")
    reader.close()


def test_a_copy_that_differs_is_not_taken(
    tmp_path: Path, model: Model, monkeypatch: pytest.MonkeyPatch
) -> None:
    def spoil(path: Path) -> None:
        change(path, "UPDATE node SET stat_sum = stat_sum + 1 WHERE name = 'mine'")

    monkeypatch.setattr(migration, "drop_cached", spoil)
    engine = open_engine(tmp_path)
    assert engine.migration is not None
    assert engine.migration.refusal is not None
    assert engine.migration.refusal.code == "files_mismatch"
    engine.close()
    assert format_of(tree_file(tmp_path)) == 1
    assert dump(tmp_path) == expected(model)


def test_a_snapshot_of_the_first_format_is_read(tmp_path: Path, model: Model) -> None:
    for packed in (False, True):
        target = tmp_path / f"snapshots{packed}"
        target.mkdir()
        made = target / f"snapshot.{model.zxid:x}.zkd"
        with closing(apsw.Connection(str(tree_file(tmp_path)))) as db:
            db.execute("VACUUM INTO ?", (str(made),))  # the present writer has no first format
        if packed:
            compress(made)
        (found,) = list_snapshots(target)
        assert verify(found.path, tmp_path, SMALL.tree) == []
        with opened(found.path, tmp_path) as reader:
            assert reader.zxid == model.zxid
            assert reader.node("/null") == model.get("/null")
