"""`zkd status`: how servers are doing, from their four-letter words.

Exit status 0 only if every server that was asked can be read and written.
"""

from __future__ import annotations

import click

from zkd.cli import options
from zkd.cli.status_table import print_table
from zkd.client.target import Target
from zkd.diagnosis.checkup import awaited_statuses


@click.command()
@options.server(options.ANSWER_S)
@options.wait(
    "Wait until clients can write at all servers, but no longer than this.",
    type=options.DURATION_OR_0,
    default="0s",
)
@options.as_json()
def status(target: Target, wait: float, as_json: bool) -> None:
    """Show the state of running servers.

    Exit status 0: clients can read and write at every server. 1: they cannot; the table has the
    reason.
    """
    statuses = awaited_statuses(target, wait)
    if as_json:
        options.print_json({"servers": [one.as_object() for one in statuses]})
    else:
        print_table(statuses)
    raise SystemExit(0 if all(one.usable for one in statuses) else 1)
