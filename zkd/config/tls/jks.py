"""A reader for JKS, Java's key store format.

Layout, all integers big-endian (sun.security.provider.JavaKeyStore): magic, version 2, number of
entries; then an entry each: its tag (1 key, 2 certificate), alias, time in ms; a key's length,
bytes and chain; a certificate's type, length and DER. At the end SHA-1 over the password and all of
that. Passwords are hashed as UTF-16. A key is DER (EncryptedPrivateKeyInfo) around salt (20 bytes),
the key XOR a chain of SHA-1 sums, and a check sum (sun.security.provider.KeyProtector).
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass

MAGIC = b"\xfe\xed\xfe\xed"
_WHITENER = b"Mighty Aphrodite"
_DIGEST = 20
_KEY, _CERTIFICATE = 1, 2


class WrongPassword(ValueError):
    """The password does not belong to this store, or the store is damaged."""


@dataclass(frozen=True)
class KeyEntry:
    """`key`: PKCS#8 in DER. `chain`: certificates in DER, the key's own first."""

    alias: str
    key: bytes
    chain: tuple[bytes, ...]


class _Reader:
    def __init__(self, data: bytes) -> None:
        self.data = data
        self.at = 0

    def take(self, size: int) -> bytes:
        taken = self.data[self.at : self.at + size]
        if len(taken) != size:
            raise ValueError("the key store is truncated")
        self.at += size
        return taken

    def number(self) -> int:
        return int.from_bytes(self.take(4), signed=True)

    def text(self) -> str:
        return self.take(int.from_bytes(self.take(2))).decode("utf-8", "replace")

    def certificate(self, version: int) -> bytes:
        if version == 2:
            kind = self.text()
            if kind != "X.509":
                raise ValueError(f"it contains a certificate of type {kind}")
        return self.take(self.number())


def read(data: bytes, password: str) -> tuple[list[KeyEntry], list[bytes]]:
    """The keys and the trusted certificates (DER). Without a password nothing is checked, and keys
    cannot be read. Raises ValueError for what is no such store, WrongPassword."""
    secret = password.encode("utf-16-be")
    body, digest = data[:-_DIGEST], data[-_DIGEST:]
    if password and hashlib.sha1(secret + _WHITENER + body).digest() != digest:
        raise WrongPassword("the password is wrong")
    reader = _Reader(body)
    if reader.take(4) != MAGIC:
        raise ValueError("it is not a JKS store")
    version = reader.number()
    keys, trusted = [], []
    for _ in range(reader.number()):
        tag, alias = reader.number(), reader.text()
        reader.take(8)
        if tag == _KEY:
            protected = reader.take(reader.number())
            chain = tuple(reader.certificate(version) for _ in range(reader.number()))
            keys.append(KeyEntry(alias, _unprotect(protected, secret), chain))
        elif tag == _CERTIFICATE:
            trusted.append(reader.certificate(version))
        else:
            raise ValueError(f"it contains an entry of unknown type {tag}")
    return keys, trusted


def _unprotect(info: bytes, secret: bytes) -> bytes:
    sealed = _last_value(info)
    salt, mixed, check = sealed[:_DIGEST], sealed[_DIGEST:-_DIGEST], sealed[-_DIGEST:]
    stream, link = b"", salt
    while len(stream) < len(mixed):
        link = hashlib.sha1(secret + link).digest()
        stream += link
    plain = bytes(a ^ b for a, b in zip(mixed, stream, strict=False))
    if hashlib.sha1(secret + plain).digest() != check:
        raise WrongPassword("the password does not decrypt the key")
    return plain


def _last_value(der: bytes) -> bytes:
    """The octets of EncryptedPrivateKeyInfo: SEQUENCE { SEQUENCE algorithm, OCTET STRING }."""
    start, _ = _header(der, 0)
    _, end = _header(der, start)
    start, end = _header(der, end)
    return der[start:end]


def _header(der: bytes, at: int) -> tuple[int, int]:
    """Return where the content of the DER element at an offset begins and ends."""
    if len(der) < at + 2:
        raise ValueError("a key in it is damaged")
    size, start = der[at + 1], at + 2
    if size & 0x80:
        count = size & 0x7F
        size, start = int.from_bytes(der[start : start + count]), start + count
    return start, start + size
