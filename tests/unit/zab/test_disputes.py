"""Trees that differ: who is believed, and how the other one comes back."""

from __future__ import annotations

from tests.faults.zab.group import membership
from tests.faults.zab.hand import Hand, ack_epoch, bare, leader_info, of, sent
from tests.faults.zab.rows import Rows, z
from tests.unit.zab.test_leader import joined, leading
from zkd.base.jute.quorum import Kind, LearnerInfo, Packet, differs
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.votes import NOBODY, Notification, ServerState

PROPOSED = z("2:1")


def says(digest: int, zxid: int) -> Packet:
    return Kind.DIFFERS, zxid, differs(digest), None


def leader_of_two() -> Hand:
    """Server 3 leads 1 (connection 1) and 2 (connection 2) and has proposed 2:1."""
    hand = leading()
    joined(hand, 2, 2, z("1:2"))
    hand.propose(b"a")
    return hand


def test_a_leader_that_a_quorum_contradicts_with_one_voice_halts() -> None:
    hand = leader_of_two()
    assert not of(hand.packets(1, says(7, PROPOSED)), o.Halt)
    (halt,) = of(hand.packets(2, says(7, PROPOSED)) + hand.disk(), o.Halt)
    assert halt.log_is_good
    assert hand.log.last() != PROPOSED, "nobody can ever commit that"


def test_two_that_differ_from_each_other_too_are_no_quorum() -> None:
    hand = leader_of_two()
    hand.packets(1, says(7, PROPOSED))
    assert not of(hand.packets(2, says(8, PROPOSED)), o.Halt)
    assert hand.peer.serving


def test_who_differs_is_let_in_when_a_quorum_has_logged_the_proposal() -> None:
    hand = leader_of_two()
    hand.disk()
    hand.packets(1, says(7, PROPOSED))
    hand.feed(i.Disconnected(1))
    hand.join(3, 1, accepted=2)
    assert of(hand.packets(3, ack_epoch(-1, -1)), o.Close)
    hand.packets(2, bare(Kind.ACK, PROPOSED))
    hand.join(4, 1, accepted=2)
    assert of(hand.packets(4, ack_epoch(-1, -1)), o.SendSnapshot)


def test_a_server_that_is_not_sound_votes_for_the_best_of_the_others() -> None:
    hand = Hand(3, Rows([5]), accepted=1, current=1, sound=False)
    assert hand.peer.election.fle.proposal.leader == NOBODY
    theirs = Notification(ServerState.LOOKING, 1, 5, hand.peer.election.round, 1)
    outputs = hand.feed(i.Notified(1, theirs))
    assert {note.notification.leader for note in of(outputs, o.Notify)} == {1}


def test_who_follows_the_leader_that_it_doubts_tells_its_history_first() -> None:
    """The new leader has to know what this server has logged; then it is asked for a snapshot."""
    hand = Hand(1, Rows([5]), accepted=0, current=0, doubts=3)
    hand.learn(3)
    hand.packets(1, leader_info(1))
    assert sent(hand.disk(), 1) == [(Kind.ACK_EPOCH, 5)]
    outputs = hand.packets(1, bare(Kind.DIFF, 5), bare(Kind.NEW_LEADER, 1 << 32))
    assert of(outputs, o.Connect) == [o.Connect(3)]
    hand.feed(i.Connected(2))
    assert sent(hand.packets(2, leader_info(1)), 2) == [(Kind.ACK_EPOCH, -1)]
    assert of(hand.packets(2, bare(Kind.SNAP, 5)), o.ReceiveSnapshot)


def test_another_leader_than_the_doubted_one_brings_it_up_to_date_as_ever() -> None:
    hand = Hand(1, Rows([5]), accepted=0, current=0, doubts=3)
    hand.learn(2)
    hand.packets(1, leader_info(1))
    hand.disk()
    assert not of(hand.packets(1, bare(Kind.DIFF, 5)), o.Connect)


def test_an_observer_has_no_voice() -> None:
    hand = Hand(3, members=membership(3, 1))
    hand.serve()
    hand.feed(i.Accepted(4))
    info = LearnerInfo(4, config_version=0).encode()
    hand.packets(4, (Kind.OBSERVER_INFO, 0, info, None))
    hand.packets(4, ack_epoch(0, 0))
    hand.packets(4, bare(Kind.ACK, 1 << 32))
    assert not of(hand.packets(4, says(7, PROPOSED)), o.Halt)
    assert hand.peer.serving
