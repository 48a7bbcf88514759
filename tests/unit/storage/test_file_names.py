"""A server's files: their names, older names, lost files, and abandoned temporary files."""

from __future__ import annotations

import fnmatch
import os
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from storage_model import Model, feed, open_engine

from tests.harness.errors import raises
from zkd import testing
from zkd.base import failpoints
from zkd.ops.archive.store import FolderStore
from zkd.ops.snapshots import taking as snapshots
from zkd.storage.files import LOG_NAME, MARK_NAME, OLD_LOG_NAME, OLD_MARK_NAME, find_log, find_mark
from zkd.storage.repair.presence import Presence, touch_live_files
from zkd.storage.repair.renaming import rename_old_files
from zkd.storage.txnlog.log import LogReader
from zkd.storage.unfinished import claimed

JOBS = (
    *("log.*", "*.log", "*log*", "*.log.*", "snapshot.*", "*snapshot*", "snap*", "version-2*"),
    *("*.tmp", "*.temp", "tmp*", "*.bak", "*.old", "*.out", "*.out.*", "*.gz", "*.[0-9]*", "*.pid"),
    *("*~", "core*", "*.hprof", "*.trace", "epoch*", "*Epoch"),
)
"""What jobs match that people have for folders of Apache ZooKeeper: by hand with find and rm,
zkCleanup.sh (PurgeTxnLog), logrotate, tmpreaper."""

DAY_S = 86_400

HIDDEN = 999_999_999
"""The ID of a process that /proc does not show, as with ProtectProc=invisible or in a container."""


def test_no_file_of_a_running_server_is_one_that_cleaning_jobs_remove() -> None:
    with testing.server() as server:
        server.client().create("/a")
        names = {path.name for path in server.data_dir.iterdir()}
        assert {LOG_NAME, f"{LOG_NAME}-wal", MARK_NAME, "tree-1.db", "zkd.lock"} <= names
        matched = {(name, job) for name in names for job in JOBS if fnmatch.fnmatch(name, job)}
        assert not matched


@pytest.fixture(name="folder")
def _folder(tmp_path: Path) -> Iterator[Path]:
    """A killed server's log under its old names, with 20 transactions in its WAL."""
    engine = open_engine(tmp_path)
    engine.open_incarnation()
    model = Model()
    feed(engine, [model.create(f"/n{i}", b"x") for i in range(20)])
    folder = tmp_path / "old"
    folder.mkdir()
    for new, old in ((LOG_NAME, OLD_LOG_NAME), (MARK_NAME, OLD_MARK_NAME)):
        for suffix in ("", "-wal", "-shm"):
            source = tmp_path / "log" / (new + suffix)
            if source.exists():
                (folder / (old + suffix)).write_bytes(source.read_bytes())
    engine.close()
    yield folder
    failpoints.arm("")


def end_of(folder: Path) -> int:
    log = LogReader(find_log(folder))
    try:
        return log.last()
    finally:
        log.close()


def without_links(*_: object) -> None:
    raise PermissionError(1, "no second names here")


@pytest.mark.parametrize("links", [True, False])
@pytest.mark.parametrize("point", ["names.beside", "names.renamed"])
def test_a_renaming_that_ends_anywhere_is_finished_by_the_next_start(
    folder: Path, point: str, links: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not links:
        monkeypatch.setattr(os, "link", without_links)
    mark = find_mark(folder).read_bytes()
    failpoints.arm(f"{point}=eio")
    with pytest.raises(OSError, match=point):
        rename_old_files(folder)
    assert end_of(folder) == 20
    assert find_mark(folder).read_bytes() == mark
    rename_old_files(folder)
    assert {path.name.removesuffix("-shm") for path in folder.iterdir()} == {
        LOG_NAME,
        f"{LOG_NAME}-wal",
        MARK_NAME,
    }
    assert end_of(folder) == 20
    assert find_mark(folder).read_bytes() == mark


def test_of_two_logs_none_is_chosen(folder: Path) -> None:
    (folder / LOG_NAME).write_bytes((folder / OLD_LOG_NAME).read_bytes())
    with raises("two_logs", OLD_LOG_NAME, LOG_NAME) as told:
        rename_old_files(folder)
    assert OLD_MARK_NAME in told.value.mend


def replace(path: Path) -> None:
    path.with_name("other").touch()
    path.with_name("other").rename(path)


def move(path: Path) -> None:
    path.parent.rename(path.parent.with_name("elsewhere"))


@pytest.mark.parametrize(("act", "now"), [(Path.unlink, ""), (replace, ""), (move, "elsewhere/a")])
def test_a_lost_name_is_noticed(tmp_path: Path, act: Callable[[Path], None], now: str) -> None:
    path = tmp_path / "folder" / "a"
    path.parent.mkdir()
    with path.open("w"):
        presence = Presence([path])
        assert presence.lost() == []
        act(path)
        assert presence.lost() == [path]
        assert presence.moved_to(path) == (str(tmp_path / now) if now else "")


def test_another_inode_of_the_same_open_file_is_no_loss(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Some network file systems number a file anew when they have forgotten it."""
    path = tmp_path / "a"
    with path.open("w"):
        presence = Presence([path])
        monkeypatch.setattr("zkd.storage.repair.presence.identity", lambda path: (1, 2))
        assert presence.lost() == []


def test_old_files_that_are_used_get_the_present_time(tmp_path: Path) -> None:
    now = time.time()
    ages = {
        "transactions.db": (3 * DAY_S, 0),
        "session.key": (30 * DAY_S, 0),
        "tree-7.db-wal": (600, 600),
        "snapshots/snapshot.5.zkd": (9 * DAY_S, 9 * DAY_S),
        "notes": (9 * DAY_S, 9 * DAY_S),
    }
    (tmp_path / "snapshots").mkdir()
    for name, (age_s, _) in ages.items():
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (now - age_s, now - age_s))
    touch_live_files([tmp_path])
    for name, (_, after_s) in ages.items():
        assert now - (tmp_path / name).stat().st_mtime == pytest.approx(after_s, abs=60)


@pytest.mark.parametrize(
    ("name", "clean"),
    [
        ("snapshot.5.zkd-%d.tmp", snapshots.remove_interrupted),
        (".tree.%d.part", lambda folder: FolderStore(folder).remove_partial()),
    ],
)
def test_only_files_without_a_writer_are_removed(
    tmp_path: Path, name: str, clean: Callable[[Path], object]
) -> None:
    live, killed, unlocked = name % HIDDEN, name % os.getpid(), name % 1
    kept = {"notes.tmp", live, f"{live}-journal"}
    with claimed(tmp_path / live):
        for one in (*kept, killed, f"{killed}.lock", f"{killed}-journal", unlocked):
            (tmp_path / one).touch()
        clean(tmp_path)
        assert {path.name for path in tmp_path.iterdir()} == {*kept, f"{live}.lock"}
    clean(tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == ["notes.tmp"]


def test_a_store_claims_the_file_that_it_writes(tmp_path: Path) -> None:
    def chunks() -> Iterator[bytes]:
        yield b"all "
        FolderStore(tmp_path).remove_partial()
        yield b"of it"

    FolderStore(tmp_path).put("file", chunks())
    assert {path.name: path.read_bytes() for path in tmp_path.iterdir()} == {"file": b"all of it"}


@pytest.mark.needs("root")
def test_the_servers_user_can_test_the_lock_of_root(tmp_path: Path) -> None:
    os.chown(tmp_path, 65534, 65534)
    with claimed(tmp_path / "file"):
        assert (tmp_path / "file.lock").stat().st_uid == 65534
