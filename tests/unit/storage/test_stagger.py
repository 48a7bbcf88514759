"""Members flush, checkpoint and take snapshots in slots of their own."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from storage_model import SMALL, Model, feed, open_engine, work_until

from zkd import config as configuration
from zkd.config.derived import rank_among_members, storage_settings
from zkd.config.servers import Membership
from zkd.storage.database import PAGE_BYTES
from zkd.storage.engine import Engine
from zkd.storage.stagger import wait_for_slot
from zkd.storage.treefile import writer
from zkd.storage.txnlog import keeper as logkeeper

TIMES = st.floats(0, 4e9)
SLOTS = st.sampled_from([0.2, 2 / 3, 30.0])


@given(st.integers(2, 9), SLOTS, TIMES)
def test_at_most_one_member_may_begin(members: int, slot_s: float, now: float) -> None:
    waits = [wait_for_slot(rank, members, slot_s, now) for rank in range(members)]
    assert waits.count(0.0) <= 1
    for rank, wait_s in enumerate(waits):
        assert 0 <= wait_s < members * slot_s
        if wait_s:
            assert wait_for_slot(rank, members, slot_s, now + wait_s + 0.001) == 0


def test_slots_follow_each_other_by_rank() -> None:
    assert [wait_for_slot(rank, 3, 10, 3000) for rank in range(3)] == [0, 10, 20]
    assert [wait_for_slot(rank, 3, 10, 3006) for rank in range(3)] == [24, 4, 14]


@given(TIMES)
def test_a_server_alone_never_waits(now: float) -> None:
    assert wait_for_slot(0, 1, 30, now) == wait_for_slot(1, 3, 0, now) == 0


@pytest.mark.parametrize(("my_id", "rank"), [(3, 0), (20, 1), (100, 2)])
def test_the_rank_is_the_place_among_the_ids(tmp_path: Path, my_id: int, rank: int) -> None:
    (tmp_path / "myid").write_text(str(my_id))
    lines = {f"server.{sid}": f"127.0.0.1:{2000 + sid}:{3000 + sid}" for sid in (100, 3, 20)}
    limits = {"initLimit": "10", "syncLimit": "5"}
    config = configuration.load(None, {"dataDir": str(tmp_path), **limits, **lines})
    assert rank_among_members(config) == (rank, 3)
    ranked = storage_settings(config).rank
    assert ranked is not None
    config.take({"membership": Membership(dict.fromkeys((1, my_id), config.servers[my_id]))})
    assert ranked() == (1, 2)
    config.take({"membership": Membership(dict.fromkeys((1, 2), config.servers[my_id]))})
    assert ranked() == (0, 1)


class Clocks:
    """The wall clock and the monotonic one, which stand still until a test moves them."""

    def __init__(self) -> None:
        self.unix = self.steady = 9000.0

    def time(self) -> float:
        return self.unix

    def monotonic(self) -> float:
        return self.steady

    def advance(self, seconds: float) -> None:
        self.unix += seconds
        self.steady += seconds


@pytest.fixture
def clocks(monkeypatch: pytest.MonkeyPatch) -> Clocks:
    made = Clocks()
    monkeypatch.setattr("time.time", made.time)
    monkeypatch.setattr("time.monotonic", made.monotonic)
    return made


def member(folder: Path, rank: int, **settings: float) -> closing[Engine]:
    engine = open_engine(folder, replace(SMALL, rank=lambda: (rank, 3), **settings))
    engine.open_incarnation()
    return closing(engine)


def settle(engine: Engine) -> None:
    """Let the engine begin and end all that is due."""
    for _ in range(3):
        engine.work(1.0)
        work_until(engine, lambda: not engine.tree.busy and not engine.keeper.busy)


def ticks(engine: Engine, clocks: Clocks, step_s: float = 0.05) -> Iterator[float]:
    """Let ten seconds pass in steps; the seconds that have passed."""
    for step in range(1, round(10 / step_s)):
        clocks.advance(step_s)
        settle(engine)
        yield step * step_s


@pytest.mark.parametrize(("rank", "flush_s"), [(0, 1.9), (1, 0.57), (2, 1.23)])
def test_a_member_flushes_and_checkpoints_in_its_slot(
    tmp_path: Path, clocks: Clocks, rank: int, flush_s: float
) -> None:
    with member(tmp_path, rank) as engine:
        clocks.advance(0.1)
        feed(engine, [Model().create("/a", b"x")])
        settle(engine)
        engine.reconfigure(replace(engine.settings, tree_wal_bytes=engine.tree.wal_frames * 4096))
        flushed = next(at for at in ticks(engine, clocks) if engine.tree.flushes)
        checkpointed = next(at for at in ticks(engine, clocks) if engine.tree.checkpoints)
    assert flushed == pytest.approx(flush_s, abs=0.06)
    assert checkpointed == pytest.approx(1.0, abs=0.06)


@pytest.mark.parametrize("jump_s", [-3600.3, 86400.7])
def test_a_clock_that_jumps_delays_no_flush(tmp_path: Path, clocks: Clocks, jump_s: float) -> None:
    with member(tmp_path, 1) as engine:
        feed(engine, [Model().create("/a", b"x")])
        settle(engine)
        clocks.unix += jump_s
        assert next(at for at in ticks(engine, clocks) if engine.tree.flushes) < 0.75


def test_memory_and_large_wals_do_not_wait_for_the_slot(tmp_path: Path, clocks: Clocks) -> None:
    model = Model()
    with member(tmp_path, 2, flush_bytes=100_000, tree_wal_bytes=20_000) as engine:
        feed(engine, [model.create(f"/n{i}", bytes(10_000)) for i in range(20)])
        settle(engine)
        clocks.steady += writer.READERS_S
        settle(engine)
        assert (engine.tree.flushes, engine.tree.checkpoints) == (1, 1)
        assert engine.keeper.checkpoints == 1


def test_a_full_wal_of_the_log_waits_for_the_slot(tmp_path: Path, clocks: Clocks) -> None:
    model = Model()
    with member(tmp_path, 2, log_wal_bytes=100 * (24 + PAGE_BYTES)) as engine:
        while engine.log.wal_frames < 100:
            feed(engine, [model.create(f"/n{engine.durable}", b"x")])
        settle(engine)
        waited = next(at for at in ticks(engine, clocks, 0.02) if engine.keeper.checkpoints)
    assert waited == pytest.approx(2 * logkeeper.SLOT_S, abs=0.03)
