"""`zkd plugins`: list the plugins of a running server, or the installed plugins."""

from __future__ import annotations

import logging
from collections.abc import Sequence

import click

from zkd.base.escape import printable
from zkd.cli import options, tables
from zkd.cli.terminal import tell
from zkd.ops.client.target import Target
from zkd.ops.diagnosis.plugin_list import list_plugins
from zkd.plugins.states import PluginRow


@click.command()
@options.server()
@options.as_json("Print a JSON array. `from_server` is true in the rows of a running server.")
@click.option(
    "--json-object", is_flag=True, help="Print a JSON object with the array in `plugins`."
)
def plugins(target: Target, as_json: bool, json_object: bool) -> None:
    """List the plugins of a running server, or the installed plugins.

    If the server is running on this host, root and the server's user get the plugins that the
    server has loaded. A plugin that is installed here, but unknown to the server, is `unseen`. To
    check a CONFIG before a restart, use `zkd config check`.

    Otherwise the command imports the plugins of its own environment, and says so. It then uses the
    CONFIG in SERVER or in the profile, or else the default settings.

    Exit status: 1 if a plugin is refused or failing.
    """
    logging.getLogger("zkd.plugins").addHandler(logging.NullHandler())  # the table says it all
    found = list_plugins(target)
    for finding in found.findings:
        click.echo(printable(str(finding)), err=True)
    if found.silent:
        tell(f"warning: the list is incomplete: no response from {', '.join(found.silent)}")
    elif found.pending:
        tell(f"warning: the server is still loading these kinds: {', '.join(found.pending)}")
    if json_object:
        options.print_json({"plugins": found.rows})
    elif as_json:
        options.print_json(found.rows, indent=2)
    else:
        _print(found.rows)
        if found.why_not_server:
            tell(f"note: this list shows what this command can import: {found.why_not_server}")
        else:
            tell("note: this list shows what the running server has loaded")
    if any(row.is_problem for row in found.rows):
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
