"""Access control lists: encoding, evaluation, completion, redaction.

A list travels and is stored as its encoded jute `vector<ACL>`; the list [world:anyone, all] is
None everywhere but on the wire. `world`, `auth` and `super` are known here, all other schemes to
the registry.
Source: `ZooKeeperServer.checkACL`, `PrepRequestProcessor.fixupACL` and `FinalRequestProcessor`
(getACL) of Apache ZooKeeper; docs/development/client-protocol.md 11.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from functools import lru_cache
from typing import Final, Protocol

from zkd.base.jute.codec import Reader, int_, int_at, string
from zkd.base.jute.protocol import Err, Perm
from zkd.tree.errors import BadForm, ClientRefusal, TooLong, Undecided

Identity = tuple[str, str]
"""(scheme, id): one identity of a connection."""

AclEntry = tuple[int, str | None, str | None]
"""Permissions, scheme, id."""

UNDECIDED: Final = "undecided"
"""The scheme of an identity that stands for unknown ones. Its id is the scheme of a provider that
has not yet said which identities the connection has."""
SUPER: Final = "super"
NO_PATH: Final = ""
"""The path of a check that concerns no single znode. No scheme that decides by path matches."""


class AclRegistry(Protocol):
    """The authentication providers' verdicts on ids. They use no I/O and never change. A method
    raises Undecided if its provider has not answered in time."""

    @property
    def path_schemes(self) -> Collection[str]:
        """The schemes whose providers decide by path and permission."""

    def knows(self, scheme: str) -> bool:
        """Is there a provider for the scheme?"""

    def is_valid(self, scheme: str, id_: str) -> bool:
        """Return whether an ACL may contain this id. False for a scheme without a provider."""

    def matches_any(self, identities: tuple[Identity, ...], wanted: Collection[Identity]) -> bool:
        """Return whether one of the `wanted` ACL entries matches one of the identities. Entries of
        `path_schemes` never match here, so the answer holds for every path."""

    def matches_at(self, identity: Identity, id_: str, path: str, perm: int) -> bool:
        """Return whether the ACL entry `id_` matches the identity in a request for this path and
        this single permission. The identity's scheme is one of `path_schemes`."""

    def is_authenticated(self, scheme: str) -> bool:
        """Does `auth:` stand for identities of this scheme? False for one without provider."""

    def is_group(self, scheme: str, id_: str) -> bool:
        """Is this identity a group, which `auth:` does not stand for?"""


ENTRIES_KEY: Final = "acl.limit.entries"
BYTES_KEY: Final = "acl.limit.bytes"


class AclLimits:
    """The maximum number of entries and of encoded bytes in a client's new ACL; 0 is no limit."""

    def __init__(self, entries: int, size: int) -> None:
        self.entries = entries
        self.size = size

    def check(self, entries: int, size: int) -> None:
        """Raises TooLong for an ACL with more entries or bytes."""
        if 0 < self.entries < entries:
            raise TooLong(ENTRIES_KEY, self.entries)
        if 0 < self.size < size:
            raise TooLong(BYTES_KEY, self.size)


NO_LIMITS: Final = AclLimits(0, 0)


def encode(entries: Iterable[AclEntry]) -> bytes:
    """Encode an ACL as on the wire."""
    encoded = [int_(perms) + string(scheme) + string(id_) for perms, scheme, id_ in entries]
    return int_(len(encoded)) + b"".join(encoded)


WORLD_ALL: Final = encode([(Perm.ALL, "world", "anyone")])
"""The open ACL, encoded. It is stored as None."""

READ_ONLY: Final = encode([(Perm.READ, "world", "anyone")])
"""The ACL of /zookeeper/config."""

_SHORT_BYTES: Final = 256
"""An ACL with more bytes than this is checked through an `_Index`."""
_INDEXED_BYTES: Final = 8 << 20
"""The maximum size of all indexed ACLs and of the identities in their verdicts."""
_KEPT_COST: Final = 64
"""The bytes that each index and each verdict adds to that size, besides its content."""
_FEW_IDENTITIES: Final = 16
_VERDICTS_MAX: Final = 128
_ENTRY_BYTES: Final = 12
"""The size of an encoded entry without its scheme and id."""


def compact(acl: bytes) -> bytes | None:
    """Return the stored form of an encoded ACL: None for the open ACL."""
    return None if acl == WORLD_ALL else acl


def expand(acl: bytes | None) -> bytes:
    """Return the encoded form of a stored ACL."""
    return WORLD_ALL if acl is None else acl


def _entry(reader: Reader) -> AclEntry:
    return reader.int_(), reader.string(), reader.string()


def read(reader: Reader) -> list[AclEntry]:
    """Decode a list; null and negative lengths give an empty one. Raises Malformed."""
    return reader.vector(_entry) or []


def is_open_at(data: bytes, at: int) -> bool:
    """Whether the encoded list at this place is WORLD_ALL."""
    return data[at : at + len(WORLD_ALL)] == WORLD_ALL


def skip(reader: Reader) -> None:
    """Pass over a list without decoding it. Raises Malformed where `read` does."""
    for _ in range(reader.int_()):
        reader.int_()
        reader.skip()
        reader.skip()


class _Index:
    """A long ACL, decoded once, with the verdicts that providers have given on it."""

    def __init__(self, acl: bytes) -> None:
        self.entries = tuple(read(Reader(acl)))
        self.redacted: bytes | None = None
        self.wanted: dict[int, dict[str, frozenset[Identity]]] = {}
        """By permissions and scheme: the entries that grant one of the permissions."""
        self.verdicts: dict[tuple[AclRegistry, int, tuple[Identity, ...]], bool] = {}
        """By registry, permissions and a client's identities of one scheme. A new login therefore
        does not change the verdict on the client's address."""

    def granting(self, perm: int) -> dict[str, frozenset[Identity]]:
        """The entries that grant one of these permissions, by scheme."""
        wanted = self.wanted.get(perm)
        if wanted is None:
            by_scheme: dict[str, list[Identity]] = {}
            for perms, scheme, id_ in self.entries:
                if perms & perm and scheme is not None and id_ is not None:
                    by_scheme.setdefault(scheme, []).append((scheme, id_))
            wanted = self.wanted[perm] = {name: frozenset(ids) for name, ids in by_scheme.items()}
        return wanted


class _Indexes:
    """The indexes of the long ACLs that this process has used. All are dropped at
    _INDEXED_BYTES."""

    def __init__(self) -> None:
        self._by_acl: dict[bytes, _Index] = {}
        self._size = 0

    def of(self, acl: bytes) -> _Index:
        """The index of an ACL. Raises Malformed."""
        index = self._by_acl.get(acl)
        if index is None:
            self.charge(len(acl))
            index = self._by_acl[acl] = _Index(acl)
        return index

    def charge(self, size: int) -> None:
        """Count an index or a verdict of `size` bytes that is about to be kept."""
        if self._size > _INDEXED_BYTES:
            self._by_acl = {}
            self._size = 0
        self._size += size + _KEPT_COST


_INDEXES: Final = _Indexes()


@lru_cache(maxsize=1024)
def _parse_cached(acl: bytes) -> tuple[AclEntry, ...]:
    return tuple(read(Reader(acl)))


def parse(acl: bytes | None) -> tuple[AclEntry, ...]:
    """The entries of a stored list. Raises Malformed."""
    if acl is None:
        return ((Perm.ALL, "world", "anyone"),)
    if len(acl) <= _SHORT_BYTES:
        return _parse_cached(acl)
    return _INDEXES.of(acl).entries


def check(
    acl: bytes | None,
    perm: int,
    identities: tuple[Identity, ...],
    registry: AclRegistry,
    path: str,
) -> bool:
    """True if the list grants one of the permissions in `perm` to one of the identities.
    `path` is the path of the request: for a create or a delete, the child's. Raises Undecided.

    The verdicts that this module keeps hold for every path. Schemes that decide by path are asked
    afterwards, and only if no other scheme has granted the permission.
    """
    if acl is None:
        return True
    try:
        if len(identities) > _FEW_IDENTITIES:
            granted = _LAST_CLIENT.check(acl, perm, identities, registry)
        else:
            granted = _check(acl, perm, identities, registry)
    except Undecided:
        if _check_at(acl, perm, identities, registry, path):
            return True
        raise
    return granted or _check_at(acl, perm, identities, registry, path)


def _check_at(
    acl: bytes, perm: int, identities: tuple[Identity, ...], registry: AclRegistry, path: str
) -> bool:
    """Whether an entry of a scheme that decides by path grants one of the permissions."""
    schemes = registry.path_schemes
    if not schemes or path == NO_PATH:
        return False
    undecided = False
    for identity in identities:
        own_scheme, _ = identity
        if own_scheme not in schemes:
            continue
        for perms, scheme, id_ in parse(acl):
            if scheme != own_scheme or id_ is None:
                continue
            left = perms & perm
            while left:
                bit = left & -left
                left -= bit
                try:
                    if registry.matches_at(identity, id_, path, bit):
                        return True
                except Undecided:
                    undecided = True
    if undecided:
        raise Undecided
    return False


class _LastClient:
    """The latest verdicts on the last client with many identities. A multi then goes through the
    identities once for each different ACL, not once for each operation."""

    def __init__(self) -> None:
        self._kept: tuple[object, object, dict[tuple[bytes, int], bool]] = (None, None, {})
        """Identities, registry and verdicts; replaced as a whole, because threads share it."""

    def check(
        self, acl: bytes, perm: int, identities: tuple[Identity, ...], registry: AclRegistry
    ) -> bool:
        known, asked, verdicts = self._kept
        if known is not identities or asked is not registry or len(verdicts) > _VERDICTS_MAX:
            verdicts = {}
            self._kept = (identities, registry, verdicts)
        verdict = verdicts.get((acl, perm))
        if verdict is None:
            verdict = verdicts[acl, perm] = _check(acl, perm, identities, registry)
        return verdict


_LAST_CLIENT: Final = _LastClient()


def _check(acl: bytes, perm: int, identities: tuple[Identity, ...], registry: AclRegistry) -> bool:
    for scheme, _ in identities:
        if scheme == SUPER:
            return True
    if len(acl) > _SHORT_BYTES:
        return _check_long(_INDEXES.of(acl), perm, identities, registry) or _refuse(identities)
    entries = _parse_cached(acl)
    if not entries:
        return True
    wanted: list[Identity] = []
    for perms, entry_scheme, id_ in entries:
        if perms & perm and entry_scheme is not None and id_ is not None:
            if entry_scheme == "world" and id_ == "anyone":
                return True
            wanted.append((entry_scheme, id_))
    return (bool(wanted) and registry.matches_any(identities, wanted)) or _refuse(identities)


def undecided_schemes(identities: tuple[Identity, ...]) -> list[str]:
    """The schemes of the providers that may still add to these identities."""
    return [id_ for scheme, id_ in identities if scheme == UNDECIDED]


def _refuse(identities: tuple[Identity, ...]) -> bool:
    """Return False, or raise Undecided if the client may still get further identities."""
    if undecided_schemes(identities):
        raise Undecided
    return False


def _check_long(
    index: _Index, perm: int, identities: tuple[Identity, ...], registry: AclRegistry
) -> bool:
    by_scheme = index.granting(perm)
    if not index.entries or ("world", "anyone") in by_scheme.get("world", ()):
        return True
    undecided = False
    for scheme in {scheme for scheme, _ in identities}:
        wanted = by_scheme.get(scheme)
        if wanted is None:
            continue
        own = tuple([(name, id_) for name, id_ in identities if name == scheme])
        verdict = index.verdicts.get((registry, perm, own))
        if verdict is None:
            try:
                verdict = registry.matches_any(own, wanted)
            except Undecided:
                undecided = True
                continue
            _INDEXES.charge(_size_of(own))
            index.verdicts[registry, perm, own] = verdict
        if verdict:
            return True
    if undecided:
        raise Undecided
    return False


def _size_of(identities: Iterable[Identity]) -> int:
    """A lower bound of the encoded size of entries with these identities."""
    return sum([_ENTRY_BYTES + len(scheme) + len(id_) for scheme, id_ in identities])


def accept(
    raw: bytes, identities: tuple[Identity, ...], registry: AclRegistry, limits: AclLimits
) -> bytes | None:
    """Apply `fix_up` to an encoded ACL. An ACL beyond the limits is refused before it is
    decoded."""
    limits.check(int_at(raw, 0), len(raw))
    return fix_up(read(Reader(raw)), identities, registry, limits)


def fix_up(
    entries: list[AclEntry],
    identities: tuple[Identity, ...],
    registry: AclRegistry,
    limits: AclLimits = NO_LIMITS,
) -> bytes | None:
    """Return the stored form of an ACL: without duplicates, and with the identities in place of
    `auth`.

    Raises ClientRefusal(INVALID_ACL) for an empty list, an unknown scheme, an id that its scheme
    does not take, or `auth` without authentication; ClientRefusal(MARSHALLING_ERROR) for a null
    that Apache ZooKeeper cannot compare or check; TooLong; Undecided.
    """
    fixed: list[AclEntry] = []
    expanded_bytes = 0
    if len(entries) > 1:
        _compare(entries)
    for perms, scheme, id_ in dict.fromkeys(entries):
        if scheme is None:
            raise ClientRefusal(Err.INVALID_ACL)
        if scheme == "auth":
            if any(registry.is_authenticated(name) for name in undecided_schemes(identities)):
                raise Undecided
            own = [(name, who) for name, who in identities if registry.is_authenticated(name)]
            own = [(name, who) for name, who in own if not registry.is_group(name, who)]
            if not own:
                raise ClientRefusal(Err.INVALID_ACL)
            expanded_bytes += _size_of(own)
            limits.check(len(fixed) + len(own), expanded_bytes)
            fixed.extend((perms, name, who) for name, who in own)
        elif id_ is None:
            if scheme == "world" or registry.knows(scheme):
                raise BadForm("an ACL entry has a null ID")
            raise ClientRefusal(Err.INVALID_ACL)
        elif (scheme == "world" and id_ == "anyone") or registry.is_valid(scheme, id_):
            fixed.append((perms, scheme, id_))
        else:
            raise ClientRefusal(Err.INVALID_ACL)
    if not fixed:
        raise ClientRefusal(Err.INVALID_ACL)
    acl = encode(fixed)
    limits.check(len(fixed), len(acl))
    return compact(acl)


def _compare(entries: list[AclEntry]) -> None:
    """Refuse a null that the search for duplicates would have to compare with an earlier entry.

    Permissions are compared first, then schemes, then ids, each only if all before it are equal.
    """
    earlier: set[tuple[int, str | None]] = set()
    for perms, scheme, id_ in entries:
        if (scheme is None or id_ is None) and (perms, scheme) in earlier:
            raise BadForm("an ACL entry has a null scheme or ID")
        earlier.add((perms, None))
        earlier.add((perms, scheme))


_HASH: Final = re.compile(":[^\n\r\u0085\u2028\u2029]*").sub


def redact(acl: bytes | None) -> bytes:
    """The encoded list for a client without ADMIN: `x` instead of each digest's hash."""
    if acl is None or len(acl) <= _SHORT_BYTES:
        return _redacted(parse(acl))
    index = _INDEXES.of(acl)
    if index.redacted is None:
        index.redacted = _redacted(index.entries)
    return index.redacted


def _redacted(entries: tuple[AclEntry, ...]) -> bytes:
    return encode(
        (perms, scheme, _HASH(":x", id_) if scheme == "digest" and id_ is not None else id_)
        for perms, scheme, id_ in entries
    )
