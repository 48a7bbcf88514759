"""The revocation lists of a trust store, and the certificates that they name. Pure.

A list revokes because it is in the trust store, whatever its dates and its signature. So a root's
list can revoke an issuing CA without the root's certificate, which would be another anchor.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import suppress

from cryptography import x509

RevocationList = x509.CertificateRevocationList
_UNREADABLE = (
    ValueError,
    x509.InvalidVersion,
    x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)


class Revocations:
    """The certificates (`anchors`) and the revocation lists of one PEM text."""

    def __init__(self, pem: bytes) -> None:
        """Raises ValueError if a list is unreadable."""
        try:
            self.lists = [x509.load_pem_x509_crl(block) for block in _blocks(pem, b"X509 CRL")]
            self._serials = [{entry.serial_number for entry in crl} for crl in self.lists]
            self._issuers = [Issuer.of(crl) for crl in self.lists]
        except _UNREADABLE as error:
            raise ValueError(f"a revocation list cannot be read: {error}") from None
        self.anchors: list[x509.Certificate] = []
        for block in _blocks(pem, b"CERTIFICATE"):
            with suppress(*_UNREADABLE):  # OpenSSL is more lenient
                self.anchors.append(x509.load_pem_x509_certificate(block))
        self.revoked_anchors = self._revoked_anchors()
        self._anchor_serials = {anchor.serial_number for anchor in self.revoked_anchors}

    def revokes(self, certificate: x509.Certificate) -> bool:
        """Whether a list names a certificate, or the certificate is a revoked anchor."""
        return self._is_listed(certificate) or certificate in self.revoked_anchors

    def refusal(self, serial: int, pem: bytes) -> str:
        """Return why a certificate of a peer's chain is refused, or "".

        Only a certificate with a suspect serial number is parsed, because `cryptography` cannot
        read all that OpenSSL accepts."""
        if not any(serial in serials for serials in (self._anchor_serials, *self._serials)):
            return ""
        try:
            certificate = x509.load_pem_x509_certificate(pem)
            if not self.revokes(certificate):
                return ""
            return f"certificate revoked: {certificate.subject.rfc4514_string()}"
        except _UNREADABLE:
            return f"certificate revoked: serial number {serial:X}"

    def _is_listed(self, certificate: x509.Certificate) -> bool:
        return any(
            certificate.serial_number in serials and issuer.matches(Issuer.of(certificate))
            for issuer, serials in zip(self._issuers, self._serials, strict=True)
        )

    def _revoked_anchors(self) -> list[x509.Certificate]:
        """The listed anchors, and the anchors below them: a verified chain ends at its first
        anchor, so that a handshake would not show the revoked one."""
        revoked = list(filter(self._is_listed, self.anchors))
        for anchor in revoked:  # grows
            ca = Issuer.owning(anchor)
            others = [other for other in self.anchors if other not in revoked]
            if not any(ca.matches(Issuer.owning(other)) for other in others):  # not reissued
                revoked.extend(other for other in others if ca.matches(Issuer.of(other)))
        return revoked


class Issuer:
    """A CA's name and, if known, its key identifier. A CA's successor often has the same name."""

    def __init__(self, name: x509.Name, key_id: bytes | None) -> None:
        self.name = name.rfc4514_string()
        self._folded = [  # RFC 5280, 7.1
            {(part.oid, *str(part.value).casefold().split()) for part in rdn} for rdn in name.rdns
        ]
        self._key_id = key_id

    @classmethod
    def of(cls, signed: x509.Certificate | RevocationList) -> Issuer:
        """The CA that has issued a certificate or a list."""
        with suppress(x509.ExtensionNotFound, *_UNREADABLE):
            key = signed.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier)
            return cls(signed.issuer, key.value.key_identifier)
        return cls(signed.issuer, None)

    @classmethod
    def owning(cls, certificate: x509.Certificate) -> Issuer:
        """The CA whose own certificate this is."""
        with suppress(x509.ExtensionNotFound, *_UNREADABLE):
            key = certificate.extensions.get_extension_for_class(x509.SubjectKeyIdentifier)
            return cls(certificate.subject, key.value.key_identifier)
        return cls(certificate.subject, None)

    def matches(self, other: Issuer) -> bool:
        """Whether the names are equal, and the keys are not known to differ."""
        return self._folded == other._folded and len({self._key_id, other._key_id} - {None}) < 2


def _blocks(pem: bytes, label: bytes) -> Iterator[bytes]:
    pattern = b"-----BEGIN %s-----.+?-----END %s-----" % (label, label)
    return (match[0] for match in re.finditer(pattern, pem, re.DOTALL))
