"""Snapshots: whole or not there, verified, restorable, and beside a server that goes on."""

from __future__ import annotations

import errno
import os
import random
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from storage_model import EAGER, SMALL, Model, dump, expected, open_engine, random_txns, work_until

from tests.harness.data_files import new_generation, take, verify
from zkd import config as configuration
from zkd.base.errors import OperatorError
from zkd.ops.snapshots import taking
from zkd.plugins import trees
from zkd.storage.engine import Engine
from zkd.storage.repair.check import check
from zkd.storage.snapshots import snapshot
from zkd.storage.snapshots.retention import by_hand_mark
from zkd.storage.snapshots.snapshot import list_snapshots
from zkd.storage.txnlog.log import MAX_ZXID, LogReader
from zkd.tree.settings import TreeSettings

TREE = TreeSettings()


def filled(folder: Path) -> tuple[Engine, Model]:
    engine, model = open_engine(folder, EAGER), Model()
    engine.open_incarnation()
    engine.append(random_txns(model, random.Random(4), 300))
    work_until(engine, lambda: engine.tree_zxid == engine.durable)
    return engine, model


@pytest.mark.parametrize("packed", [False, True])
def test_a_snapshot_is_the_tree_and_can_be_restored(tmp_path: Path, packed: bool) -> None:
    engine, model = filled(tmp_path)
    target = tmp_path / "snapshots"
    path = take(tmp_path / "data", tmp_path / "log", target, packed=packed)
    (made,) = list_snapshots(target)
    assert (made.zxid, made.packed) == (model.zxid, packed)
    assert made.path == path
    assert [p.name for p in target.iterdir()] == [made.path.name]
    assert verify(made.path, tmp_path, TREE) == []
    engine.close()
    other = open_engine(tmp_path / "other", SMALL)
    writer = new_generation(other)
    with snapshot.opened(made.path, tmp_path) as reader:
        assert snapshot.restore_into(writer, reader) == model.zxid
    other.switch_generation(model.zxid)
    other.close()
    assert dump(tmp_path / "other") == expected(model)
    assert check(tmp_path / "other" / "data", tmp_path / "other" / "log") == []


def test_it_is_taken_while_the_server_writes(tmp_path: Path) -> None:
    engine, model = filled(tmp_path)
    made = []
    thread = threading.Thread(
        target=lambda: made.append(
            take(tmp_path / "data", tmp_path / "log", tmp_path / "snapshots")
        )
    )
    thread.start()
    while thread.is_alive():
        engine.append([model.set("/n0", b"again") if model.get("/n0") else model.create("/n0")])
        engine.work(0.001)
    thread.join()
    engine.close()
    assert made
    assert verify(made[0], tmp_path, TREE) == []
    assert check(tmp_path / "data", tmp_path / "log") == []


def test_it_ends_where_the_log_did_when_it_began(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Clients may write faster than it reads."""
    engine, model = open_engine(tmp_path), Model()
    engine.open_incarnation()
    engine.append([model.create(f"/n{i}") for i in range(300)])

    class BesideWrites:
        def __init__(self, path: Path) -> None:
            self.log = LogReader(path)

        def __getattr__(self, name: str) -> Any:
            return getattr(self.log, name)

        def read(self, after: int, upto: int = MAX_ZXID) -> Iterator[tuple[int, bytes]]:
            for row in self.log.read(after, upto):
                if engine.durable < 3000:
                    engine.append([model.create(f"/n{model.zxid}") for _ in range(2)])
                yield row

    monkeypatch.setattr(trees, "LogReader", BesideWrites)
    tree = trees.open_current(tmp_path / "data", tmp_path / "log", TREE)
    assert tree.zxid == 300
    tree.close()
    engine.close()


def test_the_newest_stay(tmp_path: Path) -> None:
    engine, model = filled(tmp_path)
    target = tmp_path / "data" / "snapshots"
    made = []
    for i in range(4):
        engine.append([model.create(f"/more{i}")])
        made.append(take(tmp_path / "data", tmp_path / "log", target, packed=i % 2 == 0))
    engine.close()
    (target / "notes.txt").touch()
    places = {"dataDir": str(tmp_path / "data"), "dataLogDir": str(tmp_path / "log")}
    config = configuration.load(None, places)
    assert [one.path for one in list_snapshots(target)] == made[::-1]
    assert set(taking.purge_by_hand(config, 2, plan=False)) == set(made[:2])
    assert set(taking.purge_by_hand(config, 1, plan=False)) == {made[2]}
    assert set(target.iterdir()) == {made[3], target / "notes.txt"}


def test_a_manual_snapshot_expires_although_purges_keep_only_the_newest(tmp_path: Path) -> None:
    filled(tmp_path)[0].close()
    folder = tmp_path / "data" / "snapshots"
    folder.mkdir(exist_ok=True)
    places = {"dataDir": str(tmp_path / "data"), "dataLogDir": str(tmp_path / "log")}
    config, manual = configuration.load(None, places), folder / "snapshot.0.zkd"
    by_hand_mark(manual).touch()
    for day in range(8):
        assert manual.exists() or day == 0
        path, now_s = folder / f"snapshot.{day}.zkd", 1_000_000_000 + day * 86_400
        path.write_bytes(b"tree")
        os.utime(path, (now_s, now_s))
        with patch("time.time", return_value=now_s):
            taking.purge_by_hand(config, 1, plan=False)
    assert list(folder.iterdir()) == [path]


@pytest.mark.parametrize("packed", [False, True])
def test_damage_is_found(tmp_path: Path, packed: bool) -> None:
    engine, _ = filled(tmp_path)
    made = take(tmp_path / "data", tmp_path / "log", tmp_path / "s", packed=packed)
    engine.close()
    content = made.read_bytes()
    found = 0
    used = [at for at, byte in enumerate(content) if byte]  # large pages are mostly empty
    for at in used[10 :: len(used) // 40]:
        damaged = tmp_path / made.name
        damaged.write_bytes(content[:at] + bytes([content[at] ^ 0xFF]) + content[at + 1 :])
        found += verify(damaged, tmp_path, TREE) != []
    assert found > 10
    damaged.write_bytes(content[: len(content) // 2])
    assert verify(damaged, tmp_path, TREE)


def test_a_full_disk_leaves_nothing_behind(tmp_path: Path) -> None:
    def no_room(_: int) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    engine, _ = filled(tmp_path)
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(os, "fsync", no_room)
        with pytest.raises(OperatorError, match="No space left"):
            take(tmp_path / "data", tmp_path / "log", tmp_path / "s")
    engine.close()
    assert list((tmp_path / "s").iterdir()) == []


def test_a_damaged_tree_gives_no_snapshot(tmp_path: Path) -> None:
    engine, _ = filled(tmp_path)
    engine.tree.db.execute("UPDATE node SET data = 'other' WHERE name LIKE 'n%'")
    with pytest.raises(OperatorError, match="damaged"):
        take(tmp_path / "data", tmp_path / "log", tmp_path / "s")
    engine.close()
    assert list((tmp_path / "s").iterdir()) == []
