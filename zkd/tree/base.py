"""`Base`, the interface for reading the tree file, and `SubtreeCount`, which sizes a subtree."""

from __future__ import annotations

from typing import Final, Protocol

from zkd.tree.errors import ClientRefusal
from zkd.tree.stat import data_length

_DELETED: Final = -1


class Base(Protocol):
    """A read-only, consistent view of the tree on disk at one zxid."""

    @property
    def zxid(self) -> int:
        """The zxid of the last transaction that this view of the tree includes."""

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
        """Return the data, stored stat and ACL of a node, or None if it does not exist. If its row
        is damaged, report that and raise ClientRefusal."""

    def children(self, path: str, after: str = "", limit: int = 1000) -> tuple[list[str], bool]:
        """Return up to `limit` names of children above `after`, and whether there are more."""

    def last_child(self, path: str) -> str:
        """Return the name of the child that sorts last by code points; "" without children."""

    def ephemerals(self, owner: int) -> list[str]:
        """Return the paths of the ephemerals of the session `owner`."""

    def all_ephemerals(self) -> list[tuple[int, str]]:
        """Return the owner and the path of each ephemeral."""

    def sessions(self) -> dict[int, int]:
        """Return the timeout in ms of each session, by session ID."""

    def specials(self) -> list[tuple[str, int]]:
        """Return the path and the stored ephemeralOwner of each container and TTL node."""

    def quotas(self) -> list[tuple[str, bytes | None]]:
        """Return the path and data of each `zookeeper_limits` node below /zookeeper/quota."""

    def usage(self, path: str) -> tuple[int, int]:
        """Return the numbers of nodes and data bytes at and below `path`; (0, 0) if missing."""


class SubtreeCount:
    """Counts a subtree's znodes and data bytes: those on disk, corrected by changes in memory."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.result: tuple[int, int] | None = None
        """The numbers of znodes and of data bytes; None until `run` has ended."""
        self._sizes: dict[str, int] = {}
        """By path, the data length of each znode passed to `note_change`, or _DELETED."""

    def note_change(self, path: str, stat: bytes) -> None:
        """Record a znode's change that may not be on disk yet; `stat` is b"" if it is deleted."""
        self._sizes[path] = data_length(stat) if stat else _DELETED

    def run(self, base: Base, *, ignore_damage: bool = False) -> tuple[int, int]:
        """Return the subtree's numbers of znodes and bytes, in any thread. `base` must be no newer
        than the `note_change` calls. A damaged row raises ClientRefusal, unless `ignore_damage`."""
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
