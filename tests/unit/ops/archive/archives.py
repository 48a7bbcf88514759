"""Archives of made-up transactions: the one with the zxid Z has the time 1000 Z."""

from __future__ import annotations

from pathlib import Path

from tests.harness.trees import encode_txn
from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.protocol import Op
from zkd.ops.archive.names import SnapshotFile
from zkd.ops.archive.segment import Segment
from zkd.ops.archive.store import FolderStore
from zkd.ops.archive.timeline import put_segment

NAME = "0000000a"


def body(zxid: int, path: str = "/a", session: int = 1, time_ms: int | None = None) -> bytes:
    time_ms = 1000 * (zxid & 0xFFFF) if time_ms is None else time_ms
    header = txn.TxnHeader(session, 1, zxid, time_ms, Op.SET_DATA)
    return encode_txn(header, rec.SetDataTxn(path, b"x", 1))


def segment(after: int, last: int) -> Segment:
    return Segment.of(after, [body(zxid) for zxid in range(after + 1, last + 1)])


def archive(folder: Path, *files: tuple[int, int] | int, name: str = NAME) -> FolderStore:
    """A store with a segment for each pair of zxids, and an empty tree file for each zxid."""
    store = FolderStore(folder)
    for file in files:
        if isinstance(file, int):
            store.put(SnapshotFile(name, file, 1000 * file).name, [])
        else:
            put_segment(store, name, segment(*file))
    return store
