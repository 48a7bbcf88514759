"""A real server calls a back end that does not answer only a few times a second."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss
from kazoo.retry import KazooRetry

from tests.harness import wire
from tests.harness.admin import ON, ask, port_of
from tests.harness.plugins import PluginFolder
from tests.harness.waiting import until
from zkd import testing
from zkd.plugins.outage import PROBE_EVERY_S, PROBES_AT_ONCE, TURN_S

PLUGIN = """
    from pathlib import Path
    from zkd.plugins.api import *

    def look_up(folder):
        "A credential names a folder. Each call that finds the file `down` leaves a mark there."
        if Path(folder, "down").exists():
            with open(Path(folder, "calls"), "a") as calls:
                calls.write(".")
            raise Unavailable("the service is down")
        if Path(folder, "revoked").exists():
            raise AuthFailed("revoked")
        if Path(folder, "locked").exists():
            raise Expired("locked", retry_s=0.01)
        return [("token", "ann")]

    class Exchange(AuthExchange):
        def step(self, token):
            self.identities = look_up(token.decode())

    class Token(AuthProvider):
        scheme = "token"
        bearer = True

        def authenticate(self, data, origin):
            folder = data.decode()
            rechecks = Path(folder, "rechecks").exists()
            return Login(look_up(folder), None, 0.01 if rechecks else None, folder)

        def recheck(self, login):
            look_up(login.state)
            return login

        def is_valid(self, acl_id):
            return True

    class Sasl(Token):
        scheme = "sasl"
        bearer = False

        def begin_exchange(self, origin):
            return Exchange()

    @hookimpl
    def zkd_auth_providers(config):
        return [Token(), Sasl()]
"""
ATTEMPTS = 60


class Service:
    """The back end of one credential."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.token = str(folder)
        self._began = 0.0

    def fail(self) -> None:
        self._began = time.monotonic()
        (self.folder / "calls").touch()
        (self.folder / "down").touch()

    @property
    def calls(self) -> int:
        return (self.folder / "calls").stat().st_size

    def recover(self) -> None:
        """End the outage, and check the number of calls against its length."""
        (self.folder / "down").unlink()
        calls, seconds = self.calls, time.monotonic() - self._began
        assert 0 < calls <= 2 + PROBES_AT_ONCE + seconds / PROBE_EVERY_S + seconds / TURN_S


@pytest.fixture
def service(tmp_path: Path) -> Service:
    return Service(tmp_path)


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[testing.Server]:
    folder = tmp_path_factory.mktemp("site")
    PluginFolder(folder).add("auth.token", PLUGIN)
    settings = {**ON, "authProvider.1": "plugin:token", "role.monitor": "token:ann"}
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", str(folder))
        with testing.server(settings, frontends=1) as started:
            yield started


def test_a_client_that_reconnects_quickly_keeps_its_session(
    server: testing.Server, service: Service
) -> None:
    retry = KazooRetry(max_tries=-1, delay=0.01, backoff=1)
    client = server.client(connection_retry=retry, timeout=30)
    session, states = client.client_id, []
    client.add_listener(states.append)
    service.fail()
    with suppress(ConnectionLoss):
        client.add_auth("token", service.token)
    client.auth_data.add(("token", service.token))
    until(lambda: len(states) > 2 * ATTEMPTS)
    assert_others_get_in(server, service)
    service.recover()
    until(lambda: answers(client))
    assert client.client_id == session


def answers(client: KazooClient) -> bool:
    with suppress(ConnectionLoss):
        return client.exists("/") is not None
    return False


def assert_others_get_in(server: testing.Server, service: Service) -> None:
    with wire.Client(server.port) as other:
        other.ask(wire.AUTH, wire.auth("token", f"{service.token}/other".encode()))
        other.ask(wire.SASL, wire.text(f"{service.token}/other"))


def test_sasl_is_limited_by_session(server: testing.Server, service: Service) -> None:
    service.fail()
    client = wire.Client(server.port)
    for _ in range(ATTEMPTS):
        with client:
            client.begin(wire.SASL, wire.text(service.token))
            assert client.receive() is None
        client = wire.Client(
            server.port, session=client.session.session, password=client.session.password
        )
    client.close()
    assert_others_get_in(server, service)
    service.recover()


def test_http_logins_are_limited(server: testing.Server, service: Service) -> None:
    port = port_of(server)

    def status() -> int:
        return ask(port, "/api/v1/me", headers={"Authorization": f"Bearer {service.token}"}).status

    until(lambda: status() == 200)
    service.fail()
    assert {status() for _ in range(ATTEMPTS)} == {503}
    service.recover()
    until(lambda: status() == 200)


@pytest.mark.parametrize(("before", "after"), [("rechecks", "revoked"), ("locked", "valid")])
def test_rechecks_and_retries_are_limited_and_continue(
    server: testing.Server, service: Service, before: str, after: str
) -> None:
    """The connection outlasts the outage. A revocation or an unlocked account then closes it."""
    (service.folder / before).touch()
    with wire.Client(server.port) as client:
        client.ask(wire.AUTH, wire.auth("token", service.token.encode()))
        service.fail()
        until(lambda: service.calls > 1 + PROBES_AT_ONCE)
        calls = service.calls
        until(lambda: service.calls > calls + 2)
        assert client.call(wire.PING)[0] == 0
        (service.folder / before).rename(service.folder / after)
        service.recover()
        assert client.receive() is None
