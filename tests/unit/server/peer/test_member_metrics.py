"""What a member counts over its roles."""

from __future__ import annotations

from typing import Any

import pytest

from zkd.server.peer.member import metrics as counts
from zkd.telemetry.metrics.moments import Marks
from zkd.telemetry.metrics.registry import Metrics
from zkd.zab.electing.votes import ServerState

EPOCH = 5 << 32


@pytest.fixture(name="clock")
def _clock(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    clock = [100.0]
    monkeypatch.setattr(counts, "monotonic", lambda: clock[0])
    return clock


def txns(first: int, last: int) -> list[tuple[Any, ...]]:
    return [(EPOCH + n, 0, 0, 0, 0, bytes(10 * n), (), ()) for n in range(first, last + 1)]


def test_a_leader_counts_its_election_proposals_and_commits(clock: list[float]) -> None:
    metrics = Metrics()
    counted = counts.MemberMetrics(metrics, {"prepared": Marks(), "committed": Marks()})
    clock[0] = 101.5
    counted.role(ServerState.LEADING)
    counted.committed(77)
    clock[0] = 102.0
    counted.serving(ServerState.LEADING)
    counted.proposed(txns(1, 3))
    counted.proposed(txns(4, 4))
    clock[0] = 102.004
    counted.committed(EPOCH + 3)
    clock[0] = 102.010
    counted.committed(EPOCH + 4)
    counted.diff(1)
    counted.snapshot(2)
    for times in (1, 1, 0, 1):  # the third is another core's
        counted.left_by_voters(times)
    counted.refresh()
    dump = metrics.dump()
    assert dump["quit_leading_due_to_disloyal_voter"] == 2
    assert dump["proposal_count"] == dump["commit_count"] == 4
    assert dump["proposal_size"] == (40, 10, 40)
    assert (dump["diff_count"], dump["snap_count"]) == (1, 1)
    assert dump["inflight_snap_count"][:2] == (1, 2)
    assert dump["quorum_ack_latency"][:4] == (4, 22, 4, 10)
    assert dump["election_time"][:2] == (1, 1500)
    assert dump["unavailable_time"][:2] == dump["leader_unavailable_time"][:2] == (1, 2000)
    assert dump["zkd_leaderless_seconds_total"] == 2.0
    assert dump["learner_commit_received_count"] == 0
    assert counted.proposal_sizes == (40, 10, 40)
    counted.role(ServerState.FOLLOWING)
    assert "proposal_size" not in metrics.dump(), "a leader's"
    counted.role(ServerState.LEADING)
    counted.serving(ServerState.LEADING)
    assert counted.proposal_sizes == (-1, -1, -1)


def test_a_follower_counts_what_it_receives_and_how_long_it_served_nobody(
    clock: list[float],
) -> None:
    metrics = Metrics()
    counted = counts.MemberMetrics(metrics, {"prepared": Marks(), "committed": Marks()})
    counted.role(ServerState.FOLLOWING)
    clock[0] = 100.25
    counted.serving(ServerState.FOLLOWING)
    counted.received([(EPOCH + n, bytes(40)) for n in (1, 2, 3)])
    counted.committed(EPOCH + 2)
    counted.role(ServerState.LOOKING)
    clock[0] = 103.25
    counted.refresh()
    assert metrics.dump()["zkd_leaderless_seconds_total"] == 3.25
    clock[0] = 104.25
    counted.role(ServerState.FOLLOWING)
    counted.serving(ServerState.FOLLOWING)
    dump = metrics.dump()
    assert dump["zkd_leaderless_seconds_total"] == 4.25
    assert dump["looking_count"] == 1
    assert dump["election_time"][:2] == (2, 4000)
    assert dump["follower_sync_time"][:2] == (2, 250)
    assert dump["learner_proposal_received_count"] == 3
    assert dump["learner_commit_received_count"] == 2
    assert "proposal_size" not in dump, "a leader's"
    assert dump["proposal_count"] == 0
