"""`zkd reload PID`: the units' ExecReload command. It fails if the server rejects the file."""

from __future__ import annotations

import os

import click

from zkd.cli import options
from zkd.server.supervisor.systemd import request_reload


def _process_id(text: str) -> int:
    if not text.isdecimal() or not int(text):
        raise click.BadParameter(
            "not a process ID; run `systemctl reload zkd`, or send the server SIGHUP"
        )
    return int(text)


@click.command()
@click.argument("pid", type=_process_id)
@options.as_json()
def reload(pid: int, as_json: bool) -> None:
    """Make the service's server reload its configuration, and wait for the result.

    systemd runs this command for `systemctl reload zkd`.

    Exit status: 2 if the server rejects the file. The server then keeps its current settings.
    """
    result = request_reload(pid, os.environ)
    if as_json:
        options.print_json(result)
    elif result["needs_restart"]:
        click.echo(f"these changes require a restart: {', '.join(result['needs_restart'])}")
