"""What recording the history costs: two servers, one with history.retain=off, run by run in turn.

    python -m tests.bench.history --rounds 9

The recorder is up to two seconds behind the writes. The warm-up of each run is longer, so that a
run pays for as much recording as it causes.
"""

from __future__ import annotations

import sys
import time

import click

from tests.bench import compare, servers
from tests.bench.generator import Timing, build, parse_case

CASES = ("set@64x1", "set@8x100", "create@64x1", "create@8x100", "set@64x1:1000")


@click.command(help=__doc__.split("\n\n", 1)[0])
@click.option("--case", "cases", multiple=True, metavar="WORKLOAD@CONNSxDEPTH[:SIZE[:KEYS]]")
@click.option("--members", default=1, show_default=True)
@click.option("--rounds", default=7, show_default=True)
@click.option("--seconds", default=4.0, show_default=True)
@click.option("--warmup", default=2.0, show_default=True)
def main(cases: tuple[str, ...], members: int, rounds: int, seconds: float, warmup: float) -> None:
    build()
    began, timing = time.time(), Timing(seconds, warmup)
    commands = [servers.zkd_command()] * members
    with (
        servers.ensemble("off", commands, {"history.retain": "off"}) as off,
        servers.ensemble("history", commands) as on,
    ):
        wanted = map(parse_case, cases or CASES)
        rows = compare.compare(
            [off, on], wanted, timing, rounds, say=lambda s: click.echo(s, err=True)
        )
    click.echo(compare.table(rows, off.name, on.name) + "\n")
    click.echo(compare.footer(timing, rounds, began))
    sys.exit(1 if any(row.bad for row in rows) else 0)


if __name__ == "__main__":
    main()
