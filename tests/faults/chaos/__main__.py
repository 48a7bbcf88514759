"""Crashes: 50 kills of each process of one server, all fail points, all stalls.

    python -m tests.faults.chaos --only storage --rounds 5 --seed 7

A run that finds a fault names its seed, and keeps its history and the server's log in --out.
"""

from __future__ import annotations

import asyncio
import shutil
import time
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path

from tests.faults.chaos import points, stalls
from tests.faults.chaos.checker import Violation
from tests.faults.chaos.harness import (
    Bounds,
    Fault,
    Freeze,
    Kill,
    KillAll,
    KillSupervisor,
    Outcome,
    start_and_run,
)
from tests.faults.chaos.load import Shape
from tests.harness.apache import Apache
from tests.harness.servers import Server, folder_for
from tests.runner import CommandLine, run_program

TARGETS = ("frontend 1", "frontend 2", "peer", "storage", "admin", "supervisor", "all", "mixed")
BATCH = 25
"""So many faults in one history; then a new server and the next seed."""
HITS = (1, 2, 7, 40, 200)
STALL_S = 10.0
Scenario = Callable[[Server], Coroutine[None, None, Outcome]]


class Runner:
    """Runs scenarios on fresh servers and keeps what went wrong."""

    def __init__(self, out: Path) -> None:
        self.out = out
        self.failed: list[str] = []

    def one(self, title: str, make: Callable[..., Server], scenario: Scenario) -> None:
        began = time.monotonic()
        with folder_for("chaos") as folder:
            server = make(folder=folder)
            try:
                outcome = asyncio.run(scenario(server))
            finally:
                server.stop()
            took, verdict = time.monotonic() - began, "FAIL" if outcome.violations else "ok"
            print(f"{verdict:4} {title}: {outcome.summary()}, {took:.0f} s", flush=True)
            if outcome.violations:
                print(outcome.report())
                self.failed.append(title)
                self._keep(title, server, outcome)

    def _keep(self, title: str, server: Server, outcome: Outcome) -> None:
        self.out.mkdir(parents=True, exist_ok=True)
        stem = f"{title.replace(' ', '-')}-seed-{outcome.seed}"
        outcome.save(self.out / f"{stem}.jsonl")
        if server.log.exists():
            shutil.copy(server.log, self.out / f"{stem}.log")


def _fault(target: str, index: int) -> Fault:
    if target == "mixed":
        target = TARGETS[index % (len(TARGETS) - 1)]
    if target == "all":
        return KillAll()
    return KillSupervisor() if target == "supervisor" else Kill(target)


def kills(runner: Runner, target: str, rounds: int, seed: int) -> None:
    """Kill a target `rounds` times, in batches."""
    for first in range(0, rounds, BATCH):
        faults = [_fault(target, i) for i in range(first, min(first + BATCH, rounds))]
        scenario = partial(start_and_run, faults=faults, seed=seed + first // BATCH)
        runner.one(f"kill {target}", Server, scenario)


def stalled(runner: Runner, seed: int) -> None:
    """Stop the whole server, storage and the peer beyond the session timeout; then a front-end."""
    for name in ("", "storage", "peer"):
        faults = [Freeze(name, STALL_S)]
        scenario = partial(start_and_run, faults=faults, seed=seed, shape=Shape(timeout_ms=4000))
        runner.one(f"stop {name or 'everything'}", Server, scenario)

    async def front_end(server: Server) -> Outcome:
        server.spawn()
        await server.ready()
        stall = await stalls.front_end_stopped(
            server, seed=seed, seconds=STALL_S, timeout_ms=20_000
        )
        latencies = f"before {stall.before}, meanwhile {stall.meanwhile}"
        print(f"     writes over the other: {latencies}")
        if stall.meanwhile.p99 > max(2 * stall.before.p99, 0.05):
            stall.outcome.violations.append(Violation("harness", latencies, 0))
        return stall.outcome

    runner.one("stop a front-end", partial(Server, {"maxSessionTimeout": "20000"}), front_end)


def fail_points(runner: Runner, seed: int, only: str) -> None:
    """A death at every fail point, at several of its hits."""
    for name in points.names():
        if only not in ("points", name):
            continue
        deaths = 0
        for hit in HITS:

            async def scenario(server: Server, name: str = name, hit: int = hit) -> Outcome:
                nonlocal deaths
                found = await points.kill_at(server, name, hit, seed=seed)
                deaths += found.deaths
                return found.outcome

            runner.one(f"{name} hit {hit}", partial(Server, points.SETTINGS), scenario)
        if not deaths:
            print(f"FAIL {name}: nothing died there")
            runner.failed.append(name)


def apache(runner: Runner, rounds: int, seed: int) -> None:
    """Run the harness on Apache ZooKeeper, as a check of the harness."""
    bounds = Bounds(reconnect_s=12, answer_s=20)
    scenario = partial(start_and_run, faults=[KillAll()] * rounds, seed=seed, bounds=bounds)
    runner.one("kill apache", Apache, scenario)


def main(command: CommandLine) -> bool:
    command.option("--rounds", 50, "kills of each process")
    command.option("--seed", 1, "the first seed")
    command.option("--only", None, "a process, all, mixed, stalls, points, or one fail point")
    command.option("--server", "zkd", "the kind of server", choices=("zkd", "apache"))
    command.out("crashes", "the directory of the histories and logs of failed runs")
    options = command.parse_args()
    runner, only, seed = Runner(options.out), options.only, options.seed
    if options.server == "apache":
        apache(runner, options.rounds, seed)
    else:
        command.check_names([only] if only else [], [*TARGETS, "stalls", "points", *points.names()])
        for target in TARGETS:
            if only in (None, target):
                kills(runner, target, options.rounds, seed)
        if only in (None, "stalls"):
            stalled(runner, seed)
        if only in (None, "points") or "." in only:
            fail_points(runner, seed, only or "points")
    print(f"failed: {', '.join(runner.failed) or 'nothing'}")
    return not runner.failed


if __name__ == "__main__":
    run_program(main)
