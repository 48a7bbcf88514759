"""zkd's additions to the election: shortcuts, empty and cut-off voters, member lists."""

from __future__ import annotations

from dataclasses import replace

import pytest
from election_support import (
    FIVE,
    FOLLOWING,
    LEADING,
    LOOKING,
    OBSERVING,
    THREE,
    decided,
    looking,
    members,
    sent,
    settled,
)
from role_support import FINAL, FOREIGN, NO_ID, Text, weighted

from zkd.zab.electing.election import (
    ANSWERS_A_POLL,
    RETURN_POLLS,
    YIELD_POLLS,
    Awaited,
    Election,
    NewerConfiguration,
    OtherList,
    SeenLooking,
    SupersededLists,
    UnusableConfiguration,
)
from zkd.zab.electing.fast_leader_election import MUST_NOT_VOTE
from zkd.zab.electing.lists import Served, text_with
from zkd.zab.electing.origins import EXCLUSIVE_POLLS
from zkd.zab.electing.votes import NOBODY, Notification, Vote
from zkd.zab.outputs import ConnectAll, Notify
from zkd.zab.settings import ElectionSettings

BRIEF, FINALIZE, POLL = 20, 150, 200
SETTINGS = ElectionSettings(POLL, 60_000, FINALIZE, BRIEF, True)
PLAIN = replace(SETTINGS, brief_ms=None)
JOINS, FOUNDS = replace(SETTINGS, joins=True), replace(SETTINGS, founds=True)
UNANIMOUS = replace(FINAL, unanimous=True)
SEVEN, OBSERVED = members(range(1, 8)), members((2, 3, 4, 5, 6), (1,))
EMPTY = {"zxid": 0, "epoch": 0, "empty": True}


class Voting:
    """Server 1 looks for a leader in round 1 since time 0, with zxid 5 in epoch 1."""

    def __init__(
        self, config=THREE, *, settings=SETTINGS, lists=(), zxid=5, epoch=1, own=FINAL, **how
    ):
        self.election, self.now, self.own = Election(1, config, None, settings, lists), 0, own
        self.start = lambda: self.election.start(zxid, epoch, self.now, **how)
        self.start()

    def hear(self, sid, notification, identity=FINAL, config=""):
        """`identity` is None for Apache ZooKeeper."""
        notification = replace(notification, identity=identity, config=config)
        self.election.hear_identity(sid, notification, self.own)
        return self.election.received(sid, notification, self.now)

    def poll(self):
        """Wait for the deadline, and return the outputs other than the usual new attempt."""
        self.now = self.election.deadline_ms
        return [one for one in self.election.tick(self.now, False) if one != ConnectAll()]

    def to_all(self, leader, round_):
        return [(sid, leader, round_) for sid in sorted(self.election.electorate.known - {1})]

    @property
    def wait(self):
        return self.election.deadline_ms - self.now


def vote(leader, round_=1, zxid=5):
    return looking(leader, zxid, round_, 1)


def events(outputs):
    return [one for one in outputs if not isinstance(one, Notify)]


# ---- for the detection of a silent leader


@pytest.mark.parametrize(
    ("server", "theirs", "can_vote", "misses"),
    [
        ({}, vote(3, 0), True, True),
        ({}, settled(FOLLOWING, 2), True, True),
        ({}, settled(LEADING, 3), True, False),
        ({"zxid": MUST_NOT_VOTE}, vote(3), False, False),
        (EMPTY, looking(3), True, True),
        (EMPTY, vote(3), False, False),
    ],
)
def test_a_voter_misses_a_leader_after_one_poll(server, theirs, can_vote, misses):
    voter = Voting(FIVE, **server)
    voter.hear(3, theirs)
    assert (voter.election.can_vote, voter.election.misses(3)) == (can_vote, False)
    voter.poll()
    assert voter.election.misses(3) is misses
    voter.election.fle.stop()
    assert not voter.election.can_vote


# ---- shortcuts


@pytest.mark.parametrize(
    ("server", "sid", "theirs", "identity", "greets"),
    [
        ({}, 2, vote(1), FINAL, True),
        ({}, 2, vote(1), None, False),
        ({"settings": PLAIN}, 2, vote(1), FINAL, False),
        ({}, 2, settled(FOLLOWING, 3), FINAL, False),
        ({}, 2, vote(2, 2, MUST_NOT_VOTE), FINAL, False),
        ({"config": OBSERVED}, 2, vote(NOBODY), FINAL, False),
    ],
)
def test_a_vote_is_repeated_once_to_a_voter_that_joins_the_round(
    server, sid, theirs, identity, greets
):
    voter = Voting(**server)
    for round_ in (1, 2):
        assert sent(voter.hear(sid, theirs, identity)) == [(sid, 1, round_)] * greets
        assert voter.hear(sid, theirs, identity) == []
        theirs = replace(theirs, round=theirs.round + 1)
        voter.start()


def test_a_non_voter_gets_a_few_answers_in_each_poll():
    voter = Voting()
    for renew in (voter.poll, voter.start, voter.poll):
        answers = [len(voter.hear(9, vote(NOBODY, 7))) for _ in range(ANSWERS_A_POLL + 1)]
        assert answers == [1] * ANSWERS_A_POLL + [0]
        renew()


@pytest.mark.parametrize(
    ("server", "heard", "wait"),
    [
        ({"lost": 3}, [(2, vote(1))], BRIEF),
        ({"lost": 3, "settings": PLAIN}, [(2, vote(1))], FINALIZE),
        ({}, [(2, vote(1)), (3, vote(1))], FINALIZE),
        ({"lost": 3}, [(3, vote(3, zxid=4)), (2, vote(1))], FINALIZE),
        ({"lost": 1, "settings": PLAIN, "config": members((1,))}, [], FINALIZE),
        ({"lost": 6, "config": OBSERVED}, [(sid, vote(2)) for sid in (2, 3, 4, 5)], BRIEF),
        ({"lost": 1}, [(2, vote(1)), (3, vote(1))], BRIEF),
        ({"lost": 1}, [(2, vote(1), None), (3, vote(1))], FINALIZE),
    ],
)
def test_the_last_wait_is_brief_if_all_but_a_silent_former_leader_agree(server, heard, wait):
    voter = Voting(**server)
    for notification in heard:
        voter.hear(*notification)
    assert voter.wait == wait


@pytest.mark.parametrize(
    ("theirs", "identity", "supporters"),
    [
        (vote(1), FINAL, {1, 2, 3}),
        (vote(1), None, {1, 2}),
        (Notification(FOLLOWING, 1, 5, 1, 1), FINAL, {1, 2, 3}),
        (Notification(OBSERVING, 1, 5, 1, 1), FINAL, {1, 2}),
        (vote(3, 1, 4), FINAL, {1, 2}),
        (vote(3, 2, 4), FINAL, None),
        (vote(3, 2, 4), None, {1, 2}),
        (vote(9, 2, 4), FINAL, {1, 2}),
        (settled(FOLLOWING, 2, 2), FINAL, {1, 2}),
    ],
)
def test_the_last_wait_counts_late_supporters_and_ends_with_a_later_round(
    theirs, identity, supporters
):
    voter = Voting()
    voter.hear(2, vote(1))
    voter.now = 10
    voter.hear(3, theirs, identity)
    if supporters:
        fle = voter.election.fle
        states = {sid: theirs.state if sid == 3 else LOOKING for sid in supporters}
        assert ({sid: one.state for sid, one in fle.votes.items()}, fle.settled_votes) == (
            states,
            {},
        )
        assert fle.deadline_ms == FINALIZE + (10 if theirs.leader in THREE.servers else 0)
    assert voter.election.favorite == (1 if supporters else None)
    assert [one.supporters for one in voter.poll()] == ([supporters] if supporters else [])


def test_a_server_that_must_not_vote_counts_no_supporter():
    voter = Voting(zxid=MUST_NOT_VOTE)
    voter.hear(2, vote(1, zxid=MUST_NOT_VOTE))
    assert voter.election.fle.supporters().acked == set()


def test_a_leader_learns_which_voters_have_moved_on():
    voter = Voting(members((1, 2, 3), (4,)))
    voter.hear(2, vote(1))
    (result,) = voter.poll()
    for round_, identity, moved_on in ((1, FINAL, False), (2, None, False), (2, FINAL, True)):
        assert events(voter.hear(2, vote(2, round_), identity)) == [SeenLooking(2, moved_on)]
    for sid, theirs in ((4, vote(NOBODY, 2)), (2, settled(FOLLOWING, 3, 2))):
        assert events(voter.hear(sid, theirs)) == []
        assert voter.election.takes_shortcuts(sid)
        assert not voter.election.has_left(sid, theirs, result.vote)


@pytest.mark.parametrize(
    ("server", "longest"),
    [({}, 1600), ({"config": OBSERVED}, 800), ({"config": OBSERVED, "settings": PLAIN}, 1600)],
)
def test_an_observer_polls_often(server, longest):
    voter = Voting(**server)
    if server:
        voter.hear(2, vote(2))
    assert [(voter.poll(), voter.wait) for _ in range(3)] == [([], 400), ([], 800), ([], longest)]


@pytest.mark.parametrize(
    ("theirs", "joins"),
    [
        (vote(NOBODY, 4), True),
        (vote(NOBODY, 1), False),
        (vote(9, 4), False),
        (vote(NOBODY, 4, MUST_NOT_VOTE), False),
        (settled(OBSERVING, NOBODY, 4), False),
    ],
)
def test_the_later_round_of_a_voter_without_a_candidate_is_joined(theirs, joins):
    voter = Voting()
    assert sent(voter.hear(2, theirs, None)) == voter.to_all(1, 4) * joins


@pytest.mark.parametrize("theirs", [looking(1, 6, 3, 1), looking(1, 5, 3, 2)])
def test_a_vote_for_another_log_of_this_server_begins_the_next_round(theirs):
    voter = Voting()
    assert sent(voter.hear(2, theirs)) == voter.to_all(1, 4)


# ---- empty voters


def test_an_empty_voter_supports_a_history_only_when_no_absent_voter_can_have_more():
    voter = Voting(**EMPTY)
    assert sent(voter.hear(2, vote(2, 2), None)) == voter.to_all(1, 2)
    voter.hear(3, Notification(FOLLOWING, 2, 9, 2, 1), None)
    assert (voter.election.awaited(), voter.election.favorite) == ({3}, None)
    assert sent(voter.hear(3, vote(3, 2, 4), None)) == voter.to_all(2, 2)
    assert (voter.election.awaited(), voter.election.favorite) == (set(), 2)


def test_an_empty_voter_counts_only_empty_voters_as_forgetful():
    voter = Voting(FIVE, **EMPTY)
    voter.hear(5, Notification(LEADING, 5, 9, 1, 1))
    outputs = [sent(voter.hear(sid, vote(2), None)) for sid in (2, 3, 4)]
    assert outputs == [[], [], voter.to_all(2, 1)]


def test_empty_voters_do_not_outvote_a_server_that_has_had_an_epoch():
    voter = Voting(FIVE, **EMPTY)
    assert voter.hear(3, looking(1), None) == []
    voter.hear(2, vote(2, zxid=0)), voter.hear(4, looking(1))
    assert (voter.election.awaited(), voter.election.favorite) == ({5}, None)


@pytest.mark.parametrize("server", [{"config": FIVE}, {"config": OBSERVED} | EMPTY])
def test_only_an_empty_voter_waits_for_absent_ones(server):
    voter = Voting(**server)
    voter.hear(3, looking(3))
    assert sent(voter.hear(2, vote(2), None)) == voter.to_all(2, 1)


def test_absent_voters_are_those_of_the_candidates_member_lists_and_the_own():
    voter = Voting(**EMPTY)
    voter.hear(2, vote(2), config=text_with(THREE, [Served(members((1, 2, 4)), 1)]))
    assert voter.election.awaited() == {3, 4}


@pytest.mark.parametrize(("candidate", "awaited"), [(2, set()), (4, {4, 5})])
def test_an_unheard_candidate_may_have_served_by_any_member_list(candidate, awaited):
    voter = Voting(THREE, lists=[Served(FIVE, 1)], **EMPTY)
    voter.hear(2, vote(candidate), config=text_with(THREE, [Served(members((1, 2)), 1)]))
    voter.hear(3, vote(candidate))
    assert voter.election.awaited() == awaited


def test_a_candidate_that_names_no_member_list_has_served_by_those_of_this_server():
    voter = Voting(lists=[Served(members((1, 2)), 1)], **EMPTY)
    voter.hear(3, settled(FOLLOWING, 2))
    assert sent(voter.hear(2, vote(2), None)) == voter.to_all(2, 1)


@pytest.mark.parametrize(
    ("server", "theirs", "config", "founds"),
    [
        (EMPTY, looking(3, 0, 0), FIVE, True),
        (EMPTY, vote(3, 0), THREE, False),
        (EMPTY | {"settings": FOUNDS}, vote(3, 0), THREE, False),
        (EMPTY, vote(NOBODY), THREE, False),
        ({}, vote(3, 0), FIVE, True),
        ({}, settled(FOLLOWING, 9), FIVE, False),
        ({"config": members((2, 3), (1,))}, settled(FOLLOWING, 9), FIVE, True),
        ({}, settled(LEADING, 3), FIVE, False),
        ({}, settled(LEADING, 3), THREE, True),
        ({}, settled(LEADING, 3, epoch=0), FIVE, True),
        ({"lists": [Served(THREE, 1)]}, settled(LEADING, 3), FIVE, True),
    ],
)
def test_no_ensemble_is_founded_beside_one_with_data(server, theirs, config, founds):
    voter = Voting(**{"zxid": 0, "epoch": 0} | server)
    voter.hear(2, looking(2)), voter.hear(3, looking(2))
    voter.hear(3, theirs, config=config.text())
    assert voter.election.favorite == (2 if founds else None)
    if not founds:
        voter.poll()
        assert voter.election.favorite == (None if server else 2), "the sign lasts for one poll"


@pytest.mark.parametrize(("founder", "favorite"), [(None, None), (2, 2), (4, None)])
def test_a_joining_voter_founds_only_with_a_voter_that_was_told_to(founder, favorite):
    voter = Voting(members((1, 2, 3), (4,)), settings=JOINS, **EMPTY)
    for sid in (4, 2):
        voter.hear(sid, replace(looking(2), founds=sid == founder), NO_ID)
    assert voter.election.favorite == favorite


@pytest.mark.parametrize(("epoch", "result"), [(0, None), (1, (3, FOLLOWING))])
def test_a_joining_voter_follows_a_new_ensemble_once_that_has_an_epoch(epoch, result):
    voter = Voting(settings=JOINS, **EMPTY)
    voter.hear(2, settled(FOLLOWING, 3, epoch=epoch))
    assert decided(voter.hear(3, settled(LEADING, 3, epoch=epoch))) == result


def founding(theirs=None, **server):
    """A voter without data, whose fellow voters agree on server 3. Server 4 observes."""
    voter = Voting(members((1, 2, 3), (4,)), own=NO_ID, **EMPTY | server)
    for sid in (2, 3):
        voter.hear(sid, theirs or looking(3), NO_ID)
    return voter


@pytest.mark.parametrize(("zxid", "favorite"), [(0, None), (5, 3)])
def test_a_joining_voter_founds_without_an_order_only_on_a_standalone_servers_data(zxid, favorite):
    assert founding(looking(3, zxid), settings=JOINS).election.favorite == favorite


@pytest.mark.parametrize(
    ("server", "identity", "favorite"),
    [
        ({}, NO_ID, 3),
        ({}, FINAL, None),
        ({"settings": FOUNDS}, FINAL, 3),
        ({"empty": False}, FINAL, 3),
    ],
)
def test_an_observer_with_data_stops_a_founding_that_nobody_has_ordered(server, identity, favorite):
    voter = founding(**server)
    assert voter.election.favorite == 3
    voter.hear(4, looking(NOBODY), identity)
    assert voter.election.favorite == favorite


def test_empty_voters_await_an_observer_for_some_polls():
    awaits = replace(SETTINGS, observer_polls=2)
    voter = founding(settings=awaits)
    for favorite in (None, 3):
        voter.poll()
        assert voter.election.favorite == favorite
    voter = founding(settings=awaits)
    voter.hear(4, looking(NOBODY), NO_ID)
    assert voter.election.favorite == 3
    assert founding(settings=replace(awaits, founds=True)).election.favorite == 3
    assert founding(settings=awaits, empty=False).election.favorite == 3
    assert not Voting(OBSERVED, settings=awaits, **EMPTY).election.awaited_observers()


# ---- candidates without the ensemble's ID


@pytest.mark.parametrize(
    ("server", "rejected"),
    [
        ({}, {3}),
        ({"candidate": False}, set()),
        ({"zxid": MUST_NOT_VOTE}, set()),
        ({"rolled_back": True}, set()),
        (EMPTY, set()),
    ],
)
def test_only_an_intact_voter_counts_itself_to_a_quorum_with_the_id(server, rejected):
    voter = Voting(**server)
    voter.hear(2, vote(2)), voter.hear(3, vote(3, zxid=9), None)
    assert voter.election.origins.rejected() == rejected


@pytest.mark.parametrize(("theirs", "round_"), [(1, 2), (5, 5)])
def test_a_vote_for_a_candidate_without_the_id_is_taken_back_in_a_new_round(theirs, round_):
    voter = Voting(settings=PLAIN)
    assert sent(voter.hear(3, vote(3, zxid=9), None)) == voter.to_all(3, 1)
    answer = [(2, 1, round_)] * (theirs < round_)
    assert sent(voter.hear(2, vote(2, theirs, 4))) == voter.to_all(1, round_) + answer


def test_an_unheard_candidate_is_not_elected_once_a_quorum_has_the_id():
    voter = Voting(FIVE)
    voter.hear(2, vote(5)), voter.hear(4, vote(5), None)
    assert voter.election.favorite == 5
    voter.hear(3, vote(5))
    assert voter.election.favorite is None


def test_a_candidate_without_the_id_counts_if_those_with_it_elect_nobody():
    voter = Voting()
    voter.hear(2, vote(2, zxid=4)), voter.hear(3, vote(3, zxid=9), None)
    assert not any(voter.poll() for _ in range(EXCLUSIVE_POLLS - 1))
    outputs = voter.election.tick(voter.election.deadline_ms, False)
    assert (events(outputs), sent(outputs)) == ([ConnectAll()], voter.to_all(1, 2))
    assert sent(voter.hear(3, vote(3, 2, 9), None)) == voter.to_all(3, 2)


@pytest.mark.parametrize("theirs", [vote(3, 1, 9), vote(3, 4, 9), looking(3, 0, 4, 2)])
def test_of_a_strangers_vote_only_the_round_counts(theirs):
    voter = Voting(own=UNANIMOUS)
    assert sent(voter.hear(3, theirs, None)) == voter.to_all(1, 4) * (theirs.round == 4)


def test_a_voter_that_has_turned_to_a_stranger_is_no_supporter():
    voter = Voting(FIVE, own=UNANIMOUS)
    voter.hear(5, vote(5, zxid=9), None)
    voter.hear(2, vote(1), None), voter.hear(2, vote(5, zxid=9), None), voter.hear(3, vote(1))
    assert voter.election.favorite is None


@pytest.mark.parametrize(
    ("own", "theirs", "follows"),
    [(FINAL, None, True), (UNANIMOUS, FINAL, True), (UNANIMOUS, None, False)],
)
def test_a_leader_without_a_unanimous_id_is_not_followed(own, theirs, follows):
    voter = Voting(own=own)
    voter.hear(2, settled(FOLLOWING, 3), None)
    assert decided(voter.hear(3, settled(LEADING, 3), theirs)) == (
        (3, FOLLOWING) if follows else None
    )


@pytest.mark.parametrize("order", [(2, 3), (3, 2)])
def test_an_empty_voter_supports_no_candidate_that_another_voter_calls_foreign(order):
    voter = Voting(own=NO_ID, **EMPTY)
    said = {2: (vote(2), UNANIMOUS), 3: (vote(3, zxid=9), NO_ID)}
    outputs = [output for sid in order for output in voter.hear(sid, *said[sid])]
    assert 3 not in [leader for _, leader, _ in sent(outputs)]
    assert voter.election.origins.rejected() == {3}


def test_an_empty_voter_takes_another_empty_voter_for_no_stranger():
    voter = Voting(own=NO_ID, **EMPTY)
    voter.hear(2, vote(2), UNANIMOUS), voter.hear(3, looking(3), NO_ID)
    assert voter.election.favorite == 2


# ---- a voter that yields


def polls_until_it_stands(voter):
    return next(n for n in range(1, 9) if (2, 1) in [one[:2] for one in sent(voter.poll())])


@pytest.mark.parametrize(
    ("config", "heard", "polls"),
    [
        (THREE, {}, RETURN_POLLS),
        (THREE, {2: vote(2, zxid=4)}, YIELD_POLLS),
        (THREE, {2: settled(FOLLOWING, 3)}, RETURN_POLLS),
        (THREE, {2: vote(3, zxid=4), 3: vote(3, zxid=4)}, RETURN_POLLS),
        (FIVE, {2: vote(2, zxid=9), 3: vote(3, zxid=4)}, RETURN_POLLS),
    ],
)
def test_a_voter_that_yields_stands_early_only_if_the_others_need_its_log(config, heard, polls):
    voter = Voting(config, yields=True)
    for sid, theirs in heard.items():
        voter.hear(sid, theirs)
    assert polls_until_it_stands(voter) == polls


@pytest.mark.parametrize(
    ("server", "polls", "stands"),
    [
        ({}, YIELD_POLLS - 1, False),
        ({}, YIELD_POLLS, True),
        ({"candidate": False}, YIELD_POLLS, False),
    ],
)
def test_a_voter_that_has_yielded_for_a_while_stands_as_soon_as_it_is_needed(server, polls, stands):
    voter = Voting(yields=True, **server)
    for _ in range(polls):
        voter.poll()
    assert sent(voter.hear(2, vote(2, zxid=4))) == [(2, NOBODY, 1), *voter.to_all(1, 2) * stands]
    voter.hear(2, vote(1, 2))
    assert (voter.election.favorite == 1) is stands


def test_a_cut_off_voter_that_yields_does_not_stand():
    voter = cut_off(yields=True)
    assert voter.poll() == voter.hear(2, vote(2, zxid=4), None) == []


def test_a_voter_without_weight_that_yields_begins_only_one_new_round():
    voter = Voting(weighted(THREE, 1), yields=True)
    for round_, outputs in (1, voter.to_all(NOBODY, 2)), (2, []):
        voter.poll(), voter.poll()
        assert sent(voter.hear(2, vote(2, round_, 4), None)) == outputs


def test_a_candidate_that_has_withdrawn_for_another_member_list_does_not_stand_early():
    voter = Voting(FIVE)
    voter.hear(2, vote(1), config=THREE.text())
    voter.poll(), voter.poll()
    voter.hear(2, vote(2, 2, 4), config=THREE.text())
    assert polls_until_it_stands(voter) == RETURN_POLLS


# ---- cut-off voters


def cut_off(zxid=4, **server):
    """A voter that has heard only server 2, with this zxid, for one poll."""
    voter = Voting(**{"config": FIVE} | server)
    voter.hear(2, vote(2, 1, zxid), None)
    assert voter.poll() == []
    return voter


def test_a_voter_without_a_quorum_withdraws_until_it_reaches_one():
    voter = cut_off()
    assert sent(voter.poll()) == voter.to_all(NOBODY, 2)
    assert [(voter.poll(), voter.wait) for _ in range(3)] == [([], 800)] * 3
    assert not voter.election._becomes_cut_off(), "it withdraws only once"
    assert voter.hear(2, vote(NOBODY, 2), None) == []
    assert sent(voter.hear(3, vote(NOBODY, 2))) == [*voter.to_all(1, 2), (3, 1, 2)]
    assert (voter.poll(), voter.wait) == ([], 1600)


@pytest.mark.parametrize("server", [{"zxid": 6}, {"candidate": False}])
def test_a_voter_that_votes_for_another_withdraws_and_returns_silently(server):
    voter = cut_off(**server)
    assert voter.poll() == voter.hear(3, vote(NOBODY), None) == []
    assert voter.election.fle.candidate is server.get("candidate", True)


def test_a_voter_stands_again_before_it_joins_a_later_round():
    voter = cut_off()
    voter.poll()
    assert sent(voter.hear(3, vote(NOBODY, 4))) == voter.to_all(1, 2) + voter.to_all(1, 4)


def test_a_cut_off_voter_without_an_identity_trusts_a_leader():
    voter = Voting(FIVE)
    voter.election.received(2, vote(1), 0), voter.poll(), voter.poll()
    assert decided(voter.election.received(2, settled(LEADING, 2), voter.now)) == (2, FOLLOWING)


def test_a_voter_that_withdraws_late_polls_often_again():
    voter = Voting(FIVE)
    voter.poll(), voter.poll(), voter.hear(2, vote(1))
    outputs = voter.election.tick(5000, False)
    assert (events(outputs), voter.election.deadline_ms) == ([ConnectAll()], 5800)


@pytest.mark.parametrize(
    ("server", "config", "stranger", "follows"),
    [
        ({}, FIVE, 9, True),
        ({}, FIVE, 4, False),
        ({}, SEVEN, 9, False),
        ({"lists": [Served(SEVEN, 1)]}, FIVE, 9, False),
    ],
)
def test_a_cut_off_voter_trusts_a_leader_unless_anything_differs(server, config, stranger, follows):
    voter = cut_off(**server)
    voter.poll()
    theirs = replace(vote(4), identity=FOREIGN)
    assert voter.election.hear_identity(stranger, theirs, FINAL) == {stranger: FOREIGN}
    outputs = voter.hear(2, settled(LEADING, 2), config=config.text())
    assert decided(outputs) == ((2, FOLLOWING) if follows else None)
    assert voter.election.identities.heard() == {2, stranger} - {9}


@pytest.mark.parametrize(("own", "theirs"), [(FIVE, FIVE), (SEVEN, members(range(1, 9)))])
def test_a_voter_that_reaches_a_quorum_or_another_member_list_is_not_cut_off(own, theirs):
    voter = cut_off(config=own)
    voter.hear(3, vote(3, 1, 4), config=theirs.text())
    assert voter.poll() == []


# ---- member lists


def test_a_candidate_yields_for_a_time_to_one_that_needs_fewer_voters():
    voter = Voting(FIVE)
    outputs = voter.hear(2, vote(1), config=THREE.text())
    assert (events(outputs), sent(outputs)) == ([OtherList(2, THREE, FIVE)], [(2, 1, 1)])
    polls = [sent(voter.poll()) for _ in range(6)]
    assert polls == [[], voter.to_all(NOBODY, 2), [], [], [], voter.to_all(1, 3)]
    assert voter.election.fle.proposal == Vote(1, 5, 3, 1)


@pytest.mark.parametrize("server", [{}, {"candidate": False}])
def test_a_server_that_votes_for_another_stays_in_its_round(server):
    voter = Voting(FIVE, **server)
    assert sent(voter.hear(2, vote(2), None, THREE.text())) == voter.to_all(2, 1)
    assert [voter.poll() for _ in range(4)] == [[]] * 4


def test_a_candidate_that_has_yielded_follows_another_until_its_last_poll():
    voter = Voting(FIVE)
    voter.hear(2, vote(1), config=THREE.text())
    for _ in range(YIELD_POLLS + RETURN_POLLS - 1):
        voter.poll()
    assert voter.hear(2, vote(NOBODY, 2), None) == voter.hear(3, vote(NOBODY, 2), None) == []
    voter.hear(2, vote(2, 2)), voter.hear(3, vote(2, 2))
    assert decided(voter.poll()) == (2, FOLLOWING)


def test_a_candidate_whose_quorum_has_just_become_valid_does_not_yield():
    voter = Voting(zxid=0, epoch=0)
    voter.poll(), voter.hear(3, settled(FOLLOWING, 9), config=FIVE.text())
    voter.hear(2, looking(1), config=members((1, 2)).text())
    assert (voter.election.favorite, voter.poll(), voter.election.favorite) == (None, [], 1)


def test_a_quorum_counts_although_a_new_list_favors_an_earlier_vote():
    voter = Voting()
    voter.election.configured(THREE, replace(FIVE, version=9))
    voter.hear(4, vote(4)), voter.hear(2, vote(1)), voter.hear(3, vote(1), config=FIVE.text())
    assert voter.election.favorite == 1


@pytest.mark.parametrize("searching", [True, False])
def test_an_election_gives_up_a_candidate_that_no_list_names_any_longer(searching):
    voter, pair = Voting(), members((1, 2))
    voter.hear(2, vote(5), config=FIVE.text())
    if not searching:
        voter.election.fle.settle(Vote(5, 5, 1, 1), FOLLOWING)
    outputs = voter.hear(2, settled(FOLLOWING, 5), config=pair.text())
    assert events(outputs) == [OtherList(2, pair, THREE)]
    assert sent(outputs) == voter.to_all(1, 2) * searching


@pytest.mark.parametrize(
    ("trusts", "empty", "theirs", "adopts"),
    [
        (True, False, None, True),
        (False, False, None, False),
        (True, True, NO_ID, True),
        (True, False, NO_ID, False),
        (True, True, FINAL.forked(), False),
    ],
)
def test_a_server_without_an_id_takes_a_configuration_only_from_a_member(
    trusts, empty, theirs, adopts
):
    settings = replace(SETTINGS, trusts_new_members=trusts, authenticated=True)
    election, text = Election(1, THREE, None, settings), members((1, 4), version=7).text()
    if empty:
        election.start(0, 0, 0, empty=True)
    outputs = election.received(4, replace(vote(4), config=text, identity=theirs), 0)
    assert type(outputs[0]) is (NewerConfiguration if adopts else UnusableConfiguration)


def test_an_earlier_list_without_a_majority_is_reported_once():
    lists = [Served(members((1, 2)), 1), Served(FIVE, 2)]
    voter, alone = Voting(lists=lists), Voting(lists=lists)
    assert [alone.poll() for _ in range(3)] == [[]] * 3
    voter.hear(2, vote(1))
    assert (voter.poll(), voter.poll(), voter.election.missed_lists()) == ([], [], set())
    awaited = Awaited(frozenset({1, 2}), frozenset(FIVE.servers))
    assert voter.election.tick(5000, False) == [ConnectAll(), awaited]
    assert (voter.poll(), voter.election.missed_lists()) == ([], awaited.voters)
    voter.hear(3, vote(1))
    assert voter.election.missed_lists() == set()


@pytest.mark.parametrize("searching", [True, False])
def test_an_obsolete_list_is_dropped_only_in_an_election(searching):
    lists, seen = (Served(FIVE, 1), Served(THREE, 2)), members((1, 2, 3), version=9)
    voter, theirs = Voting(), members((1, 2))
    voter.election.configured(THREE, seen, lists)
    if not searching:
        voter.election.fle.settle(Vote(2, 5, 1, 1), FOLLOWING)
    dropped = [SupersededLists(lists[1:])]
    outputs = voter.hear(2, vote(2), config=text_with(theirs, lists[1:]))
    assert events(outputs) == [OtherList(2, theirs, THREE), *dropped * searching]
    assert events(voter.start()) == ([] if searching else dropped)
    assert (voter.election.electorate.lists, voter.election.electorate.last_seen) == (
        lists[1:],
        seen,
    )


def test_a_quorum_is_counted_again_when_a_member_list_is_added():
    told, configured = Voting(), Voting()
    told.hear(2, vote(2)), told.hear(2, vote(2), config=FIVE.text())
    configured.hear(2, vote(2)), configured.election.configured(THREE, None, [Served(FIVE, 1)])
    assert (told.election.favorite, configured.election.favorite) == (None, None)


def test_a_newer_configuration_comes_with_the_lists_of_its_leaders():
    voter, lists = Voting(), (Served(members((1, 4)), 1),)
    newer = members((1, 3), version=1 << 32 | 7)  # of the voter's current epoch
    voter.election.configured(THREE, members((1, 5), version=1 << 32 | 9))
    assert events(voter.hear(2, vote(2), config="group.1=1\n" + newer.text())) == [
        UnusableConfiguration(2, Text())
    ]
    text = text_with(newer, lists)
    assert voter.hear(2, vote(2), config=text) == [NewerConfiguration(text, newer, True, lists)]
    assert voter.election.electorate.voters == {1, 3, 4, 5}


@pytest.mark.parametrize(
    ("own", "epoch", "stays"),
    [
        ([Served(members((1, 4)), 1)], 2, True),
        ([Served(members((1, 4)), 1)], 1, False),
        ([Served(members((1, 4)), 1), Served(members((1, 3)), 2)], 2, False),
        ([], 2, False),
    ],
    ids=["another list since", "no epoch since", "only that configuration since", "no lists"],
)
def test_the_own_lists_stay_if_one_has_served_after_the_newer_configuration(own, epoch, stays):
    newer, theirs = members((1, 3), version=1 << 32 | 7), (Served(members((1, 5)), 1),)
    text = text_with(newer, theirs)
    outputs = Voting(lists=own, epoch=epoch).hear(2, vote(2), config=text)
    assert outputs == [NewerConfiguration(text, newer, True, tuple(own) if stays else theirs)]
