"""`zkd backup`: send a server's snapshots and transactions to a destination."""

from __future__ import annotations

import json
import os
from functools import partial

import click

from zkd.backup.job import BackupJob
from zkd.backup.rounds import Follower, Rounds, warnings_of
from zkd.backup.sending import Round, Sender
from zkd.base.escape import printable
from zkd.base.units import size
from zkd.cli import explain, options
from zkd.cli.backup.destination import with_job
from zkd.cli.progress import bar
from zkd.local.processes import committed_of, recent_callers
from zkd.snapshots.taking import NICENESS


@click.command()
@with_job
@click.option("--follow", is_flag=True, help="Continue with new transactions until it is stopped.")
@options.option(
    "--new-snapshot", "snapshot", old=["--snapshot"], is_flag=True,
    help="Send a new snapshot, even if none is due.",
)  # fmt: skip
@click.option("--start-over", is_flag=True, help="Accept a destination that was emptied.")
@click.option(
    "--take-over",
    is_flag=True,
    help="Make this server's state the last one, in place of another ensemble's or a copy's.",
)
@options.as_json("Print a JSON object for each round.")
def backup(
    job: BackupJob,
    follow: bool,
    snapshot: bool,
    start_over: bool,
    take_over: bool,
    as_json: bool,
) -> None:
    """Back up a running or stopped server to a folder, or by a command that takes a stream.

    The first backup sends a snapshot, later ones the new transactions, and a new snapshot when one
    is due. Files that the keys `backup.keep.*` do not keep are removed. The options for the
    destination take the place of the keys `backup.to`, `backup.put` and so on.

    With --follow it sends new transactions every second, and tries again after errors.
    """
    os.nice(NICENESS)
    job.prepare_writing(create=click.get_current_context().params["to"] is not None)
    config, warn = job.config, partial(click.echo, err=True)

    def report(done: Round, is_notable: bool) -> None:
        if done.size if as_json else is_notable:
            click.echo(described(job, done))

    described = _as_json if as_json else _as_text
    with bar(as_json or follow) as progress:
        asked = partial(committed_of, config), partial(recent_callers, config)
        sender = Sender(config, job.destination, *asked, progress)
        rounds = Rounds(job, sender, warn, snapshot, start_over, take_over)
        if follow:
            Follower(rounds, report, lambda e: warn(f"{explain(e)}\n  it is tried again")).run()
            return
        with rounds.locked():
            done = rounds.round(last=True)
    click.echo(described(job, done))
    if done.complete_ms is None:
        click.echo(
            "this member does not serve, or cannot be asked: its ensemble may have later "
            "transactions",
            err=True,
        )


def _as_json(job: BackupJob, done: Round) -> str:
    return json.dumps(
        {
            "destination": job.destination.store.where,
            "timeline": done.timeline,
            "zxid": f"0x{done.zxid:x}",
            "complete": done.complete_ms is not None,
            "snapshot": None if done.snapshot is None else done.snapshot.name,
            "gap": done.gap,
            "transactions": done.transactions,
            "bytes": done.size,
            "removed": done.removed,
            "seconds": round(done.seconds, 3),
            "warnings": warnings_of(done),
        }
    )


def _as_text(job: BackupJob, done: Round) -> str:
    snapshot = "" if done.snapshot is None else f"a snapshot at 0x{done.snapshot.zxid:x} and "
    removed = f"; removed {done.removed} old files" if done.removed else ""
    lines = [
        f"backed up to 0x{done.zxid:x} in {printable(job.destination.store.where)}",
        f"sent {snapshot}{done.transactions} transactions, {size(done.size)}, "
        f"{done.seconds:.2f} s{removed}",
    ]
    if done.gap:
        lines.append(
            "there is a gap before this snapshot; to avoid gaps, back up more often or raise "
            "history.retain"
        )
    return "\n".join([*lines, *(f"warning: {printable(one)}" for one in warnings_of(done))])
