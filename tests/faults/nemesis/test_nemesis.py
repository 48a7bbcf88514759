"""About three minutes of the nemesis, with fixed seeds."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.faults.nemesis.plan import plan
from tests.faults.nemesis.run import Options, run
from tests.harness import disks, network, preloads
from tests.harness.variants import slow

SEEDS = (
    22,
    100,
    slow(2, suite="ensembles"),
    slow(18, suite="ensembles"),
    slow(19, suite="ensembles"),
)
"""The first two have only this checkout, so faults of other releases cannot fail `make test`.
Seed 19 restarts a member of Apache ZooKeeper that a reconfiguration has removed."""
EPISODES = {100: (3, 8, 13, 15)}
"""Of the seed that is played in part: resets, a frozen relay, a long cut, a vanished machine."""
HEALS_WITHIN_S = 300.0
"""More than a busy machine needs. This test judges safety, not speed."""
PACE_S = 0.3


@pytest.mark.slow("ensembles")
@pytest.mark.parametrize("seed", SEEDS)
def test_random_faults_break_no_promise(seed: int, tmp_path: Path) -> None:
    if reason := network.missing() or disks.missing() or preloads.missing():
        pytest.skip(reason)
    out = Path(os.environ.get("ZKD_KEEP", tmp_path))
    options = Options(out, heals_within_s=HEALS_WITHIN_S, pace_s=PACE_S, say=print)
    episodes = EPISODES.get(seed, ())
    result = run(plan(seed).only(episodes) if episodes else plan(seed), options)
    assert not result.violations, (
        f"kept in {options.kept(seed)}; to repeat it: python -m tests.faults.nemesis --seed {seed} "
        f"--heals-within {HEALS_WITHIN_S:g} --pace {PACE_S:g}"
        + "".join(f" --episode {number}" for number in episodes)
    )
    assert result.faults
    assert result.writes
