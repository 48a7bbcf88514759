"""Which server and which destination a backup command means."""

from __future__ import annotations

import functools
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import click

from zkd import config as configuration
from zkd.archive.timeline import Timeline, timelines
from zkd.backup import status
from zkd.backup.command_store import CommandStore
from zkd.backup.destination import Destination, destination_of, is_configured, state_of
from zkd.base.errors import OperatorError
from zkd.cli.default_server import config_if_any, profile_option
from zkd.cli.files import Command, folders_of
from zkd.config import Config
from zkd.local.processes import committed_of
from zkd.system import rights

_COMMANDS: Final = {
    "put": "Shell command that stores its standard input as the file {name}.",
    "get": "Shell command that prints the file {name}.",
    "list": "Shell command that prints the names of all files.",
    "delete": "Shell command that removes the file {name}.",
}


@dataclass(frozen=True, slots=True)
class BackupJob:
    """A server and a destination. `is_monitored`: the server's metrics are about this destination,
    because the server's configuration names no other one. `is_assumed`: the command line names a
    destination but no server, so the destination may belong to another server."""

    config: Config
    destination: Destination
    is_monitored: bool
    is_assumed: bool = False

    def committed(self) -> int | None:
        """Up to where a member's log is committed; None unless it serves and answers."""
        return committed_of(self.config)

    def timelines(self) -> list[Timeline]:
        """The timelines at the destination. OperatorError if none has a tree or a segment."""
        store = self.destination.store
        found = timelines(store)
        if not any(one.pieces() for one in found):
            mend = "mount its volume, or run `zkd backup`"
            if isinstance(store, CommandStore) and store.commands.list is None:
                mend = "run `zkd backup`; on another machine than the server's, set backup.list"
            raise OperatorError("there is no backup", store.where, mend)
        return found


def with_target(command: Command) -> Command:
    """Add the options that name a server and a destination. The command gets a `BackupJob` in their
    place, and runs with a umask that keeps its files private."""

    @functools.wraps(command)
    def run(
        file: Path | None, data: Path | None, to: Path | None, settings: Sequence[str], **rest: Any
    ) -> None:
        commands = {f"backup.{key}": rest.pop(key) for key in _COMMANDS}
        with rights.private():
            command(_target(file, data, to, commands, settings), **rest)

    path = click.Path(path_type=Path)
    options: list[Any] = [
        click.argument("file", metavar="[CONFIG]", required=False, type=path),
        click.option("--data", type=path, help="The server's dataDir, in place of CONFIG."),
        profile_option,
        click.option("--to", type=path, metavar="FOLDER", help="The folder of the backup."),
        *(click.option(f"--{key}", metavar="COMMAND", help=use) for key, use in _COMMANDS.items()),
        click.option(
            "--set", "settings",
            multiple=True, metavar="KEY=VALUE", help="A setting that overrides CONFIG.",
        ),
    ]  # fmt: skip
    decorated: Command = run
    for option in reversed(options):
        decorated = option(decorated)
    return decorated


def _target(
    file: Path | None,
    data: Path | None,
    to: Path | None,
    commands: dict[str, str | None],
    settings: Sequence[str],
) -> BackupJob:
    if file is not None and data is not None:
        raise click.UsageError("give CONFIG or --data, not both")
    if to is not None and any(commands.values()):
        raise click.UsageError("give --to or commands, not both")
    is_assumed = False
    if file is None and data is None and not any(one.startswith("dataDir") for one in settings):
        file = config_if_any()
        is_assumed = file is not None and (to is not None or any(commands.values()))
    overrides = {} if data is None else folders_of(data)
    configured = configuration.load(file, overrides)
    if to is not None or commands["backup.put"] not in (None, "", configured.backup_put):
        overrides["backup.name"] = ""
    for pair in settings:
        key, equals, value = pair.partition("=")
        if not equals or not key.strip():
            raise click.BadParameter(f"'{pair}' is not KEY=VALUE", param_hint="--set")
        overrides[key.strip()] = value.strip()
    if to is not None or commands["backup.put"]:  # another destination: no key of CONFIG applies
        overrides |= dict.fromkeys(commands, "") | {"backup.to": str(to.absolute() if to else "")}
    elif any(commands.values()):
        overrides["backup.to"] = ""
    overrides |= {key: text for key, text in commands.items() if text}
    config = configuration.load(file, overrides)
    destination = destination_of(config)
    if is_configured(configured):
        own: str | None = state_of(configured).name
        status.record_configured(configured.data_dir, own)
    else:
        own = status.configured_name(config.data_dir)
    reads_elsewhere = configured.backup_get and config.backup_get not in ("", configured.backup_get)
    is_monitored = own in (None, destination.state.name) and not reads_elsewhere
    return BackupJob(config, destination, is_monitored, is_assumed)
