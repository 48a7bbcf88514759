"""500 inputs for each target, and all that was ever found; the suite `faults` tries more."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.faults.fuzz.__main__ import NAMES, fuzz
from tests.faults.fuzz.one import UNGUIDED

RUNS = 500


def test_no_input_of_strangers_is_too_much(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv(UNGUIDED, "1")
    status, told = fuzz(NAMES, RUNS, 7, tmp_path)
    assert status == 0, told
