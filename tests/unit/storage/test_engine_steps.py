"""The engine step by step, with a clock that stands still: against a model, and at each failure."""

from __future__ import annotations

import errno
import gc
import os
import random
import shutil
import time
from concurrent.futures import wait
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

import apsw
import pytest
from faulty_vfs import faulty
from log_support import armed, descriptors, failing, system_calls
from storage_model import SMALL, Model, dump, effects_of, expected, write_tree

from tests.harness.data_files import new_generation
from zkd.base.bus.txns import rows_of
from zkd.base.errors import OperatorError
from zkd.base.session_key import SessionKey
from zkd.storage import database, formats, session_key
from zkd.storage.engine import Engine
from zkd.storage.errors import DiskFull, FilesLost, LogFailed, LogFull, TreeDamaged
from zkd.storage.files import END_SESSIONS_NAME, DirectoryLock, tree_path
from zkd.storage.space.limits import read_limit
from zkd.storage.space.manager import MEASURE_S, UNCHANGED_S
from zkd.storage.space.survey import ArchiveSizes
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.schema import read_meta
from zkd.storage.txnlog.log import MAX_ZXID
from zkd.storage.txnlog.mark import MarkClaims, read_mark
from zkd.storage.txnlog.staged import StagedRows

KIB, MIB = 1 << 10, 1 << 20
MEMBER = {"commit_on_append": False}
MARK_SYNC = ("fdatasync", "transactions.mark")


class Stepped:
    """A server's directories, its engine, and what the engine sees of time and disk space."""

    def __init__(self, folder, faults):
        self.folder, self.data, self.logs = folder, folder / "data", folder / "log"
        self.faults, self.engine, self.model = faults, None, Model()
        self.now, self.free, self.measurements = 0.5, 1 << 40, 0

    def sizes(self):
        """The engine takes this object for its history, and asks at each measurement."""
        self.measurements += 1
        return ArchiveSizes()

    def statvfs(self, path):
        blocks = max(self.free, 12 * MIB), self.free, self.free
        return os.statvfs_result((1, 1, *blocks, 0, 0, 0, 0, 255))

    def open(self, arguments=(), *, begin=True, **settings):
        self.close()
        arguments = {"effects_of": effects_of, "archives": {"history": self}, **dict(arguments)}
        self.engine = Engine(self.data, self.logs, replace(SMALL, **settings), **arguments)
        if begin:
            self.engine.open_incarnation()
        return self.engine

    def close(self, *, flushes=False):
        """Without `flushes`, the files stay as after a kill. Either way, no file stays open."""
        engine, self.engine = self.engine, None
        if engine is not None:
            engine.halted |= not flushes
            engine.close()
        assert descriptors(self.folder) == []

    def txns(self, count=1, size=0):
        return [self.model.create(f"/{self.model.zxid}", bytes(size)) for _ in range(count)]

    def write(self, count=1, size=0):
        return self.engine.append(self.txns(count, size))

    def work(self, **options):
        """Work and wait for the threads until nothing is left to do at this time."""
        for _ in range(40):
            more = self.engine.work(0.001, **options)
            jobs = [job for job in (self.engine.tree._job, self.engine.keeper._job) if job]
            wait(jobs)
            if not more and not jobs:
                return
        pytest.fail("the work does not end")

    def flush(self, **options):
        self.engine.work(0.001, **options)
        self.engine.request_flush(0.0)
        self.work(**options)

    def next_tree(self, model, zxid):
        writer = new_generation(self.engine)
        write_tree(writer, model, random.Random(1))
        writer.finish(zxid)
        self.model = replace(model.copy(), zxid=zxid)

    def fail(self, error):
        """Make the log's next statement raise `error`."""

        def trace(*_):
            self.engine.log.db.exec_trace = None
            raise error

        self.engine.log.db.exec_trace = trace


@pytest.fixture
def server(tmp_path, monkeypatch):
    with faulty() as faults:
        made = Stepped(tmp_path, faults)
        monkeypatch.setattr(time, "monotonic", lambda: made.now)
        monkeypatch.setattr(os, "statvfs", made.statvfs)
        yield made
        monkeypatch.undo()
        made.close()


def tree_of(txns):
    model = Model()
    for txn in txns:
        model.apply(txn[5])
    return model


# ---- a model


@pytest.mark.parametrize("seed", range(4))
def test_the_files_and_the_mark_follow_the_model(server, seed):
    chance, is_member = random.Random(seed), seed > 0
    engine = server.open(commit_on_append=not is_member)
    history, committed, marked, epochs, incarnation = [], 0, 0, (0, 0), 1
    steps = ["append", "rows", "commit", "truncate", "epochs", "flush", "record"] * 2
    steps += ["append", "append", "commit", "kill", "close"]
    for step in chance.sample(steps, len(steps)):
        synced = engine.tree.synced
        if step == "append":
            history += (txns := server.txns(chance.randint(1, 4)))
            assert engine.append(txns) == len(history)
        elif step == "rows" and is_member:
            history += (txns := server.txns(2))
            engine.append_rows(rows_of(txns))
            engine.add_pending(rows_of(txns))
        elif step == "commit":
            engine.commit(zxid := chance.randint(max(0, committed - 1), len(history)))
            committed = max(committed, zxid)
        elif step == "truncate":
            assert engine.truncate(committed - 1) is engine.truncate(len(history) + 1) is False
            zxid = chance.randint(committed, len(history))
            assert engine.truncate(zxid) is True
            history, marked = history[:zxid], committed
            server.model = tree_of(history)
        elif step == "epochs":
            engine.set_epochs(*(epochs := (epochs[0] + 2, epochs[1] + 1)))
            marked = committed
        elif step == "flush":
            server.flush(), server.flush()
            assert engine.tree_zxid == engine.tree.synced == committed
            marked = committed if committed != synced else marked
        elif step == "record":
            engine.record_committed(0.0)
            marked = committed
        elif step in ("kill", "close"):
            server.close(flushes=step == "close")
            engine, incarnation = server.open(commit_on_append=not is_member), incarnation + 1
            assert engine.tree_zxid == (committed if step == "close" else synced)
            committed = marked = marked if is_member and step == "kill" else committed
        committed = committed if is_member else len(history)
        assert (engine.durable, engine.committed) == (len(history), committed)
        assert (engine.epochs, engine.incarnation, engine.generation) == (epochs, incarnation, 1)
        meta, durable = engine.log.meta, (len(history), 1, engine.tree.synced, marked)
        claims = MarkClaims(meta.id, meta.cut, incarnation, *epochs, *durable)
        assert (read_mark(engine.mark.path)[0], engine.keeper.rows) == (claims, len(history))
        assert dump(server.folder) == expected(tree_of(history[: engine.tree_zxid]))


# ---- opening


def refusal(server, kind=OperatorError, arguments=(), **settings):
    """Return the path that a refused start names. No file stays open, and so none is locked."""
    with pytest.raises(kind) as caught:
        server.open(arguments, **settings)
    assert descriptors(server.folder) == []
    return Path(caught.value.where), caught.value.code


def test_a_new_engine_has_done_nothing_yet(server):
    server.data = server.folder / "a" / "data"
    engine = server.open(begin=False)
    assert (engine.created, engine.full, engine.is_behind, engine.dead) == (True, False, False, "")
    assert (engine.appended_bytes, engine.replayed, engine.recovery_s) == (0, 0, 0)
    assert (engine.notes, engine.must_synchronize, engine.owns_next_tree) == ([], "", False)
    assert (engine.reserve.held, engine.room_bytes > 0, server.measurements > 0) == (True,) * 3
    assert read_mark(engine.mark.path)[0].log_id == engine.log.meta.id
    with pytest.raises(LogFull):
        server.write()
    assert server.open(must_exist=True, accept_log_end=True).given_up.end == 0
    assert engine.needed_above == engine.learners_need_above == MAX_ZXID
    assert server.open({"archives": None}, **MEMBER).replayed == 0


def test_a_start_uses_a_directory_that_another_program_creates_at_that_moment(server, monkeypatch):
    real = os.mkdir
    with monkeypatch.context() as patch:
        patch.setattr(os, "mkdir", lambda *arguments: [real(*arguments), real(*arguments)])
        assert server.open().created


def test_a_start_is_refused_for_its_directories(server, monkeypatch):
    assert refusal(server, must_exist=True) == (server.logs / "transactions.db", "data_removed")
    assert refusal(server, create_folders=False) == (server.data, "directory_missing")
    server.data.touch()
    assert refusal(server)[0] == server.data
    server.data.unlink(), server.data.mkdir(), server.logs.mkdir()
    lock = DirectoryLock(server.logs)
    with pytest.raises(OperatorError, match=f"{server.logs}: "):
        Engine(server.data, server.logs, SMALL, effects_of=effects_of)
    lock.release()
    server.logs = server.data / ".." / "data"
    server.open(create_folders=False)
    server.close()
    answers, is_dir = [False], Path.is_dir  # another process creates the directory meanwhile
    monkeypatch.setattr(Path, "is_dir", lambda path: answers.pop() if answers else is_dir(path))
    server.open()


@pytest.mark.parametrize("name", ["log/transactions.db", "data/tree-1.db"])
def test_the_index_of_each_wal_is_checked_before_the_file_is_opened(server, monkeypatch, name):
    server.open(), server.close()
    real = os.open

    def refuse(path, *arguments):
        return failing(errno.EIO)() if str(path).endswith(f"{name}-shm") else real(path, *arguments)

    monkeypatch.setattr(os, "open", refuse)
    assert refusal(server)[0] == server.folder / name


def test_a_start_replays_with_progress_and_closes_the_files_if_that_fails(server):
    server.open(), server.write(256)

    def damaged(reader):
        raise apsw.CorruptError

    assert refusal(server, TreeDamaged, {"effects_of": damaged})[0] == server.logs
    steps = []

    def progress(*counts):
        steps.append(counts)
        server.now += 3

    engine = server.open({"progress": progress})
    assert (engine.replayed, engine.committed, engine.recovery_s) == (256, 256, 3)
    assert (steps, engine.request_flush(60.0)) == ([(256, 256)], 256)


def test_a_member_replays_what_is_committed_before_it_ends_all_sessions(server):
    engine, steps = server.open(**MEMBER), []
    server.write(300), engine.commit(256), engine.record_committed(0.0)
    (server.data / END_SESSIONS_NAME).touch()
    engine = server.open({"progress": lambda *counts: steps.append(counts)}, **MEMBER)
    assert (engine.replayed, engine.tree_zxid, steps) == (256, 256, [(256, 256)])


def test_a_start_reports_the_progress_of_conversions(server, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(formats, "TREE", 1)
        server.open(), server.write(1, 200), server.close(flushes=True)
    steps = []
    engine = server.open({"migrating": lambda *counts: steps.append(counts)})
    assert engine.migration.old_format == 1
    assert steps


def test_a_start_reports_that_it_is_checking_an_old_copy_of_the_tree_file(server):
    path, steps = server.open().tree.path, []
    server.write(), server.close(flushes=True)
    old = path.read_bytes()
    server.open(), server.write(2), server.close(flushes=True)
    path.write_bytes(old)
    assert server.open({"progress": lambda *counts: steps.append(counts)}).replayed == 2
    assert steps[0] == (0, 2)


def test_a_start_on_a_full_disk_tries_once_more_without_the_reserve(server, monkeypatch):
    server.open(), server.write(256), server.close()
    steps, failures, real = [], [], os.open

    def open_file(path, *arguments):
        if str(path).endswith("-shm") and (steps or (server.logs / "reserve").exists()):
            failures.append(path)
            raise OSError(errno.ENOSPC, "no room")
        return real(path, *arguments)

    monkeypatch.setattr(os, "open", open_file)
    monkeypatch.setattr(os, "posix_fallocate", failing(errno.ENOSPC))
    engine = server.open({"progress": lambda *counts: steps.append(counts)}, begin=False)
    assert (len(failures), steps, engine.full) == (1, [(256, 256)], True)
    assert read_limit(server.data) is not None, "the volume refuses the space that it calls free"
    with pytest.raises(DiskFull):
        server.open()
    assert len(failures) == 2, "without a reserve, there is no second attempt"


def test_a_full_disk_during_the_replay_releases_the_reserve_too(server, monkeypatch):
    """What only the first attempt has seen or done is still reported."""
    with monkeypatch.context() as patch, armed("recovery.replayed=enospc"):
        patch.setattr(formats, "TREE", 1)
        server.logs.mkdir(), (server.logs / "reserve").touch()
        assert server.open().created
    server.write(3), server.engine.log.db.execute("DELETE FROM txn WHERE zxid = 3")
    monkeypatch.setattr(os, "posix_fallocate", failing(errno.ENOSPC))
    with armed("recovery.replayed=enospc"):
        engine = server.open(begin=False, accept_log_end=True)
    assert (engine.replayed, engine.full, engine.created) == (2, True, False)
    assert (engine.given_up.promised, len(engine.notes), engine.migration.old_format) == (3, 1, 1)
    engine.reserve.path.touch()
    with armed("recovery.replayed=eio"):
        assert refusal(server) == (server.logs, "cannot_open")


def test_an_exhausted_quota_during_the_replay_releases_the_reserve_too(server):
    server.open(), server.write(3), server.close()
    server.faults.arm("write", "tree-1.db-wal", "quota")
    assert server.open(vfs="faulty", configuration="servers").replayed == 3
    assert server.faults.hits > 1


def test_a_start_stores_the_settings_the_configuration_and_a_digest_durably(server, monkeypatch):
    engine = server.open()
    engine.tree.set_digest(0)
    server.close()
    monkeypatch.setattr(time, "time", lambda: 1234.5)
    with system_calls("fdatasync") as calls:
        engine = server.open(configuration="servers", configuration_version=9, **MEMBER)
    data, stat, _ = dump(server.folder)["/zookeeper/config"]
    assert (data, int.from_bytes(stat[8:16]), int.from_bytes(stat[24:32])) == (
        b"servers",
        9,
        1234500,
    )
    assert (read_meta(engine.tree.db)["member"], engine.tree.digest) == (1, Model().digest)
    assert calls[-1] == ("fdatasync", "tree-1.db-wal")


def test_new_settings_reach_the_log_and_the_tree(server):
    engine, settings = server.open(), replace(SMALL, log_retain=5)
    engine.reconfigure(settings)
    assert engine.settings is engine.keeper.settings is engine.tree.settings is settings


# ---- replays of a member


def restarted_member(server, count, size, **settings):
    """Restart a member whose log has `count` rows of `size` bytes that its tree file lacks."""
    engine, zxids = server.open(**MEMBER), range(1, count + 1)
    head = bytes(12), bytes(8) + b"\xff" * 4 + bytes(size - 32)  # error transactions
    engine.append_rows([(zxid, zxid.to_bytes(8).join(head)) for zxid in zxids])
    server.model.zxid = count
    return server.open(**MEMBER, **settings)


@pytest.mark.parametrize(
    ("count", "size", "is_long"),
    [(10_000, 36, True), (9_999, 36, False), (16, MIB, True), (16, MIB - 1, False)],
)
def test_a_replay_is_long_from_10000_transactions_or_16_mb(server, count, size, is_long):
    engine = restarted_member(server, count, size)
    engine.commit(1)
    assert (engine.work(0.0), engine.tree.taken) == (False, 0 if is_long else 1)


def test_a_long_replay_is_not_delayed_for_a_fuzzy_tree(server):
    restarted_member(server, 10_000, 36).tree.set_fuzzy(1)
    engine = server.open(**MEMBER)
    engine.commit(1), engine.work(0.0)
    assert engine.tree.taken == 1


@pytest.mark.parametrize("end", ["delay", "interval", "request", "rows", "snapshot"])
def test_what_ends_the_delay_of_a_long_replay(server, end):
    engine = restarted_member(server, 10_000, 36, flush_interval_s=3 if end == "interval" else 30)
    engine.commit(2)
    server.write(1, 3 * MIB if end == "delay" else 0)
    assert not engine.is_congested()
    engine.work(2.5 if end == "interval" else 9.5)
    assert engine.tree.taken == 0
    if end == "request":
        assert engine.request_flush(60.0) == 2
    elif end == "rows":
        engine.append_rows(rows := rows_of(server.txns()))
        engine.add_pending(rows)
    elif end == "snapshot":
        server.next_tree(Model(), 1)
        engine.switch_generation(1, None, rows_of(server.txns()))
        engine.commit(2)
    engine.work({"delay": 10.0, "interval": 3.0}.get(end, 0.0))
    assert engine.tree.taken == 2
    engine.commit(engine.durable)
    assert engine.request_flush(60.0) == (1 if end == "snapshot" else 2)


def test_a_member_that_may_lack_transactions_replays_none_until_a_snapshot(server):
    engine = server.open(**MEMBER)
    server.write(2), engine.log.mark_incomplete()
    engine = server.open(**MEMBER)
    engine.commit(2), server.work()
    assert (bool(engine.must_synchronize), engine.tree.taken) == (True, 0)
    server.next_tree(Model(), 2)
    engine.switch_generation(2)
    assert engine.must_synchronize == ""


def test_appends_wait_for_a_flush_or_a_replay_but_not_while_they_are_refused(server):
    engine = server.open()
    server.write(), engine.fold_recent()
    for spare, is_congested in ((0, False), (-1, True)):
        engine.reconfigure(replace(SMALL, unflushed_bytes=engine.tree.pinned_bytes + spare))
        assert engine.is_congested() is is_congested
    engine.accepting = False
    assert engine.is_congested() is False
    engine = server.open(**MEMBER)
    server.write(1, 3 * MIB)
    assert engine.is_congested() is True


@pytest.mark.parametrize("with_effects", [True, False])
def test_only_durable_transactions_are_queued_for_the_tree(server, with_effects):
    engine, txns = server.open(**MEMBER), server.txns(3)
    add = engine.add_effects if with_effects else lambda txns: engine.add_pending(rows_of(txns))
    add([]), add(txns)
    engine.append_rows(rows_of(txns[:2]))
    add(txns)
    server.model = tree_of(txns[:2])
    engine.append([server.model.create("/instead")])
    engine.commit(3), server.close(flushes=True)
    assert dump(server.folder) == expected(server.model)


def test_a_truncated_transaction_never_reaches_the_tree(server):
    engine, txns = server.open(**MEMBER), server.txns(3)
    engine.append(txns), engine.truncate(2)
    server.model = tree_of(txns[:2])
    engine.append([server.model.create("/instead")])
    engine.commit(3), server.close(flushes=True)
    assert dump(server.folder) == expected(server.model)


def test_recent_batches_are_folded_at_once_except_the_last_and_behind_a_replay(server):
    engine = server.open()
    for _ in range(4):
        server.write()
    engine.fold_recent()
    assert (engine.tree.taken, engine.work(0.0), engine.tree.taken) == (3, False, 4)
    server.write(), server.write()
    assert (engine.work(0.0), engine.tree.taken) == (True, 5)
    engine = server.open(**MEMBER)
    engine.commit(6), engine.fold_recent()
    assert engine.tree.taken == 0


# ---- the mark's committed zxid


def test_a_members_committed_zxid_is_durable_after_two_seconds(server):
    engine = server.open(**MEMBER)
    server.write(9)
    steps = [(0, 1, 1), (1.5, 2, 0), (2, 2, 1), (3.5, 3, 0), (4, 3, 1), (9, 3, 0), (10.5, 4, 0)]
    for now, committed, syncs in [*steps, (11, 4, 1), (20, 5, None)]:
        is_new = committed != engine.committed
        engine.commit(committed)
        if syncs is None:  # the tree file has it
            server.flush()
        with system_calls("fdatasync", "pwrite") as calls:
            engine.record_committed(now)
        assert calls.count(MARK_SYNC) == (syncs or 0)
        assert len(calls) == (0 if syncs is None else syncs + is_new)


@pytest.mark.parametrize("settings", [{}, MEMBER | {"force_sync": False}])
def test_other_servers_do_not_sync_the_mark(server, settings):
    engine = server.open(**settings)
    engine.commit(server.write())
    with system_calls("fdatasync") as calls:
        engine.record_committed(100.0)
    assert calls == []


def test_a_full_disk_at_the_marks_sync_only_suspends_writes(server, monkeypatch):
    engine = server.open(**MEMBER)
    engine.commit(server.write())
    monkeypatch.setattr(os, "fdatasync", failing(errno.ENOSPC))
    engine.record_committed(100.0)
    assert (engine.full, engine.dead) == (True, "")


# ---- snapshots of a leader


def test_a_leaders_snapshot_replaces_everything_in_one_durable_step(server):
    readers = []
    spy = {"effects_of": lambda reader: readers.append(reader) or effects_of(reader)}
    server.open(**MEMBER), server.write(7)
    engine = server.open(spy, configuration="servers", **MEMBER)
    engine.commit(6), engine.record_committed(9.0), server.work()
    version, measurements, engine.owns_next_tree = engine.tree_version, server.measurements, True
    server.now = 0.25
    server.next_tree(Model(), 0)
    txns = server.txns(3)
    with system_calls("fdatasync") as calls:
        engine.switch_generation(0, (5, 4), rows_of(txns[2:]), 2, [rows_of(txns[:2])])
    assert (engine.durable, engine.committed, engine.epochs, engine.generation) == (3, 0, (5, 4), 2)
    assert (engine.tree_version, engine.keeper.rows, calls[-1]) == (version + 1, 3, MARK_SYNC)
    assert (engine.owns_next_tree, engine.lost(), engine.request_flush(0.0)) == (False, {}, 0)
    assert read_mark(engine.mark.path)[0].generation == read_meta(engine.tree.db)["fuzzy_upto"] == 2
    assert not [name for name in descriptors(server.folder) if name.startswith("tree-1")]
    assert not tree_path(server.data, 1).exists()
    engine.commit(1)
    with system_calls("fdatasync") as calls:
        engine.record_committed(20.0)
    engine.commit(3), server.flush()
    assert (calls, server.measurements) == ([MARK_SYNC], measurements + 1)
    found, wanted = dump(server.folder), expected(server.model)
    assert found.pop("/zookeeper/config")[0] == b"servers"
    assert found.items() <= wanted.items()
    assert len(found) == len(wanted) - 1


@pytest.mark.parametrize("point", ["other zxid", "log.truncate"])
def test_a_snapshot_that_is_not_installed_is_removed_by_the_next_incarnation(server, point):
    engine = server.open(**MEMBER)
    server.next_tree(Model(), 5)
    engine.owns_next_tree = True
    if point == "other zxid":
        with pytest.raises(TreeDamaged, match="tree-2") as caught:
            engine.switch_generation(6)
        assert caught.value.code == "files_mismatch"
    else:
        with armed(f"{point}=enospc"), pytest.raises(LogFull, match=point):
            engine.switch_generation(5)
    assert not [name for name in descriptors(server.folder) if name.startswith("tree-2")]
    with armed("log.incarnation=enospc"), pytest.raises(LogFull):
        engine.open_incarnation()
    assert tree_path(server.data, 2).exists(), "the log might still name the file"
    assert engine.open_incarnation() == 3
    assert [path.name for path in server.data.glob("tree-*.db")] == ["tree-1.db"]
    assert engine.open_incarnation() == 4


def test_an_exhausted_quota_at_the_installation_of_a_snapshot_is_a_full_disk(server):
    engine = server.open(vfs="faulty", **MEMBER)
    server.next_tree(Model(), 5)
    server.faults.arm("write", "tree-2.db-wal", "quota")
    with pytest.raises(LogFull, match=os.strerror(errno.EDQUOT)):
        engine.switch_generation(5, fuzzy_upto=6)
    assert (engine.generation, engine.dead) == (1, "")


def offered_tree(server, path):
    """Restart a member whose 130 znodes are only in its log. A leader's snapshot has `path`."""
    server.open(**MEMBER), server.write(130)
    engine = server.open(**MEMBER)
    engine.commit(130)
    (leaders := Model()).create(path)
    server.next_tree(leaders, 200)
    return engine


@pytest.mark.parametrize(("path", "is_unrelated"), [("/0", False), ("/other", True)])
def test_a_leaders_snapshot_is_compared_with_znodes_that_are_only_in_the_log(
    server, monkeypatch, path, is_unrelated
):
    engine, beats, ticks = offered_tree(server, path), [], iter(range(10**6))
    monkeypatch.setattr(time, "monotonic", lambda: next(ticks))
    assert engine.is_next_tree_unrelated(lambda: beats.append(engine.tree.taken)) is is_unrelated
    assert beats == [64, 128, 130]
    engine.append([Model(zxid=130).error()]), engine.commit(131)
    assert engine.is_next_tree_unrelated(pytest.fail) is is_unrelated
    assert engine.tree_zxid == 130, "a tree file with znodes is compared without a replay"


@pytest.mark.parametrize("damaged", ["log", "tree"])
def test_damaged_data_is_no_reason_to_refuse_a_leaders_snapshot(server, damaged):
    engine = offered_tree(server, "/other")
    if damaged == "log":
        engine.log.db.execute("UPDATE txn SET crc = crc + 1 WHERE zxid = 100")
    else:
        server.flush(), engine.tree.db.execute("UPDATE node SET data = x'01' WHERE name = '0'")
    assert engine.is_next_tree_unrelated(lambda: None) is False


def test_the_old_tree_is_removed_only_after_the_switch(server):
    engine = server.open(**MEMBER)
    server.next_tree(Model(), 5)
    with armed("generation.switched=eio"), pytest.raises(OSError, match="switched"):
        engine.switch_generation(5)
    assert (engine.generation, tree_path(server.data, 1).exists()) == (2, True)
    gc.collect()  # closes the new tree, as the end of the process would


@pytest.mark.parametrize("tick_s", [0, 1])
def test_a_rescue_copies_the_tree_with_the_whole_log_and_beats_each_second(server, tick_s):
    engine, beats = server.open(**MEMBER), []
    server.write(130)
    free, server.free = server.free, 0
    with pytest.raises(OperatorError):
        engine.rescue(pytest.fail)
    server.free = free
    ticks = iter(range(10**6))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "monotonic", lambda: tick_s * next(ticks))
        path = engine.rescue(lambda: beats.append((engine.tree.taken, engine.tree.synced)))
    assert beats == [(64, 0), (128, 0)] * tick_s + [(130, 130)] * 2
    with closing(TreeReader(path)) as reader:
        assert (reader.zxid, path.name) == (130, "snapshot.82.zkd")


# ---- failures


def test_an_incarnation_forgets_the_last_one_and_renews_the_reserve(server):
    engine, staged = server.open(), server.logs / "transactions.db-staged"
    engine.learners_need_above = 0
    StagedRows(server.logs).add([], is_first=True)
    engine.reserve.release()
    assert (engine.open_incarnation(), engine.learners_need_above) == (2, MAX_ZXID)
    assert (staged.exists(), engine.reserve.held) == (False, True)


@pytest.mark.parametrize(("reserve", "beside"), [(4096, MIB), (4 * MIB + 7, MIB + 1)])
def test_a_full_disk_suspends_writes_until_more_than_the_reserve_is_free(server, reserve, beside):
    engine = server.open(reserve_bytes=reserve)
    server.write(), engine.fold_recent(), server.fail(apsw.FullError("no room"))
    for text in ("no room", str(server.logs)):
        with pytest.raises(LogFull, match=text):
            engine.append([Model(zxid=1).create("/a")])
    assert (engine.full, engine.reserve.held, engine.keeper._next) == (True, False, 0)
    server.work()
    assert engine.tree_zxid == 1, "only what the tree file has can be purged"
    server.free = reserve + beside - 1
    with pytest.raises(LogFull):
        engine.open_incarnation()
    server.free += 1
    engine.open_incarnation()
    assert (engine.full, engine.reserve.held, server.write()) == (False, True, 2)


def test_an_exhausted_quota_suspends_writes_and_the_volumes_are_measured_at_once(server):
    engine = server.open(vfs="faulty")
    server.work(), server.faults.arm("write", "transactions.db-wal", "quota")
    with pytest.raises(LogFull, match=os.strerror(errno.EDQUOT)):
        server.write()
    before = server.measurements
    engine.work(0.0)
    assert (engine.full, engine.dead, server.measurements) == (True, "", before + 1)


def test_a_full_disk_at_a_flush_suspends_writes_and_the_next_incarnation_retries(server):
    engine = server.open(vfs="faulty")
    server.write(), server.faults.arm("write", "tree-1.db-wal", "full"), server.flush()
    assert (engine.full, engine.accepting, engine.tree_zxid) == (True, False, 0)
    engine.open_incarnation(), server.work()
    assert engine.tree_zxid == 1


@pytest.mark.parametrize(
    ("error", "state", "kind"),
    [
        (FileNotFoundError("cause"), "removed", FilesLost),
        (apsw.CantOpenError("cause"), "removed", FilesLost),
        (FileNotFoundError("cause"), "", LogFailed),
        (apsw.IOError("cause"), "removed", LogFailed),
        (apsw.FullError("cause"), "in a transaction", LogFailed),
    ],
)
def test_how_an_error_of_a_write_is_reported(server, error, state, kind):
    engine = server.open()
    if state == "removed":
        engine.tree.path.unlink()
    elif state:
        engine.log.db.execute("BEGIN")
    server.fail(type(error)(*error.args))
    with pytest.raises(LogFailed, match="cause") as caught:
        server.write()
    assert (type(caught.value), engine.accepting) == (kind, False)
    assert (type(error).__name__ in engine.dead) is (kind is LogFailed)


@pytest.mark.parametrize("place", ["log.after-commit", "mark", "epochs", "work"])
def test_a_failed_write_ends_all_writes_and_keeps_the_wals(server, monkeypatch, place):
    engine = server.open(log_retain=0)
    server.write(), server.flush(quiet=False), server.write()
    calls = {"epochs": lambda: engine.set_epochs(1, 1), "work": server.flush}
    point = {"epochs": "log.epoch", "work": "log.purge"}.get(place, "log.after-commit")
    with monkeypatch.context() as patch, armed("" if place == "mark" else f"{point}=eio"):
        if place == "mark":
            patch.setattr(os, "pwrite", failing(errno.EIO))
        with pytest.raises(LogFailed, match="Errno 5"):
            calls.get(place, server.write)()
    engine.full, server.free = True, 0
    for call in (server.write, engine.open_incarnation, *calls.values()):
        with pytest.raises(LogFailed, match="Errno 5"):
            call()
    server.close(flushes=True)
    assert database.has_wal(engine.log.path)
    assert database.has_wal(engine.tree.path)


def test_the_fail_points_after_an_append_and_a_truncation_find_them_done(server):
    engine = server.open(**MEMBER)
    with armed("log.after-mark=eio"), pytest.raises(OSError, match="after-mark"):
        server.write(2)
    with armed("log.truncated=eio"), pytest.raises(OSError, match="truncated"):
        engine.truncate(1)
    assert (engine.log.end, read_mark(engine.mark.path)[0].zxid) == (1, 2)


def test_a_full_disk_ends_one_call_of_work(server):
    engine = server.open()
    server.fail(apsw.FullError())
    assert (engine.work(0.0), engine.full, engine.dead) == (False, True, "")


def test_removed_files_are_renewed_or_saved(server):
    server.open(**MEMBER), server.write(3)
    (server.data / "myid").write_text("1")
    engine, beats = server.open(**MEMBER), []
    engine.mark.path.unlink()
    assert engine.check_files() == [engine.mark.path]
    assert read_mark(engine.mark.path)[0].zxid == 3
    engine.commit(3), engine.work(0.0)
    shutil.rmtree(server.data), shutil.rmtree(server.logs)
    assert engine.save(lambda: beats.append(1)) == []
    assert (engine.accepting, engine.halted, bool(beats)) == (False, True, True)
    assert engine.tree._worker._shutdown is engine.keeper._worker._shutdown is True
    assert engine._queue._reader is None
    server.close(flushes=True)
    engine = server.open()
    assert (engine.durable, engine.notes, (server.data / "myid").read_text()) == (3, [], "1")


def test_an_incarnation_remembers_the_small_files_for_a_save(server):
    engine = server.open()
    (server.data / "myid").write_text("1")
    engine.open_incarnation(), (server.data / "myid").unlink(), engine.save(pytest.fail)
    assert (server.data / "myid").read_text() == "1"


def test_a_save_recreates_the_session_key_that_the_leader_has_sent_last(server):
    engine = server.open()
    for secret in ("a" * 64, "b" * 64):
        session_key.write(server.data, SessionKey(secret, in_use=True))
        engine.check_files()
    session_key.discard(server.data), engine.save(pytest.fail)
    assert session_key.read(server.data).secret == "b" * 64


# ---- disk space


def test_the_volumes_are_measured_by_time_and_by_appended_bytes(server):
    engine = server.open()

    def measures(budget_s=0.0):
        before = server.measurements
        engine.work(budget_s)
        return server.measurements - before

    assert [measures(), measures()] == [1, 0]
    assert measures(engine.space.measure_at - server.now) == 1
    txns = server.txns(2)
    engine.append(txns)
    size = sum(len(txn[5]) for txn in txns)
    assert engine.appended_bytes == engine.keeper._new_bytes == size
    server.write(1, engine.space.measure_bytes - size - len(txns[0][5]) - 1)
    assert (engine.appended_bytes, measures()) == (engine.space.measure_bytes - 1, 0)
    engine.appended_bytes += 1
    assert [measures(), measures()] == [1, 0]
    assert engine.space.is_log_needed is False
    engine.learners_need_above = 0
    assert (measures(100.0), engine.space.is_log_needed) == (1, True)


@pytest.mark.parametrize("holder", ["needed_above", "learners_need_above", ""])
def test_the_purge_spares_needed_rows_until_the_log_is_too_large(server, holder):
    engine = server.open(log_retain=0)
    if holder:
        setattr(engine, holder, 2)
    server.write(4), server.flush(), server.write()
    server.now += 0.25
    server.work()
    assert engine.log.meta.purged_to == (2 if holder else 4)
    assert (engine.keeper.backlog_bytes > 0) is (holder == "needed_above")
    for spare in (0, -1):
        engine.keeper.hold_bytes = engine.keeper.used_bytes + spare
        server.work()
        assert engine.log.meta.purged_to == (2 if holder and not spare else 4)


def test_a_busy_log_is_purged_at_twice_its_retention_and_an_idle_one_at_once(server):
    engine = server.open(log_retain=4)
    server.write(8), server.flush(quiet=False)
    server.write(), server.write()
    engine.keeper.rows = 8
    assert (engine.work(0.0), engine.log.meta.purged_to) == (True, 0)
    assert (engine.work(0.0), engine.log.meta.purged_to) == (False, 4)
    engine.keeper.recount(), server.write(3), server.work(quiet=False)
    assert engine.log.meta.purged_to == 8


def test_the_logs_wal_is_checkpointed_when_it_is_full(server):
    engine = server.open(log_values_threshold=0)
    server.write(1, SMALL.log_wal_bytes), server.work()
    assert engine.keeper.checkpoints == 1


def test_a_short_volume_hastens_the_flush(server):
    server.free = 5 * MIB
    engine = server.open()
    server.write(), server.work()
    assert (engine.space.is_short, engine.is_behind) == (True, False)
    for age_s, zxid in ((0.25, 0), (0.25, 1)):
        server.now += age_s
        engine.work(100.0), server.work()
        assert engine.tree_zxid == zxid


def test_an_engine_that_is_behind_flushes_at_once_and_gives_up_old_rows(server):
    server.free = 12 * MIB
    engine = server.open(log_values_threshold=0)
    server.write(1, 4 * MIB), engine.fold_recent(), server.write(), engine.fold_recent()
    engine.work(0.0)
    assert engine.is_behind is True
    server.work()
    assert (engine.tree_zxid, engine.log.meta.purged_to > 0) == (2, True)


def test_a_long_wal_makes_the_flush_due_at_once_on_a_volume_with_room(server):
    server.free = 100 * MIB
    engine = server.open()
    server.write(), engine.fold_recent()
    os.truncate(database.wal_path(engine.log.path), 1 << 30)  # a hole, which takes no memory
    engine.work(0.0)
    assert (engine.is_behind, engine.space.is_short) == (True, False)
    server.work()
    assert engine.tree_zxid == 1


def test_free_pages_are_returned_without_pauses_while_the_engine_is_behind(server):
    engine = server.open(log_values_threshold=0)
    server.write(1, MIB), server.flush(), engine.log.purge(1, 1)
    engine.space.is_ordered, engine.keeper._release_at = True, 1000.0
    assert (engine.work(100.0), engine.keeper.pages.due > 0) == (False, True)
    engine.is_behind = True
    assert engine.work(0.0) is True


def test_work_leaves_the_mark_alone_and_a_replay_does_not_hold_up_the_cut_of_a_wal(server):
    server.open(**MEMBER), server.write(2)
    engine = server.open(**MEMBER)
    engine.commit(1)
    with system_calls("pwrite") as calls:
        engine.work(0.0)
    assert "transactions.mark" not in [call[1] for call in calls]
    assert engine._queue._reader is not None
    engine.tree._begin_cut(), engine.work(0.0)
    assert engine._queue._reader is None


# ---- closing


@pytest.mark.parametrize("dead", ["", "an error"])
def test_a_close_stops_the_trees_thread_before_it_uses_the_connection(server, dead):
    engine = server.open()
    server.write(), server.flush()
    tree, engine.dead = engine.tree, dead

    def job():
        while not tree._halted:
            time.sleep(0.001)
        keeps_wal = tree.db.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, -1)
        return database.has_wal(tree.path), keeps_wal

    seen = tree._worker.submit(job)
    server.close(flushes=True)
    assert seen.result() == (True, 0)


def test_a_close_leaves_everything_in_the_main_files_beside_readers(server):
    server.open(**MEMBER), server.write(3)
    engine = server.open(**MEMBER)
    engine.commit(3), server.work()
    paths = engine.log.path, engine.tree.path
    with (
        closing(apsw.Connection(str(paths[0]))) as log,
        closing(apsw.Connection(str(paths[1]))) as tree,
    ):
        read_meta(log), read_meta(tree)
        engine.close()
        server.engine = None
        assert not any(map(database.has_wal, paths))
    assert read_mark(engine.mark.path)[0].tree_synced == 3


def test_a_close_does_not_checkpoint_moved_files(server):
    server.open()
    server.write()
    moved = server.logs.rename(server.folder / "moved")
    server.close(flushes=True)
    assert database.has_wal(moved / "transactions.db")


@pytest.mark.parametrize("action", ["full", "eio"])
def test_a_close_survives_a_full_disk_and_keeps_the_wals_after_another_error(server, action):
    engine = server.open(vfs="faulty")
    server.write(), server.faults.arm("write", "tree-1.db-wal", action)
    with suppress(apsw.IOError):
        server.close(flushes=True)
        assert action == "full"
    assert ("IOError" in engine.dead) is database.has_wal(engine.log.path) is (action == "eio")
    assert server.open().replayed == 1


# ---- an idle engine


@pytest.mark.parametrize("seed", range(4))
def test_work_does_nothing_before_the_time_that_the_engine_has_named(server, seed):
    """So a loop that sleeps until `work_at` flushes, checkpoints and purges as soon as one that
    polls."""
    chance = random.Random(seed)
    engine = server.open(flush_interval_s=1.0, flush_count=10_000, log_retain=100)
    tree, keeper = engine.tree, engine.keeper

    def state():
        return tree.version, tree.synced, tree.busy, keeper.rows, keeper.checkpoints, keeper.busy

    slept = 0
    for _ in range(3):
        server.write(chance.choice((1, 40, 2500)), chance.choice((0, 300)))
        while engine.work(0.001):
            pass
        for _ in range(150):
            due, before = engine.work_at(), state()
            wait([job for job in (tree._job, keeper._job) if job])
            server.now += 0.02
            sleeps = server.now < due or engine.stays_idle(server.now)
            while engine.work(0.001):
                pass
            assert not sleeps or state() == before
            slept += sleeps
        assert tree.synced == engine.durable
    assert slept > 300


def test_an_engine_whose_log_exceeds_its_share_sleeps_until_the_flush(server):
    server.free = 12 * MIB
    engine = server.open(log_values_threshold=0, **MEMBER)
    server.write(1, 4 * MIB), server.work()
    assert engine.keeper.awaits_flush(engine.tree_zxid)
    assert engine.work_at() > server.now


def test_an_idle_member_wakes_when_the_delay_of_a_long_replay_ends(server):
    engine, began = restarted_member(server, 10_000, 36, flush_interval_s=3.125), server.now
    engine.commit(2), server.work()
    for _ in range(100):
        server.now = max(server.now, engine.work_at())
        if not engine.stays_idle(server.now):
            server.work()
        if engine.tree.taken:
            break
    assert (engine.tree.taken, server.now) == (2, began + 3.125)


def test_an_idle_engine_measures_again_only_if_the_result_can_differ(server):
    engine = server.open()

    def stays_idle():
        server.now = engine.work_at()
        if not (stays := engine.stays_idle(server.now)):
            server.work()
        return stays

    server.work()
    began = server.now
    assert stays_idle()
    assert engine.work_at() == pytest.approx(began + 2 * MEASURE_S)
    for change in (-MIB, -(1 << 31), 1 << 31):
        server.free += change
        assert [stays_idle(), stays_idle()] == [change == -MIB, True]
    engine.learners_need_above = 0
    assert [stays_idle(), stays_idle()] == [False, True]
    server.write(), server.flush()
    server.now += MEASURE_S
    engine.keeper.weigh(engine.needed_above)
    assert not engine.stays_idle(server.now), "the engine's own files have changed"
    server.work()
    engine.space.is_ordered = True
    assert not stays_idle()

    began = server.now
    while stays_idle():
        assert server.now < began + UNCHANGED_S
    server.free = MIB
    assert [stays_idle(), stays_idle()] == [False, False], "a full volume is always measured"
