"""Socket code shared by the ports between servers: addresses, options, connecting and listening.

Names are resolved at every attempt, because a server may return with another address. A name that
cannot be resolved in time fails only that attempt of that address. Nothing here reads the
configuration, and the event loop is always an argument.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import ssl
import struct
import traceback
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Any, Protocol

import uvloop

from zkd.base import syscalls
from zkd.base.system import lookups, network
from zkd.base.system.network import SocketAddress, show
from zkd.base.units import WAIT_MAX_S
from zkd.config.tls.names import DialedNames
from zkd.server.peer.wire.admission import Allows, Gate
from zkd.telemetry import logs
from zkd.telemetry.metrics.descriptors import Reserve

Address = tuple[str, int]
"""A host (name or IP address) and a port, as in a server line."""
_Attempt = Callable[[], Coroutine[Any, Any, socket.socket]]

ACCEPT_PAUSE_S = 0.5
"""The seconds to pause after `accept` has failed, for example for lack of file descriptors."""
BIND_PAUSE_S = 1.0
TLS_HANDSHAKE = b"\x16"
"""The first byte of every TLS connection. No protocol between servers begins with it."""
NEXT_ADDRESS_S = 0.1
"""The seconds that an attempt to connect gets before a server's next address is tried too."""
PROBE_MAX_S = 32767
"""The longest keep-alive time in seconds that Linux accepts (MAX_TCP_KEEPIDLE)."""

log = logs.get("peer")


@dataclass(frozen=True)
class SocketOptions:
    """The TCP options of connections between servers."""

    nodelay: bool = True
    keep_alive: bool = False
    """`zookeeper.tcpKeepAlive`: use keep-alive probes at the system's slow default rate."""
    dead_after_s: float | None = None
    """The seconds without an acknowledgment after which the kernel ends the connection
    (TCP_USER_TIMEOUT, with keep-alive probes for idle connections). None: no limit."""
    probe_after_s: float | None = None
    """The seconds between TCP keep-alive probes; None: a third of `dead_after_s`."""

    def apply(self, sock: socket.socket) -> None:
        if self.nodelay:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self.keep_alive or self.dead_after_s is not None:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        if self.dead_after_s is not None:
            probe_s = min(max(1, round(self.probe_after_s or self.dead_after_s / 3)), PROBE_MAX_S)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, probe_s)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, probe_s)
            limit_ms = max(1, round(min(self.dead_after_s, WAIT_MAX_S) * 1000))
            sock.setsockopt(socket.IPPROTO_TCP, syscalls.TCP_USER_TIMEOUT, limit_ms)


class SendTimeout:
    """The TCP_USER_TIMEOUT of one connection. It also expires while the other server's window is
    closed, even if that server keeps sending."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._limit_ms = 0
        self._resumption: asyncio.TimerHandle | None = None

    def postpone(self, sock: socket.socket | None) -> None:
        """Turn the timeout off for as long as it lasts. `sock` is None if the link has ended."""
        if sock is None:
            return
        if self._resumption is None:
            self._limit_ms = sock.getsockopt(socket.IPPROTO_TCP, syscalls.TCP_USER_TIMEOUT)
        else:
            self._resumption.cancel()
        self._set(sock, 0)
        limit_ms = self._limit_ms
        self._resumption = self._loop.call_later(limit_ms / 1000, self._set, sock, limit_ms)

    @staticmethod
    def _set(sock: socket.socket, limit_ms: int) -> None:
        if sock.fileno() >= 0:
            sock.setsockopt(socket.IPPROTO_TCP, syscalls.TCP_USER_TIMEOUT, limit_ms)


class Exchange(Protocol):
    """One side of the SASL login that precedes the protocol between two servers. It does no I/O."""

    done: bool
    """Whether the login is over, so that the quorum or election protocol may begin."""
    rest: bytes
    """The received bytes that follow the login; valid when `done`."""
    woken: Callable[[], None]
    """Set by the connection, and called when a background step of the login has finished. The
    connection must then call `feed(b"")`."""

    def begin(self) -> bytes:
        """Return the bytes that this side sends first; empty if it waits for the other side."""
        ...

    def feed(self, data: bytes) -> bytes:
        """Consume received bytes; return the reply. Raises Malformed if the login is refused."""
        ...


@dataclass(frozen=True)
class Security:
    """The TLS and SASL settings of connections. A field that is None turns its protection off."""

    server_tls: Callable[[], ssl.SSLContext] | None = None
    client_tls: Callable[[], ssl.SSLContext] | None = None
    """Returns the TLS context, for each outgoing connection, as certificate files may change."""
    names: DialedNames = field(default_factory=DialedNames, compare=False, kw_only=True)
    either: bool = False
    """Whether to accept both TLS and plain connections (port unification)."""
    first_byte_s: float = 5.0
    """Under port unification, the seconds of silence after which a connection counts as plain."""
    allows: Allows | None = None
    """Tells, without DNS, whether a TLS certificate names a member or its connection's IP."""
    server_exchange: Callable[[], Exchange] | None = None
    """Creates the SASL login of an accepted connection."""
    client_exchange: Callable[[str], Exchange] | None = None
    """Creates the SASL login of a connection to the given host."""
    tls_timeout_s: float = 5.0


PLAIN = Security()


class Tasks:
    """A set of background asyncio tasks that can be canceled together."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, failed: Callable[[BaseException], None] | None = None
    ) -> None:
        """`failed` gets the exception of a task; by default the loop's exception handler does."""
        self._loop = loop
        self._failed = failed
        self._running: set[asyncio.Task[None]] = set()

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self._loop.create_task(work)
        self._running.add(task)
        task.add_done_callback(self._done)
        return task

    def _done(self, task: asyncio.Task[None]) -> None:
        self._running.discard(task)
        if self._failed and not task.cancelled() and (error := task.exception()) is not None:
            self._failed(error)

    async def cancel(self) -> None:
        for task in list(self._running):
            task.cancel()
        await asyncio.gather(*self._running, return_exceptions=True)


def other_side(sock: socket.socket) -> str:
    """Return the socket's remote address for the log; "gone" if it is no longer connected."""
    try:
        return show(sock.getpeername())
    except OSError:
        return "gone"


def discard_unsent(transport: asyncio.BaseTransport) -> None:
    """Make closing this socket send a TCP reset and drop the unsent bytes (SO_LINGER of 0)."""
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
    """Connect to one of the addresses, and return the socket and that address. If an address does
    not answer at once, the next is tried in parallel. Raises OSError if none answers in time."""
    attempts = [(address, partial(_dial_host, loop, address, options)) for address in addresses]
    try:
        async with asyncio.timeout(timeout_s):
            return await _first(loop, attempts)
    except TimeoutError:
        where = ", ".join(map(show, addresses))
        raise TimeoutError(f"no connection to {where} within {timeout_s:g} s") from None


async def _first(
    loop: asyncio.AbstractEventLoop, attempts: Sequence[tuple[Address, _Attempt]]
) -> tuple[socket.socket, Address]:
    """Start the attempts to connect at short intervals; return the first socket and its address."""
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
    """Return the socket of the task `winner`, and close those that other `done` tasks opened."""
    for task in done:
        if task is not winner and task.exception() is None:
            task.result().close()
    return winner.result()


async def _drop(tasks: set[asyncio.Task[socket.socket]]) -> None:
    for task in tasks:
        task.cancel()
    for outcome in await asyncio.gather(*tasks, return_exceptions=True):
        if isinstance(outcome, socket.socket):
            outcome.close()


async def _dial_host(
    loop: asyncio.AbstractEventLoop, address: Address, options: SocketOptions
) -> socket.socket:
    places = await lookups.resolve(*address)
    if len(places) == 1:
        return await _dial_place(loop, places[0], options)
    attempts = [
        ((place.host, address[1]), partial(_dial_place, loop, place, options)) for place in places
    ]
    return (await _first(loop, attempts))[0]


async def _dial_place(
    loop: asyncio.AbstractEventLoop, place: SocketAddress, options: SocketOptions
) -> socket.socket:
    sock = socket.socket(place.family, socket.SOCK_STREAM)
    try:
        sock.setblocking(False)
        options.apply(sock)
        await loop.sock_connect(sock, place.address)
    except OSError as e:
        sock.close()
        # The exception itself would form a cycle with this frame, and its text has no cause.
        reason = os.strerror(e.errno) if e.errno and e.errno > 0 else str(e)
    except BaseException:
        sock.close()
        raise
    else:
        return sock
    raise OSError(reason)


_Opened = tuple[asyncio.Transport, asyncio.Protocol]


async def adopt(
    loop: asyncio.AbstractEventLoop,
    protocol: asyncio.Protocol,
    sock: socket.socket,
    security: Security,
    host: str | None,
    *,
    explain: bool = False,
) -> None:
    """Attach `protocol` to a connected socket, under TLS if `security` requires that. `host` is the
    host that was dialed; None for an accepted socket. With `explain`, a connecting server whose
    certificate is refused is sent the reason. Raises OSError."""
    timeout_s = security.tls_timeout_s
    server = None if host is not None else await _server_tls(loop, sock, security)
    gate = Gate(protocol, security.allows) if server and security.allows else None
    name = security.names.of(host or "")
    opening: Awaitable[_Opened]
    try:
        if host is None:
            context = server
            opening = loop.connect_accepted_socket(
                lambda: gate or protocol,
                sock,
                ssl=server,
                ssl_handshake_timeout=timeout_s if server else None,
            )
        else:
            context = client = security.client_tls() if security.client_tls else None
            opening = loop.create_connection(
                lambda: protocol,
                sock=sock,
                ssl=client,
                server_hostname=name if client else None,
                ssl_handshake_timeout=timeout_s if client else None,
            )
        transport, _ = await (opening if context else _finished(opening))
    except BaseException as error:
        if host is not None:
            security.names.note_failure(host, name, error)
        if isinstance(loop, uvloop.Loop):
            sock.detach()  # uvloop has closed it, and another file may have the descriptor by now
        else:
            sock.close()
        if isinstance(error, ConnectionResetError) and not error.args:  # as the loops raise it
            error.args = ("the connection was closed during the TLS handshake",)
        raise
    if isinstance(loop, uvloop.Loop) and transport.is_closing():
        sock.detach()  # the connection ended before uvloop took the object, as above
    if gate is not None:
        await gate.decide(timeout_s, explain=explain)


async def _finished(opening: Awaitable[_Opened]) -> _Opened:
    """Await the opening of a plain connection. If the caller is canceled, finish it and abort it.

    uvloop closes a canceled transport without `connection_lost`, even after `connection_made`. The
    protocol's owner would then wait forever. A plain connection opens without waiting for the peer.
    """
    task = asyncio.ensure_future(opening)
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        with suppress(OSError):
            (await task)[0].abort()
        raise


async def _server_tls(
    loop: asyncio.AbstractEventLoop, sock: socket.socket, security: Security
) -> ssl.SSLContext | None:
    """Return the TLS context for an accepted socket, or None if plain. An error closes `sock`."""
    if security.server_tls is None or not security.either:
        return security.server_tls() if security.server_tls else None
    tls = await peek(loop, sock, 1, security.first_byte_s) == TLS_HANDSHAKE
    log.info("quorum.accepted", peer=other_side(sock), tls=tls)
    return security.server_tls() if tls else None


async def peek(
    loop: asyncio.AbstractEventLoop, sock: socket.socket, size: int, within_s: float
) -> bytes:
    """Return up to `size` of a socket's first bytes, and leave them unread; b"" if none come in
    time. An error closes `sock`."""
    heard = asyncio.Event()
    loop.add_reader(sock.fileno(), heard.set)
    try:
        with suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                await heard.wait()
        first = sock.recv(size, socket.MSG_PEEK) if heard.is_set() else b""
    except BaseException:
        loop.remove_reader(sock.fileno())
        sock.close()
        raise
    loop.remove_reader(sock.fileno())
    return first


# -- listening ---------------------------------------------------------------------------------


async def bind(addresses: Sequence[Address], *, everywhere: bool = False) -> list[socket.socket]:
    """Return listening sockets for the addresses; with `everywhere`, on all interfaces. Log each
    address that this machine lacks. Raises OSError if it lacks all, or if binding fails."""
    present: list[SocketAddress] = []
    missing: dict[Address, list[SocketAddress]] = {}
    failure = OSError(errno.EADDRNOTAVAIL, "there is no address")
    for host, port in addresses:
        places: list[SocketAddress] = []
        try:
            places = await lookups.resolve("" if everywhere else host, port)
            present += network.local(places)
        except OSError as e:
            missing[host, port], failure = places, OSError(*e.args)
    if not present:
        raise failure
    later: list[SocketAddress] = []
    for address, places in missing.items():
        log.warning("quorum.address_absent", per=address, address=show(address))
        later += [place for place in places if network.is_local(place, later=True)]
    return network.listen(list(dict.fromkeys(present + later)), later=later)


class Acceptor:
    """Accepts connections until `close`, and hands each socket over to `on_socket`."""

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
            except OSError:  # the connection has already ended
                sock.close()
                continue
            self._on_socket(sock, show(where))

    async def close(self) -> None:
        """Close the listening sockets. Accepted connections stay open."""
        for sock in self._listeners:  # asyncio would leak a socket accepted for a canceled task
            if sock.fileno() >= 0:
                self._loop.remove_reader(sock)
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self._tasks.clear()
        for sock in self._listeners:
            sock.close()


def is_from_canceled_handshake(error: BaseException) -> bool:
    """Return whether uvloop has raised `error` by continuing the TLS handshake of a canceled
    connection attempt. Such an error affects no other connection."""
    files = [frame.f_code.co_filename for frame, _ in traceback.walk_tb(error.__traceback__)]
    is_uvloops = bool(files) and all(file.startswith("uvloop/") for file in files)
    return (
        is_uvloops
        and files[0] == "uvloop/sslproto.pyx"
        and isinstance(error, (RuntimeError, OSError))
    )
