"""What traces cost: the rate of one server at several values of trace.rate.

    python -m tests.bench.trace_cost --seconds 3 --rounds 5

The collector accepts every request without reading the spans.
"""

from __future__ import annotations

import http.server
import json
import statistics
import subprocess
import sys
import threading
from contextlib import ExitStack

import click

from zkd import testing

RATES = (0, 10, 1000)


class Accepting(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        """Log nothing."""


def operations_a_second(hosts: str, workload: str, seconds: int) -> float:
    command = [sys.executable, "-m", "zkd", "bench", hosts, "--json"]
    command += ["--workload", workload, "--seconds", str(seconds)]
    return float(json.loads(subprocess.check_output(command))["ops_per_s"])


@click.command()
@click.option("--seconds", default=3, help="Of each measurement.")
@click.option("--rounds", default=5, help="The median of so many is shown.")
def main(seconds: int, rounds: int) -> None:
    with ExitStack() as stack:
        collector = stack.enter_context(http.server.HTTPServer(("127.0.0.1", 0), Accepting))
        threading.Thread(target=collector.serve_forever, daemon=True).start()
        stack.callback(collector.shutdown)
        url = f"http://127.0.0.1:{collector.server_port}"
        settings = {"frontends": 1, "plugin.traces.otlp.endpoint": url}
        servers = [stack.enter_context(testing.server(settings | {"trace.rate": r})) for r in RATES]
        for workload in ("get", "set"):
            measured = [
                [operations_a_second(server.hosts, workload, seconds) for server in servers]
                for _ in range(rounds)
            ]
            medians = [statistics.median(column) for column in zip(*measured, strict=True)]
            for rate, median in zip(RATES, medians, strict=True):
                click.echo(
                    f"{workload} trace.rate={rate}: {median:,.0f}/s, {median / medians[0]:.2f}"
                )


if __name__ == "__main__":
    main()
