"""`zkd ensemble status`, which `zkd ensemble` alone means, too."""

from __future__ import annotations

import json

import click

from zkd.cli.connecting import asking, from_any_member
from zkd.cli.ensemble.table import as_object, print_table
from zkd.client.access import Access
from zkd.ensemble.survey import survey


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@from_any_member
@asking
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
@click.pass_context
def status(context: click.Context, access: Access, as_json: bool) -> None:
    """Show all members of the ensemble to which a server belongs.

    One address is enough. If the members have different client ports that their server.N lines do
    not name, give the addresses of all.

    Exit status 0: clients can read and write at every member. 1: they cannot; the reasons are below
    the table.
    """
    found = survey(access.target, access)
    if as_json:
        click.echo(json.dumps(as_object(found)))
    else:
        print_table(found)
    context.exit(0 if all(one.status.usable for one in found.members) else 1)
