"""`zkd purge`: remove old snapshots now, as zkCleanup.sh does for Apache ZooKeeper."""

from __future__ import annotations

import contextlib
import json
from pathlib import Path

import click

from zkd.base.escape import printable
from zkd.cli.files import server_of, server_to_alter, which_server
from zkd.snapshots.current import data_missing
from zkd.snapshots.taking import old_snapshots
from zkd.storage.retention import by_hand_mark


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@which_server
@click.option(
    "-n", "--count", type=click.IntRange(min=1), metavar="N",
    help="Keep only the N newest of each format, whatever the configuration says.",
)  # fmt: skip
@click.option("--plan", is_flag=True, help="Show what would be removed; change nothing.")
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def purge(
    config: Path | None,
    data: Path | None,
    log_dir: Path | None,
    count: int | None,
    plan: bool,
    as_json: bool,
) -> None:
    """Remove old snapshots of a running or stopped server.

    Without --count, those stay that autopurge.snapRetainCount and snapshot.keep.* name, also if the
    server's own purging is switched off. The server shortens its transaction log by itself.

    The server is given by CONFIG or --data, or it is the default server. The installed service is
    the default only with --plan.
    """
    server = (server_of if plan else server_to_alter)(config, data, log_dir)
    missing = data_missing(server.data_dir, server.data_log_dir)
    if missing is not None:
        raise missing
    sizes: dict[Path, int] = {}
    for path in old_snapshots(server, count=count):
        with contextlib.suppress(FileNotFoundError):  # the server has just removed it
            sizes[path] = path.stat().st_size
        if not plan:
            path.unlink(missing_ok=True)
            by_hand_mark(path).unlink(missing_ok=True)
    total = sum(sizes.values())
    if as_json:
        click.echo(json.dumps({"plan": plan, "removed": list(map(str, sizes)), "bytes": total}))
        return
    done = "would be removed" if plan else "removed"
    for path in sizes:
        click.echo(f"{done}: {printable(str(path))}")
    click.echo(f"{len(sizes)} snapshots {done}, {total} bytes")
