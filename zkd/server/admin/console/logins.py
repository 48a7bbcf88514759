"""Sign-ins to the console: checking credentials, limiting guesses, and the tokens of cookies."""

from __future__ import annotations

import hashlib
import hmac
import secrets
import threading
import time
from collections import OrderedDict
from dataclasses import dataclass
from typing import Final, TypeVar

from zkd.plugins.api import AuthFailed, Disconnect, Identity, Origin
from zkd.plugins.auth import SASL, AuthRegistry
from zkd.sasl import digest
from zkd.sasl.mechanism import SaslFailed
from zkd.server.admin.console.errors import ApiError

K = TypeVar("K")
V = TypeVar("V")

GUESSES_MAX: Final = 20
GUESS_EVERY_S: Final = 3
"""An address may guess GUESSES_MAX times at once, and then once in this time."""
KEPT_MAX: Final = 10_000
"""The most tokens, addresses and credentials that are remembered; the oldest are dropped."""
TOKENS_OF_ADDRESS_MAX: Final = 100
BY_CONNECTION: Final = frozenset({"ip", "x509"})
"""Schemes that take the identity from the connection, without a password."""
ALWAYS_ACCEPTS: Final = "digest"
"""This scheme accepts every password, so each new one counts as a guess."""


@dataclass(frozen=True, slots=True)
class Login:
    """One sign-in. With `is_bound` it is valid only from the address and with the certificate of
    `origin`."""

    identities: tuple[Identity, ...]
    expires_ms: int
    origin: Origin
    is_bound: bool


def authenticate(
    registry: AuthRegistry, scheme: str, data: bytes, origin: Origin
) -> tuple[Identity, ...]:
    """The identities that credentials give; empty if they are wrong. It may block."""
    try:
        if scheme != SASL:
            return registry.authenticate(scheme, data, origin)
        user, _, password = data.decode(errors="replace").partition(":")
        keys = digest.keys(user, digest.CLIENTS.realm, password)
        exchange, challenge = registry.step(None, b"", origin)
        if exchange is None or not challenge:
            return ()
        response = digest.DigestClient(digest.CLIENTS, user, keys).step(challenge)
        registry.step(exchange, response or b"", origin)
        return tuple(exchange.identities or ())
    except (AuthFailed, Disconnect, SaslFailed):
        return ()


class Guesses:
    """Limits how quickly one address can try credentials that it has not used with success before.
    It is for one thread."""

    def __init__(self) -> None:
        self._key = secrets.token_bytes(32)
        self._free_at: OrderedDict[str, float] = OrderedDict()
        """When each address has all its guesses again, by the monotonic clock."""
        self._accepted: OrderedDict[bytes, None] = OrderedDict()

    def begin(self, address: str, scheme: str, data: bytes, now: float) -> None:
        """Count an attempt. Raises ApiError if the address has no guess left."""
        if self._mark(address, scheme, data) in self._accepted:
            return
        free_at = max(self._free_at.get(address, now), now) + GUESS_EVERY_S
        if free_at - now > GUESSES_MAX * GUESS_EVERY_S:
            text = f"Too many attempts to sign in from this address. Wait {GUESS_EVERY_S} seconds."
            raise ApiError("slow_down", text)
        _remember(self._free_at, address, free_at)

    def end(self, address: str, scheme: str, data: bytes, *, accepted: bool) -> None:
        """Take the result of an attempt. Credentials that were proved right cost no guess."""
        mark = self._mark(address, scheme, data)
        if not accepted:
            self._accepted.pop(mark, None)
            return
        if mark not in self._accepted and scheme != ALWAYS_ACCEPTS and address in self._free_at:
            self._free_at[address] -= GUESS_EVERY_S
        _remember(self._accepted, mark, None)

    def _mark(self, address: str, scheme: str, data: bytes) -> bytes:
        return hmac.digest(self._key, repr((address, scheme, data)).encode(), "sha256")


class Tokens:
    """The sign-ins of browsers, by the hash of their cookie. It is safe for threads."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._logins: OrderedDict[bytes, Login] = OrderedDict()

    def add(self, login: Login) -> str:
        """Keep a sign-in, and return the value of its cookie."""
        token = secrets.token_urlsafe(32)
        address = login.origin.address
        with self._lock:
            same = [key for key, one in self._logins.items() if one.origin.address == address]
            if len(same) >= TOKENS_OF_ADDRESS_MAX:  # so that one address cannot sign out all others
                del self._logins[same[0]]
            _remember(self._logins, _hashed(token), login)
        return token

    def find(self, token: str, origin: Origin) -> Login | None:
        """The sign-in of a cookie; None if it is unknown, expired, or bound to another origin."""
        with self._lock:
            login = self._logins.get(_hashed(token))
        if login is None or login.expires_ms <= time.time() * 1000:
            return None
        return None if login.is_bound and login.origin != origin else login

    def remove(self, token: str) -> None:
        """End the sign-in of a cookie, if there is one."""
        with self._lock:
            self._logins.pop(_hashed(token), None)


def _hashed(token: str) -> bytes:
    return hashlib.sha256(token.encode(errors="replace")).digest()


def _remember(table: OrderedDict[K, V], key: K, value: V) -> None:
    table[key] = value
    table.move_to_end(key)
    if len(table) > KEPT_MAX:
        table.popitem(last=False)
