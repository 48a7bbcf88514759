"""Copies of a tree file's pages: they are whole, and carry neither damage nor deleted data."""

from __future__ import annotations

import random
import tracemalloc
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import apsw
import pytest

from tests.harness.variants import in_suite
from tests.harness.wire import RAW_STAT
from zkd.base.jute.txn import HEADER
from zkd.storage.database import PAGE_BYTES
from zkd.storage.repair import check
from zkd.storage.snapshots.snapshot import restore_tree
from zkd.storage.treefile import schema, sums
from zkd.storage.treefile.btree import REPORT_PAGES
from zkd.storage.treefile.copying import as_generation, can_copy_pages, copy_pages, finish_copy
from zkd.storage.treefile.generation import GenerationWriter, NodeRow
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.verification import verify_pages
from zkd.storage.txnlog.log import LogReader, LogWriter
from zkd.tree import acl
from zkd.tree.ephemeral import CONTAINER_OWNER, ttl_owner
from zkd.tree.settings import TreeSettings

SECRET = b"secret"
ACL = acl.encode([(1, "digest", "user:hash")])


def node(path: str, data: bytes | None = b"", owner: int = 0, acl: bytes | None = None) -> NodeRow:
    return path, data, RAW_STAT.pack(5, 6, 7, 8, 1, 0, 0, owner, 0, 0, 9), acl


def nodes() -> Iterator[NodeRow]:
    yield from (node("/", b"root"), node("/a", None), node("/é", b"value", acl=ACL))
    yield from (node("/session", owner=17), node("/container", owner=CONTAINER_OWNER))
    yield from (node("/ttl", owner=ttl_owner(5)), node("/" + "long" * 400, b"x" * 9000))
    for number in range(100):
        yield node(f"/{'aé'[number % 2]}/{number * 37 % 100:040}", b"%d" % number)


def written(folder: Path, rows: Iterator[NodeRow]) -> Path:
    writer = GenerationWriter(folder, 1, bytes(16), TreeSettings())
    writer.nodes(rows)
    writer.sessions([(17, 4000), (1 << 60, 4000), (-5 << 56, 4000)])
    writer.finish(9)
    return writer.path


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    return written(tmp_path, nodes())


def copied(tree: Path) -> Path | None:
    copy = tree.with_name("copy")
    with closing(TreeReader(tree)) as reader:
        assert can_copy_pages(reader)
        verified = copy_pages(reader, copy, lambda db: None)
    assert copy.exists() == (verified is not None)
    return copy if verified else None


def content(path: Path) -> object:
    with closing(TreeReader(path)) as tree:
        return list(tree.nodes()), tree.sessions(), tree.specials(), tree.zxid, tree.digest


def findings_by_rows(path: Path) -> list[check.FileFinding]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(check, "verify_pages", lambda *_: None)
        return check.check_tree_file(path, None, TreeSettings())


def test_a_copy_has_the_state_of_its_reader_and_needs_no_wal(tree: Path, tmp_path: Path) -> None:
    with closing(apsw.Connection(str(tree))) as db:
        db.pragma("journal_mode", "wal")
        schema.put_tree_meta(db, {"zxid": 10})
        before = content(tree)
        with closing(TreeReader(tree)) as reader:
            db.execute("DELETE FROM node")
            assert copy_pages(reader, tmp_path / "copy", lambda db: None)
    assert content(tmp_path / "copy") == before
    assert findings_by_rows(tmp_path / "copy") == []
    assert list(tmp_path.glob("copy?*")) == []


def test_records_of_any_length_are_read(tmp_path: Path) -> None:
    sizes = [*range(300), *range(3950, 4000), *range(8040, 8090), 100_000]
    names = (node("/" + "n" * size) for size in range(980, 1010))
    tree = written(tmp_path, iter([*names, *(node(f"/{n}", b"\xff" * n) for n in sizes)]))
    copy = copied(tree)
    assert copy
    assert content(copy) == content(tree)


@pytest.mark.suite("scale")
def test_a_file_beyond_the_lock_page_at_one_gigabyte_is_copied(tmp_path: Path) -> None:
    tree = written(tmp_path, (node(f"/{number}", bytes(1 << 20)) for number in range(1030)))
    copy = copied(tree)
    tree.unlink()
    assert copy
    copy.unlink()


def test_deleted_data_is_not_copied(tree: Path) -> None:
    before = content(tree)
    with closing(apsw.Connection(str(tree))) as db, db:
        for size in (*range(1, 50), 5000):
            for parent in ("/a", "/é"):
                path = f"{parent}/{size:040}secret"
                db.execute(schema.PUT_NODE, schema.node_row(*node(path, SECRET * size)))
            db.execute("INSERT INTO ephemeral VALUES(3, ?)", (path,))
        db.execute("UPDATE node SET rowid = 1000 WHERE name = 'a'")
        db.execute("DELETE FROM node WHERE name LIKE '%secret'")
        db.execute("DELETE FROM ephemeral WHERE owner = 3")
        schema.put_meta(db, {"reuses a page": bytes(2000)})
    assert SECRET in tree.read_bytes()
    copy = copied(tree)
    assert copy
    assert SECRET not in copy.read_bytes()
    assert content(copy) == before
    assert findings_by_rows(copy) == []


def with_stat(name: str, at: int, byte: int) -> str:
    """Return the statement that changes a byte of a stat, and gives it a valid checksum."""
    raw = bytearray(node("")[2])
    raw[at] = byte
    summed = sums.stat_sum(f"/zookeeper/{name}", bytes(raw))
    return f"UPDATE node SET stat = x'{raw.hex()}', stat_sum = {summed} WHERE name = '{name}'"


@pytest.mark.parametrize(
    "damage",
    [
        "UPDATE node SET data_sum = data_sum + 1 WHERE name = 'é'",
        "UPDATE node SET stat_sum = stat_sum + 1 WHERE name = 'é'",
        "UPDATE node SET acl_sum = acl_sum + 1 WHERE name = 'é'",
        "UPDATE node SET acl = NULL WHERE name = 'é'",
        "UPDATE node SET data = 'value' WHERE name = 'é'",
        f"UPDATE node SET data = x'{b'older'.hex()}', data_sum = {sums.sum_of(b'older')}"
        " WHERE name = 'é'",
        with_stat("quota", 51, 17),
        with_stat("quota", 55, 1),
        with_stat("quota", 59, 1),
        "DELETE FROM node WHERE name = 'quota'",
        "DELETE FROM special WHERE path = '/ttl'",
        "INSERT INTO special SELECT path, owner FROM ephemeral; DELETE FROM ephemeral",
        "UPDATE session SET timeout = 1",
    ],
)
def test_a_wrong_row_is_not_copied(tree: Path, damage: str) -> None:
    with closing(apsw.Connection(str(tree))) as db:
        db.execute(damage)
    assert copied(tree) is None


@pytest.mark.parametrize("damage", ["key", "order", "pointer map"])
def test_a_wrong_index_or_structure_is_not_copied(tree: Path, damage: str) -> None:
    with closing(apsw.Connection(str(tree))) as db:
        find = "SELECT max(pgoffset) FROM dbstat WHERE name = 'path' AND pagetype = 'leaf'"
        leaf = db.execute(find).get
    raw = bytearray(tree.read_bytes())
    if damage == "key":
        raw[raw.rindex(b"%040d" % 99, leaf, leaf + PAGE_BYTES) + 39] += 1
    elif damage == "order":
        raw[leaf + 8 : leaf + 12] = raw[leaf + 10 : leaf + 12] + raw[leaf + 8 : leaf + 10]
    else:
        raw[PAGE_BYTES] += 1
    tree.write_bytes(raw)
    assert copied(tree) is None


@pytest.mark.parametrize("flips", [100, in_suite("faults", 1500)])
def test_pages_pass_only_if_the_check_of_rows_finds_nothing(tree: Path, flips: int) -> None:
    intact, chance = tree.read_bytes(), random.Random(flips)
    heads = [page + at for page in range(0, len(intact), PAGE_BYTES) for at in range(20)]
    used = [at for at, byte in enumerate(intact) if byte and byte not in b"x0"]
    for _ in range(flips):
        raw, at = bytearray(intact), chance.choice(chance.choice([heads, used]))
        raw[at] ^= 1 << chance.randrange(8)
        tree.write_bytes(raw)
        assert not (verify_pages(tree) and findings_by_rows(tree)), (at, raw[at])


@pytest.mark.parametrize(
    "change",
    [
        "INSERT INTO meta VALUES('x', zeroblob(1000000)); DELETE FROM meta WHERE key = 'x'",
        "INSERT INTO meta VALUES('x', zeroblob(1000000))",
        "PRAGMA auto_vacuum = NONE; VACUUM",
        "PRAGMA page_size = 8192; VACUUM",
    ],
)
def test_a_wasteful_or_older_file_is_restored_by_rows(tree: Path, change: str) -> None:
    with closing(apsw.Connection(str(tree))) as db:
        db.execute(change)
    with closing(TreeReader(tree)) as reader:
        assert not can_copy_pages(reader)
        copy = restore_tree(reader, tree.parent, 2, b"i" * 16, TreeSettings(), lambda *_: None)
    assert content(copy) == content(tree)


def test_a_restored_copy_has_a_digest_and_nothing_of_the_other_server(
    tree: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(GenerationWriter, "nodes", None)
    before = content(tree)
    with closing(apsw.Connection(str(tree))) as db:
        schema.put_tree_meta(db, {"digest": 0, "log_dir": "/other", "based": 9})
    with closing(TreeReader(tree)) as reader:
        copy = restore_tree(reader, tree.parent, 2, b"i" * 16, TreeSettings(), lambda *_: None)
    assert content(copy) == before
    with closing(TreeReader(copy)) as reader:
        assert (reader.id, reader.generation) == (b"i" * 16, 2)
        assert {"log_dir", "based"}.isdisjoint(schema.read_meta(reader.db))


def test_the_progress_of_a_copy_ends_at_its_znodes(tree: Path) -> None:
    seen = []
    with closing(TreeReader(tree)) as reader:
        copy_pages(reader, tree.with_name("copy"), lambda db: None, lambda *at: seen.append(at))
    assert seen[-1] == (reader.node_count, reader.node_count)


def test_the_progress_of_a_log_counts_transactions_across_epochs(tmp_path: Path) -> None:
    seen = []
    with closing(LogWriter(tmp_path / "log", cache_bytes=0)) as log:
        log.append([(zxid, HEADER.pack(0, 0, zxid, 0, 0)) for zxid in (1 << 32 | 1, 2 << 32 | 1)])
        with closing(LogReader(log.path)) as reader:
            check.check_log(reader, log.meta, lambda *at: seen.append(at))
    assert seen == [("log", 1, 2), ("log", 2, 2)]


def test_progress_is_reported_while_free_pages_are_cut_off(tree: Path) -> None:
    with closing(apsw.Connection(str(tree))) as db:
        schema.put_meta(db, {"x": bytes(3 * REPORT_PAGES * PAGE_BYTES)})
        db.execute("DELETE FROM meta WHERE key = 'x'")
    sizes: list[int] = []
    assert finish_copy(tree, lambda db: None, lambda *_: sizes.append(tree.stat().st_size))
    assert sum(size > sizes[-1] for size in sizes) >= 3


def test_a_copy_does_not_hold_all_ttl_znodes_in_memory(tmp_path: Path) -> None:
    owners = ttl_owner(5), -5 << 56
    tree = written(tmp_path, (node(f"/{n:0500}", owner=owners[n % 2]) for n in range(2000)))
    with closing(apsw.Connection(str(tree))) as db, db:
        tracemalloc.start()
        try:
            as_generation(2, bytes(16), TreeSettings())(db)
            assert tracemalloc.get_traced_memory()[1] < 200_000
        finally:
            tracemalloc.stop()
