"""Decides which paths a caller may know of. Pure.

The paths come from sources that no ACL guards: top lists, slow requests, watches and locks. A
caller may know of its homes (homes.py), and of what it can list from a home. A path without a znode
may have been a child of a closed znode, so it needs evidence that its parent was never closed.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from zkd.base.jute.codec import int_at, long_at
from zkd.config.gate import Requester
from zkd.server.admin.console.homes import Homes
from zkd.tree.paths import ROOT
from zkd.tree.stat import AVERSION, CTIME, CVERSION, num_children


class Znode(NamedTuple):
    """A znode with its raw stat and its stored ACL. `data` may be cut."""

    stat: bytes
    acl: bytes | None
    data: bytes | None


def above(path: str) -> list[str]:
    """The paths above a path, the root first. Time and memory are quadratic in its depth."""
    ends = (at for at, letter in enumerate(path) if letter == "/")
    return [path[:at] or ROOT for at in ends if path != ROOT]


class Visibility:
    """`znodes` must have the existing znodes at and above each path that is asked about."""

    def __init__(self, caller: Requester, homes: Homes, znodes: Mapping[str, Znode]) -> None:
        self._caller = caller
        self._homes = homes
        self.znodes = znodes

    def is_readable(self, path: str) -> bool:
        """Whether a znode exists at a path, and the caller may read it."""
        node = self.znodes.get(path)
        return node is not None and self._caller.may_read(node.acl, path=path)

    def is_home(self, path: str) -> bool:
        """Whether the znode at a path is a home of the caller."""
        return path in self.znodes and self._homes.includes(path, self.znodes[path].acl)

    def is_listed(self, path: str) -> bool:
        """Whether the caller can list its way from a home down to the parent of a path."""
        for place in reversed(above(path)):
            if not self.is_readable(place):
                break
            if self.is_home(place):
                return True
        return False

    def is_visible(self, path: str, since_ms: int) -> bool:
        """Whether the caller may know of a path that was in use at `since_ms` or later."""
        if path in self.znodes:
            return self.is_listed(path) or self.is_home(path)
        if not self.is_listed(path):
            return False
        *higher, parent = above(path)
        stat = self.znodes[parent].stat
        if int_at(stat, AVERSION) and self._has_lost_child(parent):
            return False
        return long_at(stat, CTIME) <= since_ms or not any(map(self._has_lost_child, higher))

    def _has_lost_child(self, path: str) -> bool:
        """A raw `cversion` counts the creates of children. No create has made /zookeeper."""
        node = self.znodes.get(path)
        return not node or int_at(node.stat, CVERSION) + (path == ROOT) != num_children(node.stat)
