"""Logins of clients, which may take long and hold only their own client."""

from __future__ import annotations

import pytest
from one_process import InOneProcess

from tests.harness import wire
from zkd.base.bus import messages as bus
from zkd.base.errors import OperatorError
from zkd.config import load
from zkd.server.frontend.connections import states
from zkd.server.frontend.logins import login_book
from zkd.server.frontend.logins.authenticator import required_schemes


def test_a_login_adds_an_identity_here_and_at_the_peer(front: InOneProcess) -> None:
    client = front.client()
    client.request(wire.AUTH, wire.auth("digest", b"ann:one"))
    assert [scheme for scheme, _ in client.connection.identities] == ["ip", "digest"]
    ((_, _, op, payload),) = front.peer.requests()
    assert (op, payload) == (bus.IDENTITIES, client.connection.identities)
    assert client.replies() == [(1, 0, 0, b"")]


def test_what_follows_a_login_is_done_by_who_has_logged_in(front: InOneProcess) -> None:
    client = front.client()
    auth = wire.request(1, wire.AUTH, wire.auth("digest", b"ann:one"))
    client.send(wire.frame(auth) + wire.frame(wire.request(2, wire.WHO_AM_I)))
    _, (_, _, _, body) = client.replies()
    assert wire.text("ann") in body


@pytest.mark.parametrize(("scheme", "data"), [("nobody", b"x"), ("digest", None)])
def test_a_login_that_fails_ends_the_connection(
    front: InOneProcess, scheme: str, data: bytes | None
) -> None:
    client = front.client()
    client.request(wire.AUTH, wire.auth(scheme, data))
    assert client.replies() == [(1, 0, -115, b"")]
    assert client.state == states.CLOSED
    assert front.frontend.metrics.auth_failed.value == 1


def test_a_client_cannot_have_identities_without_end(front: InOneProcess) -> None:
    client = front.client()
    for number in range(3):
        user = b"%d" % number + bytes(login_book.IDENTITIES_BYTES_MAX // 3)
        client.request(wire.AUTH, wire.auth("digest", user + b":one"))
    assert client.state == states.CLOSED


def test_a_scheme_that_nobody_has_cannot_be_required(front: InOneProcess) -> None:
    auth = front.frontend.auth
    assert required_schemes(front.frontend.config, auth) == frozenset()
    settings = {"enforce.auth.enabled": "true", "enforce.auth.schemes": "kerberos"}
    config = load(None, {"dataDir": "/tmp", **settings})
    with pytest.raises(OperatorError, match="kerberos"):
        required_schemes(config, auth)
