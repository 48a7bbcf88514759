"""The rules for keys, tokens and claims. No I/O.

Error messages never contain parts of a token, because clients choose these.
"""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final, TypeGuard

import jwt

from zkd.plugins.api import AuthFailed, Expired, Identity, Unavailable

SCHEME: Final = "oidc"
GROUP: Final = "@"
TOKEN_BYTES_MAX: Final = 32 << 10
NAME_CHARS_MAX: Final = 255
RSA_BITS_MIN: Final = 2048
TIME_MAX: Final = 1e11
"""The limit of a time claim. A larger value is in milliseconds by mistake."""

LOGIN_TYPES: Final = ("at+jwt", "id_token+jwt")
"""The explicit types (RFC 8725, 3.11) of tokens that may log in. Most providers send just JWT."""
LOGOUT_EVENT: Final = "http://schemas.openid.net/event/backchannel-logout"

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
    """A public signing key, whose `id` may be "". Equal keys accept the same signatures."""

    id: str
    algorithms: tuple[str, ...]
    numbers: tuple[object, ...] = field(repr=False)
    bound: tuple[jwt.Key, ...] = field(repr=False, compare=False)
    """The key for each of `algorithms`: PyJWT binds a key to one algorithm."""
    is_weak: bool


def read_key(jwk: object) -> Key | None:
    """Return a member of a key set (RFC 7517), or None if it is not a public signing key."""
    if not isinstance(jwk, dict) or not isinstance(key_id := jwk.get("kid") or "", str):
        return None
    if jwk.get("use", "sig") != "sig" or "d" in jwk:
        return None
    operations = jwk.get("key_ops") or ["verify"]
    if isinstance(operations, list) and "verify" not in operations and "sign" not in operations:
        return None
    possible = ALGORITHMS.get((str(jwk.get("kty")), str(jwk.get("crv"))), ())
    algorithms = tuple(name for name in possible if jwk.get("alg", name) == name)
    if not algorithms:
        return None
    try:
        public = jwt.PyJWK(jwk, algorithms[0]).key
        bound = tuple(jwt.Key.load(public, name) for name in algorithms)
    except jwt.PyJWTError, ValueError, TypeError:
        return None
    is_weak = jwk["kty"] == "RSA" and public.key_size < RSA_BITS_MIN
    return Key(key_id, algorithms, tuple(str(jwk.get(name)) for name in "nexy"), bound, is_weak)


@dataclass(frozen=True, slots=True)
class Token:
    """A well-formed token. Its claims are not to be trusted before `signer` finds a key."""

    data: bytes = field(repr=False)
    key_id: str
    claims: Mapping[str, Any] = field(repr=False)
    expires_at: float

    @property
    def key_name(self) -> str:
        """The name of the token's key in the search for it: `kid`, or else the token's digest."""
        return self.key_id or hashlib.sha256(self.data).hexdigest()

    def signer(self, keys: Sequence[Key]) -> Key | None:
        """Return the key that has signed the token, or None if `keys` may lack that key. Raises
        AuthFailed.

        Several keys may have one ID (RFC 7517, 4.5). If the token or a key has no ID (Core 10.1),
        only the signature shows whether they belong together.
        """
        named = [key for key in keys if key.id and key.id == self.key_id]
        possible = named or [key for key in keys if not key.id or not self.key_id]
        strong = [key for key in possible if not key.is_weak]
        if not strong and (named or (possible and not self.key_id)):
            raise AuthFailed(f"the token's RSA key has fewer than {RSA_BITS_MIN} bits")
        found = next(filter(self._is_signed_by, strong), None)
        if named and found is None:
            raise AuthFailed("the token's signature is wrong")
        return found

    def check_holder(self, certificate: bytes | None) -> None:
        """Raise AuthFailed if the token is bound to a key (RFC 7800) that the client has not
        proved. The only proof that a client can give is its TLS certificate (RFC 8705, 3)."""
        if not (bound := self.claims.get("cnf")):
            return
        digest = base64.urlsafe_b64encode(hashlib.sha256(certificate or b"").digest())
        if not certificate or bound != {"x5t#S256": digest.rstrip(b"=").decode()}:
            raise AuthFailed(
                "the token's claim cnf binds it to a key other than the client's certificate: "
                "request a bearer token, without DPoP"
            )

    def _is_signed_by(self, key: Key) -> bool:
        for algorithm, bound in zip(key.algorithms, key.bound, strict=True):
            with suppress(jwt.PyJWTError):
                jwt.PyJWS().decode(self.data, bound, [algorithm])
                return True
        return False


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
    except jwt.PyJWTError, ValueError, RecursionError:
        raise AuthFailed("the credential is not a signed JWT") from None
    header, claims = parts["header"], parts["payload"]
    expires_at = _time(claims.get("exp"), "exp")
    if expires_at <= now:
        raise Expired("the token has expired")
    if not any(header.get("alg") in names for names in ALGORITHMS.values()):
        raise AuthFailed("the token's algorithm is not accepted: sign with RSA, ECDSA or EdDSA")
    key_id = header.get("kid", "")
    if not isinstance(key_id, str) or len(key_id) > NAME_CHARS_MAX:
        raise AuthFailed("the token's header has an invalid kid")
    _check_purpose(header, claims)
    if claims.get("iss") != issuer:
        raise AuthFailed(f"the token's claim iss is not {issuer}")
    audience = claims.get("aud")
    if not any(
        one in (audience if isinstance(audience, list) else [audience]) for one in audiences
    ):
        raise AuthFailed(f"the token's claim aud does not contain {' or '.join(audiences)}")
    if _time(claims.get("nbf", 0), "nbf") > now + leeway_s:
        # This server's clock may be wrong, so the client should try another server, or try later.
        raise Unavailable(
            "the token is not valid yet (nbf): compare the clocks of server and provider"
        )
    return Token(data, key_id, claims, expires_at)


def _check_purpose(header: Mapping[str, Any], claims: Mapping[str, Any]) -> None:
    """Raise AuthFailed for a token that the provider has signed for something other than access."""
    if "crit" in header:  # RFC 7515, 4.1.11
        raise AuthFailed("the token's header requires an extension in crit")
    kind = header.get("typ") or "JWT"
    name = kind.lower().removeprefix("application/") if isinstance(kind, str) else None
    if name is None or (name.endswith("+jwt") and name not in LOGIN_TYPES):
        raise AuthFailed("the token's typ says that it is neither an access token nor an ID token")
    if isinstance(events := claims.get("events"), dict) and LOGOUT_EVENT in events:
        raise AuthFailed("the token's claim events marks it as a logout token")


def _time(value: object, name: str) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float) or not 0 <= value < TIME_MAX:
        raise AuthFailed(f"the token's claim {name} is missing or is not a time in seconds")
    return float(value)


def is_name(name: object) -> TypeGuard[str]:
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
    user = claim(claims, user_claim)
    if not is_name(user) or user.startswith(GROUP):
        raise AuthFailed(
            f"the token's claim {user_claim} must be a name of 1 to {NAME_CHARS_MAX} printable "
            f"characters that does not start with {GROUP}"
        )
    if user_claim == "email" and claims.get("email_verified") is not True:
        raise AuthFailed("the token's claim email_verified is not true")
    groups = claim(claims, groups_claim) if groups_claim else None
    if groups_claim and groups is None and _is_left_out(claims, groups_claim):
        raise AuthFailed(
            f"the provider has left out the claim {groups_claim}, as Entra ID does for more than "
            "200 groups: let it send only the groups that are assigned to the application"
        )
    if not isinstance(groups, list | str | None):
        raise AuthFailed(f"the token's claim {groups_claim} is not a list of names")
    names = filter(is_name, groups if isinstance(groups, list) else [groups])
    return ((SCHEME, user), *((SCHEME, GROUP + name) for name in dict.fromkeys(names)))


def _is_left_out(claims: Mapping[str, Any], path: str) -> bool:
    """Return whether a claim exists outside the token (Core 5.6.2; Entra ID's `hasgroups`)."""
    names = claims.get("_claim_names")
    if isinstance(names, dict) and any(f"{path}.".startswith(f"{name}.") for name in names):
        return True
    return path == "groups" and claims.get("hasgroups") in (True, "true")


def claim(claims: object, path: str) -> Any:
    """Return the claim at a dotted path, or None. A claim's own name may contain dots."""
    if not isinstance(claims, Mapping):
        return None
    if path in claims:
        return claims[path]
    for name, inner in claims.items():
        rest = path.removeprefix(f"{name}.")
        if rest != path and (found := claim(inner, rest)) is not None:
            return found
    return None
