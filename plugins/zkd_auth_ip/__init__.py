"""The ip scheme: an ACL entry matches the clients whose address is in a range.

An ID is `address` or `address/bits`, in IPv4 or IPv6. An IPv6 address matches in any notation, and
a client's address is shown in Java's notation (`0:0:0:0:0:0:0:1`). IPv4 and IPv6 addresses never
match each other: this plugin uses the address that the server reports and does not convert
IPv4-mapped addresses. A connection has its identity from the start. `auth:` does not include it,
because an address does not identify a creator.
(`org.apache.zookeeper.server.auth.IPAuthenticationProvider`)

Numbers are parsed like Java's Integer.parseInt (`+1` and leading zeros are accepted), so that all
servers of a mixed ensemble accept the same ACLs.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Final

from zkd.plugins.api import AuthProvider, Config, Identity, Origin, hookimpl
from zkd.plugins.support import java_address

_DECIMAL: Final = re.compile(r"[+-]?[0-9]{1,10}")
_HEX: Final = re.compile(r"[+-]?[0-9a-fA-F]+")

V4_BYTES: Final = 4
V6_SEGMENTS: Final = 8
LENGTH_MAX: Final = 64
"""The maximum length of an ID; a number has at most 11 characters. Anyone can send an ACL with a
longer ID, which must not be cached.
"""


def parse_address(text: str) -> bytes | None:
    """Parse an address into 4 or 16 bytes, or None. Zones and IPv4 within IPv6 are invalid."""
    if ":" in text:
        return _parse_v6(text)
    if "." in text:
        return _parse_v4(text)
    return None


def _parse_v4(text: str) -> bytes | None:
    parts = text.split(".")
    if len(parts) != V4_BYTES:
        return None
    numbers = [int(part) if _DECIMAL.fullmatch(part) else -1 for part in parts]
    if not all(0 <= number <= 255 for number in numbers):
        return None
    return bytes(numbers)


def _parse_v6(text: str) -> bytes | None:
    halves = text.split("::")
    if len(halves) > 2:
        return None
    head = halves[0].split(":") if halves[0] or len(halves) == 1 else []
    tail = halves[1].split(":") if len(halves) == 2 and halves[1] else []
    if len(halves) == 1 and len(head) != V6_SEGMENTS:
        return None
    if len(halves) == 2 and len(head) + len(tail) >= V6_SEGMENTS:
        return None
    groups = [*head, *["0"] * (V6_SEGMENTS - len(head) - len(tail)), *tail]
    address = bytearray()
    for group in groups:
        if not group or len(group) > 4 or not _HEX.fullmatch(group):
            return None
        address += (int(group, 16) & 0xFFFF).to_bytes(2, "big")
    return bytes(address)


def parse_range(acl_id: str) -> tuple[bytes, int] | None:
    """Parse `address[/bits]` into (address, bits), or return None if it is invalid."""
    return _parse_range(acl_id) if len(acl_id) <= LENGTH_MAX else None


@lru_cache(maxsize=4096)
def _parse_range(acl_id: str) -> tuple[bytes, int] | None:
    text, slash, bits_text = acl_id.partition("/")
    address = parse_address(text)
    if address is None:
        return None
    bits = len(address) * 8
    if slash:
        if not _DECIMAL.fullmatch(bits_text) or not 0 <= int(bits_text) <= bits:
            return None
        bits = int(bits_text)
    return address, bits


@lru_cache(maxsize=4096)
def _remote(address: str) -> bytes | None:
    return parse_address(address)


class IpProvider(AuthProvider):
    scheme = "ip"
    is_authenticated = False

    def authenticate(self, data: bytes, origin: Origin) -> Sequence[Identity]:
        return self.on_connect(origin)

    def on_connect(self, origin: Origin) -> Sequence[Identity]:
        return ((self.scheme, java_address(origin.address)),)

    def is_valid(self, acl_id: str) -> bool:
        return parse_range(acl_id) is not None

    def matches(self, identity_id: str, acl_id: str) -> bool:
        wanted = parse_range(acl_id)
        address = _remote(identity_id)
        if wanted is None or address is None or len(address) != len(wanted[0]):
            return False
        shift = len(address) * 8 - wanted[1]
        return int.from_bytes(address, "big") >> shift == int.from_bytes(wanted[0], "big") >> shift


@hookimpl
def zkd_auth_providers(config: Config) -> list[AuthProvider]:
    return [IpProvider()]
