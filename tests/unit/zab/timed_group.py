"""A simulated group with the default times, for the tests of failure detection."""

from __future__ import annotations

from tests.faults.zab.group import Group
from zkd.zab.settings import ZabSettings

SETTINGS = ZabSettings(side_connections=True)


def started(voters=3, observers=0, seed=0, *, older=(), apache=(), measuring=()):
    """The last voter leads. `older` have no heartbeats; `apache` have no identities either. Only
    `measuring` measure their waits."""
    group = Group(voters, observers, seed, SETTINGS)
    group.identifying = set(group.nodes) - set(apache)
    group.beating = {sid: 1000 for sid in group.identifying if sid not in older}
    group.measuring = set(measuring)
    group.network.delay_ms, group.network.dead_ms = (1, 2), 60_000
    group.network.flushes = True
    group.disk_ms = dict.fromkeys(group.nodes, 2)
    group.start()
    assert group.run(10_000, group.all_serve)
    group.run(1000 + 37 * seed)
    assert group.leader().sid == voters
    return group


def roles(group, *sids):
    return [group.nodes[sid].peer.role for sid in sids or group.nodes]


def sever(group, *pairs):
    for one, other in pairs:
        group.network.cut_links |= {(one, other), (other, one)}


def outputs(group, kind, *sids):
    nodes = [group.nodes[sid] for sid in sids or group.nodes]
    return [one for node in nodes for one in node.outputs if isinstance(one, kind)]
