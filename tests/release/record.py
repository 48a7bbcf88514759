"""The directory with the results of one suite, and which of them count for a commit."""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path

from tests.release import commits
from tests.release.verdict import Attempt, Results
from tests.runner import CannotRun
from tests.suites import Suite

FAILURE_CHARS = 200_000
"""How much of the end of a failure's output is kept."""


class Record:
    """Each attempt is appended when its test ends, so an interruption loses only running tests."""

    def __init__(self, directory: Path, commit: str) -> None:
        self.directory = directory
        self.commit = commit
        self.tests = directory / f"tests-{commit}.json"
        self.attempts = directory / "attempts.jsonl"
        self.failures = directory / "failures.txt"

    def list_tests(self, tests: list[str]) -> None:
        commits.require_unchanged(self.commit)
        draft = self.tests.with_suffix(".new")
        draft.write_text(json.dumps(tests, indent=0))
        draft.replace(self.tests)

    def append(self, attempt: Attempt, output: str) -> None:
        """`output` says why the test has not passed."""
        commits.require_unchanged(self.commit)
        if output:
            with self.failures.open("a", errors="backslashreplace") as file:
                print(f"==== {attempt.outcome} at {self.commit}: {attempt.test}", file=file)
                print(output[-FAILURE_CHARS:], end="\n\n", file=file)
        with self.attempts.open("a+b") as file:
            file.seek(max(0, file.tell() - 1))
            is_cut_off = file.read(1) not in (b"", b"\n")
            file.write(b"\n" * is_cut_off + json.dumps(asdict(attempt)).encode() + b"\n")

    def read(self, suite: Suite) -> Results:
        """An attempt counts unless its test's file or what the suite depends on has changed."""
        tests = json.loads(self.tests.read_text()) if self.tests.exists() else []
        attempts = []
        for line in self.attempts.read_text().splitlines() if self.attempts.exists() else ():
            with suppress(json.JSONDecodeError):  # the test is run again
                attempts.append(Attempt(**json.loads(line)))
        changes = {}
        for earlier in {attempt.commit for attempt in attempts}:
            with suppress(CannotRun):  # git no longer has that commit
                files = commits.changed_files(earlier, self.commit)
                if not any(map(suite.depends_on, files)):
                    changes[earlier] = files
        counting = [
            one
            for one in attempts
            if one.commit in changes and one.test.partition("::")[0] not in changes[one.commit]
        ]
        return Results(tests, counting)
