"""`zkd snapshot` saves the whole tree in one file; `zkd purge` frees disk space.

A snapshot is taken in a separate process with low priority. It contains every write that was
acknowledged before it started. The logic is in zkd/ops/snapshots/taking.py.
"""

from __future__ import annotations

import os
import time
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path

import click

from zkd.base.escape import printable
from zkd.base.system.priority import lower_priority
from zkd.base.units import plural
from zkd.cli import options
from zkd.cli.progress import bar
from zkd.config import Config
from zkd.config.derived import rank_among_members
from zkd.ops.client.target import Target
from zkd.ops.local.acknowledged import whole_log_warning
from zkd.ops.local.processes import committed_of, may_be_member
from zkd.ops.local.purging import KINDS, give_up
from zkd.ops.local.replaying import passing_damage
from zkd.ops.snapshots.taking import (
    DEFAULT_FORMAT,
    FOLDER,
    manual_snapshots,
    purge_by_hand,
    remove_named,
    take,
)
from zkd.storage.stagger import wait_for_slot


@click.command()
@options.server()
@click.option(
    "--format",
    "name",
    default=DEFAULT_FORMAT,
    show_default=True,
    help="File format: zkd, or the name of a plugin such as apache.",
)
@options.output(f"The file to write. [default: a file in dataDir/{FOLDER}]")
@click.option(
    "--scheduled",
    is_flag=True,
    help="For cron jobs and timers: remove old snapshots, and allow this one to be removed later.",
)
@options.settings()
@options.as_json(
    "Print a JSON object with path, format, zxid, nodes, bytes, seconds, fresh (false if the file "
    "existed) and removed."
)
def snapshot(
    target: Target,
    name: str,
    output: Path | None,
    scheduled: bool,
    settings: dict[str, str],
    as_json: bool,
) -> None:
    """Take a snapshot of a running or stopped server's tree.

    A manual snapshot removes no other snapshot, and is kept for snapshot.keep.manual. With
    --scheduled, an ensemble member first waits for its time slot (snapshot.slot), so that the
    members do not take snapshots at the same time.

    Use `zkd snapshot dump` and `zkd snapshot compare` to inspect snapshots.

    \b
    zkd snapshot --output backup.zkd
    """
    if scheduled and (target.is_named or "dataDir" not in settings):
        target.refuse_address()
    config = target.files_with(settings)
    lower_priority()
    if scheduled:
        _wait_for_slot(config)
    committed = committed_of(config)
    with bar(as_json) as progress:
        taken = passing_damage(config, take)(
            config,
            name,
            output,
            committed=committed,
            by_hand=not scheduled,
            scheduled=scheduled,
            progress=partial(progress, "znodes"),
        )
    if may_be_member(config) and committed is None and not scheduled:
        click.echo(whole_log_warning(taken.zxid), err=True)
    options.print_result(
        as_json,
        taken.as_object(),
        f"{'wrote' if taken.fresh else 'already exists:'} {taken.path}",
        f"{plural(taken.nodes, 'znode')} at 0x{taken.zxid:x}, "
        f"{taken.size} bytes, {taken.seconds:.2f} s",
        *(f"removed {path}" for path in taken.removed),
    )


def _wait_for_slot(config: Config) -> None:
    """Sleep until this member's slot. Only a terminal gets a note: cron would send it by mail."""
    wait_s = wait_for_slot(*rank_among_members(config), config.snapshot_slot / 1000, time.time())
    if wait_s and os.isatty(2):
        click.echo(f"waiting {wait_s:.0f} s for this member's slot (snapshot.slot)", err=True)
    time.sleep(wait_s)


@click.command()
@options.server()
@click.option(
    "--retain", "count", type=click.IntRange(min=1), metavar="N",
    help="Keep only the N newest snapshots of each format, and the manual snapshots that are "
    "younger than snapshot.keep.manual.",
)  # fmt: skip
@click.option(
    "--remove", "names", multiple=True, metavar="NAME",
    help="Remove this snapshot, even a manual one, and nothing else. Can be repeated.",
)  # fmt: skip
@options.plan("Show what would be removed; change nothing.")
@options.as_json(
    "Print a JSON object with plan, removed, bytes, given_up, given_up_files and kept_manual."
)
def purge(
    target: Target, count: int | None, names: tuple[str, ...], plan: bool, as_json: bool
) -> None:
    """Free disk space on a running or stopped server, and list the removed files.

    Without --retain, autopurge.snapRetainCount and snapshot.keep.* determine which snapshots are
    kept, even if automatic purging is disabled. The tree file and the log shrink. If the volume is
    short of space, older history and further automatic snapshots are given up, but not the last day
    of history. A manual snapshot is removed only by --remove, or after snapshot.keep.manual.

    The installed service is the default server only with --plan.

    \b
    zkd purge --retain 3 --plan
    """
    if names and count is not None:
        raise click.UsageError("--remove and --retain cannot be combined")
    config = target.files if plan else target.files_to_alter
    if names:
        removed = remove_named(config, names, plan=plan)
        given_up, files = dict.fromkeys(KINDS, 0), dict[Path, int]()
    else:
        removed = purge_by_hand(config, count, plan=plan)
        given_up, files = give_up(config, plan=plan)
    kept = [path for path in manual_snapshots(config.data_dir) if path not in removed]
    report = {
        "plan": plan,
        "removed": list(map(str, removed)),
        "bytes": sum(removed.values()),
        "given_up": given_up,
        "given_up_files": [str(path) for path in files if path not in removed],
        "kept_manual": list(map(str, kept)),
    }
    options.print_result(as_json, report, *_purge_lines(removed | files, given_up, kept, plan=plan))


def _purge_lines(
    files: Mapping[Path, int], given_up: Mapping[str, int], kept: Sequence[Path], *, plan: bool
) -> list[str]:
    done = "would be removed" if plan else "removed"
    lines = [f"{done}: {printable(str(path))}" for path in files]
    lines += [f"kept, because it is manual: {printable(str(path))}" for path in kept]
    verb = "would give up about" if plan else "gave up"
    lines += [f"{verb} {size} bytes of {KINDS[kind]}" for kind, size in given_up.items() if size]
    snapshots = sum(path.parent.name == FOLDER for path in files)
    counted = plural(snapshots, "snapshot")
    if snapshots < len(files):
        counted += f" and {plural(len(files) - snapshots, 'history file')}"
    return [*lines, f"{counted} {done}, {sum(files.values())} bytes"]
