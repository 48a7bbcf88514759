"""Synchronization may take longer than syncLimit, and than initLimit if it makes progress."""

from __future__ import annotations

import asyncio

import pytest

from tests.harness.async_ensemble import AsyncEnsemble as mixed_ensemble
from tests.harness.ensemble import Ensemble
from tests.harness.waiting import until
from tests.harness.words import mode
from tests.integration.ensembles.scenes import same_trees
from tests.performance.regions.line import RegionLine
from tests.performance.regions.traffic import fill
from tests.performance.regions.values import random_values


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


@pytest.mark.parametrize("regions", [{}, {"region.away": "2"}], ids=["no regions", "two regions"])
def test_a_leader_waits_for_a_slow_follower_that_its_quorum_needs(regions: dict[str, str]) -> None:
    """The transfer takes three times initLimit. The kernel buffers a large part of it."""
    settings = {"tickTime": "1000", "initLimit": "4", "forceSnapshotSync": "true"} | regions

    async def work(line: RegionLine) -> None:
        async with mixed_ensemble("ZZZ", settings=settings, hosts=line) as members:
            await members.start_led_by(3)
            await members.stop(2)
            await asyncio.to_thread(fill, members, random_values(), 3_000_000)
            await members.stop(1, 3)
            before = members.log_end(2)
            await members.start(2, 3)
            assert members.log_from(2, before).count("by=SNAP") == 1
            await same_trees(members, 2, 3)

    with RegionLine(3, [2], bits_per_s=2_000_000) as line, line.inside():
        asyncio.run(work(line))
