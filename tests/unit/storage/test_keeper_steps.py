"""When the log's keeper checkpoints, purges and shrinks, with a log that has only numbers.

test_log_size.py and test_space.py run the keeper on real files.
"""

from __future__ import annotations

import errno
import math
from concurrent.futures import Future
from contextlib import contextmanager
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path
from types import SimpleNamespace

import apsw
import pytest
from log_support import armed

from zkd.storage import database, txnlog
from zkd.storage.settings import StorageSettings
from zkd.storage.txnlog import keeper as keeping

if not keeping.__file__.endswith(".py"):  # a compiled module accepts no stand-ins
    SOURCE = spec_from_file_location("plain_keeper", Path(txnlog.__file__).with_name("keeper.py"))
    SOURCE.loader.exec_module(keeping := module_from_spec(SOURCE))

MIB = 1 << 20
PAGE = 128_000
"""With this page size, a step has 32 frames, and the longest tail has 8."""
FRAME, LARGE = PAGE + 24, 1 << 40
START, TAIL, CATCH_UP, CUT = "start", "tail", ("catch up", 50), ("cut", 50)


class Pages:
    """Like `FreePages`. A release takes half a second, and returns one byte."""

    def __init__(self, log):
        self.log, self.is_incremental, self.due = log, True, 0

    def measure(self):
        self.used, self.free = self.log.count(0) * self.log.row_bytes, self.log.free

    def plan(self, now, rewrite_bytes, *, at_once):
        assert now == self.log.now
        self.planned = rewrite_bytes, at_once

    def release(self, step, seconds):
        self.log.calls.append(("release", step, seconds))
        self.log.now, self.due = self.log.now + 0.5, self.due - 1


class Log:
    """Everything that a keeper uses: the log, the module `database`, the clock and the thread.

    `calls` has the keeper's writes. `is_read` means that a reader prevents a complete checkpoint.
    """

    FRAME_HEADER_BYTES, page_bytes, path = 24, PAGE, Path("log")

    def __init__(self):
        self.db, self.calls, self.level, self.is_read, self.error = self, [], "", False, None
        self.now, self.wall, self.wal_frames, self.wal_bytes = 0.0, 0.0, 0, LARGE
        self.meta, self.row_bytes, self.free, self.value_bytes = (
            SimpleNamespace(purged_to=0),
            10,
            0,
            0,
        )
        self.values = SimpleNamespace(file_bytes=lambda: self.value_bytes)
        self.connections = []

    # -- for the tests

    def keep(self, rows=0, frames=84, **settings):
        self.end = rows
        settings = StorageSettings(log_wal_bytes=frames * FRAME + 1, vfs="vfs", **settings)
        self.keeper = keeping.LogKeeper(self, settings)
        return self.keeper

    def taken(self):
        calls, self.calls = self.calls, []
        return calls

    def at(self, frames, copied=None):
        """Return the writes at this length of the WAL, after a step that has reached `copied`."""
        self.wal_frames, self.copied = frames, copied
        if copied is not None:
            self.job.set_result(self.work())
        self.keeper.checkpoint()
        return self.taken()

    def next_start(self):
        """Let the WAL grow, and return its length when a step starts."""
        return next(frames for frames in range(self.wal_frames, 400) if START in self.at(frames))

    def limit(self, share=LARGE, step=LARGE, wal_bytes=0, at_once=False):
        self.keeper.limit(share, step, wal_bytes, at_once=at_once)

    def shrink(self, upto=LARGE, hurried=True):
        return self.keeper.shrink(upto, hurried=hurried), *self.taken()

    def purged(self, quiet, upto=LARGE):
        self.keeper.purge(upto, quiet=quiet)
        assert self.keeper.rows == self.count(0)
        return [call[1:] for call in self.taken()]

    def append(self, rows, size=0):
        self.end += rows
        self.keeper.appended(rows, size)

    # -- the clock and the thread

    def monotonic(self):
        return self.now

    def time(self):
        return self.wall

    def thread(self, count, thread_name_prefix):
        assert (count, thread_name_prefix) == (1, "log")
        return self

    def submit(self, work):
        self.calls.append(START)
        self.job, self.work = Future(), work
        return self.job

    def shutdown(self):
        self.calls.append("shutdown")

    # -- the log

    def count(self, after):
        return max(0, self.end - max(after, self.meta.purged_to))

    def first(self):
        return self.meta.purged_to + 1 if self.count(0) else None

    def used_bytes(self):
        return self.count(0) * self.row_bytes + self.value_bytes

    def mean_row_bytes(self, after, upto):
        assert (after, upto - after) == (self.meta.purged_to, 65)
        return self.row_bytes

    def purge(self, upto, rows, size=MIB):
        self.calls.append(("purge", len(range(rows)), size))
        self.meta.purged_to += (gone := min(rows, self.count(0) - self.count(upto)))
        return gone

    @contextmanager
    def syncing(self, level):
        self.level = level
        yield
        self.level = ""

    def sync_main(self, pages, patience):
        self.synced, self.patience = pages, patience

    # -- the module `database`

    is_full = staticmethod(database.is_full)
    unless_full = staticmethod(database.unless_full)

    def wal_path(self, path):
        assert path == self.path
        return SimpleNamespace(stat=lambda: SimpleNamespace(st_size=self.wal_bytes))

    def extend_wal(self, path, size, *, sync):
        assert (path, sync) == (self.path, False)
        self.calls.append(("extend", size))

    def open_writer(self, path, **options):
        assert path == self.path
        assert options == {"synchronous": "FULL", "cache_bytes": 0, "vfs": "vfs", "second": True}
        self.connections.append(SimpleNamespace(close=lambda: self.calls.append("close")))
        return self.connections[-1]

    def pages_in_wal(self, path, page_bytes, first, end):
        assert (path, page_bytes) == (self.path, PAGE)
        return range(first, end)

    def _durably(self, db, call):
        """Even with forceSync=no, the main file must be synced before the WAL is overwritten."""
        assert (db, self.level) == (self, "FULL")
        self.calls.append(call)
        if self.error:
            raise self.error
        return not self.is_read

    def checkpoint(self, db):
        is_complete = [db] != self.connections and self._durably(db, TAIL)
        return self.wal_frames, self.wal_frames if is_complete else self.copied

    def checkpoint_after_readers(self, db, wait_ms):
        return self._durably(db, ("catch up", wait_ms))

    def cut_wal(self, db, wait_ms):
        return self._durably(db, ("cut", wait_ms))

    def empty_wal(self, db):
        self._durably(db, "empty")

    def cut_unused_wal(self, db, path):
        assert (db, path) == (self, self.path)
        self.calls.append("cut unused")


@pytest.fixture
def log(monkeypatch):
    made = Log()
    parts = {
        "database": made,
        "time": made,
        "FreePages": Pages,
        "mean_row_bytes": Log.mean_row_bytes,
    }
    for name, part in (parts | {"ThreadPoolExecutor": made.thread}).items():
        monkeypatch.setattr(keeping, name, part)
    return made


# ---- checkpoints


def test_the_wal_is_copied_in_synced_steps_and_restarts_when_it_is_full(log):
    keeper = log.keep()
    for restarts in range(2):
        assert (keeper.checkpoints, keeper.busy, log.wal_frames) == (restarts, False, 0)
        assert (log.next_start(), log.at(40), keeper.busy) == (32, [], True)
        assert (log.at(42, 35), log.synced, log.patience()) == ([], range(35), 0.5)
        assert (log.next_start(), log.at(83, 75), log.synced) == (67, [], range(35, 75))
        assert (log.next_start(), log.at(84, 76), log.synced) == (84, [TAIL], range(0))
    assert keeper.checkpoints == 2


def test_appends_wait_only_for_a_short_tail_or_for_a_wal_of_twice_its_size(log):
    for size, frames, copied, writes in [
        (84, 90, 81, [START]),
        (84, 90, 89, [TAIL]),
        (84, 90, 90, []),
        (84, 5, 90, []),
        (84, 167, 11, [START]),
        (84, 168, 11, [CATCH_UP]),
        (84, 200, 116, [CATCH_UP]),
        (84, 200, 115, [START]),  # the thread is faster than the appends, and much is left
        (84, 200, 105, [CATCH_UP]),
        (20, 51, 11, [START]),
        (20, 52, 11, [CATCH_UP]),
    ]:
        for restarts in range(2):
            keeper, log.connections = log.keep(frames=size), []
            if restarts:
                log.at(32), log.at(32, 32)
            log.at(32), log.at(45, 10)
            assert log.at(frames, copied) == writes
            assert keeper.checkpoints == restarts + (START not in writes)


def test_a_reader_postpones_the_next_attempts(log):
    keeper, log.is_read = log.keep(), True
    assert (log.at(90), log.at(90, 85)) == ([START], [TAIL, START])
    assert (log.at(170, 85), log.next_start()) == ([], 180)
    assert (log.at(180, 86), log.at(263, 87)) == ([CATCH_UP, START], [START])
    assert (log.at(264, 88), keeper.checkpoints) == ([CATCH_UP, START], 0)


def test_a_member_waits_for_its_turn_until_the_wal_has_grown_by_half(log):
    keeper = log.keep(frames=85, rank=lambda: (1, 3))
    assert (log.next_start(), log.at(74, 74), log.at(32)) == (32 + 42, [], [])
    assert log.patience() == 1 - 32 / (85 + 42)
    log.wall = 0.16
    assert (log.at(32), log.at(32, 32)) == ([START], [])
    keeper.became_full()
    log.wall, log.now = 0.0, 0.99
    assert log.at(1) == []
    log.now = 1.0
    assert (log.at(0), log.at(1), log.patience()) == ([], [START], 0)


def test_the_file_of_the_wal_grows_ahead_of_the_appends_up_to_its_limit(log):
    log.wal_bytes = size = 2 * FRAME + MIB // 2
    log.keep(frames=20)
    assert (log.at(2), log.at(3), log.at(3)) == ([], [("extend", size + MIB)], [])
    log.limit(step=2 * (size + MIB) + 1)
    assert log.at(13) == []
    log.limit(step=1001, wal_bytes=LARGE), log.shrink()
    assert (log.at(0), log.at(0), log.values.file_limit) == ([("extend", 500)], [], 500)


@pytest.mark.parametrize(
    ("size", "step", "full", "overdue"), [(84, 41, 20, 40), (84, 101, 50, 100)]
)
def test_a_small_volume_shortens_the_wal(log, size, step, full, overdue):
    log.keep(frames=size), log.limit(step=step * FRAME)
    assert (log.at(full), log.at(full, full - 1)) == ([START], [TAIL])
    assert (log.at(full), log.at(overdue - 1, 1), log.at(overdue, 2)) == (
        [START],
        [START],
        [CATCH_UP],
    )


def test_a_wal_that_has_room_again_keeps_its_configured_size(log):
    log.keep(frames=10), log.limit(step=10 * FRAME), log.limit(step=41 * FRAME)
    assert (log.next_start(), log.at(5, 5), log.next_start()) == (5, [], 10)
    assert (log.at(29, 1), log.at(30, 2)) == ([START], [CATCH_UP])


def test_a_close_empties_the_wal_unless_a_step_has_failed(log):
    log.keep().finish()
    assert log.taken() == ["shutdown", "empty"]
    keeper = log.keep()
    log.at(32), log.at(40, 1), log.job.set_exception(apsw.FullError())
    keeper.finish()
    assert (log.taken(), log.patience() < 0) == (["shutdown", "close", "empty"], True)
    keeper = log.keep()
    with armed("log.checkpoint=eio"), pytest.raises(OSError, match="checkpoint") as caught:
        log.at(32), log.work()
    log.job.set_exception(caught.value)
    for step in (keeper.finish, keeper.checkpoint):
        with pytest.raises(OSError, match="checkpoint"):
            step()
    assert log.taken() == ["shutdown"]


def test_a_close_empties_the_wal_after_a_step_has_met_an_exhausted_quota(log):
    keeper, log.system_errno = log.keep(), errno.EDQUOT
    log.at(32), log.job.set_exception(apsw.exception_for(apsw.SQLITE_IOERR_WRITE))
    keeper.finish()
    assert log.taken() == ["shutdown", "empty"]


# ---- the purge


def test_an_idle_log_is_purged_to_its_limit_once_it_is_a_little_above(log):
    log.keep(660, log_retain=650)
    assert log.purged(True) == []
    log.append(1)
    assert (log.purged(True, upto=0), log.purged(True, upto=9)) == ([], [(11, MIB)])
    assert (log.purged(False), log.purged(True, upto=10)) == ([], [(2, MIB)])
    assert (log.purged(True), log.purged(True)) == ([(1, MIB)], [])
    log.append(10)
    assert log.purged(True) == []
    log.append(1)
    log.purge = lambda *_: 0  # as before the first row of an epoch
    log.purged(True), log.append(-1)
    del log.purge
    assert log.purged(True) == []


def test_a_busy_log_is_purged_from_twice_its_limit_by_twice_the_appends(log):
    keeper = log.keep(4000, log_retain=2500)
    for rows in (600, 1200):
        log.append(rows - 300, MIB), log.append(300, 1), log.append(401)
        assert log.purged(False, upto=log.first()) == [(2 * rows + 802, 2 * MIB + 2)]
    assert log.purged(False) == [(1024, MIB)]
    log.end = log.meta.purged_to + 5000
    keeper.recount()
    assert log.purged(False) == []
    log.keep(9000, log_retain=1, purge=False)
    assert log.purged(True) == []


def test_the_size_of_the_log_limits_its_rows_and_estimates_the_backlog_of_the_archive(log):
    keeper, log.value_bytes = log.keep(log_retain=50, log_retain_bytes=405), 5
    assert (keeper.used_bytes, keeper.backlog_bytes, keeper.hold_bytes) == (0, 0, 2 << 30)
    keeper.weigh(0), log.append(1), keeper.weigh(0)
    assert (keeper.used_bytes, keeper.backlog_bytes) == (5, 0)
    for rows, archived, backlog, purged in [(0, 0, 15, 0), (39, 10, 303, 0), (19, 60, 0, 21)]:
        log.now += 0.25
        log.append(rows), keeper.weigh(archived), log.append(int(rows > 0))
        assert (keeper.backlog_bytes, log.purged(True)) == (backlog, [(purged, MIB)] * bool(purged))
    keeper = log.keep(100, log_retain=30, log_retain_bytes=405)
    keeper.weigh(0)
    assert (keeper.backlog_bytes, log.purged(True)) == (0, [(49, MIB)])


# ---- the share of the volume


@pytest.mark.parametrize(
    ("is_crowded", "unrecorded", "left"), [(False, 16, 1), (True, 16, 16), (True, 17, 1)]
)
def test_another_programs_files_cost_no_small_backlog_of_the_history(
    log, is_crowded, unrecorded, left
):
    keeper, log.row_bytes = log.keep(), MIB
    log.append(100)
    if is_crowded:
        keeper.is_crowded = True
    keeper.weigh(100 - unrecorded)
    log.limit(2 * MIB - 1, 8)
    log.shrink(99)
    assert keeper.rows == left


def test_a_crowded_log_spares_nothing_before_the_history_has_reported(log):
    keeper = log.keep(100)
    keeper.is_crowded = True
    log.limit(1, 8)
    log.shrink(99)
    assert keeper.rows == 1


def test_a_log_above_its_share_gives_up_only_rows_that_the_tree_file_has(log):
    keeper, log.value_bytes = log.keep(100), 500
    assert (keeper.can_shrink(5), log.shrink()) == (False, (False,))
    log.limit(1500, 8)
    assert (keeper.awaits_flush(0), keeper.can_shrink(5), keeper.hold_bytes) == (False, False, 1500)
    log.limit(1499, 8)
    assert [(keeper.awaits_flush(n), keeper.can_shrink(n)) for n in (0, 1)] == [
        (True, False),
        (False, True),
    ]
    assert (log.shrink(1), keeper.can_shrink(5)) == ((True, ("purge", 1, MIB)), False)
    log.limit(1000, 8)
    assert log.shrink(5) == (True, ("purge", 50, MIB))
    assert (keeper.rows, keeper.given_up) == (95, 50)
    keeper.pages.due = 9
    assert log.shrink(5) == (True, ("release", 8, 0.002))
    log.meta.purged_to = 50  # by an ordinary purge
    assert log.shrink() == (True, ("release", 8, 0.002))
    log.meta.purged_to = 100
    log.limit(400, 8)
    assert log.shrink() == (True, ("release", 8, 0.002))
    keeper.pages.due = 0
    log.first = pytest.fail  # without rows to give up, a step does not query the log
    assert (keeper.can_shrink(LARGE), log.shrink()) == (False, (False,))
    log.limit(500, 8)
    keeper.pages.due = 9
    assert log.shrink() == (True, ("release", 8, 0.002))


def test_rows_are_given_up_in_pieces_of_an_eighth_of_a_step(log):
    log.value_bytes = 5
    for log.row_bytes, step, rows in [
        (10, 801, 11),
        (0, 801, 101),
        (1, LARGE, 1024),
        (4096, LARGE, 257),
    ]:
        keeper = log.keep(5000)
        log.limit(log.used_bytes() - 1, step)
        assert (log.shrink(), keeper.given_up) == (
            (True, ("purge", rows, MIB)),
            rows * log.row_bytes,
        )


def test_free_pages_are_returned_at_once_if_they_make_the_files_too_large(log):
    """A file of an earlier release is first purged until it can be rewritten."""
    keeper, log.value_bytes = log.keep(100, rewrite_bytes=601), 7
    for share, log.free, at_once in [(1008, 501, False), (1007, 501, True), (1006, 500, False)]:
        for keeper.pages.is_incremental in (True, False):
            log.limit(share, 1001)
            assert keeper.pages.planned == (601, at_once)
            rows = 71 if at_once and not keeper.pages.is_incremental else 13 * (share < 1007)
            assert log.shrink() == ((True, ("purge", rows, MIB)) if rows else (False,))
            log.meta.purged_to = 0
    log.limit(step=100, at_once=True)
    assert (keeper.pages.planned, keeper.hold_bytes) == ((100, True), 2 << 30)


def test_free_pages_are_returned_with_pauses_and_then_the_wal_is_cut(log):
    keeper, release = log.keep(), (True, ("release", LARGE, 0.002))
    log.limit()
    keeper.pages.due = 4
    assert (log.shrink(hurried=False), log.shrink(hurried=False), log.shrink()) == (
        release,
        (False,),
        release,
    )
    log.now = 2.9
    assert log.shrink(hurried=False) == (False,)
    log.now = 3.0
    assert (log.shrink(hurried=False), keeper.became_full(), log.shrink()) == (
        release,
        None,
        (False,),
    )
    log.now += 1
    assert (log.shrink(), log.shrink(hurried=False)) == (release, (True, ("cut", 1)))
    assert (keeper.can_shrink(LARGE), keeper.checkpoints) == (False, 1)


def test_an_oversized_wal_is_cut_between_steps_as_soon_as_its_readers_allow(log):
    keeper = log.keep()
    log.limit(step=1001, wal_bytes=1501)
    assert (keeper.can_shrink(0), log.at(40)) == (False, [START])
    log.limit(step=1001, wal_bytes=1502), log.limit()
    assert (log.shrink(), log.at(40, 1)) == ((False,), [])
    log.is_read = True
    assert (log.shrink(), log.shrink()) == ((False, CUT), (False,))
    log.is_read, log.now = False, 0.25
    assert (log.shrink(), log.limit(wal_bytes=2 * LARGE), log.shrink()) == (
        (True, CUT),
        None,
        (True, CUT),
    )


def test_pages_do_not_move_into_a_long_wal_unless_only_that_can_free_the_disk(log):
    keeper, release = log.keep(), ("release", FRAME, 0.002)
    keeper.pages.due, log.wal_frames, log.is_read = 9, 3, True
    log.limit(step=FRAME)
    assert log.shrink() == (True, release)
    log.limit(step=FRAME, wal_bytes=LARGE)
    log.error = apsw.FullError
    assert log.shrink() == (True, CUT, "cut unused", release)
    log.error = None
    assert log.shrink() == (False, CUT)
    keeper.pages.due, log.wal_frames, log.now = 1, 2, 0.0
    assert (log.shrink(), log.shrink()) == ((True, release), (False, CUT))


def test_a_cut_of_the_wal_hides_no_error_but_a_full_disk(log):
    log.keep(), log.limit(wal_bytes=2 * LARGE)
    log.error = apsw.IOError
    with pytest.raises(apsw.IOError):
        log.shrink()


# ---- an idle keeper


def test_the_keeper_does_not_sleep_until_a_checkpoint_has_ended(log):
    keeper = log.keep()
    assert keeper.work_at(0) == math.inf
    log.wal_frames = 32
    assert keeper.work_at(0) == 0
    assert (log.at(32), log.at(5), keeper.work_at(0)) == ([START], [], 0), "the WAL has restarted"
    assert (log.at(5, 32), keeper.work_at(0)) == ([], math.inf)


def test_the_keeper_does_not_sleep_until_a_purge_has_ended(log):
    keeper = log.keep(2000, log_retain=100)
    for due in (0, 0, math.inf):
        log.purged(True), keeper.weigh(LARGE)
        assert keeper.work_at(LARGE) == due
        log.now += 0.25
    assert keeper.rows == 100


def test_a_log_above_its_share_wakes_the_keeper_once_the_tree_file_has_its_rows(log):
    keeper = log.keep(100)
    log.limit(500, 8)
    assert (keeper.work_at(0), keeper.work_at(1)) == (math.inf, 0)


def test_the_keeper_wakes_to_measure_the_log_only_after_a_change(log):
    keeper = log.keep()
    keeper.weigh(0), log.append(1), keeper.weigh(0)
    log.now = keeper.work_at(0)
    keeper.weigh(0)
    assert (log.now, keeper.used_bytes, keeper.work_at(0)) == (0.25, 10, math.inf)
