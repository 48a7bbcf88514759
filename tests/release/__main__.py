"""Runs the suites for this commit, and prints one verdict: `make release`.

The results are kept in build/release/COMMIT, so the same command continues after an interruption.
A failed test is repeated once, with nothing beside it. The exit status is 0 if the named suites
have passed.
"""

from __future__ import annotations

import fcntl
import subprocess
from pathlib import Path

from tests.harness.process_tree import die_with_parent
from tests.release.record import Record
from tests.release.verdict import State, report
from tests.runner import CannotRun, CommandLine, progress, run_program, write_report
from tests.suites import ROOT, SUITES, Suite


def clean_commit() -> str:
    """Return the commit that the checkout holds."""

    def git(*arguments: str) -> str:
        done = subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True)
        if done.returncode:
            raise CannotRun(f"results belong to a commit, but git says: {done.stderr.strip()}")
        return done.stdout.rstrip()

    if changes := git("status", "--porcelain"):
        raise CannotRun(
            f"results belong to a commit, but these files differ from it:\n{changes}\n"
            "Commit them, or run one suite without a record: make suite NAME=..."
        )
    return git("rev-parse", "--short=12", "HEAD")


def set_up() -> None:
    """Install and compile what the tests need. Plain Python is not what a release ships."""
    if subprocess.run(["make", "--silent", "setup", "bytecode"], cwd=ROOT).returncode:
        raise CannotRun("`make setup` has failed")
    if not any(ROOT.glob("zkd__mypyc.*.so")):
        raise CannotRun("a release is tested with the compiled modules; see `make compile`")


def run_suite(suite: Suite, record: Record) -> None:
    """Run the tests that have no final result. A skipped test is tried again at each call."""

    def pytest(*arguments: str) -> None:
        command = suite.command("-p", "tests.release.recorder", f"--record={record.directory}")
        subprocess.run([*command, *arguments], cwd=ROOT, preexec_fn=die_with_parent, check=False)

    def attempt(tests: list[str], title: str, *arguments: str) -> None:
        if tests:
            progress(f"==== {suite.name}: {title}: {len(tests)}")
            due = record.directory / "due.txt"
            due.write_text("\n".join(tests))
            pytest(*arguments, f"@{due}")

    record.directory.mkdir(exist_ok=True)
    if not record.read().tests:
        progress(f"==== {suite.name}: setting up, and listing the tests")
        pytest("--collect-only", "-qqq")
    attempt(record.read().having(State.NOT_RUN, State.SKIPPED), "tests to run")
    attempt(record.read().having(State.FAILED_ONCE), "failed tests to repeat", "-n", "1")


def main(command: CommandLine) -> bool:
    command.add_argument("names", nargs="*", metavar="SUITE", help=f"default: {' '.join(SUITES)}")
    command.out("release", "the directory of the commits' results")
    options = command.parse_args()
    command.check_names(options.names, SUITES)
    commit, names = clean_commit(), options.names or list(SUITES)
    out = Path(options.out, commit).resolve()
    out.mkdir(parents=True, exist_ok=True)
    records = {name: Record(out / name) for name in SUITES}
    with (out / "lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise CannotRun(f"another `make release` is writing to {out}") from None
        set_up()
        try:
            for name in names:
                run_suite(SUITES[name], records[name])
        finally:
            results = {name: record.read() for name, record in records.items()}
            for record in records.values():
                if record.failures.exists():
                    print(f"The output of failed and skipped tests: {record.failures}")
            write_report(out / "verdict.md", report(commit, results))
    return all(results[name].have_passed for name in names)


if __name__ == "__main__":
    run_program(main)
