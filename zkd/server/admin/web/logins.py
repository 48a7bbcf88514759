"""The logins of the admin port: of one request, of a stream, and of a browser's sign-in.

A login that outlasts a request, in a cookie or in an open stream, is checked again while it is
used. `zkd/server/admin/gate.py` decides what the identities allow. No login has a timer.
docs/development/access.md, "The admin port", has the rules.

A sign-in ends at once on sign-out or when this process restarts. A sign-in or a stream ends at its
next use if the SASL user was removed or changed, or if the cookie is older than the current
`console.login.timeout`. If a plugin without rechecks no longer accepts the credentials, as with a
one-time password, it ends within 2 minutes. If the plugin does not answer, only the current request
fails. If the identities change, a sign-in continues with the new ones, but a stream ends.
"""

from __future__ import annotations

import asyncio
import hashlib
import math
import secrets
import time
from collections import OrderedDict
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from zkd.base import budget
from zkd.base.escape import printable
from zkd.config import Config
from zkd.plugins import api
from zkd.plugins.api import AuthFailed, Disconnect, Expired, Origin, Unavailable
from zkd.plugins.auth import SASL
from zkd.plugins.outage import NotAsked
from zkd.server.admin.gate import BY_LINK, Denied, Identities
from zkd.server.admin.web import link
from zkd.server.admin.web.guesses import Guesses, remember
from zkd.server.admin.web.redirects import Begun, ConsolePage, Redirects
from zkd.server.admin.web.schemes import BY_CONNECTION, Credentials, Schemes

FAILURE_DELAY_S: Final = 0.3
CHECK_EVERY_S: Final = 120.0
"""How long a plugin's verdict on credentials lasts, unless the login has `recheck_s`. A SASL login
is checked at each use."""
TOKENS_OF_ADDRESS_MAX: Final = 100
REASON_MAX: Final = 300
WRONG: Final = "Wrong scheme, user or password."
OLD_LINK: Final = f"This link is of another server, or the server has restarted. {BY_LINK}"
EXPIRED: Final = "The credentials have expired."
NO_ANSWER: Final = "The service that checks logins does not answer. Try again."


@dataclass(frozen=True, slots=True, repr=False)
class Cookies:
    """The values of the cookie that binds redirects to a browser, and of its sign-in's cookie.
    `signed_out`: whether the browser has signed out since its last sign-in by redirect."""

    browser: str
    sign_in: str
    signed_out: bool


@dataclass(slots=True)
class AdminLogin:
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


class AdminLogins:
    """Checks credentials, and keeps the sign-ins by the hash of their cookie. It is for the thread
    of the event loop."""

    def __init__(
        self,
        config: Config,
        schemes: Schemes,
        is_link: Callable[[Credentials], bool] = lambda _: False,
    ) -> None:
        """`is_link`: whether credentials are the token of the operator's link."""
        self._config = config
        self._is_link = is_link
        self._schemes = schemes
        self._guesses = Guesses()
        self._signed_in: OrderedDict[bytes, AdminLogin] = OrderedDict()
        self._redirects = Redirects()

    async def log_in(self, shown: Credentials, origin: Origin) -> AdminLogin:
        """Check credentials that a caller has sent. Raises Denied."""
        if self._is_link(shown):  # the guesses of other local users must not lock it out
            return AdminLogin(link.SCHEME, origin, link.LOGIN, time.monotonic())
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
            # An old token says nothing about a secret. An old password or an unknown key may.
            is_old = isinstance(refusal, Expired) and refusal.retry_s is None
            if is_old and b":" not in shown.data and take_back is not None:
                take_back()
            else:
                self._guesses.end(*attempt, accepted=False)
            if isinstance(refusal, Expired):
                raise Denied("login_failed", "Login refused.", EXPIRED) from None
            await asyncio.sleep(FAILURE_DELAY_S)
            if shown.scheme == link.SCHEME:
                raise Denied("login_failed", "Login refused.", OLD_LINK) from None
            raise Denied("login_failed", WRONG) from None
        self._guesses.end(*attempt, accepted=True)
        return AdminLogin(scheme, origin, granted, asked)

    async def holds(self, login: AdminLogin, data: bytes | None) -> bool:
        """Whether a login is still valid; its identities are renewed. `data`: its credentials, if
        it has any. Raises Denied if the credentials cannot be judged."""
        if login.granted is link.LOGIN:
            return True
        if login.needs_recheck():
            if login.rechecking is None:  # one call for all requests of a browser
                login.rechecking = asyncio.create_task(self._recheck(login))
            await asyncio.shield(login.rechecking)
        elif login.granted.recheck_s is None and data is not None and not login.is_over():
            await self._repeat(login, Credentials(login.scheme, data))
        return not login.is_over()

    async def _recheck(self, login: AdminLogin) -> None:
        asked = time.monotonic()
        try:
            login.granted = await self._schemes.recheck(login.scheme, login.granted)
        except NotAsked:  # the recheck stays due
            asked = login.checked
        except Unavailable:
            asked = time.monotonic()
        except AuthFailed, Disconnect:
            login.granted = api.Login(())
        finally:
            login.checked, login.rechecking = asked, None

    async def _repeat(self, login: AdminLogin, shown: Credentials) -> None:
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
        state, schemes, fresh = secrets.token_urlsafe(32), self._schemes, cookies.signed_out
        with _explained():
            begin = partial(schemes.begin_sign_in, scheme, return_url, state, fresh=fresh)
            redirect = await schemes.call(scheme, begin)
        hashes = _hashed(cookies.browser), _hashed(cookies.sign_in)
        now = time.monotonic()
        begun = Begun(scheme, page, origin.address, now, *hashes, redirect.context, fresh)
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
    ) -> AdminLogin:
        """The login of a sign-in by redirect, which ends the earlier sign-in. Raises Denied."""
        schemes, asked = self._schemes, time.monotonic()
        with _explained():
            finish = partial(schemes.finish_sign_in, begun, query, origin)
            login = AdminLogin(
                begun.scheme, origin, await schemes.call(begun.scheme, finish), asked
            )
            if not login.identities:
                raise AuthFailed("the login has no identity")
        self._signed_in.pop(begun.replaces, None)
        return login

    def sign_in(self, login: AdminLogin, shown: Credentials | None) -> str:
        """Keep a login, and return the value of its cookie."""
        token, kept = secrets.token_urlsafe(32), self._signed_in
        login.began_ms, login.lasts_ms = int(time.time() * 1000), self._config.console_login_timeout
        login.sealed = _masked(shown.data, token) if shown is not None else None
        same = [key for key, other in kept.items() if other.origin.address == login.origin.address]
        if len(same) >= TOKENS_OF_ADDRESS_MAX:  # so that one address cannot sign out all others
            del kept[same[0]]
        sizes = {key: len(other.sealed or b"") for key, other in kept.items()}
        while sum(sizes.values()) > budget.ADMIN_QUEUE.of(self._config.memory_budget):
            largest = max(sizes, key=sizes.__getitem__)
            del kept[largest], sizes[largest]
        remember(kept, _hashed(token), login)
        return token

    async def signed_in(self, token: str, origin: Origin) -> AdminLogin | None:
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
    return (int.from_bytes(data) ^ int.from_bytes(stream)).to_bytes(len(data))


def _hashed(token: str) -> bytes:
    return hashlib.sha256(token.encode(errors="replace")).digest()
