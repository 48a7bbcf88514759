"""Certificates for tests: an authority in a folder, stores in every form that is read."""

from __future__ import annotations

import datetime
import ssl
import subprocess
from collections.abc import Iterable
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from zkd.config.sections.security import TlsSettings
from zkd.tls import authority
from zkd.tls.contexts import Stores

PASSWORD = "changeit"


class Authority:
    """Issues into `folder`; `trusted` is its own certificate. All certificates begin
    `age_days` ago."""

    def __init__(self, folder: Path, name: str = "Test CA", age_days: int = 0) -> None:
        self.folder = folder
        self.now = datetime.datetime.now(datetime.UTC) - datetime.timedelta(days=age_days)
        self.identity = authority.new_authority(authority.subject(name), self.now, 30)
        self.trusted = folder / f"{name.replace(' ', '-').lower()}.pem"
        self.trusted.write_bytes(self.identity.certificate_pem())

    def issue(
        self, name: str, hosts: Iterable[str] = ("localhost", "127.0.0.1", "::1"), days: int = 20
    ) -> Path:
        """Key and certificate in one PEM file. Negative `days`: it has run out."""
        now = self.now if days > 0 else self.now + datetime.timedelta(days=2 * days)
        subject = authority.subject(name, "zkd")
        made = authority.issue(self.identity, subject, hosts, now, abs(days))
        path = self.folder / f"{name}.pem"
        path.write_bytes(made.key_pem() + made.certificate_pem())
        return path

    def revoke(self, *certificates: Path) -> bytes:
        """A revocation list with these in it."""
        read = [authority.read_identity(path.read_bytes()).certificate for path in certificates]
        builder = x509.CertificateRevocationListBuilder()
        builder = builder.issuer_name(self.identity.certificate.subject)
        began = self.now - authority.BEFORE
        builder = builder.last_update(began)
        builder = builder.next_update(self.now + datetime.timedelta(days=10))
        for certificate in read:
            entry = x509.RevokedCertificateBuilder().serial_number(certificate.serial_number)
            builder = builder.add_revoked_certificate(entry.revocation_date(began).build())
        signed = builder.sign(self.identity.key, hashes.SHA256())
        return signed.public_bytes(serialization.Encoding.PEM)


def client_context(stores: TlsSettings, prefix: str) -> ssl.SSLContext:
    """The context of a connecting side, with the files as they are now."""
    return Stores(stores, prefix).client()


def settings(key_store: Path | None, trust_store: Path | None, **others: object) -> TlsSettings:
    """As zoo.cfg would give them."""
    stores = {"key_store_location": key_store, "trust_store_location": trust_store}
    return TlsSettings(**stores, **others)  # type: ignore[arg-type]


def to_pkcs12(pem: Path) -> Path:
    """The same key and chain, by openssl."""
    path = pem.with_suffix(".p12")
    command = ["openssl", "pkcs12", "-export", "-in", str(pem), "-out", str(path), "-name", "own"]
    _run(*command, "-passout", f"pass:{PASSWORD}")
    return path


def to_jks(pem: Path) -> Path:
    """The same in Java's own format, by keytool."""
    path = pem.with_suffix(".jks")
    path.unlink(missing_ok=True)
    both = ["-srcstorepass", PASSWORD, "-deststorepass", PASSWORD, "-noprompt"]
    source = ["-srckeystore", str(to_pkcs12(pem)), "-srcstoretype", "PKCS12"]
    keytool("-importkeystore", *source, "-destkeystore", str(path), "-deststoretype", "JKS", *both)
    return path


def trust_as(pem: Path, kind: str) -> Path:
    """A trust store of `kind` (JKS, PKCS12) with this certificate, by keytool."""
    path = pem.with_name(f"trust.{'jks' if kind == 'JKS' else 'p12'}")
    path.unlink(missing_ok=True)
    store = ["-keystore", str(path), "-storetype", kind, "-storepass", PASSWORD]
    keytool("-importcert", "-noprompt", "-alias", "ca", "-file", str(pem), *store)
    return path


def keytool(*arguments: str) -> None:
    """Java's tool for key stores; it comes with the Java that Apache ZooKeeper needs."""
    _run("keytool", *arguments)


def _run(*command: str) -> None:
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    assert done.returncode == 0, done.stdout + done.stderr


def handshake(
    server: ssl.SSLContext, client: ssl.SSLContext, host: str = "localhost"
) -> ssl.SSLObject:
    """Both sides in memory; the server's, when it is done. Raises ssl.SSLError of either side."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    ours = client.wrap_bio(to_client, to_server, server_hostname=host)
    theirs = server.wrap_bio(to_server, to_client, server_side=True)
    waiting = [ours, theirs]
    while waiting:
        for side in tuple(waiting):
            try:
                side.do_handshake()
            except ssl.SSLWantReadError:
                continue
            waiting.remove(side)
    return theirs
