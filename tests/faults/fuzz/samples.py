"""A small tree and its transactions, from which the examples of files are made."""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from functools import cache
from pathlib import Path

from tests.harness.trees import encode_txn
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.protocol import Op
from zkd.ops.archive.callers import OPEN, Caller
from zkd.plugins.trees import CurrentTree
from zkd.storage.apache.conversion import write_tree_file
from zkd.storage.treefile.reader import TreeReader
from zkd.tree.settings import TreeSettings

SETTINGS = TreeSettings(extended_types_enabled=True)
SESSION = 0x100000000000001
TIME_MS = 1_790_000_000_000
IDENTITY = EnsembleIdentity("0123456789abcdef", True, former=("f" * 16,), floor=1024)
CALLERS = (Caller(SESSION, 1, OPEN, "10.0.0.1:4000", "digest:ann", 1), Caller(2, 1, 4, "", "", 2))
ANN = (rec.ACL(31, rec.Id("digest", "ann:hash")), rec.ACL(1, rec.Id("world", "anyone")))
TREE_ZXID = 8
"""The tree has the transactions up to this one."""


def _create(path: str, data: bytes | None = b"", *, ephemeral: bool = False) -> rec.Record:
    return rec.CreateTxn(path, data, ANN if ephemeral else rec.WORLD_ALL, ephemeral, -1)


@cache
def transactions() -> list[bytes]:
    """Each kind of transaction, from the zxid 1 on."""
    parts = (
        rec.Txn(Op.CREATE, _create("/a/m", None).encode()),
        rec.Txn(Op.CHECK, rec.CheckVersionTxn("/a", 1).encode()),
    )
    records: list[tuple[int, rec.Record]] = [
        (Op.CREATE_SESSION, rec.CreateSessionTxn(30_000)),
        (Op.CREATE, _create("/a", b"x")),
        (Op.CREATE2, _create("/a/e", ephemeral=True)),
        (Op.CREATE_CONTAINER, rec.CreateContainerTxn("/c", b"", rec.WORLD_ALL, 2)),
        (Op.CREATE_TTL, rec.CreateTTLTxn("/t", b"", rec.WORLD_ALL, 3, 1000)),
        (Op.CREATE, _create("/zookeeper/quota/a")),
        (Op.CREATE, _create("/zookeeper/quota/a/zookeeper_limits", b"count=9,bytes=-1")),
        (Op.CREATE, _create("/zookeeper/quota/a/zookeeper_stats", b"count=0,bytes=0")),
        (Op.SET_DATA, rec.SetDataTxn("/a", b"y", 1)),
        (Op.SET_ACL, rec.SetACLTxn("/a", ANN, 1)),
        (Op.MULTI, rec.MultiTxn(parts)),
        (Op.CREATE, _create("/a/f", ephemeral=True)),
        (Op.ERROR, rec.ErrorTxn(-101)),
        (Op.DELETE, rec.DeleteTxn("/a/m")),
        (Op.CLOSE_SESSION, rec.CloseSessionTxn(("/a/e",))),
    ]
    return [
        encode_txn(txn.TxnHeader(SESSION, zxid, zxid, TIME_MS + zxid, kind), record)
        for zxid, (kind, record) in enumerate(records, 1)
    ]


@contextmanager
def scratch() -> Iterator[Path]:
    """An empty directory for one input."""
    folder = Path(tempfile.mkdtemp())
    try:
        yield folder
    finally:
        shutil.rmtree(folder)


@contextmanager
def tree() -> Iterator[CurrentTree]:
    """The tree at TREE_ZXID, as snapshot formats get it."""
    with scratch() as folder, closing(TreeReader(write_tree_file(None, folder, SETTINGS))) as empty:
        yield CurrentTree(empty, enumerate(transactions()[:TREE_ZXID], 1), SETTINGS)


def quiet(what: str, done: int, total: int) -> None:
    """Report no progress."""
