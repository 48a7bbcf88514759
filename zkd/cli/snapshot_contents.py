"""`zkd snapshot dump` and `zkd snapshot compare`: the znodes of snapshots and of servers' trees.

A tree is read in the order of its rows, by parent and then by name: two of them are compared in one
pass, and none is held in memory. Files of Apache ZooKeeper and packed ones become an SQLite file in
the folder for temporary files meanwhile.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

import apsw
import click

from zkd import config as configuration
from zkd.base.errors import OperatorError
from zkd.cli.acknowledged import acknowledged_tree
from zkd.cli.files import folders_of, is_configuration
from zkd.cli.znodes import (
    Counts,
    difference_line,
    differences,
    node_json,
    node_text,
    print_differences_json,
)
from zkd.plugins.api import SnapshotNode
from zkd.snapshots.reading import native_file
from zkd.storage.check import scan_all
from zkd.storage.database import leaving_no_trace
from zkd.storage.snapshot import opened
from zkd.system.termination import unwound_on_sigterm
from zkd.tree.paths import is_below
from zkd.tree.settings import TreeSettings


@dataclass(frozen=True, slots=True)
class Tree:
    """A tree at one zxid, parents before their children."""

    zxid: int
    nodes: Iterable[SnapshotNode]


@contextmanager
def opened_tree(given: Path) -> Iterator[Tree]:
    """The tree in a snapshot or a tree-N.db, or that of the server of a CONFIG or a dataDir, as the
    last write left it. Raises OperatorError."""
    try:
        if given.is_dir() or is_configuration(given):
            with _current(given) as tree:
                yield tree
        else:
            with (
                tempfile.TemporaryDirectory(prefix="zkd-") as scratch,
                native_file(given, {}, TreeSettings()) as file,
                opened(file, Path(scratch)) as reader,
            ):
                yield Tree(reader.zxid, (SnapshotNode(*node) for node in scan_all(reader)))
    except (apsw.Error, UnicodeDecodeError) as error:
        raise OperatorError(
            f"this tree cannot be read: {error}", str(given), "for a server's files see `zkd check`"
        ) from error


@contextmanager
def _current(given: Path) -> Iterator[Tree]:
    if given.is_dir():
        config = configuration.load(None, folders_of(given))
    else:
        config = configuration.load(given, {})
    with closing(acknowledged_tree(config)) as found:
        yield Tree(found.zxid, found.nodes())


def _below(tree: Tree, path: str | None) -> Iterator[SnapshotNode]:
    return (node for node in tree.nodes if path is None or is_below(node.path, path))


# -- dump ------------------------------------------------------------------------------------------


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("file", type=click.Path(path_type=Path, exists=True))
@click.option("--path", help="Only this znode and those below it.")
@click.option("--data", "with_data", is_flag=True, help="Also show the data.")
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object for each, one a line.")
@unwound_on_sigterm()
def dump(file: Path, path: str | None, with_data: bool, as_json: bool) -> None:
    """Print the znodes of a snapshot with type, Stat and ACL.

    FILE is a snapshot of zkd or Apache ZooKeeper, or a tree-N.db. The configuration of a server, or
    its dataDir, means the present tree of that server.
    """
    show = node_json if as_json else node_text
    count = size = 0
    with leaving_no_trace(), opened_tree(file) as tree:
        for node in _below(tree, path):
            count += 1
            size += len(node.data or b"")
            print(show(node, with_data))
    if path is not None and not count:
        raise OperatorError("there is no such znode", path, f"it is not in {file}")
    if not as_json:
        print(f"{count} znodes at 0x{tree.zxid:x}, {size} bytes of data")


# -- compare ---------------------------------------------------------------------------------------


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("a", type=click.Path(path_type=Path, exists=True))
@click.argument("b", type=click.Path(path_type=Path, exists=True))
@click.option("--path", help="Only this znode and those below it.")
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
@unwound_on_sigterm()
def compare(a: Path, b: Path, path: str | None, as_json: bool) -> None:
    """Show which znodes are only in one of two snapshots, and what differs in the others.

    A and B are what `zkd snapshot dump` takes. Exit status 0: the znodes are equal; 1: they differ;
    2: a file cannot be read.
    """
    counts = Counts()
    with leaving_no_trace(), opened_tree(a) as first, opened_tree(b) as second:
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
    if counts.only_in_a or counts.only_in_b or counts.different:
        raise click.exceptions.Exit(1)
