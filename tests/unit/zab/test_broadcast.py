"""A leader's broadcast phase alone: the exact outputs of acks, commits, syncs and pings."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.faults.zab.group import membership, membership_of
from tests.faults.zab.rows import Rows
from zkd.base.jute.neighbors import read_delay
from zkd.base.jute.quorum import Kind, read_beat
from zkd.zab import outputs as o
from zkd.zab.electing.votes import Vote
from zkd.zab.heartbeats import Heartbeats
from zkd.zab.leading.broadcast import Broadcast
from zkd.zab.leading.learner_handler import HandlerPhase
from zkd.zab.leading.learners import Learners
from zkd.zab.progress import DiskMarks
from zkd.zab.settings import StoredState, ZabSettings
from zkd.zab.state import PeerState
from zkd.zab.zxid import COUNTER_MAX

E = 2 << 32
SETTINGS = ZabSettings(tick_ms=1001, init_limit=10, sync_limit=5, heartbeat_timeout_ms=1000)
SIDE = 11
"""The side connection of follower 1. A main connection has the number of its server."""


class Leading:
    """Server 3 leads epoch 2 with the observer 4 and the followers 1 and 2, since time 0."""

    def __init__(self, *, starts=True):
        stored, members = StoredState(3, 2, 2, 0, 0), membership(3, 1)
        self.state = PeerState(stored, SETTINGS, Rows(), members, None, ())
        self.learners = Learners(self.state)
        self.broadcast, self.handlers = Broadcast(self.state, self.learners), self.learners.handlers
        for sid in (4, 1, 2):
            self.learners.accepted(sid)
            handler = self.handlers[sid]
            handler.sid, handler.observer, handler.heard_ms = sid, sid == 4, 0
            handler.enter(HandlerPhase.LIVE)
        self.learners.acks.update({1: E, 2: E})
        self.learners.sides[SIDE], self.handlers[1].side = self.handlers[1], SIDE
        if starts:
            self.broadcast.begin_epoch(2)
            self.broadcast.start()

    def taken(self):
        """The outputs since the last call, with a packet as (connection, kind, zxid, data)."""
        outputs, self.state.out = self.state.out, []
        return [
            (output.conn, *output.packets[0][:3]) if isinstance(output, o.SendPackets) else output
            for output in outputs
        ]

    def propose(self, count=1):
        first = self.broadcast.proposed + 1
        assert self.broadcast.propose([(zxid, b"body") for zxid in range(first, first + count)])
        return self.taken()

    def commit(self, zxid, sids=(1, 3)):
        self.taken()
        for sid in sids:
            self.broadcast.acknowledge(sid, zxid)
        if 3 in sids:
            self.state.positions.log(zxid)
        return self.broadcast.commit()

    def answer(self, sid, check):
        self.taken()
        self.handlers[sid].answered = check
        self.broadcast.ask_quorum()
        return self.taken()

    def beats(self):
        """Whether each heartbeat since the last call has announced long work."""
        packets = [one for one in self.taken() if isinstance(one, tuple)]
        return [read_beat(data)[1] for _, kind, _, data in packets if kind == Kind.BEAT]


@pytest.fixture
def leader():
    return Leading()


def commits(first, last):
    txns = [(zxid, b"body") for zxid in range(E + first, E + last + 1)]
    return [o.SendCommits([1, 2], E + first, E + last), o.SendInforms([4], txns)]


def synced(conn, tag=0):
    return conn, Kind.SYNC, tag, None


def check(number, proposed=E):
    return [(SIDE, Kind.QUORUM_CHECK, number, None), (2, Kind.PING, proposed, None)]


# ---- proposals and commits


def test_a_commit_ahead_of_the_leaders_disk_is_no_backlog(leader):
    leader.propose(3), leader.commit(E + 1, sids=(1, 2))
    assert leader.broadcast.uncommitted_bytes() == 2 * len(b"body")


def test_only_a_higher_ack_counts_and_proposals_extend_the_history(leader):
    leader.propose(2)
    answers = [leader.broadcast.acknowledge(1, E + counter) for counter in (2, 2, 1)]
    assert (answers, leader.learners.acks[1]) == ([True, False, False], E + 2)
    assert leader.broadcast.history().last() == E + 2


def test_the_last_zxid_of_an_epoch_is_never_proposed(leader):
    end = E | COUNTER_MAX
    leader.broadcast.proposed = end - 2
    assert leader.broadcast.propose([(end - 1, b"a"), (end, b"b")]) is False
    assert (leader.broadcast.proposed, leader.broadcast.bodies) == (end - 1, {end - 1: b"a"})


@pytest.mark.parametrize(("voters", "successor"), [((1, 2, 3), 3), ((1, 2), 2)])
@pytest.mark.parametrize("acked", [3, 4])
def test_a_reconfig_is_committed_by_itself_and_may_end_the_role(leader, voters, successor, acked):
    leader.propose(4)
    after = replace(membership_of(voters, (4,)), version=E + 3)
    leader.state.configure(leader.state.committed, after)
    leader.broadcast.sync(None, 7), leader.answer(1, 1), leader.answer(2, 1)
    leader.broadcast.syncs[0].zxid = E + 3
    vote = leader.commit(E + acked, (1, 2, 3))
    assert vote == (None if successor == 3 else Vote(2, E + 3, 0, 2))
    named = successor.to_bytes(8, "big")
    wanted = [*commits(1, 2), o.Committed(E + 2)]
    wanted += [(conn, Kind.COMMIT_AND_ACTIVATE, E + 3, named) for conn in (1, 2)]
    wanted += [(4, Kind.INFORM_AND_ACTIVATE, E + 3, named + b"body")]
    wanted += [o.ConfigurationActivated(after), o.Committed(E + 3), o.Synced(7, E + 3)]
    wanted += [*commits(4, 4), o.Committed(E + 4)] if (successor, acked) == (3, 4) else []
    assert [one for one in leader.taken() if not isinstance(one, o.SaveLists)] == wanted


def test_a_leader_that_stays_a_voter_stays_leader_although_others_are_ahead(leader):
    leader.propose()
    leader.state.configure(leader.state.committed, replace(membership(3), version=E + 1))
    assert leader.commit(E + 1, (1, 2)) is None
    assert leader.taken()[0] == (1, Kind.COMMIT_AND_ACTIVATE, E + 1, (3).to_bytes(8, "big"))


# ---- syncs and reports


def test_a_sync_that_awaits_the_leaders_disk_is_not_lost_before_a_later_one(leader):
    for tag in (7, 8):
        leader.propose(), leader.broadcast.sync(None, tag)
    leader.commit(E + 1, sids=(1, 2)), leader.answer(1, 1)
    leader.state.positions.log(E + 1), leader.broadcast.deliver()
    assert leader.taken() == [o.Committed(E + 1), o.Synced(7, E + 1)]


def test_a_learners_sync_is_answered_between_the_commits_before_and_after_it(leader):
    leader.handlers[1].side = None
    leader.broadcast.sync(1, 0)
    for conn in (2, None, 1, 2):
        leader.propose()
        leader.broadcast.sync(conn, 7)
    leader.commit(E + 3, (1, 2))
    assert leader.taken() == [synced(1), *commits(1, 1), synced(2), *commits(2, 3)]
    pings = [(conn, Kind.PING, E + 4, None) for conn in (1, 2)]
    assert leader.answer(1, 1) == pings, "the commit of its own zxid proves nothing"
    assert leader.answer(1, 2) == [synced(1)], "a learner does not wait for the leader's disk"


def test_a_report_is_confirmed_by_a_check_that_began_after_it(leader):
    leader.learners.sides[14] = leader.handlers[4]
    leader.broadcast.report(None, 7)
    assert leader.taken() == check(1)
    leader.broadcast.report(14, 8), leader.broadcast.report(99, 9)
    assert leader.taken() == leader.answer(4, 1) == []
    assert leader.answer(1, 1) == [*check(2), o.Confirmed(7)]
    assert leader.answer(2, 2) == [synced(14, 8)]


def test_a_voter_that_is_connected_as_an_observer_proves_no_quorum(leader):
    leader.handlers[1].observer = True
    leader.broadcast.report(None, 7)
    assert leader.answer(1, 1) == []
    leader.state.now_ms = leader.handlers[1].heard_ms = 50
    assert leader.broadcast.quorum_heard_ms() == 0


# ---- signs of life


def test_heartbeats_leave_with_a_proposal_when_due_and_announce_long_work_until_a_tick(leader):
    broadcast, state = leader.broadcast, leader.state
    leader.handlers[1].heartbeats = Heartbeats(SETTINGS, 0)
    for _ in range(2):
        broadcast.propose([(broadcast.proposed + 1, b"")])
    assert leader.beats() == [False]
    broadcast.announce_long_work(E + 2), broadcast.announce_long_work(E + 2)
    state.now_ms += SETTINGS.period_ms
    broadcast.beat_if_due(), broadcast.tick_heartbeats()
    state.now_ms += SETTINGS.period_ms
    broadcast.beat_if_due()
    assert leader.beats() == [True, True, False, False]
    for zxid in (E + 1, E + 2):
        assert broadcast.has_long_work()
        leader.commit(zxid)
    assert not broadcast.has_long_work()


@pytest.mark.parametrize("excuse", ["", "observer", "no heartbeats", "long work", "reconfig"])
def test_a_leader_is_cut_off_after_a_quorum_was_silent_for_two_timeouts(leader, excuse):
    for sid in (1, 2):
        leader.handlers[sid].heartbeats = Heartbeats(SETTINGS, 0)
    leader.handlers[2].observer = excuse == "observer"
    if excuse == "no heartbeats":
        leader.handlers[2].heartbeats = None
    elif excuse == "long work":
        leader.broadcast.announce_long_work(E + 1)
    elif excuse == "reconfig":
        leader.state.configure(leader.state.committed, replace(membership(5), version=E + 1))
    while leader.state.now_ms < 2 * leader.handlers[1].heartbeats.timeout_ms:
        assert leader.broadcast.is_cut_off() is False
        leader.state.now_ms += SETTINGS.period_ms
        leader.broadcast.tick_heartbeats()
    assert leader.broadcast.is_cut_off() is (not excuse)


def test_a_new_leader_has_no_long_work_and_may_ping_at_once():
    leader = Leading(starts=False)
    leader.broadcast.tick_pings()
    assert (leader.broadcast.has_long_work(), leader.taken()[0]) == (False, (4, Kind.PING, 0, None))


def ages(leader, now_ms):
    """Tick, and return the age of the data that the leader has announced, if it has."""
    leader.state.now_ms = now_ms
    leader.broadcast.tick_pings()
    announced = [one for one in leader.taken() if isinstance(one, tuple) and one[0] == SIDE]
    assert all(one[1:3] == (Kind.COMMIT, E) for one in announced)
    return [read_delay(one[3]) for one in announced]


def test_pings_leave_twice_a_tick_with_the_age_of_the_last_quorum(leader):
    leader.state.progress = DiskMarks()
    leader.handlers[1].heard_ms = 100
    assert [ages(leader, now_ms) for now_ms in (499, 500, 999, 1000)] == [[], [400], [], [900]]
    assert leader.state.marks.keys() == {1, 2, 3}


@pytest.mark.parametrize(("now_ms", "age_ms"), [(5005, 5005), (5006, 0)])
def test_a_quorum_that_was_heard_before_the_sync_limit_gives_no_age(leader, now_ms, age_ms):
    leader.state.mark(E + 9, 1)  # a commit that is not visible here
    assert ages(leader, now_ms) == [age_ms]


def test_a_follower_that_is_late_with_an_ack_is_reset(leader):
    leader.propose()
    leader.state.now_ms = SETTINGS.sync_ms + 1
    leader.broadcast.tick_pings()
    closes = [(one.conn, one.dead) for one in leader.taken() if isinstance(one, o.Close)]
    assert closes == [(1, True), (2, True), (SIDE, False)]
