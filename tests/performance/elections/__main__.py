"""Cause elections under writing clients, and count what the clients notice."""

from __future__ import annotations

import argparse
import random
import shutil
import sys
import traceback
from datetime import UTC, datetime
from pathlib import Path

from tests.harness.servers import folder_for
from tests.performance.elections.crowd import Shape
from tests.performance.elections.faults import KINDS
from tests.performance.elections.steady import steady
from tests.performance.elections.table import table
from tests.performance.elections.trial import ENSEMBLES, Round, is_possible, members_of, trial


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m tests.performance.elections",
        description=__doc__,
        formatter_class=argparse.ArgumentDefaultsHelpFormatter,
    )
    add = parser.add_argument
    add("--on", nargs="+", choices=ENSEMBLES, default=["zkd", "apache"], help="the ensembles")
    add("--kinds", nargs="+", choices=KINDS, default=list(KINDS), metavar="KIND", help="the faults")
    add("--rounds", type=int, default=13, help="rounds of each kind")
    add("--slow-rounds", type=int, default=3, help="limit for Apache ZooKeeper's freeze and cut")
    add("--clients", type=int, default=Shape.clients, help="at least 9")
    add("--pause", type=float, default=Shape.pause_s, help="seconds between a client's writes")
    add("--timeout", type=int, default=Shape.timeout_s, help="session timeout in seconds")
    add("--seed", type=int, default=1, help="chooses the order, moments and targets of the faults")
    add("--set", action="append", default=[], metavar="KEY=VALUE", help="a line of zoo.cfg")
    add("--steady", type=float, metavar="MINUTES", help="no faults: zkd under a full load")
    add("--output", type=Path, default=Path("build/elections"), help="for the table and the logs")
    options = parser.parse_args()
    if options.clients < 9:
        parser.error("--clients must be at least 9, for three libraries on three servers")
    if not all("=" in line for line in options.set):
        parser.error("--set takes KEY=VALUE")
    options.settings = dict(line.split("=", 1) for line in options.set)
    return options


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
            options.settings,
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
            print(line, file=sys.stderr)
            print(f"{began} {line}", *done.details, sep="\n", file=log)
        for complaint in running.members.complaints():
            print(complaint, file=sys.stderr)
    return ensemble == "apache" or not any(done.faults for _, done in rounds)


def keep_logs(directory: Path, target: Path) -> None:
    shutil.rmtree(target, ignore_errors=True)
    target.mkdir(parents=True)
    for log in directory.glob("*/log"):
        shutil.copy(log, target / f"{log.parent.name}.log")
    for log in directory.glob("*.log"):
        shutil.copy(log, target)
    print(f"The logs are in {target}.", file=sys.stderr)


def main() -> int:
    options = parse()
    if options.steady is not None:
        with folder_for("elections") as directory:
            try:
                with members_of(directory, "zkd", options.settings) as members:
                    elections, wrong = steady(members, options.steady)
            finally:
                keep_logs(directory, options.output / "steady")
        print(f"{elections} elections and {wrong} wrong answers in {options.steady:g} minutes")
        return int(bool(elections or wrong))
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
                keep_logs(directory, options.output / ensemble)
    text = table(results)
    (options.output / "results.md").write_text(text)
    print(text, end="")
    return int(not passed)


if __name__ == "__main__":
    sys.exit(main())
