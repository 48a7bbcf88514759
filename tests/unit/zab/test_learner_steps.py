"""A learner's role alone: the exact outputs of each step, from discovery to the broadcast."""

from __future__ import annotations

from dataclasses import replace
from itertools import product

import pytest
from role_support import (
    BEGAN,
    FINAL,
    INIT_LIMIT,
    MEMBERS,
    NEW,
    NO_ID,
    OLD,
    PROVISIONAL,
    SYNC_LIMIT,
    TICK,
    Stepped,
    Text,
    configuration,
    reconfig,
    txns,
    without,
)

from tests.faults.zab.hand import ack_epoch
from zkd.base.jute import quorum
from zkd.base.jute.neighbors import RELAYED_VERSION, Stage, Status, moved
from zkd.base.jute.protocol import Op
from zkd.base.jute.quorum import Kind, LearnerInfo
from zkd.base.session_key import SessionKey
from zkd.zab import outputs as o
from zkd.zab.electing.lists import Served, text_with
from zkd.zab.electing.votes import ServerState, Vote
from zkd.zab.faults import LEADER_CLOSED, DriverFault
from zkd.zab.identities import NO_SHARED_ZXID, asks_for_commit_point, statement
from zkd.zab.leading.handover import PROBES
from zkd.zab.learning.following import SIDE_DOUBLINGS
from zkd.zab.learning.learner import Learner
from zkd.zab.learning.learner import LearnerPhase as Phase
from zkd.zab.learning.neighbors import NeighborFailures
from zkd.zab.progress import DiskMarks
from zkd.zab.sessions.keys import key_packet, read_stated, with_key
from zkd.zab.sessions.resumption import TAKES_CLAIMS
from zkd.zab.settings import BEAT_MS

MAIN, SIDE, OBSERVER, OBSERVER_SIDE = 10, 11, 50, 51
CLOSED, RESET = o.Close(MAIN, Text()), o.Close(MAIN, Text(), dead=True)
ALIVE = MAIN, Kind.ACK, NEW
RELAY = Status(5, Stage.SERVING, 3, 2, steady=True)
REGION = {"sid": 4, "region": frozenset({4, 5})}
RELAYED = REGION | {"relay": RELAY}
RELAYING = {"region": frozenset({1, 5}), "side_connections": True}
BEATS = {"side_connections": True, "heartbeat_timeout_ms": 1000}
UNUSED, USED = SessionKey("1" * 64), SessionKey("1" * 64, in_use=True)
PHASES = [phase for phase in Phase if phase not in (Phase.CHOOSING, Phase.OVER)]


class Learning(Stepped):
    """Follower 1 or observer 4 joins leader 3 in epoch 2, as far as `phase`. `relay`: the answer of
    neighbor 5. `offer`: the data of UPTODATE."""

    def __init__(self, phase=Phase.BROADCAST, sid=1, *, relay=None, offer=b"offer", **changes):
        super().__init__(sid, **changes)
        self.failures, self.relay, self.offer = NeighborFailures(), relay, offer
        self.role = Learner(self.state, self.failures, 3, observer=sid == 4)
        self.until(phase)

    def until(self, phase):
        """Make the usual steps up to `phase`, and return their outputs."""
        role, outputs = self.role, []
        head = (Kind.SNAP, OLD + 5) if phase is Phase.RECEIVING else (Kind.DIFF, OLD + 3)
        steps = {
            Phase.CHOOSING: lambda: self.answer(5, self.relay),
            Phase.CONNECTING: lambda: self.do(role.connected, MAIN),
            Phase.DISCOVERY: lambda: self.says((Kind.LEADER_INFO, NEW)),
            Phase.PROMISING: self.save,
            Phase.HEAD: lambda: self.says(head),
            Phase.RECEIVING: lambda: self.do(role.snapshot_received, OLD + 5),
            Phase.SYNCING: lambda: self.says((Kind.NEW_LEADER, NEW)),
            Phase.PERSISTING: self.save,
            Phase.WAITING: lambda: self.says((Kind.UP_TO_DATE, -1, self.offer)),
        }
        while role.phase is not phase:
            outputs += steps.pop(role.phase)()
        return outputs

    def says(self, *packets):
        return self.hear(MAIN, *packets)

    def answer(self, sid, status, *, answered=True):
        return self.do(self.role.neighbor_heard, sid, status, answered=answered)

    def with_side(self):
        self.role.connected(SIDE)
        return self

    def beat(self, *, busy=False):
        return self.hear(SIDE, (Kind.BEAT, 0, quorum.beat(-1, busy)))

    def with_observer(self, stated=b"{}"):
        """Admit observer 5, which is up to date. At a relay it also opens its side connection."""
        master = self.role.master
        version = RELAYED_VERSION if master.relay else quorum.PROTOCOL_VERSION
        info = (Kind.OBSERVER_INFO, 0, LearnerInfo(5, version, 0, stated).encode())
        master.learners.accepted(OBSERVER)
        last = ack_epoch(self.state.positions.delivered, 1)
        up_to_date = self.hear(OBSERVER, info, last, (Kind.ACK, NEW))[-1]
        if master.relay:
            master.learners.accepted(OBSERVER_SIDE)
            self.hear(OBSERVER_SIDE, (Kind.SIDE, 0, up_to_date[-1]), (Kind.BEAT, 0))
        return self

    def lasts(self, *, heard_until=0, step=BEAT_MS):
        """Tick until the connection is reset, and return that time; None after initLimit. The main
        connection brings data up to the time `heard_until`."""
        for ms in range(step, INIT_LIMIT, step):
            if ms <= heard_until:
                self.at(ms).role.receiving(MAIN)
            if RESET in (outputs := self.tick(ms)):
                assert outputs.index(RESET) == len(outputs) - 1
                return ms
        return None


def propose(zxid, kind=Kind.PROPOSAL):
    return kind, zxid, b"body"


def commit(zxid):
    return Kind.COMMIT, zxid


def kinds(outputs):
    return [one[:2] for one in outputs if isinstance(one, tuple)]


def identity(theirs):
    return Kind.IDENTITY, NO_SHARED_ZXID, theirs.text().encode()


def stated(**server):
    """The statement with which a learner introduces itself."""
    [(*_, info)] = Learning(Phase.CONNECTING, identity=FINAL, **server).until(Phase.DISCOVERY)
    return LearnerInfo.read(info).identity


# ---- the phases


@pytest.mark.parametrize(
    ("server", "indirect", "has_master"),
    [
        ({"behind_master": True, "region": frozenset({1, 2})}, False, False),
        ({"observer_master": True}, False, True),
        ({"sid": 4, "observer_master": True, "region": frozenset({4})}, False, False),
        ({"sid": 4, "behind_master": True, "region": frozenset({3, 4})}, True, False),
        (RELAYED, True, False),
    ],
)
def test_each_phase_has_its_outputs(server, indirect, has_master):
    learner = Learning(Phase.CONNECTING, members=configuration(7), **server)
    role, observes = learner.role, "sid" in server
    version = RELAYED_VERSION if server is RELAYED else quorum.PROTOCOL_VERSION
    info = LearnerInfo(learner.state.sid, version, 7).encode()
    serving = o.Serving(ServerState.OBSERVING if observes else ServerState.FOLLOWING, 2, indirect)
    assert (role.epoch, role.head, role.committed, role.conn) == (0, None, 0, None)
    for phase, wanted in {
        Phase.DISCOVERY: [
            (MAIN, Kind.OBSERVER_INFO if observes else Kind.FOLLOWER_INFO, OLD, info)
        ],
        Phase.PROMISING: [o.SaveEpochs(2, 1)],
        Phase.HEAD: [(MAIN, *ack_epoch(OLD + 3, 1)[:3])],
        Phase.SYNCING: [],
        Phase.PERSISTING: [o.SaveEpochs(2, 2)],
        Phase.WAITING: [ALIVE],
        Phase.BROADCAST: [o.Committed(OLD + 3), ALIVE, serving],
    }.items():
        assert (role.master, role.reports, role.heartbeats) == (None, None, None)
        assert (role.lease_ms(), role.final_zxid()) == (BEGAN + SYNC_LIMIT, 0)
        assert learner.until(phase) == wanted
        assert role.in_discovery is (phase in (Phase.DISCOVERY, Phase.PROMISING))
        assert learner.do(role.epochs_saved) == learner.hear(99, (Kind.PING, 0)) == []
        for method in (role.receiving, role.snapshot_received):
            assert learner.do(method, 99) == []
        assert learner.do(role.snapshot_failed, "x") == []
        assert learner.do(role.connect_failed, "x") == learner.do(role.disconnected, 99, "x") == []
        assert learner.answer(2, None) == []
        with pytest.raises(DriverFault):
            role.connected(99)
    assert (role.head, role.halt, role.appointed, role.over) == (Kind.DIFF, None, None, None)
    assert bool(role.master) is has_master
    assert not (has_master and role.master.relay)


def test_a_learner_dials_the_given_address_and_states_its_identity():
    marks, line = DiskMarks(FINAL.id, rolled_back=True), MEMBERS.servers[3]
    server = Stepped(1, identity=FINAL, progress=marks, log=[NEW + 1])
    role = Learner(server.state, NeighborFailures(), 3, observer=False, line=line)
    assert server.taken() == [o.Connect(3, line)]
    info = LearnerInfo(1, identity=statement(FINAL, OLD + 2, NEW + 1, marks)).encode()
    assert server.do(role.connected, MAIN) == [(MAIN, Kind.FOLLOWER_INFO, OLD, info)]


@pytest.mark.parametrize("phase", PHASES[1:-1])
def test_a_packet_outside_its_phase_ends_the_connection(phase):
    heads, ignored = {Kind.DIFF, Kind.TRUNC, Kind.SNAP}, {Kind.PING, Kind.LEADER_INFO}
    allowed = {
        Phase.DISCOVERY: {Kind.LEADER_INFO},
        Phase.HEAD: heads,
        Phase.SYNCING: {Kind.NEW_LEADER, *ignored},
        Phase.PERSISTING: ignored,
        Phase.WAITING: {Kind.UP_TO_DATE, *ignored},
    }.get(phase, ())
    for kind in (*heads, *ignored, Kind.NEW_LEADER, Kind.UP_TO_DATE):
        learner = Learning(phase)
        if phase is Phase.RECEIVING:
            with pytest.raises(DriverFault):
                learner.says((kind, NEW))
        elif kind in allowed:
            assert CLOSED not in learner.says((kind, NEW))
        else:
            assert learner.says((kind, NEW)) == [o.Close(MAIN, Text(quorum.name(kind)))]
            role = learner.role
            assert (role.phase, role.conn, role.halt, role.over) == (Phase.OVER, None, None, Text())


@pytest.mark.parametrize("phase", PHASES)
def test_a_silent_leader_is_left_only_while_a_packet_is_awaited(phase):
    learner, limit = Learning(phase), SYNC_LIMIT if phase is Phase.BROADCAST else INIT_LIMIT
    learner.at(5).says()
    assert (learner.tick(limit), learner.role.over) == ([], None)
    waits = phase in (Phase.PROMISING, Phase.RECEIVING, Phase.PERSISTING)
    assert learner.tick(limit + 1) == ([] if waits or phase is Phase.CONNECTING else [RESET])
    assert learner.role.over == (None if waits else Text(phase.name))


@pytest.mark.parametrize(
    ("phase", "event", "wanted", "reason"),
    [
        (Phase.CONNECTING, ("connect_failed", "why"), [], "why"),
        (Phase.RECEIVING, ("snapshot_failed", "why"), [CLOSED], Text("why")),
        (Phase.HEAD, ("disconnected", MAIN, "why"), [], "why"),
        (Phase.BROADCAST, ("disconnected", MAIN, ""), [], LEADER_CLOSED),
    ],
)
def test_a_failed_connection_ends_the_role(phase, event, wanted, reason):
    learner = Learning(phase)
    assert learner.do(getattr(learner.role, event[0]), *event[1:]) == wanted
    assert learner.role.over == reason


@pytest.mark.parametrize("server", [{}, {"behind_master": True}, RELAYED])
@pytest.mark.parametrize("epoch", [0, 1])
def test_a_low_epoch_counts_at_once_from_the_leader_and_otherwise_if_it_persists(server, epoch):
    for persists in (False, True):
        learner = Learning(Phase.DISCOVERY, accepted_epoch=2, **server)
        state, counts = learner.state, persists or not server
        if persists:
            state.below_accepted.seen(3, epoch, 0)
            state.abstention.refused(3, epoch, 0, is_direct=False)
        wanted = [o.LeaderBelow(3, epoch, 2, 1)] * counts + [CLOSED]
        assert learner.says((Kind.LEADER_INFO, epoch << 32)) == wanted
        assert state.abstention.holds(BEGAN) is (counts and epoch == 0)


@pytest.mark.parametrize("server", [{"sound": False}, {"doubts": 3}])
def test_a_server_with_a_wrong_tree_shows_its_log_and_then_asks_for_a_snapshot(server):
    learner = Learning(Phase.PROMISING, **server)
    assert learner.save() == [(MAIN, *ack_epoch(OLD + 3, 1)[:3])]
    assert learner.says((Kind.DIFF, OLD + 4), propose(OLD + 4)) == [CLOSED, o.Connect(3)]
    learner.role.connected(MAIN)
    wanted = [(MAIN, *ack_epoch(-1, -1)[:3]), o.ReceiveSnapshot(MAIN, NEW)]
    assert learner.says((Kind.LEADER_INFO, NEW), (Kind.SNAP, NEW)) == wanted


@pytest.mark.parametrize(("sid", "halt"), [(1, Text(hex(NEW + 2))), (4, None)])
def test_trunc_below_a_commit_of_the_same_epoch_halts_only_a_follower(sid, halt):
    learner = Learning(Phase.HEAD, sid, log=[NEW + 2], committed=NEW + 2)
    assert (learner.says((Kind.TRUNC, NEW + 1)), learner.role.halt) == ([CLOSED], halt)


def test_a_learner_stores_the_leaders_identity_and_member_list():
    learner, edited = Learning(Phase.SYNCING, identity=PROVISIONAL), configuration(0, (1, 3))
    assert learner.says((Kind.IDENTITY, -1, FINAL.text().encode())) == [o.SaveIdentity(FINAL)]
    learner.says((Kind.NEW_LEADER, NEW, text_with(edited, learner.state.lists).encode()))
    assert o.SaveLists((Served(edited, 2),)) in learner.until(Phase.BROADCAST)


def test_commits_of_an_established_leader_are_final_before_uptodate():
    for head, final in ((NEW, 0), (NEW + 1, OLD + 3)):
        learner = Learning(Phase.HEAD)
        learner.says((Kind.DIFF, head))
        assert learner.role.final_zxid() == final
    learner = Learning(Phase.HEAD)
    learner.says((Kind.TRUNC, OLD + 2), propose(NEW + 1), commit(NEW + 1), propose(NEW + 2))
    assert learner.role.final_zxid() == 0
    learner.state.truncated(OLD + 2)
    assert learner.role.final_zxid() == OLD + 2
    assert (learner.log(NEW + 2), learner.role.final_zxid()) == ([], NEW + 1)
    learner.role.leave("why")
    assert learner.role.final_zxid() == 0


def test_nothing_is_final_until_a_snapshot_is_installed():
    learner = Learning(Phase.RECEIVING)
    learner.until(Phase.SYNCING), learner.says(propose(NEW + 1), commit(NEW + 1))
    for phase, final in ((Phase.SYNCING, 0), (Phase.PERSISTING, 0), (Phase.WAITING, NEW + 1)):
        learner.until(phase)
        assert learner.role.final_zxid() == final


@pytest.mark.parametrize(("early", "ahead"), list(product((True, False), repeat=2)))
def test_commitpoint_is_wanted_only_with_early_commits_and_delivery_ahead(early, ahead):
    asks = asks_for_commit_point(stated(early_commits=early, delivers_ahead=ahead))
    assert asks is (early and ahead)


@pytest.mark.parametrize(("sid", "key"), [(1, USED), (4, SessionKey())])
def test_only_a_follower_states_its_session_key(sid, key):
    assert read_stated(stated(sid=sid, session_key=USED)) == key


def test_the_id_that_replaces_foreign_data_is_stored_before_the_ack_of_newleader():
    learner, theirs = Learning(Phase.RECEIVING, identity=NO_ID), replace(FINAL, unanimous=True)
    learner.until(Phase.SYNCING), learner.says(identity(theirs)), learner.until(Phase.PERSISTING)
    assert learner.save() == [o.SaveIdentity(theirs), ALIVE]


# ---- proposals and commits


def expected(packets, read, last, skipped):
    """The rules of the stream: return the new transactions and the last commit, or None if the
    packets are invalid. `read`: the kinds that count. `last`: where the history ends."""
    rows, received, committed = [], last, last
    for kind, zxid in packets:
        if kind not in read or zxid <= skipped:
            continue
        before = committed if kind == Kind.COMMIT else received
        if zxid != before + 1 and zxid >> 32 <= before >> 32:
            return None
        if kind == Kind.INFORM and committed < received:
            return None
        if kind != Kind.COMMIT:
            rows, received = [*rows, (zxid, b"")], zxid
        if kind != Kind.PROPOSAL:
            committed = zxid
        if committed > received:
            return None
    return rows, committed


@pytest.mark.parametrize("first", [Kind.PROPOSAL, Kind.COMMIT, Kind.INFORM])
@pytest.mark.parametrize(
    ("sid", "phase", "read"),
    [
        (1, Phase.BROADCAST, {Kind.PROPOSAL, Kind.COMMIT}),
        (4, Phase.WAITING, {Kind.PROPOSAL, Kind.COMMIT, Kind.INFORM}),
        (4, Phase.BROADCAST, {Kind.INFORM}),
    ],
)
def test_the_stream_after_a_snapshot_must_have_no_gap(first, sid, phase, read):
    zxids = (OLD + 5, OLD + 6, NEW + 1)
    seconds = product((Kind.PROPOSAL, Kind.COMMIT, Kind.INFORM), (OLD + 6, OLD + 7, NEW + 1))
    for packets in product(product([first], zxids), seconds):
        learner = Learning(Phase.RECEIVING, sid)
        learner.until(phase)
        outputs = learner.says(*packets)
        rows = [txn for one in outputs if isinstance(one, o.Append) for txn in one.txns]
        result = None if CLOSED in outputs else (rows, learner.role.committed)
        assert result == expected(packets, read, OLD + 5, OLD + 5 if phase is Phase.WAITING else 0)


@pytest.mark.parametrize(("sid", "kind"), [(1, Kind.PROPOSAL), (1, Kind.COMMIT), (4, Kind.INFORM)])
def test_a_gap_is_reported_with_its_packet_and_its_zxid(sid, kind):
    for phase in (Phase.SYNCING, Phase.BROADCAST):
        learner = Learning(phase, sid)
        assert learner.says((kind, 1)) == [o.Close(MAIN, Text(quorum.name(kind), "0x1"))]


def test_a_follower_acknowledges_what_newleader_has_not_committed():
    learner = Learning(Phase.SYNCING)
    learner.says(propose(NEW + 1), commit(NEW + 1), propose(NEW + 2))
    learner.until(Phase.WAITING), learner.says(commit(NEW + 2))
    assert learner.until(Phase.BROADCAST)[-1] == o.SendAcks(MAIN, NEW + 2, NEW + 2)
    assert learner.log(NEW + 2) == []
    outputs = learner.says(propose(NEW + 3), (Kind.PING, 7), propose(NEW + 4), commit(NEW + 3))
    assert outputs == [o.Append(txns(NEW + 3)), o.SendPing(MAIN, 7), o.Append(txns(NEW + 4))]
    assert learner.log(NEW + 4) == [o.SendAcks(MAIN, NEW + 3, NEW + 4), o.Committed(NEW + 3)]


def activation(sid, members, leader):
    zxid, body = reconfig(members)
    if sid == 4:
        return [(Kind.INFORM_AND_ACTIVATE, zxid, quorum.designate(leader, body))]
    return [(Kind.PROPOSAL, zxid, body), (Kind.COMMIT_AND_ACTIVATE, zxid, quorum.designate(leader))]


@pytest.mark.parametrize("sid", [1, 4])
@pytest.mark.parametrize(("leader", "voter"), [(3, 1), (2, 1), (3, 4)])
def test_a_reconfig_ends_the_role_if_it_changes_the_leader_or_the_role(sid, leader, voter):
    members, leaves = configuration(NEW + 1, (2, 3, voter), (5 - voter,)), (leader, voter) != (3, 1)
    packets, learner = activation(sid, members, leader), Learning(sid=sid, reconfig_enabled=True)
    logged = [o.Append([reconfig(members)]), o.ReconfigCommitted(NEW + 1, leader)]
    seen = [o.ConfigurationSeen(members), *logged]
    wanted = [*seen, o.ConfigurationActivated(members), CLOSED if leaves else o.SendPing(MAIN, 7)]
    assert without(learner.says(*packets, (Kind.PING, 7)), o.SaveLists) == wanted
    assert learner.role.appointed == (Vote(leader, NEW + 1, 0, 2) if leaves else None)
    assert Learning(Phase.WAITING, sid, reconfig_enabled=True).says(*packets) == seen
    assert Learning(sid=sid).says(*packets) == logged


@pytest.mark.parametrize("data", [None, quorum.designate(3, b"no reconfig")])
def test_an_invalid_activation_ends_the_connection(data):
    learner = Learning(sid=4, reconfig_enabled=True)
    assert learner.says((Kind.INFORM_AND_ACTIVATE, NEW + 1, data))[-1] == CLOSED


@pytest.mark.parametrize(("asks", "leader_is_zkd"), list(product((True, False), repeat=2)))
def test_a_commit_that_may_be_early_is_delivered_ahead_only_with_commitpoint(asks, leader_is_zkd):
    settings = {"early_commits": asks, "delivers_ahead": True}
    learner = Learning(Phase.SYNCING, identity=FINAL, log=[], committed=0, **settings)
    if leader_is_zkd:
        learner.says(identity(FINAL))
    learner.until(Phase.BROADCAST), learner.says(propose(NEW + 1))
    steps = [learner.says(commit(NEW + 1)), learner.says((Kind.COMMIT_POINT, NEW + 1))]
    delivered = [o.Committed(NEW + 1)]
    assert steps == ([[], delivered] if asks and leader_is_zkd else [delivered, []])


# ---- requests and the handover


@pytest.mark.parametrize(
    ("server", "packet", "wanted"),
    [
        ({}, (Kind.MOVED, 0, moved(7, 8)), [o.Moved(7, 8)]),
        ({}, (Kind.REVALIDATE, -1, quorum.revalidated(7, True)), [o.Revalidated(7, True)]),
        ({}, (Kind.SYNC, 0), [o.Warned(Text("3", "SYNC"))]),
        ({}, (Kind.UP_TO_DATE, 0), [o.Warned(Text("3", "UPTODATE"))]),
        ({}, (Kind.IDENTITY, -1, b"{}"), []),
        ({}, (Kind.HAND_OVER, 0), [(MAIN, Kind.HAND_OVER, PROBES)]),
        ({"sid": 4}, (Kind.HAND_OVER, 0), []),
        ({}, (Kind.REACH, 1), [(MAIN, Kind.REACH, 1)]),
        ({}, (Kind.REACH, 9), [(MAIN, Kind.REACH, 9)]),
    ],
)
def test_a_serving_learner_answers_each_packet(server, packet, wanted):
    assert Learning(**server).says(packet) == wanted


def test_a_follower_asks_for_a_handover_tests_the_successor_and_leaves():
    learner, probe = Learning(), [o.AskNeighbor(2, Status(1))]
    for to, number in ((None, 0), (2, 2)):
        outputs = learner.do(learner.role.serving().ask_for_handover, to)
        assert outputs == [(MAIN, Kind.HAND_OVER, 0, quorum.designate(number))]
    assert learner.says((Kind.REACH, 2)) == probe
    assert learner.answer(2, None) == learner.answer(2, Status(2), answered=False) == []
    assert learner.tick(1) == probe
    assert [learner.answer(2, Status(2)) for _ in range(2)] == [[(MAIN, Kind.REACH, 2)], []]
    assert learner.says((Kind.HAND_OVER, 0, quorum.appoint(2, NEW, 7, 8)), propose(NEW + 1)) == []
    assert (learner.role.appointed, learner.role.over) == (Vote(2, NEW, 7, 8), Text("2"))


@pytest.mark.parametrize(
    ("server", "may_claim"),
    [
        ({}, True),
        ({"offer": b"offer"}, False),
        ({"offer": None}, False),
        ({"sid": 4}, False),
        ({"observer_master": True}, False),
    ],
)
def test_only_a_follower_without_observers_claims_at_a_leader_that_offers_it(server, may_claim):
    learner = Learning(**{"offer": b"offer" + TAKES_CLAIMS} | server)
    assert learner.role.serving().may_claim() is may_claim


# ---- observers of this server


@pytest.mark.parametrize("durable", [0, 1, 2])
def test_observers_get_each_proposal_from_before_uptodate_once(durable):
    learner = Learning(Phase.WAITING, observer_master=True)
    learner.says(propose(NEW + 1), commit(NEW + 1)), learner.says(propose(NEW + 2))
    learner.log(NEW + durable if durable else OLD + 3)
    learner.until(Phase.BROADCAST), learner.with_observer()
    learner.says(propose(NEW + 3)), learner.state.positions.log(NEW + 3)
    informs = o.SendInforms([OBSERVER], txns(*range(NEW + 1 + bool(durable), NEW + 4)))
    assert learner.says(commit(NEW + 2), commit(NEW + 3)) == [o.Committed(NEW + 3), informs]


def test_the_history_is_not_kept_in_memory_for_observers():
    learner = Learning(Phase.SYNCING, observer_master=True)
    learner.says(propose(NEW + 1), commit(NEW + 1), propose(NEW + 2))
    assert learner.role._for_observers == txns(NEW + 2)
    learner.until(Phase.BROADCAST)
    assert learner.role._for_observers == []


def test_observers_learn_of_the_identity_of_reconfigs_and_of_the_end():
    learner = Learning(observer_master=True, identity=PROVISIONAL).with_observer()
    identity, members = (Kind.IDENTITY, -1, FINAL.text().encode()), configuration(NEW + 1)
    assert learner.says(identity) == [o.SaveIdentity(FINAL), (OBSERVER, *identity)]
    learner.says(*activation(1, members, 3))
    assert learner.log(NEW + 1)[-1] == (OBSERVER, *activation(4, members, 3)[0])
    learner.at(1).role.receiving(OBSERVER), learner.role.receiving(MAIN)
    assert learner.tick(SYNC_LIMIT + 1) == [(OBSERVER, Kind.PING, NEW + 1)]
    assert learner.do(learner.role.leave, "why") == [o.Close(OBSERVER, "why"), o.Close(MAIN, "why")]


def test_a_session_writes_only_where_it_was_last_created_or_revalidated():
    learner = Learning(observer_master=True, identity=FINAL).with_observer()
    following = learner.role.serving()
    create, write = (quorum.request(7, 8, op, b"") for op in (Op.CREATE_SESSION, Op.DELETE))
    question = Kind.REVALIDATE, -1, quorum.revalidate(7, 4000)
    answer = Kind.REVALIDATE, -1, quorum.revalidated(7, True)
    following.forward([(create, None)])
    assert kinds(learner.hear(OBSERVER, (Kind.REQUEST, -1, write))) == [(OBSERVER, Kind.MOVED)]
    assert learner.hear(OBSERVER, question) == [(MAIN, *question)]
    assert learner.says(answer) == [(OBSERVER, *answer)]
    learner.role.disconnected(OBSERVER, "")
    assert not following.master.handlers
    assert learner.do(following.forward, [(write, None)]) == [o.Moved(7, 8)]
    assert learner.do(following.revalidate, 7, 4000) == [(MAIN, *question)]
    assert learner.says(answer) == [o.Revalidated(7, True)]
    assert learner.do(following.forward, [(write, ())]) == [(MAIN, Kind.REQUEST, -1, write, ())]


def test_a_server_without_observers_does_not_track_sessions():
    following = Learning(observer_master=True).role.serving()
    following.forward([(quorum.request(7, 8, Op.CREATE_SESSION, b""), None)])
    assert following.master.owners.known == {}


def test_syncs_of_clients_and_observers_are_answered_after_the_commits_before_them():
    learner, sync = (
        Learning(observer_master=True).with_observer(),
        quorum.request(7, 8, Op.SYNC, b""),
    )
    assert learner.do(learner.role.serving().sync, 9, sync, ()) == [
        (MAIN, Kind.REQUEST, -1, sync, ())
    ]
    learner.hear(OBSERVER, (Kind.REQUEST, -1, sync))
    outputs = learner.says((Kind.SYNC, 0), propose(NEW + 1), commit(NEW + 1), (Kind.SYNC, 0))
    assert outputs == [o.Synced(9, OLD + 3), o.Append(txns(NEW + 1))]
    wanted = [o.SendInforms([OBSERVER], txns(NEW + 1)), (OBSERVER, Kind.SYNC, 0)]
    assert learner.log(NEW + 1)[2:] == wanted


def test_the_answer_to_a_sync_keeps_the_leaders_note():
    learner = Learning(observer_master=True).with_observer()
    request = quorum.request(1, 2, Op.SYNC, b"")
    learner.role.serving().sync(7, request, None)
    learner.hear(OBSERVER, (Kind.REQUEST, -1, request))
    outputs = learner.says((Kind.SYNC, 0, b"first"), (Kind.SYNC, 0, b"second"))
    assert outputs == [o.Synced(7, OLD + 3, b"first"), (OBSERVER, Kind.SYNC, 0, b"second")]


@pytest.mark.parametrize("has_keys", [True, False])
def test_the_holders_of_the_session_key_are_reported_only_to_a_leader_with_keys(has_keys):
    learner = Learning(Phase.SYNCING, observer_master=True, identity=FINAL, session_key=UNUSED)
    if has_keys:
        learner.says(key_packet(UNUSED))
    learner.until(Phase.BROADCAST)
    learner.with_observer(with_key(FINAL.text().encode(), UNUSED, observer=True))
    assert ((MAIN, Kind.KEY_HOLDERS) in kinds(learner.tick(1))) is has_keys


@pytest.mark.parametrize("has_observer", [True, False])
def test_a_serving_learner_stores_the_session_key_and_passes_it_on(has_observer):
    learner = Learning(
        Phase.SYNCING, observer_master=has_observer, identity=FINAL, session_key=USED
    )
    learner.says(key_packet(UNUSED)), learner.until(Phase.BROADCAST)
    if has_observer:
        learner.with_observer(with_key(FINAL.text().encode(), UNUSED, observer=True))
    saved, *passed_on = learner.says(key_packet(USED))
    assert saved == o.SaveSessionKey(USED)
    assert kinds(passed_on) == [(OBSERVER, Kind.SESSION_KEY)] * has_observer


# ---- regions


def test_an_observer_waits_at_its_relay_and_avoids_one_that_has_failed():
    learner = Learning(Phase.CHOOSING, **RELAYED)
    assert (learner.role.in_discovery, learner.role.heard_ms) == (True, BEGAN)
    assert learner.until(Phase.CONNECTING) == [o.Connect(5, relay=True)]
    learner.until(Phase.HEAD)
    assert learner.says((Kind.PING, 0)) == []
    assert learner.do(learner.role.leave, "why") == [o.Close(MAIN, Text("why", "5"))]
    assert learner.failures.avoids(RELAY, BEGAN)
    served = Learning(**RELAYED)
    served.role.leave("why")
    assert not served.failures.avoids(RELAY, BEGAN)


def test_an_observer_without_an_answer_from_its_region_becomes_the_relay():
    learner = Learning(Phase.CHOOSING, **REGION, side_connections=True)
    neighbors = learner.role.neighbors
    assert [learner.tick(249), learner.tick(250)] == [[], [o.Connect(3)]]
    learner.until(Phase.HEAD)
    assert neighbors.status()[:4] == (4, Stage.FETCHING, 3, 0)
    learner.until(Phase.BROADCAST)
    assert neighbors.status()[:4] == (4, Stage.SERVING, 3, 2)
    assert learner.tick(2 * TICK) == [o.AskNeighbor(5, neighbors.status())]
    assert without(learner.with_observer().tick(3 * TICK), Kind.PING, Kind.COMMIT) == []
    assert Learning(Phase.CONNECTING, sid=4, region=frozenset({4, 9})).taken() == [o.Connect(3)]
    assert Learning(Phase.CHOOSING, sid=4, region=frozenset({1, 4})).role.neighbors.choosing


@pytest.mark.parametrize(("status", "left_for"), [(RELAY, 5), (RELAY._replace(leader=2), None)])
def test_a_relay_leaves_for_a_better_one_or_for_news_of_another_leader(status, left_for):
    learner = Learning(**REGION, behind_master=True)
    assert (learner.answer(5, status), learner.failures.left_for) == ([CLOSED], left_for)
    ended = Learning(**REGION, behind_master=True)
    ended.role.leave("why"), ended.answer(5, status)
    assert ended.role.over == "why"


def test_a_relay_passes_on_the_leaders_last_commit_and_its_long_work_at_once():
    mark = [(OBSERVER_SIDE, Kind.COMMIT, OLD + 3)]
    learner = Learning(**RELAYING | BEATS).with_observer()
    assert without(learner.at(1).says((Kind.PING, 0)), Kind.PING) == mark
    assert without(learner.with_side().at(2).hear(SIDE, commit(OLD + 3)), Kind.ACK) == mark
    assert kinds(learner.beat()) == [(SIDE, Kind.BEAT)]
    assert kinds(learner.beat(busy=True)) == [(OBSERVER_SIDE, Kind.BEAT)]


def test_a_relay_admits_a_waiting_observer_with_the_next_commit():
    learner = Learning(**RELAYING, diff_syncs_max=1)
    for sid in (4, 5):
        learner.role.master.learners.accepted(sid)
        info = Kind.OBSERVER_INFO, 0, LearnerInfo(sid, RELAYED_VERSION).encode()
        learner.hear(sid, info, ack_epoch(OLD + 3, 1))
    learner.hear(4, (Kind.ACK, NEW))
    assert kinds(learner.says(propose(NEW + 1))) == []
    assert kinds(learner.says(commit(NEW + 1))) == [(5, Kind.DIFF), (5, Kind.NEW_LEADER)]


def test_only_news_from_the_leader_renews_the_lease_and_the_age_of_the_data():
    direct, relayed, sided = Learning(), Learning(**RELAYED), Learning(**BEATS).with_side()
    direct.at(30).role.reports.ask(None, 7)  # its sync is unanswered, so the PING may be that old
    for learner, mark, lease in ((direct, 30, 50), (sided, 0, 50), (relayed, None, 0)):
        learner.at(50).says((Kind.PING, 0))
        assert learner.state.freshness.latest == (None if mark is None else (OLD + 3, BEGAN + mark))
        assert learner.role.lease_ms() == BEGAN + lease + SYNC_LIMIT


def test_a_silent_relay_is_left_after_two_timeouts_or_four_during_a_snapshot():
    server = RELAYED | BEATS
    assert Learning(Phase.HEAD, **server).lasts(heard_until=400) == 2400
    assert Learning(Phase.RECEIVING, **server).lasts() == BEAT_MS + 4000
    assert Learning(**server).with_side().lasts(heard_until=400) == 2400
    beating, busy, quiet = (Learning(**server).with_side() for _ in range(3))
    beating.beat(), busy.beat(busy=True), quiet.hear(SIDE, commit(1))
    assert (beating.lasts(), beating.role.suspects()) == (2000, False)
    assert busy.lasts() == quiet.lasts() == SYNC_LIMIT + BEAT_MS


# ---- the side connection and signs of life


def test_heartbeats_begin_with_the_leaders_and_leave_once_a_period():
    learner, beat = Learning(**BEATS), [(SIDE, Kind.BEAT)]
    wanted = [(SIDE, Kind.SIDE, 0, b"offer"), o.SendPing(SIDE, 0), (SIDE, Kind.BEAT, 0)]
    assert learner.do(learner.role.connected, SIDE) == wanted
    assert [kinds(learner.beat()) for _ in range(2)] == [beat, []]
    assert [kinds(learner.at(ms).says()) for ms in (199, 200, 399)] == [[], beat, []]
    assert kinds(learner.at(400).do(learner.role.receiving, MAIN)) == beat
    assert kinds(learner.tick(401)) == beat
    assert learner.hear(SIDE, (Kind.BEAT, 0, b"")) == [CLOSED]


@pytest.mark.parametrize(("server", "suspects"), [({}, True), (RELAYED, False)])
def test_only_the_leader_is_suspected_when_heartbeats_are_overdue(server, suspects):
    learner = Learning(**server | BEATS).with_side()
    assert not learner.role.suspects()
    learner.beat(), learner.at(BEAT_MS).says()
    for ms in range(BEAT_MS, 1201, BEAT_MS):
        learner.tick(ms)
        assert learner.role.suspects() is (suspects and ms == 1200)
    learner.role.leave("why")
    assert not learner.role.suspects()


@pytest.mark.parametrize(("server", "then"), [({"sid": 4}, o.SendPing(MAIN, 0)), (RELAYED, CLOSED)])
def test_only_an_observer_of_a_relay_needs_the_side_connection(server, then):
    learner = Learning(**server | BEATS)
    assert learner.do(learner.role.connect_failed, "why")[:2] == [o.Warned(Text("why")), then]
    assert learner.failures.avoids(RELAY, BEGAN) is (server is RELAYED)


def test_the_role_ends_a_tick_after_its_side_connection():
    learner = Learning(**BEATS).with_side()
    learner.beat(), learner.role.disconnected(SIDE, "")
    assert [learner.tick(TICK), learner.tick(TICK + 1)] == [[], [RESET]]


@pytest.mark.parametrize(
    ("busy", "stalls", "heard_until", "step", "lasts", "stalls_after"),
    [
        (False, 0, INIT_LIMIT, 200, 2200, 1),
        (False, 0, INIT_LIMIT, 400, 4400, 1),  # a pause of this process counts as one period
        (False, 1, INIT_LIMIT, 100, 4100, 2),
        (False, SIDE_DOUBLINGS, INIT_LIMIT, 200, 5200, SIDE_DOUBLINGS),
        (True, 0, INIT_LIMIT, 200, 5200, 1),
        (False, 0, 1400, 200, 2200, 1),
        (False, 0, 1200, 200, 6400, 0),  # both connections are silent
        (None, 0, 2800, 200, 5200, 1),
        (None, 1, 2600, 200, 7800, 0),
    ],
)
def test_a_side_connection_may_not_be_silent_while_the_main_one_brings_data(
    busy, stalls, heard_until, step, lasts, stalls_after
):
    """`busy`: what the leader's only heartbeat says; None if there is none."""
    learner = Learning(**BEATS, tick_ms=2500, sync_limit=2).with_side()
    learner.state.side_stalls = stalls
    if busy is not None:
        learner.beat(busy=busy)
    assert learner.lasts(heard_until=heard_until, step=step) == lasts
    assert learner.state.side_stalls == stalls_after


def test_a_side_connection_is_not_timed_before_it_is_open_or_without_heartbeats():
    for learner in (Learning(**BEATS), Learning(side_connections=True).with_side()):
        assert learner.lasts(heard_until=INIT_LIMIT) is None


@pytest.mark.parametrize(("sync_limit", "due"), [(5, 1001), (1, 500)])
def test_data_without_a_ping_is_answered_with_a_sign_of_life(sync_limit, due):
    learner = Learning(tick_ms=1001, sync_limit=sync_limit)
    learner.at(10).says((Kind.PING, 0))
    for ms, wanted in ((due - 1, []), (due, [ALIVE]), (2 * due - 1, []), (2 * due, [ALIVE])):
        learner.at(10 + ms).role.receiving(MAIN)
        assert learner.tick(10 + ms) == wanted
