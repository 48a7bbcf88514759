"""Synchronization may take longer than syncLimit."""

from __future__ import annotations

import pytest

from tests.harness.ensemble import Ensemble
from tests.harness.waiting import until
from tests.harness.words import mode


@pytest.mark.slow
def test_a_learner_that_stores_its_snapshot_slowly_keeps_its_connection(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """It reads nothing meanwhile, so the leader's proposals fill the socket."""
    with Ensemble(3, syncLimit=10, initLimit=300, forceSnapshotSync="true") as ensemble:
        leader = ensemble.leader()
        late = next(sid for sid in ensemble.servers if sid != leader)
        server, client = ensemble.servers[late], ensemble.client(leader)
        server.stop()
        before = len(server.log.read_text())
        monkeypatch.setenv("ZKD_FAILPOINTS", "generation.written=sleep:7")
        ensemble.start(late)

        def writes_until_it_serves() -> bool:
            client.set("/", b"x" * 100_000)
            return mode(server.port) == "follower"

        until(writes_until_it_serves, 90)
        assert "timed out" not in ensemble.servers[leader].log.read_text()
        assert server.log.read_text()[before:].count("by=SNAP") == 1
