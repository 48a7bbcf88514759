"""Primitives of the jute encoding.

Everything is big-endian. A `Reader` never reads outside its buffer and never allocates more than
the buffer holds, whatever lengths the bytes claim: all that can come out of bad bytes is
`Malformed`. Writers are functions that return bytes; they trust their caller.
Source: `BinaryInputArchive.java`, `BinaryOutputArchive.java` of Apache ZooKeeper.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from struct import Struct
from typing import Final

from librt.strings import BytesWriter, read_i32_be, read_i64_be, write_i32_be, write_i64_be

INT: Final = Struct(">i")
LONG: Final = Struct(">q")

NULL: Final = b"\xff\xff\xff\xff"
"""The encoding of a null string, buffer or vector."""

DEFAULT_LIMIT: Final = 2 * 0xFFFFF
"""The default limit in bytes for a string or buffer from another server (`jute.maxbuffer`)."""

NO_LIMIT: Final = 0x7FFFFFFF
"""The longest string or buffer that the encoding can express."""


class Malformed(Exception):
    """The bytes cannot be decoded. A client gets MARSHALLINGERROR."""


_SURROGATES: Final = re.compile(f"[{chr(0xD800)}-{chr(0xDFFF)}]").sub


def text(raw: bytes) -> str:
    """Decode UTF-8 as Java does: invalid bytes, or an encoded surrogate, become U+FFFD."""
    try:
        return raw.decode()
    except UnicodeDecodeError:
        pass
    try:
        return _SURROGATES("\ufffd", raw.decode("utf-8", "surrogatepass"))
    except UnicodeDecodeError:
        return raw.decode("utf-8", "replace")


def int_at(data: bytes, at: int) -> int:
    """Read the signed 32-bit number at offset `at`. Compiled, this is far faster than a Struct."""
    if at < 0 or at + 4 > len(data):
        raise Malformed(f"expected an int at offset {at} of {len(data)} bytes")
    return read_i32_be(data, at)


def long_at(data: bytes, at: int) -> int:
    """Read the signed 64-bit number at offset `at`."""
    if at < 0 or at + 8 > len(data):
        raise Malformed(f"expected a long at offset {at} of {len(data)} bytes")
    return read_i64_be(data, at)


class Reader:
    """Reads jute primitives from a buffer, in order. Reading past the end, a length below -1, or a
    string or buffer longer than `limit` bytes raises `Malformed`."""

    __slots__ = ("buf", "end", "limit", "pos")

    def __init__(self, buf: bytes, pos: int = 0, limit: int = NO_LIMIT) -> None:
        self.buf = buf
        self.pos = pos
        self.end = len(buf)
        self.limit = limit

    def remaining(self) -> int:
        return self.end - self.pos

    def raw(self, size: int) -> bytes:
        end = self.pos + size
        if size < 0 or end > self.end:
            raise Malformed(
                f"expected {size} bytes at offset {self.pos}, found {self.end - self.pos}"
            )
        data = self.buf[self.pos : end]
        self.pos = end
        return data

    def int_(self) -> int:
        """Read a signed 32-bit number."""
        pos = self.pos
        if pos + 4 > self.end:
            raise Malformed(f"expected an int at offset {pos}, found {self.end - pos} bytes")
        self.pos = pos + 4
        return read_i32_be(self.buf, pos)

    def long(self) -> int:
        """Read a signed 64-bit number."""
        pos = self.pos
        if pos + 8 > self.end:
            raise Malformed(f"expected a long at offset {pos}, found {self.end - pos} bytes")
        self.pos = pos + 8
        return read_i64_be(self.buf, pos)

    def boolean(self) -> bool:
        """Read one byte; every value except 0 is true, as in Java."""
        pos = self.pos
        if pos >= self.end:
            raise Malformed(f"expected a boolean at offset {pos}, found 0 bytes")
        self.pos = pos + 1
        return self.buf[pos] != 0

    def buffer(self) -> bytes | None:
        """Read a length and that many bytes; null is None."""
        size = self.int_()
        if size == -1:
            return None
        if size < 0 or size > self.limit:
            raise Malformed(f"unreasonable length {size} at {self.pos - 4}")
        return self.raw(size)

    def skip(self) -> bool:
        """Pass over a buffer or a string without a copy of it; False if it is null."""
        size = self.int_()
        if size == -1:
            return False
        end = self.pos + size
        if size < 0 or size > self.limit or end > self.end:
            raise Malformed(f"unreasonable length {size} at {self.pos - 4}")
        self.pos = end
        return True

    def part(self) -> Reader:
        """Skip the next buffer and return a reader of it, without a copy. Null counts as empty."""
        begin = self.pos + 4
        self.skip()
        part = Reader(self.buf, begin, self.limit)
        part.end = self.pos
        return part

    def string(self) -> str | None:
        """Read a string; invalid UTF-8 becomes replacement characters, as in Java."""
        data = self.buffer()
        return None if data is None else text(data)

    def vector[T](self, item: Callable[[Reader], T]) -> list[T] | None:
        """Read a count and that many items, each of at least one byte. The count -1 is null, and
        other negative counts are empty."""
        count = self.int_()
        if count == -1:
            return None
        if count > self.end - self.pos:
            raise Malformed(f"expected {count} items at offset {self.pos}, found too few bytes")
        return [item(self) for _ in range(count)]


def int_(value: int) -> bytes:
    """Encode a signed 32-bit number."""
    out = BytesWriter()
    write_i32_be(out, value)
    return out.getvalue()


def long(value: int) -> bytes:
    """Encode a signed 64-bit number."""
    out = BytesWriter()
    write_i64_be(out, value)
    return out.getvalue()


def boolean(value: bool) -> bytes:
    return b"\1" if value else b"\0"


def buffer(value: bytes | None) -> bytes:
    """Encode bytes with their length in front; None is null."""
    return NULL if value is None else int_(len(value)) + value


def utf8(value: str) -> bytes:
    """Encode a string like Apache ZooKeeper's `BinaryOutputArchive`: as UTF-8, except that a
    character above U+FFFF becomes two surrogates of 3 bytes each, and a lone surrogate `?`."""
    if value.isascii() or max(value) <= "\uffff":
        return value.encode("utf-8", "replace")
    units = value.encode("utf-16-be", "replace")
    return b"".join(
        chr(units[i] << 8 | units[i + 1]).encode("utf-8", "surrogatepass")
        for i in range(0, len(units), 2)
    )


def string(value: str | None) -> bytes:
    """Encode a string with its length in front. Lone surrogates become `?`, as in Java."""
    return NULL if value is None else buffer(value.encode("utf-8", "replace"))


def vector(items: Iterable[bytes] | None) -> bytes:
    """Join encoded items, with their count in front; None is null."""
    if items is None:
        return NULL
    encoded = list(items)
    return int_(len(encoded)) + b"".join(encoded)


def wrap_int(value: int) -> int:
    """`value` modulo 2**32 as a signed number, as Java's int overflows."""
    return (value + 0x80000000 & 0xFFFFFFFF) - 0x80000000


def wrap_long(value: int) -> int:
    """`value` modulo 2**64 as a signed number, as Java's long overflows."""
    return (value + 0x8000000000000000 & 0xFFFFFFFFFFFFFFFF) - 0x8000000000000000


def last_frame(data: bytes) -> int:
    """Return the offset of the last length-prefixed message in `data`; 0 if that one is cut off."""
    at = 0
    size = len(data)
    while True:
        end = at + 4 + int.from_bytes(data[at : at + 4], "big")
        if end >= size:
            return at if end == size else 0
        at = end
