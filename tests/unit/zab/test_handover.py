"""A leader that leaves its place to a follower: who is asked, what is told, who leads then."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.faults.zab.group import membership_of
from tests.faults.zab.hand import SETTINGS, Hand, bare, leader_info, new_leader, of, sent
from tests.unit.zab.test_disputes import leader_of_two
from tests.unit.zab.test_identities import OURS
from tests.unit.zab.test_reconfiguration import ack, leading, propose
from zkd.base.jute.quorum import Kind, Packet, appoint
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.votes import Notification, ServerState

ANSWER = bare(Kind.HAND_OVER, 0)
PROMPT = replace(SETTINGS, election=replace(SETTINGS.election, brief_ms=20))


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
    outputs = hand.packets(1, ANSWER)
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
    assert "server 1 does not respond" in refused.reason
    assert hand.peer.serving


def test_a_leader_that_stops_needs_a_quorum_of_the_others() -> None:
    hand = leader_of_two()
    hand.feed(i.HandOver(None, stays=False))
    hand.packets(1, ANSWER)
    assert hand.peer.serving
    outputs = hand.packets(2, ANSWER)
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
    assert sent(hand.packets(1, ANSWER), 1) == [(Kind.HAND_OVER, 0)]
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
    assert "within syncLimit" in warning.text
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
    while not hand.peer.disk.stalled:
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
