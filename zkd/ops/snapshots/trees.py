"""Presents a tree file (tree-N.db, or a snapshot in the same format) to snapshot formats."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path

from zkd.plugins.api import SnapshotNode, SnapshotSource
from zkd.storage.identity import META_KEY
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.schema import read_meta


class TreeSource(SnapshotSource):
    """One consistent tree: that of the read transaction which `reader` holds meanwhile.

    The digest is None where the file does not know it. Raises apsw errors for a damaged file.
    """

    def __init__(self, reader: TreeReader) -> None:
        self._reader = reader
        self.zxid = reader.zxid
        self.digest = reader.digest or None
        self.ensemble = str(read_meta(reader.db).get(META_KEY, ""))

    @property
    def path(self) -> Path:
        """The file."""
        return self._reader.path

    def sessions(self) -> Mapping[int, int]:
        return self._reader.sessions()

    def nodes(self) -> Iterator[SnapshotNode]:
        for path, data, stat, acl in self._reader.nodes():
            yield SnapshotNode(path, data, stat, acl)

    def acls(self) -> set[bytes | None]:
        return {None, *self._reader.acl_lists()}

    def close(self) -> None:
        """End the read transaction."""
        self._reader.close()
