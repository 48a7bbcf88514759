"""Histories and backups outlast a wrong clock, and keep nothing for each past file."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from machines import EMPTY, Clock, Machine, restored

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.errors import OperatorError
from zkd.config.kinds import DAY, GIB, HOUR, MINUTE
from zkd.ops.archive import recording
from zkd.ops.archive.names import SegmentFile, SnapshotFile
from zkd.ops.archive.retention import HistoryLimits
from zkd.ops.archive.store import FolderStore
from zkd.ops.archive.timeline import timelines
from zkd.storage.aging import ClockReading, ClockWatch

YEAR = 365 * DAY


@pytest.fixture
def clock(monkeypatch):
    return Clock(monkeypatch)


def live(machine, clock, sender, days):
    """Write and back up twice a day, and return the versions."""
    versions = []
    for _ in range(2 * days):
        clock.ms += DAY // 2
        versions.append(machine.write(clock))
        machine.flush()
        machine.backup(sender)
    return versions


def test_a_step_of_the_clock_begins_a_new_watch(clock):
    watch = ClockWatch()
    for error_ms, watched_days in [(0, 1), (59 * MINUTE, 2), (YEAR, 0), (YEAR, 1), (0, 0), (0, 1)]:
        clock.ms += DAY
        clock.step(error_ms)
        assert watch.read() == ClockReading(clock.ms, watched_days * DAY)


TIMES = st.integers(0, 40 * 24).map(lambda hours: hours * HOUR)


@given(st.lists(TIMES), TIMES, TIMES, TIMES.filter(bool))
def test_an_age_lies_between_the_watch_and_the_clock(times, now_ms, watched_ms, keep_ms):
    reading = ClockReading(now_ms, watched_ms)
    horizon_ms = reading.horizon_ms(times, keep_ms)
    for time_ms in times:
        age_ms, by_clock_ms = reading.age_ms(time_ms, times, keep_ms), max(0, now_ms - time_ms)
        assert min(by_clock_ms, watched_ms) <= age_ms <= by_clock_ms
        assert (age_ms >= keep_ms) == (time_ms <= horizon_ms)


class Recorded:
    """A history with a week's retention. Each hour of writing adds a segment and a snapshot."""

    def __init__(self, folder, clock):
        self.store, self._clock, self._zxid = FolderStore(folder), clock, 0

    def run(self, hours, *, writes=True):
        """Start a server, and run it. Return the zxid of the oldest snapshot."""
        watch = ClockWatch()
        for _ in range(hours):
            self._clock.ms += HOUR
            if writes:
                self._add(self._clock.ms)
            recording.trim(self.store, "0a0a0a0a", HistoryLimits(7 * DAY, GIB), watch.read())
        return timelines(self.store)[0].snapshots[0].zxid

    def _add(self, now_ms):
        self._zxid += 1
        segment = SegmentFile("0a0a0a0a", self._zxid - 1, self._zxid, now_ms, now_ms)
        for file in (segment, SnapshotFile("0a0a0a0a", self._zxid, now_ms)):
            (self.store.path / file.name).touch()


@pytest.mark.parametrize("error_ms", [30 * DAY, 10 * YEAR, -3 * DAY, -10 * YEAR])
def test_starts_with_a_wrong_clock_expire_no_history(tmp_path, clock, error_ms):
    history = Recorded(tmp_path, clock)
    history.run(4 * 24)
    for _ in range(6):
        for shown_ms in (error_ms, error_ms, 0):
            clock.step(shown_ms)
            assert history.run(1) == 1
    assert history.run(7 * 24 + 1) == 4 * 24 + 18 + 1, "the wrongly dated files expire, too"


def test_a_clock_that_stays_ahead_costs_one_day_of_history(tmp_path, clock):
    history = Recorded(tmp_path, clock)
    assert history.run(8 * 24) == 24
    clock.step(YEAR)
    assert history.run(48) == 24 + 48 + 24


@pytest.mark.parametrize(("hours", "oldest"), [(-2, 1), (-1, 2), (0, 3)])
def test_the_history_of_an_idle_server_expires_on_time(tmp_path, clock, hours, oldest):
    history = Recorded(tmp_path, clock)
    history.run(3)
    assert history.run(7 * 24 + hours, writes=False) == oldest


@pytest.mark.parametrize("error_ms", [30 * DAY, -30 * DAY])
def test_hourly_backups_with_a_wrong_clock_expire_nothing(tmp_path, clock, error_ms):
    keys = {"backup.keep.transactions": "7d", "backup.keep.daily": "0", "backup.keep.weekly": "0"}
    machine = Machine(tmp_path / "data", tmp_path / "to", **keys).install(EMPTY, EnsembleIdentity())
    first = live(machine, clock, machine.sender(), 5)[0]
    for shown_ms in [error_ms] * 10 + [0, error_ms] * 5 + [0]:
        clock.step(shown_ms)
        clock.ms += HOUR
        machine.write(clock)
        machine.flush()
        machine.backup(machine.sender())
    assert restored(machine.to, zxid=first.zxid) == first.names()


@pytest.mark.parametrize("error_ms", [YEAR, -YEAR])
def test_a_backup_continues_after_a_wrong_clock(tmp_path, clock, error_ms):
    keys = {"backup.keep.transactions": "3d", "backup.keep.daily": "0", "backup.keep.weekly": "0"}
    machine = Machine(tmp_path / "data", tmp_path / "to", **keys)
    sender = machine.install(EMPTY, EnsembleIdentity()).sender()
    before = live(machine, clock, sender, 4)[-4]
    clock.step(error_ms)
    machine.write(clock)
    machine.flush()
    machine.backup(sender, snapshot=True)
    clock.step(0)
    assert restored(machine.to, zxid=before.zxid) == before.names()

    after = live(machine, clock, sender, 1)
    if error_ms > 0:
        assert restored(machine.to, time_ms=after[0].time_ms + 5000) == after[0].names()
        with pytest.raises(OperatorError, match="ambiguous"):  # the wrong times lie somewhere here
            restored(machine.to, time_ms=after[0].time_ms - 5000)

    after += live(machine, clock, sender, 7)
    (timeline,) = timelines(FolderStore(machine.to))
    assert clock.ms - timeline.snapshots[-1].time_ms <= 2 * DAY
    assert after[0].zxid < timeline.files[0].after <= after[-7].zxid
    assert restored(machine.to, zxid=after[-6].zxid) == after[-6].names()


def test_a_backup_that_cannot_remove_files_stops_tracking_the_expired_ones(tmp_path, clock):
    put = {"backup.to": "", "backup.put": f"cat > {tmp_path}/to/{{name}}"}
    keys = put | {"backup.keep.transactions": "2d", "backup.keep.daily": "1"}
    machine = Machine(tmp_path / "data", tmp_path / "to", **keys)
    sender = machine.install(EMPTY, EnsembleIdentity()).sender()
    versions = live(machine, clock, sender, 20)
    assert len(sender._catalog.names()) < 20 < len(list(machine.to.glob("*-txns-*")))
    assert len(list(machine.to.glob("*-tree-*"))) <= 21
    for version in (versions[1], versions[-1]):
        assert restored(machine.to, zxid=version.zxid) == version.names()
