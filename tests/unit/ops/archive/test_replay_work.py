"""`zkd show` and `zkd diff` replay and compare only what their answers need."""

from __future__ import annotations

import random
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from click.testing import CliRunner

from tests.harness.trees import TXN_DIGEST
from tests.unit.ops.archive.archives import NAME
from tests.unit.ops.archive.machines import history_of
from tests.unit.ops.archive.test_indexes import create, encoded, multi
from tests.unit.ops.archive.test_latest import UNLISTED_END, put_files
from zkd.base.jute import records as rec
from zkd.base.jute.protocol import Op
from zkd.base.jute.txn import DIGEST_VERSION
from zkd.cli.past_trees import diff, show
from zkd.ops.archive import overwritten, replay
from zkd.ops.archive.history import Moment
from zkd.ops.archive.names import SnapshotFile
from zkd.ops.archive.packed_tree import packed_tree
from zkd.ops.archive.store import FolderStore
from zkd.ops.client.trees import past_trees, subtree_nodes
from zkd.ops.diagnosis import znodes
from zkd.ops.diagnosis.tree_files import differences_of_files
from zkd.ops.diagnosis.znodes import DiffCounts, differences
from zkd.storage.treefile.reader import TreeReader
from zkd.tree.settings import TreeSettings

TOPS = ("/a", "/a-b", "/a0", "/é")


def set_data(path: str, data: bytes | None, version: int = 1):
    return Op.SET_DATA, rec.SetDataTxn(path, data, version)


def random_steps(chance: random.Random) -> Iterator[tuple[int, tuple]]:
    yield 1, multi(*map(create, [*TOPS, "/a/d"]))
    owners: dict[str, int] = {}
    for number in range(2, 120):
        path, kind = f"{chance.choice([*TOPS, '/a/d'])}/{chance.choice('xé')}", chance.random()
        if kind < 0.05:
            owners = {path: owner for path, owner in owners.items() if not owner}
            yield 2, UNLISTED_END
        elif path not in owners:
            owners[path] = chance.choice((0, 2))
            yield 2, create(path, ephemeral=bool(owners[path]))
        elif kind < 0.2:
            del owners[path]
            yield 1, (Op.DELETE, rec.DeleteTxn(path))
        elif kind < 0.3:
            acl = [rec.ACL(number % 31, rec.Id("world", "anyone"))]
            yield 1, (Op.SET_ACL, rec.SetACLTxn(path, acl, number))
        else:
            data = chance.choice((None, b"", b"%d" % number))
            step = set_data(chance.choice((path, path, "/a", "/")), data, number)
            yield 1, multi(step) if kind > 0.9 else step


def whole_tree(folder: Path, zxid: int, scratch: Path) -> Path:
    """The tree from a replay of every transaction."""
    scratch.mkdir()
    return replay.write_tree_at(history_of(folder).timelines[0], zxid, scratch, TreeSettings())


@pytest.mark.parametrize("seed", range(4))
def test_the_differences_are_those_of_two_whole_replays(tmp_path: Path, seed: int) -> None:
    chance = random.Random(seed)
    put_files(tmp_path, list(random_steps(chance)))
    zxids = [1, *sorted(chance.sample(range(2, 120), 3))]
    files = {zxid: whole_tree(tmp_path, zxid, tmp_path / str(zxid)) for zxid in zxids}
    if seed % 2:
        with files[zxids[2]].open("rb") as plain:
            name = SnapshotFile(NAME, zxids[2], 1000 * zxids[2]).name
            FolderStore(tmp_path).put(name, packed_tree(plain))
    history = history_of(tmp_path)
    for path in ("/", "/", "/a", "/a", "/a/d/x", "/é"):
        a, b = chance.choices(zxids, k=2)
        expected_counts, counts = DiffCounts(), DiffCounts()
        with closing(TreeReader(files[a])) as first, closing(TreeReader(files[b])) as second:
            nodes = subtree_nodes(first, path), subtree_nodes(second, path)
            expected = list(differences(*nodes, expected_counts))
        points = history.find(Moment(a)), history.find(Moment(b))
        with past_trees(points, path, lambda *_: None) as trees:
            assert [tree.zxid for tree in trees] == [a, b]
            assert list(differences_of_files(*trees, path, counts)) == expected
        assert counts == expected_counts


@pytest.fixture
def replayed(monkeypatch: pytest.MonkeyPatch) -> list[bytes]:
    bodies: list[bytes] = []
    original = replay._replay

    def counted(path: Path, needed: Iterator[bytes], *rest):
        listed = list(needed)
        bodies.extend(listed)
        return original(path, iter(listed), *rest)

    monkeypatch.setattr(replay, "_replay", counted)
    return bodies


def test_a_busy_znode_takes_its_last_value(tmp_path: Path, replayed: list[bytes]) -> None:
    values = (set_data("/busy", b"%d" % number, number) for number in range(1, 400))
    put_files(tmp_path, [(1, step) for step in (create("/busy"), *values)])
    result = CliRunner().invoke(show, ["/busy", "--at", hex(400), "--raw", "-s", str(tmp_path)])
    assert result.stdout == "399"
    assert len(replayed) == 2


@pytest.mark.parametrize("path", ["/", "/a"])
def test_near_points_take_one_replay_and_compare_what_differs(
    tmp_path: Path, replayed: list[bytes], monkeypatch: pytest.MonkeyPatch, path: str
) -> None:
    steps = [create("/a"), *(create(f"/a/{n}") for n in range(98)), set_data("/a/7", b"new")]
    put_files(tmp_path, [(1, step) for step in steps])
    compared, original = [], znodes._changed
    monkeypatch.setattr(znodes, "_changed", lambda *two: compared.append(two) or original(*two))
    result = CliRunner().invoke(diff, [hex(99), hex(100), path, "-s", str(tmp_path)])
    assert result.stdout.endswith(f" 1 different, {102 if path == '/' else 98} equal\n")
    assert (len(replayed), len(compared)) == (100, 1)


def kept(bodies: list[bytes], *, keeps_digest: bool = False) -> list[int]:
    needed = overwritten.without_overwritten(bodies, keeps_digest=keeps_digest)
    return [bodies.index(body) for body in needed]


def test_a_value_before_the_last_digest_is_overwritten_only_before_it() -> None:
    bodies = encoded([(1, set_data("/a", data)) for data in (b"1", None, b"3", b"4" * 12)])
    bodies[:3] = (body + TXN_DIGEST.pack(DIGEST_VERSION, 7) for body in bodies[:3])
    assert kept(bodies, keeps_digest=True) == [2, 3]
    assert kept(bodies) == [3]


def test_a_value_is_counted_before_its_quota_changes() -> None:
    unlimit = Op.DELETE, rec.DeleteTxn("/zookeeper/quota/a/zookeeper_limits")
    steps = set_data("/a", b"1"), set_data("/a", b"22"), unlimit, set_data("/a", b"333")
    assert kept(encoded([(1, step) for step in steps])) == [1, 2, 3]


def test_the_values_that_wait_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(overwritten, "HELD_BYTES", 1500)
    bodies = iter(encoded([(1, set_data(f"/{n}", bytes(1000))) for n in range(10)]))
    next(overwritten.without_overwritten(bodies, keeps_digest=False))
    assert len(list(bodies)) == 8
