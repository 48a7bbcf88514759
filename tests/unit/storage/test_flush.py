"""The parts of a flush: net changes, their order, their statements, and the highest counters."""

from __future__ import annotations

import random
from contextlib import closing
from dataclasses import replace
from itertools import product
from pathlib import Path

import apsw
import pytest
from storage_model import SMALL, Model, open_engine, work_until

from tests.harness.data_files import new_generation
from tests.harness.wire import RAW_STAT
from zkd.storage import formats
from zkd.storage.treefile.changes import Changes
from zkd.storage.treefile.counters import KEEP, ROOM, TopCounters
from zkd.storage.treefile.noderows import RANGE_NAMES, ROWS_AT_ONCE, NodeRows
from zkd.storage.treefile.sums import intact
from zkd.storage.treefile.writer import RUN, SAMPLED, in_order
from zkd.storage.txnlog.log import LogReader, LogWriter
from zkd.tree.effects import ACL, CHANGED, CREATED, DELETED, Effect

EAGER = replace(SMALL, flush_interval_s=0.0, reserve_bytes=0)

STAT = bytes(68)

LARGE = 100_000
COUNTS = range(1, 13)
KEPT_MAX = 10 * LARGE
"""All statements together are given 78 large values."""


def of(value: int) -> bytes:
    return (value & 0xFFFFFFFF).to_bytes(4, "big")


def test_the_highest_is_exact_as_long_as_one_of_the_best_is_left() -> None:
    counters = TopCounters("[1, []]")
    for i in range(3 * ROOM):
        if of(100 + i) > counters.floor:
            counters.note(f"/n{i}", of(100 + i))
    best = 100 + 3 * ROOM - 1
    assert counters.highest() == (f"/n{best - 100}", best)
    again = TopCounters(counters.store())
    for i in range(KEEP - 1):
        again.drop(f"/n{best - 100 - i}")
        assert again.highest()[1] == best - i - 1
    counters.note("/wrapped", of(-5))
    assert counters.highest() == ("/wrapped", (1 << 32) - 5)


def test_when_all_of_them_are_gone_the_tree_is_scanned(tmp_path: Path) -> None:
    engine, model = open_engine(tmp_path, EAGER), Model()
    engine.open_incarnation()
    engine.append([model.create("/few"), model.create("/many"), model.create("/flat")])
    engine.append([model.create(f"/many/{i}") for i in range(50)])
    engine.append([model.create(f"/few/{i}") for i in range(20)])
    work_until(engine, lambda: engine.tree_zxid == engine.durable)
    assert engine.tree.counters.highest() == ("/many", 50)
    engine.close()
    engine = open_engine(tmp_path, EAGER)
    assert engine.tree.counters.highest() == ("/many", 50)
    engine.tree.counters.floor = of(30)  # as if /few had never been among the best
    engine.tree.counters._top = {"/many": of(50)}
    engine.open_incarnation()
    engine.append([model.delete(f"/many/{i}") for i in range(50)] + [model.delete("/many")])
    work_until(engine, lambda: engine.tree_zxid == engine.durable)
    work_until(engine, lambda: not engine.tree.counters.scanning)
    assert engine.tree.counters.highest() == ("/few", 20)
    engine.close()


def test_a_tree_from_elsewhere_is_scanned(tmp_path: Path) -> None:
    engine = open_engine(tmp_path, EAGER)
    writer = new_generation(engine)
    stat = list(RAW_STAT.unpack(bytes(68)))
    stat[5] = 2_000_000_000
    writer.nodes([(f"/n{i}", None, bytes(68), None) for i in range(3000)])
    writer.nodes([("/queue", None, RAW_STAT.pack(*stat), None)])
    writer.finish(9)
    engine.switch_generation(9)
    work_until(engine, lambda: not engine.tree.counters.scanning)
    assert engine.tree.counters.highest() == ("/queue", 2_000_000_000)
    engine.close()


def bytes_after(*effects: tuple[object, ...]) -> int:
    changes = Changes()
    changes.effects(list(effects))
    return changes.bytes


def test_data_and_acls_count() -> None:
    """So that many large ones are flushed before they fill the memory."""
    empty = bytes_after((CREATED, "/a", STAT, b"", None))
    assert bytes_after((CREATED, "/a", STAT, b"x" * 700, b"y" * 5000)) == empty + 5700
    assert bytes_after((ACL, "/a", STAT, b"y" * 5000)) == empty + 5000


def test_what_was_replaced_counts_no_more() -> None:
    once = bytes_after((CREATED, "/a", STAT, b"x" * 700, b"y" * 5000))
    assert once == bytes_after(
        (CREATED, "/a", STAT, b"x" * 30, b"y" * 40),
        (ACL, "/a", STAT, b"y" * 9000),
        (CHANGED, "/a", STAT, b"x" * 700),
        (ACL, "/a", STAT, b"y" * 5000),
    )
    assert once == bytes_after(
        (CHANGED, "/a", STAT, b"x" * 700),
        (ACL, "/a", STAT, b"y" * 9000),
        (ACL, "/a", STAT, None),
        (ACL, "/a", STAT, b"y" * 5000),
    )


@pytest.mark.parametrize("seed", range(20))
def test_the_pieces_are_all_of_the_runs_in_order(seed: int) -> None:
    chance = random.Random(seed)
    paths = [f"/{chance.randrange(1 << 40):x}" for _ in range(chance.choice((0, 1, 500, 20_000)))]
    if seed % 2:  # as sequential nodes come
        paths.sort()
    runs = [sorted(paths[at : at + RUN]) for at in range(0, len(paths), RUN)]
    pieces = list(in_order(runs))
    assert [path for piece in pieces for path in piece] == sorted(paths)
    assert max(map(len, pieces), default=0) <= RUN + SAMPLED * len(runs)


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


@pytest.mark.parametrize("form", [1, formats.TREE])
def test_overwriting_rows_keeps_the_totals_without_a_query(form: int) -> None:
    db = apsw.Connection(":memory:")
    db.execute(formats.TREES[form].tables)
    rows = NodeRows(db, TopCounters("[1000, []]"))
    values = [None, b"", b"abc", b"xyz", memoryview(bytes(9000))]
    pairs = list(product((CREATED, CHANGED), values, [*values, b"the total grows"]))
    rows.write([(CREATED, f"/é/{n}", STAT, old, b"acl") for n, (_, old, _) in enumerate(pairs)], 0)
    statements = []
    db.exec_trace = lambda cursor, sql, values: statements.append(sql) or True
    changes = [(kind, f"/é/{n}", STAT, new, None) for n, (kind, _, new) in enumerate(pairs)]
    changes.append((CHANGED, "/without a row", STAT, b"data"))
    rows.write([change[: 5 if change[0] == CREATED else 4] for change in changes], 0)
    assert not [sql for sql in statements if "SELECT" in sql]
    columns = "parent || '/' || name, data, stat, acl, data_sum, stat_sum, acl_sum"
    found = db.execute(f"SELECT {columns} FROM node ORDER BY CAST(name AS INTEGER)").fetchall()
    assert all(intact(row[0], row[1:]) for row in found)
    expected = [(new, None if kind == CREATED else b"acl") for kind, _, new in pairs]
    assert [(row[1], row[3]) for row in found] == expected
    assert rows.count == len(pairs)
    assert rows.size == sum(len(row[0]) + len(row[1] or b"") for row in found)


@pytest.mark.parametrize("spared", [(), (7,), (0, 3 * RANGE_NAMES - 1), range(1, 40, 2)])
@pytest.mark.parametrize("without_row", [(), (9,)])
def test_a_flush_deletes_only_the_named_siblings(spared, without_row) -> None:
    db = apsw.Connection(":memory:")
    db.execute(formats.TREES[formats.TREE].tables)
    rows, numbers = NodeRows(db, TopCounters("[1000, []]")), range(3 * RANGE_NAMES)
    rows.write([created(number, 1, b"data") for number in numbers if number not in without_row], 0)
    statements = []
    db.exec_trace = lambda cursor, sql, values: statements.append(sql) or True
    rows.write([(DELETED, f"/a/{number:03d}", 0) for number in numbers if number not in spared], 1)
    assert ("BETWEEN" in statements[-1]) == (7 not in spared and not without_row)
    left = [f"{number:03d}" for number in spared if number not in without_row]
    assert [name for (name,) in db.execute("SELECT name FROM node ORDER BY name")] == left
    assert (rows.count, rows.size) == (len(left), len(left) * len("/a/000data"))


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
