"""What is given as a snapshot and is none is named, whatever it is packed in."""

from __future__ import annotations

import gzip
import sqlite3
from pathlib import Path

import pytest
from cramjam import snappy

from tests.harness.data_files import take
from tests.harness.errors import raises
from zkd.storage import formats
from zkd.storage.apache.snappy import MAGIC
from zkd.storage.engine import Engine
from zkd.storage.files import LOG_NAME
from zkd.storage.settings import StorageSettings
from zkd.storage.snapshots.recognition import HEAD_BYTES, NoSnapshot, SnapshotKind, recognize
from zkd.storage.snapshots.snapshot import opened
from zkd.storage.txnlog.replay import replayer

VECTORS = Path(__file__).parents[2] / "vectors"
APACHE = b"ZKSN\0\0\0\2" + bytes(8)
SQLITE = b"SQLite format 3\0" + bytes(84)


def by_snappy(content: bytes) -> bytes:
    block = bytes(snappy.compress_raw(content))
    return MAGIC + bytes(8) + len(block).to_bytes(4, "big") + block


@pytest.mark.parametrize("apache", [True, False])
def test_what_zkd_reads_is_known_by_its_content(apache: bool) -> None:
    content = (APACHE if apache else SQLITE) + bytes(2 * HEAD_BYTES)
    assert recognize(content[:HEAD_BYTES], "") == SnapshotKind(apache, packed=False)
    assert recognize(gzip.compress(content)[:HEAD_BYTES], "") == SnapshotKind(apache, packed=True)
    assert recognize(by_snappy(content[:32768]), "") == SnapshotKind(apache, packed=True)


@pytest.mark.parametrize(
    ("content", "what"),
    [
        (b"", "no_snapshot empty"),
        (b"\n<!DOCTYPE html>\n<title>502 Bad Gateway</title>", "no_snapshot HTML"),
        ("<html>".encode("utf-16"), "no_snapshot HTML"),
        (b"2026-12-22 10:00:00 INFO started\nmore\n", "no_snapshot '2026-12-22 started'"),
        (b'{"command": "snapshot"}', """no_snapshot '{"command": "snapshot"}'"""),
        (b"\x1b[31mrot", "no_snapshot binary"),
        (b"\xef\xbb\xbfZKSN\0\0\0\2", "no_snapshot --data-binary"),
        (b"ZKSN\2\xff\xff\xff\xff\xff\xff\xff\xff", "no_snapshot --data-binary"),
        (b"SQLite format 3\x10\0", "no_snapshot --data-binary"),
        (b"ZKLG\0\0\0\2", "no_snapshot snapshot.ZXID"),
        (b"ZKSN\0\0\0\3" + bytes(8), "unknown_format 3 2"),
        (b"ZKSN", "truncated"),
        (b'--x\r\nContent-Disposition: form-data; name="f"\r\n\r\nZKSN', "no_snapshot -F"),
        (b"PK\3\4" + bytes(100), "no_snapshot zip archive"),
        (bytes(257) + b"ustar", "no_snapshot tar archive"),
        (bytes(range(256)), "no_snapshot binary"),
        (gzip.compress(gzip.compress(APACHE, mtime=0), mtime=0), "no_snapshot gzip"),
    ],
)
def test_what_is_no_snapshot_is_named(content: bytes, what: str) -> None:
    with raises(*what.split(), kind=NoSnapshot) as raised:
        recognize(content, "FILE")
    assert (raised.value.where, bool(raised.value.mend)) == ("FILE", True)
    if content:
        with raises(*what.split(), kind=NoSnapshot):
            recognize(gzip.compress(content), "FILE")


def test_damaged_packing() -> None:
    for packed, code in (
        (b"\x1f\x8b" + b"x" * 100, "snapshot_damaged"),
        (by_snappy(b"x" * 100)[:-5], "truncated"),
        (MAGIC, "truncated"),
    ):
        with raises(code, kind=NoSnapshot):
            recognize(packed, "")


@pytest.fixture(name="tree", scope="module")
def _tree(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A snapshot in the format zkd."""
    data = tmp_path_factory.mktemp("data")
    settings = StorageSettings(reserve_bytes=4096)
    Engine(data, data, settings, effects_of=replayer(settings)).close()
    return take(data, data, data / "snapshots")


def read(path: Path) -> int:
    with opened(path, path.parent) as reader:
        return reader.zxid


def test_a_packed_snapshot_may_have_any_name(tree: Path, tmp_path: Path) -> None:
    for name, packed in (("a", gzip.compress(tree.read_bytes())), ("b.gz", tree.read_bytes())):
        (tmp_path / name).write_bytes(packed)
        assert read(tmp_path / name) == 0


@pytest.mark.parametrize("suffix", ["", ".gz", ".snappy", " of zkd", " of zkd.gz"])
def test_a_snapshot_that_is_cut_off(tree: Path, tmp_path: Path, suffix: str) -> None:
    if suffix.startswith(" of zkd"):
        whole = tree.read_bytes()
        whole = gzip.compress(whole) if suffix.endswith(".gz") else whole
    else:
        whole = (VECTORS / f"standalone-snapshot.13{suffix}").read_bytes()
    for size in (len(whole) // 2, len(whole) - 1):
        path = tmp_path / f"snapshot.13{suffix}"
        path.write_bytes(whole[:size])
        with raises("truncated", kind=NoSnapshot):
            read(path)
        assert [one.name for one in tmp_path.iterdir()] == [path.name]


def test_snappy_that_ends_within_a_later_block(tmp_path: Path) -> None:
    whole = (VECTORS / "standalone-snapshot.13").read_bytes()
    blocks = by_snappy(whole[:100]) + by_snappy(whole[100:])[16:]
    path = tmp_path / "snapshot.13"
    path.write_bytes(blocks)
    assert read(path) == 0x13
    path.write_bytes(blocks[:-1])
    with raises("truncated", kind=NoSnapshot):
        read(path)


def test_other_databases(tree: Path, tmp_path: Path) -> None:
    later = tmp_path / "later"
    later.write_bytes(tree.read_bytes())
    changes = {
        tree.parents[1] / LOG_NAME: ("no_snapshot", "tree-N.db"),
        tmp_path / "other": ("no_snapshot", "SQLite", "ZooKeeper"),
        tmp_path / "empty": ("no_snapshot", "SQLite", "-wal"),
        later: ("unknown_format", formats.TREE + 1, formats.TREE),
    }
    for path, statement in (
        (tmp_path / "other", "CREATE TABLE notes(text)"),
        (tmp_path / "empty", "PRAGMA user_version = 1"),
        (later, f"UPDATE meta SET value = {formats.TREE + 1} WHERE key = 'format'"),
    ):
        database = sqlite3.connect(path)
        with database:
            database.execute(statement)
        database.close()
    for path, what in changes.items():
        with raises(*what, kind=NoSnapshot):
            read(path)
