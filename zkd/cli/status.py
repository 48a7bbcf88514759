"""`zkd status`: how servers are doing, from their four-letter words.

Exit status 0 only if every server that was asked can be read and written.
"""

from __future__ import annotations

import json
import time

import click

from zkd.cli.connecting import asking, from_any_member
from zkd.cli.status_table import print_table
from zkd.client.access import Access
from zkd.client.server_status import inquire

_LOOK_AGAIN_S = 0.2


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@from_any_member
@asking
@click.option(
    "-w", "--wait",
    default=0.0, metavar="SECONDS",
    help="Wait until clients can write at all servers, but no longer than this.",
)  # fmt: skip
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
@click.pass_context
def status(context: click.Context, access: Access, wait: float, as_json: bool) -> None:
    """Show the state of running servers.

    Exit status 0: clients can read and write at every server. 1: they cannot; the table has the
    reason.
    """
    tls = access.context()
    end = time.monotonic() + wait
    while True:
        statuses = [inquire(server, access.timeout_s, tls) for server in access.addresses]
        if all(one.usable for one in statuses) or time.monotonic() >= end:
            break
        time.sleep(_LOOK_AGAIN_S)
    if as_json:
        click.echo(json.dumps({"servers": [s.as_object() for s in statuses]}))
    else:
        print_table(statuses)
    context.exit(0 if all(one.usable for one in statuses) else 1)
