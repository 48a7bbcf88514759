"""Compare servers that speak the ZooKeeper protocol, run by run in turn.

    python -m tests.performance.bench.compare apache=127.0.0.1:21100 zkd=127.0.0.1:21200 \\
        --pids apache=4711 --pids zkd=4712 --case get@64x1 --case set@8x100

Every case is run A, B, A, B, ... so that a slow minute of the machine meets both. A ratio is the
median of the ratios of neighbouring runs, B to A; the least and the greatest follow in brackets.
If 1 lies between these two, nothing was shown. With more than two servers each is compared with
the first. Standard output is markdown; exit status 1 if any answer was wrong.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager
from dataclasses import asdict, dataclass
from functools import partial
from pathlib import Path

from tests.performance.bench import warmth
from tests.performance.bench.distance import Distance
from tests.performance.bench.generator import KEYS, Case, Result, Timing, build, parse_case, run
from tests.runner import CommandLine, markdown, progress, run_program

QUICK = ("get@64x1", "get@8x100", "set@64x1", "set@8x100", "create@8x100", "mixed@64x1")


@dataclass(frozen=True, slots=True)
class Contender:
    """A server under comparison: name, HOST:PORT,..., its processes for CPU and memory."""

    name: str
    servers: str
    pids: str = ""
    options: tuple[str, ...] = ()
    """Further ones for zkbench."""
    idle_share: float = 0.0
    """The share of a core that the server's timers use when it has no clients."""
    configs: tuple[str, ...] = ()
    """The configuration files of the members, in the order of `pids`, if they were started here."""
    distance: Distance | None = None
    """The forwarder between the members, if they have one."""

    def run(
        self,
        case: Case,
        timing: Timing,
        *options: str,
        around: AbstractContextManager[object] | None = None,
    ) -> Result:
        """Run one case against this server, with further options for zkbench."""
        options = (*self.options, *options)
        return run(self.servers, case, timing, pids=self.pids, options=options, around=around)


@dataclass(frozen=True, slots=True)
class Ratio:
    """Median, least and greatest of the ratios of neighbouring runs."""

    median: float
    least: float
    greatest: float

    def __str__(self) -> str:
        return f"{self.median:.2f} ({self.least:.2f}-{self.greatest:.2f})"


@dataclass(frozen=True, slots=True)
class Row:
    """One case: all runs of every contender, by its name, in the order they were made."""

    case: Case
    runs: dict[str, list[Result]]

    def median(self, name: str, value: Callable[[Result], float]) -> float:
        return statistics.median(map(value, self.runs[name]))

    def ratio(self, base: str, other: str, value: Callable[[Result], float]) -> Ratio | None:
        """`other` to `base`; None where the base has nothing but zeros."""
        pairs = zip(self.runs[base], self.runs[other], strict=True)
        ratios = [value(b) / value(a) for a, b in pairs if value(a) > 0]
        if not ratios:
            return None
        return Ratio(statistics.median(ratios), min(ratios), max(ratios))

    @property
    def bad(self) -> int:
        return sum(r.bad for results in self.runs.values() for r in results)


def rate(result: Result) -> float:
    return result.ops_per_s


def p99(result: Result) -> float:
    return result.p99_us


def cpu(result: Result) -> float:
    return result.server_cpu_s_per_100k


def compare(
    contenders: Sequence[Contender],
    cases: Iterable[Case],
    timing: Timing,
    rounds: int,
    *,
    say: Callable[[str], None] = lambda line: None,
) -> list[Row]:
    """Run every case `rounds` times on every contender, in turn."""
    rows = []
    for case in cases:
        row = Row(case, {c.name: [] for c in contenders})
        for _ in range(rounds):
            for c in contenders:
                result = c.run(case, timing)
                row.runs[c.name].append(result)
                text = f"{case!s:26} {c.name:14} {result.ops_per_s:10.0f} ops/s"
                say(text + (f"  {result.bad} BAD {result.bad_kinds}" if result.bad else ""))
                if result.complaints:
                    say(result.complaints)
        rows.append(row)
    return rows


def _cells(row: Row, base: str, other: str) -> list[str]:
    def both(value: Callable[[Result], float], form: str) -> list[str]:
        return [format(row.median(name, value), form) for name in (base, other)]

    def latency(name: str) -> str:
        return f"{row.median(name, lambda r: r.p50_us):.0f} / {row.median(name, p99):.0f}"

    share = max(r.generator_share for name in (base, other) for r in row.runs[name])
    return [
        str(row.case),
        *both(rate, ".0f"),
        str(row.ratio(base, other, rate) or "-"),
        latency(base),
        latency(other),
        str(row.ratio(base, other, p99) or "-"),
        *both(cpu, ".2f"),
        str(row.ratio(base, other, cpu) or "-"),
        f"{share:.0%}",
        "/".join(str(sum(r.bad for r in row.runs[name])) for name in (base, other)),
    ]


def head(base: str, other: str) -> list[str]:
    return [
        "workload, connections x depth", f"{base} ops/s", f"{other} ops/s", "ratio (min-max)",
        f"{base} p50 / p99 us", f"{other} p50 / p99 us", "p99 ratio", f"{base} CPU-s/100k",
        f"{other} CPU-s/100k", "CPU ratio", "generator", "bad",
    ]  # fmt: skip


def table(rows: Sequence[Row], base: str, other: str) -> str:
    """The comparison of two contenders as a markdown table."""
    return markdown(head(base, other), [_cells(row, base, other) for row in rows])


def as_json(rows: Sequence[Row], contenders: Sequence[Contender]) -> str:
    """Every run, for those who want to count otherwise."""
    return json.dumps(
        {
            "contenders": [asdict(c) for c in contenders],
            "cpus": os.cpu_count(),
            "rows": [
                {
                    "case": asdict(row.case),
                    "runs": {name: [asdict(r) for r in runs] for name, runs in row.runs.items()},
                }
                for row in rows
            ],
        },
        indent=1,
    )


def print_tables(rows: Sequence[Row], names: Sequence[str], timing: Timing) -> bool:
    """Print how each server compares with the first. Return whether all answers were right."""
    base, *others = names
    for other in others:
        print(table(rows, base, other), end="\n\n")
    print(
        f"{len(rows[0].runs[base])} rounds of {timing.seconds:g} s after {timing.warmup:g} s of "
        f"warm-up; {os.cpu_count()} CPUs; load {os.getloadavg()[0]:.1f}\n"
    )
    return not any(row.bad for row in rows)


def parse_with_cases(
    command: CommandLine,
    cases: Iterable[str],
    rounds: int,
    timing: Timing,
    *,
    with_conditions: bool = False,
) -> argparse.Namespace:
    """Add the options that all comparisons have, with these defaults, and parse the command line.

    The result has the further attributes `cases` and `timing`. Only a caller that can evict pages
    and delay members accepts cases `with_conditions`.
    """
    command.option("--case", [], "WORKLOAD@CONNSxDEPTH[:SIZE[:KEYS]]; may be repeated")
    command.option("--keys", KEYS, "the znodes of a case that names no number")
    command.option("--rounds", rounds, "for each case and server")
    command.option("--seconds", timing.seconds, "measured, in each round")
    command.option("--warmup", timing.warmup, "unmeasured, in each round")
    options = command.parse_args()
    if options.rounds < 1:
        command.error("--rounds must be at least 1")
    try:
        options.cases = [parse_case(text, keys=options.keys) for text in options.case or cases]
    except ValueError as error:
        command.error(str(error))
    if not with_conditions and any(case.conditions for case in options.cases):
        command.error("only `make bench` and `cost release` take the suffixes /N% and /Nms")
    options.timing = Timing(options.seconds, options.warmup)
    return options


def _window(contender: Contender, case: Case) -> float:
    return run(contender.servers, case, Timing(1.0, 0.1)).ops_per_s


def _named(pairs: Sequence[str]) -> dict[str, str]:
    return {name: value for name, _, value in (pair.partition("=") for pair in pairs)}


def main(command: CommandLine) -> bool:
    command.add_argument("servers", nargs="+", metavar="NAME=HOST:PORT[,...]")
    command.option("--pids", [], "for CPU time and memory", metavar="NAME=PID[,...]")
    command.option("--json", None, "a file for every run", type=Path)
    options = parse_with_cases(command, QUICK, 3, Timing(2.0, 0.5))
    pids, hosts = _named(options.pids), _named(options.servers)
    contenders = [Contender(name, hosts[name], pids.get(name, "")) for name in hosts]
    if len(contenders) < 2:
        command.error("a comparison needs two servers with different names")
    build()
    rows = []
    for case in options.cases:
        for server in contenders:
            warm = warmth.warm_up(partial(_window, server, case), warmth.CASE)
            progress(f"{case!s:26} {server.name:14} warm-up: {warm}")
        rows += compare(contenders, [case], options.timing, options.rounds, say=progress)
    if options.json:
        options.json.write_text(as_json(rows, contenders))
    return print_tables(rows, list(hosts), options.timing)


if __name__ == "__main__":
    run_program(main)
