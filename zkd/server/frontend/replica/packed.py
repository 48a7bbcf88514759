"""Compact storage of getData replies, which as separate objects would take twice the memory.

Replies are concatenated in hash buckets, the newest first. `check` is a part of the request's hash:

    check   path bytes  reply bytes  path  reply
    int32   int16       int16

For a znode that is unchanged since its creation, as most are, `reply` is only the czxid, the ctime
and the data. Any other reply is stored whole, with its length negated.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from librt.strings import (
    BytesWriter,
    read_i16_be,
    read_i32_be,
    read_i64_be,
    write_i16_be,
    write_i32_be,
    write_i64_be,
)

from zkd.base.jute.protocol import Op
from zkd.tree.stat import CTIME, CZXID, STAT_BYTES

if TYPE_CHECKING:
    from mypy_extensions import i64

REPLY_MAX: Final = 600
"""The maximum bytes of a reply that is stored compactly. Longer replies would gain little."""
PATH_MAX: Final = 1000
"""The maximum bytes of the path of a reply that is stored compactly."""
BUCKET_BYTES: Final = 1400
"""The average size of a hash bucket when the cache is full, in bytes."""
BUCKET_COST: Final = 80
"""The bytes of memory that a hash bucket takes beside its content."""
HEAD_BYTES: Final = 8
"""The size of an entry's header: a part of the hash, and the lengths of path and reply."""
REQUEST_HEAD: Final = 8
"""The size of the fields before the path in a getData request: the opcode and the path's length."""
SHORT_BYTES: Final = 16
"""The size of czxid and ctime, the only stat fields stored for a znode that has never changed."""


def path_bytes(request: bytes) -> int:
    """Return the path length of a getData without a watch; 0 for other requests and long paths."""
    size = len(request) - REQUEST_HEAD - 1
    if not 0 < size <= PATH_MAX or request[-1] != 0:
        return 0
    if read_i32_be(request, 0) != Op.GET_DATA or read_i32_be(request, 4) != size:
        return 0
    return size


def unchanged(czxid: int, ctime: int, data: bytes) -> bytes:
    """Return the getData reply for a znode as it was created, without children or an owner."""
    out = BytesWriter()
    write_i32_be(out, len(data))
    out.write(data)
    write_i64_be(out, czxid)
    write_i64_be(out, czxid)
    write_i64_be(out, ctime)
    write_i64_be(out, ctime)
    write_i64_be(out, 0)  # version, cversion
    write_i32_be(out, 0)  # aversion
    write_i64_be(out, 0)  # ephemeralOwner
    write_i32_be(out, len(data))
    write_i32_be(out, 0)  # numChildren
    write_i64_be(out, czxid)
    return out.getvalue()


class PackedReplies:
    """A compact hash table of getData replies by request. The caller enforces its size limit."""

    def __init__(self, limit: int) -> None:
        """Choose the number of hash buckets for a table of at most `limit` bytes."""
        self._count = max(1, limit // BUCKET_BYTES)
        self._buckets: list[bytes] = []
        """The hash buckets, each a concatenation of entries; [] until the first reply is added."""
        self._next = 0
        """The index of the bucket from which the next reply is evicted."""
        self.bytes = 0
        """An estimate of the memory that all replies take."""

    def get(self, request: bytes) -> bytes | None:
        size = path_bytes(request)
        if size == 0 or not self._buckets:
            return None
        hashed: i64 = hash(request)
        bucket = self._buckets[hashed % self._count]
        at = _find(bucket, request, _check(hashed))
        return None if at < 0 else _reply(bucket, at)

    def add(self, request: bytes, reply: bytes) -> bool:
        """Store a short getData reply that is not stored yet. Return False for any other reply."""
        size = path_bytes(request)
        if size == 0 or not 4 + STAT_BYTES <= len(reply) <= REPLY_MAX:
            return False
        if not self._buckets:
            self._buckets = [b""] * self._count
            self.bytes = BUCKET_COST * self._count
        hashed: i64 = hash(request)
        place = hashed % self._count
        out = BytesWriter()
        write_i32_be(out, _check(hashed))
        write_i16_be(out, size)
        stat = len(reply) - STAT_BYTES
        czxid: int = read_i64_be(reply, stat + CZXID)
        ctime: int = read_i64_be(reply, stat + CTIME)
        data = reply[4:stat]
        path = request[REQUEST_HEAD:-1]
        if unchanged(czxid, ctime, data) == reply:
            write_i16_be(out, SHORT_BYTES + len(data))
            out.write(path)
            write_i64_be(out, czxid)
            write_i64_be(out, ctime)
            out.write(data)
        else:
            write_i16_be(out, -len(reply))
            out.write(path)
            out.write(reply)
        entry = out.getvalue()
        self.bytes += len(entry)
        self._buckets[place] = entry + self._buckets[place]
        return True

    def drop(self, request: bytes) -> bytes | None:
        """Remove and return the reply to a request, or return None."""
        size = path_bytes(request)
        if size == 0 or not self._buckets:
            return None
        hashed: i64 = hash(request)
        place = hashed % self._count
        bucket = self._buckets[place]
        at = _find(bucket, request, _check(hashed))
        if at < 0:
            return None
        reply = _reply(bucket, at)
        end = _end(bucket, at)
        self.bytes -= end - at
        self._buckets[place] = bucket[:at] + bucket[end:]
        return reply

    def shrink(self) -> bool:
        """Evict the oldest reply of the next nonempty bucket. Return False if all are empty."""
        for _ in range(len(self._buckets)):
            place = self._next
            self._next = (place + 1) % self._count
            bucket = self._buckets[place]
            if bucket:
                last = at = 0
                while at < len(bucket):
                    last = at
                    at = _end(bucket, at)
                self.bytes -= len(bucket) - last
                self._buckets[place] = bucket[:last]
                return True
        return False

    def clear(self) -> None:
        self._buckets = []
        self.bytes = 0


def _check(hashed: i64) -> int:
    return hashed >> 32 & 0x7FFFFFFF


def _end(bucket: bytes, at: int) -> int:
    path: int = read_i16_be(bucket, at + 4)
    size: int = read_i16_be(bucket, at + 6)
    return at + HEAD_BYTES + path + (size if size > 0 else -size)


def _find(bucket: bytes, request: bytes, check: int) -> int:
    """Return the offset of a request's entry in a bucket, or -1."""
    at = 0
    end = len(bucket)
    while at < end:
        stored: int = read_i32_be(bucket, at)
        if stored == check:
            size: int = read_i16_be(bucket, at + 4)
            path = at + HEAD_BYTES
            if bucket[path : path + size] == request[REQUEST_HEAD:-1]:
                return at
        at = _end(bucket, at)
    return -1


def _reply(bucket: bytes, at: int) -> bytes:
    """Rebuild the body of the getData reply that is stored at offset `at` of a hash bucket."""
    path: int = read_i16_be(bucket, at + 4)
    size: int = read_i16_be(bucket, at + 6)
    body = at + HEAD_BYTES + path
    if size < 0:
        return bucket[body : body - size]
    data = bucket[body + SHORT_BYTES : body + size]
    return unchanged(read_i64_be(bucket, body), read_i64_be(bucket, body + 8), data)
