"""Which files of a backup are removed, and how small segments are merged."""

from __future__ import annotations

import random
import struct
from pathlib import Path

import pytest

from zkd.config.kinds import DAY, HOUR
from zkd.ops.archive.manifest import Manifest, ServerOrigin
from zkd.ops.archive.merging import covered
from zkd.ops.archive.names import SegmentFile, SnapshotFile
from zkd.ops.archive.segment import SEGMENT_BYTES, Segment
from zkd.ops.archive.store import FolderStore
from zkd.ops.archive.timeline import Timeline, put_manifest, timelines
from zkd.ops.backup.catalog import Catalog, purge
from zkd.ops.backup.destination import Destination
from zkd.ops.backup.merging import FAN_IN, Merger
from zkd.ops.backup.retention import Rule, expired
from zkd.ops.backup.state import BackupState

A, B, C = "aaaaaaaa", "bbbbbbbb", "cccccccc"


def life(name: str, hours: range, snapshot_hours: list[int]) -> list[str]:
    """The files of a timeline with a transaction each hour, whose zxid is that hour."""
    segments = [SegmentFile(name, hour - 1, hour, hour * HOUR, hour * HOUR) for hour in hours]
    snapshots = [SnapshotFile(name, hour, hour * HOUR) for hour in snapshot_hours]
    return [file.name for file in segments] + [snapshot.name for snapshot in snapshots]


def timeline(names: list[str]) -> Timeline:
    return Timeline(FolderStore(Path()), A, names)


def test_every_moment_of_a_week_stays_and_then_days_and_weeks() -> None:
    names = life(A, range(1, 2401), list(range(0, 2401, 24)))
    rule = Rule(93 * DAY + HOUR, 0, 14, 8, 100 * DAY, 0)
    gone = {file.name for file in expired([timeline(names)], [], rule)}
    *old, week = timeline([name for name in names if name not in gone]).restorable()
    assert (week.first_ms, week.last_ms) == (93 * DAY, 100 * DAY)
    assert [span.first_ms // DAY for span in old] == [52, 59, 66, 73, 80, *range(87, 93)]


@pytest.mark.parametrize("seed", range(20))
def test_no_kept_moment_loses_a_file_wherever_the_removal_stops(seed: int) -> None:
    chance = random.Random(seed)
    names = life(A, range(1, 200), [0, *chance.sample(range(1, 200), chance.randrange(9))])
    horizon = chance.randrange(220)
    rule = Rule(horizon * HOUR, *(chance.randrange(3) for _ in range(3)), 220 * HOUR, 0)
    for file in expired([timeline(names)], [], rule):
        names.remove(file.name)
        left = timeline(names)
        assert left.restorable() == left.spans()
        assert left.spans()[-1].first <= min(horizon, 199) <= left.spans()[-1].last == 199


@pytest.mark.parametrize(("silent_days", "removed"), [(1, False), (20, True)])
def test_ended_timelines_are_thinned_and_a_living_members_is_left(
    tmp_path: Path, silent_days: int, removed: bool
) -> None:
    store, state = FolderStore(tmp_path), BackupState(tmp_path, "")
    me, member = (ServerOrigin(f"zk{n}", "/data", n, ("zk1:2888", "zk2:2888")) for n in (1, 2))
    lives = {A: life(A, range(1, 30), [0, 24]), B: life(B, range(1, 60), [0, 48])}
    lives[C] = life(C, range(73, 99), [72])
    for name, origin, zxid in ((A, me, 29), (B, member, 59), (C, me, 98)):
        put_manifest(store, name, Manifest(origin, zxid, (100 - silent_days) * DAY))
        for file in lives[name]:
            (tmp_path / file).touch()
    with state.locked(""):
        state.record_timeline(A)
        state.record_timeline(C)
        catalog = Catalog(Destination(store, state))
        list(purge(catalog, C, me, Rule(93 * DAY, 0, 2, 0, 100 * DAY, 93 * DAY)))
    left = {one.name: one for one in timelines(store)}
    assert (len(left[C].snapshots), len(left[C].files)) == (1, 26)
    assert (len(left[B].snapshots), len(left[B].files)) == ((1, 0) if removed else (2, 59))
    assert (A not in left) == removed
    assert left[B if removed else A].quiet_until() == (0, 0)


def test_a_snapshot_from_the_future_does_not_remain_the_newest() -> None:
    ahead = SnapshotFile(A, 30, 10_000 * DAY)
    names = [*life(A, range(1, 2401), list(range(0, 2401, 24))), ahead.name]
    assert ahead in expired([timeline(names)], [], Rule(93 * DAY, 0, 14, 8, 100 * DAY, 0))


@pytest.mark.parametrize(("horizon_days", "is_kept"), [(2, True), (4, False)])
def test_a_timeline_from_the_future_has_ended_when_the_present_one_began(
    tmp_path: Path, horizon_days: int, is_kept: bool
) -> None:
    state, me = BackupState(tmp_path, ""), ServerOrigin("zk1", "/data", 0, ())
    for name in life(A, range(9001, 9005), [9000]) + life(C, range(73, 99), [72]):
        (tmp_path / name).touch()
    with state.locked(""):
        state.record_timeline(A)
        state.record_timeline(C)
        catalog = Catalog(Destination(FolderStore(tmp_path), state))
        list(purge(catalog, C, me, Rule(horizon_days * DAY, 0, 0, 0, 11 * DAY, 0)))
    assert bool(catalog.timeline(A).files) == is_kept


def test_a_catalogs_timeline_follows_a_new_listing(tmp_path: Path) -> None:
    names, state = life(A, range(1, 9), [0]), BackupState(tmp_path, "")
    for name in names:
        (tmp_path / name).touch()
    with state.locked(""):
        timeline = Catalog(Destination(FolderStore(tmp_path), state)).timeline(A)
    assert [span.last for span in timeline.spans()] == [8]
    timeline.list_again(life(A, range(1, 5), [0]))
    assert (timeline.end(), [span.last for span in timeline.spans()]) == (4, [4])


def segment(zxid: int, size: int = 32) -> Segment:
    return Segment.of(zxid - 1, [struct.pack(">12xqq", zxid, zxid).ljust(size, b"\0")])


def test_a_thousand_small_segments_become_few_files() -> None:
    merger, files = Merger(), []
    for zxid in range(1, 1001):
        files.append(segment(zxid).file(A))
        if (merged := merger.add(segment(zxid))) is not None:
            assert list(merged) == [segment(n)[0] for n in range(merged.after + 1, zxid + 1)]
            files.append(merged.file(A))
    left = sorted(set(files).difference(covered(files)))
    assert [file.last for file in left] == [900, 930, 960, 990, *range(991, 1001)]
    assert len(covered(files, before_ms=FAN_IN + 1)) == FAN_IN


def test_segments_are_not_merged_over_a_gap_or_when_they_are_large() -> None:
    merger = Merger()
    assert not any(merger.add(segment(2 * n + 1)) for n in range(2 * FAN_IN))
    assert not any(merger.add(segment(n, SEGMENT_BYTES)) for n in (500, 501))
