"""The entries of an ACL as the console's API shows and takes them. Pure.

Errors name an entry by its number, because its ID may be a secret.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from zkd.base.jute.protocol import PERM_LETTERS, letters
from zkd.server.admin.console.errors import ApiError
from zkd.server.admin.console.values import Json
from zkd.tree import acl as acls
from zkd.tree.acl import AclEntry

DIGEST: Final = "digest"
MASK: Final = "x"
"""Stands for the hash of a digest entry for a caller without ADMIN."""
_HASH: Final = re.compile(r"(?:[A-Za-z0-9+/]{4}){5,}(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?")
_SURROGATE: Final = re.compile("[\ud800-\udfff]")


def shown(acl: bytes | None, *, may_administer: bool) -> list[Json]:
    """The field `acl` for a stored ACL."""
    return [
        {"scheme": scheme, "id": id_, "perms": letters(perms)}
        for perms, scheme, id_ in acls.parse(acl if may_administer else acls.redact(acl))
    ]


def entries(
    given: object, present: Sequence[AclEntry], digest_of: Callable[[str], str]
) -> list[AclEntry]:
    """The entries for the field `acl`, which is to replace the entries `present`. `digest_of`
    makes an ID of `USER:PASSWORD`. Raises ApiError."""
    hashes: dict[str, dict[str, set[int]]] = {}
    for perms, scheme, id_ in present:
        if scheme == DIGEST and id_ is not None:
            user, _, hashed = id_.partition(":")
            hashes.setdefault(user, {}).setdefault(hashed, set()).add(perms)
    parsed: list[AclEntry] = []
    for number, fields in _numbered(given):
        try:
            perms, scheme, id_, password = _fields(fields)
            if password:
                id_ = digest_of(f"{id_}:{password}")
            elif scheme == DIGEST:
                user, _, hashed = id_.partition(":")
                id_ = f"{user}:{_hash(hashed, perms, hashes.get(user, {}))}"
        except ValueError as error:
            raise refusal(number, str(error)) from None
        parsed.append((perms, scheme, id_))
    return parsed


def removed_entries(given: object) -> list[AclEntry]:
    """The entries for the field `acl`, which are to be removed. Their scheme may have no plugin
    any more, and a digest ID needs no hash. Raises ApiError."""
    parsed: list[AclEntry] = []
    for number, fields in _numbered(given):
        try:
            perms, scheme, id_, password = _fields(fields)
        except ValueError as error:
            raise refusal(number, str(error)) from None
        if password or not id_ or scheme == "auth":
            raise refusal(number, "enter the scheme and the ID as the ACLs have them")
        parsed.append((perms, scheme, id_.removesuffix(f":{MASK}") if scheme == DIGEST else id_))
    return parsed


def _numbered(given: object) -> Iterable[tuple[int, object]]:
    if not isinstance(given, list) or not given:
        raise ApiError("bad_request", "`acl` must be a list with at least one entry.")
    return enumerate(given, 1)


def refusal(number: int, text: str) -> ApiError:
    """The error for the entry with this number."""
    return ApiError("bad_request", f"Entry {number}: {text}.")


def _fields(fields: object) -> tuple[int, str, str, str]:
    """The permissions, the scheme, the ID and the password of an entry. Raises ValueError."""
    named = {"password": ""} | (fields if isinstance(fields, dict) else {})
    texts = [named.get(name) for name in ("perms", "scheme", "id", "password")]
    valid = [text for text in texts if isinstance(text, str) and not _SURROGATE.search(text)]
    if len(valid) < len(texts):
        raise ValueError("`scheme`, `id`, `perms` and `password` must be strings of valid Unicode")
    perms, scheme, id_, password = valid
    if not set(perms) <= PERM_LETTERS.keys():
        raise ValueError("`perms` may have only the letters of cdrwa")
    if password and (scheme != DIGEST or not id_ or ":" in id_):
        raise ValueError("a password requires the scheme digest, and a user name as the ID")
    return sum(PERM_LETTERS[letter] for letter in set(perms)), scheme, id_, password


def _hash(given: str, perms: int, present: dict[str, set[int]]) -> str:
    """The hash to store for a digest entry. `present` has the hashes of the entry's user in the
    present ACL, each with its permissions. Raises ValueError."""
    if given in present or _HASH.fullmatch(given):
        return given
    if given != MASK:
        raise ValueError("enter a user name with a password, or USER:HASH with a hash in base64")
    meant = [entry for entry in present if len(present) == 1 or perms in present[entry]]
    if len(meant) != 1:
        raise ValueError(
            "the hash is masked, and the present ACL does not show which hash is meant; "
            "enter the password or the hash"
        )
    return meant[0]
