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
    NOT_RUN = "not run"


@dataclass(frozen=True)
class Attempt:
    """One run of a test. `outcome` is passed, failed or skipped. The times are Unix time."""

    test: str
    commit: str
    outcome: str
    start: float
    stop: float


@dataclass(frozen=True)
class Results:
    """A suite's tests, and the attempts in their order. A suite has no tests until it is set up."""

    tests: Sequence[str]
    attempts: Sequence[Attempt]

    def latest(self) -> list[Attempt]:
        """Return the last attempt at each test that has one."""
        latest = {attempt.test: attempt for attempt in self.attempts}
        return [latest[test] for test in self.tests if test in latest]

    def states(self) -> dict[str, State]:
        states = dict.fromkeys(self.tests, State.NOT_RUN)
        states |= {attempt.test: State(attempt.outcome) for attempt in self.latest()}
        for test in states.keys() & {one.test for one in self.attempts if one.outcome == "failed"}:
            states[test] = State.FLAKY if states[test] is State.PASSED else State.FAILED
        return states

    def having(self, *wanted: State) -> list[str]:
        return [test for test, state in self.states().items() if state in wanted]

    def due(self, forced_at: str | None = None) -> list[str]:
        """Return the tests without a pass. With `forced_at`, the pass must be at that commit."""
        passes = (one for one in self.latest() if one.outcome == "passed")
        done = {one.test for one in passes if forced_at in (None, one.commit)}
        return [test for test in self.tests if test not in done]

    @property
    def minutes(self) -> float:
        """How long the last attempts took by the clock. Tests that overlap count once."""
        seconds = end = 0.0
        for attempt in sorted(self.latest(), key=lambda one: one.start):
            seconds += max(0, attempt.stop - max(attempt.start, end))
            end = max(end, attempt.stop)
        return seconds / 60

    @property
    def have_passed(self) -> bool:
        return bool(self.tests) and not self.due()


def report(
    commit: str, suites: Mapping[str, Results], budgets: Mapping[str, int], since: Mapping[str, str]
) -> str:
    """Return a table, the commits since the earlier runs, the tests to look at, and the verdict."""
    rows, lines = [], []
    for name, results in suites.items():
        counts = Counter(results.states().values())
        run_at = " ".join(sorted({attempt.commit for attempt in results.latest()}))
        numbers = [*(counts[state] for state in State), round(results.minutes), budgets[name]]
        rows.append([name, run_at, *map(str, numbers)])
        for state in (State.FLAKY, State.SKIPPED, State.FAILED):
            lines += [f"{state.value}: {test}" for test in results.having(state)]
    head = ["suite", "run at", *(state.value for state in State), "minutes", "budget"]
    logs = [f"Commits since {earlier}:\n{log or 'none'}\n" for earlier, log in since.items()]
    verdict = f"{commit}: {_verdict(suites)}"
    return "\n".join([markdown(head, rows, 2), "", *logs, *lines, verdict, ""])


def _verdict(suites: Mapping[str, Results]) -> str:
    if failed := [name for name, results in suites.items() if results.having(State.FAILED)]:
        return f"FAILED in {', '.join(failed)}"
    if unfinished := [name for name, results in suites.items() if not results.have_passed]:
        return f"INCOMPLETE; tests have yet to run in {', '.join(unfinished)}"
    flaky = sum(len(results.having(State.FLAKY)) for results in suites.values())
    return f"PASSED; flaky tests: {flaky}"
