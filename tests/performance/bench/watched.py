"""What an open console and a scrape each second cost: one server, with and without them in turn.

    python -m tests.performance.bench.watched --rounds 9

The watcher scrapes each second as Prometheus does, and asks as five open pages of the console do:
for the charts each second, and for overview, top lists, sessions and slow requests every third. It
runs on the same machine, but does not parse the answers. `--watches` adds a client with that many
watches. Rates vary by more than the cost, so the admin process's processor time is printed too.
"""

from __future__ import annotations

import http.client
import statistics
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, nullcontext

import click
from kazoo.client import KazooClient

from tests.harness.process_tree import descendants, title
from tests.harness.servers import free_port
from tests.performance.bench import compare, servers
from tests.performance.bench.generator import BenchError, Timing, build, parse_case, run

CASES = ("get@64x1", "get@8x100", "set@64x1", "set@8x100")
ROUTES = (("overview", "slow"), ("top",), ("sessions",))
"""Those of each second, in rotation."""
AS_PROMETHEUS = {"Accept": "application/openmetrics-text;version=1.0.0", "Accept-Encoding": "gzip"}


def get(port: int, path: str) -> None:
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=10)) as connection:
        connection.request("GET", path, headers=AS_PROMETHEUS if path == "/metrics" else {})
        answer = connection.getresponse()
        body = answer.read()
    if answer.status != 200:
        raise BenchError(f"{path}: {answer.status} {body[:200]!r}")


@contextmanager
def watching(admin_port: int, metrics_port: int) -> Iterator[None]:
    """Poll and scrape each second until the context ends. Raises BenchError for a bad answer."""
    ended = threading.Event()

    def poll() -> None:
        due = time.monotonic()
        while not ended.wait(max(0.0, due - time.monotonic())):
            due += 1
            get(metrics_port, "/metrics")
            series = f"series?since_ms={int(time.time() - 2) * 1000}"
            for route in (series, *ROUTES[int(due) % len(ROUTES)]):
                get(admin_port, f"/api/v1/{route}")

    with ThreadPoolExecutor(1) as thread:
        work = thread.submit(poll)
        try:
            yield
        finally:
            ended.set()
        work.result()


@contextmanager
def idle_watches(hosts: str, count: int) -> Iterator[None]:
    """A client that watches `count` missing znodes."""
    client = KazooClient(hosts, timeout=30)
    client.start()
    try:
        for asked in [client.exists_async(f"/idle-{n}", watch=print) for n in range(count)]:
            asked.get()
        yield
    finally:
        client.stop()
        client.close()


def processor_s(pid: int) -> float:
    """The processor time of all threads of a process, also of those that have ended."""
    return time.clock_gettime(~pid << 3 | 2)  # the clock of clock_getcpuclockid(3)


@click.command(help=__doc__.split("\n\n", 1)[0])
@click.option("--case", "cases", multiple=True, metavar="WORKLOAD@CONNSxDEPTH[:SIZE[:KEYS]]")
@click.option("--rounds", default=7, show_default=True)
@click.option("--seconds", default=4.0, show_default=True)
@click.option("--warmup", default=1.0, show_default=True)
@click.option("--watches", default=10_000, show_default=True)
def main(cases: tuple[str, ...], rounds: int, seconds: float, warmup: float, watches: int) -> None:
    build()
    began, timing = time.time(), Timing(seconds, warmup)
    ports = free_port(), free_port()
    settings = {
        "admin.enableServer": "true",
        "admin.serverPort": str(ports[0]),
        "metricsProvider.className": "prometheus",
        "metricsProvider.httpHost": "127.0.0.1",
        "metricsProvider.httpPort": str(ports[1]),
    }
    rows, notes = [], []
    with (
        servers.running("zkd", servers.zkd_command(), settings) as server,
        idle_watches(server.servers, watches),
    ):
        admin = next(pid for pid in descendants(int(server.pids)) if "admin" in title(pid))
        for case in map(parse_case, cases or CASES):
            row = compare.Row(case, {"alone": [], "watched": []})
            shares: dict[str, list[float]] = {name: [] for name in row.runs}
            for number in range(rounds):
                for name in ("alone", "watched")[:: -1 if number % 2 else 1]:
                    used_s, at = processor_s(admin), time.monotonic()
                    with watching(*ports) if name == "watched" else nullcontext():
                        result = run(server.servers, case, timing, pids=server.pids)
                    shares[name].append((processor_s(admin) - used_s) / (time.monotonic() - at))
                    row.runs[name].append(result)
                    click.echo(f"{case!s:26} {name:8} {result.ops_per_s:10.0f} ops/s", err=True)
            rows.append(row)
            alone, watched = (1000 * statistics.median(found) for found in shares.values())
            notes.append(f"{case}: admin process {alone:.1f} ms/s alone, {watched:.1f} watched")
    click.echo("\n\n".join((compare.table(rows, "alone", "watched"), *notes, "")))
    click.echo(compare.footer(timing, rounds, began))
    sys.exit(1 if any(row.bad for row in rows) else 0)


if __name__ == "__main__":
    main()
