"""The manual claims exactly the applications that the suite `applications` runs."""

from __future__ import annotations

import re
from pathlib import Path

from tests.compatibility.applications import table
from tests.compatibility.applications.table import RUNS, Result
from tests.harness.ensemble import APACHE, ZKD

ROOT = Path(__file__).parents[3]
PAGES = {run.application: table.page(run) for run in RUNS}


def test_the_table_has_every_run_as_it_is_defined():
    section = (ROOT / "docs/development/tests.md").read_text().partition("## Results\n")[2]
    first = re.search(r"(?:^\|.*\n)+", section, re.MULTILINE)[0]
    rows = [line[2:-2].split(" | ") for line in first.splitlines()[2:]]
    defined = [[table.title(run, "../"), run.work, run.faults] for run in RUNS]
    assert [row[:3] for row in rows] == defined
    assert all(row[3].startswith("passed") for row in rows)


def test_the_manual_lists_exactly_these_applications_with_their_versions():
    """In the table of what has been tested, only the applications' rows begin with a version."""
    listed = re.findall(r"(?m)^\| ([^|]*\d) \|", (ROOT / "docs/limitations.md").read_text())
    assert set(listed) == {f"{run.application} {run.version}" for run in RUNS}


def test_the_readme_names_exactly_these_applications_with_their_pages():
    opening = (ROOT / "README.md").read_text().partition("\n## ")[0]
    assert dict(re.findall(r"\[([^]]+)\]\(docs/(applications[^)]+)\)", opening)) == PAGES


def test_a_failure_shows_in_the_table_and_gives_no_ratio():
    passed = Result("", {"a wait": 3.0}, {"rows": 1200})
    both = [(RUNS[0], {ZKD: passed, APACHE: Result("", {"a wait": 2.0}, {"rows": 7})})]
    assert table.runs(both).endswith("| passed: 1,200 rows | passed |\n")
    assert table.times(both).endswith("| a wait | 3.00 | 2.00 | 1.50 |\n")
    failed = [(RUNS[0], {ZKD: Result("lost"), APACHE: passed})]
    assert table.runs(failed).endswith("| **failed** | passed |\n")
    assert "a wait" not in table.times(failed)
    control_failed = [(RUNS[0], {ZKD: passed, APACHE: Result("lost")})]
    assert table.runs(control_failed).endswith("| passed: 1,200 rows | **failed** |\n")
