"""Which changes of the leader are planned, and which member counts the others."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from zkd.server.peer.member.coordination.succession import Succession
from zkd.telemetry.metrics.registry import Metrics
from zkd.zab.electing.votes import Vote
from zkd.zab.leading.leader import Leader
from zkd.zab.learning.learner import Learner
from zkd.zab.waits import DISK_STALLED


def role(leader, epoch, successor=None, over=""):
    """A role of server 1."""
    appointed = successor and Vote(successor, 0, 0, epoch)
    kind = Leader if leader == 1 else Learner
    return Mock(kind, leader=leader, epoch=epoch, appointed=appointed, over=over, state=Mock(sid=1))


@pytest.mark.parametrize(
    ("successor", "leader", "epoch", "after", "failovers"),
    [
        (1, 1, 6, "handover", 0),
        (2, 2, 6, "handover", 0),
        (3, 3, 5, "handover", 0),  # a reconfiguration has changed this server's role
        (None, 1, 6, "election", 1),
        (None, 2, 6, "election", 0),
        (2, 1, 6, "election", 1),
        (1, 1, 7, "election", 1),
    ],
)
def test_a_change_is_planned_if_the_successor_leads(successor, leader, epoch, after, failovers):
    counter = Metrics().counter("zkd_failovers_total")
    succession = Succession(counter)
    assert succession.serves(role(3, 5, successor)) == "start"
    for _ in range(2):  # the first attempt to join has failed
        succession.role_over(is_sick=False)
    assert succession.serves(role(leader, epoch)) == after
    assert counter.value == failovers


@pytest.mark.parametrize(
    ("leader", "over", "failovers"), [(1, "handed over", 1), (1, DISK_STALLED, 0), (2, "left", 0)]
)
def test_a_leader_counts_a_handover_that_its_disk_has_forced(leader, over, failovers):
    counter = Metrics().counter("zkd_failovers_total")
    succession = Succession(counter)
    succession.serves(role(leader, 5, over=over))
    before = counter.value
    succession.role_over(is_sick=True)
    assert counter.value - before == failovers
