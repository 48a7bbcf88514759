"""The limits and pauses of the decision to delete archives, one reading at a time.

test_giving_up.py runs the decision for hours beside a neighbor.
"""

from __future__ import annotations

import math

import pytest

from zkd.storage.space.giving_up import (
    CALM_S,
    MIB,
    PAUSE_MAX_S,
    PAUSE_S,
    RECENT_S,
    WAIT_BYTES,
    WITNESS,
    WORKING_LEAST,
    WORKING_MIN,
    VolumeMemory,
    VolumeReading,
    decide,
)

RESERVE, NOISE, FOREIGN = 256 * MIB, 4 * MIB, 900 * MIB
LACK = WORKING_MIN - WITNESS
"""What a server with few writes lacks, if only WITNESS is free."""
NEED = WORKING_LEAST - WITNESS


class Volume:
    """A volume with just enough free space to show that no other program takes it."""

    def __init__(self, **first):
        self.memory = VolumeMemory()
        self.reading = VolumeReading(1000.0, WITNESS, RESERVE, WITNESS, FOREIGN, 500 * MIB, 0)
        self.first = self.deleted(**first)

    def deleted(self, after_s=0.0, grown=0, **values):
        """Return the bytes to delete after a small write. `values` hold for this reading."""
        now, foreign = self.reading.now + after_s, self.reading.foreign + grown
        self.reading = self.reading._replace(now=now, foreign=foreign)
        self.decision = decide(self.reading._replace(**{"written": 1} | values), self.memory)
        self.memory = self.decision.memory
        return self.decision.spare + self.decision.precious

    def holds_for(self, seconds, **values):
        """Whether deletions resume after exactly this time."""
        return not self.deleted(seconds - 1, **values) and self.deleted(1, **values) > 0


def idle(**values):
    return Volume(**{"written": 0} | values)


def test_a_server_gets_working_space_only_if_it_writes_or_waits():
    assert (idle().first, Volume().first, idle(is_waiting=True).first) == (0, LACK, LACK)
    assert idle(working=-MIB).first == 0
    assert Volume(working=WORKING_MIN + 1).first == 0


def test_precious_files_go_only_for_the_space_without_which_writes_stop():
    assert Volume(spare=0, precious=RESERVE, written=MIB).first == 8 * MIB - WITNESS
    assert Volume(spare=0, precious=RESERVE, written=RESERVE).first == LACK
    assert Volume(spare=0, precious=RESERVE, written=MIB, reserve=2 * MIB).first == MIB
    assert Volume(spare=RESERVE, precious=RESERVE).decision.precious == 0


@pytest.mark.parametrize(("more", "is_ordered", "taken"), [(0, 0, 0), (1, 0, 8), (0, 1, 7)])
def test_precious_files_stay_if_all_of_them_yield_no_space(more, is_ordered, taken):
    volume = Volume(working=-10, spare=3, precious=7 + more, is_ordered=is_ordered)
    assert volume.decision[:2] == (3, taken)


def test_the_need_grows_while_a_write_waits_and_no_other_program_is_suspected():
    values = {"spare": 0, "precious": RESERVE, "is_waiting": True}
    volume, waited_s = Volume(**values), RECENT_S * (1 - math.e**-0.5)
    assert volume.first == NEED
    assert abs(volume.deleted(30, **values) - NEED - WAIT_BYTES * waited_s**2) < 2
    assert volume.deleted(30, spare=0, precious=RESERVE) == NEED
    assert abs(volume.deleted(**values) - NEED - WAIT_BYTES * waited_s**2 / math.e) < 2
    assert Volume(free=0, **values).deleted(PAUSE_S - 1, free=0, **values) == 0


@pytest.mark.parametrize("is_found_full", [False, True])
def test_precious_files_replace_only_what_the_server_itself_has_taken(is_found_full):
    values = {"spare": 0, "precious": RESERVE, "working": 3 * MIB}
    volume = Volume(free=0, **values) if is_found_full else idle()
    volume.deleted(grown=0 if is_found_full else 2 * NOISE, **values)
    assert volume.deleted(CALM_S, **values) == 0
    assert volume.deleted(**values | {"working": MIB}) == MIB
    volume.deleted(**values | {"working": 15 * MIB})  # a measurement during a deletion
    assert volume.deleted(grown=-2 * NOISE, **values) == 0
    volume.deleted(working=RESERVE)
    assert volume.deleted(**values) == WORKING_LEAST - 3 * MIB


def test_a_waiting_write_gets_precious_files_beside_another_programs_files():
    values = {"spare": 0, "precious": RESERVE, "working": -MIB}
    (volume := idle()).deleted(grown=2 * NOISE, **values)
    assert volume.deleted(CALM_S, is_waiting=True, **values | {"precious": 0}) == 0
    assert volume.deleted(**values) == 0
    assert volume.deleted(is_waiting=True, **values) == MIB + WORKING_LEAST
    assert volume.deleted(written=MIB, **values) == MIB + WORKING_LEAST, "no write waits again"


def test_a_probe_after_a_loss_is_small():
    (volume := Volume()).deleted(grown=LACK)
    volume.deleted(PAUSE_S - 1, is_waiting=True)
    assert volume.deleted(1) == volume.deleted(is_waiting=True) == NEED


def test_an_order_makes_the_reserve_whole_even_beside_another_program():
    assert idle(is_ordered=True, free=0).first == RESERVE - WITNESS


@pytest.mark.parametrize(("precious", "taken"), [(100 * MIB, NEED - 5), (7, 7)])
def test_precious_files_make_up_for_what_the_spare_ones_lack(precious, taken):
    assert Volume(spare=5, precious=precious).decision[:2] == (5, taken)


@pytest.mark.parametrize(
    "first", [{}, {"working": RESERVE}], ids=["short of space", "with a whole reserve"]
)
@pytest.mark.parametrize("grown", [0, -2 * NOISE])
def test_the_working_space_follows_the_recent_writes_up_to_the_reserve(first, grown):
    volume = Volume(written=10 * MIB, **first)
    assert volume.deleted(grown=grown, written=10 * MIB) == 160 * MIB - WITNESS
    for minutes in (1, 2):
        assert abs(volume.deleted(RECENT_S) + WITNESS - 160 * MIB / math.e**minutes) < 20
    assert volume.deleted(written=RESERVE) == RESERVE - WITNESS


@pytest.mark.parametrize(
    ("reserve", "noise"), [(RESERVE, NOISE), (32 * MIB + 15, 2 * MIB), (8 * MIB, WITNESS)]
)
def test_another_program_is_suspected_once_it_has_grown_beyond_the_noise(reserve, noise):
    volume = idle()
    assert volume.deleted(grown=noise, reserve=reserve)
    assert not volume.deleted(grown=1, reserve=reserve)


@pytest.mark.parametrize("start", [{"working": RESERVE}, {"grown": -2 * NOISE}])
def test_growth_is_measured_from_a_whole_reserve_or_from_returned_space(start):
    (volume := idle()).deleted(written=0, **start)
    assert not volume.deleted(grown=NOISE + 1)


def test_a_suspicion_ends_when_space_has_stayed_free():
    volume = idle()
    volume.deleted(10, grown=2 * NOISE)
    assert volume.holds_for(CALM_S)
    assert volume.deleted(free=0) == LACK


def test_a_suspicion_ends_at_once_with_a_whole_reserve_or_returned_space():
    (volume := idle()).deleted(grown=2 * NOISE)
    volume.deleted(working=RESERVE)
    assert volume.deleted() == LACK
    (volume := idle()).deleted(grown=2 * NOISE)
    assert not volume.deleted(grown=-NOISE)
    assert volume.deleted(grown=-1) == LACK


def test_without_free_space_nothing_is_deleted_before_a_pause():
    assert Volume(free=WITNESS - 1).holds_for(PAUSE_S, free=WITNESS - 1)
    (volume := idle()).deleted(100, grown=2 * NOISE)
    assert volume.holds_for(PAUSE_S, free=0)


def test_the_calm_begins_when_space_becomes_free():
    (volume := Volume(free=0)).deleted(100, free=0)
    assert volume.holds_for(CALM_S)


def test_each_loss_of_freed_space_to_another_program_doubles_the_pause():
    volume = Volume()
    for doublings in range(8):
        assert not volume.deleted(grown=LACK // 2)
        assert volume.holds_for(min(PAUSE_S * 2**doublings, PAUSE_MAX_S))


def test_further_growth_does_not_shorten_or_double_a_pause():
    volume = Volume()
    volume.deleted(grown=LACK)
    volume.deleted(PAUSE_S)
    volume.deleted(grown=LACK)
    volume.deleted(grown=LACK)
    assert volume.holds_for(2 * PAUSE_S)


@pytest.mark.parametrize("after_a_pause", [False, True])
@pytest.mark.parametrize(("less", "pause_s"), [(0, PAUSE_S), (1, CALM_S)])
def test_freed_space_is_lost_once_half_of_it_is_taken(after_a_pause, less, pause_s):
    """What another program has taken before the first deletion does not count."""
    volume = Volume() if after_a_pause else idle()
    volume.deleted(grown=LACK)
    freed = volume.deleted(PAUSE_S, spare=8 * MIB, precious=100 * MIB, working=-15 * MIB)
    freed += volume.deleted(working=-5 * MIB)
    volume.deleted(grown=NOISE + 1)
    volume.deleted(grown=freed // 2 - NOISE - 1 - less)
    assert volume.holds_for(pause_s * (2 if after_a_pause and not less else 1))


@pytest.mark.parametrize(("less", "pause_s"), [(0, PAUSE_S), (1, CALM_S)])
def test_precious_files_count_as_freed_space(less, pause_s):
    volume = Volume(spare=0, precious=RESERVE, written=RESERVE)
    volume.deleted(grown=volume.first // 2 - less)
    assert volume.holds_for(pause_s)


def test_beside_another_programs_files_fast_writes_get_only_the_least_space():
    values = {"spare": 0, "precious": RESERVE, "written": RESERVE}
    (volume := idle()).deleted(grown=2 * NOISE, working=20 * MIB, **values)
    assert volume.deleted(CALM_S, **values) == NEED
