"""Which tier runs a test: `make quick`, `make test`, or a suite of `make release`.

The kind of a test decides, which its place and its markers state (docs/development/tests.md).
"""

from __future__ import annotations

import tomllib
from collections.abc import Collection
from fnmatch import fnmatchcase
from pathlib import Path

from tests.suites import SUITES

QUICK, TEST, ALL = "quick", "test", "all"
QUICK_FILES = (
    "tests/unit/*",
    "tests/compatibility/contract/*",
    "tests/project/test_*",
    "tests/integration/requests/test_smoke.py",
)
NOT_QUICK = frozenset({"system", "apache", "skipif"})
"""The markers of tests that need more than Python."""

PROMISES = tomllib.loads(Path(__file__).with_name("promises.toml").read_text())
"""For each source of promises, the tests that guard each promise."""
GUARDS = frozenset(test for one in PROMISES.values() for tests in one.values() for test in tests)


def is_quick_file(file: str) -> bool:
    return any(fnmatchcase(file, pattern) for pattern in QUICK_FILES)


def tier_of(test: str, markers: Collection[str], marked_suite: str | None) -> str:
    """Return `QUICK`, `TEST`, or the name of a suite. `test` is pytest's node ID."""
    file = test.partition("::")[0]
    owners = (name for name, suite in SUITES.items() if file.startswith(tuple(suite.paths)))
    if suite := marked_suite or next(owners, None):
        return TEST if test in GUARDS else suite
    return QUICK if is_quick_file(file) and NOT_QUICK.isdisjoint(markers) else TEST


def includes(chosen: str, tier: str) -> bool:
    """Return whether the option `--tier=chosen` runs the tests of `tier`."""
    return chosen in (ALL, tier) or (chosen, tier) == (TEST, QUICK)
