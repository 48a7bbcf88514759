"""Auth packets, SASL packets, and the connections that lack a required identity.

An auth provider is called outside the event loop, with a time limit, and only its client waits
(`ZooKeeperServer.java`: processPacket, processSasl). Only the built-in logins that neither wait nor
take long run in the event loop, because the way to a thread and back costs more than they do.

With `enforce.auth.*` or `sessionRequireClientSASLAuth`, a connection is UNPROVEN until it has an
identity of a required scheme. Any request but a login closes it with error -124
(`AuthenticationHelper.java`). After expired credentials, its requests get NOAUTH instead, until the
application adds valid ones. A reload can make a connection UNPROVEN. It is closed instead if it has
watches or unanswered requests, because their events and replies must not reach it.

A connection is *undecided* if an auth plugin has not answered `on_connect` in time. It is served
with the identity `undecided:SCHEME`, and gets OPERATIONTIMEOUT where an ACL would refuse it. The
plugin is asked again periodically.

A connection is held until a later iteration of the loop after any login, so a client that sends
many logins gets one for each iteration.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from time import monotonic
from typing import Any

from zkd.base.jute.names import OP_LABELS
from zkd.base.jute.protocol import Err, Op
from zkd.config import Config
from zkd.plugins import api
from zkd.plugins.auth import OFF_S, AuthRegistry
from zkd.plugins.logins import PLAIN, SASL
from zkd.server.frontend.connections import replies, states
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.connections.frames import PING_BYTES, without_pings
from zkd.server.frontend.logins.client_logins import ClientLogins, lacks_login
from zkd.server.frontend.metrics import FrontEndMetrics
from zkd.server.frontend.writing.audit import Audit
from zkd.server.frontend.writing.write_queue import WriteQueue
from zkd.telemetry.logs import Log
from zkd.tree.acl import UNDECIDED, undecided_schemes

DIGEST = "digest"
"""The digest scheme. Unlike other schemes, it refuses a null credential."""
ENSEMBLE = "ensemble"
"""The scheme by which a client names the ensemble that it expects. It gives no identity."""
RESTORE_WATCHES = (Op.SET_WATCHES, Op.SET_WATCHES2)
ASKED_MAX = 100
"""The maximum number of connections for which a timed-out `on_connect` is retried at once."""
PINGS_EVERY_S = 0.25
"""The interval at which pings are answered while their client waits for an auth provider."""


class Authenticator:
    """Handles the auth packets and SASL packets of all connections of a front-end."""

    def __init__(
        self,
        config: Config,
        loop: asyncio.AbstractEventLoop,
        log: Log,
        auth: AuthRegistry,
        clients: Clients,
        logins: ClientLogins,
        writes: WriteQueue,
        metrics: FrontEndMetrics,
        audit: Audit | None,
        resume: Callable[[ClientConnection], None],
    ) -> None:
        """`resume` continues a client's requests, which are suspended during a login."""
        self._config = config
        self._loop = loop
        self._log = log
        self._auth = auth
        self._clients = clients
        self._logins = logins
        self._writes = writes
        self._metrics = metrics
        self._audit = audit
        self._resume = resume
        self.undecided: dict[ClientConnection, float] = {}
        """The connections for which an auth plugin's `on_connect` timed out, and when to retry."""
        self._ping_timers: dict[ClientConnection, asyncio.TimerHandle] = {}
        clients.on_close(self.remove)

    def remove(self, client: ClientConnection) -> None:
        """Forget a closed connection."""
        self.undecided.pop(client, None)
        self._stop_pings(client)

    def start(self, client: ClientConnection, xid: int, scheme: str, data: bytes | None) -> None:
        """Pass an auth packet to its provider. The client's later requests wait for the result."""
        origin, timeout_s = client.origin, self._config.auth_timeout / 1000

        def work() -> api.Login:
            if data is None and scheme == DIGEST:  # other schemes take null for empty
                raise api.AuthFailed("the credential is null")
            return self._auth.login(scheme, data or b"", origin, timeout_s)

        named = scheme == ENSEMBLE and bool(data and self._config.ensemble_auth_names)
        asked = monotonic()

        def done(result: api.Login | api.AuthFailed | api.Disconnect) -> None:
            if isinstance(result, api.Expired) and result.retry_s is not None:
                self._logins.retry_later(client, scheme, data or b"", result.retry_s)
            self._authenticated(client, xid, scheme, asked, result, named=named)

        self._begin(client, scheme, len(scheme) + len(data or b""), work, done)

    def step(self, client: ClientConnection, xid: int, token: bytes) -> None:
        """Pass a SASL token to its provider. The client's later requests wait for the result."""
        work = partial(self._auth.step, client.login, token, client.origin, client.session)
        self._begin(client, SASL, len(token), work, partial(self._stepped, client, xid))

    def _begin(
        self,
        client: ClientConnection,
        scheme: str,
        size: int,
        work: Callable[[], object],
        done: Callable[[Any], None],
    ) -> None:
        """Suspend a client's requests; run `work`, and pass its result to `done`.
        `size` is the length of the credential."""
        client.pending_bytes += states.REQUEST_BYTES + size
        self._stop_pings(client)

        def returned(result: object) -> None:
            self._stop_pings(client)
            client.pending_bytes -= states.REQUEST_BYTES + size
            done(result)

        client.hold_for_login()
        if self._logins.ask(client, scheme, size, work, returned):
            self._plan_pings(client)

    def _plan_pings(self, client: ClientConnection) -> None:
        self._ping_timers[client] = self._loop.call_later(
            PINGS_EVERY_S, self._on_ping_timer, client
        )

    def _on_ping_timer(self, client: ClientConnection) -> None:
        del self._ping_timers[client]
        if self._logins.waits(client):
            self._plan_pings(client)
            self._answer_pings(client)

    def _stop_pings(self, client: ClientConnection) -> None:
        if timer := self._ping_timers.pop(client, None):
            timer.cancel()

    def _answer_pings(self, client: ClientConnection) -> None:
        """Answer the pings that arrive during a login, so that the client does not give up. Send no
        ping reply unasked: that would be fatal to kazoo while it resends its credentials."""
        if client.state != states.HELD or client.backlog is not None:
            return
        rest, pings = without_pings(b"".join(client.buffer))
        if pings:
            client.buffer = [rest]
            client.count_received(pings, PING_BYTES * pings)
            for _ in range(pings):
                client.reply(-2, 0)
            client.flush()

    def _authenticated(
        self,
        client: ClientConnection,
        xid: int,
        scheme: str,
        asked: float,
        result: api.Login | api.AuthFailed | api.Disconnect,
        *,
        named: bool,
    ) -> None:
        if isinstance(result, api.Expired):
            self._log.info(
                "auth.expired", client=client.host_port, scheme=scheme, reason=str(result)
            )
            self._metrics.auth_expired.add(scheme)
            if self._audit is not None:
                self._audit.login_failed(client, scheme)
            self._logins.expired.setdefault(client, False)
            self._answer(client, xid, b"")
        elif isinstance(result, api.AuthFailed):
            self._count_failed(client, scheme, str(result))
            self._end(client, xid, Err.AUTH_FAILED)
        elif isinstance(result, api.Disconnect):
            if named and not isinstance(result, api.Unavailable):
                self._metrics.ensemble_auth["fail"].value += 1
            self._disconnect(client, scheme, result)
        else:
            if scheme == ENSEMBLE:
                self._metrics.ensemble_auth["success" if named else "skip"].value += 1
            self._logins.grant(client, scheme, result, asked)
            if self._logins.expired.get(client) and self._logins.is_proven(client):
                self._end(client, xid, 0, reason="the client has to set its watches again")
            else:
                self._answer(client, xid, b"")

    def _stepped(
        self,
        client: ClientConnection,
        xid: int,
        result: tuple[api.AuthExchange | None, bytes | None] | api.AuthFailed | api.Disconnect,
    ) -> None:
        if isinstance(result, api.AuthFailed):
            self._count_failed(client, SASL, str(result))
            client.login = None
            if SASL in self._logins.required:
                self._end(client, xid, Err.SESSION_CLOSED_REQUIRE_SASL_AUTH, replies.NULL)
            elif self._config.allow_sasl_failed_clients:
                self._answer(client, xid, replies.NULL)
            else:
                self._end(client, xid, Err.AUTH_FAILED, replies.NULL)
        elif isinstance(result, api.Disconnect):
            self._disconnect(client, SASL, result)
        else:
            exchange, answer = result
            identities = exchange.identities if exchange is not None else None
            client.login = exchange if identities is None else None
            if identities:
                client.credential = getattr(exchange, "zkd_credential", "")
                self._logins.grant(client, SASL, api.Login(identities, state=PLAIN), monotonic())
            self._answer(client, xid, replies.buffer(answer))

    def _answer(self, client: ClientConnection, xid: int, body: bytes) -> None:
        """Reply to a login, and resume the requests that have arrived meanwhile."""
        if client.state != states.HELD:
            return
        client.count_sent(1)
        client.out += (replies.header(len(body), xid, 0, 0), body)
        self._resume(client)
        client.flush()

    def _disconnect(self, client: ClientConnection, scheme: str, why: api.Disconnect) -> None:
        """Close the connection without a reply, so that the client tries again."""
        if isinstance(why, api.Unavailable):
            self._logins.count_unavailable(client, scheme, why)
            client.close("the auth provider is unavailable")
        else:
            client.refuse("auth.disconnect", scheme=scheme)

    def _count_failed(self, client: ClientConnection, scheme: str, why: str) -> None:
        self._log.warning("auth.failed", client=client.host_port, scheme=scheme, reason=why)
        self._metrics.auth_failed.value += 1
        self._metrics.auth_failed_by.add(scheme if scheme in self._auth.schemes else "unknown")
        if self._audit is not None:
            self._audit.login_failed(client, scheme)

    def _end(
        self,
        client: ClientConnection,
        xid: int,
        err: int,
        body: bytes = b"",
        reason: str = "authentication failed",
    ) -> None:
        """Reply to a login, and close the connection."""
        if client.state == states.HELD:
            client.out += (replies.header(len(body), xid, 0, client.code_for(err)), body)
            client.flush()
            client.close(reason)

    # -- clients that must log in ------------------------------------------------------------------

    def must_log_in(self, client: ClientConnection) -> bool:
        """Return whether the client may send nothing but logins."""
        return lacks_login(client, self._logins.required)

    def require(self, schemes: frozenset[str]) -> None:
        """Require other schemes from now on, also of the clients that are connected."""
        if schemes == self._logins.required:
            return
        self._logins.required = schemes
        for client in list(self._clients.sessions.values()):
            must = self.must_log_in(client)
            if must and (client.pending or client.watching or client.backlog is not None):
                client.refuse("login.required", schemes=",".join(sorted(schemes)))
            elif not must and self._logins.expired.get(client):
                client.close("the client has to set its watches again")
            elif client.state == (states.OPEN if must else states.UNPROVEN):
                client.hold()
                self._resume(client)
                client.flush()

    def answer_unproven(self, client: ClientConnection, xid: int, op: int) -> None:
        """Answer a request, other than a login, of a client that must log in first."""
        if client in self.undecided:  # clients give up after -124, and it may have the identity
            client.refuse("auth.undecided")
        elif client not in self._logins.expired:
            code = client.code_for(Err.SESSION_CLOSED_REQUIRE_SASL_AUTH)
            client.out.append(replies.header(0, xid, 0, code))
            client.flush()
            client.refuse("login.required", schemes=",".join(sorted(self._logins.required)))
        elif op == Op.PING:
            client.reply(-2, 0)
        elif op == Op.CLOSE_SESSION and client.session_state != states.CUT_OFF:
            self._writes.submit(client, xid, op, b"")
        else:
            self._logins.expired[client] |= op in RESTORE_WATCHES
            self._metrics.denied.add(OP_LABELS.get(op, "NA"))
            client.reply(xid, Err.NO_AUTH)

    # -- undecided connections ---------------------------------------------------------------------

    def identify(self, client: ClientConnection, origin: api.Origin) -> bool:
        """Give a new connection its identities from the auth plugins' `on_connect`. Return False to
        refuse it if its tenant is unknown: a plugin timed out whose scheme identifies a tenant."""
        client.identities = self._auth.on_connect(origin)
        schemes = undecided_schemes(client.identities)
        if not schemes:
            return True
        if any(
            scheme in schemes for tenant in self._config.tenants for scheme, _ in tenant.identities
        ):
            return False
        self.undecided[client] = 0.0
        return True

    def retry_undecided(self, now: float) -> None:
        """Retry the auth plugins' `on_connect` for connections where it timed out. Each timeout
        suspends the plugin for all clients, so after another one that connection waits a minute."""
        if not self.undecided or not self._auth.asks_on_connect():
            return
        due = [
            client
            for client, at in self.undecided.items()
            if at <= now and client.state == states.OPEN
        ]
        for client in due[:ASKED_MAX]:
            identities = self._auth.on_connect(client.origin)
            if undecided_schemes(identities):
                self.undecided[client] = now + OFF_S
                return
            del self.undecided[client]
            lasting = self._logins.lasting(client)
            others = [
                identity
                for identity in lasting
                if identity[0] != UNDECIDED and identity not in identities
            ]
            self._logins.set_lasting(client, (*identities, *others))
