"""Fast detection of a failed network, for servers that are connected by more than one.

A server whose kernel acknowledges is reached, however slow its process is. So a connection is given
up if something was sent again, or a probe, and nothing at all has come back for the time of
`multiAddress.reachabilityCheckTimeoutMs`. What follows is the end of any connection: the next one
takes the address that answers.
Source: `QuorumCnxManager.java` of Apache ZooKeeper, which asks the addresses by ICMP.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Iterable
from struct import Struct
from time import monotonic
from typing import Final, Protocol

TCP_INFO_BYTES: Final = 60
_INFO: Final = Struct("=2xBB40xI8xI")
"""tcpi_retransmits, tcpi_probes; ms since tcpi_last_data_sent, tcpi_last_ack_recv
(include/uapi/linux/tcp.h)."""
_MIN_RTT: Final = Struct("=148xI")
"""tcpi_min_rtt, in microseconds; all ones before the first measurement."""
UNDER_WAY_MS: Final = 200
"""The answer to what was sent so recently may still come."""
_PROBING: Final = (
    (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL),
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE),
    (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE),
)
"""In this order: to set TCP_KEEPIDLE sends the probe at once if the connection is idle."""
JIFFY_MS: Final = 10
"""The kernel's clock is not finer."""
LOOK_AGAIN_S: Final = 0.02
LOOKS: Final = 4
"""How many times a connection is looked at within the time."""


def unanswered_ms(transport: asyncio.Transport | None) -> int:
    """For how long nothing has come back although there was something to answer; 0: all is well."""
    if transport is None or transport.is_closing():
        return 0
    try:
        info = transport.get_extra_info("socket").getsockopt(
            socket.IPPROTO_TCP, socket.TCP_INFO, TCP_INFO_BYTES
        )
    except OSError:
        return 0
    retransmits, probes, sent_ms, silent_ms = _INFO.unpack(info)
    unanswered = retransmits and UNDER_WAY_MS <= sent_ms < silent_ms
    return int(silent_ms) if unanswered or probes > 1 else 0


async def acknowledges(transport: asyncio.Transport, within_s: float) -> bool:
    """Whether the kernel at the other end still knows this connection. It is asked by a keep-alive
    probe, which is sent as soon as the connection has been idle for a second."""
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
            await asyncio.sleep(LOOK_AGAIN_S)
    except OSError:  # it has just ended
        pass
    return False


def silent_ms(sock: socket.socket) -> int:
    """For how long the kernel at the other end has acknowledged nothing."""
    *_, silent = _INFO.unpack(sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, TCP_INFO_BYTES))
    return int(silent)


def round_trip_s(sock: socket.socket | None) -> float:
    """The shortest round trip that the kernel has recently measured; 0 if it has none."""
    try:
        info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _MIN_RTT.size) if sock else b""
    except OSError:
        return 0.0
    (microseconds,) = _MIN_RTT.unpack(info.ljust(_MIN_RTT.size, b"\0"))
    return 0.0 if microseconds == 0xFFFFFFFF else float(microseconds) / 1e6


class Connection(Protocol):
    """A connection of the quorum port or of the election port."""

    def unanswered_ms(self) -> int: ...
    def abort(self, reason: str) -> None: ...


class Watch:
    """Looks at all connections until it is stopped."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        timeout_ms: int,
        connections: Callable[[], Iterable[Connection]],
    ) -> None:
        self._loop = loop
        self._timeout_ms = timeout_ms
        self._connections = connections
        self._timer = loop.call_soon(self._look)

    def _look(self) -> None:
        for connection in list(self._connections()):
            if connection.unanswered_ms() > self._timeout_ms:
                connection.abort("no response over this network")
        self._timer = self._loop.call_later(self._timeout_ms / 1000 / LOOKS, self._look)

    def stop(self) -> None:
        self._timer.cancel()
