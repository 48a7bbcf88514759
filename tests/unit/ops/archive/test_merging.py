"""The small segments of a history are joined, and readers notice nothing."""

from __future__ import annotations

import os

import pytest
from archives import NAME, body

from zkd.base.jute.txn import HEADER, HEADER_BYTES
from zkd.config.kinds import DAY, GIB, HOUR, MINUTE
from zkd.ops.archive import filed_callers, merging
from zkd.ops.archive.callers import OPEN, Caller
from zkd.ops.archive.history import ArchiveHistory
from zkd.ops.archive.merging import HistoryMerger
from zkd.ops.archive.retention import HistoryLimits
from zkd.ops.archive.segment import Segment
from zkd.ops.archive.store import FolderStore
from zkd.ops.archive.timeline import put_segment, timelines

MONTH = HistoryLimits(30 * DAY, GIB)


@pytest.fixture
def store(tmp_path):
    return FolderStore(tmp_path)


def put(store, zxid, time_ms):
    original = body(zxid)
    session, cxid, _, _, kind = HEADER.unpack_from(original)
    dated = HEADER.pack(session, cxid, zxid, time_ms, kind) + original[HEADER_BYTES:]
    caller = Caller(session, zxid, zxid, f"client:{zxid}", "", 1)
    return put_segment(store, NAME, Segment.of(zxid - 1, [dated], [caller]))


def settle(store, now_ms, limits=MONTH):
    merger = HistoryMerger(store)
    for _ in range(5):
        if not list(merger.steps(limits, now_ms)):
            return [(file.after, file.last) for file in timelines(store)[0].files]
    raise AssertionError("the work does not end")


def changes(history):
    return [(one.zxid, one.time_ms, one.caller) for one in history.changes("/a")]


def test_past_days_and_hours_become_one_file_each_and_an_earlier_listing_still_works(store):
    for zxid in range(1, 102):
        put(store, zxid, (zxid - 1) * 30 * MINUTE)
    listed = ArchiveHistory(timelines(store), "")
    before = changes(listed)
    hours = [(96, 98), (98, 100), (100, 101)]
    assert settle(store, 2 * DAY + 2 * HOUR) == [(0, 48), (48, 96), *hours]
    assert changes(ArchiveHistory(timelines(store), "")) == changes(listed) == before


def test_no_file_spans_a_gap_a_step_of_the_clock_or_damage(store):
    files = {zxid: put(store, zxid, zxid % 6) for zxid in (1, 2, 4, 5, 6, 7, 8, 9, 10)}
    store.put(files[8].name, [b"damaged"])
    assert settle(store, DAY) == [(0, 2), (3, 5), (5, 7), (7, 8), (8, 10)]


def test_a_caller_is_not_extended_to_a_write_whose_caller_is_unknown(store):
    session = HEADER.unpack_from(body(1))[0]
    put_segment(store, NAME, Segment.of(0, [body(1)], [Caller(session, 1, OPEN, "a:1", "", 1)]))
    put_segment(store, NAME, Segment.of(1, [body(2)]))
    assert settle(store, 10**14) == [(0, 2)]
    known = [caller is not None for *_, caller in changes(ArchiveHistory(timelines(store), ""))]
    assert known == [True, False]


def test_a_file_is_a_small_part_of_the_retained_time_and_size(store):
    for zxid in range(1, 9):
        put(store, zxid, zxid)
    assert len(settle(store, DAY, HistoryLimits(HOUR, GIB))) == 8
    room = merging.ROOM_SHARE * 2 * (len(body(1)) + merging.CALLER_BYTES)
    assert settle(store, DAY, HistoryLimits(30 * DAY, room)) == [(0, 2), (2, 4), (4, 6), (6, 8)]


def test_the_questions_for_callers_do_not_list_an_unchanged_directory(store, monkeypatch):
    monkeypatch.setattr(filed_callers, "SETTLED_S", 1e-9)
    first, listings, names = put(store, 1, 1), [], store.names
    monkeypatch.setattr(store, "names", lambda: listings.append(1) or names())
    for _ in range(10):
        assert filed_callers.segment_files(store, [(0, 9)]) == [first]
    assert len(listings) == 2
    second = put(store, 2, 2)
    os.utime(store.path, (1, 1))
    assert filed_callers.segment_files(store, [(0, 9)]) == [first, second]
