"""A whole server's state machine: where each input goes, and how one role leads to the next."""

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
    configuration,
    txns,
    without,
)

from tests.faults.zab.hand import ack_epoch, of
from zkd.base.ensemble_identity import Extent
from zkd.base.jute import quorum
from zkd.base.jute.election import (
    ABSENT,
    ASK,
    BACK,
    CALL,
    OUT,
    OVER,
    POLL,
    PRESENT,
    RESULT,
    Doubt,
    Trip,
)
from zkd.base.jute.neighbors import Stage, Status
from zkd.base.jute.quorum import BeatWaits, Kind, LearnerInfo
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.election import RETURN_POLLS
from zkd.zab.electing.lists import Served, text_with
from zkd.zab.electing.votes import NOBODY, Notification, ServerState
from zkd.zab.faults import DriverFault
from zkd.zab.leading.handover import PROBES
from zkd.zab.peer import ASKED_WITHIN_MS, RETIRES_EVERY_MS, QuorumPeer
from zkd.zab.progress import DiskMarks
from zkd.zab.sessions.resumption import TAKES_CLAIMS
from zkd.zab.settings import ElectionSettings
from zkd.zab.standing_aside import LATE, REFUSALS, UNREACHABLE

LOOKING, FOLLOWING, LEADING, OBSERVING = ServerState
MAIN, LAST = 10, OLD + 3
ENDED = [o.Warned(Text(), Text()), o.RoleChanged(LOOKING)]
FOLLOWS = [o.RoleChanged(FOLLOWING, 3), o.Connect(3)]
ZKD = {"identity": FINAL, "election": ElectionSettings(brief_ms=10)}
BEATS = ZKD | {"heartbeat_timeout_ms": 1000}
MEASURES = BEATS | {"measures_waits": True, "side_connections": True}
MARKS = DiskMarks(FINAL.id, {2: OLD + 1})
MARKED = ZKD | {"progress": MARKS}
OLD_DISK = ZKD | {"progress": replace(MARKS, rolled_back=True)}


class Peer(Stepped):
    """A server in its first election. It leads over connections with the numbers of the learners,
    and learns over MAIN. Unless a test says otherwise, all servers state the same identity."""

    def __init__(self, sid=1, *, now_ms=BEGAN, **changes):
        super().__init__(sid, **changes)
        self.state.now_ms = now_ms
        self.first = self.step(i.Tick())

    def start(self, *arguments):
        self.peer = QuorumPeer(*arguments)
        self.awaited_at_start = self.peer.awaited_by_old_disk()
        return self.peer.state

    def step(self, *events, after_ms=0):
        now_ms = self.state.now_ms + after_ms
        self.state.out = [output for event in events for output in self.peer.step(event, now_ms)]
        return self.taken()

    def wait(self, ms):
        return self.step(i.Tick(), after_ms=ms)

    def hear(self, conn, *packets):
        return self.step(i.Received(conn, [(*one, None, None)[:4] for one in packets]))

    def save(self):
        return self.step(i.EpochsSaved(*self.state.wanted))

    def told(self, sid, role=LOOKING, leader=3, **changes):
        state, round_ = self.state, self.peer.election.round
        said = Notification(role, leader, LAST, round_, state.current, identity=state.identity)
        return self.step(i.Notified(sid, replace(said, **changes)))

    def elect(self, leader=3, **changes):
        self.told(2, FOLLOWING, leader, **changes)
        return self.told(3, LEADING if leader == 3 else FOLLOWING, leader, **changes)

    def discover(self, epoch=NEW):
        if self.peer.role is None:
            self.elect()
        self.step(i.Connected(MAIN))
        self.hear(MAIN, (Kind.LEADER_INFO, epoch))
        self.save()
        return self

    def follow(self, *packets, epoch=NEW, offer=None):
        self.discover(epoch).hear(MAIN, (Kind.DIFF, LAST), *packets, (Kind.NEW_LEADER, epoch))
        self.save()
        self.last = self.hear(MAIN, (Kind.UP_TO_DATE, -1, offer))
        assert self.peer.serving
        return self

    def introduce(self, sid, *packets):
        kind = Kind.FOLLOWER_INFO if sid < 4 else Kind.OBSERVER_INFO
        self.step(i.Accepted(sid))
        return self.hear(sid, (kind, OLD, LearnerInfo(sid).encode()), *packets)

    def lead(self, **changes):
        self.elect(1, **changes)
        for sid in (2, 3):
            self.introduce(sid)
        self.save()
        for sid in (2, 3):
            self.hear(sid, ack_epoch(LAST, 1))
        self.save()
        self.followers_say((Kind.ACK, self.state.current << 32))
        assert self.peer.serving
        return self

    def followers_say(self, *packets):
        return self.hear(2, *packets) + self.hear(3, *packets)

    def writing(self):
        """Let a follower receive a proposal, which its disk does not write."""
        self.hear(MAIN, (Kind.PROPOSAL, NEW + 1, b"body"))
        return self

    def appoint(self, successor, round_=1):
        return self.hear(MAIN, (Kind.HAND_OVER, 0, quorum.appoint(successor, LAST, round_, 2)))


def brief(outputs):
    """The outputs, with each notification as (recipient, leader, zxid, round)."""
    return [
        (one.to_sid, one.notification.leader, one.notification.zxid, one.notification.round)
        if isinstance(one, o.Notify)
        else one
        for one in outputs
    ]


def search(round_, zxid=LAST, to=(2, 3), leader=1):
    return [(sid, leader, zxid, round_) for sid in to]


def elected(leader, **changes):
    server = Peer(**changes)
    server.elect(leader)
    return server


# ---- inputs


def test_what_the_driver_reads_in_each_role():
    lease_ms = BEGAN + SYNC_LIMIT
    for server, *expected in [
        (Peer(), LOOKING, False, None, None, BEGAN + 200),
        (elected(1), LEADING, False, None, None, None),
        (elected(3), FOLLOWING, False, None, None, None),
        (Peer().lead(), LEADING, True, NEW + 1, lease_ms, None),
        (Peer(4).follow(), OBSERVING, True, None, lease_ms, None),
    ]:
        peer = server.peer
        assert [
            peer.server_state,
            peer.serving,
            peer.next_zxid,
            peer.lease_ms,
            peer.deadline_ms,
        ] == expected
        assert peer.has_synced(MEMBERS) == (peer.next_zxid is not None)
        assert not peer.has_synced(configuration(0, (7,)))
        if not peer.serving:
            assert server.step(i.HandOver()) == [o.HandOverRefused(Text())]


def test_only_a_serving_follower_may_claim_and_only_if_its_leader_takes_claims():
    offer = b"side" + TAKES_CLAIMS
    assert Peer().follow(offer=offer).peer.may_claim()
    for server in Peer(), elected(3), Peer().lead(), Peer().follow(), Peer(4).follow(offer=offer):
        assert not server.peer.may_claim()


def test_without_a_role_late_inputs_are_ignored_and_requests_are_faults():
    server = Peer()
    late = i.Received(1, []), i.Receiving(1), i.Appended(LAST), i.EpochsSaved(1, 1), i.Accepted(1)
    assert server.step(*late, after_ms=-1) == []
    assert server.state.now_ms == BEGAN
    assert server.step(i.Tick(delivered=False), after_ms=200) == [o.ConnectAll()]
    assert brief(server.wait(400)) == search(1)
    for event in i.Propose([]), i.Sync(1), i.ReportSessions(1), i.Forward([]), i.Revalidate(1, 1):
        with pytest.raises(DriverFault):
            server.step(event)


def test_each_step_checks_the_invariants():
    server = Peer().lead()
    server.state.accepted += 1
    with pytest.raises(AssertionError):
        server.step(i.Receiving(9))


def test_a_leader_gets_its_inputs():
    server, rows = Peer().lead(), txns(NEW + 1)
    for event, outputs in [
        (i.RevalidateAnswer(2, 7, True), [(2, Kind.REVALIDATE, -1, quorum.revalidated(7, True))]),
        (i.NeighborAsks(7, Status(2)), [o.AnswerNeighbor(7, Status(1))]),
        (i.Disconnected(3), []),
        (i.Busy(NEW + 1), []),
    ]:
        assert server.step(event) == outputs
    assert (set(server.peer.role.handlers), server.peer.role.broadcast.has_long_work()) == (
        {2},
        True,
    )
    for event, answer in [
        (i.Sync(7), o.Synced(7, NEW)),
        (i.LearnerSync(2), (2, Kind.SYNC, 0)),
        (i.ReportSessions(8), o.Confirmed(8)),
    ]:
        outputs = server.step(event) + server.hear(2, (Kind.PING, NEW, b""))
        assert without(outputs, Kind.PING, o.Touched) == [answer]
    assert without(server.step(i.Propose(rows)), o.SendProposals) == [o.Append(rows)]
    assert server.hear(2, (Kind.ACK, NEW + 1)) == []
    assert without(server.step(i.Appended(NEW + 1)), o.SendCommits) == [o.Committed(NEW + 1)]


def test_a_learner_gets_its_inputs():
    server, user = Peer().follow().writing(), (("digest", "user"),)
    for event, outputs in [
        (i.Appended(NEW + 1), [o.SendAcks(MAIN, NEW + 1, NEW + 1)]),
        (i.Forward([(b"set", user)]), [(MAIN, Kind.REQUEST, -1, b"set", user)]),
        (i.Sync(7, b"sync", user), [(MAIN, Kind.REQUEST, -1, b"sync", user)]),
        (i.Received(MAIN, [(Kind.SYNC, 0, None, None)]), [o.Synced(7, LAST)]),
        (i.Revalidate(7, 9), [(MAIN, Kind.REVALIDATE, -1, quorum.revalidate(7, 9))]),
        (i.HandOver(2), [(MAIN, Kind.HAND_OVER, 0, (2).to_bytes(8))]),
        (i.NeighborAsks(7, Status(2)), [o.AnswerNeighbor(7, Status(1))]),
        (i.Accepted(4), []),
    ]:
        assert server.step(event) == outputs
    server.step(i.ReportSessions(8))
    assert server.hear(MAIN, (Kind.SYNC, 0), (Kind.SYNC, 0))[-1] == o.Confirmed(8)
    server.step(i.Receiving(MAIN), after_ms=1)
    assert server.peer.lease_ms == BEGAN + 1 + SYNC_LIMIT


@pytest.mark.parametrize("serve", [Peer.lead, Peer.follow])
def test_a_leader_and_an_observer_master_send_snapshots(serve):
    server = serve(Peer(observer_master=True, init_limit=1))
    assert server.introduce(4, ack_epoch(0, 0))[-1] == o.SendSnapshot(4)
    assert server.step(i.SnapshotStarted(4, LAST))[-1][:3] == (4, Kind.NEW_LEADER, NEW)
    server.step(i.AllSent(4))
    assert of(server.wait(TICK + 1), o.Close) == [o.Close(4, Text(), dead=True)]


def test_a_learner_gets_the_results_of_a_snapshot():
    server = Peer().discover()
    server.hear(MAIN, (Kind.SNAP, OLD + 9))
    with pytest.raises(DriverFault):
        server.step(i.SnapshotReceived(OLD))
    server.step(i.SnapshotReceived(OLD + 9))
    server.hear(MAIN, (Kind.NEW_LEADER, NEW))
    assert server.step(i.SnapshotInstalled(OLD + 9)) == [(MAIN, Kind.ACK, NEW)]


def test_an_oracle_lets_one_of_two_servers_lead():
    server = Peer(members=configuration(0, (1, 2)), served=())
    server.step(i.Oracle("1"))
    assert without(server.wait(200), o.Notify) == [o.RoleChanged(LEADING, 1), o.SaveEpochs(2, 1)]
    assert server.step(i.Oracle("0")) + server.save() == []
    assert server.step(i.Oracle("1"))[-1] == o.SaveEpochs(2, 2)


def test_neighbors_learn_what_a_server_does():
    relay = Status(5, Stage.SERVING, 3, 2, steady=True)
    asks, answers = i.NeighborAsks(7, relay), i.NeighborAnswered(5, relay)
    assert Peer().step(asks) == [o.AnswerNeighbor(7, Status(1, Stage.CONNECTING, voter=True))]
    assert Peer(4).step(asks) == [o.AnswerNeighbor(7, Status(4))]
    server = elected(3, sid=4, region=frozenset({4, 5}))
    assert server.step(i.NeighborAnswered(5, None)) == [o.Connect(3)]
    assert server.step(asks) == [
        o.AnswerNeighbor(7, Status(4, Stage.CONNECTING, 3, 0, LAST, BEGAN))
    ]
    assert server.step(i.NeighborAnswered(5, Status(5))) == []
    assert without(server.step(asks), o.Notify) == [o.AnswerNeighbor(7, Status(4)), *ENDED]
    server.elect()
    assert server.step(answers) == [o.Connect(5, relay=True)]


def test_calls_and_polls_are_answered_by_the_role_or_the_appointment():
    server = Peer(**BEATS).follow().writing()

    def answer(kind, leader):
        (sent,) = server.step(i.Doubted(2, Doubt(kind, leader, 1, 0)))
        assert sent.to_sid == 2
        return sent.doubt.kind

    assert [answer(CALL, 3), answer(CALL, 2), answer(POLL, 3)] == [PRESENT, ABSENT, OVER]
    server.appoint(2)
    assert answer(CALL, 2) == PRESENT


# ---- elections


def test_a_notification_has_the_identity_and_the_mark_of_its_recipient():
    for changes, fields in [
        ({"heartbeat_timeout_ms": 1}, {}),
        ({"sound": False}, {"leader": NOBODY}),
        (ZKD | {"heartbeat_timeout_ms": 1}, {"identity": FINAL, "roll_call": True}),
        (MARKED, {"identity": FINAL, "mark": OLD + 1}),
        (ZKD | {"election": ElectionSettings(founds=True)}, {"identity": FINAL, "founds": True}),
    ]:
        said = replace(Notification(LOOKING, 1, LAST, 1, 1, MEMBERS.text()), **fields)
        assert Peer(**changes).first == [o.Notify(2, said), o.Notify(3, replace(said, mark=0))]


def test_a_notification_has_the_extent_of_the_tree():
    server = Peer(**ZKD)
    server.peer.extent = extent = Extent(7, 9)
    assert [one.notification.extent for one in server.wait(200)] == [extent, extent]


def test_an_empty_voter_that_awaits_the_observers_notifies_them():
    settings = ElectionSettings(observer_polls=1)
    server = Peer(identity=NO_ID, current_epoch=0, election=settings)
    assert [one.to_sid for one in server.first] == [2, 3, 4, 5]


def test_only_a_server_with_an_identity_knows_that_it_is_empty():
    for identity, epoch, votes in (None, 0, True), (NO_ID, 0, False), (NO_ID, 1, True):
        server = Peer(identity=identity, current_epoch=epoch)
        assert brief(server.told(3, peer_epoch=1)) == search(1, leader=3) * votes
        assert server.peer.election.can_vote == votes


def test_votes_from_and_for_another_ensemble_do_not_count():
    server, stranger = Peer(identity=FINAL), o.Stranger(3, FOREIGN, FINAL)
    assert brief(server.told(3, leader=2, identity=FOREIGN)) == [stranger, *search(1, to=[3])]
    assert brief(server.told(2)) == search(1, to=[2])
    assert brief(server.elect(identity=FOREIGN)) == [stranger, *search(2, -1)]


def test_a_server_that_is_ahead_of_the_leader_abstains_until_it_serves():
    server = Peer(**MARKED, doubts=2)
    state = server.state
    for now_ms in (0, BEGAN):
        state.abstention.refused(3, 0, now_ms, is_direct=True)
        state.below_accepted.seen(3, 0, now_ms)
    outputs = server.wait(0)
    assert (brief(outputs), outputs[0].notification.mark) == (search(2, -1), 0)
    server.follow()
    assert (server.peer.abstains(), state.below_accepted.persists, state.doubts) == (
        False,
        False,
        None,
    )
    assert server.told(2)[0].notification.peer_epoch == 2


def test_an_abstention_lapses_and_needs_an_identity():
    for identity in (None, FINAL):
        server = Peer(identity=identity)
        server.state.abstention.refused(3, 0, BEGAN, is_direct=True)
        assert server.peer.abstains() == (identity is not None)
    assert brief(server.wait(0) + server.told(2, round=7)) == search(2, -1)
    assert brief(server.step(i.Receiving(MAIN), after_ms=INIT_LIMIT)) == search(3)


def test_observers_that_have_just_asked_get_the_result():
    for sid, identity, ms, gets in [
        (4, FINAL, ASKED_WITHIN_MS, True),
        (4, FINAL, ASKED_WITHIN_MS + 1, False),
        (4, None, 0, False),
        (2, FINAL, 0, False),
    ]:
        server = Peer(**ZKD)
        server.told(sid, leader=NOBODY, identity=identity)
        assert brief(server.at(ms).elect()) == FOLLOWS + [(sid, 3, LAST, 1)] * gets


def test_the_election_stores_a_newer_configuration():
    server, newer = (
        Peer(election=ElectionSettings(reconfig_enabled=True)),
        configuration(LAST, (1, 2)),
    )
    assert server.told(2, leader=NOBODY, config="invalid") == [o.Warned(Text("2"))]
    stored = [o.SaveLists((Served(newer, 1),)), o.ConfigurationActivated(newer)]
    assert brief(server.told(2, config=newer.text())) == stored + search(1, to=[2])
    assert server.peer.election.electorate.lists == ()  # as the sender has reported them


def test_the_election_uses_the_configurations_of_the_state():
    seen, kept = configuration(LAST, (1, 6)), (Served(configuration(0, (1, 7)), 1),)
    server = Peer(seen=seen, served=kept)
    assert brief(server.first) == search(1, to=(2, 3, 6, 7))
    server.state.see(configuration(NEW, (1, 8)))
    assert server.wait(0) == []
    verifier = server.peer.election.electorate.verifier
    assert brief(server.wait(200)) == search(1, to=(2, 3, 7, 8))
    assert server.peer.election.electorate.verifier is verifier  # not computed in each step
    server.state.activate()
    assert brief(server.wait(0)) == [
        o.ConfigurationActivated(server.state.committed),
        *search(1, to=[8]),
    ]


def test_other_member_lists_are_reported_and_used():
    other, own = configuration(0, (6, 7, 8)), Served(MEMBERS, 2)
    server = Peer(served=(Served(other, 1), own))
    server.told(2, leader=1)
    outputs = [output for _ in range(3) for output in server.wait(TICK)]
    assert without(outputs, o.Notify) == [o.Warned(Text(*"12678"))]
    assert server.told(2, leader=1, config=text_with(MEMBERS, [own])) == [o.SaveLists((own,))]
    server = Peer(4)
    assert server.told(2, leader=NOBODY, config=other.text()) == [o.Warned(Text(*"1234678"))]
    server.told(7, FOLLOWING, 6)
    assert server.told(6, LEADING, 6, config=other.text())[-1] == o.Connect(6, other.servers[6])


def test_a_new_leader_gives_up_when_a_voter_has_moved_on():
    server = elected(1, **ZKD).at(TICK + 1)
    assert without(server.told(2), o.Notify) == []
    assert without(server.told(2, round=9), o.Notify) == ENDED


def test_learners_agree_on_an_id_if_their_leader_has_none():
    better, invented = replace(PROVISIONAL, epoch=2), NO_ID.named("b" * 16, settled=False)
    for own, theirs, adopted, tells in [
        (NO_ID, NO_ID, invented, True),
        (NO_ID, FOREIGN, FOREIGN, False),
        (PROVISIONAL, FINAL, FINAL, False),
        (PROVISIONAL, FOREIGN, PROVISIONAL, False),
        (invented, better, better, False),
        (replace(FINAL, floor=1), FINAL, replace(FINAL, floor=1), False),
    ]:
        server = Peer(identity=own)
        assert server.elect(identity=None) + server.told(2, FOLLOWING, identity=theirs) == FOLLOWS
        assert brief(of(server.follow().last, o.Notify)) == [(2, 3, LAST, 1)] * tells
        assert server.state.identity == adopted
    for packets, outputs in (
        ([], [o.SaveIdentity(better)]),
        ([(Kind.IDENTITY, 0, PROVISIONAL.text().encode())], []),
    ):
        server = Peer(identity=PROVISIONAL).follow(*packets)
        assert without(server.told(2, FOLLOWING, identity=better), o.Notify) == outputs


# ---- old disks


@pytest.mark.parametrize(
    ("changes", "said", "is_old"),
    [
        ({}, {}, True),
        ({"identity": PROVISIONAL}, {"identity": FOREIGN}, True),
        ({"identity": PROVISIONAL}, {"identity": replace(FOREIGN, unanimous=True)}, False),
        ({}, {"mark": LAST}, False),
        ({}, {"identity": None}, False),
        ({}, {"identity": NO_ID}, False),
        ({"identity": replace(FINAL, floor=2)}, {}, False),
        ({"progress": None}, {}, False),
        ({"progress": replace(MARKS, loss_accepted=True)}, {}, False),
        (OLD_DISK, {}, False),
        ({"trusted": False}, {}, False),
        ({"current_epoch": 0}, {}, False),
    ],
)
def test_a_server_below_its_mark_withdraws_its_vote(changes, said, is_old):
    outputs = brief(Peer(**MARKED | changes).told(4, OBSERVING, **{"mark": LAST + 1} | said))
    found = [o.SaveProgress(OLD_DISK["progress"], True), o.RolledBack(1, LAST, LAST + 1, 4)]
    assert outputs == (found + search(2, -1, (2, 3, 4, 5))) * is_old


def test_a_mark_counts_before_its_vote_and_only_until_the_server_serves():
    found = o.SaveProgress, o.RolledBack
    outputs = without(Peer(**MARKED).told(3, mark=NEW, round=7), *found)
    assert brief(outputs) == search(2, -1, (2, 3, 4, 5))
    server = Peer(**MARKED)
    server.told(2, FOLLOWING)
    assert without(server.told(3, LEADING, mark=NEW), *found) == FOLLOWS
    assert o.SaveProgress(MARKS, True) in server.follow().last
    assert server.told(2, FOLLOWING, mark=NEW + 9) == []
    assert without(elected(3, **MARKED).told(2, mark=NEW), o.Notify, *found) == ENDED
    server = Peer(**MARKED).discover()
    server.peer.election.identities.keep(frozenset())
    server.hear(MAIN, (Kind.SNAP, LAST))
    server.step(i.Disconnected(MAIN))
    assert without(server.told(2, FOLLOWING, mark=NEW), *found) == []


def test_a_server_with_an_old_disk_votes_in_a_later_round_once_all_voters_are_present():
    server = Peer(**OLD_DISK)
    assert server.told(2, round=7) == []
    assert server.peer.awaited_by_old_disk() == {3}
    assert brief(server.told(3, round=5)) == search(8)
    server = elected(3, **OLD_DISK)
    server.told(2, round=7)
    assert brief(server.step(i.ConnectFailed("refused"))) == ENDED + search(2)


def test_a_server_with_an_old_disk_ignores_no_candidate_for_the_lack_of_an_id():
    for disk, favorite in (MARKED, 2), (OLD_DISK, 3):
        server = Peer(**disk)
        for _ in range(2):  # the old disk votes only after it has heard both
            server.told(2, leader=2)
            server.told(3, identity=None, zxid=LAST + 1)
        assert server.peer.election.favorite == favorite


def test_an_old_disk_follows_without_all_voters_only_if_the_leader_has_marks():
    for disk, leader, mark, is_present, decides in [
        (OLD_DISK, 3, 0, False, False),
        (OLD_DISK, 3, 0, True, True),
        (OLD_DISK, 3, 1, False, True),
        (OLD_DISK, 1, 0, False, True),
        (MARKED, 3, 0, False, True),
    ]:
        server = elected(3, **disk)
        server.step(i.ConnectFailed("refused"))
        if is_present:
            server.told(2, leader=NOBODY)
        server.told(3, leader=leader, mark=mark)
        server.wait(200)
        assert (server.peer.role is not None) == decides
        assert server.peer.awaited_by_old_disk() == (set() if decides else {2})


def test_a_server_with_marks_first_waits_for_witnesses():
    waits = MARKED | {"election": ElectionSettings(witness_ms=50)}
    server = Peer(**waits)
    assert not server.awaited_at_start
    assert brief(server.first + server.wait(49)) == search(1, -1, (2, 3, 4, 5))
    assert brief(server.wait(1)) == search(2)
    assert brief(Peer(**waits | {"progress": DiskMarks()}).first) == search(1)
    server = Peer(**waits).follow()
    server.peer.election.identities.keep(frozenset())
    assert not server.peer.awaited_by_old_disk()


# ---- from one role to the next


def test_a_role_ends_with_its_reason():
    receiving = Peer().discover()
    receiving.hear(MAIN, (Kind.SNAP, OLD + 9))
    for server, event in [
        (elected(3), i.ConnectFailed("cause")),
        (Peer().follow(), i.Disconnected(MAIN, "cause")),
        (receiving, i.SnapshotFailed("cause")),
    ]:
        unreceived = configuration(NEW + 9, (1, 6))
        server.state.see(unreceived)
        assert (server.wait(0), server.state.last_seen) == ([], unreceived)
        ended = [o.Warned(Text("FOLLOWING", "cause"), Text("cause")), o.RoleChanged(LOOKING)]
        assert brief(without(server.step(event), o.Close)) == ended + search(2)
    assert brief(elected(1).wait(INIT_LIMIT + 1)) == ENDED + search(2)


def silence(server, ticks):
    """The outputs of ticks without a message, except calls and polls."""
    return without([output for _ in range(ticks) for output in server.wait(200)], o.SendDoubt)


def test_a_silent_leader_is_suspected_once_and_later_after_each_failure():
    server = Peer(**BEATS, members=configuration(LAST))
    for silent_ms in (1000, 1000, 2000):
        server.elect(roll_call=True)
        introductions = search(server.peer.election.round, leader=3)
        assert brief(silence(server.follow(), 14)) == [o.Suspected(3, silent_ms), *introductions]
        over = Doubt(OVER, 3, 2, 0)
        assert server.step(i.Doubted(2, over))[:2] == [o.SendDoubt(2, over), o.SendDoubt(3, over)]


def test_the_next_election_does_not_wait_for_a_leader_that_served_or_was_silent():
    follower, leader = Peer(**BEATS), Peer(**BEATS)
    follower.elect(roll_call=True)
    leader.elect(1, roll_call=True)
    silence(follower.discover(), 8)
    silence(leader, 8)
    for server, voters, wait_ms in [
        (Peer(**ZKD), [2, 3], 200),
        (Peer(**ZKD).discover(), [2], 200),
        (Peer(**ZKD).follow(), [2], 10),
        (Peer(**ZKD).lead(), [2, 3], 10),
        (follower, [2], 10),
        (leader, [2, 3], 200),
    ]:
        if server.peer.role is not None:
            server.peer.role.abandon("ended")
        server.wait(0)
        for sid in voters:
            server.told(sid, leader=2)
        assert server.peer.deadline_ms == server.state.now_ms + wait_ms


def test_an_observer_pauses_for_varying_times_between_roles():
    server = Peer(4, observer_delay_ms=1000)
    for pause_ms in (886, 300):
        server.elect()
        assert server.step(i.ConnectFailed("refused")) + server.wait(pause_ms - 1) == ENDED
        assert server.peer.deadline_ms == server.state.now_ms + 1
        assert len(of(server.wait(1), o.Notify)) == 3
    server = elected(3, observer_delay_ms=1000)
    assert brief(server.step(i.ConnectFailed("refused"))) == ENDED + search(2)
    server = Peer(4).follow()
    server.hear(MAIN, (Kind.INFORM, NEW + 1, b"body"))
    assert (server.step(i.Disconnected(MAIN)), server.peer.deadline_ms) == (ENDED, None)


def test_an_appointment_spares_the_election():
    for sid, role in (1, FOLLOWING), (4, OBSERVING), (1, LEADING):
        server = Peer(sid, observer_delay_ms=1000).follow()
        leader, connects = (1, []) if role is LEADING else (2, [o.Connect(2)])
        assert server.appoint(leader) == [*ENDED, o.RoleChanged(role, leader), *connects]
        said = Notification(role, leader, LAST, 1, 2, MEMBERS.text())
        assert server.told(3) == [o.Notify(3, said)]
        assert brief(server.wait(SYNC_LIMIT + 1)) == (ENDED + search(2)) * (role is LEADING)


@pytest.mark.parametrize(
    ("successor", "round_", "their_round", "ticks", "holds"),
    [
        (1, 1, 1, 6, True),
        (1, 1, 1, 7, False),
        (1, 1, 2, 0, False),
        (1, 0, 2, 0, True),
        (2, 1, 2, 7, True),
    ],
)
def test_a_successor_with_a_slow_disk_gives_up_its_appointment(
    successor, round_, their_round, ticks, holds
):
    server = Peer(**ZKD).follow().writing()
    assert server.appoint(successor, round_) == ENDED
    assert [output for _ in range(ticks) for output in server.wait(TICK)] == []
    assert bool(server.told(2, round=their_round)) == (ticks < 7)
    server.step(i.Appended(NEW + 1))
    assert (server.peer.election.searching, server.peer.waits.disk_stalled) == (not holds, False)


def appointments(outputs):
    """The successor and the round in each HANDOVER packet that names them."""
    packets = [one for one in of(outputs, tuple) if one[1] == Kind.HAND_OVER and len(one) > 3]
    return {quorum.read_appointed(packet[3])[::2] for packet in packets}


HEIR_3 = {"config": configuration(0, (1, 3)).text()}
WILLING = Kind.HAND_OVER, 0


def appointed(server, successor):
    """Let both followers agree to a handover and reach the successor. Return the appointments."""
    server.followers_say(WILLING)
    reach = Kind.REACH, successor
    return appointments(server.hear(successor, reach) + server.hear(5 - successor, reach))


def test_a_leader_hands_over_to_the_named_server_or_to_an_heir():
    server = Peer().lead(**HEIR_3)
    server.step(i.HandOver(stays=False))
    assert appointed(server, 3) == {(3, 2)}
    assert server.peer.server_state is LOOKING
    server = Peer().lead()
    server.step(i.HandOver(3))
    server.hear(2, (Kind.HAND_OVER, PROBES))
    server.hear(3, (Kind.HAND_OVER, PROBES), (Kind.REACH, 3))
    assert server.step(i.NeighborAnswered(3, Status(3)))[-2:] == FOLLOWS


def test_a_leader_outside_its_member_list_retires_once_in_a_while():
    server = Peer(now_ms=0).lead()
    assert without(server.wait(0), Kind.PING) == []
    server.step(i.HandOver(stays=True))
    appointed(server, 2)
    server.state.configure(configuration(0, (2, 3)), None)
    server.step(i.ConnectFailed("refused"))
    server.lead()
    asked = [(2, *WILLING), (3, *WILLING)]
    assert without(server.wait(0), Kind.PING) == asked
    server.step(i.Disconnected(2), i.Disconnected(3))
    server.wait(TICK)
    for pause_ms in (0, RETIRES_EVERY_MS):
        server.state.keep(SERVED)
        server.step(i.ConnectFailed("refused"), after_ms=max(0, pause_ms - 1))
        server.lead()
        if pause_ms:
            assert without(server.wait(0), Kind.PING) == []
        assert without(server.wait(1), Kind.PING) == asked
        round_ = server.peer.election.round
        assert appointed(server, 2) == {(2, round_ + 1)}


def stall(server, *events):
    """Let the time for a disk's write run out, and return the outputs of the last tick."""
    for _ in range(7):
        assert not server.peer.waits.disk_stalled
        outputs = server.step(*events, i.Tick(), after_ms=TICK)
    return outputs


def test_a_stalled_disk_ends_each_role():
    server = Peer().follow().writing()
    server.hear(MAIN, (Kind.COMMIT, NEW + 1))
    assert stall(server, i.Receiving(MAIN))[-3:] == [o.Close(MAIN, Text()), *ENDED]
    server = elected(1)
    server.introduce(2)
    assert stall(server) == [o.Close(2, Text()), *ENDED]
    server = Peer().lead(**HEIR_3)
    server.step(i.Propose(txns(NEW + 1)))
    server.followers_say((Kind.ACK, NEW + 1))
    stall(server, i.Receiving(2), i.Receiving(3))
    assert brief(server.told(4)) == search(1, to=[4])
    assert appointed(server, 3) == {(3, 2)}


def test_a_stall_does_not_replace_the_reason_of_a_role_that_has_ended():
    server = Peer().follow().writing()
    server.hear(MAIN, (Kind.COMMIT, NEW + 1))
    closed, warned, _ = [output for ms in [0] + 6 * [TICK] for output in server.wait(ms)]
    assert (server.peer.waits.disk_stalled, closed) == (
        True,
        o.Close(MAIN, warned.role_over, dead=True),
    )


def test_a_disk_for_which_nobody_waits_does_not_stall():
    for server in Peer(), Peer().follow().writing():
        stall(server, i.Receiving(MAIN))
        assert not server.peer.waits.disk_stalled


def test_a_learner_halts_rather_than_lose_commits():
    server = Peer().discover()
    assert server.hear(MAIN, (Kind.TRUNC, OLD + 1))[-2:] == [ENDED[0], o.Halt(Text(), False)]
    assert server.step(i.HandOver()) == []


def test_an_outvoted_leader_removes_its_uncommitted_proposal_and_halts():
    for disputed in (LAST, NEW + 2):
        server = Peer().lead()
        server.step(i.Propose(txns(NEW + 1, NEW + 2)))
        assert server.followers_say((Kind.DIFFERS, disputed, bytes(8)))[-2:] == ENDED
        outputs = server.step(i.Appended(NEW + 2))
        if disputed > LAST:
            assert outputs == [o.Truncate(NEW + 1)]
            outputs = server.step(i.Truncated(NEW + 1))
        assert outputs == [o.Halt(Text(), True)]


# ---- standing aside

SIDE = 100
"""A side connection has this number plus the ID of the server at its other end."""
LATER = 3 << 32


def candidates(outputs):
    return {one.notification.leader for one in of(outputs, o.Notify)}


def after_the_role(server):
    """End a learner's role, and return whom the server proposes in the next election."""
    event = i.Disconnected(MAIN) if server.peer.serving else i.ConnectFailed("refused")
    return candidates(server.step(event))


def call(server, kind=CALL):
    """Server 2 says for two seconds that it cannot connect to server 1."""
    outputs = server.step(*[i.Doubted(2, Doubt(kind, 1, 0, 0))] * 10)
    return without(outputs, o.SendDoubt)


def unreachable():
    server = elected(1, **MEASURES)
    server.last = call(server)
    return server


def test_a_leader_that_its_voters_cannot_reach_resigns_and_is_no_candidate():
    ended = [o.Warned(Text(), UNREACHABLE), o.RoleChanged(LOOKING)]
    assert brief(unreachable().last) == ended + search(2, leader=NOBODY)
    assert call(elected(1, **BEATS)) == call(elected(1, **MEASURES), PRESENT) == []
    assert call(Peer(**MEASURES)) == []


def test_a_leader_that_has_served_stays_a_candidate_unless_it_was_deposed():
    server = Peer(**MEASURES).lead()
    assert candidates(server.step(i.Doubted(2, Doubt(OVER, 1, 2, 0)))) == {NOBODY}
    server = Peer(**MEASURES).lead()
    assert candidates(server.wait(SYNC_LIMIT + 1)) == {1}


def test_a_failed_leader_is_a_candidate_again_once_it_has_served_or_stood():
    server = unreachable()
    server.elect()
    assert after_the_role(server) == {NOBODY}
    assert after_the_role(unreachable().follow()) == {1}
    server = unreachable()
    for _ in range(RETURN_POLLS):
        server.wait(SYNC_LIMIT)
    server.elect()
    assert after_the_role(server) == {1}


def beat(server, sid, *, aside=False):
    data = quorum.beat(-1, False, BeatWaits(0, 0, aside))
    return server.hear(SIDE + sid, (Kind.BEAT, 0, data))


def with_heartbeats(aside=(), **changes):
    """A leader whose followers measure their waits. Those in `aside` have been late leaders."""
    server = Peer(**MEASURES).lead(**changes)
    for sid, handler in list(server.peer.role.handlers.items()):
        server.step(i.Accepted(SIDE + sid))
        server.hear(SIDE + sid, (Kind.SIDE, 0, handler.side_offer()))
        beat(server, sid, aside=sid in aside)
    return server


def beating(server, ticks):
    """The outputs of ticks in which a leader gets heartbeats, and nothing else."""
    outputs = []
    for _ in range(ticks):
        outputs += beat(server, 2) + beat(server, 3) + server.wait(200)
    return outputs


def compare(server, trip_ms=1):
    """Let a leader's pings wait until it asks its followers, and give it their answer."""
    (asked,) = of(beating(server, 12), o.SendTrip)
    assert (asked.to_sid, asked.trip[:2]) == (2, (ASK, 3))
    return server.step(i.TripArrived(2, Trip(RESULT, 3, asked.trip.asked_ms, trip_ms)))


def stood_aside():
    server = with_heartbeats()
    compare(server)
    assert appointed(server, 2)
    return server


def test_a_late_leader_hands_over_only_if_its_followers_are_much_faster():
    assert compare(with_heartbeats(), trip_ms=1000) == []
    server = with_heartbeats(**HEIR_3)
    assert len(of(compare(server), o.StoodAside)) == 1
    assert appointed(server, 3) == {(3, 2)}
    assert candidates(server.wait(200)) == {NOBODY}


def test_only_the_answer_to_a_question_of_this_leader_counts():
    server = with_heartbeats()
    first, *_, last = [one.trip.asked_ms for one in of(beating(server, 20), o.SendTrip)]
    for asked_ms, counts in (first - 1, False), (last + 1, False), (first, True):
        outputs = server.step(i.TripArrived(2, Trip(RESULT, 3, asked_ms, 1)))
        assert bool(of(outputs, o.StoodAside)) is counts


def test_a_late_leader_that_cannot_hand_over_announces_the_end_of_its_epoch():
    server, over = with_heartbeats(), Doubt(OVER, 1, 2, 0)
    compare(server)
    outputs = beating(server, 12)
    assert o.Warned(Text(), LATE) in outputs
    assert of(outputs, o.SendDoubt) == [o.SendDoubt(2, over), o.SendDoubt(3, over)]


def test_a_follower_that_measures_its_waits_returns_the_trips_of_voters():
    trip = Trip(OUT, 3, 7, 9)
    for settings, sid, returns in (MEASURES, 2, True), (MEASURES, 4, False), (BEATS, 2, False):
        outputs = Peer(**settings).follow().step(i.TripArrived(sid, trip))
        assert outputs == [o.SendTrip(sid, trip._replace(kind=BACK))] * returns


def test_a_late_leader_tells_its_successor_that_it_stands_aside():
    server = stood_aside().follow(epoch=LATER, offer=b"side")
    server.step(i.Connected(SIDE + 3))
    outputs = [output for _ in range(2) for output in beat(server, 3) + server.wait(200)]
    beats = [one for one in of(outputs, tuple) if one[1] == Kind.BEAT]
    assert quorum.read_beat_waits(beats[-1][3]).aside


def test_a_leader_names_a_follower_that_stands_aside_only_if_it_has_no_other_heir():
    for aside, changes, successor in ({2}, {}, 3), ({3}, {}, 2), ({3}, HEIR_3, 3):
        server = with_heartbeats(aside, **changes)
        server.step(i.HandOver(stays=False))
        assert appointed(server, successor) == {(successor, 2)}


def test_a_late_leader_that_stood_only_to_be_admitted_still_stands_aside():
    server = stood_aside()
    for _ in range(REFUSALS):
        server.elect()
        proposed = after_the_role(server)
    assert proposed == {1}
    server.follow(epoch=LATER).appoint(2)
    assert after_the_role(server) == {NOBODY}


def test_a_late_leader_that_is_appointed_no_longer_stands_aside():
    server = stood_aside().follow(epoch=LATER)
    server.appoint(1)
    server.wait(SYNC_LIMIT + 1)
    assert after_the_role(server.follow(epoch=LATER + OLD)) == {1}


def test_the_lateness_of_a_follower_ends_with_its_role():
    server = Peer(**MEASURES).follow(offer=b"side")
    for _ in range(8):
        server.step(i.Receiving(MAIN), i.Tick(), after_ms=TICK)
    assert server.peer.waits.late
    after_the_role(server)
    assert not server.peer.waits.late
