"""Calls to auth providers outside the event loop, with a time limit. Only that client waits.

An auth packet is one call; a login by SASL (opcode 102) has as many as its mechanism needs, and the
connection keeps it in between (server/ZooKeeperServer.java: processPacket, processSasl).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from time import monotonic
from typing import Any

from zkd.base.jute.protocol import Err
from zkd.plugins.api import AuthExchange, AuthFailed, Disconnect, Expired, Login, Unavailable
from zkd.plugins.logins import PLAIN, SASL
from zkd.server.frontend.connections import replies, states
from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.flow.backlog import without_pings
from zkd.server.frontend.shared import Shared

DIGEST = "digest"
"""The scheme whose credential must not be null."""
ENSEMBLE = "ensemble"
"""The scheme that identifies no client but the ensemble that it wants."""
PINGS_EVERY_S = 0.25
"""How often the pings of a client that waits for a provider are answered."""


def start(shared: Shared, client: Client, xid: int, scheme: str, data: bytes | None) -> None:
    """An auth packet has come: ask its provider; what the client sends meanwhile waits."""
    origin, timeout_s = client.origin, shared.config.auth_timeout / 1000

    def work() -> Login:
        if data is None and scheme == DIGEST:  # null and empty are the same to all other schemes
            raise AuthFailed("the credential is null")
        return shared.auth.login(scheme, data or b"", origin, timeout_s)

    named = scheme == ENSEMBLE and bool(data and shared.config.ensemble_auth_names)
    asked = monotonic()

    def done(result: Login | AuthFailed | Disconnect) -> None:
        if isinstance(result, Expired) and result.retry_s is not None:
            shared.logins.retry_later(client, scheme, data or b"", result.retry_s)
        _authenticated(shared, client, xid, scheme, asked, result, named=named)

    _begin(shared, client, scheme, work, done)


def step(shared: Shared, client: Client, xid: int, token: bytes) -> None:
    """A token of a login by SASL has come; what the client sends meanwhile waits."""
    work = partial(shared.auth.step, client.login, token, client.origin)
    _begin(shared, client, SASL, work, partial(_stepped, shared, client, xid))


def _begin(
    shared: Shared,
    client: Client,
    scheme: str,
    work: Callable[[], object],
    done: Callable[[Any], None],
) -> None:
    pings = _Pings(shared, client)

    def returned(result: object) -> None:
        pings.stop()
        done(result)

    client.line_held = False  # the end of the login resumes it
    client.hold()
    shared.logins.ask(client, scheme, work, returned)


class _Pings:
    """Answers a client's pings while it waits for a provider. A closure that schedules itself would
    be a cycle, which is never freed (`collect_cycles`)."""

    def __init__(self, shared: Shared, client: Client) -> None:
        self._shared = shared
        self._client = client
        self._timer: asyncio.TimerHandle | None = shared.loop.call_later(PINGS_EVERY_S, self._due)

    def _due(self) -> None:
        shared, self._timer = self._shared, None
        if shared.logins.waits(self._client):
            _answer_pings(shared, self._client)
            self._timer = shared.loop.call_later(PINGS_EVERY_S, self._due)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()


def _answer_pings(shared: Shared, client: Client) -> None:
    """Answer the pings among the requests that wait, so that the client does not give up.

    A reply without a ping would be fatal to kazoo while it sends its credentials again.
    """
    if client.state != states.HELD or client.backlog is not None:
        return
    rest, pings = without_pings(b"".join(client.buffer))
    if pings:
        client.buffer = [rest]
        client.took(pings, 0)
        shared.counters.packets_received += pings
        shared.counters.bytes_received += 12 * pings
        for _ in range(pings):
            client.reply(-2, 0)
        client.flush()


def _authenticated(
    shared: Shared,
    client: Client,
    xid: int,
    scheme: str,
    asked: float,
    result: Login | AuthFailed | Disconnect,
    *,
    named: bool,
) -> None:
    if isinstance(result, Expired):
        shared.log.info("auth.expired", client=client.peer, scheme=scheme, reason=str(result))
        shared.metrics.auth_expired.add(scheme)
        if shared.audit is not None:
            shared.audit.login_failed(client, scheme)
        shared.logins.expired.setdefault(client, False)
        _answer(shared, client, xid, b"")
    elif isinstance(result, AuthFailed):
        _count_failed(shared, client, scheme, str(result))
        _end(shared, client, xid, Err.AUTH_FAILED)
    elif isinstance(result, Disconnect):
        if named and not isinstance(result, Unavailable):
            shared.metrics.ensemble_auth["fail"].value += 1
        _disconnect(shared, client, scheme, result)
    else:
        if scheme == ENSEMBLE:
            shared.metrics.ensemble_auth["success" if named else "skip"].value += 1
        shared.logins.grant(client, scheme, result, asked)
        if shared.logins.expired.get(client) and shared.logins.proven(client):
            _end(shared, client, xid, 0, reason="the client has to set its watches again")
        else:
            _answer(shared, client, xid, b"")


def _stepped(
    shared: Shared,
    client: Client,
    xid: int,
    result: tuple[AuthExchange | None, bytes | None] | AuthFailed | Disconnect,
) -> None:
    if isinstance(result, AuthFailed):
        _count_failed(shared, client, SASL, str(result))
        client.login = None
        if SASL in shared.login_schemes:
            _end(shared, client, xid, Err.SESSION_CLOSED_REQUIRE_SASL_AUTH, replies.NULL)
        elif shared.config.allow_sasl_failed_clients:
            _answer(shared, client, xid, replies.NULL)
        else:
            _end(shared, client, xid, Err.AUTH_FAILED, replies.NULL)
    elif isinstance(result, Disconnect):
        _disconnect(shared, client, SASL, result)
    else:
        exchange, answer = result
        found = exchange.identities if exchange is not None else None
        client.login = exchange if found is None else None
        shared.logins.grant(client, SASL, Login(found or (), state=PLAIN), monotonic())
        _answer(shared, client, xid, replies.buffer(answer))


def _answer(shared: Shared, client: Client, xid: int, body: bytes) -> None:
    """Answer, and go on with what has come meanwhile."""
    if client.state != states.HELD:
        return
    client.sent += 1
    client.out += (replies.header(len(body), xid, 0, 0), body)
    client.resume()
    client.flush()


def _disconnect(shared: Shared, client: Client, scheme: str, why: Disconnect) -> None:
    """Close without a reply, so that the client tries again."""
    if isinstance(why, Unavailable):
        shared.logins.count_unavailable(client, scheme, why)
        client.close("the auth provider is unavailable")
    else:
        client.refuse("auth.disconnect", scheme=scheme)


def _count_failed(shared: Shared, client: Client, scheme: str, why: str) -> None:
    shared.log.warning("auth.failed", client=client.peer, scheme=scheme, reason=why)
    shared.metrics.auth_failed.value += 1
    shared.metrics.auth_failed_by.add(scheme if scheme in shared.auth.schemes else "unknown")
    if shared.audit is not None:
        shared.audit.login_failed(client, scheme)


def _end(
    shared: Shared,
    client: Client,
    xid: int,
    err: int,
    body: bytes = b"",
    reason: str = "authentication failed",
) -> None:
    if client.state == states.HELD:
        client.out += (replies.header(len(body), xid, 0, err), body)
        client.flush()
        client.close(reason)
