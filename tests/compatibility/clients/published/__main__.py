"""Run the published tests of Apache ZooKeeper and Curator: docs/development/published-tests.md."""

from __future__ import annotations

import os
import time
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from tests.compatibility.clients.published import junit
from tests.compatibility.clients.published.results import Verdict, judge
from tests.compatibility.clients.published.suites import SUITES, TestClass
from tests.runner import BUILD, CommandLine, run_program

LOGS = BUILD / "published-tests"


def check(test: TestClass, zkd: bool) -> Verdict:
    """Run a class and print its verdict.

    Failed methods run a second time, because many of the tests assume a fast machine.
    """
    began = time.monotonic()
    log = LOGS / f"{test.name}{'' if zkd else '-apache'}.log"
    log.unlink(missing_ok=True)
    excluded = {name: why for name, why in test.excluded.items() if zkd or not why.run}
    results = junit.run(test, [name for name, why in excluded.items() if not why.run], zkd, log)
    first = verdict = judge(results, excluded, zkd)
    if first.failed and "" not in first.failed:
        again = junit.run(test, results.keys() - first.failed.keys(), zkd, log)
        results |= {name: again[name] for name in again.keys() & {"", *first.failed}}
        verdict = judge(results, excluded, zkd)
    lines = [f"{test.name}: {_counted(verdict.counts)} ({time.monotonic() - began:.0f} s)"]
    for name in first.failed.keys() - verdict.failed.keys():
        lines.append(f"    {name} passed at the second attempt; first: {first.failed[name]:.200}")
    for name, problem in (verdict.failed | verdict.outdated).items():
        lines.append(f"    FAILED {name or 'the class'}: {problem:.300}")
    print("\n".join(lines), flush=True)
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
        verdicts = list(pool.map(partial(check, zkd=zkd), tests))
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
