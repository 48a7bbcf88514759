"""The decision to delete archives for space, on a model of a volume with a neighbor."""

from __future__ import annotations

import random
from dataclasses import dataclass, field

import pytest

from zkd.storage.space.giving_up import (
    CALM_S,
    MIB,
    PAUSE_S,
    WORKING_MIN,
    VolumeMemory,
    VolumeReading,
    decide,
)

RESERVE = 256 * MIB
SPARE, PRECIOUS = 400 * MIB, 200 * MIB
PROMISED = MIB
ALL = 1 << 50
STEP_S = 1.0


@dataclass
class Volume:
    """A volume on which each write of the server stays. A write that does not fit waits."""

    free: int = 1000 * MIB
    foreign: int = 0
    spare: int = SPARE
    precious: int = PRECIOUS
    now: float = 0.0
    written: int = 0
    waited_s: float = 0.0
    memory: VolumeMemory = field(default_factory=VolumeMemory)

    def __post_init__(self) -> None:
        self.run(STEP_S)

    @property
    def lost(self) -> int:
        return SPARE + PRECIOUS - self.spare - self.precious

    def take(self, size: int) -> None:
        """The neighbor takes up to `size` bytes, or returns them if `size` is negative."""
        size = max(min(size, self.free), -self.foreign)
        self.free, self.foreign = self.free - size, self.foreign + size

    def run(
        self, seconds: float, writes: int = 0, neighbor: int = 0, *, order: bool = False
    ) -> None:
        """Let time pass while the server and the neighbor each want some bytes a second."""
        for _ in range(int(seconds / STEP_S)):
            self.now += STEP_S
            self.take(int(neighbor * STEP_S))
            size = int(writes * STEP_S)
            is_waiting = size > self.free
            size *= not is_waiting
            self.free, self.written = self.free - size, self.written + size
            self.waited_s += STEP_S * is_waiting
            sizes = (
                self.free,
                RESERVE,
                self.free - PROMISED,
                self.foreign,
                self.spare,
                self.precious,
            )
            reading = VolumeReading(self.now, *sizes, size, is_waiting, order)
            spare, precious, self.memory = decide(reading, self.memory)
            self.spare, self.precious = self.spare - spare, self.precious - precious
            self.free += spare + precious


@pytest.mark.parametrize("left", [0, 2 * MIB, 100 * MIB])
def test_an_idle_server_deletes_nothing(left):
    volume = Volume()
    volume.take(volume.free - left)
    volume.run(2 * PAUSE_S)
    assert volume.lost == 0


def test_a_file_in_the_reserve_costs_nothing_while_the_writes_have_room():
    volume = Volume()
    volume.take(volume.free - 50 * MIB)
    volume.run(600, writes=10_000)
    assert (volume.lost, volume.waited_s) == (0, 0)


def test_a_runaway_neighbor_gets_nothing_for_minutes_and_little_in_hours():
    volume = Volume()
    volume.run(PAUSE_S - 1, writes=10_000, neighbor=ALL)
    assert volume.lost == 0
    volume.run(5 * 3600, writes=10_000, neighbor=ALL)
    assert volume.precious == PRECIOUS
    assert 0 < volume.lost <= 5 * (WORKING_MIN + PROMISED)


def test_a_slow_neighbor_does_not_get_the_archives():
    volume = Volume()
    volume.take(volume.free - 30 * MIB)
    volume.run(3 * 3600, writes=1000, neighbor=200_000)
    attempts = 5  # after pauses of 10, 20, 40 and 80 minutes
    assert volume.lost <= attempts * 2 * (WORKING_MIN + PROMISED)


def test_a_neighbor_that_grows_like_a_log_leaves_the_last_day_for_hours():
    volume = Volume(free=300 * MIB, spare=100 * MIB)
    volume.run(6 * 3600, writes=100, neighbor=500_000)
    assert volume.precious > PRECIOUS - WORKING_MIN


def test_a_server_that_starts_on_a_full_volume_does_not_feed_a_neighbor():
    volume = Volume(free=0)
    volume.run(PAUSE_S - 1, writes=10_000, neighbor=ALL)
    assert volume.lost == 0


@pytest.mark.parametrize(("left", "wait_s"), [(2 * MIB, 0), (0, PAUSE_S + CALM_S)])
def test_writes_get_the_space_that_a_neighbor_leaves_alone(left, wait_s):
    volume = Volume()
    volume.take(volume.free - left)
    volume.run(2 * PAUSE_S, writes=10_000)
    assert volume.waited_s <= wait_s
    assert volume.lost <= volume.written + WORKING_MIN + PROMISED


def test_writes_resume_at_once_when_the_neighbor_returns_some_space():
    volume = Volume()
    volume.run(PAUSE_S + 60, writes=10_000, neighbor=ALL)
    assert volume.memory.is_robbed
    volume.take(-30 * MIB)
    volume.waited_s = 0
    volume.run(100, writes=MIB)
    assert volume.waited_s == 0


def test_a_growing_tree_gets_all_archives_and_the_precious_ones_last():
    volume = Volume()
    while volume.precious:
        volume.run(STEP_S, writes=10 * MIB)
        assert volume.precious == PRECIOUS or not volume.spare
    assert volume.waited_s == 0


def test_fast_writes_take_precious_files_only_for_what_they_need():
    volume = Volume(free=100 * MIB, spare=0)
    volume.run(10, writes=8 * MIB)
    assert (volume.precious, volume.waited_s) == (PRECIOUS, 0)


def test_a_write_that_keeps_waiting_gets_more_space():
    volume = Volume(free=20 * MIB, spare=0)
    while not volume.written:
        volume.run(STEP_S, writes=100 * MIB)
        assert volume.waited_s < 30
    assert PRECIOUS - volume.precious < 100 * MIB


def test_an_order_restores_the_reserve_and_no_more():
    volume = Volume()
    volume.take(ALL)
    volume.run(STEP_S, order=True)
    assert (volume.free, volume.precious) == (RESERVE + PROMISED, PRECIOUS)


@pytest.mark.parametrize("seed", range(50))
def test_no_neighbor_makes_the_server_lose_much_more_than_it_writes(seed):
    """`decide` checks its invariants at every step."""
    dice, volume = random.Random(seed), Volume()
    for _ in range(30):
        writes, neighbor = dice.choice([0, 1000, 20_000]), dice.choice([0, 0, MIB, ALL, -5 * MIB])
        volume.run(dice.choice([1, 10, 60]), writes, neighbor)
    assert volume.precious == PRECIOUS
    assert volume.lost <= volume.written + 6 * WORKING_MIN
