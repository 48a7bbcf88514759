"""Runs the measurements of this package with zkd and Apache ZooKeeper, and prints a table.

A measurement is a module with these two names:

    async def measure(kind: str, scale: float) -> dict[str, float]
        The figures of one kind of server (ZKD, APACHE), by name. `scale` shortens the run.
    TARGETS: dict[str, tuple[str, Callable[[float, float], bool]]]
        For some figures, the target in words, and whether (zkd, Apache ZooKeeper) meet it.

The exit status is 1 if a target is missed. Targets are checked only if both kinds have run.
"""

from __future__ import annotations

import argparse
import asyncio
import importlib
import pkgutil
import sys
from pathlib import Path
from types import ModuleType

from tests.harness.ensemble import APACHE, ZKD
from tests.harness.network import missing

KINDS = {"zkd": ZKD, "apache": APACHE}


def measurements() -> dict[str, ModuleType]:
    """The modules of this package that have a function `measure`."""
    names = [found.name for found in pkgutil.iter_modules([str(Path(__file__).parent)])]
    modules = {
        name: importlib.import_module(f"tests.performance.regions.{name}")
        for name in names
        if not name.startswith(("_", "test_"))
    }
    return {name: module for name, module in modules.items() if hasattr(module, "measure")}


def report(module: ModuleType, figures: dict[str, dict[str, float]]) -> bool:
    """Print the rows of one measurement; whether it has met its targets."""
    met = True
    for name in dict.fromkeys(name for one in figures.values() for name in one):
        pair = [figures.get(kind, {}).get(name) for kind in KINDS]
        verdict, holds = module.TARGETS.get(name, ("", None))
        if holds is not None and len(figures) == len(KINDS) and not holds(*pair):
            verdict, met = f"{verdict}: MISSED", False
        cells = ["" if figure is None else f"{round(figure, 2):g}" for figure in pair]
        print(f"| {name} | {' | '.join(cells)} | {verdict} |", flush=True)
    return met


def main() -> int:
    modules = measurements()
    parser = argparse.ArgumentParser(prog="python -m tests.performance.regions")
    parser.add_argument("--only", action="append", choices=list(modules), help="one measurement")
    parser.add_argument("--kind", action="append", choices=list(KINDS), help="one kind of server")
    parser.add_argument("--scale", type=float, default=1.0, help="a fraction of the full size")
    options = parser.parse_args()
    if reason := missing():
        parser.error(reason)
    print("| | zkd | Apache ZooKeeper | target |\n|---|---:|---:|---|", flush=True)
    met = True
    for name in options.only or modules:
        figures = {
            kind: asyncio.run(modules[name].measure(KINDS[kind], options.scale))
            for kind in options.kind or KINDS
        }
        met &= report(modules[name], figures)
    return 0 if met else 1


if __name__ == "__main__":
    sys.exit(main())
