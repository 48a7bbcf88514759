"""Apache ZooKeeper's snapshots, logs and SNAP streams are read, and it reads those of zkd."""

from __future__ import annotations

import gzip
import io
import json
import shutil
import struct
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any, BinaryIO

import pytest
from storage_model import SMALL

from tests.harness import apache, words
from tests.harness.data_files import new_generation
from tests.harness.errors import raises
from zkd.base.errors import OperatorError
from zkd.storage.apache.conversion import StreamEnd, read_stream, write_stream
from zkd.storage.apache.log_file import newest_snapshot, read_txn_log, rows_above
from zkd.storage.apache.snappy import SnappyError, decode_block
from zkd.storage.apache.snapshot_file import (
    SNAPSHOT_MAGIC,
    FormatError,
    SnapshotReader,
    open_snapshot,
    write_snapshot,
)
from zkd.storage.engine import Engine
from zkd.storage.repair.check import check, check_tree_file
from zkd.storage.settings import StorageSettings
from zkd.storage.treefile.generation import GenerationWriter
from zkd.storage.treefile.reader import TreeReader, open_tree
from zkd.storage.txnlog.replay import replayer
from zkd.tree import acl
from zkd.tree.digest import MASK, node_digest
from zkd.tree.settings import TreeSettings

VECTORS = Path(__file__).parents[2] / "vectors"
PLAIN = [
    "standalone-snapshot.0",
    "standalone-snapshot.13",
    "leader-snapshot.200000004",
    "snapsync-snapshot.10000002a",
]
EXTENDED = TreeSettings(extended_types_enabled=True)
SETTINGS = StorageSettings(tree=EXTENDED, reserve_bytes=0, log_wal_bytes=65536)
STAT = struct.Struct(">qqqqiiiqiiq")
FIELDS = ("czxid", "mzxid", "ctime", "mtime", "version", "cversion", "aversion")


SIGNED = bytes.fromhex("0000000a42656e57617348657265")


def vectors() -> dict[str, Any]:
    return json.loads((VECTORS / "snapshots.json").read_text())  # type: ignore[no-any-return]


def read(path: Path) -> tuple[SnapshotReader, list[Any]]:
    with open_snapshot(path) as file:
        snapshot = SnapshotReader(file, path.name)
        return snapshot, list(snapshot.nodes())


def signed(text: str) -> int:
    value = int(text, 16)
    return value - (1 << 64) if value >> 63 else value


@pytest.mark.parametrize("name", PLAIN)
def test_a_snapshot_is_read_as_it_was_written(name: str) -> None:
    wanted = vectors()[name]
    snapshot, nodes = read(VECTORS / name)
    assert snapshot.sessions == {signed(k): v for k, v in wanted["sessions"].items()}
    assert len(nodes) == len(wanted["nodes"])
    for (path, data, raw, acl_list), node in zip(nodes, wanted["nodes"], strict=True):
        stat = STAT.unpack(raw)
        assert path == (node["path"] or "/")
        assert data == (None if node["data"] is None else bytes.fromhex(node["data"]))
        assert stat[:7] == tuple(node["stat"][field] for field in FIELDS)
        assert stat[7] == signed(node["stat"]["eph"])
        assert stat[8:] == (len(data or b""), 0, node["stat"]["pzxid"])
        entries = wanted["acls"].get(str(node["acl"]), [[31, "world", "anyone"]])
        assert acl.parse(acl_list) == tuple(tuple(entry) for entry in entries)
    digest = sum(node_digest(path, data, raw) for path, data, raw, _ in nodes) & MASK
    assert digest == int(wanted["treeDigestRecomputed"], 16)
    told = int(wanted["digestSection"]["digest"], 16)
    assert snapshot.digest is not None
    assert snapshot.digest.digest in (told, digest)
    assert snapshot.last_zxid == int(wanted["lastZxidSection"], 16)


@pytest.mark.parametrize("ending", ["gz", "snappy"])
def test_packed_snapshots_hold_the_same(ending: str) -> None:
    plain, nodes = read(VECTORS / "standalone-snapshot.13")
    packed, same = read(VECTORS / f"standalone-snapshot.13.{ending}")
    assert sorted(nodes) == sorted(same)
    assert packed.sessions == plain.sessions


def test_a_fresh_tree_is_written_byte_for_byte(tmp_path: Path) -> None:
    Engine(tmp_path, tmp_path, SMALL, effects_of=replayer(SMALL)).close()
    reader = open_tree(tmp_path, tmp_path, cache_bytes=1 << 20)
    out = io.BytesIO()
    count = write_snapshot(
        out, reader.nodes(), sessions={}, acl_lists=reader.acl_lists(), zxid=0, digest=None
    )
    reader.close()
    assert count == 4
    assert out.getvalue() == (VECTORS / "standalone-snapshot.0").read_bytes()


def write_tree(reader: TreeReader, file: BinaryIO) -> None:
    write_snapshot(
        file,
        reader.nodes(),
        sessions=reader.sessions(),
        acl_lists=reader.acl_lists(),
        zxid=reader.zxid,
        digest=reader.digest or None,
    )


def imported(folder: Path, name: str, zxid: int) -> Engine:
    """An engine whose tree is that snapshot."""
    engine = Engine(folder, folder, SETTINGS, effects_of=replayer(SETTINGS))
    writer = new_generation(engine)
    with open_snapshot(VECTORS / name) as file:
        snapshot = SnapshotReader(file)
        writer.nodes(snapshot.nodes())
        writer.sessions(snapshot.sessions.items())
    digest = writer.finish(zxid)
    assert digest == int(vectors()[name]["treeDigestRecomputed"], 16)
    engine.switch_generation(zxid)
    return engine


@pytest.mark.parametrize("name", PLAIN)
def test_import_and_export_keep_everything(tmp_path: Path, name: str) -> None:
    zxid = int(name.rpartition(".")[2], 16)
    imported(tmp_path, name, zxid).close()
    assert check(tmp_path, tmp_path) == []
    reader = open_tree(tmp_path, tmp_path, cache_bytes=1 << 20)
    path = tmp_path / f"snapshot.{zxid:x}"
    with path.open("wb") as file:
        write_tree(reader, file)
    assert dict(reader.specials()).keys() <= {"/c", "/t"}
    reader.close()
    old, nodes = read(VECTORS / name)
    new, same = read(path)
    assert sorted(nodes) == sorted(same)
    assert (old.sessions, old.last_zxid) == (new.sessions, new.last_zxid)
    assert new.digest is not None
    assert new.digest.zxid == zxid


@pytest.mark.parametrize("name", ["standalone-snapshot.13", "standalone-snapshot.13.snappy"])
def test_a_flipped_bit_or_a_missing_end_is_found(tmp_path: Path, name: str) -> None:
    content = (VECTORS / name).read_bytes()
    path = tmp_path / name
    whole = name.endswith("13")
    packed = 0
    _, nodes = read(VECTORS / name)
    for at in range(0, len(content), 11):
        path.write_bytes(content[:at] + bytes([content[at] ^ 0x20]) + content[at + 1 :])
        try:
            assert read(path)[1] == nodes, "a copy of the same bytes from elsewhere"
            packed += 1
        except FormatError:
            pass
    assert packed == 0 if whole else packed < 20
    readable = 0
    for size in range(0, len(content), 1 if whole else 5):
        path.write_bytes(content[:size])
        try:
            read(path)
            readable += 1
        except FormatError:
            pass
    # Sections after the first seal may be missing; less than a number behind one is not a section.
    assert readable <= 2 + 20 + 8 if whole else readable == 0


def log_bodies(name: str) -> list[bytes]:
    with (VECTORS / name).open("rb") as file:
        return [record.body for record in read_txn_log(file, name)]


@pytest.mark.parametrize(
    ("name", "count", "last"),
    [("standalone-log.1", 19, 0x13), ("ensemble-log.100000001", 71, 0x300000010)],
)
def test_a_transaction_log_is_read(name: str, count: int, last: int) -> None:
    content = (VECTORS / name).read_bytes()
    records = list(read_txn_log(io.BytesIO(content)))
    assert (len(records), records[-1].zxid) == (count, last)
    end = records[-1].offset + 12 + len(records[-1].body) + 1
    for cut in range(records[-2].offset + 1, end):
        left = len(list(read_txn_log(io.BytesIO(content[:cut]))))
        whole = cut >= records[-1].offset
        assert left == count - 1 if whole else left == count - 2
    damaged = bytearray(content)
    damaged[records[5].offset + 40] ^= 1
    with pytest.raises(FormatError, match="checksum"):
        list(read_txn_log(io.BytesIO(bytes(damaged))))
    assert list(read_txn_log(io.BytesIO(b""))) == []
    with raises("file_damaged", "ZooKeeper"):
        list(read_txn_log(io.BytesIO(b"x" * 100)))


def test_the_engine_replays_apaches_log_into_apaches_tree(tmp_path: Path) -> None:
    """standalone-snapshot.13 is the tree after standalone-log.1."""
    engine = Engine(tmp_path, tmp_path, SETTINGS, effects_of=replayer(SETTINGS))
    engine.open_incarnation()
    engine.log.append(
        [(int.from_bytes(b[12:20], "big"), b) for b in log_bodies("standalone-log.1")]
    )
    engine.close()
    engine = Engine(tmp_path, tmp_path, SETTINGS, effects_of=replayer(SETTINGS))
    assert (engine.replayed, engine.durable) == (19, 0x13)
    engine.close()
    assert check(tmp_path, tmp_path) == []
    reader = open_tree(tmp_path, tmp_path, cache_bytes=1 << 20)
    wanted, nodes = read(VECTORS / "standalone-snapshot.13")
    mine = {p: (d, raw[:56] + raw[60:], a) for p, d, raw, a in reader.nodes()}
    assert mine == {p: (d, raw[:56] + raw[60:], a) for p, d, raw, a in nodes}
    assert reader.sessions() == wanted.sessions
    assert reader.digest == int(vectors()["standalone-snapshot.13"]["treeDigestRecomputed"], 16)
    reader.close()


@pytest.fixture
def loaded(tmp_path: Path) -> Iterator[tuple[Path, apache.Apache]]:
    """Apache ZooKeeper started on what was exported here."""
    mine = tmp_path / "mine"
    imported(mine, "standalone-snapshot.13", 0x13).close()
    target = tmp_path / "apache" / "data" / "version-2"
    target.mkdir(parents=True)
    reader = open_tree(mine, mine, cache_bytes=1 << 20)
    with (target / "snapshot.13").open("wb") as file:
        write_tree(reader, file)
    reader.close()
    with apache.start(tmp_path / "apache") as server:
        yield mine, server


@pytest.mark.needs("apache")
def test_apache_zookeeper_loads_what_was_exported(
    loaded: tuple[Path, apache.Apache],
) -> None:
    mine, server = loaded
    reader = open_tree(mine, mine, cache_bytes=1 << 20)
    nodes = {p: d for p, d, _, _ in reader.nodes()}
    reader.close()
    assert f"Node count: {len(nodes) + 1}" in words.four_letters(server.port, "srvr")
    code, out, err = apache.shell(server, "get", "-s", "/a")
    assert (code, "v1" in out) == (0, True), (out, err)
    assert "cZxid = 0x2" in out


def test_snappy_blocks_that_make_no_sense_are_refused() -> None:
    assert decode_block(b"\x05\x00a\x01\x01" + b"") == b"aaaaa"
    for block in (b"", b"\x05", b"\x05\x00a", b"\x05\x00a\x01\x02", b"\xff" * 12, b"\x01\x00"):
        with pytest.raises(SnappyError):
            decode_block(block)


def test_gzip_that_ends_early_is_named(tmp_path: Path) -> None:
    path = tmp_path / "snapshot.0.gz"
    content = gzip.compress((VECTORS / "standalone-snapshot.0").read_bytes())
    path.write_bytes(content[:-20])
    with raises(FormatError, "snapshot.0.gz", "end-of-stream"):
        read(path)


def folder_of(tmp_path: Path, **logs: str) -> Path:
    """A version-2 with a snapshot; `logs`: files of the vectors by the name they get."""
    folder = tmp_path / "version-2"
    folder.mkdir()
    (folder / "snapshot.0").write_bytes(SNAPSHOT_MAGIC)
    for name, source in logs.items():
        shutil.copy(VECTORS / source, folder / name.replace("_", "."))
    return folder


def test_the_rows_above_the_snapshot(tmp_path: Path) -> None:
    folder = folder_of(tmp_path, log_1="standalone-log.1", log_100000001="ensemble-log.100000001")
    zxids = [zxid for zxid, _ in rows_above(folder / "snapshot.0", 0x10)]
    assert zxids[:4] == [0x11, 0x12, 0x13, 0x100000001]
    assert zxids[-1] == 0x300000010


def test_a_log_in_another_folder_is_asked_for(tmp_path: Path) -> None:
    """dataLogDir: without this the server would begin with an old tree and say nothing."""
    with pytest.raises(OperatorError, match=r"zkd import .* DATALOGDIR"):
        list(rows_above(folder_of(tmp_path) / "snapshot.0", 0))


def test_a_snapshot_elsewhere_stands_for_itself(tmp_path: Path) -> None:
    """One that came by HTTP lies beside zkd's own transactions.db for a moment."""
    alone = Path(shutil.copy(folder_of(tmp_path) / "snapshot.0", tmp_path))
    (tmp_path / "transactions.db").touch()
    assert list(rows_above(alone, 0)) == []


def test_a_gap_is_refused(tmp_path: Path) -> None:
    folder = folder_of(tmp_path, log_100000001="ensemble-log.100000001")
    log = folder / "log.100000001"
    content = log.read_bytes()
    first_ends = 16 + 12 + int.from_bytes(content[24:28], "big") + 1
    log.write_bytes(content[:16] + content[first_ends:])
    with raises("log_gap", "0x100000000", "0x100000002"):
        list(rows_above(folder / "snapshot.0", 0x100000000))


def test_the_newest_snapshot_is_that_of_the_greatest_zxid(tmp_path: Path) -> None:
    folder = folder_of(tmp_path)
    for name in ("snapshot.9", "snapshot.10", "snapshot.f", "snapshot.tmp"):
        (folder / name).touch()
    assert newest_snapshot(tmp_path) == folder / "snapshot.10"
    assert newest_snapshot(tmp_path / "none") is None


def streams() -> list[tuple[int, bytes]]:
    """(zxid, bytes) of every recorded SNAP."""
    found: dict[int, bytes] = {}
    for talk in json.loads((VECTORS / "sequences.json").read_text()):
        zxid = 0
        for packet in talk["packets"]:
            if packet["kind"] == "SNAP":
                zxid = int(packet["zxid"], 16)
            elif packet["kind"].startswith("snapshot stream"):
                found[zxid] = bytes.fromhex(packet["hex"])
    assert found
    return sorted(found.items())


class Pieces:
    """A file that gives at most `step` bytes at a time, as a socket does."""

    def __init__(self, data: bytes, step: int) -> None:
        self.file, self.step = io.BytesIO(data), step

    def read(self, size: int, /) -> bytes:
        return self.file.read(min(size, self.step))


@pytest.fixture
def writer(tmp_path: Path) -> Iterator[GenerationWriter]:
    made = GenerationWriter(tmp_path, 1, bytes(16), EXTENDED)
    yield made
    made.abandon()


def comparable(nodes: Any) -> dict[str, Any]:
    return {path: (data, raw[:56] + raw[60:], acl) for path, data, raw, acl in nodes}


@pytest.mark.parametrize(("zxid", "stream"), streams(), ids=lambda v: repr(v)[:12])
@pytest.mark.parametrize("step", [1, 100, 1 << 20])
def test_a_recorded_stream_is_read(
    writer: GenerationWriter, zxid: int, stream: bytes, step: int
) -> None:
    end = read_stream(Pieces(stream + b"next packet", step), writer)
    assert end.size == len(stream)
    assert b"next packet".startswith(end.rest)
    digest = writer.finish(zxid)
    assert check_tree_file(writer.path, bytes(16)) == []
    reader = TreeReader(writer.path)
    assert (reader.zxid, reader.digest) == (zxid, digest)
    assert len(list(reader.nodes())) == end.nodes
    reader.close()


def test_a_stream_gives_the_tree_that_a_follower_of_apaches_made_of_it(
    writer: GenerationWriter,
) -> None:
    """snapsync-snapshot.10000002a was written by a 3.9.5 follower after that SNAP."""
    stream = dict(streams())[0x10000002A]
    read_stream(io.BytesIO(stream), writer)
    wanted, nodes = read(VECTORS / "snapsync-snapshot.10000002a")
    told = vectors()["snapsync-snapshot.10000002a"]
    assert writer.finish(0x10000002A) == int(told["treeDigestRecomputed"], 16)
    reader = TreeReader(writer.path)
    mine, theirs = comparable(reader.nodes()), comparable(nodes)
    mine.pop("/zookeeper/config")  # the follower has put its own configuration there
    theirs.pop("/zookeeper/config")
    assert mine == theirs
    assert reader.sessions() == wanted.sessions
    reader.close()


def sent(folder: Path) -> bytes:
    reader = open_tree(folder, folder, cache_bytes=1 << 20)
    out = io.BytesIO()
    write_stream(out, reader)
    reader.close()
    return out.getvalue()


@pytest.mark.parametrize("name", PLAIN)
def test_what_is_written_is_read_back(tmp_path: Path, writer: GenerationWriter, name: str) -> None:
    mine = tmp_path / "mine"
    imported(mine, name, 7).close()
    stream = sent(mine)
    nodes = read_stream(io.BytesIO(stream), writer)
    assert nodes == StreamEnd(len(vectors()[name]["nodes"]), len(stream), b"")
    assert writer.finish(7) == int(vectors()[name]["treeDigestRecomputed"], 16)
    reader, wanted = TreeReader(writer.path), open_tree(mine, mine, cache_bytes=1 << 20)
    assert list(reader.nodes()) == list(wanted.nodes())
    assert reader.sessions() == wanted.sessions()
    assert (reader.node_count, reader.data_bytes) == (wanted.node_count, wanted.data_bytes)
    reader.close()
    wanted.close()


def test_a_fresh_tree_is_the_body_of_apaches_first_snapshot(tmp_path: Path) -> None:
    Engine(tmp_path, tmp_path, SETTINGS, effects_of=replayer(SETTINGS)).close()
    snapshot = (VECTORS / "standalone-snapshot.0").read_bytes()
    stream = sent(tmp_path)
    assert stream.endswith(SIGNED)
    body = stream[: -len(SIGNED)]
    assert snapshot[16 : 16 + len(body)] == body


def test_a_stream_cut_anywhere_is_refused(tmp_path: Path) -> None:
    _, stream = streams()[0]
    for size in range(0, len(stream), 7):
        made = GenerationWriter(tmp_path, 1, bytes(16), EXTENDED)
        with raises("truncated"):
            read_stream(io.BytesIO(stream[:size]), made)
        made.abandon()
        assert list(tmp_path.iterdir()) == []


SESSION = struct.pack(">iqi", 1, 5, 4000)
ROOT = struct.pack(">iiq", 0, 0, -1) + bytes(60)


def node(path: bytes, data: bytes = b"\0\0\0\0", acl: int = -1) -> bytes:
    return struct.pack(">i", len(path)) + path + data + struct.pack(">q", acl) + bytes(60)


@pytest.mark.parametrize(
    ("stream", "why"),
    [
        (struct.pack(">i", 2) + SESSION[4:] * 2, "session"),
        (bytes(8) + ROOT + b"\0\0\0\1/" + SIGNED[:-1] + b"E", "signature"),
        (bytes(8) + ROOT + b"\0\0\0\1/" + b"\0\0\0\1/", "signature"),
        (bytes(8) + node(b"a"), "'a'"),
        (bytes(8) + node(b"/a/"), "'/a/'"),
        (bytes(8) + node(b"/a", data=b"\x7f\xff\xff\xff"), "2147483647"),
        (bytes(8) + b"\x7f\xff\xff\xff", "2147483647"),
        (bytes(8) + b"\xff\xff\xff\xff", "byte 12"),
        (bytes(8) + (node(b"/a") + node(b"/a")) + b"\0\0\0\1/" + SIGNED, "path"),
    ],
)
def test_a_stream_that_makes_no_sense_is_refused(
    writer: GenerationWriter, stream: bytes, why: str
) -> None:
    with raises("file_damaged", why):
        read_stream(io.BytesIO(stream), writer)


def test_an_acl_that_is_not_listed_grants_nothing(writer: GenerationWriter) -> None:
    read_stream(io.BytesIO(bytes(8) + ROOT + node(b"/a", acl=3) + b"\0\0\0\1/" + SIGNED), writer)
    writer.finish(1)
    with closing(TreeReader(writer.path)) as reader:
        assert reader.node("/a")[2] == acl.encode([(0, "digest", "unknown:unknown")])


def test_a_node_without_its_parent_is_found_at_the_end(writer: GenerationWriter) -> None:
    stream = bytes(8) + ROOT + node(b"/a/b") + b"\0\0\0\1/" + SIGNED
    assert read_stream(io.BytesIO(stream), writer).nodes == 2
    with raises("file_damaged", "/a"):
        writer.finish(1)


def test_a_string_longer_than_the_limit_is_refused_before_it_comes(
    writer: GenerationWriter,
) -> None:
    stream = bytes(8) + node(b"/a", data=struct.pack(">i", 1001) + bytes(1001))
    with raises("file_damaged", 1001, "1000 bytes", "jute.maxbuffer"):
        read_stream(io.BytesIO(stream), writer, limit=1000)
