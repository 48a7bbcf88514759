"""A file system that is really full (a small tmpfs; needs the right to mount)."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from storage_model import SMALL, Model, dump, expected, open_engine

from tests.harness.disks import fill, mounted
from tests.harness.errors import raises
from zkd.storage.engine import Engine
from zkd.storage.errors import LogFull
from zkd.storage.repair.check import check
from zkd.storage.treefile.reader import open_tree

pytestmark = [pytest.mark.system, pytest.mark.needs("root")]

MIB = 1 << 20
SETTINGS = replace(
    SMALL,
    reserve_bytes=MIB,
    log_wal_bytes=256 * 1024,
    tree_wal_bytes=256 * 1024,
    flush_interval_s=0.0,
)


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[Path]:
    """An empty file system of 8 MiB."""
    folder = tmp_path / "disk"
    folder.mkdir()
    with mounted(folder, 8):
        yield folder


def write_until_full(engine: Engine, model: Model) -> Model:
    """Append and work until the disk is full: the model of what was acknowledged."""
    refused: Any = None
    for _ in range(20_000):
        before = model.copy()
        try:
            engine.append([model.create(f"/n{model.zxid:08d}", bytes(500))])
            engine.work(0.01)
        except LogFull as e:
            refused = e
            model = before
            break
    assert refused is not None
    return model


def test_writes_stop_reads_go_on_and_it_ends_by_itself(disk: Path) -> None:
    engine, model = open_engine(disk, SETTINGS), Model()
    engine.open_incarnation()
    for _ in range(3):
        ballast = fill(disk)
        model = write_until_full(engine, model)
        assert engine.full
        assert engine.durable == model.zxid
        for _ in range(20):
            engine.work(0.01)
        fill(disk)
        with pytest.raises(LogFull, match="reserve"):
            engine.open_incarnation()
        reader = open_tree(disk / "data", disk / "log", cache_bytes=1 << 20)
        assert reader.node("/zookeeper") is not None
        reader.close()
        ballast.unlink()
        engine.open_incarnation()
        assert engine.reserve.held
        engine.append([model.create(f"/again{model.zxid}")])
    engine.close()
    assert dump(disk) == expected(model)
    assert check(disk / "data", disk / "log") == []


def test_the_room_that_the_reserve_has_given_up_is_no_reason_to_go_on(disk: Path) -> None:
    """It would be full again at once, and so on: a voter that comes and goes."""
    engine, model = open_engine(disk, SETTINGS), Model()
    engine.open_incarnation()
    ballast = fill(disk)
    model = write_until_full(engine, model)
    for _ in range(3):
        with pytest.raises(LogFull, match="reserve"):
            engine.open_incarnation()
    ballast.unlink()
    engine.open_incarnation()
    engine.append([model.create("/again")])
    engine.close()
    assert dump(disk) == expected(model)


def test_a_server_starts_on_a_full_disk_to_be_read(disk: Path) -> None:
    engine, model = open_engine(disk, SETTINGS), Model()
    engine.open_incarnation()
    engine.append([model.create(f"/n{i}", bytes(300)) for i in range(500)])
    engine.close()
    ballast = fill(disk)
    engine = open_engine(disk, SETTINGS)
    assert engine.durable == model.zxid
    with pytest.raises(LogFull):
        engine.append([model.copy().create("/refused")])
    reader = open_tree(disk / "data", disk / "log", cache_bytes=1 << 20)
    assert reader.node("/n499") is not None
    reader.close()
    ballast.unlink()
    engine.open_incarnation()
    engine.append([model.create("/after")])
    engine.close()
    assert dump(disk) == expected(model)


def test_a_first_start_on_a_full_disk_says_so(disk: Path) -> None:
    fill(disk)
    with raises("disk_full"):
        open_engine(disk, SETTINGS)
