"""Which logins a front-end checks in its event loop, and which it leaves to a thread."""

from __future__ import annotations

from pathlib import Path

import pytest
from one_process import Client, InOneProcess

from tests.harness import wire
from zkd.base.blocking import WouldBlock, without_blocking
from zkd.base.jute.codec import int_
from zkd.base.sasl import digest, gss, logins, users
from zkd.plugins.auth import AuthRegistry
from zkd.plugins.guard import Provenance
from zkd.plugins.loader import Loaded, PluginSet
from zkd.plugins.logins import QUICK_BYTES
from zkd.plugins.sasl import SaslServer
from zkd.server.frontend.connections import states
from zkd_auth_digest import DigestProvider

LOGIN = (wire.AUTH, wire.auth("digest", b"ann:one"))


@pytest.fixture
def users_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(logins, "is_local", lambda path: True)
    users.write(tmp_path / "users", {"clients": {"ann": {"password": "one"}}})
    return tmp_path / "users"


def threaded(front: InOneProcess, monkeypatch: pytest.MonkeyPatch) -> list[object]:
    """Return a list that gets each call that the front-end hands to a thread from now on."""
    calls: list[object] = []
    run = front.loop.run_in_executor
    monkeypatch.setattr(
        front.loop, "run_in_executor", lambda *call: calls.append(call) or run(*call)
    )
    return calls


def log_in(client: Client, password: str) -> int:
    """Log in as ann by DIGEST-MD5, and return the error code."""
    side = digest.DigestClient(
        digest.CLIENTS, "ann", digest.keys("ann", digest.CLIENTS.realm, password)
    )
    token = side.step(client.ask(wire.SASL, int_(0))[1][4:])
    return client.ask(wire.SASL, int_(len(token)) + token)[0]


@pytest.mark.parametrize(
    ("scheme", "size", "threads"),
    [("digest", 20, 0), ("ip", 0, 0), ("ensemble", 0, 0), ("digest", QUICK_BYTES, 1)],
)
def test_only_a_long_credential_needs_a_thread(begin, monkeypatch, scheme, size, threads):
    front = begin(ensembleAuthName="zoo")
    calls = threaded(front, monkeypatch)
    assert front.client().ask(wire.AUTH, wire.auth(scheme, b"a" * size)) == (0, b"")
    assert len(calls) == threads


def test_only_a_changed_users_file_needs_a_thread(begin, users_file, monkeypatch):
    front = begin(**{"sasl.users": str(users_file)})
    calls, client, refused = threaded(front, monkeypatch), front.client(), front.client()
    assert (log_in(client, "one"), log_in(refused, "wrong"), len(calls)) == (0, -115, 0)
    assert ("sasl", "ann") in client.connection.identities
    assert (refused.state, front.frontend.metrics.auth_failed.value) == (states.CLOSED, 1)
    users.write(users_file, {"clients": {"ann": {"password": "another"}}})
    assert (log_in(front.client(), "one"), len(calls)) == (-115, 1)
    assert (log_in(front.client(), "another"), len(calls)) == (0, 1)


def test_no_step_of_kerberos_runs_in_the_event_loop(monkeypatch):
    monkeypatch.setattr(gss, "credentials", lambda login, accept: None)
    monkeypatch.setattr(gss, "default_realm", lambda: "")
    exchange = SaslServer({"sasl.keytab": "keytab"}).begin(lambda name: ())
    monkeypatch.setattr(gss, "library", lambda: pytest.fail("the library was used"))
    begun = object.__new__(gss.GssServer)
    for side in (exchange, begun):
        with pytest.raises(WouldBlock):
            without_blocking(lambda side=side: side.step(b"a ticket"))


@pytest.mark.parametrize(
    ("plugin", "shipped", "is_quick"),
    [("auth.digest", True, True), ("auth.digest", False, False), ("auth.new", True, False)],
)
def test_a_plugin_needs_a_thread_unless_it_is_known_to_be_quick(plugin, shipped, is_quick):
    plugins = PluginSet()
    plugins.auth.append(Loaded(Provenance(plugin, "any", "1", shipped), DigestProvider()))
    assert AuthRegistry(plugins).is_quick("digest", 10) == is_quick


def test_a_client_gets_one_login_for_each_iteration_of_the_loop(front):
    client = front.client()
    client.batch(*[LOGIN] * 3)
    for xid in (1, 2, 3):
        front.turn()
        assert client.codes() == [(xid, 0)]


def test_a_client_that_has_left_gets_no_identity(front):
    client, errors = front.client(), []
    front.loop.set_exception_handler(lambda loop, error: errors.append(error))
    client.batch(LOGIN)
    client.protocol.connection_lost(None)
    front.iterate()
    assert [scheme for scheme, _ in client.connection.identities] == ["ip"]
    assert (front.frontend.logins.waits(client.connection), errors) == (False, [])
