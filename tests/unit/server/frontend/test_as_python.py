"""Beside compiled modules, runs the tests that need the front-end as plain Python."""

from pathlib import Path

import pytest

from tests.harness.sources import sources_process


def test_the_rules_hold_as_plain_python() -> None:
    files = [str(path) for path in sorted(Path(__file__).parent.glob("test_*_rules.py"))]
    with sources_process() as process:
        status = process.submit(pytest.main, ["-q", "-p", "no:cacheprovider", *files]).result()
    assert status == pytest.ExitCode.OK
