"""A failed sync loses pages. Storage then restarts while other processes keep the files open."""

from __future__ import annotations

import contextlib
import errno
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import apsw
import pytest
from faulty_vfs import faulty
from storage_model import SMALL, Model, dump, expected, open_engine, work_until

from zkd.storage import database
from zkd.storage.engine import Engine
from zkd.storage.errors import LogFailed
from zkd.storage.repair.check import check

IN_ROWS = replace(SMALL, log_values_threshold=0)
"""Large values fill the log's WAL."""
READER = """
import apsw, sys
db = apsw.Connection(sys.argv[1], flags=apsw.SQLITE_OPEN_READONLY)
for line in sys.stdin:
    print(db.execute(line).get, flush=True)
"""
OVERWRITE = "import sys; open(sys.argv[1], 'r+b').write(sys.stdin.buffer.read())"


@contextlib.contextmanager
def held_open(path: Path) -> Iterator[Callable[[str], str]]:
    """Another process has the database open, as a peer or a front-end has; it answers queries."""
    command = [sys.executable, "-c", READER, str(path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:

        def ask(sql: str) -> str:
            assert process.stdin is not None
            assert process.stdout is not None
            process.stdin.write(f"{sql}\n".encode())
            process.stdin.flush()
            return process.stdout.readline().decode().strip()

        assert ask("PRAGMA quick_check") == "ok"
        yield ask


def overwrite(path: Path, content: bytes) -> None:
    """In another process: closing a descriptor here would drop SQLite's locks on the file."""
    subprocess.run([sys.executable, "-c", OVERWRITE, str(path)], input=content, check=True)


def no_room(_: int) -> None:
    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


def grow(engine: Engine, model: Model, count: int) -> None:
    engine.append([model.create(f"/n{model.zxid}", b"x" * 3000) for _ in range(count)])


def fill_and_checkpoint(engine: Engine, model: Model) -> None:
    before = engine.keeper.checkpoints
    grow(engine, model, 30)
    work_until(engine, lambda: engine.keeper.checkpoints > before)


def assert_whole(folder: Path, model: Model) -> None:
    """After a restart, more writes and an orderly stop."""
    engine = open_engine(folder, IN_ROWS)
    engine.open_incarnation()
    assert engine.durable == model.zxid
    for _ in range(3):
        fill_and_checkpoint(engine, model)
    engine.close()
    assert dump(folder) == expected(model)
    assert check(folder / "data", folder / "log") == []


@pytest.mark.parametrize("file", ["log/transactions.db", "data/tree-1.db"])
def test_a_failed_sync_of_the_last_checkpoint_keeps_the_wal(tmp_path: Path, file: str) -> None:
    model = Model()
    with faulty() as faults:
        engine = open_engine(tmp_path, replace(IN_ROWS, vfs="faulty"))
        engine.open_incarnation()
        grow(engine, model, 3)
        faults.arm("sync", file, "eio")
        with pytest.raises(apsw.IOError):
            engine.close()
    assert faults.hits == 1
    assert database.wal_path(tmp_path / file).stat().st_size > 0
    assert_whole(tmp_path, model)


def test_a_failed_checkpoint_of_the_thread_is_noticed_at_the_close(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    engine = open_engine(tmp_path, IN_ROWS)
    engine.open_incarnation()
    grow(engine, Model(), 30)

    def fail(*_: object) -> None:
        raise OSError(errno.EIO, os.strerror(errno.EIO))

    monkeypatch.setattr(os, "fdatasync", fail)
    engine.keeper.checkpoint()
    assert engine.keeper.busy
    engine.keeper.close()
    monkeypatch.undo()
    with pytest.raises(OSError, match="fdatasync"):
        engine.close()
    assert database.wal_path(engine.log.path).stat().st_size > 0


def test_the_last_checkpoint_is_synced_without_force_sync(tmp_path: Path) -> None:
    with faulty() as faults:
        engine = open_engine(tmp_path, replace(IN_ROWS, vfs="faulty", force_sync=False))
        engine.open_incarnation()
        grow(engine, Model(), 3)
        faults.seen.clear()
        engine.close()
    assert [op for op, name in faults.seen if name == "transactions.db"][-1] == "sync"


def test_a_sync_of_the_log_that_fails_for_want_of_room_is_not_repeated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    engine = open_engine(tmp_path, IN_ROWS)
    engine.open_incarnation()
    grow(engine, Model(), 30)
    monkeypatch.setattr(os, "fdatasync", no_room)
    with pytest.raises(LogFailed):
        work_until(engine, lambda: engine.full)
    monkeypatch.undo()
    engine.close()


@pytest.mark.parametrize("shared", [True, False], ids=["member", "standalone"])
def test_pages_that_a_failed_sync_of_the_log_has_lost_are_copied_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, shared: bool
) -> None:
    open_engine(tmp_path, IN_ROWS).close()
    path, model = tmp_path / "log" / "transactions.db", Model()
    on_disk = path.read_bytes()
    with held_open(path) if shared else contextlib.nullcontext():
        engine = open_engine(tmp_path, IN_ROWS)
        engine.open_incarnation()
        grow(engine, model, 30)

        def lose_pages(_: int) -> None:
            overwrite(path, on_disk.ljust(path.stat().st_size, b"\0"))
            raise OSError(errno.EIO, os.strerror(errno.EIO))

        monkeypatch.setattr(os, "fdatasync", lose_pages)
        with pytest.raises(LogFailed):
            work_until(engine, lambda: False)
        monkeypatch.undo()
        engine.close()
        assert_whole(tmp_path, model)


@pytest.mark.parametrize("evicted", [True, False], ids=["evicted", "in the page cache"])
def test_a_flush_of_the_tree_that_a_failed_sync_has_lost_is_made_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, evicted: bool
) -> None:
    """The disk has zeros in place of the new frames. The page cache shows the frames until it is
    dropped, and writes them only if they are changed again."""
    open_engine(tmp_path, IN_ROWS).close()
    path, model = tmp_path / "data" / "tree-1.db", Model()
    wal = database.wal_path(path)
    with held_open(path) as ask:
        engine = open_engine(tmp_path, replace(IN_ROWS, flush_interval_s=0.0))
        engine.open_incarnation()
        synced = wal.read_bytes()
        grow(engine, model, 3)
        monkeypatch.setattr(os, "fdatasync", no_room)
        with pytest.raises(LogFailed):
            work_until(engine, lambda: False)
        monkeypatch.undo()
        engine.close()
        seen = ask("SELECT count(*) FROM node")
        on_disk = bytearray(synced.ljust(wal.stat().st_size, b"\0"))
        pwrite = os.pwrite

        def is_wal(fd: int) -> bool:
            return os.path.samestat(os.fstat(fd), wal.stat())

        def write(fd: int, data: bytes, at: int) -> int:
            if is_wal(fd):
                on_disk[at : at + len(data)] = data
            return pwrite(fd, data, at)

        def drop_cache(fd: int, *_: int) -> None:
            if is_wal(fd):
                overwrite(wal, bytes(on_disk))

        if evicted:
            overwrite(wal, bytes(on_disk))
        with monkeypatch.context() as patch:
            patch.setattr(os, "pwrite", write)
            patch.setattr(os, "posix_fadvise", drop_cache)
            engine = open_engine(tmp_path, IN_ROWS)
        if not evicted:
            assert ask("SELECT count(*) FROM node") == seen, "readers lose nothing that they saw"
        engine.close()
        assert_whole(tmp_path, model)
        assert ask("PRAGMA integrity_check") == "ok"
