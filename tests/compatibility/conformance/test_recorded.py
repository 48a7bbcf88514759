"""zkd against what Apache ZooKeeper answered: see recorded.py."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.compatibility.conformance import recorded
from tests.compatibility.conformance.lockstep import report
from tests.harness.variants import in_suite

FILES = sorted(recorded.FOLDER.glob("*.xz"))
FURTHER_SEEDS = ("seed-2", "seed-3", "seed-4")


def test_there_are_recordings() -> None:
    assert FILES


@pytest.mark.parametrize(
    "path",
    [in_suite("compatibility", path) if path.stem in FURTHER_SEEDS else path for path in FILES],
    ids=lambda path: path.stem,
)
def test_zkd_answers_as_recorded(path: Path) -> None:
    """The same requests give the same replies and events as in the recording."""
    outcome = recorded.replay(path, "zkd")
    assert not outcome.found, report(outcome)
