"""Compares a znode's old and new ACL. Replacing both data and ACL takes two transactions, and in
between nobody may read the old data through the new ACL, or the new data through the old ACL."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from zkd.base.jute.protocol import Perm
from zkd.tree.acl import AclEntry

_Reader = tuple[str | None, str | None]
_ANYONE: Final[_Reader] = ("world", "anyone")
_OPEN: Final[AclEntry] = (Perm.ALL, *_ANYONE)


def admits_readers_of(acl: Sequence[AclEntry], other: Sequence[AclEntry]) -> bool:
    """Return whether `acl` grants READ to everybody to whom `other` grants it."""
    readers = _readers(acl)
    return _ANYONE in readers or readers.keys() >= _readers(other).keys()


def between(old: Sequence[AclEntry], new: Sequence[AclEntry]) -> list[AclEntry]:
    """Return a transitional ACL: `old`, with READ only for those who have it in both ACLs."""
    before, after = _readers(old), _readers(new)
    both = [reader for reader in after if _ANYONE in before or reader in before]
    rest = [(perms & ~Perm.READ, scheme, id_) for perms, scheme, id_ in old or [_OPEN]]
    return [*rest, *((Perm.READ, *reader) for reader in both)]


def gained(old: Sequence[AclEntry], new: Sequence[AclEntry]) -> list[AclEntry]:
    """Return, as ACL entries, the permissions that `new` adds to `old`. Permissions that `old`
    gives to world:anyone are not new; groups and IP networks are not resolved."""
    before, after = permissions(old), permissions(new)
    common = before.get(_ANYONE, 0)
    entries = [(perms & ~(common | before.get(who, 0)), *who) for who, perms in after.items()]
    return [entry for entry in entries if entry[0] & Perm.ALL]


def permissions(acl: Sequence[AclEntry]) -> dict[_Reader, int]:
    """Return each identity's permissions, however the entries are ordered or divided."""
    granted: dict[_Reader, int] = {}
    for perms, scheme, id_ in acl or [_OPEN]:
        granted[scheme, id_] = granted.get((scheme, id_), 0) | perms
    return granted


def _readers(acl: Sequence[AclEntry]) -> dict[_Reader, None]:
    """Return the identities that may read. An empty ACL admits everybody."""
    return {(scheme, id_): None for perms, scheme, id_ in acl or [_OPEN] if perms & Perm.READ}
