"""`zkd ensemble recover` and `fork`: the data of a stopped server begin a new ensemble."""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import click

from zkd import config as configuration
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.units import duration
from zkd.cli import options
from zkd.client.target import Target
from zkd.config import Config
from zkd.ensemble import recovery
from zkd.ensemble.losses import Held, Losses
from zkd.local.server_files import require_folders
from zkd.snapshots.origin import seal_history
from zkd.storage.separation import fork as fork_data
from zkd.system import rights


@click.command()
@options.server(options.ANSWER_S)
@click.option(
    "--also", "others", multiple=True, metavar="PATH|HOST:PORT",
    help="Another server that is left: its dataDir, or its address if it runs. May be repeated.",
)  # fmt: skip
@options.plan("Show what may be lost; change nothing.", name="only_plan")
@options.keep_sessions()
@options.yes()
@options.as_json()
def recover(
    target: Target, others: Sequence[str], only_plan: bool, keep_sessions: bool, yes: bool,
    as_json: bool,
) -> None:  # fmt: skip
    """Begin a new ensemble with one server, after a majority is lost for good.

    Run this on the server that has most, while it is stopped, with its CONFIG as SERVER. It is
    refused if the members that run are a majority together with this server, or if another one has
    later transactions. What the lost servers had acknowledged after the time that is shown is lost.
    The ensemble gets a new ID and higher zxids, and all sessions end.

    The old configuration stays beside the new one, with the ending .before-recovery.
    """

    def agree(losses: Losses) -> None:
        if not as_json:
            _show(losses)
        if only_plan or losses.refused or yes:
            return
        if not (sys.stdin.isatty() and sys.stderr.isatty()):
            mend = "add --yes if the others are lost"
            raise OperatorError("nothing was changed: this needs your agreement", "", mend)
        click.confirm("Begin a new ensemble with this server alone?", abort=True, err=True)

    server = _named_server(target)
    # The other members are asked by TLS if this one has no other port.
    access = target if server.listen_port == -1 else replace(target, given=None, log_dir=None)
    losses, backup = recovery.recover(
        server, others, access, agree, only_plan=only_plan, keep_sessions=keep_sessions
    )
    if as_json:
        options.print_json(losses.as_object() | ({"backup": str(backup)} if backup else {}))
    elif backup is not None:
        _tell_next(losses, target.config_file, backup)
    for text in () if as_json else losses.refused:
        click.echo(printable(f"refused: {text}"), err=True)
    raise SystemExit(1 if losses.refused else 0)


@click.command()
@options.server()
@options.as_json()
@rights.private()
def fork(target: Target, as_json: bool) -> None:
    """Make a copy of a data directory an ensemble of its own.

    Run this before the first start of the copy, with the copy's CONFIG as SERVER. If several copies
    are to form one ensemble, run it on each. The copy keeps its znodes, forgets the members of the
    original, and gets a new ensemble ID when it first serves.
    """
    server = _named_server(target)
    require_folders(server)
    seal_history(server)
    before = fork_data(server.data_dir, server.data_log_dir)
    members = sorted(server.listed.servers) if server.distributed else []
    found = {"data_dir": str(server.data_dir), "original": before.id, "members": members}
    unnamed = "its original, which has no ensemble ID: name no server of it in this configuration"
    name = next(reversed(before.forked().copy_of), "")  # restored data have no ID of their own yet
    original = f"ensemble {name}" if name else unnamed
    separated = printable(f"{server.data_dir} is separated from {original}")
    role = f"with the servers {', '.join(map(str, members))}" if members else "standalone"
    renewed = f"it gets a new ensemble ID when it first serves, {role}"
    options.print_result(as_json, found, separated, renewed)


def _named_server(target: Target) -> Config:
    """Return the configuration for a command that renews an ensemble, and so has no default."""
    if target.given is None:
        raise click.UsageError("give the server's CONFIG: this command has no default server")
    return configuration.load(target.config_file, target.source[1])


def _show(losses: Losses) -> None:
    for one in losses.held:
        click.echo(printable(f"{one.place}: up to 0x{one.zxid:x}{_when(one)}"))
    gone = [str(one) for one in losses.others if one not in losses.running]
    click.echo(f"servers that do not answer: {', '.join(gone) or 'none'}")
    own = losses.held[0]
    click.echo(f"may be lost: all that was written after 0x{own.zxid:x}{_when(own)}")


def _when(held: Held) -> str:
    if held.time_s is None:
        return ""
    at = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(held.time_s))
    return f", written at {at}, {duration(max(0.0, time.time() - held.time_s) * 1000)} ago"


def _tell_next(losses: Losses, config: Path, backup: Path) -> None:
    lost = ", ".join(map(str, losses.others))
    for text in (
        f"server {losses.server} is the only member now; the old configuration is in {backup}",
        f"1. never start the others ({lost}) again with their old configuration or data",
        f"2. start this server: zkd serve {config}, or its service",
        "3. add the others, empty, one at a time: see `zkd ensemble add --help`; this needs "
        "reconfigEnabled=true",
    ):
        click.echo(printable(text))
