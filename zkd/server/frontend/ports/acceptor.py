"""The beginning of a connection: admission, and the protocol that the event loop calls.

The admin process and `zkd restore` connect by a socket in the private runtime directory. Such a
connection is *trusted*: it need not log in, may do everything, is exempt from the limits per
address, and may send REWRITE, which is an unknown operation for other clients.
"""

from __future__ import annotations

import asyncio
import json
import socket
import time
from typing import Any

from zkd.base.bus.messages import IDENTITIES
from zkd.config import Config
from zkd.server.frontend.connections import states
from zkd.server.frontend.connections.client import ClientConnection, ClientContext, Clients
from zkd.server.frontend.flow.admission import Admission
from zkd.server.frontend.flow.intake import Intake
from zkd.server.frontend.logins.authenticator import Authenticator
from zkd.server.frontend.serving.handshake import Handshakes
from zkd.server.frontend.serving.pipeline import Pipeline
from zkd.server.frontend.writing.to_peer import ToPeer
from zkd.tree.prepare import TRUSTED


class ClientAcceptor:
    """Creates a `ClientConnection` for each new socket, and admits or refuses it."""

    def __init__(
        self,
        config: Config,
        context: ClientContext,
        clients: Clients,
        admission: Admission,
        authenticator: Authenticator,
        to_peer: ToPeer,
        handshakes: Handshakes,
        pipeline: Pipeline,
        intake: Intake,
    ) -> None:
        self._config = config
        self._context = context
        self._clients = clients
        self._admission = admission
        self._authenticator = authenticator
        self._to_peer = to_peer
        self._handshakes = handshakes
        self._pipeline = pipeline
        self._intake = intake

    def protocol(self, *, trusted: bool = False) -> ClientProtocol:
        """Return the asyncio protocol for a new socket. A `trusted` client needs no login."""
        client = ClientConnection(self._context)
        client.trusted = trusted
        return ClientProtocol(client, self, self._handshakes, self._pipeline, self._intake)

    def accept(self, protocol: ClientProtocol, transport: Any) -> None:
        """Add a new connection to the front-end, or refuse it."""
        client = protocol.client
        client.transport = transport
        peer = transport.get_extra_info("peername") or ("", 0)
        client.address = (peer[0], peer[1])
        client.heard_at = time.monotonic()
        if self._config.client_tcp_keep_alive:
            transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        client.number = self._clients.next_number()
        if not self._admit(client):
            client.reject()
            return
        transport.set_write_buffer_limits(0)  # one unsent byte keeps a whole write in memory
        self._clients.add(client)
        origin = client.origin
        if client.trusted:
            client.identities = (TRUSTED,)
        elif not self._authenticator.identify(client, origin):
            client.refuse("auth.undecided")
            return
        if not origin.tls:
            self._context.metrics.plain[origin.address.startswith(("127.", "::1"))].value += 1
        self._admission.rates.limit(client, protocol, self._intake)
        self._intake.add(client)

    def _admit(self, client: ClientConnection) -> bool:
        """Return whether the connection limits admit a new connection; if so, count it once."""
        if client.trusted:
            self._admission.counter.add("")  # the address of a Unix socket
        elif not client.admitted:
            reason = self._admission.connect(client.address[0], client.transport)
            if reason:
                self._context.metrics.rejected.value += 1
                self._context.log.warning("client.refused", reason=reason, client=client.host_port)
                return False
        client.admitted = True
        return True

    def act_for(self, client: ClientConnection, user: bytes) -> None:
        """Give an admin connection only the rights of `user`: JSON [host, port, identities]."""
        host, port, identities = json.loads(user)
        self._admission.disconnect(client.address[0], client.transport)
        self._admission.counter.add(host)
        client.address = (host, port)
        client.identities = tuple([(identity[0], identity[1]) for identity in identities])
        self._to_peer.ask(client, 0, IDENTITIES, client.identities)


class ClientProtocol(asyncio.Protocol):
    """The asyncio protocol of one client: passes its bytes to the handshake or the pipeline."""

    __slots__ = ("_acceptor", "_handshakes", "_intake", "_pipeline", "client")

    def __init__(
        self,
        client: ClientConnection,
        acceptor: ClientAcceptor,
        handshakes: Handshakes,
        pipeline: Pipeline,
        intake: Intake,
    ) -> None:
        self.client = client
        self._acceptor = acceptor
        self._handshakes = handshakes
        self._pipeline = pipeline
        self._intake = intake

    def connection_made(self, transport: Any) -> None:
        self._acceptor.accept(self, transport)

    def data_received(self, data: bytes) -> None:
        client = self.client
        if client.state == states.NEW:
            self._handshakes.receive(client, data)
        else:
            self._pipeline.receive(client, data)
        if (
            client.buffer
            or client.excess_bytes
            or client.pending_bytes > states.OWN_BYTES
            or client.backlog is not None
        ):
            self._intake.update(client)

    def eof_received(self) -> bool:
        """Keep the socket open for a four-letter word, after which Java and `nc -N` half-close it,
        and for the last replies of a closed connection."""
        return self.client.state in (states.WORD, states.CLOSED)

    def pause_writing(self) -> None:
        self.client.pause_writing()

    def resume_writing(self) -> None:
        self._pipeline.resume_writing(self.client)

    def connection_lost(self, exc: Exception | None) -> None:
        self.client.connection_lost("client closed" if exc is None else str(exc))
