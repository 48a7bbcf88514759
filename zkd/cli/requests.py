"""`zkd requests`: show the recent requests of a running server."""

from __future__ import annotations

import click

from zkd.cli import options, tables, terminal
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.requests import RequestRow, last_requests

_TITLES = ("Time", "Client", "Session", "Op", "Path", "Bytes", "Together", "ms", "Zxid", "Result")


@click.command()
@options.server()
@options.last("Number of requests to show.", default=50)
@options.session()
@options.path(
    "Only requests at or below this path. The transaction log adds older writes from all members, "
    "and at least half of the lines are writes if there are enough. Only the client's own server "
    "knows its address, and only until that server restarts."
)
@options.as_json()
def requests(
    target: Target, last: int, session: int | None, path: str | None, as_json: bool
) -> None:
    """Show the recent requests of a running server on this host, oldest first.

    Under load, the list is a sample, unless messageTracker.Enabled is true. With --path or
    --session, the command also shows writes from the transaction log. To find out who changed or
    deleted a znode, use `zkd history`.

    Bytes is the size of the request, without its reply. Together is the number of requests that
    arrived and were answered as one batch. For a write or a long listing, ms is only the time until
    the front-end forwarded or began it. The total duration of a slow request is in the server log.

    \b
    zkd requests --path /app
    """
    rows = last_requests(target.sockets, last, session, path, terminal.tell)
    if as_json:
        options.print_json({"requests": rows})
    else:
        tables.show(_TITLES, map(_cells, rows))


def _cells(row: RequestRow) -> tuple[object, ...]:
    more = len(row.operations) - 1
    path = f"{row.path} and {more} more" if more > 0 else row.path
    client = row.client or ("the server" if row.session == "0x0" else "unknown")
    parts = (part["operation"] for part in row.operations if part["path"] == row.path)
    part = next(parts, row.operation)
    op = part if part == row.operation else f"{row.operation}: {part}"
    head = (row.time, client, row.session, op, path, row.bytes, row.together)
    return (*head, row.ms or "", row.zxid, row.result)
