"""`zkd ensemble fork`: a copy of a data directory becomes an ensemble of its own."""

from __future__ import annotations

import json
from pathlib import Path

import click

from zkd import config as configuration
from zkd.base.escape import printable
from zkd.cli.files import require_folders
from zkd.snapshots.origin import seal_history
from zkd.storage.separation import fork as fork_data
from zkd.system import rights


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("config", metavar="CONFIG", type=click.Path(path_type=Path))
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
@rights.private()
def fork(config: Path, as_json: bool) -> None:
    """Make a copy of a data directory an ensemble of its own.

    Run this before the first start of the copy, with the copy's configuration. If several copies
    are to form one ensemble, run it on each. The copy keeps its znodes, forgets the members of the
    original, and gets a new ensemble ID when it first serves.
    """
    server = configuration.load(config, {})
    require_folders(server)
    seal_history(server)
    before = fork_data(server.data_dir, server.data_log_dir)
    members = sorted(server.listed.servers) if server.distributed else []
    if as_json:
        found = {"data_dir": str(server.data_dir), "original": before.id, "members": members}
        click.echo(json.dumps(found))
        return
    unnamed = "its original, which has no ensemble ID: name no server of it in this configuration"
    name = next(reversed(before.forked().copy_of), "")  # restored data have no ID of their own yet
    original = f"ensemble {name}" if name else unnamed
    click.echo(printable(f"{server.data_dir} is separated from {original}"))
    role = f"with the servers {', '.join(map(str, members))}" if members else "standalone"
    click.echo(f"it gets a new ensemble ID when it first serves, {role}")
