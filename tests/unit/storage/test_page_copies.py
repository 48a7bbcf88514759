"""Copies of a tree file's pages: they are whole, and carry neither damage nor deleted data."""

from __future__ import annotations

import os
import time
from contextlib import closing, nullcontext
from pathlib import Path
from types import SimpleNamespace

import apsw
import pytest

from tests.unit.storage.page_copy_support import (
    content,
    copied,
    findings_by_rows,
    node,
    nodes,
    written,
)
from zkd.base.jute.txn import HEADER
from zkd.base.system.files import open_descriptor
from zkd.storage.database import PAGE_BYTES
from zkd.storage.repair import check
from zkd.storage.snapshots.snapshot import restore_tree
from zkd.storage.space.shrinking import FREE_BYTES_MIN
from zkd.storage.treefile import copying, schema, sums, verification
from zkd.storage.treefile.copying import as_generation, can_copy_pages, copy_pages, finish_copy
from zkd.storage.treefile.generation import GenerationWriter
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.verification import verify_pages
from zkd.storage.txnlog.log import LogReader, LogWriter
from zkd.tree.settings import TreeSettings

SECRET = b"secret"


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    return written(tmp_path, nodes())


def test_a_copy_has_the_state_of_its_reader_and_needs_no_wal(tree: Path, tmp_path: Path) -> None:
    with closing(apsw.Connection(str(tree))) as db:
        db.pragma("journal_mode", "wal")
        schema.put_tree_meta(db, {"zxid": 10})
        before = content(tree)
        with closing(TreeReader(tree)) as reader:
            db.execute("DELETE FROM node")
            assert dict(copying.read_runs(reader))[0][18:20] == b"\1\1"  # "no WAL" in the header
            assert copy_pages(reader, tmp_path / "copy", lambda db: None)
    assert content(tmp_path / "copy") == before
    assert findings_by_rows(tmp_path / "copy") == []
    assert list(tmp_path.glob("copy?*")) == []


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
        f"UPDATE session SET timeout = 'x', sum = {sums.session_sum(17, 'x')} WHERE id = 17",
        "UPDATE ephemeral SET owner = owner || ' /a', path = 'session'",
        "UPDATE ephemeral SET path = CAST(path AS BLOB)",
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


def test_reading_is_half_of_the_progress_which_ends_at_the_znodes(
    tree: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def finish(path, edit, progress):
        progress(1, 2)
        return verify_pages(path)

    seen, pages = [], tree.stat().st_size // PAGE_BYTES
    monkeypatch.setattr(copying, "RUN_PAGES", pages - 3)
    monkeypatch.setattr(copying, "finish_copy", finish)
    with closing(TreeReader(tree)) as reader:
        copy_pages(reader, tree.with_name("copy"), lambda db: None, lambda *at: seen.append(at))
    count = reader.node_count
    steps = count * (pages - 3) // pages // 2, count // 2, count * 3 // 4, count
    assert seen == [(done, count) for done in steps]


def test_the_progress_of_a_log_counts_transactions_across_epochs(tmp_path: Path) -> None:
    seen = []
    with closing(LogWriter(tmp_path / "log", cache_bytes=0)) as log:
        log.append([(zxid, HEADER.pack(0, 0, zxid, 0, 0)) for zxid in (1 << 32 | 1, 2 << 32 | 1)])
        with closing(LogReader(log.path)) as reader:
            check.check_log(reader, log.meta, lambda *at: seen.append(at))
    assert seen == [("log", 1, 2), ("log", 2, 2)]


def test_progress_is_reported_while_free_pages_are_cut_off(
    tree: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(copying, "REPORT_PAGES", 4)
    with closing(apsw.Connection(str(tree))) as db:
        schema.put_meta(db, {"x": bytes(12 * PAGE_BYTES)})
        db.execute("DELETE FROM meta WHERE key = 'x'")
    seen, pages = [], tree.stat().st_size // PAGE_BYTES
    assert finish_copy(tree, lambda db: None, lambda *at: seen.append(at))
    assert [at for at in seen if at[1] == pages] == [(0, pages)] * 3


@pytest.mark.parametrize("wrong", [{"node_count": 7}, {"data_bytes": 7}, {"digest": 1}])
def test_a_tree_with_wrong_totals_is_not_verified(tree: Path, wrong: dict[str, int]) -> None:
    with closing(apsw.Connection(str(tree))) as db:
        schema.put_tree_meta(db, wrong)
    assert verify_pages(tree) is None


def test_a_verification_describes_the_tree_and_changes_nothing(tree: Path) -> None:
    with closing(apsw.Connection(str(tree))) as db:
        db.execute("INSERT INTO meta VALUES('x', 'secret'); DELETE FROM meta WHERE key = 'x'")
    before, verified = tree.read_bytes(), verify_pages(tree)
    with closing(TreeReader(tree)) as reader:
        assert verified[:3] == (9, len(list(reader.nodes())), reader.digest)
    assert 10_600 < verified.longest < 10_800
    assert tree.read_bytes() == before


def test_a_verification_needs_little_memory_and_no_right_to_write(
    tree: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def walk(db, file):
        assert -db.pragma("cache_size") <= 1024
        return real_walk(db, file)

    def read_only(path, flags):
        assert flags & os.O_ACCMODE == os.O_RDONLY
        return open_descriptor(path, flags)

    real_walk = verification._walk
    monkeypatch.setattr(verification, "_walk", walk)
    monkeypatch.setattr(verification, "open_descriptor", read_only)
    assert verify_pages(tree)


def test_long_queries_after_the_check_of_the_structure_are_not_ended(
    tree: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(verification, "STEPS", 5)
    assert verify_pages(tree)


def test_a_root_page_that_is_no_number_is_damage(tree: Path) -> None:
    with closing(apsw.Connection(str(tree))) as db:
        db.pragma("writable_schema", True)
        db.execute("UPDATE sqlite_schema SET rootpage = CAST(rootpage AS BLOB)")
    assert verify_pages(tree) is None


def test_a_single_free_page_is_cut_off(tree: Path) -> None:
    size = tree.stat().st_size
    assert finish_copy(tree, lambda db: db.execute("CREATE TABLE x(a); DROP TABLE x"))
    assert tree.stat().st_size == size


def test_an_edit_does_not_hide_damaged_values(tree: Path) -> None:
    with closing(apsw.Connection(str(tree))) as db:
        schema.put_meta(db, {"zxid": 10})
    assert finish_copy(tree, as_generation(2, bytes(16), TreeSettings())) is None


def test_a_copy_whose_free_pages_cannot_be_cut_off_is_refused(tree: Path) -> None:
    with closing(apsw.Connection(str(tree))) as db:
        db.execute("PRAGMA auto_vacuum = NONE; VACUUM")
        schema.put_meta(db, {"x": SECRET * 2000})
    assert not finish_copy(tree, lambda db: db.execute("DELETE FROM meta WHERE key = 'x'"))


@pytest.mark.parametrize("error", [apsw.FullError, apsw.IOError])
def test_an_error_of_the_disk_is_not_taken_for_damage(tree: Path, error: type[Exception]) -> None:
    def edit(db: apsw.Connection) -> None:
        raise error

    with closing(TreeReader(tree)) as reader, pytest.raises(error):
        copy_pages(reader, tree.with_name("copy"), edit)
    assert not tree.with_name("copy").exists()


def test_a_copy_is_edited_without_a_journal_or_syncs(tree: Path) -> None:
    seen = []
    finish_copy(tree, lambda db: seen.extend(map(db.pragma, ("journal_mode", "synchronous"))))
    assert seen == ["off", 0]


def test_pages_are_written_in_any_order_with_sqlites_mode_and_through_no_link(
    tmp_path: Path,
) -> None:
    umask = os.umask(0)
    try:
        copying.write_runs(path := tmp_path / "copy", [(2, b"cd"), (0, b"ab")])
    finally:
        os.umask(umask)
    (link := tmp_path / "link").symlink_to(path)
    with pytest.raises(OSError, match="symbolic links"):
        copying.write_runs(link, [])
    assert (path.read_bytes(), path.stat().st_mode & 0o777) == (b"abcd", 0o644)


def test_pages_are_read_in_runs_and_leave_nothing_behind(
    tree: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(copying, "RUN_PAGES", 8)
    before, pages = apsw.vfs_names(), tree.stat().st_size // PAGE_BYTES
    with closing(TreeReader(tree)) as reader:
        sizes = [len(run) // PAGE_BYTES for _, run in copying.read_runs(reader)]
    assert sum(sizes) == pages
    assert 4 <= max(sizes) <= 10 < pages
    assert apsw.vfs_names() == before


def test_two_copies_that_start_together_get_their_own_pages(
    tree: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def connect(*args, **options):
        monkeypatch.undo()
        started.append(next(other))
        return apsw.Connection(*args, **options)

    with closing(TreeReader(tree)) as reader:
        alone, other, started = list(copying.read_runs(reader)), copying.read_runs(reader), []
        monkeypatch.setattr(apsw, "Connection", connect)
        assert list(copying.read_runs(reader)) == alone == [*started, *other]


@pytest.mark.parametrize(
    ("change", "is_copied"),
    [
        ({}, True),
        ({"free": FREE_BYTES_MIN + 100_001}, False),
        ({"used": 1_600_001}, False),
        ({"fuzzy_upto": 10}, False),
        ({"format": 1}, False),
    ],
)
def test_the_limits_of_a_file_that_is_copied_by_pages(
    tree: Path, monkeypatch: pytest.MonkeyPatch, change: dict[str, int], is_copied: bool
) -> None:
    """The file is at each limit: a sixteenth is free, and the znodes take a third."""
    values = {"free": FREE_BYTES_MIN + 100_000, "used": 1_600_000, "fuzzy_upto": 9} | change
    data_bytes = (1_600_000 - FREE_BYTES_MIN) // 3 - 150 * 100
    with closing(apsw.Connection(str(tree))) as db:
        schema.put_meta(db, change)
        file = SimpleNamespace(
            db=db, zxid=9, node_count=100, data_bytes=data_bytes, is_incremental=True, **values
        )
        monkeypatch.setattr(copying, "FreePages", lambda db: file)
        assert can_copy_pages(file) == is_copied


@pytest.mark.parametrize("has_digest", [False, True])
def test_a_generation_is_finished_with_the_settings_of_its_server(
    tree: Path, monkeypatch: pytest.MonkeyPatch, has_digest: bool
) -> None:
    settings = TreeSettings(
        digest_enabled=has_digest, emulate_353=True, extended_types_enabled=True
    )
    monkeypatch.setattr(copying, "sync_generation", (synced := []).append)
    verified = finish_copy(tree, as_generation(2, bytes(16), settings))
    copying.finish_generation(tree, verified, settings)
    with closing(TreeReader(tree)) as reader:
        assert (reader.digest, synced) == (verified.digest * has_digest, [tree])
        assert 1 in [value for key, value in schema.read_meta(reader.db).items() if "emul" in key]


@pytest.mark.parametrize("is_canceled", [False, True])
def test_a_long_check_of_the_structure_reports_progress_and_can_be_canceled(
    tree: Path, monkeypatch: pytest.MonkeyPatch, is_canceled: bool
) -> None:
    """SQLite's check lasts until the walk has ended, and three more reports have come."""
    reports, rounds = [], []

    def goes_on() -> bool:
        rounds.append(len(reports))
        time.sleep(0.0001)
        return len(rounds) < 20_000 and (is_canceled or len(reports) < 4)

    def progress(done: int, total: int) -> None:
        reports.append(done)
        if is_canceled and len(reports) == 4:
            raise InterruptedError

    def opened(*args, **options) -> TreeReader:
        (reader := TreeReader(*args, **options)).db.create_scalar_function("goes_on", goes_on)
        return reader

    loop = "WITH RECURSIVE c(x) AS (SELECT 'ok' UNION ALL SELECT x FROM c WHERE goes_on())"
    monkeypatch.setattr(verification, "_STRUCTURE", loop + " SELECT DISTINCT x FROM c")
    monkeypatch.setattr(verification, "STEPS", 50)
    monkeypatch.setattr(verification, "TreeReader", opened)
    with pytest.raises(InterruptedError) if is_canceled else nullcontext():
        assert verify_pages(tree, progress)
    assert 4 <= len(reports) < len(rounds) + 4 < 20_000
