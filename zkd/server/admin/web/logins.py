"""Authentication on the admin port: credentials, the limit on failed attempts, browser sign-ins.

    Authorization: digest USER:PASSWORD       the schemes and identities are the clients', from
    Authorization: sasl USER:PASSWORD         the same plugins; x509 and ip take the identity from
    Authorization: x509                       the connection
    Authorization: Bearer TOKEN               the plugins that declare `bearer`

A login that outlasts a request, in a cookie or in an open stream, is checked again while it is
used. `zkd/config/gate.py` decides what the identities allow.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import math
import secrets
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Final, TypeVar

from zkd.audit.events import Described
from zkd.base.escape import printable
from zkd.config.gate import LATE, Denied, Identities, Requester
from zkd.plugins import api, loader
from zkd.plugins.api import AuthFailed, Disconnect, Expired, Identity, Origin, Unavailable
from zkd.plugins.auth import SASL, AuthRegistry
from zkd.plugins.running import RunningPlugins
from zkd.sasl import digest
from zkd.sasl.mechanism import SaslFailed
from zkd.server.admin.web.redirects import Begun, ConsolePage, Redirects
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
"""How long a plugin's verdict on credentials lasts, unless the login has `recheck_s`. A SASL login
is checked at each use."""
KEPT_MAX: Final = 10_000
"""The most tokens, addresses and credentials that are remembered; the oldest are dropped."""
TOKENS_OF_ADDRESS_MAX: Final = 100
NAME_MAX: Final = 200
BY_CONNECTION: Final = frozenset({"ip", "x509"})
"""Schemes that take the identity from the connection, without a password."""
ALWAYS_ACCEPTS: Final = "digest"
"""This scheme accepts every password, so each new one counts as a guess."""
BEARER: Final = "bearer"
REASON_MAX: Final = 300
EXPIRED: Final = "The credentials have expired."
NO_ANSWER: Final = "The service that checks logins does not answer. Try again."


@dataclass(frozen=True, slots=True)
class Credentials:
    """A scheme, and what a client would send for it."""

    scheme: str
    data: bytes = field(repr=False)

    @classmethod
    def of_header(cls, header: str) -> Credentials:
        """The credentials of an Authorization header, whose bytes are UTF-8 or Latin-1."""
        scheme, _, text = header.partition(" ")
        if scheme.lower() == BEARER:
            text = text.lstrip(" ")  # RFC 6750, 2.1 allows several spaces
        try:
            text = text.encode("latin-1").decode()
        except UnicodeError:
            return cls(scheme, text.encode(errors="replace"))
        return cls(scheme, text.encode())

    @property
    def is_bearer(self) -> bool:
        return self.scheme.lower() == BEARER

    @property
    def user(self) -> str | None:
        """The name that the caller claims. A token and data without a colon have none, because
        they may be a secret."""
        if self.is_bearer:
            return None
        name, colon, _ = self.data.partition(b":")
        return name[:NAME_MAX].decode(errors="replace") if colon and name else None


@dataclass(frozen=True, slots=True, repr=False)
class Cookies:
    """The values of the cookie that binds redirects to a browser, and of its sign-in's cookie."""

    browser: str
    sign_in: str


@dataclass(slots=True)
class Login:
    """A login that was accepted. `granted`: the provider's last answer, without identities after a
    revocation. `checked`: when the provider was last asked, by the monotonic clock. The sign-in of
    a cookie also has `began_ms`, `lasts_ms` and, unless it was by redirect, `sealed`: its
    credentials, which only the cookie opens."""

    scheme: str
    origin: Origin
    granted: api.Login
    checked: float
    began_ms: int = 0
    lasts_ms: int = 0
    sealed: bytes | None = field(default=None, repr=False)
    rechecking: asyncio.Task[None] | None = field(default=None, repr=False)

    @property
    def identities(self) -> Identities:
        return tuple(self.granted.identities)

    @property
    def ends_ms(self) -> int | None:
        """When the sign-in of a cookie ends unless it is renewed; None without a cookie."""
        if not self.began_ms:
            return None
        return int(min(self.began_ms + self.lasts_ms, (self.granted.expires_at or math.inf) * 1000))

    def is_over(self, seconds_ago: float = 0.0) -> bool:
        """Whether the login is revoked, or had expired that many seconds ago."""
        end = self.granted.expires_at
        return not self.granted.identities or (end is not None and time.time() - seconds_ago >= end)

    def needs_recheck(self) -> bool:
        """Whether `recheck_s` ran out before the login ended. A login is checked only when it is
        used, so a recheck that was missed meanwhile can still extend it."""
        if self.granted.recheck_s is None:
            return False
        late_s = time.monotonic() - self.checked - self.granted.recheck_s
        return late_s >= 0 and not self.is_over(late_s)


class Schemes:
    """The auth plugins of this process, which are imported when they are first needed. The methods
    that are not `async` are for any thread, and may block."""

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

        def grants(acl: bytes | None, perm: int, identities: Identities, path: str) -> bool:
            with self.deciding() as registry:
                return acls.check(acl, perm, identities, registry, path)

        with self.deciding() as registry:
            connection = registry.on_connect(origin)
        by_path = bool(registry.path_schemes)
        return Requester(self._config, grants, root_acl, signed, connection, by_path=by_path)

    @contextmanager
    def deciding(self) -> Iterator[AuthRegistry]:
        """The registry, for one thread at a time. Raises Denied if a plugin is late."""
        registry = self.registry()
        try:
            with self._lock:
                yield registry
        except Undecided:
            raise Denied("unavailable", LATE) from None

    def without_groups(self, identities: Sequence[Identity]) -> list[Identity]:
        """The identities that are not groups."""
        registry = self.registry()
        with self._lock:
            return registry.without_groups(identities)

    def bearers(self) -> list[str]:
        """The schemes that take `Authorization: Bearer`; none until the plugins are imported. This
        method does not block."""
        providers = self._registry.providers() if self._registry is not None else ()
        return [one.item.scheme for one in providers if one.item.bearer]

    async def loaded(self) -> AuthRegistry:
        """The registry, which is made outside the event loop."""
        if self._registry is not None:
            return self._registry
        return await asyncio.to_thread(self.registry)

    async def call(self, scheme: str, work: Callable[[], V]) -> V:
        """Run a blocking call of a provider in the threads of its scheme. Raises Unavailable after
        `auth.timeout`, and AuthFailed for an unknown scheme."""
        threads = (await self.loaded()).threads(scheme)
        if threads is None:
            raise AuthFailed("there is no such scheme")
        running = asyncio.get_running_loop().run_in_executor(threads, work)
        try:
            return await asyncio.wait_for(running, self._timeout_s)
        except TimeoutError:
            raise Unavailable from None

    async def authenticate(self, shown: Credentials, origin: Origin) -> tuple[str, api.Login]:
        """The scheme that accepts credentials, and its login. A bearer token is offered to each of
        its providers in turn. Raises AuthFailed, Expired or Unavailable."""
        is_named = (await self.loaded()).knows(shown.scheme) or not shown.is_bearer
        refusal: Exception = AuthFailed()
        for scheme in [shown.scheme] if is_named else self.bearers():
            try:
                granted = await self.call(scheme, partial(self._log_in, scheme, shown.data, origin))
                if granted.identities:
                    return scheme, granted
            except Expired as expired:
                refusal = expired
            except Unavailable as unavailable:
                refusal = refusal if isinstance(refusal, Expired) else unavailable
            except (AuthFailed, Disconnect, SaslFailed):
                continue
        raise refusal

    async def recheck(self, scheme: str, granted: api.Login) -> api.Login:
        """The present state of a login. Raises AuthFailed, Disconnect or Unavailable."""
        registry = await self.loaded()
        return await self.call(scheme, partial(registry.recheck, scheme, granted, self._timeout_s))

    @property
    def _timeout_s(self) -> float:
        return self._config.auth_timeout / 1000

    def _log_in(self, scheme: str, data: bytes, origin: Origin) -> api.Login:
        registry = self.registry()
        if scheme != SASL:
            return registry.login(scheme, data, origin, self._timeout_s)
        user, _, password = data.decode(errors="replace").partition(":")
        keys = digest.keys(user, digest.CLIENTS.realm, password)
        exchange, challenge = registry.step(None, b"", origin)
        if exchange is None or not challenge:
            raise AuthFailed
        response = digest.DigestClient(digest.CLIENTS, user, keys).step(challenge)
        registry.step(exchange, response or b"", origin)
        return api.Login(tuple(exchange.identities or ()))

    def begin_sign_in(self, scheme: str, return_url: str, state: str) -> api.Redirect:
        """Ask a provider where the browser must go. Raises AuthFailed or Disconnect."""
        loaded = next(
            (one for one in self.registry().providers() if one.item.scheme == scheme), None
        )
        if loaded is None or not loaded.item.sign_in_label:
            raise AuthFailed("this scheme has no sign-in by redirect")
        try:
            redirect = loaded.item.begin_sign_in(return_url, state)
            if not redirect.url.lower().startswith(("https://", "http://")):
                raise ValueError("the URL of a Redirect must begin with https:// or http://")
        except (AuthFailed, Disconnect):
            raise
        except TimeoutError:
            raise Unavailable from None
        except (Exception, SystemExit) as error:  # noqa: BLE001  a plugin call
            self.plugins().faults.report(loaded.source, "raised", "failed in begin_sign_in", error)
            raise AuthFailed(f"the provider of scheme {scheme} failed") from None
        return redirect

    def finish_sign_in(self, begun: Begun, query: Mapping[str, str], origin: Origin) -> api.Login:
        """The login of a browser that has come back. Raises AuthFailed or Disconnect."""
        return self.registry().ask_for_login(
            begun.scheme,
            "finish_sign_in",
            lambda provider: provider.finish_sign_in(query, begun.context, origin),
            self._timeout_s,
        )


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

    def begin(self, address: str, scheme: str, data: bytes, now: float) -> Callable[[], None]:
        """Count an attempt, and return a function that takes the attempt back if it is not judged.
        Raises Denied if the address has no attempt left."""
        mark = self._mark(address, scheme, data)
        is_known = mark in self._results
        user = address, self._mark(address, scheme, data.partition(b":")[0])
        is_exempt = is_known and self._results[mark] is not False
        if is_exempt and self._has_attempt(user, now):
            return lambda: None
        limit = address, is_known and not is_exempt
        if not self._has_attempt(limit, now):
            if not is_known and self._has_attempt(user, now):
                self._count(user, now)
            text = f"Too many sign-in attempts from this address. Wait {GUESS_EVERY_S} seconds."
            raise Denied("slow_down", text)
        self._count(limit, now)
        if not is_known:
            _remember(self._results, mark, None)
        return partial(self._take_back, limit, mark)

    def _take_back(self, limit: tuple[str, bool], mark: bytes) -> None:
        if limit in self._free_at:
            self._free_at[limit] -= GUESS_EVERY_S
        if self._results.get(mark, False) is None:  # or the next attempt would be exempt
            del self._results[mark]

    def end(self, address: str, scheme: str, data: bytes, *, accepted: bool) -> None:
        """Take the result of an attempt. Credentials that were proved right cost no guess."""
        mark, new = self._mark(address, scheme, data), (address, False)
        is_first = self._results.get(mark, False) is None
        if accepted and is_first and scheme != ALWAYS_ACCEPTS and new in self._free_at:
            self._free_at[new] -= GUESS_EVERY_S
        elif not accepted and mark not in self._results and new in self._free_at:
            self._free_at[new] += GUESS_EVERY_S  # an equal attempt had been taken back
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
        self._redirects = Redirects()

    async def log_in(self, shown: Credentials, origin: Origin) -> Login:
        """Check credentials that a caller has sent. Raises Denied."""
        attempt, take_back = (origin.address, shown.scheme, shown.data), None
        if not (shown.scheme == "ip" or (shown.scheme == "x509" and origin.certificate)):
            take_back = self._guesses.begin(*attempt, time.monotonic())
        asked = time.monotonic()
        try:
            scheme, granted = await self._schemes.authenticate(shown, origin)
        except Unavailable:
            if take_back is not None:
                take_back()
            raise Denied("unavailable", NO_ANSWER) from None
        except AuthFailed as refusal:
            self._guesses.end(*attempt, accepted=False)
            if isinstance(refusal, Expired):
                raise Denied("login_failed", "Login refused.", EXPIRED) from None
            await asyncio.sleep(FAILURE_DELAY_S)
            raise Denied("login_failed", "Wrong scheme, user or password.") from None
        self._guesses.end(*attempt, accepted=True)
        return Login(scheme, origin, granted, asked)

    async def holds(self, login: Login, data: bytes | None) -> bool:
        """Whether a login is still valid; its identities are renewed. `data`: its credentials, if
        it has any. Raises Denied if the credentials cannot be judged."""
        if login.needs_recheck():
            if login.rechecking is None:  # one call for all requests of a browser
                login.rechecking = asyncio.create_task(self._recheck(login))
            await asyncio.shield(login.rechecking)
        elif login.granted.recheck_s is None and data is not None and not login.is_over():
            await self._repeat(login, Credentials(login.scheme, data))
        return not login.is_over()

    async def _recheck(self, login: Login) -> None:
        asked = time.monotonic()
        try:
            login.granted = await self._schemes.recheck(login.scheme, login.granted)
        except Unavailable:
            asked = time.monotonic()
        except (AuthFailed, Disconnect):
            login.granted = api.Login(())
        finally:
            login.checked, login.rechecking = asked, None

    async def _repeat(self, login: Login, shown: Credentials) -> None:
        if login.scheme != SASL and time.monotonic() - login.checked < CHECK_EVERY_S:
            return
        try:
            _, login.granted = await self._schemes.authenticate(shown, login.origin)
        except Unavailable:
            raise Denied("unavailable", NO_ANSWER) from None
        except AuthFailed:
            login.granted = api.Login(())
        login.checked = time.monotonic()

    async def begin_redirect(
        self, scheme: str, page: ConsolePage, return_url: str, origin: Origin, cookies: Cookies
    ) -> str:
        """Begin a sign-in by redirect, and return the provider's URL. Raises Denied."""
        state, schemes = secrets.token_urlsafe(32), self._schemes
        with _explained():
            begin = partial(schemes.begin_sign_in, scheme, return_url, state)
            redirect = await schemes.call(scheme, begin)
        hashes = _hashed(cookies.browser), _hashed(cookies.sign_in)
        begun = Begun(scheme, page, origin.address, time.monotonic(), *hashes, redirect.context)
        self._redirects.add(state, begun)
        return redirect.url

    def come_back(self, state: str, browser: str) -> Begun:
        """The sign-in of a browser that has come back. It can be taken once. Raises Denied."""
        begun = self._redirects.take(state, _hashed(browser), time.monotonic())
        if begun is None:
            text = (
                "This sign-in has expired, has been used, or was begun in another browser or on "
                "another server."
            )
            raise Denied("login_failed", text)
        return begun

    async def finish_redirect(
        self, begun: Begun, query: Mapping[str, str], origin: Origin
    ) -> Login:
        """The login of a sign-in by redirect, which ends the earlier sign-in. Raises Denied."""
        schemes, asked = self._schemes, time.monotonic()
        with _explained():
            finish = partial(schemes.finish_sign_in, begun, query, origin)
            login = Login(begun.scheme, origin, await schemes.call(begun.scheme, finish), asked)
            if not login.identities:
                raise AuthFailed("the login has no identity")
        self._signed_in.pop(begun.replaces, None)
        return login

    def sign_in(self, login: Login, shown: Credentials | None) -> str:
        """Keep a login, and return the value of its cookie."""
        token, kept = secrets.token_urlsafe(32), self._signed_in
        login.began_ms, login.lasts_ms = int(time.time() * 1000), self._config.console_login_timeout
        login.sealed = _masked(shown.data, token) if shown is not None else None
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
        data = _masked(login.sealed, token) if login.sealed is not None else None
        if time.time() * 1000 < login.began_ms + login.lasts_ms and await self.holds(login, data):
            return login
        self.sign_out(token)
        return None

    def sign_out(self, token: str) -> None:
        """End the sign-in of a cookie, if there is one."""
        self._signed_in.pop(_hashed(token), None)


@contextmanager
def _explained() -> Iterator[None]:
    """Turn a provider's refusal of a sign-in by redirect into Denied, with its reason."""
    try:
        yield
    except Disconnect:
        raise Denied("unavailable", NO_ANSWER) from None
    except AuthFailed as refusal:
        reason = printable(str(refusal)[:REASON_MAX]).rstrip(".") or "no reason was given"
        raise Denied("login_failed", f"The sign-in was refused: {reason}.") from None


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
