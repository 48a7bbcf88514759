"""`python -m tests.faults.simulation SEED`: one seed, its plan and what came of it, a trace if it
failed.

`--seeds A-B` and `--sample COUNT` run many, `--jobs N` of them at a time, and end with what was
met. The exit status is 0 only if everything held.
"""

from __future__ import annotations

import multiprocessing
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from tests.faults.simulation.plan import plan, sample
from tests.faults.simulation.run import Result, run
from tests.runner import CommandLine, run_program

TRACE_LINES = 150


def report(seed: int, *, lines: int, whole: bool) -> bool:
    print(f"seed {seed}\n{plan(seed)}\n")
    result = run(seed, traced=True)
    if whole or result.failure:
        print("\n".join(result.trace if whole else result.trace[-lines:]), end="\n\n")
    print("\n".join(f"{name:48} {count:8}" for name, count in sorted(result.counts.items())))
    print(f"\n{result.failure or 'everything held'}")
    return not result.failure


def results(seeds: Iterable[int], jobs: int) -> Iterator[Result]:
    if jobs == 1:
        yield from map(run, seeds)
        return
    with multiprocessing.get_context("fork").Pool(jobs) as pool:
        yield from pool.imap_unordered(run, seeds, chunksize=8)


def report_many(seeds: Sequence[int], jobs: int) -> bool:
    began_s = time.monotonic()
    counts: Counter[str] = Counter()
    failed: list[Result] = []
    for number, result in enumerate(results(seeds, jobs), 1):
        counts += result.counts
        if result.failure:
            failed.append(result)
            print(f"seed {result.plan.seed}: {result.failure}", flush=True)
        if sys.stderr.isatty():
            print(f"\r{number} of {len(seeds)}", end="", file=sys.stderr)
    print("\n".join(f"{name:48} {count:10}" for name, count in sorted(counts.items())))
    took_s = time.monotonic() - began_s
    print(f"\n{len(seeds)} seeds in {took_s:.0f} s, {len(failed)} failed")
    if failed:
        again = f"{sys.executable} -m tests.faults.simulation {failed[0].plan.seed}"
        print(f"to repeat it, with a trace: {again}")
    return not failed


def seeds_of(text: str) -> range:
    first, _, last = text.partition("-")
    return range(int(first), int(last or first) + 1)


def main(command: CommandLine) -> bool:
    command.add_argument("seed", nargs="?", type=int)
    command.option("--seeds", None, "many seeds, as in 0-299", type=seeds_of)
    command.option("--sample", None, "many seeds, from all ranges", type=int, metavar="COUNT")
    command.option("--key", "1", "any text; it determines the sample")
    command.option("--jobs", 1, "seeds at a time")
    command.option("--lines", TRACE_LINES, "of a failing seed's trace")
    command.option("--trace", False, "print the whole trace, even if the seed holds")
    options = command.parse_args()
    if [options.seed, options.seeds, options.sample].count(None) != 2:
        command.error("name one of a seed, --seeds A-B and --sample COUNT")
    if options.seed is None:
        seeds = sample(options.sample, options.key) if options.seeds is None else options.seeds
        return report_many(seeds, options.jobs)
    return report(options.seed, lines=options.lines, whole=options.trace)


if __name__ == "__main__":
    run_program(main)
