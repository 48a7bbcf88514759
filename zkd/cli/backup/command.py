"""`zkd backup` and `zkd backup list`: back up a server, and list what a backup can restore."""

from __future__ import annotations

import os
from collections.abc import Mapping
from functools import partial
from typing import Any

import click

from zkd.base.escape import printable
from zkd.base.units import plural, size
from zkd.cli import explain, options, tables
from zkd.cli.backup.destination import with_backup, with_job
from zkd.cli.progress import bar
from zkd.ops.backup.job import BackupJob
from zkd.ops.backup.ranges import ranges
from zkd.ops.backup.rounds import Follower, Rounds, warnings_of
from zkd.ops.backup.sending import Round, Sender
from zkd.ops.local.authors import newest_callers
from zkd.ops.local.processes import committed_of
from zkd.ops.snapshots.taking import NICENESS

_TITLES = ("timeline", "server", "restores", "from", "to", "zxids", "snapshots", "files", "size")


@click.command()
@with_job
@click.option(
    "--follow", is_flag=True, help="Keep running, and send new transactions every second."
)
@options.option(
    "--new-snapshot", "snapshot", old=["--snapshot"], is_flag=True,
    help="Send a new snapshot, even if none is due.",
)  # fmt: skip
@click.option("--start-over", is_flag=True, help="Accept a destination that has been emptied.")
@click.option(
    "--take-over",
    is_flag=True,
    help="Make this server's state the latest in the backup, superseding another ensemble or a "
    "copy.",
)
@options.as_json("Print one JSON object per round.")
def backup(
    job: BackupJob,
    follow: bool,
    snapshot: bool,
    start_over: bool,
    take_over: bool,
    as_json: bool,
) -> None:
    """Back up a running or stopped server to a directory or through shell commands.

    The first backup sends a snapshot. Later backups send the new transactions, and a new snapshot
    when one is due. Old files are removed according to `backup.keep.*`. The destination options
    override `backup.to`, `backup.put` and the related keys.

    With --follow, the command retries after errors.
    """
    os.nice(NICENESS)
    job.prepare_writing(create=click.get_current_context().params["to"] is not None)
    config, warn = job.config, partial(click.echo, err=True)

    def report(done: Round, is_notable: bool) -> None:
        if done.size if as_json else is_notable:
            _print(job, done, as_json)

    with bar(as_json or follow) as progress:
        asked = partial(committed_of, config), partial(newest_callers, config)
        sender = Sender(config, job.destination, *asked, progress)
        rounds = Rounds(job, sender, warn, snapshot, start_over, take_over)
        if follow:
            Follower(rounds, report, lambda e: warn(f"{explain(e)}\n  retrying")).run()
            return
        with rounds.locked():
            done = rounds.round(last=True)
    _print(job, done, as_json)
    if done.complete_ms is None:
        click.echo(
            "this member is not serving or cannot be queried: its ensemble may have later "
            "transactions",
            err=True,
        )


def _print(job: BackupJob, done: Round, as_json: bool) -> None:
    found = {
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
    snapshot = "" if done.snapshot is None else f"a snapshot at 0x{done.snapshot.zxid:x} and "
    removed = f"; removed {done.removed} old files" if done.removed else ""
    lines = [
        f"backed up to 0x{done.zxid:x} in {printable(job.destination.store.where)}",
        f"sent {snapshot}{plural(done.transactions, 'transaction')}, {size(done.size)}, "
        f"{done.seconds:.2f} s{removed}",
    ]
    if done.gap:
        lines.append(
            "there is a gap before this snapshot, which is usual after a restore; otherwise back "
            "up more often or raise history.retain, and back up two members of an ensemble"
        )
    lines += (f"warning: {printable(one)}" for one in warnings_of(done))
    options.print_result(as_json, found, *lines)


@click.command("list")
@with_backup
@options.as_json()
def listing(job: BackupJob, as_json: bool) -> None:
    """List the time ranges that a backup can restore, and its gaps.

    A timeline is an unbroken run of one server's log. A restore, or a backup from another member,
    starts a new timeline. The command reads only file names; use `zkd backup verify` to check the
    contents. SERVER may also be a backup directory.
    """
    rows = ranges(job)
    if as_json:
        options.print_json({"destination": job.destination.store.where, "ranges": rows})
    else:
        tables.show(_TITLES, map(_cells, rows))


def _cells(row: Mapping[str, Any]) -> list[object]:
    zxids = " to ".join(dict.fromkeys((row["first_zxid"], row["last_zxid"])))
    taken = "?" if row["bytes"] is None else size(row["bytes"])
    start = [row["timeline"], row["server"] or "?", row["restores"], row["from"], row["to"]]
    return [*start, zxids, row["snapshots"], row["files"], taken]
