"""`zkd doctor bundle`: write a support bundle for troubleshooting a server."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

import click

from zkd.base.errors import OperatorError
from zkd.cli import options, terminal
from zkd.ops.client.target import Target
from zkd.ops.local.server_files import is_configuration

ENDINGS: Final = (".tar.gz", ".tgz")


@click.command()
@click.argument("paths", metavar="[FILE] [SERVER]", nargs=-1, type=options.FILE)
@options.server(argument=False)
@click.option(
    "--log", "logs", multiple=True, metavar="FILE", type=options.FILE,
    help="Include the end of this log file, such as the standard error of a stopped server.",
)  # fmt: skip
@options.timeout("How long to wait for the server's processes.", default="5s")
@options.as_json()
def bundle(
    paths: tuple[Path, ...], target: Target, logs: tuple[Path, ...], timeout: float, as_json: bool
) -> None:
    """Write a support bundle with a server's configuration, metrics, event timeline and logs.

    Secrets are removed. FILE is a new .tar.gz file that only its owner can read; the default is
    zkd-HOST-TIME.tar.gz. `zkd doctor --bundle` is the same command.

    Run it on the server's host, as the server's user or as root. The server may be running, hung or
    stopped. The command lists whatever it could not collect.
    """
    from zkd.ops.diagnosis.bundle import write_bundle

    file, server = _file_and_server(paths)
    if server is not None:
        if target.given is not None or target.data is not None:
            raise click.UsageError("specify only one of SERVER, --server and --data")
        target = replace(target, given=str(server))
    file, parts, missing = write_bundle(file, target, logs, timeout)
    if as_json:
        options.print_json({"file": str(file), "parts": parts, "missing": missing})
        return
    terminal.say(f"wrote {file}: {len(parts)} files, {file.stat().st_size} bytes")
    for line in missing:
        terminal.say(f"missing: {line}")


def _file_and_server(paths: Sequence[Path]) -> tuple[Path | None, Path | None]:
    """FILE is the argument that has the ending of an archive, in whichever place it stands."""
    files = [path for path in paths if path.name.lower().endswith(ENDINGS)]
    servers = [path for path in paths if path not in files]
    if len(paths) == 2 and not files and not is_configuration(paths[0]):
        files, servers = servers[:1], servers[1:]
    if len(files) > 1 or len(servers) > 1:
        raise click.UsageError("specify at most one FILE (NAME.tar.gz) and one SERVER")
    if servers and not servers[0].exists() and ":" not in str(servers[0]):
        mend = "specify the server's CONFIG, its dataDir or HOST:PORT; FILE must end in .tar.gz"
        raise OperatorError("there is no such configuration file", str(servers[0]), mend)
    return next(iter(files), None), next(iter(servers), None)
