"""The files of a server share a small volume (a tmpfs), and shrink."""

from __future__ import annotations

import json
import os
import random
import shutil
import threading
import time
from contextlib import closing, suppress
from dataclasses import replace
from unittest.mock import Mock

import apsw
import pytest
from hypothesis import given
from hypothesis import strategies as st
from storage_model import Model, dump, expected, open_engine, work_until

from tests.harness.disks import fill, mounted
from zkd import cli
from zkd import config as configuration
from zkd.base.bus.txns import rows_of
from zkd.base.errors import OperatorError
from zkd.config.derived import storage_settings
from zkd.ops.archive import recording
from zkd.ops.archive.names import SegmentFile
from zkd.ops.archive.segment import now_ms
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.archive.space import archives_of
from zkd.ops.archive.store import FolderStore
from zkd.server.storage.maintenance import open_with_room
from zkd.server.storage.warnings import EarlyWarnings
from zkd.storage import database
from zkd.storage.repair.check import check
from zkd.storage.settings import StorageSettings
from zkd.storage.snapshots.retention import by_hand_mark
from zkd.storage.space import shrinking
from zkd.storage.space.rule import VolumeUsage, divide
from zkd.storage.treefile import writer
from zkd.storage.treefile.generation import GenerationWriter
from zkd.storage.treefile.named import node_at
from zkd.storage.treefile.reader import open_tree

MB = 1 << 20
SETTINGS = StorageSettings(reserve_bytes=MB)
sizes = st.integers(0, 4000).map(lambda number: number * MB)
system = pytest.mark.system


@given(sizes, sizes, sizes, sizes)
def test_what_can_be_given_up_takes_no_room_from_the_tree(free, log, history, snapshots):
    rest = free + log + history + snapshots
    used = VolumeUsage(rest + MB, free, MB, log, 0, history, snapshots)
    assert divide(used).room == divide(VolumeUsage(rest + MB, rest, MB)).room


def test_a_large_volume_leaves_the_configured_limits_in_force():
    shares = divide(VolumeUsage(10_000 * MB, 9_000 * MB, tree=MB, log=999 * MB))
    assert shares.log > 2048 * MB
    assert shares.step > 256 * MB
    assert shares.history == 9_999 * MB // 10
    crowded = VolumeUsage(10_000 * MB, 400 * MB, tree=MB, history=500 * MB)
    assert divide(crowded).history == shares.history, "other programs do not shorten the history"


@pytest.fixture
def disk(tmp_path):
    with mounted(tmp_path, 32):
        yield tmp_path


def started(folder, settings=SETTINGS, **more):
    engine = open_engine(folder, settings, **more)
    engine.open_incarnation()
    return engine


def write(engine, txns):
    """Append as the storage process does."""
    engine.append(txns)
    engine.work(1.0, quiet=False)
    work_until(engine, lambda: not engine.is_behind)
    assert not engine.full


def leak(engine, model, size):
    """Create znodes until the tree has filled the volume, and return their paths."""
    paths = []
    while engine.room_bytes > 0:
        new = [f"/n{len(paths) + number:06d}" for number in range(100_000 // size)]
        write(engine, [model.create(path, bytes(size)) for path in new])
        paths += new
    return paths


def as_of_release_1_1(folder):
    for path in folder.glob("*/*.db"):
        with closing(apsw.Connection(str(path))) as db:
            db.execute("PRAGMA auto_vacuum = NONE; VACUUM")
            assert db.pragma("auto_vacuum") == 0


def assert_whole(folder, model):
    assert dump(folder) == expected(model)
    assert check(folder / "data", folder / "log") == []


@pytest.mark.needs("root")
@system
@pytest.mark.parametrize("purge", [True, False])
def test_a_full_tree_takes_overwrites_and_a_restart(disk, purge):
    model, settings = Model(), replace(SETTINGS, purge=purge)
    with closing(started(disk, settings)) as engine:
        engine.needed_above = 0
        paths = leak(engine, model, 100_000)
        assert len(paths) > 170
    with closing(started(disk, settings)) as engine:
        for path in paths * 2:
            write(engine, [model.set(path, os.urandom(100) * 1000)])
    assert_whole(disk, model)


@pytest.mark.needs("root")
@system
def test_scattered_deletes_fit_on_a_full_volume_and_return_the_space(disk, monkeypatch):
    monkeypatch.setattr(shrinking, "UNUSED_S", 0.1)
    model = Model()
    with closing(started(disk)) as engine:
        paths = leak(engine, model, 1200)
        random.Random(1).shuffle(paths)
        for part in (paths[::2], paths[1::2]):
            write(engine, [model.delete(path) for path in part])
        engine.request_flush(0.0)
        work_until(engine, lambda: engine.tree.path.stat().st_size < MB)
        assert engine.room_bytes > 15 * MB
    assert_whole(disk, model)


@pytest.mark.needs("root")
@system
def test_a_replay_does_not_pin_the_wal_on_a_small_volume(disk, monkeypatch):
    monkeypatch.setattr(writer, "CUT_WAIT_S", 60.0)
    model = Model()
    with closing(started(disk, SETTINGS)) as engine:
        engine.append([model.create(f"/n{number}", bytes(100_000)) for number in range(40)])
        engine.fold_recent()
        engine.tree.flush()
        rows = rows_of([model.set(f"/n{number}", b"x" * 100_000) for number in range(40)])
        engine.append_rows(rows)
        engine.add_pending(rows)
        work_until(engine, lambda: engine.tree.zxid >= model.zxid - 20)
    assert_whole(disk, model)


@pytest.mark.needs("root")
@system
def test_a_wal_that_is_emptied_during_a_measurement_takes_no_room(disk, monkeypatch):
    model, meeting = Model(), threading.Barrier(2, timeout=30)
    cut_wal, statvfs = database.cut_wal, os.statvfs

    def cut_on_order(db, wait_ms):
        if db is not engine.tree.db:
            return cut_wal(db, wait_ms)
        meeting.wait()
        is_empty = cut_wal(db, wait_ms)
        meeting.wait()
        return is_empty

    def statvfs_then_cut(folder):
        before = statvfs(folder)
        meeting.wait()
        meeting.wait()
        return before

    with closing(started(disk)) as engine, monkeypatch.context() as patch:
        patch.setattr(database, "cut_wal", cut_on_order)
        engine.append([model.create(f"/n{number}", bytes(100_000)) for number in range(40)])
        work_until(engine, lambda: meeting.n_waiting)
        engine.space.measure(engine.keeper, engine.tree)
        room = engine.room_bytes
        patch.setattr(os, "statvfs", statvfs_then_cut)
        engine.space.measure(engine.keeper, engine.tree)
        assert engine.room_bytes > room - MB


@pytest.mark.needs("root")
@system
def test_the_history_gives_up_a_copy_whose_space_the_tree_needs(disk, monkeypatch):
    monkeypatch.setattr(recording, "MEASURE_S", 0.0)
    model = Model()
    with closing(started(disk)) as engine:
        write(engine, [model.create(f"/n{number}", bytes(100_000)) for number in range(40)])
    keys = {"dataDir": str(disk / "data"), "dataLogDir": str(disk / "log"), "clientPort": "1"}
    config = configuration.load(None, keys)
    limits = recording.limits_of(config)
    with closing(
        ServerTimeline(config.data_dir, config.data_log_dir, omit=config.history_omit)
    ) as timeline:
        timeline.store.remove(recording.add_snapshot(timeline, config, limits).name)
        (disk / "growth").write_bytes(bytes(2 * limits.scratch - 5 * MB))
        with pytest.raises(OperatorError, match="the tree needs the space"):
            recording.add_snapshot(timeline, config, limits)
        assert timeline.store.names() == []


@pytest.mark.needs("root")
@system
def test_a_copy_that_the_history_has_yet_to_give_up_takes_no_room(disk):
    history = FolderStore(disk / "data" / "history")
    history.path.mkdir(parents=True)
    config = configuration.load(None, {"dataDir": str(disk / "data"), "clientPort": "1"})
    with history.partial("tree") as copy:
        copy.touch()
        with closing(started(disk, archives=archives_of(config))) as engine:
            engine.space.measure(engine.keeper, engine.tree)
            room = engine.room_bytes
            copy.write_bytes(bytes(4 * MB))
            engine.space.measure(engine.keeper, engine.tree)
            assert engine.room_bytes > room - MB


@pytest.mark.needs("root")
@system
def test_a_log_on_a_volume_of_its_own_keeps_within_that(tmp_path):
    (tmp_path / "log").mkdir()
    model = Model()
    with mounted(tmp_path / "log", 16), closing(started(tmp_path)) as engine:
        for number in range(250):
            write(engine, [model.create(f"/n{number}", bytes(100_000))])
        assert engine.room_bytes > 16 * MB


def with_archives(data):
    """Write old and recent history, snapshots of which the first is manual, and other files.
    Return the archives, and the files that may be given up, in their order."""
    snapshots = [data / "snapshots" / f"snapshot.{zxid}.zkd" for zxid in range(1, 7)]
    times = [
        1,
        2,
        *(now_ms() - hours * 3_300_000 for hours in range(26, 1, -1)),
        now_ms(),
        now_ms(),
    ]
    names = [SegmentFile("0" * 8, n, n + 1, at, at).name for n, at in enumerate(times, 1)]
    segments = [data / "history" / name for name in names[:2] + names[-2:]]
    others = [data / "snapshots" / "snapshot.1.zkd.mine", data / "replaced-1" / "tree-1.db"]
    for path in snapshots + segments + others:
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(bytes(MB // 2))
    for name in names[2:-2]:  # the progress that makes the first segments old
        (data / "history" / name).touch()
    by_hand_mark(snapshots[0]).touch()
    archives = archives_of(configuration.load(None, {"dataDir": str(data), "clientPort": "1"}))
    return archives, [*segments[:2], *snapshots[1:3], segments[2]]


@pytest.mark.needs("root")
@system
def test_the_tree_displaces_the_log_then_old_archives_then_the_last_day(disk):
    archives, order = with_archives(disk / "data")
    files, gone, model = (
        [path for path in disk.glob("data/*/*") if path.stat().st_size],
        {},
        Model(),
    )
    with closing(started(disk, archives=archives)) as engine:
        while engine.room_bytes > -MB // 2:
            write(engine, [model.create(f"/n{model.zxid}", bytes(100_000))])
            engine.tree.flush()
            engine.work(1.0)
            gone |= {"log": None} if engine.log.meta.purged_to else {}
            gone |= {path: None for path in files if not path.exists()}
        assert engine.space.given_up["snapshots"] == MB
    assert list(gone) == ["log", *order]


@pytest.mark.needs("root")
@system
@pytest.mark.parametrize("as_json", [False, True])
def test_purge_names_what_it_gives_up_and_spares_the_last_day_and_manual_snapshots(
    disk, capsys, as_json
):
    started(disk).close()
    _, order = with_archives(disk / "data")
    keys = f"dataDir={disk}/data\ndataLogDir={disk}/log\nclientPort=1\nsnapshot.keep.share=1\n"
    (disk / "zoo.cfg").write_text(keys)
    for hours, path in enumerate(sorted(disk.glob("data/snapshots/*.zkd"), reverse=True)):
        os.utime(path, (time.time() - hours * 3600,) * 2)
    files = list(disk.glob("data/*/*"))
    (disk / "ballast").write_bytes(bytes(shutil.disk_usage(disk).free - MB))
    for options, gone in [(["--plan"], []), ([], order[:-1])]:
        assert cli.main(["purge", str(disk / "zoo.cfg"), *options, *["--json"] * as_json]) == 0
        said = capsys.readouterr().out
        assert {path for path in files if not path.exists()} == set(gone)
        assert all(str(path) in said for path in order[:-1])
        assert not as_json or json.loads(said)["given_up_files"] == list(map(str, order[:-1]))


@pytest.mark.needs("root")
@system
def test_another_program_that_takes_all_space_gets_no_archive(disk):
    archives, order = with_archives(disk / "data")
    model = Model()
    with closing(started(disk, archives=archives)) as engine:
        write(engine, [model.create("/a", b"x")])
        for number in range(5):
            with suppress(OSError), (disk / f"ballast{number}").open("wb", buffering=0) as ballast:
                while ballast.write(bytes(MB // 16)):
                    pass
            engine.space.is_waiting = True
            engine.space.settle(engine.keeper, engine.tree)
        assert engine.room_bytes < 0
    assert all(path.exists() for path in order)


@pytest.mark.needs("root")
@system
def test_what_the_server_would_give_up_counts_as_usable(disk):
    archives, order = with_archives(disk / "data")
    with closing(started(disk, archives=archives)) as engine:
        removable = sum(path.stat().st_size for path in order)
        assert engine.space.usable[disk / "data"] >= shutil.disk_usage(disk).free + removable


def test_the_log_shrinks_after_a_purge(tmp_path, monkeypatch):
    monkeypatch.setattr(shrinking, "UNUSED_S", 0.1)
    model = Model()
    with closing(started(tmp_path, replace(SETTINGS, log_values_threshold=0))) as engine:
        write(engine, [model.create(f"/n{number}", bytes(100_000)) for number in range(40)])
    assert engine.log.path.stat().st_size > 3 * MB
    with closing(started(tmp_path, replace(SETTINGS, log_retain=1))) as engine:
        work_until(engine, lambda: engine.log.path.stat().st_size < MB // 2)
    assert_whole(tmp_path, model)


def test_a_mostly_free_tree_shrinks_in_one_step_beside_a_reader(tmp_path, monkeypatch):
    monkeypatch.setattr(shrinking, "UNUSED_S", 0.1)
    model, paths = Model(), [f"/n{number}" for number in range(400)]
    with closing(started(tmp_path)) as engine:
        write(engine, [model.create(path, path.encode() * 20_000) for path in paths])
        engine.request_flush(0.0)
        work_until(engine, lambda: engine.tree.zxid == model.zxid)
        with closing(open_tree(tmp_path / "data", tmp_path / "log", cache_bytes=0)) as reader:
            write(engine, [model.delete(path) for path in paths if not path.endswith("7")])
            statements = []
            engine.tree.db.trace_v2(
                apsw.SQLITE_TRACE_STMT, lambda one: statements.append(one["sql"])
            )
            engine.request_flush(0.0)
            work_until(engine, lambda: engine.tree.zxid == model.zxid)
            work_until(engine, lambda: not engine.tree.pages.free and not engine.tree.busy)
            assert node_at(reader, "/n398").data == b"/n398" * 20_000, "the reader's state lasts"
            assert engine.tree.wal_frames * database.PAGE_BYTES > engine.tree.pages.used
        work_until(engine, lambda: engine.tree.path.stat().st_size < 5 * MB)
        assert not any("incremental_vacuum" in statement for statement in statements)
        assert shrinking.FreePages(engine.tree.db).is_incremental
        assert engine.tree.db.pragma("synchronous") == 1
        write(engine, [model.create("/after", b"x")])
    copy = shrinking.compact_copy(engine.tree.path)
    assert not copy.exists()
    copy.write_bytes(b"left by a crash")
    started(tmp_path).close()
    assert not copy.exists()
    assert_whole(tmp_path, model)


@pytest.mark.needs("root")
@system
def test_another_program_does_not_get_the_rows_that_the_history_lacks(disk):
    model = Model()
    config = configuration.load(None, {"dataDir": str(disk / "data"), "clientPort": "1"})
    with closing(started(disk, archives=archives_of(config))) as engine:
        for batch in range(30):
            write(engine, [model.create(f"/n{batch}-{n}", bytes(1000)) for n in range(100)])
        engine.needed_above = recorded = model.zxid - 2000
        engine.request_flush(0.0)
        engine.work(0.1)
        work_until(engine, lambda: engine.tree.synced == model.zxid)
        for _ in range(5):
            ballast = fill(disk)
            os.truncate(ballast, ballast.stat().st_size - 2 * MB)  # a purge needs some WAL
            engine.space.settle(engine.keeper, engine.tree)
            engine.work(0.1)
        assert engine.log.meta.purged_to == recorded


@pytest.mark.needs("root")
@system
@pytest.mark.parametrize("is_needed", [False, True])
def test_a_start_on_a_full_volume_takes_the_last_day_only_if_it_must(disk, is_needed):
    config = configuration.load(
        None, {"dataDir": str(disk / "data"), "dataLogDir": str(disk / "log"), "clientPort": "1"}
    )
    started(disk).close()
    (disk / "data" / "history").mkdir()
    for zxid in range(10):
        file = SegmentFile("0a0a0a0a", zxid, zxid + 1, now_ms(), now_ms())
        (disk / "data" / "history" / file.name).write_bytes(bytes(200_000))
    if is_needed:
        (disk / "log" / "reserve").unlink()
    fill(disk)
    with closing(open_with_room(config, lambda: open_engine(disk, SETTINGS))) as engine:
        left = len(list((disk / "data" / "history").iterdir()))
        assert left == (7 if is_needed else 10)
        assert engine.space.given_up["history"] == (10 - left) * 200_000


def test_a_received_or_restored_tree_can_shrink(tmp_path):
    tree = GenerationWriter(tmp_path, 2, bytes(16), SETTINGS.tree)
    tree.finish(0)
    with closing(apsw.Connection(str(tree.path))) as db:
        assert shrinking.FreePages(db).is_incremental


def test_a_tree_of_release_1_1_is_converted_at_the_start(tmp_path):
    model = Model()
    with closing(started(tmp_path)) as engine:
        write(engine, [model.create("/a", b"x")])
    as_of_release_1_1(tmp_path)
    with closing(started(tmp_path)) as engine:
        assert engine.tree.pages.is_incremental
    assert_whole(tmp_path, model)


@pytest.mark.needs("root")
@system
def test_files_of_release_1_1_on_a_full_volume_serve_and_shrink(disk, tmp_path_factory):
    large, model = tmp_path_factory.mktemp("large"), Model()
    paths = [f"/n{number}" for number in range(140)]
    with closing(started(large, replace(SETTINGS, log_values_threshold=0))) as engine:
        write(engine, [model.create(path, bytes(100_000)) for path in paths])
    as_of_release_1_1(large)
    shutil.copytree(large, disk, dirs_exist_ok=True)
    fill(disk)
    with closing(open_engine(disk, SETTINGS)) as engine:
        assert engine.migration.refusal is not None
        engine.open_incarnation()
        write(engine, [model.delete(path) for path in paths[1:]])
        work_until(engine, lambda: engine.tree.path.stat().st_size < MB)
    assert_whole(disk, model)


def test_a_large_file_of_release_1_1_is_not_rewritten_in_memory():
    keys = {"dataDir": "/none", "clientPort": "1", "memory.budget": "512MB"}
    settings = storage_settings(configuration.load(None, keys))
    with closing(apsw.Connection("")) as db:
        db.execute("CREATE TABLE t(x); INSERT INTO t VALUES(zeroblob(2e7)), (zeroblob(1e6))")
        db.execute("DELETE FROM t WHERE rowid = 2")
        pages = shrinking.FreePages(db)
        pages.plan(0.0, settings.rewrite_bytes, at_once=True)
        assert pages.free
        assert not pages.due


def test_what_is_given_up_all_the_time_is_logged_seldom_and_in_full():
    log = Mock()
    warnings = EarlyWarnings(log, [])
    for second in range(121):
        warnings.report_given_up(second, {"log": second + 1, "history": second + 1, "snapshots": 0})
    assert log.info.call_count == 1
    assert [call.kwargs["bytes"] for call in log.warning.call_args_list] == [1, 60, 60]


def test_a_log_that_a_learner_needs_leaves_room_for_a_pinned_wal():
    usage = VolumeUsage(total=300 << 20, free=140 << 20, tree=100 << 20, wals=60 << 20)
    assert divide(usage, is_needed=True).log == 40 << 20
