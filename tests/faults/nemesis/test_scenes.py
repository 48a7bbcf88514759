"""Scenes whose fault stops the writes for as long as the sick member leads.

These tests wait for the recovery instead of timing it. The suite `faults` applies the bounds.
"""

from __future__ import annotations

import asyncio
import os
import time
from collections import Counter
from dataclasses import replace
from pathlib import Path

import pytest

from tests.faults.nemesis.faults import FOREVER
from tests.faults.nemesis.run import Options
from tests.faults.nemesis.scenes import SCENES, Bounds, Figures, SceneRun, play
from tests.harness.waiting import until_async

HEALS_WITHIN_S = 120.0
"""More than a busy machine needs."""
SESSION_MS = 40_000
TAKES_EFFECT_S, WINDOW_S, WRITES = 6.0, 3.0, 10
"""A third of a client's writes in a window. A sick leader lets a tenth pass."""


class UntilServed(SceneRun):
    async def wait(self) -> None:
        def all_write() -> bool:
            since_s = time.monotonic() - WINDOW_S
            done = Counter(op.client for op in self.history.ops if op.returned_s > since_s)
            return all(done[client.number] >= WRITES for client in self.load.clients)

        await asyncio.sleep(TAKES_EFFECT_S)
        await until_async(all_write, FOREVER)


@pytest.mark.needs("namespaces", "go")
@pytest.mark.parametrize("name", ["leader-port", "leader-mtu", "leader-pauses"])
def test_a_sick_leader_is_replaced_and_named(name: str, tmp_path: Path) -> None:
    scene = replace(SCENES[name], must=Bounds(), timeouts_ms=(SESSION_MS,))
    options = Options(Path(os.environ.get("ZKD_KEEP", tmp_path)), heals_within_s=HEALS_WITHIN_S)
    figures, result = play(scene, options, UntilServed)
    assert not result.violations, f"kept in {options.kept(result.seed)}"
    assert figures.elections
    assert figures.named


def test_each_bound_can_be_missed() -> None:
    must = Bounds(stall_s=5, wait_s=7, rate=0.85, elections=0)
    met = Figures(stall_s=5, wait_s=7, rate=0.85, elections=0)
    assert not list(met.misses(must))
    for worse in ({"stall_s": 5.1}, {"wait_s": 7.1}, {"rate": 0.84}, {"elections": 1}):
        assert len(list(replace(met, **worse).misses(must))) == 1
