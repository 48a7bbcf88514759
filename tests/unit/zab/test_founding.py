"""Only all voters together, or one with ensemble.join=false, found an ensemble."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.faults.zab.disk import Disk
from tests.faults.zab.group import SETTINGS, Group
from zkd.base.ensemble_identity import EnsembleIdentity
from zkd.server.peer.member.health.blockers import election_blocker, founding_wait
from zkd.zab import identities
from zkd.zab import outputs as o
from zkd.zab.electing.election import OBSERVER_POLLS
from zkd.zab.electing.votes import Notification, ServerState

JOINING = replace(SETTINGS, election=replace(SETTINGS.election, joins=True))
FOUNDING = replace(SETTINGS, election=replace(SETTINGS.election, founds=True))
DEFAULT = replace(SETTINGS, election=replace(SETTINGS.election, observer_polls=OBSERVER_POLLS))
SEEDS = range(5)


def new_group(voters, seed=0):
    group = Group(voters, seed=seed)
    group.identifying = set(group.nodes)
    return group


def start(group, *sids, joins=True):
    """Start servers with this value of `ensemble.join`; with None, they lack the key."""
    group.settings = {True: JOINING, False: FOUNDING, None: DEFAULT}[joins]
    group.start(*sids)


def elects(group):
    def has_role():
        return any(node.peer and node.peer.role for node in group.nodes.values())

    return group.run(5000, has_role)


def reason(group, sid):
    return election_blocker(group.nodes[sid].peer).code


def with_data_only_on_server_1(voters, seed):
    """Return a stopped group in which all other servers have lost their volumes."""
    group = new_group(voters, seed)
    start(group, joins=False)
    assert group.run(5000, group.all_serve)
    assert group.write(b"precious")
    group.run(500)
    for node in group.nodes.values():
        node.crash()
        if node.sid != 1:
            group.mount(node, Disk())
    return group


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("voters", [3, 5])
def test_voters_that_start_a_minute_apart_found_an_ensemble_when_the_last_is_there(voters, seed):
    group = new_group(voters, seed)
    *early, last = group.random.sample(sorted(group.nodes), voters)
    for sid in early:
        start(group, sid, joins=None)
        assert not group.run(60_000, lambda: any(node.serving for node in group.nodes.values()))
    for sid in early:
        text = founding_wait(group.nodes[sid].peer).text
        assert f"server {last}" in text
        assert "ensemble.join=false" in text
    start(group, last, joins=None)
    assert group.run(2000, group.all_serve)


@pytest.mark.parametrize(("founder", "other"), [(1, 3), (3, 1)])
def test_a_founder_needs_only_a_quorum(founder, other):
    group = new_group(3)
    start(group, other, joins=None)
    start(group, founder, joins=False)
    assert group.run(5000, lambda: group.all_serve(founder, other))


@pytest.mark.parametrize("seed", SEEDS)
def test_zxids_do_not_repeat_after_a_wiped_majority_has_lost_an_epoch(seed):
    group = new_group(3, seed)
    start(group, joins=None)
    assert group.run(5000, group.all_serve)
    assert group.write(b"kept")
    group.run(500)
    for node in group.nodes.values():
        node.crash()
    start(group, 2, 3, joins=None)
    assert group.run(5000, lambda: group.all_serve(2, 3))
    lost_epoch = group.leader().epoch
    for sid in (2, 3):
        group.mount(group.nodes[sid], Disk())
    group.without = frozenset({"leaders"})
    start(group, joins=None)
    assert group.run(5000, group.all_serve)
    assert group.leader().epoch > lost_epoch
    (report,) = [one for one in group.nodes[1].outputs if isinstance(one, o.QuorumWiped)]
    assert report.sids == {2, 3}


def test_the_data_of_a_standalone_server_founds_no_ensemble_beside_an_absent_voter():
    group = with_data_only_on_server_1(3, 0)
    disk = group.nodes[3].disk
    disk.identity, disk.rows = EnsembleIdentity("f" * 16, settled=True), [(7, b"standalone")]
    start(group, 2, 3, joins=None)
    assert not elects(group)


def test_empty_voters_found_no_ensemble_beside_an_observer_with_data():
    group = Group(3, 1)
    group.identifying = set(group.nodes)
    start(group, joins=None)
    assert group.run(5000, group.all_serve)
    for sid in (1, 2, 3):
        group.mount(group.nodes[sid], Disk())
    start(group, 1, 2, joins=None)
    group.run(3000)
    assert "server 3" in founding_wait(group.nodes[1].peer).text
    start(group, 3, joins=None)
    assert not group.run(5000, group.leader)
    assert "observer 4" in founding_wait(group.nodes[1].peer).text


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("voters", [1, 3])
def test_empty_voters_that_start_together_hear_an_observer_with_data_first(voters, seed):
    group = Group(voters, 1, seed=seed)
    group.identifying, group.beating = set(group.nodes), dict.fromkeys(group.nodes, 300)
    start(group, joins=None)
    assert group.run(5000, group.all_serve)
    group.run(500)
    wiped = range(1, voters + 1)
    for sid in wiped:
        group.mount(group.nodes[sid], Disk())
    group.run(3000 + 40 * seed)
    start(group, *wiped, joins=None)
    assert not group.run(5000, lambda: any(group.nodes[sid].peer.role for sid in wiped))


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("voters", [1, 3])
def test_an_absent_observer_delays_a_new_ensemble_only_briefly(voters, seed):
    group = Group(voters, 1, seed=seed)
    group.identifying = set(group.nodes)
    for sid in range(1, voters + 1):
        group.run(1000 * seed)
        start(group, sid, joins=None)
    assert group.run(2000, lambda: group.all_serve(*range(1, voters + 1)))


@pytest.mark.parametrize("voters", [1, 3, 5])
def test_joining_voters_elect_nobody(voters):
    group = new_group(voters)
    start(group)
    assert not elects(group)
    assert {reason(group, sid) for sid in group.nodes} == {"nothing_to_join"}


def test_an_oracle_lets_no_joining_voter_found():
    group = new_group(2)
    group.oracle_says = {1: "1", 2: "0"}
    start(group, 1)
    assert not elects(group)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(("founder", "joiners"), [(1, (2, 3)), (3, (1, 2)), (1, (3,))])
def test_one_founder_is_enough(founder, joiners, seed):
    group = new_group(3, seed)
    start(group, *joiners)
    assert not elects(group)
    start(group, founder, joins=False)
    assert group.run(5000, lambda: group.all_serve(founder, *joiners))


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("voters", [3, 5])
@pytest.mark.parametrize("joins", [None, True])
def test_a_wiped_majority_waits_for_the_voter_with_the_data(joins, voters, seed):
    group = with_data_only_on_server_1(voters, seed)
    start(group, *range(2, voters + 1), joins=joins)
    assert not elects(group)
    start(group, 1, joins=joins)
    assert group.run(5000, group.all_serve)
    assert all(node.applied[-1][1] == b"precious" for node in group.nodes.values())


@pytest.mark.parametrize(
    ("zxid", "epoch", "is_told", "founds"),
    [(0, 0, True, True), (0, 0, False, False), (0, 1, True, False), (-1, 0, True, False)],
)
def test_only_a_voter_without_an_epoch_is_a_founder(zxid, epoch, is_told, founds):
    stated = identities.StatedIdentities()
    stated.hear(1, Notification(ServerState.LOOKING, 1, zxid, 1, epoch, founds=is_told))
    assert stated.has_founder({1, 2}) is founds
    assert not stated.has_founder({2})


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize(("joiner", "without_key"), [(2, 3), (3, 2)])
def test_a_joining_voter_does_not_help_a_voter_without_the_key(joiner, without_key, seed):
    group = with_data_only_on_server_1(3, seed)
    start(group, joiner)
    start(group, without_key, joins=None)
    assert not group.run(5000, lambda: group.nodes[joiner].peer.role is not None)
    start(group, 1)
    assert group.run(10_000, group.all_serve)
    assert group.nodes[joiner].applied[-1][1] == b"precious"


def test_a_joining_voter_follows_a_new_ensemble_once_that_serves():
    group = new_group(3)
    start(group, 1)
    start(group, 2, 3, joins=None)
    assert group.run(5000, group.all_serve)


def test_joining_voters_that_restart_in_turn_found_nothing():
    """Server 1 has founded the ensemble, and the others hear it only briefly."""
    group = with_data_only_on_server_1(5, 0)
    start(group, 2, 3, 4)
    start(group, 1, joins=False)
    assert not elects(group), "server 5 may have newer data"
    group.nodes[1].crash()
    for sid in (2, 3, 4):
        group.nodes[sid].crash()
        start(group, sid)
        assert not elects(group)


def test_the_key_changes_nothing_for_voters_with_data():
    group = new_group(3)
    start(group, joins=False)
    assert group.run(5000, group.all_serve)
    for node in group.nodes.values():
        node.crash()
    start(group, 1)
    assert not elects(group)
    assert reason(group, 1) == ""
    start(group, 2)
    assert group.run(5000, lambda: group.all_serve(1, 2))


@pytest.mark.parametrize("founds", [False, True])
def test_a_notification_names_a_founder(founds):
    text = identities.before("version=0", EnsembleIdentity(), founds=founds)
    assert identities.announces_founding(text) is founds
    assert identities.split(text) == ("version=0", EnsembleIdentity())
