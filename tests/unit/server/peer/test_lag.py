"""Learners that lag are reported once, and once more when they keep up again."""

from __future__ import annotations

import math

from tests.faults.zab.hand import Hand
from zkd.server.peer.member.network.connector import FIRST_S, RetryDelay
from zkd.server.peer.member.reporting.lag import Behind, LagMonitor, behind
from zkd.zab.leading.learner_handler import LearnerHandler, PendingPing, TimedProposal


def link(conn: int, sid: int | None, sent: int, acked: int, since_ms: int | None) -> LearnerHandler:
    made = LearnerHandler(Hand(1).peer.state, conn)
    made.sid, made.sent, made.acked = sid, sent, acked
    if since_ms is not None:
        made.oldest = TimedProposal(acked + 1, since_ms)
    return made


def test_how_far_each_learner_is_behind() -> None:
    observer = link(3, 4, 9, 0, None)
    observer.observer = True
    links = [link(1, 1, 9, 9, None), link(2, 2, 9, 4, 600), observer, link(4, None, 0, 0, None)]
    assert behind(links, lambda conn: 100 * conn, 1000) == [
        Behind(1, 0, 0, 100),
        Behind(2, 5, 400, 200),
        Behind(4, 0, 0, 300),
    ]


def test_an_observer_is_behind_by_what_it_has_not_received_while_a_ping_waits() -> None:
    observer = link(3, 4, 0, 0, None)
    observer.observer, observer.read = True, 20
    observer.pings.append(PendingPing(0, 1000, 20))
    assert behind([observer], lambda conn: 0, 1100, 70) == [Behind(4, 0, 100, 0)]
    assert behind([observer], lambda conn: 0, 4000, 70) == [Behind(4, 50, 3000, 0)]


def test_who_lags_is_reported_once_and_once_more_when_in_step() -> None:
    monitor = LagMonitor(waiting_ms_max=500, bytes_max=1000)
    late, full, fine = Behind(1, 9, 501, 0), Behind(2, 0, 0, 1001), Behind(3, 9, 500, 1000)
    assert monitor.update([late, full, fine]) == ([late, full], [])
    assert monitor.update([late, full, fine]) == ([], [])
    assert monitor.update([Behind(1, 0, 0, 0), full]) == ([], [1])
    assert monitor.update([]) == ([], []), "a connection that has ended is reported otherwise"
    assert monitor.update([full]) == ([full], [])


def test_a_leader_that_sends_this_server_away_is_not_asked_again_at_once() -> None:
    retry_delay = RetryDelay(longest_s=0.5)
    assert retry_delay.pause_s(3) == 0
    pauses = []
    for _ in range(6):
        retry_delay.connected(3)
        pauses.append(retry_delay.pause_s(3))
    assert pauses == [FIRST_S, 0.1, 0.2, 0.4, 0.5, 0.5]
    assert retry_delay.pause_s(2) == 0, "another leader has done nothing"
    retry_delay.connected(2)
    assert (retry_delay.pause_s(2), retry_delay.pause_s(3)) == (FIRST_S, 0)
    retry_delay.kept()
    assert retry_delay.pause_s(2) == 0


def test_a_leader_that_cannot_take_this_server_is_asked_less_often() -> None:
    retry_delay = RetryDelay(longest_s=0.5, refused_s=5.0)
    for _ in range(10):
        retry_delay.connected(3)
    retry_delay.refused(3)
    assert retry_delay.pause_s(3) == 5.0
    retry_delay.kept()
    retry_delay.connected(3)
    assert retry_delay.pause_s(3) == FIRST_S


def test_a_leader_whose_snapshot_does_not_fit_is_asked_less_and_less_often() -> None:
    retry_delay, pauses = RetryDelay(longest_s=0.5), []
    for _ in range(7):
        retry_delay.connected(3)
        retry_delay.lacked_room()
        pauses.append(math.ceil(retry_delay.pause_s(3) / 5) * 5)
    assert pauses == [5, 10, 20, 40, 80, 120, 120]
    assert retry_delay.pause_s(2) == 0, "another leader may need to send no snapshot"


def test_a_follower_that_has_acknowledged_nothing_of_the_epoch_lags_by_its_proposals() -> None:
    joined = link(1, 1, 1025 << 32 | 2, 1 << 32 | 7, None)
    assert [one.txns for one in behind([joined], lambda conn: 0, 0)] == [2]
