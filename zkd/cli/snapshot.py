"""`zkd snapshot`: keep a whole tree in one file, from a running or a stopped server.

It works in a process of its own with a low priority; what was acknowledged before it began is in
the file. All else is in zkd/snapshots/taking.py.
"""

from __future__ import annotations

import contextlib
import json
import logging
import os
import time
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final

import click
from rich.console import Console
from rich.progress import Progress

from zkd import config as configuration
from zkd.cli.default_server import default_config, profile_option
from zkd.cli.files import folders_of
from zkd.config import Config
from zkd.config.derived import rank_among_members
from zkd.local.processes import committed_of
from zkd.snapshots.taking import DEFAULT_FORMAT, FOLDER, take
from zkd.storage.stagger import wait_for_slot

NICENESS: Final = 10


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("file", metavar="[CONFIG]", required=False, type=click.Path(path_type=Path))
@click.option("--data", type=click.Path(path_type=Path), help="The server's dataDir.")
@profile_option
@click.option(
    "--format",
    "name",
    default=DEFAULT_FORMAT,
    show_default=True,
    help="Format of the file: zkd, or the name of a plugin such as apache.",
)
@click.option(
    "--output",
    type=click.Path(path_type=Path),
    help=f"The file to write; by default one in dataDir/{FOLDER}.",
)
@click.option(
    "--scheduled",
    is_flag=True,
    help="For cron and timers: remove old snapshots, and allow this one to be removed later.",
)
@click.option(
    "--set", "settings", multiple=True, metavar="KEY=VALUE", help="A setting that overrides CONFIG."
)
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def snapshot(
    file: Path | None,
    data: Path | None,
    name: str,
    output: Path | None,
    scheduled: bool,
    settings: Sequence[str],
    as_json: bool,
) -> None:
    """Take a snapshot of the tree of a running or stopped server.

    The server is given by CONFIG or --data, or it is the default server.
    A snapshot taken by hand removes no other
    one, and is kept for snapshot.keep.manual. With --scheduled a member of an ensemble first waits
    for its slot (snapshot.slot), so that the members do not take theirs at the same moment.

    `zkd snapshot dump` and `zkd snapshot compare` show what is in snapshots. To use a configuration
    file that is named `dump` or `compare`, run this in its folder.
    """
    config = _config(file, data, settings)
    logging.getLogger("zkd.plugins").addHandler(logging.NullHandler())  # _format says it
    os.nice(NICENESS)
    scheduled = scheduled or _is_unit()
    if scheduled:
        _wait_for_slot(config)
    with _progress(as_json) as progress:
        taken = take(
            config,
            name,
            output,
            committed=committed_of(config),
            by_hand=not scheduled,
            scheduled=scheduled,
            progress=progress,
        )
    if as_json:
        click.echo(json.dumps(taken.as_object()))
        return
    done = "wrote" if taken.fresh else "already exists:"
    click.echo(f"{done} {taken.path}")
    click.echo(
        f"{taken.nodes} znodes at 0x{taken.zxid:x}, {taken.size} bytes, {taken.seconds:.2f} s"
    )
    for path in taken.removed:
        click.echo(f"removed {path}")


def _wait_for_slot(config: Config) -> None:
    """Sleep until this member's slot. Only a terminal gets a note: cron would send it by mail."""
    wait_s = wait_for_slot(*rank_among_members(config), config.snapshot_slot / 1000, time.time())
    if wait_s and os.isatty(2):
        click.echo(f"waiting {wait_s:.0f} s for this member's slot (snapshot.slot)", err=True)
    time.sleep(wait_s)


def _is_unit() -> bool:
    """Whether systemd has started this very process, as a timer's unit without --scheduled does."""
    return os.environ.get("SYSTEMD_EXEC_PID") == str(os.getpid())


def _config(file: Path | None, data: Path | None, settings: Sequence[str]) -> Config:
    overrides: dict[str, str] = {}
    for pair in settings:
        key, equals, value = pair.partition("=")
        if not equals or not key.strip():
            raise click.BadParameter(f"'{pair}' is not KEY=VALUE", param_hint="--set")
        overrides[key.strip()] = value.strip()
    if data is not None:
        if file is not None:
            raise click.UsageError("give CONFIG or --data, not both")
        overrides |= folders_of(data)
    if file is None and "dataDir" not in overrides:
        file = default_config()
    return configuration.load(file, overrides)


@contextlib.contextmanager
def _progress(quiet: bool) -> Iterator[Any]:
    """A progress bar on a terminal's standard error."""
    console = Console(stderr=True)
    if quiet or not console.is_terminal:
        yield lambda done, total: None
        return
    with Progress(console=console, transient=True) as bar:
        task = bar.add_task("znodes", total=None)
        yield lambda done, total: bar.update(task, completed=done, total=total)
