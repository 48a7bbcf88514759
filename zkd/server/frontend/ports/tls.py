"""TLS for clients, as a transport between each socket and its protocol.

    socket -> TlsTransport (as protocol) -> ClientProtocol
    ClientConnection -> TlsTransport (as transport) -> socket

The standard library does all of TLS in memory, and this module moves the bytes. That costs less CPU
per request than pyOpenSSL, and half as much as uvloop's own TLS.

A TLS handshake costs more than a hundred requests, so its steps wait in a queue (tls_queue.py) for
a thread, in which OpenSSL runs without the GIL. During a step, only that thread uses the client's
SSLObject and its buffers. During its handshake a client has no `ClientConnection`, but it counts
for the limits on connections.
Source: `NettyServerCnxnFactory` (DualModeSslHandler, CertificateVerifier).
"""

from __future__ import annotations

import asyncio
import socket
import ssl
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any, Final

from zkd.base.addresses import parse_ip
from zkd.base.defects import DEFECTS
from zkd.base.errors import OperatorError
from zkd.base.jute.codec import last_frame
from zkd.config import Config
from zkd.config.tls.anchors import Anchors
from zkd.config.tls.contexts import Stores
from zkd.config.tls.names import stands_for
from zkd.plugins.auth import AuthRegistry
from zkd.server.frontend.connections.client import ClientConnection, format_address
from zkd.server.frontend.connections.socket_buffers import limit_reads
from zkd.server.frontend.flow.admission import Admission
from zkd.server.frontend.flow.limits import PLAIN_BYTES
from zkd.server.frontend.flow.rate_limits import bucket_key
from zkd.server.frontend.grant import Grant
from zkd.server.frontend.metrics import FrontEndMetrics
from zkd.server.frontend.ports.acceptor import ClientAcceptor
from zkd.server.frontend.ports.listener import BackgroundTasks
from zkd.server.frontend.ports.tls_queue import CrowdEvidence, HandshakeQueue
from zkd.telemetry.logs import Log

STEPS_AHEAD: Final = 8
"""The steps that the thread is given at a time, so that it need not wait for a busy event loop."""
STEPS_MAX: Final = 100
"""The steps after which a handshake fails, so that a client of single bytes cannot stay queued."""
_STEP_ERRORS: Final[Any] = (OSError, *DEFECTS)
"""The errors that cost only the connection whose handshake has raised them."""
CROWDED_TICKS: Final = 0.25
"""The port is crowded once its queue has not been empty for this fraction of tickTime."""
RECORD_BYTES: Final = 16384
"""The maximum number of bytes in one TLS record."""
READ_BYTES: Final = 65536
"""The bytes requested in one read of decrypted data: more than a TLS record can hold."""
HANDSHAKE: Final = 0x16
"""The first byte of every TLS connection. No request or four-letter word begins with it."""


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


def _step(tls: Any) -> str | None:
    """Continue a handshake. Return None if it needs more bytes, "" if it is done, or the reason for
    its failure. A future would keep an exception in a reference cycle."""
    try:
        tls.do_handshake()
    except ssl.SSLWantReadError:
        return None
    except ssl.SSLError as e:
        return str(e.verify_message if isinstance(e, ssl.SSLCertVerificationError) else e)
    return ""


class ClientNames:
    """Resolves clients' addresses to host names, in one thread per address. With the event loop's
    two lookup threads, one slow DNS query could delay the lookups for all other clients."""

    def __init__(self) -> None:
        self._running: dict[str, asyncio.Future[str]] = {}

    async def name_of(self, address: str) -> str:
        """Return the name of an address, or "" if it has none."""
        if address not in self._running:
            loop = asyncio.get_running_loop()
            thread = threading.Thread(target=self._ask, args=(loop, address), daemon=True)
            try:
                thread.start()
            except RuntimeError:  # the limit of threads
                return ""
            self._running[address] = loop.create_future()
        return await asyncio.shield(self._running[address])

    def _ask(self, loop: asyncio.AbstractEventLoop, address: str) -> None:
        name = ""
        with suppress(OSError, UnicodeError):
            name = socket.gethostbyaddr(address)[0]
        with suppress(RuntimeError):  # the loop is closed
            loop.call_soon_threadsafe(lambda: self._running.pop(address).set_result(name))


class TlsPort:
    """Accepts clients on the secure port, and on a port that serves both TLS and plain text."""

    def __init__(
        self,
        config: Config,
        loop: asyncio.AbstractEventLoop,
        log: Log,
        auth: AuthRegistry,
        tasks: BackgroundTasks,
        grant: Grant,
        admission: Admission,
        acceptor: ClientAcceptor,
        metrics: FrontEndMetrics,
    ) -> None:
        """Load the TLS context. Raise OperatorError if `config` does not allow serving TLS."""
        self.config = config
        self.loop = loop
        self.log = log
        self.admission = admission
        self.acceptor = acceptor
        self.settings = config.client_tls
        self.stores = Stores(config.client_tls, "ssl.", log, tickets=True)
        self.stores.accepting()
        self.anchors = Anchors(self.stores.forget_sessions)
        require_provider(config, auth)
        self._tasks = tasks
        self._grant = grant
        self._metrics = metrics
        self.handshakes = 0
        """The number of TLS handshakes that have begun and not ended."""
        self._names = ClientNames()
        self._waiting = HandshakeQueue()
        self._worker = ThreadPoolExecutor(1, "TLS handshakes")
        self._worker.submit(int)  # starts the thread, which could fail later at a limit
        self._steps = 0
        """The number of steps that the thread has been given and has not returned."""
        self._crowded = False
        self._crowded_at = 0.0
        self.evidence = CrowdEvidence()
        registry = metrics.registry
        registry.gauge("outstanding_tls_handshake", lambda: self.handshakes)
        self._exceeded = registry.counter("tls_handshake_exceeded")
        self._unsuccessful = registry.counter("unsuccessful_handshake")
        self._list_misses = registry.counter("zkd_revocation_list_misses_total")

    def secure(self) -> TlsTransport:
        """Return the protocol for a new socket on the secure port."""
        return TlsTransport(self, secure=True)

    def either(self) -> TlsTransport:
        """Return the protocol for a new socket on a port that serves both TLS and plain text."""
        return TlsTransport(self, secure=False)

    def admit(self, address: str, transport: Any, *, secure: bool) -> str:
        """Count a new connection and return "", or return the reason for refusing it."""
        config = self.config
        limit = config.outstanding_handshake_limit
        if limit > 0 and self.handshakes >= max(limit // config.frontends, 1):
            self._exceeded.value += 1
            return "too many handshakes at a time"
        if secure and not self._grant.serving and config.early_drop_secure_connection_handshakes:
            self._metrics.not_serving.value += 1
            return "the server is not serving"
        reason = self.admission.connect(address, transport, secure=secure, tls=True)
        if reason:
            self._metrics.rejected.value += 1
        return reason

    def queue(self, client: TlsTransport, *, begun: bool) -> None:
        """Schedule the next step of a client's TLS handshake; `begun` unless it is the first."""
        self._waiting.add(client.network, client, time.monotonic(), begun=begun)
        self._work()

    def leave(self, client: TlsTransport) -> None:
        """Stop counting a client's handshake, and remove it from the queue."""
        self.handshakes -= 1
        self._waiting.remove(client.network, client)

    def _work(self) -> None:
        while self._steps < STEPS_AHEAD and self._waiting:
            client: Any = self._waiting.take()
            try:
                step = self.loop.run_in_executor(self._worker, _step, client.begin_step())
            except _STEP_ERRORS as e:
                self.failed(client, e)
                continue
            step.add_done_callback(partial(self._stepped, client))
            self._steps += 1

    def _stepped(self, client: TlsTransport, step: Any) -> None:
        self._steps -= 1
        self.evidence.steps += 1
        try:
            client.end_step(step.result())
        except _STEP_ERRORS as e:
            self.failed(client, e)
        self._work()

    def check_crowded(self, now: float) -> bool:
        """Return whether known clients crowd the port, so that sessions must be held. Log when
        handshakes begin to wait, whoever sends them."""
        crowded = self._waiting.busy_for(now) * 1000 > self.config.tick_time * CROWDED_TICKS
        if crowded and not self._crowded:
            self.log.warning("tls.crowded", handshakes=self.handshakes)
        self._crowded = crowded
        if crowded:
            self._crowded_at = now
        elif not self._waiting:
            self.evidence.restart()
            if (now - self._crowded_at) * 1000 > self.config.tick_time:
                self.evidence.sessions.clear()
        return crowded and self.evidence.take_verdict()

    def count_session(self, client: ClientConnection) -> None:
        """Take the session of a TLS client without a certificate as evidence of a crowd."""
        if self._waiting and client.origin.tls and not client.origin.certificate:
            self.evidence.count_session(client.session, is_resumed=client.asked_session != 0)

    def look_up(self, client: TlsTransport) -> None:
        """Look up the name of a client's address, and pass it to the client's `check_name`."""

        async def ask() -> None:
            client.check_name(await self._names.name_of(client.address[0]))

        self._tasks.start(ask())

    def failed(self, protocol: object, error: BaseException) -> bool:
        """Log an uncaught `error` and abort the client. Return False if `protocol` is not TLS."""
        if not isinstance(protocol, TlsTransport):
            return False
        self.log.error("client.failed", client=protocol.host_port, error=repr(error))
        protocol.abort()
        return True

    def count_failure(self, client: TlsTransport, reason: str) -> None:
        self._unsuccessful.value += 1
        if reason == "unable to get certificate CRL":  # X509_V_ERR_UNABLE_TO_GET_CRL
            self._list_misses.value += 1
        self._metrics.auth_failed.value += 1
        self._metrics.refused.add("tls.handshake")
        self.log.warning("client.tls_refused", client=client.host_port, reason=reason)


class TlsTransport(asyncio.Protocol):
    """The TLS layer of one client's socket."""

    __slots__ = (
        "_admitted",
        "_early",
        "_ended",
        "_in",
        "_issuer",
        "_looked_up",
        "_out",
        "_port",
        "_secure",
        "_speaks_tls",
        "_stepping",
        "_steps",
        "_timer",
        "_tls",
        "address",
        "connection",
        "counted",
        "network",
        "transport",
    )  # fmt: skip

    def __init__(self, port: Any, *, secure: bool) -> None:
        self._port = port
        self._admitted = False
        self._secure = secure
        self._speaks_tls = secure
        self._tls: Any = None
        self._in: Any = None
        self._out: Any = None
        self._timer: Any = None
        self._issuer = ""
        self._early = b""
        """The bytes that have arrived during the handshake, and that no step has been given."""
        self._stepping = False
        """Whether a step of the handshake is in the queue or in the thread."""
        self._steps = 0
        self._ended = False
        """Whether the client's end of file has arrived behind bytes that are not handled yet."""
        self.address: tuple[str, int] = ("", 0)
        self.network = ""
        """The address, or for IPv6 its /64. Its clients share their turns in the queue."""
        self.connection: Any = None
        """The protocol that gets the decrypted bytes; None during the handshake."""
        self.counted = False
        """Whether this socket is counted in `TlsPort.handshakes`."""
        self.transport: Any = None
        self._looked_up = False
        """Whether the handshake is done and the lookup of the client's name has begun."""

    # -- before there is a connection -----------------------------------------------------------

    def connection_made(self, transport: Any) -> None:
        self.transport = transport
        port = self._port
        host, number = (transport.get_extra_info("peername") or ("", 0))[:2]
        self.address = (host, number)
        self.network = bucket_key(host, ())
        reason = port.admit(self.address[0], self, secure=self._secure)
        if reason:
            port.log.warning("client.refused", reason=reason, client=self.host_port)
            transport.abort()
            return
        self._admitted = True
        port.handshakes += 1
        self.counted = True
        limit_reads(transport, lambda: 0)
        if self._secure:
            self._start_timer()
        else:
            limit_s = port.settings.handshake_detection_timeout / 1000
            self._timer = port.loop.call_later(limit_s, self._continue_plain)

    def _start_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        limit_s = self._port.config.sessionless_cnxn_timeout / 1000
        self._timer = self._port.loop.call_later(limit_s, self._out_of_time)

    def _out_of_time(self) -> None:
        if self._stepping:  # the server has been too busy to read the client's bytes
            self._start_timer()
        else:
            self._fail("the TLS handshake timed out")

    def _continue_plain(self, data: bytes = b"") -> None:
        """Continue without TLS, because the client has sent plain text, or nothing in time."""
        room = self._port.admission.room
        room.remove(self.address[0], self)
        room.add(self.address[0], self.transport, PLAIN_BYTES)
        self._connect(self.transport)
        if data:
            self.transport.get_protocol().data_received(data)

    def _connect(self, transport: Any) -> None:
        """Create the client's connection on `transport`: this TLS layer, or the plain socket."""
        self._end_handshake()
        limit_reads(self.transport, None)
        connection = self._port.acceptor.protocol()
        connection.client.admitted = True
        connection.client.secure = self._secure
        connection.client.issuer = self._issuer
        transport.set_protocol(connection)
        connection.connection_made(transport)

    def _end_handshake(self) -> None:
        """Cancel the handshake's timeout, and stop counting it in `TlsPort.handshakes`."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self.counted:
            self.counted = False
            self._port.leave(self)

    def _ask_for_step(self) -> None:
        if not (self._stepping or self._looked_up):
            self._stepping = True
            self._port.queue(self, begun=self._tls is not None)

    def begin_step(self) -> Any:
        """Return the SSLObject for the thread. It is created only for the first step, so that a
        waiting client takes little memory and is judged by the newest trust store."""
        if self._tls is None:
            self._in, self._out = ssl.MemoryBIO(), ssl.MemoryBIO()
            context = self._port.stores.accepting()
            self._tls = context.wrap_bio(self._in, self._out, server_side=True)
            self._start_timer()
        self._take_early()
        return self._tls

    def _take_early(self) -> None:
        early, self._early = self._early, b""
        self._in.write(early)
        if len(early) > RECORD_BYTES and not self.transport.is_closing():
            self.transport.resume_reading()

    def end_step(self, failure: str | None) -> None:
        """Send what a step has produced, and continue. `failure` is the result of `_step`."""
        self._stepping = False
        self._steps += 1
        if not self.counted or self.transport.is_closing():
            return
        self._send()  # after a failure, an alert tells the client why
        if failure:
            self._fail(failure)
        elif failure is not None:
            self._check_certificate()
        elif self._steps >= STEPS_MAX:
            self._fail(f"the TLS handshake came in more than {STEPS_MAX} pieces")
        elif self._early:
            self._ask_for_step()
        elif self._ended:
            self.transport.close()

    def _check_certificate(self) -> None:
        """Accept or refuse a client whose handshake is done. OpenSSL checks no names, and does not
        look at the certificate of a session that it resumes."""
        certificate = self._tls.getpeercert() if self._tls.session_reused else None
        if certificate and ssl.cert_time_to_seconds(certificate["notAfter"]) <= time.time():
            if self._tls.context is self._port.stores.accepting():
                self._port.stores.forget_sessions()  # or it could never show a renewed certificate
            self._fail("certificate has expired")
            return
        self._issuer = self._port.anchors.issuer_of(self._tls)
        settings = self._port.settings
        named = settings.hostname_verification and settings.client_hostname_verification
        if not named or self._stands_for_address():
            self._enter()
        elif settings.allow_reverse_dns_lookup:
            self._looked_up = True
            self._port.look_up(self)
        else:
            self._fail(f"its certificate is not valid for {self.address[0]}")

    def _enter(self) -> None:
        if self._tls.getpeercert(True):
            self._port.evidence.known += 1
        self._take_early()
        self._connect(self)
        self._read(b"")

    def check_name(self, name: str) -> None:
        """Accept the client if its certificate matches its reverse DNS `name`, else refuse it."""
        if self.counted and self._stands_for(name):
            self._enter()
        else:
            self._fail(f"its certificate is valid neither for {self.address[0]} nor for {name!r}")

    def _stands_for_address(self) -> bool:
        """Whether the certificate names the client's address. The name of 127.0.0.1 and ::1 is
        `localhost`, without a lookup."""
        address = self.address[0]
        is_local = str(parse_ip(address)) in ("127.0.0.1", "::1")
        return self._stands_for(address) or (is_local and self._stands_for("localhost"))

    def _stands_for(self, host: str) -> bool:
        certificate = self._tls.getpeercert()
        return not certificate or stands_for(certificate, host)

    def _fail(self, reason: str) -> None:
        if self.counted:
            self._end_handshake()
            self._port.count_failure(self, reason)
            self.transport.close()

    # -- as the socket's protocol ---------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        if self.connection is not None:
            self._read(data)
            return
        if not self._speaks_tls:
            if data[0] != HANDSHAKE:
                self._continue_plain(data)
                return
            self._speaks_tls = True
            self._start_timer()
        self._early += data
        if len(self._early) > RECORD_BYTES:
            self.transport.pause_reading()
        self._ask_for_step()

    def _read(self, arrived: bytes) -> None:
        """Decrypt the bytes that have arrived, and pass them to the connection. OpenSSL gets them
        in pieces, because a MemoryBIO never shrinks."""
        parts: list[bytes] = []
        ended = self._ended
        try:
            if len(arrived) <= RECORD_BYTES:
                ended |= self._decrypt(arrived, parts)
            else:
                for start in range(0, len(arrived), RECORD_BYTES):
                    ended |= self._decrypt(arrived[start : start + RECORD_BYTES], parts)
        except ssl.SSLError as e:
            ended = True
            if not isinstance(e, ssl.SSLZeroReturnError):
                self._port.log.warning("client.tls_broken", client=self.host_port, reason=str(e))
        if self._out.pending:
            self._send()
        connection = self.connection
        if parts:
            connection.data_received(parts[0] if len(parts) == 1 else b"".join(parts))
        if ended and not connection.eof_received():
            self.transport.close()

    def _decrypt(self, piece: bytes, parts: list[bytes]) -> bool:
        """Add the records that `piece` completes to `parts`. Return whether TLS has ended."""
        read, waiting = self._tls.read, self._in
        waiting.write(piece)
        try:
            while waiting.pending:
                part: bytes = read(READ_BYTES)
                if not part:
                    return True
                parts.append(part)
        except ssl.SSLWantReadError:
            pass
        return False

    def eof_received(self) -> bool:
        """Return whether to keep the socket open. A client that leaves before its first step costs
        nothing. Later, a four-letter word may precede the end of file, and must be answered."""
        if self.connection is not None:
            return bool(self.connection.eof_received())
        self._ended = self._tls is not None and (self._stepping or self._looked_up)
        return self._ended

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
            self._end_handshake()
            self._port.log.debug("client.left_handshake", client=self.host_port)
        if self._admitted:
            self._port.admission.disconnect(self.address[0], self, secure=self._secure)

    # -- as the connection's transport ----------------------------------------------------------

    def set_protocol(self, protocol: Any) -> None:
        self.connection = protocol

    def get_protocol(self) -> Any:
        return self.connection

    def write(self, data: bytes) -> None:
        """Encrypt and send whole frames, or the answer to a four-letter word.

        The last frame gets its own TLS record. Apache's C client reads one frame each time its
        socket is readable, so it would leave further frames of the last record unread.
        """
        last = last_frame(data)
        self.writelines([data[:last], data[last:]] if last else [data])

    def writelines(self, parts: list[bytes]) -> None:
        """Encrypt and send bytes. Each part begins a new TLS record."""
        write = self._tls.write
        records: list[bytes] = []
        try:
            for part in parts:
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
        """Send close_notify, and close the socket when everything is written."""
        if not self.transport.is_closing():
            try:
                self._tls.unwrap()
            except ssl.SSLError:  # it would wait for the client's close_notify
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

    def set_write_buffer_limits(self, high: int) -> None:
        self.transport.set_write_buffer_limits(high)

    def get_write_buffer_size(self) -> int:
        return int(self.transport.get_write_buffer_size())

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return the transport's item `name`; "certificate" is the client's in DER, or None."""
        if name == "ssl_object":
            return self._tls
        if name == "below_tls":
            return self.transport
        if name == "certificate":
            return self._tls.getpeercert(True)
        return self.transport.get_extra_info(name, default)

    @property
    def host_port(self) -> str:
        return format_address(self.address)
