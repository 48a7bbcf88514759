"""`zkd ensemble install`: make a machine the member that a directory describes."""

from __future__ import annotations

from pathlib import Path

import click

from zkd.base.escape import printable
from zkd.cli import options
from zkd.ensemble.secured import installation


@click.command()
@click.argument("directory", type=click.Path(path_type=Path, file_okay=False, exists=True))
@click.option("--start", type=click.Choice(["systemd", "background", "no"]),
              help="How the server is started. [default: systemd for root on a machine with "
              "systemd, otherwise background]")  # fmt: skip
@options.empty("Move aside the data of another server. `zkd restore --undo` brings them back.")
@options.wait("How long the server may take to serve.", type=options.DURATION_OR_0, default="2m")
@options.as_json("Print a JSON object at the end.")
def install(directory: Path, start: str | None, empty: bool, wait: float, as_json: bool) -> None:
    """Install a member's DIRECTORY of `zkd ensemble create` on this machine, and start the server.

    When a quorum runs, the command also closes the root znode and creates the users' znodes. It can
    be repeated: it then installs new certificates and users, and keeps the data and zoo.cfg.
    """

    def say(text: str) -> None:
        click.echo(printable(text), err=as_json)

    installed = installation.install(directory, start, wait, say, empty=empty)
    say(f"Grade {installed.grade}")
    if as_json:
        options.print_json(installed)
