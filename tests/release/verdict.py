"""What the attempts at a suite's tests mean: which tests are due, and the verdict on a commit."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import Enum

from tests.runner import markdown


class State(Enum):
    PASSED = "passed"
    FLAKY = "flaky"
    FAILED = "failed"
    SKIPPED = "skipped"
    FAILED_ONCE = "failed once"
    NOT_RUN = "not run"


@dataclass(frozen=True)
class Attempt:
    """One run of a test. `outcome` is pytest's word: passed, failed or skipped."""

    test: str
    outcome: str
    seconds: float


@dataclass(frozen=True)
class Results:
    """A suite's tests, and the attempts in their order. A suite has no tests until it is set up."""

    tests: Sequence[str]
    attempts: Sequence[Attempt]

    def states(self) -> dict[str, State]:
        states = dict.fromkeys(self.tests, State.NOT_RUN)
        for attempt in self.attempts:
            is_repeated = states[attempt.test] in (State.FAILED_ONCE, State.FAILED)
            if attempt.outcome == "passed":
                states[attempt.test] = State.FLAKY if is_repeated else State.PASSED
            elif is_repeated:
                states[attempt.test] = State.FAILED
            else:
                is_skipped = attempt.outcome == "skipped"
                states[attempt.test] = State.SKIPPED if is_skipped else State.FAILED_ONCE
        return states

    def having(self, *wanted: State) -> list[str]:
        return [test for test, state in self.states().items() if state in wanted]

    @property
    def minutes(self) -> float:
        return sum(attempt.seconds for attempt in self.attempts) / 60

    @property
    def have_passed(self) -> bool:
        return bool(self.tests) and len(self.having(State.PASSED, State.FLAKY)) == len(self.tests)


def report(commit: str, suites: Mapping[str, Results]) -> str:
    """Return a table of the begun suites, the tests to look at, and the verdict."""
    rows, lines = [], []
    for name, results in suites.items():
        if not results.tests:
            continue
        counts = Counter(results.states().values())
        rows.append([name, *(str(counts[state]) for state in State), f"{results.minutes:.0f}"])
        for state in (State.FLAKY, State.SKIPPED, State.FAILED_ONCE, State.FAILED):
            lines += [f"{state.value}: {test}" for test in results.having(state)]
    table = markdown(["suite", *(state.value for state in State), "test minutes"], rows)
    return "\n".join([table, "", *lines, f"{commit}: {_verdict(suites)}", ""])


def _verdict(suites: Mapping[str, Results]) -> str:
    if failed := [name for name, results in suites.items() if results.having(State.FAILED)]:
        return f"FAILED in {', '.join(failed)}"
    if unfinished := [name for name, results in suites.items() if not results.have_passed]:
        return f"INCOMPLETE; tests have yet to run in {', '.join(unfinished)}"
    flaky = sum(len(results.having(State.FLAKY)) for results in suites.values())
    return f"PASSED; flaky tests: {flaky}"
