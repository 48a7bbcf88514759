"""`zkd plugins`: list the installed plugins."""

from __future__ import annotations

import logging
from collections.abc import Sequence

import click

from zkd import config as configuration
from zkd.base.escape import printable
from zkd.cli import options, tables
from zkd.ops.client.target import Target
from zkd.plugins.inventory import PluginRow, rows
from zkd.plugins.loader import unclaimed


@click.command()
@options.server()
@options.as_json("Print a JSON array.")
@click.option(
    "--json-object", is_flag=True, help="Print a JSON object with the array in `plugins`."
)
def plugins(target: Target, as_json: bool, json_object: bool) -> None:
    """List the installed plugins, and whether a CONFIG uses them.

    Without SERVER or a `config` key in the profile, the default settings apply. The command imports
    the plugins.

    Exit status: 1 if a plugin is refused.
    """
    logging.getLogger("zkd.plugins").addHandler(logging.NullHandler())  # the table says it all
    has_config = target.is_named or (target.named is not None and target.named.config is not None)
    config = configuration.load(target.config_file if has_config else None).raw
    listed = rows(config)
    for finding in unclaimed(config):
        click.echo(printable(str(finding)), err=True)
    if json_object:
        options.print_json({"plugins": listed})
    elif as_json:
        options.print_json(listed, indent=2)
    else:
        _print(listed)
    if any(row.state == "refused" for row in listed):
        raise SystemExit(1)


def _print(listed: Sequence[PluginRow]) -> None:
    cells = [
        (row.plugin, f"{row.distribution} {row.version}", ", ".join(row.processes), row.state,
         ", ".join(row.offers))
        for row in listed
    ]  # fmt: skip
    tables.show(("plugin", "distribution", "runs in", "state", "offers"), cells)
    for row in listed:
        if row.reason:
            click.echo(printable(f"{row.plugin}: {row.reason}"))
