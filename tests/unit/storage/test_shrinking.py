"""When and how a database returns its free pages, on small files with a clock of the test."""

from __future__ import annotations

import errno
from contextlib import closing, nullcontext
from types import SimpleNamespace

import apsw
import pytest

from zkd.storage.space import shrinking
from zkd.storage.space.shrinking import FREE_BYTES_MIN, PAGES_AT_ONCE, UNUSED_S, FreePages

PAGE = 4096
BATCH, LARGE = PAGES_AT_ONCE * PAGE, 1 << 40
FREE = FREE_BYTES_MIN + 2 * BATCH


class Connection(apsw.Connection):
    system_errno = 0
    """A test sets the cause of a failed write."""


class File:
    """A database with one row, and FREE bytes in free pages. Each statement takes `delay_s`."""

    def __init__(self, path):
        self.path, self.now, self.delay_s, self.errors, self.seen = path, 0.0, 0.0, {}, []
        self.db = Connection(str(path))

    def make(self, auto_vacuum="INCREMENTAL", free=FREE):
        self.db.execute(
            f"PRAGMA synchronous = OFF; PRAGMA page_size = {PAGE};"
            f"PRAGMA auto_vacuum = {auto_vacuum};"
            "CREATE TABLE t(a); INSERT INTO t VALUES('kept')"
        )
        self.take(free)
        self.db.execute("DELETE FROM t WHERE a <> 'kept'")
        self.db.exec_trace = self._trace
        self.pages = FreePages(self.db)
        return self.pages

    def take(self, size):
        """Add a row with `size` bytes of overflow pages."""
        self.db.execute("INSERT INTO t VALUES(zeroblob(?))", (size // PAGE * (PAGE - 4) + 1000,))

    def due(self, now=0.0, rewrite_bytes=0, at_once=True):
        self.pages.measure()
        self.pages.plan(now, rewrite_bytes, at_once=at_once)
        return self.pages.due

    def _trace(self, cursor, sql, values):
        if "incremental_vacuum" in sql:
            self.now += self.delay_s
        if sql.startswith("VACUUM INTO"):
            self.seen.append(self.db.pragma("synchronous"))
        for start, error in self.errors.items():
            if sql.startswith(start):
                raise error
        return True

    def assert_shrunk_by(self, size):
        pages = self.pages
        assert (pages.returned, pages.free) == (size, FREE - size)
        assert self.path.stat().st_size == pages.used + pages.free
        assert self.db.execute("SELECT a FROM t").get == "kept"
        assert list(self.path.parent.iterdir()) == [self.path]


@pytest.fixture(name="file")
def _file(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    file = File(tmp_path / "file.db")
    monkeypatch.setattr(shrinking, "time", SimpleNamespace(monotonic=lambda: file.now))
    with closing(file.db):
        yield file


def test_only_pages_that_stayed_free_for_a_whole_period_are_due(file):
    assert (file.make().free, file.pages.due) == (FREE, 0)
    assert file.due(0, at_once=False) == 0
    file.take(BATCH)
    assert file.due(1, at_once=False) == 0
    file.db.execute("DELETE FROM t WHERE a <> 'kept'")
    assert file.due(UNUSED_S - 1, at_once=False) == 0
    assert file.due(UNUSED_S, at_once=False) == FREE - BATCH
    assert file.due(UNUSED_S + 1, at_once=False) == FREE - BATCH
    assert file.due(2 * UNUSED_S, at_once=False) == FREE


@pytest.mark.parametrize(
    ("free", "due"), [(FREE_BYTES_MIN, FREE_BYTES_MIN), (FREE_BYTES_MIN - PAGE, 0)]
)
def test_a_few_free_pages_are_left_alone(file, free, due):
    file.make(free=free)
    assert file.due() == due


def test_pages_are_returned_in_transactions_of_a_quarter_step(file):
    pages = file.make()
    file.due()
    for done in (5 * BATCH, FREE):
        pages.release(20 * BATCH + 3, 1.0)
        file.assert_shrunk_by(done)
        assert pages.due == FREE - done


def test_a_transaction_ends_when_its_time_is_up(file):
    pages, file.delay_s = file.make(), 0.25
    file.due()
    pages.release(LARGE, 0.5)
    file.assert_shrunk_by(2 * BATCH)


def test_no_more_than_the_due_pages_are_returned(file):
    pages = file.make()
    pages.due = BATCH - PAGE
    pages.release(LARGE, 1.0)
    file.assert_shrunk_by(BATCH)
    assert pages.due == 0


def test_pages_that_writes_have_taken_are_no_longer_due(file):
    pages = file.make()
    file.due()
    file.take(FREE - 2 * BATCH)
    pages.release(4 * BATCH, 1.0)
    assert (pages.returned, pages.due) == (BATCH, BATCH)
    file.take(2 * BATCH)
    pages.release(4 * BATCH, 1.0)
    assert (pages.returned, pages.due) == (BATCH, 0)


def test_growth_since_the_plan_does_not_hide_what_is_returned(file):
    pages = file.make()
    file.due()
    file.take(2 * FREE)
    file.db.execute("DELETE FROM t WHERE a <> 'kept'")
    pages.release(4 * BATCH, 1.0)
    assert (pages.returned, pages.due) == (BATCH, FREE - BATCH)


@pytest.mark.parametrize(("error", "pause_s"), [(apsw.FullError, 1), (apsw.CorruptError, UNUSED_S)])
def test_a_full_disk_or_damage_postpones_the_work(file, error, pause_s):
    pages, file.now, file.errors = file.make(), 5.0, {"COMMIT": error}
    file.due()
    pages.release(LARGE, 1.0)
    file.assert_shrunk_by(0)
    assert (pages.due, file.db.in_transaction) == (0, False)
    assert (file.due(4.9 + pause_s), file.due(5 + pause_s)) == (0, FREE)


@pytest.mark.parametrize("number", [errno.EDQUOT, errno.EIO])
def test_a_failed_write_is_an_error_unless_a_quota_has_caused_it(file, number):
    pages, error = file.make(), apsw.IOError()
    error.extendedresult, file.db.system_errno = apsw.SQLITE_IOERR_WRITE, number
    file.errors = {"COMMIT": error}
    file.due()
    with pytest.raises(apsw.IOError) if number == errno.EIO else nullcontext():
        pages.release(LARGE, 1.0)
    file.assert_shrunk_by(0)


def test_a_small_file_of_an_earlier_release_is_rewritten_and_can_then_shrink(file, monkeypatch):
    monkeypatch.setattr(shrinking, "SHORT_LIST_BYTES", 0)
    pages = file.make("NONE")
    assert file.due(rewrite_bytes=pages.used) == FREE
    assert file.due(rewrite_bytes=pages.used - 1) == 0
    pages.release(0, 0.0, LARGE)
    assert (pages.free, pages.returned) == (0, FREE - PAGE)  # the pointer map takes a page
    assert pages.is_incremental is FreePages(file.db).is_incremental is True


@pytest.mark.parametrize(
    ("longer", "smaller", "size"), [(0, 0, FREE), (1, 0, BATCH), (0, 1, BATCH)]
)
def test_a_small_and_mostly_free_file_shrinks_in_one_step(file, monkeypatch, longer, smaller, size):
    pages = file.make()
    monkeypatch.setattr(shrinking, "SHORT_LIST_BYTES", FREE - pages.used + longer)
    file.due()
    pages.release(4 * BATCH, 1.0, pages.used - smaller)
    file.assert_shrunk_by(size)


@pytest.mark.parametrize("error", [None, apsw.FullError, apsw.CantOpenError, OSError])
def test_a_compact_copy_replaces_that_of_a_crash_and_is_not_synced(file, monkeypatch, error):
    """If the copy fails, steps do the work, and the next copy waits for a period."""
    monkeypatch.setattr(shrinking, "SHORT_LIST_BYTES", 0)
    pages, file.errors = file.make(), {"VACUUM": error} if error else {}
    file.db.pragma("synchronous", "normal")
    file.path.with_name(".file.db.compact").write_bytes(b"left by a crash")
    file.due()
    pages.release(4 * BATCH, 1.0, LARGE)
    file.assert_shrunk_by(BATCH if error else FREE)
    assert (file.seen, file.db.pragma("synchronous")) == ([0], 1)
    file.errors = {}
    for file.now, size in [(UNUSED_S - 1, 2 * BATCH), (UNUSED_S, FREE)] if error else []:
        pages.release(4 * BATCH, 1.0, LARGE)
        file.assert_shrunk_by(size)
