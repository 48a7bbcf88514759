"""Runs the measurements of this package with zkd and Apache ZooKeeper, and prints a table.

A measurement is a module with these two names:

    async def measure(kind: str, scale: float) -> dict[str, float]
        The figures of one kind of server (ZKD, APACHE), by name. `scale` shortens the run.
    TARGETS: dict[str, tuple[str, Callable[[float, float], bool]]]
        For some figures, the target in words, and whether (zkd, Apache ZooKeeper) meet it.

The exit status is 1 if a target is missed. Targets are checked only if both kinds have run.
"""

from __future__ import annotations

import asyncio
from types import ModuleType

from tests.harness.ensemble import APACHE, ZKD
from tests.harness.network import missing
from tests.performance.regions import relays, traffic
from tests.runner import CommandLine, markdown, positive, run_program, table_row

KINDS = {"zkd": ZKD, "apache": APACHE}
MEASUREMENTS = {"relays": relays, "traffic": traffic}


def report(module: ModuleType, figures: dict[str, dict[str, float]]) -> bool:
    """Print the rows of one measurement; whether it has met its targets."""
    met = True
    for name in dict.fromkeys(name for one in figures.values() for name in one):
        pair = [figures.get(kind, {}).get(name) for kind in KINDS]
        verdict, holds = module.TARGETS.get(name, ("", None))
        if holds is not None and len(figures) == len(KINDS) and not holds(*pair):
            verdict, met = f"{verdict}: MISSED", False
        cells = ["" if figure is None else f"{round(figure, 2):g}" for figure in pair]
        print(table_row([name, *cells, verdict]), flush=True)
    return met


def main(command: CommandLine) -> bool:
    command.option("--only", [], "one measurement", choices=MEASUREMENTS)
    command.option("--kind", [], "one kind of server", choices=KINDS)
    command.option("--scale", 1.0, "a fraction of the full size", type=positive)
    options = command.parse_args()
    command.require(missing())
    print(markdown(["", "zkd", "Apache ZooKeeper", "target"], []), flush=True)
    met = True
    for module in map(MEASUREMENTS.get, options.only or MEASUREMENTS):
        figures = {
            kind: asyncio.run(module.measure(KINDS[kind], options.scale))
            for kind in options.kind or KINDS
        }
        met &= report(module, figures)
    return met


if __name__ == "__main__":
    run_program(main)
