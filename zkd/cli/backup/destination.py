"""The options that select the server and the destination of a backup command."""

from __future__ import annotations

import functools
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

import click

from zkd.base.system import rights
from zkd.cli import options
from zkd.ops.backup.job import job_of
from zkd.ops.client.target import Target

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

    @functools.wraps(command)
    def run(target: Target, to: Path | None, settings: dict[str, str], **rest: Any) -> None:
        commands = {f"backup.{key}": rest.pop(key) for key in _COMMANDS}
        if to is not None and any(commands.values()):
            raise click.UsageError("specify either --to or shell commands, not both")
        if (stored := target.stored) is not None and stored.is_dir():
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


with_backup: Final = functools.partial(with_job, reads=True)
