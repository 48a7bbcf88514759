"""Fingerprints of the settings that must be equal on all members (`keys.SHARED`). Pure.

Members exchange these instead of the values. A fingerprint depends on the meaning of a value, and
not on its spelling: `1MB` equals `1048576`, and a default equals the same value written out.
"""

from __future__ import annotations

import dataclasses
import hashlib
from collections.abc import Mapping
from functools import lru_cache
from operator import attrgetter
from typing import Any, Final

from zkd.config import keys
from zkd.config.key import Key
from zkd.config.model import Config

Fingerprints = Mapping[str, Mapping[str, str]]
"""By row of the table of keys, and then by key: a pattern has any number of keys. A member leaves
out a row that it cannot read, or that its release lacks."""

_BYTES: Final = 4
"""Two different values then look equal once in four billion times."""
_ROUNDS: Final = 25_000
"""About 5 ms for each guess of a secret. A server with 1,000 tenants pays that for each, once."""
_SALT: Final = b"zkd shared settings"
_SECRETS_KEPT: Final = 4096
"""Enough for the most tenants, and a default ACL for each, before and after a change."""


def of_config(config: Config) -> dict[str, dict[str, str]]:
    """Return the fingerprints of the shared keys that name no file."""
    rows = (key for key in keys.TABLE if key.name in keys.SHARED and key.name not in keys.FILES)
    return {
        key.name: {
            name: fingerprint(value, is_secret=key.secret)
            for name, value in _values(key, config).items()
        }
        for key in rows
    }


def _values(key: Key, config: Config) -> Mapping[str, object]:
    start = key.name.removesuffix("*")
    if key.name == "tenant.*":
        return {f"{start}{one.name}.*": one for one in config.tenants}
    if key.name == "acl.default.*":
        return {f"{start}{one.name}.*": one for one in config.default_acls}
    value = attrgetter(key.attribute)(config)
    if key.is_pattern:
        return {start + rest: one for rest, one in value.items()}
    is_ordered = key.name == "leader.preferred"
    return {key.name: repr(value) if is_ordered else value}


def fingerprint(value: object, *, is_secret: bool = False) -> str:
    """Return the fingerprint of a value. The order within a list does not count."""
    text = _canonical(value).encode()
    hashed = hashlib.sha256(text).digest()
    has_password_hash = b"digest" in text
    return (_stretched(hashed) if is_secret or has_password_hash else hashed)[:_BYTES].hex()


@lru_cache(_SECRETS_KEPT)
def _stretched(secret: bytes) -> bytes:
    return hashlib.pbkdf2_hmac("sha256", secret, _SALT, _ROUNDS)


def _canonical(value: Any) -> str:
    if dataclasses.is_dataclass(value):  # its repr can leave out fields
        value = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    if isinstance(value, Mapping):
        return repr(sorted((name, _canonical(one)) for name, one in value.items()))
    if isinstance(value, tuple | list | set | frozenset):
        return f"[{','.join(sorted(map(_canonical, value)))}]"
    return repr(float(value) if type(value) is int else value)  # a duration can be either
