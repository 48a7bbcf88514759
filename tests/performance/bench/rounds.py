"""Measures the rows of `make bench`: the znodes of a case, its warm-up and its alternating rounds.

The cases share their servers. Work that a server defers belongs to the round that caused it:
zkbench waits until the server is idle, and what the server still does during the round of the
other server is added afterwards. What an idle server would use in that time is not deferred work.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from statistics import geometric_mean

from tests.performance.bench import mixes, warmth
from tests.performance.bench.compare import Contender, Row
from tests.performance.bench.generator import OPEN, BenchError, Case, Result, Timing, parse_case
from tests.performance.bench.settling import cpu_s
from tests.performance.bench.warmth import WarmUp

DELETE = "delete"
"""The workload that creates the znodes of its case, unmeasured, and deletes them by multis."""
WITHOUT_TREE = (DELETE, "create", "create-delete", "ephemeral", *mixes.WORKLOADS)
MIXED = tuple(map(parse_case, ("set@64x1", "get@64x1", "multi@64x1", "create@64x1", "solr@3")))
"""The load that warms up a new JVM."""
MIXED_WINDOW = Timing(0.8, 0.1)
WINDOW = Timing(0.3, 0.1)
WINDOW_DELETES = 10_000
OPEN_TIMING = Timing(60.0, 5.0)
OPEN_ROUNDS_MAX = 3
OWN_ROOT = ("--root", "/zkbench-own")
BATCH = ("--batch", "1000")
QUIET = ("--quiet", "5")
"""The longest wait for a server to become idle, in seconds."""
FREE_BYTES_MIN = 5 << 30
CORES = len(os.sched_getaffinity(0))

Around = contextlib.AbstractContextManager[object] | None

_seeds = itertools.count(1)
"""Each run chooses other keys, or a large tree would be served from the caches."""


@dataclass(frozen=True, slots=True)
class Measured(Row):
    """A row with the warm-up of each server. The first server is the reference."""

    warm_ups: dict[str, WarmUp]

    @property
    def rising(self) -> bool:
        return warmth.rising([result.ops_per_s for result in next(iter(self.runs.values()))])

    @property
    def cold(self) -> bool:
        return self.rising or not all(one.warm for one in self.warm_ups.values())


def sustained_rate(*results: Result, cores: int = CORES) -> float:
    """The rate if the load is extended by the time that all cores need for the deferred work."""
    ops = sum(result.ops_per_s * result.load_s for result in results)
    return ops / sum(result.load_s + result.deferred_cpu_s / cores for result in results)


def cpu_us(result: Result) -> float:
    """The CPU time of all members for one operation, including the deferred work."""
    return (result.load_cpu_s + result.deferred_cpu_s) * 1e6 / max(result.load_ops, 1)


def thread_us(result: Result) -> float:
    """The CPU time of the busiest thread of all members for one operation."""
    return result.thread_cpu_s * 1e6 / max(result.load_ops, 1)


def by_tree(cases: Sequence[Case]) -> dict[Case, list[Case]]:
    """Group the cases that may share their servers: those with the same number and size of znodes.

    A key's workload is DELETE if its cases create these znodes themselves.
    """
    groups: dict[Case, list[Case]] = {}
    for case in cases:
        tree = Case(DELETE if case.workload == DELETE else "set", 1, 1, case.size, case.keys)
        groups.setdefault(tree, []).append(case)
    return groups


def _run(
    server: Contender, case: Case, timing: Timing, *options: str, around: Around = None
) -> Result:
    return server.run(case, timing, *BATCH, "--seed", str(next(_seeds)), *options, around=around)


def _unmeasured(result: Result, server: Contender) -> Result:
    if result.bad:
        raise BenchError(f"wrong answers of {server.name} outside a round: {result.complaints}")
    return result


def populate(server: Contender, case: Case, *options: str) -> None:
    """Create the znodes of a case. They must not exist."""
    filling = Case("populate", 1, 8, case.size, case.keys)
    _unmeasured(_run(server, filling, Timing(), "--no-setup", *options), server)


def _remove(server: Contender, case: Case, *options: str, around: Around = None) -> Result:
    return _run(server, replace(case, workload="cleanup"), Timing(), *options, around=around)


def one_round(
    server: Contender, case: Case, timing: Timing, *options: str, around: Around = None
) -> Result:
    """Run a case once. The znodes of a case that has a tree must exist."""
    if case.workload == DELETE:
        populate(server, case, *OWN_ROOT, *options)
        return _remove(server, case, *OWN_ROOT, *options, around=around)
    if case.workload in WITHOUT_TREE:
        new = "--root", "/zkbench-new"
        return _run(server, replace(case, keys=10), timing, *new, *options, around=around)
    return _run(server, case, timing, "--no-setup", *options, around=around)


def window(server: Contender, case: Case, timing: Timing = WINDOW) -> float:
    if case.workload == DELETE:
        case = replace(case, keys=min(case.keys, WINDOW_DELETES))
    if case.workload == OPEN:  # its rate is fixed, and would show no warming
        case = replace(case, workload="mixed")
    return _unmeasured(one_round(server, case, timing), server).ops_per_s


def warm_jvm(server: Contender, members: int, *further: Case) -> WarmUp:
    """Warm up new JVMs. A window is the geometric mean of the rates of several workloads."""

    def mixed() -> float:
        cases = (*MIXED, *further)
        return geometric_mean(max(window(server, case, MIXED_WINDOW), 1) for case in cases)

    populate(server, MIXED[0])
    found = warmth.warm_up(mixed, warmth.new_jvm(members))
    _unmeasured(_remove(server, MIXED[0]), server)
    return found


def _alternate(
    both: Sequence[Contender], case: Case, timing: Timing, rounds: int
) -> dict[str, list[Result]]:
    runs: dict[str, list[Result]] = {server.name: [] for server in both}
    for _ in range(rounds):
        for server, other in (both, both[::-1]):
            if shutil.disk_usage(directory := tempfile.gettempdir()).free < FREE_BYTES_MIN:
                raise BenchError(f"less than 5 GiB are free in {directory}; set TMPDIR")
            before_s, began = cpu_s(other), time.monotonic()
            wait_s = 0.0 if case.workload == "get" else server.deferred_s
            result = one_round(server, case, timing, *QUIET, "--deferred", str(wait_s))
            runs[server.name].append(charged(result, server, 0.0, wait_s))
            if earlier := runs[other.name]:
                used_s, waited_s = cpu_s(other) - before_s, time.monotonic() - began
                earlier[-1] = charged(earlier[-1], other, used_s, waited_s)
    return runs


def charged(result: Result, server: Contender, used_s: float, waited_s: float) -> Result:
    """Add CPU time to the deferred work of a round, less what the idle server uses in a wait."""
    deferred_s = result.deferred_cpu_s + used_s - server.idle_share * waited_s
    return replace(result, deferred_cpu_s=max(deferred_s, 0.0))


def rows(
    both: Sequence[Contender],
    cases: Sequence[Case],
    timing: Timing,
    rounds: int,
    say: Callable[[str], None],
    open_timing: Timing = OPEN_TIMING,
) -> Iterator[Measured]:
    """Measure each case on the reference and on zkd. Adjacent cases share their znodes."""
    tree: Case | None = None
    for case in cases:
        needed = None if case.workload in WITHOUT_TREE else Case("set", 1, 1, case.size, case.keys)
        warm_ups = {}
        for server in reversed(both):  # zkd's last flush falls into the reference's warm-up
            if tree and tree != needed:
                _unmeasured(_remove(server, tree, *QUIET), server)
            if needed and tree != needed:
                populate(server, needed, *QUIET)
            warm_ups[server.name] = warmth.warm_up(partial(window, server, case), warmth.CASE)
            say(f"{case}: warm-up of {server.name}: {warm_ups[server.name]}")
        tree = needed
        is_open = case.workload == OPEN
        plan = (open_timing, min(rounds, OPEN_ROUNDS_MAX)) if is_open else (timing, rounds)
        row = Measured(case, _alternate(both, case, *plan), warm_ups)
        if row.rising and not row.bad:
            say(f"{case}: the rate of {both[0].name} rose during the rounds; measuring again")
            row = Measured(case, _alternate(both, case, *plan), warm_ups)
        for result in itertools.chain(*row.runs.values()):
            if result.complaints:
                say(result.complaints)
        yield row
