"""The progress of a snapshot or a history on its way to a learner.

A learner of Apache ZooKeeper sends nothing until it has received everything, and the kernel may
buffer megabytes for it. So the sender asks its kernel how much the other side has acknowledged.
Later packets, such as PING, do not count: a frozen learner's kernel would acknowledge them.
"""

from __future__ import annotations

import fcntl
import socket
import termios
from struct import Struct
from typing import Final

from zkd.server.peer.wire.link import Link

PROGRESS_S: Final = 0.25
"""The interval at which progress is checked or reported."""
_ACKED: Final = Struct("=120xQ")
"""tcpi_bytes_acked (include/uapi/linux/tcp.h)."""
_INT: Final = Struct("=i")


class Progress:
    """Calls `Link.progressed` whenever the learner has acknowledged more of the transfer."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._acked = 0
        self._end: int | None = None
        link.loop.call_later(PROGRESS_S, self._look)

    def written(self) -> None:
        """The kernel has the last byte of the transfer."""
        self._end = sum(self._counts())

    def _look(self) -> None:
        acked = self._counts()[0]
        if self._end is not None:
            acked = min(acked, self._end)
        if acked > self._acked:
            self._acked = acked
            self._link.progressed()
        if not self._link.closed and (self._end is None or acked < self._end):
            self._link.loop.call_later(PROGRESS_S, self._look)

    def _counts(self) -> tuple[int, int]:
        """The bytes that were acknowledged, and the bytes that the kernel still holds."""
        sock = self._link.socket()
        if sock is None:
            return 0, 0
        try:
            waiting = fcntl.ioctl(sock.fileno(), termios.TIOCOUTQ, bytes(_INT.size))
            info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _ACKED.size)
        except OSError:
            return 0, 0
        acked = _ACKED.unpack(info)[0] if len(info) == _ACKED.size else 0
        return acked, _INT.unpack(waiting)[0]
