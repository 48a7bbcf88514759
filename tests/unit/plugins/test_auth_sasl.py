"""The providers of the schemes sasl and ensemble."""

from __future__ import annotations

import hmac
import re
import secrets
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

import zkd_auth_ensemble
import zkd_auth_sasl
from tests.harness.errors import raises
from zkd.base.sasl import users
from zkd.base.sasl.digest import CLIENTS, DigestClient, keys
from zkd.plugins.api import SUPER, AuthExchange, AuthFailed, AuthProvider, Disconnect, Origin
from zkd.plugins.auth import AuthRegistry
from zkd.plugins.loader import PluginSet

HERE = Origin("127.0.0.1", 1)


@pytest.fixture
def configured(tmp_path: Path) -> dict[str, str]:
    path = tmp_path / "users.yaml"
    names = ("ann", "root", "super", "ops")
    users.write(path, {"clients": {name: {"password": name} for name in names}})
    return {"sasl.users": str(path)}


def provider(config: dict[str, str]) -> AuthProvider:
    (found,) = zkd_auth_sasl.zkd_auth_providers(config)
    return found


def log_in(config: dict[str, str], user: str, password: str) -> AuthExchange:
    login = provider(config).begin_exchange(HERE)
    assert login is not None
    client = DigestClient(CLIENTS, user, keys(user, CLIENTS.realm, password))
    challenge = login.step(b"")
    assert challenge is not None
    assert login.identities is None
    answer = client.step(challenge)
    assert answer is not None
    login.step(answer)
    return login


def test_it_is_there_when_it_is_asked_for(configured: dict[str, str]) -> None:
    assert zkd_auth_sasl.zkd_auth_providers({}) == []
    named = {"authProvider.1": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"}
    assert provider(named).begin_exchange(HERE) is None
    assert provider(configured).begin_exchange(HERE) is not None


def test_super_users(configured: dict[str, str]) -> None:
    config = configured | {"superUser": "root", "superUser.ops": "ops"}
    assert log_in(config, "ann", "ann").identities == (("sasl", "ann"),)
    assert log_in(config, "root", "root").identities == (("sasl", "root"), SUPER)
    assert log_in(config, "ops", "ops").identities == (("sasl", "ops"), SUPER)


def test_the_configured_password_of_super_wins(configured: dict[str, str]) -> None:
    config = configured | {"SASLAuthenticationProvider.superPassword": "better"}
    assert log_in(config, "super", "better").identities == (("sasl", "super"),)
    with pytest.raises(AuthFailed):
        log_in(config, "super", "super")


def test_whom_an_acl_means(configured: dict[str, str]) -> None:
    plain = provider(configured)
    assert plain.matches("ann", "ann")
    assert not plain.matches("ann", "bob")
    assert plain.matches("super", "bob")
    assert provider(configured | {"letAnySaslUserDoX": "all"}).matches("ann", "all")
    assert not plain.matches("ann", "all")
    assert plain.is_valid("ann/host@REALM")
    assert not plain.is_valid("a@b@c")


def test_wrong_rules_stop_the_start(configured: dict[str, str]) -> None:
    with raises("invalid_value", "RULE:"):
        provider(configured | {"security.auth_to_local": "RULE:x"})


def test_a_login_goes_through_the_registry(
    configured: dict[str, str], third_party: Callable[..., PluginSet]
) -> None:
    registry = AuthRegistry(third_party(provider(configured)))
    login, challenge = registry.step(None, b"", HERE)
    assert login is not None
    assert challenge
    with pytest.raises(AuthFailed):
        registry.step(login, b"rubbish", HERE)
    assert AuthRegistry(third_party()).step(None, b"", HERE) == (None, None)


class Foreign(AuthProvider):
    """A third party's, with one login."""

    scheme = "sasl"

    def __init__(self, exchange: AuthExchange) -> None:
        self.exchange = exchange

    def authenticate(self, data: bytes, origin: Origin) -> list[tuple[str, str]]:
        return []

    def is_valid(self, acl_id: str) -> bool:
        return True

    def begin_exchange(self, origin: Origin) -> AuthExchange:
        return self.exchange


class Broken(AuthExchange):
    """A login that does wrong."""

    def __init__(self, answer: Callable[[], Any], identities: Any = None) -> None:
        self.answer, self.identities = answer, identities

    def step(self, token: bytes) -> bytes | None:
        answer: bytes | None = self.answer()
        return answer


@pytest.mark.parametrize(
    "login",
    [Broken(lambda: 1 // 0), Broken(lambda: "text"), Broken(lambda: b"", identities=["ann"])],
    ids=["raises", "answers with text", "has no identities"],
)
def test_a_login_that_does_wrong_fails_for_its_client_alone(
    login: AuthExchange, third_party: Callable[..., PluginSet]
) -> None:
    plugins = third_party(Foreign(login))
    registry = AuthRegistry(plugins, limit_s=30.0)  # what is late would count as another fault
    with pytest.raises(AuthFailed, match="sasl"):
        registry.step(None, b"", HERE)
    assert sum(plugins.faults.counts.values()) == 1


def test_the_login_of_the_documents_works(third_party: Callable[..., PluginSet]) -> None:
    page = (Path(__file__).parents[3] / "docs" / "plugins.md").read_text()
    (code,) = re.findall(r"```python\n(class Challenge.*?)```", page, re.DOTALL)
    names: dict[str, Any] = {"AuthExchange": AuthExchange, "AuthFailed": AuthFailed}
    exec(code, names | {"hmac": hmac, "secrets": secrets}, names)
    registry = AuthRegistry(third_party(Foreign(names["Challenge"](b"key"))))
    login, challenge = registry.step(None, b"", HERE)
    assert login is not None
    assert challenge is not None
    proof = hmac.digest(b"key", challenge + b"ann", "sha256")
    with pytest.raises(AuthFailed):
        registry.step(login, b"eve:" + proof, HERE)
    registry.step(login, b"ann:" + proof, HERE)
    assert login.identities == [("sasl", "ann")]


def test_a_client_of_another_ensemble_is_sent_away() -> None:
    assert zkd_auth_ensemble.zkd_auth_providers({}) == []
    (ours,) = zkd_auth_ensemble.zkd_auth_providers({"ensembleAuthName": "blue, green"})
    assert ours.authenticate(b"green", HERE) == ()
    assert ours.authenticate(b"", HERE) == ()
    with pytest.raises(Disconnect):
        ours.authenticate(b"red", HERE)
    assert not ours.is_valid("green")
    assert not ours.matches("green", "green")
    java = "org.apache.zookeeper.server.auth.EnsembleAuthenticationProvider"
    (any_name,) = zkd_auth_ensemble.zkd_auth_providers({"authProvider.1": java})
    assert any_name.authenticate(b"red", HERE) == ()
