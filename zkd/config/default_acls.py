"""Parses and validates the `acl.default.NAME.SETTING` keys. Pure.

No error quotes an ACL entry, because an entry can contain a password or its hash.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from ipaddress import ip_network
from typing import Final

from zkd.base.jute.protocol import PERM_LETTERS
from zkd.config import roles
from zkd.config.findings import Finding, Level
from zkd.tree import acl as acls
from zkd.tree.default_acls import DefaultAcl
from zkd.tree.paths import SYSTEM, is_below, is_valid

PREFIX: Final = "acl.default."
_KEY: Final = re.compile(r"([A-Za-z0-9][A-Za-z0-9_-]{0,63})\.(?:path|acl)")
_NETWORK: Final = re.compile(r"[0-9A-Fa-f:.]+(/[0-9]+)?")
_NOT_LITERAL: Final = re.compile(r"[*?]|[\s,;]/|\s#")
_EXAMPLES: Final = {"path": "/app", "acl": "sasl:app:cdrwa,world:anyone:r"}


def read(texts: Mapping[str, str]) -> tuple[tuple[DefaultAcl, ...], list[Finding]]:
    """The valid default ACLs and the findings. `texts`: by the key's name without PREFIX."""
    findings: list[Finding] = []

    def report(rest: str, what: str, mend: str, level: Level = Level.ERROR) -> None:
        code = "invalid_value" if level is Level.ERROR else "doubtful_value"
        findings.append(Finding(level, PREFIX + rest, f"{PREFIX}{rest}: {what}", "", mend, code))

    names = set()
    for rest in texts:
        if match := _KEY.fullmatch(rest):
            names.add(match[1])
        else:
            mend = f"use {PREFIX}NAME.path or .acl; NAME has up to 64 letters, digits, - and _"
            report(rest, "this is not a key of a default ACL", mend)
    by_path: dict[str, DefaultAcl] = {}
    for name in sorted(names):
        path_key, acl_key = f"{name}.path", f"{name}.acl"
        if path_key not in texts or acl_key not in texts:
            given, lacking = (path_key, "acl") if path_key in texts else (acl_key, "path")
            key = f"{PREFIX}{name}.{lacking}"
            report(given, f"{key} is not set", f"add a line such as {key}={_EXAMPLES[lacking]}")
            continue
        path = texts[path_key]
        if not is_valid(path):
            report(path_key, "the value is not a valid znode path", "specify a path such as /app")
        elif is_below(path, SYSTEM):
            report(path_key, f"{SYSTEM} cannot have a default ACL", "specify another path")
        elif path in by_path:
            other = f"{PREFIX}{by_path[path].name}.path"
            report(path_key, f"{other} has the same path", "give each path one default ACL")
        elif _NOT_LITERAL.search(path):
            mend = "specify the root of one subtree, without a pattern or a comment"
            report(path_key, "the value is taken literally, as one path", mend, Level.WARNING)
        try:
            by_path.setdefault(path, DefaultAcl(name, path, _acl(texts[acl_key])))
        except ValueError as error:
            report(acl_key, str(error), f"expected: a list such as {_EXAMPLES['acl']}")
    return tuple(by_path.values()), findings


def _acl(text: str) -> bytes:
    entries = roles.parse_entries(text, parse_entry)
    if not entries:
        raise ValueError("the ACL is empty")
    return acls.encode(entries)


def parse_entry(text: str) -> acls.AclEntry:
    """Raises ValueError with a sentence that lacks its subject."""
    identity, _, letters = text.rpartition(":")
    scheme, colon, id_ = identity.partition(":")
    if not colon or not letters or not set(letters) <= PERM_LETTERS.keys():
        raise ValueError("is not SCHEME:ID:PERMISSIONS, with permissions out of cdrwa")
    if scheme in ("world", "auth"):
        if identity not in ("world:anyone", "auth:"):
            raise ValueError("is neither world:anyone:PERMISSIONS nor auth::PERMISSIONS")
    elif scheme == "ip":
        if not _is_network(id_):
            raise ValueError("has no address or network, such as ip:10.0.0.0/8:r")
    elif scheme == "digest" and not roles.DIGEST_ID.fullmatch(id_):
        raise ValueError("is not digest:USER:HASH:PERMISSIONS; it needs the hash, not the password")
    else:
        roles.parse_member(identity)
    return sum(PERM_LETTERS[letter] for letter in set(letters)), scheme, id_


def _is_network(text: str) -> bool:
    try:
        ip_network(text, strict=False)
    except ValueError:
        return False
    return _NETWORK.fullmatch(text) is not None
