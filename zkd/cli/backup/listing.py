"""`zkd backup list`: the moments that a backup can restore."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from zkd.backup.job import BackupJob
from zkd.backup.ranges import ranges
from zkd.base.units import size
from zkd.cli import options, tables
from zkd.cli.backup.destination import with_backup

_TITLES = ("timeline", "server", "restores", "from", "to", "zxids", "snapshots", "files", "size")


@click.command("list")
@with_backup
@options.as_json()
def listing(job: BackupJob, as_json: bool) -> None:
    """Show from when to when a backup can restore, and where it has gaps.

    A timeline is one unbroken life of one server's log; a restore or another member begins another
    one. Only the names of the files are read: `zkd backup verify` checks their content. SERVER may
    be the directory of a backup.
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
