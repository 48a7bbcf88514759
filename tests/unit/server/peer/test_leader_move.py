"""Handovers of the leadership: on request, before a stop, and to a preferred server."""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from member_support import Carriers, Loop

from tests.faults.zab.hand import Hand
from zkd.server.peer.member.coordination.leader_move import STARTING, LeaderMove, Preference
from zkd.server.peer.member.driver import Driver, nothing, now_ms
from zkd.telemetry import logs
from zkd.zab import outputs as o


class Place:
    """A server, and whether it has been stopped."""

    def __init__(self, *, leads: bool) -> None:
        self.loop: Any = Loop()
        self.stopped = 0
        driver = Driver(self.loop)
        move = LeaderMove(self.loop, logs.get("peer"), driver, lambda: leads, self._stop)
        carriers = Carriers()
        carriers[o.HandOverRefused] = move.on_refused
        driver.connect(carriers, stepped=nothing, settled=nothing, delivered=bool, holds=bool)
        self.driver, self.move = driver, move

    def _stop(self) -> None:
        self.stopped += 1


def test_a_server_that_does_not_lead_stops_at_once() -> None:
    place = Place(leads=False)
    place.move.stop()
    assert place.stopped == 1


def test_a_leader_stops_when_its_role_is_over_or_after_a_while() -> None:
    place = Place(leads=True)
    place.move.stop()
    place.move.stop()
    assert not place.stopped
    place.move.role_over()
    assert place.stopped == 1
    (late,) = place.loop.later
    late()
    assert place.stopped == 2


def test_the_end_of_a_role_alone_stops_nobody() -> None:
    place = Place(leads=True)
    place.move.role_over()
    assert not place.stopped


def test_why_a_wish_comes_to_nothing() -> None:
    place = Place(leads=True)
    place.move.request(2)
    assert place.move.refused == STARTING
    hand = Hand(3)
    hand.now = now_ms()
    hand.serve()
    place.driver.begin(hand.peer)
    place.move.request(9)
    assert place.move.refused
    assert place.move.refused != STARTING


def looks(*times: tuple[float, Collection[int]], leader: int = 1) -> list[int | None]:
    """What comes of looks at these times, with these followers in step; 3 is best, then 2."""
    preference = Preference()
    return [preference.choose((3, 2), leader, in_step, now, 10.0) for now, in_step in times]


def test_the_best_server_leads_after_it_has_kept_up_for_long_enough() -> None:
    assert looks((0, {2, 3}), (9, {2, 3}), (10, {2, 3})) == [None, None, 3]


def test_who_falls_behind_begins_anew() -> None:
    assert looks((0, {3}), (5, set()), (9, {3}), (18, {3}), (19, {3})) == [None] * 4 + [3]


def test_the_second_best_leads_while_the_best_is_away() -> None:
    assert looks((0, {2}), (10, {2})) == [None, 2]
    assert looks((0, {1}), (10, {1}), leader=2) == [None, None]
    assert looks((0, {1, 2}), (99, {1, 2}), leader=3) == [None, None]


def test_a_wish_that_came_to_nothing_is_repeated_after_the_same_time() -> None:
    assert looks((0, {3}), (10, {3}), (11, {3}), (20, {3})) == [None, 3, None, 3]
