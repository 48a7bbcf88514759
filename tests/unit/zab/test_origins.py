"""Data without the ensemble's ID wins no election that the ensemble's own members can hold."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.faults.zab.disk import UNNAMED, Disk
from tests.faults.zab.group import Group
from tests.faults.zab.guarantees import FOREIGN
from zkd.base.ensemble_identity import EnsembleIdentity, Extent
from zkd.server.peer.member.health.blockers import election_blocker
from zkd.zab import identities

SEEDS = range(8)


def serving(apache=(), seed=0):
    """Return three voters with a final ID and a write. Those in `apache` know no IDs."""
    group = Group(3, seed=seed)
    group.identifying = {1, 2, 3}
    group.guarantees.checked = True
    group.start()
    assert group.run(5000, lambda: group.all_serve() and unanimous(group) == {1, 2, 3})
    for sid in apache:
        group.identifying.remove(sid)
        group.mount(group.nodes[sid], Disk())
        group.start(sid)
        assert group.run(5000, group.all_serve)
    write(group)
    return group


def write(group):
    assert group.write(b"precious")
    group.run(300)


def unanimous(group):
    return {sid for sid, node in group.nodes.items() if node.disk.identity.unanimous}


def stop(group, *sids):
    for sid in sids or group.nodes:
        group.nodes[sid].crash()


def foreign(epoch, identity=None):
    disk = Disk(UNNAMED if identity is None else -1)
    disk.identity = identity or disk.identity
    disk.accepted = disk.current = epoch
    disk.rows = [(epoch << 32 | n, FOREIGN) for n in range(1, 20)]
    disk.flush(disk.end())
    return disk


def has_the_data(group, *sids):
    return all(group.nodes[sid].applied[-1][1] == b"precious" for sid in sids)


def test_an_id_is_unanimous_only_while_no_voter_runs_apache_zookeeper():
    group = serving(apache=[3])
    assert unanimous(group) == set()
    stop(group, 3)
    group.run(3000)
    assert unanimous(group) == set()
    group.identifying.add(3)
    group.start(3)
    assert group.run(5000, lambda: unanimous(group) == {1, 2, 3})


@pytest.mark.parametrize("runs_zkd", [False, True])
@pytest.mark.parametrize("epoch", [1, 9])
@pytest.mark.parametrize("seed", SEEDS)
def test_a_unanimous_member_waits_for_the_others_beside_a_stranger(runs_zkd, epoch, seed):
    group = serving(seed=seed)
    stop(group)
    group.identifying -= set() if runs_zkd else {3}
    group.mount(group.nodes[3], foreign(epoch))
    group.start(1, 3)
    assert not group.run(10_000, group.leader)
    assert election_blocker(group.nodes[1].peer).code == "other_ensemble"
    group.start(2)
    assert group.run(5000, lambda: group.all_serve(1, 2))
    assert has_the_data(group, 1, 2)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_stranger_completes_no_quorum_for_a_member_that_has_missed_a_write(seed):
    group = serving(seed=seed)
    stop(group, 1)
    assert group.run(5000, lambda: group.leader() and group.all_serve(2, 3))
    write(group)
    stop(group)
    disk = foreign(1)
    disk.rows, disk.tree, disk.tree_zxid = disk.rows[:1], [], 0
    group.identifying.remove(3)
    group.mount(group.nodes[3], disk)
    group.nodes[1].disk.current = group.nodes[1].disk.accepted = group.nodes[2].disk.current
    group.start(1, 3)
    assert not group.run(10_000, group.leader)


@pytest.mark.parametrize("seed", SEEDS)
def test_a_quorum_with_a_final_id_elects_among_itself_beside_apache_zookeeper(seed):
    group = serving(apache=[3], seed=seed)
    stop(group)
    group.mount(group.nodes[3], foreign(9))
    group.without = frozenset({"strangers"})
    group.start()
    assert group.run(5000, group.leader)
    assert has_the_data(group, group.leader().sid)


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("fails_after_ms", [0, 15, 30, 45])
def test_apache_zookeeper_still_leads_if_a_member_with_the_id_fails(seed, fails_after_ms):
    group = serving(apache=[3], seed=seed)
    stop(group, 1)
    assert group.run(5000, lambda: group.leader() and group.all_serve(2, 3))
    write(group)
    stop(group)
    group.start()
    group.run(fails_after_ms)
    stop(group, 2)
    assert group.run(10_000, lambda: group.all_serve(1, 3))


@pytest.mark.parametrize("identity", [None, EnsembleIdentity("f" * 16, settled=True)])
@pytest.mark.parametrize("seed", SEEDS)
def test_an_empty_voter_does_not_choose_between_two_ensembles(identity, seed):
    group = serving(seed=seed)
    stop(group)
    group.mount(group.nodes[2], Disk())
    group.mount(group.nodes[3], foreign(9, identity))
    group.start()
    assert not group.run(10_000, group.leader)
    assert election_blocker(group.nodes[2].peer).code == "other_ensemble"
    group.mount(group.nodes[3], Disk())
    group.start(3)
    assert group.run(10_000, group.all_serve)
    assert has_the_data(group, 1, 2, 3)


def test_a_stranger_without_an_id_puts_its_data_aside_and_joins():
    group = serving()
    group.mount(group.nodes[3], foreign(1))
    group.start(3)
    assert group.run(10_000, group.all_serve)
    assert has_the_data(group, 3)
    assert group.counts["put aside"] == 1


def test_an_observer_that_was_restored_with_the_voters_is_no_stranger():
    restored = EnsembleIdentity("a" * 16, settled=True).renewed(0)
    successor = replace(restored.named("b" * 16, settled=True), unanimous=True)
    assert successor.disowns(EnsembleIdentity())
    assert not successor.disowns(restored)


def test_only_a_final_id_is_unanimous():
    stated = EnsembleIdentity("a" * 16, settled=True, unanimous=True)
    assert EnsembleIdentity.parse(stated.text()) == stated
    assert not EnsembleIdentity.parse(replace(stated, settled=False).text()).unanimous
    assert not stated.renewed(0).unanimous
    assert not stated.forked().unanimous


@pytest.mark.parametrize("extent", [None, Extent(5), Extent(7, 1_700_000_000_000)])
def test_a_notification_states_the_size_and_age_of_the_tree(extent):
    text = identities.before("version=0", EnsembleIdentity(), extent=extent)
    assert identities.read_extent(text) == extent
