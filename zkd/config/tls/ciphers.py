"""Translates IANA cipher suite names, which Java and zoo.cfg use, into OpenSSL names."""

from __future__ import annotations

import re
from collections.abc import Iterable

TLS_1_3 = ("TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256", "TLS_AES_128_GCM_SHA256")
"""Those of TLS 1.3 have one name everywhere."""

_PATTERN = re.compile(r"TLS_(?P<exchange>\w+)_WITH_(?P<cipher>\w+?)_(?P<mac>SHA\d*|MD5|CCM(?:_8)?)")


def openssl_name(iana: str) -> str:
    """`TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256` is `ECDHE-RSA-AES128-GCM-SHA256`. What follows no
    rule of IANA's is returned as it is: it may be OpenSSL's name already."""
    found = _PATTERN.fullmatch(iana)
    if found is None:
        return iana
    cipher = re.sub(r"(AES|CAMELLIA|ARIA)_(\d+)", r"\1\2", found["cipher"])
    cipher = cipher.removesuffix("_CBC").replace("3DES_EDE", "DES_CBC3")
    mac = found["mac"]
    if cipher.startswith("CHACHA20"):
        mac = ""  # OpenSSL leaves it out
    exchange = "" if found["exchange"] == "RSA" else found["exchange"]
    parts = (part for part in (exchange, cipher, mac) if part)
    return "-".join(parts).replace("_", "-").replace("CCM-8", "CCM8")


def split(names: Iterable[str]) -> tuple[list[str], list[str]]:
    """Suites of TLS 1.3, and those of older versions by OpenSSL's names."""
    given = list(names)
    new = [name for name in given if name in TLS_1_3]
    return new, [openssl_name(name) for name in given if name not in TLS_1_3]
