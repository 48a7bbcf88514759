"""A znode's ACL and stat as typed values. They are part of `zkd.plugins.api`.

`Change` and `SnapshotNode` hold both in their stored encodings, and decode them only on demand, so
a plugin that does not need them pays nothing.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from struct import Struct
from struct import error as StructError
from typing import Final

from zkd.base.jute.codec import wrap_int
from zkd.tree import acl as acls
from zkd.tree import ephemeral
from zkd.tree.settings import TreeSettings

_STAT: Final = Struct(">qqqqiiiqiiq")
"""The layout of a stored stat (zkd/tree/stat.py)."""
_SETTINGS: Final = TreeSettings()


@dataclass(frozen=True, slots=True)
class AclEntry:
    """One entry of an ACL. The open ACL has only `AclEntry("world", "anyone", 31)`.

    - `scheme`, `id`: the identity to which the entry applies. A `digest` ID has a password's hash.
    - `permissions`: the sum of READ 1, WRITE 2, CREATE 4, DELETE 8 and ADMIN 16.
    """

    scheme: str
    id: str
    permissions: int


def decode_acl(encoded: bytes | None) -> tuple[AclEntry, ...]:
    """Return the entries of an encoded ACL. None stands for the open ACL."""
    return tuple(
        AclEntry(scheme or "", id_ or "", permissions)
        for permissions, scheme, id_ in acls.parse(encoded)
    )


def encode_acl(entries: Iterable[AclEntry]) -> bytes | None:
    """Return the encoded ACL with these entries, or None for the open ACL."""
    return acls.compact(acls.encode((one.permissions, one.scheme, one.id) for one in entries))


@dataclass(frozen=True, slots=True, kw_only=True)
class ZnodeStat:
    """A znode's stat.

    - `czxid`, `mzxid`, `pzxid`: the zxids of the znode's creation, of its last change of data, and
      of the last creation or deletion of a child.
    - `ctime_ms`, `mtime_ms`: the times of `czxid` and `mzxid`, in ms since the Unix epoch.
    - `version`, `aversion`: the numbers of changes of the data and of the ACL.
    - `children_created`: the number of children ever created, which is the next sequence number.
    - `num_children`, `data_length`: the present numbers of children and of bytes. A restore
      computes them, so they are the only fields that a snapshot format may omit.
    - `owner`: the session that owns an ephemeral znode, otherwise 0. With `emulate353TTLNodes`, a
      TTL znode of ZooKeeper 3.5.3 has a negative `owner` and no `ttl_ms`.
    - `is_container`: whether the znode is a container.
    - `ttl_ms`: the time to live of a TTL znode, otherwise None.
    """

    czxid: int
    mzxid: int
    pzxid: int
    ctime_ms: int
    mtime_ms: int
    version: int
    aversion: int
    children_created: int
    num_children: int = 0
    data_length: int = 0
    owner: int = 0
    is_container: bool = False
    ttl_ms: int | None = None

    @property
    def cversion(self) -> int:
        """The number of creations and deletions of children, as clients see it."""
        return wrap_int(2 * self.children_created - self.num_children)


def decode_stat(stored: bytes) -> ZnodeStat:
    """Return the fields of a stored stat."""
    czxid, mzxid, ctime, mtime, version, created, aversion, owner, length, children, pzxid = (
        _STAT.unpack(stored)
    )
    kind = ephemeral.kind(owner, _SETTINGS)
    return ZnodeStat(
        czxid=czxid,
        mzxid=mzxid,
        pzxid=pzxid,
        ctime_ms=ctime,
        mtime_ms=mtime,
        version=version,
        aversion=aversion,
        children_created=created,
        num_children=children,
        data_length=length,
        owner=owner if kind == ephemeral.NORMAL else 0,
        is_container=kind == ephemeral.CONTAINER,
        ttl_ms=ephemeral.ttl_ms(owner) if kind == ephemeral.TTL else None,
    )


def encode_stat(stat: ZnodeStat) -> bytes:
    """Return the stored form of a stat. Raises ValueError if no znode can have it."""
    if bool(stat.owner) + stat.is_container + (stat.ttl_ms is not None) > 1:
        raise ValueError("a stat can have only one of owner, is_container and ttl_ms")
    owner = stat.owner
    if stat.is_container:
        owner = ephemeral.CONTAINER_OWNER
    elif stat.ttl_ms is not None:
        owner = ephemeral.ttl_owner(stat.ttl_ms)
    try:
        return _STAT.pack(
            stat.czxid, stat.mzxid, stat.ctime_ms, stat.mtime_ms, stat.version,
            stat.children_created, stat.aversion, owner, stat.data_length, stat.num_children,
            stat.pzxid,
        )  # fmt: skip
    except StructError as error:
        raise ValueError(f"{stat} has an invalid field: {error}") from None
