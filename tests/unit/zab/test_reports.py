"""Reports of sessions and their confirmation, at leaders, learners and observer masters."""

from __future__ import annotations

from dataclasses import replace

from tests.faults.zab.group import membership
from tests.faults.zab.hand import SETTINGS, Hand, ack_epoch, leader_info, of, sent
from zkd.base.jute.quorum import Kind, Packet, touches
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.settings import ZabSettings

SIDES = replace(SETTINGS, side_connections=True)
EPOCH = 1 << 32
MAIN, SIDE = 1, 2


def packet(kind: int, zxid: int = 0, data: bytes | None = None) -> Packet:
    return kind, zxid, data, None


def learner(sid: int = 1, offer: bytes | None = None, settings: ZabSettings = SIDES) -> Hand:
    """A learner that serves; server 4 observes. With an offer it has a side connection."""
    hand = Hand(sid, members=membership(3, 1), settings=settings)
    hand.learn(3, MAIN)
    hand.packets(MAIN, leader_info(1))
    hand.disk()
    hand.packets(MAIN, packet(Kind.DIFF), packet(Kind.NEW_LEADER, EPOCH))
    hand.disk()
    outputs = hand.packets(MAIN, packet(Kind.UP_TO_DATE, -1, offer))
    assert of(outputs, o.ConnectSide) == ([o.ConnectSide(MAIN)] if offer else [])
    return hand


def with_side(sid: int = 1, settings: ZabSettings = SIDES) -> Hand:
    hand = learner(sid, b"offer", settings)
    assert o.SendPackets(SIDE, (packet(Kind.SIDE, 0, b"offer"),)) in hand.feed(i.Connected(SIDE))
    return hand


def open_side(hand: Hand, outputs: list[o.Output], conn: int) -> list[o.Output]:
    """Take the offer among these outputs."""
    packets = [one for output in of(outputs, o.SendPackets) for one in output.packets]
    (offer,) = (data for kind, _, data, _ in packets if kind == Kind.UP_TO_DATE)
    hand.feed(i.Accepted(conn))
    return hand.packets(conn, packet(Kind.SIDE, 0, offer))


# ---- the leader


def test_a_leader_confirms_only_after_a_quorum_has_answered_a_later_ping() -> None:
    hand = Hand(3)
    hand.serve(MAIN)
    assert sent(hand.tick(500), MAIN) == [(Kind.PING, EPOCH)]
    assert not of(hand.feed(i.ReportSessions(7)), o.Confirmed)
    assert not of(hand.packets(MAIN, packet(Kind.PING)), o.Confirmed), "the earlier PING"
    assert of(hand.packets(MAIN, packet(Kind.PING)), o.Confirmed) == [o.Confirmed(7)]


def test_a_report_on_a_side_connection_waits_for_no_proposal() -> None:
    hand = Hand(3, settings=SIDES)
    assert open_side(hand, hand.serve(MAIN), SIDE) == []
    hand.propose(b"large")
    outputs = hand.packets(SIDE, packet(Kind.PING, 5, touches({9: 4000})))
    assert outputs[0] == o.Touched(MAIN, [(9, 4000)])
    assert (sent(outputs, SIDE), sent(outputs, MAIN)) == ([(Kind.SYNC, 5)], [])
    outputs = hand.feed(i.ReportSessions(7))
    assert (sent(outputs, SIDE), sent(outputs, MAIN)) == ([(Kind.QUORUM_CHECK, 1)], [])
    assert hand.packets(SIDE, packet(Kind.QUORUM_CHECK, 1)) == [o.Confirmed(7)]


def test_a_side_connection_that_was_not_offered_is_closed_and_no_other() -> None:
    hand = Hand(3, settings=SIDES)
    hand.serve(MAIN)
    hand.feed(i.Accepted(SIDE))
    outputs = hand.packets(SIDE, packet(Kind.SIDE, 0, b"of another leader"), packet(Kind.PING, 1))
    assert [one.conn for one in of(outputs, o.Close)] == [SIDE] * len(outputs) == [SIDE]


def test_a_side_connection_ends_with_its_learner() -> None:
    hand = Hand(3, settings=SIDES)
    open_side(hand, hand.serve(MAIN), SIDE)
    hand.feed(i.Disconnected(MAIN))
    assert hand.packets(SIDE, packet(Kind.PING, 1, touches({9: 4000}))) == []
    assert [one.conn for one in of(hand.tick(500), o.Close)] == [SIDE]


def test_a_learner_that_sends_a_long_packet_is_not_silent() -> None:
    hand = Hand(3)
    hand.serve(MAIN)
    for _ in range(12):
        hand.feed(i.Receiving(MAIN))
        assert not of(hand.tick(1000), o.Close)


# ---- a learner with a side connection


def test_the_touch_table_takes_the_side_connection_only() -> None:
    hand = with_side()
    assert hand.feed(i.ReportSessions(7)) == [o.SendPing(SIDE, 1)]
    answer = hand.packets(MAIN, packet(Kind.PING, EPOCH))
    assert answer == [o.SendPackets(MAIN, (packet(Kind.PING, EPOCH, b""),))]
    assert hand.packets(SIDE, packet(Kind.SYNC, 1)) == [o.Confirmed(7)]
    assert o.SendPing(SIDE, 0) in hand.tick(500), "by its own clock"


def test_a_learner_does_without_a_side_connection_that_cannot_be_opened() -> None:
    hand = learner(4, b"offer")
    assert hand.feed(i.ReportSessions(7)) == []
    outputs = hand.feed(i.ConnectFailed("refused"))
    assert sent(outputs, MAIN) == [(Kind.PING, 0), (Kind.REQUEST, -1)]
    assert hand.packets(MAIN, packet(Kind.SYNC)) == [o.Confirmed(7)]


def test_a_learner_that_loses_its_side_connection_confirms_nothing_and_leaves_a_tick_later() -> (
    None
):
    hand = with_side()
    assert (
        hand.feed(i.Disconnected(SIDE)) == hand.feed(i.ReportSessions(7)) == hand.tick(1000) == []
    )
    hand.tick(1)
    assert not hand.peer.serving


def test_a_learner_knows_how_long_it_has_lacked_a_commit() -> None:
    hand = with_side(4)
    assert sent(hand.packets(SIDE, packet(Kind.COMMIT, EPOCH + 1)), SIDE) == [(Kind.ACK, 0)]
    hand.tick(3000)
    reports = hand.peer.role.reports  # type: ignore[union-attr]
    assert reports.behind_ms() == 3000
    hand.packets(MAIN, packet(Kind.INFORM, EPOCH + 1, b"body"))
    hand.disk()
    assert reports.behind_ms() == 0


def test_a_learner_is_not_behind_a_new_leader_that_has_committed_nothing() -> None:
    hand = with_side()
    hand.packets(SIDE, packet(Kind.COMMIT, EPOCH))
    hand.tick(3000)
    assert hand.peer.role.reports.behind_ms() == 0  # type: ignore[union-attr]


def test_a_master_confirms_an_observer_when_the_leader_has_confirmed_the_master() -> None:
    hand = with_side(settings=replace(SIDES, observer_master=True))
    hand.join(5, 4, kind=Kind.OBSERVER_INFO)
    hand.packets(5, ack_epoch(0, 0))
    hand.feed(i.SnapshotStarted(5, 0))
    open_side(hand, hand.packets(5, packet(Kind.ACK, EPOCH)), 6)
    outputs = hand.packets(6, packet(Kind.PING, 40, touches({9: 4000})))
    assert outputs == [o.Touched(5, [(9, 4000)]), o.SendPing(SIDE, 1)]
    assert sent(hand.packets(SIDE, packet(Kind.SYNC, 1)), 6) == [(Kind.SYNC, 40)]


# ---- a learner under other leaders


def test_a_follower_sends_no_ping_unasked_to_a_leader_that_may_count_them() -> None:
    hand = learner()
    for tag in (7, 8):
        assert sent(hand.feed(i.ReportSessions(tag)), MAIN) == [(Kind.REQUEST, -1)]
        outputs = hand.packets(MAIN, packet(Kind.PING, EPOCH), packet(Kind.SYNC))
        assert sent(outputs, MAIN) == [(Kind.PING, EPOCH), (Kind.REQUEST, -1)]
        assert not of(outputs, o.Confirmed), "that sync went before the table"
        outputs = hand.packets(MAIN, packet(Kind.PING, EPOCH), packet(Kind.SYNC))
        assert of(outputs, o.Confirmed) == [o.Confirmed(tag)]


def test_a_follower_reports_unasked_to_a_leader_that_answers_a_sync_without_a_question() -> None:
    hand = learner()
    hand.feed(i.ReportSessions(7))
    report = [(Kind.PING, 0), (Kind.REQUEST, -1)]
    assert sent(hand.packets(MAIN, packet(Kind.SYNC)), MAIN) == report
    assert hand.packets(MAIN, packet(Kind.SYNC)) == [o.Confirmed(7)]
    assert sent(hand.feed(i.ReportSessions(8)), MAIN) == report


def test_the_syncs_of_clients_and_of_reports_keep_their_answers_apart() -> None:
    hand = learner(4, settings=replace(SIDES, behind_master=True))
    hand.feed(i.Sync(1))
    hand.feed(i.ReportSessions(7))
    assert [type(one) for one in hand.packets(MAIN, packet(Kind.SYNC))] == [o.Synced]
    assert hand.packets(MAIN, packet(Kind.SYNC)) == [o.Confirmed(7, late_ms=500)]


def test_a_learner_gives_signs_of_life_while_data_flow_and_only_then() -> None:
    hand = learner(4)
    for _ in range(12):
        hand.now += 1000
        hand.feed(i.Receiving(MAIN))
        assert sent(hand.tick(0), MAIN) == [(Kind.ACK, EPOCH)]
    assert hand.tick(4000) == []
