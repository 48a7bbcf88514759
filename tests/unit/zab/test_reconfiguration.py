"""Reconfigurations and handovers, step by step: who has to agree, and who leads then.

docs/development/quorum-protocol.md 13.4 and 14.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.faults.zab.bodies import reconfiguration
from tests.faults.zab.group import membership, membership_of
from tests.faults.zab.hand import (
    SETTINGS as BY_HAND,
)
from tests.faults.zab.hand import (
    Hand,
    ack_epoch,
    bare,
    leader_info,
    leader_of_two,
    new_leader,
    of,
    sent,
)
from tests.faults.zab.rows import rows, z
from tests.harness.errors import raises
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.base.jute.neighbors import Status
from zkd.base.jute.quorum import Kind, Packet, appoint
from zkd.config.servers import Membership, PeerAddress
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.votes import Notification, ServerState
from zkd.zab.faults import PeerFault
from zkd.zab.leading.handover import PROBES
from zkd.zab.peer import QuorumPeer
from zkd.zab.reconfiguration import last_configuration, next_leader, stays_leader
from zkd.zab.settings import StoredState, ZabSettings

SETTINGS = ZabSettings(tick_ms=1000, reconfig_enabled=True)
OLD = replace(membership(3), version=z("1:0"))


def leading(*followers: int) -> Hand:
    """Server 3 in epoch 2 with followers on the connections of their numbers."""
    hand = Hand(3, rows("1:1-2"), accepted=1, current=1, members=OLD, settings=SETTINGS)
    hand.serve(followers[0], followers[0])
    for sid in followers[1:]:
        hand.join(sid, sid, accepted=2)
        hand.packets(sid, ack_epoch(z("1:2"), -1))
        hand.packets(sid, bare(Kind.ACK, z("2:0")))
    return hand


def propose(hand: Hand, members: Membership) -> list[o.Output]:
    zxid = hand.peer.next_zxid
    assert zxid is not None
    return hand.propose(reconfiguration(zxid, members))


def ack(hand: Hand, sid: int, zxid: str) -> list[o.Output]:
    return hand.packets(sid, bare(Kind.ACK, z(zxid)))


def packet_to(outputs: list[o.Output], sid: int, kind: int) -> Packet:
    packets = [p for out in of(outputs, o.SendPackets) if out.conn == sid for p in out.packets]
    (found,) = [packet for packet in packets if packet[0] == kind]
    return found


# ---- the leader


def test_a_configuration_is_kept_before_it_goes_to_the_log() -> None:
    outputs = propose(leading(1, 2), membership_of([1, 2, 3, 4]))
    kinds = [type(output) for output in outputs]
    assert kinds.index(o.ConfigurationSeen) < kinds.index(o.Append)


def test_both_configurations_need_their_quorum() -> None:
    hand = leading(1, 2, 4, 5)
    propose(hand, membership_of([3, 4, 5]))
    hand.disk()
    assert of(ack(hand, 4, "2:1"), o.ConfigurationActivated) == [], "only 3 of the old one"
    activated = of(ack(hand, 1, "2:1"), o.ConfigurationActivated)
    assert {one.membership.version for one in activated} == {z("2:1")}


def test_afterwards_the_new_configuration_alone_decides() -> None:
    hand = leading(1, 2, 4, 5)
    propose(hand, membership_of([3, 4, 5]))
    hand.disk()
    ack(hand, 1, "2:1")
    ack(hand, 4, "2:1")
    hand.propose(b"next")
    hand.disk()
    assert of(ack(hand, 1, "2:2") + ack(hand, 2, "2:2"), o.Committed) == []
    assert of(ack(hand, 5, "2:2"), o.Committed) == [o.Committed(z("2:2"))]


def test_learners_hear_who_leads_from_now_on() -> None:
    hand = leading(1, 2)
    hand.join(9, 9, accepted=2, kind=Kind.OBSERVER_INFO)
    hand.packets(9, ack_epoch(z("1:2"), -1))
    hand.packets(9, bare(Kind.ACK, z("2:0")))
    body = reconfiguration(z("2:1"), membership_of([1, 2, 3], [9]))
    hand.propose(body)
    hand.disk()
    outputs = ack(hand, 1, "2:1")
    three = (3).to_bytes(8, "big")
    commit = (Kind.COMMIT_AND_ACTIVATE, z("2:1"), three, None)
    assert packet_to(outputs, 1, Kind.COMMIT_AND_ACTIVATE) == commit
    inform = (Kind.INFORM_AND_ACTIVATE, z("2:1"), three + body, None)
    assert packet_to(outputs, 9, Kind.INFORM_AND_ACTIVATE) == inform


def test_a_leader_that_is_removed_names_the_follower_that_has_most_and_leaves() -> None:
    hand = leading(1, 2)
    propose(hand, membership_of([1, 2]))
    hand.propose(b"behind it")
    hand.disk()
    ack(hand, 1, "2:1")
    outputs = hand.packets(2, bare(Kind.ACK, z("2:1")), bare(Kind.ACK, z("2:2")))
    assert of(outputs, o.RoleChanged) == [
        o.RoleChanged(ServerState.LOOKING),
        o.RoleChanged(ServerState.FOLLOWING, 2),
    ]


def test_what_is_behind_a_reconfiguration_that_ends_the_leader_is_not_committed_by_it() -> None:
    hand = leading(1, 2)
    propose(hand, membership_of([1, 2]))
    hand.propose(b"behind it")
    hand.disk()
    outputs = hand.packets(1, bare(Kind.ACK, z("2:1")), bare(Kind.ACK, z("2:2")))
    outputs += hand.packets(2, bare(Kind.ACK, z("2:1")), bare(Kind.ACK, z("2:2")))
    assert of(outputs, o.Committed)[-1] == o.Committed(z("2:1"))
    assert (Kind.COMMIT, z("2:2")) not in sent(outputs, 1)


def test_a_configuration_needs_a_quorum_that_is_up_to_date() -> None:
    hand = leading(1)
    assert hand.peer.has_synced(membership_of([1, 2, 3]))
    assert not hand.peer.has_synced(membership_of([1, 4, 5]))
    assert not hand.peer.has_synced(membership_of([4]))


# ---- who leads


def test_the_leader_stays_where_it_votes_under_the_same_address() -> None:
    new = membership_of([1, 3])
    assert next_leader(3, OLD, new, {1: 9, 3: 5}) == 3
    moved = replace(new.servers[3], addresses=(PeerAddress("elsewhere", 2888, 3888),))
    after = replace(new, servers={1: new.servers[1], 3: moved})
    assert not stays_leader(3, OLD, after)
    assert next_leader(3, OLD, after, {1: 9, 3: 5}) == 1


def test_the_only_voter_follows_itself_to_its_new_address() -> None:
    line = replace(OLD.servers[3], addresses=(PeerAddress("elsewhere", 2888, 3888),))
    assert next_leader(3, OLD, Membership({3: line}), {3: 5}) == 3


# ---- the learner


def following() -> Hand:
    hand = Hand(1, rows("1:1-2"), accepted=1, current=1, members=OLD, settings=SETTINGS)
    hand.learn(3)
    hand.packets(1, (Kind.LEADER_INFO, z("2:0"), (0x10000).to_bytes(4, "big"), None))
    hand.disk()
    hand.packets(1, bare(Kind.DIFF, z("1:2")), new_leader(2, OLD))
    hand.disk()
    hand.packets(1, bare(Kind.UP_TO_DATE))
    assert hand.peer.serving
    return hand


def reconfigured(hand: Hand, members: Membership, leader: int) -> list[o.Output]:
    hand.packets(1, (Kind.PROPOSAL, z("2:1"), reconfiguration(z("2:1"), members), None))
    hand.disk()
    data = leader.to_bytes(8, "big")
    return hand.packets(1, (Kind.COMMIT_AND_ACTIVATE, z("2:1"), data, None))


def test_a_follower_that_keeps_leader_and_role_goes_on_serving() -> None:
    hand = following()
    outputs = reconfigured(hand, membership_of([1, 2, 3, 4]), 3)
    assert of(outputs, o.ConfigurationActivated)
    assert of(outputs, o.Committed) == [o.Committed(z("2:1"))]
    assert hand.peer.serving


@pytest.mark.parametrize(
    ("members", "leader", "role"),
    [
        (membership_of([1, 2]), 2, ServerState.FOLLOWING),
        (membership_of([1, 2]), 1, ServerState.LEADING),
        (membership_of([2, 3], [1]), 3, ServerState.OBSERVING),
    ],
)
def test_a_follower_takes_its_new_place_without_an_election(
    members: Membership, leader: int, role: ServerState
) -> None:
    outputs = reconfigured(following(), members, leader)
    assert [one.role for one in of(outputs, o.RoleChanged)] == [ServerState.LOOKING, role]


def test_a_server_that_is_removed_stays_as_a_follower_without_a_vote() -> None:
    hand = following()
    reconfigured(hand, membership_of([2, 3]), 3)
    assert hand.peer.serving


# ---- what a server keeps


def peer_with(*runs: str, seen: Membership) -> QuorumPeer:
    log = rows(*runs)
    standing = StoredState(1, 2, 2, log.last() or 0, z("1:2"))
    return QuorumPeer(standing, SETTINGS, log, OLD, seen)


def test_a_configuration_counts_after_a_crash_only_if_its_transaction_is_in_the_log() -> None:
    seen = replace(membership(5), version=z("2:4"))
    assert peer_with("1:1-2", "2:1-4", seen=seen).state.last_seen == seen
    assert peer_with("1:1-2", "2:1-3", seen=seen).state.last_seen == OLD


def test_a_reconfiguration_in_the_history_proves_that_the_one_before_is_committed() -> None:
    state = peer_with("1:1-2", seen=OLD).state
    zxids = (z("2:1"), z("2:2"), z("2:3"))
    state.append([(zxid, reconfiguration(zxid, membership(n))) for n, zxid in enumerate(zxids, 4)])
    assert (state.committed.version, state.last_seen.version) == zxids[1:]


def syncing_with_a_logged_reconfiguration(head: int) -> Hand:
    """Server 1 has logged one at 2:1, and awaits NEWLEADER of epoch 3. A snapshot lacks 2:1."""
    hand = following()
    hand.packets(1, (Kind.PROPOSAL, z("2:1"), reconfiguration(z("2:1"), membership(4)), None))
    hand.disk()
    hand.feed(i.Disconnected(1, "reset"))
    hand.learn(2, conn=2)
    hand.packets(2, leader_info(3))
    hand.disk()
    hand.packets(2, bare(head, z("1:2" if head == Kind.SNAP else "2:1")))
    if head == Kind.SNAP:
        hand.feed(i.SnapshotReceived(z("1:2")))
    return hand


@pytest.mark.parametrize(("head", "committed"), [(Kind.DIFF, "2:1"), (Kind.SNAP, "1:0")])
def test_a_later_configuration_in_newleader_commits_only_what_the_leader_has(
    head: int, committed: str
) -> None:
    hand = syncing_with_a_logged_reconfiguration(head)
    hand.packets(2, new_leader(3, replace(membership(5), version=z("3:1"))))
    assert hand.peer.state.committed.version == z(committed)


def test_a_reconfiguration_behind_a_snapshot_is_not_skipped() -> None:
    hand = syncing_with_a_logged_reconfiguration(Kind.SNAP)
    hand.packets(2, (Kind.PROPOSAL, z("3:1"), reconfiguration(z("3:1"), membership(5)), None))
    hand.packets(2, new_leader(3, replace(membership(6), version=z("3:2"))))
    state = hand.peer.state
    assert (state.committed.version, state.last_seen.version) == (z("3:1"), z("3:2"))


def test_a_configuration_stays_stored_while_a_snapshot_replaces_its_transaction() -> None:
    """After a crash the old log is back, and this server may commit it as the leader."""
    hand = syncing_with_a_logged_reconfiguration(Kind.SNAP)
    outputs = hand.packets(2, new_leader(3, OLD))
    assert of(outputs, o.InstallSnapshot)
    assert not of(outputs, o.ConfigurationSeen)
    assert hand.peer.state.last_seen == OLD


def test_a_transaction_that_says_reconfiguration_and_has_none_is_a_fault() -> None:
    good = reconfiguration(z("2:1"), membership(3))
    assert last_configuration([(z("2:1"), good), (z("2:2"), b"short")]) == replace(
        membership(3), version=z("2:1")
    )
    assert last_configuration([(z("2:1"), b"x" * 40)]) is None
    for bad, fact in ((good[:40], 36), (good.replace(b"server.1", b"serves.1"), "serves.1")):
        with raises(PeerFault, "200000001", fact):
            last_configuration([(z("2:1"), bad)])
    with raises(PeerFault, "version"):
        last_configuration([(z("2:2"), good)])


def test_a_reconfiguration_counts_that_comes_again_behind_a_truncation() -> None:
    """The leader drops it from this server's log, and proposes it before the disk has answered."""
    seen = replace(membership(5), version=z("2:4"))
    state = peer_with("1:1-2", "2:1-4", seen=seen).state
    state.truncate(z("2:3"))
    assert state.last_seen == OLD
    state.append([(z("2:4"), reconfiguration(z("2:4"), membership(5)))])
    state.truncated(z("2:3"))
    assert state.last_seen == seen


# ---- handovers

OURS = EnsembleIdentity("a" * 16, settled=True)
ANSWER = bare(Kind.HAND_OVER, 0)
PROMPT = replace(BY_HAND, election=replace(BY_HAND.election, brief_ms=20))


def follower(**more) -> Hand:
    """Server 1 follows 3 over connection 1, in epoch 1, and serves."""
    hand = Hand(1, **more)
    hand.learn(3)
    hand.packets(1, leader_info(1))
    hand.disk()
    hand.packets(1, bare(Kind.DIFF, 0), new_leader(1))
    hand.disk()
    hand.packets(1, bare(Kind.UP_TO_DATE))
    assert hand.peer.serving
    return hand


def vote_for(leader: int) -> Packet:
    return Kind.HAND_OVER, 0, appoint(leader, 1 << 32, 10, 1), None


def test_a_leader_asks_tells_who_has_answered_and_follows() -> None:
    hand = leader_of_two()
    asked = hand.feed(i.HandOver(1))
    assert sent(asked, 1) == sent(asked, 2) == [(Kind.HAND_OVER, 0)]
    hand.packets(1, ANSWER, bare(Kind.REACH, 1))
    outputs = hand.feed(i.NeighborAnswered(1, Status(1)))
    assert sent(outputs, 1) == [(Kind.HAND_OVER, 0)]
    assert sent(outputs, 2) == []  # it may be Apache ZooKeeper's, and looks for a leader itself
    outputs += hand.disk()
    roles = [(one.role, one.leader) for one in of(outputs, o.RoleChanged)]
    assert roles == [(ServerState.LOOKING, None), (ServerState.FOLLOWING, 1)]
    assert of(outputs, o.Connect) == [o.Connect(1)]


def test_without_the_wanted_servers_answer_it_goes_on_leading() -> None:
    hand = leader_of_two()
    hand.feed(i.HandOver(1))
    hand.packets(2, ANSWER)
    (refused,) = of(hand.tick(1001), o.HandOverRefused)
    assert "server 1" in refused.reason
    assert hand.peer.serving


def test_a_leader_that_stops_needs_a_quorum_of_the_others() -> None:
    hand = leader_of_two()
    hand.feed(i.HandOver(None, stays=False))
    hand.packets(1, ANSWER)
    assert hand.peer.serving
    hand.packets(2, ANSWER)
    hand.packets(1, bare(Kind.REACH, 1))
    outputs = hand.packets(2, bare(Kind.REACH, 1))
    assert sent(outputs, 1) == sent(outputs, 2) == [(Kind.HAND_OVER, 0)]
    assert not hand.peer.serving


@pytest.mark.parametrize("change", ["disconnected", "removed"])
def test_an_answer_counts_only_while_its_server_can_take_over(change: str) -> None:
    hand = leading(1, 2, 4)
    propose(hand, membership_of([2, 3, 4]))
    hand.disk()
    hand.feed(i.HandOver(1))
    hand.packets(1, ANSWER)
    if change == "disconnected":
        hand.feed(i.Disconnected(1, "reset"))
    else:
        assert of(ack(hand, 2, "2:1"), o.ConfigurationActivated)
    hand.packets(2, ANSWER)
    assert hand.peer.serving
    assert of(hand.tick(1001), o.HandOverRefused)


def test_a_server_that_does_not_follow_is_refused() -> None:
    hand = leader_of_two()
    for wanted in (3, 7):
        assert of(hand.feed(i.HandOver(wanted)), o.HandOverRefused)


def test_a_follower_answers_and_leads_when_it_is_told_to() -> None:
    hand = follower()
    assert sent(hand.packets(1, ANSWER), 1) == [(Kind.HAND_OVER, PROBES)]
    outputs = hand.packets(1, vote_for(1))
    assert of(outputs, o.RoleChanged)[-1].role is ServerState.LEADING


def test_a_follower_goes_to_the_next_leader_without_an_election() -> None:
    hand = follower()
    outputs = hand.packets(1, vote_for(2))
    assert of(outputs, o.Connect) == [o.Connect(2)]
    assert not of(outputs, o.Notify)


def test_an_appointed_leader_that_nobody_follows_gives_up_after_synclimit() -> None:
    hand = follower()
    hand.packets(1, vote_for(1))
    (warning,) = of(hand.tick(5001), o.Warned)
    assert "syncLimit" in warning.text
    assert hand.peer.server_state is ServerState.LOOKING


@pytest.mark.parametrize(("waited_ms", "leads"), [(300, True), (500, False)])
def test_an_appointed_leader_gives_way_to_a_voter_that_has_not_heard_of_it(
    waited_ms: int, leads: bool
) -> None:
    """Whoever looks for a leader needs a quorum that follows one: both would wait for syncLimit."""
    hand = follower()
    hand.packets(1, vote_for(1))
    hand.tick(waited_ms)
    hand.feed(i.Notified(2, Notification(ServerState.LOOKING, 3, 0, 5, 0)))
    assert (hand.peer.server_state is ServerState.LEADING) is leads


def searches(hand: Hand, sid: int, round_: int) -> None:
    """A voter that runs zkd looks for a leader."""
    hand.feed(i.Notified(sid, Notification(ServerState.LOOKING, 3, 0, round_, 0, identity=OURS)))


@pytest.mark.parametrize(("round_", "leads"), [(10, True), (11, False)])
def test_an_appointment_ends_if_a_voter_gives_it_up_while_the_disk_is_busy(
    round_: int, leads: bool
) -> None:
    """The others elect another leader meanwhile, and send no further vote."""
    hand = follower(settings=PROMPT, identity=OURS)
    hand.packets(1, (Kind.PROPOSAL, (1 << 32) + 1, b"body", None), vote_for(1))
    assert hand.peer.server_state is ServerState.LOOKING
    searches(hand, 2, round_)
    hand.disk()
    assert (hand.peer.server_state is ServerState.LEADING) is leads


@pytest.mark.parametrize(("round_", "leads"), [(10, True), (11, False)])
def test_a_leader_remembers_a_voter_that_gave_it_up_early(round_: int, leads: bool) -> None:
    hand = follower(settings=PROMPT, identity=OURS)
    hand.packets(1, vote_for(1))
    searches(hand, 2, round_)
    hand.tick(300)
    assert hand.peer.server_state is ServerState.LEADING
    hand.tick(300)
    assert (hand.peer.server_state is ServerState.LEADING) is leads


def test_an_appointment_ends_if_the_disk_stalls() -> None:
    hand = follower(settings=PROMPT, identity=OURS)
    hand.packets(1, (Kind.PROPOSAL, (1 << 32) + 1, b"body", None), vote_for(1))
    while not hand.peer.waits.disk_stalled:
        hand.tick(1000)
    hand.disk()
    assert hand.peer.election.searching


def test_a_search_does_not_end_an_appointment_without_a_round() -> None:
    """A reconfiguration appoints in round 0, so every search has a later round."""
    hand = follower(settings=PROMPT, identity=OURS)
    vote = Kind.HAND_OVER, 0, appoint(1, 1 << 32, 0, 1), None
    hand.packets(1, (Kind.PROPOSAL, (1 << 32) + 1, b"body", None), vote)
    searches(hand, 2, 1)
    hand.disk()
    assert hand.peer.server_state is ServerState.LEADING


def test_a_followers_operator_has_the_leader_asked() -> None:
    hand = follower()
    (asked,) = of(hand.feed(i.HandOver(2)), o.SendPackets)
    leader = leader_of_two()
    assert of(leader.packets(1, *asked.packets), o.HandOverAsked) == [o.HandOverAsked(2)]
