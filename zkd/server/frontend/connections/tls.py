"""TLS for clients, as a transport between each socket and its connection.

    socket -> TlsTransport (as protocol) -> Connection
    Connection -> TlsTransport (as transport) -> socket

The standard library does all of TLS in memory; this hands the bytes over. uvloop's own TLS costs
twice as much for a request (docs/development/architecture.md).

A handshake costs more than a hundred requests, so they queue: a few ms of them are done at a time
while other clients wait. Until one is done its client has no connection here, but counts as one.
Source: `NettyServerCnxnFactory` (DualModeSslHandler, CertificateVerifier).
"""

from __future__ import annotations

import asyncio
import ssl
import time
from collections import deque
from typing import Any, Final

from zkd.base.errors import OperatorError
from zkd.base.jute.codec import last_frame
from zkd.config import Config
from zkd.config.tls.contexts import Stores
from zkd.config.tls.names import stands_for
from zkd.plugins.auth import AuthRegistry
from zkd.server.frontend.connections.client_names import ClientNames
from zkd.server.frontend.connections.connection import Connection
from zkd.server.frontend.shared import Shared, start_task

AT_ONCE_S: Final = 0.004
"""How long handshakes go on before other clients are served."""
RECORD_BYTES: Final = 16384
READ_BYTES: Final = 65536
"""More than a record of TLS can hold."""
HANDSHAKE: Final = 0x16
"""The first byte of every TLS connection; no request and no four-letter command begins so."""


def require_provider(config: Config, auth: AuthRegistry) -> None:
    """Raise OperatorError if clients are asked for certificates that no plugin can identify."""
    scheme = config.ssl_auth_provider
    if config.client_tls.client_auth != "none" and scheme not in auth.schemes:
        raise OperatorError(
            what=f"no plugin provides the scheme {scheme}, which is configured to identify "
            "clients by their certificates",
            where="ssl.authProvider",
            mend="remove the key, or install the plugin (`zkd plugins`)",
        )


class TlsPort:
    """Lets the clients of one front-end in over TLS, and by the port for both."""

    def __init__(self, shared: Shared) -> None:
        """Raises OperatorError if there is no TLS with this configuration."""
        config = shared.config
        self.shared = shared
        self.settings = config.client_tls
        self.context = Stores(config.client_tls, "ssl.", shared.log).accepting
        self.context()
        require_provider(config, shared.auth)
        self.entering = 0
        """Handshakes that have begun and are not over."""
        self._names = ClientNames()
        self._waiting: deque[TlsTransport] = deque()
        registry = shared.metrics.registry
        registry.gauge("outstanding_tls_handshake", lambda: self.entering)
        self._exceeded = registry.counter("tls_handshake_exceeded")
        self._unsuccessful = registry.counter("unsuccessful_handshake")

    def secure(self) -> TlsTransport:
        """For a connection to the port for TLS alone."""
        return TlsTransport(self, secure=True)

    def either(self) -> TlsTransport:
        """For one to the port for both."""
        return TlsTransport(self, secure=False)

    def refuses(self, address: str, transport: Any, *, secure: bool) -> str:
        """Why a connection is not taken, empty if it is: then it counts."""
        shared, config = self.shared, self.shared.config
        limit = config.outstanding_handshake_limit
        if limit > 0 and self.entering >= max(limit // config.frontends, 1):
            self._exceeded.value += 1
            return "too many handshakes at a time"
        if secure and not shared.serving and config.early_drop_secure_connection_handshakes:
            shared.metrics.not_serving.value += 1
            return "the server is not serving"
        descriptor = transport.get_extra_info("socket").fileno()
        reason = shared.admission.connect(address, descriptor, secure=secure)
        if reason:
            shared.metrics.rejected.value += 1
        return reason

    def queue(self, client: TlsTransport) -> None:
        """Have its handshake go on."""
        if not self._waiting:
            self.shared.loop.call_soon(self._work)
        self._waiting.append(client)

    def _work(self) -> None:
        waiting = self._waiting
        end = time.monotonic() + AT_ONCE_S
        while waiting:
            waiting.popleft().go_on()
            if waiting and time.monotonic() > end:
                self.shared.loop.call_soon(self._work)
                return

    def look_up(self, client: TlsTransport) -> None:
        """Ask for the name of a client's address."""

        async def ask() -> None:
            client.is_called(await self._names.name_of(client.address[0]))

        start_task(self.shared, ask())

    def failed(self, protocol: object, error: BaseException) -> bool:
        """Whether this error is one client's, who alone pays for it."""
        if not isinstance(protocol, TlsTransport):
            return False
        self.shared.log.error("client.failed", client=protocol.peer, error=repr(error))
        protocol.abort()
        return True

    def refused(self, client: TlsTransport, reason: str) -> None:
        """A handshake has failed."""
        shared = self.shared
        self._unsuccessful.value += 1
        shared.metrics.auth_failed.value += 1
        shared.metrics.refused.add("tls.handshake")
        shared.log.warning("client.tls_refused", client=client.peer, reason=reason)


class TlsTransport(asyncio.Protocol):
    """One client's TLS. Until the handshake is over there is no connection."""

    __slots__ = (
        "_admitted",
        "_in",
        "_looked_up",
        "_out",
        "_port",
        "_secure",
        "_timer",
        "_tls",
        "address",
        "connection",
        "counted",
        "transport",
    )  # fmt: skip

    def __init__(self, port: Any, *, secure: bool) -> None:
        """`port`: the TlsPort by which the client has come."""
        self._port = port
        self._admitted = False
        self._secure = secure
        self._tls: Any = None
        self._in: Any = None
        self._out: Any = None
        self._timer: Any = None
        self.address: tuple[str, int] = ("", 0)
        self.connection: Any = None
        """Who gets what was deciphered; None during the handshake."""
        self.counted = False
        """Among those whose handshake is not over."""
        self.transport: Any = None
        self._looked_up = False
        """The handshake is done, its client's name is asked for."""

    # -- before there is a connection -----------------------------------------------------------

    def connection_made(self, transport: Any) -> None:
        self.transport = transport
        port = self._port
        host, number = (transport.get_extra_info("peername") or ("", 0))[:2]
        self.address = (host, number)
        reason = port.refuses(self.address[0], transport, secure=self._secure)
        if reason:
            port.shared.log.warning("client.refused", reason=reason, client=self.peer)
            transport.abort()
            return
        self._admitted = True
        port.entering += 1
        self.counted = True
        if self._secure:
            self._begin()
        else:
            limit_s = port.settings.handshake_detection_timeout / 1000
            self._timer = port.shared.loop.call_later(limit_s, self._plain)

    def _begin(self) -> None:
        """What comes is TLS."""
        self._in, self._out = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = self._port.context().wrap_bio(self._in, self._out, server_side=True)
        self._wait()

    def _wait(self) -> None:
        limit_s = self._port.shared.config.sessionless_cnxn_timeout / 1000
        self._timer = self._port.shared.loop.call_later(limit_s, self._out_of_time)

    def _out_of_time(self) -> None:
        if self._in.pending:  # it is we who have had no time
            self._wait()
        else:
            self._fail("the TLS handshake timed out")

    def _plain(self, data: bytes = b"") -> None:
        """What comes is not TLS, or nothing comes: the client goes on without this transport."""
        self._connect(self.transport)
        if data:
            self.transport.get_protocol().data_received(data)

    def _connect(self, transport: Any) -> None:
        """From now on there is a connection, which may put another protocol before itself."""
        self._entered()
        connection = Connection(self._port.shared)
        connection.admitted = True
        connection.secure = self._secure
        transport.set_protocol(connection)
        connection.connection_made(transport)

    def _entered(self) -> None:
        """Nothing is waited for any more."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self.counted:
            self.counted = False
            self._port.entering -= 1

    def go_on(self) -> None:
        """The next step of the handshake."""
        if self.connection is not None or not self.counted or self._looked_up:
            return
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            self._send()
            return
        except ssl.SSLError as e:
            self._send()  # an alert tells the client why
            self._fail(e.verify_message if isinstance(e, ssl.SSLCertVerificationError) else str(e))
            return
        self._send()
        settings = self._port.settings
        named = settings.hostname_verification and settings.client_hostname_verification
        if not named or self._stands_for(self.address[0]):
            self._enter()
        elif settings.allow_reverse_dns_lookup:
            self._looked_up = True
            self._port.look_up(self)
        else:
            self._fail(f"its certificate is not valid for {self.address[0]}")

    def _enter(self) -> None:
        self._connect(self)
        self._read()

    def is_called(self, name: str) -> None:
        """The name that belongs to the client's address, empty if there is none."""
        if self.counted and self._stands_for(name):
            self._enter()
        else:
            self._fail(f"its certificate is valid neither for {self.address[0]} nor for {name!r}")

    def _stands_for(self, host: str) -> bool:
        certificate = self._tls.getpeercert()
        return not certificate or stands_for(certificate, host)

    def _fail(self, reason: str) -> None:
        if self.counted:
            self._entered()
            self._port.refused(self, reason)
            self.transport.close()

    # -- as the socket's protocol ---------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        if self.connection is None and self._tls is None:
            self._timer.cancel()
            if data[0] != HANDSHAKE:
                self._plain(data)
                return
            self._begin()
        self._in.write(data)
        if self.connection is None:
            self._port.queue(self)
        else:
            self._read()

    def _read(self) -> None:
        """Hand on what can be deciphered by now."""
        read, waiting = self._tls.read, self._in
        data = b""
        ended = False
        try:
            while waiting.pending:
                part = read(READ_BYTES)
                data = data + part if data else part
                if not part:
                    ended = True
                    break
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLError as e:
            ended = True
            if not isinstance(e, ssl.SSLZeroReturnError):
                self._port.shared.log.warning("client.tls_broken", client=self.peer, reason=str(e))
        if self._out.pending:
            self._send()
        connection = self.connection
        if data:
            connection.data_received(data)
        if ended and not connection.eof_received():
            self.transport.close()

    def eof_received(self) -> bool:
        return self.connection is not None and bool(self.connection.eof_received())

    def pause_writing(self) -> None:
        if self.connection is not None:
            self.connection.pause_writing()

    def resume_writing(self) -> None:
        if self.connection is not None:
            self.connection.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        if self.connection is not None:
            self.connection.connection_lost(exc)
            self.connection = None  # a cycle would never be freed: see `collect_cycles`
            return
        if self.counted:
            self._entered()
            self._port.shared.log.debug("client.left_handshake", client=self.peer)
        if self._admitted:
            self._port.shared.admission.gone(self.address[0], secure=self._secure)

    # -- as the connection's transport ----------------------------------------------------------

    def set_protocol(self, protocol: Any) -> None:
        self.connection = protocol

    def get_protocol(self) -> Any:
        return self.connection

    def write(self, data: bytes) -> None:
        """Whole frames, or a four-letter command's text. The last frame has a record of its own:
        Apache's C client takes one frame whenever its socket is readable, and does not ask OpenSSL
        whether the record held more. It would wait for them until something else comes."""
        write = self._tls.write
        last = last_frame(data)
        records: list[bytes] = []
        try:
            for part in (data[:last], data[last:]) if last else (data,):
                sent = write(part[:RECORD_BYTES])
                while sent < len(part):
                    records.append(self._out.read())  # a MemoryBIO never shrinks
                    sent += write(part[sent : sent + RECORD_BYTES])
        except ssl.SSLError:  # the client has broken TLS, and does not take what was sent before
            self.abort()
            return
        records.append(self._out.read())
        self.transport.write(b"".join(records))

    def _send(self) -> None:
        if self._out.pending:
            self.transport.write(self._out.read())

    def close(self) -> None:
        """Say goodbye, and end when everything is written."""
        if not self.transport.is_closing():
            try:
                self._tls.unwrap()
            except ssl.SSLError:  # it would wait for the other side's goodbye
                pass
            self._send()
        self.transport.close()

    def abort(self) -> None:
        self.transport.abort()

    def is_closing(self) -> bool:
        return bool(self.transport.is_closing())

    def pause_reading(self) -> None:
        self.transport.pause_reading()

    def resume_reading(self) -> None:
        self.transport.resume_reading()

    def is_reading(self) -> bool:
        return bool(self.transport.is_reading())

    def get_write_buffer_size(self) -> int:
        return int(self.transport.get_write_buffer_size())

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """As of any transport; `certificate` is the client's, in DER, None if it has shown none."""
        if name == "ssl_object":
            return self._tls
        if name == "certificate":
            return self._tls.getpeercert(True)
        return self.transport.get_extra_info(name, default)

    @property
    def peer(self) -> str:
        """The client's address as text."""
        host, port = self.address
        return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
