"""The last packets of each connection to another server: `messageTracker.Enabled`.

Kept by kind and time, and logged when the connection ends. Of what is sent with one call only the
first packet is kept.
Source: `MessageTracker.java`.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Sequence
from typing import TYPE_CHECKING

from zkd.base.jute.quorum import name
from zkd.telemetry.logs.format import stamp

if TYPE_CHECKING:
    from zkd.base.jute.quorum import Packet
    from zkd.server.peer.wire.link import Link
    from zkd.telemetry.logs import Log


class PacketLog:
    """Keeps the last packets. `size`: this many of each connection and direction."""

    def __init__(self, log: Log, size: int) -> None:
        self._log = log
        self._size = size
        self._last: dict[Link, tuple[deque[str], deque[str]]] = {}

    def sent(self, link: Link, data: bytes) -> None:
        """Encoded packets."""
        self._of(link)[0].append(_line(int.from_bytes(data[:4], "big", signed=True)))

    def received(self, link: Link, packets: Sequence[Packet]) -> None:
        self._of(link)[1].extend(_line(packet[0]) for packet in packets[-self._size :])

    def _of(self, link: Link) -> tuple[deque[str], deque[str]]:
        last = self._last.get(link)
        if last is None:
            last = self._last[link] = (deque(maxlen=self._size), deque(maxlen=self._size))
        return last

    def closed(self, link: Link, reason: str) -> None:
        """The connection has ended."""
        if (last := self._last.pop(link, None)) is not None:
            sent, received = map(list, last)
            self._log.info(
                "quorum.last_packets", peer=link.where, reason=reason, sent=sent, received=received
            )


def _line(kind: int) -> str:
    return f"{stamp(time.time())[11:]}:{name(kind)}"
