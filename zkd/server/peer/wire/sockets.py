"""Socket code shared by the ports between servers: addresses, options, connecting and listening.

Names are resolved at every attempt: a server may come back under another address.
A name that cannot be resolved, or that takes too long, costs one attempt of one address.
Nothing here reads the configuration, and no event loop is found by itself: it comes as an argument.
"""

from __future__ import annotations

import asyncio
import errno
import socket
import ssl
import struct
import traceback
from collections.abc import Callable, Coroutine, Iterable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Protocol

import uvloop

from zkd.base.system import lookups, network
from zkd.base.system.network import Place, show
from zkd.base.units import WAIT_MAX_S
from zkd.server.peer.wire.admission import Allows, Gate
from zkd.telemetry import logs
from zkd.telemetry.metrics.descriptors import Reserve

Address = tuple[str, int]
"""Host (a name or a number) and port, as a server line has them."""
_Attempt = Callable[[], Coroutine[Any, Any, socket.socket]]

ACCEPT_PAUSE_S = 0.5
"""Wait so long when no connection can be accepted (no file descriptors left)."""
BIND_PAUSE_S = 1.0
TLS_HANDSHAKE = b"\x16"
"""What every TLS connection begins with, and no protocol between servers."""
NEXT_ADDRESS_S = 0.1
"""An address of several is given so long before the next one is tried beside it."""
PROBE_MAX_S = 32767
"""Linux refuses a longer keep-alive time (MAX_TCP_KEEPIDLE in include/net/tcp.h)."""

log = logs.get("peer")


@dataclass(frozen=True)
class SocketOptions:
    """How connections between servers are set up."""

    nodelay: bool = True
    keep_alive: bool = False
    """`zookeeper.tcpKeepAlive`: the system's own, slow, keep-alive."""
    dead_after_s: float | None = None
    """A peer that acknowledges nothing for so long is taken for dead (Linux: TCP_USER_TIMEOUT,
    with keep-alive probes so that it is noticed on an idle connection too). None: never."""
    probe_after_s: float | None = None
    """An idle connection is probed so often; None: thrice in that time."""

    def apply(self, sock: socket.socket) -> None:
        """Set up a connected, or connecting, socket."""
        if self.nodelay:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self.keep_alive or self.dead_after_s is not None:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        if self.dead_after_s is not None:
            probe_s = min(max(1, round(self.probe_after_s or self.dead_after_s / 3)), PROBE_MAX_S)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, probe_s)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, probe_s)
            limit_ms = max(1, round(min(self.dead_after_s, WAIT_MAX_S) * 1000))
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, limit_ms)


class Exchange(Protocol):
    """Bytes that two servers exchange before their protocol begins: SASL. Bytes in, bytes out.
    `feed` raises `Malformed` if the other side is refused."""

    done: bool
    """True as soon as the protocol may begin."""
    rest: bytes
    """What was fed and belongs to the protocol; complete when `done`."""
    woken: Callable[[], None]
    """Set by the connection: an exchange that needs time for an answer calls it, in the loop, when
    `feed(b"")` gives it."""

    def begin(self) -> bytes:
        """What this side says first, if it does."""
        ...

    def feed(self, data: bytes) -> bytes:
        """Take what has come; what to answer."""
        ...


@dataclass(frozen=True)
class Security:
    """How connections are protected. None: not at all."""

    server_tls: Callable[[], ssl.SSLContext] | None = None
    client_tls: Callable[[], ssl.SSLContext] | None = None
    """Both are asked for each connection: the files may have changed."""
    either: bool = False
    """Whether accepted connections may be plain, too; their first byte tells."""
    first_byte_s: float = 5.0
    """One that says nothing for so long is a plain one."""
    allows: Allows | None = None
    """Whether the certificate of an accepted peer, at an address, is a server certificate."""
    server_exchange: Callable[[], Exchange] | None = None
    """A new exchange for an accepted connection."""
    client_exchange: Callable[[str], Exchange] | None = None
    """A new exchange for a connection to a host."""
    tls_timeout_s: float = 5.0


PLAIN = Security()


def other_side(sock: socket.socket) -> str:
    """Whom a socket is connected to, for the log; "gone" if they have left already."""
    try:
        return show(sock.getpeername())
    except OSError:
        return "gone"


def discard_unsent(transport: asyncio.BaseTransport) -> None:
    """Make the closing of this socket a reset, which drops what the kernel has not delivered
    (SO_LINGER with a time of 0, socket(7))."""
    sock = transport.get_extra_info("socket")
    if sock is not None and sock.fileno() >= 0:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


# -- connecting --------------------------------------------------------------------------------


async def dial(
    loop: asyncio.AbstractEventLoop,
    addresses: Sequence[Address],
    timeout_s: float,
    options: SocketOptions,
) -> tuple[socket.socket, Address]:
    """Connect to one of the addresses, to the next one too when the last one does not answer at
    once; the first socket that is connected, and by which address. OSError (TimeoutError too) if
    none is within the time."""
    attempts = [(one, partial(_dial_host, loop, one, options)) for one in addresses]
    try:
        async with asyncio.timeout(timeout_s):
            return await _first(loop, attempts)
    except TimeoutError:
        where = ", ".join(map(show, addresses))
        raise TimeoutError(f"no connection to {where} within {timeout_s:g} s") from None


async def _first(
    loop: asyncio.AbstractEventLoop, attempts: Sequence[tuple[Address, _Attempt]]
) -> tuple[socket.socket, Address]:
    """The socket and the address of the first attempt that succeeds."""
    left = list(attempts)
    tasks: dict[asyncio.Task[socket.socket], Address] = {}
    failures: list[str] = []
    waiting: set[asyncio.Task[socket.socket]] = set()
    try:
        while waiting or left:
            if left:
                address, attempt = left.pop(0)
                task = loop.create_task(attempt())
                tasks[task] = address
                waiting.add(task)
            done, waiting = await asyncio.wait(
                waiting,
                timeout=NEXT_ADDRESS_S if left else None,
                return_when=asyncio.FIRST_COMPLETED,
            )
            for task in done:
                error = task.exception()
                if error is None:
                    return _only(task, done), tasks[task]
                failures.append(f"{show(tasks[task])}: {error}")
    finally:
        await _drop(waiting)
    raise OSError("; ".join(failures) or "no address is known")


def _only(
    winner: asyncio.Task[socket.socket], done: Iterable[asyncio.Task[socket.socket]]
) -> socket.socket:
    """The winner's socket; others that came in the same moment are closed."""
    for task in done:
        if task is not winner and task.exception() is None:
            task.result().close()
    return winner.result()


async def _drop(tasks: set[asyncio.Task[socket.socket]]) -> None:
    for task in tasks:
        task.cancel()
    for found in await asyncio.gather(*tasks, return_exceptions=True):
        if isinstance(found, socket.socket):
            found.close()


async def _dial_host(
    loop: asyncio.AbstractEventLoop, address: Address, options: SocketOptions
) -> socket.socket:
    places = await lookups.resolve(*address)
    if len(places) == 1:
        return await _dial_place(loop, places[0], options)
    attempts = [
        ((one.host, address[1]), partial(_dial_place, loop, one, options)) for one in places
    ]
    return (await _first(loop, attempts))[0]


async def _dial_place(
    loop: asyncio.AbstractEventLoop, place: Place, options: SocketOptions
) -> socket.socket:
    sock = socket.socket(place.family, socket.SOCK_STREAM)
    try:
        sock.setblocking(False)
        options.apply(sock)
        await loop.sock_connect(sock, place.address)
    except OSError as e:
        sock.close()
        reason = str(e)  # the exception itself would form a cycle with this frame
    except BaseException:
        sock.close()
        raise
    else:
        return sock
    raise OSError(reason)


async def adopt(
    loop: asyncio.AbstractEventLoop,
    protocol: asyncio.Protocol,
    sock: socket.socket,
    security: Security,
    host: str | None,
    *,
    tells: bool = False,
) -> None:
    """Give a connected socket to a protocol, under TLS if that is wanted. `host`: what the socket
    was connected to, None for an accepted one. `tells`: a peer whose certificate is refused gets
    the reason. OSError (ssl.SSLError too) if it fails."""
    timeout_s = security.tls_timeout_s
    server = None if host is not None else await _server_tls(loop, sock, security)
    gate = Gate(protocol, security.allows) if server and security.allows else None
    try:
        if host is None:
            transport, _ = await loop.connect_accepted_socket(
                lambda: gate or protocol,
                sock,
                ssl=server,
                ssl_handshake_timeout=timeout_s if server else None,
            )
        else:
            client = security.client_tls() if security.client_tls else None
            transport, _ = await loop.create_connection(
                lambda: protocol,
                sock=sock,
                ssl=client,
                server_hostname=host if client else None,
                ssl_handshake_timeout=timeout_s if client else None,
            )
    except BaseException as error:
        if isinstance(loop, uvloop.Loop):
            sock.detach()  # uvloop has closed it, and the number may be another one's by now
        else:
            sock.close()
        if isinstance(error, ConnectionResetError) and not error.args:  # as the loops raise it
            error.args = ("the connection was closed during the TLS handshake",)
        raise
    if isinstance(loop, uvloop.Loop) and transport.is_closing():
        sock.detach()  # it has come to its end before uvloop took the object: as above
    if gate is not None:
        await gate.decide(timeout_s, tells=tells)


async def _server_tls(
    loop: asyncio.AbstractEventLoop, sock: socket.socket, security: Security
) -> ssl.SSLContext | None:
    """What an accepted connection is to be taken with. Closes it when it raises."""
    if security.server_tls is None or not security.either:
        return security.server_tls() if security.server_tls else None
    heard = asyncio.Event()
    loop.add_reader(sock.fileno(), heard.set)
    try:
        await asyncio.wait_for(heard.wait(), security.first_byte_s)
        tls = sock.recv(1, socket.MSG_PEEK) == TLS_HANDSHAKE
    except TimeoutError:
        tls = False
    except BaseException:
        loop.remove_reader(sock.fileno())
        sock.close()
        raise
    loop.remove_reader(sock.fileno())
    log.info("quorum.accepted", peer=other_side(sock), tls=tls)
    return security.server_tls() if tls else None


# -- listening ---------------------------------------------------------------------------------


async def bind(addresses: Sequence[Address], *, everywhere: bool = False) -> list[socket.socket]:
    """Listening sockets on the addresses, or (`everywhere`) on their ports on all addresses of the
    machine. All, or OSError; of several addresses some may be missing now, with their network."""
    present: list[Place] = []
    missing: dict[Address, list[Place]] = {}
    failure = OSError(errno.EADDRNOTAVAIL, "there is no address")
    for host, port in addresses:
        found: list[Place] = []
        try:
            found = await lookups.resolve("" if everywhere else host, port)
            present += network.local(found)
        except OSError as e:
            missing[host, port], failure = found, OSError(*e.args)
    if not present:
        raise failure
    later: list[Place] = []
    for address, found in missing.items():
        log.warning("quorum.address_absent", per=address, address=show(address))
        later += [place for place in found if network.is_local(place, later=True)]
    return network.listen(list(dict.fromkeys(present + later)), later=later)


class Acceptor:
    """Accepts on listening sockets until it is closed; hands each connection to `on_socket`,
    a coroutine function that owns the socket from then on."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        listeners: Sequence[socket.socket],
        options: SocketOptions,
        on_socket: Callable[[socket.socket, str], None],
    ) -> None:
        self._loop = loop
        self._listeners = list(listeners)
        self._options = replace(options)
        self._on_socket = on_socket
        self._reserve = Reserve(log)
        self._tasks = [loop.create_task(self._run(loop, sock)) for sock in self._listeners]

    @property
    def addresses(self) -> list[Address]:
        """Where it listens."""
        return [sock.getsockname()[:2] for sock in self._listeners]

    async def _run(self, loop: asyncio.AbstractEventLoop, listener: socket.socket) -> None:
        while True:
            try:
                sock, where = await loop.sock_accept(listener)
            except OSError as e:
                if e.errno not in (errno.ECONNABORTED, errno.EPROTO):
                    log.error("quorum.accept-failed", error=str(e))
                    await asyncio.sleep(ACCEPT_PAUSE_S)
                continue
            if reason := self._reserve.refusal(sock.fileno()):
                log.warning("quorum.refused", peer=show(where), reason=reason)
                sock.close()
                continue
            try:
                self._options.apply(sock)
            except OSError:  # it is gone already
                sock.close()
                continue
            self._on_socket(sock, show(where))

    async def close(self) -> None:
        """Free the ports. Connections that were accepted are not touched."""
        for sock in self._listeners:  # asyncio would lose one that it accepts for a cancelled task
            if sock.fileno() >= 0:
                self._loop.remove_reader(sock)
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._tasks.clear()
        for sock in self._listeners:
            sock.close()


def is_from_canceled_handshake(error: BaseException) -> bool:
    """Whether uvloop has continued the TLS handshake of a canceled attempt to connect, whose socket
    it has closed or the other side has reset. No other connection is concerned."""
    files = [frame.f_code.co_filename for frame, _ in traceback.walk_tb(error.__traceback__)]
    is_uvloops = bool(files) and all(file.startswith("uvloop/") for file in files)
    return (
        is_uvloops
        and files[0] == "uvloop/sslproto.pyx"
        and isinstance(error, (RuntimeError, OSError))
    )
