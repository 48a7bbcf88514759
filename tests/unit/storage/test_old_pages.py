"""A damaged page of the log stops nothing if the tree file has its transactions."""

from __future__ import annotations

import shutil
from contextlib import closing
from dataclasses import replace

import apsw
import pytest
from storage_model import Model, feed, open_engine

from tests.harness.errors import raises
from zkd.base.errors import OperatorError
from zkd.storage.repair.check import IN_TREE, check
from zkd.storage.settings import StorageSettings
from zkd.storage.txnlog.log import LogReader

SETTINGS = StorageSettings(reserve_bytes=0)
FLUSHED, LAST = 300, 400


def crashed(folder, damaged_zxid):
    """Return a copy of a running server's files, with garbage in the page of one transaction."""
    model, engine = Model(), open_engine(folder / "running", SETTINGS)
    engine.open_incarnation()
    txns = [model.create(f"/n{zxid}-", bytes(500)) for zxid in range(1, LAST + 1)]
    feed(engine, txns[:FLUSHED], 50)
    engine.close()
    with closing(open_engine(folder / "running", SETTINGS)) as engine:
        engine.open_incarnation()
        engine.append(txns[FLUSHED:])
        engine.log.db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)
        copy, size = shutil.copytree(folder / "running", folder / "copy"), engine.log.page_bytes
    with (copy / "log/transactions.db").open("r+b") as file:
        file.seek(file.read().rindex(b"/n%d-" % damaged_zxid) // size * size)
        file.write(b"\xff" * 64)
    return copy


def purge(log):
    while log.purge(FLUSHED, 10):
        pass


@pytest.mark.parametrize("found_by", ["start", "purge", "operator"])
def test_the_log_continues_without_its_old_pages(tmp_path, found_by):
    folder = crashed(tmp_path, 1 if found_by == "start" else 150)
    assert {finding.mend for finding in check(folder / "data", folder / "log")} == {IN_TREE}
    if found_by == "purge":
        engine = open_engine(folder, SETTINGS)
        with pytest.raises(apsw.CorruptError):
            purge(engine.log)
        engine.dead = "the process ends"
        engine.close()
    settings = replace(SETTINGS, accept_log_end=found_by == "operator")
    with closing(LogReader(folder / "log/transactions.db")) as reader:
        assert reader.last() == LAST
        with closing(open_engine(folder, settings)) as engine:
            assert (engine.durable, len(engine.notes)) == (LAST, 1)
            after = reader.meta().purged_to
            assert after == FLUSHED or found_by == "purge"
            assert [zxid for zxid, _ in reader.read(after)] == list(range(after + 1, LAST + 1))
            purge(engine.log)
    assert check(folder / "data", folder / "log") == []


def test_a_page_that_the_tree_needs_is_not_dropped(tmp_path):
    folder = crashed(tmp_path, 350)
    assert IN_TREE not in {finding.mend for finding in check(folder / "data", folder / "log")}
    before = (folder / "log/transactions.db").read_bytes()
    with pytest.raises(OperatorError):
        open_engine(folder, replace(SETTINGS, accept_log_end=True))
    assert (folder / "log/transactions.db").read_bytes() == before


def test_no_transaction_is_dropped_if_the_tree_is_damaged_too(tmp_path):
    """The log may then have the only intact copy of a znode."""
    folder = crashed(tmp_path, 1)
    (tree,) = folder.glob("data/tree-*.db")
    content = bytearray(tree.read_bytes())
    content[content.rindex(b"n200-") + 100] ^= 1
    tree.write_bytes(content)
    with raises("tree_damaged", str(tree)):
        open_engine(folder, SETTINGS)
    with closing(LogReader(folder / "log/transactions.db")) as reader:
        assert [zxid for zxid, _ in reader.read(150)] == list(range(151, LAST + 1))
