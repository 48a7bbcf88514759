"""Runs in which a server takes a newer configuration from a server that is not among its voters.

The plans leave `trusts_new_members` off, so that their seeds keep their runs.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from tests.faults.simulation import plan
from tests.faults.simulation.run import run


@pytest.mark.slow("repetitions")
@pytest.mark.parametrize("seed", [10036, 10037, 20035, 20037, 40004, 40009, 60046])
def test_a_list_from_a_new_member_loses_nothing(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    without = run(seed)
    election = replace(plan.SETTINGS.election, trusts_new_members=True, authenticated=True)
    monkeypatch.setattr(plan, "SETTINGS", replace(plan.SETTINGS, election=election))
    result = run(seed)
    assert not result.failure
    assert result.counts != without.counts, "the rule has not applied in this run"
