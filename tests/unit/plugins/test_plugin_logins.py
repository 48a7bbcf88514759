"""The blocking calls to providers: validation, `async` methods and groups."""

from __future__ import annotations

import asyncio
import math
import re
import threading
from collections.abc import Callable
from typing import Any

import pytest

from zkd.plugins.api import AuthFailed, AuthProvider, Expired, Login, Origin, Unavailable
from zkd.plugins.auth import AuthRegistry
from zkd.plugins.loader import PluginSet

Make = Callable[..., PluginSet]
ORIGIN = Origin("10.1.2.3", 4711)
ANN = (("t", "ann"), ("t", "@ops"))


class Scripted(AuthProvider):
    scheme = "t"

    def __init__(self, answer: Callable[[], Any]) -> None:
        self.answer = answer

    def authenticate(self, data: bytes, origin: Origin) -> Any:
        return self.answer()

    def recheck(self, login: Login) -> Any:
        return self.answer()

    def is_valid(self, acl_id: str) -> bool:
        return True

    def is_group(self, identity_id: str) -> bool:
        return identity_id.startswith("@")


@pytest.mark.parametrize("field", ["expires_at", "recheck_s"])
@pytest.mark.parametrize("value", [math.nan, math.inf, "9", True, pytest.param(10**400, id="huge")])
def test_a_time_must_be_a_finite_number(
    third_party: Make, field: str, value: Any, caplog: pytest.LogCaptureFixture
) -> None:
    registry = AuthRegistry(third_party(Scripted(lambda: Login(ANN, **{field: value}))))
    with pytest.raises(AuthFailed, match=r"scheme t\b"):
        registry.login("t", b"", ORIGIN)
    assert re.search(rf"^ERROR .*\b{field}\b", caplog.text, re.MULTILINE)


@pytest.mark.parametrize(
    ("answer", "error"),
    [(Login(ANN, 1), Expired), (Login(ANN, recheck_s=0), AuthFailed), (ANN, AuthFailed)],
)
def test_a_recheck_must_return_a_current_login(
    third_party: Make, answer: object, error: type[Exception]
) -> None:
    with pytest.raises(error):
        AuthRegistry(third_party(Scripted(lambda: answer))).recheck("t", Login(ANN))


def test_an_async_provider_is_cancelled_at_the_timeout(third_party: Make) -> None:
    cancelled = threading.Event()

    async def hang() -> None:
        try:
            await asyncio.Event().wait()
        except asyncio.CancelledError:
            cancelled.set()
            raise

    with pytest.raises(Unavailable):
        AuthRegistry(third_party(Scripted(hang))).login("t", b"", ORIGIN, 0.5)
    assert cancelled.wait(10)


def test_an_async_provider_survives_its_own_exit(third_party: Make) -> None:
    answers = [Login(list(ANN)), None]

    async def answer() -> Login:
        if (login := answers.pop()) is None:
            raise SystemExit
        return login

    registry = AuthRegistry(third_party(Scripted(answer)))
    with pytest.raises(AuthFailed):
        registry.login("t", b"", ORIGIN)
    assert registry.login("t", b"", ORIGIN) == Login(ANN)


def test_groups_are_not_users(third_party: Make) -> None:
    registry = AuthRegistry(third_party(Scripted(tuple)), limit_s=30.0)
    assert (registry.users(ANN), registry.users(ANN[1:])) == ("ann", None)
