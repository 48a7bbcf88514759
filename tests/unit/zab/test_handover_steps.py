"""A transfer of the leadership alone: the choice of the successor, the probes and the deadlines."""

from __future__ import annotations

from dataclasses import replace

import pytest
from role_support import BEGAN, MEMBERS, NEW, OLD, SYNC_LIMIT, Stepped, Text, configuration, to

from zkd.base.jute.neighbors import Status
from zkd.base.jute.quorum import Kind, appoint
from zkd.zab import outputs as o
from zkd.zab.electing.votes import Vote
from zkd.zab.heartbeats import Heartbeats
from zkd.zab.leading.handover import (
    MOVE_WITHIN_MS,
    PROBE_MS,
    PROBE_ROUND_TRIPS,
    STOP_WITHIN_MS,
    LeadershipTransfer,
    SuccessorProbe,
)
from zkd.zab.leading.learner_handler import HandlerPhase
from zkd.zab.leading.learners import Learners

ROUND = 7
FIVE = configuration(OLD + 3, (1, 2, 3, 4, 5), ())
PROBE = o.AskNeighbor(2, Status(3))
WAITS = (None, [])


def chosen(successor):
    return (None, [(successor, Kind.REACH, successor)]) if successor else WAITS


class Handing(Stepped):
    """Server 3 hands over. Servers 1, 2, 4 and 5 are connected, and a higher ID has later acks.
    Each step returns the successor and the outputs."""

    def __init__(self, named=None, *, stays=True, heirs=(), strict=False, **changes):
        super().__init__(3, served=(), **changes)
        self.learners = learners = Learners(self.state)
        for sid in (1, 2, 4, 5):
            learners.accepted(sid)
            handler = learners.handlers[sid]
            handler.sid, handler.acked, learners.acks[sid] = sid, NEW + sid, NEW + sid
            handler.enter(HandlerPhase.LIVE)
        self.role = LeadershipTransfer(
            self.state, learners, named, ROUND, stays=stays, heirs=frozenset(heirs), strict=strict
        )

    def agree(self, sid):
        return self.role.answered(self.learners.handlers[sid]), self.taken()

    def reach(self, sid, candidate=2):
        return self.role.reached(sid, candidate), self.taken()

    def probe(self, sid, status):
        return self.role.probed(sid, status), self.taken()


def test_only_voters_with_a_weight_are_asked():
    weighted = replace(MEMBERS, groups={1: (1, 2, 3)}, weights={2: 0})
    for members, asked in ((MEMBERS, (1, 2)), (weighted, (1,))):
        leader = Handing(members=members)
        for handler in leader.learners.handlers.values():
            leader.role.ask(handler)
        assert leader.taken() == to(asked, (Kind.HAND_OVER, 0))


@pytest.mark.parametrize(
    ("how", "answers", "successor"),
    [
        ({}, (4, 1), 1),
        ({"named": 2}, (1, 2), 2),
        ({"named": 1, "stays": False}, (1, 2), 1),
        ({"stays": False}, (1, 2), 2),
        ({"stays": False}, (2, 1), 2),
        ({"stays": False, "heirs": {1}}, (1, 2), 1),
        ({"heirs": {2}}, (1,), 1),
        ({"heirs": {2}, "strict": True}, (1, 2), 2),
        ({"seen": FIVE}, (1, 4, 2), 2),
    ],
)
def test_the_last_answer_completes_a_quorum_with_the_best_successor(how, answers, successor):
    leader = Handing(**how)
    steps = [leader.agree(sid) for sid in answers]
    assert steps == [WAITS] * (len(answers) - 1) + [chosen(successor)]


def test_the_latest_ack_decides_and_not_the_id():
    leader = Handing(stays=False)
    leader.learners.handlers[1].acked = NEW + 9
    assert (leader.agree(2), leader.agree(1)) == (WAITS, chosen(1))


@pytest.mark.parametrize(("has_left", "successor"), [(True, None), (False, 1)])
def test_an_answer_lapses_with_the_connection_or_the_vote(has_left, successor):
    leader = Handing(members=FIVE)
    leader.agree(5)
    if has_left:
        leader.learners.disconnected(5)
    else:
        leader.state.configure(MEMBERS, None)
    assert leader.agree(1) == chosen(successor)


def test_the_successor_opens_its_port_and_then_a_quorum_connects():
    leader, reach = Handing(2, members=FIVE), (Kind.REACH, 2)
    assert leader.agree(1) == leader.probe(2, Status(2)) == WAITS
    assert leader.agree(2) == (None, to([2], reach))
    assert leader.reach(1) == leader.reach(2, candidate=1) == WAITS
    assert leader.tick(1) == []
    assert leader.reach(2) == (None, [*to([1], reach), PROBE])
    assert leader.agree(4) == (None, to([4], reach))
    assert leader.reach(4) == leader.probe(1, Status(1)) == leader.probe(2, None) == WAITS
    assert leader.role.unproven_successor() is None
    assert leader.probe(2, Status(2)) == (2, [])


def test_a_quorum_of_each_configuration_must_connect():
    leader = Handing(2, seen=FIVE)
    leader.agree(1), leader.agree(2), leader.reach(2)
    assert (leader.probe(2, Status(2)), leader.reach(1)) == (WAITS, (2, []))


def test_the_probes_pause_while_too_few_followers_agree():
    leader = Handing(2, members=FIVE)
    leader.agree(1), leader.agree(2), leader.learners.disconnected(1)
    assert leader.reach(2) == WAITS
    assert leader.agree(4) == (None, [(4, Kind.REACH, 2), PROBE])


def test_a_successor_that_has_left_is_not_appointed_although_a_quorum_reaches_it():
    leader = Handing(members=FIVE)
    leader.agree(1), leader.agree(2), leader.reach(2), leader.agree(4), leader.agree(5)
    leader.learners.disconnected(2), leader.taken()
    assert [leader.reach(sid) for sid in (1, 4, 5)] == [WAITS] * 3


def test_only_a_voters_answer_begins_the_probes_after_the_quorum_has_shrunk():
    leader = Handing(members=FIVE)
    leader.agree(1), leader.state.configure(MEMBERS, None), leader.taken()
    assert (leader.agree(4), leader.role.unproven_successor()) == (WAITS, None)
    assert leader.agree(2) == chosen(2)


def test_a_stopping_leader_does_not_probe():
    leader = Handing(stays=False)
    leader.agree(1), leader.agree(2)
    assert (leader.reach(2), leader.reach(1)) == ((None, [(1, Kind.REACH, 2)]), (2, []))


def test_without_a_proof_another_successor_is_preferred():
    leader = Handing()
    for sid in (2, 1):
        leader.agree(sid)
        assert leader.role.unproven_successor() == sid


def test_the_leaders_own_probe_is_repeated_after_each_failure_until_its_deadline():
    leader = Handing(2)
    leader.agree(2), leader.reach(2)
    for failed, ms, wanted in ((1, 1, []), (2, PROBE_MS - 1, [PROBE]), (2, PROBE_MS, [])):
        assert (leader.probe(failed, None), leader.tick(ms), leader.tick(ms)) == (WAITS, wanted, [])


def test_a_probe_succeeds_once_and_only_with_the_successors_answer():
    server = Stepped(3)
    probe = SuccessorProbe(server.state, 2)
    assert [probe.succeeds(sid, Status(sid)) for sid in (1, 2)] == [False, True]
    assert (server.taken(), server.do(probe.tick)) == ([PROBE], [])


@pytest.mark.parametrize(
    ("stays", "tick", "trip", "to_agree", "to_open", "to_connect"),
    [
        (True, 100, 1, MOVE_WITHIN_MS, 10 + PROBE_MS, 10 + PROBE_MS),
        (True, 3000, 500, 3000, 3010, 510 + 500 * PROBE_ROUND_TRIPS),
        (True, 1000, 900, 1000, 10 + PROBE_MS, 910 + SYNC_LIMIT),
        (False, 100, 20, 100, 100, 30 + 20 * PROBE_ROUND_TRIPS),
        (False, 1000, 400, STOP_WITHIN_MS, STOP_WITHIN_MS, 410 + 2 * STOP_WITHIN_MS),
    ],
)
def test_each_stage_has_a_deadline(stays, tick, trip, to_agree, to_open, to_connect):
    leader = Handing(2, stays=stays, tick_ms=tick)
    for ms, step, sid, deadline in (
        (5, leader.agree, 1, to_agree),
        (10, leader.agree, 2, to_open),
        (10 + trip, leader.reach, 2, to_connect),
        (to_connect, leader.reach, 1, to_connect),
    ):
        leader.at(ms), step(sid)
        assert leader.role.deadline_ms == BEGAN + deadline


def test_each_stage_has_its_own_reason_for_a_failure():
    leader = Handing(2, stays=False)
    reasons = [leader.role.failure()]
    for step, sid in ((leader.agree, 2), (leader.agree, 1), (leader.reach, 2)):
        step(sid), reasons.append(leader.role.failure())
    assert reasons == [Text("2"), Text(), Text("2"), Text("2")]
    assert (len(set(reasons)), Handing().role.failure()) == (4, reasons[1])
    assert ["firewall" in reason for reason in reasons] == [False, False, False, True]


def test_the_vote_goes_to_the_learners_that_are_known_to_run_zkd():
    leader = Handing()
    leader.learners.handlers[4].heartbeats = Heartbeats(leader.state.settings, BEGAN)
    leader.agree(1)
    assert leader.agree(5) == WAITS
    assert leader.role.appoint(1, NEW + 9, 2) == Vote(1, NEW + 9, ROUND, 2)
    assert leader.taken() == to((1, 4), (Kind.HAND_OVER, 0, appoint(1, NEW + 9, ROUND, 2)))
