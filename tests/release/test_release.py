"""`make release` on small suites of its own, with the real pytest."""

import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.release.__main__ import run_suite
from tests.release.record import Record
from tests.release.verdict import Attempt, Results, State, report

HEAD = """
import os, signal, time, pytest
from pathlib import Path

def is_first(name):
    with Path(__file__).with_name("calls").open("a+") as calls:
        print(name, file=calls)
        calls.seek(0)
        return calls.read().split().count(name) == 1
"""


@dataclass
class SmallSuite:
    directory: Path
    name: str = "small"

    def command(self, *arguments):
        script = 'cd "$0"; exec "$@"'
        pytest = ["env", f"PYTHONPATH={Path(__file__).parents[2]}", sys.executable, "-m", "pytest"]
        return ["sh", "-c", script, self.directory, *pytest, *arguments]

    def run(self, tests):
        """Return the state of each test by its name, and the calls so far."""
        (self.directory / "test_small.py").write_text(HEAD + tests)
        record = Record(self.directory / "record")
        run_suite(self, record)
        states = {test.partition("::test_")[2]: one for test, one in record.read().states().items()}
        calls = self.directory / "calls"
        return states, calls.read_text().split() if calls.exists() else []


def test_a_failed_test_is_repeated_once(tmp_path):
    tests = """
def test_good(): is_first("good")
def test_flaky(): assert not is_first("flaky")
def test_bad(): assert is_first("bad") is None, "the reason"
def test_skipped(): pytest.skip("no root")
@pytest.mark.timeout(0.2)
def test_hanging(): time.sleep(60)
def test_dying_again(): assert not is_first("dying"); os._exit(1)
"""
    states, calls = SmallSuite(tmp_path).run(tests)
    assert states == {
        "good": State.PASSED,
        "flaky": State.FLAKY,
        "skipped": State.SKIPPED,
        **dict.fromkeys(("bad", "hanging", "dying_again"), State.FAILED),
    }
    assert sorted(calls) == ["bad", "bad", "dying", "dying", "flaky", "flaky", "good"]
    assert "the reason" in (tmp_path / "record/failures.txt").read_text()
    assert SmallSuite(tmp_path).run(tests) == (states, calls)


def test_a_killed_run_continues_with_the_test_that_was_running(tmp_path):
    tests = """
def test_first(): is_first("first")
def test_second(): is_first("second") and os.kill(os.getpid(), signal.SIGKILL)
def test_third(): is_first("third")
"""
    states, _ = SmallSuite(tmp_path).run(tests)
    assert list(states.values()) == [State.PASSED, State.NOT_RUN, State.NOT_RUN]
    with (tmp_path / "record/attempts.jsonl").open("a") as attempts:
        attempts.write('{"test": "cut off')
    states, calls = SmallSuite(tmp_path).run(tests)
    assert set(states.values()) == {State.PASSED}
    assert calls == ["first", "second", "second", "third"]


def test_a_suite_that_cannot_be_collected_has_not_passed(tmp_path):
    (tmp_path / "test_broken.py").write_text("import absent")
    assert SmallSuite(tmp_path).run("def test_good(): pass") == ({}, [])
    assert "INCOMPLETE" in report("abc", {"small": Record(tmp_path / "record").read()})


@pytest.mark.parametrize(
    ("outcomes", "verdict", "is_listed"),
    [
        ("passed", "PASSED", False),
        ("failed passed", "PASSED", True),
        ("skipped passed", "PASSED", False),
        ("failed failed", "FAILED", True),
        ("failed skipped", "FAILED", True),
        ("failed", "INCOMPLETE", True),
        ("skipped", "INCOMPLETE", True),
        ("", "INCOMPLETE", False),
    ],
)
def test_the_verdict(outcomes, verdict, is_listed):
    good = Results(["test_good"], [Attempt("test_good", "passed", 1.0)])
    tried = Results(["test_tried"], [Attempt("test_tried", one, 1.0) for one in outcomes.split()])
    text = report("abc", {"one": good, "other": tried})
    assert text.splitlines()[-1].startswith(f"abc: {verdict}")
    assert ("test_tried" in text) == is_listed
