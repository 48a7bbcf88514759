"""The logins of a front-end's connections over time: renewal, recheck, expiry and revocation.

Requests see only a connection's `identities` and `login_ends` (docs/development/access.md).
"""

from __future__ import annotations

import asyncio
import math
import random
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from typing import Any, Final

from zkd.base.blocking import WouldBlock, without_blocking
from zkd.base.bus.messages import IDENTITIES
from zkd.base.defects import DEFECTS
from zkd.base.units import hexadecimal
from zkd.config import Config
from zkd.plugins import logins as calls
from zkd.plugins.api import AuthFailed, Disconnect, Expired, Identity, Login, Unavailable
from zkd.plugins.auth import AuthRegistry
from zkd.plugins.outage import NotAsked
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.flow.tenants import Tenants
from zkd.server.frontend.logins import login_book
from zkd.server.frontend.logins.login_book import LoginBook, LoginEntry, Retry
from zkd.server.frontend.logins.login_queue import CallQueue, ProviderCall, outcome
from zkd.server.frontend.metrics import FrontEndMetrics
from zkd.server.frontend.writing.to_peer import ToPeer
from zkd.telemetry.logs import Log

BACKGROUND_THREADS: Final = {"recheck": 8, "retry": 1}
"""The threads per auth scheme for rechecking logins and for retrying expired credentials. They are
separate because anyone can cause retries, which must not delay a recheck."""
POSTPONED_S: Final = 2.0
"""The delay of a recheck or retry that an outage has postponed. It is short, so that a revocation
is noticed soon after the outage."""
TIMER_MAX_S: Final = 86_400.0
"""The maximum delay of a login's expiry timer. A longer wait is made in several steps."""
TIMER_MIN_S: Final = 0.001
Owner = ClientConnection | LoginEntry | Retry


class ClientLogins:
    """Calls the auth providers for a front-end's connections, and rechecks and expires logins."""

    def __init__(
        self,
        config: Config,
        loop: asyncio.AbstractEventLoop,
        log: Log,
        auth: AuthRegistry,
        clients: Clients,
        to_peer: ToPeer,
        tenants: Tenants,
        metrics: FrontEndMetrics,
    ) -> None:
        self.expired: dict[ClientConnection, bool] = {}
        """The clients that sent expired credentials; True if a setWatches was then refused."""
        self._config = config
        self._loop = loop
        self._log = log
        self._auth = auth
        self._clients = clients
        self._to_peer = to_peer
        self._tenants = tenants
        self._metrics = metrics
        self.required: frozenset[str] = frozenset()
        """Unless this is empty, each client needs an identity of one of these schemes."""
        self._books: dict[ClientConnection, LoginBook] = {}
        self._queues: dict[tuple[str, str], CallQueue] = {}
        self._retries: dict[ClientConnection, list[Retry]] = {}
        self._next: dict[Owner, Callable[[], None]] = {}
        """For each login or retry, the function that cancels its timer or provider call."""
        self._end_timers: dict[ClientConnection, asyncio.TimerHandle] = {}
        clients.on_close(self.remove)

    def remove(self, client: ClientConnection) -> None:
        """Forget a connection that has ended, with its timers and its queued calls."""
        self._cancel(client)
        self.expired.pop(client, None)
        if book := self._books.pop(client, None):
            for entry in book.entries:
                self._cancel(entry)
        for retry in self._retries.pop(client, ()):
            self._cancel(retry)
        if timer := self._end_timers.pop(client, None):
            timer.cancel()

    # -- calls ---------------------------------------------------------------------------------

    def ask(
        self,
        client: ClientConnection,
        scheme: str,
        size: int,
        work: Callable[[], object],
        done: Callable[[Any], None],
    ) -> bool:
        """Run `work`, the check of a credential of `size` bytes, and return whether it needs one of
        the provider's threads. Unless the connection has closed, `done` is later called with the
        result, or with the AuthFailed or Disconnect that was raised."""
        if self._auth.is_quick(scheme, size):
            result = outcome(partial(without_blocking, work))
            if not isinstance(result, WouldBlock):
                self._cancel(client)
                # Other clients are served between the logins that one client sends together.
                soon = self._loop.call_soon(self._returned, client, client, done, result)
                self._next[client] = soon.cancel
                return False
        self._call(client, client, self._queue(scheme, "authenticate"), work, done)
        return True

    def waits(self, client: ClientConnection) -> bool:
        """Return whether the connection waits for an auth provider's answer to its login."""
        return client in self._next

    def count_unavailable(self, client: ClientConnection, scheme: str, why: Unavailable) -> None:
        """Log and count a call to an auth provider whose back end was unavailable."""
        self._metrics.auth_unavailable.add(scheme if self._auth.knows(scheme) else "unknown")
        self._log.warning(
            "auth.unavailable", client=client.host_port, scheme=scheme, reason=str(why)
        )

    def _queue(self, scheme: str, method: str) -> CallQueue:
        auth = self._auth
        scheme = scheme if auth.knows(scheme) else ""
        if (scheme, method) not in self._queues:
            clients_wait = method not in BACKGROUND_THREADS
            threads, width = auth.threads(scheme), calls.LOGINS_MAX
            if not clients_wait:
                width = BACKGROUND_THREADS[method]
                threads = ThreadPoolExecutor(width, f"{method} {scheme}")
            late = partial(auth.count_late, scheme, method)
            self._queues[scheme, method] = CallQueue(
                self._loop, threads, width, late, clients_wait=clients_wait
            )
        return self._queues[scheme, method]

    def _call(
        self,
        client: ClientConnection,
        owner: Owner,
        queue: CallQueue,
        work: Callable[[], object],
        done: Callable[[Any], None],
    ) -> None:
        self._cancel(owner)
        returned = partial(self._returned, client, owner, done)
        call = ProviderCall(work, returned, self._config.auth_timeout / 1000)
        self._next[owner] = partial(queue.drop, call)
        queue.add(call)

    def _returned(
        self, client: ClientConnection, owner: Owner, done: Callable[[Any], None], result: object
    ) -> None:
        del self._next[owner]
        if client.state == states.CLOSED or client.login_is_over():
            return  # a login that has ended is not extended: its timer closes the connection
        if isinstance(result, BaseException) and not isinstance(result, (AuthFailed, Disconnect)):
            client.fail(result)
            return
        try:
            done(result)
        except DEFECTS as defect:
            client.fail(defect)

    def _cancel(self, owner: Owner) -> None:
        if cancel := self._next.pop(owner, None):
            cancel()

    # -- identities ----------------------------------------------------------------------------

    def is_proven(self, client: ClientConnection) -> bool:
        """Return whether the client has an identity of a scheme that the server requires."""
        return any(scheme in self.required for scheme, _ in client.identities)

    def lasting(self, client: ClientConnection) -> tuple[Identity, ...]:
        """Return the client's identities that last as long as its connection."""
        book = self._books.get(client)
        return client.identities if book is None else book.lasting

    def set_lasting(self, client: ClientConnection, identities: tuple[Identity, ...]) -> None:
        """Replace a client's non-expiring identities; disconnect above IDENTITIES_BYTES_MAX."""
        if book := self._books.get(client):
            book.lasting = identities
            identities = book.identities()
        self._identify(client, identities)

    def grant(self, client: ClientConnection, scheme: str, login: Login, asked: float) -> None:
        """Add a login that an auth provider has accepted to the client; `asked` is the time of the
        call to the provider. Disconnect a client with more than LOGINS_MAX logins."""
        if login.state is calls.PLAIN:
            lasting = dict.fromkeys((*self.lasting(client), *login.identities))
            self.set_lasting(client, tuple(lasting))
            return
        book = self._books.setdefault(client, LoginBook(client.identities))
        entry = book.add(LoginEntry(scheme, self._user(login), login, _end_of(login)))
        if len(book.entries) > login_book.LOGINS_MAX:
            client.refuse("auth.too_many", logins=len(book.entries), limit=login_book.LOGINS_MAX)
        elif entry is not None:
            self._follow(client, entry, asked)

    def _user(self, login: Login) -> Identity | None:
        users = self._auth.without_groups(login.identities[:1])
        return users[0] if users else None

    def _follow(self, client: ClientConnection, entry: LoginEntry, asked: float) -> None:
        """Update a client's identities and its recheck and expiry timers after a login changed."""
        self._plan_recheck(client, entry, asked)
        self._plan_end(client)
        self._identify(client, self._books[client].identities())

    def _identify(self, client: ClientConnection, identities: tuple[Identity, ...]) -> None:
        if client.state != states.CLOSED:  # also for the same user with another password
            self._clients.identified.add(client)
        if identities == client.identities:
            return
        if login_book.too_long(identities):
            client.refuse("auth.too_many", identities=len(identities))
            return
        client.identities = identities
        self._to_peer.ask(client, 0, IDENTITIES, identities)
        if self._tenants.on and not self._tenants.identify(client):
            client.refuse("tenant.watches")

    # -- the end -------------------------------------------------------------------------------

    def _plan_end(self, client: ClientConnection) -> None:
        if timer := self._end_timers.pop(client, None):
            timer.cancel()
        first = self._books[client].first_to_end()
        client.login_ends = 0.0 if first is None else first.ends
        if first is not None:
            delay_s = min(max(first.ends - time.monotonic(), TIMER_MIN_S), TIMER_MAX_S)
            self._end_timers[client] = self._loop.call_later(
                delay_s, self._end_is_due, client, first
            )

    def _end_is_due(self, client: ClientConnection, entry: LoginEntry) -> None:
        if client.login_is_over():
            self._end(client, entry)
        else:
            self._plan_end(client)

    def _end(self, client: ClientConnection, entry: LoginEntry, revoked: str | None = None) -> None:
        """Close a connection whose login has expired, or was revoked for the reason `revoked`."""
        who: dict[str, Any] = {
            "client": client.host_port,
            "session": hexadecimal(client.session),
            "scheme": entry.scheme,
            "user": self._auth.users(entry.login.identities[:1]) or "",
        }
        if revoked is None:
            self._metrics.logins_ended.add(entry.scheme)
            self._log.info("login.ended", **who)
        else:
            self._metrics.logins_revoked.add(entry.scheme)
            self._log.warning("login.revoked", **who, reason=revoked)
        client.login_ends = time.monotonic()  # for its writes that wait for the throttle
        client.close("the login has ended" if revoked is None else "the login was revoked")

    # -- rechecks ------------------------------------------------------------------------------

    def _plan_recheck(
        self, client: ClientConnection, entry: LoginEntry, since: float, within_s: float = math.inf
    ) -> None:
        self._cancel(entry)
        if entry.login.recheck_s is not None:
            due = login_book.recheck_at(
                since, min(entry.login.recheck_s, within_s), random.random()
            )
            delay_s = max(due - time.monotonic(), TIMER_MIN_S)
            timer = self._loop.call_later(delay_s, self._recheck, client, entry)
            self._next[entry] = timer.cancel

    def _recheck(self, client: ClientConnection, entry: LoginEntry) -> None:
        timeout_s = self._config.auth_timeout / 1000
        work = partial(self._auth.recheck, entry.scheme, entry.login, timeout_s)
        done = partial(self._rechecked, client, entry, time.monotonic())
        self._call(client, entry, self._queue(entry.scheme, "recheck"), work, done)

    def _rechecked(
        self,
        client: ClientConnection,
        entry: LoginEntry,
        asked: float,
        result: Login | AuthFailed | Disconnect,
    ) -> None:
        if isinstance(result, NotAsked):
            self._plan_recheck(client, entry, time.monotonic(), POSTPONED_S)
        elif isinstance(result, Unavailable):
            self.count_unavailable(client, entry.scheme, result)
            self._plan_recheck(client, entry, time.monotonic())
        elif isinstance(result, Expired):
            self._end(client, entry)
        elif not isinstance(result, Login):
            self._end(client, entry, revoked=str(result))
        elif self._user(result) != entry.user:
            self._end(client, entry, revoked="the recheck returned another user")
        else:
            was_proven = self.is_proven(client)
            entry.update(result, _end_of(result))
            self._follow(client, entry, asked)
            if client.state != states.CLOSED and self.is_proven(client) != was_proven:
                self._end(client, entry, revoked="the recheck changed a required identity")

    # -- retries -------------------------------------------------------------------------------

    def retry_later(
        self, client: ClientConnection, scheme: str, data: bytes, interval_s: float
    ) -> None:
        """Schedule a background retry of credentials that the provider has rejected as expired."""
        retries = self._retries.setdefault(client, [])
        is_known = any((retry.scheme, retry.data) == (scheme, data) for retry in retries)
        if not is_known and len(retries) < login_book.RETRIES_MAX:
            retries.append(Retry(scheme, data))
            self._plan_retry(client, retries[-1], interval_s)

    def _plan_retry(
        self, client: ClientConnection, retry: Retry, interval_s: float, within_s: float = math.inf
    ) -> None:
        due = login_book.recheck_at(0.0, min(interval_s, within_s), random.random())
        delay_s = max(due, TIMER_MIN_S)
        timer = self._loop.call_later(delay_s, self._retry, client, retry, interval_s)
        self._next[retry] = timer.cancel

    def _retry(self, client: ClientConnection, retry: Retry, interval_s: float) -> None:
        timeout_s = self._config.auth_timeout / 1000
        origin = replace(client.origin, is_retry=True)
        work = partial(self._auth.login, retry.scheme, retry.data, origin, timeout_s)
        done = partial(self._retried, client, retry, interval_s, time.monotonic())
        self._call(client, retry, self._queue(retry.scheme, "retry"), work, done)

    def _retried(
        self,
        client: ClientConnection,
        retry: Retry,
        interval_s: float,
        asked: float,
        result: Login | AuthFailed | Disconnect,
    ) -> None:
        if isinstance(result, NotAsked):
            self._plan_retry(client, retry, interval_s, POSTPONED_S)
        elif isinstance(result, Unavailable):
            self._plan_retry(client, retry, interval_s)
        elif isinstance(result, Expired) and result.retry_s is not None:
            self._plan_retry(client, retry, result.retry_s)
        elif isinstance(result, Login) and not set(result.identities) <= set(client.identities):
            self._log.info("login.valid", client=client.host_port, scheme=retry.scheme)
            client.close("the client has to log in again")
        else:
            self._retries[client].remove(retry)
            if isinstance(result, Login):
                self.grant(client, retry.scheme, result, asked)


def lacks_login(client: ClientConnection, schemes: frozenset[str]) -> bool:
    """Return whether a server that requires one of `schemes` refuses the client's requests.
    Enforcement and its trial both decide by this."""
    if not schemes or client.trusted:
        return False
    return not any(scheme in schemes for scheme, _ in client.identities)


def _end_of(login: Login) -> float:
    return login_book.monotonic_end(login, time.time(), time.monotonic())
