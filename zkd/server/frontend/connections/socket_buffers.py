"""The kernel's buffers of a client's socket, and the size of the reads from it.

A cgroup of version 2 charges these buffers to the server. Sources: tcp(7) and socket(7).
"""

from __future__ import annotations

import asyncio
import fcntl
import socket
import struct
import sys
import termios
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

UNSENT_BYTES: Final = 32 << 10
"""The unsent bytes above which a socket takes no more. Bytes that await their acknowledgment do not
count."""
DISTANT_UNSENT_BYTES: Final = 512 << 10
"""The same for a distant client with large replies. If TCP paces its packets, the unsent bytes must
last until the event loop writes again."""
RECEIVE_BYTES: Final = 128 << 10
"""The receive buffer that Linux gives to a new connection."""
SHORT_READ_BYTES: Final = 4 << 10
TCP_NOTSENT_LOWAT: Final = 25
SO_BUF_LOCK: Final = 72
"""The option that keeps the kernel from tuning a buffer, since Linux 5.14."""
SOCK_RCVBUF_LOCK: Final = 2
DISTANT_US: Final = 5000
"""The round-trip time from which RECEIVE_BYTES would slow a client down noticeably."""
TCP_STATE: Final = 0
TCP_RETRANSMITS: Final = 2
"""The offset of the retransmission count in Linux's `struct tcp_info`."""
TCP_LAST_DATA_RECV: Final = 52
TCP_MIN_RTT: Final = 148
TCP_RCV_WND: Final = 232
"""The offset of the receive window, since Linux 6.2."""
ESTABLISHED: Final = 1
_CLOSED: Final = (OSError, ValueError, AttributeError)
"""The errors of a socket that is closed, or that its transport no longer has."""
_READ_BUFFER: Final = memoryview(bytearray(128 << 10))


def limit_unsent(listener: socket.socket) -> None:
    """Limit the unsent bytes of all sockets that `listener` accepts."""
    listener.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, UNSENT_BYTES)


def widen_if_distant(transport: Any) -> None:
    if _is_distant(transport):
        sock = transport.get_extra_info("socket")
        sock.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, DISTANT_UNSENT_BYTES)


def received_bytes(transport: Any) -> int:
    """Return the bytes that wait in a socket's receive buffer."""
    with suppress(*_CLOSED):
        descriptor = transport.get_extra_info("socket").fileno()
        return int.from_bytes(fcntl.ioctl(descriptor, termios.FIONREAD, bytes(4)), sys.byteorder)
    return 0


class ReceiveBuffers:
    """Limits how far the kernel enlarges receive buffers, which can reach megabytes each.

    No buffer is made smaller: the kernel would drop bytes that it has offered to take, and the
    client would seem stalled until it retransmits them.
    """

    def __init__(self, bound: int) -> None:
        self._bound = bound
        self._total = 0
        self._growth: dict[Any, int] = {}
        self._frozen: set[Any] = set()

    def watch(self, transport: Any, is_scarce: bool) -> None:
        """Measure a busy socket's buffer. Freeze it beyond the bound, or if room `is_scarce`."""
        if transport in self._frozen:
            return
        with suppress(*_CLOSED):
            sock = transport.get_extra_info("socket")
            growth = max(sock.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF) - RECEIVE_BYTES, 0)
            self._total += growth - self._growth.get(transport, 0)
            self._growth[transport] = growth
            if is_scarce or (self.is_used_up() and not _is_distant(transport)):
                self._frozen.add(transport)
                sock.setsockopt(socket.SOL_SOCKET, SO_BUF_LOCK, SOCK_RCVBUF_LOCK)

    def is_used_up(self) -> bool:
        return self._total > self._bound

    def thaw(self) -> None:
        """Let all buffers grow again, until `watch` finds a reason against it."""
        while self._frozen:
            with suppress(*_CLOSED):
                sock = self._frozen.pop().get_extra_info("socket")
                sock.setsockopt(socket.SOL_SOCKET, SO_BUF_LOCK, 0)

    def remove(self, transport: Any) -> None:
        self._total -= self._growth.pop(transport, 0)
        self._frozen.discard(transport)


def _is_distant(transport: Any) -> bool:
    return _tcp_field(transport, TCP_MIN_RTT) >= DISTANT_US


def silence_s(transport: Any) -> float:
    """Return the time since the kernel last received data from the client."""
    return _tcp_field(transport, TCP_LAST_DATA_RECV) / 1000


def could_send(transport: Any) -> bool:
    """Return whether the socket's receive window is known to be open."""
    return not received_bytes(transport) or _tcp_field(transport, TCP_RCV_WND) >= SHORT_READ_BYTES


def _tcp_field(transport: Any, offset: int) -> int:
    return int.from_bytes(tcp_info(transport)[offset : offset + 4], sys.byteorder)


def reset(transport: Any) -> None:
    """Abort a connection, and make the kernel discard its unsent bytes too."""
    with suppress(*_CLOSED):
        at_once = struct.pack("ii", 1, 0)
        transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, at_once)
    transport.abort()


def tcp_info(transport: Any) -> bytes:
    """Return the beginning of the kernel's `struct tcp_info`, or b"" without an open TCP socket."""
    with suppress(*_CLOSED):
        sock = transport.get_extra_info("socket")
        return bytes(sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_RCV_WND + 4))
    return b""


def has_closed(transport: Any) -> bool:
    """Return whether the client has closed its socket, even if the end has yet to be read."""
    info = tcp_info(transport)
    return bool(info) and info[TCP_STATE] != ESTABLISHED


def has_left(transport: Any) -> bool:
    """Return whether the client has closed its socket, or does not acknowledge what it is sent."""
    info = tcp_info(transport)
    return bool(info) and (info[TCP_STATE] != ESTABLISHED or info[TCP_RETRANSMITS] > 0)


class ShortReads(asyncio.BufferedProtocol):
    """Wraps a socket's protocol, and limits each read. By itself uvloop reads 256 kB at a time,
    which costs less CPU time."""

    __slots__ = ("_extra_bytes", "wrapped")

    def __init__(self, wrapped: Any, extra_bytes: Callable[[], int]) -> None:
        self.wrapped = wrapped
        self._extra_bytes = extra_bytes

    def get_buffer(self, sizehint: int) -> memoryview:
        return _READ_BUFFER[: SHORT_READ_BYTES + self._extra_bytes()]

    def buffer_updated(self, nbytes: int) -> None:
        self.data_received(bytes(_READ_BUFFER[:nbytes]))

    def data_received(self, data: bytes) -> None:
        self.wrapped.data_received(data)

    def eof_received(self) -> bool:
        return bool(self.wrapped.eof_received())

    def pause_writing(self) -> None:
        self.wrapped.pause_writing()

    def resume_writing(self) -> None:
        self.wrapped.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        self.wrapped.connection_lost(exc)


def limit_reads(transport: Any, extra_bytes: Callable[[], int] | None) -> None:
    """Limit each read of a socket to SHORT_READ_BYTES plus `extra_bytes()`. None ends the limit."""
    if transport.is_closing():
        return
    transport = transport.get_extra_info("below_tls", transport)
    protocol, is_reading = transport.get_protocol(), transport.is_reading()
    if isinstance(protocol, ShortReads):
        protocol = protocol.wrapped
    transport.pause_reading()  # uvloop chooses the kind of read when reading starts
    transport.set_protocol(protocol if extra_bytes is None else ShortReads(protocol, extra_bytes))
    if is_reading:
        transport.resume_reading()
