"""A pytest plugin: `--record DIRECTORY` appends each test's result to the record there.

With `--collect-only`, the plugin writes the list of the tests instead.
"""

from __future__ import annotations

import time
from collections import defaultdict
from pathlib import Path

import pytest

from tests.release.record import Record
from tests.release.verdict import Attempt
from tests.runner import CannotRun


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--record", type=Path, metavar="DIRECTORY", help="where results are kept")
    parser.addoption("--commit", help="the commit that the results belong to")


def pytest_configure(config: pytest.Config) -> None:
    if not hasattr(config, "workerinput"):
        config.pluginmanager.register(Recorder(Record(config.option.record, config.option.commit)))


class Recorder:
    def __init__(self, record: Record) -> None:
        self._record = record
        self._phases: defaultdict[str, list[pytest.TestReport]] = defaultdict(list)

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        if session.config.option.collectonly and not session.testsfailed:
            self._record.list_tests([item.nodeid for item in session.items])

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        """A test ends with its teardown, or with pytest-xdist's report that its worker died."""
        self._phases[report.nodeid].append(report)
        if report.when in ("setup", "call"):
            return
        phases = self._phases.pop(report.nodeid)
        bad = [phase for phase in phases if not phase.passed]
        outcome = "failed" if any(one.failed for one in bad) else "skipped" if bad else "passed"
        stop = report.stop or time.time()  # the report of a dead worker has no times
        attempt = Attempt(
            report.nodeid, self._record.commit, outcome, phases[0].start or stop, stop
        )
        try:
            self._record.append(attempt, "\n".join(map(_text, bad)))
        except CannotRun as error:
            pytest.exit(str(error))


def _text(report: pytest.TestReport) -> str:
    """Return the captured output, and then the traceback."""
    return "".join(f"---- {name}\n{text}\n" for name, text in report.sections) + report.longreprtext
