"""Default ACLs, which replace the open ACL in the requests for a subtree. The server that receives
a request rewrites it; the leader then treats the ACL as if the client had sent it."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from zkd.base.jute.codec import Malformed, Reader, int_at
from zkd.base.jute.names import CREATES
from zkd.base.jute.protocol import Op
from zkd.tree import acl as acls
from zkd.tree.multi import SEQUENTIAL_FLAGS, read_path_and_acl
from zkd.tree.paths import ROOT, SYSTEM, ancestors, is_below

_WITH_ACLS: Final = frozenset({*CREATES, Op.SET_ACL, Op.MULTI})
_OPEN_ENTRY: Final = acls.WORLD_ALL[4:]

_Place = tuple[str, int, int]
"""An ACL in a request's bytes: (znode path by which a default ACL is chosen, start, end)."""


@dataclass(frozen=True, slots=True)
class DefaultAcl:
    """The encoded ACL that the keys `acl.default.NAME.*` give to the subtree at `path`."""

    name: str
    path: str
    acl: bytes = field(repr=False)


class DefaultAcls:
    """The configured ACLs that replace the open ACL in requests, by subtree."""

    def __init__(self, defaults: Iterable[DefaultAcl]) -> None:
        self._by_path = {default.path: default for default in defaults}
        self._lengths = frozenset(map(len, self._by_path))

    def of(self, path: str) -> DefaultAcl | None:
        """Return the default ACL of the nearest subtree that holds `path`; None in /zookeeper."""
        if is_below(path, SYSTEM):
            return None
        for place in (path, *ancestors(path, self._lengths)):
            if default := self._by_path.get(place):
                return default
        return None

    def rewritten(self, op: int, body: bytes, size_max: int) -> bytes | None:
        """Return `body` with default ACLs in place of open ACLs; None if that exceeds `size_max`
        bytes. Malformed bytes are left unchanged, so that the leader refuses the request."""
        if op not in _WITH_ACLS or _OPEN_ENTRY not in body:
            return body
        parts: list[bytes] = []
        done, size = 0, len(body)
        with suppress(Malformed):
            for path, start, end in _places(op, Reader(body)):
                if _is_open(body[start:end]) and (default := self.of(path)):
                    parts += (body[done:start], default.acl)
                    done, size = end, size + len(default.acl) - (end - start)
        if not parts:
            return body
        return b"".join([*parts, body[done:]]) if size <= size_max else None


def _is_open(acl: bytes) -> bool:
    """Return whether an encoded ACL is the open ACL once duplicate entries are dropped."""
    entries = int_at(acl, 0)
    return entries > 0 and acl[4:] == _OPEN_ENTRY * entries


def _places(op: int, reader: Reader) -> Iterator[_Place]:
    """Yield (path, start offset, end offset) for each ACL in a request. Raises Malformed."""
    if op != Op.MULTI:
        yield _place(op, reader)
        return
    while True:
        op, is_end, _ = reader.int_(), reader.boolean(), reader.int_()
        if is_end:
            return
        if op in CREATES or op == Op.CREATE_IF_NOT_EXISTS:
            yield _place(op, reader)
        elif op in (Op.SET_DATA, Op.DELETE, Op.CHECK, Op.CHECK_NOT_EXISTS, Op.REMOVE_RECURSIVE):
            reader.skip()
            if op == Op.SET_DATA:
                reader.skip()
            reader.int_()
        else:
            raise Malformed(f"operation {op} is not allowed in a multi")


def _place(op: int, reader: Reader) -> _Place:
    """Read a create or setACL; return its path (the parent's if sequential) and ACL offsets."""
    path, start, end = read_path_and_acl(op, reader)
    path = path or ""
    flags_or_version = reader.int_()
    if op == Op.CREATE_TTL:
        reader.long()
    if op != Op.SET_ACL and flags_or_version in SEQUENTIAL_FLAGS:
        path = path.rpartition("/")[0] or ROOT
    return path, start, end
