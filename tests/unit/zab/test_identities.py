"""Identities, empty voters and data that are put aside, in one server stepped by hand."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.faults.zab.group import membership, membership_of
from tests.faults.zab.hand import SETTINGS, Hand, ack_epoch, bare, leader_info, new_leader, of, sent
from tests.faults.zab.rows import rows, z
from zkd.base.ensemble_identity import EPOCH_JUMP, EnsembleIdentity
from zkd.base.jute.quorum import Kind, LearnerInfo
from zkd.config.servers import parse_membership
from zkd.zab import identities
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.fast_leader_election import MUST_NOT_VOTE
from zkd.zab.electing.lists import Served, lists_in, share_a_server, text_with
from zkd.zab.electing.votes import Notification, ServerState, awaited_voters
from zkd.zab.identities import ADOPTED_ID, NO_SHARED_ZXID
from zkd.zab.quorum import verifier_of

NONE = EnsembleIdentity()
OURS = EnsembleIdentity("a" * 16, settled=True)
THEIRS = EnsembleIdentity("b" * 16, settled=True)
RESTORED = OURS.renewed(z("7:1"))
SUCCESSOR = RESTORED.named("c" * 16, settled=True)
LOOKING, LEADING, FOLLOWING = ServerState.LOOKING, ServerState.LEADING, ServerState.FOLLOWING


def says(hand, sid, leader, zxid, identity, state=LOOKING, config=""):
    round_ = hand.peer.election.round
    said = Notification(state, leader, zxid, round_, zxid >> 32, config, identity=identity)
    return hand.feed(i.Notified(sid, said))


def proposed(outputs):
    return {output.notification.leader for output in of(outputs, o.Notify)}


def saved(outputs):
    return [output.identity for output in of(outputs, o.SaveIdentity)]


def member(sid=1, identity=OURS, **more):
    return Hand(sid, rows("1:1-9"), accepted=1, current=1, identity=identity, **more)


def introduced(identity, shared=-1):
    return Kind.IDENTITY, shared, identity.text().encode(), None


def promised(hand, leader, epoch):
    hand.learn(leader)
    hand.packets(1, leader_info(epoch))
    hand.disk()
    return hand


# ---- the identity itself


@pytest.mark.parametrize(
    ("one", "other", "apart"),
    [
        (OURS, OURS, False),
        (OURS, THEIRS, True),
        (OURS, NONE, False),
        (OURS, NONE.named("d" * 16, settled=False, epoch=1), False),
        (RESTORED, OURS, True),
        (RESTORED, replace(OURS, settled=False), True),
        (RESTORED, THEIRS, True),
        (RESTORED, THEIRS.renewed(0), True),
        (RESTORED, OURS.renewed(z("9:1")), False),
        (RESTORED, SUCCESSOR, False),
        (RESTORED, NONE, False),
        (OURS.renewed(0, [SUCCESSOR]), SUCCESSOR, True),
        (OURS.forked(), OURS, True),
        (replace(OURS, settled=False).forked(), OURS, True),
        (OURS.forked(), OURS.forked(3), False),
        (OURS.forked(), SUCCESSOR, True),
        (OURS.forked(), RESTORED, True),
    ],
)
def test_which_data_stay_apart(one, other, apart):
    assert one.excludes(other) is other.excludes(one) is apart
    assert EnsembleIdentity.parse(one.text()) == one


@pytest.mark.parametrize(
    "text",
    ["", "[]", '{"id": "x"}', '{"settled": true}', '{"floor": -1}', '{"former": 1}', "[" * 10**5],
    ids=lambda text: text[:20],
)
def test_a_damaged_identity_is_refused(text):
    with pytest.raises(ValueError):  # noqa: PT011
        EnsembleIdentity.parse(text)


def test_servers_that_know_no_identities_can_read_a_notification():
    lists = (Served(membership(5), 3),)
    config = text_with(membership(3), lists)
    text = identities.before(config, SUCCESSOR)
    assert (parse_membership(text), lists_in(text)) == (membership(3), lists)
    assert identities.split(text) == (config, SUCCESSOR)
    assert identities.split(config) == (config, None)


# ---- agreeing on it


def establish(hand, identity):
    hand.lead()
    outputs = hand.join(1, 1, identity=identity) + hand.disk()
    outputs += hand.packets(1, ack_epoch(0, 0)) + hand.disk()
    return outputs


def test_the_first_leader_settles_an_id_when_a_quorum_has_stored_it():
    hand = Hand(3, identity=NONE)
    outputs = establish(hand, NONE)
    assert saved(outputs) == [EnsembleIdentity(f"{3:016x}", epoch=1)]
    assert [kind for kind, _ in sent(outputs, 1)][-2:] == [Kind.IDENTITY, Kind.NEW_LEADER]
    outputs = hand.packets(1, bare(Kind.ACK, z("1:0")))
    assert saved(outputs) == [EnsembleIdentity(f"{3:016x}", settled=True)]
    assert [kind for kind, _ in sent(outputs, 1)] == [Kind.IDENTITY, Kind.UP_TO_DATE]


def test_an_id_stays_provisional_beside_servers_that_know_none():
    hand = Hand(3, identity=NONE)
    outputs = establish(hand, None) + hand.packets(1, bare(Kind.ACK, z("1:0")))
    assert hand.peer.serving
    assert not hand.peer.state.identity.settled
    assert Kind.IDENTITY not in [kind for kind, _ in sent(outputs, 1)]
    hand.join(2, 2, identity=NONE)
    hand.packets(2, ack_epoch(0, 0))
    hand.feed(i.SnapshotStarted(2, 0))
    assert saved(hand.packets(2, bare(Kind.ACK, z("1:0"))))[0].settled


def test_a_leader_takes_the_id_that_an_earlier_leader_may_have_settled():
    hand = Hand(3, identity=NONE.named("f" * 16, settled=False))
    establish(hand, replace(OURS, settled=False, epoch=1))
    assert hand.peer.state.identity.id == OURS.id


def test_learners_of_a_leader_without_identities_agree_on_one():
    hand = promised(member(identity=NONE), 3, 2)
    hand.packets(1, bare(Kind.DIFF, z("1:9")), new_leader(2))
    hand.disk()
    assert saved(hand.packets(1, bare(Kind.UP_TO_DATE))) == [EnsembleIdentity(f"{1:016x}")]
    answer = says(hand, 2, 3, z("1:9"), NONE, FOLLOWING)
    assert [one.notification.identity.id for one in of(answer, o.Notify)] == [f"{1:016x}"]
    assert not saved(says(hand, 2, 3, z("1:9"), THEIRS, FOLLOWING)), "perhaps a foreign volume"
    later = EnsembleIdentity("e" * 16)
    assert saved(says(hand, 2, 3, z("1:9"), later, FOLLOWING)) == [later]


def test_the_first_epoch_after_a_recovery_is_above_the_floor():
    leader = member(3, RESTORED)
    leader.lead()
    leader.join(1, 1, accepted=1, identity=NONE)
    assert leader.waiting == [o.SaveEpochs(7 + EPOCH_JUMP + 1, 1)]
    (packets,) = of(member(1, RESTORED).learn(3), o.SendPackets)
    _, zxid, data, _ = packets.packets[0]
    assert zxid >> 32 == 7 + EPOCH_JUMP, "a leader of Apache ZooKeeper goes above it, too"
    assert EnsembleIdentity.parse(LearnerInfo.read(data).identity) == RESTORED


# ---- other ensembles


def test_votes_of_and_for_another_ensemble_are_ignored():
    hand = member()
    outputs = says(hand, 3, 3, z("9:9"), THEIRS)
    assert of(outputs, o.Stranger) == [o.Stranger(3, THEIRS, OURS)]
    assert proposed(outputs) == {1}, "it is answered, so that it can say why it stays out"
    assert 3 not in proposed(says(hand, 2, 3, z("9:9"), None))
    assert not of(hand.tick(200), o.RoleChanged)
    assert proposed(says(hand, 3, 3, z("9:9"), OURS)) == {3}


def test_a_leader_refuses_a_learner_of_another_ensemble():
    hand = member(3)
    hand.lead()
    outputs = hand.join(1, 1, accepted=9, identity=THEIRS)
    assert of(outputs, o.Stranger)
    assert of(outputs, o.Close)
    assert not hand.waiting


def test_old_members_stop_voting_when_their_successor_serves():
    hand = member(2)
    assert of(says(hand, 1, 1, z("1:1"), SUCCESSOR), o.Notify)[0].notification.zxid == z("1:9")
    outputs = says(hand, 1, 1, z("1:1"), SUCCESSOR, LEADING)
    assert {one.notification.zxid for one in of(outputs, o.Notify)} == {MUST_NOT_VOTE}
    says(hand, 3, 3, z("1:9"), OURS)
    assert not of(hand.tick(200), o.RoleChanged)


def test_a_stranger_gives_servers_of_apache_zookeeper_no_chance_to_elect_it():
    hand = Hand(3, rows("9:1-9"), accepted=9, current=9, identity=THEIRS)
    says(hand, 1, 1, z("1:9"), OURS, LEADING)
    assert not hand.peer.abstains(), "one stranger may be a machine that has taken an address"
    says(hand, 2, 1, z("1:9"), None, FOLLOWING)
    outputs = says(hand, 1, 1, z("1:9"), OURS)
    assert {one.notification.zxid for one in of(outputs, o.Notify)} == {MUST_NOT_VOTE}
    says(hand, 1, 1, 0, NONE)
    assert not hand.peer.abstains(), "the operator has emptied the other side"


def test_a_stranger_among_the_learners_does_not_lock_out_a_member():
    hand = member(members=membership(5))
    for sid, identity in ((5, THEIRS), (2, OURS), (4, None)):
        says(hand, sid, 4, z("1:9"), identity, LEADING if sid == 4 else FOLLOWING)
    assert not hand.peer.abstains()


def test_a_stranger_does_not_take_itself_for_cut_off():
    hand = member(5, THEIRS, members=membership(5))
    for _ in range(8):
        outputs = says(hand, 1, 1, z("1:9"), OURS) + says(hand, 4, 4, z("1:9"), None, LEADING)
        assert not of(outputs + hand.tick(1000), o.Connect)


def test_a_foreign_observer_is_refused_also_if_it_comes_before_the_id():
    hand = Hand(3, identity=NONE, members=membership(3, 1))
    hand.lead()
    hand.join(2, 4, kind=Kind.OBSERVER_INFO, identity=THEIRS)
    hand.join(1, 1)
    hand.disk()
    hand.packets(2, ack_epoch(0, 0))
    hand.packets(1, ack_epoch(0, 0))
    outputs = hand.disk()
    assert [one.conn for one in of(outputs, o.Close)] == [2]
    assert not sent(outputs, 2)


def refused(hand):
    hand.learn(2, conn=hand.now + 1)
    outputs = hand.packets(hand.now + 1, leader_info(1))
    assert of(outputs, o.LeaderBelow)
    return {one.notification.zxid for one in of(outputs, o.Notify)}


@pytest.mark.parametrize(("refusals", "votes_again"), [(1, True), (5, False)])
def test_data_ahead_of_a_leader_stay_out_of_elections(refusals, votes_again):
    hand = Hand(1, rows("5:1-9"), accepted=5, current=5, identity=NONE)
    for _ in range(refusals):
        hand.now += SETTINGS.init_ms - 1
        assert refused(hand) == {MUST_NOT_VOTE}
    later = {one.notification.zxid for one in of(hand.tick(SETTINGS.init_ms), o.Notify)}
    assert (z("5:9") in later) is votes_again


@pytest.mark.parametrize("current", [5, 1])
def test_one_old_epoch_from_an_observer_master_is_no_sign_of_foreign_data(current):
    """A follower that is cut off serves observers in its old epoch until syncLimit has passed."""
    settings = replace(SETTINGS, behind_master=True)
    options = {"accepted": 5, "current": current, "identity": NONE, "settings": settings}
    hand = Hand(4, rows(f"{current}:1-9"), members=membership(3, 1), **options)
    reported = []
    for conn in range(1, 6):
        hand.learn(2, conn)
        outputs = hand.packets(conn, leader_info(2))
        assert of(outputs, o.Close)
        reported.append(bool(of(outputs, o.LeaderBelow)))
        assert hand.peer.abstains() is (reported[-1] and current == 5)
        hand.now += SETTINGS.init_ms - 1
    assert (reported[0], reported[-1]) == (False, True)


def test_a_copy_with_another_list_shares_no_server_with_its_original():
    three = membership(3)
    assert share_a_server(1, three, membership_of([1, 2]))
    assert not share_a_server(1, three, membership_of([1]))
    assert not share_a_server(9, three, membership_of([9]))
    moved = parse_membership(three.text().replace("=s", "=copy"))
    assert not share_a_server(1, three, moved)


# ---- empty voters


@pytest.mark.parametrize(
    ("voters", "present", "empty", "missing"),
    [
        (3, {1, 2}, {2}, {3}),
        (3, {1, 2, 3}, {2, 3}, set()),
        (3, {1, 2}, set(), set()),
        (2, {1, 2}, {2}, set()),
        (4, {1, 2, 3}, {3}, set()),
        (5, {1, 2, 3}, {3}, {4, 5}),
        (5, {1, 2, 3, 4}, {4}, set()),
        (3, {1, 2, 4}, {4}, set()),
    ],
)
def test_for_whom_empty_voters_wait(voters, present, empty, missing):
    assert awaited_voters([verifier_of(membership(voters))], present, empty) == missing


@pytest.mark.parametrize("identity", [OURS, RESTORED, None], ids=["zkd", "restored", "apache"])
def test_an_empty_voter_votes_only_when_all_are_present(identity):
    hand = Hand(2, identity=NONE)
    assert 3 not in proposed(says(hand, 3, 3, z("1:5"), identity) + hand.tick(1000))
    assert hand.peer.election.awaited() == {1}
    assert proposed(says(hand, 1, 1, z("2:9"), identity)) == {1}


def test_an_empty_voter_does_not_vote_for_a_server_that_has_missed_the_whole_first_epoch():
    hand = Hand(2, identity=NONE)
    provisional = replace(OURS, settled=False, epoch=1)
    said = Notification(LOOKING, 3, 0, hand.peer.election.round, 1, identity=provisional)
    assert 3 not in proposed(hand.feed(i.Notified(3, said)))


def test_empty_voters_do_not_elect_each_other_beside_one_with_data():
    hand = Hand(5, identity=NONE, members=membership(5))
    says(hand, 1, 1, z("1:5"), OURS)
    says(hand, 3, 5, 0, NONE)
    says(hand, 4, 5, 0, NONE)
    assert not of(hand.tick(200), o.RoleChanged)


def test_an_empty_voter_awaits_the_absent_voter_beside_data_of_a_smaller_ensemble():
    hand = Hand(2, identity=NONE)
    alone = text_with(membership(3), [Served(membership(1), 1)])
    assert not proposed(says(hand, 1, 1, z("1:5"), OURS, config=alone))
    assert proposed(says(hand, 3, 3, 0, NONE)) == {1}


@pytest.mark.parametrize(
    ("zxid", "state"),
    [(z("1:5"), LEADING), (MUST_NOT_VOTE, LOOKING)],
    ids=["leads", "lost its log"],
)
def test_empty_voters_found_no_ensemble_beside_a_voter_that_does_not_vote(zxid, state):
    hand = Hand(3, identity=NONE)
    says(hand, 2, 3, 0, NONE)
    says(hand, 1, 1, zxid, OURS, state)
    assert not of(hand.tick(200), o.RoleChanged)


def test_a_leader_does_not_count_an_empty_server_of_apache_zookeeper():
    hand = member(3)
    hand.lead()
    hand.join(1, 2)
    assert not hand.waiting
    hand.join(2, 1, accepted=2)
    hand.disk()
    hand.packets(1, ack_epoch(0, 0))
    assert not hand.waiting
    assert of(hand.packets(2, ack_epoch(z("2:9"), 2)), o.RoleChanged), (
        "the better one gets its turn"
    )


# ---- data that are replaced


def test_committed_data_are_put_aside_before_a_truncation():
    outputs = promised(member(), 2, 3).packets(1, bare(Kind.TRUNC, z("1:5")))
    assert [one.zxid for one in of(outputs, o.PutAside)] == [z("1:9")]


@pytest.mark.parametrize(
    ("shared", "aside"),
    [(z("1:5"), True), (z("1:9"), False), (NO_SHARED_ZXID, False), (ADOPTED_ID, True)],
)
def test_committed_data_are_put_aside_before_a_later_snapshot_without_them(shared, aside):
    hand = promised(member(), 2, 3)
    hand.packets(1, bare(Kind.SNAP, z("3:7")))
    hand.feed(i.SnapshotReceived(z("3:7")))
    outputs = hand.packets(1, introduced(OURS, shared), new_leader(3))
    kinds = [type(one) for one in outputs if isinstance(one, o.PutAside | o.InstallSnapshot)]
    assert kinds == [o.PutAside] * aside + [o.InstallSnapshot]


@pytest.mark.parametrize(("elected_as", "shared"), [(NONE, ADOPTED_ID), (OURS, NO_SHARED_ZXID)])
def test_a_leader_says_that_it_was_elected_without_the_id(elected_as, shared):
    hand = Hand(3, rows("9:1-9"), accepted=9, current=9, identity=elected_as)
    hand.lead()
    hand.join(1, 1, accepted=1, identity=OURS)
    hand.disk()
    hand.packets(1, ack_epoch(z("1:9"), 1))
    hand.disk()
    assert (Kind.IDENTITY, shared) in sent(hand.feed(i.SnapshotStarted(1, z("9:9"))), 1)


@pytest.mark.parametrize(("current", "is_foreign"), [(0, True), (1, False)])
def test_a_leader_without_identities_replaces_foreign_data_together_with_their_id(
    current, is_foreign
):
    hand = Hand(1, rows(f"{current}:1-9"), accepted=current, current=current, identity=THEIRS)
    promised(hand, 3, 2).packets(1, bare(Kind.SNAP, z("2:7")))
    hand.feed(i.SnapshotReceived(z("2:7")))
    outputs = hand.packets(1, new_leader(2))
    assert (len(of(outputs, o.PutAside)), saved(outputs)) == (is_foreign, [NONE] * is_foreign)
