"""Findings whose test needs more than the absence of an exception. The others are in found/."""

from __future__ import annotations

import io
import tracemalloc
from pathlib import Path

import pytest

from tests.faults.fuzz import samples
from tests.faults.fuzz.imports import LOG, SNAPSHOT
from tests.harness.errors import raises
from tests.harness.trees import encode_txn
from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.protocol import Op
from zkd.config import load
from zkd.ops.apache.folders import ApacheFolders
from zkd.ops.apache.importing import ImportOptions, import_folders
from zkd.plugins.formats import ApacheFormat
from zkd.storage.apache import snappy, snapshot_file
from zkd.storage.apache.log_file import FOLDER, write_txn_log
from zkd.storage.settings import StorageSettings
from zkd.storage.snapshots import restore
from zkd.storage.txnlog.replay import replayer
from zkd.tree import acl as acls


def test_a_transaction_that_no_start_can_apply_is_refused_before_any_file_is_valid(
    tmp_path: Path,
) -> None:
    (source := tmp_path / "apache" / FOLDER).mkdir(parents=True)
    with samples.tree() as tree:
        ApacheFormat().write(tree, source / SNAPSHOT)
    header = txn.TxnHeader(samples.SESSION, 1, samples.TREE_ZXID + 1, samples.TIME_MS, Op.DELETE)
    with (source / LOG).open("wb") as log:
        write_txn_log(log, [encode_txn(header, rec.DeleteTxn("no slash"))])
    data, settings = tmp_path / "data", StorageSettings(tree=samples.SETTINGS)
    with raises("log_corrupt", "0x9", "path"):
        restore.restore(
            source / SNAPSHOT,
            data,
            data,
            settings,
            effects_of=replayer(settings),
            progress=samples.quiet,
        )
    assert restore.files_of(data) == []
    server = load(None, {"dataDir": str(data), "extendedTypesEnabled": "true"})
    with raises("log_corrupt", "0x9", "path"):
        import_folders(ApacheFolders(source, source), server, ImportOptions(), samples.quiet)
    assert restore.files_of(data) == []


def test_the_length_of_a_snappy_block_reserves_no_memory(tmp_path: Path) -> None:
    path = tmp_path / "snapshot.1.snappy"
    path.write_bytes(snappy.MAGIC + bytes(8) + snappy.BLOCK_MAX.to_bytes(4, "big"))
    tracemalloc.start()
    try:
        assert not snapshot_file.is_snapshot(path)
        assert tracemalloc.get_traced_memory()[1] < snappy.BLOCK_MAX // 10
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize(
    ("start", "rest", "size"),
    [(b"\x80\x80\x80\x80\x01", 10, 256 << 20), (b"\x80\x80\x80\x80\x04", 50 << 20, 1 << 30)],
    ids=["more than its bytes can hold", "more than the limit"],
)
def test_a_snappy_block_is_refused_by_the_size_that_it_declares(
    start: bytes, rest: int, size: int
) -> None:
    with raises(snappy.SnappyError, f"invalid block size of {size} bytes"):
        snappy.decode_block(start + bytes(rest))


def test_the_densest_snappy_block_is_read() -> None:
    block = b"\x81\x80\x40" + b"\x00a" + b"\xfe\x01\x00" * (1 << 14)
    assert snappy.decode_block(block) == b"a" * (1 + (1 << 20))


def test_the_limit_of_acls_holds_within_one_list(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshot_file, "ACLS_MAX", 1000)
    one_list = b"\0\0\0\1" + bytes(8) + acls.encode([(1, "world", "anyone")] * 1000)
    source = snapshot_file.SummingReader(io.BytesIO(one_list), "snapshot")
    with raises(snapshot_file.FormatError, 1000, "ACL"):
        snapshot_file.read_acls(source)
    assert source.offset < 1100
