"""Compares numeric IP addresses, and formats them as Apache ZooKeeper does."""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address

WILDCARDS = frozenset({"0.0.0.0", "::", "::0", "0:0:0:0:0:0:0:0"})
"""Hosts that stand for all addresses of a machine. Apache ZooKeeper writes `::` in full."""


def without_brackets(host: str) -> str:
    """Return `::1` for `[::1]`, and any other host as it is."""
    return host[1:-1] if len(host) > 2 and host[0] + host[-1] == "[]" else host


def parse_ip(text: str) -> IPv4Address | IPv6Address | None:
    """Return a numeric address, a mapped IPv4 address as IPv4; None for any other text."""
    try:
        found = ip_address(text)
    except ValueError:
        return None
    return getattr(found, "ipv4_mapped", None) or found


def is_loopback(host: str) -> bool:
    """Return whether a host is the local machine on every machine. No name is looked up."""
    address = parse_ip(host)
    return host == "localhost" or (address is not None and address.is_loopback)


def is_within(text: str, networks: Iterable[IPv4Network | IPv6Network]) -> bool:
    """Return whether a text is a numeric address in one of the networks. A zone is ignored."""
    address = parse_ip(text.partition("%")[0])
    return address is not None and any(address in network for network in networks)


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
