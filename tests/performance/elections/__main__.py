"""Cause elections under writing clients, and count what the clients notice."""

from __future__ import annotations

import argparse
import itertools
import os
import random
import sys
import time
import traceback
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path

from tests.compatibility.applications.programs import Program
from tests.compatibility.applications.stage import Members
from tests.harness.servers import folder_for
from tests.performance.bench import generator
from tests.performance.elections.crowd import Shape
from tests.performance.elections.faults import KINDS
from tests.performance.elections.trial import (
    ENSEMBLES,
    Round,
    epoch,
    is_possible,
    members_of,
    table,
    trial,
)
from tests.runner import CommandLine, keep_logs, positive, progress, run_program, write_report

CASES = ("set@64x16", "create@64x16", "get@64x16", "set@8x8:100000:100")
CASE_S = 30.0


def steady(members: Members, minutes: float) -> tuple[int, int]:
    """Put a full load on a busy machine. Return the numbers of elections and of wrong answers,
    which include closed connections."""
    generator.build()
    first, wrong = epoch(members), 0
    end = time.monotonic() + 60 * minutes
    timing = generator.Timing(min(CASE_S, 60 * minutes / len(CASES)), warmup=0)
    with ExitStack() as stack:
        for _ in os.sched_getaffinity(0):
            busy = Program(members.folder, [sys.executable, "-c", "while True: pass"])
            stack.callback(busy.kill)
            busy.start()
        for case in map(generator.parse_case, itertools.cycle(CASES)):
            result = generator.run(members.connect_string, case, timing)
            wrong += result.bad
            elections = epoch(members) - first
            progress(
                f"{case}: {result.ops_per_s:,.0f}/s, longest wait {result.max_us / 1e6:.2f} s, "
                f"{result.bad} wrong answers, {elections} elections so far"
            )
            if time.monotonic() > end:
                break
    return elections, wrong


def schedule(options: argparse.Namespace, ensemble: str) -> list[str]:
    names = []
    for name in options.kinds:
        slow = KINDS[name].waits_sync_limit and ensemble != "zkd"
        rounds = min(options.rounds, options.slow_rounds) if slow else options.rounds
        names += [name] * rounds * is_possible(KINDS[name], ensemble)
    random.Random(options.seed).shuffle(names)
    return names


def play(
    options: argparse.Namespace, ensemble: str, directory: Path, rounds: list[tuple[str, Round]]
) -> bool:
    """Append each round to `rounds`. The result is whether zkd has passed."""
    names = schedule(options, ensemble)
    shape = Shape(options.clients, options.pause, options.timeout)
    with (
        trial(
            directory,
            ensemble,
            shape,
            dict(options.set),
            seed=options.seed,
            namespaces="cut" in names,
        ) as running,
        (directory / "rounds.log").open("w") as log,
    ):
        for number, name in enumerate(names, 1):
            began = f"{datetime.now(UTC):%T} {ensemble} {number}/{len(names)} {name}:"
            print(began, end=" ", file=sys.stderr, flush=True)
            done = running.play(KINDS[name])
            rounds.append((name, done))
            line = f"{done.elections} elections, longest wait {done.wait_s:.3f} s"
            line += "".join(f", {count} {fault.lower()}" for fault, count in done.faults.items())
            progress(line)
            print(f"{began} {line}", *done.details, sep="\n", file=log)
        for complaint in running.members.complaints():
            progress(complaint)
    return ensemble == "apache" or not any(done.faults for _, done in rounds)


def main(command: CommandLine) -> bool:
    option = command.option
    option("--on", ["zkd", "apache"], "default: zkd apache", nargs="+", choices=ENSEMBLES)
    option("--kinds", list(KINDS), " ".join(KINDS), nargs="+", choices=KINDS, metavar="KIND")
    option("--rounds", 13, "rounds of each kind")
    option("--slow-rounds", 3, "the limit for Apache ZooKeeper's freeze and cut")
    option("--clients", Shape.clients, "at least 9")
    option("--pause", Shape.pause_s, "seconds between a client's writes")
    option("--timeout", Shape.timeout_s, "the session timeout in seconds")
    option("--seed", 1, "chooses the order, moments and targets of the faults")
    option("--steady", None, "no faults: zkd under a full load", type=positive, metavar="MINUTES")
    command.settings()
    command.out("elections")
    options = command.parse_args()
    if options.clients < 9:
        command.error("--clients must be at least 9, for three libraries on three servers")
    if options.steady is not None:
        with folder_for("elections") as directory:
            try:
                with members_of(directory, "zkd", dict(options.set)) as members:
                    elections, wrong = steady(members, options.steady)
            finally:
                keep_logs(directory, options.out / "steady")
        print(f"{elections} elections and {wrong} wrong answers in {options.steady:g} minutes")
        return not (elections or wrong)
    results: dict[str, list[tuple[str, Round]]] = {ensemble: [] for ensemble in options.on}
    passed = True
    for ensemble, rounds in results.items():
        with folder_for("elections") as directory:
            try:
                passed &= play(options, ensemble, directory, rounds)
            except Exception:  # noqa: BLE001 - the rounds before a failure are still shown
                traceback.print_exc()
                passed = False
            finally:
                keep_logs(directory, options.out / ensemble)
    write_report(options.out / "results.md", table(results))
    return passed


if __name__ == "__main__":
    run_program(main)
