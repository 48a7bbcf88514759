"""Random requests to Apache ZooKeeper and zkd, side by side.

2,500 requests here; differential.py sends 100,000 and holds the table of differences to
being in use. Apache beside Apache must agree without any table, which keeps the comparison itself
honest.
"""

from __future__ import annotations

import pytest

from tests.compatibility.conformance import differential
from tests.compatibility.conformance.differences import EVENT_RULES, REPLY_RULES
from tests.compatibility.conformance.lockstep import Outcome, report
from tests.compatibility.conformance.servers import REFERENCE
from tests.compatibility.conformance.steps import dumps
from tests.harness import apache
from tests.harness.servers import ROOT

SEED = 5
"""test_recorded.py plays the seeds 1 to 4."""


def test_lasting_differences_are_documented() -> None:
    page = (ROOT / "docs" / "compatibility.md").read_text()
    rules = (*REPLY_RULES, *EVENT_RULES)
    lasting = [rule.reason for rule in rules if rule.newer == "3.9 zkd"]
    assert lasting
    assert [reason for reason in lasting if f"`{reason.split()[0]}`" not in page] == []


def _run(kind: str, seed: int, requests: int) -> Outcome:
    outcome, script = differential.run_seed(REFERENCE, kind, seed, requests)
    if outcome.found:
        small, last = differential.shrunk(REFERENCE, kind, outcome, script, seed)
        pytest.fail(f"seed {seed}:\n{report(outcome)}\nshortened:\n{report(last)}\n{dumps(small)}")
    return outcome


@pytest.mark.needs("apache")
def test_zkd_answers_as_apache_zookeeper() -> None:
    """2,500 requests: no difference that the table does not name."""
    assert _run("zkd", SEED, 2500).requests >= 2500


@apache.control
@pytest.mark.needs("apache")
def test_apache_zookeeper_answers_as_itself() -> None:
    """The comparison finds nothing where there is nothing to find."""
    outcome = _run(REFERENCE, 3, 1000)
    assert not outcome.allowed
