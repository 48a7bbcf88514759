"""Extraction of a client's ID from its certificate.

By default, the ID is the subject. With `ssl.x509.clientCertIdType=SAN`, it is part of a subject
alternative name:

    clientCertIdSanMatchType                 kind of name: 1 mail, 2 DNS, 6 URI, 7 address
    clientCertIdSanMatchRegex                which one, if there are several (.*)
    clientCertIdSanExtractRegex              the part of it that is the id (.*)
    clientCertIdSanExtractMatcherGroupIndex  group of that expression (0: all that it matches)

The expressions are Java's. Unless exactly one name matches, the subject is used. These keys come
from builds with LinkedIn's `X509AuthenticationConfig`, not from Apache ZooKeeper releases.
"""

from __future__ import annotations

import re
from typing import Final

from cryptography import x509

from zkd.plugins.api import Config
from zkd.plugins.support import java_pattern
from zkd_auth_x509.subjects import rfc2253

PREFIX: Final = "ssl.x509.clientCertId"
KINDS: Final[dict[int, type[x509.GeneralName]]] = {
    1: x509.RFC822Name,
    2: x509.DNSName,
    6: x509.UniformResourceIdentifier,
    7: x509.IPAddress,
}
"""The name types by their RFC 5280 tags, as in Java's getSubjectAlternativeNames."""


class Rules:
    """The configured rules for deriving a client's ID from its certificate."""

    def __init__(self, config: Config) -> None:
        """Read the rules from the configuration. Raises ValueError if they are invalid."""
        self.by_alternative_name = config.get(PREFIX + "Type", "").upper() == "SAN"
        if not self.by_alternative_name:
            return
        kind = config.get(PREFIX + "SanMatchType", "")
        if not kind.isdigit() or int(kind) not in KINDS:
            known = ", ".join(map(str, KINDS))
            raise ValueError(f"{PREFIX}SanMatchType={kind} is not one of {known}")
        self._kind = KINDS[int(kind)]
        self._match = _expression(config, "SanMatchRegex")
        self._extract = _expression(config, "SanExtractRegex")
        self._group = int(config.get(PREFIX + "SanExtractMatcherGroupIndex", "0"))
        if not 0 <= self._group <= self._extract.groups:
            raise ValueError(f"{PREFIX}SanExtractRegex has no group {self._group}")

    def identify(self, der: bytes) -> str:
        """Return the client's ID. Raises ValueError if `der` is not a certificate."""
        certificate = x509.load_der_x509_certificate(der)
        found = self._alternative(certificate) if self.by_alternative_name else None
        return found or rfc2253(certificate.subject.public_bytes())

    def _alternative(self, certificate: x509.Certificate) -> str | None:
        try:
            names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
        except x509.ExtensionNotFound:
            return None
        texts = [str(name.value) for name in names.value if isinstance(name, self._kind)]
        matching = [text for text in texts if self._match.search(text)]
        found = self._extract.search(matching[0]) if len(matching) == 1 else None
        return found[self._group] if found else None


def _expression(config: Config, name: str) -> re.Pattern[str]:
    text = config.get(PREFIX + name, ".*")
    try:
        return java_pattern(text)
    except ValueError as e:
        raise ValueError(f"{PREFIX}{name}={text} is not a valid regular expression: {e}") from None
