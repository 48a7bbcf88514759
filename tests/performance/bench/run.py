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
from collections.abc import Iterator
from dataclasses import asdict, replace
from pathlib import Path

from tests.performance.bench import bulk, disturbance, floor, growth, servers, targets
from tests.performance.bench import rounds as measuring
from tests.performance.bench.compare import Contender, parse_with_cases
from tests.performance.bench.generator import Case, Timing, build, parse_case
from tests.performance.bench.large import scenario
from tests.performance.bench.rounds import Stage
from tests.performance.bench.targets import BASE, ZKD, Section
from tests.runner import CommandLine, positive, progress, run_program, write_report


@contextlib.contextmanager
def _both(section: Section, stage: Stage, options: Namespace) -> Iterator[list[Contender]]:
    """New servers of the reference and of zkd."""
    own = {"frontends": str(options.frontends)}
    with contextlib.ExitStack() as stack:
        stores = stack.enter_context(servers.tls_stores()) if options.tls else None
        sasl = stack.enter_context(servers.sasl_settings()) if stage.has_sasl else {}

        def start(name: str, command: list[str], settings: dict[str, str]) -> Contender:
            commands, settings = [command] * section.members, settings | sasl
            return stack.enter_context(
                servers.ensemble(name, commands, settings, tls=stores, distant=stage.is_distant)
            )

        if options.python:
            base = start(section.base, servers.zkd_command(options.python), own)
        else:
            base = start(section.base, servers.apache_command(jaas=sasl.get(servers.JAAS_FILE)), {})
        yield [base, start(ZKD, servers.zkd_command(), own)]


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


def _measure(section: Section, options: Namespace) -> Iterator[None]:
    """Fill a section; yields after each row."""
    plan = options.timing, options.rounds, progress, options.open_timing
    for stage, cases in measuring.stages(section.cases).items():
        with _both(section, stage, options) as both:
            jvms = None
            if not options.python and not all(case.counts_round_trips for case in cases):
                jvms = measuring.warm_jvm(both[0], section.members, cases)
                progress(f"{section.title}: new JVMs under mixed load: {jvms}")
            for row in measuring.rows(both, cases, *plan):
                section.rows.append(replace(row, jvms=jvms))
                for line in targets.lines(section, section.rows[-1]):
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


def cases_by_members(options: Namespace) -> dict[int, list[Case]]:
    """Without `--members`, five voters run only their own group."""
    if options.members or options.only == "five":
        return dict.fromkeys(options.members or [5], options.cases)
    five = {} if options.only or options.case else {5: list(map(parse_case, targets.FIVE))}
    return {1: options.cases, 3: options.cases} | five


def _compare(options: Namespace) -> bool:
    began, out = time.monotonic(), options.out
    base = targets.EARLIER if options.python else BASE
    sections = [
        Section(count, [c for c in cases if count > 1 or not c.apart_ms], base, not options.tls)
        for count, cases in cases_by_members(options).items()
    ]
    pythons = {ZKD: None} | ({base: options.python} if options.python else {})
    builds = [
        f"{name}: {servers.described(servers.zkd_command(one))}." for name, one in pythons.items()
    ]

    def save() -> str:
        method = (
            f"{_machine()}, {os.cpu_count()} CPUs. {time.strftime('%Y-%m-%d')}. "
            f"frontends={options.frontends}{', TLS' if options.tls else ''}. "
            f"{' '.join(builds)} {options.rounds} alternating rounds of {options.seconds:g} s. "
            f"{sum(len(section.rows) for section in sections)} of "
            f"{sum(len(section.cases) for section in sections)} rows in "
            f"{(time.monotonic() - began) / 60:.0f} minutes."
        )
        text = f"{method}\n\n{targets.report(sections)}\n"
        runs = json.dumps({"method": method, "sections": [asdict(s) for s in sections]}, indent=1)
        out.mkdir(parents=True, exist_ok=True)
        for name, content in (("report.md", text), ("runs.json", runs)):
            (out / "partial").write_text(content)
            (out / "partial").replace(out / name)
        return text

    for section in sections:
        for _ in _measure(section, options):
            save()
    print(save())
    progress(f"written to {out}")
    return not any(row.bad for section in sections for row in section.rows)


def sizes(text: str) -> list[int]:
    return [int(size) for size in text.split(",")]


def main(command: CommandLine) -> bool:
    option = command.option
    option("--members", [], "servers of each kind; may be repeated (default: 1, 3, 5)", type=int)
    option("--only", None, "one group of cases", choices=targets.GROUPS)
    option("--frontends", 1, "zkd's front-ends")
    option("--python", None, "compare with the zkd of this Python, not with Apache ZooKeeper")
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
    options = parse_with_cases(command, targets.TARGETS, 3, Timing(10.0, 0.0), with_conditions=True)
    options.open_timing = Timing(options.open_seconds, min(open_loop.warmup, options.open_seconds))
    if options.only:
        options.cases = list(map(parse_case, targets.GROUPS[options.only]))
    if min([options.frontends, *options.members]) < 1:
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
