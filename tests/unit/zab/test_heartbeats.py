"""The timeout of one end of the heartbeats: what raises it, what lowers it, what does not count."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.harness.errors import raises
from zkd.base.jute.codec import Malformed
from zkd.base.jute.election import OVER, Doubt, WireNotification
from zkd.base.jute.neighbors import delay, read_delay
from zkd.base.jute.quorum import Kind, beat
from zkd.zab.heartbeats import REMEMBERED_MS, Heartbeats
from zkd.zab.settings import ZabSettings

SETTINGS = ZabSettings(heartbeat_timeout_ms=1000)
PERIOD_MS = SETTINGS.period_ms


class Line:
    """Two ends whose clocks differ, and the heartbeats on their way between them."""

    def __init__(self, one_way_ms=0, settings=SETTINGS):
        self.now = 0
        self.one_way_ms = one_way_ms
        self.here = Heartbeats(settings, 0)
        self.there = Heartbeats(settings, 77_000)
        self.under_way = []

    def run(self, ms, *, silent=False, busy=False):
        for _ in range(ms // 100):
            self.now += 100
            ends = ((self.here, self.now), (self.there, self.now + 77_000))
            for place, (end, now) in enumerate(ends):
                if self.now % PERIOD_MS == 0:
                    end.tick(now)
                    if not silent:
                        packet = end.packet(now, busy=busy)
                        self.under_way.append((self.now + self.one_way_ms, 1 - place, packet))
            while self.under_way and self.under_way[0][0] <= self.now:
                _, place, packet = self.under_way.pop(0)
                ends[place][0].received(packet, ends[place][1])

    @property
    def overdue(self):
        return self.here.overdue(self.now)


def test_a_calm_line_has_the_least_timeout():
    line = Line()
    line.run(5000)
    line.run(800, silent=True)
    assert (line.here.timeout_ms, line.overdue) == (1000, False)
    line.run(200, silent=True)
    assert line.overdue


def test_the_timeout_covers_four_round_trips():
    line = Line(one_way_ms=400)
    line.run(5000)
    assert line.here.timeout_ms == line.there.timeout_ms == 3200


def test_the_timeout_is_never_above_sync_limit():
    line = Line(one_way_ms=3000, settings=replace(SETTINGS, sync_limit=2))
    line.run(20_000)
    assert line.here.timeout_ms == 4000
    assert Heartbeats(replace(SETTINGS, heartbeat_timeout_ms=60_000), 0).timeout_ms == 10_000


def test_each_long_gap_doubles_the_timeout_at_most_and_is_forgotten():
    line = Line()
    for timeout_ms in (2000, 4000):
        line.run(6000, silent=True)
        line.run(1000)
        assert line.here.timeout_ms == timeout_ms
    line.run(REMEMBERED_MS)
    assert line.here.timeout_ms == 4000
    line.run(REMEMBERED_MS)
    assert line.here.timeout_ms == 1000


def test_time_in_which_this_process_did_not_run_does_not_count():
    line = Line()
    line.run(1000)
    line.now += 60_000
    assert not line.overdue
    line.run(400, silent=True)
    assert not line.overdue
    line.run(1000)
    assert line.here.timeout_ms <= 4 * 3 * PERIOD_MS


def test_an_announced_silence_is_not_suspicious_and_is_not_measured():
    line = Line()
    line.run(200, busy=True)
    line.run(5000, silent=True)
    assert not line.overdue
    line.run(1000)
    line.run(1000, silent=True)
    assert line.overdue


def test_a_short_beat_is_refused():
    with pytest.raises(Malformed, match=r"BEAT\D+3 bytes"):
        Heartbeats(SETTINGS, 0).received((Kind.BEAT, 0, b"abc", None), 0)


@pytest.mark.parametrize("sent_ms", [-1, -(1 << 63), (1 << 63) - 1])
def test_a_time_that_could_not_be_echoed_is_refused(sent_ms):
    with raises(Malformed, "BEAT", sent_ms):
        Heartbeats(SETTINGS, 0).received((Kind.BEAT, sent_ms, beat(-1, False), None), 0)


def test_a_delay_of_any_size_can_be_passed_on():
    assert read_delay(delay(read_delay(delay((1 << 63) - 1)) + 1000)) > 0


def test_a_doubt_and_a_notification_are_not_taken_for_each_other():
    doubt = Doubt(OVER, 255, 0x7FFFFFFF, 1 << 50)
    assert Doubt.read(doubt.encode()) == doubt
    assert WireNotification.read(doubt.encode()) is None
    assert Doubt.read(WireNotification(0, 1, 2, 3, 4).encode()) is None
