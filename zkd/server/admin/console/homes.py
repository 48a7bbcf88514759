"""Finds the homes of a caller: the subtrees that are meant for it, also below closed znodes.

A home is a readable znode whose ACL names an identity of the caller's login, or a readable path of
the caller's tenant. The caller may know the path of a home, and what it can list from there. A
znode that only `world:anyone` opens is no home, because its path may be its secret.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Iterator
from functools import cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from zkd.config.gate import Requester
from zkd.storage.treefile.reader import TreeReader
from zkd.storage.treefile.schema import join
from zkd.tree.paths import ROOT
from zkd.tree.stat import num_children
from zkd.tree.tenants import TenantIdentities

if TYPE_CHECKING:
    from zkd.config import Config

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
        yield from (one.path for one in self._defaults if self._names(one.acl))
        for (acl, above), paths in borders.paths.items():
            if self._names(acl) and not self._names(above):
                yield from paths
