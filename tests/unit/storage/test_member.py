"""The engine of a member of an ensemble: durable is not committed; epochs; TRUNC."""

from __future__ import annotations

import random
from dataclasses import replace
from pathlib import Path

import pytest
from storage_model import SMALL, Model, dump, expected, feed, open_engine, random_txns, work_until

from zkd.base.bus.txns import EFFECTS
from zkd.storage.engine import LONG_REPLAY_BYTES, LONG_REPLAY_TXNS
from zkd.storage.files import END_SESSIONS_NAME
from zkd.storage.txnlog.log import LogReader
from zkd.storage.txnlog.mark import SLOT, read_mark

MEMBER = replace(SMALL, commit_on_append=False, flush_interval_s=0.0, reserve_bytes=0)


def test_only_what_is_committed_enters_the_tree(tmp_path: Path) -> None:
    engine, model = open_engine(tmp_path, MEMBER), Model()
    engine.open_incarnation()
    txns = random_txns(model, random.Random(1), 40)
    middle = Model()
    for txn in txns[:20]:
        middle.apply(txn[5])
    feed(engine, txns, 7)
    engine.work(0.01)
    assert (engine.durable, engine.committed, engine.tree_zxid) == (42, 0, 0)
    engine.commit(20)
    work_until(engine, lambda: engine.tree_zxid == 20)
    assert dump(tmp_path) == expected(middle)
    engine.close()
    assert dump(tmp_path) == expected(middle)


def test_what_was_pending_at_the_start_is_committed_later_or_removed(tmp_path: Path) -> None:
    engine, model = open_engine(tmp_path, MEMBER), Model()
    engine.open_incarnation()
    txns = [model.create(f"/n{i}") for i in range(30)]
    feed(engine, txns, 10)
    engine.commit(10)
    engine.close()
    engine = open_engine(tmp_path, MEMBER)
    assert (engine.durable, engine.committed, engine.tree_zxid) == (30, 10, 10)
    engine.commit(15)
    engine.truncate(25)
    assert engine.durable == 25
    engine.commit(25)
    shorter = Model()
    for txn in txns[:25]:
        shorter.apply(txn[5])
    engine.open_incarnation()
    more = [shorter.create("/new"), shorter.set("/n0", b"x")]
    engine.append(more)
    engine.commit(27)
    work_until(engine, lambda: engine.tree_zxid == 27)
    engine.close()
    assert dump(tmp_path) == expected(shorter)


def test_a_truncated_log_is_no_lost_one(tmp_path: Path) -> None:
    """The mark spoke of more; the cut says that it went on purpose."""
    engine, model = open_engine(tmp_path, MEMBER), Model()
    engine.open_incarnation()
    feed(engine, [model.create(f"/n{i}") for i in range(10)])
    engine.log.truncate(4)  # as if killed before the mark is written
    engine.halted = True  # closing writes no mark then
    engine.close()
    assert read_mark(engine.mark.path)[0].zxid == 10
    engine = open_engine(tmp_path, MEMBER)
    assert (engine.durable, engine.must_synchronize) == (4, "")
    engine.close()


@pytest.mark.parametrize(("then", "committed"), [("", 6), ("cut", 0), ("earlier release", 0)])
def test_a_killed_member_knows_what_was_committed(
    tmp_path: Path, then: str, committed: int
) -> None:
    engine, model = open_engine(tmp_path, MEMBER), Model()
    engine.open_incarnation()
    feed(engine, [model.create(f"/n{i}") for i in range(10)])
    engine.commit(6)
    engine.record_committed(0.0)
    if then == "cut":
        engine.log.truncate(4)
    elif then:  # it writes only the first 92 bytes of a slot
        old = engine.mark.path.read_bytes()
        engine.set_epochs(1, 1)
        engine.set_epochs(2, 2)
        new = engine.mark.path.read_bytes()
        slots = (new[at : at + 92] + old[at + 92 : at + SLOT] for at in (0, SLOT))
        engine.mark.path.write_bytes(b"".join(slots))
    engine.halted = True
    engine.close()
    (engine.data_dir / END_SESSIONS_NAME).touch()  # needs all committed sessions in the tree
    engine = open_engine(tmp_path, MEMBER)
    assert (engine.committed, engine.tree_zxid, engine.notes) == (committed, committed, [])
    assert not (engine.data_dir / END_SESSIONS_NAME).exists()
    engine.commit(engine.durable)
    work_until(engine, lambda: engine.tree_zxid == engine.durable)
    engine.close()


def test_epochs_survive_and_a_lost_promise_is_noticed(tmp_path: Path) -> None:
    engine = open_engine(tmp_path, MEMBER)
    engine.set_epochs(7, 6)
    engine.close()
    engine = open_engine(tmp_path, MEMBER)
    assert engine.epochs == (7, 6)
    engine.log.db.execute("UPDATE meta SET value = 5 WHERE key = 'accepted_epoch'")
    engine._claim()
    engine.close()
    engine = open_engine(tmp_path, MEMBER)
    assert "epoch" in engine.must_synchronize
    engine.close()


def test_never_below_what_is_committed(tmp_path: Path) -> None:
    engine, model = open_engine(tmp_path, MEMBER), Model()
    engine.open_incarnation()
    feed(engine, [model.create(f"/n{i}") for i in range(5)])
    engine.commit(3)
    assert not engine.truncate(2)
    assert not engine.truncate(9), "there is no such row"
    assert engine.durable == 5
    with pytest.raises(AssertionError):
        engine.commit(6)
    engine.close()


def test_a_new_incarnation_keeps_what_is_not_committed(tmp_path: Path) -> None:
    """The peer was restarted: its log is what it was, and may be committed or truncated yet."""
    engine, model = open_engine(tmp_path, MEMBER), Model()
    engine.open_incarnation()
    feed(engine, [model.create(f"/n{i}") for i in range(10)])
    engine.commit(4)
    engine.open_incarnation()
    assert engine.truncate(8)
    engine.commit(8)
    work_until(engine, lambda: engine.tree_zxid == 8)
    engine.close()
    assert [f"/n{i}" in dump(tmp_path) for i in (0, 7, 8)] == [True, True, False]


def test_many_pending_rows_are_taken_in_by_slices(tmp_path: Path) -> None:
    engine, model = open_engine(tmp_path, MEMBER), Model()
    engine.open_incarnation()
    feed(engine, [model.create(f"/n{i}") for i in range(1000)], 100)
    engine.close()
    engine = open_engine(tmp_path, MEMBER)
    engine.open_incarnation()
    engine.append([model.set("/n1", b"later")])
    engine.commit(1001)
    assert engine.committed == 1001
    assert engine.work(0.0), "one slice is not enough"
    assert 0 < engine.tree.taken < 1000
    work_until(engine, lambda: engine.tree_zxid == 1001)
    engine.close()
    assert dump(tmp_path) == expected(model)


def test_a_new_epoch_may_leave_a_gap_and_nothing_else(tmp_path: Path) -> None:
    engine, model = open_engine(tmp_path, MEMBER), Model()
    engine.open_incarnation()
    engine.append([model.create("/a")])
    model.zxid = 3 << 32
    engine.append([model.create("/b")])
    model.zxid += 1
    with pytest.raises(AssertionError):
        engine.append([model.create("/c")])
    engine.close()
    log = LogReader(tmp_path / "log" / "transactions.db")
    assert [zxid for zxid, _ in log.read(0)] == [1, (3 << 32) + 1]
    log.close()


@pytest.mark.parametrize(
    ("count", "size"), [(LONG_REPLAY_TXNS, 0), (200, LONG_REPLAY_BYTES // 100)]
)
@pytest.mark.parametrize("is_requested", [False, True])
def test_a_long_replay_is_postponed(is_requested, count, size, tmp_path: Path) -> None:
    """The processes that clients wait for have the CPU first."""
    engine, model = open_engine(tmp_path, MEMBER), Model()
    engine.open_incarnation()
    feed(engine, [model.create("/a"), *(model.set("/a", bytes(size)) for _ in range(count))], 500)
    engine.close()
    engine = open_engine(tmp_path, replace(MEMBER, flush_interval_s=30.0))
    engine.open_incarnation()
    meanwhile = model.set("/a", b"meanwhile")
    engine.append([(*meanwhile[:EFFECTS], [], None)])  # the log alone must do for these
    engine.commit(engine.durable)
    assert not engine.work(0.01)
    assert engine.tree.taken == 0
    if is_requested:
        assert engine.request_flush(2.0) == engine.durable
    engine.work(2.0 if is_requested else 30.0)  # the larger budget reaches past the delay
    assert engine.tree.taken == engine.durable
    engine.append([model.set("/a", b"later")])
    engine.commit(engine.durable)
    engine.close()
    assert dump(tmp_path) == expected(model)
