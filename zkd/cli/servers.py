"""Which running server of this machine a command means that asks the server's processes."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import click

from zkd.base.errors import OperatorError
from zkd.cli.default_server import named_profile, profile_option
from zkd.cli.files import server_of
from zkd.client.addresses import address_of, config_in
from zkd.client.target import Target
from zkd.local.listeners import folder_of
from zkd.local.processes import folder_of_server

Command = Callable[..., Any]


def which_running_server(command: Command) -> Command:
    """The options that name a server which runs on this machine; see `sockets_of`."""
    path = click.Path(path_type=Path)
    for option in (
        profile_option,
        click.option(
            "--log-dir", type=path, help="The server's dataLogDir, if it is another folder."
        ),
        click.option("--data", type=path, help="The server's dataDir, in place of CONFIG."),
        click.argument("server", metavar="[HOST:PORT|CONFIG]", required=False),
    ):
        command = option(command)
    return command


def sockets_of(server: str | None, data: Path | None, log_dir: Path | None) -> Path:
    """The directory of the sockets of the running server that the options name, or of the default
    server. Raises OperatorError."""
    if server is None and data is None and log_dir is None and (own := _in_the_profile()):
        return own
    path = config_in(server) if server is not None else None
    if server is None or path is not None:
        return folder_of_server(server_of(path, data, log_dir))
    if data is not None or log_dir is not None:
        raise click.UsageError("give HOST:PORT or --data, not both")
    return folder_of(*address_of(Target(named=named_profile(), given=server).hosts))


def _in_the_profile() -> Path | None:
    """The sockets of the profile's server on this machine; None if it lists no addresses."""
    profile = named_profile()
    if profile is None or profile.servers is None or profile.config is not None:
        return None
    found = set()
    for server in Target(named=profile).addresses:
        with suppress(OperatorError):
            found.add(folder_of(*address_of(server)))
    if len(found) == 1:
        return found.pop()
    if found:
        what = "several servers of the profile run on this machine"
        raise OperatorError(what, str(profile.path), "give HOST:PORT or the CONFIG of one")
    raise OperatorError(
        "no server of the profile runs on this machine, or this user may not access it",
        str(profile.path),
        "run this on the machine of a server, as the server's user or as root",
    )
