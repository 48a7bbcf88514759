"""Key and trust stores, as PEM, PKCS#12 or JKS, and their passwords.

Which of the three a file is, is seen in it: Java reads PKCS#12 under the name .jks, too. PEM comes
out, which is what OpenSSL takes. `cryptography` is imported only where it is needed: a server with
PEM files does without it.
"""

from __future__ import annotations

import base64
import textwrap
from dataclasses import dataclass
from pathlib import Path

from zkd.base.errors import OperatorError, system_code
from zkd.base.system import rights, textfiles
from zkd.config.sections.security import StoreSettings
from zkd.config.tls import jks

_PEM = b"-----BEGIN "
_BER_SEQUENCE = 0x30


@dataclass(frozen=True)
class StoreFile:
    """Where a store lies and what opens it. `key`: what its keys of the configuration begin with,
    such as `ssl.keyStore`."""

    key: str
    path: Path
    password: str = ""
    password_file: Path | None = None

    def password_advice(self) -> str:
        """What to do if the password does not open the store."""
        if self.password_file is None:
            return f"check {self.key}.password"
        if not self.password:
            return f"{self.password_file} contains no password; put it on the first line"
        return f"check the password in {self.password_file}"


def key_store(settings: StoreSettings, prefix: str) -> StoreFile | None:
    """The key store that is configured, None if none is. `prefix`: `ssl.` or the like."""
    password, file = settings.key_store_password, settings.key_store_password_path
    return _configured(f"{prefix}keyStore", settings.key_store_location, password, file)


def trust_store(settings: StoreSettings, prefix: str) -> StoreFile | None:
    """The trust store that is configured, None if none is."""
    password, file = settings.trust_store_password, settings.trust_store_password_path
    return _configured(f"{prefix}trustStore", settings.trust_store_location, password, file)


def _configured(key: str, path: Path | None, password: str, file: Path | None) -> StoreFile | None:
    if path is None:
        return None
    if file is not None:  # it goes before the password itself, as with Apache ZooKeeper
        mend = f"check {key}.passwordPath and this user's permissions"
        password = textfiles.first_line(file, "the password file", mend)
    return StoreFile(key, path, password, file)


def read_identity(store: StoreFile) -> tuple[bytes, str]:
    """Key and chain in one PEM text, and the password of the key in it. Raises OperatorError."""
    data = _read(store)
    if _PEM in data:
        if b"PRIVATE KEY-----" not in data or b"BEGIN CERTIFICATE-----" not in data:
            missing = "certificate" if b"PRIVATE KEY-----" in data else "private key"
            raise _fault(
                store, f"it contains no {missing}", "put the key and the certificate in this file"
            )
        return data, store.password
    try:
        key, chain = _jks_key(data, store) if data[:4] == jks.MAGIC else _pkcs12_key(data, store)
    except ValueError as e:
        raise _unreadable(store, e) from None
    return _pem("PRIVATE KEY", key) + b"".join(_pem("CERTIFICATE", der) for der in chain), ""


def read_trusted(store: StoreFile) -> bytes:
    """The trusted certificates (and revocation lists) as PEM. Raises OperatorError."""
    data = _read(store)
    if _PEM in data:
        if b"CERTIFICATE-----" not in data:
            raise _fault(store, "it contains no certificate", "put the CA's certificate there")
        return data
    try:
        if data[:4] == jks.MAGIC:
            keys, found = jks.read(data, store.password)
            found += [entry.chain[0] for entry in keys if entry.chain]
        else:
            found = _pkcs12_trusted(data, store.password)
    except ValueError as e:
        raise _unreadable(store, e) from None
    if not found:
        raise _fault(store, "it contains no trusted certificate", "import one with keytool")
    return b"".join(_pem("CERTIFICATE", der) for der in found)


def _read(store: StoreFile) -> bytes:
    try:
        data = textfiles.pem(store.path.read_bytes())
    except OSError as e:
        mend = rights.how_to_read(store.path, e, f"check {store.key}.location")
        raise _fault(store, f"cannot read it: {e.strerror}", mend, code=system_code(e)) from None
    if _PEM not in data and data[:4] != jks.MAGIC and data[:1] != bytes([_BER_SEQUENCE]):
        mend = "convert it: keytool -importkeystore -srckeystore OLD -destkeystore NEW.p12"
        raise _fault(store, "it is not a PEM, PKCS12 or JKS file", mend, code="unknown_format")
    return data


def _jks_key(data: bytes, store: StoreFile) -> tuple[bytes, tuple[bytes, ...]]:
    keys, _ = jks.read(data, store.password)
    if not keys:
        raise ValueError("it contains no private key")
    return keys[0].key, keys[0].chain


def _pkcs12_key(data: bytes, store: StoreFile) -> tuple[bytes, list[bytes]]:
    from cryptography.hazmat.primitives import serialization as form
    from cryptography.hazmat.primitives.serialization import pkcs12

    found = pkcs12.load_pkcs12(data, store.password.encode() or None)
    if found.key is None or found.cert is None:
        raise ValueError("it contains no private key with a matching certificate")
    plain = form.NoEncryption()
    key = found.key.private_bytes(form.Encoding.DER, form.PrivateFormat.PKCS8, plain)
    chain = [found.cert, *found.additional_certs]
    return key, [entry.certificate.public_bytes(form.Encoding.DER) for entry in chain]


def _pkcs12_trusted(data: bytes, password: str) -> list[bytes]:
    """Java trusts the certificate of a key, but not its chain. zkd also trusts a chain that ends
    in a root. keytool names a chain's certificates by their subjects, and entries by an alias."""
    from cryptography.hazmat.primitives.serialization import Encoding, pkcs12

    found = pkcs12.load_pkcs12(data, password.encode() or None)
    trusted = found.additional_certs
    if found.key is not None and found.cert is not None:
        chain = [one for one in trusted if b"=" in (one.friendly_name or b"=")]
        if not any(one.certificate.issuer == one.certificate.subject for one in chain):
            trusted = [one for one in trusted if one not in chain]
        trusted = [*trusted, found.cert]
    return [entry.certificate.public_bytes(Encoding.DER) for entry in trusted]


def _pem(label: str, der: bytes) -> bytes:
    lines = "\n".join(textwrap.wrap(base64.b64encode(der).decode(), 64))
    return f"-----BEGIN {label}-----\n{lines}\n-----END {label}-----\n".encode()


def _fault(store: StoreFile, what: str, mend: str, code: str = "invalid_store") -> OperatorError:
    return OperatorError(f"{store.key}: {what}", str(store.path), mend, code=code)


def _unreadable(store: StoreFile, e: ValueError) -> OperatorError:
    return _fault(
        store, str(e) or "it cannot be read", store.password_advice(), code="store_unreadable"
    )
