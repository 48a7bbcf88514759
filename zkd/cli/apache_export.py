"""`zkd export`: write Apache ZooKeeper data directories from a server or a snapshot."""

from __future__ import annotations

from pathlib import Path

import click

from zkd.base.escape import printable
from zkd.base.system import rights
from zkd.base.system.termination import unwound_on_sigterm
from zkd.base.units import plural
from zkd.cli import options
from zkd.cli.progress import bar
from zkd.ops.apache import exporting
from zkd.ops.apache.folders import ID_MAX, MYID, read_number
from zkd.ops.client.target import Target
from zkd.storage.apache.log_file import FOLDER


@click.command()
@click.argument("into", metavar="DATADIR", type=options.FILE)
@click.argument("into_log", metavar="[DATALOGDIR]", required=False, type=options.FILE)
@options.server(argument=False)
@click.option(
    "--snapshot", type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="Export this snapshot instead of a server.",
)  # fmt: skip
@options.format_file()
@options.myid(
    "Server ID to write to the myid file. To seed a new ensemble, stop one zkd server, and export "
    "it once for each new member. [default: the ID of the zkd server]",
    type=click.IntRange(0, ID_MAX),
)
@options.as_json(
    "Print a JSON object with snapshot, zxid, data_dir, data_log_dir, nodes, sessions, "
    "transactions, accepted_epoch, current_epoch, myid and properties."
)
@rights.private()
@unwound_on_sigterm()
def export(
    into: Path,
    into_log: Path | None,
    target: Target,
    snapshot: Path | None,
    my_id: int | None,
    as_json: bool,
) -> None:
    """Export a server's data in Apache ZooKeeper's format.

    The command creates and verifies a version-2 directory in DATADIR and in DATALOGDIR, and never
    overwrites existing data. Only the owner of the directory can read the files. Select the zkd
    server with --server or --data. It may be running or stopped.

    Apache ZooKeeper can start from these directories, standalone or as a member. First set the Java
    properties that the command prints, or it may delete TTL znodes.

    A DATADIR that looks like a znode path is refused; write DATADIR/version-2 to use it anyway. To
    export a subtree, use `zkd subtree export`.
    """
    if snapshot is not None and target.is_named:
        raise click.UsageError("specify either --snapshot or a server, not both")
    exporting.require_directories(into, into_log)
    source = snapshot or target.files
    with bar(as_json) as progress:
        done = exporting.export(source, into, into_log, my_id, progress, target.format_config)
    data_dir, log_dir = exporting.directories(into, into_log)
    if as_json:
        report = {
            "snapshot": str(done.snapshot),
            "data_dir": str(data_dir),
            "data_log_dir": str(log_dir),
            "zxid": f"0x{done.zxid:x}",
            "nodes": done.nodes,
            "sessions": done.sessions,
            "transactions": done.transactions,
            "accepted_epoch": done.epochs[0],
            "current_epoch": done.epochs[1],
            "myid": read_number(data_dir / MYID, ID_MAX),
            "properties": done.properties,
        }
        options.print_json(report)
        return
    click.echo(printable(f"wrote {done.snapshot}"))
    if done.transactions:
        click.echo(
            printable(f"and {plural(done.transactions, 'transaction')} to {log_dir / FOLDER}")
        )
    click.echo(
        f"{plural(done.nodes, 'znode')} and {plural(done.sessions, 'session')} at 0x{done.zxid:x}"
    )
    if done.properties:
        flags = " ".join(f"-D{key}={value}" for key, value in done.properties.items())
        click.echo(
            f"these znodes require the following SERVER_JVMFLAGS in Apache ZooKeeper: {flags}"
        )
