"""The lifecycle of the admin server, which runs in one thread with its own event loop.

The supervisor opens the port (`ports.listen_for_admin`). One that is taken does not keep the server
from starting: that is logged once, and the port is tried again every RETRY_S until it is free.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import socket
import threading
from collections import Counter
from collections.abc import Sequence
from typing import Any, Final

from tornado.httpserver import HTTPServer
from tornado.iostream import IOStream, SSLIOStream, StreamClosedError

from zkd.base.attempts import BACKGROUND
from zkd.base.errors import OperatorError
from zkd.base.system import lookups, network
from zkd.config.tls.contexts import admin_context
from zkd.server.admin.console.state import Console
from zkd.server.admin.member_reports import console_url
from zkd.server.admin.web.handlers import Site
from zkd.server.admin.web.routes import AdminApplication
from zkd.telemetry.metrics.descriptors import Reserve

TASK: Final = "Opening the admin server's port"
RETRY_S: Final = 2.0
UNLIMITED_S: Final = 10 * 365 * 86_400.0
"""The idle timeout if admin.idleTimeout is 0."""
BODY_MAX: Final = 64 << 10
"""Bytes of a request's body, but for a snapshot to be restored."""


class WebServer:
    """The thread of the admin server. Start it once; `stop` may be called from another thread."""

    def __init__(self, site: Site, listeners: Sequence[socket.socket] = ()) -> None:
        """Prepare the thread. `listeners` are the port's sockets, if they are already bound."""
        self._site = site
        self._listeners = listeners
        self._config = site.config
        self._log = site.log
        self._loop: asyncio.AbstractEventLoop | None = None
        self._ending: asyncio.Event | None = None
        self._thread = threading.Thread(target=self._run, name="web", daemon=True)

    def start(self) -> None:
        """Begin to listen as soon as the port is free."""
        self._thread.start()

    def stop(self, timeout_s: float) -> None:
        """Close all connections. The thread is abandoned if it does not end in time."""
        loop, ending = self._loop, self._ending
        if loop is not None and ending is not None:
            loop.call_soon_threadsafe(ending.set)
            self._thread.join(timeout_s)

    def _run(self) -> None:
        try:
            asyncio.run(self._main())
        except OperatorError as error:
            self._log.error("web.refused", **error.fields())
        except Exception as error:  # noqa: BLE001  the thread's main loop
            self._log.exception("web.failed", error)

    async def _main(self) -> None:
        self._ending = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        config = self._config
        console = Console(self._site)
        port = AdminPort(AdminApplication(self._site, console), self._site)
        sockets = await self._bind()
        port.add_sockets(sockets)
        if sockets:
            number = sockets[0].getsockname()[1]
            url, link = console_url(config, number, local=True), self._site.link
            try:
                link.publish(url or "")
            except OSError as error:
                self._log.warning("web.no_link", file=str(link.path), reason=error.strerror)
            self._log.info(
                "web.listening",
                address=config.admin_server_address,
                port=number,
                commands=config.admin_command_url,
                console=url or "off",
                link=str(link.path),
            )
        console.monitor.start()
        await self._ending.wait()
        self._site.link.withdraw()
        console.monitor.stop()
        port.stop()
        self._site.trail.stop()

    async def _bind(self) -> list[socket.socket]:
        """The port's sockets; none if the server ends before it is free."""
        assert self._ending is not None
        if self._listeners:
            return list(self._listeners)
        host, number = self._config.admin_server_address, self._config.admin_server_port
        warned = False
        while not self._ending.is_set():
            try:
                listeners = network.listen(network.local(await lookups.resolve(host, number)))
                BACKGROUND.clear(TASK)
                return listeners
            except OSError as error:
                BACKGROUND.failed(TASK, error)
                if not warned:
                    taken = error.errno == errno.EADDRINUSE
                    key, value = ("Port", "free port") if taken else ("Address", "local address")
                    self._log.warning(
                        "web.port_taken" if taken else "web.cannot_listen",
                        address=host,
                        port=number,
                        reason=error.strerror or str(error),
                        mend=f"set admin.server{key} to a {value}, or admin.enableServer=false",
                    )
                    warned = True
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._ending.wait(), RETRY_S)
        return []


# -- the port: plain HTTP, HTTPS, or both, distinguished by the first byte -------------------------
# Every connection is counted, so that strangers who open many cost no more than CONNECTIONS_MAX,
# and one address leaves room for a load balancer's or a scraper's on another one.
# (`UnifiedConnectionFactory.java`, `ReadAheadEndpoint.java`)

CONNECTIONS_MAX: Final = 256
OF_ONE_ADDRESS_MAX: Final = 192
FIRST_BYTE_WITHIN_S: Final = 10.0
HANDSHAKE: Final = 0x16
"""The first byte of a TLS connection."""
PLAIN_REFUSED: Final = (
    b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Type: text/plain\r\n"
    b"Content-Length: 31\r\n\r\nThis port accepts only HTTPS.\r\n\n"
)


class AdminPort(HTTPServer):
    """An HTTP server whose connections may be under TLS."""

    def initialize(self, application: AdminApplication, site: Site) -> None:  # type: ignore[override]
        idle_s = site.config.admin_idle_timeout / 1000 or UNLIMITED_S
        super().initialize(
            application, idle_connection_timeout=idle_s, body_timeout=idle_s, max_body_size=BODY_MAX
        )
        self._site = site
        self._log = site.log
        self._tls = admin_context(site.config, site.log)
        self._accepts_plain = not site.config.admin_force_https
        self._reserve = Reserve(site.log)
        self._open: Counter[str] = Counter()
        """Connections by address."""

    def handle_stream(self, stream: IOStream, address: tuple[Any, ...]) -> Any:
        client = address[0]
        if reason := self._reserve.refusal(stream.socket.fileno()):
            self._log.warning("web.too_many_connections", client=client, reason=reason)
            stream.close()
            return None
        if self._open[client] >= OF_ONE_ADDRESS_MAX or self._open.total() >= CONNECTIONS_MAX:
            self._log.warning(
                "web.too_many_connections",
                client=client,
                open=self._open[client],
                limit=OF_ONE_ADDRESS_MAX,
                limit_all=CONNECTIONS_MAX,
            )
            stream.close()
            return None
        self._open[client] += 1
        if self._tls is None:
            return super().handle_stream(stream, address)
        return self._begin(stream, address)

    def on_close(self, server_conn: object) -> None:
        """A connection that was served has ended."""
        self._ended(server_conn.context.address[0])  # type: ignore[attr-defined]
        super().on_close(server_conn)

    def _ended(self, client: str) -> None:
        self._open[client] -= 1
        if not self._open[client]:
            del self._open[client]

    async def _begin(self, stream: IOStream, address: tuple[Any, ...]) -> None:
        """Detect whether a new connection uses TLS, and serve it."""
        assert self._tls is not None
        try:
            async with asyncio.timeout(FIRST_BYTE_WITHIN_S):
                if await _first_byte(stream.socket) == HANDSHAKE:
                    # After `start_tls` has failed or was canceled, no stream could be closed.
                    secured = self._tls.wrap_socket(
                        stream.socket, server_side=True, do_handshake_on_connect=False
                    )
                    stream = SSLIOStream(secured, max_buffer_size=stream.max_buffer_size)
                    await stream.wait_for_handshake()
                elif self._accepts_plain:
                    self._site.metrics.count("insecure_admin_count")
                else:
                    await stream.write(PLAIN_REFUSED)
                    raise ConnectionError("plain HTTP on a port that accepts only HTTPS")
        except (OSError, StreamClosedError, TimeoutError) as error:  # SSLError is an OSError
            self._log.info("web.no_handshake", client=address[0], reason=str(error))
            stream.close()
            self._ended(address[0])
            return
        super().handle_stream(stream, address)


async def _first_byte(sock: socket.socket) -> int:
    """Return the first byte of a connection without consuming it; -1 if the connection has
    ended."""
    loop = asyncio.get_running_loop()
    readable = asyncio.Event()
    loop.add_reader(sock, readable.set)
    try:
        while True:
            await readable.wait()
            readable.clear()
            with contextlib.suppress(BlockingIOError):
                data = sock.recv(1, socket.MSG_PEEK)
                return data[0] if data else -1
    finally:
        loop.remove_reader(sock)
