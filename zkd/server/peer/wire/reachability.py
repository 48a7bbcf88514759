"""Asks the kernel whether the other end of a TCP connection answers, and how fast.

A server is reachable if its kernel sends TCP ACKs, however slow its process is. If servers have
several addresses, a connection is aborted when a retransmission or a keep-alive probe is unanswered
for `multiAddress.reachabilityCheckTimeoutMs`. The next connection uses an address that answers.
Source: `QuorumCnxManager.java` of Apache ZooKeeper, which tests the addresses by ICMP.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Iterable
from struct import Struct
from time import monotonic
from typing import Final, Protocol

_INFO: Final = Struct("=2xBB40xI8xI")
"""Extracts from Linux's struct tcp_info (include/uapi/linux/tcp.h): tcpi_retransmits, tcpi_probes,
tcpi_last_data_sent and tcpi_last_ack_recv (both in ms)."""
_MIN_RTT: Final = Struct("=148xI")
"""Extracts tcpi_min_rtt from Linux's struct tcp_info: microseconds, all ones until measured."""
UNDER_WAY_MS: Final = 200
"""The milliseconds after sending during which a missing TCP acknowledgment is not suspicious."""

ANSWER_S: Final = 2.0
"""The seconds without an answer to a TCP keep-alive probe after which a machine counts as dead."""
_PROBING: Final = (
    (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL),
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE),
    (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE),
)
"""The socket options that, set in this order, send a keep-alive probe at once on an idle socket."""
JIFFY_MS: Final = 10
"""The resolution of the kernel's TCP clock."""
POLL_S: Final = 0.02
CHECKS: Final = 4
"""How many times each connection is checked per multiAddress.reachabilityCheckTimeoutMs."""


def _tcp_info(sock: socket.socket) -> tuple[int, ...]:
    """Return the fields of _INFO. Raises OSError, also under an emulator that omits them."""
    info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _INFO.size)
    if len(info) < _INFO.size:
        raise OSError("TCP_INFO is incomplete")
    return _INFO.unpack(info)


def unanswered_ms(transport: asyncio.Transport | None) -> int:
    """Return for how many ms TCP retransmissions or probes have gone unanswered; 0 if none have."""
    if transport is None or transport.is_closing():
        return 0
    try:
        retransmits, probes, sent_ms, silent_ms = _tcp_info(transport.get_extra_info("socket"))
    except OSError:
        return 0
    unanswered = retransmits and UNDER_WAY_MS <= sent_ms < silent_ms
    return silent_ms if unanswered or probes > 1 else 0


def is_retransmitting(sock: socket.socket | None) -> bool:
    """Return whether sent data has timed out in the kernel, and is still not acknowledged."""
    try:
        return sock is not None and _tcp_info(sock)[0] > 0
    except OSError:
        return False


async def acknowledges(transport: asyncio.Transport, within_s: float) -> bool:
    """Return whether the remote kernel answers a TCP keep-alive probe within `within_s` seconds.
    The probe is sent as soon as the connection has been idle for a second."""
    sock = None if transport.is_closing() else transport.get_extra_info("socket")
    if sock is None:
        return False
    began = monotonic()
    try:
        before = [(level, key, sock.getsockopt(level, key)) for level, key in _PROBING]
        silent_before_ms = silent_ms(sock)
        for level, key in _PROBING:
            sock.setsockopt(level, key, 1)
        while (passed_s := monotonic() - began) < within_s and not transport.is_closing():
            if silent_ms(sock) < silent_before_ms + passed_s * 1000 - JIFFY_MS:
                for level, key, value in before:
                    sock.setsockopt(level, key, value)
                return True
            await asyncio.sleep(POLL_S)
    except OSError:  # the connection has just ended, or the kernel does not say
        pass
    return False


def silent_ms(sock: socket.socket) -> int:
    """Return the milliseconds since the last TCP acknowledgment from the other end."""
    return _tcp_info(sock)[-1]


def round_trip_s(sock: socket.socket | None) -> float:
    """Return the shortest round trip that TCP has recently measured, in seconds; 0 if unknown."""
    try:
        info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _MIN_RTT.size) if sock else b""
    except OSError:
        return 0.0
    (microseconds,) = _MIN_RTT.unpack(info.ljust(_MIN_RTT.size, b"\0"))
    return 0.0 if microseconds == 0xFFFFFFFF else float(microseconds) / 1e6


class Watched(Protocol):
    """A quorum or election connection, as the periodic check of reachability uses it."""

    def unanswered_ms(self) -> int: ...
    def abort(self, reason: str) -> None: ...


class ReachabilityCheck:
    """Periodically aborts the connections whose TCP retransmissions or probes go unanswered."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        timeout_ms: int,
        connections: Callable[[], Iterable[Watched]],
    ) -> None:
        self._loop = loop
        self._timeout_ms = timeout_ms
        self._connections = connections
        self._timer = loop.call_soon(self._check)

    def _check(self) -> None:
        for connection in list(self._connections()):
            if connection.unanswered_ms() > self._timeout_ms:
                connection.abort("no response over this network")
        self._timer = self._loop.call_later(self._timeout_ms / 1000 / CHECKS, self._check)

    def stop(self) -> None:
        self._timer.cancel()
