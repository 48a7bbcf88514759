"""A prepared statement keeps its last values, and there is one for each number of rows."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import apsw
import pytest

from tests.harness.wire import RAW_STAT
from zkd.storage import formats
from zkd.storage.treefile.counters import TopCounters
from zkd.storage.treefile.noderows import NodeRows
from zkd.storage.txnlog.log import LogReader, LogWriter
from zkd.tree.effects import CHANGED, CREATED, DELETED, Effect

LARGE = 100_000
COUNTS = range(1, 13)
KEPT_MAX = 10 * LARGE
"""All statements together are given 78 large values."""


def statement_bytes(db: apsw.Connection) -> int:
    return db.status(apsw.SQLITE_DBSTATUS_STMT_USED)[0]


def row(zxid: int, size: int) -> tuple[int, bytes]:
    return zxid, bytes(12) + zxid.to_bytes(8, "big") + bytes(size)


def test_the_log_keeps_no_copies_of_large_batches(tmp_path: Path) -> None:
    rows: list[tuple[int, bytes]] = []
    with closing(LogWriter(tmp_path / "log", cache_bytes=0, force_sync=False)) as log:
        for count in COUNTS:
            batch = [row(log.end + 1 + n, n % 2 * LARGE) for n in range(2 * count)]
            log.append(batch)
            rows += batch
        assert statement_bytes(log.db) < KEPT_MAX
        with closing(LogReader(log.path)) as reader:
            assert list(reader.read(0, log.end)) == rows


def effect(what: str, name: str) -> Effect:
    stat, long_path = RAW_STAT.pack(2, 2, *[0] * 9), f"/{name}" + "x" * LARGE
    return {
        "data": (CREATED, f"/{name}", stat, bytes(LARGE), None),
        "acl": (CREATED, f"/{name}", stat, None, bytes(LARGE)),
        "changed path": (CHANGED, long_path, stat, b""),
        "deleted path": (DELETED, long_path, 0),
    }[what]


@pytest.mark.parametrize("what", ["data", "acl", "changed path", "deleted path"])
def test_the_tree_keeps_no_copies_of_large_changes(what: str) -> None:
    db = apsw.Connection(":memory:")
    db.execute(formats.TREES[formats.TREE].tables)
    rows = NodeRows(db, TopCounters("[1000, []]"))
    for count in COUNTS:
        rows.write([effect(what, f"{count}-{n}") for n in range(count)], 1)
    assert statement_bytes(db) < KEPT_MAX
    created = 0 if what.endswith("path") else sum(COUNTS)
    assert db.execute("SELECT count(*) FROM node").get == rows.count == created
