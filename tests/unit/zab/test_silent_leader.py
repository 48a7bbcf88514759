"""Who leaves a leader, and when, with the default tickTime and syncLimit, in simulated time."""

from __future__ import annotations

import itertools
from dataclasses import replace

import pytest

from tests.faults.zab.group import Group, membership_of
from tests.unit.zab.timed_group import SETTINGS, outputs, roles, sever, started
from zkd.base.jute.election import OVER, SILENT, Doubt
from zkd.base.jute.quorum import Kind
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.votes import ServerState
from zkd.zab.settings import ElectionSettings

SYNC_MS = SETTINGS.sync_ms
SOON_MS = 1400
SEEDS = range(8)


def until_next_epoch(group, *sids):
    """The time until all these servers serve in a later epoch."""
    began, epoch = group.now, max(group.leaders)
    nodes = [group.nodes[sid] for sid in sids]
    assert group.run(60_000, lambda: all(n.serving and n.epoch > epoch for n in nodes))
    return group.now - began


# ---- a leader that is gone


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("voters", [3, 5])
@pytest.mark.parametrize("fault", ["frozen", "cut off"])
def test_a_silent_leader_is_replaced_in_about_a_second(fault, voters, seed):
    group = started(voters, 1, seed)
    if fault == "frozen":
        group.nodes[voters].stall(5000)
    else:
        group.partition(voters)
    assert 700 < until_next_epoch(group, *set(group.nodes) - {voters}) < SOON_MS
    assert all(close.dead for close in outputs(group, o.Close, 1))


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("voters", [3, 5])
def test_nobody_waits_for_the_vote_of_a_killed_leader(voters, seed):
    group = started(voters, 1, seed)
    group.network.delay_ms = (1, 6)  # some notice it before others
    group.nodes[voters].crash()
    took_ms = until_next_epoch(group, *set(group.nodes) - {voters})
    assert took_ms < SETTINGS.election.finalize_ms


@pytest.mark.parametrize("voters", [(2, 3, 4), (1, 2, 3, 4, 5), (3, 4, 5)], ids=str)
def test_voters_that_a_reconfiguration_has_added_help_to_replace_a_silent_leader(voters):
    election = ElectionSettings(reconfig_enabled=True)
    group = Group(spares=2, settings=replace(SETTINGS, reconfig_enabled=True, election=election))
    group.identifying, group.beating = set(group.nodes), dict.fromkeys(group.nodes, 1000)
    group.network.delay_ms = (1, 2)
    group.start()
    assert group.run(10_000, group.all_serve)
    assert group.reconfigure(membership_of(voters))
    group.run(1000)
    assert group.leader().sid == 3
    group.nodes[3].stall(30_000)
    assert until_next_epoch(group, *set(voters) - {3}) < 2 * SOON_MS


def test_the_vote_of_another_absent_voter_is_awaited():
    group = started(5)
    group.nodes[1].crash()
    group.nodes[5].crash()
    assert until_next_epoch(group, 2, 3, 4) > SETTINGS.election.finalize_ms


def test_a_leader_that_is_cut_off_leaves_after_two_timeouts():
    group = started()
    sever(group, (1, 2), (1, 3), (2, 3))  # no follower leaves, so the leader learns nothing
    assert not group.run(1700, lambda: not group.nodes[3].serving)
    assert group.run(700, lambda: not group.nodes[3].serving)


def test_a_leader_that_hears_nothing_is_replaced_although_it_is_heard():
    group = started()
    group.network.cut_links |= {(1, 3), (2, 3)}
    assert until_next_epoch(group, 1, 2) < 2 * SOON_MS


def test_an_observer_with_a_silent_link_asks_for_the_new_epoch():
    """The voters were told by a reset, so none has announced anything."""
    group = started(3, 1)
    sever(group, (3, 4))
    group.partition(3)
    for sid in (1, 2):
        for conn in list(group.nodes[sid].conns.values()):
            group.nodes[sid].ended(conn)
    assert until_next_epoch(group, 1, 2, 4) < SOON_MS


def test_the_voters_behind_a_hub_leave_with_the_leader():
    group = started(5)
    sever(group, *itertools.combinations((2, 3, 4, 5), 2))
    assert until_next_epoch(group, 1, 2, 3, 4, 5) < SYNC_MS / 2


def test_a_majority_leaves_a_leader_that_a_bridge_still_hears():
    group = started(5)
    sever(group, (1, 5), (2, 5), (3, 5))
    assert until_next_epoch(group, 1, 2, 3, 4) < SYNC_MS / 2


def test_a_voter_that_was_told_by_a_reset_agrees_with_one_that_was_not():
    group = started()
    group.partition(3)
    for conn in list(group.nodes[1].conns.values()):
        group.nodes[1].ended(conn)
    assert until_next_epoch(group, 1, 2) < 2 * SOON_MS


def test_a_leader_that_its_supporter_could_not_reach_does_not_wait_for_init_limit():
    group = started()
    group.nodes[3].crash()
    assert group.run(1000, lambda: all(group.nodes[n].peer.election.favorite for n in (1, 2)))
    sever(group, (1, 2))
    group.run(500)
    assert (group.nodes[1].role, group.nodes[2].role) == (ServerState.LOOKING, ServerState.LEADING)
    group.heal()
    assert until_next_epoch(group, 1, 2) < SETTINGS.init_ms / 4


# ---- a leader that stays


@pytest.mark.parametrize(
    ("voters", "down", "deaf"), [(3, (), (1,)), (3, (2,), (1,)), (5, (), (1, 2)), (5, (3,), (1, 2))]
)
def test_a_minority_that_does_not_hear_the_leader_waits_for_sync_limit(voters, down, deaf):
    group = started(voters)
    for sid in down:
        group.nodes[sid].crash()
    running = set(group.nodes) - set(down)
    before = roles(group, *running)
    sever(group, *[(sid, voters) for sid in deaf])
    group.run(SYNC_MS - 1500)
    assert roles(group, *running) == before
    assert len(outputs(group, o.Suspected)) == len(deaf)
    assert group.run(3000, lambda: not any(group.nodes[sid].serving for sid in deaf))


def test_a_voter_that_has_just_started_does_not_agree():
    group = started()
    group.nodes[2].crash()
    sever(group, (1, 3))
    group.run(2000)
    before = roles(group, 1, 3)
    group.nodes[2].start()
    group.run(3000)
    assert roles(group, 1, 3) == before
    assert group.all_serve()


def test_the_only_follower_may_stand_still():
    group = started()
    group.nodes[2].crash()
    before = roles(group, 1, 3)
    group.nodes[1].stall(6000)
    group.run(9000)
    assert roles(group, 1, 3) == before
    assert not outputs(group, o.Suspected)


def test_a_pause_of_all_servers_causes_no_election():
    group = started()
    before = roles(group)
    for sid, node in group.nodes.items():
        node.stall(5000 + 100 * sid)
    group.run(8000)
    assert roles(group) == before


def test_a_leader_whose_pauses_grow_slowly_stays():
    group = started()
    before = roles(group)
    for ms in (500, 1200, 2500, 5000):
        group.nodes[3].stall(ms)
        group.run(ms + 1000)
    assert roles(group) == before


def test_long_work_that_is_announced_causes_no_election():
    """The followers take as long for the transaction as the leader."""
    group = started()
    leader, before = group.leader(), roles(group)
    leader.feed(i.Busy(leader.peer.next_zxid))
    leader.stall(4000)
    group.run(4000)
    group.write(b"large")
    for sid in (1, 2):
        group.nodes[sid].stall(4000)
    group.run(5000)
    assert roles(group) == before
    leader.stall(5000)
    assert until_next_epoch(group, 1, 2) < SYNC_MS / 2


def test_a_late_answer_and_the_end_of_another_epoch_mean_nothing():
    group = started()
    node, before = group.nodes[1], roles(group)
    earlier_ms = node.clock_ms
    sever(group, (1, 3))
    group.run(2000)
    node.feed(i.Doubted(2, Doubt(SILENT, 3, node.epoch, earlier_ms)))
    node.feed(i.Doubted(2, Doubt(OVER, 3, node.epoch - 1, 0)))
    node.feed(i.Doubted(9, Doubt(OVER, 3, node.epoch, 0)))
    assert roles(group) == before
    node.feed(i.Doubted(2, Doubt(SILENT, 3, node.epoch, node.clock_ms)))
    assert not node.serving


# ---- other servers


@pytest.mark.parametrize("other", [1, 3], ids=["follower", "leader"])
@pytest.mark.parametrize("kind", ["older", "apache"])
def test_without_a_quorum_of_heartbeats_sync_limit_holds(kind, other):
    group = started(**{kind: (other,)})
    group.nodes[3].stall(30_000)
    assert until_next_epoch(group, 1, 2) > SYNC_MS - 1000
    if kind == "apache":
        assert other not in {one.to_sid for one in outputs(group, o.SendDoubt)}
    sent = [packet for one in outputs(group, o.SendPackets, other) for packet in one.packets]
    assert Kind.BEAT not in {packet[0] for packet in sent}


# ---- a handover


@pytest.mark.parametrize("seed", SEEDS)
def test_all_learners_are_told_who_takes_over(seed):
    group = started(5, 1, seed)
    for node in group.nodes.values():
        node.outputs.clear()
    group.leader().feed(i.HandOver(2))
    assert until_next_epoch(group, *group.nodes) < 100
    assert not outputs(group, o.Notify)
