"""The figure of a wait, and the messages that carry it."""

from __future__ import annotations

import pytest

from tests.unit.zab.role_support import OLD, SYNC_LIMIT, TICK, Stepped, txns
from zkd.base.jute.election import ASK, OUT, TRIP_BYTES, Doubt, Trip, WaitReport, is_notification
from zkd.base.jute.quorum import BeatWaits, beat, read_beat, read_beat_waits
from zkd.zab.health import PATIENCE_MS, Wait, is_late
from zkd.zab.waits import Waits


def figure_after(waits_ms):
    wait = Wait(PATIENCE_MS)
    for n, wait_ms in enumerate(waits_ms):
        wait.sample(wait_ms, 200, 200 * n)
    return wait.figure_ms


@pytest.mark.parametrize(
    ("waits_ms", "figure_ms"),
    [
        pytest.param([200, 400, 600, 800, 1000, 0], 0, id="one stall of a second"),
        pytest.param(range(200, 2001, 200), 600, id="a stall that lasts"),
        pytest.param([300, 500, 0, 0] * 20, 300, id="stalls for half of the time"),
        pytest.param([900, 0, 0, 0] * 20, 0, id="stalls for a quarter of the time"),
        pytest.param([900] * 20 + [0] * 16, 0, id="a fault that is over"),
    ],
)
def test_a_figure_needs_a_third_of_the_recent_time(waits_ms, figure_ms):
    assert figure_after(waits_ms) == figure_ms


def test_one_long_pause_counts_for_its_whole_length():
    wait = Wait(PATIENCE_MS)
    wait.sample(2800, 3000, 3000)
    assert wait.figure_ms == 2800


@pytest.mark.parametrize(
    ("wait_ms", "others_ms", "late"),
    [(150, 0, False), (151, 0, True), (2000, 500, False), (2001, 500, True)],
)
def test_late_is_long_and_much_longer_than_elsewhere(wait_ms, others_ms, late):
    assert is_late(wait_ms, others_ms) is late


def test_a_heartbeat_with_waits_begins_as_one_without():
    waits = BeatWaits(300, 2, True)
    assert read_beat(beat(7, False, waits)) == (7, False)
    assert read_beat_waits(beat(7, False, waits)) == waits
    assert read_beat_waits(beat(7, False)) is None


@pytest.mark.parametrize(("kind", "is_large"), [(ASK, False), (OUT, True)])
def test_a_trip_is_taken_for_nothing_else(kind, is_large):
    trip = Trip(kind, 2, 1000, 5, 6)
    data = trip.encode()
    assert (Trip.read(data), len(data) == TRIP_BYTES) == (trip, is_large)
    assert (Doubt.read(data), is_notification(data)) == (None, False)
    assert Trip.read(data[:20]) is None


def test_a_wait_report_is_taken_for_nothing_else():
    data = WaitReport(20_000, 300).encode()
    assert (WaitReport.read(data), WaitReport.read(data[:-1])) == ((20_000, 300), None)
    assert (Doubt.read(data), Trip.read(data), is_notification(data)) == (None, None, False)


@pytest.mark.parametrize(
    ("blocked", "committed", "logged", "stalls"),
    [(True, 3, 3, True), (False, 3, 3, False), (False, 5, 4, True), (False, 5, 5, False)],
)
def test_a_disk_stalls_if_one_write_takes_longer_than_sync_limit(
    blocked, committed, logged, stalls
):
    state = Stepped(1).state
    waits = Waits(state)
    assert not waits.disk_stalled
    state.append(txns(OLD + 9))
    state.commit(OLD + committed)
    waits.time_disk(blocked=blocked)
    state.positions.log(OLD + logged)
    for elapsed_ms in (10 * SYNC_LIMIT, TICK, TICK, TICK, TICK - 1, 1, 1):  # a pause is one tick
        assert not waits.disk_stalled
        state.now_ms += elapsed_ms
        waits.time_disk(blocked=blocked)
    assert waits.disk_stalled == stalls
    state.positions.reset(OLD)
    waits.time_disk(blocked=False)
    assert not waits.disk_stalled


def test_an_idle_disk_is_not_timed():
    server = Stepped(1, committed=OLD + 3)
    waits = Waits(server.state)
    for ticks in range(8):
        server.at(ticks * TICK)
        waits.time_disk(blocked=ticks > 0)
        assert waits.disk_stalled == (ticks == 7)
