"""Which containers and TTL nodes go, when, and how fast.

docs/development/client-protocol.md 8.3.
"""

from __future__ import annotations

import random

import pytest
from tree_support import TTL_OWNER, Server, raw_stat

from zkd.base.jute.codec import string
from zkd.base.jute.protocol import Err, Op
from zkd.tree.containers import ContainerManager, ContainerSettings, WallClock, is_candidate
from zkd.tree.settings import TreeSettings

EXTENDED = TreeSettings(extended_types_enabled=True)
NOW = 1_000_000
CONTAINER = -(1 << 63)


@pytest.mark.parametrize(
    ("fields", "never_used_ms", "due"),
    [
        ({"owner": 0, "cversion": 5}, 0, False),
        ({"owner": 7, "cversion": 5}, 0, False),
        ({"owner": CONTAINER, "cversion": 1}, 0, True),
        ({"owner": CONTAINER, "cversion": 1, "children": 1}, 0, False),
        ({"owner": CONTAINER, "cversion": 0}, 0, False),
        ({"owner": CONTAINER, "cversion": 0, "mtime": NOW - 500}, 500, False),
        ({"owner": CONTAINER, "cversion": 0, "mtime": NOW - 501}, 500, True),
        ({"owner": TTL_OWNER | 500, "mtime": NOW - 500}, 0, False),
        ({"owner": TTL_OWNER | 500, "mtime": NOW - 501}, 0, True),
        ({"owner": TTL_OWNER | 500, "mtime": NOW - 501, "children": 1}, 0, False),
    ],
)
def test_candidates(fields: dict[str, int], never_used_ms: int, due: bool) -> None:
    containers = ContainerSettings(max_never_used_interval_ms=never_used_ms)
    assert is_candidate(raw_stat(**fields), NOW, containers, EXTENDED) == due


def test_ttl_nodes_stay_what_they_are_without_extended_types() -> None:
    """The setting allows to create them. Data do not depend on a setting that may be missing."""
    stat = raw_stat(owner=TTL_OWNER | 5, mtime=0)
    assert is_candidate(stat, NOW, ContainerSettings(), TreeSettings())
    emulated = TreeSettings(extended_types_enabled=True, emulate_353=True)
    old = raw_stat(owner=-(1 << 63) | 5, mtime=0)
    assert is_candidate(old, NOW, ContainerSettings(), emulated)
    assert not is_candidate(old, NOW, ContainerSettings(), EXTENDED)


def server_with_containers(count: int) -> Server:
    server = Server(EXTENDED)
    for number in range(count):
        server.create(f"/c{number:04d}", op=Op.CREATE_CONTAINER, flags=4)
        server.create(f"/c{number:04d}/x")
        server.delete(f"/c{number:04d}/x")
    return server


def test_deletions_are_paced_evenly_and_by_interval() -> None:
    server = server_with_containers(30)
    manager = ContainerManager(ContainerSettings(1000, 600), EXTENDED, 0, WallClock(0, NOW))
    assert manager.due(server.state, 999, NOW) == []
    gone: list[str] = []
    for now_ms in range(1000, 4001, 50):
        for path in manager.due(server.state, now_ms, NOW):
            assert server.ask(Op.DELETE_CONTAINER, string(path), session=0)[0] == 0
            gone.append(path)
        assert len(gone) <= (now_ms - 1000) // 100 + 1
    assert sorted(gone) == [f"/c{number:04d}" for number in range(30)]
    assert manager.due(server.state, 9000, NOW) == []


def test_what_got_a_child_meanwhile_stays() -> None:
    server = server_with_containers(3)
    manager = ContainerManager(ContainerSettings(1000, 600), EXTENDED, 0, WallClock(0, NOW))
    first = manager.due(server.state, 1000, NOW)
    assert len(first) == 1
    for number in range(3):
        server.create(f"/c{number:04d}/x")
    assert manager.due(server.state, 5000, NOW) == []


def test_a_long_list_is_looked_at_in_slices() -> None:
    server = Server(EXTENDED)
    for number in range(1200):
        server.create(f"/c{number:04d}", op=Op.CREATE_CONTAINER, flags=4)
    server.create("/c1199/x")
    server.delete("/c1199/x")
    manager = ContainerManager(ContainerSettings(1000), EXTENDED, 0, WallClock(0, NOW))
    calls = [manager.due(server.state, 1000 + number, NOW) for number in range(4)]
    assert calls == [[], [], ["/c1199"], []]


DAY = 86_400_000


def test_a_step_of_the_clock_neither_ends_old_ttl_nodes_nor_prolongs_new_ones() -> None:
    clock = WallClock(0, NOW)
    clock.observe(5000, NOW + 5000)
    clock.observe(6000, NOW + DAY + 6000)
    clock.observe(9000, NOW + DAY + 9000)
    for mtime, age in ((NOW - 1000, 10_000), (NOW + 5500, 3500), (NOW + DAY + 5500, 3500)):
        assert clock.now_for(mtime) - mtime == age


@pytest.mark.parametrize("seed", range(20))
def test_no_age_is_overstated_after_any_steps(seed: int) -> None:
    chance = random.Random(seed)
    offset, written = 100 * DAY, []
    clock = WallClock(0, offset)
    for now in range(10_000, 600_000, 10_000):
        written.append((now - 5000, now - 5000 + offset))
        offset += chance.choice((0, 0, DAY, -DAY, 30_000, -30_000))
        clock.observe(now, now + offset)
        assert all(clock.now_for(mtime) - mtime <= now - then for then, mtime in written)


def test_a_ttl_node_from_after_a_step_is_deleted_in_time() -> None:
    server = Server(EXTENDED)
    server.create_ttl("/t", 1)
    mtime = server.stat("/t")["mtime"]
    manager = ContainerManager(ContainerSettings(1000), EXTENDED, 0, WallClock(0, mtime - DAY))
    assert manager.due(server.state, 1000, mtime + 500) == ["/t"]


def test_the_ephemeral_of_a_session_that_looks_like_a_ttl_ends_with_it() -> None:
    """Apache ZooKeeper's server 255 makes such sessions."""
    session = TTL_OWNER | 5
    server = Server(EXTENDED)
    server.create_ttl("/lock", 5)  # the same owner
    server.create_ttl("/other", 10 * DAY)
    server.state.sessions[session] = 4000
    later = server.stat("/lock")["mtime"] + 1000
    manager = ContainerManager(ContainerSettings(1000), EXTENDED, 0, WallClock(0, later))
    assert manager.due(server.state, 1000, later + 1000) == []
    assert server.create("/lock/child")[0] == Err.NO_CHILDREN_FOR_EPHEMERALS
    assert server.ask(Op.CLOSE_SESSION, b"", session=session)[0] == 0
    assert server.state.get("/lock") is None
    assert server.state.get("/other") is not None
