"""`zkd requests`: what a running server was asked last, and who changed a znode."""

from __future__ import annotations

import click

from zkd.cli import options, tables, terminal
from zkd.client.target import Target
from zkd.diagnosis.requests import RequestRow, last_requests

_TITLES = ("Time", "Client", "Session", "Op", "Path", "Bytes", "Together", "ms", "Zxid", "Result")


@click.command()
@options.server()
@options.last("How many of the last requests.", default=50, old=["--count"])
@options.session()
@options.path("Only requests at or below this path; includes old writes.")
@options.as_json()
def requests(
    target: Target, last: int, session: int | None, path: str | None, as_json: bool
) -> None:
    """Show the last requests of a running server on this machine, the newest last.

    --path and --session also show writes from the transaction log, for example who deleted a znode;
    with --path at least half of the lines are writes, if there are enough. The time of a write is
    the time until it was sent on. Its whole duration is in the log if it was slow.
    """
    rows = last_requests(target.sockets, last, session, path, terminal.tell)
    if as_json:
        options.print_json({"requests": rows})
    else:
        tables.show(_TITLES, map(_cells, rows))


def _cells(row: RequestRow) -> tuple[object, ...]:
    more = len(row.operations) - 1
    path = f"{row.path} and {more} more" if more > 0 else row.path
    client = row.client or ("the server" if row.session == "0x0" else "not known here")
    op = row.operation
    part = next((one["operation"] for one in row.operations if one["path"] == row.path), op)
    op = op if part == op else f"{op}: {part}"
    head = (row.time, client, row.session, op, path, row.bytes, row.together)
    return (*head, row.ms or "", row.zxid, row.result)
