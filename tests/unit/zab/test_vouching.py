"""A follower's request as proof of its leader's quorum: who vouches, and what that saves."""

from __future__ import annotations

from dataclasses import replace

import pytest
from role_support import NEW, configuration, reconfig
from test_early_commits import EARLY, Leading

from tests.faults.simulation.clients import Client
from tests.faults.zab.group import Group, membership, membership_of
from tests.faults.zab.hand import sent
from zkd.base.jute.quorum import Kind
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.settings import ZabSettings

SIDES = replace(EARLY, side_connections=True, reconfig_enabled=True)
SIDE = 100
"""A learner's side connection has this number plus its server ID."""
SYNC = (Kind.SYNC, 0)
ROUND_TRIP_MS = 100


def leading(members=None, *, without_side=(), **changes):
    leader = Leading(members, SIDES, **changes)
    for sid, handler in list(leader.peer.role.handlers.items()):
        if sid not in without_side:
            leader.feed(i.Accepted(SIDE + sid))
            leader.packets(SIDE + sid, (Kind.SIDE, 0, handler.side_offer(), None))
    return leader


def vouching(leader):
    """The learners whose reports are confirmed at once."""
    sids = [sid for sid, handler in leader.peer.role.handlers.items() if handler.side]
    answers = {sid: leader.packets(SIDE + sid, (Kind.PING, 7, b"", None)) for sid in sids}
    return {sid for sid in sids if (Kind.SYNC, 7) in sent(answers[sid], SIDE + sid)}


@pytest.mark.parametrize(
    ("members", "sids"),
    [
        (membership(3, 1), {1, 2}),
        (membership(4), set()),
        (
            replace(membership(4), groups={1: (1, 2, 3, 4)}, weights={1: 0, 2: 2, 3: 2, 4: 1}),
            {2, 4},
        ),
        (
            replace(
                membership(5),
                groups={1: (3,), 2: (1,), 3: (2, 4, 5)},
                weights=dict.fromkeys(range(1, 6), 1),
            ),
            {1},
        ),
    ],
    ids=["an observer", "four voters", "weights", "groups"],
)
def test_only_a_follower_that_completes_a_quorum_vouches(members, sids):
    leader = leading(members)
    others = set(members.servers) - {3}
    assert {sid for sid in others if SYNC in sent(leader.feed(i.LearnerSync(sid)), sid)} == sids
    assert vouching(leader) == sids


def test_a_voter_that_is_connected_as_an_observer_does_not_vouch():
    leader = leading()
    leader.peer.role.handlers[1].observer = True
    assert vouching(leader) == {2}


@pytest.mark.parametrize(("voters", "sids"), [((2, 3, 4), {2}), ((1, 2, 3, 4), set())])
def test_a_follower_must_complete_a_quorum_of_a_pending_configuration_too(voters, sids):
    leader = leading(membership(3, 1))
    leader.peer.role.handlers[4].observer = False  # it follows without a vote
    state = leader.peer.state
    state.configure(state.committed, replace(membership_of(voters), version=NEW + 1))
    assert vouching(leader) == sids


def test_a_follower_without_a_side_connection_sees_a_ping_before_its_answer():
    """Otherwise it would take the leader for Apache ZooKeeper, and send PINGs unasked."""
    leader = leading(without_side={1})
    assert sent(leader.feed(i.LearnerSync(1)), 1) == [(Kind.PING, NEW)]
    assert sent(leader.packets(1, (Kind.PING, NEW, b"", None)), 1) == [SYNC]


@pytest.mark.parametrize("without_side", [set(), {1}])
def test_each_answer_has_the_note_of_its_sync(without_side):
    leader, notes = leading(without_side=without_side), [b"first", None, b"third"]
    outputs = [one for note in notes for one in leader.feed(i.LearnerSync(1, note))]
    for _ in without_side:
        outputs += leader.packets(1, (Kind.PING, NEW, b"", None))
        outputs += leader.packets(1, (Kind.PING, NEW, b"", None))
    packets = [
        packet for one in outputs if isinstance(one, o.SendPackets) for packet in one.packets
    ]
    assert [data for kind, _, data, _ in packets if kind == Kind.SYNC] == notes


def test_a_vouched_sync_causes_no_other_packet():
    assert leading().feed(i.LearnerSync(1)) == [o.SendPackets(1, ((*SYNC, None, None),))]


@pytest.mark.parametrize("early", [True, False])
def test_a_vouched_sync_is_answered_between_the_commits_before_and_after_it(early):
    leader = leading(facts={"early_commits": early})
    for _ in range(2):
        leader.propose(b"body")
        assert leader.feed(i.LearnerSync(1)) == leader.feed(i.LearnerSync(1)) == []
    assert leader.peer.role.pending_syncs == 4
    first, second, third = ((Kind.COMMIT, NEW + counter) for counter in (1, 2, 3))
    wanted = [first, SYNC, SYNC, second, SYNC, SYNC, third]
    assert sent(leader.log_proposals(), 1) == (wanted if early else [])
    assert sent(leader.acknowledge(2, 1, 2, 3), 1) == ([] if early else wanted)
    assert leader.peer.role.pending_syncs == 0


def test_a_vouched_sync_behind_a_reconfiguration_is_answered_with_its_commit():
    leader = leading()
    leader.propose(reconfig(configuration(NEW + 1))[1])
    assert leader.feed(i.LearnerSync(1)) == []
    assert sent(leader.disk(), 1) == []
    assert sent(leader.acknowledge(2, 1), 1) == [(Kind.COMMIT_AND_ACTIVATE, NEW + 1), SYNC]


def test_a_request_of_a_connection_that_has_ended_is_dropped():
    leader = leading()
    leader.feed(i.Disconnected(1))
    assert (
        leader.feed(i.LearnerSync(1)) == leader.packets(SIDE + 1, (Kind.PING, 7, b"", None)) == []
    )


# ---- round trips, in simulated time


def distant(voters):
    """A group whose disks take no time, and a follower."""
    group = Group(voters, settings=ZabSettings(side_connections=True))
    group.identifying = group.committing_early = set(group.nodes)
    group.network.delay_ms = (ROUND_TRIP_MS // 2, ROUND_TRIP_MS // 2)
    group.disk_ms = dict.fromkeys(group.nodes, 0)
    group.start()
    assert group.run(10_000, group.all_serve)
    group.run(1000)
    return group, next(node for node in group.nodes.values() if node is not group.leader())


def round_trips(group, node, kind):
    """Until the node has another output of this kind."""
    began_ms, seen = group.now, len(node.outputs)
    assert group.run(1000, lambda: any(isinstance(one, kind) for one in node.outputs[seen:]))
    return (group.now - began_ms) / ROUND_TRIP_MS


@pytest.mark.parametrize(("voters", "trips"), [(3, 1), (5, 2)])
def test_the_round_trips_of_a_sync_and_of_a_confirmation(voters, trips):
    group, follower = distant(voters)
    follower.front.sync(Client(group, 1), 0)
    assert round_trips(group, follower, o.Synced) == trips
    follower.feed(i.ReportSessions(7))
    assert round_trips(group, follower, o.Confirmed) == trips


def test_syncs_and_writes_beside_each_other_take_one_round_trip():
    """A write leaves the leader half a round trip after its client has sent it."""
    group, follower = distant(3)
    for number in range(1, 31):
        if number % 2:
            group.write(b"body")
        else:
            follower.front.sync(Client(group, 1), group.history[-1][0] if group.history else 0)
        group.run(ROUND_TRIP_MS // 10)
        answered = sum(isinstance(one, o.Synced) for one in follower.outputs)
        assert (len(follower.applied), answered) == (
            max(0, number - 3) // 2,
            max(0, number - 9) // 2,
        )
