"""Compresses and decompresses archive files with Zstandard, with a checksum in each file."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from compression import zstd
from struct import Struct
from typing import BinaryIO, Final

from zkd.base.checksums import crc32
from zkd.base.errors import OperatorError

PIECE_BYTES: Final = 1 << 20
BLOCK_BYTES: Final = 128 << 10
"""The bytes that are compressed at once. A larger result would be copied through fresh memory."""
OPTIONS: Final[dict[int, int]] = {
    zstd.CompressionParameter.compression_level: 1,
    zstd.CompressionParameter.checksum_flag: 1,
}
INDEX_BYTES_MAX: Final = 8 << 20
_SKIPPABLE: Final = 0x184D2A5D
"""The magic number of a frame that decompressors ignore."""
_PAIR: Final = Struct("<II")


class Damaged(OperatorError):
    """A file of an archive is incomplete, or its content is wrong."""

    def __init__(self, what: str, where: str, *, code: str = "file_damaged") -> None:
        mend = (
            "copy the file again, use another backup, or choose a point in time that does not need "
            "it"
        )
        super().__init__(what, where, mend, code=code)


def packed(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """The chunks as one Zstandard frame, in pieces."""
    compressor = zstd.ZstdCompressor(options=OPTIONS)
    for chunk in chunks:
        view = memoryview(chunk)
        for at in range(0, len(view), BLOCK_BYTES):
            if piece := compressor.compress(view[at : at + BLOCK_BYTES]):
                yield piece
    yield compressor.flush()


def unpacked(stream: BinaryIO, where: str, size: int = PIECE_BYTES) -> Iterator[bytes]:
    """The content of the frame in a stream, in pieces of at most `size` bytes. Raises Damaged, at
    the latest behind the last piece."""
    decompressor = zstd.ZstdDecompressor()
    while not decompressor.eof:
        data = b""
        if decompressor.needs_input and not (data := stream.read(size)):
            raise Damaged("this file is incomplete", where, code="truncated")
        try:
            yield decompressor.decompress(data, size)
        except zstd.ZstdError as error:
            raise Damaged(f"this file is damaged: {error}", where) from error


def index_frame(index: bytes, label: str) -> bytes:
    """Return the frame that ends a file with an index. Only a reader with `label` accepts it."""
    end = _PAIR.pack(len(index), crc32(index, crc32(label.encode())))
    return _PAIR.pack(_SKIPPABLE, len(index) + len(end)) + index + end


def read_index(stream: BinaryIO, label: str) -> bytes:
    """Return the index of a seekable file; empty if it is missing or damaged."""
    end = stream.seek(0, os.SEEK_END) - _PAIR.size
    if end < 0:
        return b""
    stream.seek(end)
    size, checksum = _PAIR.unpack(stream.read(_PAIR.size))
    if size > min(end, INDEX_BYTES_MAX):
        return b""
    stream.seek(end - size)
    index = stream.read(size)
    return index if crc32(index, crc32(label.encode())) == checksum else b""
