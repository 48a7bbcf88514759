"""DIGEST-MD5 (RFC 2831), both sides, as Java's SASL provider speaks it with ZooKeeper.

    server: realm, nonce                      (to an empty token)
    client: user, nonces, response            md5 over md5(user:realm:password) and the nonces
    server: rspauth                           it knows the password, too

What is kept of a password is `Keys`, md5(user:realm:password): enough to log in and to check a
login, useless for another realm. Only the quality of protection `auth` is offered: what follows the
login is not protected by it, so use TLS where others can write to the network.
A member with two passwords proves both (docs/development/quorum-protocol.md, 15.1).
Sources: RFC 2831 section 2.1; for names and realms util/SecurityUtils.java of Apache ZooKeeper.
"""

from __future__ import annotations

import hashlib
import hmac
import re
import secrets
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from zkd.base.sasl.mechanism import SaslFailed

TOKEN_MAX: Final = 4096
"""RFC 2831: a response has to be shorter; the challenge is half as long at most."""

Keys = tuple[bytes, ...]
"""Two hashes md5(user:realm:password) of 16 bytes: of the text in ISO 8859-1, and in UTF-8. Java
uses ISO 8859-1 if it can, and other clients always use UTF-8. For ASCII the hashes are equal.
During a rotation, the two hashes of the old password follow."""
CURRENT: Final = slice(0, 2)
OLD: Final = slice(2, 4)
_SECOND_RESPONSE: Final = "zkd-response"


@dataclass(frozen=True, slots=True)
class DigestService:
    """The values that both sides must know in advance: the protocol's name, and a fixed name that
    serves as host and realm."""

    protocol: str
    realm: str

    @property
    def uri(self) -> str:
        return f"{self.protocol}/{self.realm}"


CLIENTS: Final = DigestService("zookeeper", "zk-sasl-md5")
SERVERS: Final = DigestService("zookeeper-quorum", "zk-quorum-sasl-md5")

_DIRECTIVE: Final = re.compile(
    rb"""[\s,]*+ ([A-Za-z0-9-]++) \s*+ = \s*+
    (?: "((?:[^"\\]++|\\.)*+)" | ([^\s,"]*+) ) \s*+ (?:,|$)""",
    re.DOTALL | re.VERBOSE,
)
"""The expression never backtracks, so a stranger's token takes time in proportion to its length."""
_ESCAPED: Final = re.compile(rb"\\(.)", re.DOTALL)


def keys(user: str, realm: str, password: str) -> Keys:
    """Return the hashes that are stored in place of a password."""
    texts = (user, realm, password)
    return _md5(b":".join(map(_as_java, texts))), _md5(b":".join(map(str.encode, texts)))


def fingerprint(key: bytes) -> str:
    """Return a name for one of the `Keys`. It does not suffice for a login, but it confirms a
    guessed password, so it must not leave the server."""
    return hashlib.sha256(key).hexdigest()[:16]


def _as_java(text: str) -> bytes:
    try:
        return text.encode("latin-1")
    except UnicodeEncodeError:
        return text.encode()


def _md5(data: bytes) -> bytes:
    return hashlib.md5(data, usedforsecurity=False).digest()


def _proof(key: bytes, said: dict[str, bytes], method: bytes) -> bytes:
    """Return the 32 hexadecimal digits that prove knowledge of `key`."""
    nonces = (said["nonce"], said["cnonce"])
    a1 = _md5(b":".join((key, *nonces, *([said["authzid"]] if "authzid" in said else []))))
    a2 = _md5(method + b":" + said["digest-uri"])
    parts = (a1.hex().encode(), nonces[0], said["nc"], nonces[1], b"auth", a2.hex().encode())
    return _md5(b":".join(parts)).hex().encode()


def parse(token: bytes) -> dict[str, bytes]:
    """Return the directives of a challenge or response by their lowercase names. Raises
    SaslFailed."""
    if len(token) > TOKEN_MAX:
        raise SaslFailed(f"a token of {len(token)} bytes")
    said: dict[str, bytes] = {}
    at = 0
    while at < len(token):
        found = _DIRECTIVE.match(token, at)
        if found is None:
            raise SaslFailed(f"the token cannot be read from byte {at}")
        at = found.end()
        raw_name, quoted, value = found.groups()
        name = raw_name.decode().lower()
        if name in said:
            raise SaslFailed(f"{name} appears twice")
        if value is None:
            value = _ESCAPED.sub(rb"\1", quoted) if b"\\" in quoted else quoted  # faster
        said[name] = value
    return said


def _quoted(data: bytes) -> bytes:
    return b'"' + data.replace(b"\\", b"\\\\").replace(b'"', b'\\"') + b'"'


class DigestServer:
    """The server's side of DIGEST-MD5. `keys_of` returns None for an unknown user, whose login
    fails in the same way and the same time as with a wrong password."""

    def __init__(self, service: DigestService, keys_of: Callable[[str], Keys | None]) -> None:
        self.done = False
        self.who = self.wanted = ""
        self.key = b""
        """The hash of the password that the client has used, once the login is `done`."""
        self._service = service
        self._keys_of = keys_of
        self._nonce = b""

    def step(self, token: bytes) -> bytes | None:
        if self._nonce:
            return self._check(parse(token))
        if token:
            raise SaslFailed("DIGEST-MD5 must start with an empty token")
        self._nonce = secrets.token_urlsafe(30).encode()
        challenge = f'realm="{self._service.realm}",nonce="{self._nonce.decode()}"'
        return f"{challenge},charset=utf-8,algorithm=md5-sess".encode()

    def _check(self, said: dict[str, bytes]) -> bytes:
        said.setdefault("qop", b"auth")
        for name, expected in (
            ("nonce", self._nonce),
            ("nc", b"00000001"),
            ("realm", self._service.realm.encode()),
            ("digest-uri", self._service.uri.encode()),
            ("qop", b"auth"),
        ):
            if said.get(name) != expected:
                raise SaslFailed(f"its {name} is not {expected.decode()!r}")
        for name in ("username", "cnonce", "response"):
            if name not in said:
                raise SaslFailed(f"{name} is missing")
        user = said["username"].decode("utf-8", "replace")
        self.key = self._proven(self._keys_of(user) or (), said)
        if not self.key:
            raise SaslFailed(f"unknown user or wrong password: {user!r}")
        self.who = user
        self.wanted = said["authzid"].decode("utf-8", "replace") if "authzid" in said else user
        self.done = True
        return b"rspauth=" + _proof(self.key, said, b"")

    def _proven(self, known: Keys, said: dict[str, bytes]) -> bytes:
        """Return the first hash for which the client has sent a proof, or nothing. A failure takes
        the same time for every number of hashes."""
        responses = [said["response"]]
        if _SECOND_RESPONSE in said and self._service is SERVERS:
            responses.append(said[_SECOND_RESPONSE])
        for key in (*known, b"", b"", b"", b"")[: OLD.stop]:
            expected = _proof(key, said, b"AUTHENTICATE")
            if any(hmac.compare_digest(expected, response) for response in responses):
                return key
        return b""


class DigestClient:
    """The client's side of DIGEST-MD5, with which one server logs in at another."""

    def __init__(self, service: DigestService, user: str, user_keys: Keys) -> None:
        self.done = False
        self._service = service
        self._user = user.encode()
        self._keys = [*user_keys[OLD][:1], user_keys[0]]
        self._said: dict[str, bytes] = {}

    def step(self, token: bytes) -> bytes | None:
        if not self._said:
            return self._respond(parse(token)) if token else b""
        proof = parse(token).get("rspauth", b"")
        if not any(hmac.compare_digest(proof, _proof(key, self._said, b"")) for key in self._keys):
            raise SaslFailed("the other server does not know the password")
        self.done = True
        return None

    def _respond(self, challenge: dict[str, bytes]) -> bytes:
        if challenge.get("algorithm") != b"md5-sess" or "nonce" not in challenge:
            raise SaslFailed("its challenge is not a DIGEST-MD5 challenge")
        if b"auth" not in challenge.get("qop", b"auth").replace(b" ", b"").split(b","):
            raise SaslFailed("it requests a security layer")
        if challenge.get("realm", b"") != self._service.realm.encode():
            raise SaslFailed(f"its realm is not {self._service.realm}")
        self._said = said = {
            "username": self._user,
            "realm": challenge["realm"],
            "nonce": challenge["nonce"],
            "nc": b"00000001",
            "cnonce": secrets.token_urlsafe(30).encode(),
            "digest-uri": self._service.uri.encode(),
            "authzid": self._user,
        }
        bare = [b"charset=utf-8", b"qop=auth", b"maxbuf=65536"]
        for directive, key in zip(("response", _SECOND_RESPONSE), self._keys, strict=False):
            bare.append(directive.encode() + b"=" + _proof(key, said, b"AUTHENTICATE"))
        named = (
            name.encode() + b"=" + (value if name == "nc" else _quoted(value))
            for name, value in said.items()
        )
        return b",".join((*named, *bare))
