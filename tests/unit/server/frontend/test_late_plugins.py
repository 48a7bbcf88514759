"""What clients get while an auth plugin does not answer: never NOAUTH, and never the data."""

from __future__ import annotations

import pytest

from tests.harness import wire
from zkd.base.jute.protocol import Err
from zkd.plugins.auth import OFF_S
from zkd.server.frontend.connections import states
from zkd.tree import acl as acls
from zkd.tree.errors import Undecided

OWN = [(31, "ip", "127.0.0.1")]
LONG = [*OWN, *((31, "ip", f"10.0.0.{n}") for n in range(20))]


def late(*_):
    raise Undecided


@pytest.mark.parametrize("acl", [OWN, LONG])
def test_requests_get_an_error_that_clients_retry(front, monkeypatch, acl):
    client = front.client()
    assert client.ask(wire.CREATE, wire.create("/a", b"secret", acl, 0))[0] == 0
    child = wire.create("/a/b", b"", wire.OPEN, 0)
    requests = [
        (wire.GET_DATA, wire.watched("/a")),
        (wire.MULTI_READ, wire.multi([(wire.GET_DATA, wire.watched("/a"))])),
        (wire.MULTI, wire.multi([(wire.CREATE, child)])),
        (wire.CREATE, wire.create("/c", b"", [(1, "ip", "10.9.9.9")], 0)),
    ]
    with monkeypatch.context() as patch:
        patch.setattr(front.frontend.auth, "matches_any", late)
        patch.setattr(front.frontend.auth, "is_valid", late)
        assert [client.ask(*one) for one in requests] == [(Err.OPERATION_TIMEOUT, b"")] * 4
    assert [client.ask(*one)[0] for one in requests] == [0] * 4


def test_an_event_is_not_dropped_silently(front, monkeypatch):
    watcher, writer, returning = front.client(), front.client(), front.client()
    watcher.ask(wire.EXISTS, wire.watched("/a", 1))
    monkeypatch.setattr(front.frontend.auth, "matches_any", late)
    assert writer.ask(wire.CREATE, wire.create("/a", b"", OWN, 0))[0] == 0
    returning.request(wire.SET_WATCHES, wire.set_watches(0, [[], ["/a"], []]))
    for client in (watcher, returning):
        assert (client.state, client.replies()) == (states.CLOSED, [])


@pytest.fixture
def late_ip(monkeypatch):
    """Makes `on_connect` of the scheme ip late in a front-end; `undo` ends that."""

    def patch(front):
        monkeypatch.setattr(front.frontend.auth._slots["ip"], "on_connect", late)
        return front

    patch.undo = monkeypatch.undo
    return patch


def test_a_connection_without_all_its_identities_is_served_and_gets_them_later(front, late_ip):
    front.client().ask(wire.CREATE, wire.create("/a", b"secret", OWN, 0))
    front.client().ask(wire.CREATE, wire.create("/other", b"", [(31, "ip", "10.9.9.9")], 0))
    client = late_ip(front).client()
    client.ask(wire.AUTH, wire.auth("digest", b"ann:a"))
    auth, identities = front.frontend.auth, client.connection.identities
    assert acls.fix_up([(31, "auth", "")], identities, auth), "`auth:` does not stand for ip"
    reads = [(wire.GET_DATA, wire.watched(path)) for path in ("/", "/a", "/other")]
    assert [client.ask(*one)[0] for one in reads] == [0, *[Err.OPERATION_TIMEOUT] * 2]
    late_ip.undo()
    front.frontend.authenticator.retry_undecided(0)
    assert [client.ask(*one)[0] for one in reads] == [0, 0, Err.NO_AUTH]
    assert [scheme for scheme, _ in client.connection.identities] == ["ip", "digest"]
    assert not front.frontend.authenticator.undecided


def test_a_connection_for_which_the_plugin_is_late_again_waits_a_minute(front, late_ip):
    client, gone = late_ip(front).client(), front.client()
    gone.connection.close("test")
    front.frontend.authenticator.retry_undecided(0)
    late_ip.undo()
    front.frontend.authenticator.retry_undecided(OFF_S - 1)
    assert list(front.frontend.authenticator.undecided) == [client.connection]
    front.frontend.authenticator.retry_undecided(OFF_S)
    assert client.connection.identities == (("ip", "127.0.0.1"),)


def test_a_late_plugin_frees_no_client_from_its_tenant(begin, late_ip):
    front = late_ip(begin(**{"tenant.a.identities": "ip:127.0.0.1"}))
    client = front.connect()
    assert (client.state, client.transport.closing) == (states.CLOSED, True)
    assert not front.frontend.clients.connections


def test_a_client_that_may_have_the_required_login_is_not_told_that_it_has_none(begin, late_ip):
    front = late_ip(begin(**{"enforce.auth.enabled": "true", "enforce.auth.schemes": "ip,digest"}))
    silent, ann = front.client(), front.client()
    silent.request(wire.GET_DATA, wire.watched("/"))
    assert (silent.state, silent.replies()) == (states.CLOSED, [])
    ann.ask(wire.AUTH, wire.auth("digest", b"ann:a"))
    assert ann.ask(wire.GET_DATA, wire.watched("/"))[0] == 0
