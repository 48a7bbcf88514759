"""Checksums in tree-N.db: a flipped bit is never handed out for what was written."""

from __future__ import annotations

import io
import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import pytest

from tests.harness.errors import assert_facts, raises
from tests.harness.wire import RAW_STAT
from zkd.base.errors import OperatorError
from zkd.base.jute.protocol import Err
from zkd.base.jute.txn import HEADER
from zkd.server.admin.console import scans
from zkd.storage.apache.conversion import SIGNATURE, write_stream
from zkd.storage.errors import RowDamaged
from zkd.storage.repair.check import check_tree_file
from zkd.storage.settings import StorageSettings
from zkd.storage.treefile.generation import GenerationWriter
from zkd.storage.treefile.reader import Node, TreeReader
from zkd.storage.treefile.schema import FRESH_NODES
from zkd.storage.treefile.writer import TreeWriter
from zkd.storage.txnlog.log import READ_SLICE, LogReader, LogWriter
from zkd.tree import acl as acls
from zkd.tree.errors import ClientRefusal
from zkd.tree.settings import TreeSettings

OPEN = None
CLOSED = acls.encode([(31, "digest", "bob:IJRDuvF0jwVbLnSVIkt+RaVVDPI=")])
SESSIONS = {0x77: 4000, -5: 40_000}


def stat(size: int, owner: int = 0) -> bytes:
    return RAW_STAT.pack(7, 8, 9, 10, 1, 0, 0, owner, size, 0, 7)


def nodes() -> Iterator[tuple[str, bytes | None, bytes, bytes | None]]:
    for path, data, raw, acl in FRESH_NODES:
        yield path, data, raw, acl
    for i in range(6):
        data = f"value {i}".encode() * 3
        yield f"/n{i}", data, stat(len(data)), CLOSED if i % 2 else OPEN
    yield "/none", None, stat(0), OPEN
    yield "/lock", b"", stat(0, 0x77), CLOSED
    yield "/zookeeper/quota/qq", b"", stat(0), OPEN
    yield "/zookeeper/quota/qq/zookeeper_limits", b"count=9,bytes=-1", stat(16), OPEN
    yield "/zookeeper/quota/qq/zookeeper_stats", b"count=1,bytes=21", stat(16), OPEN


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    writer = GenerationWriter(tmp_path, 1, bytes(16), TreeSettings())
    writer.nodes(nodes())
    writer.sessions(SESSIONS.items())
    writer.finish(8)
    return writer.path


def read(path: Path) -> dict[str, Node]:
    reader = TreeReader(path)
    try:
        return {p: node for p, *_ in nodes() if (node := reader.node(p)) is not None}
    finally:
        reader.close()


def what_becomes(tree: Path, wanted: dict[str, Node]) -> Iterator[str]:
    """Of each node and the sessions; a value that was never written fails the test."""
    try:
        reader = TreeReader(tree)
    except apsw.Error, OperatorError, UnicodeDecodeError:
        yield "refused"
        return
    try:
        for path, node in wanted.items():
            try:
                found = reader.node(path)
            except RowDamaged:
                yield "damaged"
                continue
            assert found in (node, None), path
            yield "same" if found else "absent"
        try:
            assert reader.sessions() in (SESSIONS, {})
            assert len(reader.quotas()) <= 1
        except RowDamaged, apsw.Error:
            yield "damaged"
    finally:
        reader.close()


def test_no_value_is_ever_read_with_a_flipped_bit(tree: Path) -> None:
    wanted = read(tree)
    whole = tree.read_bytes()
    seen = {"same": 0, "damaged": 0, "refused": 0, "absent": 0}
    for at in range(100, len(whole)):
        if whole[at]:
            tree.write_bytes(whole[:at] + bytes([whole[at] ^ 1 << at % 8]) + whole[at + 1 :])
            for what in what_becomes(tree, wanted):
                seen[what] += 1
    assert seen["damaged"] > 100
    assert seen["refused"] > 10


def test_check_finds_every_flipped_bit_of_what_is_stored(tree: Path) -> None:
    """Also in keys and indexes, where a reader cannot know; but for free space, everywhere."""
    assert check_tree_file(tree, None) == []
    whole = tree.read_bytes()
    stored = {b"value 3": 3, b"bob:": 4, b"count=9": 1, b"count=1,": 1}
    names = {b"n5": 2, b"zookeeper_stats": 2}  # in the row and in the index
    for text, times in (stored | names).items():
        places = [found.start() for found in re.finditer(text, whole)]
        assert len(places) == times
        for at in places:
            for bit in range(8):
                damaged = bytearray(whole)
                damaged[at + 1] ^= 1 << bit
                tree.write_bytes(damaged)
                assert check_tree_file(tree, None), (text, at, bit)


@pytest.mark.parametrize(
    ("sql", "path"),
    [
        ("UPDATE node SET acl = NULL WHERE name = 'n1'", "/n1"),
        ("UPDATE node SET acl = x'07' WHERE name = 'n1'", "/n1"),
        ("UPDATE node SET data = NULL WHERE name = 'n2'", "/n2"),
        ("UPDATE node SET stat = zeroblob(68) WHERE name = 'n3'", "/n3"),
        (
            "UPDATE node SET data = CAST('count=9,bytes=-9' AS BLOB)"
            " WHERE name = 'zookeeper_limits'",
            "/zookeeper/quota/qq/zookeeper_limits",
        ),
        ("UPDATE node SET name = 'n9' WHERE name = 'n4'", "/n9"),  # a row under another name
    ],
)
def test_a_changed_row_is_refused_by_reader_and_check_alike(
    tree: Path, sql: str, path: str
) -> None:
    db = apsw.Connection(str(tree))
    db.execute(sql)
    assert db.changes() == 1
    db.close()
    heard: list[RowDamaged] = []
    reader = TreeReader(tree, on_damage=heard.append)
    with raises("row_damaged", path) as caught:
        reader.node(path)
    assert reader.node("/n5") is not None, "the others are there"
    with pytest.raises(RowDamaged):
        reader.scan(("", ""))
    reader.close()
    assert heard[0] is caught.value
    assert caught.value.where == str(tree)
    assert "`zkd check`" in caught.value.mend
    assert isinstance(caught.value, ClientRefusal)
    assert caught.value.err == Err.DATA_INCONSISTENCY
    findings = check_tree_file(tree, None)
    assert any(f.what.startswith("checksum: ") and path in f.what for f in findings)


def test_changed_sessions_and_meta_values_are_refused(tree: Path) -> None:
    whole = tree.read_bytes()

    def change(sql: str, *values: Any) -> None:
        tree.write_bytes(whole)
        db = apsw.Connection(str(tree))
        db.execute(sql, values)
        assert db.changes() == 1
        db.close()

    change("UPDATE session SET timeout = 5 WHERE id = 119")
    reader = TreeReader(tree)
    with raises("row_damaged", "0x77"):
        reader.sessions()
    reader.close()
    first = check_tree_file(tree, None)[0]
    assert re.search(r"checksum: .*session 0x77", first.what)
    for key in ("zxid", "digest", "node_count", "data_bytes", "generation"):
        change("UPDATE meta SET value = value + 1 WHERE key = ?", key)
        with raises("meta_damaged"):
            TreeReader(tree)


@pytest.mark.parametrize(
    ("sql", "said"),
    [
        ("UPDATE node SET data = CAST('valve' AS BLOB) WHERE name = 'n1'", "/n1"),
        ("UPDATE node SET stat = zeroblob(68) WHERE name = ''", " / "),
        ("UPDATE node SET acl = NULL WHERE name = 'n1'", "/n1"),
        ("UPDATE node SET acl = 'text' WHERE name = 'n1'", "/n1"),
        ("UPDATE session SET timeout = 5 WHERE id = 119", "0x77"),
        ("DELETE FROM node WHERE name = 'n1'", "14 znodes"),
    ],
)
def test_a_snapshot_for_a_learner_ends_at_damage(tree: Path, sql: str, said: str) -> None:
    with closing(apsw.Connection(str(tree))) as db:
        db.execute(sql)
    sent = io.BytesIO()
    with closing(TreeReader(tree)) as reader, raises("row_damaged", said):
        write_stream(sent, reader)
    assert SIGNATURE.encode() not in sent.getvalue()


def test_the_console_lists_no_damaged_child(tree: Path) -> None:
    with closing(apsw.Connection(str(tree))) as db:
        db.execute("UPDATE node SET acl = NULL WHERE name = 'n1'")
    with closing(TreeReader(tree)) as reader:
        assert len(list(scans.children_between(reader, "/", "n1", "n4", 9))) == 2
        with pytest.raises(RowDamaged):
            list(scans.children_between(reader, "/", "n0", "n4", 9))
        with pytest.raises(RowDamaged):
            scans.child_stats(reader, "/", 99)


def test_a_new_configuration_does_not_make_a_damaged_acl_valid(tree: Path) -> None:
    with closing(apsw.Connection(str(tree))) as db:
        db.execute("UPDATE node SET acl = NULL WHERE name = 'config'")
    with closing(TreeWriter(tree, StorageSettings())) as writer:
        writer.set_configuration(b"server.1=a:1:2", 1, 1000)
    with closing(TreeReader(tree)) as reader, pytest.raises(RowDamaged):
        reader.node("/zookeeper/config")


def test_the_log_is_verified_when_it_is_read_backwards(tmp_path: Path) -> None:
    rows = [(zxid, HEADER.pack(1, 1, zxid, 0, 0)) for zxid in range(1, 2 * READ_SLICE + 2)]
    with closing(LogWriter(tmp_path / "log", cache_bytes=0, force_sync=False)) as writer:
        writer.append(rows)
        writer.purge(1, 1)
        with closing(LogReader(writer.path)) as log:
            assert list(log.backwards(pytest.fail)) == rows[:0:-1]
            writer.db.execute("UPDATE txn SET body = zeroblob(32) WHERE zxid = 7")
            faults: list[str] = []
            assert list(log.backwards(faults.append)) == [r for r in rows[:0:-1] if r[0] != 7]
            [fault] = faults
            assert_facts(fault, "0x7", "checksum")
