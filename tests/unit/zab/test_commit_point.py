"""COMMITPOINT: who gets it, and when. `tests/faults/simulation` has what follows from it."""

from __future__ import annotations

from dataclasses import replace

import pytest
from role_support import NEW
from test_early_commits import ASKS, EARLY, Leading

from tests.faults.zab.hand import sent
from zkd.base.jute.quorum import Kind
from zkd.zab import inputs as i
from zkd.zab.leading.learner_handler import ACK_LAG_MS

AHEAD = replace(EARLY, delivers_ahead=True)
WANTS = ASKS | {"commit_point": True}


def points(outputs):
    """The counters of the COMMITPOINTs for server 2."""
    return [zxid - NEW for kind, zxid in sent(outputs, 2) if kind == Kind.COMMIT_POINT]


@pytest.mark.parametrize(
    ("facts", "expected"),
    [(WANTS, [1]), (ASKS, []), (None, [])],
    ids=["this release", "release 1.3.0", "Apache ZooKeeper"],
)
def test_a_follower_that_has_asked_gets_it_once_when_its_ack_is_late(facts, expected):
    leader = Leading(settings=AHEAD, facts=facts)
    leader.log_proposals()
    leader.now += ACK_LAG_MS
    assert points(leader.acknowledge(1, 1)) == []
    leader.now += 1
    assert points(leader.feed(i.Tick())) == expected
    assert points(leader.feed(i.Tick())) == []


def test_it_follows_each_commit_until_an_ack_is_quick_again():
    leader = Leading(settings=AHEAD, facts=WANTS)
    leader.log_proposals()
    leader.now += ACK_LAG_MS + 1
    assert points(leader.feed(i.Tick())) == [], "an early commit is no proof"
    assert points(leader.acknowledge(2, 1)) == [], "its own disk has the write"
    leader.log_proposals()
    assert points(leader.acknowledge(1, 1, 2)) == [2]
    leader.acknowledge(2, 2)
    leader.log_proposals()
    assert points(leader.acknowledge(1, 3)) == []
