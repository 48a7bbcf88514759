"""Elections while most servers reach too few others, and one server reaches all."""

from __future__ import annotations

import itertools

import pytest

from tests.faults.zab.group import Group


def serving(voters: int, seed: int) -> Group:
    group = Group(voters, seed=seed)
    group.start()
    assert group.run(20_000, group.all_serve)
    assert group.write(b"before")
    group.run(1000)
    return group


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize(("voters", "hub"), [(4, 1), (5, 1), (5, 4), (7, 2)])
def test_the_only_voter_that_reaches_a_quorum_is_elected(voters: int, hub: int, seed: int) -> None:
    group = serving(voters, seed)
    group.network.cut_links |= set(itertools.permutations(set(group.nodes) - {hub}, 2))
    assert group.run(60_000, lambda: group.leader() is group.nodes[hub] and group.all_serve())
    assert group.write(b"after")
    assert group.run(2000, lambda: [body for _, body in group.history] == [b"before", b"after"])
    epochs = len(group.leaders)
    group.run(30_000)
    assert len(group.leaders) == epochs


@pytest.mark.parametrize("seed", range(2))
def test_a_voter_that_has_heard_a_quorum_one_by_one_does_not_block_the_others(seed: int) -> None:
    """Server 5 has the best vote. It hears server 4 at first, and later only server 1."""
    group = serving(5, seed)
    for node in group.nodes.values():
        node.crash()
    group.start(4, 5)
    group.run(1000)
    group.nodes[4].crash()
    group.network.cut_links |= {(5, 2), (2, 5), (5, 3), (3, 5)}
    group.start(1, 2, 3)
    assert group.run(20_000, lambda: group.all_serve(1, 2, 3))


def test_a_voter_that_reaches_all_does_not_lead_with_a_log_that_lacks_commits() -> None:
    group = serving(5, 0)
    group.nodes[1].crash()
    assert group.write(b"missed")
    group.run(1000)
    group.network.cut_links = set(itertools.permutations((2, 3, 4, 5), 2))
    assert group.run(30_000, lambda: group.leader() is None)
    epochs = len(group.leaders)
    group.start(1)
    group.run(30_000)
    assert len(group.leaders) == epochs
    group.heal()
    assert group.run(60_000, group.all_serve)
    assert [body for _, body in group.history] == [b"before", b"missed"]


@pytest.mark.parametrize("alone_ms", [*range(0, 1000, 70), 4000, 30_000])
def test_the_best_voter_is_a_candidate_again_as_soon_as_a_quorum_runs(alone_ms: int) -> None:
    group = Group(5)
    group.start(4, 5)
    group.run(alone_ms)
    group.start(1)
    assert group.run(1500, lambda: group.all_serve(1, 4, 5))
    assert group.leaders == {1: 5}
