"""Compresses a tree file so that SQLite can read single pages of it.

Earlier releases read only a file's first frame, so the tree remains one frame. Zstandard's worker
threads compress *jobs*, and a job without overlap refers to no earlier one. Each piece of the tree
is one job, and the file's index has its place and its checksum.
"""

from __future__ import annotations

import uuid
from collections.abc import Iterator
from compression import zstd
from contextlib import closing, contextmanager
from functools import lru_cache, partial
from struct import Struct
from typing import Any, BinaryIO, Final

import apsw

from zkd.base import budget
from zkd.base.checksums import crc32
from zkd.ops.archive.packing import OPTIONS, index_frame, packed, read_index

PIECE_BYTES: Final = 512 << 10
PIECES_HELD: Final = budget.ADMIN_BATCH.of(budget.SMALL_BUDGET) // PIECE_BYTES
_LABEL: Final = "pieces"
_ENTRY: Final = Struct("<QII")
"""The offset and the length of a compressed piece, and the CRC-32 of its content."""
_FRAME_HEADER: Final = bytes.fromhex("28b52ffd0048")
"""The header of a frame whose window is one piece."""
_JOBS: Final[dict[int, int]] = {
    zstd.CompressionParameter.nb_workers: 1,
    zstd.CompressionParameter.job_size: PIECE_BYTES,
    zstd.CompressionParameter.overlap_log: 1,  # no overlap
}


def packed_tree(plain: BinaryIO) -> Iterator[bytes]:
    """Yield the compressed file. It has no index if it is small, or if Zstandard lacks threads."""
    pieces = iter(partial(plain.read, PIECE_BYTES), b"")
    if not zstd.CompressionParameter.nb_workers.bounds()[1]:
        yield from packed(pieces)
        return
    compressor = zstd.ZstdCompressor(options=OPTIONS | _JOBS)
    index, at = bytearray(), 0
    for piece in pieces:
        blocks = compressor.compress(piece, zstd.ZstdCompressor.FLUSH_BLOCK)
        index += _ENTRY.pack(at, len(blocks), crc32(piece))
        at += len(blocks)
        yield blocks
    yield compressor.flush()
    if len(index) > _ENTRY.size:
        yield index_frame(bytes(index), _LABEL)


@contextmanager
def opened_in_place(stream: BinaryIO) -> Iterator[apsw.Connection | None]:
    """Open a compressed tree for reading; None if it has no index. Damage raises apsw errors."""
    index = read_index(stream, _LABEL)
    if not index or len(index) % _ENTRY.size:
        yield None
        return
    name, flags = uuid.uuid4().hex, apsw.SQLITE_OPEN_READONLY | apsw.SQLITE_OPEN_URI
    vfs = _OneFile(name, _Pieces(stream, index))
    try:
        with closing(apsw.Connection(f"file:/{name}?immutable=1", flags=flags, vfs=name)) as db:
            db.pragma("temp_store", "memory")
            yield db
    finally:
        vfs.unregister()


def _piece(stream: BinaryIO, index: bytes, number: int) -> bytes:
    if number * _ENTRY.size >= len(index):
        return b""
    at, length, checksum = _ENTRY.unpack_from(index, number * _ENTRY.size)
    stream.seek(at)
    frame = (_FRAME_HEADER if number else b"") + stream.read(min(length, 2 * PIECE_BYTES))
    try:
        piece: bytes = zstd.ZstdDecompressor().decompress(frame, PIECE_BYTES)
    except zstd.ZstdError as error:
        raise apsw.CorruptError(str(error)) from error
    if crc32(piece) != checksum:
        raise apsw.CorruptError("a piece of the compressed tree does not match its checksum")
    return piece


class _Pieces:
    """A compressed tree as an immutable file of SQLite. No page spans two pieces."""

    def __init__(self, stream: BinaryIO, index: bytes) -> None:
        self._piece = lru_cache(PIECES_HELD)(partial(_piece, stream, index))
        self._last = len(index) // _ENTRY.size - 1

    def xRead(self, amount: int, offset: int) -> bytes:
        number, at = divmod(offset, PIECE_BYTES)
        return self._piece(number)[at : at + amount]

    def xFileSize(self) -> int:
        return self._last * PIECE_BYTES + len(self._piece(self._last))

    def xFileControl(self, op: int, pointer: int) -> bool:
        return False

    def xClose(self) -> None:
        self._piece.cache_clear()


class _OneFile(apsw.VFS):
    """A file system of SQLite that has a single file."""

    def __init__(self, name: str, file: _Pieces) -> None:
        super().__init__(name, "")
        self._file = file

    def xOpen(self, name: Any, flags: Any) -> Any:
        return self._file
