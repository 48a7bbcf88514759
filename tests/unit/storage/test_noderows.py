"""The rows that a flush writes for new nodes, whether or not their paths have a row already."""

from __future__ import annotations

import apsw
import pytest

from tests.harness.wire import RAW_STAT
from zkd.storage import formats
from zkd.storage.treefile.counters import TopCounters
from zkd.storage.treefile.noderows import ROWS_AT_ONCE, NodeRows
from zkd.tree.effects import CREATED, Effect


def created(number: int, zxid: int, data: bytes) -> Effect:
    stat = RAW_STAT.pack(zxid, zxid, 0, 0, 0, 0, 0, 0, len(data), 0, zxid)
    return (CREATED, f"/a/{number:03d}", stat, data, None)


@pytest.mark.parametrize("count", [1, ROWS_AT_ONCE - 1, ROWS_AT_ONCE, 5 * ROWS_AT_ONCE + 3])
@pytest.mark.parametrize("before", [(), (0,), (ROWS_AT_ONCE, ROWS_AT_ONCE + 1, 5 * ROWS_AT_ONCE)])
def test_new_nodes_are_written_also_where_there_was_one_before(
    count: int, before: tuple[int, ...]
) -> None:
    db = apsw.Connection(":memory:")
    db.execute(formats.TREES[formats.TREE].tables)
    rows = NodeRows(db, TopCounters("[1000, []]"))
    with db:
        rows.write([created(number, 1, b"old data") for number in before], 0)
        rows.write([created(number, 2, b"new") for number in range(count)], 1)
    found = dict(db.execute("SELECT name, data FROM node WHERE parent = '/a'").fetchall())
    expected = {f"{number:03d}": b"old data" for number in before}
    expected |= {f"{number:03d}": b"new" for number in range(count)}
    assert found == expected
    assert rows.count == len(expected)
    assert rows.size == sum(len("/a/") + len(name) + len(data) for name, data in expected.items())
