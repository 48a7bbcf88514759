"""The engine over its life: append, flush, restart, purge, generations of readers."""

from __future__ import annotations

import os
import random
import shutil
import threading
import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import apsw
import pytest
from storage_model import (
    CLOSE,
    EAGER,
    SMALL,
    Model,
    dump,
    effects_of,
    expected,
    feed,
    make_body,
    open_engine,
    random_txns,
    work_until,
)

from tests.harness.errors import raises
from zkd.base.bus.txns import rows_of
from zkd.base.errors import OperatorError
from zkd.storage import database
from zkd.storage.engine import Engine
from zkd.storage.errors import LogFull
from zkd.storage.repair import check as check_module
from zkd.storage.repair import recovery
from zkd.storage.repair.check import check, tree_digest
from zkd.storage.settings import StorageSettings
from zkd.storage.treefile.reader import open_tree
from zkd.storage.treefile.schema import EMPTY_BYTES, EMPTY_DIGEST, EMPTY_NODES
from zkd.storage.txnlog.keeper import STEP_BYTES, TAIL_BYTES
from zkd.storage.txnlog.log import LogReader
from zkd.storage.txnlog.replay import FOLD_TXNS


def test_a_fresh_tree_is_apache_zookeepers(tmp_path: Path) -> None:
    engine = open_engine(tmp_path)
    assert engine.created
    assert engine.durable == engine.tree_zxid == 0
    reader = open_tree(tmp_path / "data", tmp_path / "log", cache_bytes=1 << 20)
    assert (reader.zxid, reader.digest) == (0, EMPTY_DIGEST)
    assert (reader.node_count, reader.data_bytes) == (EMPTY_NODES, EMPTY_BYTES)
    assert reader.children("/") == (["zookeeper"], False)
    assert reader.children("/zookeeper") == (["config", "quota"], False)
    assert reader.node("") == reader.node("/") == (b"", bytes(56) + b"\0\0\0\1" + bytes(8), None)
    assert reader.node("/nothing") is None
    reader.close()
    engine.close()


def test_nothing_is_accepted_before_an_incarnation(tmp_path: Path) -> None:
    engine = open_engine(tmp_path)
    with pytest.raises(LogFull):
        engine.append([Model().create("/a")])
    assert engine.open_incarnation() == 1
    engine.append([Model().create("/a")])
    engine.close()
    engine = open_engine(tmp_path)
    assert (engine.incarnation, engine.durable, engine.created) == (1, 1, False)
    assert engine.open_incarnation() == 2
    engine.close()


@pytest.mark.parametrize("seed", range(4))
def test_the_tree_on_disk_is_the_model_after_flush_and_restart(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    model = Model()
    engine = open_engine(tmp_path, EAGER if seed % 2 else SMALL)
    engine.open_incarnation()
    for txn in random_txns(model, rng, 400):
        engine.append([txn])
        if rng.random() < 0.2:
            engine.work(0.0005)
    if seed % 2:
        work_until(engine, lambda: engine.tree_zxid == model.zxid)
    engine.close()
    assert dump(tmp_path) == expected(model)
    reader = open_tree(tmp_path / "data", tmp_path / "log", cache_bytes=1 << 20)
    assert reader.zxid == model.zxid
    assert reader.digest == model.digest
    tree = expected(model)
    assert reader.node_count == len(tree) + 1
    assert reader.data_bytes == sum(len(p) + len(n[0] or b"") for p, n in tree.items())
    assert reader.sessions() == model.sessions
    for owner in (7, 8):
        assert reader.ephemerals(owner) == sorted(p for p, o in model.owners.items() if o == owner)
    reader.close()


def test_ephemerals_are_those_of_the_snapshot_that_is_read(tmp_path: Path) -> None:
    """Sessions of servers whose id is above 127 are negative numbers."""
    model, engine = Model(), open_engine(tmp_path, EAGER)
    engine.open_incarnation()

    def write(*txns: tuple[Any, ...]) -> None:
        engine.append(list(txns))
        work_until(engine, lambda: engine.tree_zxid == model.zxid)

    write(model.session(-9), model.create("/a", b"", -9))
    reader = open_tree(tmp_path / "data", tmp_path / "log", cache_bytes=1 << 20)
    assert [reader.ephemerals(owner) for owner in (-9, -8, 7)] == [["/a"], [], []]
    write(model.session(7), model.create("/b", b"", 7), model.create("/c", b"", 7))
    assert reader.ephemerals(7) == []
    reader.refresh()
    assert [reader.ephemerals(owner) for owner in (-9, 7, 8)] == [["/a"], ["/b", "/c"], []]
    reader.close()
    engine.close()


def test_what_was_not_flushed_is_replayed(tmp_path: Path) -> None:
    model = Model()
    engine = open_engine(tmp_path, StorageSettings(flush_interval_s=3600, reserve_bytes=0))
    engine.open_incarnation()
    feed(engine, random_txns(model, random.Random(5), 300), 7)
    engine.dead = "as by kill -9: nothing is flushed at the end"
    engine.close()
    seen: list[tuple[int, int]] = []
    engine = open_engine(tmp_path, progress=lambda done, total: seen.append((done, total)))
    assert engine.replayed == 302
    assert seen == [(256, 302)]
    assert engine.tree_zxid == 0
    engine.close()
    assert dump(tmp_path) == expected(model)


def test_readers_see_one_zxid_until_they_refresh(tmp_path: Path) -> None:
    model = Model()
    engine = open_engine(tmp_path, EAGER)
    engine.open_incarnation()
    reader = open_tree(tmp_path / "data", tmp_path / "log", cache_bytes=1 << 20)
    engine.append([model.create("/a", b"one")])
    work_until(engine, lambda: engine.tree_zxid == 1)
    assert (reader.zxid, reader.node("/a")) == (0, None)
    version = engine.tree_version
    assert reader.refresh() == 1
    node = reader.node("/a")
    assert node is not None
    assert node[0] == b"one"
    engine.append([model.set("/a", b"two")])
    work_until(engine, lambda: engine.tree_zxid == 2)
    assert engine.tree_version > version
    assert reader.node("/a") == node
    reader.refresh()
    assert (reader.node("/a") or (None,))[0] == b"two"
    reader.close()
    engine.close()


def test_the_log_reader_reads_beside_the_writer(tmp_path: Path) -> None:
    model = Model()
    engine = open_engine(tmp_path)
    engine.open_incarnation()
    txns = [model.create(f"/n{i}") for i in range(600)]
    feed(engine, txns[:500], 50)
    log = LogReader(tmp_path / "log" / "transactions.db")
    assert log.last() == 500
    rows = log.read(100)
    first = next(rows)
    feed(engine, txns[500:], 50)
    assert [first, *rows] == [(t[0], t[5]) for t in txns[100:]]
    assert list(log.read(10, 12)) == [(t[0], t[5]) for t in txns[10:12]]
    assert list(log.read(600)) == []
    log.close()
    engine.close()


def test_a_second_server_is_refused_by_name(tmp_path: Path) -> None:
    engine = open_engine(tmp_path)
    with pytest.raises(OperatorError, match=str(os.getpid())):
        open_engine(tmp_path)
    with raises("directory_in_use", os.getpid()):
        Engine(tmp_path / "other", tmp_path / "log", SMALL, effects_of=effects_of)
    engine.close()
    open_engine(tmp_path).close()


def test_a_busy_log_may_get_twice_as_long(tmp_path: Path) -> None:
    model = Model()
    settings = StorageSettings(flush_interval_s=0.0, log_retain=100, reserve_bytes=0)
    engine = open_engine(tmp_path, settings)
    engine.open_incarnation()
    feed(engine, [model.create(f"/n{i}") for i in range(190)], 10)
    engine.tree.flush()
    for _ in range(20):
        engine.work(0.001, quiet=False)
    assert engine.log.first() == 1
    feed(engine, [model.create(f"/m{i}") for i in range(190)], 10)
    engine.tree.flush()
    for _ in range(20):
        engine.work(0.001, quiet=False)
    assert 100 < engine.log.count(0) <= 200
    work_until(engine, lambda: engine.log.count(0) <= 100)
    engine.close()


def test_the_log_is_purged_however_busy_the_tree_is(tmp_path: Path) -> None:
    model = Model()
    settings = StorageSettings(flush_interval_s=0.0, log_retain=100, reserve_bytes=0)
    engine = open_engine(tmp_path, settings)
    engine.open_incarnation()
    feed(engine, [model.create(f"/n{i}") for i in range(1000)], 100)
    engine._fold(float("inf"))
    engine.tree.flush()
    feed(engine, [model.create(f"/m{i}") for i in range(1000)], 10)
    for _ in range(4):
        assert engine.work(0.0, quiet=False), "there is more to fold"
    assert engine.log.first() == 1001
    engine.close()


def test_the_purge_keeps_pace_with_large_batches(tmp_path: Path) -> None:
    model = Model()
    settings = StorageSettings(flush_interval_s=0.0, log_retain=20, reserve_bytes=0)
    engine = open_engine(tmp_path, settings)
    engine.open_incarnation()
    engine.append([model.create("/a", b"")])
    for _ in range(12):
        engine.append([model.set("/a", bytes(200_000)) for _ in range(15)])
        engine.fold_recent()
        engine.tree.flush()
        engine.work(0.001, quiet=False)
    assert engine.log.count(0) <= 2 * 20 + 15
    engine.close()


def test_a_log_with_another_page_size_keeps_it(tmp_path: Path) -> None:
    (tmp_path / "log").mkdir()
    db = apsw.Connection(str(tmp_path / "log" / "transactions.db"))
    db.execute("PRAGMA page_size = 8192; PRAGMA journal_mode = wal").fetchall()
    db.close()
    engine, model = open_engine(tmp_path, EAGER), Model()
    engine.open_incarnation()
    for i in range(40):
        engine.append([model.create(f"/n{i}", bytes(10_000))])
        engine.work(0.001)
        work_until(engine, lambda: not engine.keeper.busy)
    assert engine.log.page_bytes == 8192
    assert engine.keeper.checkpoints
    engine.close()
    assert dump(tmp_path) == expected(model)


def test_large_rows_are_purged_in_smaller_portions(tmp_path: Path) -> None:
    """Each of their pages is read: 256 of 200 KB took 60 ms, in which no write was answered."""
    model = Model()
    engine = open_engine(tmp_path, StorageSettings(reserve_bytes=0, log_values_threshold=0))
    engine.open_incarnation()
    engine.append([model.create(f"/n{i}", bytes(200_000 if i < 20 else 10)) for i in range(300)])
    gone = []
    while engine.log.count(0):
        gone.append(engine.log.purge(300, 256))
    assert gone == [5, 5, 5, 6, 256, 23]
    engine.close()


def test_old_rows_go_only_when_the_tree_has_them_on_disk(tmp_path: Path) -> None:
    model = Model()
    settings = StorageSettings(flush_interval_s=3600, log_retain=100, reserve_bytes=0)
    engine = open_engine(tmp_path, settings)
    engine.open_incarnation()
    feed(engine, [model.create(f"/n{i}") for i in range(1000)], 100)
    while engine.work(0.01):
        pass
    assert engine.log.first() == 1
    engine.tree.flush()
    work_until(engine, lambda: engine.log.count(0) <= 100)
    assert engine.log.first() == 901
    engine.close()
    engine = open_engine(tmp_path, settings)
    assert (engine.durable, engine.log.meta.purged_to) == (1000, 900)
    log = LogReader(tmp_path / "log" / "transactions.db")
    assert [z for z, _ in log.read(900)] == list(range(901, 1001))
    with raises("log_purged", "0x384"):
        log.read(800)
    log.close()
    engine.close()


def test_a_check_ends_although_the_log_is_purged_all_the_time(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    engine, model = open_engine(tmp_path, EAGER), Model()
    engine.open_incarnation()
    engine.append([model.create(f"/n{i}") for i in range(1000)])
    work_until(engine, lambda: engine.tree.synced == 1000)
    structure = check_module._structure
    looks = []

    def beside_a_purge(db: apsw.Connection) -> list[str]:
        looks.append(engine.log.purge(engine.tree.synced, 100))
        return structure(db)

    monkeypatch.setattr(check_module, "_structure", beside_a_purge)
    assert check(tmp_path / "data", tmp_path / "log") == []
    assert looks == [100, 100], "once for the log, once for the tree"
    engine.close()


def test_the_tree_keeps_up_with_batches_of_many_slices(tmp_path: Path) -> None:
    """Like the storage process under full load, which has one slice of work after each batch."""
    model, dice = Model(), random.Random(6)
    engine = open_engine(tmp_path, replace(SMALL, flush_interval_s=0.0))
    engine.open_incarnation()
    for _ in range(4):
        before = engine.durable
        engine.append(random_txns(model, dice, 5 * FOLD_TXNS))
        engine.fold_recent()
        assert engine.tree.taken >= before
        engine.work(0.0, quiet=False)
        assert engine.tree.busy or engine.tree.flushes
    engine.close()
    assert dump(tmp_path) == expected(model)


def kill_after_400_transactions(folder: Path) -> Model:
    model = Model()
    engine = open_engine(folder, replace(SMALL, flush_interval_s=3600))
    engine.open_incarnation()
    feed(engine, random_txns(model, random.Random(6), 400), 10)
    engine.dead = "as by kill -9: nothing is flushed at the end"
    engine.close()
    return model


def test_a_replay_is_flushed_in_parts_only_for_lack_of_memory(tmp_path: Path) -> None:
    model = kill_after_400_transactions(tmp_path)
    engine = open_engine(tmp_path, replace(SMALL, flush_bytes=5000))
    assert engine.tree.flushes > 3
    engine.close()
    assert dump(tmp_path) == expected(model)


@pytest.mark.parametrize(("long", "flushed"), [(70, (1, 402)), (500, (0, 0))])
def test_a_long_replay_is_flushed_once_at_its_end(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, long: int, flushed: tuple[int, int]
) -> None:
    monkeypatch.setattr(recovery, "REPLAY_ROWS", long)
    model = kill_after_400_transactions(tmp_path)
    engine = open_engine(tmp_path)
    assert (engine.tree.flushes, engine.tree_zxid) == flushed
    engine.close()
    assert dump(tmp_path) == expected(model)


def test_write_ahead_files_are_reused(tmp_path: Path) -> None:
    settings = replace(EAGER, tree_wal_bytes=64 * 1024)
    model = Model()
    engine = open_engine(tmp_path, settings)
    engine.open_incarnation()
    reader = open_tree(tmp_path / "data", tmp_path / "log", cache_bytes=1 << 20)
    version = engine.tree_version
    engine.append([model.create("/n", b"")])
    deadline = time.monotonic() + 30
    while engine.keeper.checkpoints < 4 or engine.tree.checkpoints < 3 or engine.durable < 200:
        assert time.monotonic() < deadline
        engine.append([model.set("/n", bytes(2000))])
        engine.work(0.01)
        work_until(engine, lambda: not engine.keeper.busy)  # or the WAL grows meanwhile
        if engine.tree_version != version:
            version = engine.tree_version
            reader.refresh()
    reader.close()
    log_wal_bytes = database.wal_path(engine.log.path).stat().st_size
    assert log_wal_bytes < engine.durable * 4096 // 2, "all of it went through it"
    engine.close()
    assert dump(tmp_path) == expected(model)


def test_the_log_reaches_its_main_file_before_its_write_ahead_file_is_full(tmp_path: Path) -> None:
    """So that no append waits for the disk to write all of it at once."""
    engine = open_engine(tmp_path, StorageSettings(flush_interval_s=3600, reserve_bytes=0))
    engine.open_incarnation()
    model = Model()
    size = engine.log.path.stat().st_size
    for i in range(3 * STEP_BYTES // 40_000):
        engine.append([model.create(f"/n{i}", bytes(40_000))])
        engine.work(0.001)
        work_until(engine, lambda: not engine.keeper.busy)
    assert engine.log.path.stat().st_size - size > 2 * STEP_BYTES
    engine.close()
    assert dump(tmp_path) == expected(model)


def test_a_write_ahead_file_that_a_long_read_has_made_large_shrinks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A snapshot of a large tree, for instance, while clients write."""
    limit = 256 * 1024
    monkeypatch.setattr(database, "WAL_KEPT_BYTES", limit)
    model = Model()
    engine = open_engine(tmp_path, replace(EAGER, tree_wal_bytes=64 * 1024))
    engine.open_incarnation()
    engine.append([model.create("/n", b"")])
    reader = open_tree(tmp_path / "data", tmp_path / "log", cache_bytes=1 << 20)
    wal = database.wal_path(engine.tree.path)

    def write() -> None:
        engine.append([model.set("/n", bytes(50_000))])
        work_until(engine, lambda: engine.tree_zxid == engine.durable)

    while wal.stat().st_size < 2 * limit:
        write()
    reader.close()
    deadline = time.monotonic() + 30
    while wal.stat().st_size > limit:
        assert time.monotonic() < deadline
        write()
    engine.close()


def test_a_tree_that_was_copied_while_its_server_ran_is_refused(tmp_path: Path) -> None:
    """Its WAL begins behind a checkpoint that the copy of its main file lacks."""
    running, copy = tmp_path / "running", tmp_path / "copy"
    engine, model = open_engine(running, replace(EAGER, tree_wal_bytes=64 * 1024)), Model()
    engine.open_incarnation()
    engine.append([model.create(f"/n{i}", bytes(300)) for i in range(300)])
    engine.tree.flush()
    (copy / "data").mkdir(parents=True)
    shutil.copy(engine.tree.path, copy / "data")
    before = engine.tree.checkpoints
    while engine.tree.checkpoints < before + 2:
        engine.append([model.set(f"/n{model.zxid % 300}", bytes(200)) for _ in range(50)])
        work_until(engine, lambda: engine.tree_zxid == engine.durable)
    engine.append([model.set("/n0", b"behind the checkpoint")])
    work_until(engine, lambda: engine.tree.synced == engine.durable)
    shutil.copy(database.wal_path(engine.tree.path), copy / "data")
    shutil.copytree(running / "log", copy / "log")
    engine.close()
    with raises("files_mismatch", "-wal"):
        open_engine(copy)


def test_a_forked_child_does_not_keep_the_lock(tmp_path: Path) -> None:
    engine = open_engine(tmp_path)
    ready, go = os.pipe(), os.pipe()
    child = os.fork()
    if child == 0:
        os.write(ready[1], b"x")
        os.read(go[0], 1)
        os._exit(0)
    try:
        os.read(ready[0], 1)
        engine.close()
        open_engine(tmp_path).close()
    finally:
        os.write(go[1], b"x")
        os.waitpid(child, 0)
        for fd in (*ready, *go):
            os.close(fd)


def without_list(model: Model, session: int) -> tuple[Any, ...]:
    """A closeSession without its list, which carries no digest either."""
    zxid = model.zxid + 1
    body = make_body(zxid, CLOSE, b"", None, session)
    return (zxid, 0, 0, 0, 0, body, model.apply(body), None)


def test_a_flush_that_ends_at_a_close_without_its_list_holds_the_right_digest(
    tmp_path: Path,
) -> None:
    engine, model = open_engine(tmp_path, EAGER), Model()
    engine.open_incarnation()
    engine.append([model.session(5), model.create("/held", b"x", 5), without_list(model, 5)])
    engine._fold(float("inf"))
    engine.tree.flush()
    assert engine.tree.zxid == model.zxid
    assert engine.tree.digest == model.digest != 0
    engine.append([model.error()])
    engine._fold(float("inf"))
    engine.tree.flush()
    assert engine.tree.digest == model.digest, "errors leave it as it was"
    engine.close()
    reader = open_tree(tmp_path / "data", tmp_path / "log", cache_bytes=1 << 20)
    assert reader.digest == model.digest == tree_digest(reader)
    reader.close()
    assert check(tmp_path / "data", tmp_path / "log") == []


def overtake_checkpoints(engine, model, rounds, between=lambda: None):
    """Append faster than the thread copies; returns the largest size that the log's WAL had.
    `between` runs while the thread is idle, and no slice ends early, so a round has no race."""
    largest = 0
    for _ in range(rounds):
        between()
        engine.work(60)
        engine.append([model.set("/n", bytes(2 * TAIL_BYTES))])
        largest = max(largest, database.wal_path(engine.log.path).stat().st_size)
        engine.keeper._worker.submit(int).result()
        engine.append([model.set("/n", bytes(2 * TAIL_BYTES))])
    return largest


@pytest.fixture
def busy_log(tmp_path):
    settings = StorageSettings(
        log_values_threshold=0, flush_interval_s=3600, log_wal_bytes=4 << 20, reserve_bytes=0
    )
    engine, model = open_engine(tmp_path, settings), Model()
    engine.open_incarnation()
    engine.append([model.create("/n", b"")])
    reader = LogReader(engine.log.path)
    yield engine, model, reader
    reader.close()
    engine.close()
    assert dump(tmp_path) == expected(model)


def test_the_wal_of_the_log_is_bounded_while_appends_overtake_checkpoints(busy_log):
    engine, model, _ = busy_log
    assert overtake_checkpoints(engine, model, 16) < 24 << 20


def test_the_wal_of_the_log_is_bounded_while_short_reads_overlap_checkpoints(busy_log, monkeypatch):
    """The history reads nearly all the time. Here a read ends only when the writer waits for it."""
    engine, model, reader = busy_log
    checkpoint = database.checkpoint_after_readers

    def read_again():
        if reader.db.in_transaction:
            reader.db.execute("COMMIT")
        reader.db.execute("BEGIN; SELECT count(*) FROM meta").fetchall()

    def while_the_read_ends(db, _wait_ms):
        ending = threading.Timer(0.01, reader.db.execute, ["COMMIT"])
        ending.start()
        try:
            return checkpoint(db, 10_000)
        finally:
            ending.join()

    monkeypatch.setattr(database, "checkpoint_after_readers", while_the_read_ends)
    assert overtake_checkpoints(engine, model, 16, read_again) < 24 << 20


def test_appends_do_not_keep_waiting_for_a_long_read_of_the_log(busy_log, monkeypatch):
    engine, model, reader = busy_log
    checkpoint, waits = database.checkpoint_after_readers, []
    monkeypatch.setattr(
        database, "checkpoint_after_readers", lambda *args: waits.append(1) or checkpoint(*args)
    )
    reader.db.execute("BEGIN; SELECT count(*) FROM meta").fetchall()
    assert overtake_checkpoints(engine, model, 12) > 40 << 20
    assert len(waits) <= 1
    assert engine.log.db.pragma("busy_timeout") == database.BUSY_TIMEOUT_MS
    reader.db.execute("COMMIT")
    overtake_checkpoints(engine, model, 6)
    assert engine.keeper.checkpoints


def test_the_tree_gets_no_effects_of_rows_that_were_not_logged(tmp_path: Path) -> None:
    engine, model = open_engine(tmp_path), Model()
    engine.open_incarnation()
    logged = [model.create("/a")]
    refused = model.copy().create("/refused")
    engine.append_rows(rows_of(logged))
    engine.add_effects([*logged, refused])
    engine.append([model.create("/b")])
    engine.close()
    assert dump(tmp_path) == expected(model)


def test_a_reader_can_have_the_changes_from_before_a_start_flushed(tmp_path: Path) -> None:
    model = kill_after_400_transactions(tmp_path)
    engine = open_engine(tmp_path, replace(SMALL, flush_interval_s=3600.0))
    assert engine.tree_zxid < engine.request_flush(3600.0) == model.zxid
    work_until(engine, lambda: engine.tree_zxid == model.zxid)
    engine.close()


def test_a_close_waits_for_the_thread_of_the_tree(tmp_path: Path, monkeypatch) -> None:
    engine, done = open_engine(tmp_path), []
    job = engine.tree._worker.submit(time.sleep, 0.3)  # stands for a step of shrinking
    monkeypatch.setattr("zkd.storage.database.empty_wal", lambda db: done.append(job.done()))
    engine.close()
    assert done[-1]
