"""What results mean, and the table of the suites."""

from itertools import chain

import pytest

from tests.release.verdict import Attempt, Results, report
from tests.suites import CI, RERUN_ALL, ROOT, SUITES, Suite


@pytest.mark.parametrize(
    ("outcomes", "verdict", "is_listed"),
    [
        ("passed", "PASSED", False),
        ("failed passed", "PASSED", True),
        ("skipped passed", "PASSED", False),
        ("failed", "FAILED", True),
        ("passed failed", "FAILED", True),
        ("failed skipped", "FAILED", True),
        ("skipped", "INCOMPLETE", True),
        ("", "INCOMPLETE", False),
    ],
)
def test_the_verdict(outcomes, verdict, is_listed):
    good = Results(["test_good"], [Attempt("test_good", "abc", "passed", 0, 1)])
    attempts = [Attempt("test_tried", "abc", one, 0, 1) for one in outcomes.split()]
    suites = {"one": good, "other": Results(["test_tried"], attempts)}
    text = report("abc", suites, dict.fromkeys(suites, 1), {})
    assert text.splitlines()[-1].startswith(f"abc: {verdict}")
    assert ("test_tried" in text) == is_listed


def test_the_minutes_by_the_clock_are_beside_the_budget():
    spans = [("a", 0, 50), ("a", 100, 104), ("b", 101, 102), ("c", 103, 105), ("d", 200, 202)]
    attempts = [Attempt(test, "abc", "passed", 60 * one, 60 * other) for test, one, other in spans]
    assert "| 7 | 30 |\n" in report("abc", {"one": Results("abcd", attempts)}, {"one": 30}, {})


def test_the_budgets_fit_into_eight_hours():
    assert sum(suite.minutes for suite in [CI, *SUITES.values()]) <= 8 * 60


def test_each_path_of_the_suites_matches_a_file():
    tops = ("conf", "docs", "plugins", "systemd", "tests", "zkd")
    found = chain(ROOT.iterdir(), *((ROOT / top).rglob("*") for top in tops))
    files = [str(file.relative_to(ROOT)) for file in found if "__pycache__" not in file.parts]
    assert [path for path in RERUN_ALL if not (ROOT / path).exists()] == []
    files = [file for file in files if not file.startswith(RERUN_ALL)]
    paths = {path for suite in SUITES.values() for path in suite.rerun_by}
    assert {
        path for path in paths if not any(map(Suite("", "", 0, [path]).depends_on, files))
    } == set()


def test_each_module_of_zkd_reruns_a_suite():
    modules = {str(file.relative_to(ROOT)) for file in (ROOT / "zkd").glob("*/**/*.py")}
    assert {one for one in modules if not any(s.depends_on(one) for s in SUITES.values())} == set()


@pytest.mark.parametrize(
    ("file", "suites"),
    [
        ("zkd/zab/peer.py", {"ensembles", "faults", "scale", "mutations", "soak"}),
        ("zkd/server/admin/console/static/app.js", {"console", "security"}),
        ("conf/helm/zkd/values.yaml", {"packages"}),
        ("docs/runbooks/disk-full.md", {"operation"}),
        ("docs/how-it-works.md", set()),
        ("tests/integration/ensembles/test_rejoin.py", set()),
        ("tests/release/programs.py", set()),
        ("zkd/__init__.py", set(SUITES)),
    ],
)
def test_which_suites_a_change_reruns(file, suites):
    assert {name for name, suite in SUITES.items() if suite.depends_on(file)} == suites
    assert CI.depends_on(file)
