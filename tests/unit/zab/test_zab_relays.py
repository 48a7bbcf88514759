"""Who feeds a region, what a relay passes on, and the age of the data."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.faults.zab.group import SETTINGS, TICK, Group, membership
from tests.faults.zab.hand import Hand, bare, leader_info, new_leader, of
from tests.faults.zab.rows import rows, z
from tests.harness.trees import encode_txn
from zkd.base.jute import neighbors as wire
from zkd.base.jute import records as rec
from zkd.base.jute import txn
from zkd.base.jute.neighbors import RELAYED_VERSION, Stage, Status
from zkd.base.jute.protocol import Op
from zkd.base.jute.quorum import Kind, LearnerInfo, request, revalidate, revalidated
from zkd.server.peer.member.reporting import lag
from zkd.server.peer.member.reporting.status import Followers
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.settings import ZabSettings

EAST = (4, 5, 6)
SYNC_MS = SETTINGS.sync_ms


def region(*sids: int, seed: int = 0) -> Group:
    """Three voters that serve, led by server 3, and three observers that have not started."""
    group = Group(3, 3, seed, replace(SETTINGS, side_connections=True))
    group.regions = (frozenset(sids or EAST),)
    group.start(2, 3)
    assert group.run(5000, lambda: group.all_serve(2, 3))
    group.start(1)
    assert group.run(5000, lambda: group.all_serve(1))
    return group


def serve(group: Group, *sids: int) -> None:
    group.start(*sids)
    assert group.run(5000, lambda: group.all_serve(*sids))


def relays(group: Group, sids=EAST) -> list[int | None]:
    """The relay of each observer; None for one that is connected to the leader."""
    return [group.nodes[sid].peer.role.relay for sid in sids]


def roles(group: Group) -> list[object]:
    return [group.nodes[sid].peer.role for sid in EAST]


def age_ms(group: Group, sid: int) -> int:
    state = group.nodes[sid].peer.state
    return group.now - state.freshness.fresh_ms(state.positions.delivered)


@pytest.mark.parametrize("seed", range(5))
def test_observers_that_start_empty_load_one_snapshot_from_the_leader(seed: int) -> None:
    group = region(seed=seed)
    group.write(b"a", b"b")
    group.run(200)
    group.snapshot_ms = 8 * TICK
    group.nodes[3].outputs.clear()
    serve(group, *EAST)
    assert relays(group).count(None) == 1
    assert len(of(group.nodes[3].outputs, o.SendSnapshot)) == 1
    served = [of(group.nodes[sid].outputs, o.Serving) for sid in EAST]
    assert [[one.relayed for one in each] for each in served] == [
        [relay is not None] for relay in relays(group)
    ]


def test_a_server_that_starts_later_displaces_no_one_and_the_leader_counts_it() -> None:
    group = region()
    serve(group, 6)
    serve(group, 4, 5)
    before = roles(group)
    group.run(4 * SYNC_MS)
    assert (relays(group), roles(group)) == ([6, 6, None], before)
    leader = group.nodes[3].peer
    assert (Followers(leader).synced_observers, Followers(leader).learners) == (3, 3)
    behind = lag.behind(leader.role.handlers.values(), lambda _: 0, group.now)
    assert sorted(one.sid for one in behind) == [1, 2, 4, 5, 6]


def test_an_observer_that_answers_a_ping_has_not_received_what_was_only_proposed() -> None:
    group = region()
    serve(group, 4)
    leader = group.nodes[3].peer.role
    group.partition(1, 2)
    assert group.write(b"a", b"b")
    group.run(TICK)
    group.partition(3)
    group.run(TICK)
    later, committed_later = group.now + 2 * lag.IN_TIME_MS, leader.broadcast.proposed
    behind = lag.behind(leader.handlers.values(), lambda _: 0, later, committed_later)
    assert [one.txns for one in behind if one.sid == 4] == [2]


def test_a_leader_without_its_quorum_does_not_call_data_fresh() -> None:
    group = region()
    serve(group, *EAST)
    group.partition(1, 2)
    group.run(SYNC_MS - TICK)
    assert group.all_serve(3, *EAST)
    assert all(age_ms(group, sid) >= SYNC_MS - TICK - 50 for sid in (3, *EAST))


def test_a_relay_is_steady_with_a_heartbeat_timeout_below_the_period() -> None:
    hand = relay_of_two(replace(BY_HAND, heartbeat_timeout_ms=10))
    for _ in range(BY_HAND.sync_ms // 100 + 1):
        hand.packets(MAIN, bare(Kind.PING, 0))
        hand.tick(100)
    assert hand.peer.role.neighbors.status().steady


def test_a_relay_passes_on_that_the_leader_is_busy() -> None:
    group = region()
    group.settings = replace(group.settings, sync_limit=10)
    group.beating = dict.fromkeys(group.nodes, 300)
    for sid in (1, 2, 3):
        group.nodes[sid].crash()
    serve(group, 1, 2, 3, 4)
    serve(group, 5, 6)
    group.run(TICK)
    before, leader = roles(group), group.leader()
    leader.feed(i.Busy(leader.peer.next_zxid))
    group.run(TICK)
    group.nodes[4].stall(1500)
    group.run(3000)
    assert roles(group) == before


def test_observers_whose_leader_is_in_their_region_connect_to_it() -> None:
    group = region(3, *EAST)
    serve(group, *EAST)
    assert relays(group) == [None] * 3
    assert not any(of(node.outputs, o.AskNeighbor) for node in group.nodes.values())


def test_observers_move_to_a_follower_only_when_it_has_served_for_a_while() -> None:
    group = region(1, *EAST)
    serve(group, *EAST)
    assert relays(group) == [1, 1, 1]
    group.nodes[1].crash()
    group.run(2 * SYNC_MS)
    before = roles(group)
    assert relays(group).count(None) == 1
    serve(group, 1)
    group.run(SYNC_MS - TICK)
    assert roles(group) == before
    group.run(2 * SYNC_MS)
    assert relays(group) == [1, 1, 1]


@pytest.mark.parametrize("heartbeat_ms", [0, 300])
def test_another_observer_takes_over_from_a_relay_that_hangs(heartbeat_ms: int) -> None:
    group = region()
    group.settings = replace(group.settings, sync_limit=10)
    group.beating = dict.fromkeys(EAST, heartbeat_ms) if heartbeat_ms else {}
    serve(group, 4)
    serve(group, 5, 6)
    group.run(TICK)
    group.nodes[4].stall(6000)
    assert group.run(1000 if heartbeat_ms else 2500, lambda: not group.all_serve(5, 6))
    group.run(2000)
    assert relays(group, (5, 6)) in ([None, 5], [6, None])
    before = roles(group)[1:]
    group.run(8000)
    assert (relays(group).count(None), roles(group)[1:]) == (1, before)


def test_two_streams_become_one_when_the_region_is_whole_again() -> None:
    group = region()
    group.network.cut_links |= {(4, 5), (5, 4), (4, 6), (6, 4)}
    serve(group, *EAST)
    assert relays(group).count(None) == 2
    group.heal()
    group.run(3 * SYNC_MS)
    assert relays(group) == [None, 4, 4]


def test_a_cut_line_ends_every_role_and_the_age_grows_from_its_beginning() -> None:
    group = region()
    serve(group, *EAST)
    for _ in range(5):
        group.write(b"a")
        group.run(TICK)
        assert all(age_ms(group, sid) < 1.5 * TICK for sid in group.nodes)
    group.partition(*EAST)
    cut_ms = group.now
    group.run(SYNC_MS - TICK)
    for sid in EAST:
        assert group.nodes[sid].peer.lease_ms <= cut_ms + SYNC_MS + 20
    group.run(2 * TICK)
    assert not any(group.nodes[sid].serving for sid in EAST)
    group.run(5000)
    assert all(-20 <= age_ms(group, sid) - (group.now - cut_ms) < 1.5 * TICK for sid in EAST)
    group.heal()
    group.run(5000)
    assert all(age_ms(group, sid) < 1.5 * TICK for sid in EAST)


def test_data_that_wait_on_a_saturated_line_grow_old() -> None:
    group = region()
    serve(group, *EAST)
    group.network.saturated = {(3, sid): (TICK // 2, group.now + 10_000) for sid in EAST}
    group.write(*[b"bulk"] * 50)
    group.run(3000)
    assert group.all_serve()
    assert all(age_ms(group, sid) > 3000 - TICK for sid in EAST)


# ---- one server, by hand

MEMBERS = membership(3, 3)
BY_HAND = ZabSettings(tick_ms=1000, side_connections=True, region=frozenset(EAST))
MAIN, FIRST, SECOND, SIDE = 1, 2, 3, 4
SESSION = 0x77


def observer(sid: int = 5, settings: ZabSettings = BY_HAND) -> Hand:
    hand = Hand(sid, rows("1:1-2"), accepted=1, current=1, members=MEMBERS, settings=settings)
    assert len(of(hand.elect(3), o.AskNeighbor)) == 2
    return hand


def hears(hand: Hand, *others: Status) -> list[o.Connect]:
    """The neighbours that are not among `others` refuse the question."""
    said = {sid: None for sid in EAST if sid != hand.peer.state.sid} | {s.sid: s for s in others}
    outputs = [out for one in said.items() for out in hand.feed(i.NeighborAnswered(*one))]
    return of(outputs, o.Connect)


def waits_ms(hand: Hand, other: Status, most_ms: int = 60_000) -> int:
    """How long the observer waits while a neighbour keeps giving this answer."""
    began_ms = hand.now
    while not hears(hand, other) and hand.now - began_ms < most_ms:
        if of(hand.tick(250), o.Connect):
            break
    return hand.now - began_ms


@pytest.mark.parametrize(
    ("other", "expected_ms"),
    [
        (Status(4, Stage.FETCHING, 3, zxid=z("1:2")), 60_000),
        (Status(4, Stage.FETCHING, 3, zxid=0), 1000),
        (Status(4, Stage.CONNECTING, 3, zxid=z("1:2")), 1000),
        (Status(4, Stage.ASKING, 3, zxid=z("1:2")), 1000),
        (Status(4, Stage.ASKING, 3, zxid=0), 0),
        (Status(6, Stage.ASKING, 3, zxid=z("1:2")), 0),
        (Status(4, Stage.FETCHING, 2, zxid=z("1:2")), 0),
    ],
)
def test_how_long_an_observer_waits_for_a_neighbour(other: Status, expected_ms: int) -> None:
    assert waits_ms(observer(), other) == expected_ms


def test_a_neighbour_that_fails_to_fetch_again_and_again_is_not_awaited() -> None:
    hand, fetching = observer(), Status(4, Stage.FETCHING, 3, zxid=z("1:2"))
    waited = [waits_ms(hand, fetching._replace(attempt=n), 5000) for n in range(4)]
    assert waited == [5000, 5000, 5000, 1000]


def test_a_relay_that_refuses_is_avoided_for_a_while() -> None:
    hand, relay = observer(), Status(4, Stage.SERVING, 3, epoch=1, attempt=7)
    assert hears(hand, relay) == [o.Connect(4, relay=True)]
    hand.feed(i.ConnectFailed("refused"))
    hand.elect(3)
    assert hears(hand, relay) == [o.Connect(3)]
    role = hand.peer.role
    hand.tick(BY_HAND.sync_ms - 1)
    hears(hand, relay)
    assert hand.peer.role is role
    hand.tick(1)
    assert hand.peer.role is not role


def test_an_observer_keeps_its_stream_until_the_relay_has_answered() -> None:
    hand, relay = observer(), Status(4, Stage.SERVING, 3, epoch=1)
    assert hears(hand) == [o.Connect(3)]
    role = hand.peer.role
    hand.feed(i.NeighborAsks(1, relay))
    hand.tick(1)
    assert hand.peer.role is role
    hears(hand, relay)
    hand.tick(1)
    assert hand.peer.role is not role


def test_an_observer_awaits_the_slow_relay_for_which_it_has_left_its_stream() -> None:
    hand, relay = observer(), Status(4, Stage.SERVING, 3, epoch=1)
    assert of(hand.tick(500), o.Connect) == [o.Connect(3)]
    hears(hand, relay)
    hand.tick(1)
    hand.elect(3)
    assert not of(hand.tick(500), o.Connect)
    assert hears(hand, relay) == [o.Connect(4, relay=True)]


def test_a_leader_refuses_an_observer_that_expects_a_relay() -> None:
    hand = Hand(3, rows("1:1-2"), accepted=1, current=1, members=MEMBERS)
    hand.serve()
    hand.feed(i.Accepted(FIRST))
    info = LearnerInfo(5, RELAYED_VERSION).encode()
    assert of(hand.packets(FIRST, (Kind.OBSERVER_INFO, 1 << 32, info, None)), o.Close)


def relay_of_two(settings: ZabSettings = BY_HAND) -> Hand:
    """Server 4 under a leader without side connections. It feeds 5 and 6; 5 has the side SIDE."""
    hand = observer(4, settings)
    assert hears(hand) == [o.Connect(3)]
    hand.feed(i.Connected(MAIN))
    hand.packets(MAIN, leader_info(1), bare(Kind.DIFF, z("1:2")), new_leader(1, MEMBERS))
    hand.disk()
    hand.packets(MAIN, bare(Kind.UP_TO_DATE))
    for conn, sid in ((SECOND, 6), (FIRST, 5)):
        hand.feed(i.Accepted(conn))
        info = LearnerInfo(sid, RELAYED_VERSION).encode()
        hand.packets(conn, (Kind.OBSERVER_INFO, 1 << 32, info, None))
        outputs = hand.packets(conn, bare(Kind.ACK_EPOCH, z("1:2")), bare(Kind.ACK, 1 << 32))
    hand.feed(i.Accepted(SIDE))
    hand.packets(SIDE, (Kind.SIDE, 0, to(outputs, FIRST)[-1][2], None))
    return hand


def to(outputs: list[o.Output], conn: int) -> list[tuple]:
    return [one for out in of(outputs, o.SendPackets) if out.conn == conn for one in out.packets]


@pytest.mark.parametrize(("behind_master", "late_ms"), [(False, 0), (True, 500)])
def test_a_relay_confirms_a_report_after_the_leader_and_as_late(behind_master, late_ms) -> None:
    hand = relay_of_two(replace(BY_HAND, behind_master=behind_master))
    assert to(hand.packets(SIDE, (Kind.PING, 9, b"", None)), SIDE) == []
    ((kind, number, data, _),) = to(hand.packets(MAIN, bare(Kind.SYNC, 0)), SIDE)
    assert (kind, number, wire.read_delay(data)) == (Kind.SYNC, 9, late_ms)


def test_a_relay_forwards_writes_only_from_the_member_that_has_the_session() -> None:
    hand, data = relay_of_two(), request(SESSION, 8, Op.SET_DATA, b"")
    write = (Kind.REQUEST, -1, data, None)
    assert to(hand.packets(FIRST, write), MAIN) == [write]
    hand.packets(SECOND, (Kind.REVALIDATE, -1, revalidate(SESSION, 4000), None))
    moved = (Kind.MOVED, 0, wire.moved(SESSION, 8), None)
    assert hand.packets(FIRST, write) == [o.SendPackets(FIRST, (moved,))]
    assert hand.feed(i.Forward([(data, None)])) == [o.Moved(SESSION, 8)]
    assert to(hand.packets(SECOND, write), MAIN) == [write]
    header = txn.TxnHeader(SESSION, 9, z("1:3"), 0, Op.CLOSE_SESSION)
    hand.packets(MAIN, (Kind.INFORM, z("1:3"), encode_txn(header, rec.CloseSessionTxn([])), None))
    hand.disk()
    assert hand.peer.role.master.owners.known == {}


def test_revalidations_of_one_session_are_answered_in_the_order_of_the_questions() -> None:
    hand, answer = relay_of_two(), (Kind.REVALIDATE, -1, revalidated(SESSION, True), None)
    hand.feed(i.Revalidate(SESSION, 4000))
    hand.packets(FIRST, (Kind.REVALIDATE, -1, revalidate(SESSION, 4000), None))
    assert hand.packets(MAIN, answer) == [o.Revalidated(SESSION, True)]
    assert hand.packets(MAIN, answer) == [o.SendPackets(FIRST, (answer,))]


def test_a_relay_that_is_at_its_limit_of_syncs_lets_observers_wait() -> None:
    hand = relay_of_two(replace(BY_HAND, diff_syncs_max=1))
    for conn, sid in ((10, 5), (11, 6)):
        hand.feed(i.Accepted(conn))
        info = (Kind.OBSERVER_INFO, 1 << 32, LearnerInfo(sid, RELAYED_VERSION).encode(), None)
        hand.packets(conn, info)
        outputs = hand.packets(conn, bare(Kind.ACK_EPOCH, z("1:2")))
    assert outputs == []
    assert [packet[0] for packet in to(hand.tick(500), 11)] == [Kind.PING]
    hand.packets(10, bare(Kind.ACK, 1 << 32))
    assert to(hand.tick(1), 11)[0][0] == Kind.DIFF


def test_an_observer_waits_beyond_init_limit_while_its_relay_sends_pings() -> None:
    hand = observer()
    hears(hand, Status(4, Stage.SERVING, 3, epoch=1))
    hand.feed(i.Connected(MAIN))
    hand.packets(MAIN, leader_info(1))
    role = hand.peer.role
    for _ in range(3):
        hand.tick(BY_HAND.init_ms // 2)
        hand.packets(MAIN, bare(Kind.PING, 0))
    assert hand.peer.role is role
