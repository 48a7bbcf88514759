"""Which tier runs a test: `make quick`, `make test`, `make test-rest`, or a suite.

The kind of a test decides, which its place and its markers state (docs/development/tests.md).
"""

from __future__ import annotations

import tomllib
from collections.abc import Collection
from fnmatch import fnmatchcase
from pathlib import Path

from tests.suites import SUITES

QUICK, TEST, REST, CI, ALL = "quick", "test", "rest", "ci", "all"
INCLUDED = {TEST: (QUICK,), CI: (QUICK, TEST, REST)}
"""The other tiers that a value of `--tier` runs."""
QUICK_FILES = (
    "tests/unit/*",
    "tests/compatibility/contract/*",
    "tests/project/test_*",
    "tests/integration/requests/test_smoke.py",
)
NOT_QUICK = frozenset({"system", "skipif"})
"""The markers of tests that do more than call Python."""

PROMISES = tomllib.loads(Path(__file__).with_name("promises.toml").read_text())
"""For each source of promises, the tests that guard each promise."""
GUARDS = frozenset(test for one in PROMISES.values() for tests in one.values() for test in tests)


def is_quick_file(file: str) -> bool:
    return any(fnmatchcase(file, pattern) for pattern in QUICK_FILES)


def tier_of(test: str, markers: Collection[str], marked_suite: str | None) -> str:
    """Return `QUICK`, `TEST`, `REST`, or the name of a suite. `test` is pytest's node ID."""
    file = test.partition("::")[0]
    owners = (name for name, suite in SUITES.items() if file.startswith(tuple(suite.paths)))
    suite = marked_suite or next(owners, None)
    if suite and test not in GUARDS:
        return suite
    if "needs" in markers:
        return REST
    return QUICK if not suite and is_quick_file(file) and NOT_QUICK.isdisjoint(markers) else TEST


def includes(chosen: str, tier: str) -> bool:
    """Return whether the option `--tier=chosen` runs the tests of `tier`."""
    return chosen in (ALL, tier) or tier in INCLUDED.get(chosen, ())
