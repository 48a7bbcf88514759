"""How a quota that the volume does not show is measured, confirmed, raised and forgotten.

Sizes are in MiB, unless they are multiplied by MIB.
"""

from __future__ import annotations

import errno
import os
import shutil
import tempfile
from types import SimpleNamespace

import pytest

from tests.unit.storage.space_support import LOG, TREE, Server
from zkd import config as configuration
from zkd.ops.archive.recording import limits_of
from zkd.ops.local import purging
from zkd.server.storage.maintenance import open_with_room
from zkd.storage.files import LIMIT_NAME, DirectoryLock
from zkd.storage.space import limits, manager, survey
from zkd.storage.space.limits import ROUTINE_S, URGENT_S, read_limit
from zkd.storage.space.rule import MIB, VolumeUsage, divide


def refuse(number):
    raise OSError(number, os.strerror(number))


class UnderQuota(Server):
    """A server with a tree of 10, a log of 10 and a history of 100, and 8 left of its quota."""

    def __init__(self, folder):
        super().__init__()
        self.has(tree=10)
        self.history.has(spare=100)
        self.tree.path = folder / "tree-1.db"
        self.files[str(self.tree.path)] = self.files.pop(TREE)
        self.devices[str(folder)] = 1
        self.quota, self.tests = 128, 0

    def allocate(self, _fd, _offset, size):
        self.tests += 1
        if size > self.quota * MIB - sum(self.files.values()) - sum(self.history.bytes):
            refuse(errno.EDQUOT)

    def limit(self, after_s=1.0, *, is_refused=False, appended=0):
        """Measure, and return the limit that is applied, if any."""
        self.manager.is_refused = is_refused
        usage = self.measure(after_s, appended).limited.get(self.tree.path.parent)
        return usage and pytest.approx(usage.limit / MIB, abs=1)


@pytest.fixture(name="server")
def _server(tmp_path, monkeypatch):
    server = UnderQuota(tmp_path)
    monkeypatch.setattr(survey, "os", server)
    monkeypatch.setattr(manager, "time", server)
    monkeypatch.setattr(limits, "time", server)
    monkeypatch.setattr(os, "posix_fallocate", server.allocate)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=server.free()))
    return server


def test_a_limit_begins_with_a_refused_write_and_follows_the_quota(server, tmp_path):
    assert (server.measure().limited, server.tests) == ({}, 0)
    assert server.limit(is_refused=True) == 128
    assert read_limit(tmp_path) == 128 * MIB
    server.quota, server.manager.is_waiting = 150, True
    server.measure(URGENT_S)
    assert server.limit(0.0) == 150
    server.quota = 2000
    server.measure(URGENT_S)
    assert server.limit(0.0) is None
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(("free", "quota"), [(8, 120), (2000, 3000)])
def test_a_volume_that_shows_the_truth_gets_no_limit(server, free, quota):
    server.leave(free)
    server.quota = quota
    assert server.limit(is_refused=True) is None


@pytest.mark.parametrize(("quota", "limit"), [(128, 128), (2000, None)])
def test_a_start_tests_the_recorded_limit(server, tmp_path, quota, limit):
    (tmp_path / LIMIT_NAME).write_text(f"{128 * MIB}\n")
    server.quota, server.tree.busy = quota, True
    assert server.limit() == limit


def test_the_volume_of_the_log_has_a_limit_of_its_own(server, tmp_path):
    (folder := tmp_path / "log").mkdir()
    (folder / LIMIT_NAME).write_text(f"{18 * MIB}\n")
    server.keeper.path, server.devices[str(folder)] = folder / "log.db", 2
    server.files[str(server.keeper.path)] = server.files.pop(LOG)
    assert list(server.measure().limited) == [folder]


@pytest.mark.parametrize("kind", ["spare", "precious"])
@pytest.mark.parametrize("quota", [122, 2000])
def test_an_archive_is_deleted_only_for_a_limit_that_was_just_confirmed(server, quota, kind):
    server.history.has(**{kind: 100})
    server.quota = 122
    server.limit(is_refused=True)
    server.quota, server.tree.busy, server.tests = quota, True, 0
    server.limit(URGENT_S, appended=4 * MIB)
    assert (server.lost(), server.tests) == ({}, 0)
    server.tree.busy = False
    server.limit(0.0, appended=4 * MIB)
    assert list(server.lost()) == (["history"] if quota == 122 else [])


def test_a_limit_is_not_tested_while_it_leaves_room(server):
    server.limit(is_refused=True)
    server.history.has(spare=10)
    server.keeper.needs_flush, server.tests = True, 0
    for _ in range(3):
        assert server.limit(ROUTINE_S, appended=MIB) == 128
    assert server.tests == 0


def test_the_free_space_that_a_volume_shows_confirms_nothing_under_a_limit(server):
    server.limit(is_refused=True)
    server.history.has()
    server.leave(100)  # less than the quota leaves
    assert server.limit() == 128
    assert not server.confirms()


def test_a_limit_that_leaves_no_room_for_a_snapshot_is_tested(server):
    server.history.has(spare=30)
    server.files[str(server.tree.path)] = 60 * MIB
    server.quota = 120
    assert server.limit(is_refused=True) == 120
    server.quota = 2000
    server.measure(URGENT_S)
    assert server.limit(0.0) == 120
    server.measure(ROUTINE_S)
    assert server.limit(0.0) is None


def test_a_limit_that_keeps_the_tree_from_growing_is_tested_soon(server):
    server.history.has()
    server.quota = 20
    assert server.limit(is_refused=True) == 20
    server.quota = 2000
    server.measure(URGENT_S)
    assert server.limit(0.0) is None


@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EDQUOT])
def test_a_lack_of_inodes_is_no_limit_and_only_delays_the_measurement(server, monkeypatch, number):
    with monkeypatch.context() as patch:
        patch.setattr(tempfile, "TemporaryFile", lambda **_: refuse(number))
        assert server.limit(is_refused=True, appended=MIB) is None
        assert server.lost() == {}
    assert server.limit() == 128


def test_a_small_quota_leaves_room_for_the_tree():
    usage = VolumeUsage(20_000 * MIB, 19_980 * MIB, log=20 * MIB)
    usage.overrule(30 * MIB)
    assert (usage.free, divide(usage).room) == (10 * MIB, 20 * MIB)


@pytest.fixture(name="config")
def _config(tmp_path):
    """The configuration of a stopped server whose ten snapshots fill the recorded limit."""
    (tmp_path / "snapshots").mkdir()
    for name in ("tree-1.db", *(f"snapshots/snapshot.{zxid:x}.zkd" for zxid in range(10))):
        with (tmp_path / name).open("wb") as file:
            file.truncate(30 * MIB)
    (tmp_path / LIMIT_NAME).write_text(f"{330 * MIB}\n")
    (tmp_path / "zoo.cfg").write_text(f"dataDir={tmp_path}\nclientPort=2181\n")
    return configuration.load(str(tmp_path / "zoo.cfg"), {})


@pytest.mark.parametrize("is_raised", [False, True])
def test_a_purge_and_a_start_delete_only_for_a_limit_that_still_holds(
    config, monkeypatch, is_raised
):
    monkeypatch.setattr(os, "posix_fallocate", lambda *_: is_raised or refuse(errno.EDQUOT))
    _, planned = purging.give_up(config, plan=True)
    open_with_room(config, lambda: SimpleNamespace(space=SimpleNamespace(given_up={})))
    left = list((config.data_dir / "snapshots").iterdir())
    assert (len(planned), len(left)) == ((0, 10) if is_raised else (3, 9))


def test_only_the_limit_of_a_running_server_keeps_a_copy_from_being_written(config):
    assert limits_of(config).scratch > 0
    lock = DirectoryLock(config.data_dir)
    try:
        assert limits_of(config).scratch <= 0
    finally:
        lock.release()
