"""Credentials, names and attributes. Nothing here does I/O."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from zkd.plugins.api import AuthFailed

Attributes = Mapping[str, Sequence[bytes]]

GROUP: Final = "@"
"""The first character of a group's ID. No user's ID starts with it."""
NAME_MAX: Final = 256
PASSWORD_MAX: Final = 1024
_ALIASES: Final = {
    "commonname": "cn",
    "userid": "uid",
    "surname": "sn",
    "gn": "givenname",
    "rfc822mailbox": "mail",
    "organizationalunitname": "ou",
    "organizationname": "o",
    "domaincomponent": "dc",
}
"""The second names of standard attributes. A server answers with the first name."""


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
    user = decoded(name).strip(" ")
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


def is_domain_name(text: str) -> bool:
    r"""Return whether a text is `user@domain` or `DOMAIN\user`, as Active Directory binds them."""
    return re.fullmatch(r"[^=,\\@\0]+@[\w.-]+|[\w.-]+\\[^=,\\@\0]+", text) is not None


def canonical(attribute: str) -> str:
    """Return the form in which the names of attributes are compared."""
    return _ALIASES.get(attribute.lower(), attribute.lower())


def values(attributes: Attributes, name: str) -> list[bytes]:
    wanted = canonical(name)
    return [one for key, found in attributes.items() if canonical(key) == wanted for one in found]


def texts(attributes: Attributes, name: str) -> list[str]:
    return [decoded(value) for value in values(attributes, name)]


def ranged(attributes: Attributes, name: str) -> tuple[list[str], int | None]:
    """Return an attribute's values, and the start of the next range if values are missing."""
    for key in attributes:
        if part := re.fullmatch(rf"{name};range=\d+-(\d+|\*)", key, re.IGNORECASE):
            return texts(attributes, key), None if part[1] == "*" else int(part[1]) + 1
    return texts(attributes, name), None


def decoded(value: bytes) -> str:
    try:
        return value.decode()
    except UnicodeDecodeError:
        return ""
