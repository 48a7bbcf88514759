"""The admin server's port: plain HTTP, HTTPS, or both on one port, distinguished by the first byte.

Every connection is counted, so that strangers who open many cost no more than CONNECTIONS_MAX, and
one address leaves room for a load balancer's or a scraper's on another one.
(`UnifiedConnectionFactory.java`, `ReadAheadEndpoint.java`)
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
from collections import Counter
from collections.abc import Callable
from typing import Any, Final

from tornado.httpserver import HTTPServer
from tornado.httputil import HTTPServerConnectionDelegate
from tornado.iostream import IOStream, SSLIOStream, StreamClosedError

from zkd.telemetry.logs import Log
from zkd.telemetry.metrics.descriptors import Reserve

CONNECTIONS_MAX: Final = 256
OF_ONE_ADDRESS_MAX: Final = 192
FIRST_BYTE_WITHIN_S: Final = 10.0
HANDSHAKE: Final = 0x16
"""What a TLS connection begins with."""
PLAIN_REFUSED: Final = (
    b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\nContent-Type: text/plain\r\n"
    b"Content-Length: 31\r\n\r\nThis port accepts only HTTPS.\r\n\n"
)


class Port(HTTPServer):
    """An HTTP server whose connections may be under TLS."""

    def initialize(  # type: ignore[override]
        self,
        request_callback: HTTPServerConnectionDelegate,
        *,
        log: Log,
        tls: Callable[[], ssl.SSLContext] | None,
        plain: bool,
        insecure: Callable[[], None],
        idle_timeout_s: float,
        body_max: int,
    ) -> None:
        """`tls`: gives the context; None: no TLS. `plain`: also without TLS, each of
        which `insecure` counts."""
        super().initialize(
            request_callback,
            idle_connection_timeout=idle_timeout_s,
            body_timeout=idle_timeout_s,
            max_body_size=body_max,
        )
        self._log = log
        self._tls = tls
        self._plain = plain
        self._insecure = insecure
        self._reserve = Reserve(log)
        self._open: Counter[str] = Counter()
        """Connections by address."""

    def handle_stream(self, stream: IOStream, address: tuple[Any, ...]) -> Any:
        """A connection has been accepted."""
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
            super().handle_stream(stream, address)
            return None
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
        """Find out what the client speaks, then serve it."""
        assert self._tls is not None
        try:
            async with asyncio.timeout(FIRST_BYTE_WITHIN_S):
                if await _first_byte(stream.socket) == HANDSHAKE:
                    # After `start_tls` has failed or was canceled, no stream could be closed.
                    secured = self._tls().wrap_socket(
                        stream.socket, server_side=True, do_handshake_on_connect=False
                    )
                    stream = SSLIOStream(secured, max_buffer_size=stream.max_buffer_size)
                    await stream.wait_for_handshake()
                elif self._plain:
                    self._insecure()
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
    """The first byte that comes, which stays to be read; -1 at the end."""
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
