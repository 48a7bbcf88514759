"""The requests of one connection that wait for a tenant's rate, in their order. No I/O."""

from __future__ import annotations

from collections import deque
from typing import Final

from librt.strings import read_i32_be

from zkd.base.jute.protocol import Op

BYTES_MAX: Final = 1 << 20
"""A connection whose waiting requests have more bytes is not read from."""


class Backlog:
    """Cuts what arrives into requests, and takes pings out: they are answered at once."""

    def __init__(self, frame_max: int) -> None:
        self.requests: deque[bytes] = deque()
        """Each from its xid on."""
        self.size = 0
        """Bytes of `requests`, and of a rest that has no valid length."""
        self._frame_max = frame_max
        self._rest: list[bytes] = []
        self._missing = 0
        """Bytes that `_rest` lacks before it is worth cutting."""
        self._invalid = False

    @property
    def full(self) -> bool:
        return self.size > BYTES_MAX

    def add(self, data: bytes) -> int:
        """Take more bytes of the connection. Returns how many pings were among them."""
        self._rest.append(data)
        if self._invalid:
            self.size += len(data)
            return 0
        self._missing -= len(data)
        if self._missing > 0:
            return 0
        data = b"".join(self._rest)
        pings = pos = 0
        end = len(data)
        self._missing = 0
        while end - pos >= 4:
            length: int = read_i32_be(data, pos)
            if length < 8 or length > self._frame_max:
                self._invalid = True  # the connection refuses it when its time has come
                break
            stop = pos + 4 + length
            if stop > end:
                self._missing = stop - end
                break
            if read_i32_be(data, pos + 8) == Op.PING:
                pings += 1
            else:
                self.requests.append(data[pos + 4 : stop])
                self.size += length
            pos = stop
        self._rest = [data[pos:]]
        return pings

    def pop(self) -> bytes:
        """Take the oldest request out."""
        request = self.requests.popleft()
        self.size -= len(request)
        return request

    def rest(self) -> bytes:
        """What has arrived behind the last whole request."""
        return b"".join(self._rest)


def without_pings(data: bytes) -> tuple[bytes, int]:
    """Return `data`, which begins with a request, without its whole pings, and their number."""
    kept: list[bytes] = []
    pings = pos = start = 0
    while len(data) - pos >= 12:
        length: int = read_i32_be(data, pos)
        if length < 8 or length > len(data) - pos - 4:
            break
        if length == 8 and read_i32_be(data, pos + 8) == Op.PING:
            pings += 1
            kept.append(data[start:pos])
            start = pos + 12
        pos += 4 + length
    kept.append(data[start:])
    return b"".join(kept), pings
