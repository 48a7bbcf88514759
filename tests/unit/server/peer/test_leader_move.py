"""Who wants another leader, and when a server that is to stop may stop."""

from __future__ import annotations

from typing import Any

from member_support import Carriers, Loop

from tests.faults.zab.hand import Hand
from zkd.server.peer.member.driver import Driver, nothing, now_ms
from zkd.server.peer.member.leader_move import LeaderMove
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
        driver.connect(carriers, stepped=nothing, settled=nothing, delivered=bool)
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
    assert place.move.refused == "this server is still starting"
    hand = Hand(3)
    hand.now = now_ms()
    hand.serve()
    place.driver.begin(hand.peer)
    place.move.request(9)
    assert place.move.refused
    assert place.move.refused != "this server is still starting"
