"""The znodes that a log changes above a tree file, with their data in a file if there is much."""

from __future__ import annotations

import os
import tempfile
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import IO, Final

from zkd.storage.treefile.reader import Node

SMALL_BYTES: Final = 256
"""Data up to this size takes no more memory than its place in the file would."""


class ChangedNodes(Mapping[str, Node | None]):
    """Znodes by path; None for a deleted one. Data beyond `memory_bytes` goes to a temporary file.
    If that file cannot be written, the data stays in memory. The caller must close the object."""

    def __init__(self, memory_bytes: int) -> None:
        self._room = memory_bytes
        self._nodes: dict[str, Node | None] = {}
        self._places: dict[str, tuple[int, int]] = {}
        """The size and the offset of each znode's data that is in the file."""
        self._file: IO[bytes] | None = None
        self._end = 0

    def __len__(self) -> int:
        return len(self._nodes)

    def __iter__(self) -> Iterator[str]:
        return iter(self._nodes)

    def __contains__(self, path: object) -> bool:
        return path in self._nodes

    def __getitem__(self, path: str) -> Node | None:
        node = self._nodes[path]
        if node is None or path not in self._places:
            return node
        _, stat, acl = node
        return os.pread(self._descriptor(), *self._places[path]), stat, acl

    def __setitem__(self, path: str, node: Node | None) -> None:
        self._room += len(_data(self._nodes.get(path)))
        data, (old_size, offset) = _data(node), self._places.pop(path, (0, 0))
        if node is not None and len(data) > max(self._room, SMALL_BYTES):
            offset = offset if len(data) <= old_size else self._end
            with suppress(OSError):
                if os.pwrite(self._descriptor(), data, offset) == len(data):
                    self._places[path] = len(data), offset
                    self._end = max(self._end, offset + len(data))
                    _, stat, acl = node
                    node = None, stat, acl
        self._room -= len(_data(node))
        self._nodes[path] = node

    def _descriptor(self) -> int:
        if self._file is None:
            self._file = tempfile.TemporaryFile(prefix="zkd-")  # noqa: SIM115  see `close`
        return self._file.fileno()

    def close(self) -> None:
        """Remove the file."""
        if self._file is not None:
            self._file.close()


def _data(node: Node | None) -> bytes:
    return (node and node[0]) or b""
