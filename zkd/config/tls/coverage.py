"""Finds the CAs whose revocation list is missing, expired or about to expire.

`zkd config check`, `zkd tls check`, the log and the metrics all report these findings.
"""

from __future__ import annotations

import datetime
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm

from zkd.config.tls.contexts import Set
from zkd.config.tls.examine import WEAK_SIGNATURES, TlsFinding, certificates
from zkd.config.tls.revocation import Issuer, RevocationList, Revocations
from zkd.config.tls.stores import key_store, read_identity, read_trusted, trust_store

NOTICE_MIN: Final = datetime.timedelta(hours=2)
NOTICE_MAX: Final = datetime.timedelta(days=14)
"""Within these limits, a list is reported in the last quarter of its life. Some last only a day."""
_NEVER: Final = datetime.datetime.max.replace(tzinfo=datetime.UTC)
_TIME: Final = "%Y-%m-%d %H:%M UTC"
_REPLACE: Final = (
    "put the CA's current list into this file; running servers reload the file automatically"
)

_Period = tuple[datetime.datetime, datetime.datetime]


@dataclass(frozen=True, slots=True)
class _Need:
    """A CA that needs a list, and the periods in which its lists are valid."""

    ca: Issuer
    periods: Sequence[_Period]

    def latest(self, now: datetime.datetime) -> _Period | None:
        """The period that ends last, of those that have begun."""
        begun = (period for period in self.periods if period[0] <= now)
        return max(begun, key=lambda period: period[1], default=None)


class Coverage:
    """What the lists of a set's trust store cover. Empty unless the set requires lists."""

    def __init__(self, tls_set: Set) -> None:
        """Read the stores. Raises OperatorError, ValueError."""
        self.file = str(tls_set.settings.trust_store_location)
        self._key = f"{tls_set.prefix}crl"
        self._needs: list[_Need] = []
        self._revoked: list[TlsFinding] = []
        self._members_ca: Issuer | None = None
        trusted = trust_store(tls_set.settings, tls_set.prefix)
        own = key_store(tls_set.settings, tls_set.prefix)
        if not tls_set.requires_lists or trusted is None or own is None:
            return
        store, chain = Revocations(read_trusted(trusted)), certificates(read_identity(own)[0])
        self._needs = _needs(store, chain)
        if tls_set.mutual:
            self._members_ca = Issuer.of(chain[0])
        for certificate in filter(store.revokes, chain):
            what = f"this server's chain is revoked: {certificate.subject.rfc4514_string()}"
            self._revoked.append(
                TlsFinding(True, what, str(own.path), "install a new certificate", code="revoked")
            )
        for anchor in store.revoked_anchors:
            what = f"{anchor.subject.rfc4514_string()} is revoked, so its peers are refused"
            mend = "remove its certificate and its own list from this file"
            self._revoked.append(TlsFinding(False, what, self.file, mend, code="revoked"))

    def seconds_left(self, now: datetime.datetime) -> float | None:
        """The time until a CA has no valid list: 0 if one has none, and None if none needs one."""
        periods = (need.latest(now) or (now, now) for need in self._needs)
        return min(((end - now).total_seconds() for _, end in periods), default=None)

    def findings(self, now: datetime.datetime) -> Iterator[TlsFinding]:
        """Yield the problems at `now`. Their texts do not change from one moment to the next."""
        yield from self._revoked
        for need in self._needs:
            subject = f"the revocation list of {need.ca.name}"
            effect = "peers whose certificates this CA has signed"
            if not need.periods:
                yield self._missing(need.ca)
            elif (period := need.latest(now)) is None:
                what = f"{subject} is not valid until {min(need.periods)[0]:{_TIME}}"
                yield TlsFinding(
                    True, what, self.file, "compare this clock with the CA's", code="not_yet_valid"
                )
            elif (end := period[1]) <= now:
                what = f"{subject} expired on {end:{_TIME}}, so {effect} are refused"
                yield TlsFinding(True, what, self.file, _REPLACE, code="expired")
            elif end - now < min(max((end - period[0]) / 4, NOTICE_MIN), NOTICE_MAX):
                what = f"{subject} expires on {end:{_TIME}}; {effect} will then be refused"
                yield TlsFinding(False, what, self.file, _REPLACE, code="expires_soon")

    def _missing(self, ca: Issuer) -> TlsFinding:
        """Only a warning if the CA may have no peers of its own, as is usual for a root."""
        stops_members = self._members_ca is not None and self._members_ca.matches(ca)
        what = (
            f"{self._key}=true, but the trust store has no revocation list of {ca.name}: peers "
            "whose certificates this CA has signed are refused, and CAs that it has revoked are "
            "not recognized"
        )
        mend = (
            "append the CA's list to a PEM trust store, because zkd downloads no lists; or set "
            f"{self._key}=false"
        )
        stops_all = not any(need.periods for need in self._needs)
        return TlsFinding(
            stops_all or stops_members, what, self.file, mend, code="no_revocation_list"
        )


def _needs(store: Revocations, chain: Sequence[x509.Certificate]) -> list[_Need]:
    """The trusted CAs, the CAs between them and the server, and the issuers of the other lists."""
    known = [
        (Issuer.owning(anchor), anchor) if is_ca(anchor) else (Issuer.of(anchor), None)
        for anchor in store.anchors
    ]
    for depth, certificate in enumerate(chain):
        if any(ca.matches(Issuer.of(certificate)) for ca, _ in known):
            known += [(Issuer.owning(between), between) for between in chain[1 : depth + 1]]
            break
    lists = [(Issuer.of(crl), crl) for crl in store.lists if not _is_delta(crl)]
    for issuer, _ in lists:
        if not any(ca.matches(issuer) for ca, _ in known):
            known.append((issuer, None))
    needs = {}
    for ca, own in known:
        if own is None or not store.revokes(own):
            periods = tuple(
                (crl.last_update_utc, crl.next_update_utc or _NEVER)
                for issuer, crl in lists
                if ca.matches(issuer) and (own is None or _may_have_signed(own, crl))
            )
            needs[ca.name, periods] = _Need(ca, periods)
    return list(needs.values())


def is_ca(certificate: x509.Certificate) -> bool:
    try:
        return certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except x509.ExtensionNotFound, x509.DuplicateExtension, ValueError:
        return False


def _is_delta(crl: RevocationList) -> bool:
    return any(isinstance(extension.value, x509.DeltaCRLIndicator) for extension in crl.extensions)


def _may_have_signed(ca: x509.Certificate, crl: RevocationList) -> bool:
    """OpenSSL verifies some signatures that `cryptography` cannot."""
    try:
        key: Any = ca.public_key()
        return crl.signature_algorithm_oid in WEAK_SIGNATURES or crl.is_signature_valid(key)
    except TypeError, ValueError, UnsupportedAlgorithm:
        return True
