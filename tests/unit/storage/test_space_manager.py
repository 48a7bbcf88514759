"""What the space manager measures, allows and deletes, on volumes that have only numbers.

test_space.py runs it on real volumes. Sizes are in MiB, unless they are multiplied by MIB.
"""

from __future__ import annotations

import errno
from pathlib import Path
from types import SimpleNamespace

import apsw
import pytest

from tests.unit.storage.space_support import (
    BLOCK,
    HISTORY,
    RESERVE,
    SNAPSHOTS,
    TOTAL,
    Server,
)
from zkd.storage.space import manager as managing
from zkd.storage.space import survey as surveying
from zkd.storage.space.giving_up import CALM_S
from zkd.storage.space.manager import HURRIED_S, MEASURE_BYTES, MEASURE_S, UNCHANGED_S, WAIT_MAX_S
from zkd.storage.space.rule import MIB, UNLIMITED, VolumeUsage, divide
from zkd.storage.space.shrinking import FREE_BYTES_MIN


@pytest.fixture(name="server")
def _server(monkeypatch):
    monkeypatch.setattr(surveying, "os", server := Server())
    monkeypatch.setattr(managing, "time", server)
    return server


def shares(rule, **sizes):
    return divide(VolumeUsage(TOTAL * MIB, **{k: n * MIB for k, n in sizes.items()}), **rule)


def test_nothing_is_allowed_or_asked_for_before_the_first_measurement(server):
    assert not server.confirms()
    server.tree.busy = server.tree.is_cutting = True
    manager = server.measure()
    assert (manager.room_bytes, manager.room_after, manager.usable) == (0, (0, 0), {})
    assert (manager.is_short, manager.is_behind, manager.measure_bytes) == (False, False, 0)
    assert manager.limited == {}


def test_a_survey_assigns_every_file_to_its_volume(server):
    server.devices |= {"/log": 2, SNAPSHOTS: 2}
    server.has(tree_wal=1, log_wal=2)
    server.files["/data/tree-2.db"] = 4 * MIB
    server.history.has(20, 30, 8, 16)
    server.snapshots.has(40, 50, 32, 64)
    survey = server.survey()
    of_tree = {"tree": 100 * MIB, "wals": MIB, "history": 50 * MIB, "other": 28 * MIB}
    of_log = {"log": 10 * MIB, "wals": 2 * MIB, "snapshots": 90 * MIB, "other": 96 * MIB}
    assert survey.tree == VolumeUsage(TOTAL * MIB, server.free(1), **of_tree)
    assert survey.log == VolumeUsage(TOTAL * MIB, server.free(2), **of_log)
    assert survey.with_archives() == {1: survey.tree, 2: survey.log}


def test_archives_that_do_not_exist_yet_count_as_empty(server):
    del server.devices[HISTORY], server.devices[SNAPSHOTS]
    server.archives.clear()
    server.devices["/log"] = 2
    assert server.room() == TOTAL - 100 - RESERVE
    assert list(server.survey().with_archives()) == [1]


def test_a_volume_without_a_size_has_no_limit(server):
    server.total = 0
    assert server.measure().room_bytes > UNLIMITED // 2


def test_the_tree_may_grow_into_all_but_the_reserve_and_the_files_that_stay(server):
    server.has(tree_wal=3, log_wal=4)
    server.history.has(20, 30, fixed=5)
    server.snapshots.has(40, 50, fixed=6)
    server.foreign[1] = 500 * MIB
    assert server.room() == TOTAL - 100 - RESERVE - 11 - 500
    assert server.manager.usable == dict.fromkeys(
        [Path("/data"), Path("/log")], (TOTAL - 100 - 11 - 500) * MIB
    )


def test_value_files_count_as_log_until_they_are_closed(server):
    before = server.room()
    server.files["/log/values"] = 30 * MIB
    server.keeper.values = SimpleNamespace(
        file_bytes=lambda: 20 * MIB, closing_bytes=lambda: 10 * MIB
    )
    assert server.room() == before


def test_free_pages_that_are_only_in_the_wal_shorten_the_steps_like_used_ones(server):
    server.tree.pages.used = 600 * MIB
    server.measure()
    limits = server.tree.limits
    server.tree.pages.used = server.tree.pages.free = 300 * MIB
    server.measure()
    assert server.tree.limits == limits


def test_the_file_reserve_takes_its_room_also_while_it_is_released(server):
    before = server.room()
    server.reserve.size = server.files["/log/reserve"] = 8 * MIB
    assert server.room() == before - 8
    server.reserve.held, server.files["/log/reserve"] = False, 0
    assert server.room() == before - 8


@pytest.mark.parametrize(
    ("used", "free", "pinned", "less"),
    [(60, 40, 0, -40), (60, 40, 10, -30), (60, 40, 50, 10), (120, 0, 0, 20), (110, 20, 5, 15)],
)
def test_the_room_counts_free_pages_and_what_is_not_yet_in_the_file(
    server, used, free, pinned, less
):
    before, tree = server.room(), server.tree
    tree.pages.used, tree.pages.free, tree.pinned_bytes = used * MIB, free * MIB, pinned * MIB
    assert server.room() == before - less
    assert server.manager.room_after == (7, (before - less + pinned) * MIB)


@pytest.mark.parametrize(
    ("drafts", "device", "less"), [(50, 1, 0), (200, 1, 200 - RESERVE // 2), (50, 2, 0)]
)
def test_a_copy_for_the_history_takes_no_room_up_to_half_of_the_reserve(
    server, drafts, device, less
):
    before = server.room()
    server.devices[HISTORY] = device
    server.history.has(drafts=drafts)
    assert server.room() == before - less
    assert isinstance(server.manager.room_bytes, int)  # it is sent to the peer as one


@pytest.mark.parametrize(("purge", "is_needed"), [(True, False), (False, False), (True, True)])
def test_the_tree_and_the_log_get_the_limits_of_their_own_volumes(server, purge, is_needed):
    server.devices["/log"] = 2
    server.has(tree_wal=1, log_wal=2)
    server.keeper.settings.purge = purge
    if is_needed:
        server.manager.is_log_needed = True
    server.measure()
    rule = {"keeps_log": not purge, "is_needed": is_needed}
    of_tree = shares(rule, free=TOTAL - 101, tree=100, wals=1)
    of_log = shares(rule, free=TOTAL - 12, log=10, wals=2)
    assert server.tree.limits == (of_tree.step, of_log.step, server.free(1), MIB)
    assert server.keeper.limits == (of_log.log, of_log.step, 2 * MIB)


@pytest.mark.parametrize(("purge", "is_needed"), [(False, False), (True, True)])
def test_a_longer_log_on_the_same_volume_shortens_the_trees_steps(server, purge, is_needed):
    server.measure()
    before = server.tree.limits[0]
    server.keeper.settings.purge, server.manager.is_log_needed = purge, is_needed
    server.measure()
    assert server.tree.limits[0] == server.tree.limits[1] < before


@pytest.mark.parametrize("device", [1, 2])
def test_the_fuller_volume_sets_the_pace_of_measurements_and_of_writes(server, device):
    server.devices["/log"] = 2
    manager = server.measure()
    assert (manager.measure_at, manager.measure_bytes) == (server.now + MEASURE_S, MEASURE_BYTES)
    server.leave(30, device)
    server.measure()
    assert manager.measure_bytes == min(server.tree.limits[:2]) // 4
    assert isinstance(manager.measure_bytes, int)  # the compiled engine takes nothing else
    assert (manager.wait_s(MIB), manager.wait_s(30 * MIB)) == (2.0, WAIT_MAX_S)
    server.leave(0, device)
    assert server.measure().wait_s(MIB // 16) == 60 / 16


def test_a_flush_is_wanted_when_half_a_reserve_of_room_is_left_or_the_log_awaits_it(server):
    server.has(tree=1000)
    server.leave(RESERVE * 1.5 - 10)
    assert not server.measure().is_short
    server.keeper.needs_flush = True
    assert server.measure().is_short
    server.keeper.needs_flush, server.tree.pinned_bytes = False, 1
    assert server.measure().is_short


@pytest.mark.parametrize("cause", ["tree_wal", "log_wal", "flush", None])
@pytest.mark.parametrize("work", ["tree", "log", None])
def test_writes_wait_only_while_storage_is_behind_and_can_catch_up(server, cause, work):
    server.devices["/log"] = 2
    server.has(**{cause: 2000} if cause and cause != "flush" else {})
    server.tree.is_behind = cause == "flush"
    server.tree.has_work, server.keeper.has_excess = work == "tree", work == "log"
    manager = server.measure()
    assert manager.is_behind == bool(cause and work)
    assert manager.measure_at == server.now + (HURRIED_S if cause and work else MEASURE_S)


def test_writes_do_not_wait_for_a_removed_directory(server):
    server.tree.is_behind = server.tree.has_work = True
    assert server.measure().is_behind
    del server.devices["/log"]
    assert not server.measure().is_behind


@pytest.mark.parametrize(
    ("wal", "after", "busy", "is_cutting", "is_put_off"),
    [
        (5, {"tree": 90}, True, True, True),
        (5, {"tree_wal": 4}, True, True, True),
        (0, {}, True, True, True),
        (5, {}, True, True, False),
        (5, {"tree": 90}, False, True, False),
        (5, {"tree": 90}, True, False, False),
    ],
)
def test_a_measurement_is_put_off_while_a_file_is_being_truncated(
    server, wal, after, busy, is_cutting, is_put_off
):
    server.has(tree_wal=wal)
    before = server.room()
    server.has(**after)
    server.foreign[1] += 50 * MIB
    server.tree.busy, server.tree.is_cutting = busy, is_cutting
    assert (server.room() == before) == is_put_off
    assert server.manager.measure_at == server.now + (HURRIED_S if is_put_off else MEASURE_S)


@pytest.mark.parametrize(
    ("free", "steps", "at_once"),
    [(501, 0.26, True), (501, 0.24, False), (502, 0.5, False)],
)
def test_free_pages_are_returned_at_once_only_on_a_tight_volume(server, free, steps, at_once):
    server.has(tree=1000)
    server.history.has(spare=100)
    server.leave(free)
    server.measure()
    server.tree.pages.used -= int(steps * server.tree.limits[0])
    server.measure()
    assert (server.tree.at_once, server.keeper.at_once) == (at_once, False)


def test_the_measurement_of_an_idle_server_stays_valid_for_a_while(server):
    server.measure()
    assert server.confirms(UNCHANGED_S - 1)
    assert server.manager.measure_at == server.now + MEASURE_S
    assert not server.confirms(1)


@pytest.mark.parametrize("device", [1, 2])
def test_a_measurement_is_valid_until_a_thousandth_of_the_spare_room_comes_or_goes(server, device):
    server.devices |= {"/log": 2, SNAPSHOTS: 2}
    server.history.has(spare=100)
    server.snapshots.has(spare=50)
    server.leave(RESERVE + 1000 + 50)  # the tree's room also has the history's 100
    server.measure()
    before = server.foreign[device]
    for taken in (MIB, -MIB, MIB + BLOCK, -MIB - BLOCK):
        server.foreign[device] = before + taken
        assert server.confirms(0) == (abs(taken) == MIB)


@pytest.mark.parametrize("writer", ["tree", "keeper"])
def test_a_server_is_measured_again_while_a_file_has_work_or_pages_to_return(server, writer):
    file = getattr(server, writer)
    for file.busy, file.pages.free, is_valid in [
        (False, FREE_BYTES_MIN - BLOCK, True),
        (False, FREE_BYTES_MIN, False),
        (True, 0, False),
    ]:
        server.measure()
        assert server.confirms() == is_valid


@pytest.mark.parametrize("cause", ["archives", "flush", "waiting"])
def test_a_server_is_measured_again_while_it_is_short_of_space(server, cause):
    if cause == "archives":  # they have all the room that is left
        server.devices["/log"] = 2
        server.history.has(spare=1000)
        server.leave(RESERVE)
    server.keeper.needs_flush, server.manager.is_waiting = cause == "flush", cause == "waiting"
    server.measure()
    assert not server.confirms()


def test_an_order_or_a_removed_directory_needs_a_new_measurement(server):
    server.measure().is_ordered = True
    assert not server.confirms()
    server.measure()
    assert server.confirms()
    del server.devices["/data"]
    assert not server.confirms()


def test_a_file_that_is_shrinking_is_no_order(server):
    server.tree.is_shrinking = True
    assert not server.measure().is_ordered


@pytest.mark.parametrize("slower", ["tree", "log"])
def test_an_order_lasts_until_both_files_have_shrunk(server, slower):
    server.manager.is_ordered = True
    server.tree.is_shrinking, server.keeper.has_excess = slower == "tree", slower == "log"
    assert server.measure().is_ordered
    assert server.tree.at_once is server.keeper.at_once is True
    server.tree.is_shrinking = server.keeper.has_excess = False
    assert not server.measure().is_ordered


def test_what_is_given_up_is_counted_once_and_not_while_the_thread_counts(server):
    for _ in range(2):
        server.keeper.given_up, server.keeper.pages.returned = MIB, 2 * MIB
        server.tree.pages.returned += 4 * MIB
        server.measure()
    assert server.lost() == {"log": 2, "free_pages": 12}
    server.tree.pages.returned = 8 * MIB
    for server.tree.busy, server.tree.is_shrinking in [(True, False), (False, True)]:
        server.measure()
    assert server.lost() == {"log": 2, "free_pages": 12}


def fill(server):
    """Let the tree grow until 2 MiB are free beside the log of 10, and 20 in archives."""
    server.history.has(3, 6)
    server.snapshots.has(4, 7)
    server.has(tree=TOTAL - 32)
    server.measure()


def test_spare_files_go_first_and_the_history_before_the_snapshots(server):
    fill(server)
    for free, lost in [(244, (2, 0)), (243, (1, 2)), (243, (1, 2)), (239, (5, 2))]:
        server.leave(free)
        sizes = server.survey().give_up_at_once(precious=True)
        assert tuple(sizes[name] / MIB for name in server.archives) == lost


def test_an_order_to_shrink_deletes_no_archive(server):
    fill(server)
    server.manager.is_ordered = True
    server.measure()
    assert server.lost() == {}


@pytest.mark.parametrize("need", ["append", "snapshot", "waiting", None])
def test_archives_go_only_for_the_servers_writes(server, need):
    fill(server)
    server.snapshots.bytes[3] = MIB * (need == "snapshot")
    if need == "waiting":
        server.manager.is_waiting = True
    server.measure(appended=int(need == "append"))
    lost = server.lost()
    assert sum(lost.values()) == {"snapshot": 5, None: 0}.get(need, 4)
    server.manager.is_waiting = False
    server.has(tree=TOTAL - 31)
    server.measure()
    assert server.lost() == lost


def test_appends_and_copies_add_up_to_the_working_space_that_is_freed(server):
    fill(server)
    server.history.has(spare=9)
    server.snapshots.has(spare=11)
    server.snapshots.bytes[3] = MIB
    server.measure(appended=2 * MIB)
    assert server.free() == (8 * 3 - 10) * MIB


def test_a_file_reserve_that_is_made_again_is_not_taken_for_another_program(server):
    server.reserve.size, server.reserve.held = 8 * MIB, False
    server.history.has(spare=100)
    server.has(tree=TOTAL - 200)
    before = server.room()
    server.reserve.held, server.files["/log/reserve"] = True, 8 * MIB
    server.snapshots.has(fixed=8)
    assert server.room() == before - 8
    assert not server.keeper.is_crowded


@pytest.mark.parametrize(("log", "archives"), [(1, 1), (2, 1), (2, 2)])
def test_archives_are_withheld_while_another_program_grows_on_their_volume(server, log, archives):
    server.devices |= {"/log": log, HISTORY: archives, SNAPSHOTS: archives}
    server.has(tree=1000)
    server.history.has(spare=100)
    server.measure()
    server.leave(2, archives)
    server.manager.is_waiting = True
    suspicious = server.measure(appended=1).room_bytes
    server.manager.is_waiting = False
    assert (server.lost(), server.keeper.is_crowded) == ({}, log == archives)
    calm = server.measure(after_s=CALM_S).room_bytes
    assert calm - suspicious == 100 * MIB * (archives == 1)
    assert server.keeper.is_crowded == (log == archives)
    server.manager.is_waiting = True
    server.measure()
    assert not server.keeper.is_crowded, "a waiting write gets the log's space"


@pytest.mark.parametrize(
    ("options", "removed"),
    [
        ({"precious": True}, (9, 11)),
        ({"precious": True, "plan": True}, (9, 11)),
        ({"most": 5 * MIB}, (3, 2)),
        ({"most": 3 * MIB + 1}, (3, 1 / MIB)),
        ({}, (3, 4)),
    ],
)
def test_a_stopped_server_gives_up_archives_for_its_reserve(server, options, removed):
    fill(server)
    sizes = server.survey().give_up_at_once(**options)
    assert (sizes["history"] / MIB, sizes["snapshots"] / MIB) == removed
    assert server.free() == (2 + (0 if "plan" in options else sum(removed))) * MIB


@pytest.mark.parametrize(("full", "name"), [([1], "history"), ([2], "snapshots"), ([1, 2], None)])
def test_a_volume_gives_up_only_its_own_archives(server, full, name):
    server.devices |= {"/log": 2, SNAPSHOTS: 2}
    for archive in server.archives.values():
        archive.has(3, 4)
    for device in full:
        server.leave(0, device)
    assert server.survey().give_up_at_once(precious=True) == dict.fromkeys(
        [name] if name else server.archives, 7 * MIB
    )


@pytest.mark.parametrize("is_ordered", [False, True])
def test_on_a_full_disk_each_file_is_settled_once_the_other_has_made_room(server, is_ordered):
    turns = ["log", "tree", "log", "log", "tree"]

    def work(name):
        assert server.tree.limits[2] == server.free()  # the limits are up to date
        if turns and turns[0] != name:
            raise apsw.FullError
        server.foreign[1] -= MIB * (name == "log" and bool(turns))
        return bool(turns and turns.pop(0))

    def settle(*, shrinks):
        assert shrinks == is_ordered
        work("tree")
        server.tree.pages.returned += MIB

    server.tree.settle, server.tree.is_shrinking = settle, is_ordered
    server.keeper.shrink = lambda upto, hurried: (upto, hurried) == (5, True) and work("log")
    server.manager.is_ordered = is_ordered
    server.manager.settle(server.keeper, server.tree)
    assert (turns, server.lost()) == ([], {} if is_ordered else {"free_pages": 2})


@pytest.mark.parametrize("writer", ["tree", "keeper"])
def test_an_exhausted_quota_does_not_fail_the_settling_but_a_broken_disk_does(server, writer):
    def fail(*_, **__):
        error = apsw.IOError()
        error.extendedresult = apsw.SQLITE_IOERR_WRITE
        raise error

    server.tree.settle = server.keeper.shrink = lambda *_, **__: False
    file = getattr(server, writer)
    file.settle = file.shrink = fail
    file.db = SimpleNamespace(system_errno=errno.EDQUOT)
    server.manager.settle(server.keeper, server.tree)
    file.db.system_errno = errno.EIO
    with pytest.raises(apsw.IOError):
        server.manager.settle(server.keeper, server.tree)
