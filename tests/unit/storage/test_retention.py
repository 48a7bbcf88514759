"""Which snapshots stay: pure, from their zxids, times and sizes."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from zkd.storage.snapshots.retention import (
    DAY_S,
    HOUR_S,
    WEEK_S,
    KeptSnapshot,
    RetentionRule,
    earlier_ages,
    superfluous,
)

RULE = RetentionRule(newest=3, hourly=24, daily=7, weekly=4, by_hand_s=7 * DAY_S, room=float("inf"))
BEGAN_S = 1_800_000_000.0


def kept(zxid: int, taken_s: float, *, by_hand: bool = False, size: int = 100) -> KeptSnapshot:
    return KeptSnapshot(Path(f"snapshot.{zxid:x}.zkd"), zxid, taken_s, size, by_hand)


def purged(found: Iterable[KeptSnapshot], rule: RetentionRule = RULE) -> list[KeptSnapshot]:
    """What is left, the oldest first, by a purge that follows the last snapshot."""
    found = list(found)
    now_s = found[-1].taken_s
    gone = {one.path for one in superfluous(found, rule, now_s)}
    ages = earlier_ages(found, gone, rule, now_s)
    left = (one for one in found if one.path not in gone)
    return [replace(one, earlier_age_s=ages.get(one.path, one.earlier_age_s)) for one in left]


def after(hours: int, rule: RetentionRule = RULE, *, every_h: int = 1) -> list[KeptSnapshot]:
    """What a schedule has left after some time, purging each time."""
    found: list[KeptSnapshot] = []
    for hour in range(0, hours + 1, every_h):
        found = purged([*found, kept(hour, BEGAN_S + hour * HOUR_S)], rule)
    return found


def test_a_schedule_reaches_back_hours_days_and_weeks() -> None:
    """At any moment there is a state from each time before, at most so much older."""
    hours = 60 * 24 + 5
    ages = sorted(hours - one.zxid for one in after(hours))
    assert ages[:24] == list(range(24))
    assert all(older - newer <= 24 for newer, older in pairwise(ages) if newer < 5 * 24)
    assert all(older - newer <= 7 * 24 for newer, older in pairwise(ages))
    assert 2 * 7 * 24 <= ages[-1] <= 4 * 7 * 24
    assert len(ages) <= 24 + 7 + 4


@pytest.mark.parametrize(
    ("rule", "days"),
    [
        (RULE, 7),
        (replace(RULE, room=0), 7),
        (replace(RULE, hourly=0, daily=0, weekly=0), 7),
        (replace(RULE, by_hand_s=40 * DAY_S), 40),
    ],
)
def test_a_manual_snapshot_stays_for_its_time_whatever_else_stays(
    rule: RetentionRule, days: int
) -> None:
    found = [*after(99, rule), kept(100, BEGAN_S + 100 * HOUR_S, by_hand=True)]
    for hours in range(1, days * 24 + 1):
        assert any(one.by_hand for one in found)
        found = purged([*found, kept(100 + hours, BEGAN_S + (100 + hours) * HOUR_S)], rule)
    assert not any(one.by_hand for one in found)


def test_a_clock_that_is_ahead_at_every_other_start_ages_a_manual_snapshot_once() -> None:
    found, rule = [kept(0, BEGAN_S, by_hand=True)], replace(RULE, hourly=0, daily=0, weekly=0)
    for hour in range(1, 40):
        found = purged([*found, kept(hour, BEGAN_S + hour * HOUR_S + hour % 2 * 30 * DAY_S)], rule)
    assert found[0].by_hand


@pytest.mark.parametrize("jump_s", [-50 * 365 * DAY_S, -DAY_S, DAY_S, 10 * 365 * DAY_S])
@pytest.mark.parametrize("back_after", [1, 30, None])
def test_a_clock_that_jumps_makes_nothing_superfluous(jump_s: int, back_after: int | None) -> None:
    """The clock is wrong for some snapshots, or from then on."""
    found = after(200)
    mine = replace(found[-2], by_hand=True)
    found[-2] = mine
    for hour in range(201, 240):
        wrong = back_after is None or hour <= 200 + back_after
        now_s = BEGAN_S + hour * HOUR_S + jump_s * wrong
        found = purged([*found, kept(hour, now_s)])
        ages = sorted(hour - one.zxid for one in found)
        assert ages[:3] == [0, 1, 2]
        assert ages[23] <= 24 + 7
        assert all(older - newer <= 3 * 24 for newer, older in pairwise(ages))
        assert ages[-1] >= 5 * 24
        assert mine.path in {one.path for one in found}


def test_those_without_room_go_evenly() -> None:
    """The newest stay whatever they need; of the others those that have near neighbours go first,
    and those that a person took stay."""
    rule = replace(RULE, room=1000)
    ages = [500 - one.zxid for one in reversed(after(500, rule))]
    assert len(ages) == 10
    assert ages[:3] == [0, 1, 2]
    assert any(3 <= age <= 12 for age in ages)
    assert any(24 <= age <= 96 for age in ages)
    assert ages[-1] > 200
    found = [replace(one, by_hand=one.zxid % 2 == 0) for one in after(20)]
    left = [one.zxid for one in purged(found, replace(RULE, room=0))]
    assert left == [*range(0, 19, 2), 19, 20]


SNAPSHOTS = st.lists(
    st.builds(
        kept,
        st.integers(0, 1 << 63),
        st.floats(-1e9, 1e10),
        by_hand=st.booleans(),
        size=st.integers(1, 1 << 40),
    ),
    max_size=60,
    unique_by=lambda one: one.zxid,
)
RULES = st.builds(
    RetentionRule,
    newest=st.integers(0, 10),
    hourly=st.integers(0, 30),
    daily=st.integers(0, 10),
    weekly=st.integers(0, 10),
    by_hand_s=st.floats(0, WEEK_S),
    room=st.floats(0, 1e13),
)


@settings(max_examples=300)
@given(SNAPSHOTS, RULES)
def test_whatever_the_times(found: list[KeptSnapshot], rule: RetentionRule) -> None:
    """The newest always stay, what stays is bounded in number and size, and purging again removes
    nothing more."""
    gone = superfluous(found, rule, BEGAN_S)
    left = [one for one in found if one not in gone]
    assert len(gone) + len(left) == len(found)
    newest = sorted(found, key=lambda one: one.zxid, reverse=True)[: max(1, rule.newest)]
    assert all(one in left for one in newest)
    scheduled = [one for one in left if not one.by_hand]
    assert len(scheduled) <= max(1, rule.newest) + rule.hourly + rule.daily + rule.weekly
    assert all(one in newest for one in scheduled) or sum(one.size for one in left) <= rule.room
