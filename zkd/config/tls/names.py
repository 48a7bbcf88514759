"""Matches a certificate's subject alternative names against addresses and host names.

The rules are those of RFC 6125, as Apache ZooKeeper's ZKHostnameVerifier has them: addresses match
exactly, names without regard to case, a star stands for the whole first label. The common name
counts only where there are no alternative names of a host at all.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from zkd.base.addresses import parse_ip


def stands_for(certificate: Mapping[str, Any], host: str) -> bool:
    """`certificate`: as `SSLObject.getpeercert()` gives it. `host`: a name or an address."""
    alternatives = certificate.get("subjectAltName", ())
    names = [name for kind, name in alternatives if kind == "DNS"]
    addresses = [name for kind, name in alternatives if kind == "IP Address"]
    if not names and not addresses:
        names = addresses = common_names(certificate)
    address = parse_ip(host.strip())
    if address is not None:
        return any(parse_ip(name.strip()) == address for name in addresses)
    return any(_matches(name, host) for name in names)


def common_names(certificate: Mapping[str, Any]) -> list[str]:
    """Return the common names of a certificate's subject; usually there is one."""
    parts = (pair for part in certificate.get("subject", ()) for pair in part)
    return [value for name, value in parts if name == "commonName"]


def _matches(pattern: str, host: str) -> bool:
    pattern, host = pattern.lower().rstrip("."), host.lower().rstrip(".")
    if not pattern.startswith("*."):
        return pattern == host
    return pattern[2:] == host.partition(".")[2]
