"""The target for the tokens and keys of OpenID Connect (plugins/zkd-auth-oidc)."""

from __future__ import annotations

import base64
import json
import sys
from collections.abc import Iterator
from contextlib import suppress
from importlib import import_module

from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from jwt.algorithms import ECAlgorithm, OKPAlgorithm, RSAAlgorithm

from tests.harness.sources import ROOT
from zkd.plugins.api import AuthFailed, Expired, Unavailable

sys.path.append(str(ROOT / "plugins" / "zkd-auth-oidc"))
rules = import_module("zkd_auth_oidc.tokens")

ISSUER, AUDIENCE, NOW = "https://login.example", "zkd", 1_790_000_000
PRIVATE = Ed25519PrivateKey.from_private_bytes(bytes(32))
JWK = OKPAlgorithm.to_jwk(PRIVATE.public_key(), as_dict=True) | {"kid": "one"}
KEY = rules.read_key(JWK)


def _encoded(part: bytes) -> bytes:
    return base64.urlsafe_b64encode(part).rstrip(b"=")


def _signed(lines: bytes) -> bytes:
    """The token with the header in the first line and the claims in the second."""
    content = b".".join(map(_encoded, lines.split(b"\n", 1)))
    return content + b"." + _encoded(PRIVATE.sign(content))


def token(data: bytes) -> None:
    """A client logs in with a token. Two lines are signed first. JSON is read as a key, too."""
    try:
        jwk = json.loads(data)
    except ValueError, RecursionError:
        jwk = None
    key = rules.read_key(jwk)
    if key is not None:
        hash(key)
    with suppress(AuthFailed, Expired, Unavailable):
        signed = _signed(data) if b"\n" in data else data
        found = rules.read_token(signed, ISSUER, [AUDIENCE], NOW, 30)
        found.check_holder(None)
        if found.signer([KEY]) is None:
            return
        for _, name in rules.identities(found.claims, "sub", "realm.roles"):
            name.encode()


def tokens() -> Iterator[bytes]:
    header = {"alg": "EdDSA", "kid": "one", "typ": "JWT"}
    claims = {"iss": ISSUER, "aud": [AUDIENCE], "exp": NOW + 60, "nbf": NOW, "sub": "ann"}
    for more in ({}, {"b64": True, "crit": ["b64"]}):
        parts = header | more, claims | {"realm": {"roles": ["ops"]}}
        lines = "\n".join(map(json.dumps, parts)).encode()
        yield lines
    yield _signed(lines)
    curve = ec.derive_private_key(7, ec.SECP256R1()).public_key()
    modulus = rsa.RSAPublicNumbers(65537, (1 << 2047) + 1).public_key()
    for jwk in (JWK, ECAlgorithm.to_jwk(curve, True), RSAAlgorithm.to_jwk(modulus, True)):
        yield json.dumps(jwk | {"kid": "one", "use": "sig"}).encode()
