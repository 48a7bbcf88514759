"""The names of a server's files: what scheduled jobs leave alone, and the way from older names."""

from __future__ import annotations

import fnmatch
import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from storage_model import Model, feed, open_engine

from zkd import testing
from zkd.base import failpoints
from zkd.base.errors import OperatorError
from zkd.storage.files import LOG_NAME, MARK_NAME, OLD_LOG_NAME, OLD_MARK_NAME, find_log, find_mark
from zkd.storage.repair.renaming import rename_old_files
from zkd.storage.txnlog.log import LogReader

JOBS = (
    *("log.*", "*.log", "*log*", "*.log.*", "snapshot.*", "*snapshot*", "snap*", "version-2*"),
    *("*.tmp", "*.temp", "tmp*", "*.bak", "*.old", "*.out", "*.out.*", "*.gz", "*.[0-9]*", "*.pid"),
    *("*~", "core*", "*.hprof", "*.trace", "epoch*", "*Epoch"),
)
"""What jobs match that people have for folders of Apache ZooKeeper: by hand with find and rm,
zkCleanup.sh (PurgeTxnLog), logrotate, tmpreaper."""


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
    failpoints.disarm()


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
    with pytest.raises(OperatorError, match="there are two logs") as told:
        rename_old_files(folder)
    assert OLD_MARK_NAME in told.value.mend
