"""`make bench`: zkd beside Apache ZooKeeper on this machine, both durable, alone and as ensembles.

Writes a markdown report and every round as JSON, again after each row. Standard error shows the
progress. A missed target or a cold row is marked in the report and does not change the exit status,
which is 1 only for wrong answers and 2 if the comparison could not be completed.
"""

from __future__ import annotations

import contextlib
import json
import os
import platform
import time
from argparse import Namespace
from collections.abc import Iterator, Sequence
from dataclasses import asdict, replace
from pathlib import Path

from tests.performance.bench import bulk, disturbance, floor, growth, servers, targets
from tests.performance.bench import rounds as measuring
from tests.performance.bench.compare import Contender, parse_with_cases
from tests.performance.bench.generator import (
    Case,
    Timing,
    build,
    parse_case,
)
from tests.performance.bench.large import scenario
from tests.performance.bench.targets import BASE, ZKD, Section
from tests.runner import CommandLine, positive, progress, run_program, write_report

FLUSH_S = 2.1
"""zkd begins a cheap flush within this time after a write. A costly one falls in a later round."""


@contextlib.contextmanager
def _both(frontends: int, members: int, *, tls: bool) -> Iterator[list[Contender]]:
    """The reference and zkd, each with this number of members."""
    with contextlib.ExitStack() as stack:
        stores = stack.enter_context(servers.tls_stores()) if tls else None
        base = servers.ensemble(BASE, [servers.apache_command()] * members, tls=stores)
        settings = {"frontends": str(frontends)}
        zkd = servers.ensemble(ZKD, [servers.zkd_command()] * members, settings, tls=stores)
        yield [stack.enter_context(base), stack.enter_context(zkd)]


def _machine() -> str:
    model = next(
        (
            line.partition(":")[2].strip()
            for line in Path("/proc/cpuinfo").read_text().splitlines()
            if line.startswith("model name")
        ),
        platform.machine(),
    )
    return f"{model}, Linux {platform.release()}, Python {platform.python_version()}"


def _measure(
    section: Section, both: list[Contender], cases: Sequence[Case], options: Namespace
) -> Iterator[None]:
    """Fill a section; yields after each row."""
    base, zkd = both
    time.sleep(FLUSH_S)  # the start of zkd is not its idle time
    before_s, began = measuring.cpu_s(zkd), time.monotonic()
    further = map(parse_case, targets.FURTHER if section.further else ())
    section.warm = measuring.warm_jvm(base, section.members, *further)
    idle_share = (measuring.cpu_s(zkd) - before_s) / (time.monotonic() - began)
    progress(f"{section.title}: idle {ZKD} uses {idle_share:.1%} of a core")
    progress(f"{section.title}: {BASE} under mixed load: {section.warm}")
    zkd = replace(zkd, deferred_s=FLUSH_S, idle_share=idle_share)
    timing, rounds = options.timing, options.rounds
    for row in measuring.rows([base, zkd], cases, timing, rounds, progress, options.open_timing):
        section.rows.append(row)
        for line in targets.lines(section, row):
            progress(" | ".join(line))
        yield


def _other_table(options: Namespace) -> tuple[str, str, int] | None:
    """Measure the table that an option asks for instead of the comparison, if any does.

    Return its name, its text and the number of wrong answers.
    """
    if options.floor:
        return "floor", floor.report(), 0
    if options.disturbance:
        return "disturbance", disturbance.report([options.frontends]), 0
    if options.growth:
        return "growth", *growth.report(options.growth, options.timing, options.rounds)
    if options.bulk:
        return "bulk", *bulk.report(options.bulk, BASE)
    return None


def _compare(options: Namespace) -> bool:
    began, sections, out = time.monotonic(), [], options.out

    def save() -> str:
        method = (
            f"{_machine()}, {os.cpu_count()} CPUs. {time.strftime('%Y-%m-%d')}. "
            f"frontends={options.frontends}{', TLS' if options.tls else ''}. "
            f"{options.rounds} alternating rounds of {options.seconds:g} s after "
            f"{options.warmup:g} s. {sum(len(section.rows) for section in sections)} of "
            f"{len(options.cases) * len(options.members)} rows in "
            f"{(time.monotonic() - began) / 60:.0f} minutes."
        )
        text = f"{method}\n\n{targets.report(sections)}\n"
        runs = json.dumps({"method": method, "sections": [asdict(s) for s in sections]}, indent=1)
        out.mkdir(parents=True, exist_ok=True)
        for name, content in (("report.md", text), ("runs.json", runs)):
            (out / "partial").write_text(content)
            (out / "partial").replace(out / name)
        return text

    for further, cases in targets.groups(options.cases).items():
        for count in options.members:
            sections.append(Section(count, judged=not options.tls, further=further))
            with _both(options.frontends, count, tls=options.tls) as both:
                for _ in _measure(sections[-1], both, cases, options):
                    save()
    print(save())
    progress(f"written to {out}")
    return not any(row.bad for section in sections for row in section.rows)


def sizes(text: str) -> list[int]:
    return [int(size) for size in text.split(",")]


def main(command: CommandLine) -> bool:
    option = command.option
    option("--members", [], "servers of each kind; may be repeated (default: 1, 3)", type=int)
    option("--frontends", 1, "zkd's front-ends")
    option("--tls", False, "all clients use TLS, each side with a certificate")
    open_loop = measuring.OPEN_TIMING
    option("--open-seconds", open_loop.seconds, "measured, in an open loop's round", type=positive)
    option("--floor", False, "instead: the cost of syncs, commits and wake-ups")
    option("--large", None, "instead: three members with this many znodes", type=int, metavar="N")
    option("--large-seconds", scenario.SECONDS, "of the gets of --large", type=positive)
    option("--disturbance", False, "instead: zkd's sets beside a flush, a snapshot, a listing")
    option("--growth", None, "instead: zkd with trees of these sizes", type=sizes, metavar="N,...")
    option("--bulk", None, "instead: create and delete this many znodes by multis", type=int)
    command.out("bench", "the directory of report.md and runs.json")
    options = parse_with_cases(command, targets.TARGETS, 9, Timing(1.5, 0.3))
    options.open_timing = Timing(options.open_seconds, min(open_loop.warmup, options.open_seconds))
    options.members = options.members or [1, 3]
    if min(options.frontends, *options.members) < 1:
        command.error("--members and --frontends must be at least 1")
    if options.large is not None and options.large < scenario.SMALL_KEYS:
        command.error(f"--large must be at least {scenario.SMALL_KEYS}")
    build()
    heading = f"{_machine()}. {time.strftime('%Y-%m-%d')}."
    if options.large:
        file = options.out / "large.md"
        print(report := scenario.measure(options.large, options.large_seconds, file, heading))
        return not report.has_failures
    if (other := _other_table(options)) is None:
        return _compare(options)
    name, table, bad = other
    write_report(options.out / f"{name}.md", f"{heading}\n\n{table}\n")
    return not bad


if __name__ == "__main__":
    run_program(main)
