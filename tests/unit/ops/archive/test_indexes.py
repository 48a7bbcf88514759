"""A question about a subtree reads only its part of a history, and gets the same answer."""

from __future__ import annotations

import io
import random
import shutil
from compression import zstd
from contextlib import closing
from pathlib import Path

import apsw
import pytest

from tests.harness.data_files import flip
from tests.harness.errors import raises
from tests.harness.trees import TXN_DIGEST, encode_txn
from tests.unit.ops.archive.archives import NAME
from tests.unit.ops.archive.machines import EMPTY, Machine, history_of, named, names_at
from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.path_filter import filter_of
from zkd.base.jute.protocol import Op
from zkd.base.omitted import is_omitted
from zkd.config.omission import Omission
from zkd.ops.archive import excerpt, packed_tree, timeline
from zkd.ops.archive.history import Moment, Point
from zkd.ops.archive.names import SnapshotFile
from zkd.ops.archive.omitted_files import copy_without_values
from zkd.ops.archive.packing import packed, unpacked
from zkd.ops.archive.replay import write_tree_at
from zkd.ops.archive.segment import Segment
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.archive.store import FolderStore
from zkd.ops.client.trees import past_tree
from zkd.ops.snapshots.taking import take
from zkd.storage.treefile.reader import Row, TreeReader, subtree
from zkd.storage.treefile.schema import put_tree_meta
from zkd.tree.settings import TreeSettings

DEEP = "/d" * 20
BASE = 4
SNAPSHOT = SnapshotFile(NAME, BASE, 1000 * BASE).name


def create(path: str, data: bytes = b"v", *, ephemeral: bool = False):
    return Op.CREATE, rec.CreateTxn(path, data, rec.WORLD_ALL, ephemeral, -1)


def multi(*parts):
    return Op.MULTI, rec.MultiTxn([rec.Txn(op, record.encode()) for op, record in parts])


def bodies() -> list[bytes]:
    noise = random.Random(1)
    steps = [
        (1, multi(*map(create, ["/a", "/a/b", "/a/b/c", "/a-b", "/a0", "/é", "/rest"]))),
        (2, create("/a/b/old", ephemeral=True)),
        (1, multi(*(create(f"/rest/{n}", noise.randbytes(500) * 80) for n in range(60)))),
        (1, multi(*(create("/d" * depth) for depth in range(1, 21)))),
        (-3, create("/a/b/new", ephemeral=True)),
        (1, (Op.SET_DATA, rec.SetDataTxn("/rest/1", b"x", 1))),
        (2, (Op.CLOSE_SESSION, None)),
        (-3, (Op.CLOSE_SESSION, None)),
        (1, (Op.SET_DATA, rec.SetDataTxn("/a", b"above", 1))),
        (1, multi(create(f"{DEEP}/x"), create("/é/ü"))),
        (1, (Op.DELETE, rec.DeleteTxn("/a/b/c"))),
        (1, (Op.ERROR, rec.ErrorTxn(-101))),
    ]
    return encoded(steps)


def encoded(steps) -> list[bytes]:
    return [
        encode_txn(txn.TxnHeader(session, 1, zxid, 1000 * zxid, op), record)
        for zxid, (session, (op, record)) in enumerate(steps, 1)
    ]


@pytest.fixture(scope="module")
def original(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A history with a segment for each transaction, and its snapshot as the file `plain`."""
    store = FolderStore(tmp_path_factory.mktemp("history"))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(timeline, "FILTERED_BYTES", 0)
        for after, body in enumerate(bodies()):
            timeline.put_segment(store, NAME, Segment.of(after, [body]))
    plain = write_tree_at(timeline.timelines(store)[0], BASE, store.path, TreeSettings())
    put_tree(store.path, plain.rename(store.path / "plain"))
    return store.path


@pytest.fixture
def folder(original: Path, tmp_path: Path) -> Path:
    return shutil.copytree(original, tmp_path / "history")


def put_tree(folder: Path, plain: Path) -> None:
    with plain.open("rb") as file:
        FolderStore(folder).put(SNAPSHOT, packed_tree.packed_tree(file))


def rows_at(folder: Path, zxid: int, below: str, shown: str = "") -> list[Row]:
    with past_tree(history_of(folder).find(Moment(zxid)), below, lambda *_: None) as tree:
        return list(subtree(tree, shown or below))


@pytest.mark.parametrize("top", ["/a", "/a/b", "/a/b/old", "/é", DEEP[:-2], "/rest", "/none"])
def test_a_subtree_is_as_in_the_whole_tree(original: Path, top: str) -> None:
    for zxid in (6, 12):
        assert rows_at(original, zxid, top) == rows_at(original, zxid, "/", top)


def test_ancestors_are_current_and_the_rest_is_left_out(original: Path) -> None:
    rows = rows_at(original, 12, "/a/b", "/")
    assert [row[1:3] for row in rows] == [("", b""), ("a", b"above"), ("b", b"v")]


def test_segments_of_other_znodes_are_not_read(folder: Path) -> None:
    expected = rows_at(folder, 12, "/a/b")
    flip(next(folder.glob(f"*-txns-{5:016x}-*")), 20)
    assert rows_at(folder, 12, "/a/b") == expected
    changes = history_of(folder).changes("/a/b", recursive=True)
    assert [change.zxid for change in changes] == [1, 1, 2, 5, 7, 8, 11]
    with raises("file_damaged"):
        list(history_of(folder).changes("/rest/1"))


@pytest.mark.parametrize("how", ["missing", "damaged"])
def test_files_without_a_sound_index_are_read_whole(folder: Path, how: str) -> None:
    expected = rows_at(folder, 12, "/a")
    for file in folder.glob("*.zst"):
        if how == "missing":
            file.write_bytes(b"".join(packed([zstd.decompress(file.read_bytes())])))
        else:
            content = file.read_bytes()
            file.write_bytes(content[:-16] + bytes(8) + content[-8:])
    assert rows_at(folder, 12, "/a") == expected


def test_the_first_frame_has_the_whole_tree_for_earlier_releases(original: Path) -> None:
    first = b"".join(unpacked(io.BytesIO((original / SNAPSHOT).read_bytes()), ""))
    assert first == (original / "plain").read_bytes()


def test_every_piece_is_read_by_itself(original: Path) -> None:
    assert len(rows_at(original, BASE, "/rest", "/")) == 62


def test_a_damaged_piece_is_reported(folder: Path) -> None:
    next(folder.glob(f"*-txns-{0:016x}-*")).unlink()
    flip(folder / SNAPSHOT, (folder / SNAPSHOT).stat().st_size // 2)
    with raises("file_damaged"):
        rows_at(folder, 12, "/rest")


@pytest.mark.parametrize("limit", [("ZNODES_MAX", 10), ("BYTES_MAX", 100_000)])
def test_a_large_subtree_comes_from_a_whole_copy(
    original: Path, monkeypatch: pytest.MonkeyPatch, limit: tuple[str, int]
) -> None:
    monkeypatch.setattr(excerpt, *limit)
    assert rows_at(original, BASE, "/rest", "/") == rows_at(original, BASE, "/")


def test_an_excerpt_marks_omitted_values(folder: Path) -> None:
    with closing(TreeReader(folder / "plain")) as tree:
        copy_without_values(tree.db, folder / "omitting", Omission(["/a"]))
    put_tree(folder, folder / "omitting")
    rows = rows_at(folder, BASE, "/a/b", "/")
    assert [is_omitted(row[2]) for row in rows] == [False, True, True, True, True]


@pytest.mark.parametrize("is_own", [True, False])
def test_a_snapshot_beside_the_history_needs_the_digest_of_its_transaction(
    original: Path, tmp_path: Path, is_own: bool
) -> None:
    machine = Machine(tmp_path / "data", tmp_path / "to").install(EMPTY, named(1))
    (machine.data / "snapshots").mkdir()
    copy = shutil.copy(original / "plain", machine.data / "snapshots" / f"snapshot.{BASE:x}.zkd")
    logged = bodies()[:BASE]
    with closing(apsw.Connection(str(copy))) as db, machine._log() as log:
        put_tree_meta(db, {"digest": 7})
        logged[-1] += TXN_DIGEST.pack(txn.DIGEST_VERSION, 7 if is_own else 1)
        log.append(list(enumerate(logged, 1)))
    with (
        closing(ServerTimeline(machine.data, machine.data)) as present,
        past_tree(Point(present, BASE), "/a", lambda *_: None) as tree,
    ):
        assert (tree.node("/rest") is None) == is_own


def test_a_snapshot_with_a_write_that_the_leader_has_removed_is_no_base(tmp_path: Path) -> None:
    machine = Machine(tmp_path / "data", tmp_path / "to", member=True).install(EMPTY, named(1))
    committed = EMPTY.next(1, epoch=1)
    machine.reach(committed.next(2))
    assert take(machine.config, "zkd", None).zxid == committed.zxid + 1
    with machine._log() as log:
        log.truncate(committed.zxid)
    machine.version, later = committed, committed.next(3, epoch=2)
    machine.reach(later)
    with closing(ServerTimeline(machine.data, machine.data, later.zxid)) as present:
        assert names_at(Point(present, later.zxid)) == later.names()


def test_the_bits_of_a_stored_filter_never_change() -> None:
    some = bodies()[4:8]
    assert (
        filter_of(b"".join(some), list(map(len, some))).hex()
        == "403c0010000049180012e1002000404000810000108a0000020a040040002000"
    )


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_an_ancestor_that_was_ephemeral_ends_with_its_session(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_snapshot: bool
) -> None:
    steps = [
        *((-2, create(path, ephemeral=True)) for path in ("/a", "/x", "/y", "/z")),
        (-2, (Op.CLOSE_SESSION, None)),
        (1, create("/a", b"persistent")),
        (1, create("/a/b")),
    ]
    monkeypatch.setattr(timeline, "FILTERED_BYTES", 0)
    store = FolderStore(tmp_path)
    for after, body in enumerate(encoded(steps)):
        timeline.put_segment(store, NAME, Segment.of(after, [body]))
    if has_snapshot:
        only = timeline.timelines(store)[0]
        put_tree(tmp_path, write_tree_at(only, BASE, tmp_path, TreeSettings()))
    assert rows_at(tmp_path, 7, "/a/b", "/a") == rows_at(tmp_path, 7, "/", "/a")


def test_an_ephemeral_from_the_log_ends_in_the_file_after_a_gap(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    logged = encoded([(2, create("/a", ephemeral=True)), (2, (Op.CLOSE_SESSION, None))])
    machine = Machine(tmp_path / "data", tmp_path / "to").install(EMPTY, named(1))
    with machine._log() as log:
        log.append(list(enumerate(logged, 1)))
    monkeypatch.setattr(timeline, "FILTERED_BYTES", 0)
    with closing(ServerTimeline(machine.data, machine.data)) as present:
        present.store.path.mkdir()
        timeline.put_segment(present.store, present.name, Segment.of(1, logged[1:]))
        present.list_again(present.store.names())
        with past_tree(Point(present, 2), "/a", lambda *_: None) as tree:
            assert tree.node("/a") is None
