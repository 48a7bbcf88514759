"""Parses the members of the admin port's roles in zoo.cfg. Pure.

`zkd/server/admin/gate.py` decides what a role allows. No error quotes an entry, because an entry
can contain a password or its hash.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from ipaddress import ip_network
from typing import Final

from zkd.config.kinds import ParsedValue, ValueKind

_SCHEME: Final = r"[A-Za-z][\w.-]*"
_ENTRY: Final = re.compile(rf"({_SCHEME}):(.*)", re.ASCII | re.DOTALL)
_SECOND_ENTRY: Final = re.compile(rf"[\s;]{_SCHEME}:", re.ASCII)
_ATTRIBUTE: Final = re.compile(r"[\w.]+=.", re.ASCII)
"""The beginning of one part of a distinguished name."""
_COMMA: Final = re.compile(r"(?<!\\),")
DIGEST_ID: Final = re.compile(r"[^\s:]+:[A-Za-z0-9+/]{22,}={0,2}")
_NOBODY: Final = frozenset({"world", "auth", "super", "undecided", "ensemble"})
"""Schemes that name no user."""
_BUILT_IN: Final = frozenset({"digest", "ip", "sasl", "x509"})
REQUIRE_ROLES: Final = (
    "roles.required=true, with the operators in role.monitor or role.admin, and their certificates "
    "in 4lw.operators"
)


@dataclass(frozen=True, slots=True)
class RoleMember:
    """One entry of a role, which is matched as an ACL entry is."""

    scheme: str
    id: str = field(repr=False)


def split_entries(text: str) -> list[str]:
    """Split a list at its commas, except for the commas in a distinguished name."""
    entries: list[str] = []
    for part in filter(None, map(str.strip, _COMMA.split(text))):
        if entries and _ATTRIBUTE.match(part) and _ATTRIBUTE.match(entries[-1].partition(":")[2]):
            entries[-1] += f",{part}"
        else:
            entries.append(part)
    return entries


def parse_member(entry: str) -> RoleMember:
    """Raises ValueError with a sentence that lacks its subject."""
    found = _ENTRY.fullmatch(entry)
    if found is None or not found[2] or found[2][0].isspace():
        raise ValueError("is not SCHEME:ID, such as sasl:prometheus")
    scheme, id_ = found.groups()
    if scheme.lower() in _NOBODY:
        raise ValueError(f"has the scheme {scheme}, which names no user; list users or groups")
    if scheme not in _BUILT_IN and scheme.lower() in _BUILT_IN:
        raise ValueError(f"has the scheme {scheme}; write {scheme.lower()}")
    if re.search(r"\s#", id_):
        raise ValueError("contains a comment; put the comment on a line of its own")
    if _SECOND_ENTRY.search(id_):
        raise ValueError("contains a second SCHEME:ID; separate entries with commas")
    if scheme == "digest" and not DIGEST_ID.fullmatch(id_):
        raise ValueError("is not digest:USER:HASH as in an ACL, without password and permissions")
    if scheme == "sasl" and re.search(r"[:\s]", id_):
        raise ValueError("is not sasl:USER; separate entries with commas, and omit permissions")
    if scheme == "x509" and not _ATTRIBUTE.match(id_):
        raise ValueError("is not the subject of a certificate, such as x509:CN=ops,O=Example")
    if scheme == "ip" and not _prefix_length(id_):
        raise ValueError("matches every address; list the addresses of the role's members")
    return RoleMember(scheme, id_)


def _prefix_length(text: str) -> int:
    try:
        return ip_network(text, strict=False).prefixlen
    except ValueError:
        raise ValueError("is not an address or a network, such as ip:10.0.0.0/8") from None


def parse_entries[T](text: str, parse: Callable[[str], T]) -> tuple[T, ...]:
    """Parse each entry of a list. Raises ValueError with the number of the first invalid entry."""
    parsed = []
    for number, entry in enumerate(split_entries(text), 1):
        try:
            parsed.append(parse(entry))
        except ValueError as error:
            raise ValueError(f"entry {number} {error}") from None
    return tuple(parsed)


def _show(members: tuple[RoleMember, ...]) -> str:
    return ",".join(f"{member.scheme}:{member.id}" for member in members)


MEMBERS: Final = ValueKind(
    "identities", lambda text: ParsedValue(parse_entries(text, parse_member)), _show
)
