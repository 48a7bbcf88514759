"""The contract test for auth plugins. A plugin's author derives a test class from it:

    class TestToken(AuthProviderContract):
        @pytest.fixture
        def auth_case(self):
            return AuthCase("auth.token", {"key": "a test key"}, good=b"ann:3f..", bad=b"ann:00")

The plugin must be installed. The tests make many failed logins, so use a back end for tests.
"""

from __future__ import annotations

import asyncio
import inspect
import logging
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cache, partial
from typing import Any, Final

from zkd.config.redaction import is_secret
from zkd.plugins import declared, loader
from zkd.plugins.api import (
    AuthFailed,
    AuthProvider,
    Expired,
    Login,
    Origin,
    settings,
)
from zkd.plugins.auth import BUILT_IN, PURE_LIMIT_S
from zkd.plugins.guard import Late, run_limited
from zkd.plugins.provider_metrics import is_countable
from zkd.testing import contract

ORIGIN: Final = Origin("127.0.0.1", 50000)
LOGIN_LIMIT_S: Final = 5.0
"""The default of `auth.timeout`."""
GARBAGE: Final = (
    b"", b" ", b":", b"::::", b"\0", b"\0:\0", b"\xff\xfe:\xff", b"*:*", b"a.b.c", b"e30.e30.",
    b"(|:)\\", "ä\n:ü".encode(), b"A" * 100_000, b"A" * 50_000 + b":" + b"A" * 50_000,
)  # fmt: skip
ODD_IDS: Final = ("", ":", "@", "*", "[", "a b", "\0", "ä\n", "a" * 1000)
"""IDs that any client can put in an ACL."""
SECRET_MIN: Final = 8
"""A shorter credential can be part of a message by chance."""
_IO_EVENTS: Final = ("open", "socket.", "subprocess.", "os.listdir", "os.scandir", "time.sleep")
_watched = threading.local()


@dataclass(frozen=True)
class AuthCase:
    """What `AuthProviderContract` needs to know about a plugin, from the fixture `auth_case`.

    - `plugin`: the name of the entry point, such as `auth.token`.
    - `settings`: the plugin's settings, without the prefix `plugin.auth.NAME.`.
    - `good`, `bad`: the data of an auth packet that is accepted, and of one that is rejected.
    - `user`, `groups`: the IDs that `good` must give. None means that they are not compared.
    - `scheme`: the scheme to test, if it is not the plugin's first.
    """

    plugin: str
    settings: Mapping[str, object] = field(repr=False)
    good: bytes = field(repr=False)
    bad: bytes = field(repr=False)
    user: str | None = None
    groups: Sequence[str] | None = None
    scheme: str | None = None


class AuthProviderContract:
    """The tests that every auth plugin should pass. A subclass defines the fixture `auth_case`."""

    def test_loads_by_its_entry_point(self, auth_case: AuthCase) -> None:
        with _provider(auth_case) as provider:
            assert provider.scheme not in BUILT_IN, f"the scheme {provider.scheme} is reserved"
            assert isinstance(provider.is_authenticated, bool), "is_authenticated is not a bool"
            if provider.sign_in_label:
                for method in ("begin_sign_in", "finish_sign_in"):
                    assert loader.overrides(provider, method), f"sign_in_label requires {method}"

    def test_declares_its_settings(self, auth_case: AuthCase) -> None:
        contract.check_settings(auth_case, {})

    def test_accepts_the_good_credential(self, auth_case: AuthCase) -> None:
        with _provider(auth_case) as provider:
            login = _login(provider, auth_case.good)
            assert auth_case.user in (None, login.identities[0][1]), "the user is not the first"
            again = _login(provider, auth_case.good)
            assert set(again.identities) == set(login.identities), "a second login differs"

    def test_rejects_the_bad_credential_and_garbage(self, auth_case: AuthCase) -> None:
        with _provider(auth_case) as provider:
            _login(provider, auth_case.good)  # a cache must not let the others in
            for data in _wrong_credentials(auth_case):
                error = _error(provider, data)
                what = "the bad credential" if data == auth_case.bad else repr(data[:20])
                assert error is not None, f"{what} is accepted"
                is_rejected = isinstance(error, AuthFailed) and not isinstance(error, Expired)
                assert is_rejected, f"{what} raises {type(error).__name__}, not AuthFailed"

    def test_identities_match_their_own_acl_entries(self, auth_case: AuthCase) -> None:
        with _provider(auth_case) as provider:
            own = _own_ids(provider, _login(provider, auth_case.good))
            for one in own:
                assert provider.is_valid(one), f"is_valid refuses the plugin's own ID {one!r}"
                assert provider.matches(one, one), f"{one!r} does not match itself"
                if loader.overrides(provider, "acl_ids"):
                    for listed in provider.acl_ids(one) or ():
                        assert provider.matches(one, listed), "acl_ids contradicts matches"
                assert not provider.matches(one, "somebody-else"), f"{one!r} matches every ID"

    def test_groups_are_marked(self, auth_case: AuthCase) -> None:
        with _provider(auth_case) as provider:
            user, *others = _own_ids(provider, _login(provider, auth_case.good))
            assert not provider.is_group(user), f"the first identity, {user!r}, is a group"
            groups = sorted(filter(provider.is_group, others))
            expected = groups if auth_case.groups is None else sorted(auth_case.groups)
            assert groups == expected, f"is_group marks {groups}, not {expected}"

    def test_pure_methods_are_pure_and_fast(self, auth_case: AuthCase) -> None:
        with _provider(auth_case) as provider, _provider(auth_case) as other:
            own = _own_ids(provider, _login(provider, auth_case.good))
            first = _pure_results(provider, own, watched=False)  # they may import modules
            for method, results in _pure_results(provider, own, watched=True).items():
                assert results == first[method], f"{method} gives another result when repeated"
            for method, results in _pure_results(other, own, watched=True).items():
                assert results == first[method], f"{method} depends on an earlier login"

    def test_recheck_confirms_a_login(self, auth_case: AuthCase) -> None:
        with _provider(auth_case) as provider:
            login = _login(provider, auth_case.good)
            if login.recheck_s is None:
                return
            assert loader.overrides(provider, "recheck"), "recheck_s is set, but recheck is missing"
            checked = login
            for _ in range(2):  # the second call needs the state that the first returns
                answer = _called("recheck", partial(provider.recheck, checked))
                assert isinstance(answer, Login), "recheck does not return a Login"
                checked = _valid(answer, "recheck")
                assert set(checked.identities) == set(login.identities), "recheck changes the login"

    def test_reveals_no_secret(self, auth_case: AuthCase) -> None:
        with _logged() as texts, _provider(auth_case) as provider:
            login = _login(provider, auth_case.good)
            texts.append(repr(provider))
            texts += map(provider.user_name, _own_ids(provider, login))
            texts += (str(_error(provider, data)) for data in _wrong_credentials(auth_case))
            texts += map(repr, provider.metrics())
        for name, secret in _secrets(auth_case).items():
            if any(secret in text for text in texts):
                raise AssertionError(f"an error, a log message, a metric or a repr reveals {name}")

    def test_reloads(self, auth_case: AuthCase) -> None:
        with _provider(auth_case) as provider:
            own = _own_ids(provider, _login(provider, auth_case.good))
            before = _pure_results(provider, own, watched=False)
            answer = provider.reload(_config(auth_case))
            assert isinstance(answer, bool), "reload does not return a bool"
            assert _pure_results(provider, own, watched=False) == before, "reload changes results"
            assert _error(provider, auth_case.good) is None, "a login fails after a reload"
            try:
                provider.reload({f"plugin.{auth_case.plugin}.no-such-setting": "1"})
            except Exception:  # noqa: BLE001  a plugin call
                assert _error(provider, auth_case.good) is None, "a failed reload loses settings"

    def test_counts_and_closes(self, auth_case: AuthCase) -> None:
        with _provider(auth_case, closes=False) as provider:
            _login(provider, auth_case.good)
            for family in _called("metrics", provider.metrics, PURE_LIMIT_S):
                assert is_countable(family), f"metrics: {family!r} is no counter or gauge zkd_*"
            _called("close", provider.close, loader.CLOSE_LIMIT_S)

    def test_a_client_logs_in_to_a_server(self, auth_case: AuthCase) -> None:
        from kazoo.exceptions import AuthFailedError, NoAuthError
        from kazoo.security import make_acl

        with _provider(auth_case) as provider:
            scheme = provider.scheme
            user = _own_ids(provider, _login(provider, auth_case.good))[0]
        with contract.serving(_config(auth_case)) as server:
            client, stranger = server.client(), server.client()
            client.add_auth(scheme, auth_case.good.decode())
            client.create("/private", b"1", acl=[make_acl(scheme, user, all=True)])
            assert client.get("/private")[0] == b"1"
            client.set("/private", b"2")
            _expect(NoAuthError, lambda: stranger.get("/private"))
            _expect(AuthFailedError, lambda: stranger.add_auth(scheme, auth_case.bad.decode()))


def _expect(error: type[Exception], request: Callable[[], object]) -> None:
    try:
        request()
    except error:
        return
    raise AssertionError(f"a client without the good credential does not get {error.__name__}")


def _config(case: AuthCase) -> dict[str, str]:
    return {"authProvider.1": f"plugin:{case.plugin}", **contract.own_keys(case)}


@contextmanager
def _provider(case: AuthCase, *, closes: bool = True) -> Iterator[AuthProvider]:
    """Load the plugin as a server does."""
    plugins = contract.gathered(case, _config(case))
    try:
        assert not plugins.refused, f"the plugin is refused: {plugins.refused[0].reason}"
        found = [one.item for one in plugins.auth if case.scheme in (None, one.item.scheme)]
        assert found, "the hook returns no provider of the scheme"
        yield found[0]
    finally:
        if closes:
            plugins.close()


def _called(method: str, call: Callable[[], Any], limit_s: float = LOGIN_LIMIT_S) -> Any:
    """Call a method in another thread, with the server's time limit, and await its result."""
    try:
        answer = run_limited(method, call, limit_s)
        if method in ("authenticate", "recheck") and inspect.isawaitable(answer):
            waiting = asyncio.wait_for(answer, limit_s)
            return asyncio.run_coroutine_threadsafe(waiting, _loop()).result()
    except Late as late:
        raise AssertionError(f"{method} {late}") from None
    return answer


@cache
def _loop() -> asyncio.AbstractEventLoop:
    """Return the one loop for all async calls, because a provider may keep its connections."""
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, name="auth contract", daemon=True).start()
    return loop


def _login(provider: AuthProvider, data: bytes) -> Login:
    answer = _called("authenticate", lambda: provider.authenticate(data, ORIGIN))
    return _valid(answer if isinstance(answer, Login) else Login(answer), "authenticate")


def _valid(login: Login, method: str) -> Login:
    identities: object = login.identities
    assert isinstance(identities, (list, tuple)), f"{method} returns no list of identities"
    assert identities, f"{method} returns no identity"
    for one in identities:
        is_pair = isinstance(one, tuple) and [type(part) for part in one] == [str, str]
        assert is_pair, f"{method} returns {one!r}, not a tuple of scheme and ID"
    if login.expires_at is not None:
        left_s = login.expires_at - time.time()
        assert 0 < left_s < 1e10, "expires_at is not a future time in seconds since the Unix epoch"
    assert login.recheck_s is None or login.recheck_s > 0, "recheck_s is not positive"
    return login


def _own_ids(provider: AuthProvider, login: Login) -> list[str]:
    own = [one for scheme, one in login.identities if scheme == provider.scheme]
    assert own, f"the login has no identity of the scheme {provider.scheme}"
    return own


def _error(provider: AuthProvider, data: bytes) -> Exception | None:
    try:
        _called("authenticate", lambda: provider.authenticate(data, ORIGIN))
    except AssertionError:
        raise
    except Exception as error:  # noqa: BLE001  a plugin call
        return error
    return None


def _wrong_credentials(case: AuthCase) -> list[bytes]:
    name = case.good.partition(b":")[0]
    cut = (name + b":", case.good[: len(case.good) // 2], case.good + b"\0!")
    return [data for data in (case.bad, *cut, *GARBAGE) if data != case.good]


def _secrets(case: AuthCase) -> dict[str, str]:
    """Return the secrets of the settings and the credentials, by their description."""
    declarations = getattr(contract.entry_point(case).load(), "zkd_settings", ())
    given = settings(_config(case), case.plugin)
    values = declared.examine(given, declarations)[0] if declarations else given
    names = [one.name for one in declarations if one.secret and one.kind == "text"]
    if not declarations:
        names = [name for name in given if is_secret(f"plugin.{name}")]
    found = {f"the setting {name}": values[name] for name in names if values.get(name)}
    for name, data in (("good", case.good), ("bad", case.bad)):
        secret = data.decode(errors="replace").split(":", 1)[-1]
        if len(secret) >= SECRET_MIN:
            found[f"the {name} credential"] = secret
    return found


@contextmanager
def _logged() -> Iterator[list[str]]:
    """Collect the log messages of the levels that are enabled, and at least from INFO on."""
    texts: list[str] = []

    class Collector(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            texts.append(self.format(record))

    root, collector = logging.getLogger(), Collector()
    level = root.level
    root.setLevel(min(level, logging.INFO))
    root.addHandler(collector)
    try:
        yield texts
    finally:
        root.removeHandler(collector)
        root.setLevel(level)


def _pure_results(
    provider: AuthProvider, own: Sequence[str], *, watched: bool
) -> dict[str, list[object]]:
    """Call each pure method, and check the types of the results.

    With `watched`, each call must keep the time limit and must not use files or the network.
    """
    own = own[:5]
    acl_ids = [*own, *(one for one in ODD_IDS if _pure(provider, "is_valid", (one,), bool, False))]
    pairs = [(one, acl_id) for one in own for acl_id in acl_ids]
    alone, sequence = [(one,) for one in own], (list, tuple)
    calls: dict[str, tuple[Any, Sequence[tuple[object, ...]]]] = {
        "on_connect": (sequence, [(ORIGIN,)]),
        "is_valid": (bool, [(one,) for one in (*own, *ODD_IDS)]),
        "matches": (bool, pairs),
        "matches_path": (bool, [(*pair, path, 1) for pair in pairs for path in ("/", "/a/b")]),
        "acl_ids": ((*sequence, type(None)), alone),
        "is_group": (bool, alone),
        "user_name": (str, alone),
        "redact": (str, [(one,) for one in acl_ids]),
    }
    return {
        method: [_pure(provider, method, arguments, kind, watched) for arguments in each]
        for method, (kind, each) in calls.items()
    }


def _pure(
    provider: AuthProvider, method: str, arguments: tuple[object, ...], kind: Any, watched: bool
) -> object:
    events: list[str] = []
    _watch_io()

    def call() -> object:
        _watched.events = events
        return getattr(provider, method)(*arguments)

    try:
        answer = _called(method, call, PURE_LIMIT_S if watched else LOGIN_LIMIT_S)
    except AssertionError:
        raise
    except Exception as error:
        raise AssertionError(f"{method}{arguments!r:.80} raises {error!r}") from error
    assert not (watched and events), f"{method} is not pure: {events[0]}"
    assert isinstance(answer, kind), f"{method} returns {type(answer).__name__}"
    return answer


@cache
def _watch_io() -> None:
    """Record the I/O of threads that have a list `_watched.events` (PEP 578)."""

    def record(event: str, _arguments: tuple[object, ...]) -> None:
        if event.startswith(_IO_EVENTS) and hasattr(_watched, "events"):
            _watched.events.append(event)

    sys.addaudithook(record)
