"""The key from which an ensemble derives the passwords of its sessions.

docs/development/zab.md, "The session key", describes how the members share it;
`zkd/storage/session_key.py` stores it on disk.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Final

SECRET_BYTES: Final = 32
"""The size of a SHA-256 hash, beyond which an HMAC's key adds no strength (RFC 2104)."""

_SECRET: Final = re.compile(r"[0-9a-f]{64}")


@dataclass(frozen=True, slots=True)
class SessionKey:
    """A member's copy of the ensemble's session key. The default is for a member without one."""

    secret: str = field(default="", repr=False)
    """SECRET_BYTES random bytes as hexadecimal digits. The digits themselves are the HMAC's key, so
    that `session.key` can name the stored file."""
    in_use: bool = False
    """New sessions get their passwords from the key, because all members can check those."""


def is_secret(text: str) -> bool:
    """Whether `text` has the form of a key that a server has made."""
    return _SECRET.fullmatch(text) is not None
