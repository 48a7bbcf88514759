"""Counts the znodes and the bytes of data below each child of a path."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from itertools import accumulate

from zkd.ops.client.session import Client
from zkd.ops.client.subtree.lines import joined
from zkd.ops.client.subtree.reading import TOLD_EVERY, Progress, subtree

LISTING_BYTES = 16 + 4 + 68
"""The answer to getChildren2 without names: a header, their number and the stat."""
NAME_BYTES = 4
"""The length before each name."""


@dataclass(slots=True)
class Usage:
    """The totals at and below a path. `listing`: the bytes of its longest answer to getChildren."""

    path: str
    znodes: int = 0
    bytes: int = 0
    listing: int = 0


class Usages:
    """Adds up the znodes below `top` for all paths down to a depth."""

    def __init__(self, top: str, depth: int) -> None:
        self.depth = depth
        self.rows: dict[str, Usage] = {}
        self.top = top

    def count_served(self, client: Client, total: int, progress: Progress) -> list[str]:
        """Count the subtree on a server. Return the paths that an ACL hides. Raises ZkError."""
        refused: list[str] = []
        znodes = subtree(client, self.top, refused, acl=False, listed=self.listed)
        for done, znode in enumerate(znodes, 1):
            self.add(znode.path, len(znode.data or b""))
            if not done % TOLD_EVERY:
                progress("znodes", done, total)
        return refused

    def shows_children(self, path: str) -> bool:
        """Whether the children of a znode other than the root have rows of their own."""
        return path.count("/") - self.top.rstrip("/").count("/") < self.depth

    def add(self, path: str, size: int) -> None:
        """Count a znode that has `size` bytes of data."""
        for row in self._rows_of(path):
            row.znodes += 1
            row.bytes += size

    def listed(self, path: str, names: Iterable[str]) -> None:
        """Note how long the answer is that lists these children."""
        self.add_children(path, sum(NAME_BYTES + len(name.encode()) for name in names), 0, 0)

    def add_children(self, path: str, names: int, znodes: int, size: int) -> None:
        """Note that the names of a znode's children take `names` bytes in an answer, and count
        `znodes` children without rows of their own, which have `size` bytes of data."""
        for row in self._rows_of(path):
            row.listing = max(row.listing, LISTING_BYTES + names)
            row.znodes += znodes
            row.bytes += size

    def _rows_of(self, path: str) -> Iterator[Usage]:
        """Yield the rows that count a path: the top, and its ancestors and itself to the depth."""
        names = path[len(self.top) :].lstrip("/").split("/", self.depth)[: self.depth]
        for place in accumulate(filter(None, names), joined, initial=self.top):
            if place not in self.rows:
                self.rows[place] = Usage(place)
            yield self.rows[place]

    def sorted(self) -> list[Usage]:
        """Return the rows, the largest first. Rows of equal size are sorted by path."""
        return sorted(self.rows.values(), key=lambda row: (-row.bytes, -row.znodes, row.path))
