"""`zkd shed`: close a share of a server's client connections, so that they go elsewhere.

No session ends by it: a client connects again, to this server or another one of its list.
"""

from __future__ import annotations

import json
from pathlib import Path

import click

from zkd.bus.queries import Shed
from zkd.cli.servers import sockets_of, which_running_server
from zkd.local.processes import ask_at


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.option(
    "--percent",
    type=click.FloatRange(0, 100, min_open=True),
    required=True,
    help="Percentage of the connections of each front-end to close.",
)
@which_running_server
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def shed(
    percent: float, server: str | None, data: Path | None, log_dir: Path | None, as_json: bool
) -> None:
    """Close a random share of the client connections of a server on this machine.

    The clients keep their sessions and reconnect, most of them to other servers. Use it before a
    stop, or when one server has too many of the clients.
    """
    folder = sockets_of(server, data, log_dir)
    answers = ask_at(folder, ("frontend",), Shed(percent))
    closed = {name: answer["shed"] for name, answer in sorted(answers.items())}
    left = sum(answer["connection_count"] for answer in answers.values())
    if as_json:
        click.echo(json.dumps({"closed": sum(closed.values()), "left": left, "by": closed}))
    else:
        click.echo(f"closed {sum(closed.values())} connections, {left} remain")
