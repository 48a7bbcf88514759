"""Names the trusted CA through which a peer's certificate was accepted."""

from __future__ import annotations

import hashlib
import ssl
from collections.abc import Callable
from functools import lru_cache
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from zkd.base import budget

UNKNOWN_ISSUER: Final = "unknown"
"""The issuer of a resumed TLS session whose first handshake is forgotten. It can be any CA."""
PEERS_MAX: Final = budget.TLS_PEERS.of(budget.SMALL_BUDGET) // 128
"""One entry of a dictionary and its number take at most 128 bytes."""


@lru_cache(64)
def issuer_text(der: bytes) -> str:
    """Return the `issuer` of the callers that a certificate of a trust store admits. Its digest
    of the public key differs between CAs of one name, and stays the same when a CA is renewed."""
    try:
        ca = x509.load_der_x509_certificate(der)
        key = ca.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
        subject = ca.subject.rfc4514_string()
    except ValueError, TypeError, UnsupportedAlgorithm, x509.InvalidVersion:
        return f"certificate {hashlib.sha256(der).hexdigest()[:16]}"  # OpenSSL is more lenient
    return f"{subject} (key {hashlib.sha256(key).hexdigest()[:16]})"


class Anchors:
    """Remembers the issuers of peers, because a resumed TLS session has no chain."""

    def __init__(self, void_tickets: Callable[[], None]) -> None:
        self._void_tickets = void_tickets
        self._by_certificate: dict[int, str] = {}

    def issuer_of(self, connection: ssl.SSLObject) -> str:
        """Return the issuer of a finished handshake's peer; "" if the peer has no certificate."""
        presented = connection.getpeercert(binary_form=True)
        if not presented:
            return ""
        if not connection.session_reused:
            if len(self._by_certificate) >= PEERS_MAX:
                self._by_certificate.clear()
                self._void_tickets()
            self._by_certificate[hash(presented)] = issuer_text(connection.get_verified_chain()[-1])
        return self._by_certificate.get(hash(presented), UNKNOWN_ISSUER)
