"""Compare zkd with experimental designs (zkd/base/designs.py) and without them.

Both servers are loaded at the same time, so that a slow second of the machine affects both.
The CPU time is comparable; the rate only shows each server's share of the machine.
`ZKD_DESIGNS=NAME,... make bench` compares the designs with Apache ZooKeeper.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from statistics import mean

import click

from tests.bench import rounds, servers
from tests.bench.generator import Timing, build, parse_case

UNREADABLE = {"batch-row", "value-file"}
"""The history cannot read their logs, so it is off on both sides."""
NO_HISTORY = {"history.retain": "0"}
MUCH_MEMORY = {"cache.bytes": "4GB", "snapCount": "10000000"}
SETTINGS = {
    "batch-row": NO_HISTORY | {"log.retain": "4000"},
    "value-file": NO_HISTORY,
    "no-tree": MUCH_MEMORY,
    "rare-flush": MUCH_MEMORY | {"flush.interval": "10s"},
    "no-metrics": NO_HISTORY | {"metrics.sampling": "false"},
}


def settings(designs: str) -> dict[str, str]:
    return {k: v for name in designs.split(",") for k, v in SETTINGS.get(name, {}).items()}


def compare(designs: str, members: int, text: str, count: int, seconds: float) -> str:
    case = parse_case(text)
    plain = NO_HISTORY if designs in UNREADABLE else {}
    command = ["env", f"ZKD_DESIGNS={designs}", *servers.zkd_command()]
    one = {"frontends": "1"}
    with (
        servers.ensemble("base", [servers.zkd_command()] * members, one | plain) as base,
        servers.ensemble(designs, [command] * members, one | settings(designs)) as other,
        ThreadPoolExecutor(2) as pool,
    ):
        for server in (base, other):
            rounds._populate(server, case)
        load = partial(rounds.one_round, case=case, timing=Timing(seconds, 0.1))
        pairs = [list(pool.map(load, (base, other))) for _ in range(count + 1)][1:]
    for ring in Path("/dev/shm").glob("zkd-design-*"):
        ring.unlink()
    if any(result.bad for pair in pairs for result in pair):
        return "invalid"
    cpu = [rounds.cpu_us(b) / rounds.cpu_us(a) for a, b in pairs]
    rate = [b.ops_per_s / a.ops_per_s for a, b in pairs]
    return " | ".join(f"{mean(r):.2f} ({min(r):.2f} to {max(r):.2f})" for r in (cpu, rate))


@click.command(help=__doc__)
@click.argument("designs", nargs=-1)
@click.option("--members", default=1)
@click.option("--case", default="set@64x1")
@click.option("--rounds", "count", default=10)
@click.option("--seconds", default=1.4)
def main(designs: tuple[str, ...], members: int, case: str, count: int, seconds: float) -> None:
    build()
    click.echo(f"{case} on {members}: design | CPU time per write | rate")
    for one in designs:
        click.echo(f"{one} | {compare(one, members, case, count, seconds)}")


if __name__ == "__main__":
    main()
