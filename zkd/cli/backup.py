"""`zkd backup`: back up a server, and list or verify a backup."""

from __future__ import annotations

import os
import time
from collections.abc import Mapping
from dataclasses import replace
from functools import partial, wraps
from pathlib import Path
from typing import Any, Final

import click

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.system import rights
from zkd.base.system.priority import lower_priority
from zkd.base.system.termination import unwound_on_sigterm
from zkd.base.units import duration, plural, size
from zkd.cli import explain, options, tables
from zkd.cli.progress import bar
from zkd.cli.terminal import code_line, tell_json
from zkd.ops.archive.history import time_text
from zkd.ops.backup import verification
from zkd.ops.backup.job import BackupJob, job_of
from zkd.ops.backup.ranges import ranges
from zkd.ops.backup.rounds import Follower, Rounds, warnings_of
from zkd.ops.backup.sending import Round, Sender
from zkd.ops.backup.verification import BackupVerdict
from zkd.ops.client.target import Target
from zkd.ops.local.authors import newest_callers
from zkd.ops.local.processes import committed_of, refresh_tree_file
from zkd.ops.reasons import reason_lists

# -- the options that select the server and the destination ----------------------------------------

_COMMANDS: Final = {
    "put": "Shell command that stores its standard input as the file {name}.",
    "get": "Shell command that prints the file {name}.",
    "list": "Shell command that prints the names of all files.",
    "delete": "Shell command that removes the file {name}.",
}


def with_job(command: options.Command, *, reads: bool = False) -> options.Command:
    """Add the options that name a server and a destination. The command gets a `BackupJob` in their
    place, and runs with a umask that keeps its files private. If the command only `reads`, SERVER
    may be the directory of the backup."""

    @wraps(command)
    def run(target: Target, to: Path | None, settings: dict[str, str], **rest: Any) -> None:
        commands = {f"backup.{key}": rest.pop(key) for key in _COMMANDS}
        if to is not None and any(commands.values()):
            raise click.UsageError("specify either --to or shell commands, not both")
        if (stored := target.stored) is not None and on_disk.is_dir(stored):
            if not reads or to is not None or any(commands.values()):
                raise click.UsageError(
                    "SERVER is not a data directory; specify the backup with --to"
                )
            to, target = stored, replace(target, given=None)
        with rights.private():
            is_named = target.is_named or "dataDir" in settings
            is_by_settings = is_named and not target.is_named
            if not (reads or is_by_settings):
                target.refuse_address()
            source = (None, {}) if is_by_settings else target.source_if_any
            command(job_of(*source, to, commands, settings, is_named=is_named), **rest)

    return options.together(
        options.server(),
        click.option("--to", type=options.FILE, metavar="DIR", help="Backup directory."),
        *(click.option(f"--{key}", metavar="COMMAND", help=use) for key, use in _COMMANDS.items()),
        options.settings(),
    )(run)


with_backup: Final = partial(with_job, reads=True)


# -- zkd backup, zkd backup list -------------------------------------------------------------------

_TITLES = ("timeline", "server", "restores", "from", "to", "zxids", "snapshots", "files", "size")


@click.command()
@with_job
@click.option(
    "--follow", is_flag=True, help="Keep running, and send new transactions every second."
)
@click.option(
    "--new-snapshot", "snapshot", is_flag=True,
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
@unwound_on_sigterm()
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

    \b
    zkd backup --to backups
    """
    lower_priority()
    job.prepare_writing(create=click.get_current_context().params["to"] is not None)
    config, warn = job.config, partial(click.echo, err=True)

    def report(done: Round, is_notable: bool) -> None:
        if done.size if as_json else is_notable:
            _print(job, done, as_json)

    def report_failure(error: OperatorError) -> None:
        warn(f"{explain(error)}\n  retrying")
        if as_json:
            tell_json(error)

    with bar(as_json or follow) as progress:
        refresh_tree_file(config)
        asked = partial(committed_of, config), partial(newest_callers, config)
        flush = partial(refresh_tree_file, config, age_s=0.0)
        sender = Sender(config, job.destination, *asked, progress, flush)
        rounds = Rounds(job, sender, warn, snapshot, start_over, take_over)
        if follow:
            Follower(rounds, report, report_failure).run()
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
    report = {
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
        **reason_lists("warnings", warnings_of(done)),
    }
    snapshot = "" if done.snapshot is None else f"a snapshot at 0x{done.snapshot.zxid:x} and "
    removed = f"; removed {done.removed} old files" if done.removed else ""
    lines = [
        f"backed up to 0x{done.zxid:x} in {printable(job.destination.store.where)}",
        f"sent {snapshot}{plural(done.transactions, 'transaction')}, {size(done.size)}, "
        f"{done.seconds:.2f} s{removed}",
    ]
    if done.gap and not done.damage:
        lines.append(
            "there is a gap before this snapshot, which is usual after a restore; otherwise back "
            "up more often or raise history.retain, and back up two members of an ensemble"
        )
    lines += (f"warning: {printable(warning.text)}" for warning in warnings_of(done))
    options.print_result(as_json, report, *lines)


@click.command("list")
@with_backup
@options.as_json()
@unwound_on_sigterm()
def listing(job: BackupJob, as_json: bool) -> None:
    """List the time ranges that a backup can restore, and its gaps.

    A timeline is an unbroken run of one server's log. A restore, or a backup from another member,
    starts a new timeline. The command reads only file names; use `zkd backup verify` to check the
    contents. SERVER may also be a backup directory.

    \b
    zkd backup list backups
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


# -- zkd backup verify -----------------------------------------------------------------------------

_MEND: Final = (
    "copy the files again, or remove the damaged files and run `zkd backup`, which resends what "
    "the server still has"
)


@click.command()
@with_backup
@click.option(
    "--scratch",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    metavar="DIR",
    help="Directory for the test restore; needs twice the size of the tree. [default: TMPDIR, or "
    "/var/tmp]",
)
@options.as_json()
@unwound_on_sigterm()
def verify(job: BackupJob, scratch: Path | None, as_json: bool) -> None:
    """Verify a backup by reading all its files and restoring its latest state.

    The state is restored into a scratch directory, and its digest must match the digest that the
    server had at that zxid. The command runs on any host that can read the destination, and does
    not modify the backup. SERVER may also be a backup directory.

    Exit status: 0 if the backup is good, 1 if files are missing or damaged, 2 if it could not be
    checked.

    \b
    zkd backup verify backups
    """
    lower_priority()
    folder = scratch or Path(os.getenv("TMPDIR") or "/var/tmp")
    with bar(as_json) as progress:
        result = verification.verify(job, partial(committed_of, job.config), folder, progress)
    options.print_result(as_json, _as_object(result), *map(printable, _lines(result)))
    raise SystemExit(1 if result.faults else 0)


def _lines(result: BackupVerdict) -> list[str]:
    lines = [f"read {plural(result.files, 'file')}"]
    if (trial := result.trial) is not None:
        lines.append(
            f"restored {plural(trial.nodes, 'znode')} at 0x{trial.zxid:x} in {trial.seconds:.2f} s"
        )
        if result.agrees is None:
            lines.append(
                "digest: not compared; to compare it, name a local server that has this transaction"
            )
        elif result.agrees:
            lines.append("digest: matches the server's")
        if trial.transaction_ms is not None:
            lines.append(f"newest transaction: {_ago(trial.transaction_ms)}")
        lines.append(f"complete until: {_ago(result.complete_ms)}")
    if not result.faults:
        return [*lines, "the backup is good"]
    for fault in result.faults:
        lines.append(f"{fault.where}: {fault.what}")
        lines += [code_line(fault.code)] if fault.code else []
    return [*lines, "the backup is NOT good", f"  to fix it: {_MEND}"]


def _ago(time_ms: int) -> str:
    return f"{time_text(time_ms)}, {duration(max(0, time.time() * 1000 - time_ms))} ago"


def _as_object(result: BackupVerdict) -> dict[str, object]:
    restored = None
    if (trial := result.trial) is not None:
        newest_ms = trial.transaction_ms
        restored = {
            "timeline": trial.timeline,
            "zxid": f"0x{trial.zxid:x}",
            "nodes": trial.nodes,
            "seconds": round(trial.seconds, 3),
            "digest_equal": result.agrees,
            "newest_transaction": None if newest_ms is None else time_text(newest_ms),
            "complete_until": time_text(result.complete_ms),
        }
    return {
        "good": not result.faults,
        "files": result.files,
        "restored": restored,
        "faults": [fault.fields() for fault in result.faults],
        "seconds": round(result.seconds, 3),
    }
