"""The rows of a subtree, in the order of a tree's file: by parent, then by name."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, Protocol

from zkd.storage.treefile.reader import Node
from zkd.storage.treefile.reader import Row as Row
from zkd.storage.treefile.schema import split
from zkd.tree.paths import ROOT

SLICE: Final = 256


class Rows(Protocol):
    """A tree at one zxid, as `TreeReader` reads it."""

    def node(self, path: str) -> Node | None:
        """Data, raw stat and ACL of a znode; None if there is none."""

    def scan(self, after: tuple[str, str], limit: int) -> list[Row]:
        """About `limit` rows above a parent and a name; none only at the end."""


def subtree(tree: Rows, path: str) -> Iterator[Row]:
    """The znode at a path and all below it; nothing if it does not exist."""
    node = tree.node(path)
    if node is None:
        return
    yield (*split(path), *node)
    top = "" if path == ROOT else path
    for start, end in ((top, top + "\0"), (top + "/", top + "0")):  # children, then deeper ones
        place = (start, "")
        while place[0] < end and (rows := tree.scan(place, SLICE)):
            yield from (row for row in rows if row[0] < end)
            place = rows[-1][:2]
