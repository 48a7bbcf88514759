"""Credentials, names and DNs. Nothing here does I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

import ldap.dn
import ldap.filter

from zkd.plugins.api import AuthFailed

GROUP: Final = "@"
"""The first character of a group's ID. No user's ID starts with it."""
NAME_MAX: Final = 256
PASSWORD_MAX: Final = 1024

Attributes = Mapping[str, Sequence[bytes]]


@dataclass(frozen=True)
class Credential:
    """The user name as the client has typed it, and the password."""

    user: str = field(repr=False)
    password: bytes = field(repr=False)


@dataclass(frozen=True)
class Account:
    """The names of a user and of the user's groups, as the directory spells them."""

    user: str
    groups: tuple[str, ...]


def parse_credential(data: bytes) -> Credential:
    """Split `user:password` at the first colon. Raises AuthFailed."""
    name, _, password = data.partition(b":")
    # A bind with an empty password is anonymous, and can succeed (RFC 4513, section 5.1.2).
    if not password:
        raise AuthFailed("the credential must be user:password, with a password")
    if len(password) > PASSWORD_MAX or b"\0" in password:
        raise AuthFailed(f"the password has more than {PASSWORD_MAX} bytes or contains NUL")
    user = _text(name).strip(" ")
    if not is_user(user):
        raise AuthFailed(
            f"the user name must have 1 to {NAME_MAX} printable characters of UTF-8, "
            f"and must not start with {GROUP}"
        )
    return Credential(user, password)


def is_name(text: str) -> bool:
    return 0 < len(text) <= NAME_MAX and text.isprintable()


def is_user(text: str) -> bool:
    return is_name(text) and not text.startswith(GROUP)


def fill_dn(template: str, user: str) -> str:
    return template.replace("{user}", ldap.dn.escape_dn_chars(user))


def fill_filter(template: str, **values: str) -> str:
    """Replace each `{NAME}` by its escaped value. One pass, because a value may contain braces."""
    marks = re.compile(r"\{(" + "|".join(values) + r")\}")
    return marks.sub(lambda mark: ldap.filter.escape_filter_chars(values[mark[1]]), template)


def texts(attributes: Attributes, name: str) -> list[str]:
    """Return the values of an attribute, whose name is not case-sensitive."""
    found = (values for key, values in attributes.items() if key.lower() == name.lower())
    return [_text(value) for values in found for value in values]


def entry_name(dn: str, attributes: Attributes, attribute: str) -> str:
    """Return the one name of an entry, or "" if the entry has none or the name is ambiguous.

    Among several values, the value in the DN counts.
    """
    values = texts(attributes, attribute)
    if len(values) > 1:
        in_dn = name_in_dn(dn, attribute).casefold()
        values = [value for value in values if value.casefold() == in_dn]
    return values[0] if len(values) == 1 else ""


def name_in_dn(dn: str, attribute: str) -> str:
    """Return the value of `attribute` in the first component of `dn`, or ""."""
    first = (part for rdn in ldap.dn.str2dn(dn)[:1] for part in rdn)
    return next((value for key, value, _ in first if key.lower() == attribute.lower()), "")


def is_below(dn: str, base: str) -> bool:
    """Return whether `dn` is `base` or an entry in its subtree."""
    suffix = _components(base)
    return _components(dn)[-len(suffix) :] == suffix


def _components(dn: str) -> list[set[tuple[str, str]]]:
    return [{(key.lower(), value.lower()) for key, value, _ in rdn} for rdn in ldap.dn.str2dn(dn)]


def _text(value: bytes) -> str:
    try:
        return value.decode()
    except UnicodeDecodeError:
        return ""
