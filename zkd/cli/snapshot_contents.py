"""`zkd snapshot dump` and `zkd snapshot compare`: the znodes of snapshots and of servers' trees."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import click

from zkd.base.errors import OperatorError
from zkd.cli import options, terminal
from zkd.cli.znodes import difference_line, print_differences_json, print_node
from zkd.client.target import Target
from zkd.client.trees import opened_tree
from zkd.diagnosis.znodes import Counts, differences
from zkd.plugins.api import SnapshotNode, SnapshotSource
from zkd.system.termination import unwound_on_sigterm
from zkd.tree.paths import is_below


def _below(tree: SnapshotSource, path: str | None) -> Iterator[SnapshotNode]:
    return (node for node in tree.nodes() if path is None or is_below(node.path, path))


# -- dump ------------------------------------------------------------------------------------------


@click.command()
@options.server(data=False)
@options.path()
@options.with_data()
@options.as_json("Print a JSON object for each, one a line.")
@unwound_on_sigterm()
def dump(target: Target, path: str | None, with_data: bool, as_json: bool) -> None:
    """Print the znodes of a snapshot with type, Stat and ACL.

    SERVER is a snapshot of zkd or Apache ZooKeeper, or a tree-N.db. If it names a server, the
    command prints the current tree of that server.
    """
    count = size = 0
    with opened_tree(target, terminal.tell) as tree:
        for node in _below(tree, path):
            count += 1
            size += len(node.data or b"")
            print_node(node, with_data, as_json)
    if path is not None and not count:
        where = target.path or target.files.data_dir
        raise OperatorError("there is no such znode", path, f"it is not in {where}")
    if not as_json:
        print(f"{count} znodes at 0x{tree.zxid:x}, {size} bytes of data")


# -- compare ---------------------------------------------------------------------------------------


@click.command()
@click.argument("a", type=click.Path(path_type=Path, exists=True))
@click.argument("b", type=click.Path(path_type=Path, exists=True))
@options.path()
@options.as_json()
@unwound_on_sigterm()
def compare(a: Path, b: Path, path: str | None, as_json: bool) -> None:
    """Show which znodes are only in one of two snapshots, and what differs in the others.

    A and B are each a snapshot, a tree-N.db, a CONFIG or a dataDir. Exit status 0: the znodes are
    equal; 1: they differ; 2: a file cannot be read.
    """
    counts = Counts()
    with (
        opened_tree(Target(given=str(a)), terminal.tell) as first,
        opened_tree(Target(given=str(b)), terminal.tell) as second,
    ):
        found = differences(_below(first, path), _below(second, path), counts)
        if as_json:
            print_differences_json(found, counts, {"a": (a, first.zxid), "b": (b, second.zxid)})
        else:
            for difference in found:
                print(difference_line(difference))
            print(
                f"{counts.only_in_a} only in A, {counts.only_in_b} only in B, "
                f"{counts.different} different, {counts.equal} equal"
            )
    if counts.differ:
        raise SystemExit(1)
