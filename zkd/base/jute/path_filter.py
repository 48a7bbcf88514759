"""A Bloom filter of the znodes that some transactions name, so that a search can skip them all.

Its keys are each path, the `subtree_key` of each znode above it, and the `session_key` of each
closed session. Filters are stored (docs/development/storage-formats.md 13), so keys and bits are
fixed.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from librt.strings import BytesWriter, read_i64_le, write_i64_le

from zkd.base.checksums import crc32
from zkd.base.jute.codec import Malformed, Reader
from zkd.base.jute.protocol import Op
from zkd.base.jute.txn import HEADER_BYTES, has_paths

if TYPE_CHECKING:
    from mypy_extensions import i64, u8

BYTES_MAX: Final = 512 << 10
BITS_A_KEY: Final = 4
SPARSENESS: Final = 5
"""A filter is halved while at most one in this many bits is set. One absent key in 625 passes."""
LEVELS: Final = 16
"""A deeper subtree has the key of its ancestor at this depth."""
PARENTS_HELD: Final = 4096
_SLASH: Final = 47


def subtree_key(path: bytes) -> bytes:
    """Return the key for all znodes below a path."""
    return b"/".join(path.rstrip(b"/").split(b"/", LEVELS + 1)[: LEVELS + 1]) + b"//"


def session_key(session: int) -> bytes:
    """Return the key for the end of a session, which need not name the znodes that it deletes."""
    return str(session).encode()


def _stride(hashed: i64) -> i64:
    return (hashed * 0x1E3779B1 >> 29) | 1


def may_have(bits: bytes, key: bytes) -> bool:
    """Return False if a filter certainly lacks a key."""
    hashed: int = crc32(key)
    for number in range(BITS_A_KEY):
        bit = (hashed + number * _stride(hashed)) & (8 * len(bits) - 1)
        if not bits[bit >> 3] & (1 << (bit & 7)):
            return False
    return True


class _Builder:
    """Collects the hashes of a filter's keys."""

    def __init__(self) -> None:
        self.hashes = BytesWriter()
        self._last_parent = b""
        self._parents: set[bytes] = set()

    def add_transaction(self, content: bytes, start: int, end: int) -> None:
        reader = Reader(content, start + HEADER_BYTES - 4)
        reader.end = min(end, len(content))
        op = reader.int_()
        if op == Op.MULTI:
            for _ in range(reader.int_()):
                inner = reader.int_()
                part = reader.part()
                if inner != Op.ERROR:
                    self._add_path(part)
        elif op == Op.CLOSE_SESSION:
            body = content[start:end]
            self._add(session_key(Reader(body).long()))
            count = reader.int_() if has_paths(body) else 0
            for _ in range(count):
                self._add_path(reader)
        elif op not in (Op.ERROR, Op.CREATE_SESSION):
            self._add_path(reader)

    def _add_path(self, reader: Reader) -> None:
        path = reader.buffer()
        if path is None:
            raise Malformed("a transaction without a path")
        self._add(path)
        end = len(path)
        while end and path[end - 1] != _SLASH:
            end -= 1
        if end != len(self._last_parent) or not path.startswith(self._last_parent):
            self._last_parent = path[:end]
            self._add_subtrees(self._last_parent)

    def _add_subtrees(self, parent: bytes) -> None:
        if parent in self._parents:
            return
        if len(self._parents) == PARENTS_HELD:
            self._parents.clear()
        self._parents.add(parent)
        end = 0
        for _ in range(LEVELS + 1):
            end = parent.find(b"/", end) + 1
            if not end:
                break
            self._add(parent[:end] + b"/")

    def _add(self, key: bytes) -> None:
        write_i64_le(self.hashes, crc32(key))


def _bits_of(hashes: bytes, size: i64) -> bytes:
    """Return a filter of `size` bytes for the hashes of its keys, which have 8 bytes each."""
    bits = BytesWriter()
    bits.write(bytes(int(size)))
    for start in range(0, len(hashes), 8):
        bit: i64 = read_i64_le(hashes, start)
        stride = _stride(bit)
        for _ in range(BITS_A_KEY):
            at = (bit >> 3) & (size - 1)
            mask: u8 = int(1 << (bit & 7))
            bits[at] = bits[at] | mask
            bit += stride
    return bits.getvalue()


def filter_of(content: bytes, lengths: list[int]) -> bytes:
    """Return the filter of concatenated transactions. Raises Malformed."""
    builder, at = _Builder(), 0
    for length in lengths:
        builder.add_transaction(content, at, at + length)
        at += length
    hashes, size = builder.hashes.getvalue(), BYTES_MAX
    while size > 8 and len(hashes) // 8 * BITS_A_KEY * SPARSENESS <= 4 * size:
        size //= 2  # the loop below would halve it, even if no two keys share a bit
    bits = int.from_bytes(_bits_of(hashes, size), "little")
    while size > 8:
        half = 4 * size
        folded = (bits >> half) | (bits & ((1 << half) - 1))
        if folded.bit_count() * SPARSENESS > half:
            break
        bits, size = folded, size // 2
    return bits.to_bytes(size, "little")
