"""The calls to auth providers that may block: `authenticate`, `recheck` and the steps of SASL.

`LoginCalls` is the base class of `AuthRegistry` (auth.py), which adds the pure methods. All methods
of `LoginCalls` can be called from any thread. The results of providers are validated here, and
whatever a provider raises becomes AuthFailed, Expired, Disconnect or Unavailable. While a back end
does not answer, outage.py limits the calls that repeat a failed one.
"""

from __future__ import annotations

import asyncio
import inspect
import math
import threading
import time
from collections.abc import Awaitable, Callable, Hashable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Final

from zkd.base.blocking import WouldBlock
from zkd.config.redaction import CONCEALED
from zkd.plugins import api
from zkd.plugins.guard import PluginFaults
from zkd.plugins.loader import Loaded
from zkd.plugins.outage import Outage

LOGINS_MAX: Final = 16
"""The maximum number of concurrent `authenticate` calls per scheme."""

TIMEOUT_S: Final = 5.0
"""The default of `auth.timeout`."""

SASL: Final = "sasl"
"""The scheme whose provider receives SASL packets."""

QUICK_PLUGINS: Final = frozenset({"auth.digest", "auth.ensemble", "auth.ip", "auth.sasl"})
"""The built-in plugins whose logins take microseconds, or else call `about_to_block`."""

QUICK_BYTES: Final = 4096
"""The longest credential of a quick login. Decoding and hashing a megabyte takes milliseconds."""

PLAIN: Final = object()
"""The `state` of a login for which the provider has returned a plain sequence of identities."""


class _OwnLoop:
    """The event loop of one `async` provider. Its thread starts with the first call."""

    def __init__(self, scheme: str) -> None:
        self._scheme = scheme
        self._lock = threading.Lock()
        self._loop: asyncio.AbstractEventLoop | None = None

    def result(self, work: Awaitable[object], timeout_s: float) -> object:
        """Wait for `work`. After `timeout_s`, cancel it and raise TimeoutError."""
        with self._lock:
            if self._loop is None:
                self._loop = asyncio.new_event_loop()
                name = f"login loop {self._scheme}"
                threading.Thread(target=self._loop.run_forever, name=name, daemon=True).start()
        future = asyncio.run_coroutine_threadsafe(_without_exit(work), self._loop)
        try:
            return future.result(timeout_s)
        finally:
            future.cancel()


async def _without_exit(work: Awaitable[object]) -> object:
    try:
        return await work
    except SystemExit as error:  # it would stop the loop
        raise RuntimeError("the provider tried to exit") from error


class _Scheme:
    """One provider with its threads, its event loop and its outage."""

    def __init__(self, loaded: Loaded[api.AuthProvider]) -> None:
        self.loaded = loaded
        self.name = loaded.item.scheme
        self.is_quick = loaded.source.shipped and loaded.source.plugin in QUICK_PLUGINS
        self.threads = ThreadPoolExecutor(LOGINS_MAX, f"login {self.name}")
        self.loop = _OwnLoop(self.name)
        self._outage = Outage()

    def limited[T](
        self,
        subject: Hashable,
        call: Callable[[], T],
        *,
        begins: bool = True,
        ends: Callable[[T], bool] = lambda _: True,
    ) -> T:
        """Return `call()`, or raise NotAsked if `subject` has to wait during an outage.

        A login of several steps is refused only at the step that `begins` it. It counts as answered
        when it is rejected, or with the result that `ends` it.
        """
        outage = self._outage
        if self.is_quick:  # it has no back end, and repeats its call after WouldBlock
            return call()
        if begins and outage.is_on(now := time.monotonic()):
            outage.admit(hash(subject), now)
        try:
            result = call()
        except api.Unavailable as error:
            reason = CONCEALED.text(str(error))  # the log would not recognize a shortened secret
            outage.failed(hash(subject), reason, time.monotonic())
            raise
        except api.AuthFailed, api.Disconnect:
            self._answered(subject)
            raise
        if ends(result):
            self._answered(subject)
        return result

    def _answered(self, subject: Hashable) -> None:
        if self._outage.is_on(time.monotonic()):
            self._outage.answered(hash(subject))


class LoginCalls:
    """The blocking calls to the providers of one process.

    `timeout_s` is `auth.timeout`. An `async` method is cancelled after that time. Other methods
    cannot be interrupted, so the caller makes the call in a thread and limits its own wait.
    """

    def __init__(self, faults: PluginFaults, config: api.Config | None = None) -> None:
        self._faults = faults
        self._super_identities = frozenset(super_identities(config or {}).values())
        self._active: dict[str, _Scheme] = {}

    def _activate(self, loaded: Loaded[api.AuthProvider]) -> None:
        self._active[loaded.item.scheme] = _Scheme(loaded)

    def _scheme(self, scheme: str) -> _Scheme:
        active = self._active.get(scheme)
        if active is None:
            raise api.AuthFailed(f"no provider for scheme {scheme}")
        return active

    def providers(self) -> Sequence[Loaded[api.AuthProvider]]:
        """Return the providers that are in use, one for each scheme."""
        return [active.loaded for active in self._active.values()]

    def threads(self, scheme: str) -> ThreadPoolExecutor | None:
        """Return the thread pool for the calls of a scheme, or None for an unknown scheme.

        Each scheme has its own pool, so that a hanging scheme does not block the others.
        """
        active = self._active.get(scheme)
        return None if active is None else active.threads

    def is_quick(self, scheme: str, size: int) -> bool:
        """Return whether an event loop may call `login` or `step` within `without_blocking`, for a
        credential of `size` bytes."""
        active = self._active.get(scheme)
        return active is not None and active.is_quick and size <= QUICK_BYTES

    def login(
        self, scheme: str, data: bytes, origin: api.Origin, timeout_s: float = TIMEOUT_S
    ) -> api.Login:
        """Return the login that credentials grant. Its `identities` are a tuple.

        Raises AuthFailed (also for an unknown scheme), Expired, Disconnect and Unavailable.
        """
        ask = partial(
            self.ask_for_login,
            scheme,
            "authenticate",
            lambda provider: provider.authenticate(data, origin),
            timeout_s,
        )
        return self._scheme(scheme).limited(_subject(data, origin), ask)

    def recheck(self, scheme: str, login: api.Login, timeout_s: float = TIMEOUT_S) -> api.Login:
        """Return the current state of a login. Raises like `login`."""
        subject = id(login), *login.identities[:1]  # a caller keeps its login after Unavailable
        if not self._super_identities.isdisjoint(login.identities):  # the provider may copy them
            login = replace(
                login, identities=tuple(one for one in login.identities if one != api.SUPER)
            )
        ask = partial(
            self.ask_for_login,
            scheme,
            "recheck",
            lambda provider: provider.recheck(login),
            timeout_s,
        )
        return self._scheme(scheme).limited(subject, ask)

    def authenticate(
        self, scheme: str, data: bytes, origin: api.Origin
    ) -> tuple[api.Identity, ...]:
        """Return only the identities of `login`, for a caller that does not keep them."""
        return tuple(self.login(scheme, data, origin).identities)

    def ask_for_login(
        self,
        scheme: str,
        method: str,
        call: Callable[[api.AuthProvider], object],
        timeout_s: float = TIMEOUT_S,
    ) -> api.Login:
        """Return the validated result of `call(provider)`. `method` names the call in the log."""
        active = self._scheme(scheme)
        source = active.loaded.source
        with self._translating_errors(active, f"in {method}"):
            answer = call(active.loaded.item)
            if inspect.isawaitable(answer):
                answer = active.loop.result(answer, timeout_s)
        if not isinstance(answer, api.Login) and method == "authenticate":
            answer = api.Login(answer, state=PLAIN)  # type: ignore[arg-type]
        try:
            login = checked_login(answer)
        except ValueError as problem:
            self._faults.report(source, "rubbish", f"returned {problem} from {method}")
            raise api.AuthFailed(f"the provider of scheme {scheme} failed") from None
        if login.expires_at is not None and login.expires_at <= time.time():
            raise api.Expired("the end of the login is in the past")
        if not source.shipped and not self._super_identities.isdisjoint(login.identities):
            return replace(login, identities=tuple(dict.fromkeys((*login.identities, api.SUPER))))
        return login

    def step(
        self, login: api.AuthExchange | None, token: bytes, origin: api.Origin, who: Hashable = None
    ) -> tuple[api.AuthExchange | None, bytes | None]:
        """Run one step of a SASL authentication, starting the exchange if `login` is None.

        Return the exchange (None if no provider offers one) and the reply. Raises like `login`.
        The tokens differ in each attempt, so `who` identifies the client during an outage.
        """
        active = self._active.get(SASL)
        if active is None:
            return None, None
        return active.limited(
            _subject(who, origin),
            partial(self._step, active, login, token, origin),
            begins=login is None,
            ends=lambda result: result[0] is None or result[0].identities is not None,
        )

    def _step(
        self, active: _Scheme, login: api.AuthExchange | None, token: bytes, origin: api.Origin
    ) -> tuple[api.AuthExchange | None, bytes | None]:
        source = active.loaded.source
        with self._translating_errors(active, "during SASL authentication"):
            login = login or active.loaded.item.begin_exchange(origin)
            answer = login.step(token) if login is not None else None
            identities = login.identities if login is not None else None
        known = identities is None or as_identities(identities) is not None
        if not known or not isinstance(answer, bytes | None):
            self._faults.report(
                source, "rubbish", "returned an invalid value during SASL authentication"
            )
            raise api.AuthFailed(f"the provider of scheme {SASL} failed")
        return login, answer

    @contextmanager
    def _translating_errors(self, active: _Scheme, when: str) -> Iterator[None]:
        try:
            yield
        except api.AuthFailed, api.Disconnect, WouldBlock:
            raise
        except TimeoutError:
            raise api.Unavailable("the auth provider timed out") from None
        except (Exception, SystemExit) as error:  # noqa: BLE001  a plugin call
            text = f"raised an exception {when}"
            self._faults.report(active.loaded.source, "raised", text, error)
            raise api.AuthFailed(f"the provider of scheme {active.name} failed") from None

    def count_late(self, scheme: str, method: str = "authenticate") -> None:
        """Log and count a call that timed out."""
        active = self._active.get(scheme)
        if active is not None:
            text = f"did not return from {method} within its time limit"
            self._faults.report(active.loaded.source, "late", text)


def _subject(credentials: Hashable, origin: api.Origin) -> Hashable:
    """Return all that a provider can judge a login by, except the port, which always changes."""
    return credentials, origin.address, origin.tls, origin.certificate, origin.is_retry


def super_identities(config: api.Config) -> dict[str, api.Identity]:
    """Return the users and groups of plugins that are superusers, by key: `superUser=SCHEME:ID`."""
    named = (key for key in config if key.partition(".")[0] == "superUser")
    parts = {key: config[key].strip().partition(":") for key in named}
    return {key: (scheme, own_id) for key, (scheme, _, own_id) in parts.items() if own_id}


def checked_login(answer: object) -> api.Login:
    """Return a copy of a provider's login. Raises ValueError, whose text describes the mistake."""
    if not isinstance(answer, api.Login):
        raise ValueError("something other than a Login")  # noqa: TRY004
    identities = as_identities(answer.identities)
    if identities is None:
        raise ValueError("something other than identities")
    expires_at = _seconds(answer.expires_at, "expires_at")
    recheck_s = _seconds(answer.recheck_s, "recheck_s")
    if recheck_s is not None and recheck_s <= 0:
        raise ValueError("a login whose recheck_s is not positive")
    return api.Login(identities, expires_at, recheck_s, answer.state)


def _seconds(value: object, name: str) -> float | None:
    if value is None:
        return None
    if isinstance(value, int) and not isinstance(value, bool) and value.bit_length() < 1024:
        return float(value)
    if isinstance(value, float) and math.isfinite(value):
        return float(value)
    raise ValueError(f"a login whose {name} is not a finite number")


def as_identities(answer: object) -> tuple[api.Identity, ...] | None:
    """Return `answer` as identities, or None if it is not a list or tuple of string pairs."""
    if not isinstance(answer, (list, tuple)):
        return None
    checked: list[api.Identity] = []
    for pair in answer:
        if not isinstance(pair, tuple) or len(pair) != 2:
            return None
        scheme, own_id = pair
        if not isinstance(scheme, str) or not isinstance(own_id, str) or not scheme:
            return None
        checked.append((scheme, own_id))
    return tuple(checked)
