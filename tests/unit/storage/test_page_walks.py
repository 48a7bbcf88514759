"""The walk over a file's pages finds the rows that SQLite finds, and wipes only deleted data."""

from __future__ import annotations

import os
import random
from contextlib import closing
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path

import apsw
import pytest

from zkd.base import syscalls
from zkd.storage import treefile
from zkd.storage.treefile import btree
from zkd.storage.treefile.page_format import cell_end, cell_pointer, is_leaf, short_at

if not btree.__file__.endswith(".py"):  # a compiled module accepts no stand-ins
    SOURCE = spec_from_file_location("plain_btree", Path(treefile.__file__).with_name("btree.py"))
    SOURCE.loader.exec_module(btree := module_from_spec(SOURCE))

PAGE = 512
TABLE = "CREATE TABLE t(a, b);"
INDEX = "CREATE INDEX i ON t(a);"
MALFORMED = (ValueError, IndexError)


class Rows(list):
    """Decodes each record that it is given to (row ID, values...)."""

    def take(self, buffer, at, size, rowid):
        columns = btree.columns_of(buffer[at : at + buffer[at]])
        assert columns[-1].end == size <= len(buffer) - at - 7  # `fingerprint` reads ahead
        self.append((rowid, *(self.value(column, buffer, at) for column in columns)))

    def value(self, column, buffer, at):
        content = column.content(buffer, at)
        if column.kind == "i":
            return column.number(buffer, at)
        return content.decode() if column.kind == "t" else {"b": content, "n": None}[column.kind]


def database(script=TABLE, rows=(), page=PAGE):
    db = apsw.Connection(":memory:")
    db.execute(f"PRAGMA page_size = {page}; PRAGMA secure_delete = OFF; {script}").fetchall()
    with db:
        for row in rows:
            db.execute("INSERT INTO t(rowid, a, b) VALUES(?, ?, ?)", row)
    return db


def walk(content, *roots, wipes=False, progress=lambda *_: None):
    """Return the rows of some b-trees, and the file's content after the walk."""
    with open(syscalls.memory_file("pages"), "r+b", buffering=0) as file:
        file.write(content)
        pages, rows = btree.PageFile(file.fileno(), wipes, progress), Rows()
        for root in roots:
            pages.walk(root, rows)
        return rows, os.pread(file.fileno(), 2 * len(content), 0)


def assert_read_like_sqlite(rows, page=PAGE):
    with closing(database(TABLE + INDEX, rows, page)) as db:
        content = db.serialize("main")
        assert walk(content, 2)[0] == db.execute("SELECT rowid, * FROM t").fetchall()
        keys = db.execute("SELECT 0, a, rowid FROM t ORDER BY a, rowid").fetchall()
        assert walk(content, 3)[0] == keys


def test_integers_and_row_ids_of_every_size_are_read():
    numbers = {
        sign * (1 << bits) - less for bits in range(63) for sign in (1, -1) for less in (0, 1)
    }
    assert_read_like_sqlite([(n, n, None) for n in sorted({*numbers, 2**63 - 1, -(2**63)})])


def test_empty_values_differ_from_null():
    assert_read_like_sqlite([(1, "", b""), (2, None, "é"), (3, b"\0", 0)])


@pytest.mark.parametrize("page", [PAGE, 1024, 4096, 32768])
def test_records_are_read_at_each_limit_of_a_cell_and_of_an_overflow_page(page):
    least, most_in_index = ((page - 12) * share // 255 - 23 for share in (32, 64))
    most = page - 35
    limits = most_in_index, most, least + page - 4, most_in_index + page - 4, most + page - 4
    sizes = [limit + near for limit in limits for near in range(-8, 5)] + [3 * page + 100]
    data = random.Random(page).randbytes(4 * page)
    assert_read_like_sqlite([(n, data[:size], None) for n, size in enumerate(sizes, 2)], page)


@pytest.mark.parametrize("tables", [1, 20])
def test_the_schema_is_read_behind_the_header_of_the_file(tables):
    with closing(database("".join(f"CREATE TABLE t{n}(a);" for n in range(tables)))) as db:
        rows = db.execute("SELECT rowid, * FROM sqlite_schema").fetchall()
        assert walk(db.serialize("main"), 1, wipes=True)[0] == rows


def with_deleted(secret, seed):
    """Return a file in which values that consist of the byte `secret` have come and gone."""
    chance = random.Random(seed)
    sizes = [*range(1, 60), 300, 700, 1300]
    rows = [(n, chance.randbytes(chance.choice(sizes)), None) for n in range(60)]
    secrets = [(n + 100, secret * chance.choice(sizes), None) for n in range(60)]
    mixed = [(n, *row[1:]) for n, row in enumerate(chance.sample(rows + secrets, 120))]
    script = "PRAGMA auto_vacuum = FULL;" + TABLE + "CREATE INDEX i ON t(b, length(a), a);"
    with closing(database(script, mixed)) as db:
        with db:
            db.execute(f"CREATE TABLE gone(x{secret.decode() * 50}); CREATE TABLE kept(a)")
            db.execute("DROP TABLE gone")
            db.executemany("DELETE FROM t WHERE a = ?", [row[1:2] for row in secrets])
            for size in (*range(500, 506), 982, 983, 984):
                db.execute("INSERT INTO kept VALUES(?)", (chance.randbytes(size),))
        roots = db.execute("SELECT rootpage FROM sqlite_schema").get
        return db.serialize("main"), 1, *roots


@pytest.mark.parametrize("seed", range(2))
def test_files_that_differ_only_in_deleted_data_are_equal_after_a_wipe(seed):
    one, other = with_deleted(b"y", seed), with_deleted(b"z", seed)
    rows, unchanged = walk(*one)
    assert unchanged == one[0] != other[0]
    (seen, wiped), (_, twin) = walk(*one, wipes=True), walk(*other, wipes=True)
    assert wiped == twin
    assert walk(wiped, *one[1:])[0] == seen == rows
    with closing(apsw.Connection(":memory:")) as db:
        db.deserialize("main", wiped)
        assert db.pragma("integrity_check") == "ok"


@pytest.mark.parametrize("unused", [1, 2, 20])
def test_the_rest_of_the_last_overflow_page_is_wiped(unused):
    full = 35 + 2 * (PAGE - 4)  # the least that stays in the cell, and two pages
    with closing(database(rows=[(1, b"x" * (full - unused), None)])) as db:
        content = db.serialize("main")
    dirty = content.rstrip(b"\0").ljust(len(content), b"?")
    assert walk(dirty, 2, wipes=True)[1] == content != dirty


def test_a_wipe_writes_no_clean_page_and_fails_if_a_write_is_short(monkeypatch):
    file = with_deleted(b"y", 0)
    clean = walk(*file, wipes=True)[1]
    monkeypatch.setattr(os, "pwrite", lambda *_: PAGE - 1)
    walk(clean, *file[1:], wipes=True)
    with pytest.raises(ValueError, match="malformed"):
        walk(*file, wipes=True)


def test_progress_counts_the_pages(monkeypatch):
    monkeypatch.setattr(btree, "REPORT_PAGES", 4)
    with closing(database(rows=[(1, bytes(8 * PAGE), None)])) as db:
        seen = []
        walk(db.serialize("main") + b"no page", 1, 2, progress=lambda *at: seen.append(at))
        assert seen == [(done, db.pragma("page_count")) for done in (0, 4, 8)]


def patched(content, at, new):
    return content[:at] + new + content[at + len(new) :]


@pytest.mark.parametrize(
    ("at", "new"),
    [
        pytest.param(16, b"\1\xff", id="small pages"),
        pytest.param(20, b"\1", id="reserved bytes"),
        pytest.param(59, b"\2", id="UTF-16"),
    ],
)
def test_a_file_of_another_kind_is_refused(at, new):
    with closing(database()) as db, pytest.raises(ValueError, match="malformed"):
        walk(patched(db.serialize("main"), at, new))


@pytest.mark.parametrize(
    ("at", "new"),
    [
        pytest.param(5, b"\0\2", id="content within the header"),
        pytest.param(5, b"\2\1", id="content beyond the page"),
        pytest.param(1, b"\0\x20\0\0\0\x20" + bytes(25) + b"\0\x20\0\4", id="cycle of free blocks"),
        pytest.param(1, b"\0\x20\0\0\0\x20" + bytes(25) + b"\0\0\2\0", id="long free block"),
    ],
)
def test_a_page_with_wrong_free_space_is_refused(at, new):
    with closing(database()) as db, pytest.raises(ValueError, match="malformed"):
        walk(patched(db.serialize("main"), PAGE + at, new), 2, wipes=True)


def test_a_free_block_may_begin_the_content_of_a_page():
    with closing(database()) as db:
        page = b"\x0d\1\xf0\0\0\1\xf0".ljust(PAGE - 16, b"\0") + b"\0\0\0\x10" + b"y" * 12
        db.deserialize("main", content := db.serialize("main")[:PAGE] + page)
        assert db.pragma("integrity_check") == "ok"
    assert walk(content, 2, wipes=True)[1] == content[:-12] + bytes(12)


def interior(child, kind=5):
    """Return a page whose only child is the page `child`."""
    return (bytes([kind]) + bytes(7) + child.to_bytes(4, "big", signed=True)).ljust(PAGE, b"\0")


def test_wrong_links_and_types_of_pages_are_refused():
    with closing(database()) as db:
        start = db.serialize("main")
    assert walk(start + interior(2), 3)[0] == []
    for page in (interior(0), interior(-1), interior(3), interior(4), interior(2, kind=4)):
        with pytest.raises(MALFORMED):
            walk(start + page + start[PAGE:-1], 3)
    with pytest.raises(MALFORMED):
        walk(start, 1, 2, 2)


@pytest.mark.parametrize("is_left", [False, True])
def test_a_tree_may_be_20_pages_deep_above_its_leaves(is_left):
    with closing(database()) as db:
        content = db.serialize("main")
    for child in range(2, 23):
        page = interior(2 if is_left else child)
        if is_left:  # one cell, at offset 14
            page = patched(patched(page, 3, b"\0\1"), 12, b"\0\x0e" + child.to_bytes(4, "big"))
        content += page
    content += bytes(30 * PAGE)
    assert walk(content, 22)[0] == []
    with pytest.raises(MALFORMED):
        walk(content, 23)


@pytest.mark.parametrize(
    "header", [b"\x80\1", b"\2\7", b"\2\x0a", b"\2\x0b", b"\6\x90\x80\x80\x80\0"]
)
def test_a_record_that_zkd_cannot_have_written_is_refused(header):
    with pytest.raises(ValueError, match="malformed"):
        btree.columns_of(header)


def test_a_fingerprint_depends_on_each_bit_the_length_and_the_seed_but_not_the_surroundings():
    def hashed(value, seed=0, before=b"", after=b"\0"):
        column = btree.StoredValue(12 + 2 * len(value), len(before))
        return column.hashed(before * 2 + value + after * 8, len(before), seed)

    values = [bytes(size) for size in range(17)]
    values += [(1 << bit).to_bytes(size) for size in (1, 7, 8, 9, 15) for bit in range(8 * size)]
    hashes = [hashed(value, seed) for value in values for seed in (0, 1 << 61)]
    assert len(set(hashes)) == len(hashes)
    assert all(0 <= one < 1 << 62 for one in hashes)
    assert [hashed(value, 0, b"abc", b"\xff") for value in values] == hashes[::2]


def test_the_cells_of_a_page_leave_only_the_bytes_that_sqlite_calls_unused():
    with closing(apsw.Connection(":memory:")) as db:
        db.execute(f"PRAGMA page_size = {PAGE}; CREATE TABLE t(a); CREATE INDEX i ON t(a)")
        db.executemany("INSERT INTO t VALUES(?)", [(bytes(size),) for size in range(4, 1200, 7)])
        content, kinds = db.serialize("main"), set()
        sql = "SELECT pageno, ncell, unused FROM dbstat WHERE pageno > 1 AND pagetype <> 'overflow'"
        for number, count, unused in db.execute(sql):
            page = content[(number - 1) * PAGE : number * PAGE]
            kinds.add(kind := page[0])
            pointers = [cell_pointer(is_leaf(kind), cell) for cell in range(count + 1)]
            cells = [short_at(page, pointer) for pointer in pointers[:-1]]
            used = sum(cell_end(page, cell, kind, PAGE) - cell for cell in cells)
            assert pointers[-1] + used + unused == PAGE
    assert len(kinds) == 4
