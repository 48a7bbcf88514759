"""An observer master or a relay alone: the exact outputs for its observers and for its leader."""

from __future__ import annotations

import pytest
from role_support import (
    BEGAN,
    FINAL,
    FOREIGN,
    INIT_LIMIT,
    MEMBERS,
    NEW,
    OLD,
    PROVISIONAL,
    SYNC_LIMIT,
    TICK,
    Stepped,
    Text,
    closed,
    to,
    txns,
    without,
)

from tests.faults.zab.hand import ack_epoch, leader_info, new_leader
from tests.faults.zab.rows import Rows
from tests.harness.trees import encode_txn
from zkd.base.jute import quorum, txn
from zkd.base.jute.neighbors import RELAYED_VERSION, delay, feeds, moved
from zkd.base.jute.protocol import Op
from zkd.base.jute.quorum import Kind, LearnerInfo
from zkd.base.session_key import SessionKey
from zkd.zab import outputs as o
from zkd.zab.faults import DriverFault
from zkd.zab.leading.observer_master import HERE, ObserverMaster
from zkd.zab.learning.reports import SessionReports, Upstream
from zkd.zab.sessions.keys import with_key

LEADER, LEADER_SIDE, SIDE = 3, 13, 14
SESSION = -0x1234
ACK = Kind.ACK, NEW
RELAYED = {"protocol_version": RELAYED_VERSION}
ZKD = {"identity": FINAL.text().encode()}
KEY = SessionKey("1" * 64)
KEYED = {"identity": with_key(ZKD["identity"], KEY, observer=True)}


class Master(Stepped):
    """Server 1 serves in epoch 2, and has delivered 1:3. A main connection has the number of its
    server, and a side connection that number plus 10."""

    def __init__(self, *, relay=False, **changes):
        super().__init__(1, **{"committed": OLD + 3, "identity": FINAL} | changes)
        self.upstream = Upstream(self.state, LEADER)
        self.reports = SessionReports(self.state, self.upstream, None, observer=relay)
        self.role = ObserverMaster(self.state, 2, self.upstream, self.reports, relay=relay)

    def introduce(self, conn, **info):
        self.role.learners.accepted(conn)
        return self.hear(
            conn, (Kind.OBSERVER_INFO, OLD, LearnerInfo(conn)._replace(**info).encode())
        )

    def synchronize(self, conn, last=OLD + 3, **info):
        self.introduce(conn, **info)
        return self.hear(conn, ack_epoch(last, 1))

    def join(self, conn, **info):
        """Let an observer serve. If it is offered a side connection, it asks for heartbeats."""
        self.synchronize(conn, **info)
        [(_, _, _, *offer)] = self.hear(conn, ACK)
        if offer:
            self.role.learners.accepted(10 + conn)
            assert self.hear(10 + conn, (Kind.SIDE, 0, *offer), (Kind.BEAT, 0)) == []
        return self

    def deliver(self, zxid):
        self.state.positions.reset(zxid)
        return self.do(self.role.delivered)


def request(op=Op.SET_DATA):
    return Kind.REQUEST, -1, quorum.request(SESSION, 8, op, b"x")


# ---- an observer's handshake


def test_each_phase_accepts_one_packet():
    history = [(4, Kind.DIFF, OLD + 3), o.SendHistory(4, OLD + 2, OLD + 3)]
    steps = [
        ((Kind.OBSERVER_INFO, OLD, LearnerInfo(4).encode()), to([4], leader_info(2))),
        (ack_epoch(OLD + 2, 1), history + to([4], new_leader(2, MEMBERS))),
        (ACK, [(4, Kind.UP_TO_DATE, -1)]),
    ]
    for done, (expected, wanted) in enumerate(steps):
        for packet, _ in steps:
            master, refusal = Master(), [o.Close(4, Text(quorum.name(packet[0])))]
            assert master.hear(4, packet) == master.do(master.role.receiving, 4) == []
            master.role.learners.accepted(4), master.hear(4, *(one for one, _ in steps[:done]))
            assert master.hear(4, packet) == (wanted if packet is expected else refusal)


def test_an_observer_that_cannot_be_served_is_refused():
    master = Master(identity=PROVISIONAL)
    assert master.introduce(4, config_version=1) == closed(4) == master.introduce(4, **RELAYED)
    for sid in (0, 4):
        outputs = master.introduce(sid, identity=FOREIGN.text().encode())
        assert outputs == [o.Stranger(sid, FOREIGN, PROVISIONAL), *closed(sid)]


@pytest.mark.parametrize("info", [{}, ZKD, RELAYED])
def test_only_zkd_replaces_its_earlier_connection(info):
    outputs = Master(relay=True).join(4).introduce(5, sid=4, **info)
    assert outputs == closed(4) * bool(info) + to([5], leader_info(2))


@pytest.mark.parametrize(
    ("last", "kind", "zxid"),
    [(NEW, Kind.DIFF, NEW), (OLD + 4, Kind.TRUNC, OLD + 3), ((3 << 32) + 1, Kind.TRUNC, OLD + 3)],
)
def test_an_observer_without_a_transaction_of_this_epoch_does_not_wait(last, kind, zxid):
    assert Master().synchronize(4, last) == [(4, kind, zxid), *to([4], new_leader(2, MEMBERS))]


def test_an_observer_that_is_ahead_in_this_epoch_waits():
    master = Master(diff_syncs_max=1)
    assert master.synchronize(4, NEW + 2) == master.synchronize(5, NEW + 2) == []
    assert master.deliver(NEW + 1) == []
    wanted = [(4, Kind.DIFF, NEW + 2), *to([4], new_leader(2, MEMBERS)), o.Close(5, Text("DIFF"))]
    assert master.deliver(NEW + 2) == wanted


def test_at_the_limit_of_transfers_only_a_relayed_observer_waits():
    master = Master(relay=True, snap_syncs_max=1)
    assert master.synchronize(4, 0, **RELAYED) == [o.SendSnapshot(4)]
    assert (master.synchronize(5, 0, **RELAYED), master.synchronize(6, 0)) == ([], closed(6))
    master.role.snapshot_started(4, OLD + 3), master.hear(4, ACK)
    assert master.tick(1) == [o.SendSnapshot(5)]


def test_a_snapshot_must_be_delivered():
    master = Master()
    started = master.role.snapshot_started
    assert master.do(started, 4, OLD + 3) == []
    master.synchronize(4, 0)
    with pytest.raises(DriverFault):
        started(4, OLD + 4)
    assert master.do(started, 4, OLD + 3) == to([4], new_leader(2, MEMBERS))


@pytest.mark.parametrize(
    ("last", "from_log", "from_memory"),
    [(OLD + 3, [o.SendHistory(4, OLD + 3, NEW + 1)], (2, 3)), (NEW + 2, [], (3,))],
)
def test_an_observer_gets_from_memory_what_was_delivered_ahead_of_the_disk(
    last, from_log, from_memory
):
    master, proposals = Master(delivers_ahead=True), txns(NEW + 1, NEW + 2, NEW + 3)
    state = master.state
    state.append(proposals), master.role.proposed(proposals)
    state.positions.commit(NEW + 3), state.deliver(NEW + 3), master.role.delivered()
    state.history = Rows([OLD + 1, OLD + 2, OLD + 3, NEW + 1])
    state.positions.log(NEW + 1), master.role.delivered()
    wanted = [(4, Kind.DIFF, NEW + 3), *from_log]
    for counter in from_memory:
        wanted += [(4, Kind.PROPOSAL, NEW + counter, b"body"), (4, Kind.COMMIT, NEW + counter)]
    assert master.synchronize(4, last) == wanted + to([4], new_leader(2, MEMBERS))


# ---- the session key


def reported(has_key):
    return LEADER, Kind.KEY_HOLDERS, 0, quorum.holders(has_key)


def test_the_leader_learns_of_each_change_in_the_holders_once_it_has_sent_a_key():
    master = Master(session_key=KEY).join(4, **KEYED)
    assert master.tick(1) == []
    key = (4, Kind.SESSION_KEY, 0, (("auth", KEY.secret),))
    assert master.do(master.role.pass_on_session_key) == [key]
    assert (master.tick(2), master.tick(3)) == ([reported({4: True})], [])
    master.hear(4, reported({5: True})[1:])
    assert master.tick(4) == [reported({5: True, 4: True})]


def test_an_observer_that_cannot_store_the_key_is_reported_before_it_serves():
    master = Master(session_key=KEY)
    master.role.pass_on_session_key()
    assert master.tick(1) == []
    assert master.synchronize(4, **ZKD)[-1] == reported({4: False})


# ---- the leader's stream


def test_commits_reconfigs_and_syncs_go_out_once_and_in_order():
    master = Master()
    role = master.role
    assert master.do(role.proposed, txns(*range(NEW + 1, NEW + 8))) == master.deliver(NEW + 1) == []
    master.join(4, last=NEW + 1), master.synchronize(5, NEW + 1), master.introduce(6)
    role.activated(NEW + 3, 2)
    assert master.deliver(NEW + 5) == [
        o.SendInforms([4, 5], txns(NEW + 2)),
        *to((4, 5), (Kind.INFORM_AND_ACTIVATE, NEW + 3, quorum.designate(2, b"body"))),
        o.SendInforms([4, 5], txns(NEW + 4, NEW + 5)),
    ]
    answer = (4, Kind.SYNC, 0)
    assert master.do(role.synced, 4, NEW + 6) == [o.SendInforms([4, 5], txns(NEW + 6)), answer]
    assert master.do(role.synced, 4, NEW + 1) == [answer]
    assert master.tick(TICK) == to((4, 5), (Kind.PING, NEW + 6))


@pytest.mark.parametrize("relay", [False, True])
def test_a_relay_passes_on_each_new_mark_at_once_and_a_master_with_its_pings(relay):
    master = Master(relay=relay, side_connections=True)
    master.state.mark(OLD + 3, BEGAN)
    master.role = ObserverMaster(master.state, 2, master.upstream, master.reports, relay=relay)
    assert master.join(4).do(master.role.pass_on_mark) == []
    master.reports.received(LEADER_SIDE, [(Kind.COMMIT, NEW + 9, None, None)])
    for wanted in ([(SIDE, Kind.COMMIT, NEW + 9, delay(50))] * relay, []):
        assert master.at(50).do(master.role.pass_on_mark) == wanted
    assert without(master.tick(TICK), Kind.PING) == [(SIDE, Kind.COMMIT, NEW + 9, delay(TICK))]


# ---- requests and sessions


def test_each_packet_of_a_serving_observer_is_handled_or_forwarded():
    master = Master(side_connections=True).join(4, **ZKD)
    for packet in (
        request(),
        request(Op.SYNC),
        request(),
        (Kind.HAND_OVER, 0, quorum.designate(2)),
    ):
        assert master.hear(4, packet) == [(LEADER, *packet)]
    assert [(sync.conn, sync.tag) for sync in master.upstream.syncs] == [(4, 0)]
    assert master.hear(4, (Kind.PING, 0, quorum.touches({8: 9}))) == [o.Touched(4, [(8, 9)])]
    master.reports.connected(LEADER_SIDE)
    assert master.hear(SIDE, (Kind.PING, 7)) == [o.SendPing(LEADER_SIDE, 1)]
    assert master.hear(4, ACK, (Kind.SNAP, NEW + 1)) == []
    assert master.hear(4, (Kind.ACK, NEW + 1), request()) == closed(4)
    assert master.join(5).hear(5, (Kind.REQUEST, -1, b"")) == closed(5)


def writers(master):
    """The connections whose writes for SESSION are forwarded. The others must be refused."""
    packet, own = request(), [(request()[2], None)]
    kept = master.role.without_moved(own)
    assert (kept, master.taken()) in ((own, []), ([], [o.Moved(SESSION, 8)]))
    found = {HERE} if kept else set()
    for conn in (4, 5):
        outputs = master.hear(conn, packet)
        if outputs == [(LEADER, *packet)]:
            found.add(conn)
        else:
            assert outputs == [(conn, Kind.MOVED, 0, moved(SESSION, 8))]
    return found


def test_a_session_belongs_to_its_creator_until_it_is_closed():
    master, creation = Master().join(4, **ZKD).join(5, **ZKD).join(6), request(Op.CREATE_SESSION)
    master.role.without_moved([(creation[2], None)])
    assert writers(master) == {HERE}
    master.hear(4, creation)
    assert master.hear(5, request(Op.SYNC)) == [(LEADER, *request(Op.SYNC))]
    assert master.hear(6, request()) == [(LEADER, *request())], "Apache ZooKeeper knows no MOVED"
    for zxid, op, wanted in (
        (NEW + 1, Op.SET_DATA, {4}),
        (NEW + 2, Op.CLOSE_SESSION, {HERE, 4, 5}),
    ):
        master.role.proposed([(zxid, encode_txn(txn.TxnHeader(SESSION, 8, zxid, 0, op), None))])
        master.deliver(zxid)
        assert writers(master) == wanted


@pytest.mark.parametrize("valid", [False, True])
def test_revalidations_move_a_session_and_are_answered_in_order(valid):
    master = Master().join(4, **ZKD).join(5, **ZKD)
    packet = Kind.REVALIDATE, -1, quorum.revalidate(SESSION, 9)
    answer = Kind.REVALIDATE, -1, quorum.revalidated(SESSION, valid)
    master.role.revalidates(SESSION, HERE)
    assert writers(master) == {HERE}
    for conn in (4, 5):
        assert (master.hear(conn, packet), writers(master)) == ([(LEADER, *packet)], {conn})
    for conns in ([], [4], [5], []):
        assert master.role.revalidated(SESSION, valid) is bool(conns)
        assert master.taken() == to(conns, answer)
    assert writers(master) == ({5} if valid else {HERE, 4, 5})


# ---- time


def test_the_observers_that_are_fed_or_wait_for_their_relay_are_pinged_twice_a_tick():
    master = Master(relay=True, side_connections=True, tick_ms=1001).join(4)
    master.synchronize(5, NEW + 1, **RELAYED), master.synchronize(6, NEW + 1)
    master.introduce(7, **RELAYED)
    wanted = [*to((4, 5), (Kind.PING, OLD + 3)), (SIDE, Kind.COMMIT, OLD + 3)]
    assert [master.tick(ms) for ms in (499, 500, 999, 1000)] == [[], wanted] * 2


@pytest.mark.parametrize(
    ("step", "packets", "ms"),
    [
        (Master.introduce, [], INIT_LIMIT),
        (Master.synchronize, [], 50 + INIT_LIMIT),
        (Master.join, [], 50 + SYNC_LIMIT),
        (Master.join, [ACK], 70 + SYNC_LIMIT),
    ],
)
def test_progress_and_packets_keep_a_connection(step, packets, ms):
    master = Master()
    step(master, 4), master.at(50).role.receiving(4), master.at(70).hear(4, *packets)
    assert (without(master.tick(ms), Kind.PING), master.tick(ms + 1)) == ([], closed(4, dead=True))


def test_a_relay_sends_heartbeats_that_say_whether_its_leader_is_busy():
    master = Master(relay=True, side_connections=True, heartbeat_timeout_ms=1000)
    role, period = master.join(4, **RELAYED).join(5).role, master.state.settings.period_ms
    for ms, call, busy in (
        (0, [role.tick], [False]),
        (period - 1, [role.proposed, []], []),
        (period, [role.proposed, []], [False]),
        (300, [role.leader_is_busy], [True]),
        (400, [role.leader_is_busy], []),
        (399 + SYNC_LIMIT, [role.tick], [True]),
        (400 + SYNC_LIMIT, [role.tick], [False]),
        (400 + SYNC_LIMIT, [role.leader_is_busy], [True]),
    ):
        master.at(ms), role.receiving(4), role.receiving(5)
        beats = without(master.do(*call), Kind.PING, Kind.COMMIT)
        wanted = [(SIDE, quorum.beat(-1, flag)) for flag in busy]
        assert [(conn, data) for conn, _, _, data in beats] == wanted, ms


def test_a_relay_reports_each_change_of_the_observers_that_it_feeds():
    master = Master(relay=True).join(5)
    master.reports.connected(LEADER_SIDE), master.introduce(6, **RELAYED)
    assert master.tick(1) == []
    master.join(0, **RELAYED).join(4, **RELAYED)
    assert master.role.relayed() == [6, 0, 4]
    assert (master.tick(2), master.tick(3)) == ([(LEADER_SIDE, Kind.FEEDS, 0, feeds([0, 4]))], [])
    master.reports.disconnected(), master.role.learners.disconnected(4)
    assert master.tick(4) == []
