"""The report of the large tree judges each row, and outlasts a row that fails."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.performance.bench.large.report import GET, JOIN, MEMORY, MISSES, Report, Row, cells
from tests.performance.bench.targets import BASE, ZKD


@pytest.mark.parametrize(
    ("row", "own", "base", "met"),
    [
        (GET, 120, 100, "yes"),
        (GET, 119, 100, "NO"),
        (GET, 120, None, "-"),
        (JOIN, 5, 10, "yes"),
        (JOIN, 6, 10, "NO"),
        (JOIN, None, 10, "-"),
        (MEMORY, 513, 5000, "NO"),
        (MISSES, 8000, None, "yes"),
    ],
)
def test_a_row_is_judged(row: Row, own: float | None, base: float | None, met: str) -> None:
    assert cells(row, own, base)[-1] == met


def test_a_failure_keeps_the_other_figures(tmp_path: Path) -> None:
    report = Report(file := tmp_path / "new" / "large.md", "")
    report.add(GET, BASE, 1000)
    assert "| 1,000 |" in file.read_text()
    with report.attempt("join"):
        raise TimeoutError
    report.add(GET, ZKD, 2000)
    assert report.has_failures
    assert "| 2,000 | 1,000 | 2 |" in file.read_text()
    assert "TimeoutError" in file.read_text()
