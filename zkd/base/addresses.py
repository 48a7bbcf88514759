"""Addresses as Apache ZooKeeper writes them."""

from __future__ import annotations

from functools import lru_cache
from ipaddress import IPv6Address


@lru_cache(maxsize=4096)
def java_form(address: str) -> str:
    """A numeric address as Java's `InetAddress.getHostAddress` writes it: IPv6 with all its groups
    (`0:0:0:0:0:0:0:1`), a mapped IPv4 address as IPv4."""
    if ":" not in address:
        return address
    plain, percent, scope = address.partition("%")
    parsed = IPv6Address(plain)
    if parsed.ipv4_mapped is not None:
        return str(parsed.ipv4_mapped)
    groups = ":".join(f"{int(group, 16):x}" for group in parsed.exploded.split(":"))
    return f"{groups}{percent}{scope}"
