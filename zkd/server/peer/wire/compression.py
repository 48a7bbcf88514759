"""Compression of one direction of a connection: frames of a raw deflate stream with one window.

    ushort D   ushort L   uint CRC-32 of the content   D deflated bytes   L literal bytes

If D is 0, the literal bytes are the content. Otherwise they are patches (ushort offset, ushort
size, bytes), which overwrite parts of the inflated bytes. Patches carry the IDs of the schemes
`digest` and `auth`, which may contain a password or its hash. The window has zeros in their place,
so the size of a frame does not show whether a client has guessed a part of an ID.
Source: RFC 1951; RFC 7692 7.2.1 for the omitted end of each flush;
docs/development/quorum-protocol.md 20.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterable, Iterator
from struct import Struct
from typing import Final

from zlib_ng import zlib_ng

from zkd.base.checksums import crc32
from zkd.base.jute.codec import Malformed
from zkd.base.jute.quorum import PACKET_KIND, Kind, Packet

FRAME_BYTES: Final = 32 << 10
"""The maximum number of uncompressed bytes in one frame."""
LEVEL: Final = 6
MASKED_ID_MAX: Final = 1024
"""The most bytes of a `digest` or `auth` ACL ID that stay uncompressed, to protect passwords."""

_RAW: Final = -15
_HEAD: Final = Struct(">HHI")
_PATCH: Final = Struct(">HH")
_END_OF_FLUSH: Final = b"\0\0\xff\xff"
_MASKED: Final = (b"\0\0\0\x06digest", b"\0\0\0\x04auth")
"""The encoded names of the schemes whose IDs may be secret, and so are never compressed."""


def stored(data: bytes) -> bytes:
    """Return `data` as uncompressed frames, which may be mixed with compressed frames."""
    pieces = (data[at : at + FRAME_BYTES] for at in range(0, len(data), FRAME_BYTES))
    return b"".join(_HEAD.pack(0, len(piece), crc32(piece)) + piece for piece in pieces)


def _id_starts(data: bytes, scheme: bytes) -> Iterator[int]:
    at = data.find(scheme)
    while at >= 0:
        yield at + len(scheme) + 4
        at = data.find(scheme, at + len(scheme))


def _masked_ids(data: bytes) -> Iterator[tuple[int, int]]:
    """Yield start and end offsets of the IDs of the ACL schemes `digest` and `auth` in `data`, in
    order and disjoint. Znode data that imitates an ID cannot hide a real ID from this scan."""
    covered = 0
    for at in heapq.merge(*(_id_starts(data, scheme) for scheme in _MASKED)):
        size = min(int.from_bytes(data[at - 4 : at], "big"), MASKED_ID_MAX)
        start, end = max(at, covered), min(at + size, len(data))
        if start < end:
            yield start, end
            covered = end


class Deflater:
    """Compresses a byte stream into frames, a limited amount for each call of `take`, so that a
    large batch does not delay the heartbeats of other connections."""

    def __init__(self) -> None:
        self._stream = zlib_ng.compressobj(LEVEL, zlib_ng.DEFLATED, _RAW)
        self._frames: Iterator[bytes] = iter(())
        self.waiting = 0
        """The number of bytes that were fed and are not deflated yet."""

    def feed(self, data: bytes) -> None:
        """Queue `data` for compression; all earlier data must have been taken. `data` must not end
        within an ACL or an authinfo, or a secret ID in it would be missed and compressed."""
        assert not self.waiting
        self._frames, self.waiting = self._deflate(data), len(data)

    def take(self, size: int) -> bytes:
        """Compress about `size` queued bytes (rounded up to whole frames); return the frames."""
        count = -(-min(size, self.waiting) // FRAME_BYTES)
        frames = b"".join([next(self._frames) for _ in range(count)])
        self.waiting = max(0, self.waiting - count * FRAME_BYTES)
        if not self.waiting:
            self._frames = iter(())  # frees the data
        return frames

    def frames(self, data: bytes) -> bytes:
        """Compress all of `data`, and return the frames."""
        self.feed(data)
        return self.take(len(data))

    def _deflate(self, data: bytes) -> Iterator[bytes]:
        spans = _masked_ids(data)
        span = next(spans, None)
        for first in range(0, len(data), FRAME_BYTES):
            content = data[first : first + FRAME_BYTES]
            masked, patches, last = bytearray(content), bytearray(), first + len(content)
            while span is not None and span[0] < last:
                start, end = span
                span = (last, end) if end > last else next(spans, None)
                hidden = content[start - first : end - first]
                patches += _PATCH.pack(start - first, len(hidden)) + hidden
                masked[start - first : end - first] = bytes(len(hidden))
            deflated = self._stream.compress(masked) + self._stream.flush(zlib_ng.Z_SYNC_FLUSH)
            deflated = deflated.removesuffix(_END_OF_FLUSH)
            yield _HEAD.pack(len(deflated), len(patches), crc32(content)) + deflated + patches


class Inflater:
    """Decompresses received frames into bytes, a limited amount for each call of `take`."""

    def __init__(self) -> None:
        self._stream = zlib_ng.decompressobj(_RAW)
        self._buffer = bytearray()

    def feed(self, data: bytes) -> None:
        """Buffer received bytes, which need not end at a frame boundary."""
        self._buffer += data

    @property
    def ready(self) -> bool:
        """Whether a complete frame is waiting."""
        buffer = self._buffer
        return len(buffer) >= _HEAD.size and (
            len(buffer) >= _HEAD.size + sum(_HEAD.unpack_from(buffer)[:2])
        )

    def take(self, size: int) -> bytes:
        """Decompress buffered frames until `size` bytes are reached, and return the bytes. Raises
        Malformed, after which the stream is unusable."""
        parts: list[bytes] = []
        while size > 0 and self.ready:
            deflated, literal, checksum = _HEAD.unpack_from(self._buffer)
            body = bytes(self._buffer[_HEAD.size : _HEAD.size + deflated + literal])
            del self._buffer[: _HEAD.size + len(body)]
            content = (
                _patched(self._inflate(body[:deflated]), body[deflated:]) if deflated else body
            )
            if len(content) > FRAME_BYTES:
                raise _damaged(f"a frame has more than {FRAME_BYTES} bytes")
            if not content or crc32(content) != checksum:
                raise _damaged("the checksum of a frame is wrong")
            parts.append(content)
            size -= len(content)
        return b"".join(parts)

    def _inflate(self, deflated: bytes) -> bytes:
        try:
            content = self._stream.decompress(deflated + _END_OF_FLUSH, FRAME_BYTES + 1)
        except zlib_ng.error as e:  # type: ignore[misc]  # the stub declares an instance
            raise _damaged(str(e)) from e
        if self._stream.eof:
            raise _damaged("a frame ends the stream")
        return content


def _patched(inflated: bytes, patches: bytes) -> bytes:
    if not patches:
        return inflated
    content, at = bytearray(inflated), 0
    while at < len(patches):
        if at + _PATCH.size > len(patches):
            raise _damaged("a patch is incomplete")
        offset, size = _PATCH.unpack_from(patches, at)
        at += _PATCH.size + size
        if at > len(patches) or offset + size > len(content):
            raise _damaged("a patch does not fit its frame")
        content[offset : offset + size] = patches[at - size : at]
    return bytes(content)


def _damaged(what: str) -> Malformed:
    return Malformed(f"the compressed stream is damaged: {what}")


LONGEST_S: Final = 0.05
"""The maximum seconds for which a small write is delayed to share a TCP segment with others."""
SHORTEST_S: Final = 0.002
"""The shortest delay in seconds that `Linger` applies; the event loop cannot time less."""
ENOUGH_BYTES: Final = 8 << 10
"""The size from which a write is never delayed, because it fills a TCP segment when compressed."""


class Linger:
    """Delays small writes to an observer in another region, so that they share a TCP segment.

    A segment and its acknowledgment have 132 bytes of headers, about as many as a compressed
    transaction. After a write, the next write therefore waits for a quarter of the round trip.
    Times are seconds of a monotonic clock."""

    def __init__(self, round_trip_s: float) -> None:
        self._round_trip_s = round_trip_s
        self._interval_s = min(round_trip_s / 4, LONGEST_S)
        self._next_write = 0.0
        self._awaited_until = 0.0

    def received(self, packets: Iterable[Packet], now: float) -> None:
        """Send without delay for one round trip if the observer sent any packet other than PING,
        because the observer may be waiting for a reply."""
        if any(packet[PACKET_KIND] != Kind.PING for packet in packets):
            self._awaited_until = now + self._round_trip_s

    def wait_s(self, queued_bytes: int, now: float) -> float:
        """Return the seconds by which to delay a write of `queued_bytes`; 0 means write now."""
        left = self._next_write - now
        if left >= SHORTEST_S and queued_bytes < ENOUGH_BYTES and now >= self._awaited_until:
            return left
        self._next_write = now + self._interval_s
        return 0.0
