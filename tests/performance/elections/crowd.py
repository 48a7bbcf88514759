"""The writing clients: one process with kazoo's, and one JVM with the Java and Curator clients.

Both programs read their clients from clients.txt, and take these commands:

    write             begin to write
    served SERVER...  wait until each client of these servers has succeeded with a new write
    rest              stop writing, and wait for all replies
    report            catch up, then write a `Report` for each client to report.json
"""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import astuple, dataclass
from pathlib import Path

from tests.compatibility.applications.programs import COMMANDS, Program, java
from tests.compatibility.clients.builds import CURATOR
from tests.harness.servers import ROOT
from tests.performance.elections.judge import Plan, Report

TOP = "/elections"
LIBRARIES = ("kazoo", "java", "curator")
BURST = 10
"""Every tenth client sends this number of writes at once, without waiting for earlier replies."""


@dataclass(frozen=True)
class Shape:
    clients: int = 200
    pause_s: float = 0.5
    """The time between two writes, or bursts, of one client."""
    timeout_s: int = 30

    def plans(self, servers: Sequence[str]) -> list[Plan]:
        """Each server gets clients of each library. Neighbors are on different servers."""
        paths = [f"{TOP}/{number}" for number in range(self.clients)] * 2
        plans = []
        for number in range(self.clients):
            library = LIBRARIES[number // 3 % 3]
            contender = number // 9 * 3 + number % 3
            latch = f"/latches/{contender // 2}" if library == "curator" else "-"
            server, burst = servers[number % len(servers)], 1 if number % 10 else BURST
            own, watched, persistent = paths[number : number + 3]
            plans.append(Plan(library, own, server, burst, watched, persistent, latch))
        return plans


def install() -> str:
    """The class path of the Java program."""
    return CURATOR.compiled(Path(__file__).with_name("Clients.java"), COMMANDS)


@dataclass(frozen=True)
class Crowd:
    programs: Sequence[Program]

    def tell(self, *words: str) -> None:
        """Give a command to both programs at the same time."""
        for program in self.programs:
            program.send(*words)
        for program in self.programs:
            program.answer(" ".join(words))

    def reports(self) -> dict[str, Report]:
        """Stop the writes. The result is what each client has seen since the last call."""
        self.tell("rest")
        self.tell("report")
        files = [json.loads((one.directory / "report.json").read_text()) for one in self.programs]
        return {path: Report(**fields) for file in files for path, fields in file.items()}


@contextmanager
def crowd(directory: Path, plans: Sequence[Plan], shape: Shape) -> Iterator[Crowd]:
    commands = {
        "kazoo": [sys.executable, "-m", "tests.performance.elections.kazoo_clients"],
        "java": java(
            install(), "Clients", flags=["-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]
        ),
    }
    with ExitStack() as stack:
        programs = []
        for name, command in commands.items():
            own = [plan for plan in plans if (plan.library == "kazoo") == (name == "kazoo")]
            (directory / name).mkdir()
            lines = "".join(" ".join(map(str, astuple(plan))) + "\n" for plan in own)
            (directory / name / "clients.txt").write_text(lines)
            whole = [*command, str(shape.timeout_s), str(shape.pause_s)]
            program = Program(directory / name, whole, {"PYTHONPATH": str(ROOT)}, answers=True)
            stack.callback(program.kill)
            program.start()
            programs.append(program)
        yield Crowd(programs)
