"""`zkd purge`: remove old snapshots now, as zkCleanup.sh does for Apache ZooKeeper."""

from __future__ import annotations

import click

from zkd.base.escape import printable
from zkd.cli import options
from zkd.client.target import Target
from zkd.snapshots.taking import purge_by_hand


@click.command()
@options.server()
@options.option(
    "--retain", "count", old=["-n", "--count"], type=click.IntRange(min=1), metavar="N",
    help="Keep only the N newest of each format, whatever the configuration says.",
)  # fmt: skip
@options.plan("Show what would be removed; change nothing.")
@options.as_json()
def purge(target: Target, count: int | None, plan: bool, as_json: bool) -> None:
    """Remove old snapshots of a running or stopped server.

    Without --retain, autopurge.snapRetainCount and snapshot.keep.* say which ones stay, even if the
    server's own purging is switched off. The server shortens its transaction log by itself.

    The installed service is the default server only with --plan.
    """
    sizes = purge_by_hand(target.files if plan else target.files_to_alter, count, plan=plan)
    total = sum(sizes.values())
    if as_json:
        options.print_json({"plan": plan, "removed": list(map(str, sizes)), "bytes": total})
        return
    done = "would be removed" if plan else "removed"
    for path in sizes:
        click.echo(f"{done}: {printable(str(path))}")
    click.echo(f"{len(sizes)} snapshots {done}, {total} bytes")
