"""Access control lists: encoding, validation, permission checks and redaction.

An ACL is sent and stored as its encoded jute `vector<ACL>`, except that the open ACL is stored as
None. This module handles the schemes `world`, `auth` and `super`; `AclRegistry` handles the others.

Source: `ZooKeeperServer.checkACL`, `PrepRequestProcessor.fixupACL` and `FinalRequestProcessor`
(getACL) of Apache ZooKeeper; docs/development/client-protocol.md 11.
"""

from __future__ import annotations

import base64
import hashlib
import re
from collections.abc import Collection, Iterable
from contextlib import suppress
from functools import lru_cache
from typing import Final, Protocol

from zkd.base.jute.codec import Reader, int_, int_at, string
from zkd.base.jute.protocol import Err, Perm
from zkd.tree.errors import BadForm, ClientRefusal, TooLong, Undecided

Identity = tuple[str, str]
"""(scheme, id): one identity of a connection."""

AclEntry = tuple[int, str | None, str | None]
"""One entry of an ACL: (permission bits, scheme, ID)."""

UNDECIDED: Final = "undecided"
"""The scheme of the stand-in identity (UNDECIDED, S) of a client whose login the auth provider of
scheme S has not answered yet."""
SUPER: Final = "super"
NO_PATH: Final = ""
"""The path for an ACL check of no particular znode. Schemes that consider the path then deny."""


class AclRegistry(Protocol):
    """The authentication providers, as ACL checks use them. Their answers need no I/O and never
    change. A method raises Undecided if its provider has not answered in time."""

    @property
    def path_schemes(self) -> Collection[str]:
        """The schemes whose providers also consider the request's path and permission."""

    def knows(self, scheme: str) -> bool:
        """Return whether an authentication provider handles the scheme."""

    def is_valid(self, scheme: str, id_: str) -> bool:
        """Return whether an ACL may contain this id. False for a scheme without a provider."""

    def matches_any(self, identities: tuple[Identity, ...], wanted: Collection[Identity]) -> bool:
        """Return whether one of a client's identities matches one of an ACL's `wanted` (scheme, ID)
        pairs. Schemes that consider the path never match here, so the answer holds for any path."""

    def matches_at(self, identity: Identity, id_: str, path: str, perm: int) -> bool:
        """For a path-dependent scheme, return whether an ACL entry with ID `id_` grants the
        identity the single permission `perm` on `path`."""

    def is_authenticated(self, scheme: str) -> bool:
        """Return whether `auth` in an ACL expands to a client's identities of this scheme."""

    def is_group(self, scheme: str, id_: str) -> bool:
        """Return whether the identity is a group, to which `auth` in an ACL does not expand."""


ENTRIES_KEY: Final = "acl.limit.entries"
BYTES_KEY: Final = "acl.limit.bytes"


class AclLimits:
    """The maximum number of entries and of encoded bytes in a client's new ACL; 0 is no limit."""

    def __init__(self, entries: int, size: int) -> None:
        self.entries = entries
        self.size = size

    def check(self, entries: int, size: int) -> None:
        """Raise TooLong if an ACL of `entries` entries and `size` bytes exceeds a limit."""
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
"""The encoded open ACL (world:anyone with all permissions), which is stored as None."""

_SHORT_BYTES: Final = 256
"""The size in bytes above which an ACL is indexed, instead of scanned at each check."""
_INDEXED_BYTES: Final = 8 << 20
"""The maximum bytes of the cache that holds large ACLs in decoded form, with check results."""
_KEPT_COST: Final = 64
"""The overhead in bytes that the ACL cache counts for each cached ACL and check result."""
_FEW_IDENTITIES: Final = 16
_VERDICTS_MAX: Final = 128
_ENTRY_BYTES: Final = 12
"""The size in bytes of an encoded ACL entry, without the text of its scheme and ID."""


def compact(acl: bytes) -> bytes | None:
    """Return the stored form of an encoded ACL: None for the open ACL."""
    return None if acl == WORLD_ALL else acl


def expand(acl: bytes | None) -> bytes:
    """Return the wire encoding of a stored ACL, in which None stands for the open ACL."""
    return WORLD_ALL if acl is None else acl


def _entry(reader: Reader) -> AclEntry:
    return reader.int_(), reader.string(), reader.string()


def read(reader: Reader) -> list[AclEntry]:
    """Decode an ACL; a negative length (null) gives an empty list. Raises Malformed."""
    return reader.vector(_entry) or []


def is_open_at(data: bytes, at: int) -> bool:
    """Return whether the encoded ACL at offset `at` is the open ACL."""
    return data[at : at + len(WORLD_ALL)] == WORLD_ALL


def skip(reader: Reader) -> None:
    """Advance the reader past an encoded ACL without decoding it. Raises Malformed."""
    for _ in range(reader.int_()):
        reader.int_()
        reader.skip()
        reader.skip()


class _Index:
    """A long ACL, decoded once, with the cached results of the checks against it."""

    def __init__(self, acl: bytes) -> None:
        self.entries = tuple(read(Reader(acl)))
        self.redacted: bytes | None = None
        self.wanted: dict[int, dict[str, frozenset[Identity]]] = {}
        """By permission bits, then by scheme: the identities that are granted one of the bits."""
        self.verdicts: dict[tuple[AclRegistry, int, tuple[Identity, ...]], bool] = {}
        """Cached check results, by registry, permissions and client identities of one scheme."""

    def granting(self, perm: int) -> dict[str, frozenset[Identity]]:
        """Return, by scheme, the identities to which the ACL grants one of the bits in `perm`."""
        wanted = self.wanted.get(perm)
        if wanted is None:
            by_scheme: dict[str, list[Identity]] = {}
            for perms, scheme, id_ in self.entries:
                if perms & perm and scheme is not None and id_ is not None:
                    by_scheme.setdefault(scheme, []).append((scheme, id_))
            wanted = self.wanted[perm] = {name: frozenset(ids) for name, ids in by_scheme.items()}
        return wanted


class _Indexes:
    """This process's cache of decoded long ACLs. It is emptied when it exceeds _INDEXED_BYTES."""

    def __init__(self) -> None:
        self._by_acl: dict[bytes, _Index] = {}
        self._size = 0

    def of(self, acl: bytes) -> _Index:
        """Return an ACL in decoded and indexed form, cached if possible. Raises Malformed."""
        index = self._by_acl.get(acl)
        if index is None:
            self.charge(len(acl))
            index = self._by_acl[acl] = _Index(acl)
        return index

    def charge(self, size: int) -> None:
        """Count `size` more bytes in the ACL cache, after emptying the cache if it is full."""
        if self._size > _INDEXED_BYTES:
            self._by_acl = {}
            self._size = 0
        self._size += size + _KEPT_COST


_INDEXES: Final = _Indexes()


@lru_cache(maxsize=1024)
def _parse_cached(acl: bytes) -> tuple[AclEntry, ...]:
    return tuple(read(Reader(acl)))


def parse(acl: bytes | None) -> tuple[AclEntry, ...]:
    """Return the entries of a stored ACL; None is the open ACL. Raises Malformed."""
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
    """Return whether the ACL grants one of the permissions in `perm` to one of the identities.

    `path` is the request's path (for a create or delete, the child's). Schemes that depend on it
    are asked last and never cached. Raises Undecided if an auth plugin has not answered in time.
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
    """Return whether an ACL entry whose auth provider considers the path grants a bit of `perm`."""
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
    """Caches the ACL check results of the last checked client that has many identities. A multi
    then scans the identities once for each distinct ACL, not once for each operation."""

    def __init__(self) -> None:
        self._kept: tuple[object, object, dict[tuple[bytes, int], bool]] = (None, None, {})
        """(identities, registry, cached results); replaced as a whole, because threads share it."""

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
    """Return the schemes whose auth providers have yet to say who this client is."""
    return [id_ for scheme, id_ in identities if scheme == UNDECIDED]


def _refuse(identities: tuple[Identity, ...]) -> bool:
    """Deny access: return False, or raise Undecided if an auth provider has yet to answer."""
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
    """Return a lower bound of the encoded size of ACL entries for these identities."""
    return sum([_ENTRY_BYTES + len(scheme) + len(id_) for scheme, id_ in identities])


def accept(
    raw: bytes, identities: tuple[Identity, ...], registry: AclRegistry, limits: AclLimits
) -> bytes | None:
    """Validate a client's encoded ACL, checking its size first; return the ACL to store."""
    limits.check(int_at(raw, 0), len(raw))
    return fix_up(read(Reader(raw)), identities, registry, limits)


def fix_up(
    entries: list[AclEntry],
    identities: tuple[Identity, ...],
    registry: AclRegistry,
    limits: AclLimits = NO_LIMITS,
) -> bytes | None:
    """Validate an ACL, and return it as stored: without duplicates, and with `auth` expanded.

    Raises ClientRefusal(INVALID_ACL) for an empty list, an unknown scheme, an invalid ID, or `auth`
    without authentication; BadForm for a null that Apache ZooKeeper fails on; TooLong; Undecided.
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
    """Raise BadForm where Apache ZooKeeper's duplicate check fails on a null: a null scheme in an
    entry that repeats earlier permissions, or a null ID in one that repeats their scheme too."""
    earlier: set[tuple[int, str | None]] = set()
    for perms, scheme, id_ in entries:
        if (scheme is None or id_ is None) and (perms, scheme) in earlier:
            raise BadForm("an ACL entry has a null scheme or ID")
        earlier.add((perms, None))
        earlier.add((perms, scheme))


_HASH: Final = re.compile(":[^\n\r\u0085\u2028\u2029]*").sub
_ALGORITHMS: Final = {
    24: ("md5",),
    28: ("sha1",),
    40: ("sha224", "sha512_224", "sha3_224"),
    44: ("sha256", "sha512_256", "sha3_256"),
    64: ("sha384", "sha3_384"),
    88: ("sha512", "sha3_512"),
}
"""The values of `digestAlg`, by the length of their hashes in base64. A stored ACL does not say
which was in use."""


def redact(acl: bytes | None) -> bytes:
    """Return the ACL as getACL encodes it without ADMIN: `x` replaces each digest's hash."""
    if acl is None or len(acl) <= _SHORT_BYTES:
        return _redacted(parse(acl))
    index = _INDEXES.of(acl)
    if index.redacted is None:
        index.redacted = _redacted(index.entries)
    return index.redacted


def _redacted(entries: tuple[AclEntry, ...]) -> bytes:
    return encode(
        (perms, scheme, masked_digest(id_) if scheme == "digest" and id_ is not None else id_)
        for perms, scheme, id_ in entries
    )


def is_masked(scheme: str | None, id_: str | None) -> bool:
    """Return whether an entry has the mask that getACL shows in place of a digest's hash."""
    return scheme == "digest" and id_ is not None and id_.endswith(":x")


def masked_digest(digest_id: str) -> str:
    """Return a digest ID without its secret. If a credential has no colon, all of it becomes the
    user name. The hash is then the hash of that name, and the name is hidden too."""
    name, _, stored = digest_id.partition(":")
    return "***:x" if name and is_hash_of(stored, name) else _HASH(":x", digest_id)


def is_hash_of(stored: str, credential: str) -> bool:
    """Return whether a digest ID's hash belongs to a credential, with any `digestAlg`."""
    data = credential.encode("utf-8", "replace")
    for algorithm in _ALGORITHMS.get(len(stored), ()):
        with suppress(ValueError):  # this OpenSSL lacks the algorithm
            hashed = hashlib.new(algorithm, data, usedforsecurity=False)
            if base64.b64encode(hashed.digest()).decode() == stored:
                return True
    return False
