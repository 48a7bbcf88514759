"""`zkd du`: how many znodes and bytes of data are below each child of a path."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from dataclasses import asdict, dataclass
from itertools import groupby
from pathlib import Path

import click

from zkd.cli.files import bar
from zkd.cli.subtree.access import as_a_client, checked, connected, longest_request
from zkd.cli.subtree.offline import OFFLINE, files_named, stored_subtree
from zkd.cli.subtree.transfer import tell_refused
from zkd.client.access import Access
from zkd.storage.check import Progress

LISTING_BYTES = 16 + 4 + 68
"""The answer to getChildren2 without names: a header, their number and the stat."""
NAME_BYTES = 4
"""The length before each name."""


@dataclass(slots=True)
class Usage:
    """What is at and below a path. `listing`: the bytes of its longest answer to getChildren."""

    path: str
    znodes: int = 0
    bytes: int = 0
    listing: int = 0


class Usages:
    """Adds up the znodes below `top` for all paths down to a depth."""

    def __init__(self, top: str, depth: int) -> None:
        self.depth = depth
        self.rows: dict[str, Usage] = {}
        self._start = 0 if top == "/" else len(top)
        self._top = top

    def add(self, path: str, size: int) -> None:
        """Count a znode with so many bytes of data."""
        for row in self._rows_of(path):
            row.znodes += 1
            row.bytes += size

    def listed(self, path: str, names: Iterable[str]) -> None:
        """Note how long the answer is that lists these children."""
        size = LISTING_BYTES + sum(NAME_BYTES + len(name.encode()) for name in names)
        for row in self._rows_of(path):
            row.listing = max(row.listing, size)

    def _rows_of(self, path: str) -> Iterator[Usage]:
        """The row of the top, and those of the paths above this one and its own."""
        yield self._row(self._top)
        end = self._start
        for _ in range(self.depth):
            if end >= len(path) or path == "/":
                return
            end = path.find("/", end + 1)
            if end < 0:
                end = len(path)
            yield self._row(path[:end])

    def _row(self, path: str) -> Usage:
        row = self.rows.get(path)
        if row is None:
            row = self.rows[path] = Usage(path)
        return row

    def sorted(self) -> list[Usage]:
        """The largest first; those of equal size by their paths."""
        return sorted(self.rows.values(), key=lambda row: (-row.bytes, -row.znodes, row.path))


@click.command(context_settings={"help_option_names": ["-h", "--help"]})
@click.argument("path", default="/", metavar="[PATH]")
@as_a_client
@OFFLINE
@click.option(
    "--depth", type=click.IntRange(min=0), default=1, show_default=True,
    help="Show the paths so many levels below PATH.",
)  # fmt: skip
@click.option("--json", "as_json", is_flag=True, help="Print a JSON object.")
def du(path: str, files: Path | None, depth: int, as_json: bool, access: Access) -> None:
    """Show the number of znodes and the bytes of data at and below PATH and each of its children.

    The largest are first. `Listing` is the longest answer that lists the children of one znode
    there, as a share of jute.maxbuffer: clients whose jute.maxbuffer is shorter cannot read it.

    The command reads all data in the subtree. With --from it needs no running server.
    """
    from zkd.client.session import REQUEST_MAX

    path = checked(path)
    files = files_named(files, access)
    limit = longest_request(access) if files is None else REQUEST_MAX
    usages = Usages(path, depth)
    refused: list[str] = []
    with bar(as_json) as progress:
        if files is None:
            _count_served(usages, path, access, refused, progress)
        else:
            _count_stored(usages, path, files, progress)
    rows = usages.sorted()
    if as_json:
        click.echo(
            json.dumps({"path": path, "jute_maxbuffer": limit, "rows": list(map(asdict, rows))})
        )
    else:
        from zkd.cli.tables import show

        cells = ((r.znodes, r.bytes, f"{r.listing / limit:.0%}", r.path) for r in rows)
        show(("Znodes", "Bytes", "Listing", "Path"), cells)
    tell_refused(refused)


def _count_served(
    usages: Usages, top: str, access: Access, refused: list[str], progress: Progress
) -> None:
    from zkd.client.subtree.reading import subtree

    with connected(access) as client:
        total = client.get(top)[1].numChildren and client.descendants_count(top) + 1
        found = subtree(client, top, refused, acl=False, listed=usages.listed)
        for done, znode in enumerate(found, 1):
            usages.add(znode.path, len(znode.data or b""))
            if not done % 1000:
                progress("znodes", done, total)


def _count_stored(usages: Usages, top: str, files: Path, progress: Progress) -> None:
    def children(paths: Iterable[tuple[str, int]]) -> Iterator[tuple[str, str]]:
        """Count each znode; the parent and the name of those below the top."""
        for done, (path, size) in enumerate(paths, 1):
            usages.add(path, size)
            if not done % 1000:
                progress("znodes", done, 0)
            if path != top:
                parent, _, name = path.rpartition("/")
                yield parent or "/", name

    with stored_subtree(files, top) as (_, nodes):
        found = children((node.path, len(node.data or b"")) for node in nodes)
        for parent, siblings in groupby(found, key=lambda child: child[0]):
            usages.listed(parent, (name for _, name in siblings))
