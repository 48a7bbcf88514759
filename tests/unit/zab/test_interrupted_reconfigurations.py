"""All servers go down while a reconfiguration is under way, and each has logged a part of it.

Afterwards somebody leads as soon as the servers that are up allow it: a majority of the old
configuration whose logs are no longer than the leader's, and, if the leader has the reconfiguration
in its log, one of the next configuration, too.
"""

from __future__ import annotations

import random
from collections.abc import Collection, Mapping
from dataclasses import replace

import pytest

from tests.faults.simulation.plan import grouped
from tests.faults.zab.bodies import reconfiguration
from tests.faults.zab.checks import is_quorum
from tests.faults.zab.group import SETTINGS, Group, membership, membership_of
from zkd.config.servers import Membership
from zkd.zab.learning.learner import LearnerPhase

ENABLED = replace(
    SETTINGS, reconfig_enabled=True, election=replace(SETTINGS.election, reconfig_enabled=True)
)


def interrupted(
    before: Membership, after: Membership, logged: Mapping[int, int], seed: int = 0
) -> Group:
    """All servers are down. `logged`: how many transactions each of them has in its log from the
    reconfiguration on, which is the first of these."""
    spares = len(logged) - len(before.servers)
    group = Group(members=before, spares=spares, seed=seed, settings=ENABLED)
    group.start()
    assert group.run(10_000, group.all_serve)
    assert group.write(b"before")
    group.run(500)
    leader = group.leader()
    assert leader is not None
    first = leader.disk.end() + 1
    txns = [(first, reconfiguration(first, after))]
    txns += [(first + n, b"behind %d" % n) for n in range(1, max(logged.values()))]
    group.checks.proposed(txns)
    for node in group.nodes.values():
        node.crash()
        if logged[node.sid]:
            node.disk.rows += txns[: logged[node.sid]]
            node.disk.seen = replace(after, version=first)
    return group


def all_serve(group: Group) -> bool:
    group.start()
    return group.run(10_000, group.all_serve)


def test_a_server_that_only_the_next_configuration_names_has_the_longest_log() -> None:
    """Server 1 has not logged the reconfiguration, and hears of server 3 from server 2."""
    group = interrupted(membership(2), membership_of([2, 3]), {1: 0, 2: 1, 3: 2})
    assert all_serve(group)
    assert group.history[-1][1] == b"behind 1"


def test_a_reconfiguration_that_few_have_logged_is_lost_if_its_servers_are_missing() -> None:
    """Server 3 votes for itself and cannot lead, so it leaves that to the other two."""
    group = interrupted(membership(3), membership_of([3, 4, 5]), {1: 0, 2: 0, 3: 1, 4: 0, 5: 0})
    group.start(1, 2, 3)
    assert group.run(10_000, lambda: group.all_serve(1, 2, 3))
    assert group.history[-1][1] == b"before"
    assert group.nodes[3].members.version == group.nodes[1].members.version


def test_a_server_with_a_lost_reconfiguration_joins_a_leader_that_was_elected_without_it() -> None:
    """Servers 2 and 3 are no majority of the lost configuration, which Apache ZooKeeper demands."""
    group = interrupted(membership(3), membership_of([1, 2], [3]), {1: 1, 2: 0, 3: 0})
    group.start(2, 3)
    assert group.run(10_000, lambda: group.all_serve(2, 3))
    group.run(1000)
    epoch = group.nodes[2].peer.state.current
    group.start(1)
    assert group.run(10_000, group.all_serve)
    state = group.nodes[1].peer.state
    assert state.current == epoch
    assert state.last_seen == state.committed == group.nodes[2].members


def test_the_only_server_of_the_next_configuration_weighs_nothing_before() -> None:
    before = grouped(membership(7))
    assert before.weights[7] == 0
    logged = dict.fromkeys((1, 2, 5, 6, 7), 3) | {3: 0, 4: 0}
    assert all_serve(interrupted(before, membership_of([7]), logged))


def test_a_follower_that_syncs_during_two_reconfigurations_does_not_skip_the_first() -> None:
    """Servers 1 and 2 are a majority before the first and after the second, but not in between."""
    group = Group(3, spares=2, settings=ENABLED)
    group.network.delay_ms = (1, 2)
    group.start()
    assert group.run(10_000, group.all_serve)
    one, two, leader, four, five = group.nodes.values()
    assert group.leader() is leader
    assert group.write(b"before")
    group.run(100)
    two.crash()
    two.disk_stalled_until_ms = group.now + 500
    two.start()
    assert group.run(200, lambda: two.peer.role and two.peer.role.phase is LearnerPhase.PERSISTING)

    assert group.reconfigure(membership_of([3, 4, 5]))
    assert group.run(100, lambda: one.writing)
    group.network.cut_links.add((3, 1))
    assert group.run(100, lambda: 4 in four.members.servers and 5 in five.members.servers)
    group.network.partition([4, 5])
    assert group.reconfigure(membership(3))
    group.run(20)
    leader.crash()

    assert group.run(10_000, lambda: group.leader() in (four, five))
    group.run(2000)
    assert not one.serving
    assert not two.serving
    assert group.write(b"after")
    group.heal()
    assert group.run(10_000, lambda: group.all_serve(1, 2, 4, 5))
    assert group.history[-1][1] == b"after"


def somebody_can_lead(
    before: Membership, after: Membership, logged: Mapping[int, int], up: Collection[int]
) -> bool:
    for leader in up:
        following = {sid for sid in up if logged[sid] <= logged[leader]}
        joint = [before, after] if logged[leader] else [before]
        if all(is_quorum(members, following) for members in joint):
            return True
    return False


def any_members(dice: random.Random, sids: Collection[int]) -> Membership:
    """Most of them as voters, some as observers."""
    observers = [sid for sid in sids if dice.random() < 0.15]
    voters = [sid for sid in sids if sid not in observers] or observers
    members = membership_of(voters, [sid for sid in observers if sid not in voters])
    return grouped(members) if len(voters) >= 5 and dice.random() < 0.4 else members


@pytest.mark.parametrize("seed", range(200))
def test_somebody_leads_if_anybody_can(seed: int) -> None:
    dice = random.Random(seed)
    sids = range(1, dice.randint(3, 7) + 1)
    before = any_members(dice, sids[: dice.randint(1, len(sids))])
    after = any_members(dice, dice.sample(sids, dice.randint(1, len(sids))))
    logged = {sid: dice.choice((0, 1, 1, 2, 3)) for sid in sids} | {dice.choice(sids): 1}
    up = dice.sample(sids, dice.randint(len(sids) // 2 + 1, len(sids)))
    if somebody_can_lead(before, after, logged, up):
        group = interrupted(before, after, logged, seed)
        group.start(*up)
        assert group.run(10_000, lambda: group.leader() is not None)
