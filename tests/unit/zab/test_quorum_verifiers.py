"""Quorum verifiers: tables, and the point of a quorum against the plain definition.

Source: `QuorumMaj.java`, `QuorumHierarchical.java`, `QuorumOracleMaj.java`;
docs/development/quorum-protocol.md 13.2.
"""

from __future__ import annotations

import itertools
from collections.abc import Mapping

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.harness.errors import raises
from zkd.config.servers import Membership, parse_membership, parse_server
from zkd.zab import quorum
from zkd.zab.electing.votes import NOBODY, Notification, ServerState, Vote, is_better, same, tally
from zkd.zab.quorum import Hierarchical, Majority, OracleMajority, Tracker, Verifier
from zkd.zab.zxid import LOWEST


def members(
    voters: int,
    observers: int = 0,
    groups: Mapping[int, tuple[int, ...]] | None = None,
    weights: Mapping[int, int] | None = None,
    version: int = 0,
) -> Membership:
    lines = {}
    for sid in range(1, voters + observers + 1):
        role = "participant" if sid <= voters else "observer"
        lines[sid] = parse_server(sid, f"10.0.0.{sid}:2888:3888:{role};2181")
    return Membership(lines, groups or {}, weights or {}, version)


THREE_GROUPS = {1: (1, 2, 3), 2: (4, 5, 6), 3: (7, 8, 9)}


@pytest.mark.parametrize(
    ("voters", "acked", "holds"),
    [
        (1, {1}, True),
        (1, set(), False),
        (2, {1}, False),
        (2, {1, 2}, True),
        (3, {1, 3}, True),
        (3, {3}, False),
        (4, {1, 2}, False),
        (4, {1, 2, 4}, True),
        (5, {1, 2, 3}, True),
        (5, {1, 2}, False),
        (3, {1, 4, 5, 6}, False),
    ],
)
def test_more_than_half_of_the_voters_is_a_majority(
    voters: int, acked: set[int], holds: bool
) -> None:
    verifier = quorum.verifier_of(members(voters, observers=2))
    assert isinstance(verifier, Majority)
    assert verifier.contains_quorum(acked) is holds


@pytest.mark.parametrize(
    ("weights", "acked", "holds"),
    [
        ({}, {1, 2, 4, 5}, True),
        ({}, {1, 2, 3, 4}, False),
        ({}, {1, 4, 7}, False),
        ({}, {1, 2, 3, 4, 5, 6, 7}, True),
        ({1: 3}, {1, 4, 5}, True),
        ({1: 3}, {2, 3, 4, 5}, False),
        ({1: 2}, {1, 4, 5}, False),
        ({7: 0, 8: 0, 9: 0}, {1, 2}, False),
        ({7: 0, 8: 0, 9: 0}, {1, 2, 4, 5}, True),
        ({7: 0, 8: 0, 9: 0}, {1, 2, 7, 8, 9}, False),
        ({3: 0}, {1, 4, 5}, False),
        ({3: 0}, {1, 2, 4, 5}, True),
        (dict.fromkeys(range(1, 10), 0), set(range(1, 10)), False),
    ],
)
def test_more_than_half_of_the_groups_by_more_than_half_of_their_weight(
    weights: dict[int, int], acked: set[int], holds: bool
) -> None:
    verifier = quorum.verifier_of(members(9, groups=THREE_GROUPS, weights=weights))
    assert isinstance(verifier, Hierarchical)
    assert verifier.contains_quorum(acked) is holds


def test_an_observer_with_a_weight_counts_in_its_groups_total_and_never_acknowledges() -> None:
    verifier = quorum.verifier_of(members(2, 1, groups={1: (1, 2, 3)}, weights={3: 2}))
    assert verifier.weight(3) == 2
    assert not verifier.contains_quorum({1, 2, 3})


@pytest.mark.parametrize(
    ("membership", "fault"),
    [
        (members(2, groups={1: (1, 2), 2: (2,)}), ["server 2", "group 1", "group 2"]),
        (members(2, groups={1: (1, 2, 2)}), ["server 2", "group 1"]),
        (members(3, groups={1: (1, 2)}), ["server 3"]),
        (members(2, weights={1: 1}), ["server 1"]),
        (members(2, 1, groups={1: (1, 2, 3)}), ["server 3", "group 1"]),
        (members(2, groups={1: (1, 2, 9)}), ["server 9", "group 1"]),
        (members(2, groups={1: (1, 2)}, weights={2: -1}), ["server 2", "-1"]),
    ],
)
def test_groups_that_are_no_hierarchy_are_refused(membership: Membership, fault: list[str]) -> None:
    with raises(ValueError, *fault):
        quorum.verifier_of(membership)


VERIFIERS: list[Verifier] = [
    *(quorum.verifier_of(members(voters, 1)) for voters in (1, 2, 3, 4, 5, 7)),
    quorum.verifier_of(members(9, groups=THREE_GROUPS, weights={1: 3, 5: 0})),
    quorum.verifier_of(members(5, groups={1: (1, 2, 3), 2: (4, 5)}, weights={4: 0, 5: 0})),
    quorum.verifier_of(members(4, groups={1: (1, 2), 2: (3, 4)}, weights={2: 5})),
    OracleMajority(Majority(frozenset({1, 2})), "1"),
    OracleMajority(Majority(frozenset({1, 2})), "0"),
]
POINTS = st.dictionaries(st.integers(1, 10), st.integers(-1, 6) | st.just(LOWEST))


@given(st.sampled_from(VERIFIERS), POINTS)
def test_the_point_of_a_quorum_is_the_greatest_zxid_that_a_quorum_acknowledged(
    verifier: Verifier, acked: dict[int, int]
) -> None:
    held = [
        zxid
        for zxid in acked.values()
        if verifier.contains_quorum({sid for sid, last in acked.items() if last >= zxid})
    ]
    assert verifier.quorum_point(acked) == max(held, default=LOWEST)


@pytest.mark.parametrize("verifier", VERIFIERS[:-2], ids=repr)
def test_two_quorums_share_a_voter(verifier: Verifier) -> None:
    sids = sorted(verifier.voters)
    quorums = [
        set(chosen)
        for size in range(len(sids) + 1)
        for chosen in itertools.combinations(sids, size)
        if verifier.contains_quorum(set(chosen))
    ]
    assert quorums
    assert all(one & other for one in quorums for other in quorums)


@pytest.mark.parametrize(
    ("voters", "said", "no_follower", "acked", "holds"),
    [
        (2, "1", True, {1}, True),
        (2, "1\n", True, {2}, True),
        (2, "1", True, set(), False),
        (2, "1", True, {3}, False),
        (2, "1", False, {1}, False),
        (2, "0", True, {1}, False),
        (2, "", True, {1}, False),
        (2, "0", True, {1, 2}, True),
        (3, "1", True, {1}, False),
        (3, "1", True, {1, 2}, True),
    ],
)
def test_an_oracle_lets_one_of_two_go_on_alone(
    voters: int, said: str, no_follower: bool, acked: set[int], holds: bool
) -> None:
    majority = Majority(frozenset(range(1, voters + 1)))
    verifier = OracleMajority(majority, said=said, no_follower=no_follower)
    assert verifier.contains_quorum(acked) is holds


@pytest.mark.parametrize(
    ("voters", "said", "no_follower", "refuses"),
    [(2, "0", True, True), (2, "1", True, False), (2, "0", False, False), (3, "0", True, False)],
)
def test_an_oracle_refuses_only_where_it_is_needed(
    voters: int, said: str, no_follower: bool, refuses: bool
) -> None:
    majority = Majority(frozenset(range(1, voters + 1)))
    assert OracleMajority(majority, said, no_follower).refuses is refuses


# ---- two configurations at once

OLD = quorum.verifier_of(members(3, version=1))
NEW = quorum.verifier_of(members(5, version=2))


def test_the_configuration_last_seen_is_tracked_only_if_it_is_newer() -> None:
    assert quorum.tracked(OLD, NEW) == (OLD, NEW)
    assert quorum.tracked(NEW, OLD) == (NEW,)
    assert quorum.tracked(OLD, OLD) == (OLD,)
    assert quorum.tracked(OLD) == (OLD,)


@pytest.mark.parametrize(
    ("acked", "holds"),
    [((1, 2), False), ((1, 2, 3), True), ((1, 4, 5), False), ((1, 2, 5), True), ((2, 3, 9), False)],
)
def test_a_tracker_wants_a_quorum_of_each(acked: tuple[int, ...], holds: bool) -> None:
    tracker = Tracker((OLD, NEW))
    assert [tracker.add(sid) for sid in acked] == [sid <= 5 for sid in acked]
    assert tracker.has_all_quorums() is holds
    assert tracker.acked == {sid for sid in acked if sid <= 5}
    assert Tracker((OLD, NEW), acked).has_all_quorums() is holds


def test_a_tracker_knows_who_votes_in_all_configurations() -> None:
    tracker = Tracker((OLD, NEW))
    assert [tracker.has_sid(sid) for sid in (1, 4, 6)] == [True, False, False]


@given(POINTS)
def test_the_joint_point_is_acknowledged_by_a_quorum_of_each(acked: dict[int, int]) -> None:
    held = [
        zxid
        for zxid in acked.values()
        if Tracker((OLD, NEW), (sid for sid in acked if acked[sid] >= zxid)).has_all_quorums()
    ]
    assert quorum.joint_point((OLD, NEW), acked) == max(held, default=LOWEST)


# ---- the text of a configuration


@pytest.mark.parametrize(
    "membership",
    [
        members(3, 1, version=0x10000002F),
        members(9, groups=THREE_GROUPS, weights={1: 3}),
    ],
)
def test_a_configuration_is_read_back_from_its_text(membership: Membership) -> None:
    assert parse_membership(membership.text()) == membership


# ---- votes: order, equality, tally

THREE = Majority(frozenset({1, 2, 3}))
LOOKING, FOLLOWING, LEADING, OBSERVING = ServerState


def vote(leader: int, zxid: int = 0, round_: int = 1, epoch: int = 0) -> Vote:
    return Vote(leader, zxid, round_, epoch)


@pytest.mark.parametrize(
    ("one", "other", "better"),
    [
        (vote(1, 0, epoch=2), vote(3, 9, epoch=1), True),
        (vote(3, 9, epoch=1), vote(1, 0, epoch=2), False),
        (vote(1, 8, epoch=1), vote(3, 7, epoch=1), True),
        (vote(2, 7, epoch=1), vote(1, 7, epoch=1), True),
        (vote(1, 7, epoch=1), vote(1, 7, epoch=1), False),
        (vote(1, 7, round_=1), vote(1, 7, round_=9), False),
        (vote(1), vote(NOBODY, LOWEST, epoch=LOWEST), True),
        (vote(NOBODY, LOWEST, epoch=LOWEST), vote(1), False),
    ],
)
def test_votes_are_ordered_by_epoch_zxid_and_sid(one: Vote, other: Vote, better: bool) -> None:
    assert is_better(one, other, THREE) is better


def test_a_candidate_of_weight_zero_never_wins() -> None:
    weights = {1: 1, 2: 1, 3: 0}
    verifier = Hierarchical(
        frozenset({1, 2, 3}), frozenset(), 0, dict.fromkeys(weights, 1), weights, {1: 2}
    )
    assert not is_better(vote(3, 9, epoch=9), vote(1), verifier)
    assert is_better(vote(1), vote(3), verifier) is False
    assert is_better(vote(1, 1), vote(3), verifier)


def test_a_candidate_that_lost_its_weight_wins_while_a_list_needs_its_vote() -> None:
    """It votes for itself as long as its log is the longest."""
    weights = {1: 1, 2: 1, 3: 0}
    verifier = Hierarchical(
        frozenset({1, 2, 3}), frozenset(), 0, dict.fromkeys(weights, 1), weights, {1: 2}
    )
    assert is_better(vote(3, 9), vote(1), verifier, frozenset({1, 3}))


def test_a_candidate_of_the_next_configuration_wins_by_its_log_alone() -> None:
    """Server 3 weighs nothing in the present one, which does not name server 4."""
    weights = {1: 1, 2: 1, 3: 0}
    verifier = Hierarchical(
        frozenset({1, 2, 3}), frozenset(), 0, dict.fromkeys(weights, 1), weights, {1: 2}
    )
    proposed = frozenset({3, 4})
    for sid in proposed:
        assert is_better(vote(sid, 9), vote(1), verifier, proposed=proposed)
        assert is_better(vote(1), vote(sid), verifier, proposed=proposed)
        assert not is_better(vote(sid), vote(1), verifier, proposed=proposed)


BASE = Vote(3, 7, 2, 5, FOLLOWING, 2)


@pytest.mark.parametrize(
    ("other", "equal"),
    [
        (Vote(3, 7, 2, 5, LOOKING, 0), True),
        (Vote(3, 8, 2, 5, LOOKING, 2), False),
        (Vote(3, 7, 3, 5, LOOKING, 2), False),
        (Vote(3, 7, 2, 6, LOOKING, 2), False),
        (Vote(2, 7, 2, 5, LOOKING, 2), False),
        (Vote(3, 1, 9, 5, LEADING, 2), True),
        (Vote(3, 1, 9, 5, LEADING, 1), True),
        (Vote(3, 7, 2, 6, LEADING, 2), False),
        (Vote(2, 7, 2, 5, LEADING, 2), False),
        (Vote(3, 1, 9, 8, LEADING, 0), True),
        (Vote(2, 7, 2, 5, LEADING, 0), False),
    ],
)
def test_what_counts_as_the_same_vote_depends_on_states_and_versions(
    other: Vote, equal: bool
) -> None:
    assert same(BASE, other) is equal
    assert same(other, BASE) is equal


def test_two_votes_without_version_are_compared_by_leader_and_epoch() -> None:
    assert same(Vote(3, 7, 2, 5, FOLLOWING), Vote(3, 1, 1, 5, LEADING))
    assert not same(Vote(3, 7, 2, 5, FOLLOWING), Vote(3, 7, 2, 6, LEADING))


def test_a_tally_counts_the_voters_that_agree() -> None:
    votes = {1: vote(3), 2: vote(2), 3: vote(3), 4: vote(3)}
    tracker = tally(votes, vote(3), (THREE,))
    assert tracker.acked == {1, 3}
    assert tracker.has_all_quorums()
    assert not tally(votes, vote(2), (THREE,)).has_all_quorums()


def test_a_notification_brings_a_vote_with_state_and_version() -> None:
    theirs = Notification(LEADING, 3, 7, 2, 5, "version=0", 1)
    assert theirs.vote() == Vote(3, 7, 2, 5, LEADING, 1)
