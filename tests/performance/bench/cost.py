"""What a feature or a release costs: servers with and without it under the same load.

python -m tests.performance.bench.cost history --rounds 9
python -m tests.performance.bench.cost logins --python ../0.8.0/.venv/bin/python --members 3
python -m tests.performance.bench.cost release --python ../1.2.0/.venv/bin/python
"""

from __future__ import annotations

import http.client
import http.server
import os
import statistics
import sys
import threading
import time
from argparse import Namespace
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, nullcontext
from dataclasses import replace

from kazoo.client import KazooClient

from tests.harness.plugins import installed
from tests.harness.process_tree import descendants, title
from tests.harness.servers import free_port
from tests.harness.waiting import until
from tests.integration.logins.identity_provider import IdentityProvider
from tests.performance.bench import releases, servers
from tests.performance.bench.compare import Contender, Row, compare, parse_with_cases, print_tables
from tests.performance.bench.generator import BenchError, Case, Timing, build
from tests.performance.bench.settling import processor_s
from tests.runner import CommandLine, progress, run_program

# ---- The history and traces


class Accepting(http.server.BaseHTTPRequestHandler):
    """A collector of traces that does not read the spans."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        """Log nothing."""


def collector_settings(stack: ExitStack) -> dict[str, str]:
    """Start a collector of traces, and return the settings that send spans to it."""
    collector = stack.enter_context(http.server.HTTPServer(("127.0.0.1", 0), Accepting))
    threading.Thread(target=collector.serve_forever, daemon=True).start()
    stack.callback(collector.shutdown)
    return {"plugin.traces.otlp.endpoint": f"http://127.0.0.1:{collector.server_port}"}


def in_turn(options: Namespace, stack: ExitStack, variants: dict[str, dict[str, str]]) -> bool:
    """Compare servers with these settings, by name. The first server lacks the feature."""
    commands = [servers.zkd_command()] * options.members
    contenders = [
        stack.enter_context(servers.ensemble(name, commands, settings))
        for name, settings in variants.items()
    ]
    rows = compare(contenders, options.cases, options.timing, options.rounds, say=progress)
    return print_tables(rows, list(variants), options.timing)


def history(options: Namespace, stack: ExitStack) -> bool:
    """The recorder is up to two seconds behind the writes. The warm-up of each run is as long, so
    that a run pays for as much recording as it causes."""
    return in_turn(options, stack, {"off": {"history.retain": "off"}, "history": {}})


def traces(options: Namespace, stack: ExitStack) -> bool:
    endpoint = collector_settings(stack)
    variants = {f"rate {rate}": endpoint | {"trace.rate": rate} for rate in ("0", "10", "1000")}
    return in_turn(options, stack, variants)


# ---- Logins by plugins


def client(server: Contender, name: str, login: str, acl: str = "world:anyone") -> Contender:
    """The same servers for a client that logs in, and that has znodes of its own with this ACL."""
    return replace(server, name=name, options=("--root", f"/{name}", "--auth", login, "--acl", acl))


def pairs(stack: ExitStack, members: int, before: str | None) -> list[tuple[Contender, Contender]]:
    """Start the servers. The first of each pair is the reference."""
    from tests.integration.logins.slapd import Slapd  # only this feature needs python-ldap

    def start(name: str, command: list[str], settings: dict[str, str]) -> Contender:
        return stack.enter_context(servers.ensemble(name, [command] * members, settings))

    directory, provider = stack.enter_context(Slapd()), stack.enter_context(IdentityProvider())
    directory.add_user("app", "secret")
    directory.set_group("ops", "app")
    path = os.pathsep.join(str(installed(name)) for name in ("zkd-auth-ldap", "zkd-auth-oidc"))
    with_plugins = ["env", f"PYTHONPATH={path}", *servers.zkd_command()]
    plain = start("plain", servers.zkd_command(), {})
    plugins = start("plugins", with_plugins, directory.settings() | provider.settings())
    digest = client(plain, "digest-acl", "digest:app:secret", "auth:")
    token = provider.token("app", ["ops"], lasts_s=86400)
    compared = [
        (plain, client(plugins, "ldap-open", "ldap:app:secret")),
        (digest, client(plugins, "ldap-acl", "ldap:app:secret", "ldap:@ops")),
        (digest, client(plugins, "oidc-acl", f"oidc:{token}", "oidc:@ops")),
    ]
    if before:
        compared.insert(0, (start("before", servers.zkd_command(before), {}), plain))
    return compared


def together(pair: tuple[Contender, Contender], case: Case, timing: Timing, rounds: int) -> Row:
    """Run a case on both sides at once, `rounds` times. The sides take turns to start first."""
    row = Row(case, {one.name: [] for one in pair})

    def measure(one: Contender) -> None:
        row.runs[one.name].append(one.run(case, timing))

    with ThreadPoolExecutor(2) as threads:
        for number in range(rounds):
            list(threads.map(measure, reversed(pair) if number % 2 else pair))
    return row


def logins(options: Namespace, stack: ExitStack) -> bool:
    """Compare a plugin's login with an anonymous client on open znodes, and with a digest login on
    znodes that an ACL protects. The two sides of a pair run at the same time and share the cores,
    because runs in turn differ by more than the 10% that is to be measured."""
    right = True
    for pair in pairs(stack, options.members, options.python):
        rows = [together(pair, case, options.timing, options.rounds) for case in options.cases]
        right &= print_tables(rows, [side.name for side in pair], options.timing)
    return right


# ---- Monitoring

ROUTES = (("overview", "slow"), ("top",), ("sessions",))
"""The console's routes that are polled in each second, in rotation."""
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


def monitoring(options: Namespace, stack: ExitStack) -> bool:
    """Compare one server with and without a watcher, which scrapes each second as Prometheus does,
    and polls as five open pages of the console do. The watcher does not parse the answers. Rates
    vary by more than the cost, so the admin process's CPU time is printed too."""
    ports = free_port(), free_port()
    settings = {
        "admin.enableServer": "true",
        "admin.serverPort": str(ports[0]),
        "metricsProvider.className": "prometheus",
        "metricsProvider.httpHost": "127.0.0.1",
        "metricsProvider.httpPort": str(ports[1]),
    }
    server = stack.enter_context(servers.running("zkd", servers.zkd_command(), settings))
    until(lambda: get(ports[1], "/metrics") is None)  # the admin process starts last
    stack.enter_context(idle_watches(server.servers, options.watches))
    admin = next(pid for pid in descendants(int(server.pids)) if "admin" in title(pid))
    names, rows = ("alone", "watched"), []
    for case in options.cases:
        rows.append(row := Row(case, {name: [] for name in names}))
        shares: dict[str, list[float]] = {name: [] for name in names}
        for number in range(options.rounds):
            for name in names[:: -1 if number % 2 else 1]:
                used_s, began = processor_s(admin), time.monotonic()
                with watching(*ports) if name == "watched" else nullcontext():
                    row.runs[name].append(result := server.run(case, options.timing))
                shares[name].append((processor_s(admin) - used_s) / (time.monotonic() - began))
                progress(f"{case!s:26} {name:8} {result.ops_per_s:10.0f} ops/s")
        alone, watched = (1000 * statistics.median(shares[name]) for name in names)
        print(f"{case}: admin process {alone:.1f} ms/s alone, {watched:.1f} watched\n")
    return print_tables(rows, names, options.timing)


# ---- The command line

WRITES = ("set@64x1", "set@8x100", "create@64x1", "create@8x100", "set@64x1:1000")
FEATURES = {
    "history": (history, WRITES, 7, Timing(4.0, 2.0)),
    "traces": (traces, WRITES, 7, Timing(4.0, 2.0)),
    "logins": (logins, ("get@64x1:100:1000", "set@64x1:100:1000"), 9, Timing(2.0, 0.2)),
    "monitoring": (monitoring, ("get@64x1", "get@8x100", *WRITES[:2]), 7, Timing(4.0, 1.0)),
    "release": (releases.compare, releases.CASES, 2, Timing(10.0, 0.0)),
}
"""The measurement of each feature, with its default cases, rounds and timing."""


def main(command: CommandLine) -> bool:
    command.add_argument("feature", choices=FEATURES, help="must be the first argument")
    is_release = sys.argv[1:2] == ["release"]
    command.option(
        "--members", 3 if is_release else 1, "servers on each side, except for monitoring"
    )
    command.option("--python", None, "release, logins: the Python of an earlier zkd")
    command.option("--tested", None, "release: the Python of the later zkd (default: this one)")
    variable = {"metavar": "NAME=VALUE"}
    command.option("--env", [], "release: a variable for the earlier zkd", **variable)
    command.option("--tested-env", [], "release: a variable for the later zkd", **variable)
    command.option("--watches", 10_000, "monitoring: the watches of an idle client")
    _, *defaults = FEATURES.get("".join(sys.argv[1:2]), FEATURES["history"])
    options = parse_with_cases(command, *defaults, with_conditions=is_release)
    measure, *_ = FEATURES[options.feature]
    build()
    with ExitStack() as stack:
        return measure(options, stack)


if __name__ == "__main__":
    run_program(main)
