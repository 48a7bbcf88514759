"""The queue between the log and the tree file: order, groups, and the memory of a replay."""

from __future__ import annotations

import math
import random
import time
from dataclasses import replace

import apsw
import pytest
from faulty_vfs import faulty
from storage_model import SMALL, Model, dump, effects_of, expected, make_body, open_engine

from zkd.base.bus.txns import rows_of
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.txnlog import replay
from zkd.storage.txnlog.replay import FoldQueue
from zkd.tree.effects import DIGEST

KIB, MIB = 1 << 10, 1 << 20
NOW, NEVER = 0.0, math.inf
"""Deadlines: a call passes one group, or all that it can."""


class Folding:
    """A log and a tree file, with a queue that the test drives instead of the engine."""

    def __init__(self, folder):
        self.folder, self.engine = (
            folder,
            open_engine(folder, replace(SMALL, commit_on_append=False)),
        )
        self.log, self.tree, self.model = self.engine.log, self.engine.tree, Model()
        self.readers, self.replayed, self.committed = [], [], 0
        self.queue = FoldQueue(self.log, self.tree, self.effects_of, 0)

    def effects_of(self, reader):
        self.readers.append(reader)
        apply = effects_of(reader)
        return lambda body: self.replayed.append(body) or apply(body)

    def open_readers(self):
        def is_open(reader):
            try:
                return reader.db.in_transaction is not None
            except apsw.ConnectionClosedError:
                return False

        return sum(map(is_open, self.readers))

    def write(self, count, size=0, *, pending=False):
        """Log creates whose transactions have `size` bytes, if that is given."""
        names = [f"/{self.model.zxid + n:05}" for n in range(count)]
        txns = [self.model.create(name, bytes(max(0, size - 67))) for name in names]
        assert size in (0, len(txns[0][5]))
        self.log.append(rows_of(txns))
        self.queue.add_pending(rows_of(txns)) if pending else self.queue.add(txns)
        return txns

    def commit(self, zxid=None):
        self.committed = self.log.end if zxid is None else zxid
        self.queue.commit(self.committed)

    def fold(self, deadline):
        return self.queue.fold(self.committed, deadline), self.tree.taken

    def set(self, **settings):
        self.tree.settings = replace(self.tree.settings, **settings)


@pytest.fixture
def scene(tmp_path):
    made = Folding(tmp_path)
    yield made
    made.queue.close()
    assert made.open_readers() == 0
    made.engine.halted = True
    made.engine.close()


@pytest.mark.parametrize("seed", range(6))
def test_the_tree_gets_each_committed_transaction_once_and_no_other(scene, seed):
    chance, log, tree, history = random.Random(seed), scene.log, scene.tree, []
    scene.set(memory_budget=16 * 6000, flush_bytes=chance.choice((3000, MIB)))
    for _ in range(50):
        step = chance.choice(("add", "add", "pending", "commit", "commit", "fold", "flush", "cut"))
        if step in ("add", "pending"):
            history += scene.write(chance.randint(1, 4), pending=step == "pending")
        elif step == "commit":
            scene.commit(chance.randint(scene.committed, log.end))
        elif step == "flush":
            tree.flush()
        elif step == "cut":
            del history[chance.randint(scene.committed, log.end) :]
            log.truncate(len(history))
            scene.queue.truncate(log.end)
            scene.model = Model()
            for txn in history:
                scene.model.apply(txn[5])
        more, taken = scene.fold(chance.choice((NOW, NEVER))) if chance.random() < 0.5 else (1, 0)
        assert tree.pinned_txns == tree.taken - tree.zxid
        assert more or taken == scene.committed or tree.zxid < tree.awaited == taken
        assert tree.taken <= scene.committed
        assert scene.open_readers() <= 1
    scene.commit()
    for _ in range(len(history)):
        scene.fold(NEVER)
        tree.flush()
    assert scene.fold(NEVER) == (False, log.end)
    assert (scene.open_readers(), scene.queue.has_pending_rows) == (0, False)
    assert dump(scene.folder) == expected(scene.model)


def test_a_group_from_memory_ends_at_64_transactions_or_256_effects(scene):
    txns = [scene.model.create(f"/{n}") for n in range(73)]
    for at, effects in ((64, 254), (66, 255), (68, 252)):
        txns[at] = (*txns[at][:6], txns[at][6][:1] * effects, None)
    scene.queue.add(txns)
    scene.commit(73)
    assert scene.queue.batches == 1
    groups = [(True, 64), (True, 66), (True, 68), (True, 71), (False, 73)]
    assert [scene.fold(NOW) for _ in groups] == groups


def test_a_commit_within_a_batch_splits_it(scene):
    scene.write(3), scene.write(3)
    for zxid, batches in ((1, 1), (3, 1), (6, 1)):
        scene.commit(zxid)
        assert (scene.queue.batches, scene.fold(NEVER)) == (batches, (False, zxid))


@pytest.mark.parametrize(
    ("size", "count", "ends"), [(0, 130, [64, 128, 130]), (MIB // 8 - 200, 9, [4, 8, 9])]
)
def test_a_replayed_group_ends_at_64_transactions_or_1_mb(scene, size, count, ends):
    txns = scene.write(count, size, pending=True)
    scene.commit()
    assert [scene.fold(NOW) for _ in ends] == [(end < count, end) for end in ends]
    assert (scene.replayed, len(scene.readers)) == ([txn[5] for txn in txns], 1)


def test_a_replay_reads_with_the_trees_settings_and_again_after_a_flush(scene):
    scene.write(140, pending=True)
    assert (scene.fold(NEVER), scene.readers) == ((False, 0), [])
    with faulty():
        scene.set(tree_cache_bytes=3 * MIB, vfs="faulty")
        scene.commit(64)
        assert scene.fold(NOW) == (False, 64)
        scene.tree.flush(), scene.commit(65), scene.fold(NOW)
        db = scene.readers[1].db
        assert (db.pragma("cache_size"), db.open_vfs, scene.open_readers()) == (
            -3 * KIB,
            "faulty",
            1,
        )
        scene.queue.close()


@pytest.mark.parametrize("pending", [False, True])
def test_the_deadline_ends_a_call_when_it_is_reached(scene, monkeypatch, pending):
    scene.write(65, pending=pending), scene.commit()
    monkeypatch.setattr(time, "monotonic", lambda: 5.0)
    assert scene.fold(5.0) == (True, 64)


def test_a_replay_goes_on_after_a_later_commit_with_the_same_reader(scene):
    scene.write(140, pending=True)
    for zxid in (64, 70, 140):
        scene.commit(zxid)
        assert scene.fold(NEVER) == (False, zxid)
    scene.write(2, pending=True)
    scene.commit()
    assert (scene.fold(NEVER), len(scene.readers)) == ((False, 142), 1)
    scene.write(1)
    scene.commit()
    assert (scene.fold(NEVER), scene.open_readers()) == ((False, 143), 0)


def test_a_replay_waits_for_a_flush_when_its_changes_fill_one(scene):
    scene.write(70, pending=True)
    scene.commit()
    scene.fold(NOW)
    scene.set(flush_bytes=scene.tree.pinned_bytes)
    assert (scene.fold(NEVER), scene.tree.awaited, scene.open_readers()) == ((False, 64), 64, 0)
    scene.tree.flush()
    assert scene.fold(NEVER) == (False, 70)


def test_a_replay_ends_at_rows_that_the_log_lacks_and_closes_its_reader(scene):
    scene.queue = FoldQueue(scene.log, scene.tree, scene.effects_of, 5)
    scene.commit(5)
    assert (scene.fold(NEVER), scene.open_readers()) == ((False, 0), 0)


@pytest.mark.parametrize(("budget", "replayed"), [(2 * 1400, 1), (2 * 1400 - 1, 3)])
def test_transactions_behind_a_replay_stay_in_memory_up_to_their_share(scene, budget, replayed):
    """A create of 100 bytes counts twice its size, and 400 for itself and each of two effects."""
    scene.set(memory_budget=16 * budget)
    for _ in range(2):
        scene.replayed.clear()
        scene.write(1, pending=True), scene.write(1, 100), scene.commit(), scene.write(1, 100)
        scene.commit()
        assert scene.fold(NEVER) == (False, scene.log.end)
        assert len(scene.replayed) == replayed
        scene.tree.flush()


def test_the_replay_after_a_start_has_the_whole_share_too(scene):
    scene.write(1)
    scene.set(memory_budget=16 * 1400)
    scene.queue = FoldQueue(scene.log, scene.tree, scene.effects_of, 1)
    scene.write(1, 100), scene.commit()
    assert (scene.fold(NEVER), len(scene.replayed)) == ((False, 2), 1)


@pytest.mark.parametrize("before", ["nothing", "forgiven", "replayed"])
@pytest.mark.parametrize(("size", "excess"), [(99, 0), (100, 1)])
def test_a_replayed_group_pays_off_its_own_size(scene, size, excess, before):
    scene.write(129, size), scene.commit()
    queue = scene.queue = FoldQueue(scene.log, scene.tree, scene.effects_of, 129)
    if before == "forgiven":
        queue.forgive()
    elif before == "replayed":
        scene.fold(NOW)
    queue.add_pending([(130, bytes((8 * MIB + excess + 64 * (2 * size + 400)) // 3 - 200))])
    scene.fold(NOW)
    assert queue.is_outrun is bool(excess)


def owing(queue, zxid, *, pending, extra):
    """Queue a transaction that makes the replay owe 8 MB - 2 + 3 * `extra` bytes."""
    body = bytes((8 * MIB - 602) // 3 + extra)
    queue.add_pending([(zxid, body)]) if pending else queue.add(
        [(zxid, 0, 0, 0, 0, body, [], None)]
    )


@pytest.mark.parametrize("pending", [False, True])
def test_appends_wait_while_the_replay_owes_8_mb(scene, pending):
    """The replay owes half as much again as what is appended, in the measure of memory."""
    queue = scene.queue
    owing(queue, 1, pending=False, extra=1)
    assert not queue.is_outrun, "no replay runs"
    queue.truncate(0)
    scene.write(70, pending=True)
    for extra, ending in ((0, queue.forgive), (1, queue.forgive), (1, lambda: queue.truncate(70))):
        queue.forgive()
        owing(queue, 71, pending=pending, extra=extra)
        assert queue.is_outrun is bool(extra)
        ending()
        assert not queue.is_outrun
    scene.write(1, pending=pending)
    owing(queue, 72, pending=pending, extra=0)
    assert queue.is_outrun
    scene.commit(70)
    scene.fold(NOW)
    assert not queue.is_outrun, "a group was replayed"
    owing(queue, 73, pending=pending, extra=0)
    scene.fold(NEVER)
    assert not queue.is_outrun, "the replay has reached the committed zxid"


@pytest.mark.parametrize("digest", ["right", "wrong", "none", "unknown"])
def test_a_replay_reports_the_true_digest_if_a_transaction_has_another(scene, digest):
    txn = scene.model.delete("/zookeeper/quota")
    given = {"right": scene.model.digest, "wrong": 7, "none": None, "unknown": 8}[digest]
    if digest == "unknown":
        scene.tree.set_digest(0)
    body = make_body(1, 2, txn[5][32:-12], given, time=10)
    reader = TreeReader(scene.tree.path, cache_bytes=MIB)
    effects = replay.replayer(SMALL)(reader)(body)
    reader.close()
    assert [one for one in effects if one[0] == DIGEST] == [(DIGEST, scene.model.digest)] * (
        given == 7
    )
    assert replay.replayed_txn(1, body, effects) == (1, 0, 0, 0, 0, body, effects, None)
