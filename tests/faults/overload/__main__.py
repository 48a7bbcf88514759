"""Plays scenes of overload and prints their table: docs/development/tests.md.

The exit status is 1 if a scene fails.
"""

from __future__ import annotations

import asyncio
import shutil
import tempfile
from pathlib import Path

import uvloop

from tests.faults.overload import backlogs
from tests.faults.overload.scenes import SCENES
from tests.faults.overload.stage import Row, Stage
from tests.performance.bench import generator
from tests.runner import CommandLine, positive, raise_open_file_limit, run_program

SCENE_WITHIN_S = 480


def _report(loop: asyncio.AbstractEventLoop, context: dict[str, object]) -> None:
    """uvloop would print a traceback for each TLS handshake that a client gives up."""
    if not isinstance(context.get("exception"), ConnectionResetError):
        loop.default_exception_handler(context)


async def _play(stage: Stage) -> None:
    asyncio.get_running_loop().set_exception_handler(_report)

    async def act() -> None:
        await stage.begin()
        await SCENES[stage.row.name](stage)
        await stage.check()

    acting = asyncio.create_task(act())
    try:
        async with asyncio.timeout(SCENE_WITHIN_S):
            while not acting.done():
                await asyncio.wait([acting], timeout=1)
                assert not any(one.oom_kills() for one in stage.budgets.values()), "ended early"
        acting.result()
    except (AssertionError, OSError, generator.BenchError) as error:
        stage.row.faults.append(" ".join(str(error).split()) or "it did not end in time")
    finally:
        stage.bystanders.ended = True
        stage.check_memory()


def play(name: str, scale: float, out: Path, *, tls: bool, apache: bool) -> Row:
    """Play one scene on a new ensemble, print its result, and keep the members' logs in `out`."""
    with tempfile.TemporaryDirectory(prefix="zkd-overload-") as folder:
        settings = backlogs.SETTINGS.get(name, {})
        stage = Stage(Row(name), scale, Path(folder) if tls else None, settings, apache=apache)
        with stage.running():
            uvloop.run(_play(stage))
            print(stage.row, *stage.notes, sep="\n    ", flush=True)
            (out / f"{name}-memory.txt").write_text("\n".join([*stage.notes, ""]))
            for sid, server in stage.ensemble.servers.items():
                shutil.copy(server.log, out / f"{name}-{sid}.log")
    return stage.row


def main(command: CommandLine) -> bool:
    command.option("--only", list(SCENES), "these scenes", nargs="+", choices=SCENES)
    command.option("--tls", False, "with TLS and logins")
    command.option("--backlogs", False, "only the scenes with a backlog of large values")
    command.option("--apache", False, "only the scenes of replication, under Apache ZooKeeper")
    command.option("--scale", 1.0, "of clients, data, processes and seconds", type=positive)
    command.out("overload")
    options = command.parse_args()
    allowed = backlogs.SCENES if options.backlogs else SCENES
    allowed = backlogs.REPLICATION if options.apache else allowed
    if not (names := [name for name in options.only if name in allowed]):
        command.error(f"--only must name one of {', '.join(allowed)}")
    if options.apache and options.tls:
        command.error("--apache cannot be combined with --tls")
    if options.scale > 5:
        command.error("--scale must be at most 5")
    if raise_open_file_limit() < (needed := round(10_000 * options.scale) + 500):
        command.error(f"{needed} open files are needed: raise `ulimit -Hn`, or lower --scale")
    options.out.mkdir(parents=True, exist_ok=True)
    generator.build()
    print(Row.HEAD, flush=True)
    rows = [
        play(name, options.scale, options.out, tls=options.tls, apache=options.apache)
        for name in names
    ]
    (options.out / "table.md").write_text("\n".join([Row.HEAD, *map(str, rows), ""]))
    return not any(row.faults for row in rows)


if __name__ == "__main__":
    run_program(main)
