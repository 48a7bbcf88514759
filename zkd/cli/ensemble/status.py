"""`zkd ensemble status`, which `zkd ensemble` alone means, too."""

from __future__ import annotations

import click

from zkd.cli import options
from zkd.cli.ensemble.table import as_object, print_table
from zkd.client.target import Target
from zkd.ensemble.survey import survey


@click.command()
@options.server(options.ANSWER_S)
@options.as_json()
@click.pass_context
def status(context: click.Context, target: Target, as_json: bool) -> None:
    """Show all members of the ensemble to which a server belongs.

    One address is enough. If the members have different client ports that their server.N lines do
    not name, give the addresses of all.

    Exit status 0: clients can read and write at every member. 1: they cannot; the reasons are below
    the table.
    """
    found = survey(target.server, target)
    if as_json:
        options.print_json(as_object(found))
    else:
        print_table(found)
    context.exit(0 if all(one.status.usable for one in found.members) else 1)
