"""The clients of the scenes: one that behaves as the Java client does, and two that do not."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import random
import socket
import ssl
import struct
from collections import deque
from time import monotonic
from typing import Any

from tests.harness import wire

TIMEOUT_S = 30
LOGIN = "app:secret"
READ = "/read"
"""The znode of a flood of reads."""
NOISE = random.randbytes(1_000_000)
BATCH_BYTES = 32 << 10
_HEAD = struct.Struct(">iiqi")
_numbers = itertools.count()


class Session(asyncio.Protocol):
    """A session on one member. It pings, gives up a silent connection, and reconnects."""

    def __init__(self, port: int, tls: ssl.SSLContext | None) -> None:
        self.number = next(_numbers)
        self.path = f"/own/{self.number}"
        self.acknowledged = self.events = self.losses = 0
        """`acknowledged` counts the setData requests for `path`."""
        self.watches: list[str] = []
        self.expired = False
        self.ready = asyncio.Event()
        self.transport: Any = None
        self.port, self._tls = port, tls
        self._session, self._password = 0, wire.NO_PASSWORD
        self._zxid = self._xid = 0
        self._heard = 0.0
        self._greeted = False
        self._rest = bytearray()
        self._calls: deque[asyncio.Future[bytes]] = deque()
        self._lost = asyncio.Event()
        self._life = asyncio.create_task(self._live())

    async def _live(self) -> None:
        while not self.expired:
            try:
                with contextlib.suppress(OSError):
                    async with asyncio.timeout(TIMEOUT_S / 3):
                        await self._connect()
                    await self._ping()
                    self.losses += 1
            finally:
                self.drop()
            await asyncio.sleep(random.uniform(1, 2))

    def _socket(self) -> socket.socket:
        """A socket with its own address, because of maxClientCnxns."""
        made = socket.socket()
        made.setblocking(False)
        made.bind((f"127.1.{self.number // 250 % 250}.{1 + self.number % 250}", 0))
        return made

    async def _connect(self) -> None:
        loop, sock = asyncio.get_running_loop(), self._socket()
        try:
            await loop.sock_connect(sock, ("127.0.0.1", self.port))
        except BaseException:
            sock.close()
            raise
        name = "127.0.0.1" if self._tls else None
        await loop.create_connection(lambda: self, sock=sock, ssl=self._tls, server_hostname=name)
        hello = wire.connect_request(
            zxid=self._zxid,
            timeout_ms=TIMEOUT_S * 1000,
            session=self._session,
            password=self._password,
        )
        answer = wire.connected(await self._exchange(hello))
        if not answer.session:
            self.expired = True
            raise ConnectionError
        self._session, self._password = answer.session, answer.password

    async def _ping(self) -> None:
        """Restore the login and the watches. Then ping until the connection is lost or silent."""
        async with asyncio.timeout(TIMEOUT_S * 2 / 3):
            watches = wire.set_watches(self._zxid, (self.watches, (), ()))
            if self._tls:
                login = wire.auth("digest", LOGIN.encode())
                await self._exchange(wire.request(wire.AUTH_XID, wire.AUTH, login))
            if self.watches:
                await self._exchange(wire.request(wire.SET_WATCHES_XID, wire.SET_WATCHES, watches))
        self.ready.set()
        while self.transport and not self._gives_up():
            self.transport.write(wire.frame(wire.request(wire.PING_XID, wire.PING)))
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(TIMEOUT_S / 3):
                    await self._lost.wait()

    def _gives_up(self) -> bool:
        return monotonic() - self._heard > TIMEOUT_S * 2 / 3

    async def _exchange(self, payload: bytes) -> bytes:
        if self.transport is None:
            raise ConnectionError
        self._calls.append(call := asyncio.get_running_loop().create_future())
        self.transport.write(wire.frame(payload))
        return await call

    async def ask(self, op: int, body: bytes = b"") -> wire.Body:
        """The reply to a request, which is repeated after the loss of a connection."""
        while True:
            await self.ready.wait()
            self._xid += 1
            with contextlib.suppress(ConnectionError):
                reply = wire.reply(await self._exchange(wire.request(self._xid, op, body)))
                assert reply.err == 0, f"{wire.OP_NAMES[op]}: error {reply.err}"
                return wire.Body(reply.body)

    async def create(self, path: str, size: int = 0, flags: int = wire.PERSISTENT) -> None:
        await self.ask(wire.CREATE, wire.create(path, random.randbytes(size), wire.OPEN, flags))

    def drop(self) -> None:
        """Reset the connection, so that the kernel sends nothing more. The session returns."""
        transport, self.transport = self.transport, None
        self.ready.clear()
        if transport is not None and not transport.is_closing():
            linger = struct.pack("ii", 1, 0)
            with contextlib.suppress(OSError, AttributeError):  # the socket below TLS has ended
                sock = transport.get_extra_info("socket")
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
            transport.abort()

    def end(self) -> None:
        self._life.cancel()

    def connection_made(self, transport: Any) -> None:
        self.transport, self._greeted = transport, False
        self._rest.clear()
        self._lost.clear()

    def connection_lost(self, exc: Exception | None) -> None:
        self.transport = None
        self.ready.clear()
        self._lost.set()
        while self._calls:
            if not (call := self._calls.popleft()).done():
                call.set_exception(ConnectionError())

    def data_received(self, data: bytes) -> None:
        self._heard = monotonic()
        rest, at, unasked = self._rest, 0, 0
        rest += data
        end = len(rest)
        while end - at >= 20:
            length, xid, zxid, err = _HEAD.unpack_from(rest, at)
            if at + 4 + length > end:
                break
            at += 4 + length
            if xid == wire.EVENT_XID:
                self.events += 1
            elif xid == wire.PING_XID:
                pass
            elif not self._calls:
                unasked += not err
            elif not (call := self._calls.popleft()).done():
                self._zxid = max(self._zxid, zxid if self._greeted else 0)
                self._greeted = True
                call.set_result(bytes(rest[at - length : at]))
        del rest[:at]
        self._served(unasked)

    def _served(self, count: int) -> None:
        """Count successful replies for which no `ask` waits."""


class Flooder(Session):
    """A session that sends by the clock, whether or not replies come."""

    served = 0
    stops = _writes = _blocked = False

    async def flood(self, op: int, size: int, rate: float, seconds: float) -> None:
        """Requests that are due wait here while the socket is full, and are dropped at the end."""
        self._writes = op == wire.SET_DATA
        write = wire.set_data(self.path, NOISE[:size], -1)
        body = write if self._writes else wire.watched(READ)
        count = max(1, min(BATCH_BYTES // len(body), int(rate / 10)))
        began, sent, batch = monotonic(), 0, b""
        while (passed := monotonic() - began) < seconds and not self.stops:
            while sent < passed * rate and self.ready.is_set() and not self._blocked:
                if self.transport.is_closing():
                    break
                if self._writes or not batch:  # reads may repeat their xids
                    xids = range(self._xid + 1, self._xid + 1 + count)
                    batch = b"".join(wire.frame(wire.request(xid, op, body)) for xid in xids)
                    self._xid += count
                self.transport.write(batch)
                sent += count
            await asyncio.sleep(0.1)
        self.losses -= self.ready.is_set()
        self.drop()

    def _served(self, count: int) -> None:
        self.served += count
        self.acknowledged += count * self._writes

    def connection_made(self, transport: Any) -> None:
        super().connection_made(transport)
        self._blocked = False

    def pause_writing(self) -> None:
        self._blocked = True

    def resume_writing(self) -> None:
        self._blocked = False


class NonReader(Session):
    """A session that stops reading, but still pings."""

    def _socket(self) -> socket.socket:
        """With loopback's large segments, the kernel would take megabytes off the server."""
        made = super()._socket()
        made.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 1400)
        made.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16 << 10)
        return made

    def _gives_up(self) -> bool:
        return False

    def stop_reading(self, op: int, body: bytes, count: int) -> None:
        """Send a request `count` times, and read nothing more on this connection."""
        self.transport.pause_reading()
        self.transport.write(wire.frame(wire.request(1, op, body)) * count)
