"""Measures the rows of `make bench`: the znodes of a case, its warm-up and its alternating rounds.

A round pays for all the work that it causes. It begins and ends with servers that have no deferred
work, and what a server still does during the round of the other server is added afterwards. What
an idle server would use in these times is not deferred work.

The busiest thread comes from `schedstat` in /proc, up to the end of the deferred work. It omits the
JVM's compiler threads, and any thread that ends within the round, such as a snapshot's.
"""

from __future__ import annotations

import contextlib
import itertools
import os
import shutil
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from statistics import geometric_mean

from tests.performance.bench import mixes, settling, warmth
from tests.performance.bench.compare import Contender, Row
from tests.performance.bench.generator import (
    BY_CPU_TIME,
    KEYS,
    OPEN,
    REGISTRY,
    BenchError,
    Case,
    Result,
    Timing,
    parse_case,
)
from tests.performance.bench.warmth import WarmUp

DELETE = "delete"
"""The workload that creates the znodes of its case, unmeasured, and deletes them by multis."""
WITHOUT_TREE = (DELETE, "create", "create-delete", "ephemeral", *BY_CPU_TIME, *mixes.WORKLOADS)
MIXED = tuple(map(parse_case, ("set@64x1", "get@64x1", "multi@64x1", "create@64x1", "solr@3")))
"""The load that warms up a new JVM."""
MIXED_WINDOW = Timing(0.8, 0.1)
MIXED_MEMBERS = 1000
"""A larger registry would spend the time of that load on its set-up."""
WINDOW = Timing(0.3, 0.1)
WINDOW_DELETES = 10_000
OPEN_TIMING = Timing(60.0, 5.0)
LARGE_TREE_FACTOR = 2
"""A large tree gets this many times the rounds, because its snapshots are both rare and costly."""
MIXED_ROOT = ("--root", "/zkbench-mixed")
BATCH = ("--batch", "1000")
FREE_BYTES_MIN = 5 << 30
CORES = len(os.sched_getaffinity(0))

Around = contextlib.AbstractContextManager[object] | None

_seeds = itertools.count(1)
"""Each run chooses other keys, or a large tree would be served from the caches."""


@dataclass(frozen=True, slots=True)
class Measured(Row):
    """A row with the warm-up of each server. The first server is the reference."""

    warm_ups: dict[str, WarmUp]
    round_trips_ms: dict[str, float] = field(default_factory=dict)
    """The measured round trip between the members of each server, if they are apart."""
    jvms: WarmUp | None = None
    """The first warm-up of the reference, if it is Apache ZooKeeper."""

    @property
    def rising(self) -> bool:
        return warmth.rising([result.ops_per_s for result in next(iter(self.runs.values()))])

    @property
    def cold(self) -> bool:
        return self.rising or not all(
            one.warm for one in (*self.warm_ups.values(), self.jvms) if one
        )


def sustained_rate(*results: Result, cores: int = CORES) -> float:
    """The rate if the load is extended by the time that all cores need for the deferred work."""
    ops = sum(result.load_ops for result in results)
    return ops / sum(result.load_s + result.deferred_cpu_s / cores for result in results)


def cpu_us(*results: Result) -> float:
    """The CPU time of all members for one operation, including the deferred work."""
    used_s = sum(result.load_cpu_s + result.deferred_cpu_s for result in results)
    return used_s * 1e6 / max(sum(result.load_ops for result in results), 1)


def serving_us(*results: Result) -> float:
    """As `cpu_us`, without a JVM's compilers, which a server that has run for days leaves idle."""
    compiling_s = sum(result.compilers_cpu_s for result in results)
    return cpu_us(*results) - compiling_s * 1e6 / max(sum(one.load_ops for one in results), 1)


def thread_us(result: Result) -> float:
    """The CPU time of the busiest thread of all members for one operation."""
    return result.thread_cpu_s * 1e6 / max(result.load_ops, 1)


@dataclass(frozen=True, slots=True)
class Stage:
    """What cases must have in common to share servers, so that no case pays for another's tree."""

    size: int
    keys: int
    is_emptied: bool
    """Whether each round creates and deletes the znodes."""
    is_distant: bool
    has_sasl: bool = False

    @property
    def is_large(self) -> bool:
        return self.keys > KEYS and not self.is_emptied


def stages(cases: Sequence[Case]) -> dict[Stage, list[Case]]:
    """Group the cases that share their servers."""
    groups: dict[Stage, list[Case]] = {}
    for case in cases:
        stage = Stage(case.size, case.keys, case.workload == DELETE, bool(case.apart_ms))
        if case.workload in BY_CPU_TIME:  # each run creates its own znodes
            stage = replace(stage, keys=KEYS, has_sasl=True)
        groups.setdefault(stage, []).append(case)
    return groups


def _run(
    server: Contender, case: Case, timing: Timing, *options: str, around: Around = None
) -> Result:
    return server.run(case, timing, *BATCH, "--seed", str(next(_seeds)), *options, around=around)


def _unmeasured(result: Result, server: Contender) -> Result:
    if result.bad:
        raise BenchError(f"wrong answers of {server.name} outside a round: {result.complaints}")
    return result


def populate(server: Contender, znodes: Case | Stage, *options: str) -> None:
    """Create the znodes of a case or a stage. They must not exist."""
    filling = Case("populate", 1, 8, znodes.size, znodes.keys)
    _unmeasured(_run(server, filling, Timing(), "--no-setup", *options), server)


def _remove(server: Contender, case: Case, *options: str, around: Around = None) -> Result:
    return _run(server, replace(case, workload="cleanup"), Timing(), *options, around=around)


def one_round(
    server: Contender, case: Case, timing: Timing, *options: str, around: Around = None
) -> Result:
    """Run a case once. The znodes of a case that has a tree must exist."""
    if case.workload == DELETE:
        populate(server, case, *options)
        return _remove(server, case, *options, around=around)
    if case.workload in WITHOUT_TREE:
        options = (*options, "--root", "/zkbench-new")
        keys = case.keys if case.workload in REGISTRY else 10
        return _run(server, replace(case, keys=keys), timing, *options, around=around)
    return _run(server, case, timing, "--no-setup", *options, around=around)


def window(server: Contender, case: Case, timing: Timing = WINDOW, *options: str) -> float:
    """Run a case without measuring it, and return its rate."""
    if case.workload == DELETE:
        case = replace(case, keys=min(case.keys, WINDOW_DELETES))
    if case.workload == OPEN:  # its rate is fixed, and would show no warming
        case = replace(case, workload="mixed")
    return _unmeasured(one_round(server, case, timing, *options), server).ops_per_s


def warm_jvm(server: Contender, members: int, cases: Sequence[Case]) -> WarmUp:
    """Warm up new JVMs for these cases. A window is the geometric mean of several rates."""
    applications = [case for case in cases if case.workload in mixes.WORKLOADS]
    recipes = [replace(case, keys=MIXED_MEMBERS) for case in cases if case.workload in BY_CPU_TIME]
    load = dict.fromkeys((*MIXED, *applications), MIXED_WINDOW) | dict.fromkeys(recipes, WINDOW)

    def mixed() -> float:
        rates = (window(server, case, timing, *MIXED_ROOT) for case, timing in load.items())
        return geometric_mean(max(rate, 1) for rate in rates)

    populate(server, MIXED[0], *MIXED_ROOT)
    found = warmth.warm_up(mixed, warmth.new_jvm(members))
    _unmeasured(_remove(server, MIXED[0], *MIXED_ROOT), server)
    return found


def prepare(server: Contender, case: Case) -> None:
    """Set the distance of a case, and read zkd's tree, which a virtual machine may have evicted."""
    if server.distance:
        server.distance.set(case.apart_ms)
    settling.cache_trees(server)


def charged(result: Result, server: Contender, used_s: float, waited_s: float) -> Result:
    """Add CPU time to the deferred work of a round, less what the idle server uses in a wait."""
    deferred_s = result.deferred_cpu_s + used_s - server.idle_share * waited_s
    return replace(result, deferred_cpu_s=max(deferred_s, 0.0))


def settled_round(server: Contender, case: Case, timing: Timing) -> Result:
    """Run a round with all its deferred work. The server is settled before and afterwards."""
    has_set_up, waited_s, snapshots = case.workload in WITHOUT_TREE, 0.0, 0

    @contextlib.contextmanager
    def load() -> Iterator[None]:
        nonlocal waited_s, snapshots
        if has_set_up:
            settling.settle(server)
        before = settling.snapshots(server)
        with settling.evicting(server, case.evicted_percent):
            yield
            ended = time.monotonic()
            settling.settle(server)
        waited_s, snapshots = time.monotonic() - ended, settling.snapshots(server) - before

    result = one_round(server, case, timing, around=load())
    if has_set_up:  # the clean-up belongs to no round
        settling.settle(server)
    return charged(replace(result, snapshots=snapshots), server, 0.0, waited_s)


def _alternate(
    both: Sequence[Contender], case: Case, timing: Timing, rounds: int
) -> dict[str, list[Result]]:
    runs: dict[str, list[Result]] = {server.name: [] for server in both}
    for _ in range(rounds):
        for server, other in (both, both[::-1]):
            if shutil.disk_usage(directory := tempfile.gettempdir()).free < FREE_BYTES_MIN:
                raise BenchError(f"less than 5 GiB are free in {directory}; set TMPDIR")
            before_s, began = settling.cpu_s(other), time.monotonic()
            runs[server.name].append(settled_round(server, case, timing))
            if earlier := runs[other.name]:
                used_s, waited_s = settling.cpu_s(other) - before_s, time.monotonic() - began
                earlier[-1] = charged(earlier[-1], other, used_s, waited_s)
    return runs


def _furnished(server: Contender, stage: Stage) -> Contender:
    """Create the znodes of a stage, and measure the server's timers."""
    if not stage.is_emptied:
        populate(server, stage)
        settling.settle(server)
    return replace(server, idle_share=sum(settling.idle_shares(server).values()))


def rows(
    both: Sequence[Contender],
    cases: Sequence[Case],
    timing: Timing,
    rounds: int,
    say: Callable[[str], None],
    open_timing: Timing = OPEN_TIMING,
) -> Iterator[Measured]:
    """Measure the cases of one stage on the reference and on zkd, whose trees are empty."""
    (stage,) = stages(cases)
    both = [_furnished(server, stage) for server in both]
    rounds *= LARGE_TREE_FACTOR if stage.is_large else 1
    for case in cases:
        warm_ups, round_trips_ms = {}, {}
        for server in both:
            # With the delay, a window of these cases would hold one or two operations.
            prepare(server, replace(case, apart_ms=0) if case.counts_round_trips else case)
            warm_ups[server.name] = warmth.warm_up(partial(window, server, case), warmth.CASE)
            say(f"{case}: warm-up of {server.name}: {warm_ups[server.name]}")
            settling.settle(server)
            if server.distance:
                server.distance.set(case.apart_ms)
                round_trips_ms[server.name] = server.distance.round_trip_ms()
        plan = open_timing if case.workload == OPEN else timing, rounds
        row = Measured(case, _alternate(both, case, *plan), warm_ups, round_trips_ms)
        if row.rising and not row.bad:
            say(f"{case}: the rate of {both[0].name} rose during the rounds; measuring again")
            row = replace(row, runs=_alternate(both, case, *plan))
        for result in itertools.chain(*row.runs.values()):
            if result.complaints:
                say(result.complaints)
        yield row
