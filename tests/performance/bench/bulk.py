"""Many znodes created and deleted by multis of 1,000, zkd beside Apache ZooKeeper.

Meanwhile another client reads and writes a few znodes of its own: one that imports or removes a
large tree must not hold up the others.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from tests.performance.bench import servers
from tests.performance.bench.compare import Contender
from tests.performance.bench.generator import BINARY, Case, Result, Timing, run
from tests.runner import markdown

BATCH = 1000
AHEAD = 8
"""So many multis the client sends before the first is answered."""
WORKLOADS = {"populate": "create", "cleanup": "delete"}
OTHER = ("--root", "/other", "--keys", "1000", "--conns", "1")
SLOWEST_P99_MS = 20.0
STOPPED_WITHIN_S = 30.0


@dataclass(frozen=True, slots=True)
class Bulk:
    """One bulk operation on one server, and what another client saw meanwhile."""

    server: str
    what: str
    done: Result
    other: Result


@contextmanager
def _beside(server: Contender) -> Iterator[list[Result]]:
    """Another client, a half of whose requests read; its result is there at the end."""
    command = [str(BINARY), "--json", "--servers", server.servers, *OTHER, "--workload", "mixed"]
    command += ["--reads", "0.5", "--no-setup", "--warmup", "0", "--seconds", "3600"]
    found: list[Result] = []
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as client:
        try:
            yield found
            client.terminate()
            out, err = client.communicate(timeout=STOPPED_WITHIN_S)
            found.append(Result.parse(out.decode(), err.decode()))
        finally:
            client.kill()


def measure(server: Contender, znodes: int) -> list[Bulk]:
    """Create so many, then delete them."""
    run(server.servers, Case("populate"), Timing(), options=OTHER)
    found = []
    options = ("--batch", str(BATCH), "--root", "/bulk", "--no-setup")
    for workload, what in WORKLOADS.items():
        case = Case(workload, 1, AHEAD, keys=znodes)
        with _beside(server) as other:
            done = server.run(case, Timing(), *options)
        found.append(Bulk(server.name, what, done, other[0]))
    return found


def misses(found: Sequence[Bulk], base: str) -> list[str]:
    """The targets that zkd has missed, a line each."""
    rates = {one.what: one.done.ops_per_s for one in found if one.server == base}
    missed = []
    for one in found:
        if one.server == base:
            continue
        if one.done.ops_per_s < rates[one.what]:
            missed.append(f"{one.what}: {one.done.ops_per_s / rates[one.what]:.2f} of the rate")
        if one.other.p99_us / 1000 > SLOWEST_P99_MS:
            missed.append(f"{one.what}: another client's p99 is {one.other.p99_us / 1000:.1f} ms")
    return missed


def table(found: Sequence[Bulk]) -> str:
    """A line for each operation and server."""
    head = ["", "server", "znodes/s", "another client's p50 ms", "p99 ms", "max ms", "memory MB"]
    lines = [
        [
            one.what,
            one.server,
            f"{one.done.ops_per_s:,.0f}",
            *(f"{us / 1000:.1f}" for us in (one.other.p50_us, one.other.p99_us, one.other.max_us)),
            str(one.done.server_rss_kb >> 10),
        ]
        for one in sorted(found, key=lambda one: list(WORKLOADS.values()).index(one.what))
    ]
    return markdown(head, lines)


def report(znodes: int, base: str) -> tuple[str, int]:
    """The table with the missed targets below, and the number of wrong answers. `base`: what
    Apache ZooKeeper is called."""
    found: list[Bulk] = []
    for name, command, settings in (
        (base, servers.apache_command(), {}),
        ("zkd", servers.zkd_command(), {"frontends": "1"}),
    ):
        with servers.running(name, command, settings) as server:
            found += measure(server, znodes)
    missed = misses(found, base)
    verdict = "\n".join(f"- missed: {line}" for line in missed) or "All targets are met."
    return f"{table(found)}\n\n{verdict}", sum(one.done.bad + one.other.bad for one in found)
