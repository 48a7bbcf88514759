"""Splitting a client's bytes into frames: a 4-byte length, then the xid, opcode and record.

For speed, `Pipeline._handle_frames` has its own copy of `frame_end`.
"""

from __future__ import annotations

from collections import deque
from typing import Final

from librt.strings import read_i32_be

from zkd.base.jute.protocol import Op

INVALID: Final = -1
"""The result of `frame_end` for a length that no request can have."""
PING_BYTES: Final = 12
"""The size of a ping's frame, which is the shortest valid frame."""
NO_LIMIT: Final = 1 << 31
PIECE_BYTES: Final = 32 << 10
"""The maximum bytes of input handled between checks of the clock and of outstanding requests."""
ENTRY_BYTES: Final = 48
"""The memory that a request in a `Backlog` takes beside its own bytes."""
PICKED_AMONG: Final = 512
"""The number of a buffer's first requests from which the sample for the metrics is drawn."""


def frame_end(data: bytes, start: int, frame_max: int) -> int:
    """Return the offset at which the frame at `start` ends, or INVALID if its length is illegal. If
    the frame is incomplete, the result is the size that `data` must reach for another try."""
    if len(data) - start < 4:
        return start + 4
    length: int = read_i32_be(data, start)
    return start + 4 + length if 8 <= length <= frame_max else INVALID


def limit_at(data: bytes, start: int, frame_max: int, multi_read_max: int) -> int:
    """Return the greatest length that the frame at `start` may have, given its opcode."""
    is_read = len(data) - start >= PING_BYTES and read_i32_be(data, start + 8) == Op.MULTI_READ
    return max(frame_max, multi_read_max) if is_read else frame_max


def pieces_of(arrived: list[bytes], piece_bytes: int) -> list[bytes]:
    """Return `arrived` cut into pieces of at most `piece_bytes`. Many small pieces are joined."""
    size = sum([len(data) for data in arrived])
    if size <= piece_bytes or len(arrived) > 16 + size // 4096:
        arrived = [b"".join(arrived)]
    return [
        data[start : start + piece_bytes]
        for data in arrived
        for start in range(0, len(data), piece_bytes)
    ]


def without_pings(data: bytes) -> tuple[bytes, int]:
    """Return the frames in `data` without the complete pings, and the number of those pings."""
    kept: list[bytes] = []
    pings = start = kept_from = 0
    while 0 <= (end := frame_end(data, start, NO_LIMIT)) <= len(data):
        if end - start == PING_BYTES and read_i32_be(data, start + 8) == Op.PING:
            pings += 1
            kept.append(data[kept_from:start])
            kept_from = end
        start = end
    kept.append(data[kept_from:])
    return b"".join(kept), pings


def picked_frames(data: bytes, count: int, picks: int, offset: float) -> list[int]:
    """Return the positions of `picks` evenly spaced frames among the `count` frames in `data`, as a
    sample for the metrics. `offset` shifts the sample by a fraction of the spacing."""
    step = min(count, PICKED_AMONG) / picks
    positions: list[int] = []
    start = index = 0
    for number in range(picks):
        wanted = min(int((number + offset) * step), count - 1)
        while index < wanted:
            start = frame_end(data, start, NO_LIMIT)
            index += 1
        positions.append(start)
    return positions


class Backlog:
    """The requests of one connection that a tenant's rate limit delays. Pings are not delayed."""

    def __init__(self, frame_max: int, multi_read_max: int = 0) -> None:
        self.requests: deque[bytes] = deque()
        """The complete requests without their length prefixes, the oldest first."""
        self._requests_bytes = 0
        self._frame_max = frame_max
        self._multi_read_max = multi_read_max
        self._rest = bytearray()
        self._missing = 0
        """The number of bytes still needed to complete the partial frame in `_rest`."""
        self._invalid = False

    @property
    def size(self) -> int:
        """The memory of the backlog, in bytes."""
        return self._requests_bytes + len(self._rest)

    def add(self, data: bytes) -> int:
        """Add bytes from the socket. Return the number of pings, which the caller must answer."""
        self._rest.extend(data)
        if self._invalid:
            return 0
        self._missing -= len(data)
        if self._missing > 0:
            return 0
        data = bytes(self._rest)
        pings = start = 0
        while 0 <= (end := self._frame_end(data, start)) <= len(data):
            if read_i32_be(data, start + 8) == Op.PING:
                pings += 1
            else:
                self.requests.append(data[start + 4 : end])
                self._requests_bytes += ENTRY_BYTES + end - start - 4
            start = end
        self._invalid = end == INVALID  # refused after the requests before it are answered
        self._missing = end - len(data)
        self._rest = bytearray(data[start:])
        return pings

    def _frame_end(self, data: bytes, start: int) -> int:
        return frame_end(data, start, limit_at(data, start, self._frame_max, self._multi_read_max))

    def pop(self) -> bytes:
        request = self.requests.popleft()
        self._requests_bytes -= ENTRY_BYTES + len(request)
        return request

    def rest(self) -> bytes:
        """Return the bytes after the last whole request."""
        return bytes(self._rest)
