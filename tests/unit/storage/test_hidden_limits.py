"""How a quota that the volume does not show is measured, recorded, raised and forgotten."""

from __future__ import annotations

import errno
import os
import shutil
from types import SimpleNamespace

import pytest

from zkd.storage.space import limits
from zkd.storage.space.limits import ROUTINE_S, URGENT_S, HiddenLimit, read_limit
from zkd.storage.space.rule import MIB, VolumeUsage, divide

OWN, TOTAL = 100 * MIB, 20_000 * MIB


class Volume:
    """A volume that shows `free` bytes and grants `granted`, with a clock."""

    def __init__(self, folder):
        self.free, self.granted, self.now = TOTAL - OWN, 8 * MIB, 0.0
        self.hidden = HiddenLimit(folder)

    def allocate(self, _fd, _offset, size):
        if size > self.granted:
            raise OSError(errno.EDQUOT, os.strerror(errno.EDQUOT))

    def room(self, after_s=0.0, **state):
        """Return the MiB that the limit leaves, or None without a limit."""
        self.now += after_s
        state = {"is_refused": False, "is_short": False, "is_idle": True} | state
        limit = self.hidden.update(VolumeUsage(TOTAL, self.free, log=OWN), **state)
        return limit and pytest.approx((limit - OWN) / MIB, abs=1)


@pytest.fixture(name="volume")
def _volume(tmp_path, monkeypatch):
    volume = Volume(tmp_path)
    monkeypatch.setattr(os, "posix_fallocate", volume.allocate)
    usage = shutil.disk_usage(tmp_path)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage._replace(free=volume.free))
    monkeypatch.setattr(limits, "time", SimpleNamespace(monotonic=lambda: volume.now))
    return volume


def test_a_limit_begins_with_a_refused_write_and_follows_the_quota(volume, tmp_path):
    assert volume.room() is None
    assert volume.room(is_refused=True) == 8
    assert read_limit(tmp_path) == OWN + 8 * MIB
    volume.granted = 300 * MIB
    assert volume.room(URGENT_S) == 8
    assert volume.room(is_short=True, is_idle=False) == 8
    assert volume.room(is_short=True) == 300
    volume.granted = TOTAL
    assert volume.room(ROUTINE_S) is None
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(("free", "granted"), [(8 * MIB, 0), (TOTAL - OWN, TOTAL)])
def test_a_volume_that_shows_the_truth_gets_no_limit(volume, free, granted):
    volume.free, volume.granted = free, granted
    assert volume.room(is_refused=True) is None


def test_a_small_quota_leaves_room_for_the_tree():
    usage = VolumeUsage(TOTAL, TOTAL - 20 * MIB, log=20 * MIB)
    usage.overrule(30 * MIB)
    assert (usage.free, divide(usage).room) == (10 * MIB, 20 * MIB)
