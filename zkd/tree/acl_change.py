"""Compares ACLs, so that a znode's data and ACL can both be replaced without exposing the data.
That takes two transactions, between which the data and the ACL do not belong together."""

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
    """Return the permissions that `new` grants and `old` grants neither to the same identity nor to
    everybody. An identity may already have them through a group or a wider network."""
    before, after = _permissions(old), _permissions(new)
    common = before.get(_ANYONE, 0)
    entries = [(perms & ~(common | before.get(who, 0)), *who) for who, perms in after.items()]
    return [entry for entry in entries if entry[0] & Perm.ALL]


def _permissions(acl: Sequence[AclEntry]) -> dict[_Reader, int]:
    granted: dict[_Reader, int] = {}
    for perms, scheme, id_ in acl or [_OPEN]:
        granted[scheme, id_] = granted.get((scheme, id_), 0) | perms
    return granted


def _readers(acl: Sequence[AclEntry]) -> dict[_Reader, None]:
    """Return the identities that may read. An empty ACL admits everybody."""
    return {(scheme, id_): None for perms, scheme, id_ in acl or [_OPEN] if perms & Perm.READ}
