"""Finds the differences between two tree files. SQLite leaves out the rows that both have."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from typing import Any, Final

import apsw

from zkd.ops.diagnosis.znodes import DiffCounts, Difference, differences
from zkd.plugins.api import SnapshotNode
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.schema import join, split
from zkd.tree.paths import ROOT

_KEYS: Final = (
    "parent = :parent AND name = :name",
    "parent = :top",
    "parent >= :low AND parent < :high",
)
"""A subtree's rows in the order of their keys: its top, the children, and the deeper znodes."""
_UNMATCHED: Final = (
    "SELECT parent, name FROM {own}.node AS own WHERE {keys} AND NOT EXISTS ("
    " SELECT 1 FROM {other}.node WHERE (parent, name) = (own.parent, own.name)"
    " AND (stat, acl, data) IS (own.stat, own.acl, own.data)) ORDER BY parent, name"
)


def differences_of_files(
    first: TreeReader, second: TreeReader, path: str, counts: DiffCounts
) -> Iterator[Difference]:
    """Yield the `differences` of two trees at and below a path. `counts` is complete after the last
    one. No process may write the files. Raises apsw errors and OperatorError."""
    top = "" if path == ROOT else path
    parent, name = split(path)
    values = {"parent": parent, "name": name, "top": top, "low": f"{top}/", "high": f"{top}0"}
    ranges = _KEYS[1:] if path == ROOT else _KEYS  # the root has the parent of its children

    with closing(apsw.Connection(":memory:")) as db:

        def unmatched(tree: TreeReader, own: str, other: str) -> Iterator[SnapshotNode]:
            for keys in ranges:
                rows: Any = db.execute(_UNMATCHED.format(own=own, other=other, keys=keys), values)
                for row in rows:
                    if (node := tree.node(join(*row))) is not None:
                        yield SnapshotNode(join(*row), *node)

        db.execute("ATTACH ? AS a; ATTACH ? AS b", (str(first.path), str(second.path)))
        yield from differences(unmatched(first, "a", "b"), unmatched(second, "b", "a"), counts)
        sizes = (db.execute(f"SELECT count(*) FROM a.node WHERE {keys}", values) for keys in ranges)
        counts.equal = sum(size.get for size in sizes) - counts.only_in_a - counts.different
