"""Decides which paths a caller may know of.

The paths come from sources that no ACL guards: top lists, slow requests, watches and locks. A
caller may know of its homes, and of what it can list from a home. A path without a znode may
have been a child of a closed znode, so it needs evidence that its parent was never closed.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any, Final, NamedTuple

from zkd.base.jute.codec import int_at, long_at
from zkd.config import Config
from zkd.server.admin.gate import Requester
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.schema import join
from zkd.tree.paths import ROOT
from zkd.tree.stat import AVERSION, CTIME, CVERSION, num_children
from zkd.tree.tenants import TenantIdentities


class RawZnode(NamedTuple):
    """A znode with its raw stat and its stored ACL. `data` may be cut."""

    stat: bytes
    acl: bytes | None
    data: bytes | None


def above(path: str) -> list[str]:
    """The paths above a path, the root first. Time and memory are quadratic in its depth."""
    ends = (at for at, letter in enumerate(path) if letter == "/")
    return [path[:at] or ROOT for at in ends if path != ROOT]


class Visibility:
    """Decides which paths one caller may know of. `znodes` must have the existing znodes at and
    above each path that is asked about."""

    def __init__(self, caller: Requester, homes: Homes, znodes: Mapping[str, RawZnode]) -> None:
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
        """Return whether a znode is missing, or has had a child deleted. A raw `cversion` counts
        the creates of children, and no create has made /zookeeper."""
        node = self.znodes.get(path)
        return not node or int_at(node.stat, CVERSION) + (path == ROOT) != num_children(node.stat)


# -- homes: the subtrees that are meant for a caller, also below closed znodes ---------------------
# A home is a readable znode whose ACL names an identity of the caller's login, or a readable path
# of the caller's tenant. The caller may know the path of a home, and what it can list from there. A
# znode that only `world:anyone` opens is no home, because its path may be its secret.

WITHIN_S: Final = 1.0
BORDERS_MAX: Final = 20_000
ACL_BYTES_MAX: Final = 2 << 20
"""The limit of the borders' distinct ACLs, which each request has to examine."""
CHILDREN_STEP: Final = 500
"""After this many children of one znode, the search continues with the other znodes."""
_CHILDREN: Final = (
    "SELECT name, stat, acl FROM node WHERE parent = ? AND name > ? ORDER BY name LIMIT ?"
)


class Borders(NamedTuple):
    """The znodes whose ACL differs from their parent's ACL. `paths` has them by these two ACLs."""

    paths: dict[tuple[bytes | None, bytes | None], list[str]]
    is_complete: bool


def find_borders(reader: TreeReader) -> Borders:
    """The borders of a tree, for all callers. The search is breadth-first, and ends at WITHIN_S,
    BORDERS_MAX or ACL_BYTES_MAX. Its rows are not verified."""
    paths: dict[tuple[bytes | None, bytes | None], list[str]] = {}
    root, count, deadline = reader.node(ROOT), 0, time.monotonic() + WITHIN_S
    waiting = deque([("", root[2] if root else None, "")])
    acl_bytes = 0
    while waiting and count < BORDERS_MAX and time.monotonic() < deadline:
        parent, above, after = waiting.popleft()
        rows: list[Any] = reader.db.execute(_CHILDREN, (parent, after, CHILDREN_STEP)).fetchall()
        for name, stat, acl in rows:
            if acl != above:
                acl_bytes += 0 if (acl, above) in paths else len(acl or b"")
                if acl_bytes > ACL_BYTES_MAX:
                    return Borders(paths, is_complete=False)
                paths.setdefault((acl, above), []).append(join(parent, name))
                count += 1
            if num_children(stat):
                waiting.append((join(parent, name), acl, ""))
        if len(rows) == CHILDREN_STEP:
            waiting.append((parent, above, rows[-1][0]))
    return Borders(paths, not waiting)


class Homes:
    """Decides which znodes are homes of one caller. The root counts as one if it is readable."""

    def __init__(self, config: Config, caller: Requester) -> None:
        tenant = TenantIdentities(config.tenants).tenant_of(caller.signed)
        self._of_tenant = tenant.paths if tenant else ()
        self._defaults = config.default_acls
        self._caller = caller
        self._names = cache(caller.is_named_in)

    def includes(self, path: str, acl: bytes | None) -> bool:
        """Whether the znode with this path and this ACL is a home."""
        is_meant = path == ROOT or path in self._of_tenant or self._names(acl)
        return is_meant and self._caller.may_read(acl, path=path)

    def candidates(self, borders: Borders) -> Iterator[str]:
        """The paths at which a topmost home may be. The configuration's paths come first, because
        a search of a large tree may have ended before them."""
        yield from self._of_tenant
        yield from (default.path for default in self._defaults if self._names(default.acl))
        for (acl, above), paths in borders.paths.items():
            if self._names(acl) and not self._names(above):
                yield from paths
