"""Run the published tests of Apache ZooKeeper and Curator: docs/development/tests.md."""

from __future__ import annotations

import os
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from tests.compatibility.clients.published import junit
from tests.compatibility.clients.published.results import Results, Verdict, judge
from tests.compatibility.clients.published.suites import SUITES, Exclusion, TestClass
from tests.runner import BUILD, CommandLine, run_program

LOGS = BUILD / "published-tests"


def _log(test: TestClass, zkd: bool) -> Path:
    return LOGS / f"{test.name}{'' if zkd else '-apache'}.log"


def _excluded(test: TestClass, zkd: bool) -> dict[str, Exclusion]:
    return {name: why for name, why in test.excluded.items() if zkd or not why.run}


def attempt(test: TestClass, zkd: bool) -> Results:
    """Run a class for the first time, and print its counts."""
    began, log, excluded = time.monotonic(), _log(test, zkd), _excluded(test, zkd)
    log.unlink(missing_ok=True)
    results = junit.run(test, [name for name, why in excluded.items() if not why.run], zkd, log)
    counts = judge(results, excluded, zkd).counts
    print(f"{test.name}: {_counted(counts)} ({time.monotonic() - began:.0f} s)", flush=True)
    return results


def conclude(test: TestClass, results: Results, zkd: bool) -> Verdict:
    """Repeat a class's failed methods, and print what has failed.

    Many of the tests assume a fast machine, so no other class may run meanwhile.
    """
    excluded = _excluded(test, zkd)
    first = verdict = judge(results, excluded, zkd)
    if first.failed and "" not in first.failed:
        again = junit.run(test, results.keys() - first.failed.keys(), zkd, _log(test, zkd))
        results = results | {name: again[name] for name in again.keys() & {"", *first.failed}}
        verdict = judge(results, excluded, zkd)
    for name in first.failed.keys() - verdict.failed.keys():
        print(f"{test.name}.{name} passed at the second attempt; first: {first.failed[name]:.200}")
    for name, problem in (verdict.failed | verdict.outdated).items():
        print(f"FAILED {test.name} {name or 'as a class'}: {problem:.300}")
    return verdict


def _counted(counts: Counter[str]) -> str:
    outcomes = ("passed", "failed", "excluded", "disabled")
    return ", ".join(f"{counts[outcome]} {outcome}" for outcome in outcomes if counts[outcome])


def main(command: CommandLine) -> bool:
    command.add_argument("names", nargs="*", help="zookeeper, curator, or classes (ClientTest)")
    command.option("--on", "zkd", "the kind of server", choices=("zkd", "apache"))
    command.option("--jobs", 3 * (os.cpu_count() or 1), "classes at a time")
    options = command.parse_args()
    zkd = options.on == "zkd"
    tests = [test for suite in SUITES for test in suite.classes()]
    known = {name for test in tests for name in (test.name, test.suite.name)}
    command.check_names(options.names, sorted(known))
    if options.names:
        tests = [test for test in tests if {test.name, test.suite.name} & set(options.names)]
    for suite in {test.suite for test in tests}:
        suite.classpath(zkd)  # download and compile once
    LOGS.mkdir(parents=True, exist_ok=True)
    with ThreadPoolExecutor(options.jobs) as pool:
        attempts = list(pool.map(partial(attempt, zkd=zkd), tests))
    verdicts = [conclude(test, one, zkd) for test, one in zip(tests, attempts, strict=True)]
    totals: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for test, verdict in zip(tests, verdicts, strict=True):
        totals[test.suite.name].update(verdict.counts, classes=1)
    for name, counts in totals.items():
        print(f"{name} on {options.on}: {counts['classes']} classes, {_counted(counts)}")
    bad = [
        test.name for test, one in zip(tests, verdicts, strict=True) if one.failed | one.outdated
    ]
    if bad:
        print(f"FAILED: {' '.join(bad)}\nTheir logs are in {LOGS}.")
    return not bad


if __name__ == "__main__":
    run_program(main)
