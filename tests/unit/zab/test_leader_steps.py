"""A leader's role alone: the exact outputs of its phases, its deadlines and its handover."""

from __future__ import annotations

from dataclasses import replace

import pytest
from role_support import (
    BEGAN,
    FINAL,
    FOREIGN,
    INIT_LIMIT,
    MEMBERS,
    NEW,
    NO_ID,
    OLD,
    PROVISIONAL,
    SERVED,
    SYNC_LIMIT,
    TICK,
    Stepped,
    Text,
    closed,
    configuration,
    reconfig,
    to,
    txns,
    without,
)

from tests.faults.zab.hand import ack_epoch, leader_info, new_leader
from zkd.base.ensemble_identity import EPOCH_JUMP, EPOCH_MAX, EnsembleIdentity
from zkd.base.jute import quorum
from zkd.base.jute.neighbors import RELAYED_VERSION, Status
from zkd.base.jute.quorum import Kind, LearnerInfo
from zkd.zab import outputs as o
from zkd.zab.electing.lists import Served
from zkd.zab.electing.votes import ServerState, Vote
from zkd.zab.faults import DriverFault
from zkd.zab.identities import ADOPTED_ID, NO_SHARED_ZXID
from zkd.zab.leading.handover import PROBE_MS, PROBES, STOP_WITHIN_MS
from zkd.zab.leading.leader import APPOINTED_WAIT_MS, Leader
from zkd.zab.leading.leader import LeaderPhase as Phase
from zkd.zab.progress import DiskMarks

SIDE, ROUND = 11, 7
ACK = Kind.ACK, NEW
REFUSED = o.HandOverRefused(Text())
SERVING = o.Serving(ServerState.LEADING, 2)
PHASES = list(Phase)[:-1]
PAIR, RETIRED = configuration(0, (1, 3), ()), configuration(0, (1, 2), ())
UNANIMOUS = replace(FINAL, unanimous=True)


class Leading(Stepped):
    """Server 3 establishes epoch 2 with `followers`, as far as `phase`. They state the identity
    `theirs`. A main connection has the number of its server."""

    def __init__(
        self, phase=Phase.BROADCAST, followers=(1,), *, theirs=None, appointed=False, **changes
    ):
        super().__init__(3, **changes)
        self.followers, self.theirs = followers, theirs
        self.role = Leader(self.state, appointed=appointed)
        self.until(phase)

    def until(self, phase):
        """Make the usual steps up to `phase`, and return their outputs."""
        outputs = []
        steps = {
            Phase.DISCOVERY: lambda sid: self.introduce(sid, self.theirs),
            Phase.EPOCH_ACK: lambda sid: self.hear(sid, ack_epoch(OLD + 2, 1)),
            Phase.SYNCHRONIZATION: lambda sid: self.hear(sid, ACK),
        }
        for present in list(Phase)[self.role.phase.value - 1 : phase.value - 1]:
            assert self.role.phase is present
            step = steps.get(present)
            outputs += [one for sid in self.followers for one in step(sid)] if step else self.save()
        assert self.role.phase is phase
        return outputs

    def introduce(self, conn, identity=None, *, accepted=1, observer=False, **info):
        stated = identity.text().encode() if identity else b""
        data = LearnerInfo(conn, identity=stated)._replace(**info).encode()
        kind = Kind.OBSERVER_INFO if observer else Kind.FOLLOWER_INFO
        self.role.learners.accepted(conn)
        return self.hear(conn, (kind, accepted << 32, data))

    def synchronize(self, sid, last=NEW, **how):
        self.introduce(sid, **how)
        return self.hear(sid, ack_epoch(last, -1))

    def join(self, sid, **how):
        self.synchronize(sid, **how)
        return self.hear(sid, ACK)

    def ends_after(self, ms):
        """Check that the role lasts exactly `ms`, and return the reason for its end."""
        self.tick(ms)
        assert self.role.over is None
        self.tick(ms + 1)
        assert self.role.phase is Phase.OVER
        return self.role.over


def stated(identity, zxid=NO_SHARED_ZXID):
    return Kind.IDENTITY, zxid, identity.text().encode()


# ---- the phases


def test_each_phase_has_its_outputs():
    leader = Leading(Phase.DISCOVERY)
    role, history = leader.role, [(1, Kind.DIFF, OLD + 3), o.SendHistory(1, OLD + 2, OLD + 3)]
    for phase, wanted in {
        Phase.PROMISING: [o.SaveEpochs(2, 1)],
        Phase.EPOCH_ACK: to([1], leader_info(2)),
        Phase.ADOPTING: [o.SaveEpochs(2, 2)],
        Phase.SYNCHRONIZATION: history + to([1], new_leader(2, MEMBERS)),
        Phase.BROADCAST: [o.Committed(OLD + 3), SERVING, (1, Kind.UP_TO_DATE, -1)],
    }.items():
        for method, *arguments in (
            (role.propose, []),
            (role.sync, None, 7),
            (role.report, None, 7),
        ):
            with pytest.raises(DriverFault):
                method(*arguments)
        assert not role.has_synced(MEMBERS)
        assert leader.do(role.retire, ROUND, frozenset({1})) == []
        assert leader.until(phase) == wanted
        assert role.in_discovery is (phase in (Phase.PROMISING, Phase.EPOCH_ACK))
        assert role.blocks_others() is (phase in (Phase.PROMISING, Phase.ADOPTING))
        for method in (role.epochs_saved, role.advance, role.appended, role.tick):
            assert leader.do(method) == []
        assert leader.do(role.receiving, 99) == leader.do(role.snapshot_started, 99, 0) == []
        assert leader.hear(99, ACK) == leader.do(role.probed, 1, Status(1)) == []
        assert (role.over, role.halt, role.refused, role.appointed) == (None,) * 4
        assert (role.phase, role.retires) == (phase, False)


def test_a_single_voter_waits_only_for_its_disk():
    leader = Leading(Phase.PROMISING, members=configuration(0, (3,), ()), served=())
    leader.save()
    assert leader.save() == [o.Committed(OLD + 3), SERVING]


@pytest.mark.parametrize(
    ("phase", "server", "ms", "key"),
    [
        (Phase.DISCOVERY, {}, INIT_LIMIT, "initLimit"),
        (Phase.DISCOVERY, {"appointed": True}, SYNC_LIMIT, "syncLimit"),
        (Phase.DISCOVERY, {"appointed": True, "sync_limit": 10}, INIT_LIMIT, "initLimit"),
        (Phase.EPOCH_ACK, {"appointed": True}, 50 + INIT_LIMIT, "initLimit"),
        (Phase.SYNCHRONIZATION, {}, 50 + INIT_LIMIT, "initLimit"),
    ],
)
def test_each_quorum_has_a_deadline(phase, server, ms, key):
    leader = Leading(Phase.DISCOVERY, **server)
    leader.at(50).until(phase)
    assert leader.ends_after(ms) == Text(phase.name, key)


@pytest.mark.parametrize(("conn", "gained"), [(1, 50), (2, 0), (4, 0)])
def test_only_the_progress_of_a_followers_history_extends_the_deadline(conn, gained):
    leader = Leading(Phase.SYNCHRONIZATION)
    leader.introduce(2), leader.synchronize(4, observer=True)
    leader.at(50).role.receiving(conn)
    leader.ends_after(INIT_LIMIT + gained)


@pytest.mark.parametrize(
    ("server", "sid", "moved_on", "ms"),
    [
        ({}, 1, True, TICK),
        ({"epoch_wait_ms": 70}, 1, True, 70),
        ({"appointed": True}, 1, True, APPOINTED_WAIT_MS),
        ({"epoch_wait_ms": 70}, 1, False, INIT_LIMIT),
        ({}, 9, True, INIT_LIMIT),
        ({}, 2, True, INIT_LIMIT),
    ],
)
def test_discovery_ends_early_if_a_missing_voter_has_moved_on(server, sid, moved_on, ms):
    leader = Leading(Phase.DISCOVERY, members=configuration(0, range(1, 6), ()), **server)
    leader.state.disloyal = 5
    leader.role.seen_looking(sid, moved_on=moved_on), leader.introduce(2)
    assert leader.ends_after(ms) == Text()
    assert leader.state.disloyal == 5 + (ms < INIT_LIMIT)


# ---- discovery


@pytest.mark.parametrize(
    "info",
    [
        {"protocol_version": quorum.PROTOCOL_VERSION - 1},
        {"protocol_version": RELAYED_VERSION},
        {"config_version": 1},
        {"sid": 3},
        {"accepted": EPOCH_MAX},
    ],
)
def test_a_learner_that_cannot_be_served_is_refused(info):
    assert Leading(Phase.DISCOVERY).introduce(1, **info) == closed(1)


def test_no_other_packet_introduces_a_learner():
    leader = Leading(Phase.DISCOVERY)
    leader.role.learners.accepted(1)
    assert leader.hear(1, (Kind.PING, OLD, LearnerInfo(1).encode())) == closed(1)


def test_a_learner_without_an_id_gets_a_negative_one_and_any_other_replaces_its_connection():
    leader = Leading(Phase.PROMISING)
    assert leader.introduce(7, sid=-1) == leader.introduce(8, sid=-1) == leader.introduce(0) == []
    assert leader.introduce(9, sid=1) == closed(1, dead=True)
    assert [handler.sid for handler in leader.role.handlers.values()] == [-1, -2, 0, 1]


@pytest.mark.parametrize("phase", PHASES[1:-1])
def test_a_packet_outside_its_phase_ends_the_connection(phase):
    old_ack, promise = (Kind.ACK, OLD + 3), ack_epoch(OLD + 3, 1)
    allowed = {Phase.EPOCH_ACK: [promise], Phase.SYNCHRONIZATION: [old_ack, ACK]}.get(phase, [])
    for packet in ((Kind.FOLLOWER_INFO, OLD, LearnerInfo(2).encode()), promise, old_ack, ACK):
        refusal = [o.Close(1, Text(quorum.name(packet[0])))]
        assert (Leading(phase).hear(1, packet) == refusal) is (packet not in allowed)


@pytest.mark.parametrize(("zxid", "warnings"), [(OLD + 3, 0), (OLD, 1), (NEW + 1, 1)])
def test_only_an_ack_of_an_old_proposal_may_precede_that_of_newleader(zxid, warnings):
    outputs = Leading(Phase.SYNCHRONIZATION).hear(1, (Kind.ACK, zxid))
    assert outputs == [o.Warned(Text(hex(zxid)))] * warnings


@pytest.mark.parametrize(
    ("phase", "kind"), [(Phase.EPOCH_ACK, Kind.ACK_EPOCH), (Phase.BROADCAST, Kind.HAND_OVER)]
)
def test_a_packet_without_its_number_is_named(phase, kind):
    assert Leading(phase).hear(1, (kind, 0, b"")) == [o.Close(1, Text(quorum.name(kind)))]


@pytest.mark.parametrize(
    ("server", "waits"),
    [({"identity": FINAL}, True), ({}, False), ({"identity": FINAL, "current_epoch": 0}, False)],
)
def test_an_empty_voter_completes_no_quorum_for_a_history(server, waits):
    leader = Leading(Phase.DISCOVERY, **server)
    assert bool(leader.introduce(1, accepted=0)) is not waits
    assert leader.role.awaited() == ({2} if waits else set())


@pytest.mark.parametrize(("current", "mark"), [(0, 0), (1, OLD + 3)])
def test_a_voter_that_has_lost_data_makes_the_leader_wait_for_a_better_log(current, mark):
    for last in (OLD + 3, OLD + 4):
        marks = DiskMarks(FINAL.id, {1: mark})
        leader = Leading(Phase.EPOCH_ACK, (1, 2), identity=FINAL, progress=marks)
        outputs = leader.hear(1, ack_epoch(OLD + 2, current))
        assert outputs == [o.RolledBack(1, OLD + 2, mark, 3)] * current
        outputs = leader.hear(2, ack_epoch(last, 1))
        if last > OLD + 3:
            assert (outputs, "empty" in leader.role.over) == (closed(1, 2), current == 0)
        else:
            assert outputs == [o.SaveEpochs(2, 2)]
            leader.save()
            assert SERVING in leader.hear(1, ACK)


def test_a_voter_that_has_introduced_itself_as_empty_stays_empty():
    leader = Leading(Phase.EPOCH_ACK, identity=FINAL)
    leader.introduce(2, accepted=0)
    assert (leader.hear(2, ack_epoch(OLD + 3, 1)), leader.role.awaited()) == ([], {1})


def test_the_role_ends_when_every_quorum_has_a_voter_that_is_ahead():
    leader = Leading(Phase.EPOCH_ACK)
    leader.introduce(2)
    assert (leader.hear(1, ack_epoch(OLD + 4, 1)), leader.role.over) == (closed(1), None)
    assert (leader.hear(2, ack_epoch(OLD + 4, 1)), leader.role.over) == (closed(2), Text("2"))


def test_a_learner_that_is_ahead_is_truncated_once_the_epoch_has_its_quorum():
    leader = Leading(Phase.SYNCHRONIZATION)
    leader.introduce(2)
    assert leader.hear(2, ack_epoch(OLD + 4, 1))[0] == (2, Kind.TRUNC, OLD + 3)


def test_a_leader_skips_the_epochs_that_a_wiped_quorum_may_have_used():
    leader = Leading(Phase.DISCOVERY, identity=FINAL)
    assert leader.introduce(1, accepted=0) == []
    wiped = o.QuorumWiped(frozenset({1, 2}), OLD + 3)
    assert leader.introduce(2, accepted=0) == [wiped, o.SaveEpochs(2 + EPOCH_JUMP, 1)]


@pytest.mark.parametrize(("own", "epoch"), [(FINAL, 2 + EPOCH_JUMP), (PROVISIONAL, 2), (None, 2)])
def test_no_epoch_is_skipped_without_a_final_id(own, epoch):
    served = (Served(configuration(0, (1,), ()), 1),)
    leader = Leading(Phase.DISCOVERY, identity=own, served=served)
    assert leader.introduce(1, accepted=0)[-1] == o.SaveEpochs(epoch, 1)


def test_a_voter_with_foreign_data_cannot_confirm_the_epoch():
    leader = Leading(Phase.EPOCH_ACK, identity=UNANIMOUS)
    assert leader.hear(1, ack_epoch(OLD + 2, 1)) == []
    leader.introduce(2, UNANIMOUS), leader.hear(2, ack_epoch(OLD + 4, 1))
    assert leader.role.over == Text("2", "ahead")


# ---- the ensemble's identity


@pytest.mark.parametrize(
    ("own", "theirs", "proposed"),
    [
        (NO_ID, NO_ID, EnsembleIdentity("b" * 16, epoch=2)),
        (NO_ID, PROVISIONAL, replace(PROVISIONAL, epoch=2)),
        (PROVISIONAL, EnsembleIdentity(floor=9), replace(PROVISIONAL, epoch=2, floor=1)),
    ],
)
def test_the_best_id_is_proposed_and_is_final_once_a_quorum_has_it(own, theirs, proposed):
    leader = Leading(Phase.EPOCH_ACK, identity=own, theirs=theirs)
    final = replace(proposed, settled=True, epoch=0)
    assert leader.until(Phase.ADOPTING) == [o.SaveIdentity(proposed), o.SaveEpochs(2, 2)]
    assert (1, *stated(proposed, OLD + 2)) in leader.until(Phase.SYNCHRONIZATION)
    assert leader.until(Phase.BROADCAST)[:2] == [o.SaveIdentity(final), (1, *stated(final))]
    unanimous = replace(final, unanimous=True)
    announced = [(sid, *stated(unanimous)) for sid in (1, 2)]
    joined = leader.join(2, identity=NO_ID)
    assert joined == [o.SaveIdentity(unanimous), *announced, (2, Kind.UP_TO_DATE, -1)]


def test_a_proposed_id_is_not_replaced_by_that_of_a_late_follower():
    leader = Leading(Phase.ADOPTING, identity=PROVISIONAL)
    assert leader.introduce(2, EnsembleIdentity(FOREIGN.id, epoch=9)) == to([2], leader_info(2))


def test_an_id_is_final_once_a_synchronized_learner_has_it_as_final():
    leader = Leading(identity=PROVISIONAL)
    leader.synchronize(4, identity=FINAL, observer=True)
    leader.synchronize(2, identity=NO_ID), leader.join(5, identity=NO_ID, observer=True)
    assert not leader.state.identity.settled
    assert leader.hear(4, ACK)[0] == o.SaveIdentity(FINAL)


def test_an_id_is_not_final_without_a_quorum_of_each_member_list():
    leader = Leading(Phase.DISCOVERY, (2,), identity=PROVISIONAL, theirs=NO_ID, members=PAIR)
    leader.introduce(2, NO_ID), leader.introduce(1)
    leader.followers = (2, 1)
    leader.until(Phase.BROADCAST)
    assert not leader.state.identity.settled


@pytest.mark.parametrize(
    ("own", "theirs", "shared"),
    [
        (NO_ID, FINAL, ADOPTED_ID),
        (PROVISIONAL, FINAL, NO_SHARED_ZXID),
        (NO_ID, PROVISIONAL, NO_SHARED_ZXID),
    ],
)
def test_a_leader_says_that_it_has_taken_a_final_id_from_a_follower(own, theirs, shared):
    leader = Leading(followers=(1, 2), identity=own, theirs=theirs)
    assert leader.synchronize(4, 0, identity=FINAL) == [o.SendSnapshot(4)]
    unanimous = replace(FINAL, unanimous=True)
    assert leader.do(leader.role.snapshot_started, 4, OLD + 3)[0] == (4, *stated(unanimous, shared))


@pytest.mark.parametrize("sid", [0, 4])
def test_another_final_id_is_refused_once_the_leader_has_chosen(sid):
    leader = Leading(Phase.EPOCH_ACK, identity=PROVISIONAL)
    refusal = [o.Stranger(sid, FOREIGN, replace(PROVISIONAL, epoch=2)), *closed(sid)]
    assert leader.introduce(sid, FOREIGN, observer=True) == to([sid], leader_info(2))
    leader.until(Phase.SYNCHRONIZATION)
    assert leader.hear(sid, ack_epoch(OLD + 3, 1), ACK) == refusal
    assert leader.introduce(sid, FOREIGN) == refusal


def test_an_id_that_all_voters_have_stored_is_final_and_unanimous_at_once():
    leader = Leading(members=PAIR, served=(), identity=PROVISIONAL, theirs=NO_ID)
    assert leader.state.identity == UNANIMOUS


def test_an_id_stays_unanimous_while_a_voter_is_absent():
    assert Leading(identity=UNANIMOUS, theirs=UNANIMOUS).state.identity == UNANIMOUS


@pytest.mark.parametrize(("followers", "wanted"), [((), UNANIMOUS), ((8,), FINAL)])
def test_only_a_synchronized_follower_without_ids_prevents_unanimity(followers, wanted):
    leader = Leading(identity=FINAL, theirs=FINAL)
    leader.introduce(9)
    for sid in followers:
        leader.join(sid)
    leader.join(4, observer=True), leader.join(2, identity=FINAL)
    assert leader.state.identity == wanted


def test_an_id_becomes_unanimous_when_the_last_voter_without_it_is_removed():
    leader = Leading(identity=FINAL, theirs=FINAL, reconfig_enabled=True)
    leader.role.propose([reconfig(configuration(NEW + 1, (1, 3)))]), leader.log(NEW + 1)
    leader.hear(1, (Kind.ACK, NEW + 1))
    assert o.SaveIdentity(UNANIMOUS) in leader.tick(TICK)


# ---- configurations


def test_an_edited_member_list_counts_beside_the_earlier_one_until_the_leader_serves():
    leader, edited = Leading(Phase.EPOCH_ACK, members=PAIR), Served(PAIR, 2)
    assert leader.until(Phase.ADOPTING) == [o.SaveLists((*SERVED, edited)), o.SaveEpochs(2, 2)]
    assert (leader.role.blocks_others(), leader.role.is_quorum({2, 3})) == (False, False)
    assert leader.until(Phase.BROADCAST)[-3:-1] == [o.SaveLists((edited,)), SERVING]


@pytest.mark.parametrize(
    ("members", "seen", "version"),
    [
        (MEMBERS, None, NEW),
        (configuration(OLD), None, OLD),
        (configuration(OLD, (1, 3)), None, NEW),
        (configuration(OLD, (1, 2)), None, OLD),
        (configuration(OLD, (1, 3)), configuration(OLD + 3, (2, 3)), OLD + 3),
    ],
)
def test_a_first_or_an_edited_configuration_gets_the_epoch_as_its_version(members, seen, version):
    lists = {
        "members": members,
        "seen": seen,
        "served": [Served(configuration(members.version), 1)],
    }
    assert (
        Leading(followers=(1, 2), reconfig_enabled=True, **lists).state.committed.version == version
    )


def test_a_history_that_removes_the_leader_is_committed_and_ends_the_role():
    after = configuration(OLD + 3, (1,))
    outputs = without(Leading(Phase.SYNCHRONIZATION, seen=after).hear(1, ACK), o.SaveLists)
    assert outputs[1:] == [o.ConfigurationActivated(after), (1, Kind.UP_TO_DATE, -1), *closed(1)]


def test_a_reconfig_that_removes_the_leader_names_its_successor():
    leader = Leading(reconfig_enabled=True)
    leader.role.propose([reconfig(configuration(NEW + 1, (1,)))]), leader.log(NEW + 1)
    assert leader.hear(1, (Kind.ACK, NEW + 1))[-1:] == closed(1)
    assert leader.role.appointed == Vote(1, NEW + 1, 0, 2)


def test_only_serving_followers_count_for_a_new_configuration():
    leader = Leading(followers=(1, 4))
    leader.join(2, observer=True)
    answers = [leader.role.has_synced(configuration(0, (3, sid), ())) for sid in (1, 2, 4)]
    assert answers == [True, False, False]
    leader.role.abandon("why")
    assert not leader.role.has_synced(configuration(0, (3,)))


# ---- synchronization and broadcast


@pytest.mark.parametrize("observer", [False, True])
def test_a_late_learner_gets_the_commits_that_it_lacks_and_a_follower_the_proposals(observer):
    leader = Leading(followers=(1, 2))
    assert leader.synchronize(4, NEW)[0] == (4, Kind.DIFF, NEW)
    leader.role.propose(txns(NEW + 1, NEW + 2, NEW + 3))
    for sid in (1, 2):
        leader.hear(sid, (Kind.ACK, NEW + 1), (Kind.ACK, NEW + 2))
    history = [(Kind.DIFF, NEW + 2), (Kind.PROPOSAL, NEW + 2, b"body"), (Kind.COMMIT, NEW + 2)]
    wanted = [(5, *packet[:3]) for packet in (*history, new_leader(2, MEMBERS))]
    wanted += [] if observer else [o.SendProposals((5,), txns(NEW + 3))]
    assert leader.synchronize(5, NEW + 1, observer=observer) == wanted
    assert leader.hear(5, ACK, (Kind.ACK, NEW + 3)) == [(5, Kind.UP_TO_DATE, -1)]


def test_a_snapshot_must_be_wanted_and_delivered():
    leader = Leading(Phase.SYNCHRONIZATION)
    assert leader.synchronize(2, NEW) == [o.SendSnapshot(2)]
    for conn, zxid in ((1, OLD + 3), (2, OLD + 4)):
        with pytest.raises(DriverFault):
            leader.role.snapshot_started(conn, zxid)


@pytest.mark.parametrize(
    ("packet", "wanted"),
    [
        (ACK, []),
        (
            (Kind.REQUEST, -1, quorum.request(7, 8, 9, b"x"), ()),
            [o.LearnerRequest(1, 1, 7, 8, 9, b"x", ())],
        ),
        ((Kind.HAND_OVER, 0, quorum.designate(0)), [o.HandOverAsked(None)]),
        ((Kind.HAND_OVER, 0, quorum.designate(2)), [o.HandOverAsked(2)]),
        ((Kind.HAND_OVER, 0), []),
        ((Kind.REACH, 1), []),
        (
            (Kind.DIFFERS, NEW + 1, quorum.differs(0xABC)),
            [o.Warned(Text(hex(NEW + 1), f"{0xABC:016x}"))],
        ),
        ((Kind.SNAP, 0, b""), [o.Warned(Text("SNAP"))]),
    ],
)
def test_a_serving_leader_handles_each_packet(packet, wanted):
    assert Leading().hear(1, packet) == wanted


def test_a_voter_that_is_connected_as_an_observer_disputes_no_tree():
    leader, packet = Leading(), (Kind.DIFFERS, NEW + 1, quorum.differs(7))
    leader.hear(1, packet), leader.join(2, observer=True)
    assert leader.hear(2, packet) == []


def test_requests_are_answered_on_the_connection_that_has_brought_them():
    leader = Leading(side_connections=True)
    role = leader.role
    assert leader.do(role.revalidate_answer, 1, 7, True) == [
        (1, Kind.REVALIDATE, -1, quorum.revalidated(7, True))
    ]
    assert leader.do(role.sync, 99, 0) == []
    role.learners.accepted(SIDE)
    outputs = leader.hear(SIDE, (Kind.SIDE, 0, role.handlers[1].side_offer()), (Kind.PING, 7))
    assert outputs == [(SIDE, Kind.SYNC, 7)]
    assert leader.do(role.report, None, 8) == [(SIDE, Kind.QUORUM_CHECK, 1)]
    assert leader.hear(SIDE, (Kind.QUORUM_CHECK, 1)) == [o.Confirmed(8)]


def test_a_packet_counts_as_a_heartbeat_and_sends_one_that_is_due():
    leader = Leading(side_connections=True, heartbeat_timeout_ms=1000)
    handler = leader.role.handlers[1]
    leader.role.learners.accepted(SIDE)
    leader.hear(SIDE, (Kind.SIDE, 0, handler.side_offer()), (Kind.BEAT, 0))
    assert [one[:2] for one in leader.at(200).hear(1, ACK)] == [(SIDE, Kind.BEAT)]
    assert handler.heartbeats.silent_ms(BEGAN + 200) == 0
    assert [one[:2] for one in leader.tick(201)] == [(SIDE, Kind.BEAT)]


@pytest.mark.parametrize("has_answered", [False, True])
def test_progress_keeps_a_connection_and_renews_the_lease_after_uptodate_was_read(has_answered):
    leader = Leading()
    leader.role.learners.all_sent(1), leader.hear(1, *[ACK] * has_answered)
    leader.at(50).role.receiving(1)
    assert leader.role.lease_ms() == BEGAN + SYNC_LIMIT + 50 * has_answered
    assert leader.tick(50 + SYNC_LIMIT) == [(1, Kind.PING, NEW)]
    assert leader.tick(51 + SYNC_LIMIT) == closed(1, dead=True)


@pytest.mark.parametrize(
    ("heard", "counts_until"), [(0, INIT_LIMIT + SYNC_LIMIT), (20_000, 20_000 + SYNC_LIMIT)]
)
def test_the_quorum_is_checked_once_a_tick(heard, counts_until):
    leader = Leading()  # the follower's history is still being sent, so its connection stays
    leader.at(heard).hear(1, ACK)
    leader.tick(counts_until), leader.join(2, observer=True), leader.tick(counts_until + TICK - 1)
    assert leader.tick(counts_until + TICK) == closed(1, 2, dead=True)
    alone = Leading()
    alone.role.learners.disconnected(1)
    alone.ends_after(TICK - 1)


def test_the_oracle_answers_a_report_in_place_of_a_follower_that_has_left():
    leader = Leading(members=PAIR)
    leader.state.oracle = "1"
    leader.role.report(None, 7), leader.role.learners.disconnected(1)
    assert leader.tick(TICK) == [o.Confirmed(7)]


# ---- the handover


def handed_over(successor):
    return [
        *to((1, 2), (Kind.HAND_OVER, 0, quorum.appoint(successor, NEW, ROUND, 2))),
        *closed(1, 2),
    ]


def agree(leader):
    """Let both followers agree to a handover, and return the outputs of the second answer."""
    return [leader.hear(sid, (Kind.HAND_OVER, PROBES)) for sid in (1, 2)][-1]


def agree_and_reach(leader):
    """Let both followers agree and reach server 2, and return the outputs of the last answer."""
    agree(leader)
    return [leader.hear(sid, (Kind.REACH, 2)) for sid in (2, 1)][-1]


def test_a_handover_is_refused_without_a_successor_or_a_quorum():
    leader = Leading()
    for sid, role in ((3, "leader"), (4, "voter")):
        assert leader.do(leader.role.hand_over, sid, ROUND) == [
            o.HandOverRefused(Text(str(sid), role))
        ]
    assert leader.do(leader.role.hand_over, None, ROUND, stays=False) == [REFUSED]
    assert not leader.role.is_handing_over()
    leader.role.learners.disconnected(1)
    assert leader.do(leader.role.hand_over, None, ROUND) == [], "a leader that stays can wait"


def test_a_handover_begins_again_unless_it_names_the_same_successor():
    leader, asked = Leading(), [(1, Kind.HAND_OVER, 0)]
    outputs = [leader.do(leader.role.hand_over, sid, ROUND) for sid in (1, 1, None, None, 2)]
    assert outputs == [asked, [], asked, asked, asked]
    assert leader.join(2) == [(2, Kind.UP_TO_DATE, -1), (2, Kind.HAND_OVER, 0)]
    assert agree_and_reach(leader) == handed_over(2)
    assert leader.role.appointed == Vote(2, NEW, ROUND, 2)


@pytest.mark.parametrize("prover", [1, 3])
def test_a_handover_completes_when_a_quorum_reaches_the_successor(prover):
    leader, probe = Leading(followers=(1, 2)), o.AskNeighbor(2, Status(3))
    leader.role.hand_over(2, ROUND)
    assert agree(leader) == [(2, Kind.REACH, 2)]
    assert leader.hear(2, (Kind.REACH, 2)) == [(1, Kind.REACH, 2), probe]
    assert (leader.do(leader.role.probed, 2, None), leader.tick(1)) == ([], [probe])
    if prover == 1:
        assert leader.hear(1, (Kind.REACH, 2), (Kind.SNAP, 0)) == handed_over(2)
    else:
        assert leader.do(leader.role.probed, 2, Status(2)) == handed_over(2)


@pytest.mark.parametrize(
    ("members", "stays", "ms", "wanted"),
    [
        (MEMBERS, True, PROBE_MS, [REFUSED]),
        (MEMBERS, False, STOP_WITHIN_MS, handed_over(2)),
        (RETIRED, True, PROBE_MS, handed_over(2)),
    ],
)
def test_only_a_leader_that_must_leave_names_a_successor_without_a_proof(
    members, stays, ms, wanted
):
    leader = Leading(followers=(1, 2), members=members)
    leader.role.hand_over(None, ROUND, stays=stays), agree(leader)
    assert (without(leader.tick(ms), Kind.PING), leader.tick(ms + 1)) == ([], wanted)


def test_a_retiring_leader_keeps_trying_its_heirs_only():
    leader, asked = Leading(followers=(1, 2), members=RETIRED), to((1, 2), (Kind.HAND_OVER, 0))
    outputs = [leader.do(leader.role.retire, ROUND, frozenset(sids)) for sids in ([], [9], [2])]
    assert outputs == [[], asked, []]
    assert agree(leader) == without(leader.tick(TICK + 1), Kind.PING) == []
    assert leader.do(leader.role.retire, ROUND, frozenset({2})) == asked
    assert agree_and_reach(leader) == handed_over(2)


@pytest.mark.parametrize("answered", [False, True])
def test_a_leader_that_steps_back_leaves_with_or_without_a_successor(answered):
    leader = Leading(followers=(1, 2))
    role, heirs = leader.role, frozenset({2})
    role.hand_over(1, ROUND)
    assert leader.do(role.step_back, "why", ROUND, heirs) == to((1, 2), (Kind.HAND_OVER, 0))
    assert leader.do(role.step_back, "again", ROUND, heirs) == []
    assert leader.do(role.hand_over, 1, ROUND) == [REFUSED]
    if answered:
        assert (agree_and_reach(leader), role.appointed) == (handed_over(2), None)
    else:
        assert (leader.tick(TICK), role.over) == (closed(1, 2), "why")


@pytest.mark.parametrize(("phase", "refusals"), [(Phase.ADOPTING, 0), (Phase.BROADCAST, 1)])
def test_a_leader_steps_back_at_once_if_no_handover_is_possible(phase, refusals):
    leader = Leading(phase)
    outputs = leader.do(leader.role.step_back, "why", ROUND, frozenset())
    assert outputs == [REFUSED] * refusals + [o.Close(1, "why")]
