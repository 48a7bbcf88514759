"""`zkd show` and `zkd diff`: znodes as they were at past moments."""

from __future__ import annotations

import difflib
import sys
import tempfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from itertools import islice
from pathlib import Path
from typing import Final

import apsw
import click

from zkd.archive.history import Moment, Point
from zkd.archive.packing import Damaged
from zkd.archive.replay import write_tree_at
from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.cli.files import bar
from zkd.cli.history.arguments import BEFORE, MOMENT, which_history, which_timeline, znode_path
from zkd.cli.log import data_text
from zkd.cli.znodes import (
    Counts,
    difference_line,
    differences,
    node_json,
    node_text,
    print_differences_json,
)
from zkd.local.histories import opened_history
from zkd.plugins.api import SnapshotNode
from zkd.storage.reader import TreeReader
from zkd.storage.rows import subtree
from zkd.storage.schema import join
from zkd.system.termination import unwound_on_sigterm
from zkd.tree.settings import TreeSettings

LINES_COMPARED: Final = 5000
"""Longer texts are shown whole: comparing lines takes the square of their number at worst."""


@contextmanager
def tree_at(
    point: Point, below: str, *, quiet: bool, settings: TreeSettings | None = None
) -> Iterator[TreeReader]:
    """The tree of a point, of which only the subtree `below` is right. It is a file in the folder
    for temporary files meanwhile. Raises OperatorError."""
    with tempfile.TemporaryDirectory(prefix="zkd-") as scratch:
        with bar(quiet) as progress:
            where = point.timeline, point.zxid, Path(scratch)
            path = write_tree_at(*where, settings or TreeSettings(), below=below, progress=progress)
        try:
            with closing(TreeReader(path)) as reader:
                yield reader
        except (apsw.CorruptError, UnicodeDecodeError) as error:
            raise Damaged(f"the tree is damaged: {error}", point.timeline.store.where) from error


def no_such_znode(path: str, zxid: int) -> OperatorError:
    """The error for a znode that did not exist at a moment."""
    mend = f"`zkd history {path}` shows when it was created and deleted"
    return OperatorError(f"this znode did not exist at 0x{zxid:x}", path, mend)


def _nodes(reader: TreeReader, path: str) -> Iterator[SnapshotNode]:
    return (SnapshotNode(join(row[0], row[1]), *row[2:]) for row in subtree(reader, path))


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("path", callback=znode_path)
@which_history
@click.option("--at", type=MOMENT, help="The moment; by default the last one.")
@click.option("--before", type=BEFORE, help="The moment before this transaction.")
@click.option("-R", "--recursive", is_flag=True, help="Also the znodes below PATH.")
@which_timeline
@click.option("--raw", is_flag=True, help="Print only the bytes of the data.")
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object for each, one a line.")
@unwound_on_sigterm()
def show(
    path: str,
    given: Path | None,
    from_backup: bool,
    at: Moment | None,
    before: Moment | None,
    recursive: bool,
    timeline: str | None,
    raw: bool,
    as_json: bool,
) -> None:
    """Print the znode PATH as it was at a moment: type, Stat, ACL and data.

    CONFIG, FOLDER and moments are those of `zkd history`.
    """
    if at and before:
        raise click.UsageError("give --at or --before, not both")
    if raw and (recursive or as_json):
        raise click.UsageError("--raw prints the data of one znode: leave out -R and --json")
    with opened_history(given, from_backup=from_backup) as source:
        point = source.find(at or before or Moment(), timeline)
        with tree_at(point, path, quiet=as_json) as reader:
            if reader.node(path) is None:
                raise no_such_znode(path, point.zxid)
            for node in islice(_nodes(reader, path), None if recursive else 1):
                if raw:
                    sys.stdout.buffer.write(node.data or b"")
                else:
                    print((node_json if as_json else node_text)(node, True))


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("a", metavar="A", type=MOMENT)
@click.argument("b", metavar="B", type=MOMENT)
@click.argument("path", default="/", callback=znode_path)
@which_history
@which_timeline
@click.option("--data", "with_data", is_flag=True, help="Also show the lines of data that differ.")
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
@unwound_on_sigterm()
def diff(
    a: Moment,
    b: Moment,
    path: str,
    given: Path | None,
    from_backup: bool,
    timeline: str | None,
    with_data: bool,
    as_json: bool,
) -> None:
    """Show which znodes differ at the moments A and B, at PATH and below it.

    CONFIG, FOLDER and moments are those of `zkd history`; `now` is the last moment. Exit status 0:
    the znodes are equal; 1: they differ; 2: an error.
    """
    counts = Counts()
    with opened_history(given, from_backup=from_backup) as source:
        points = [source.find(moment, timeline) for moment in (a, b)]
        with (
            tree_at(points[0], path, quiet=as_json) as first,
            tree_at(points[1], path, quiet=as_json) as second,
        ):
            if first.node(path) is None and second.node(path) is None:
                mend = "PATH is that of a znode; CONFIG comes behind it: zkd diff A B / CONFIG"
                raise OperatorError("this znode existed at neither moment", path, mend)
            found = differences(_nodes(first, path), _nodes(second, path), counts)
            if as_json:
                where = Path(source.where)
                trees = {"a": (where, first.zxid), "b": (where, second.zxid)}
                print_differences_json(found, counts, trees)
            else:
                for difference in found:
                    print(difference_line(difference))
                    if with_data:
                        nodes = first.node(difference[0]), second.node(difference[0])
                        for line in data_lines(*(node and node[0] for node in nodes)):
                            print(f"    {line}")
                print(
                    f"{counts.only_in_a} only in A (0x{first.zxid:x}), {counts.only_in_b} only in "
                    f"B (0x{second.zxid:x}), {counts.different} different, {counts.equal} equal"
                )
    if counts.only_in_a or counts.only_in_b or counts.different:
        raise click.exceptions.Exit(1)


def data_lines(old: bytes | None, new: bytes | None) -> list[str]:
    """The lines that were removed, behind `-`, and added, behind `+`, safe for a terminal."""
    if (old or b"") == (new or b""):
        return []
    try:
        before, after = (data.decode().split("\n") if data else [] for data in (old, new))
    except UnicodeDecodeError:
        return [f"{mark} {data_text(data)}" for mark, data in (("-", old), ("+", new)) if data]
    pieces = [("replace", 0, len(before), 0, len(after))]
    if max(len(before), len(after)) <= LINES_COMPARED:
        pieces = list(difflib.SequenceMatcher(None, before, after).get_opcodes())
    return [
        f"{mark} {printable(line)}"
        for what, begin, end, its_begin, its_end in pieces
        if what != "equal"
        for mark, lines in (("-", before[begin:end]), ("+", after[its_begin:its_end]))
        for line in lines
    ]
