"""Histories and backups outlast a wrong clock, and keep nothing for each past file."""

from __future__ import annotations

import subprocess
import sys

import pytest
from machines import EMPTY, Clock, Machine, restored

from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.errors import OperatorError
from zkd.config.kinds import DAY, GIB, HOUR, MINUTE
from zkd.ops.archive import recording
from zkd.ops.archive.expiry_clock import ExpiryClock
from zkd.ops.archive.names import SegmentFile
from zkd.ops.archive.retention import HistoryLimits
from zkd.ops.archive.store import FolderStore
from zkd.ops.archive.timeline import timelines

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


def test_a_step_forward_is_trusted_after_an_hour_and_any_other_change_at_once():
    clock = ExpiryClock()
    assert clock.read(YEAR, 0) == YEAR
    assert clock.read(YEAR + 59 * MINUTE, 0) == YEAR + 59 * MINUTE
    assert clock.read(DAY, 5) == DAY
    assert clock.read(YEAR, 10) == DAY + 5
    assert clock.read(YEAR + HOUR - 1, HOUR + 9) == DAY + HOUR + 4
    assert clock.read(YEAR + HOUR, HOUR + 10) == YEAR + HOUR
    assert clock.read(2 * YEAR, HOUR + 11) == YEAR + HOUR + 1


def test_a_clock_that_is_a_year_ahead_for_minutes_expires_no_history(tmp_path, clock):
    store, week = FolderStore(tmp_path), HistoryLimits(7 * DAY, GIB)
    for day in range(1, 7):
        at_ms = clock.ms - (7 - day) * DAY
        (tmp_path / SegmentFile("0a0a0a0a", day, day + 1, at_ms, at_ms).name).touch()
    for error_ms in (0, YEAR, YEAR, 0):
        clock.step(error_ms)
        recording.trim(store, "0a0a0a0a", week)
        clock.ms += 20 * MINUTE
    assert len(store.names()) == 6
    clock.ms += 3 * DAY
    recording.trim(store, "0a0a0a0a", week)
    assert len(store.names()) == 3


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


def test_the_names_of_files_are_not_interned():
    """Python 3.12 would never free them."""
    program = """
import pathlib, sys, zkd.cli
zkd.cli.main(["--version"])
name = pathlib.Path("/history/" + "segment" * 2).name
sys.exit(sys.version_info < (3, 13) and name is sys.intern("".join(["segment"] * 2)))
"""
    assert subprocess.run([sys.executable, "-c", program], check=False).returncode == 0
