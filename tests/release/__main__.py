"""Runs CI and the tests of the suites that are due, and prints one verdict: `make release`.

A test is due until it has passed, and again when its file or its suite's `rerun_by` has changed.
The exit status is 0 if the verdict is PASSED or, with names, if the named suites have passed.
"""

from __future__ import annotations

import os
import subprocess
import time
from pathlib import Path

from tests.harness.process_tree import die_with_parent
from tests.release import commits
from tests.release.record import Record
from tests.release.verdict import Attempt, State, report
from tests.runner import CannotRun, CommandLine, progress, run_program, write_report
from tests.suites import CI, ROOT, SUITES, Suite, lock_machine

STEPS = {CI.name: CI, **SUITES}
CI_COMMAND = ".ci/run"


def set_up() -> None:
    """Install and compile what the tests need. Plain Python is not what a release ships."""
    if subprocess.run(["make", "--silent", "setup", "bytecode"]).returncode:
        raise CannotRun("`make setup` has failed")
    if not any(ROOT.glob("zkd__mypyc.*.so")):
        raise CannotRun("a release is tested with the compiled modules; see `make compile`")


def run_ci(record: Record, forced_at: str | None, lock: int) -> None:
    """CI's processes inherit the lock, because they outlive this one if it is killed."""
    record.list_tests([CI_COMMAND])
    if not record.read(CI).due(forced_at):
        return
    log, start = record.directory / "output.txt", time.time()
    progress(f"==== {CI.name}: {CI_COMMAND} writes to {log}")
    with log.open("w") as output:
        done = subprocess.run(CI_COMMAND, stdout=output, stderr=output, pass_fds=[lock])
    outcome = "failed" if done.returncode else "passed"
    attempt = Attempt(CI_COMMAND, record.commit, outcome, start, time.time())
    record.append(attempt, log.read_text(errors="replace") if done.returncode else "")


def run_suite(suite: Suite, record: Record, forced_at: str | None) -> None:
    """Run the tests that are due. Then repeat those that have failed, with nothing beside them."""

    def pytest(*arguments: str) -> None:
        options = [f"--record={record.directory}", f"--commit={record.commit}"]
        command = suite.command("-p", "tests.release.recorder", *options, *arguments)
        subprocess.run(command, preexec_fn=die_with_parent)
        commits.require_unchanged(record.commit)

    def attempt(tests: list[str], title: str, *arguments: str) -> None:
        if tests:
            progress(f"==== {suite.name}: {title}: {len(tests)}")
            due = record.directory / "due.txt"
            due.write_text("\n".join(tests))
            pytest(*arguments, f"@{due}")

    if not record.read(suite).tests:
        progress(f"==== {suite.name}: setting up, and listing the tests")
        pytest("--collect-only", "-qqq")
    attempt(record.read(suite).due(forced_at), "tests to run")
    attempt(record.read(suite).having(State.FAILED), "failed tests to repeat", "-n", "1")


def main(command: CommandLine) -> bool:
    text = f"run only these, and ignore their passes at other commits: {' '.join(STEPS)}"
    command.add_argument("names", nargs="*", metavar="SUITE", help=text)
    command.out("release", "the directory of the results")
    options = command.parse_args()
    command.check_names(options.names, STEPS)
    out, names = Path(options.out).resolve(), options.names or list(STEPS)
    os.chdir(ROOT)
    lock = lock_machine()
    commit = commits.clean_commit()
    forced_at = commit if options.names else None
    records = {name: Record(out / name, commit) for name in STEPS}
    set_up()
    try:
        for name in names:
            records[name].directory.mkdir(parents=True, exist_ok=True)
            if name == CI.name:
                run_ci(records[name], forced_at, lock)
            else:
                run_suite(STEPS[name], records[name], forced_at)
    finally:
        results = {name: record.read(STEPS[name]) for name, record in records.items()}
        earlier = {one.commit for suite in results.values() for one in suite.latest()} - {commit}
        since = {one: commits.between(one, commit) for one in sorted(earlier)}
        budgets = {name: suite.minutes for name, suite in STEPS.items()}
        for record in records.values():
            if record.failures.exists():
                print(f"The output of failed and skipped tests: {record.failures}")
        write_report(out / "verdict.md", report(commit, results, budgets, since))
    return all(results[name].tests and not results[name].due(forced_at) for name in names)


if __name__ == "__main__":
    run_program(main)
