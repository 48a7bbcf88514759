"""The rule `one stream`: what must hold of each region when the faults are over.

at most one observer has a stream from the leader, and none if a follower is a relay
from then on no observer leaves its role
"""

from __future__ import annotations

from tests.faults.zab.group import Group
from zkd.zab.learning.learner import Learner

RETURN_MS = 80_000
"""Longer than an observer avoids a relay that has failed it."""
STEADY_MS = 2500


def _learners(group: Group, region: frozenset[int]) -> dict[int, Learner]:
    """The members of a region that share a stream, and that all of them know."""
    nodes = [group.nodes[sid] for sid in sorted(region)]
    return {
        node.sid: node.peer.role
        for node in nodes
        if node.peer is not None
        and isinstance(node.peer.role, Learner)
        and node.peer.role.neighbors is not None
        and all(node.sid in other.members.servers for other in nodes)
    }


def _has_one_stream(group: Group, region: frozenset[int]) -> bool:
    direct = [role for role in _learners(group, region).values() if role.relay is None]
    return len(direct) <= 1 or not any(role.observer for role in direct)


def one_stream(group: Group) -> None:
    def shared() -> bool:
        return group.all_serve() and all(_has_one_stream(group, one) for one in group.regions)

    def is_steady() -> bool:
        before = [_learners(group, region) for region in group.regions]
        group.run(STEADY_MS)
        return before == [_learners(group, region) for region in group.regions]

    for _ in range(3):  # a connection that was cut may be found dead only now
        what = "a region keeps several streams"
        group.checks.demand(group.run(RETURN_MS, shared), "one stream", what)
        if is_steady():
            return
    group.checks.demand(False, "one stream", "the observers of a region keep switching")


def fed(group: Group) -> list[int]:
    """The observers that a relay feeds."""
    roles = (one for region in group.regions for one in _learners(group, region).items())
    return [sid for sid, role in roles if role.relay is not None]
