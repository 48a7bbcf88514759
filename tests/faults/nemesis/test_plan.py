"""A seed alone gives a run, and the run stays within what the protocol promises."""

from __future__ import annotations

import itertools
import os
import subprocess
import sys

import pytest

from tests.faults.nemesis import errors
from tests.faults.nemesis.__main__ import main
from tests.faults.nemesis.kinds import KINDS, NOT_FOR_APACHE
from tests.faults.nemesis.plan import LASTING_FROM, MODES_FROM, Fault, plan
from tests.faults.nemesis.topology import APACHE, PREVIOUS, ZKD, Layout, Modes
from tests.harness.servers import ROOT
from tests.runner import CannotRun, CommandLine

MIXED = [plan(seed) for seed in range(1, 61)]
WITH_MODES = [plan(seed) for seed in range(MODES_FROM, MODES_FROM + 12)]
PLANS = MIXED + WITH_MODES + [plan(LASTING_FROM + turn) for turn in range(24)]
EPISODES = [(one.topology, episode) for one in PLANS for episode in one.episodes]


def of_kind(kind: str) -> list[tuple[int, Fault]]:
    """All faults of a kind, each with the size of its ensemble."""
    return [(t.size, fault) for t, e in EPISODES for fault in e.faults if fault.kind == kind]


def sides(fault: Fault, size: int) -> list[set[int]]:
    """For each member, the members that it reaches."""
    return [{b for b in range(size) if (a, b) not in fault.cuts} for a in range(size)]


def test_another_process_makes_the_same_plan() -> None:
    command = [sys.executable, "-c", "from tests.faults.nemesis.plan import plan; print(plan(7))"]
    environment = os.environ | {"PYTHONHASHSEED": "1"}
    assert subprocess.check_output(command, cwd=ROOT, env=environment, text=True) == f"{plan(7)}\n"
    assert len({str(one.episodes) for one in PLANS}) == len(PLANS)


def test_the_seeds_have_every_kind_of_ensemble() -> None:
    topologies = [one.topology for one in MIXED]
    assert {(t.voters, t.size > t.voters) for t in topologies} == set(
        itertools.product((3, 5), (False, True))
    )
    assert len({(t.quorum_tls, t.client_tls, t.logins) for t in topologies}) == 8
    assert len({(APACHE in t.releases, PREVIOUS in t.releases) for t in topologies}) == 4
    assert all(ZKD in t.releases[: t.voters] for t in topologies)


def test_later_seeds_have_every_mode_and_only_this_checkout() -> None:
    modes = [one.topology.modes for one in WITH_MODES]
    assert {one.layout for one in modes} == set(Layout) - {Layout.PLAIN}
    assert len({(one.layout, one.max_staleness_s) for one in modes}) == len(modes)
    for name in ("local_sessions", "preferred_leader", "zeromq"):
        assert {getattr(one, name) for one in modes} == {False, True}
    assert all(one.topology.is_current for one in WITH_MODES)
    assert all(one.topology.modes == Modes() for one in MIXED)


def test_every_kind_of_fault_comes_alone_and_with_others() -> None:
    alone = {e.faults[0].kind for _, e in EPISODES if len(e.faults) == 1}
    overlapping = {
        fault.kind
        for _, episode in EPISODES
        for first, second in itertools.pairwise(episode.faults)
        if second.begins_s < first.begins_s + first.lasts_s
        for fault in (first, second)
    }
    assert alone == overlapping == set(KINDS)


def test_the_faults_of_an_episode_claim_different_things() -> None:
    for topology, episode in EPISODES:
        for one, other in itertools.combinations(episode.faults, 2):
            assert not one.claims & other.claims
        for fault in episode.faults:
            assert KINDS[fault.kind].needs.met_by(topology)
            assert set(fault.members) <= set(range(topology.size))


def test_no_volume_is_lost_beyond_what_the_protocol_survives() -> None:
    for one in (*PLANS, *(one.for_apache() for one in PLANS)):
        for episode in one.episodes:
            kinds = [fault.kind for fault in episode.faults]
            assert sum(map(kinds.count, ("wipe", "foreign", "roll-back"))) <= 1
            if APACHE in one.topology.releases:
                assert "foreign" not in kinds
                assert "wipe" not in kinds or len(kinds) == 1


def test_partitions_have_their_shapes() -> None:
    for kind in ("isolate", "long-cut", "strand", "cut-observers"):
        for size, fault in of_kind(kind):
            assert sides(fault, size)[fault.members[0]] == set(fault.members)
    for size, fault in of_kind("halves"):
        one, other = {frozenset(side) for side in sides(fault, size)}
        assert abs(len(one) - len(other)) <= 1
        assert not one & other
    for size, fault in of_kind("bridge"):
        one, other = {frozenset(side) for side in sides(fault, size) if len(side) < size}
        assert one & other == {fault.members[0]}
    for size, fault in of_kind("hub"):
        assert sorted(map(len, sides(fault, size))) == [2] * (size - 1) + [size]
    for size, fault in of_kind("one-way"):
        assert len(fault.cuts) == size - 1
        assert not {(b, a) for a, b in fault.cuts} & set(fault.cuts)


def test_ranks_become_server_ids() -> None:
    fault = Fault("isolate", (0,), cuts=((0, 1), (2, 0))).on([3, 1, 2])
    assert (fault.members, fault.cuts) == ((3,), ((3, 1), (2, 3)))


def test_apache_zookeeper_gets_the_same_faults_as_far_as_they_make_sense() -> None:
    for one in PLANS:
        theirs = one.for_apache()
        assert set(theirs.topology.releases) == {APACHE}
        assert not theirs.kinds & NOT_FOR_APACHE
        for episode in one.without(NOT_FOR_APACHE).episodes:
            if all(fault.kind != "wipe" for fault in episode.faults):
                assert episode in theirs.episodes


def test_a_fault_explains_only_its_own_errors_on_its_own_member() -> None:
    full = [Fault("disk-full", (2,))]
    assert errors.is_explained("ERROR storage log.full", 2, full)
    assert not errors.is_explained("ERROR storage log.full", 1, full)
    assert not errors.is_explained("ERROR peer member.diverged", 2, full)
    assert not errors.is_explained("ERROR storage log.full", 2, [Fault("kill", (2,))])
    assert not errors.is_explained("ERROR frontend-1 client.failed ", 2, [Fault("power", (2,))])
    assert errors.may_refuse("client 1's list: error -3", [Fault("disk-fails", (2,))])
    assert errors.may_refuse("client 1's create: error -1", [Fault("disk-full", (2,))])
    assert not errors.may_refuse("client 1's create: error -1", [Fault("disk-fails", (2,))])
    assert not errors.may_refuse("client 1's list: error -3", [Fault("power", (2,))])


def test_a_run_without_a_fault_is_refused() -> None:
    with pytest.raises(CannotRun, match="no fault"):
        main(CommandLine(), ["--seed", "7", "--episode", "99", "--plan"])
