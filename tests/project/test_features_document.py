"""docs/development/features.md names tests that there are."""

from __future__ import annotations

import re
from pathlib import Path

ROOT = Path(__file__).parents[2]
TEXT = (ROOT / "docs/development/features.md").read_text()


def test_every_test_that_it_names_is_there() -> None:
    named = re.findall(r"`(tests/[\w/.]+\.py)(?:::(\w+))?`", TEXT)
    assert len(named) > 200
    missing = [
        f"{path}::{name}"
        for path, name in named
        if not (ROOT / path).is_file() or (name and f"def {name}(" not in (ROOT / path).read_text())
    ]
    assert missing == []


def test_every_recording_that_it_names_is_there() -> None:
    named = set(re.findall(r"test_zkd_answers_as_recorded` \((\w+)\)", TEXT))
    recorded = {
        path.stem for path in (ROOT / "tests/compatibility/conformance/recorded").glob("*.xz")
    }
    assert named
    assert named <= recorded


def test_no_capability_is_there_twice_and_none_is_without_a_test() -> None:
    rows = re.findall(r"^\| (.+?) \| (.*?) ?\|$", TEXT, re.MULTILINE)
    names = [what for what, _ in rows if what != "capability"]
    assert len(set(names)) == len(names)
    assert all(re.search("`(tests/|make |python )|shown by", shown) for _, shown in rows)
