"""Cutting a client's bytes into frames. No I/O.

A frame is a length of four bytes, followed by that many bytes: the xid, the opcode and the record.
Only the loop for ordinary requests, `Pipeline._handle_frames`, has its own copy of `frame_end`.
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
"""The maximum number of bytes that are handled between two checks of the clock and of the limit on
outstanding requests."""
BACKLOG_BYTES_MAX: Final = 1 << 20
"""A connection is not read while its backlog has more bytes than this."""
PICKED_AMONG: Final = 512
"""The number of frames at the beginning of a buffer among which `picked_frames` chooses."""


def frame_end(data: bytes, start: int, frame_max: int) -> int:
    """Return the offset at which the frame that begins at `start` ends, or INVALID.

    An offset beyond `data` means that the frame is incomplete. If its length is incomplete too,
    the offset is the end of the length."""
    if len(data) - start < 4:
        return start + 4
    length: int = read_i32_be(data, start)
    return start + 4 + length if 8 <= length <= frame_max else INVALID


def pieces_of(arrived: list[bytes]) -> list[bytes]:
    """Return the same bytes in pieces of at most PIECE_BYTES. Many small pieces are joined."""
    size = sum([len(data) for data in arrived])
    if size <= PIECE_BYTES or len(arrived) > 16 + size // 4096:
        arrived = [b"".join(arrived)]
    return [
        data[start : start + PIECE_BYTES]
        for data in arrived
        for start in range(0, len(data), PIECE_BYTES)
    ]


def without_pings(data: bytes) -> tuple[bytes, int]:
    """Return `data`, which begins with a frame, without its whole pings, and their number."""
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
    """Return the positions of `picks` evenly spaced frames among the `count` whole frames of
    `data`, for the top lists. `offset`, from 0 to below 1, chooses the first frame."""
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
    """The requests of one connection that wait for a tenant's rate. Pings do not wait."""

    def __init__(self, frame_max: int) -> None:
        self.requests: deque[bytes] = deque()
        """The whole requests, each from its xid on, the oldest first."""
        self._size = 0
        """The bytes of `requests`, and the bytes that have arrived after an invalid length."""
        self._frame_max = frame_max
        self._rest: list[bytes] = []
        self._missing = 0
        """The bytes that `_rest` lacks before it can hold a whole frame."""
        self._invalid = False

    @property
    def full(self) -> bool:
        return self._size > BACKLOG_BYTES_MAX

    def add(self, data: bytes) -> int:
        """Add bytes from the socket. Return the number of pings among them, for the caller to
        answer."""
        self._rest.append(data)
        if self._invalid:
            self._size += len(data)
            return 0
        self._missing -= len(data)
        if self._missing > 0:
            return 0
        data = b"".join(self._rest)
        pings = start = 0
        while 0 <= (end := frame_end(data, start, self._frame_max)) <= len(data):
            if read_i32_be(data, start + 8) == Op.PING:
                pings += 1
            else:
                self.requests.append(data[start + 4 : end])
                self._size += end - start - 4
            start = end
        self._invalid = end == INVALID  # refused after the requests before it are answered
        self._missing = end - len(data)
        self._rest = [data[start:]]
        return pings

    def pop(self) -> bytes:
        """Remove and return the oldest request."""
        request = self.requests.popleft()
        self._size -= len(request)
        return request

    def rest(self) -> bytes:
        """Return the bytes after the last whole request."""
        return b"".join(self._rest)
