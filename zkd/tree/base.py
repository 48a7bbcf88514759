"""The interface to the tree on disk, and the size of a subtree with the changes above it."""

from __future__ import annotations

from typing import Final, Protocol

from zkd.tree.errors import ClientRefusal
from zkd.tree.stat import data_length

_DELETED: Final = -1


class Base(Protocol):
    """A consistent snapshot of the tree at one zxid. Its methods do not change it."""

    @property
    def zxid(self) -> int:
        """The zxid of the last transaction that the snapshot includes."""

    @property
    def digest(self) -> int:
        """The tree's digest, unsigned 64 bit."""

    @property
    def node_count(self) -> int:
        """The number of nodes."""

    @property
    def data_bytes(self) -> int:
        """The sum of the lengths of paths (characters) and data (bytes) of all nodes."""

    def node(self, path: str) -> tuple[bytes | None, bytes, bytes | None] | None:
        """Return the data, raw stat and ACL of a node, or None if it does not exist. Raises
        ClientRefusal if its row is damaged: the base has reported that, and the caller continues
        without the node."""

    def last_child(self, path: str) -> str:
        """The name of the last child in the order of code points; "" if there is none."""

    def ephemerals(self, owner: int) -> list[str]:
        """Return the paths of the ephemerals of the session `owner`."""

    def sessions(self) -> dict[int, int]:
        """Return the timeout in ms of each session, by session ID."""

    def specials(self) -> list[tuple[str, int]]:
        """Return the path and the raw owner of each container and TTL node."""

    def quotas(self) -> list[tuple[str, bytes | None]]:
        """Paths of all `zookeeper_limits` nodes below /zookeeper/quota, and their data."""

    def usage(self, path: str) -> tuple[int, int]:
        """Nodes and bytes of data of the subtree at `path`, itself included; (0, 0) if missing."""


class SubtreeCount:
    """Counts a subtree's znodes and bytes: those in a base, corrected by the changes above it."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.result: tuple[int, int] | None = None
        """Znodes and bytes; None until `run` has ended."""
        self._sizes: dict[str, int] = {}
        """The length of the data of each changed znode, or _DELETED."""

    def note_change(self, path: str, stat: bytes) -> None:
        """Record the stat of a znode whose last change the base may lack; b"" if it is deleted."""
        self._sizes[path] = data_length(stat) if stat else _DELETED

    def run(self, base: Base, *, ignore_damage: bool = False) -> tuple[int, int]:
        """Count, in any thread. `base` must have been opened before the tree changed again.

        Damaged data raises ClientRefusal, or counts as absent with `ignore_damage`."""
        znodes = size = 0
        try:
            znodes, size = base.usage(self.path)
        except ClientRefusal:
            if not ignore_damage:
                raise
        for path, length in self._sizes.items():
            try:
                stored = base.node(path)
            except ClientRefusal:
                if not ignore_damage:
                    raise
                stored = None
            if stored is not None:
                _, stat, _ = stored
                znodes -= 1
                size -= data_length(stat)
            if length != _DELETED:
                znodes += 1
                size += length
        self._sizes = {}
        self.result = (znodes, size)
        return znodes, size
