"""Compares the JDK's lists of disabled algorithms with zkd's TLS. Pure.

Source: the comments on these lists in the JDK's file java.security.

If Java disables a cipher suite that zkd would offer, the plan writes ssl.ciphersuites and
ssl.quorum.ciphersuites: the earlier list, or else the suites with forward secrecy, without those
that Java disables. A value from `--set` is left as it is.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase
from typing import Final

from zkd.config.tls.contexts import TLS_1_3

TLS_LIST: Final = "jdk.tls.disabledAlgorithms"
ALGORITHM_LISTS: Final = (TLS_LIST, "jdk.certpath.disabledAlgorithms")
REFUSED_BY_ZKD: Final = re.compile(
    r"SSLv[23]\w*|TLSv1(\.1)?|DTLS.*|RC[24]\w*|DES\w*|3DES\w*|(Hmac)?MD[25]\w*|anon|NULL|ECDH|DHE?"
    r"|DiffieHellman|SHA1( .*|with\w+)?|\w+_sha1 usage \w+|include jdk.disabled.namedCurves"
    r"|(RSA|DSA|DH) keySize < (768|1024|2048)|EC keySize < 224",
    re.IGNORECASE,
)
"""The entries that zkd refuses too, at OpenSSL's security level 2, unless they `name_suites`."""
RARE: Final = re.compile(r"(\w+with)?DSA|RIPEMD160\w*|EC keySize < 256", re.IGNORECASE)
"""The entries of stock lists that concern only unusual certificates, which zkd may accept."""
_OF_SUITES: Final = re.compile(
    r"(TLS|SSL)_[\w*]+|(HMAC)?SHA1|\w+_(EXPORT|ANON)|(EC)?DHE?_(RSA|DSS|ECDSA)|AES_\d+_(CBC|CCM)"
)
_CIPHERS: Final = (
    "AES_256_GCM_SHA384", "AES_128_GCM_SHA256", "CHACHA20_POLY1305_SHA256", "AES_256_CBC_SHA384",
    "AES_128_CBC_SHA256", "AES_256_CBC_SHA", "AES_128_CBC_SHA",
)  # fmt: skip
_USUAL_SUITES: Final = (
    *TLS_1_3,
    *(f"TLS_ECDHE_{key}_WITH_{cipher}" for cipher in _CIPHERS for key in ("ECDSA", "RSA")),
)
"""The suites with forward secrecy that zkd may offer by default. Apache ZooKeeper 3.8 offers no
others by default (X509Util.java)."""


def name_suites(entry: str) -> bool:
    """Whether the key ciphersuites can enforce an entry of TLS_LIST. That key cannot choose among
    the suites of TLS 1.3."""
    is_of_suites = _OF_SUITES.fullmatch(entry.upper())
    return bool(is_of_suites) and not any(_disables(entry, suite) for suite in TLS_1_3)


def allowed_suites(configured: Sequence[str], entries: Iterable[str]) -> list[str]:
    """Return the configured suites, or else the usual ones, that none of the entries disables.
    The list is empty if zkd's default needs no change."""
    entries = list(entries)

    def allowed(suites: Sequence[str]) -> list[str]:
        return [suite for suite in suites if not any(_disables(one, suite) for one in entries)]

    suites = allowed(configured) or allowed(_USUAL_SUITES)
    return suites if configured or len(suites) < len(_USUAL_SUITES) else []


def _disables(entry: str, suite: str) -> bool:
    part = re.sub("^(HMAC)?SHA1$", "SHA", entry.upper())
    return fnmatchcase(suite, part) or f"_{part}_" in f"{suite}_"
