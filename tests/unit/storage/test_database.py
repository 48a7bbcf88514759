"""Connections to SQLite, and writing large amounts to the disk in pieces."""

from __future__ import annotations

import ctypes
import errno
import os
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import apsw
import pytest

from zkd.storage import database, paced_sync
from zkd.storage.paced_sync import PAUSE_MAX_S, PIECE_BYTES, write_back
from zkd.storage.txnlog.log import LogWriter


@pytest.fixture
def fd(tmp_path):
    fd = os.open(tmp_path / "file", os.O_RDWR | os.O_CREAT)
    os.pwrite(fd, bytes(3 * PIECE_BYTES), 0)
    yield fd
    os.close(fd)


@pytest.fixture
def calls(monkeypatch):
    """The ranges that the system is asked to write; it answers with `calls.code`."""
    seen = SimpleNamespace(ranges=[], code=0)

    def sync_file_range(fd, begin, size, flags):
        seen.ranges.append((begin.value, size.value))
        ctypes.set_errno(seen.code)
        return -1 if seen.code else 0

    monkeypatch.setattr(paced_sync, "_libc", SimpleNamespace(sync_file_range=sync_file_range))
    return seen


def test_a_range_is_written_piece_by_piece_to_its_end(fd, calls):
    write_back(fd, 100, 2 * PIECE_BYTES, lambda: 1.0)
    assert calls.ranges == [(100, PIECE_BYTES), (100 + PIECE_BYTES, PIECE_BYTES - 100)]


def test_the_rest_is_left_to_the_sync_when_patience_ends(fd, calls):
    patience = iter([1.0, 0.5, 0.0])
    write_back(fd, 0, 3 * PIECE_BYTES, lambda: next(patience))
    assert len(calls.ranges) == 2


def test_a_system_without_the_call_leaves_all_to_the_sync(fd, calls):
    calls.code = errno.ENOSYS
    write_back(fd, 0, 3 * PIECE_BYTES, lambda: 1.0)
    assert len(calls.ranges) == 1


def test_an_error_of_the_disk_is_an_error_of_the_sync(tmp_path: Path, calls):
    """The system reports it once for each descriptor."""
    path = tmp_path / "one.db"
    database.wal_path(path).write_bytes(bytes(PIECE_BYTES))
    calls.code = errno.EIO
    with pytest.raises(OSError, match="Input/output error") as caught:
        database.sync_wal(path, 0, PIECE_BYTES, lambda: 1.0)
    assert caught.value.errno == errno.EIO


def test_the_system_itself_takes_the_call(fd):
    write_back(fd, 0, 3 * PIECE_BYTES, lambda: 0.1)


def test_a_process_that_was_stopped_for_hours_goes_on_at_once(fd, calls, monkeypatch):
    """Each piece seems to have taken an hour, and a clock that was set ends pauses by an error."""
    pauses = []

    def sleep(seconds):
        pauses.append(seconds)
        raise OSError(errno.EINVAL, "Invalid argument")

    hours = iter(range(0, 3600 * 100, 3600))
    clock = SimpleNamespace(monotonic=lambda: next(hours), sleep=sleep)
    monkeypatch.setattr(paced_sync, "time", clock)
    write_back(fd, 0, 2 * PIECE_BYTES, lambda: 1.0)
    assert pauses == [PAUSE_MAX_S] * 2


def test_only_what_a_checkpoint_has_copied_is_written(tmp_path: Path, calls):
    """A log of 1 GB has 4,000 pieces, of which a checkpoint changes a few."""
    log = LogWriter(tmp_path / "log.db", cache_bytes=1 << 20)
    try:
        body = bytes(12) + bytes(8) + bytes(PIECE_BYTES)
        for zxid in range(1, 9):
            log.append([(zxid, body)])
        before = log.wal_frames
        database.checkpoint(log.db)
        log.append([(9, body)])
        first = 0 if log.wal_frames < before else before
        pages = database.pages_in_wal(log.path, log.page_bytes, first, log.wal_frames)
        _, copied = database.checkpoint(log.db)
        assert copied == log.wal_frames
        log.sync_main(pages, lambda: 1.0)
    finally:
        log.close()
    size = (tmp_path / "log.db").stat().st_size
    written = {begin // PIECE_BYTES for begin, _ in calls.ranges}
    assert size // PIECE_BYTES - 1 in written, "the end, where the last row is"
    assert len(written) <= 4, "the last row, the first page and the directory of rows"


@pytest.mark.parametrize(
    "open_one",
    [
        lambda path: database.open_writer(path, synchronous="full", cache_bytes=1 << 20),
        lambda path: database.open_reader(path, 1 << 20),
    ],
    ids=["writer", "reader"],
)
def test_a_statement_keeps_its_plan_whatever_values_are_bound(
    tmp_path: Path, open_one: Callable[[Path], apsw.Connection]
) -> None:
    """SQLite would compile it again for other values."""
    path = tmp_path / "one.db"
    database.open_writer(path, synchronous="full", cache_bytes=1 << 20).close()
    db = open_one(path)
    assert db.config(apsw.SQLITE_DBCONFIG_ENABLE_QPSG, -1) == 1
    db.close()
