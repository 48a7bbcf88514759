"""The front-end's view against the obvious model: a dict of everything."""

from __future__ import annotations

import gc
import random
import sys
from dataclasses import dataclass, field

import pytest

from tests.harness import wire
from zkd.base.jute.protocol import Op
from zkd.server.frontend.replica.cache import EXISTS, GET_DATA, REPLY_COST, Cache, path_record
from zkd.server.frontend.replica.tree_view import TreeView
from zkd.tree import effects as fx
from zkd.tree.settings import TreeSettings

OWNER = 0x100000000000007


def stat(version: int, owner: int = 0) -> bytes:
    return version.to_bytes(44, "big") + owner.to_bytes(8, "big") + bytes(16)


Row = tuple[bytes | None, bytes, bytes | None]


@dataclass
class Disk:
    """The tree on disk at one zxid, as storage would have flushed it."""

    zxid: int = 0
    nodes: dict[str, Row] = field(default_factory=dict)

    def reader(self) -> DiskReader:
        return DiskReader(self.zxid, dict(self.nodes))


@dataclass
class DiskReader:
    zxid: int
    nodes: dict[str, Row]
    closed: bool = False
    generation: int = 1

    def node(self, path: str) -> Row | None:
        assert not self.closed
        return self.nodes.get(path)

    def children(self, path: str, after: str = "", limit: int = 1000) -> tuple[list[str], bool]:
        assert not self.closed
        prefix = "/" if path == "/" else path + "/"
        names = sorted(
            p[len(prefix) :]
            for p in self.nodes
            if p != "/" and p.startswith(prefix) and "/" not in p[len(prefix) :]
        )
        names = [n for n in names if n > after]
        return names[:limit], len(names) > limit

    def count_below(
        self, path: str, after: tuple[str, str] | None = None, limit: int = 1000
    ) -> tuple[int, tuple[str, str] | None]:
        assert not self.closed
        prefix = "/" if path == "/" else path + "/"
        below = sorted(p for p in self.nodes if p.startswith(prefix) and p > (after or ("",))[0])
        some = below[:limit]
        return len(some), (some[-1], "") if len(below) > limit else None

    def ephemerals_for_client(self, owner: int) -> list[str]:
        raw = owner.to_bytes(8, "big")
        return [p for p, row in self.nodes.items() if row[1][44:52] == raw]

    def close(self) -> None:
        self.closed = True


def view_of(disk: Disk, cache: Cache) -> TreeView:
    return TreeView(disk.reader(), disk.reader, cache, TreeSettings())


def change(rng: random.Random, nodes: dict[str, Row], zxid: int) -> list[fx.Effect]:
    """One random transaction on the model; its effects."""
    path = rng.choice(("/a", "/b", "/c")) + rng.choice(("", "/x", "/y", "/z"))
    row = nodes.get(path)
    if row is None:
        owner = OWNER if rng.random() < 0.3 else 0
        made: Row = (b"%d" % zxid, stat(zxid, owner), rng.choice((None, b"acl")))
        nodes[path] = made
        return [(fx.CREATED, path, made[1], made[0], made[2])]
    kind = rng.random()
    if kind < 0.25:
        del nodes[path]
        return [(fx.DELETED, path, int.from_bytes(row[1][44:52], "big"))]
    new = stat(zxid, int.from_bytes(row[1][44:52], "big"))
    if kind < 0.5:
        nodes[path] = (b"data %d" % zxid, new, row[2])
        return [(fx.CHANGED, path, new, b"data %d" % zxid)]
    if kind < 0.75:
        nodes[path] = (row[0], new, row[2])
        return [(fx.STAT, path, new)]
    nodes[path] = (row[0], new, b"other")
    return [(fx.ACL, path, new, b"other")]


def check(view: TreeView, nodes: dict[str, Row], path: str) -> None:
    node = view.get(path)
    found = None if node is None else (node.data, node.stat, node.acl)
    assert found == nodes.get(path)


@pytest.mark.parametrize("seed", range(40))
def test_the_view_is_the_tree_at_t_plus_what_came_since(seed: int) -> None:
    rng = random.Random(seed)
    disk = Disk()
    nodes: dict[str, Row] = {}
    history: list[dict[str, Row]] = [{}]
    cache = Cache(rng.choice((0, 3000, 1 << 20)))
    view = view_of(disk, cache)
    for zxid in range(1, 1500):
        hot = [p for p in ("/a", "/b/x") if view.get(p) is not None and rng.random() < 0.5]
        for path in hot:
            node = view.get(path)
            assert node is not None
            node.prepared |= 1 << Op.EXISTS
            cache.keep(EXISTS + path_record(path), b"prepared")
        effects = change(rng, nodes, zxid)
        for effect in effects:
            view.install(zxid, effect)
            assert cache.get(EXISTS + path_record(effect[1])) is None
        view.applied = zxid
        history.append(dict(nodes))
        if rng.random() < 0.02:  # storage flushes; it may be ahead of nothing, or behind
            disk.zxid = rng.randint(disk.zxid, zxid)
            disk.nodes = history[disk.zxid]
            view.advance()
        if rng.random() < 0.1:
            view.unpin(rng.choice((1, 5, 1000)))
        for _ in range(3):
            path = rng.choice(("/a", "/b", "/c")) + rng.choice(("", "/x", "/y", "/z"))
            check(view, nodes, path)
        if rng.random() < 0.1:
            parent = rng.choice(("/", "/a", "/b"))
            names = [n for part in view.listing(parent, 2) for n in part]
            model = DiskReader(zxid, nodes).children(parent)[0]
            assert sorted(names) == model
            after = rng.choice(("", "b", "x", "y"))
            limit = rng.randint(1, 3)
            later = [n for n in model if n > after]
            assert view.page(parent, after, limit) == (later[:limit], len(later) > limit)
            below = [p for p in nodes if p.startswith(parent.rstrip("/") + "/")]
            assert sum(view.descendants(parent, 2)) == len(below)
        if rng.random() < 0.05:
            assert view.ephemerals(OWNER) == set(
                DiskReader(zxid, nodes).ephemerals_for_client(OWNER)
            )
    disk.zxid, disk.nodes = 1499, history[1499]
    assert view.advance()
    while view.unpin(100):
        pass
    assert view.pinned_bytes == 0


def test_the_view_never_moves_to_a_tree_beyond_what_is_applied() -> None:
    disk = Disk()
    view = view_of(disk, Cache(1 << 20))
    disk.zxid, disk.nodes = 5, {"/a": (b"", stat(5), None)}
    assert not view.advance()
    assert view.get("/a") is None
    view.install(5, (fx.CREATED, "/a", stat(5), b"", None))
    view.applied = 5
    assert view.advance()
    assert view.get("/a") is not None


def test_what_a_large_multi_changed_is_let_go_in_parts() -> None:
    disk = Disk()
    view = view_of(disk, Cache(1 << 20))
    for zxid in (1, 2, 3):
        for i in range(3000):
            path = f"/n{zxid}-{i}"
            view.install(zxid, (fx.CREATED, path, stat(zxid), b"d" * 100, None))
            disk.nodes[path] = (b"d" * 100, stat(zxid), None)
        view.applied = zxid
    assert view.pinned_bytes > 9000 * 700
    disk.zxid = 2
    assert view.advance()
    parts = 1
    while view.unpin(1000):
        parts += 1
        assert view.get("/n1-5") is not None
    assert parts >= 3
    assert view.pinned_bytes < 3001 * 900
    assert sum(view.descendants("/", 100)) == 9000


def test_acls_count_in_the_cache_and_among_the_pinned() -> None:
    acl = b"a" * 90_000
    disk = Disk(1, {f"/n{i:03d}": (b"", stat(1), acl) for i in range(100)})
    cache = Cache(1_000_000)
    view = view_of(disk, cache)
    for path in disk.nodes:
        assert view.get(path) is not None
        assert len(cache.young) + len(cache.old) + len(cache.last) < 12
        assert view.cache_bytes <= 1_000_000
    view.install(2, (fx.CREATED, "/new", stat(2), b"", None))
    view.install(3, (fx.ACL, "/new", stat(3), acl))
    view.install(4, (fx.CREATED, "/other", stat(4), b"", acl))
    assert round(view.pinned_bytes / 90_000) == 2
    view.install(5, (fx.ACL, "/new", stat(5), b""))
    assert round(view.pinned_bytes / 90_000) == 1


def test_listings_share_the_budget_with_the_cache_and_with_changed_znodes() -> None:
    budget = 200_000
    nodes: dict[str, Row] = {f"/{n}/child": (bytes(2000), stat(1), None) for n in range(100)}
    view = view_of(Disk(1, nodes), Cache(budget))
    for path in nodes:
        view.get(path)
    for number in range(100):
        view.children(f"/{number}", 10)
        assert view.cache_bytes <= budget
    assert budget // 5 < view.listings.bytes <= budget // 4
    view.install(2, (fx.CREATED, "/large", stat(2), bytes(budget), None))
    assert 0 < view.listings.bytes <= budget // 16


def test_a_listing_in_slices_is_one_moments() -> None:
    disk = Disk(1, {f"/d/{i}": (b"", stat(1), None) for i in range(10)})
    view = view_of(disk, Cache(1 << 20))
    view.install(2, (fx.CREATED, "/d/early", stat(2), b"", None))
    view.applied = 2
    held = view.hold()
    steps = view.listing("/d", 3)
    names = list(next(steps))
    view.install(3, (fx.CREATED, "/d/late", stat(3), b"", None))
    view.install(4, (fx.DELETED, "/d/9", 0))
    view.applied = 4
    disk.zxid, disk.nodes = 4, {}
    assert view.advance(), "overlapping listings would keep all changes in memory"
    for part in steps:
        names += part
    assert not held.closed
    view.release(held)
    assert held.closed
    assert sorted(names) == sorted([str(i) for i in range(10)] + ["early"])


def test_an_old_reader_closes_with_its_last_hold() -> None:
    disk = Disk(1)
    view = view_of(disk, Cache(1 << 20))
    old = view.hold()
    view.hold()
    view.applied = disk.zxid = 2
    assert view.advance()
    current = view.hold()
    view.release(old)
    assert not old.closed
    view.release(old)
    assert old.closed
    view.release(current)
    assert not current.closed


def test_no_look_up_has_to_free_very_many_nodes() -> None:
    """To free as many as a real server keeps takes tens of milliseconds."""
    disk = Disk(nodes={f"/n{i:05d}": (b"", stat(1), None) for i in range(2250)})
    view = view_of(disk, Cache(1000 * REPLY_COST))
    most = 0
    gc.disable()  # it would free what earlier tests have left
    try:
        for path in disk.nodes:
            before = sys.getallocatedblocks()
            view.get(path)
            most = max(most, before - sys.getallocatedblocks())
    finally:
        gc.enable()
    assert view.misses == 2250
    assert most < 100


def test_a_node_that_left_the_cache_may_still_have_prepared_replies() -> None:
    """They are forgotten at its next change, also if somebody has read it once more before."""
    parent = (b"", stat(1)[:56] + b"\0\0\0\1" + bytes(8), None)
    disk = Disk(1, {"/a": parent})
    cache = Cache(1 << 20)
    view = view_of(disk, cache)
    for read_again in (True, False):
        cache.keep(EXISTS + path_record("/a"), b"prepared")
        cache.drop("/a")
        if read_again:
            assert view.get("/a") is not None
        view.install(2, (fx.CHANGED, "/a", stat(2), b"new"))
        assert cache.get(EXISTS + path_record("/a")) is None
        view.restart(disk.reader())


def test_data_that_anyone_may_read_are_in_the_cache_once() -> None:
    rows: dict[str, Row] = {f"/n{i}": (bytes(1000), stat(1), None) for i in range(100)}
    cache = Cache(1 << 20)
    view = view_of(Disk(1, rows), cache)
    for path, row in rows.items():
        assert view.find(path) == wire.buffer(row[0]) + row[1]
        check(view, rows, path)
    assert (view.misses, view.hits) == (100, 100)
    assert cache.young.keys() == {GET_DATA + path_record(path) for path in rows}
    assert 100_000 < view.cache_bytes < 130_000


def test_a_leaf_that_was_pinned_becomes_a_prepared_reply_when_it_is_read() -> None:
    disk = Disk()
    cache = Cache(8000)  # too small for a changed node to stay where it is
    view = view_of(disk, cache)
    view.install(1, (fx.CREATED, "/a", stat(1), b"data", None))
    view.get("/a")
    view.applied, disk.zxid, disk.nodes = 1, 1, {"/a": (b"data", stat(1), None)}
    assert view.advance()
    assert not view.unpin()
    assert cache.young.keys() == {"/a"}
    for _ in range(2):
        check(view, disk.nodes, "/a")
        assert cache.young.keys() == {GET_DATA + path_record("/a")}
    assert view.misses == 0


def test_data_that_a_read_adds_to_changed_nodes_is_counted_and_let_go() -> None:
    disk = Disk(1, {f"/n{i}": (bytes(10_000), stat(1), None) for i in range(100)})
    view = view_of(disk, Cache(1 << 20))
    for path in disk.nodes:
        view.install(2, (fx.STAT, path, stat(1)))
    view.applied = disk.zxid = 2
    assert view.advance()
    while view.unpin():
        pass
    for path in disk.nodes:
        check(view, disk.nodes, path)
    held = sum(len(node.data or b"") for node in view._changed.values())
    assert held <= (1 << 20) // 16
    assert held <= view.cache_bytes <= 1 << 20


def test_a_full_cache_packs_leaves_that_were_pinned() -> None:
    disk = Disk()
    cache = Cache(60_000)  # enough for 137 as objects
    view = view_of(disk, cache)
    for zxid in range(1, 401):
        disk.nodes[f"/n{zxid}"] = (bytes(100), stat(zxid), None)
        view.install(zxid, (fx.CREATED, f"/n{zxid}", stat(zxid), bytes(100), None))
        view.get(f"/n{zxid}")
        view.applied = disk.zxid = zxid
        assert view.advance()
        assert not view.unpin()
    kept = [
        path for path in disk.nodes if cache.get(path) or cache.get(GET_DATA + path_record(path))
    ]
    assert len(kept) > 200
    for path in kept:
        check(view, disk.nodes, path)


def test_a_change_of_the_stat_alone_keeps_cached_data() -> None:
    disk = Disk(1, {"/a": (b"data", stat(1), None)})
    view = view_of(disk, Cache(1 << 20))
    assert view.get("/a") is not None
    view.install(2, (fx.STAT, "/a", stat(2)))
    check(view, {"/a": (b"data", stat(2), None)}, "/a")
    assert view.misses == 1


def test_pinned_nodes_take_room_from_the_cache() -> None:
    disk = Disk(1, {f"/n{i}": (bytes(1000), stat(1), None) for i in range(100)})
    view = view_of(disk, Cache(100_000))
    for path in disk.nodes:
        view.get(path)
    for zxid in range(2, 52):
        path = f"/new{zxid}"
        view.install(zxid, (fx.CREATED, path, stat(zxid), bytes(1000), None))
        disk.nodes[path] = (bytes(1000), stat(zxid), None)
        view.get(path)
        assert view.cache_bytes + view.pinned_bytes <= 100_000
    view.applied = disk.zxid = 51
    assert view.advance()
    while view.unpin():
        pass
    assert view.pinned_bytes == 0
    assert 50_000 < view.cache_bytes <= 100_000


def test_a_listing_goes_on_when_the_view_begins_anew() -> None:
    """The peer has restarted, and this front-end had missed something."""
    disk = Disk(1, {f"/d/{i}": (b"", stat(1), None) for i in range(10)})
    view = view_of(disk, Cache(1 << 20))
    held = view.hold()
    steps = view.listing("/d", 3)
    names = list(next(steps))
    disk.zxid, disk.nodes = 2, {}
    view.restart(disk.reader())
    assert view.get("/d/9") is None
    for part in steps:
        names += part
    assert sorted(names) == [str(i) for i in range(10)]
    assert not held.closed
    view.release(held)
    assert held.closed
    assert view.advance()


def test_a_listing_does_not_grow_with_the_children_that_came_and_went() -> None:
    view = view_of(Disk(0, {"/lock/old": (b"", stat(0), None)}), Cache(1 << 20))
    view.install(1, (fx.DELETED, "/lock/old", 0))
    for zxid in range(2, 2000, 2):
        view.install(zxid, (fx.CREATED, f"/lock/{zxid}", stat(zxid), b"", None))
        assert [name for part in view.listing("/lock", 10) for name in part] == [str(zxid)]
        view.install(zxid + 1, (fx.DELETED, f"/lock/{zxid}", 0))
    assert len(view._changed_names("/lock")) == 2


def test_znodes_that_nobody_has_read_stay_out_of_the_cache() -> None:
    disk, cache = Disk(), Cache(1 << 20)
    view = view_of(disk, cache)
    for zxid in range(1, 1001):
        view.install(zxid, (fx.CREATED, f"/{zxid}", stat(zxid), b"data", None))
        disk.nodes[f"/{zxid}"] = (b"data", stat(zxid), None)
    disk.zxid = view.applied = 1000
    assert view.advance()
    while view.unpin():
        pass
    assert cache.bytes == 0
    check(view, disk.nodes, "/1")


def test_a_pass_over_many_znodes_replaces_little_of_a_full_cache() -> None:
    raw = bytes(52) + wire.int_(700) + bytes(12)
    nodes: dict[str, Row] = {f"/{n}": (b"%0700d" % n, raw, None) for n in range(200)}
    view = view_of(Disk(0, nodes), cache := Cache(100_000))
    requests = {path: GET_DATA + path_record(path) for path in nodes}
    for path, request in requests.items():
        assert view.find(path, request) == wire.buffer(nodes[path][0]) + raw
    is_cached = [cache.peek(request) is not None for request in requests.values()]
    assert all(is_cached[20:100])
    assert sum(is_cached[-80:]) == 10
