"""What differs between two trees, and that writing it makes one of the other.

Random trees over few names, so that all kinds of nodes meet all others.
"""

from __future__ import annotations

import operator
import random
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager
from itertools import pairwise
from pathlib import Path

import pytest

from tests.harness.wire import RAW_STAT
from zkd.base.jute.protocol import Op
from zkd.storage.snapshots.difference import Difference
from zkd.storage.treefile.generation import GenerationWriter
from zkd.storage.treefile.reader import Node, TreeReader
from zkd.storage.treefile.schema import FRESH_NODES
from zkd.tree import acl as acls
from zkd.tree import effects as fx
from zkd.tree import rewrite
from zkd.tree.ephemeral import CONTAINER_OWNER, ttl_owner
from zkd.tree.paths import CONFIG
from zkd.tree.prepare import TRUSTED, Preparer
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import client_stat
from zkd.tree.state import TreeState

SETTINGS = TreeSettings(extended_types_enabled=True)
SESSION = 0x100000000000007
OWNERS = [0, 0, 0, 0, 0, CONTAINER_OWNER, ttl_owner(5000), ttl_owner(6000), SESSION]
LOCKED = acls.encode([(1, "world", "anyone")])
ROUNDS_MAX = 4
Tree = dict[str, Node]


class Registry:
    """Asked nothing."""


def a_stat(*, version: int = 0, counter: int = 0, aversion: int = 0, owner: int = 0) -> bytes:
    return RAW_STAT.pack(1, 1, 1, 1, version, counter, aversion, owner, 0, 0, 1)


def a_tree(rng: random.Random) -> Tree:
    """Some nodes; none below an ephemeral."""
    tree: Tree = {path: (data, stat, acl) for path, data, stat, acl in FRESH_NODES}
    for _ in range(rng.choice([0, 5, 60])):
        path = "".join(f"/{rng.choice('ab-')}" for _ in range(rng.randint(1, 4)))
        above = tree.get(path[:-2] or "/")
        if above is None or path in tree or RAW_STAT.unpack(above[1])[7] == SESSION:
            continue
        numbers = [rng.choice([0, 0, 1, 9]) for _ in range(3)]
        stat = a_stat(
            version=numbers[0],
            counter=numbers[1],
            aversion=numbers[2],
            owner=rng.choice(OWNERS),
        )
        tree[path] = (rng.choice([None, b"", b"1", b"2"]), stat, rng.choice([None, None, LOCKED]))
    return tree


@contextmanager
def stored(folder: Path, name: str, tree: Tree) -> Iterator[TreeReader]:
    """The tree in a file."""
    (folder / name).mkdir()
    writer = GenerationWriter(folder / name, 1, bytes(16), SETTINGS)
    writer.nodes([(path, *node) for path, node in tree.items()])
    writer.finish(1000 * (1 + len(list(folder.iterdir()))))
    with closing(TreeReader(writer.path)) as reader:
        yield reader


def written(live: TreeReader, parts: list[bytes], states: list[Tree] | None = None) -> Tree:
    """The live tree after these writes, a few at a time. `states` gets the tree after each
    transaction. A follower must arrive at the same effects."""
    state = TreeState(live, cache_bytes=1 << 20, settings=SETTINGS)
    follower = TreeState(live, cache_bytes=1 << 20, settings=SETTINGS)
    preparer = Preparer(state, SETTINGS, Registry())  # type: ignore[arg-type]
    tree: Tree = {path: node for path, *node in live.nodes()}  # type: ignore[misc]
    zxid = live.zxid
    while parts:
        alone = [part[:1] == rewrite.SET_ACL for part in parts[:5]]
        size = alone.index(True) or 1 if True in alone else 5
        body, parts, zxid = b"".join(parts[:size]), parts[size:], zxid + 1
        err, txn, effects, _ = preparer.prepare(Op.REWRITE, body, 1, 1, (TRUSTED,), zxid, 5)
        assert not err
        assert follower.process(txn).effects == effects
        for effect in effects:
            install(tree, effect)
        if states is not None:
            states.append(dict(tree))
    return tree


def install(tree: Tree, effect: tuple) -> None:  # type: ignore[type-arg]
    kind, path = effect[:2]
    if kind == fx.CREATED:
        tree[path] = (effect[3], effect[2], effect[4])
    elif kind == fx.DELETED:
        del tree[path]
    else:
        data, _, acl = tree[path]
        data = effect[3] if kind in (fx.CHANGED, fx.QUOTA) else data
        tree[path] = (data, effect[2], effect[3] if kind == fx.ACL else acl)


def wanted_of(tree: Tree, live: Tree) -> dict[str, object]:
    """What must come out: path -> data, acl, version, aversion, owner, counter."""
    found = {path: told(node) for path, node in tree.items() if told(node)[4] != SESSION}
    for path, node in live.items():
        parent = path[: path.rfind("/")] or "/"
        if told(node)[4] == SESSION and path not in found and parent in found:
            above = (path[:at] for at in range(2, len(path), 2))
            if all(told(live[one])[4] == told(tree[one])[4] for one in above):  # none is replaced
                found[path] = told(node)
    return found


def told(node: Node) -> tuple[object, ...]:
    stat = RAW_STAT.unpack(node[1])
    return node[0], node[2], stat[4], stat[6], stat[7], stat[5]


def restored(
    tmp_path: Path, live: Tree, wanted: Tree, *, deletes: bool, states: list[Tree] | None = None
) -> Tree:
    """The live tree when nothing differs any more."""
    with stored(tmp_path, "wanted", wanted) as other:
        for count in range(ROUNDS_MAX):
            with stored(tmp_path, f"live-{count}", live) as mine:
                gone = tmp_path / f"gone-{count}"
                difference = Difference(mine, other, SETTINGS, gone, delete_ephemerals=deletes)
                parts = list(difference.parts())
                if not parts:
                    break
                live = written(mine, parts, states)
        else:
            pytest.fail(f"{len(parts)} writes remain")
    return live


@pytest.mark.parametrize("seed", range(60))
def test_one_tree_becomes_the_other(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    first, wanted = a_tree(rng), a_tree(rng)
    live = restored(tmp_path, first, wanted, deletes=True)
    result = {path: told(node) for path, node in live.items()}
    expected = wanted_of(wanted, first)
    assert result.keys() == expected.keys()
    for path, node in expected.items():
        if path != CONFIG:
            data, acl, version, aversion, owner, _ = node  # type: ignore[misc]
            if path in first and live[path][1][:8] == first[path][1][:8]:  # the czxid
                was = told(first[path])
                version = max(version, was[2] + (was[0] != data))
                aversion = max(aversion, was[3] + (was[1] != acl))
            elif path in first:  # replaced: the next test has its versions
                version, aversion = result[path][2:4]
            assert result[path][:5] == (data, acl, version, aversion, owner), path
            assert result[path][5] >= node[5], path  # type: ignore[index,operator]


def with_children(tree: Tree) -> Tree:
    """The tree with the numbers of children in its stats, and with counters that include them."""
    children = Counter(path[: path.rfind("/")] or "/" for path in tree if path != "/")
    result = {}
    for path, (data, stat, acl) in tree.items():
        fields = list(RAW_STAT.unpack(stat))
        fields[5], fields[9] = fields[5] + children[path], children[path]
        result[path] = (data, RAW_STAT.pack(*fields), acl)
    return result


def numbers_of(node: Node) -> tuple[int, int, int, int]:
    """The version, cversion and aversion that a client sees, and the sequence counter."""
    return *RAW_STAT.unpack(client_stat(node[1], SETTINGS))[4:7], RAW_STAT.unpack(node[1])[5]


@pytest.mark.parametrize("seed", range(100))
def test_no_version_or_counter_of_an_existing_znode_decreases(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    first, wanted = with_children(a_tree(rng)), with_children(a_tree(rng))
    states = [first]
    live = restored(tmp_path, first, wanted, deletes=seed % 3 > 0, states=states)
    for path, node in live.items():
        if path not in first:
            assert told(node) == told(wanted[path]), path
            continue
        was, now = numbers_of(first[path]), numbers_of(node)
        if node[1][:8] == first[path][1][:8]:  # the czxid
            for earlier, later in pairwise(numbers_of(tree[path]) for tree in states):
                assert all(map(operator.le, earlier, later, strict=False)), path
            continue
        assert (now[0] > was[0], now[2] > was[2]) == (True, True), path
        if told(node)[4] != CONTAINER_OWNER or RAW_STAT.unpack(node[1])[9]:
            assert (now[1] >= was[1], now[3] >= was[3]) == (True, True), path


@pytest.mark.parametrize("seed", range(30))
def test_live_ephemerals_stay_with_the_znodes_above_them(tmp_path: Path, seed: int) -> None:
    rng = random.Random(seed)
    first, wanted = a_tree(rng), a_tree(rng)
    live = restored(tmp_path, first, wanted, deletes=False)
    held = {path for path, node in first.items() if told(node)[4] == SESSION}
    assert {path: told(live[path]) for path in held} == {path: told(first[path]) for path in held}
    above = {path[:at] for path in held for at in range(2, len(path), 2)}
    persistent = {path for path, node in wanted.items() if told(node)[4] != SESSION}
    possible = {path for path in persistent if not path.startswith(tuple(f"{p}/" for p in held))}
    assert live.keys() == held | above | possible
    assert all(live[path][0] == wanted[path][0] for path in possible - held)


def with_node(data: bytes, acl: bytes | None = None, owner: int = 0) -> Tree:
    fresh: Tree = {path: (data, stat, acl) for path, data, stat, acl in FRESH_NODES}
    return fresh | {"/a": (data, a_stat(owner=owner), acl)}


def test_an_ephemeral_that_is_newer_than_the_plan_stays(tmp_path: Path) -> None:
    tree = with_node(b"held", owner=SESSION)
    with stored(tmp_path, "live", tree) as live:
        after = written(live, [rewrite.set_data("/a", b"", 5), rewrite.delete("/a")])
    assert told(after["/a"]) == told(tree["/a"])


READERS = [("anyone",), ("ann",), ("bob",), ("ann", "bob")]


@pytest.mark.parametrize("now", READERS)
@pytest.mark.parametrize("then", READERS)
@pytest.mark.parametrize("owner", [0, CONTAINER_OWNER])
def test_nobody_can_read_closed_data_between_two_writes(
    tmp_path: Path, now: tuple[str, ...], then: tuple[str, ...], owner: int
) -> None:
    """The deletion of a znode of another type is left out, as if a new child had prevented it."""

    def acl_of(names: tuple[str, ...]) -> bytes | None:
        entries = [(31, "world" if name == "anyone" else "digest", name) for name in names]
        return acls.compact(acls.encode(entries))

    def readers(acl: bytes | None) -> set[str | None]:
        names = {name for perms, _, name in acls.parse(acl) if perms & 1}
        return {"anyone", "ann", "bob"} if "anyone" in names else names

    allowed = {b"now": readers(acl_of(now)), b"then": readers(acl_of(then))}
    with (
        stored(tmp_path, "live", with_node(b"now", acl_of(now), owner)) as live,
        stored(tmp_path, "wanted", with_node(b"then", acl_of(then))) as wanted,
    ):
        parts = list(Difference(live, wanted, SETTINGS, tmp_path / "gone").parts())
        parts = [part for part in parts if part[:1] != rewrite.DELETE]
        for count in range(1, len(parts) + 1):
            data, _, acl = written(live, parts[:count])["/a"]
            assert allowed[b"now"] & allowed[b"then"] <= readers(acl) <= allowed[data]
    assert acl == acl_of(then)
    assert data == b"then" or (owner and now == then), "a later comparison restores the data"
