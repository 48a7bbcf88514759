"""The snappy-java stream format of Apache ZooKeeper's compressed snapshots.

    82 'SNAPPY' 00, int version, int compatible version, then blocks: int length, raw snappy block

Sources: the format description of google/snappy; `SnappyOutputStream` of xerial/snappy-java.
"""

from __future__ import annotations

import io
from typing import BinaryIO

MAGIC = b"\x82SNAPPY\0"
HEADER_BYTES = 16
BLOCK_MAX = 512 << 20
EXPANSION_MAX = 22
"""The densest element of a block is a copy of 64 bytes, which takes 3 bytes."""
READ_BYTES = 1 << 20
BLOCK_BYTES = 32 << 10
"""The maximum number of uncompressed bytes in a block that is written, as in snappy-java."""
VERSION = 1


class SnappyError(ValueError):
    """The bytes are not a snappy stream, or are truncated."""


class SnappyCutOff(SnappyError, EOFError):
    """The stream ends within a block."""


def decode_block(block: bytes) -> bytes:
    """Decompress one raw snappy block. Raises SnappyError."""
    from cramjam import DecompressionError, snappy

    try:
        length = snappy.decompress_raw_len(block)  # cramjam allocates this much at once
        if length > min(BLOCK_MAX, EXPANSION_MAX * len(block)):
            raise SnappyError(f"invalid block size of {length} bytes")
        return bytes(snappy.decompress_raw(block))
    except DecompressionError as error:
        raise SnappyError(str(error).removeprefix("snappy: ")) from None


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
    """A writable file whose bytes go to `target` as snappy-java compresses them. Each write ends a
    block, so the caller has to buffer. `close` leaves `target` open."""

    def __init__(self, target: BinaryIO) -> None:
        super().__init__()
        self._target = target
        version = VERSION.to_bytes(4, "big")
        target.write(MAGIC + version + version)

    def writable(self) -> bool:
        return True

    def write(self, data: bytes) -> int:  # type: ignore[override]
        """Compress and write `data`, block by block."""
        from cramjam import snappy

        for at in range(0, len(data), BLOCK_BYTES):
            packed = bytes(snappy.compress_raw(data[at : at + BLOCK_BYTES]))
            self._target.write(len(packed).to_bytes(4, "big") + packed)
        return len(data)
