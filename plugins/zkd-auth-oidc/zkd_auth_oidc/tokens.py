"""The rules for keys, tokens and claims. No I/O.

Error messages never contain parts of a token, because clients choose these.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

import jwt

from zkd.plugins.api import AuthFailed, Expired, Identity, Unavailable

SCHEME: Final = "oidc"
GROUP: Final = "@"
TOKEN_BYTES_MAX: Final = 32 << 10
NAME_CHARS_MAX: Final = 255
RSA_BITS_MIN: Final = 2048
TIME_MAX: Final = 1e11
"""The limit of a time claim. A larger value is in milliseconds by mistake."""

ALGORITHMS: Final = {
    ("RSA", "None"): ("RS256", "RS384", "RS512", "PS256", "PS384", "PS512"),
    ("EC", "P-256"): ("ES256",),
    ("EC", "P-384"): ("ES384",),
    ("EC", "P-521"): ("ES512",),
    ("OKP", "Ed25519"): ("EdDSA",),
    ("OKP", "Ed448"): ("EdDSA",),
}
"""The signature algorithms by a key's type and curve. None of them is symmetric."""


@dataclass(frozen=True, slots=True)
class Key:
    """A public signing key. Two keys are equal if they accept the same signatures."""

    id: str
    algorithms: tuple[str, ...]
    numbers: tuple[object, ...] = field(repr=False)
    public: Any = field(repr=False, compare=False)


def read_key(jwk: object) -> Key | None:
    """Return a member of a key set (RFC 7517), or None if it is not a usable signing key."""
    if not isinstance(jwk, dict) or not isinstance(jwk.get("kid"), str):
        return None
    if jwk.get("use", "sig") != "sig" or "d" in jwk:
        return None
    possible = ALGORITHMS.get((str(jwk.get("kty")), str(jwk.get("crv"))), ())
    algorithms = tuple(name for name in possible if jwk.get("alg", name) == name)
    if not algorithms:
        return None
    try:
        public = jwt.PyJWK(jwk, algorithms[0]).key
    except (jwt.PyJWTError, ValueError, TypeError):
        return None
    if jwk["kty"] == "RSA" and public.key_size < RSA_BITS_MIN:
        return None
    return Key(jwk["kid"], algorithms, tuple(map(jwk.get, "nexy")), public)


@dataclass(frozen=True, slots=True)
class Token:
    """A well-formed token. Its claims are not to be trusted before `verify` has returned."""

    data: bytes = field(repr=False)
    key_id: str
    claims: Mapping[str, Any] = field(repr=False)
    expires_at: float

    def verify(self, key: Key) -> None:
        """Raise AuthFailed unless `key` has signed the token."""
        try:
            jwt.PyJWS().decode(self.data, key.public, list(key.algorithms))
        except jwt.PyJWTError:
            raise AuthFailed("the token's signature is wrong") from None


def read_token(
    data: bytes, issuer: str, audiences: Collection[str], now: float, leeway_s: float
) -> Token:
    """Check everything in a token except for its signature. Raises AuthFailed, Expired or
    Unavailable.

    The end is checked first: clients send old tokens again, whose keys may be gone. Expired grants
    nothing, so it needs no signature.
    """
    if len(data) > TOKEN_BYTES_MAX:
        raise AuthFailed(f"the token has more than {TOKEN_BYTES_MAX} bytes")
    data = data.strip()
    try:
        parts = jwt.decode_complete(data, options={"verify_signature": False})
    except (jwt.PyJWTError, ValueError, RecursionError):
        raise AuthFailed("the credential is not a signed JWT") from None
    header, claims = parts["header"], parts["payload"]
    expires_at = _time(claims.get("exp"), "exp")
    if expires_at <= now:
        raise Expired("the token has expired")
    if not any(header.get("alg") in names for names in ALGORITHMS.values()):
        raise AuthFailed("the token's algorithm is not accepted: sign with RSA, ECDSA or EdDSA")
    key_id = header.get("kid")
    if not isinstance(key_id, str) or len(key_id) > NAME_CHARS_MAX:
        raise AuthFailed("the token's header has no valid kid")
    if claims.get("iss") != issuer:
        raise AuthFailed(f"the token's claim iss is not {issuer}")
    audience = claims.get("aud")
    if not any(
        one in (audience if isinstance(audience, list) else [audience]) for one in audiences
    ):
        raise AuthFailed(f"the token's claim aud does not contain {' or '.join(audiences)}")
    if _time(claims.get("nbf", 0), "nbf") > now + leeway_s:
        # This server's clock may be wrong, so the client should try another server, or try later.
        raise Unavailable("the token is not valid yet: compare the clocks of server and provider")
    return Token(data, key_id, claims, expires_at)


def _time(value: object, name: str) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value < TIME_MAX:
        raise AuthFailed(f"the token's claim {name} is missing or is not a time in seconds")
    return float(value)


def is_name(name: object) -> bool:
    """Return whether `name` can be the name of a user or a group."""
    return (
        isinstance(name, str)
        and 0 < len(name) <= NAME_CHARS_MAX
        and name.isprintable()
        and name == name.strip()
    )


def identities(
    claims: Mapping[str, Any], user_claim: str, groups_claim: str | None
) -> tuple[Identity, ...]:
    """Return the user and the groups in verified claims. Raises AuthFailed."""
    user = _claim(claims, user_claim)
    if not is_name(user) or user.startswith(GROUP):
        raise AuthFailed(
            f"the token's claim {user_claim} must be a name of 1 to {NAME_CHARS_MAX} printable "
            f"characters that does not start with {GROUP}"
        )
    if user_claim == "email" and claims.get("email_verified") is not True:
        raise AuthFailed("the token's claim email_verified is not true")
    groups = _claim(claims, groups_claim) if groups_claim else None
    if not isinstance(groups, list | str | None):
        raise AuthFailed(f"the token's claim {groups_claim} is not a list of names")
    names = filter(is_name, groups if isinstance(groups, list) else [groups])
    return ((SCHEME, user), *((SCHEME, GROUP + name) for name in dict.fromkeys(names)))


def _claim(claims: object, path: str) -> Any:
    """Return the claim at a dotted path, or None. A claim's own name may contain dots."""
    if not isinstance(claims, Mapping):
        return None
    if path in claims:
        return claims[path]
    for name, inner in claims.items():
        rest = path.removeprefix(f"{name}.")
        if rest != path and (found := _claim(inner, rest)) is not None:
            return found
    return None
