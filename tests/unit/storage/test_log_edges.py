"""The log at its edges: damage, the bounds of one statement or query, syncs, and value files."""

from __future__ import annotations

import errno
import gc
import os
import random
import threading
import zlib
from contextlib import closing
from dataclasses import replace

import apsw
import pytest
from faulty_vfs import faulty
from log_support import (
    EPOCH,
    armed,
    descriptors,
    failing,
    opened,
    row,
    rows,
    system_calls,
    without_standard_input,
)

from zkd.base.errors import OperatorError
from zkd.storage import database
from zkd.storage.errors import LogCorrupt, RowsPurged
from zkd.storage.files import value_files
from zkd.storage.treefile.schema import put_meta
from zkd.storage.txnlog import values
from zkd.storage.txnlog.log import (
    MAX_ZXID,
    LogReader,
    LogWriter,
    chained,
    count_between,
    follows,
    insertion,
)
from zkd.storage.txnlog.scan import ZkdLog

KIB, MIB = 1 << 10, 1 << 20


@pytest.fixture
def both(tmp_path):
    with opened(tmp_path) as pair:
        yield pair


@pytest.fixture
def large(tmp_path):
    """A log that writes each transaction of at least 100 bytes to a value file."""
    with opened(tmp_path, values_threshold=100) as pair:
        yield pair


def statements(db):
    """Collect the connection's statements with their values from now on."""
    seen = []
    db.exec_trace = lambda cursor, sql, bound: seen.append((sql, bound)) or True
    return seen


# ---- zxids and statements


@pytest.mark.parametrize(
    ("before", "zxid", "is_next", "count"),
    [
        (5, 6, True, 1),
        (5, 7, False, 2),
        (5, 5, False, 0),
        (5, 4, False, 0),
        (5, EPOCH + 7, True, 7),
        (EPOCH + 5, EPOCH + 8, False, 3),
        (2 * EPOCH + 5, 3 * EPOCH + 9, True, 9),
        (2 * EPOCH + 5, 2 * EPOCH + 9, False, 4),
        (EPOCH + 5, 7, False, 0),
    ],
)
def test_which_zxid_may_follow_and_how_many_lie_between(before, zxid, is_next, count):
    assert (follows(zxid, before), count_between(before, zxid)) == (is_next, count)


def test_a_batch_with_a_gap_is_refused():
    with pytest.raises(AssertionError):
        chained([row(1), row(3)], 0, 0)


@pytest.mark.parametrize(
    ("sizes", "counts"),
    [
        ([], []),
        ([40] * 130, [64, 64, 2]),
        ([64 * KIB] * 5, [2, 2, 1]),
        ([64 * KIB, 64 * KIB + 1, 200 * KIB, 40], [1, 1, 1, 1]),
        ([200 * KIB, 40, 40], [1, 2]),
    ],
)
def test_a_statement_has_at_most_64_rows_and_128_kb(sizes, counts):
    flat = chained(rows(1, sizes), 0, 0)
    made, total = insertion(flat)
    assert [sql.count("?") for sql, _ in made] == [3 * count for count in counts]
    assert ([value for _, bound in made for value in bound], total) == (flat, sum(sizes))


def test_a_small_batch_is_one_statement_and_a_larger_one_is_one_transaction(both):
    log, reader = both
    seen = statements(log.db)
    log.append(rows(1, [40] * 64))
    assert (len(seen), log.wal_frames > 0) == (1, True)
    log.append(rows(65, [40] * 65))
    assert [sql.split()[0] for sql, _ in seen[1:]] == ["BEGIN", "INSERT", "INSERT", "COMMIT"]
    assert reader.last() == 129


def test_rows_are_counted_up_to_the_last_epoch(both):
    log, _ = both
    zxids = [EPOCH - 1, EPOCH, 2 * EPOCH, 3 * EPOCH + 5, MAX_ZXID - 2, MAX_ZXID - 1]
    log.replace(1, EPOCH - 2, None, [[row(zxid) for zxid in zxids]])
    assert log.count(0) == len(zxids)


# ---- opening


@pytest.mark.parametrize(
    ("damage", "code"),
    [
        ("UPDATE meta SET value = 2 WHERE key = 'format'", "unknown_format"),
        ("DELETE FROM meta WHERE key = 'format'", "log_empty"),
        ("UPDATE meta SET value = 'text' WHERE key = 'id'", "unknown_format"),
        ("INSERT INTO meta VALUES('cut', 'text')", "meta_damaged"),
        ("INSERT INTO meta VALUES('values-0123456789abcdef', 'text')", "meta_damaged"),
        ("CREATE TABLE other(x)", None),
    ],
)
def test_a_log_with_damaged_values_is_refused_by_its_path(both, damage, code):
    log, reader = both
    put_meta(log.db, {"of_a_later_release": "text"})
    assert reader.meta() == log.meta
    reading = reader.read(0)
    log.db.execute(damage)
    for read in (reader.meta, lambda: next(reading)):
        with pytest.raises(OperatorError) as caught:
            read()
        assert (caught.value.where, bool(caught.value.mend)) == (str(log.path), True)
        assert code in (None, caught.value.code)
    with pytest.raises(OperatorError) as caught:
        LogWriter(log.path, cache_bytes=0)
    assert caught.value.where == str(log.path)
    del caught
    gc.collect()  # closes the refused writer's connection


def test_a_writer_syncs_the_wal_that_it_finds_and_uses_its_options(tmp_path):
    with faulty() as faults, opened(tmp_path, vfs="faulty") as (log, _):
        assert ("sync", "transactions.db-wal") in faults.seen
        with system_calls("fdatasync") as calls:
            second = LogWriter(log.path, cache_bytes=3 * MIB)
        assert calls == [("fdatasync", "transactions.db-wal")]
        assert (second.wal_frames, second.db.pragma("cache_size")) == (0, -3 * KIB)
        second.close()
        reader = LogReader(log.path, vfs="faulty")
        assert reader.db.open_vfs == "faulty"
        reader.close()


def test_an_exhausted_quota_is_still_a_full_disk_after_the_log_is_closed(tmp_path):
    with faulty() as faults:
        with opened(tmp_path, vfs="faulty") as (log, _):
            faults.arm("write", "transactions.db-wal", "quota")
            with pytest.raises(apsw.IOError) as caught:
                log.open_incarnation()
        assert database.is_full(caught.value)


def test_an_exhausted_quota_at_the_creation_of_a_log_is_a_full_disk(tmp_path):
    path = tmp_path / "transactions.db"
    with (
        faulty() as faults,
        closing(database.open_writer(path, synchronous="OFF", cache_bytes=0)) as other,
    ):
        other.execute("CREATE TABLE other (x)")  # so the next write creates the log's tables
        faults.arm("write", "transactions.db-wal", "quota")
        with pytest.raises(apsw.IOError) as caught:
            LogWriter(path, cache_bytes=MIB, vfs="faulty")
        assert database.is_full(caught.value)
        del caught
        gc.collect()  # closes the connection of the failed writer


def test_a_new_log_succeeds_a_lost_one_in_its_main_file(both):
    log, reader = both
    zxid, new = 3 * EPOCH + 9, replace(log.meta)
    log.succeed(b"t" * 16, 4, zxid, losses=77)
    epochs = {"accepted_epoch": 3, "current_epoch": 3}
    lost = {"purged_to": zxid, "cut": 1, "incomplete_at": 1, "losses": 77}
    assert reader.meta() == replace(new, id=b"t" * 16, generation=4, **epochs, **lost)
    assert not database.has_wal(log.path)


def test_the_main_file_is_synced_in_the_pieces_that_have_changed(both, monkeypatch):
    log, _ = both
    for pages, pieces in (([], 0), ([1, 64], 1), ([64, 65], 2), ([2, 66, 128, 1000], 3)):
        asked = []
        with system_calls("fdatasync") as calls:
            log.sync_main(pages, lambda asked=asked: asked.append(1) or 1e-9)
        assert (len(asked), calls) == (pieces, [("fdatasync", "transactions.db")])
    monkeypatch.setattr(os, "fdatasync", failing(errno.ENOSPC))
    with pytest.raises(OSError, match=f"Errno {errno.EIO}.*transactions.db"):
        log.sync_main([], float)


def test_the_main_file_is_opened_once_and_closed_once(both, tmp_path):
    log, _ = both
    with without_standard_input():
        log.sync_main([1], float), log.sync_main([1], float)
        log.close()
    with system_calls("close") as calls:
        log.close()
    assert calls == []


def test_a_failure_of_the_paced_writes_is_a_failed_sync(both):
    log, _ = both
    log.sync_main([], float)

    def patience():
        os.close(log._main)
        log._main = -1
        return 1.0

    with pytest.raises(OSError, match=os.strerror(errno.EBADF)):
        log.sync_main([1], patience)


# ---- purging


@pytest.mark.parametrize(
    ("sizes", "most", "removed"),
    [
        ([100] * 30, 1000, 10),
        ([100] * 30, 999, 9),
        ([100] * 30, 1, 1),
        ([100] * 30, 150, 1),
        ([100] * 4 + [20] * 60, 501, 5),
        ([100] * 4 + [20] * 60, 502, 6),
        ([20] * 4 + [100] * 60, 1000, 10),
        ([20, 5000, 20], 100, 1),
    ],
)
def test_a_purge_removes_at_most_its_bytes_and_at_least_one_row(both, sizes, most, removed):
    """The first four rows give the estimate, which is only lowered afterward."""
    log, _ = both
    log.append(rows(1, sizes))
    assert log.purge(MAX_ZXID, 1000, most) == removed


def test_the_used_bytes_leave_out_free_pages_and_purged_values(large):
    log, _ = large
    log.append(rows(1, [90] * 300))
    log.purge(300, 300)
    pages = log.db.pragma("page_count") - log.db.pragma("freelist_count")
    assert log.used_bytes() == pages * 4096 < log.db.pragma("page_count") * 4096
    log.append(rows(301, [1000, 40, 2000, 40, 4000]))
    for zxid, left in ((300, 7000), (301, 6000), (304, 4000), (305, 0)):
        log.purge(zxid, 10)
        assert log.used_bytes() == pages * 4096 + left
        assert log.values.file_bytes() == (7000 if left else 0)


@pytest.mark.parametrize("call", [lambda log: log.purge(1, 1), lambda log: log.replace(1, 5, None)])
def test_a_damaged_page_is_noted_for_the_next_start(both, call):
    log, reader = both
    log.append([row(1)])

    def trace(cursor, sql, bound):
        if sql.startswith("DELETE"):
            raise apsw.CorruptError
        return True

    log.db.exec_trace = trace
    with armed("log.purge=eio"), pytest.raises(OSError, match=r"log\.purge"):
        call(log)
    with pytest.raises(apsw.CorruptError):
        call(log)
    assert (reader.meta().suspect, reader.last()) == (1, 1)


# ---- reading


@pytest.mark.parametrize(
    ("size", "count", "first"), [(40, 600, 256), (MIB // 2, 9, 4), (299_593, 10, 8)]
)
def test_a_read_takes_256_rows_or_2_mb_at_once_and_notices_a_purge(both, size, count, first):
    log, reader = both
    written = rows(1, [size] * count)
    log.append(written)
    assert list(reader.read(0)) == list(reader.backwards(pytest.fail))[::-1] == written
    reading, exact = reader.read(0), reader.read(0, first)
    assert next(reading) == next(exact) == written[0]
    log.purge(first + 1, count, 100 * MIB)
    assert list(exact) == [next(reading) for _ in range(first - 1)]
    with pytest.raises(RowsPurged) as caught:
        next(reading)
    assert (caught.value.good, caught.value.where) == (first, str(log.path))


def test_consecutive_rows_are_read_without_a_look_at_the_purge(both):
    log, reader = both
    log.append(rows(1, [40] * 3))
    reading, seen = reader.read(1), statements(reader.db)
    assert (len(list(reading)), len(seen)) == (2, 1)


def test_a_read_notices_a_purge_of_all_rows(both):
    log, reader = both
    log.append(rows(1, [40]))
    reading = reader.read(0, 1)
    log.purge(1, 1)
    with pytest.raises(RowsPurged):
        next(reading)


@pytest.mark.parametrize("size", [40, 5000])
@pytest.mark.parametrize(
    "body", ["body || x'00'", "CAST(body || x'00' AS BLOB)", "7", "x''", "NULL"]
)
def test_every_reader_names_a_damaged_row(both, size, body):
    log, reader = both
    written = rows(1, [size] * 4)
    log.append(written)
    redeclare = (
        "PRAGMA writable_schema = ON; UPDATE sqlite_schema SET sql = replace(sql, ?, ?);"
        " PRAGMA writable_schema = RESET"
    )
    log.db.execute(redeclare, ("BLOB NOT NULL", "BLOB NULL"))
    log.db.execute(f"UPDATE txn SET body = {body} WHERE zxid = 3")
    log.db.execute(redeclare, ("BLOB NULL", "BLOB NOT NULL"))
    reads = [lambda: list(reader.read(0)), lambda: list(log.verify(2))]
    for read in (*reads, lambda: reader.joined(0, 4, MIB), lambda: reader.joined(2, 3, MIB)):
        with pytest.raises(LogCorrupt, match="0x3") as caught:
            read()
        assert (caught.value.zxid, caught.value.good, caught.value.where) == (3, 2, str(log.path))
    assert [reader.intact_body(zxid) for zxid in (2, 3)] == [written[1][1], b""]
    assert (3 in dict(log.unchecked(0, 9))) is ("BLOB" in body)
    reports = []
    assert [zxid for zxid, _ in reader.backwards(reports.append)] == [4, 2, 1]
    assert ["0x3" in text for text in reports] == [True]


def test_a_checksum_of_another_type_is_damage_like_a_wrong_checksum(tmp_path):
    """One flipped bit makes a blob of an integer of four bytes."""
    with opened(tmp_path) as (log, reader):
        log.append(rows(1, [40] * 5))
        log.db.execute("UPDATE txn SET crc = x'01020304' WHERE zxid IN (2, 5)")
        for read in (reader.read, log.verify, lambda after: reader.joined(after, 3, MIB)):
            with pytest.raises(LogCorrupt, match="0x3"):
                list(read(2))
        assert [zxid for zxid, _ in reader.backwards(len)] == [4, 1]
        with closing(ZkdLog(log.path)) as scanned:
            assert [zxid for zxid, _ in scanned.rows(0, 5, id)] == [1, 3, 4]
    with opened(tmp_path) as (log, reader):
        log.append([row(6)]), log.purge(5, 5)
        assert list(reader.read(5)) == [row(6)]


def test_a_row_with_the_body_of_another_zxid_is_damaged(both):
    log, reader = both
    log.append([(1, row(2)[1])])
    with pytest.raises(LogCorrupt):
        list(reader.read(0))


def test_the_size_of_rows_is_estimated_from_32_at_each_end(large):
    log, reader = large
    assert reader.row_bytes(0, 100) == 0
    log.append(rows(1, [40] * 32 + [99] * 36 + [1001] * 32))
    assert [reader.row_bytes(*span) for span in ((0, 100), (0, 32), (68, 100))] == [520, 40, 1001]
    assert type(reader.row_bytes(0, 100)) is int

    def trace(*_):
        raise apsw.CorruptError

    reader.db.exec_trace = trace
    assert reader.row_bytes(0, 100) == 0


@pytest.mark.parametrize(
    ("sizes", "wanted", "count"),
    [
        ([4096] * 70, 8192, 2),
        ([4096] * 70, 8193, 3),
        ([4095] * 70, 1, 64),
        ([1024] * 300, 64 * KIB, 64),
        ([1024] * 300, 64 * KIB + 1, 160),
        ([1024] * 300, 160 * KIB + 1, 256),
        ([40] * 32 + [200 * KIB] * 32 + [40] * 40, 1, 4),
        ([40] * 32 + [120 * KIB] * 32 + [40] * 40, 3840 * KIB + 1281, 65),
        ([40] * 32 + [64 * KIB] * 32 + [2 * MIB + 1] * 2 + [40] * 40, 2 * MIB + 1281, 65),
        ([40] * 32 + [4 * MIB + 1] + [40] * 40, 1281, 33),
    ],
)
def test_a_joined_read_ends_with_the_piece_that_reaches_its_size(both, sizes, wanted, count):
    """Large rows are read singly. Small rows are read 64 at first, and then 96 kB at once. A piece
    above 4 MB is tried again with a sixteenth of its rows."""
    log, reader = both
    start = (1 << 60) + 1  # a float would lose its last digits
    log.replace(1, start - 1, None, [rows(start, [40, *sizes])])
    limit, seen = reader.db.limit(apsw.SQLITE_LIMIT_LENGTH), statements(reader.db)
    before, piece, lengths = reader.joined(start, MAX_ZXID, wanted)
    assert (before, lengths) == (start, sizes[:count])
    assert zlib.crc32(piece, log.crc_at(start)) == log.crc_at(start + count)
    assert any(sql.startswith("SELECT zxid, body") for sql, _ in seen) is (sizes[0] == 4096)
    assert reader.db.limit(apsw.SQLITE_LIMIT_LENGTH) == limit


def test_a_row_that_is_too_long_for_sqlite_ends_a_joined_read(both):
    log, reader = both
    log.append(rows(1, [40] * 32 + [4 * MIB + 1] + [40] * 32))
    reader.db.limit(apsw.SQLITE_LIMIT_LENGTH, MIB)
    with pytest.raises(apsw.TooBigError):
        reader.joined(0, 65, MIB)


def test_a_joined_read_never_returns_a_reference(both):
    log, reader = both
    log.append([(1, row(1, 28)[1] + values.TAG + bytes(20))])
    seen = statements(reader.db)
    reader.joined(0, 1, MIB)
    assert any(sql.startswith("SELECT zxid, body") for sql, _ in seen), "it resolves each row"


def test_a_joined_read_ends_where_a_purge_has_overtaken_it(both):
    log, reader = both
    log.append(rows(1, [40] * 100))
    pieces = []

    def trace(cursor, sql, bound):
        if "group_concat" in sql and not pieces:
            pieces.append(log.purge(70, 70))
        return True

    reader.db.exec_trace = trace
    assert reader.joined(0, 100, MIB)[::2] == (0, [40] * 64)


def test_a_joined_read_takes_only_its_size_from_value_files(large):
    log, reader = large
    log.append(rows(1, [1000] * 10))
    assert reader.joined(0, 10, 2500)[2] == [1000] * 3
    assert reader.joined(0, 10, 0) == (0, b"", [])


@pytest.mark.parametrize(
    ("wanted", "count"), [(1, 1), (6000, 1), (6001, 2), (13_000, 2), (13_001, 3), (MIB, 4)]
)
def test_a_joined_read_takes_adjacent_values_with_one_call(large, wanted, count):
    log, reader = large
    written = rows((0x0102_0304 << 32) + 1, [5000, 6000, 7000, 8000, 9000])
    log.append(written)
    after, bodies = written[0][0], [body for _, body in written[1 : 1 + count]]
    with system_calls("pread") as calls:
        joined = reader.joined(after, MAX_ZXID, wanted)
    assert joined == (after, b"".join(bodies), list(map(len, bodies)))
    assert [call[2:] for call in calls] == [(len(joined[1]), 5000)]


@pytest.mark.parametrize("sizes", [[9000, 40, 9000], [9000, 9000, 9000]], ids=["row", "file"])
def test_a_joined_read_continues_in_a_row_or_in_the_next_value_file(large, monkeypatch, sizes):
    log, reader = large
    monkeypatch.setattr(values, "FILE_BYTES", 15_000)
    written = rows(1, sizes)
    for one in written:
        log.append([one])
    with system_calls("pread") as calls:
        assert reader.joined(0, 3, MIB) == (0, b"".join(body for _, body in written), sizes)
    assert {call[2] for call in calls} == {9000}


@pytest.mark.parametrize(
    "change",
    [
        "crc = crc + 1",
        "zxid = 4",
        "body = CAST(x'01' || substr(body, 2) AS BLOB)",
        "body = CAST(substr(body, 1, 48) || x'ffffb9b0' AS BLOB)",  # 4 GiB in all
    ],
    ids=["checksum", "zxid", "header", "length"],
)
def test_a_joined_read_names_a_damaged_reference_among_adjacent_values(large, change):
    log, reader = large
    log.append(rows(1, [9000] * 3))
    log.db.execute(f"UPDATE txn SET {change} WHERE zxid = 3")
    with pytest.raises(LogCorrupt) as caught:
        reader.joined(0, 4, MIB)
    assert caught.value.good == 2


# ---- value files


@pytest.mark.parametrize(
    ("threshold", "sizes", "stored"),
    [
        (0, [9000], 0),
        (1, [40], 40),
        (100, [99], 0),
        (100, [100, 99], 100),
        (2048, [1024] * 2, 2048),
    ],
)
def test_the_threshold_decides_what_goes_to_a_value_file(tmp_path, threshold, sizes, stored):
    with opened(tmp_path, values_threshold=threshold) as (log, reader):
        log.append(rows(1, sizes))
        assert [file.stat().st_size for file in value_files(tmp_path)] == [stored] * bool(stored)
        assert list(reader.read(0)) == rows(1, sizes)


def test_a_value_file_and_its_name_are_durable_before_the_commit(large, tmp_path):
    log, _ = large
    log.path.chmod(0o640)
    with system_calls("fchown", "fsync", "fdatasync") as calls:
        log.db.set_commit_hook(lambda: calls.append("commit") or False)
        log.append(rows(1, [100]))
    (file,) = value_files(tmp_path)
    owner = ("fchown", file.name, os.getuid(), log.path.stat().st_gid)
    assert calls == [owner, ("fsync", tmp_path.name), ("fdatasync", file.name), "commit"]
    assert file.stat().st_mode & 0o777 == 0o640


def test_a_value_file_stays_private_if_it_cannot_get_the_logs_owner(large, tmp_path, monkeypatch):
    monkeypatch.setattr(os, "fchown", failing(errno.EPERM))
    large[0].append(rows(1, [100]))
    assert value_files(tmp_path)[0].stat().st_mode & 0o777 == 0o600


def test_a_value_file_is_never_overwritten_by_one_with_the_same_number(large, monkeypatch):
    log, _ = large
    monkeypatch.setattr("secrets.randbits", lambda bits: (1 << bits) - 1)
    log.values.file_limit = 1
    log.append(rows(1, [100]))
    with pytest.raises(FileExistsError, match=r"values-f{16}\b"):
        log.append(rows(2, [100]))


@pytest.mark.parametrize("call", ["fsync", "fdatasync"])
def test_a_failed_sync_of_a_value_file_is_no_full_disk(large, tmp_path, monkeypatch, call):
    monkeypatch.setattr(os, call, failing(errno.ENOSPC))
    with pytest.raises(OSError, match=f"Errno {errno.EIO}.*{tmp_path.name}"):
        large[0].append(rows(1, [100]))


def test_without_an_inode_for_a_value_file_the_rows_hold_the_values(large, tmp_path, monkeypatch):
    log, reader = large
    with monkeypatch.context() as patch:
        patch.setattr(os, "open", failing(errno.ENOSPC))
        log.append(written := rows(1, [100]))
    assert (reader.body(1), value_files(tmp_path)) == (written[0][1], [])


def test_a_failed_sync_of_a_removed_directory_is_reported_as_a_removal(
    large, tmp_path, monkeypatch
):
    def fsync(fd):
        value_files(tmp_path)[0].unlink()
        raise OSError(errno.ENOENT, "removed")

    monkeypatch.setattr(os, "fsync", fsync)
    with pytest.raises(FileNotFoundError):
        large[0].append(rows(1, [100]))


def test_short_writes_and_more_bodies_than_one_call_takes_are_completed(large, monkeypatch):
    log, reader = large
    chance, pwrite = random.Random(1), os.pwrite
    monkeypatch.setattr(os, "pwrite", lambda fd, data, at: pwrite(fd, data[:30000], at))

    def pwritev(fd, bodies, at):
        assert len(bodies) <= 1024
        return os.pwrite(fd, b"".join(bodies), at)

    monkeypatch.setattr(os, "pwritev", pwritev)
    written = [row(zxid, 100, chance.randbytes(7)) for zxid in range(1, 2052)]
    log.append(written[:1])
    log.append(written[1:])
    assert list(reader.read(0)) == written
    assert value_files(log.path.parent)[0].stat().st_size == 100 * len(written)


def test_a_full_value_file_is_followed_by_another_and_removed_with_its_last_row(large, tmp_path):
    log, reader = large
    log.values.file_limit = 200
    with armed("log.values-written=eio"), pytest.raises(OSError, match="values-written"):
        log.append(rows(1, [100]))
    for zxid in range(1, 6):
        log.append([row(zxid, 100)])
    log.truncate(4)
    assert [file.last for file in log.values.files.values()] == [2, 4, 5]
    stranger = tmp_path / f"transactions.db-values-{0:016x}"
    stranger.touch()
    assert log.values.unlisted() == [stranger]
    stranger.unlink()
    log.purge(3, 9)
    assert (len(value_files(tmp_path)), reader.meta().format) == (2, 3)
    log.append([row(5, 100)])
    assert len(value_files(tmp_path)) == 2
    with armed("log.values-unlisted=eio"), pytest.raises(OSError, match="values-unlisted"):
        log.purge(4, 9)


def test_removed_value_files_count_until_they_are_closed(large, tmp_path, monkeypatch):
    log, _ = large
    log.values.file_limit = 1
    log.append([row(1, 100)]), log.append([row(2, 200)])
    assert log.values.closing_bytes() == 0
    allowed, close, threads = threading.Event(), os.close, []

    def slowly(fd):
        threads.append(threading.current_thread())
        allowed.wait(5)
        close(fd)

    with monkeypatch.context() as patch:
        patch.setattr(os, "close", slowly)
        log.purge(2, 2)
    assert log.values.closing_bytes() == 300
    allowed.set()
    log.values.close()
    assert [(one.name, one.is_alive()) for one in threads] == [("values_0", False)] * 2
    assert log.values.closing_bytes() == 0


@pytest.mark.parametrize("is_purged", [False, True])
def test_a_value_file_is_read_and_closed_by_its_descriptor_even_if_that_is_0(large, is_purged):
    log, _ = large
    with without_standard_input():
        log.append([row(1, 100)])
        value_files(log.path.parent)[0].unlink()
        assert list(log.verify(0)) == [row(1, 100)]
        log.purge(int(is_purged), 1), log.values.close()
    with system_calls("close") as calls:
        log.values.close()
    assert calls == []


def test_a_transaction_of_the_size_of_a_reference_needs_no_file(both, monkeypatch):
    log, reader = both
    log.append([row(1, 52)])
    with monkeypatch.context() as patch:
        patch.setattr(os, "open", failing(errno.EIO))
        assert reader.body(1) == row(1, 52)[1]


@pytest.mark.parametrize("loss", ["missing", "short"])
def test_a_lost_value_is_damage_that_names_its_file(tmp_path, loss):
    with opened(tmp_path, values_threshold=100) as (log, _):
        log.append(rows(1, [100, 100, 40]))
    (file,) = value_files(tmp_path)
    content = file.read_bytes()
    file.unlink() if loss == "missing" else os.truncate(file, 199)
    with opened(tmp_path) as (log, reader):
        assert log.values.file_bytes() == (0 if loss == "missing" else 199)
        for read in (reader.read, log.verify):
            with pytest.raises(LogCorrupt, match=f"0x2.* {file.name}"):
                list(read(1))
        reports = []
        assert 2 not in dict(reader.backwards(reports.append))
        assert file.name in reports[0]
        file.write_bytes(content)
        assert list(reader.read(0)) == list(log.verify(0)) == rows(1, [100, 100, 40])
        log.purge(1, 1)
        assert log.values.used_bytes() == (0 if loss == "missing" else 99)
        log.purge(3, 3)
        assert log.values.closing_bytes() <= 199


def test_the_writer_reads_its_removed_value_file_and_a_reader_opens_a_file_once(large, tmp_path):
    log, reader = large
    log.append(rows(1, [100] * 3))
    with system_calls("fstat", "close") as calls:
        assert len(list(reader.read(0))) == 3
    assert [call[0] for call in calls] == ["fstat", "close"]
    assert len(descriptors(tmp_path)) == len(set(descriptors(tmp_path))) + 2
    value_files(tmp_path)[0].unlink()
    assert list(log.verify(0)) == rows(1, [100] * 3)
    assert log.purge(3, 3) == 3


def test_a_value_file_may_grow_during_a_read(large):
    log, reader = large
    log.append([row(1, 100)])

    def read():
        first = reader.values.body(reader.db.execute("SELECT body FROM txn").get)
        log.append([row(2, 100)])
        return [first, reader.values.body(reader.db.execute("SELECT max(body) FROM txn").get)]

    assert reader.values.run(read) == [row(1, 100)[1], row(2, 100)[1]]


def test_a_damaged_header_in_a_reference_fails_the_checksum(large):
    log, reader = large
    log.append([row(1, 100)])
    log.db.execute(
        "UPDATE txn SET body = ?", (b"\1" + log.db.execute("SELECT body FROM txn").get[1:],)
    )
    assert reader.intact_body(1) == b""


@pytest.mark.parametrize(("call", "kind"), [("open", apsw.CantOpenError), ("pread", apsw.IOError)])
def test_an_unreadable_value_file_raises_the_errors_of_the_database(large, monkeypatch, call, kind):
    log, reader = large
    log.append([row(1, 100)])
    (file,) = value_files(log.path.parent)

    def fail(first, *_):
        raise OSError(errno.EIO, "bad block", *([first] if call == "open" else []))

    with monkeypatch.context() as patch:
        patch.setattr(os, call, fail)
        with pytest.raises(kind, match=f"{file}: bad block"):
            reader.body(1)


@pytest.mark.parametrize("body", [None, "x" * 52, bytes(52), bytes(28) + values.TAG + bytes(21)])
def test_only_52_bytes_with_the_tag_are_a_reference(body):
    assert not values.is_reference(body)
    assert "values-" not in values.wrong_checksum(1, body)
