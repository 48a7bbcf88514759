"""The nemesis with chosen faults. `.ci/run` and the suite `faults` run it with random ones."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.faults.nemesis.plan import MODES_FROM, Episode, Fault, Plan
from tests.faults.nemesis.run import Options, run
from tests.faults.nemesis.topology import Topology

pytestmark = pytest.mark.needs("disks", "namespaces")

HEALS_WITHIN_S = 120.0
"""More than a busy machine needs. These tests judge safety, not speed."""
PACE_S = 0.3
LEADER, FOLLOWER, ALL = 0, 1, (0, 1, 2)


def play(out: Path, *faults: Fault) -> None:
    """Strike three members with these faults in turn, and apply all checks."""
    out = Path(os.environ.get("ZKD_KEEP", out))
    options = Options(out, heals_within_s=HEALS_WITHIN_S, pace_s=PACE_S, say=print)
    episodes = tuple(Episode(number, (fault,)) for number, fault in enumerate(faults, 1))
    result = run(Plan(MODES_FROM, Topology("ZZZ", voters=3), episodes), options)
    assert not result.violations, f"kept in {options.kept(MODES_FROM)}"
    assert result.faults == len(faults)
    assert result.writes


def cut_off(rank: int) -> Fault:
    cuts = tuple((one, other) for one in ALL for other in ALL if (one == rank) != (other == rank))
    return Fault("isolate", (rank,), lasts_s=3.0, cuts=cuts)


def test_a_crash_and_partitions_break_no_promise(tmp_path: Path) -> None:
    crash, backup = Fault("kill", (LEADER,), lasts_s=1.0), Fault("backup", (FOLLOWER,))
    play(tmp_path, crash, cut_off(LEADER), cut_off(FOLLOWER), backup)


def test_a_failing_disk_and_a_power_loss_break_no_promise(tmp_path: Path) -> None:
    play(
        tmp_path, Fault("disk-fails", (LEADER,), lasts_s=2.0), Fault("power-all", ALL, lasts_s=0.5)
    )
