"""The limit on calls to a provider whose back end does not answer."""

from __future__ import annotations

import tracemalloc
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

import pytest

from zkd.base import budget
from zkd.plugins import logins
from zkd.plugins.api import AuthExchange, AuthFailed, AuthProvider, Login, Origin, Unavailable
from zkd.plugins.auth import AuthRegistry
from zkd.plugins.loader import PluginSet
from zkd.plugins.outage import PROBES_AT_ONCE, SUBJECTS_MAX, TURN_MAX_S, TURN_S, NotAsked, Outage

ORIGIN = Origin("10.1.2.3", 4711)


class Service(AuthProvider):
    """Fails for the users whose names start with `down`, and is also the tests' clock."""

    scheme = "sasl"

    def __init__(self) -> None:
        self.now = 1000.0
        self.down = ""
        self.error: type[Exception] = Unavailable
        self.calls = 0

    def ask(self, user: str) -> list[tuple[str, str]]:
        self.calls += 1
        if user.startswith(self.down):
            raise self.error("no route to the service")
        if user == "wrong":
            raise AuthFailed
        return [(self.scheme, user)]

    def authenticate(self, data: bytes, origin: Origin) -> Any:
        return self.ask((origin.certificate or data).decode())

    def recheck(self, login: Login) -> Login:
        return Login(self.ask(login.identities[0][1]))

    def begin_exchange(self, origin: Origin) -> AuthExchange:
        return Exchange(self)

    def is_valid(self, acl_id: str) -> bool:
        return True


class Exchange(AuthExchange):
    """Only its second step needs the service."""

    def __init__(self, service: Service) -> None:
        self.service = service

    def step(self, token: bytes) -> bytes:
        if token:
            self.identities = self.service.ask(token.decode().split()[0])
        return b"nonce"


@pytest.fixture
def service(monkeypatch: pytest.MonkeyPatch) -> Service:
    made = Service()
    monkeypatch.setattr(logins, "time", SimpleNamespace(monotonic=lambda: made.now))
    return made


@pytest.fixture
def registry(service: Service, third_party: Callable[..., PluginSet]) -> AuthRegistry:
    return AuthRegistry(third_party(service))


@pytest.fixture(params=["login", "certificate", "retry", "recheck", "sasl"])
def gets_in(request: pytest.FixtureRequest, service: Service, registry: AuthRegistry) -> Any:
    """`gets_in(user)`: one attempt on one of the paths, each time from another port."""
    granted: dict[str, Login] = {}

    def attempt(user: str) -> bool:
        origin = replace(ORIGIN, port=service.calls, is_retry=request.param == "retry")
        try:
            if request.param == "recheck":
                registry.recheck("sasl", granted.setdefault(user, Login([("sasl", user)])))
            elif request.param == "certificate":
                registry.login("sasl", b"", replace(origin, certificate=user.encode()))
            elif request.param == "sasl":
                exchange, _ = registry.step(None, b"", origin, user)
                registry.step(exchange, f"{user} {service.now}".encode(), origin, user)
            else:
                registry.login("sasl", user.encode(), origin)
        except Unavailable:
            return False
        return True

    return attempt


@pytest.mark.parametrize(("clients", "repeats_max"), [(1, 36), (100, 100), (300, 100)])
def test_repeated_calls_are_bounded_by_time(
    service: Service, gets_in: Any, clients: int, repeats_max: int
) -> None:
    for _ in range(60):
        service.now += 0.5
        assert not any([gets_in(f"u{n}") for n in range(clients)])  # noqa: C419
    assert service.calls - clients >= 30
    assert service.calls - 2 * clients <= repeats_max
    service.down = "nobody"
    service.now += 1
    assert all(gets_in(f"u{n}") for n in range(clients))


def test_one_failure_does_not_put_a_user_behind_the_clients_of_an_outage(
    service: Service, gets_in: Any
) -> None:
    assert not gets_in("ann")
    service.down = "crafted"
    for _ in range(2):
        service.now += TURN_S / 2
        assert not any([gets_in(f"crafted{n}") for n in range(100)])  # noqa: C419
    assert gets_in("ann")


def test_a_timeout_is_limited_too(service: Service, gets_in: Any) -> None:
    service.error = TimeoutError
    for _ in range(50):
        gets_in("ann")
    assert service.calls == 1 + PROBES_AT_ONCE


def test_others_log_in_during_a_partial_outage_and_do_not_end_it(
    service: Service, gets_in: Any
) -> None:
    service.down = "crafted"
    for n in range(50):
        assert not gets_in("crafted")
        assert gets_in("ann")
        assert gets_in(f"new{n}")
        with pytest.raises(AuthFailed):
            gets_in("wrong")
    assert service.calls == 150 + 1 + PROBES_AT_ONCE


@pytest.mark.parametrize(("older", "newer", "within_s"), [(500, 0, TURN_S), (0, 500, TURN_MAX_S)])
def test_clients_that_take_every_probe_cannot_keep_a_user_out(
    service: Service, gets_in: Any, older: int, newer: int, within_s: float
) -> None:
    for user in [*(f"crafted{n}" for n in range(older)), "ann"]:
        gets_in(user)
    gets_in("ann")  # its first repeat
    for n in range(newer):
        gets_in(f"crafted{n}")
    service.down, began = "crafted", service.now
    while True:
        for _ in range(2 * PROBES_AT_ONCE):
            gets_in("crafted0")
        if gets_in("ann"):
            break
        service.now += 1
        assert service.now - began <= within_s


def test_a_refusal_has_the_provider_s_reason_and_spares_other_schemes(
    service: Service, third_party: Callable[..., PluginSet]
) -> None:
    other = Service()
    other.scheme, other.down = "other", "nobody"
    registry = AuthRegistry(third_party(service, other))
    for _ in range(1 + PROBES_AT_ONCE):
        with suppress(Unavailable):
            registry.login("sasl", b"ann", ORIGIN)
    assert registry.login("other", b"ann", ORIGIN).identities
    with pytest.raises(NotAsked, match="no route to the service"):
        registry.login("sasl", b"ann", ORIGIN)


def test_the_memory_of_an_outage_is_bounded() -> None:
    outage = Outage()
    tracemalloc.start()
    try:
        for n in range(3 * SUBJECTS_MAX):
            outage.failed(2**62 + n, "\N{GHOST}" * 1000, float(n))
        used, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert used < budget.FAILING_LOGINS.most
