"""Segments, timelines and histories, of made-up transactions."""

from __future__ import annotations

from contextlib import closing
from datetime import datetime
from pathlib import Path

import pytest
from archives import NAME, archive, body, segment

from tests.harness.errors import raises
from tests.harness.trees import encode_txn
from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.protocol import Op
from zkd.ops.archive.callers import JOURNAL, OPEN, Caller, Callers, journal_lines, read_journal
from zkd.ops.archive.changes import ChangeFinder
from zkd.ops.archive.history import ArchiveHistory, Moment
from zkd.ops.archive.manifest import Manifest, ServerOrigin
from zkd.ops.archive.moments import time_in
from zkd.ops.archive.packing import Damaged
from zkd.ops.archive.segment import Segment, zxid_of
from zkd.ops.archive.timeline import put_manifest, put_segment, timelines
from zkd.storage.errors import LogCorrupt
from zkd.storage.txnlog.log import LogReader, LogWriter

ANN = Caller(1, 1, OPEN, "10.0.0.1:5", "digest:ann", 1)


def test_a_segment_is_read_as_it_was_written() -> None:
    written = Segment.of(4, [body(5), body(6, "/longer")], [ANN])
    read = Segment.decode(b"".join(written.encode()), "")
    assert (read.after, list(read), read.callers) == (4, list(written), [ANN])


@pytest.mark.parametrize("data", [b"", b"[]\n", b'{"format": 1, "count": 9}\n', b"\xff\n"])
def test_other_data_are_no_segment(data: bytes) -> None:
    with pytest.raises(Damaged):
        Segment.decode(data, "")


def test_a_later_format_is_named() -> None:
    with raises("unknown_format", 2):
        Segment.decode(b'{"format": 2}\n', "")


def test_a_needle_finds_each_transaction_once() -> None:
    found = Segment.of(0, [body(1, "/ab/ab"), body(2, "/c"), body(3, "/ab")])
    assert list(map(zxid_of, found.containing([b"/ab", b"b/a"]))) == [1, 3]


def test_overlapping_segments_give_each_transaction_once(tmp_path: Path) -> None:
    (timeline,) = timelines(archive(tmp_path, (0, 3), (3, 5), (0, 6), (4, 9), (12, 14)))
    zxids = [zxid_of(one) for found in timeline.segments(2, 13) for one in found]
    assert zxids == [3, 4, 5, 6, 7, 8, 9, 13]
    with raises("log_gap", "0x9", "0xc", kind=Damaged):
        list(timeline.unbroken(2, 13))


@pytest.mark.parametrize(
    ("time_ms", "zxid"),
    [(999, None), (1000, 1), (3999, 3), (5000, 5), (5001, None), (9500, None), (11_000, 11)],
)
def test_times_are_known_where_a_tree_and_all_later_transactions_are(
    tmp_path: Path, time_ms: int, zxid: int | None
) -> None:
    history = ArchiveHistory(timelines(archive(tmp_path, (0, 3), (3, 5), (8, 12), 10)), "")
    if zxid is None:
        with raises("moment_unavailable", "0xa", "0xc"):
            history.find(Moment(time_ms=time_ms))
    else:
        assert history.find(Moment(time_ms=time_ms)).zxid == zxid


def test_the_manifest_says_how_long_nothing_followed_and_what_is_missing(tmp_path: Path) -> None:
    store = archive(tmp_path, (0, 3))
    put_manifest(store, NAME, Manifest(ServerOrigin("zk1", "/d"), 3, 9000))
    assert ArchiveHistory(timelines(store), "").find(Moment(time_ms=9000)).zxid == 3
    put_manifest(store, NAME, Manifest(ServerOrigin("zk1", "/d"), 4, 9000))
    with raises("moment_unavailable"):
        ArchiveHistory(timelines(store), "").find(Moment())


def test_the_moment_before_an_epoch_is_the_end_of_the_last_one(tmp_path: Path) -> None:
    store = archive(tmp_path, (0, 3))
    put_segment(store, NAME, Segment.of(3, [body(1 << 32 | 1, time_ms=4000)]))
    history = ArchiveHistory(timelines(store), "")
    assert history.find(Moment(1 << 32)).zxid == 3
    with raises("moment_unavailable"):
        history.find(Moment(4))


def test_two_members_give_each_change_once_with_all_callers(tmp_path: Path) -> None:
    store = archive(tmp_path, (0, 4))
    other = segment(2, 6)
    other.callers = [ANN._replace(first=3)]
    put_segment(store, "0000000b", other)
    found = ArchiveHistory(timelines(store), "").changes("/a")
    assert [(one.zxid, one.caller is not None) for one in found] == [
        (zxid, zxid >= 3) for zxid in range(1, 7)
    ]


def test_the_end_of_a_session_deletes_ephemerals_that_it_does_not_name() -> None:
    create = rec.CreateTxn("/a/lock", b"", (), True, 1)
    bodies = [
        encode_txn(txn.TxnHeader(7, 1, 1, 0, Op.CREATE), create),
        encode_txn(txn.TxnHeader(8, 0, 2, 0, Op.CLOSE_SESSION), None),
        encode_txn(txn.TxnHeader(7, 0, 3, 0, Op.CLOSE_SESSION), None),
    ]
    found = ChangeFinder("/a", recursive=True).changes(Segment.of(0, bodies))
    assert [(one.zxid, one.op, one.cause) for one in found] == [
        (1, "create", ""),
        (3, "delete", "session expired"),
    ]


def test_a_caller_is_found_only_between_its_zxids() -> None:
    later = ANN._replace(first=5, last=6, identity="digest:bob")
    callers = Callers([ANN, later, ANN._replace(last=2)])
    found = [callers.find(1, zxid) for zxid in (2, 3, 5, 7)]
    assert [one and one.identity for one in found] == ["digest:ann", None, "digest:bob", None]


def test_a_cut_line_of_the_journal_costs_no_other(tmp_path: Path) -> None:
    other = ANN._replace(session=2)
    (tmp_path / JOURNAL).write_bytes(journal_lines([ANN])[:-9] + journal_lines([other]))
    assert list(read_journal(tmp_path)) == [other]


def test_the_log_is_read_in_bulk_over_large_rows_epochs_and_purges(tmp_path: Path) -> None:
    zxids = [*range(1, 3001), *range(2 << 32 | 1, 2 << 32 | 9)]
    rows = [(zxid, body(zxid) + bytes(900_000 * (2000 < zxid < 2008))) for zxid in zxids]
    with closing(LogWriter(tmp_path / "log", cache_bytes=0)) as log:
        log.append(rows)
        log.purge(10, 10)
        with closing(LogReader(log.path)) as reader:
            after, content, lengths = reader.joined(0, zxids[-2], 1 << 30)
            assert after == 10
            assert list(Segment(after, content, lengths)) == [one for _, one in rows[10:-1]]
            assert len(reader.joined(10, zxids[-1], 1000)[2]) < 100
            log.db.execute("UPDATE txn SET body = ? WHERE zxid = 500", (body(500, "/b"),))
            with pytest.raises(LogCorrupt, match="0x1f4"):
                reader.joined(10, zxids[-1], 1 << 30)


def test_a_file_that_is_removed_while_others_are_read_is_a_gap(tmp_path: Path) -> None:
    (timeline,) = timelines(archive(tmp_path, (0, 3), (3, 5)))
    timeline.store.remove(timeline.files[0].name)
    assert [one.after for one in timeline.segments()] == [3]


def ms(text: str) -> float:
    return datetime.fromisoformat(f"{text}Z").timestamp() * 1000


NOW = ms("2026-03-01T09:30:15.250")


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("02:00", "2026-03-01T02:00"),
        ("2:00:30Z", "2026-03-01T02:00:30"),
        ("23:00", "2026-02-28T23:00"),
        ("today", "2026-03-01T00:00"),
        ("Yesterday", "2026-02-28T00:00"),
        ("yesterday 02:00 UTC", "2026-02-28T02:00"),
    ],
)
def test_a_time_of_day_and_the_names_of_days(text: str, meant: str) -> None:
    moment = time_in(text, NOW)
    assert moment is not None
    assert moment.time_ms == ms(meant)


@pytest.mark.parametrize("text", ["", "24:00", "2:0", "02:60", "tomorrow", "yesterday 2"])
def test_other_texts_are_no_times(text: str) -> None:
    assert time_in(text, NOW) is None
