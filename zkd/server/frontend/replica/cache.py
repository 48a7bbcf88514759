"""A front-end's cache of znodes and encoded replies, limited to a number of bytes.

Replies are cached by request, and znodes by path. A childless znode that anyone may read is cached
only as its getData reply, so that its data is in memory once.

The main table approximates LRU with three dicts: `young`, `old` and `last`. A used entry moves to
`young`. Entries are evicted from `last`; when that is empty, each dict moves one place toward it.

Once the main table takes an eighth of the limit, short getData replies are packed (packed.py),
which halves their memory and adds 1 us per read. A reply read often returns to the main table.
"""

from __future__ import annotations

from itertools import islice
from typing import Any, Final

from zkd.base.jute.protocol import Op
from zkd.server.frontend.replica.packed import PackedReplies

NODE_COST: Final = 346
"""The bytes that a cached znode takes beside its path, data and ACL, measured on CPython 3.11."""
ABSENT_COST: Final = 100
"""The bytes of memory that the entry for a missing znode takes beside its path."""
REPLY_COST: Final = 135
"""The bytes of memory that a cached reply takes beside the request and the reply."""
NEXT_KEYS: Final = 2000
"""The number of keys listed for eviction at once: finding a dict's first key can take 1 ms."""
TABLE_SHARE: Final = 8
"""Short replies are stored compactly once other entries take 1/TABLE_SHARE of the cache."""
RARELY: Final = 8
"""Once the cache's dicts are full, one read in RARELY caches its reply, favoring frequent reads."""
GET_DATA, EXISTS, CHILDREN, CHILDREN2 = (op.to_bytes(4, "big") for op in (4, 3, 8, 12))
ALL_REPLIES: Final = 0xFFFF
"""A bit mask of opcodes that selects all cached replies about a znode."""


class Bucket:
    """The changes of consecutive transactions, freed together once the tree file holds them."""

    __slots__ = ("bytes", "last", "names")

    def __init__(self) -> None:
        self.last = 0
        """The zxid of the bucket's last transaction."""
        self.names: dict[str, dict[str, int]] = {}
        """By parent and child name: the zxid of the child's creation, negated for a deletion."""
        self.bytes = 0
        """The bytes of the znodes whose last change is in this bucket; -1 once they are on disk."""


class Node:
    """A znode in memory: its stat as stored, its data, and its encoded ACL (None: open to all)."""

    __slots__ = ("acl", "bucket", "cost", "data", "prepared", "stat", "zxid")

    def __init__(self, stat: bytes, data: bytes | None, acl: bytes | None, zxid: int) -> None:
        self.stat = stat
        """The stat in its stored encoding; empty if the znode does not exist."""
        self.data = data
        self.acl = acl
        self.zxid = zxid
        """The zxid of the znode's last change; 0 unless the node is in `TreeView._changed`."""
        self.bucket: Bucket | None = None
        self.cost = 0
        """The estimated memory of this znode in bytes, while it is in `TreeView._changed`."""
        self.prepared = 0
        """A mask with the bit 1 << opcode for each reply about this znode that might be cached."""


ABSENT: Final = Node(b"", None, None, 0)
"""The cache entry of every path that is known to have no znode. It must not be changed."""


def may_be_prepared(op: int) -> bool:
    """Return whether replies to `op` are cached. Looking up a write would hash all its data."""
    return op in (Op.GET_DATA, Op.EXISTS, Op.GET_CHILDREN, Op.GET_CHILDREN2)


def payload(node: Node) -> int:
    """Return the bytes of a node's data and ACL."""
    size = len(node.data) if node.data is not None else 0
    return size + len(node.acl) if node.acl is not None else size


def cost(key: Any, entry: Any) -> int:
    """Estimate the bytes of memory that a cache entry takes."""
    if isinstance(entry, bytes):
        return REPLY_COST + len(key) + len(entry)
    if entry is ABSENT:
        return ABSENT_COST + len(key)
    node: Node = entry
    return NODE_COST + len(key) + payload(node)


def path_record(path: str) -> bytes:
    """Return the bytes after the opcode in a request that reads `path` without a watch."""
    raw = path.encode()
    return len(raw).to_bytes(4, "big") + raw + b"\0"


class Cache:
    """A cache of replies by request (bytes, from the opcode on), and of znodes by path (str)."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        """The maximum memory of all entries, in bytes."""
        self.bytes = 0
        """An estimate of the memory that all entries take."""
        self.table_bytes = 0
        """The part of `bytes` taken by ordinary entries, not by compactly stored replies."""
        self.young: dict[Any, Any] = {}
        self.old: dict[Any, Any] = {}
        self.last: dict[Any, Any] = {}
        self._next: list[Any] = []
        """The keys to evict next from `last`, the oldest dict, in reverse order."""
        self._packed = PackedReplies(limit)
        self.excluded: set[bytes] = set()
        """The requests whose replies are never cached."""
        self._chances = 0
        """The number of calls of `_rarely`, which returns True once in RARELY calls."""

    def get(self, key: Any) -> Any:
        entry = self.young.get(key)
        return self.older(key) if entry is None else entry

    def peek(self, key: Any) -> Any:
        """Return the entry for a key, or None, without marking it as used."""
        entry = self.young.get(key) or self.old.get(key) or self.last.get(key)
        if entry is None and isinstance(key, bytes):
            return self._packed.get(key)
        return entry

    def older(self, key: Any) -> Any:
        """Return the entry for a key that was not used recently, or None. Mark it as recently used;
        do so only once in RARELY hits for a compactly stored reply, which then grows."""
        entry = self._take_older(key)
        if entry is not None:
            self.young[key] = entry
        elif isinstance(key, bytes):
            entry = self._packed.get(key)
            if entry is not None and self._rarely():
                self.drop(key)
                self._put(key, entry)
        return entry

    def _take_older(self, key: Any) -> Any:
        entry = self.old.pop(key, None) if self.old else None
        return self.last.pop(key, None) if entry is None and self.last else entry

    def _rarely(self) -> bool:
        self._chances += 1
        return self._chances % RARELY == 0

    def is_table_full(self) -> bool:
        """Return whether the entries not stored compactly exceed 1/TABLE_SHARE of the limit."""
        return self.table_bytes > self.limit // TABLE_SHARE

    def keep(self, key: Any, entry: Any) -> None:
        """Add an entry, or replace the entry of its key."""
        self.drop(key)
        self.add(key, entry)

    def keep_rarely(self, key: bytes, reply: bytes) -> None:
        """Cache a reply. While `is_table_full`, do so only once in RARELY calls, so that mostly the
        replies that are requested often get cached."""
        self.drop(key)
        if not self.is_table_full() or self._rarely():
            self.add(key, reply)

    def admits(self, size: int) -> bool:
        """Return whether to cache `size` bytes from the tree file. A full cache admits one read in
        RARELY, because most znodes of a large tree would be evicted before their next read."""
        return self.bytes + NODE_COST + size <= self.limit or self._rarely()

    def add(self, key: Any, entry: Any) -> None:
        """Add an entry for a key that has none. Older entries are evicted to make room."""
        if self.excluded and key in self.excluded:
            return
        if self.is_table_full() and self._pack(key, entry):
            if self.bytes > self.limit:
                self.shrink()
        else:
            self._put(key, entry)

    def _pack(self, key: Any, entry: Any) -> bool:
        """Store an entry compactly if it is a short getData reply. Return whether it was stored."""
        if not isinstance(key, bytes) or not self._packed.add(key, entry):
            return False
        self.bytes = self.table_bytes + self._packed.bytes
        return True

    def _put(self, key: Any, entry: Any) -> None:
        """Store an entry uncompacted, as recently used; evict other entries if necessary."""
        size = cost(key, entry)
        if size > self.limit // 2:  # it would evict everything else
            return
        self.young[key] = entry
        self.table_bytes += size
        self.bytes += size
        if self.bytes > self.limit:
            self.shrink()
        elif self.table_bytes > self.limit // 2 and not self.old and not self.last:
            self.old, self.young = self.young, {}  # or no entry would be older than another

    def drop(self, key: Any) -> Any:
        """Remove and return the entry for a key, or return None."""
        entry = self.young.pop(key, None)
        if entry is None:
            entry = self._take_older(key)
        if entry is not None:
            self.table_bytes -= cost(key, entry)
        elif isinstance(key, bytes):
            entry = self._packed.drop(key)
        self.bytes = self.table_bytes + self._packed.bytes
        return entry

    def drop_replies(self, path: str, kinds: int = ALL_REPLIES) -> bytes | None:
        """Drop a znode's replies to the opcodes in mask `kinds`; return any getData reply."""
        request = path_record(path)
        data: bytes | None = None
        if kinds & 1 << 4:
            data = self.drop(GET_DATA + request)
        if kinds & 1 << 3:
            self.drop(EXISTS + request)
        if kinds & 1 << 12:
            self.drop(CHILDREN2 + request)
        if kinds & 1 << 8:
            self.drop(CHILDREN + request)
        if path == "/":  # "" is another name of the root
            for op in (GET_DATA, EXISTS, CHILDREN, CHILDREN2):
                self.drop(op + b"\0\0\0\0\0")
        return data

    def shrink(self, most: int = 1 << 30) -> None:
        """Evict entries until the cache is within its limit, but at most `most` entries."""
        while self.bytes > self.limit and most > 0:
            if not self.is_table_full() and self._packed.shrink():
                self.bytes = self.table_bytes + self._packed.bytes
                most -= 1
                continue
            if not self._next:
                while not self.last:
                    if not self.old and not self.young:
                        return
                    self.last, self.old, self.young = self.old, self.young, {}
                self._next = list(islice(self.last, NEXT_KEYS))
                self._next.reverse()
            key = self._next.pop()
            entry = self.last.pop(key, None)
            if entry is not None:
                self.table_bytes -= cost(key, entry)
                self._pack(key, entry)
                self.bytes = self.table_bytes + self._packed.bytes
                most -= 1

    def clear(self) -> None:
        self.young, self.old, self.last, self._next = {}, {}, {}, []
        self.bytes = self.table_bytes = 0
        self._packed.clear()
