"""One more fault at each step of an election, with the default times, in simulated time."""

from __future__ import annotations

import re
from dataclasses import replace
from functools import partial

import pytest

from tests.faults.zab.group import Group
from tests.harness.variants import in_suite
from tests.unit.zab import timed_group
from tests.unit.zab.timed_group import SETTINGS, outputs, roles, sever
from zkd.zab import inputs as i
from zkd.zab import outputs as o
from zkd.zab.electing.votes import ServerState
from zkd.zab.learning.learner import LearnerPhase

BOUND_MS = 3000
FOR_EVER_MS = 10**9


def started(voters=3, observers=0, seed=0):
    group = timed_group.started(voters, observers, seed)
    group.network.connect_tries = 21  # 400 ms, as long as a member dials
    return group


def leaves(group, *sids):
    """The reasons for which servers have left their roles."""
    return [one.text for one in outputs(group, o.Warned, *sids) if one.role_over]


# ---- what begins an election


def kill(group):
    group.leader().crash()


def restart(group):
    leader = group.leader()
    leader.crash()
    group.after(30, leader.start)


def silence(group):
    vanish(group, group.leader().sid)
    group.run(900)


def hand_over(group):
    group.leader().feed(i.HandOver(1))


def power_cut(group):
    for node in group.nodes.values():
        node.crash()
    group.start()


def snapshots(group):
    """The followers of the next leader need its tree."""
    for node in group.nodes.values():
        state = node.peer.state
        state.settings = replace(state.settings, force_snapshot=True)
    restart(group)


# ---- what interrupts it


def vanish(group, sid):
    """The machine sends nothing more, and no attempt to connect to it is answered."""
    group.nodes[sid].stall(FOR_EVER_MS)
    group.network.dropping.add(sid)
    sever(group, *[(sid, other) for other in group.nodes])


def reset(group, conn, *, at):
    """The ends in `at` get a reset. Another end gets one only for data that it has sent."""
    conn.open = False
    at = {*at, *(end for end in (0, 1) if conn.arrival.get(conn.ends[1 - end], 0) >= group.now)}
    for end in at:
        group.nodes[conn.ends[end]].ended(conn)


def running(group):
    return [node for node in group.nodes.values() if node.peer is not None and not node.stalled]


def faults(group):
    """Each single fault that is possible now and leaves a quorum, by its description."""
    found, nodes = {}, running(group)
    if len(nodes) - 1 > len(group.nodes) // 2:
        found |= {f"server {n.sid} vanishes": partial(vanish, group, n.sid) for n in nodes}
    for conn in (conn for node in nodes for conn in node.conns.values() if conn.open):
        for at in ((0, 1), (0,), (1,)):
            what = f"connection {conn.id} of {conn.ends} is reset at the ends {at}"
            found[what] = partial(reset, group, conn, at=at)
    return found


def commits_within(group, ms):
    """Whether a write that begins from now on is committed in time."""
    end = group.now + ms
    while group.now < end:
        for node in running(group):
            if node.peer.next_zxid is not None:
                txns = [(node.peer.next_zxid, b"again")]
                group.checks.proposed(txns)
                node.feed(i.Propose(txns))
        group.run(100)
        if any(body == b"again" for node in running(group) for _, body in node.applied):
            return True
    return False


def at_step(voters, seed, cause, step):
    """A group whose cores have taken so many steps since the cause."""
    group = started(voters, seed=seed)
    cause(group)
    until = group.steps + step
    group.run(BOUND_MS, lambda: group.steps >= until)
    return group


def steps_of(voters, seed, cause):
    """The steps until all servers have exchanged heartbeats in the next epoch."""
    group = started(voters, seed=seed)
    epoch = group.leader().epoch
    cause(group)
    began = group.steps

    def beating(node):
        leads = node.role is ServerState.LEADING
        return node.serving and node.epoch > epoch and (leads or node.peer.role.heartbeats)

    assert group.run(BOUND_MS, lambda: all(map(beating, running(group))))
    return group.steps - began


CAUSES = [kill, restart, silence, hand_over, power_cut, snapshots]


@pytest.mark.parametrize("cause", CAUSES)
@pytest.mark.parametrize(
    ("voters", "stride"), [(3, 13), in_suite("faults", 3, 1), in_suite("faults", 5, 1)]
)
def test_writes_resume_after_one_fault_at_any_step(voters, stride, cause):
    late, seed = [], stride % 2
    for step in range(0, steps_of(voters, seed, cause) + 1, stride):
        for what in faults(at_step(voters, seed, cause, step)):
            group = at_step(voters, seed, cause, step)
            faults(group)[what]()
            if not commits_within(group, BOUND_MS):
                late.append(f"step {step}: {what}")
    assert not late


def founding(voters):
    group = Group(voters, settings=SETTINGS)
    group.identifying, group.beating = set(group.nodes), dict.fromkeys(group.nodes, 1000)
    group.network.delay_ms, group.network.dead_ms = (1, 2), 60_000
    group.start()
    return group


@pytest.mark.parametrize("voters", [3, 5])
def test_the_first_leader_of_an_ensemble_may_vanish(voters):
    group = founding(voters)
    assert group.run(1000, lambda: group.nodes[1].role is ServerState.FOLLOWING)
    vanish(group, voters)
    assert commits_within(group, BOUND_MS)


def test_a_follower_that_is_synchronizing_helps_to_replace_a_silent_leader():
    group = started()
    group.nodes[1].crash()
    group.nodes[1].start()
    assert group.run(1000, lambda: phase_of(group, 1) is LearnerPhase.HEAD)
    vanish(group, 3)
    assert commits_within(group, BOUND_MS)


def phase_of(group, sid):
    role = group.nodes[sid].peer.role
    return role and role.phase


# ---- servers that are only slow


def elects_once(group, within_ms):
    """Server 3 is killed; the first leader after it must serve."""
    before = group.counts["LEADING"]
    group.nodes[3].crash()
    group.run(100)
    assert group.run(within_ms, lambda: group.all_serve(1, 2) and group.leader() is not None)
    assert group.counts["LEADING"] == before + 1


@pytest.mark.parametrize("sid", [1, 2], ids=["follower", "leader"])
def test_a_slow_disk_causes_no_second_election(sid):
    group = started()
    group.nodes[sid].slow_ms = 4000
    elects_once(group, 20_000)


def test_a_long_line_causes_no_second_election():
    group = started()
    group.network.delay_ms = (90, 95)
    elects_once(group, 20_000)


def test_a_slow_handshake_is_awaited():
    group = started()
    connect = group.network.connect
    group.network.connect = lambda *ends, **how: group.after(4000, partial(connect, *ends, **how))
    elects_once(group, 20_000)


def test_a_learner_that_alone_does_not_hear_the_leader_keeps_its_snapshot():
    group = started()
    group.snapshot_ms = 8000
    group.nodes[1].crash()
    group.nodes[1].start(trusted=False)
    assert group.run(1000, lambda: phase_of(group, 1) is LearnerPhase.HEAD)
    before, tell = roles(group), group.network.tell
    group.network.tell = lambda one, to, what: None if one == 3 else tell(one, to, what)
    group.nodes[1].slow_ms = 3000
    assert group.run(20_000, group.all_serve)
    assert roles(group) == before
    assert outputs(group, o.Suspected, 1)


def test_leaders_that_all_stand_still_at_first_get_more_time():
    group = started()
    group.leader().feed(i.HandOver(1))
    stalled = []

    def serves():
        for node in group.nodes.values():
            role = node.peer.role
            if node.role is ServerState.LEADING and not node.serving and role not in stalled:
                stalled.append(role)
                node.stall(2500)
        return bool(stalled) and group.all_serve()

    assert group.run(SETTINGS.init_ms, serves)


@pytest.mark.parametrize("seed", range(4))
def test_a_short_role_with_heartbeats_ends_the_longer_timeouts(seed):
    """Each successor stands still for just over one timeout, and the next handover follows as soon
    as all servers have heartbeats, often before their next tick."""
    group = started(seed=seed)

    def is_beating(node):
        return node.serving and (node is group.leader() or node.peer.role.heartbeats)

    for _ in range(12):
        leader = group.leader()
        successor = group.nodes[leader.sid % 3 + 1]
        leader.feed(i.HandOver(successor.sid))
        assert group.run(1000, lambda node=successor: node.role is ServerState.LEADING)
        successor.stall(1300)
        group.run(1300)
        assert group.run(BOUND_MS, lambda: all(map(is_beating, group.nodes.values())))
        assert group.leader() is not successor


def test_a_handover_ends_the_longer_timeouts_of_the_leader():
    group = started()
    leader = group.leader()
    leader.peer._roll_call._failures = 3
    leader.feed(i.HandOver(1))
    assert group.run(100, lambda: leader.role is not ServerState.LEADING)
    assert leader.peer._roll_call._failures == 0


# ---- a handover


def refusals(group):
    return [one.reason for one in outputs(group, o.HandOverRefused)]


@pytest.mark.parametrize("voters", [3, 5])
def test_a_successor_whose_quorum_port_is_blocked_gets_no_handover(voters):
    group = started(voters)
    before = roles(group)
    group.network.dropping.add(1)
    group.leader().feed(i.HandOver(1))
    assert commits_within(group, 200)
    group.run(BOUND_MS)
    assert roles(group) == before
    (reason,) = refusals(group)
    assert re.search(r"quorum port .*server 1\b", reason)


@pytest.mark.parametrize(("apart", "leader"), [((2, 3), 1), ((2, 3, 4), 5)])
def test_a_handover_needs_a_quorum_that_reaches_the_successor(apart, leader):
    group = started(5)
    sever(group, *[(1, sid) for sid in apart])
    group.leader().feed(i.HandOver(1))
    group.run(BOUND_MS)
    assert group.leader().sid == leader
    assert len(refusals(group)) == (leader == 5)


@pytest.mark.parametrize("blocked", [1, 2, 3, 4])
def test_a_leader_that_stops_avoids_a_successor_whose_quorum_port_is_blocked(blocked):
    group = started(5)
    group.network.dropping.add(blocked)
    group.leader().feed(i.HandOver(stays=False))
    assert group.run(1000, lambda: not group.nodes[5].serving)
    group.nodes[5].crash()
    assert commits_within(group, 500)


def test_a_handover_waits_for_the_probes_of_a_long_line():
    group = started(3)
    group.network.delay_ms = (600, 600)
    group.run(10_000)
    assert group.leader().sid == 3
    group.leader().feed(i.HandOver(1))
    assert group.run(10_000, lambda: not group.nodes[3].serving)
    assert not group.counts["hand-overs refused"]


# ---- a side connection


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("sid", [1, 4], ids=["follower", "observer"])
def test_a_learner_whose_side_connection_alone_is_silent_connects_again(sid, seed):
    group = started(3, 1, seed)
    node, others = group.nodes[sid], roles(group, 2, 3)
    (side,) = (conn for conn in node.conns.values() if conn.side)
    side.open = False
    assert group.run(2 * BOUND_MS, lambda: not node.serving)
    assert re.search(r"side .*silent", leaves(group, sid)[-1])
    assert group.run(500, group.all_serve)
    assert roles(group, 2, 3) == others


def test_a_side_connection_that_stalls_again_and_again_gets_more_time():
    group = started(3, 1)
    node, took_ms = group.nodes[4], []
    for _ in range(2):
        group.run(1000)
        (side,) = (conn for conn in node.conns.values() if conn.side and conn.open)
        side.open, began_ms = False, group.now
        assert group.run(4 * BOUND_MS, lambda: not node.serving)
        took_ms.append(group.now - began_ms)
        assert group.run(BOUND_MS, group.all_serve)
    assert took_ms[1] > 1.5 * took_ms[0]


# ---- observers


@pytest.mark.parametrize("outage_ms", [27_000, 100_000])
def test_an_observer_serves_soon_after_a_long_outage(outage_ms):
    group = started(3, 1)
    group.nodes[2].crash()
    group.nodes[3].crash()
    group.run(outage_ms)
    group.nodes[2].start()
    assert group.run(BOUND_MS, lambda: group.all_serve(1, 2))
    assert group.run(1000, lambda: group.all_serve(4))


def fed_by_relay():
    """Observer 5 waits for a snapshot from its relay, observer 4."""
    group = started(3, 2)
    group.regions = (frozenset({4, 5}),)
    group.nodes[4].crash()
    group.nodes[5].crash()
    group.nodes[4].start()
    assert group.run(BOUND_MS, lambda: group.all_serve(4))
    group.nodes[5].start(trusted=False)
    assert group.run(BOUND_MS, lambda: phase_of(group, 5) is LearnerPhase.HEAD)
    assert group.nodes[5].peer.role.relay == 4
    return group


def test_an_observer_leaves_a_relay_that_freezes_before_the_observer_serves():
    group = fed_by_relay()
    group.nodes[4].stall(FOR_EVER_MS)
    assert group.run(2 * BOUND_MS, lambda: group.all_serve(5))


def test_an_observer_waits_for_the_slow_snapshot_of_a_relay():
    group = fed_by_relay()
    before = roles(group)
    group.nodes[5].slow_ms = 8000
    assert group.run(SETTINGS.init_ms, group.all_serve)
    assert roles(group) == before
