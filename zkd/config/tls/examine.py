"""Checks a set of key and trust stores for problems and for certificate expiry.

Whether members accept a chain and its host names is tried out: the set does handshakes with itself,
in memory, by the same code that serves. Everything else is read from the certificates.
"""

from __future__ import annotations

import datetime
import ssl
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding

from zkd.base.addresses import parse_ip
from zkd.base.errors import OperatorError
from zkd.base.system.rights import open_to_others
from zkd.config.sections.security import StoreSettings
from zkd.config.tls import issuers
from zkd.config.tls.contexts import REISSUE, Set, Stores, new_context, require_forward_secrecy
from zkd.config.tls.names import DialedNames, is_mismatch, stands_for
from zkd.config.tls.stores import StoreFile, key_store, read_identity, read_trusted, trust_store

SOON = datetime.timedelta(days=30)
RSA_BITS_MIN = 2048
WEAK_SIGNATURES = (
    x509.SignatureAlgorithmOID.RSA_WITH_MD5,
    x509.SignatureAlgorithmOID.RSA_WITH_SHA1,
    x509.SignatureAlgorithmOID.DSA_WITH_SHA1,
    x509.SignatureAlgorithmOID.ECDSA_WITH_SHA1,
)
_BEGIN, _END = b"-----BEGIN CERTIFICATE-----", b"-----END CERTIFICATE-----"


@dataclass(frozen=True)
class TlsFinding:
    """`wrong`: it does not work so; otherwise it is worth a look."""

    wrong: bool
    what: str
    where: str
    mend: str
    code: str = ""


def certificates(pem: bytes) -> list[x509.Certificate]:
    """All certificates of a PEM text, in their order; others are left out. ValueError."""
    parts = pem.split(_BEGIN)[1:]
    return [
        x509.load_pem_x509_certificate(_BEGIN + part.partition(_END)[0] + _END) for part in parts
    ]


def share_a_ca(one: StoreSettings, other: StoreSettings) -> bool:
    """Whether the first trust store holds a key of the second store, or the issuer of one of its
    certificates, in whatever file and format.

    Stores that cannot be read are compared by their paths.
    """
    try:
        ours, theirs = anchors(one, ""), anchors(other, "")
        if not set(map(_key_id, ours)).isdisjoint(map(_key_id, theirs)):
            return True
    except OperatorError, ValueError:
        return one.trust_store_location == other.trust_store_location
    return any(has_issued(ca, issued) for ca in ours for issued in theirs)


def anchors(settings: StoreSettings, prefix: str) -> list[x509.Certificate]:
    """The certificates of a trust store, if there is one. Raises OperatorError, ValueError."""
    store = trust_store(settings, prefix)
    return certificates(read_trusted(store)) if store else []


def _key_id(certificate: x509.Certificate) -> bytes:
    return x509.SubjectKeyIdentifier.from_public_key(certificate.public_key()).digest


def has_issued(ca: x509.Certificate, certificate: x509.Certificate) -> bool:
    """Whether a certificate has the name and the signature of this CA."""
    try:
        certificate.verify_directly_issued_by(ca)
    except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
        return False
    return True


def is_issued_by(cas: Iterable[x509.Certificate], chain: Sequence[x509.Certificate]) -> bool:
    """Whether one of these CAs is in a chain, or has issued one of its certificates."""
    return any(ca == one or has_issued(ca, one) for ca in cas for one in chain)


def ends(store_set: Set) -> dict[Path, datetime.datetime]:
    """When the first certificate of each file of a set ends. Raises OperatorError, ValueError."""
    found = {}
    own, trusted = (
        key_store(store_set.settings, store_set.prefix),
        trust_store(store_set.settings, store_set.prefix),
    )
    for store, pem in (
        (own, own and read_identity(own)[0]),
        (trusted, trusted and read_trusted(trusted)),
    ):
        if store is not None and pem:
            found[store.path] = min(c.not_valid_after_utc for c in certificates(pem))
    return found


def examine(store_set: Set, now: datetime.datetime) -> list[TlsFinding]:
    """Return the findings about a set of stores, the worst first."""
    own = key_store(store_set.settings, store_set.prefix)
    stores = Stores(store_set.settings, store_set.prefix)
    try:
        _ = stores.server
        assert own is not None
        chain = certificates(read_identity(own)[0])
        trusted = trust_store(store_set.settings, store_set.prefix)
        believed = anchors(store_set.settings, store_set.prefix)
    except OperatorError as e:
        return [TlsFinding(True, e.what, e.where, e.mend, e.code)]
    except ValueError as e:
        where = f"{store_set.prefix}*"
        return [
            TlsFinding(
                True,
                f"a certificate cannot be read: {e}",
                where,
                "reissue it",
                code="invalid_store",
            )
        ]
    found = [*dates(chain, own.path, now), *_own(chain[0], own, store_set)]
    # Recent releases of OpenSSL load such a chain. No signature of a root is verified.
    signed = [one for one in chain if one.issuer != one.subject]
    if old := [one for one in signed if one.signature_algorithm_oid in WEAK_SIGNATURES]:
        what = f"a certificate in it is signed with SHA-1 or MD5: {subjects(old)}"
        found.append(TlsFinding(True, what, str(own.path), REISSUE, code="weak_signature"))
    if open_to_others(own.path):
        what = "any user on this machine can read the key"
        found.append(
            TlsFinding(True, what, str(own.path), f"chmod 600 {own.path}", code="files_exposed")
        )
    if trusted is not None:
        found += [*dates(believed, trusted.path, now), *weak_anchors(believed, trusted.path)]
        found += confused_anchors(believed, trusted.path)
    if store_set.mutual and not any(finding.wrong for finding in found):
        found += rejected(store_set)
    return sorted(found, key=lambda finding: not finding.wrong)


def dates(
    chain: Iterable[x509.Certificate], path: Path, now: datetime.datetime
) -> Iterator[TlsFinding]:
    """The certificates of a file that are not valid at `now`, or expire soon."""
    for certificate in chain:
        name = certificate.subject.rfc4514_string() or "a certificate without a subject"
        end, begin = certificate.not_valid_after_utc, certificate.not_valid_before_utc
        mend = "reissue it (`zkd tls renew`); running servers reload the file automatically"
        if end <= now:
            yield TlsFinding(
                True, f"{name} expired on {end:%Y-%m-%d}", str(path), mend, code="expired"
            )
        elif begin > now:
            what = f"{name} is not valid until {begin:%Y-%m-%d %H:%M} UTC"
            yield TlsFinding(
                True, what, str(path), "compare the clocks of both machines", code="not_yet_valid"
            )
        elif end - now < SOON:
            what = f"{name} expires in {(end - now).days} days, on {end:%Y-%m-%d}"
            yield TlsFinding(False, what, str(path), mend, code="expires_soon")


def _own(certificate: x509.Certificate, store: StoreFile, store_set: Set) -> Iterator[TlsFinding]:
    if _has_short_key(certificate):
        yield TlsFinding(True, "its key is too short", str(store.path), REISSUE, code="weak_key")
    has_names = bool(names_of(certificate))
    if has_names or store_set.mutual:
        yield from misnamed(certificate, store.path, store_set)
    if not has_names:
        what = "its certificate has no subject alternative name"
        yield TlsFinding(
            False,
            what,
            str(store.path),
            "clients that verify host names will reject it",
            code="wrong_host",
        )


def misnamed(certificate: x509.Certificate, path: Path, store_set: Set) -> Iterator[TlsFinding]:
    """The hosts of a set for which its own certificate is not valid. Raises OperatorError."""
    names = names_of(certificate)
    if not names or (store_set.mutual and all(kind != "DNS" for kind, _ in names)):
        common = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        names += [("DNS", str(name.value)) for name in common]  # OpenSSL's fallback
    shown = ", ".join(name for _, name in names) or "no host"
    for host in store_set.hosts:
        is_valid = _members_accept(certificate, store_set, host) if store_set.mutual else None
        if is_valid is None:  # the rule of zkd's commands
            is_valid = stands_for({"subjectAltName": names}, host)
        if is_valid:
            continue
        mend = f"reissue it with {host} as a subject alternative name"
        if store_set.mutual:
            if parse_ip(host) is not None:
                mend += ", or use its name in the server line, because zkd uses no reverse DNS"
            mend += f"; {store_set.prefix}hostnameVerification=false on all members skips the check"
        what = f"its certificate is not valid for {host}, only for {shown}"
        yield TlsFinding(True, what, str(path), mend, code="wrong_host")


def weak_anchors(trusted: Sequence[x509.Certificate], path: Path) -> Iterator[TlsFinding]:
    """Trusted certificates whose peers Java accepts and OpenSSL may refuse."""
    if short := list(filter(_has_short_key, trusted)):
        what = f"zkd refuses the peers of a CA whose key is too short: {subjects(short)}"
        yield TlsFinding(False, what, str(path), REISSUE, code="weak_key")
    # An anchor's own signature is not verified, but it shows how the CA signs.
    if old := [ca for ca in trusted if ca.signature_algorithm_oid in WEAK_SIGNATURES]:
        what = f"zkd refuses peers that are signed with SHA-1 or MD5, as is {subjects(old)}"
        yield TlsFinding(
            False, what, str(path), f"for each such peer, {REISSUE}", code="weak_signature"
        )


def confused_anchors(trusted: Sequence[x509.Certificate], path: Path) -> Iterator[TlsFinding]:
    """Trusted CAs that share a name, if this Python cannot distinguish them."""
    by_name = {ca.subject: ca for ca in trusted}
    namesakes = [ca for ca in trusted if by_name[ca.subject] != ca]
    if namesakes and not issuers.can_distinguish():
        what = (
            f"several CAs are named {subjects(namesakes[:1])}, and with this build of Python zkd "
            "tries only one of them for a certificate that has no authority key identifier"
        )
        tested = ", ".join(issuers.TESTED_PYTHONS)
        mend = f"issue certificates with that extension, or use a distribution's Python {tested}"
        yield TlsFinding(False, what, str(path), mend, code="untrusted")


def subjects(found: Sequence[x509.Certificate]) -> str:
    """The first subject of some certificates, and the number of the others."""
    others = f" (and {len(found) - 1} more)" if found[1:] else ""
    return found[0].subject.rfc4514_string() + others


def _has_short_key(certificate: x509.Certificate) -> bool:
    try:
        key = certificate.public_key()
    except ValueError, UnsupportedAlgorithm:
        return False
    return isinstance(key, rsa.RSAPublicKey) and key.key_size < RSA_BITS_MIN


def names_of(certificate: x509.Certificate) -> list[tuple[str, str]]:
    """Return a certificate's alternative names in the form of `SSLObject.getpeercert`."""
    try:
        found = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return []
    names = [("DNS", name) for name in found.get_values_for_type(x509.DNSName)]
    return names + [("IP Address", str(a)) for a in found.get_values_for_type(x509.IPAddress)]


def rejected(store_set: Set) -> Iterator[TlsFinding]:
    """Connect a set of members' stores to itself, and yield the reason if that fails. Host names
    are left to `misnamed`. Raises OperatorError."""
    stores = Stores(store_set.settings, store_set.prefix)
    client = stores.client()
    client.check_hostname = False
    if error := _handshake_error(stores.server, client, None):
        reason = getattr(error, "verify_message", "") or str(error)
        mend = "the trust store must contain the CA that signed this certificate"
        if "CRL" in reason or "revoked" in reason:
            mend = "it needs an unrevoked chain, and its CA's current revocation list"
        what = f"servers with this configuration would reject each other: {reason}"
        where = str(store_set.settings.key_store_location)
        yield TlsFinding(True, what, where, mend, code="untrusted")


def _members_accept(certificate: x509.Certificate, store_set: Set, host: str) -> bool | None:
    """Return whether a member that dials `host` accepts the names in the set's own certificate;
    None if the handshake fails for another reason. Raises OperatorError."""
    server = Stores(store_set.settings, store_set.prefix, client_auth="none").server
    client = new_context(ssl.PROTOCOL_TLS_CLIENT)
    require_forward_secrecy(client, store_set.settings.ciphersuites)
    client.load_verify_locations(cadata=certificate.public_bytes(Encoding.DER))
    names = DialedNames()
    for _ in range(2):  # a member dials again
        error = _handshake_error(server, client, name := names.of(host))
        if error is None:
            return True
        if not is_mismatch(error):
            return None
        names.note_failure(host, name, error)
    return False


def _handshake_error(
    server: ssl.SSLContext, client: ssl.SSLContext, name: str | None
) -> ssl.SSLError | None:
    """Do a handshake in memory, and return the first error of either side."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    waiting = [
        client.wrap_bio(to_client, to_server, server_hostname=name),
        server.wrap_bio(to_server, to_client, server_side=True),
    ]
    while waiting:
        for side in tuple(waiting):
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                continue
            except ssl.SSLError as error:
                return error
            waiting.remove(side)
    return None
