"""`zkd ensemble fork`: a copy of a data directory becomes an ensemble of its own."""

from __future__ import annotations

import click

from zkd.base.escape import printable
from zkd.cli import options
from zkd.cli.ensemble.recover import named_server
from zkd.client.target import Target
from zkd.local.server_files import require_folders
from zkd.snapshots.origin import seal_history
from zkd.storage.separation import fork as fork_data
from zkd.system import rights


@click.command()
@options.server(data=False)
@options.as_json()
@rights.private()
def fork(target: Target, as_json: bool) -> None:
    """Make a copy of a data directory an ensemble of its own.

    Run this before the first start of the copy, with the copy's CONFIG as SERVER. If several copies
    are to form one ensemble, run it on each. The copy keeps its znodes, forgets the members of the
    original, and gets a new ensemble ID when it first serves.
    """
    server = named_server(target)
    require_folders(server)
    seal_history(server)
    before = fork_data(server.data_dir, server.data_log_dir)
    members = sorted(server.listed.servers) if server.distributed else []
    if as_json:
        found = {"data_dir": str(server.data_dir), "original": before.id, "members": members}
        options.print_json(found)
        return
    unnamed = "its original, which has no ensemble ID: name no server of it in this configuration"
    name = next(reversed(before.forked().copy_of), "")  # restored data have no ID of their own yet
    original = f"ensemble {name}" if name else unnamed
    click.echo(printable(f"{server.data_dir} is separated from {original}"))
    role = f"with the servers {', '.join(map(str, members))}" if members else "standalone"
    click.echo(f"it gets a new ensemble ID when it first serves, {role}")
