"""A directory with a CA, and a PEM file with key and certificate for each server and client.

A command verifies all its new certificates before it writes one, because running servers load
replaced files by themselves.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from cryptography import x509

from zkd.base import on_disk
from zkd.base.errors import OperatorError, os_errors_as
from zkd.base.system import rights, textfiles
from zkd.base.system.files import make_durable, replacing
from zkd.base.system.ownership import adopt, make_folder
from zkd.config.dynamic_files import replace_file
from zkd.config.tls import authority
from zkd.config.tls.authority import Identity
from zkd.config.tls.examine import certificates, dates, has_issued, names_of

CA_CERTIFICATE: Final = "ca.pem"
CA_KEY: Final = "ca.key"
_CERTIFICATE: Final = re.compile(rb"-+BEGIN CERTIFICATE-+.*?-+END CERTIFICATE-+\s*", re.DOTALL)


@dataclass(frozen=True, slots=True)
class CertificateTerm:
    """The result for one file. `days_left` is limited by the CA's end if it was renewed."""

    path: Path
    is_renewed: bool
    days_left: int


@rights.private()
def create_ca(directory: Path) -> bool:
    """Create the directory and a CA, and return whether the CA was missing. A certificate whose key
    is kept elsewhere is a CA too, and stays."""
    certificate, key = directory / CA_CERTIFICATE, directory / CA_KEY
    make_folder(directory)
    if on_disk.exists(key) or on_disk.exists(certificate):
        return False
    ca = authority.new_authority(authority.subject("zkd CA"), authority.now(), authority.CA_DAYS)
    key.write_bytes(ca.key_pem())
    certificate.write_bytes(ca.certificate_pem())
    certificate.chmod(0o644)
    adopt(certificate)
    make_durable(key, certificate)
    return True


def read_ca(directory: Path) -> Identity:
    """Return the directory's CA: its key, and the certificate of that key. During a rotation,
    ca.pem has other CAs too. Raises OperatorError."""
    key_file, trust_file = directory / CA_KEY, directory / CA_CERTIFICATE
    if not on_disk.exists(key_file):
        mend = (
            "restore it while you run this command, or specify a directory written by `zkd tls "
            "init` or `zkd ensemble create`"
        )
        raise OperatorError("the CA's key is missing", str(key_file), mend, code="not_found")
    key = _read(key_file, trust_file).key
    own = [one for one in certificates_of(trust_file) if one.public_key() == key.public_key()]
    if not own:
        mend = f"put the key of that CA there; a new CA has a new {CA_KEY}"
        what = f"this key does not match {CA_CERTIFICATE}"
        raise OperatorError(what, str(key_file), mend, code="key_mismatch")
    return Identity(key, max(own, key=lambda one: one.not_valid_after_utc))


def verify(made: Identity, trusted: Sequence[x509.Certificate], where: str) -> Identity:
    """Return a new certificate if a CA among `trusted` has signed it, and is valid now. Otherwise
    raise OperatorError. `where`: the file of `trusted`."""
    issuers = [ca for ca in trusted if has_issued(ca, made.certificate)]
    if not issuers:
        what = f"this file lacks the CA of {CA_KEY}, so a new certificate would be rejected"
        mend = f"append that CA's certificate, or put the right {CA_KEY} in place"
        raise OperatorError(what, where, mend, code="untrusted")
    latest = max(issuers, key=lambda ca: ca.not_valid_after_utc)
    for finding in dates([latest], Path(where), authority.now()):
        if finding.wrong:
            mend = "check this machine's clock; if it is correct, create a new CA"
            raise OperatorError(f"the CA {finding.what}", where, mend, code=finding.code)
    return made


def issue(directory: Path, wanted: Sequence[tuple[str, Sequence[str]]], days: int) -> list[Path]:
    """Write a new key and certificate for each name with its hosts; without hosts for a client.
    Return the files. After an OperatorError, none was written."""
    ca, made = read_ca(directory), {}
    for name, hosts in wanted:
        path = directory / f"{name}.pem"
        if path in made:
            raise OperatorError("this name is given twice", name, "give it once", code="usage")
        if on_disk.exists(path):
            mend = "`zkd tls renew` replaces it"
            raise OperatorError("the file already exists", str(path), mend, code="file_exists")
        subject = authority.subject(name)
        new = authority.issue(ca, subject, hosts, authority.now(), days, serves=bool(hosts))
        made[path] = verify(new, [ca.certificate], str(directory / CA_CERTIFICATE))
    for path, identity in made.items():
        _write(path, identity)
    return list(made)


def renew(
    directory: Path, paths: Sequence[Path], within: float, days: int
) -> list[CertificateTerm]:
    """Reissue the certificates that expire `within` this number of days or are not valid yet, with
    the same keys and names. After an OperatorError, no file was replaced."""
    ca, now = read_ca(directory), authority.now()
    results, made = [], {}
    for path in paths:
        old = _read(path)
        left = (old.certificate.not_valid_after_utc - now).days
        if left <= within or old.certificate.not_valid_before_utc > now:
            made[path] = _reissued(ca, old, path, days)
            left = min(days, (ca.certificate.not_valid_after_utc - now).days)
        results.append(CertificateTerm(path, path in made, left))
    for path, identity in made.items():
        _write(path, identity)
    return results


def _reissued(ca: Identity, old: Identity, path: Path, days: int) -> Identity:
    """Return the successor of the certificate in `path`, verified with the ca.pem that is
    distributed beside it. It may move to a newer CA, but not back. Raises OperatorError."""
    present, trust_file = old.certificate, path.with_name(CA_CERTIFICATE)
    trusted = certificates_of(trust_file) if on_disk.exists(trust_file) else [ca.certificate]
    # While two CAs are trusted, the older one may still issue certificates.
    chain = [present, *(one for one in trusted if has_issued(one, present))]
    is_later = all(one.not_valid_before_utc >= ca.certificate.not_valid_before_utc for one in chain)
    if is_later and not has_issued(ca.certificate, present):
        what = f"another CA has issued this certificate, after the CA of {CA_KEY} was created"
        mend = f"copy that CA's {CA_KEY} and {CA_CERTIFICATE} here, or move this file away"
        raise OperatorError(what, str(path), mend, code="untrusted")
    hosts, serves = [name for _, name in names_of(present)], authority.is_for_servers(present)
    now = authority.now()
    new = authority.issue(ca, present.subject, hosts, now, days, key=old.key, serves=serves)
    return verify(new, trusted, str(trust_file))


def cas_in(path: Path) -> list[x509.Certificate]:
    """Return the certificates in a PEM file. Raises OperatorError if there is none."""
    if cas := certificates_of(path):
        return cas
    mend = "specify a PEM file; change a JKS or PKCS#12 store with keytool"
    raise OperatorError("there is no PEM certificate", str(path), mend, code="invalid_store")


def without(store: Path, cas: Sequence[x509.Certificate]) -> bytes | None:
    """Return a trust store's text without the certificates that have the keys of `cas`; None if it
    has none of them. Raises OperatorError if no CA would remain."""
    keys = [ca.public_key() for ca in cas]
    kept = iter(flags := [one.public_key() not in keys for one in cas_in(store)])
    if not any(flags):
        what, mend = "no CA would remain", "add the new CA first, and name only the old one"
        raise OperatorError(what, str(store), mend, code="invalid_store")
    text = _CERTIFICATE.sub(lambda one: one[0] * next(kept), textfiles.pem(store.read_bytes()))
    return None if all(flags) else text


def withdraw(store: Path, cas: Sequence[x509.Certificate]) -> None:
    """Remove CAs from a trust store, in one step. Raises OperatorError."""
    if (text := without(store, cas)) is not None:
        with os_errors_as("cannot be written", store):
            replace_file(store, text, store)


def _read(*paths: Path) -> Identity:
    with _reading(*paths):
        return authority.read_identity(b"".join(textfiles.pem(one.read_bytes()) for one in paths))


def certificates_of(path: Path) -> list[x509.Certificate]:
    """Return the certificates in a PEM file. Raises OperatorError."""
    with _reading(path):
        return certificates(textfiles.pem(path.read_bytes()))


@contextmanager
def _reading(*paths: Path) -> Iterator[None]:
    try:
        yield
    except (OSError, TypeError, ValueError) as e:  # TypeError: the key has a password
        what = f"cannot read a key or a certificate: {e}"
        raise OperatorError(what, ", ".join(map(str, paths)), "see `zkd tls init`") from None


@rights.private()
def _write(path: Path, identity: Identity) -> None:
    """Replace a file in one step, because a running server may read it. If root writes it, the
    server's user can read a server's file; a client's file stays root's."""
    with replacing(path, sync="content and name") as file:
        if on_disk.exists(path):
            rights.keep_access(file.fileno(), path.stat())
        elif names_of(identity.certificate):
            adopt(Path(file.name))
        file.write(identity.key_pem() + identity.certificate_pem())
