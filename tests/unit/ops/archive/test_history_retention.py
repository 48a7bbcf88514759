"""Which files of a history stay, when a snapshot is due, and how history.retain is read."""

from __future__ import annotations

import pytest

from zkd.base.errors import OperatorError
from zkd.config import load
from zkd.config.kinds import DAY, GIB, HOUR, MIB, Retention
from zkd.ops.archive.names import SegmentFile, SnapshotFile
from zkd.ops.archive.retention import HistoryLimits, snapshot_is_due, superfluous
from zkd.storage.aging import ClockReading

NOW, OLD = "0000000a", "0000000b"
WEEK = HistoryLimits(7 * DAY, 1000)


def days(first: int, last: int, timeline: str = NOW) -> list[SegmentFile]:
    """One segment a day; the zxid is the day."""
    return [
        SegmentFile(timeline, day, day + 1, day * DAY, (day + 1) * DAY)
        for day in range(first, last)
    ]


def snapshot(day: int, timeline: str = NOW) -> SnapshotFile:
    return SnapshotFile(timeline, day, day * DAY)


def gone(files: list, today: int, size: int = 1, watched_days: int = 0) -> list[str]:
    clock = ClockReading(today * DAY, watched_days * DAY)
    return superfluous({file.name: size for file in files}, NOW, WEEK, clock)


def named(*files) -> list[str]:
    return [file.name for file in files]


def test_the_snapshot_that_the_oldest_moment_needs_stays_with_all_above_it() -> None:
    assert gone([snapshot(1), snapshot(3), snapshot(6), *days(1, 12)], 12) == named(
        snapshot(1), *days(1, 3)
    )


def test_a_server_that_was_idle_for_months_keeps_its_last_snapshot() -> None:
    files = [snapshot(1), *days(1, 2), snapshot(2)]
    assert gone(files, 200, watched_days=6) == named(snapshot(1))
    assert gone(files, 200) == [], "the clock may be wrong"


def test_a_snapshot_from_the_future_does_not_keep_the_past_of_an_idle_server() -> None:
    files = [snapshot(1), *days(1, 3), SnapshotFile(NOW, 3, 3000 * DAY)]
    assert gone(files, 9, watched_days=6) == []
    assert gone(files, 10, watched_days=7) == named(*files[:2])


def test_segments_without_a_tree_go_by_their_age() -> None:
    assert gone(days(1, 12), 12) == named(*days(1, 4))
    assert gone(days(0, 12), 12) == []


def test_the_oldest_files_go_when_the_room_is_full_but_never_the_last_segment() -> None:
    files = [*days(4, 5, OLD), snapshot(5), *days(5, 8)]
    assert gone(files, 8, size=300) == named(*files[:2])
    assert gone(files, 8, size=5000) == named(*files[:-1])


def test_an_ended_timeline_goes_as_a_whole_with_its_manifest() -> None:
    sizes = dict.fromkeys(
        [*named(snapshot(1, OLD), *days(1, 2, OLD)), f"{OLD}.json", "notes.txt"], 1
    )
    assert superfluous(sizes, NOW, WEEK, ClockReading(9 * DAY, 7 * DAY)) == []
    assert superfluous(sizes, NOW, WEEK, ClockReading(10 * DAY, 8 * DAY)) == list(sizes)[:3]


@pytest.mark.parametrize(
    ("snapshot_bytes", "segment_bytes", "txns", "hours", "due"),
    [
        (1, 1, 1, 23, False),
        (1, 1, 1, 24, True),
        (250, 1, 1, 6 * 24, False),
        (1, 150, 1, 0, True),
        (200, 150, 1, 0, False),
        (1, 1, 1_000_000, 0, True),
    ],
)
def test_when_a_snapshot_is_due(snapshot_bytes, segment_bytes, txns, hours, due) -> None:
    above = SegmentFile(NOW, 0, txns, 0, 0)
    sizes = {snapshot(0).name: snapshot_bytes, above.name: segment_bytes}
    assert snapshot_is_due(snapshot(0), [above], sizes, 10, WEEK, hours * HOUR) == due
    assert not snapshot_is_due(snapshot(0), [], sizes, 10, WEEK, hours * HOUR)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("30d", Retention(30 * DAY, GIB)),
        ("64MB", Retention(7 * DAY, 64 * MIB)),
        (" 2 GiB , 12H", Retention(12 * HOUR, 2 * GIB)),
        ("OFF", Retention(0, 0)),
    ],
)
def test_history_retain_is_a_time_a_size_or_both(text: str, value: Retention) -> None:
    assert load(None, {"history.retain": text}).history_retain == value


@pytest.mark.parametrize("text", ["7", "500M", "1d,2d", "-1d", "7 days", "1d;1GB"])
def test_other_values_of_history_retain_are_refused(text: str) -> None:
    with pytest.raises(OperatorError, match=r"history\.retain"):
        load(None, {"history.retain": text})


YEAR = 365 * DAY


@pytest.mark.parametrize("error", [YEAR, -YEAR])
def test_files_that_a_wrong_clock_has_dated_expire_with_their_neighbors(error: int) -> None:
    wrong = SnapshotFile(NOW, 6, 6 * DAY + error)
    files = [snapshot(1), *days(1, 6), wrong, *days(6, 20)]
    assert gone(files[:10], 9) == []
    assert gone(files, 20) == named(*files[:6])


def test_a_clock_that_is_far_behind_expires_nothing() -> None:
    assert gone([snapshot(1), *days(1, 3), snapshot(3), *days(3, 5)], -365) == []


def test_a_snapshot_from_the_future_is_replaced_unless_the_leader_is_as_far_ahead() -> None:
    ahead, (today,) = SnapshotFile(NOW, 0, YEAR), days(0, 1)
    assert snapshot_is_due(ahead, [today], {}, 10, WEEK, DAY)
    assert not snapshot_is_due(ahead, [SegmentFile(NOW, 0, 1, YEAR, YEAR)], {}, 10, WEEK, DAY)


def test_an_ended_timeline_expires_although_its_last_file_is_dated_in_the_future() -> None:
    ended, present = [*days(1, 3, "0e0e0e0e"), *days(400, 401, "0e0e0e0e")], days(19, 20)
    assert gone([*ended, *present], 20, watched_days=8) == named(*ended)
    assert gone([ended[-1], *present], 20, watched_days=8) == named(ended[-1])
