"""`zkd import`: create a stopped server's data from Apache ZooKeeper data directories."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import click

from zkd.base.escape import printable
from zkd.base.system import rights
from zkd.base.units import plural
from zkd.cli import options
from zkd.cli.progress import bar
from zkd.config import Config
from zkd.ops.apache.folders import ApacheFolders
from zkd.ops.apache.importing import (
    Imported,
    ImportOptions,
    import_folders,
    server_for,
    source_folders,
)
from zkd.ops.client.target import Target

_DIGEST = {
    True: "the digest matches Apache ZooKeeper's",
    False: "the digest differs",
    None: "there is no digest to compare",
}


@click.command(name="import")
@click.argument("source", metavar="DATADIR", type=options.FILE)
@click.argument("source_log", metavar="[DATALOGDIR]", required=False, type=options.FILE)
@options.server(argument=False)
@options.replace()
@options.accept_log_end(
    "If the log is missing, damaged or truncated, import as much as can be read."
)
@click.option(
    "--accept-digest", is_flag=True,
    help="Import even if the tree does not match the digest that Apache ZooKeeper recorded. If "
    "its JVM does not use UTF-8, it records a wrong digest for non-ASCII paths.",
)  # fmt: skip
@options.as_json(
    "Print a JSON object with snapshot, snapshot_zxid, zxid, data_dir, data_log_dir, nodes, "
    "sessions, transactions, digest_equal, accepted_epoch, current_epoch, myid, settings, moved "
    "and warnings."
)
@rights.private()
def import_(
    source: Path, source_log: Path | None, target: Target, as_json: bool, **allowed: bool
) -> None:
    """Import Apache ZooKeeper data directories into a stopped server.

    DATADIR and DATALOGDIR are the directories of Apache ZooKeeper, or their version-2
    subdirectories. They are not modified. Stop that server first: the command can miss one that is
    idle or runs as another user.

    The command reads the newest intact snapshot, all later transactions, the epoch files and myid.
    Znodes keep their data, ACL, type and Stat; sessions and quotas are kept too. Every znode is
    then compared with the source.

    Select the zkd server with --server or --data. The default is the server that `zkd serve` starts
    in the current directory without a CONFIG. To import a subtree, use `zkd subtree import`.
    """
    folders = source_folders(source, source_log)
    server = server_for(folders, target)
    with bar(as_json) as progress:
        done = import_folders(folders, server, ImportOptions(**allowed), progress)
    lines = map(printable, _lines(folders, server, done))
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


def _lines(folders: ApacheFolders, server: Config, done: Imported) -> list[str]:
    source = done.source
    lines = [
        f"imported {source.snapshot or folders.log_dir} into {server.data_dir}",
        f"and {plural(source.transactions, 'later transaction')} from the log",
        f"{plural(done.nodes, 'znode')} and {plural(done.sessions, 'session')} "
        f"at 0x{source.zxid:x}",
        f"all match the source; {_DIGEST[source.digest_equal]}",
    ]
    return lines + [
        f"the previous data is in {folder}; `zkd restore --undo` restores it"
        for folder in done.moved
    ]
