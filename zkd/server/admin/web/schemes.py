"""The auth plugins of the admin port, and the credentials that callers send to them.

Authorization: digest USER:PASSWORD       the schemes and identities are the clients', from
Authorization: sasl USER:PASSWORD         the same plugins; x509 and ip take the identity from
Authorization: x509                       the connection
Authorization: Bearer TOKEN               the plugins that declare `bearer`
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from zkd.base.sasl import digest
from zkd.base.sasl.mechanism import SaslFailed
from zkd.config import Config
from zkd.plugins import api, loader
from zkd.plugins.api import AuthFailed, Disconnect, Expired, Identity, Origin, Unavailable
from zkd.plugins.auth import SASL, AuthRegistry
from zkd.plugins.running import RunningPlugins
from zkd.server.admin.gate import LATE, Denied, Identities, Requester
from zkd.server.admin.web.redirects import Begun
from zkd.telemetry.audit.events import Described
from zkd.tree import acl as acls
from zkd.tree.errors import Undecided

NAME_MAX: Final = 200
BY_CONNECTION: Final = frozenset({"ip", "x509"})
"""Schemes that take the identity from the connection, without a password."""
ALWAYS_ACCEPTS: Final = "digest"
"""This scheme accepts every password, so each new one counts as a guess."""
BEARER: Final = "bearer"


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
        """Return the description of these identities for the log and the audit log."""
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

    def providers(self) -> dict[str, loader.Loaded[api.AuthProvider]]:
        """The providers by their schemes. Raises OperatorError."""
        return {provider.item.scheme: provider for provider in self.registry().providers()}

    def bearers(self) -> list[str]:
        """The schemes that take `Authorization: Bearer`; none until the plugins are imported. This
        method does not block."""
        providers = self._registry.providers() if self._registry is not None else ()
        return [provider.item.scheme for provider in providers if provider.item.bearer]

    def has_redirect(self) -> bool:
        """Whether a scheme has a sign-in by redirect; False until the plugins are imported. This
        method does not block."""
        providers = self._registry.providers() if self._registry is not None else ()
        return any(provider.item.sign_in_label for provider in providers)

    async def loaded(self) -> AuthRegistry:
        """The registry, which is made outside the event loop."""
        if self._registry is not None:
            return self._registry
        return await asyncio.to_thread(self.registry)

    async def call[V](self, scheme: str, work: Callable[[], V]) -> V:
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
            except AuthFailed, Disconnect, SaslFailed:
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
        exchange, challenge = registry.step(None, b"", origin, data)
        if exchange is None or not challenge:
            raise AuthFailed
        response = digest.DigestClient(digest.CLIENTS, user, keys).step(challenge)
        registry.step(exchange, response or b"", origin, data)
        return api.Login(tuple(exchange.identities or ()))

    def begin_sign_in(
        self, scheme: str, return_url: str, state: str, *, fresh: bool
    ) -> api.Redirect:
        """Ask a provider where the browser must go. `fresh`: whether the user must authenticate
        there again. Raises AuthFailed or Disconnect."""
        loaded = self.providers().get(scheme)
        if loaded is None or not loaded.item.sign_in_label:
            raise AuthFailed("this scheme has no sign-in by redirect")
        method = "begin_fresh_sign_in" if fresh else "begin_sign_in"
        try:
            redirect: api.Redirect = getattr(loaded.item, method)(return_url, state)
            if not redirect.url.lower().startswith(("https://", "http://")):
                raise ValueError("the URL of a Redirect must begin with https:// or http://")
        except AuthFailed, Disconnect:
            raise
        except TimeoutError:
            raise Unavailable from None
        except (Exception, SystemExit) as error:  # noqa: BLE001  a plugin call
            self.plugins().faults.report(loaded.source, "raised", f"failed in {method}", error)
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
