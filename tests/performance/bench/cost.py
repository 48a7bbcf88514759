"""What a feature costs: servers that differ in one setting, run by run in turn.

    python -m tests.performance.bench.cost history --rounds 9
    python -m tests.performance.bench.cost traces --case get@64x1

The history's recorder is up to two seconds behind the writes. The warm-up of each run is longer, so
that a run pays for as much recording as it causes. The collector of traces accepts every request
without reading the spans.
"""

from __future__ import annotations

import http.server
import sys
import threading
import time
from contextlib import ExitStack

import click

from tests.performance.bench import compare, servers
from tests.performance.bench.generator import Timing, build, parse_case

CASES = ("set@64x1", "set@8x100", "create@64x1", "create@8x100", "set@64x1:1000")


class Accepting(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        """Log nothing."""


def variants(feature: str, stack: ExitStack) -> dict[str, dict[str, str]]:
    """The settings of each server by its name. The first server lacks the feature."""
    if feature == "history":
        return {"off": {"history.retain": "off"}, "history": {}}
    collector = stack.enter_context(http.server.HTTPServer(("127.0.0.1", 0), Accepting))
    threading.Thread(target=collector.serve_forever, daemon=True).start()
    stack.callback(collector.shutdown)
    endpoint = {"plugin.traces.otlp.endpoint": f"http://127.0.0.1:{collector.server_port}"}
    return {f"rate {rate}": endpoint | {"trace.rate": rate} for rate in ("0", "10", "1000")}


@click.command(help=__doc__.split("\n\n", 1)[0])
@click.argument("feature", type=click.Choice(["history", "traces"]))
@click.option("--case", "cases", multiple=True, metavar="WORKLOAD@CONNSxDEPTH[:SIZE[:KEYS]]")
@click.option("--members", default=1, show_default=True)
@click.option("--rounds", default=7, show_default=True)
@click.option("--seconds", default=4.0, show_default=True)
@click.option("--warmup", default=2.0, show_default=True)
def main(
    feature: str, cases: tuple[str, ...], members: int, rounds: int, seconds: float, warmup: float
) -> None:
    build()
    began, timing = time.time(), Timing(seconds, warmup)
    commands = [servers.zkd_command()] * members
    with ExitStack() as stack:
        off, *others = (
            stack.enter_context(servers.ensemble(name, commands, settings))
            for name, settings in variants(feature, stack).items()
        )
        wanted = map(parse_case, cases or CASES)
        rows = compare.compare(
            [off, *others], wanted, timing, rounds, say=lambda s: click.echo(s, err=True)
        )
    for on in others:
        click.echo(compare.table(rows, off.name, on.name) + "\n")
    click.echo(compare.footer(timing, rounds, began))
    sys.exit(1 if any(row.bad for row in rows) else 0)


if __name__ == "__main__":
    main()
