"""Large transactions in value files: reading, purging, faults, damage and moved files."""

from __future__ import annotations

import errno
import fnmatch
import os
import random
import shutil
from contextlib import closing
from dataclasses import replace

import apsw
import pytest
from storage_model import SMALL, Model, dump, expected, open_engine
from test_file_names import JOBS
from test_undo import kept, replaced, undone

from tests.harness.errors import assert_facts, matches, raises
from zkd.base import failpoints
from zkd.storage.errors import FilesLost, LogBehind, LogFailed, LogFull
from zkd.storage.files import LOG_NAME, value_files, value_path
from zkd.storage.repair.check import check
from zkd.storage.snapshots.restore import ExistingData
from zkd.storage.txnlog import values
from zkd.storage.txnlog.log import MAX_ZXID, LogReader
from zkd.storage.txnlog.scan import ZkdLog

LAZY = replace(SMALL, flush_interval_s=3600.0, log_values_threshold=4000)
OFF = replace(LAZY, log_values_threshold=0)


class Scene:
    """An engine whose transactions 2, 3 and 5, 6 and 8, 9 are in three value files."""

    def __init__(self, folder):
        self.folder, self.model, self.rows = folder, Model(), []
        self.engine = open_engine(folder, LAZY)
        self.engine.open_incarnation()
        self.log = self.engine.log
        self.snapshot = kept(folder)
        for _ in range(3):
            self.write(10, 3000, 3000)
        self.paths = [file.path for file in self.log.values.files.values()]

    def write(self, *sizes):
        model = self.model.copy()
        txns = [model.create(f"/n{model.zxid}", random.randbytes(size)) for size in sizes]
        self.engine.append(txns)
        self.model = model
        self.rows += [(txn[0], txn[5]) for txn in txns]

    def kill(self):
        if self.engine is not None:
            self.engine.dead = "killed"
            self.engine.close()
        self.engine = None

    def reader(self):
        return closing(LogReader(self.log.path))

    def state(self):
        """The log's format, and the number of value files."""
        with self.reader() as reader:
            return reader.meta().format, len(value_files(self.folder / "log"))

    def findings(self):
        return [finding.what for finding in check(self.folder / "data", self.folder / "log")]

    def assert_recovers(self, settings=LAZY):
        self.kill()
        open_engine(self.folder, settings).close()
        assert dump(self.folder) == expected(self.model)
        assert self.findings() == []


@pytest.fixture
def scene(tmp_path, monkeypatch):
    monkeypatch.setattr(values, "FILE_BYTES", 6000)
    scene = Scene(tmp_path)
    yield scene
    failpoints.arm("")
    scene.kill()


def scanned(path):
    faults = []
    with closing(ZkdLog(path)) as log:
        return list(log.rows(0, MAX_ZXID, faults.append)), [fault.what for fault in faults]


def assert_reads(reader, rows):
    bodies = [body for _, body in rows]
    assert list(reader.read(0)) == list(reader.backwards(pytest.fail))[::-1] == rows
    assert [reader.body(zxid) for zxid, _ in rows] == bodies
    assert reader.joined(0, MAX_ZXID, 1 << 30) == (0, b"".join(bodies), list(map(len, bodies)))
    assert scanned(reader.path) == (rows, [])


@pytest.mark.parametrize("more", [[10], [90_000], [1024] * 1030], ids=["small", "large", "many"])
def test_all_readers_get_the_transactions(scene, more):
    scene.write(*more)
    with scene.reader() as reader:
        assert_reads(reader, scene.rows)
        assert reader.row_bytes(1, 3) == len(scene.rows[1][1])
        assert len(reader.joined(0, MAX_ZXID, 5000)[2]) == 3
    scene.assert_recovers()


def test_adjacent_transactions_are_read_with_one_call(scene, monkeypatch):
    scene.write(9000, 9000, 9000)
    bodies, sizes, pread = [body for _, body in scene.rows[-3:]], [], os.pread
    monkeypatch.setattr(os, "pread", lambda *given: sizes.append(given[1]) or pread(*given))
    with scene.reader() as reader:
        assert reader.joined(9, MAX_ZXID, 1 << 20) == (9, b"".join(bodies), list(map(len, bodies)))
        assert sizes == [sum(map(len, bodies))]
        assert reader.joined(9, MAX_ZXID, 10_000)[1] == b"".join(bodies[:2])


@pytest.mark.parametrize("damage", ["removed", "short", "changed", "header"])
def test_damage_among_adjacent_transactions_is_found(scene, damage):
    scene.write(9000, 9000, 9000)
    path = list(scene.log.values.files.values())[-1].path
    if damage == "header":
        sql = "UPDATE txn SET body = CAST(x'01' || substr(body, 2) AS BLOB) WHERE zxid = 11"
        scene.log.db.execute(sql)
    elif damage == "changed":
        path.write_bytes(path.read_bytes().replace(b"/n10\0", b"/nnn\0"))
    else:
        path.unlink() if damage == "removed" else os.truncate(path, 10_000)
    zxid = "0xa" if damage == "removed" else "0xb"
    with scene.reader() as reader, raises("log_corrupt", zxid):
        reader.joined(9, MAX_ZXID, 1 << 20)


def test_only_enough_large_bytes_pay_for_a_file(scene):
    scene.write(3000, *[100] * 100)
    assert scene.state() == (3, 3)


def test_a_log_without_syncs_has_no_files(tmp_path):
    with closing(open_engine(tmp_path, replace(LAZY, force_sync=False))) as engine:
        engine.open_incarnation()
        engine.append([Model().create("/a", bytes(100_000))])
    assert not value_files(tmp_path / "log")


def test_a_file_has_the_mode_of_the_log_and_a_name_that_cleaning_jobs_spare(scene):
    scene.log.path.chmod(0o640)
    scene.write(5000)
    (path,) = set(value_files(scene.folder / "log")) - set(scene.paths)
    assert path.stat().st_mode & 0o777 == 0o640
    assert not [job for job in JOBS if fnmatch.fnmatch(path.name, job)]


def test_the_purge_removes_whole_files_and_at_last_the_format(scene):
    for upto, state, large in ((2, (3, 3), 5), (3, (3, 2), 4), (8, (3, 1), 1), (9, (1, 0), 0)):
        assert scene.log.purge(upto, 100) > 0
        assert scene.state() == state
        assert scene.log.values.used_bytes() == large * len(scene.rows[1][1])
    scene.write(5000)
    assert scene.state() == (3, 1)


def test_a_truncated_log_continues_and_a_replaced_log_has_no_files(scene, monkeypatch):
    monkeypatch.setattr(values, "FILE_BYTES", 1 << 20)
    scene.log.truncate(5)
    other = (6, scene.rows[5][1] + bytes(2000))
    scene.log.append([other])
    with scene.reader() as reader:
        assert_reads(reader, [*scene.rows[:5], other])
    scene.log.replace(2, 5, None, [[other]])
    assert scene.state() == (1, 0)
    assert scanned(scene.log.path) == ([other], [])


@pytest.mark.parametrize("how", ["joined", "backwards", "scan"])
def test_a_purge_between_a_query_and_its_files_is_no_damage(scene, monkeypatch, how):
    def purging(folder, number):
        scene.log.purge(6, 100)
        return value_path(folder, number)

    monkeypatch.setattr(values, "value_path", purging)
    rest = scene.rows[6:]
    with scene.reader() as reader:
        if how == "joined":
            assert reader.joined(0, 9, 1 << 20)[:2] == (6, b"".join(body for _, body in rest))
        elif how == "backwards":
            assert list(reader.backwards(pytest.fail)) == rest[::-1]
        else:
            assert scanned(reader.path) == (rest, [])


def test_each_step_is_durable_before_the_next(scene, monkeypatch):
    steps = []
    monkeypatch.setattr(values, "sync_folder", lambda folder: steps.append("name"))
    monkeypatch.setattr(os, "fdatasync", lambda fd: steps.append(os.fstat(fd).st_size))
    scene.log.db.set_commit_hook(lambda: steps.append("commit") or False)
    scene.write(5000)
    assert steps == ["name", len(scene.rows[-1][1]), "commit"]

    def note(cursor, sql, bindings):
        if sql == "COMMIT":
            steps.append((scene.log.db.pragma("synchronous"), scene.paths[0].exists()))
        return True

    scene.log.db.exec_trace = note
    scene.log.purge(3, 100)
    assert steps[3:] == [(2, True), "commit"], "2 is FULL"


def no_space(*_):
    raise OSError(errno.ENOSPC, "no space")


@pytest.mark.parametrize("call", ["fsync", "fdatasync"])
def test_a_failed_sync_is_final_even_on_a_full_disk(scene, monkeypatch, call):
    with monkeypatch.context() as patch:
        patch.setattr(os, call, no_space)
        with pytest.raises(LogFailed):
            scene.write(5000)
    scene.assert_recovers()
    assert scene.state() == (3, 3), "the file without rows is removed"


@pytest.mark.parametrize("point", ["log.values-written", "log.before-commit"])
def test_writes_resume_after_a_full_disk(scene, monkeypatch, point):
    failpoints.arm(f"{point}=enospc")
    with pytest.raises(LogFull):
        scene.write(5000)
    scene.engine.open_incarnation()
    monkeypatch.setattr(os, "pwritev", lambda fd, parts, at: os.pwrite(fd, parts[0][:99], at))
    scene.write(2000, 2500)
    scene.assert_recovers()


@pytest.mark.parametrize("damage", ["removed", "short", "changed", "header"])
def test_a_damaged_file_is_reported_like_a_damaged_row(scene, damage):
    if damage == "header":
        sql = "UPDATE txn SET body = CAST(x'01' || substr(body, 2) AS BLOB) WHERE zxid = 5"
        scene.log.db.execute(sql)
    scene.kill()
    path, facts = scene.paths[1], ["0x5"]
    if damage == "changed":
        path.write_bytes(path.read_bytes().replace(b"/n4\0", b"/nn\0"))
    elif damage != "header":
        path.unlink() if damage == "removed" else os.truncate(path, 100)
        facts.append(path.name)
    [what] = scene.findings()
    assert_facts(what, *facts)
    assert (path.name in what) == (path.name in facts)
    rows, faults = scanned(scene.log.path)
    assert (rows[-3:], faults[0]) == (scene.rows[-3:], what)
    with scene.reader() as reader, raises("log_corrupt", what):
        reader.joined(0, 9, 1 << 20)
    with raises("log_behind", what):
        open_engine(scene.folder, OFF)
    with closing(open_engine(scene.folder, replace(LAZY, accept_log_end=True))) as engine:
        assert (engine.durable, engine.given_up.rows[-1]) == (4, scene.rows[-1])
    assert scene.findings() == []


def test_a_missing_file_below_the_tree_loses_nothing(scene):
    scene.assert_recovers()
    scene.paths[1].unlink()
    open_engine(scene.folder, LAZY).close()
    scene.assert_recovers(replace(LAZY, accept_log_end=True))
    assert scene.state() == (3, 1)


def test_a_file_that_cannot_be_opened_is_not_given_up(scene):
    scene.kill()
    scene.paths[1].unlink()
    scene.paths[1].symlink_to(scene.paths[1])
    with raises("cannot_open"):
        scene.findings()
    with raises("cannot_open"):
        open_engine(scene.folder, replace(LAZY, accept_log_end=True))


def test_a_refused_start_removes_no_file(scene):
    scene.log.db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)
    scene.write(5000)
    scene.kill()
    (scene.folder / "log" / f"{LOG_NAME}-wal").unlink()
    with pytest.raises(LogBehind):
        open_engine(scene.folder, LAZY)
    assert scene.state() == (3, 4)


@pytest.mark.parametrize("what", ["file", "directory", "exchanged"])
def test_files_removed_under_the_engine_are_saved(scene, what):
    folder = scene.folder / "log"
    if what == "file":
        scene.paths[1].unlink()
    elif what == "directory":
        shutil.rmtree(folder)
        with pytest.raises(FilesLost):
            scene.write(5000)
    else:
        shutil.copytree(folder.rename(scene.folder / "old"), folder)
        value_path(folder, 7).touch()
    assert list(scene.log.verify(0)) == scene.rows
    with pytest.raises(FilesLost):
        scene.engine.check_files()
    moved = scene.engine.save(lambda: None)
    assert [len(value_files(found)) for found in moved] == [4] * (what == "exchanged")
    scene.assert_recovers()


def test_restores_and_their_undo_keep_the_files_with_their_log(scene):
    scene.kill()
    replaced(scene.folder, scene.snapshot)
    assert scene.state() == (1, 0)
    assert undone(scene.folder).refusal is None
    assert replaced(scene.folder, scene.snapshot, ExistingData.KEEP_LOG).replayed == 9
    scene.assert_recovers()


def test_a_member_keeps_the_files_of_its_lost_log(scene):
    scene.assert_recovers()
    scene.log.path.unlink()
    open_engine(scene.folder, replace(LAZY, commit_on_append=False, rank=lambda: (0, 3))).close()
    (aside,) = (scene.folder / "log").glob("replaced-*")
    assert len(value_files(aside)) == 3


def test_a_threshold_of_0_stops_new_files_and_keeps_the_others_readable(scene):
    scene.kill()
    scene.engine = open_engine(scene.folder, OFF)
    scene.engine.open_incarnation()
    scene.write(3000, 3000)
    scene.assert_recovers(OFF)
    assert scene.state() == (3, 3)


def test_a_member_keeps_the_files_that_an_older_log_does_not_list(tmp_path):
    member, path = replace(LAZY, commit_on_append=False), tmp_path / "log" / LOG_NAME
    open_engine(tmp_path, member).close()
    older = path.read_bytes()
    with closing(open_engine(tmp_path, member)) as engine:
        engine.open_incarnation()
        engine.append([Model().create("/a", bytes(5000))])
    path.write_bytes(older)
    with closing(open_engine(tmp_path, member)) as engine:
        assert engine.must_synchronize
    assert value_files(path.parent)


def test_a_log_that_is_never_purged_has_no_value_files(tmp_path):
    with closing(open_engine(tmp_path, replace(LAZY, purge=False))) as engine:
        engine.open_incarnation()
        engine.append([Model().create("/a", bytes(5000))])
    assert not value_files(tmp_path / "log")


def test_harmless_damage_does_not_hide_the_loss_of_transactions_that_the_tree_lacks(scene):
    scene.engine.work(1.0)
    scene.engine.tree.flush()
    scene.write(3000, 3000)
    scene.kill()
    scene.paths[0].unlink()
    (finding,) = check(scene.folder / "data", scene.folder / "log")
    assert finding.code == "old_log_corrupt"
    for path in value_files(scene.folder / "log"):
        path.unlink()
    (finding,) = check(scene.folder / "data", scene.folder / "log")
    assert matches(finding, "log_corrupt", "0xa")
