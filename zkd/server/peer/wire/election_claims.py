"""Distinguishes two servers with the same server ID. No I/O except for name resolution.

The warning to a server that another one has its number is a message that is shorter than any
notification: zkd reads it, and Apache ZooKeeper drops it with a line in its log.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from contextlib import suppress
from ipaddress import IPv6Address, ip_address
from math import inf
from struct import Struct
from typing import Final

from zkd.base.system import lookups
from zkd.server.peer.wire.sockets import Address

ANSWER_S: Final = 2.0
"""A machine that acknowledges nothing for so long is taken for dead."""
STOOD_S: Final = 2.0
"""Servers that start at the same time connect to each other, and one connection replaces another. A
connection that has stood for longer is not replaced for that reason."""
OFTEN: Final = 3
"""More replaced connections of one server within OFTEN_S do not come from a start either."""
OFTEN_S: Final = 60.0
NAME_AGAIN_S: Final = 60.0
"""Between two log entries, and warnings, about the same server ID."""
RESOLVE_S: Final = 2.0
NOT, HOST, EXACT = 0, 1, 2

_WARNING: Final = Struct(">4s16sH")
_MARK: Final = b"twin"


def encode_warning(other: Address) -> bytes:
    """The message to a server whose number another one, at this address, has too."""
    ip = ip_address(other[0].partition("%")[0])
    packed = ip if isinstance(ip, IPv6Address) else IPv6Address(f"::ffff:{ip}")
    return _WARNING.pack(_MARK, packed.packed, other[1])


def read_warning(message: bytes) -> Address | None:
    """The address in such a message; None if it is another message."""
    if len(message) != _WARNING.size or message[:4] != _MARK:
        return None
    _, packed, port = _WARNING.unpack(message)
    ip = IPv6Address(packed)
    return str(ip.ipv4_mapped or ip), port


class Replacements:
    """When connections of one server replaced others that were still open."""

    def __init__(self) -> None:
        self._times: list[float] = []
        self.named_at = -inf

    def due(self, now: float) -> bool:
        """Two servers have been found. Is it time to say so?"""
        if now - self.named_at < NAME_AGAIN_S:
            return False
        self.named_at = now
        return True

    def doubtful(self, now: float, stood_s: float) -> bool:
        """Another one is about to replace a connection that has stood for so long. Is it worth
        asking whether there are two servers?"""
        self._times = [time for time in self._times if now - time < OFTEN_S]
        self._times.append(now)
        return stood_s > STOOD_S or len(self._times) > OFTEN


async def fit(address: Address, configured: Iterable[Address]) -> int:
    """How well an address fits the configured addresses: EXACT, HOST (another port), NOT."""
    best = NOT
    for one in configured:
        with suppress(OSError):
            found = await asyncio.wait_for(lookups.resolve(*one), RESOLVE_S)
            if any(place.host == address[0] for place in found):
                best = max(best, EXACT if one[1] == address[1] else HOST)
    return best
