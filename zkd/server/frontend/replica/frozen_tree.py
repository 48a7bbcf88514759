"""The tree of one moment, for a read that takes many steps."""

from __future__ import annotations

from collections.abc import Iterator

from zkd.server.frontend.replica.cache import Node
from zkd.server.frontend.replica.tree_view import UNKNOWN, TreeView


class FrozenTree:
    """The znodes of a `TreeView` whose paths begin with `prefix`, unaffected by later changes. Its
    user must `hold` the view's reader, which keeps this version of the tree file open."""

    def __init__(self, view: TreeView, prefix: str = "/") -> None:
        self._reader = view.reader
        self._changed = view.unflushed(prefix)

    def get(self, path: str) -> Node | None:
        """Return the znode at `path`, or None if it does not exist."""
        if not path.startswith("/"):
            return None
        parent, _, name = path.rpartition("/")
        row = self._changed.get(parent, {}).get(name) or self._reader.node(path)
        if row is None or not row[1]:
            return None
        data, stat, acl = row
        if data is UNKNOWN or acl is UNKNOWN:
            stored = self._reader.node(path)
            assert stored is not None
            data = stored[0] if data is UNKNOWN else data
            acl = stored[2] if acl is UNKNOWN else acl
        return Node(stat, data, acl, 0)

    def listing(self, path: str, slice_names: int) -> Iterator[list[str]]:
        """Yield the names of a znode's children in slices."""
        changed = self._changed.get(path.rstrip("/"), {})
        after, more = "", True
        while more:
            names, more = self._reader.children(path, after, slice_names)
            after = names[-1] if more else ""
            yield [name for name in names if name not in changed]
        names = [name for name, (_, stat, _) in changed.items() if name and stat]  # "" is the root
        for start in range(0, len(names), slice_names):
            yield names[start : start + slice_names]
