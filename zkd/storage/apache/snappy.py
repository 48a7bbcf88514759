"""The snappy-java stream format of Apache ZooKeeper's compressed snapshots.

    82 'SNAPPY' 00, int version, int compatible version, then blocks: int length, raw snappy block
    raw block: varint of the decoded length, then elements: literals, and copies of earlier bytes

Reading needs no library. Writing needs the optional package cramjam.
Sources: the format description of google/snappy; `SnappyOutputStream` of xerial/snappy-java.
"""

from __future__ import annotations

import io
import sys
from typing import BinaryIO

from zkd.base.errors import OperatorError

MAGIC = b"\x82SNAPPY\0"
HEADER_BYTES = 16
BLOCK_MAX = 512 << 20
LENGTH_BYTES_MAX = 5
READ_BYTES = 1 << 20
BLOCK_BYTES = 32 << 10
"""The number of uncompressed bytes in each block that is written, as in snappy-java."""
VERSION = 1


class SnappyError(ValueError):
    """The bytes are not a snappy stream, or are truncated."""


class SnappyCutOff(SnappyError, EOFError):
    """The stream ends within a block."""


def decode_block(block: bytes) -> bytes:
    """Decompress one raw snappy block. Raises SnappyError."""
    try:
        return _decode(block)
    except IndexError as e:
        raise SnappyError("a block is truncated") from e


def _decoded_length(block: bytes) -> tuple[int, int]:
    """Return the decoded length with which a block begins, and the offset after it."""
    length = 0
    for at in range(LENGTH_BYTES_MAX):
        length |= (block[at] & 0x7F) << 7 * at
        if length > BLOCK_MAX:
            raise SnappyError(f"invalid block size of {length} bytes")
        if block[at] < 0x80:
            return length, at + 1
    raise SnappyError(f"the size of a block has more than {LENGTH_BYTES_MAX} bytes")


def _decode(block: bytes) -> bytes:
    length, at = _decoded_length(block)
    out = bytearray()
    end = len(block)
    while at < end:
        tag = block[at]
        at += 1
        kind = tag & 3
        if kind == 0:
            size = (tag >> 2) + 1
            if size > 60:
                extra = size - 60
                size = int.from_bytes(block[at : at + extra], "little") + 1
                at += extra
            out += block[at : at + size]
            at += size
            continue
        if kind == 1:
            size = ((tag >> 2) & 7) + 4
            offset = (tag >> 5) << 8 | block[at]
            at += 1
        else:
            size = (tag >> 2) + 1
            width = 2 if kind == 2 else 4
            offset = int.from_bytes(block[at : at + width], "little")
            at += width
        _copy(out, offset, size)
    if len(out) != length or at != end:
        raise SnappyError(f"a block of {length} bytes decompressed to {len(out)}")
    return bytes(out)


def _copy(out: bytearray, offset: int, size: int) -> None:
    """Append to `out` a copy of `size` bytes from `offset` before its end; the two may overlap."""
    if not 0 < offset <= len(out):
        raise SnappyError(f"a copy refers {offset} bytes back, but only {len(out)} are available")
    start = len(out) - offset
    if offset >= size:
        out += out[start : start + size]
        return
    pattern = bytes(out[start:])
    out += (pattern * (size // offset + 1))[:size]


class SnappyReader(io.RawIOBase):
    """A snappy-java stream as a readable file. Raises SnappyError."""

    def __init__(self, source: BinaryIO) -> None:
        super().__init__()
        self._source = source
        head = source.read(HEADER_BYTES)
        if head[: len(MAGIC)] != MAGIC or len(head) < HEADER_BYTES:
            raise SnappyError("not a snappy-java stream")
        self._block = b""
        self._at = 0

    def close(self) -> None:
        if not self.closed:
            self._source.close()
        super().close()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: memoryview) -> int:  # type: ignore[override]
        """Fill `buffer` from the current block, and return the number of bytes; 0 at the end."""
        while self._at == len(self._block):
            head = self._source.read(4)
            if not head:
                return 0
            size = int.from_bytes(head, "big")
            block = self._read(size) if size <= BLOCK_MAX else b""
            if len(head) < 4 or len(block) < size:
                raise SnappyCutOff("the stream ends within a block")
            self._block, self._at = decode_block(block), 0
        piece = self._block[self._at : self._at + len(buffer)]
        buffer[: len(piece)] = piece
        self._at += len(piece)
        return len(piece)

    def _read(self, size: int) -> bytes:
        """Read up to `size` bytes in pieces, so that a wrong size does not exhaust the memory."""
        parts = []
        while size and (part := self._source.read(min(size, READ_BYTES))):
            parts.append(part)
            size -= len(part)
        return b"".join(parts)


class SnappyWriter(io.RawIOBase):
    """A writable file whose bytes go to `target` as snappy-java compresses them. The last block is
    written by `close`, which leaves `target` open. Raises OperatorError without cramjam."""

    def __init__(self, target: BinaryIO) -> None:
        super().__init__()
        try:
            from cramjam import snappy
        except ImportError:
            raise OperatorError(
                "writing snappy snapshots requires the package cramjam, which is not installed",
                "snapshot.compression.method",
                f"{sys.executable} -m pip install cramjam, or choose gz",
            ) from None
        self._pack = snappy.compress_raw
        self._target = target
        self._buffer = bytearray()
        version = VERSION.to_bytes(4, "big")
        target.write(MAGIC + version + version)

    def writable(self) -> bool:
        return True

    def write(self, data: bytes) -> int:  # type: ignore[override]
        """Buffer `data`, and compress and write each complete block."""
        buffer = self._buffer
        buffer += data
        at = 0
        while len(buffer) - at >= BLOCK_BYTES:
            self._put(bytes(buffer[at : at + BLOCK_BYTES]))
            at += BLOCK_BYTES
        del buffer[:at]
        return len(data)

    def _put(self, block: bytes) -> None:
        packed = bytes(self._pack(block))
        self._target.write(len(packed).to_bytes(4, "big") + packed)

    def close(self) -> None:
        if not self.closed and self._buffer:
            self._put(bytes(self._buffer))
            self._buffer.clear()
        super().close()
