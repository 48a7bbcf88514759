"""Quorums against their definition, and the rules of an election and a synchronization that only
rare sequences reach."""

from __future__ import annotations

import random
from dataclasses import replace
from itertools import combinations

import pytest
from election_support import (
    FIVE,
    FOLLOWING,
    LEADING,
    LOOKING,
    OBSERVING,
    THREE,
    looking,
    members,
    sent,
    settled,
)

from tests.faults.zab.rows import Rows, rows, z
from zkd.base.jute.quorum import Kind
from zkd.config.servers import group_faults
from zkd.zab.electing.electorate import Electorate
from zkd.zab.electing.fast_leader_election import MUST_NOT_VOTE, Decided, FastLeaderElection
from zkd.zab.electing.votes import NOBODY, Vote, awaited_voters, is_better, same
from zkd.zab.leading.synchronize import Decision, DiffLimits, WithBodies, count_rows, decide
from zkd.zab.quorum import Majority, OracleMajority, counts_alike, same_configuration, verifier_of
from zkd.zab.zxid import LOWEST

# ---- quorums

GROUPED = replace(THREE, groups={1: (1, 2, 3)})


def subsets(sids):
    return [set(some) for size in range(len(sids) + 1) for some in combinations(sids, size)]


@pytest.mark.parametrize("seed", range(4))
def test_the_quorum_point_is_the_highest_zxid_that_a_quorum_has(seed):
    chance = random.Random(seed)
    for _ in range(15):
        weights = {sid: chance.choice((0, 0, 1, 2)) for sid in range(1, 6)}
        groups = {1: (1,), 2: (2, 3), 3: (4, 5)}
        verifier = verifier_of(replace(FIVE, groups=groups, weights=weights, version=seed))
        assert [verifier.weight(sid) for sid in (*weights, 9)] == [*weights.values(), 0]
        assert verifier.version == seed

        def is_quorum(sids, weights=weights, groups=groups):
            shares = [
                sum(weights[sid] for sid in sids if sid in group) / total
                for group in groups.values()
                if (total := sum(weights[sid] for sid in group))
            ]
            return sum(share > 0.5 for share in shares) > len(shares) / 2

        for sids in subsets(weights):
            assert verifier.contains_quorum(sids | {9}) is is_quorum(sids)
            acked = {sid: chance.randrange(9) for sid in sids}
            held = [at for at in acked.values() if is_quorum({s for s in sids if acked[s] >= at})]
            assert verifier.quorum_point(acked | {9: 99}) == max(held, default=LOWEST)


def test_with_the_oracles_leave_the_further_of_two_servers_counts():
    pair = Majority(frozenset({1, 2}))
    assert OracleMajority(pair, "1").quorum_point({1: 5, 2: 7, 3: 9}) == 7
    assert pair.weight(1) == OracleMajority(pair).weight(1) == 1


def test_all_faults_of_the_groups_are_named():
    faulty = replace(THREE, groups={1: (1,)})
    with pytest.raises(ValueError, match="server 2") as caught:
        verifier_of(faulty)
    assert str(caught.value).split("; ") == group_faults(faulty)


def test_configurations_are_the_same_by_their_version_or_by_their_content():
    regrouped = replace(GROUPED, groups={1: (1, 2), 2: (3,)})
    kinds = [THREE, FIVE, GROUPED, regrouped, replace(GROUPED, weights={1: 2})]
    every = [*kinds, replace(THREE, weights={1: 1}), replace(THREE, weights={1: 2})]
    for one in every:
        for other in every:
            assert same_configuration(one, other) is True
            assert same_configuration(one, replace(other, version=7)) is (one is other)
    for one, other in combinations(map(verifier_of, kinds), 2):
        assert not counts_alike(one, other)


def test_absent_voters_are_awaited_if_they_and_the_empty_ones_are_a_quorum():
    first, second = verifier_of(THREE), verifier_of(members((1, 4, 5)))
    assert awaited_voters([first, second], {1, 2, 4}, {1}) == {3, 5}
    assert awaited_voters([first, second], {1, 2, 4}, {2}) == {3}
    assert awaited_voters([first], {1}, {4}) == awaited_voters([first], {1, 2, 3}, {1}) == set()
    assert awaited_voters([verifier_of(FIVE)], {1, 2, 3, 4}, {1}) == set()


def test_a_weighted_voter_of_a_pending_reconfig_keeps_its_rank():
    one, other = Vote(3, 0, 1, 0), Vote(2, 0, 1, 0)
    assert is_better(one, other, verifier_of(GROUPED), proposed={3})


def test_the_epochs_of_two_settled_votes_count_from_version_1():
    one, other = (Vote(1, 0, 1, epoch, FOLLOWING, version=epoch) for epoch in (1, 2))
    assert (same(one, other), same(other, one)) == (False, False)


# ---- FastLeaderElection, without zkd's additions


class Additions:
    """Apache ZooKeeper's answers, except for the servers that a test names."""

    def __init__(self):
        self.unanswered, self.trusted, self.unelectable, self.counted = set(), set(), set(), []
        self.unfollowed = set()

    def may_answer(self, sid):
        return sid not in self.unanswered

    def count_instead(self, sid, theirs):
        self.counted.append(sid)

    def may_elect(self, proposal):
        return proposal.leader not in self.unelectable

    def may_follow(self, vote):
        return vote.leader not in self.unfollowed

    def trusts_leader(self, sid):
        return sid in self.trusted

    def finalize_ms(self):
        return 200

    def longest_poll_ms(self):
        return 60_000


def election(sid=1, membership=THREE, zxid=5, oracle=None, *, candidate=True):
    """Return an election, its additions and its electorate. Without a zxid, it has not started."""
    additions, electorate = Additions(), Electorate(sid, membership, None, ())
    electorate.hear_oracle(oracle)
    fle = FastLeaderElection(sid, electorate, additions)
    if zxid is not None:
        fle.start(zxid, 2, 0, 1000, candidate=candidate)
    return fle, additions, electorate


def test_before_its_first_start_an_election_has_no_vote():
    fle, _, _ = election(zxid=None)
    assert (fle.state, fle.candidate, fle.interval_ms, fle.reached) == (LOOKING, True, 0, set())
    assert fle.own_vote == fle.proposal == Vote(NOBODY, LOWEST, 0, LOWEST)
    fle.set_candidate(True), fle.reach(2)
    assert fle.own_vote == Vote(1, LOWEST, 0, LOWEST)
    fle.state = FOLLOWING
    assert fle.received(2, looking(2), 0) == []


def test_a_start_replaces_the_last_result_only_if_that_was_this_server():
    fle, _, _ = election()
    assert fle.current_vote == fle.own_vote == Vote(1, 5, 1, 2)
    fle.start(6, 3, 0, 1000, candidate=True)
    assert fle.current_vote == Vote(1, 6, 2, 3)
    fle.settle(Vote(3, 9, 1, 3), FOLLOWING)
    fle.start(9, 3, 0, 1000, candidate=True)
    assert (fle.current_vote, fle.round) == (Vote(3, 9, 1, 3), 3)


def test_voters_count_as_reached_for_two_rounds():
    fle, _, _ = election()
    fle.reach(2)
    for reached in ({1, 2}, {1, 2}, {1}):
        assert fle.reached == reached
        fle.enter_round(fle.round + 1, fle.own_vote)


def test_only_looking_servers_are_answered_and_only_voting_ones_are_counted():
    fle, additions, _ = election()
    assert fle.received(2, settled(FOLLOWING, 3, round_=0), 0) == []
    fle.start(5, 2, 0, 1000, candidate=True)
    fle.received(2, settled(OBSERVING, 3, round_=2), 0)
    assert (fle.votes.keys(), fle.settled_votes) == ({1}, {})
    fle.received(3, looking(3, round_=2), 0)
    additions.unanswered = {8}
    assert [sent(fle.received(sid, looking(sid), 0)) for sid in (8, 9)] == [[], [(9, 1, 2)]]
    assert additions.counted == [3]


def test_a_server_counts_its_own_vote_only_as_a_voter_with_data_and_a_candidate():
    observer, _, _ = election(4, members((1, 2, 3), (4,)))
    assert observer.own_vote == Vote(NOBODY, LOWEST, 1, LOWEST)
    observer.propose(Vote(3, 9, 1, 2))
    for fle in (observer, election(zxid=MUST_NOT_VOTE)[0], election(candidate=False)[0]):
        assert fle.votes == {}


def test_a_server_joins_a_leader_of_its_round_with_the_servers_that_follow_it():
    fle, _, _ = election()
    fle.received(2, settled(FOLLOWING, 3), 0)
    (decided,) = fle.received(3, settled(LEADING, 3), 0)
    assert decided == Decided(Vote(3, 0, 1, 1), FOLLOWING, frozenset({2, 3}))


def test_a_server_does_not_join_a_barred_leader_that_has_a_quorum():
    fle, additions, _ = election()
    additions.unfollowed = {3}
    fle.received(2, settled(FOLLOWING, 3), 0)
    assert fle.received(3, settled(LEADING, 3), 0) == []


@pytest.mark.parametrize(("oracle", "trusted"), [(None, {2}), ("0", set()), ("1", set())])
def test_a_leader_without_a_quorum_is_followed_by_trust_or_by_the_oracles_refusal(oracle, trusted):
    fle, additions, _ = election(membership=members((1, 2)), oracle=oracle, candidate=False)
    additions.trusted, additions.unelectable = trusted, {NOBODY}
    assert fle.received(2, settled(FOLLOWING, 2, round_=7), 0) == []
    decisions = fle.received(2, settled(LEADING, 2, round_=7), 0)
    assert [one.supporters for one in decisions] == [{2} if oracle == "1" else set()]


def test_the_oracle_has_no_say_among_three_voters():
    fle, _, _ = election(oracle="0")
    assert fle.received(2, settled(LEADING, 2, round_=7), 0) == []


def test_a_quorum_elects_neither_a_server_without_data_nor_a_barred_one():
    fle, additions, _ = election()
    additions.unelectable = {1}
    fle.received(2, looking(1, 5, epoch=2), 0)
    assert not fle.finalizing
    assert not [action for action in fle.time_out(1000, True) if isinstance(action, Decided)]
    fle.propose(Vote(3, MUST_NOT_VOTE, 1, 2))
    fle.votes[2] = fle.proposal
    assert (fle.supporters().has_all_quorums(), fle.has_quorum()) == (True, False)


def test_the_final_wait_is_neither_restarted_nor_begun_by_a_recount():
    fle, additions, _ = election()
    fle.received(2, looking(1, 5, epoch=2), 0)
    fle.check_quorum(150), fle.recount()
    assert (fle.finalizing, fle.deadline_ms) == (True, 200)
    additions.unelectable = {1}
    fle.recount()
    additions.unelectable = set()
    fle.recount()
    assert fle.finalizing is False


def test_without_an_oracle_a_quorum_at_the_end_of_a_poll_does_not_skip_the_final_wait():
    fle, additions, _ = election()
    additions.unelectable = {1}
    fle.received(2, looking(1, 5, epoch=2), 0)
    additions.unelectable = set()
    fle.time_out(1000, True), fle.check_quorum(1000)
    assert (fle.state, fle.finalizing, fle.deadline_ms) == (LOOKING, True, 1200)


def test_a_poll_ends_with_a_decision_if_the_oracle_has_changed():
    fle, _, electorate = election(membership=members((1, 2)), oracle="0")
    electorate.hear_oracle("1")
    assert fle.time_out(1000, True)[-1] == Decided(Vote(1, 5, 1, 2), LEADING, frozenset({1}))


# ---- synchronization

SNAP = Decision(Kind.SNAP, 0, 0)


class Sized(Rows):
    """Rows of one byte in a tree of `tree` bytes. Only the range above 1:1 may be asked for."""

    def row_bytes(self, after, upto):
        assert (after, upto) == (z("1:1"), z("1:4"))
        return 1


def test_truncations_are_throttled_like_differences():
    kinds = [Decision(kind, 0, 0).transfer for kind in (Kind.SNAP, Kind.DIFF, Kind.TRUNC)]
    assert kinds == [Kind.SNAP, Kind.DIFF, Kind.DIFF]


@pytest.mark.parametrize("logged", [(), ("1:1-4",), ("1:1-4", "2:1-2")])
def test_proposals_in_memory_extend_the_log(logged):
    log, whole = Sized(rows(*logged).zxids, tree=7), rows(*logged[:1], "2:1-3")
    view = WithBodies(log, dict.fromkeys(rows("2:1-3").zxids, b""))
    assert (view.first(), view.last()) == (whole.first(), whole.last())
    for zxid in rows("1:0-5", "2:0-4").zxids:
        assert (view.floor(zxid), view.has(zxid)) == (whole.floor(zxid), whole.has(zxid))
    assert (view.row_bytes(z("1:1"), z("1:4")), view.tree_bytes()) == (1, 7)


@pytest.mark.parametrize(
    ("peer", "first", "wanted"),
    [
        ("3:1", "2:1", Decision(Kind.TRUNC, z("2:0"), z("2:0"))),
        ("3:0", "2:1", SNAP),
        ("1:4", "2:1", SNAP),
        ("1:4", "1:4", Decision(Kind.DIFF, z("1:4"), z("1:4"))),
    ],
)
def test_a_log_that_begins_above_its_committed_end_has_no_usable_rows(peer, first, wanted):
    assert decide(z(peer), rows(first), z("1:4"), z("2:0"), limits=DiffLimits()) == wanted


@pytest.mark.parametrize(
    ("tree", "factor", "least", "runs_zkd", "kind"),
    [
        (3, 1.0, 0, False, Kind.DIFF),
        (2, 1.0, 0, False, Kind.SNAP),
        (0, 1.0, 3, True, Kind.DIFF),
        (0, 1.0, 3, False, Kind.SNAP),
        (0, -1.0, 3, True, Kind.SNAP),
    ],
)
def test_a_difference_must_fit_its_share_of_the_tree(tree, factor, least, runs_zkd, kind):
    log, end = Sized(rows("1:1-4").zxids, tree=tree), z("1:4")
    limits = DiffLimits(0, factor, least)
    assert decide(z("1:1"), log, end, end, limits=limits, across_epochs=runs_zkd).kind == kind


def test_a_learner_that_runs_apache_zookeeper_gets_no_row_beyond_the_share():
    log = Rows(rows("1:1-2").zxids, tree=0)
    log.row_bytes = lambda after, upto: 1
    assert decide(z("1:1"), log, z("1:2"), z("1:2"), limits=DiffLimits(0, 1.0)) == SNAP


@pytest.mark.parametrize(("limit", "counted"), [(2, 3), (3, 5), (4, 5), (5, 8), (99, 8)])
def test_counting_stops_at_the_first_epoch_beyond_the_limit(limit, counted):
    assert count_rows(rows("1:1-4", "2:1-2", "3:1-3"), z("1:1"), z("3:3"), limit) == counted
