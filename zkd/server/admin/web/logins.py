"""Authentication on the admin port: credentials, the limit on failed attempts, browser sign-ins.

    Authorization: digest USER:PASSWORD       the schemes and identities are the clients', from
    Authorization: sasl USER:PASSWORD         the same plugins; x509 and ip take the identity from
    Authorization: x509                       the connection

A login that outlasts a request, in a cookie or in an open stream, is checked again while it is
used. `zkd/config/gate.py` decides what the identities allow.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import secrets
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final, TypeVar

from zkd.audit.events import Described
from zkd.config.gate import LATE, Denied, Identities, Requester
from zkd.plugins import loader
from zkd.plugins.api import AuthFailed, Disconnect, Identity, Origin
from zkd.plugins.auth import SASL, AuthRegistry
from zkd.plugins.running import RunningPlugins
from zkd.sasl import digest
from zkd.sasl.mechanism import SaslFailed
from zkd.tree import acl as acls
from zkd.tree.errors import Undecided

if TYPE_CHECKING:
    from zkd.config import Config

K = TypeVar("K")
V = TypeVar("V")

GUESSES_MAX: Final = 20
GUESS_EVERY_S: Final = 3
"""An address may guess GUESSES_MAX times at once, and then once in this time."""
FAILURE_DELAY_S: Final = 0.3
CHECK_EVERY_S: Final = 120.0
"""How long a plugin's verdict on a login lasts. A SASL login is checked at each use."""
KEPT_MAX: Final = 10_000
"""The most tokens, addresses and credentials that are remembered; the oldest are dropped."""
TOKENS_OF_ADDRESS_MAX: Final = 100
NAME_MAX: Final = 200
BY_CONNECTION: Final = frozenset({"ip", "x509"})
"""Schemes that take the identity from the connection, without a password."""
ALWAYS_ACCEPTS: Final = "digest"
"""This scheme accepts every password, so each new one counts as a guess."""


@dataclass(frozen=True, slots=True)
class Credentials:
    """A scheme, and what a client would send for it."""

    scheme: str
    data: bytes = field(repr=False)

    @classmethod
    def of_header(cls, header: str) -> Credentials:
        """The credentials of an Authorization header, whose bytes are UTF-8 or Latin-1."""
        scheme, _, text = header.partition(" ")
        try:
            text = text.encode("latin-1").decode()
        except UnicodeError:
            return cls(scheme, text.encode(errors="replace"))
        return cls(scheme, text.encode())

    @property
    def user(self) -> str | None:
        """The name that the caller claims. Data without a colon may be a secret, and have none."""
        name, colon, _ = self.data.partition(b":")
        return name[:NAME_MAX].decode(errors="replace") if colon and name else None


@dataclass(slots=True)
class Login:
    """Credentials that were accepted. Times are seconds of the monotonic clock, or ms since 1970.
    `sealed` is set for the sign-in of a cookie: its credentials, which only the cookie opens."""

    scheme: str
    origin: Origin
    identities: Identities
    checked: float
    began_ms: int = 0
    lasts_ms: int = 0
    sealed: bytes | None = field(default=None, repr=False)


class Schemes:
    """The auth plugins of this process, which are imported when they are first needed. All methods
    but `authenticate` are for any thread, and may block."""

    def __init__(self, config: Config, running: RunningPlugins | None = None) -> None:
        self._config = config
        self._running = running or RunningPlugins(config, lambda **_: None)
        self._lock = threading.Lock()
        """A registry is for one thread at a time."""
        self._plugins: loader.PluginSet | None = None
        self._registry: AuthRegistry | None = None

    def plugins(self) -> loader.PluginSet:
        """The schemes and audit sinks. Raises OperatorError."""
        with self._lock:
            if self._plugins is None:
                self._plugins = self._running.load("web")
            return self._plugins

    def registry(self) -> AuthRegistry:
        """The registry of the schemes. Raises OperatorError."""
        plugins = self.plugins()
        with self._lock:
            if self._registry is None:
                self._registry = AuthRegistry(plugins, self._config.raw)
            return self._registry

    def described(self, identities: Sequence[Identity]) -> Described:
        """What the log and the audit log say of these identities."""
        registry = self.registry()
        with self._lock:
            return Described.of(registry, identities)

    def names(self, identities: Sequence[Identity]) -> list[tuple[str, str]]:
        """The scheme and the user's name of each identity, without secrets."""
        registry = self.registry()
        with self._lock:
            return [
                (scheme, registry.user_name(scheme, id_) or registry.redact(scheme, id_))
                for scheme, id_ in identities
            ]

    def caller(
        self, origin: Origin, signed: Identities, root_acl: Callable[[], bytes | None]
    ) -> Requester:
        """The caller from this origin, with the identities of its login. The caller's methods
        raise Denied if a plugin is late."""

        def grants(acl: bytes | None, perm: int, identities: Identities) -> bool:
            with self._deciding() as registry:
                return acls.check(acl, perm, identities, registry)

        with self._deciding() as registry:
            connection = registry.on_connect(origin)
        return Requester(self._config, grants, root_acl, signed, connection)

    @contextmanager
    def _deciding(self) -> Iterator[AuthRegistry]:
        registry = self.registry()
        try:
            with self._lock:
                yield registry
        except Undecided:
            raise Denied("unavailable", LATE) from None

    async def authenticate(self, shown: Credentials, origin: Origin) -> Identities | None:
        """The identities that credentials give; empty if they are wrong, and None if the plugin
        does not answer within `auth.timeout`. Each scheme has threads of its own."""
        if self._registry is None:
            await asyncio.to_thread(self.registry)
        assert self._registry is not None
        threads = self._registry.threads(shown.scheme)
        if threads is None:
            return ()
        work = asyncio.get_running_loop().run_in_executor(threads, self._log_in, shown, origin)
        try:
            return await asyncio.wait_for(work, self._config.auth_timeout / 1000)
        except TimeoutError:
            return None

    def _log_in(self, shown: Credentials, origin: Origin) -> Identities:
        registry = self.registry()
        try:
            if shown.scheme != SASL:
                return registry.authenticate(shown.scheme, shown.data, origin)
            user, _, password = shown.data.decode(errors="replace").partition(":")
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
    """Limits how quickly one address can try new credentials. Credentials that it has already tried
    in vain have a second limit of the same size, so that a script with an old password keeps nobody
    else out. Credentials that were accepted are exempt, unless the address goes on guessing that
    user's password: the exemption would reveal the right guess. It is for one thread."""

    def __init__(self) -> None:
        self._key = secrets.token_bytes(32)
        self._free_at: OrderedDict[tuple[str, bool | bytes], float] = OrderedDict()
        """When an address has all its attempts again, by the monotonic clock: new attempts (False),
        repeated attempts (True), and refused attempts for one user (the mark of the name)."""
        self._results: OrderedDict[bytes, bool | None] = OrderedDict()
        """Whether credentials were last accepted; None until their first result."""

    def begin(self, address: str, scheme: str, data: bytes, now: float) -> None:
        """Count an attempt. Raises Denied if the address has no attempt left."""
        mark = self._mark(address, scheme, data)
        is_known = mark in self._results
        user = address, self._mark(address, scheme, data.partition(b":")[0])
        is_exempt = is_known and self._results[mark] is not False
        if is_exempt and self._has_attempt(user, now):
            return
        limit = address, is_known and not is_exempt
        if not self._has_attempt(limit, now):
            if not is_known and self._has_attempt(user, now):
                self._count(user, now)
            text = f"Too many sign-in attempts from this address. Wait {GUESS_EVERY_S} seconds."
            raise Denied("slow_down", text)
        self._count(limit, now)
        if not is_known:
            _remember(self._results, mark, None)

    def end(self, address: str, scheme: str, data: bytes, *, accepted: bool) -> None:
        """Take the result of an attempt. Credentials that were proved right cost no guess."""
        mark, new = self._mark(address, scheme, data), (address, False)
        is_first = self._results.get(mark, False) is None
        if accepted and is_first and scheme != ALWAYS_ACCEPTS and new in self._free_at:
            self._free_at[new] -= GUESS_EVERY_S
        _remember(self._results, mark, accepted)

    def _has_attempt(self, limit: tuple[str, bool | bytes], now: float) -> bool:
        return self._free_at.get(limit, now) - now <= (GUESSES_MAX - 1) * GUESS_EVERY_S

    def _count(self, limit: tuple[str, bool | bytes], now: float) -> None:
        _remember(self._free_at, limit, max(self._free_at.get(limit, now), now) + GUESS_EVERY_S)

    def _mark(self, address: str, scheme: str, data: bytes) -> bytes:
        return hmac.digest(self._key, repr((address, scheme, data)).encode(), "sha256")


class Logins:
    """Checks credentials, and keeps the sign-ins by the hash of their cookie. It is for the thread
    of the event loop."""

    def __init__(self, config: Config, schemes: Schemes) -> None:
        self._config = config
        self._schemes = schemes
        self._guesses = Guesses()
        self._signed_in: OrderedDict[bytes, Login] = OrderedDict()

    async def log_in(self, shown: Credentials, origin: Origin) -> Login:
        """Check credentials that a caller has sent. Raises Denied."""
        attempt = origin.address, shown.scheme, shown.data
        if not (shown.scheme == "ip" or (shown.scheme == "x509" and origin.certificate)):
            self._guesses.begin(*attempt, time.monotonic())
        found = await self._schemes.authenticate(shown, origin)
        self._guesses.end(*attempt, accepted=bool(found))
        if not found:
            await asyncio.sleep(FAILURE_DELAY_S)
            raise Denied("login_failed", "Wrong scheme, user or password.")
        return Login(shown.scheme, origin, found, time.monotonic())

    async def holds(self, login: Login, shown: Credentials) -> bool:
        """Whether the credentials of a login are still accepted; its identities are renewed.
        Raises Denied if the plugin does not answer."""
        if login.scheme == SASL or time.monotonic() - login.checked >= CHECK_EVERY_S:
            found = await self._schemes.authenticate(shown, login.origin)
            if found is None:
                raise Denied("unavailable", LATE)
            login.identities, login.checked = found, time.monotonic()
        return bool(login.identities)

    def sign_in(self, login: Login, shown: Credentials) -> str:
        """Keep a login, and return the value of its cookie."""
        token, kept = secrets.token_urlsafe(32), self._signed_in
        login.began_ms, login.lasts_ms = int(time.time() * 1000), self._config.console_login_timeout
        login.sealed = _masked(shown.data, token)
        same = [key for key, one in kept.items() if one.origin.address == login.origin.address]
        if len(same) >= TOKENS_OF_ADDRESS_MAX:  # so that one address cannot sign out all others
            del kept[same[0]]
        _remember(kept, _hashed(token), login)
        return token

    async def signed_in(self, token: str, origin: Origin) -> Login | None:
        """The sign-in of a cookie; None if it is unknown, has ended, or is bound to another origin.
        Raises Denied as `holds` does."""
        login = self._signed_in.get(_hashed(token))
        if login is None or (login.scheme in BY_CONNECTION and login.origin != origin):
            return None
        login.lasts_ms = min(login.lasts_ms, self._config.console_login_timeout)
        shown = Credentials(login.scheme, _masked(login.sealed or b"", token))
        if time.time() * 1000 < login.began_ms + login.lasts_ms and await self.holds(login, shown):
            return login
        self.sign_out(token)
        return None

    def sign_out(self, token: str) -> None:
        """End the sign-in of a cookie, if there is one."""
        self._signed_in.pop(_hashed(token), None)


def _masked(data: bytes, token: str) -> bytes:
    """Encrypt or decrypt credentials with a key stream from their cookie. A cookie is random, masks
    only one value, and is not stored in the server."""
    stream = hashlib.shake_256(token.encode(errors="replace")).digest(len(data))
    return bytes(one ^ other for one, other in zip(data, stream, strict=True))


def _hashed(token: str) -> bytes:
    return hashlib.sha256(token.encode(errors="replace")).digest()


def _remember(table: OrderedDict[K, V], key: K, value: V) -> None:
    table[key] = value
    table.move_to_end(key)
    if len(table) > KEPT_MAX:
        table.popitem(last=False)
