"""What the commands that work on a server's files share: which server, a progress bar, owners."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import click
from rich.console import Console
from rich.markup import escape
from rich.progress import Progress

from zkd import config as configuration
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.cli.default_server import default_config, named_profile, profile_option
from zkd.config import Config
from zkd.storage.check import Progress as Tell
from zkd.storage.stored_settings import log_dir_of
from zkd.system import textfiles

Command = Callable[..., Any]

HEAD_BYTES = 64 << 10


def which_server(command: Command) -> Command:
    """The options that name a server's files; see `server_of`."""
    path = click.Path(path_type=Path)
    for option in (
        profile_option,
        click.option(
            "--log-dir", type=path, help="The server's dataLogDir, if it is another folder."
        ),
        click.option("--data", type=path, help="The server's dataDir, in place of CONFIG."),
        click.argument("config", metavar="[CONFIG]", required=False, type=path),
    ):
        command = option(command)
    return command


def server_of(config: Path | None, data: Path | None, log_dir: Path | None) -> Config:
    """The configuration of the server that CONFIG or --data names, or of the default server.

    Raises OperatorError."""
    if config is None and data is None and log_dir is None:
        config = default_config()
    return server_to_fill(config, data, log_dir)


def server_to_alter(config: Path | None, data: Path | None, log_dir: Path | None) -> Config:
    """The same for a command that removes or replaces files. It acts on the service only if an
    argument or the profile's `config` names it. Raises OperatorError."""
    if config is None and data is None and log_dir is None:
        config, profile = default_config(), named_profile()
        if config is not None and (profile is None or profile.config is None):
            what = "this command removes or replaces files, so it does not default to the service"
            raise OperatorError(what, "", f"give {config} as CONFIG")
    return server_to_fill(config, data, log_dir)


def server_to_fill(config: Path | None, data: Path | None, log_dir: Path | None) -> Config:
    """The same for a command that creates a server's files. Its default is the server that `zkd
    serve` starts here, and never the service. Raises OperatorError."""
    overrides: dict[str, str] = {}
    if data is not None:
        if config is not None:
            raise click.UsageError("give CONFIG or --data, not both")
        overrides |= folders_of(data)
    if log_dir is not None:
        overrides["dataLogDir"] = str(log_dir)
    return configuration.load(config, overrides)


def folders_of(data: Path) -> dict[str, str]:
    """dataDir and dataLogDir of the server that has its data in a folder."""
    return {"dataDir": str(data), "dataLogDir": str(log_dir_of(data))}


def is_configuration(path: Path) -> bool:
    """Whether a path is that of a server's configuration, by the content of the file."""
    if not path.is_file():
        return False
    with path.open("rb") as file:
        head = file.read(HEAD_BYTES)
    text = head.decode(textfiles.encoding_of(head), "replace")
    return "\0" not in text and "dataDir" in text


def arguments_for(server: Config) -> list[str]:
    """The arguments with which `server_of` finds this server."""
    if server.source is not None:
        return [str(server.source)]
    apart = ["--log-dir", str(server.data_log_dir)] * (server.data_log_dir != server.data_dir)
    return ["--data", str(server.data_dir), *apart]


def require_folders(config: Config) -> None:
    """OperatorError if there is no folder to look into."""
    for folder in (config.data_dir, config.data_log_dir):
        if not folder.is_dir():
            raise OperatorError(
                "there is no such folder",
                str(folder),
                "give the server's CONFIG, or its dataDir with --data",
            )


@contextlib.contextmanager
def bar(quiet: bool) -> Iterator[Tell]:
    """Progress (what, done, total) as bars on a terminal's standard error, else nowhere.

    A total of 0 means that it is not known.
    """
    console = Console(stderr=True)
    if quiet or not console.is_terminal:
        yield lambda what, done, total: None
        return
    with Progress(console=console, transient=True) as shown:
        tasks: dict[str, Any] = {}

        def tell(what: str, done: int, total: int) -> None:
            if what not in tasks:
                tasks[what] = shown.add_task(escape(printable(what)), total=None)
            shown.update(tasks[what], completed=done, total=total or None)

        yield tell
