"""A server whose disk does not keep up leaves its role, and takes part again when it answers."""

from __future__ import annotations

import pytest

from tests.faults.zab.group import membership
from tests.faults.zab.hand import (
    SETTINGS,
    Hand,
    ack_epoch,
    bare,
    leader_info,
    new_leader,
    of,
    pairs,
    proposals,
    sent,
)
from zkd.base.jute.quorum import Kind, read_appointed
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.votes import Notification, ServerState

FIRST = 1 << 32 | 1
STEP_MS = SETTINGS.tick_ms // 4
WITHIN_MS = SETTINGS.sync_ms + 2 * STEP_MS
LOOKS = i.Notified(1, Notification(ServerState.LOOKING, 1, 0, 99, 0))
PING = (Kind.PING, 0, b"", None)


def wait(hand: Hand, ms: int, *conns: int) -> list[o.Output]:
    """Let time pass, while the servers at these connections show that they are alive."""
    outputs: list[o.Output] = []
    for _ in range(ms // STEP_MS):
        for conn in conns:
            outputs += hand.packets(conn, PING)
        outputs += hand.tick(STEP_MS)
    return outputs


def leader_of_two() -> Hand:
    """Server 3 with the followers 1 and 2, each at the connection of its own number."""
    hand = Hand(3)
    hand.serve()
    hand.join(2, 2)
    hand.packets(2, ack_epoch(0, 0))
    hand.feed(i.SnapshotStarted(2, 0))
    hand.packets(2, bare(Kind.ACK, 1 << 32))
    return hand


def commit_without_own_disk(hand: Hand) -> None:
    zxid = hand.peer.next_zxid
    assert zxid is not None
    hand.propose(b"x")
    for conn in (1, 2):
        hand.packets(conn, bare(Kind.ACK, zxid))
    assert hand.peer.state.positions.committed == zxid


def learner(sid: int) -> Hand:
    members = membership(3, 1)
    hand = Hand(sid, members=members)
    hand.learn(3)
    hand.packets(1, leader_info(1))
    hand.disk()
    hand.packets(1, bare(Kind.DIFF, 0), new_leader(1, members))
    hand.disk()
    hand.packets(1, bare(Kind.UP_TO_DATE))
    assert hand.peer.serving
    return hand


def test_a_leader_hands_over_when_its_log_is_behind_the_quorum_for_sync_limit() -> None:
    hand = leader_of_two()
    commit_without_own_disk(hand)
    assert (Kind.HAND_OVER, 0) not in sent(wait(hand, SETTINGS.sync_ms, 1, 2), 1)
    assert (Kind.HAND_OVER, 0) in sent(wait(hand, 2 * STEP_MS, 1, 2), 1)
    hand.packets(1, bare(Kind.HAND_OVER, 0))
    assert hand.peer.serving, "its own disk does not count towards the next leader's quorum"
    hand.packets(2, bare(Kind.HAND_OVER, 0))
    hand.packets(1, bare(Kind.REACH, 1))
    outputs = hand.packets(2, bare(Kind.REACH, 1))
    successors = {read_appointed(one.packets[0][2] or b"")[0] for one in of(outputs, o.SendPackets)}
    assert successors == {1}
    assert hand.peer.role is None


def test_a_leader_steps_back_also_if_no_follower_understands_a_hand_over() -> None:
    hand = leader_of_two()
    commit_without_own_disk(hand)
    wait(hand, WITHIN_MS + SETTINGS.tick_ms, 1, 2)
    assert hand.peer.role is None


def test_a_stalled_server_is_silent_in_elections_until_its_disk_answers() -> None:
    hand = leader_of_two()
    commit_without_own_disk(hand)
    outputs = wait(hand, 4 * WITHIN_MS, 1, 2) + hand.feed(LOOKS)
    assert hand.peer.waits.disk_stalled
    assert not of(outputs, o.Notify)
    assert {one.notification.zxid for one in of(hand.disk(), o.Notify)} == {FIRST}
    assert not hand.peer.waits.disk_stalled


@pytest.mark.parametrize(("share", "stays"), [(1, True), (4, False)])
def test_a_disk_may_lag_but_not_fall_behind_ever_further(share: int, stays: bool) -> None:
    hand = leader_of_two()
    for step in range(1, 8 * WITHIN_MS // STEP_MS):
        if hand.peer.serving:
            commit_without_own_disk(hand)
            hand.feed(i.Appended(FIRST - 1 + max(0, step - 8) // share))
            hand.tick(STEP_MS)
    assert hand.peer.serving == stays


def test_the_only_voter_keeps_serving_because_nothing_is_committed_without_it() -> None:
    hand = Hand(1, members=membership(1))
    wait(hand, 4 * WITHIN_MS)
    hand.disk()
    hand.propose(b"x")
    wait(hand, 4 * WITHIN_MS)
    assert (hand.peer.serving, hand.peer.state.current) == (True, 1)


def test_a_pause_of_the_whole_machine_is_not_taken_for_a_stalled_disk() -> None:
    hand = learner(4)
    hand.packets(1, (Kind.INFORM, FIRST, b"x", None))
    hand.tick(STEP_MS)
    hand.now += 4 * WITHIN_MS
    wait(hand, STEP_MS, 1)
    assert hand.peer.serving


def test_an_elected_server_that_cannot_save_its_epoch_gives_up() -> None:
    hand = Hand(3)
    hand.lead()
    hand.join(1, 1)
    assert [one.conn for one in of(wait(hand, WITHIN_MS), o.Close)] == [1]
    assert not of(hand.feed(LOOKS), o.Notify)


@pytest.mark.parametrize("sid", [1, 4], ids=["follower", "observer"])
def test_a_learner_stops_serving_and_receiving_when_it_cannot_log_what_is_committed(
    sid: int,
) -> None:
    hand = learner(sid)
    hand.packets(1, *(pairs([FIRST]) if sid == 1 else [(Kind.INFORM, FIRST, b"x", None)]))
    wait(hand, SETTINGS.sync_ms, 1)
    assert hand.peer.serving
    assert of(wait(hand, 2 * STEP_MS, 1), o.Close)
    assert hand.peer.lease_ms is None
    assert not of(hand.packets(1, *proposals([FIRST + 1])), o.Append)
