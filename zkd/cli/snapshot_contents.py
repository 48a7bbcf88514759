"""`zkd snapshot dump` and `zkd snapshot compare`: inspect snapshots and the trees of servers."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import click

from zkd.base.errors import OperatorError
from zkd.base.system.termination import unwound_on_sigterm
from zkd.base.units import plural
from zkd.cli import options, terminal
from zkd.cli.znodes import difference_line, print_differences_json, print_node
from zkd.ops.client.target import Target
from zkd.ops.client.trees import opened_tree
from zkd.ops.diagnosis.znodes import DiffCounts, differences
from zkd.ops.local.server_files import is_configuration
from zkd.plugins.api import SnapshotNode, SnapshotSource
from zkd.tree.paths import is_below


def _below(tree: SnapshotSource, path: str | None) -> Iterator[SnapshotNode]:
    return (node for node in tree.nodes() if path is None or is_below(node.path, path))


# -- dump ------------------------------------------------------------------------------------------


@click.command()
@options.server()
@options.path()
@options.with_data()
@options.format_file()
@options.as_json(
    "Print one JSON object per znode, with path, type, stat and acl. --with-data adds data, or "
    "data_base64 if the data is not UTF-8."
)
@unwound_on_sigterm()
def dump(target: Target, path: str | None, with_data: bool, as_json: bool) -> None:
    """Print the znodes of a snapshot with their type, Stat and ACL, sorted by parent.

    SERVER is a snapshot in any installed format, or a tree-N.db file. Nothing is modified or
    locked. All but uncompressed zkd snapshots need temporary space in TMPDIR.

    If SERVER is a server, the command prints its current tree, with every acknowledged write. If a
    member is stopped or behind, a warning names the last zxid. Redirect the output to a file
    instead of a pager, because the server's tree-N.db-wal grows until the command exits.

    \b
    zkd snapshot dump backup.zkd --path /app --with-data
    """
    count = size = 0
    with opened_tree(target, terminal.tell) as tree:
        for node in _below(tree, path):
            count += 1
            size += len(node.data or b"")
            print_node(node, with_data, as_json)
    if path is not None and not count:
        where = target.path or target.files.data_dir
        raise OperatorError("there is no such znode", path, f"it is not in {where}", code="no_node")
    if not as_json:
        print(f"{plural(count, 'znode')} at 0x{tree.zxid:x}, {size} bytes of data")


# -- compare ---------------------------------------------------------------------------------------


@click.command()
@click.argument("a", type=click.Path(path_type=Path, exists=True))
@click.argument("b", type=click.Path(path_type=Path, exists=True))
@options.path()
@options.format_file()
@options.as_json(
    "Print a JSON object with differences (path, only_in, changed) and the counts only_in_a, "
    "only_in_b, different and equal."
)
@unwound_on_sigterm()
def compare(a: Path, b: Path, path: str | None, format_file: Path | None, as_json: bool) -> None:
    """Show the znodes that differ between two snapshots.

    A and B are each a snapshot, a tree-N.db file, a CONFIG or a dataDir.

    Exit status: 0 if the znodes are equal, 1 if they differ, 2 if a file cannot be read.

    \b
    zkd snapshot compare backup.zkd zkd-data
    """
    counts = DiffCounts()
    format_file = format_file or next(filter(is_configuration, (a, b)), None)
    with (
        opened_tree(Target(given=str(a), format_file=format_file), terminal.tell) as first,
        opened_tree(Target(given=str(b), format_file=format_file), terminal.tell) as second,
    ):
        changes = differences(_below(first, path), _below(second, path), counts)
        if as_json:
            print_differences_json(changes, counts, {"a": (a, first.zxid), "b": (b, second.zxid)})
        else:
            for difference in changes:
                print(difference_line(difference))
            print(
                f"{counts.only_in_a} only in A, {counts.only_in_b} only in B, "
                f"{counts.different} different, {counts.equal} equal"
            )
    if counts.differ:
        raise SystemExit(1)
