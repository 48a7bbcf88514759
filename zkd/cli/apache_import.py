"""`zkd import`: a stopped server's data from the folders of an Apache ZooKeeper server."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from zkd.apache.folders import ApacheFolders
from zkd.apache.importing import Imported, ImportOptions, import_folders, server_for, source_folders
from zkd.base.escape import printable
from zkd.cli import options
from zkd.cli.progress import bar
from zkd.client.target import Target
from zkd.config import Config
from zkd.system import rights

_DIGEST = {
    True: "the digest is the one that Apache ZooKeeper recorded",
    False: "the digest differs",
    None: "there is no digest to compare",
}


@click.command(name="import")
@click.argument("source", metavar="DATADIR", type=options.FILE)
@click.argument("source_log", metavar="[DATALOGDIR]", required=False, type=options.FILE)
@options.server(argument=False, old=["--config"])
@options.replace()
@options.accept_log_end(
    "Import although the log is missing, damaged or too short: as far as it can be read."
)
@click.option(
    "--accept-digest", is_flag=True,
    help="Import although the tree does not have the digest that Apache ZooKeeper recorded.",
)  # fmt: skip
@options.as_json()
@rights.private()
def import_(
    source: Path, source_log: Path | None, target: Target, as_json: bool, **allowed: bool
) -> None:
    """Create a stopped server's data from the folders of Apache ZooKeeper.

    DATADIR and DATALOGDIR are those of a stopped Apache ZooKeeper server, or the folders version-2
    in them. They are only read. The result is compared with them znode by znode.

    The server of zkd is given by --server or --data. By default it is the one that `zkd serve`
    without a configuration starts in this directory. For a file with a subtree see `zkd subtree
    import`.
    """
    found = source_folders(source, source_log)
    server = server_for(found, target)
    with bar(as_json) as progress:
        done = import_folders(found, server, ImportOptions(**allowed), progress)
    lines = map(printable, _lines(found, server, done))
    options.print_result(as_json, _report(server, done), *lines)
    for warning in () if as_json else done.source.warnings:
        click.echo(f"warning: {printable(warning)}", err=True)
    if done.refusal is not None:
        raise done.refusal


def _report(server: Config, done: Imported) -> dict[str, Any]:
    source = done.source
    return {
        "snapshot": None if source.snapshot is None else str(source.snapshot),
        "data_dir": str(server.data_dir),
        "data_log_dir": str(server.data_log_dir),
        "snapshot_zxid": f"0x{source.snapshot_zxid:x}",
        "zxid": f"0x{source.zxid:x}",
        "nodes": done.nodes,
        "sessions": done.sessions,
        "transactions": source.transactions,
        "digest_equal": source.digest_equal,
        "accepted_epoch": done.epochs[0],
        "current_epoch": done.epochs[1],
        "settings": done.settings,
        "moved": [str(folder) for folder in done.moved],
        "myid": done.my_id,
        "warnings": source.warnings,
    }


def _lines(found: ApacheFolders, server: Config, done: Imported) -> list[str]:
    source = done.source
    lines = [
        f"imported {source.snapshot or found.log_dir} into {server.data_dir}",
        f"and {source.transactions} transactions of the log above it",
        f"{done.nodes} znodes and {done.sessions} sessions at 0x{source.zxid:x}",
        f"all are equal to the source; {_DIGEST[source.digest_equal]}",
    ]
    return lines + [
        f"the previous data is in {folder}; `zkd restore --undo` brings it back"
        for folder in done.moved
    ]
