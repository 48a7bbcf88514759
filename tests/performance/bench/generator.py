"""The load generator from Python: build it, run one case against one server, read its answer.

A case is what is done (workload), by how many sessions (conns), each with how many requests
outstanding (depth), to how many znodes (keys) of how many bytes (size). Its text form is
WORKLOAD@CONNSxDEPTH[:SIZE[:KEYS]], as in `get@64x1`, `set@8x100:1024` or `get@64x1:1000:100000`.
The suffix `/5%` keeps that share of zkd's tree file out of the page cache, and `/30ms` is the
round trip between the members.
The workloads of applications take their depths and sizes from a recorded mix (mixes.py). The
workload `open` has no depth: it sends on a schedule (open_loop.h).
"""

from __future__ import annotations

import fcntl
import json
import re
import subprocess
import tempfile
from contextlib import AbstractContextManager
from dataclasses import dataclass, field, replace
from pathlib import Path
from subprocess import PIPE
from typing import Any

from tests.performance.bench import mixes
from tests.runner import CannotRun

FOLDER = Path(__file__).resolve().parent
BINARY = FOLDER / "zkbench"
ROOM_S = 400.0
"""How much longer than its measured time a run may take: set-up, clean-up, a slow machine."""
PAUSE_MAX_S = 600
"""The longest time for which a caller may hold up zkbench before or after its load."""
KEYS = 10_000
"""How many znodes a case has that names no number."""
OPEN = "open"
"""The workload of the open loop, at zkbench's default rates."""
IDLE = "idle"
"""The workload without a client. It is not zkbench's, and only `cost release` has it."""
REGISTRY = ("list", "relist", "get-ephemerals", "close")
"""The workloads whose znodes are the ephemeral children of one parent (recipes.h)."""
BY_CPU_TIME = (*REGISTRY, "lock", "connect-digest", "connect-sasl")
"""The workloads that are judged by CPU time, because the generator's checks can limit the rate."""
BY_ROUND_TRIPS = ("sync", "set-beside-syncs", "reconnect")
"""The workloads that are judged by their latency, if the members are apart."""


class BenchError(CannotRun):
    """A run could not be made; the text says why and what was tried."""


@dataclass(frozen=True, slots=True)
class Case:
    """One measurement; see the module's docstring."""

    workload: str
    conns: int = 8
    depth: int = 1
    size: int = 100
    keys: int = KEYS
    evicted_percent: int = 0
    apart_ms: int = 0

    def __str__(self) -> str:
        if self.workload in mixes.WORKLOADS:
            return f"{self.workload}, {self.conns} sessions"
        text = f"{self.workload} {self.conns}x{self.depth}, {self.size} B"
        text += f", {self.keys} znodes" * (self.keys != KEYS)
        return ", ".join([text, *self.conditions])

    @property
    def counts_round_trips(self) -> bool:
        return self.workload in BY_ROUND_TRIPS and self.apart_ms > 0

    @property
    def conditions(self) -> list[str]:
        """The suffixes in words."""
        words = {"% evicted": self.evicted_percent, " ms apart": self.apart_ms}
        return [f"{number}{unit}" for unit, number in words.items() if number]


@dataclass(frozen=True, slots=True)
class Timing:
    """How long a run is measured, and how long it runs unmeasured before; seconds."""

    seconds: float = 3.0
    warmup: float = 1.0


@dataclass(frozen=True, slots=True)
class Result:
    """What zkbench said. Latencies in microseconds, CPU in seconds, memory in KiB.

    `bad` counts wrong answers: a rate with bad above 0 is not a result. `generator_share` is the
    generator's own use of one core: near 1 it was the limit. The server's numbers are 0 where no
    pids were given.

    The `load` is the run with its unmeasured start, but without set-up and clean-up.
    `deferred_cpu_s` is the CPU time that the server used after the load. `thread_cpu_s` is the
    time of its busiest thread in the load and afterwards, and `compilers_cpu_s` is the time of a
    JVM's compilers.
    `snapshots` counts those that members of Apache ZooKeeper took in that time; rounds.py adds it.

    Only an open loop has `reads`, `writes` and the generator's own `delays`. Each has the keys
    `count`, `p50`, `p99`, `p99.9` and `maximum`.
    """

    ops: int
    ops_per_s: float
    p50_us: float
    p90_us: float
    p99_us: float
    p999_us: float
    max_us: float
    generator_share: float
    bad: int
    bad_kinds: dict[str, int] = field(default_factory=dict)
    mean_us: float = 0.0
    server_cpu_s: float = 0.0
    server_cpu_s_per_100k: float = 0.0
    server_rss_kb: int = 0
    server_pss_kb: int = 0
    load_s: float = 0.0
    load_ops: int = 0
    load_cpu_s: float = 0.0
    deferred_cpu_s: float = 0.0
    thread_cpu_s: float = 0.0
    thread_name: str = ""
    compilers_cpu_s: float = 0.0
    snapshots: int = 0
    reads: dict[str, float] = field(default_factory=dict)
    writes: dict[str, float] = field(default_factory=dict)
    delays: dict[str, float] = field(default_factory=dict)
    complaints: str = ""

    @classmethod
    def parse(cls, line: str, complaints: str = "") -> Result:
        """The result in one JSON line of zkbench; raises BenchError if it is not one."""
        try:
            values: dict[str, Any] = json.loads(line)
            known = {name: values[name] for name in cls.__dataclass_fields__ if name in values}
            return cls(**known, complaints=complaints)
        except (ValueError, TypeError) as e:
            raise BenchError(f"not an answer of zkbench ({e}): {line[:200]!r}") from None


def parse_case(text: str, *, size: int = 100, keys: int = KEYS) -> Case:
    """The case in its text form; raises ValueError."""
    form = r"([a-z-]+)(?:@(\d+)(?:x(\d+))?)?(?::(\d+)(?::(\d+))?)?(?:/(\d\d?)%)?(?:/(\d+)ms)?"
    match = re.fullmatch(form, text)
    if match is None:
        raise ValueError(f"a case is WORKLOAD@CONNSxDEPTH[:SIZE[:KEYS]][/N%][/Nms], not {text!r}")
    workload, conns, depth, length, count, evicted, apart = match.groups()
    numbers = int(conns or 8), int(depth or 1), int(length or size), int(count or keys)
    return Case(workload, *numbers, int(evicted or 0), int(apart or 0))


def build(program: str = "zkbench") -> Path:
    """Compile a program of the Makefile if it is missing or older than its source.

    Callers take turns, because the program cannot be executed while a linker writes it.
    """
    command = ["make", "-s", "-C", str(FOLDER), program]
    with (FOLDER / "Makefile").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode:
        raise BenchError(f"cannot build {program} (it needs make and a C compiler):\n{done.stderr}")
    return FOLDER / program


def run(
    servers: str,
    case: Case,
    timing: Timing,
    *,
    pids: str = "",
    options: tuple[str, ...] = (),
    around: AbstractContextManager[object] | None = None,
) -> Result:
    """Run one case against `servers` (HOST:PORT,...). Wrong answers are in the result, not raised;
    BenchError if there was no run.

    The context `around` is entered after the set-up, and left before the clean-up. The CPU time
    that the servers use while it is left counts as deferred.
    """
    if case.workload in mixes.WORKLOADS:
        with tempfile.NamedTemporaryFile(prefix="zkd-bench-script-") as file:
            Path(file.name).write_bytes(mixes.script(case.workload, case.conns))
            options = (*options, "--script", file.name, "--root", mixes.ROOT)
            script = replace(case, workload="script")
            return run(servers, script, timing, pids=pids, options=options, around=around)
    command = [
        str(BINARY), "--json", "--servers", servers, "--workload", case.workload,
        "--conns", str(case.conns), "--depth", str(case.depth), "--size", str(case.size),
        "--keys", str(case.keys), "--seconds", str(timing.seconds),
        "--warmup", str(timing.warmup), *options,
    ]  # fmt: skip
    if pids:
        command += ["--pids", pids]
    if around:  # a session sends no pings during a pause
        command += ["--pause", "--timeout", str(PAUSE_MAX_S * 1000)]
    with subprocess.Popen(command, stdin=PIPE, stdout=PIPE, stderr=PIPE, text=True) as process:
        try:
            if around and process.stdout.readline():
                with around:
                    print(file=process.stdin, flush=True)
                    process.stdout.readline()
            out, errors = process.communicate("\n", timing.seconds + timing.warmup + ROOM_S)
        except subprocess.TimeoutExpired:
            raise BenchError(f"{case} at {servers} did not end") from None
        finally:
            process.kill()
    if process.returncode not in (0, 1):
        raise BenchError(f"{case} at {servers}: {errors.strip()}")
    return Result.parse(out, errors.strip())
