"""The learners of a leader taken together: main and side connections, quorums and disputes."""

from __future__ import annotations

from dataclasses import replace

import pytest
from role_support import (
    BEGAN,
    FINAL,
    INIT_LIMIT,
    MEMBERS,
    OLD,
    Stepped,
    Text,
    closed,
    configuration,
    to,
)

from zkd.base.jute import quorum
from zkd.base.jute.neighbors import delay, feeds
from zkd.base.jute.quorum import Kind
from zkd.zab import outputs as o
from zkd.zab.electing.lists import Served
from zkd.zab.faults import PeerFault
from zkd.zab.identities import NO_SHARED_ZXID
from zkd.zab.leading.learner_handler import HandlerPhase as Phase
from zkd.zab.leading.learners import Disputes, Learners, PhaseQuorum
from zkd.zab.progress import DiskMarks
from zkd.zab.quorum import verifier_of

SIDE = 11
PAIR = configuration(0, (1, 3), ())
GROWN = configuration(OLD + 3, (1, 2, 3, 4, 5), ())


class Connected(Stepped):
    """Server 3. The main connection of server N is N, and its side connection is 10 + N."""

    def __init__(self, **changes):
        super().__init__(3, **{"side_connections": True} | changes)
        self.learners, self.reports = Learners(self.state), []

    def add(self, conn, phase=Phase.LIVE, **facts):
        self.learners.accepted(conn)
        handler = self.learners.handlers[conn]
        handler.enter(phase)
        for name, value in ({"sid": conn} | facts).items():
            setattr(handler, name, value)
        return handler

    def hear(self, conn, *packets):
        """The outputs for the packets of a side connection; None for any other connection."""
        packets = [(*one, None, None)[:4] for one in packets]
        is_side = self.learners.received_on_side(conn, packets, lambda *r: self.reports.append(r))
        return self.taken() if is_side else None

    def open_side(self, conn, offer, *packets):
        self.learners.accepted(conn)
        return self.hear(conn, (Kind.SIDE, 0, offer), *packets)

    def with_side(self, sid, *packets, **facts):
        handler = self.add(sid, **facts)
        assert self.open_side(10 + sid, handler.side_offer(), *packets) == []
        return handler


# ---- main connections


def test_the_stream_goes_to_the_learners_that_were_sent_newleader():
    for phase in Phase:
        server = Connected(identity=FINAL)
        learners, is_fed = server.learners, phase.value >= Phase.SYNC.value
        follower, observer = (
            server.add(1, phase, identity=FINAL),
            server.add(4, phase, observer=True),
        )
        assert learners.forwarding(observers=False) == [follower] * is_fed
        assert learners.forwarding(observers=True) == [observer] * is_fed
        packet = (1, Kind.IDENTITY, NO_SHARED_ZXID, FINAL.text().encode())
        assert server.do(learners.announce_identity) == [packet] * is_fed


@pytest.mark.parametrize(
    ("facts", "departed", "acks"),
    [
        ({}, {1}, {}),
        ({"observer": True}, {1}, {1: 7}),
        ({"phase": Phase.SYNCED}, {1}, {1: 7}),
        ({"sid": 4}, set(), {1: 7}),
        ({"sid": None, "phase": Phase.INFO}, set(), {1: 7}),
    ],
)
def test_a_connection_that_has_ended_is_forgotten_with_its_acks(facts, departed, acks):
    server, packet = Connected(), (Kind.PING, 7, None, None)
    learners = server.learners
    server.add(1, **facts)
    learners.acks[1] = 7
    assert server.do(learners.send, 1, packet) == [(1, Kind.PING, 7)]
    for method in (learners.disconnected, learners.disconnected, learners.all_sent):
        assert server.do(method, 1) == server.do(learners.send, 1, packet) == []
    assert (learners.handlers, learners.departed, learners.acks) == ({}, departed, acks)


@pytest.mark.parametrize("dead", [False, True])
def test_a_connection_is_closed_when_it_is_replaced_or_overdue_or_the_role_ends(dead):
    server = Connected()
    learners = server.learners
    for sid in (1, 2, 4, 5):
        server.add(sid, Phase.SYNC)
    assert server.do(learners.reconnected, 1, dead=dead) == closed(1, dead=dead)
    server.at(INIT_LIMIT + 1), learners.all_sent(4), learners.all_sent(5)
    assert server.do(learners.drop_overdue) == [o.Close(2, Text("SYNC"), True)]
    assert server.do(learners.drop_all, "why", dead=dead) == [
        o.Close(n, "why", dead) for n in (4, 5)
    ]
    assert (learners.handlers, learners.departed) == ({}, {2})


def test_each_kind_of_transfer_has_its_limit():
    server = Connected(snap_syncs_max=2, diff_syncs_max=3)
    for kind, conns in ((Kind.SNAP, (1, 2)), (Kind.DIFF, (4, 5, 6))):
        for conn in conns:
            server.learners.check_throttle(kind), server.add(conn, sync=kind)
        with pytest.raises(PeerFault) as fault:
            server.learners.check_throttle(kind)
        assert str(fault.value) == Text(str(len(conns)), quorum.name(kind))


# ---- side connections


def test_a_side_connection_begins_with_an_unused_offer_to_a_serving_learner():
    server = Connected()
    early, handler = server.add(2, Phase.SYNCED), server.add(1)
    offer = handler.side_offer()
    server.learners.accepted(SIDE)
    assert server.hear(SIDE) is server.hear(SIDE, (Kind.PING, 0, offer)) is None
    assert server.hear(2, (Kind.SIDE, 0, offer)) is server.hear(99, (Kind.SIDE, 0, offer)) is None
    for wrong in (None, b"other", early.side_offer()):
        assert server.open_side(SIDE, wrong) == closed(SIDE)
    assert (server.open_side(SIDE, offer), server.open_side(12, offer)) == ([], closed(12))
    assert (handler.side, server.learners.sides) == (SIDE, {SIDE: handler})
    server.learners.disconnected(SIDE)
    assert (handler.side, server.learners.sides, [*server.learners.handlers]) == (None, {}, [2, 1])
    without_offers = Connected(side_connections=False)
    without_offers.add(1)
    assert without_offers.open_side(SIDE, None) == closed(SIDE)


@pytest.mark.parametrize(
    ("packets", "changes"),
    [
        ([(Kind.QUORUM_CHECK, 7), (Kind.QUORUM_CHECK, 6)], {"answered": 7}),
        ([(Kind.ACK, 7), (Kind.ACK, 6)], {"read": 7}),
        ([(Kind.FEEDS, 0, feeds([4, 5]))], {"feeds": (4, 5)}),
        ([(Kind.ROOM, 7, (99).to_bytes(8))], {"room": (7, 99)}),
        ([(Kind.BEAT, 0), (Kind.SNAP, 7)], {}),
    ],
)
def test_each_packet_of_a_side_connection_changes_one_fact(packets, changes):
    handler = Connected().with_side(1, *packets)
    facts = {"answered": 0, "read": 0, "feeds": (), "room": None, "heartbeats": None}
    assert {name: getattr(handler, name) for name in facts} == facts | changes


def test_sessions_are_touched_and_numbered_reports_confirmed_while_the_learner_is_connected():
    server, table = Connected(), quorum.touches({8: 9})
    server.with_side(1)
    assert server.hear(SIDE, (Kind.PING, 0, table), (Kind.PING, 6)) == [o.Touched(1, [(8, 9)])]
    server.learners.disconnected(1)
    assert (server.hear(SIDE, (Kind.PING, 7, table)), server.reports) == ([], [(SIDE, 6)])


def test_a_malformed_packet_ends_only_the_side_connection():
    server = Connected()
    handler = server.with_side(1)
    assert server.hear(SIDE, (Kind.ROOM, 7), (Kind.ACK, 7)) == closed(SIDE)
    assert (handler.side, handler.read, server.learners.handlers) == (None, 0, {1: handler})


def test_heartbeats_go_to_the_connected_learners_that_have_asked():
    server, beat = Connected(heartbeat_timeout_ms=1000), (Kind.BEAT, 7, quorum.beat(-1, False))
    learners = server.learners
    server.with_side(1, beat), server.with_side(4, beat, relayed=True)
    server.with_side(2), server.with_side(5, beat), learners.disconnected(5)
    assert learners.next_beat_ms <= BEGAN
    for conns, busy, relayed_only in (((11, 14), False, False), ((14,), True, True)):
        outputs = server.at(50).do(learners.beat, busy=busy, relayed_only=relayed_only)
        assert outputs == to(conns, (Kind.BEAT, 50, quorum.beat(57, busy)))
    assert learners.next_beat_ms == BEGAN + 50 + server.state.settings.period_ms


def test_a_commit_is_announced_with_the_marks_that_have_changed():
    server = Connected(identity=FINAL, progress=DiskMarks(FINAL.id, {1: OLD}))
    server.with_side(1), server.with_side(2), server.learners.disconnected(2)
    commit, marks = (SIDE, Kind.COMMIT, 7, delay(50)), (SIDE, Kind.MARKS, 0, quorum.marks({1: OLD}))
    for wanted in ([commit, marks, *closed(12)], [commit]):
        assert server.do(server.learners.announce_commit, 7, 50) == wanted


def test_a_mark_is_the_last_commit_that_a_serving_voter_has_logged():
    before = DiskMarks(FINAL.id, {2: 7, 9: 7})
    server = Connected(identity=FINAL, progress=before, seen=GROWN)
    server.add(2, observer=True), server.add(5, Phase.SYNCED)
    for sid, identity in ((1, FINAL), (4, None), (9, FINAL)):
        server.add(sid, identity=identity).send_history(OLD + 1, OLD + 1)
    after = DiskMarks(FINAL.id, {1: OLD + 1, 2: 7, 3: OLD + 2, 4: OLD})
    assert server.do(server.learners.mark_disks, OLD + 2) == [o.SaveProgress(after, False)]


# ---- quorums

MOVED = replace(MEMBERS, servers=MEMBERS.servers | {1: replace(GROWN.servers[5], id=1)})
OLD_DISK = {"identity": FINAL, "progress": DiskMarks(FINAL.id, rolled_back=True)}
DEMOTED = configuration(0, (2, 3), (1,))


@pytest.mark.parametrize(
    ("changes", "facts", "counted", "is_complete", "awaited"),
    [
        ({}, {}, {1}, True, ()),
        ({}, {"empty": True}, {1}, True, {2}),
        ({}, {"rolled_back": True}, {1}, True, {2}),
        (OLD_DISK, {}, {1}, True, {2}),
        ({"served": ()}, {"empty": True}, {1}, True, {2}),
        ({"members": MOVED}, {}, {1}, True, ()),
        ({"members": MOVED}, {"empty": True}, (), False, ()),
        ({"seen": GROWN}, {"empty": True}, {1}, False, {2, 4, 5}),
        ({"members": GROWN}, {"empty": True}, {1}, False, {2}),
        ({"seen": GROWN}, {"sid": 4, "observer": True}, {4}, False, ()),
        ({"members": DEMOTED}, {"observer": True}, {1}, False, ()),
        ({"served": [Served(DEMOTED, 1)]}, {"observer": True}, (), False, ()),
    ],
)
def test_an_answer_counts_by_the_member_lists(changes, facts, counted, is_complete, awaited):
    server = Connected(**changes)
    answers = PhaseQuorum(server.state, server.learners)
    outputs = server.do(answers.count, server.add(1, Phase.EPOCH, **facts))
    assert outputs == ([o.Warned(Text("1"))] if "empty" in facts and not counted else [])
    assert answers.tracker.acked == {3, *counted}
    assert (answers.is_complete(), answers.awaited()) == (is_complete, set(awaited))
    answers.restart()
    assert answers.tracker.acked == {3}


@pytest.mark.parametrize(
    ("members", "answer", "observer", "is_complete"),
    [
        (PAIR, "1", True, True),
        (PAIR, "1", False, False),
        (PAIR, "0", True, False),
        (PAIR, None, True, False),
        (replace(PAIR, groups={1: (1, 3)}), "1", True, False),
    ],
)
def test_the_oracle_replaces_the_only_follower_in_a_majority(
    members, answer, observer, is_complete
):
    server = Connected(members=members, served=())
    server.state.oracle = answer
    server.add(1, observer=observer)
    assert PhaseQuorum(server.state, server.learners).is_complete() is is_complete


@pytest.mark.parametrize(
    ("lists", "empty", "wiped"),
    [
        ([MEMBERS], {1}, set()),
        ([MEMBERS], {1, 2}, {1, 2}),
        ([MEMBERS, GROWN], {1, 2}, {1, 2}),
        ([GROWN], {1, 2}, set()),
    ],
)
def test_empty_voters_are_a_wiped_quorum_by_any_list_that_has_served(lists, empty, wiped):
    server = Connected(served=tuple(Served(members, 1) for members in lists))
    answers = PhaseQuorum(server.state, server.learners)
    for sid in (1, 2):
        answers.count(server.add(sid, Phase.EPOCH, empty=sid in empty))
    assert answers.wiped_quorum() == wiped


def test_a_dispute_is_open_until_its_commit_and_needs_equal_reports_of_every_quorum():
    disputes, verifiers = Disputes(), (verifier_of(MEMBERS),)
    disputes.record(1, 7, 0xA)
    asked = [disputes.is_open(sid, committed) for sid, committed in ((1, 6), (1, 7), (2, 6))]
    assert asked == [True, False, False]
    for zxid, digest, agrees in ((8, 0xA, False), (7, 0xB, False), (7, 0xA, True)):
        disputes.record(2, zxid, digest)
        assert disputes.has_quorum(2, verifiers) is agrees
    assert not disputes.has_quorum(2, (*verifiers, verifier_of(GROWN)))
