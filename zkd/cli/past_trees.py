"""`zkd show` and `zkd diff`: znodes as they were at earlier points in time."""

from __future__ import annotations

import difflib
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Final

import click

from zkd.base.errors import OperatorError
from zkd.base.escape import printable
from zkd.base.omitted import is_omitted
from zkd.base.system.termination import unwound_on_sigterm
from zkd.cli import options, terminal
from zkd.cli.progress import bar
from zkd.cli.znodes import data_text, difference_line, print_differences_json, print_node
from zkd.ops.archive.history import Moment, Point
from zkd.ops.archive.replay import no_such_znode
from zkd.ops.archive.server import SnapshotUnavailable
from zkd.ops.client.target import Target
from zkd.ops.client.trees import past_tree, past_trees, subtree_nodes
from zkd.ops.diagnosis.changed_words import changed_words
from zkd.ops.diagnosis.tree_files import differences_of_files
from zkd.ops.diagnosis.znodes import DiffCounts
from zkd.storage.repair.check import Progress
from zkd.storage.treefile.named import node_at
from zkd.storage.treefile.reader import TreeReader

LINES_COMPARED: Final = 5000
"""Longer texts are shown whole: comparing lines takes the square of their number at worst."""
LONG_LINE: Final = 120
"""Lines with more characters are compared word by word."""
ATTEMPTS: Final = 3
"""A history without a snapshot begins at the server's tree file, which a flush may change before it
is copied. That happens right after a member has caught up, and seldom twice."""


@contextmanager
def _with_bar[Trees](
    opening: Callable[[Progress], AbstractContextManager[Trees]], *, quiet: bool
) -> Iterator[Trees]:
    """Open past trees with a progress bar, which ends before the output begins."""
    with ExitStack() as stack:
        with bar(quiet) as progress:
            trees = stack.enter_context(opening(progress))
        yield trees


@contextmanager
def _tree_at(
    target: Target,
    moment: Moment,
    timeline: str | None,
    path: str,
    *,
    from_backup: bool,
    quiet: bool,
) -> Iterator[TreeReader]:
    """Open the tree of a moment, in which only the subtree at `path` is right."""
    for attempt in range(1, ATTEMPTS + 1):
        with ExitStack() as stack:
            source = stack.enter_context(target.history(from_backup=from_backup))
            point = source.find(moment, timeline)
            opening = _with_bar(partial(past_tree, point, path), quiet=quiet)
            try:
                reader = stack.enter_context(opening)
            except SnapshotUnavailable:
                if attempt == ATTEMPTS:
                    raise
                continue
            _tell_doubts(point)
            yield reader
            return


def _tell_doubts(*points: Point) -> None:
    for doubt in {doubt for point in points for doubt in point.timeline.doubts(point.zxid)}:
        terminal.tell(doubt)


@click.command()
@click.argument("path", type=options.ZNODE)
@options.server()
@options.from_backup()
@options.at("The point in time. [default: the latest]", type=options.MOMENT)
@options.before()
@options.recursive()
@options.timeline()
@click.option("--raw", is_flag=True, help="Print only the raw data.")
@options.as_json("Print one JSON object per znode.")
@unwound_on_sigterm()
def show(
    path: str,
    target: Target,
    from_backup: bool,
    at: Moment | None,
    before: Moment | None,
    recursive: bool,
    timeline: str | None,
    raw: bool,
    as_json: bool,
) -> None:
    """Print the type, Stat, ACL and data of the znode PATH at a point in time.

    SERVER and points in time are specified as for `zkd history`.

    Exit status: 2 if the znode does not exist at that time.
    """
    if at and before:
        raise click.UsageError("specify either --at or --before, not both")
    if raw and (recursive or as_json):
        raise click.UsageError("--raw prints the data of one znode: omit -R and --json")
    moment = at or before or Moment()
    with _tree_at(target, moment, timeline, path, from_backup=from_backup, quiet=as_json) as reader:
        if reader.node(path) is None:
            raise no_such_znode(path, reader.zxid)
        for node in islice(subtree_nodes(reader, path), None if recursive else 1):
            if raw and is_omitted(node.data):
                what = f"the history omits the value at 0x{reader.zxid:x} (history.omit)"
                raise OperatorError(
                    what,
                    path,
                    "read it from a backup, with --from-backup",
                    code="values_omitted",
                )
            if raw:
                sys.stdout.buffer.write(node.data or b"")
            else:
                print_node(node, True, as_json)


@click.command()
@click.argument("a", metavar="A", type=options.MOMENT)
@click.argument("b", metavar="B", type=options.MOMENT)
@click.argument("path", default="/", type=options.ZNODE)
@options.server()
@options.from_backup()
@options.timeline()
@options.with_data("Also show the lines of data that differ, or the words of long lines.")
@options.as_json()
@unwound_on_sigterm()
def diff(
    a: Moment,
    b: Moment,
    path: str,
    target: Target,
    from_backup: bool,
    timeline: str | None,
    with_data: bool,
    as_json: bool,
) -> None:
    """Show the znodes at and below PATH that differ between two points in time, A and B.

    SERVER and points in time are specified as for `zkd history`; `now` is the latest state.

    Exit status: 0 if the znodes are equal, 1 if they differ, 2 on error.
    """
    with target.history(from_backup=from_backup) as source:
        points = source.find(a, timeline), source.find(b, timeline)
        with _with_bar(partial(past_trees, points, path), quiet=as_json) as (first, second):
            _tell_doubts(*points)
            if first.node(path) is None and second.node(path) is None:
                mend = "PATH is a znode path, and CONFIG comes after it: zkd diff A B / CONFIG"
                raise OperatorError(
                    "this znode did not exist at either point in time", path, mend, code="no_node"
                )
            counts = DiffCounts()
            changes = differences_of_files(first, second, path, counts)
            if as_json:
                where = Path(source.where)
                trees = {"a": (where, first.zxid), "b": (where, second.zxid)}
                print_differences_json(changes, counts, trees)
            else:
                for difference in changes:
                    print(difference_line(difference))
                    if with_data and (difference[1] or "data" in difference[2]):
                        nodes = node_at(first, difference[0]), node_at(second, difference[0])
                        for line in data_lines(*(node and node.data for node in nodes)):
                            print(f"    {line}")
                print(
                    f"{counts.only_in_a} only in A (0x{first.zxid:x}), {counts.only_in_b} only in "
                    f"B (0x{second.zxid:x}), {counts.different} different, {counts.equal} equal"
                )
    if counts.differ:
        raise SystemExit(1)


def data_lines(old: bytes | None, new: bytes | None) -> list[str]:
    """Return the removed lines after `-`, the added lines after `+`, and the changed words of long
    lines after `~`, safe for a terminal."""
    whole = [f"{mark} {data_text(data)}" for mark, data in (("-", old), ("+", new)) if data]
    if is_omitted(old) or is_omitted(new):
        return whole
    if (old or b"") == (new or b""):
        return []
    try:
        before, after = (data.decode().split("\n") if data else [] for data in (old, new))
    except UnicodeDecodeError:
        return whole
    pieces = [("replace", 0, len(before), 0, len(after))]
    if max(len(before), len(after)) <= LINES_COMPARED:
        pieces = list(difflib.SequenceMatcher(None, before, after).get_opcodes())
    return [
        printable(line)
        for what, begin, end, its_begin, its_end in pieces
        if what != "equal"
        for line in _replacement(before[begin:end], after[its_begin:its_end])
    ]


def _replacement(removed: list[str], added: list[str]) -> list[str]:
    has_long_line = any(len(line) > LONG_LINE for line in (*removed, *added))
    is_edited = has_long_line and removed and added
    if is_edited and (excerpts := changed_words("\n".join(removed), "\n".join(added))):
        return [f"~ {excerpt}" for excerpt in excerpts]
    return [*(f"- {line}" for line in removed), *(f"+ {line}" for line in added)]
