"""`zkd sessions` and `zkd shed`: list a server's clients, and send a share of them elsewhere."""

from __future__ import annotations

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.cli import options
from zkd.client.target import Target
from zkd.local.sessions import SessionRow, sessions_at, shed_at

NO_CONNECTION = "not connected here"


@click.command()
@options.session("Only this session (0x...), with the paths of its ephemerals.")
@options.server()
@options.as_json()
def sessions(session: int | None, target: Target, as_json: bool) -> None:
    """List the sessions of a running server on this machine."""
    found = sessions_at(target.sockets, session)
    if session is not None and not found:
        raise OperatorError("there is no such session", hex(session), "see `zkd sessions`")
    if as_json:
        options.print_json({"sessions": found})
    elif session is not None:
        _print_one(found[0])
    else:
        _print(found)


def _print_one(row: SessionRow) -> None:
    expiry = "" if row.expires_in_ms is None else f", expires in {row.expires_in_ms} ms if silent"
    click.echo(f"session     {row.session}")
    click.echo(f"timeout     {row.timeout_ms} ms{expiry}")
    click.echo(f"client      {row.client or NO_CONNECTION}")
    if row.frontend:
        click.echo(f"front-end   {row.frontend.removeprefix('frontend ')}")
    click.echo(f"ephemerals  {len(row.ephemerals)}")
    for path in row.ephemerals:
        click.echo(printable(path))


def _print(found: list[SessionRow]) -> None:
    from zkd.cli.tables import show

    cells = (
        (
            row.session,
            row.timeout_ms,
            row.client or NO_CONNECTION,
            row.frontend.removeprefix("frontend "),
            len(row.ephemerals),
        )
        for row in found
    )
    show(("Session", "Timeout ms", "Client", "Front-end", "Ephemerals"), cells)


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
    count = sum(closed.values())
    found = {"closed": count, "left": left, "by": closed}
    options.print_result(as_json, found, f"closed {count} connections, {left} remain")
