"""`zkd ensemble recover` and `fork`: start a new ensemble from the data of a stopped server."""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import click

from zkd import config as configuration
from zkd.base.escape import printable
from zkd.base.system import rights
from zkd.base.units import duration
from zkd.cli import options, terminal
from zkd.config import Config
from zkd.ops.archive.recording import seal_history
from zkd.ops.client.target import Target
from zkd.ops.ensemble import recovery
from zkd.ops.ensemble.recovery import Held, Losses
from zkd.ops.local.server_files import require_folders
from zkd.storage.snapshots.separation import fork as fork_data


@click.command()
@options.server(options.ANSWER_S)
@click.option(
    "--also", "others", multiple=True, metavar="PATH|HOST:PORT",
    help="Another surviving server: its dataDir, or its address if it is running. May be repeated.",
)  # fmt: skip
@options.plan("Show what may be lost; change nothing.", name="only_plan")
@options.keep_sessions()
@options.yes()
@options.as_json()
def recover(
    target: Target, others: Sequence[str], only_plan: bool, keep_sessions: bool, yes: bool,
    as_json: bool,
) -> None:  # fmt: skip
    """Start a new ensemble from one server after a majority is permanently lost.

    Run this on the server with the highest zxid. Stop that server first, and pass its CONFIG as
    SERVER. The command refuses if this server and the running members together form a majority. It
    checks that before and after the confirmation, and waits up to --timeout each time. It also
    refuses if a server that --also names has later transactions.

    Writes that the lost servers acknowledged after the time shown are lost. The ensemble gets a new
    ID and higher zxids, and all sessions are closed. The old configuration is kept next to the new
    one, with the suffix .before-recovery.
    """

    def agree(losses: Losses) -> None:
        if not as_json:
            _show(losses)
        if only_plan or losses.refused or yes:
            return
        mend = "add --yes if the other servers are permanently lost"
        options.confirm("Start a new ensemble with only this server?", mend)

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
    for reason in () if as_json else losses.refused:
        click.echo(terminal.with_code(f"refused: {reason}", reason.code), err=True)
    raise SystemExit(1 if losses.refused else 0)


@click.command()
@options.server()
@options.keep_sessions(
    "Keep the session key, so that clients of the original can move to the copy."
)
@options.as_json()
@rights.private()
def fork(target: Target, keep_sessions: bool, as_json: bool) -> None:
    """Turn a copy of a data directory into an independent ensemble.

    Run this before the copy is first started, and pass the copy's CONFIG as SERVER. If several
    copies are to form one ensemble, run it on each copy. The copy keeps its znodes, forgets the
    members of the original, and gets a new ensemble ID when it starts serving.

    With --keep-sessions, whoever can read the copy's files can compute the passwords of the
    original's sessions. Do not use that option for a test system.
    """
    server = _named_server(target)
    require_folders(server)
    seal_history(server)
    before = fork_data(server.data_dir, server.data_log_dir, keep_key=keep_sessions)
    members = sorted(server.listed.servers) if server.distributed else []
    report = {"data_dir": str(server.data_dir), "original": before.id, "members": members}
    unnamed = (
        "its original, which has no ensemble ID: do not list any server of the original in this "
        "configuration"
    )
    name = next(reversed(before.forked().copy_of), "")  # restored data has no ID of its own yet
    original = f"ensemble {name}" if name else unnamed
    separated = printable(f"{server.data_dir} is separated from {original}")
    role = f"with the servers {', '.join(map(str, members))}" if members else "standalone"
    renewed = f"it gets a new ensemble ID when it starts serving, {role}"
    options.print_result(as_json, report, separated, renewed)


def _named_server(target: Target) -> Config:
    """Return the configuration for a command that renews an ensemble, and so has no default."""
    if target.given is None:
        raise click.UsageError("specify the server's CONFIG: this command has no default server")
    return configuration.load(target.config_file, target.source[1])


def _show(losses: Losses) -> None:
    for held in losses.held:
        click.echo(printable(f"{held.place}: up to 0x{held.zxid:x}{_when(held)}"))
    gone = [str(sid) for sid in losses.others if sid not in losses.running]
    click.echo(f"servers that do not respond: {', '.join(gone) or 'none'}")
    own = losses.held[0]
    click.echo(f"may be lost: everything written after 0x{own.zxid:x}{_when(own)}")


def _when(held: Held) -> str:
    if held.time_s is None:
        return ""
    at = time.strftime("%Y-%m-%d %H:%M:%S UTC", time.gmtime(held.time_s))
    return f", written at {at}, {duration(max(0.0, time.time() - held.time_s) * 1000)} ago"


def _tell_next(losses: Losses, config: Path, backup: Path) -> None:
    lost = ", ".join(map(str, losses.others))
    for text in (
        f"server {losses.server} is now the only member; the old configuration is in {backup}",
        f"1. never start the other servers ({lost}) with their old configuration or data",
        f"2. start this server: zkd serve {config}, or its service",
        "3. add the other servers with empty data directories: give all servers the same server "
        "lines, or use `zkd ensemble add`, which requires reconfigEnabled=true",
    ):
        click.echo(printable(text))
