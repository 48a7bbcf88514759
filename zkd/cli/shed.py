"""`zkd shed`: close a share of a server's client connections, so that they go elsewhere.

No session ends by it: a client connects again, to this server or another one of its list.
"""

from __future__ import annotations

import click

from zkd.cli import options
from zkd.client.target import Target
from zkd.local.sessions import shed_at


@click.command()
@click.option(
    "--percent", type=click.FloatRange(0, 100, min_open=True), required=True, metavar="N",
    help="Percentage of the connections of each front-end to close.",
)  # fmt: skip
@options.server()
@options.as_json()
def shed(percent: float, target: Target, as_json: bool) -> None:
    """Close a random share of the client connections of a server on this machine.

    The clients keep their sessions and reconnect, most of them to other servers. Use it before a
    stop, or when one server has too many of the clients.
    """
    closed, left = shed_at(target.sockets, percent)
    if as_json:
        options.print_json({"closed": sum(closed.values()), "left": left, "by": closed})
    else:
        click.echo(f"closed {sum(closed.values())} connections, {left} remain")
