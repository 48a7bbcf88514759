"""A replay takes bounded memory, and gives the same tree wherever it is interrupted."""

from __future__ import annotations

import gc
import random
import tracemalloc
from contextlib import closing
from dataclasses import replace

import pytest
from log_support import armed
from storage_model import SMALL, Model, dump, expected, open_engine, random_txns, work_until

from tests.harness import wire
from tests.harness.data_files import new_generation
from zkd.base.bus.txns import rows_of
from zkd.base.jute.protocol import Op
from zkd.base.jute.txn import HEADER
from zkd.storage.engine import Engine
from zkd.storage.errors import RowsPurged
from zkd.storage.repair.check import check
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.txnlog.log import LogReader
from zkd.storage.txnlog.replay import replayer
from zkd.tree.state import TreeState

MIB = 1 << 20
MEMBER = replace(SMALL, commit_on_append=False, flush_bytes=2 * MIB, unflushed_bytes=6 * MIB)


@pytest.fixture(name="engine")
def _engine(tmp_path):
    with closing(open_engine(tmp_path, replace(MEMBER, memory_budget=128 * MIB))) as engine:
        engine.open_incarnation()
        yield engine


def append_pending(engine, txns):
    engine.append_rows(rows_of(txns))
    engine.add_pending(rows_of(txns))


def large(model, count):
    return [model.create(f"/{model.zxid}", bytes(MIB)) for _ in range(count)]


def peak_of(work):
    tracemalloc.start()
    try:
        work()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def test_a_replay_takes_the_memory_of_one_flush(engine):
    model = Model()
    append_pending(engine, large(model, 30))
    engine.commit(model.zxid)
    assert engine.is_congested()
    assert peak_of(lambda: work_until(engine, lambda: engine.tree.taken == model.zxid)) < 16 * MIB
    assert not engine.is_congested()


def garbage_of(work):
    """The number of objects that `work` leaves in cycles, which storage never collects."""
    gc.collect()
    gc.disable()
    try:
        work()
        return gc.collect()
    finally:
        gc.enable()


def is_flushed(engine, zxid):
    engine.request_flush(0.0)
    return engine.tree.synced == zxid


def test_a_replay_leaves_no_garbage(tmp_path):
    with closing(Engine(tmp_path, tmp_path, MEMBER, effects_of=replayer(MEMBER))) as engine:
        engine.open_incarnation()
        with closing(TreeReader(engine.tree.path)) as reader:
            state = TreeState(reader, cache_bytes=MIB, settings=MEMBER.tree)
            rows = list(random_rows(state, random.Random(0), 30))
        engine.append_rows(rows)
        engine.add_pending(rows)
        engine.commit(30)
        assert garbage_of(lambda: work_until(engine, lambda: is_flushed(engine, 30))) == 0


def test_a_replaced_tree_leaves_no_garbage(engine):
    model = Model()
    engine.append([model.create("/flushed")])
    engine.commit(model.zxid)
    work_until(engine, lambda: is_flushed(engine, model.zxid))
    engine.append([model.create("/buffered")])
    engine.commit(model.zxid)
    engine.fold_recent()
    writer = new_generation(engine)
    writer.nodes([("/", b"", wire.RAW_STAT.pack(*[0] * 11), None)])
    writer.finish(model.zxid + 1)
    assert garbage_of(lambda: engine.switch_generation(model.zxid + 1)) == 0


def test_a_flush_on_a_full_disk_leaves_no_garbage(engine):
    def fail():
        work_until(engine, lambda: is_flushed(engine, 1) or engine.tree.refusals)

    engine.append([Model().create("/a")])
    engine.commit(1)
    with armed("tree.slice=enospc"):
        assert garbage_of(fail) == 0
    assert engine.tree.refusals == 1


def test_transactions_behind_a_replay_are_left_in_the_log(engine):
    model = Model()
    append_pending(engine, [model.create("/a")])

    def overwrite():
        for _ in range(20):
            engine.append([model.set("/a", bytes(MIB))])

    assert peak_of(overwrite) < 20 * MIB
    work_until(engine, lambda: not engine.is_congested())  # nothing is committed


def test_appends_wait_for_a_flush(engine):
    model = Model()
    engine.append(large(model, 8))
    engine.commit(model.zxid)
    engine.fold_recent()
    assert engine.is_congested()
    work_until(engine, lambda: not engine.is_congested())


@pytest.mark.parametrize("seed", range(3))
def test_transactions_with_and_without_effects_may_alternate(tmp_path, seed):
    dice, model = random.Random(seed), Model()
    settings = replace(MEMBER, flush_bytes=20_000, memory_budget=300_000)
    with closing(open_engine(tmp_path, settings)) as engine:
        engine.open_incarnation()
        txns = random_txns(model, dice, 400)
        for at in range(0, len(txns), 5):
            if dice.random() < 0.2:
                append_pending(engine, txns[at : at + 5])
            else:
                engine.append(txns[at : at + 5])
            engine.commit(dice.randint(engine.committed, engine.durable))
            engine.work(0.0)
            if dice.random() < 0.2:
                work_until(engine, lambda: engine.tree.taken == engine.committed)
        engine.commit(engine.durable)
    assert dump(tmp_path) == expected(model)


def test_a_purge_during_a_read_is_no_damage(engine):
    model = Model()
    engine.append(large(model, 6))
    with closing(LogReader(engine.log.path)) as log:
        rows = log.read(0, model.zxid)
        next(rows)
        engine.log.purge(model.zxid, 100, 1 << 30)
        with pytest.raises(RowsPurged):
            list(rows)


def test_a_new_tree_is_written_out_as_it_arrives(engine):
    def nodes():
        return ((f"/{n}", bytes(MIB), wire.RAW_STAT.pack(*[0] * 11), None) for n in range(48))

    writer = new_generation(engine)
    assert peak_of(lambda: writer.nodes(nodes())) < 8 * MIB
    assert writer.path.stat().st_size > 12 * MIB
    writer.abandon()


def random_rows(state, dice, count):
    """Creates, changes and deletes of a few nested paths, each with the digest that it leaves."""
    while state.zxid < count:
        path = "".join(dice.choices(["/a", "/b"], k=dice.randint(1, 3)))
        node, parent, data = state.get(path), state.get(path[:-2] or "/"), dice.randbytes(4)
        if parent is None:
            continue
        if node is None:
            cversion = wire.RAW_STAT.unpack(parent.stat)[5] + 1
            op, record = Op.CREATE, wire.create(path, data, wire.OPEN, 0)[:-3] + wire.int_(cversion)
        elif wire.RAW_STAT.unpack(node.stat)[9] or dice.random() < 0.2:
            op, record = Op.SET_DATA, wire.set_data(path, data, state.zxid)
        else:
            op, record = Op.DELETE, wire.text(path)
        body = HEADER.pack(7, 0, state.zxid + 1, 0, op) + record
        state.apply(body)
        yield state.zxid, body + wire.int_(2) + state.digest.to_bytes(8, "big")


@pytest.mark.parametrize("seed", range(3))
def test_a_fuzzy_snapshot_may_be_flushed_after_any_transaction(tmp_path, seed):
    """The snapshot claims to be empty, and has the changes of 30 transactions."""
    places = tmp_path / "data", tmp_path / "log"

    def flush(zxid):
        engine.commit(zxid)
        work_until(engine, lambda: engine.tree.taken == zxid)
        engine.tree.flush()

    with closing(Engine(*places, MEMBER, effects_of=replayer(MEMBER))) as engine:
        engine.open_incarnation()
        with closing(TreeReader(engine.tree.path)) as empty:
            state = TreeState(empty, cache_bytes=MIB, settings=MEMBER.tree)
            rows = list(random_rows(state, random.Random(seed), 30))
        engine.append_rows(rows)
        engine.add_pending(rows)
        flush(30)
        right, writer = dump(tmp_path), new_generation(engine)
        with closing(TreeReader(engine.tree.path)) as later:
            writer.nodes(later.nodes())
        writer.finish(0)
        engine.switch_generation(0, (0, 0), rows[20:], 30, [rows[:5], rows[5:20]])
        for zxid, _ in rows:
            flush(zxid)
            assert check(*places) == []
        assert (dump(tmp_path), engine.tree.digest) == (right, state.digest)
