"""Members flush, checkpoint and take snapshots in slots of their own."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zkd import config as configuration
from zkd.config.derived import rank_among_members
from zkd.storage.stagger import wait_for_slot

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
    config.take({"my_id": 7})
    assert rank_among_members(config) == (0, 1)
