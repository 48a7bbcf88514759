"""A front-end's cache of the tree, limited to a number of bytes.

One table has two kinds of entries: the body of a reply by its request, and a znode by its path. A
znode without children that anyone may read is kept as its getData reply alone, so that its data is
in memory once.

The table has three parts. `young` holds what was used since the parts were last exchanged, `old`
what was used in the time before, `last` the rest. What is found in the latter two moves to `young`.
Where room is needed, entries of `last` go. When it is empty, each part takes the place of the next.

Once the table takes an eighth of the memory, short replies to getData are packed instead
(packed.py): that takes half the memory, and 1 us more to read them. One that is read often comes
back into the table.
"""

from __future__ import annotations

from itertools import islice
from typing import Any, Final

from zkd.base.jute.protocol import Op
from zkd.server.frontend.reading.packed import PackedReplies

NODE_COST: Final = 346
"""Bytes of memory that a cached znode takes beside its path, data and ACL. This and the following
were measured on CPython 3.11."""
ABSENT_COST: Final = 100
"""The same of a path that has no znode."""
REPLY_COST: Final = 135
"""Bytes of memory that a prepared reply takes beside the bytes of request and reply."""
NEXT_KEYS: Final = 2000
"""This many keys are noted at once, because finding the first entry of a table may take a
millisecond when many have gone."""
TABLE_SHARE: Final = 8
"""Beyond an eighth of the limit the table takes no more than it must."""
RARELY: Final = 8
"""Of what is better not in the table then, one in this many comes there all the same: most often
what is asked for most often."""
GET_DATA, EXISTS, CHILDREN, CHILDREN2 = (op.to_bytes(4, "big") for op in (4, 3, 8, 12))
ALL_REPLIES: Final = 0xFFFF
"""In `Node.prepared`: replies of any kind."""


class Bucket:
    """What some consecutive transactions changed (tree_view.py)."""

    __slots__ = ("bytes", "last", "names")

    def __init__(self) -> None:
        self.last = 0
        """The zxid of the last of them."""
        self.names: dict[str, dict[str, int]] = {}
        """parent -> name -> zxid of its creation, or minus the deletion's zxid."""
        self.bytes = 0
        """The memory of the nodes that they were the last to change; -1 when the tree on disk
        holds these changes."""


class Node:
    """One znode: raw stat, data and encoded ACL (None: open to all)."""

    __slots__ = ("acl", "bucket", "cost", "data", "prepared", "stat", "zxid")

    def __init__(self, stat: bytes, data: bytes | None, acl: bytes | None, zxid: int) -> None:
        self.stat = stat
        """Empty: there is no such node."""
        self.data = data
        self.acl = acl
        self.zxid = zxid
        """Of its last change if the node is among the changed ones (tree_view.py), else 0."""
        self.bucket: Bucket | None = None
        self.cost = 0
        """Where that change is counted, and with how many bytes."""
        self.prepared = 0
        """Has the bit 1 << opcode if a reply to such a request may be in the cache."""


ABSENT: Final = Node(b"", None, None, 0)
"""Stands for every path that is known to have no znode. Never changed."""


def may_be_prepared(op: int) -> bool:
    """Whether replies to this operation are cached. Looking up a long write would hash its data."""
    return op in (Op.GET_DATA, Op.EXISTS, Op.GET_CHILDREN, Op.GET_CHILDREN2)


def payload(node: Node) -> int:
    """Bytes of its data and its ACL."""
    size = len(node.data) if node.data is not None else 0
    return size + len(node.acl) if node.acl is not None else size


def cost(key: Any, entry: Any) -> int:
    """About how many bytes of memory an entry takes."""
    if isinstance(entry, bytes):
        return REPLY_COST + len(key) + len(entry)
    if entry is ABSENT:
        return ABSENT_COST + len(key)
    node: Node = entry
    return NODE_COST + len(key) + payload(node)


def about(path: str) -> bytes:
    """What requests for a znode without a watch have behind their opcode."""
    raw = path.encode()
    return len(raw).to_bytes(4, "big") + raw + b"\0"


class Cache:
    """The cache of one front-end. Requests are bytes from the opcode on, paths are str."""

    def __init__(self, limit: int) -> None:
        self.limit = limit
        """In bytes."""
        self.bytes = 0
        """An estimate of the memory that all entries take."""
        self.table_bytes = 0
        """The part of it for those in the table."""
        self.young: dict[Any, Any] = {}
        self.old: dict[Any, Any] = {}
        self.last: dict[Any, Any] = {}
        self._next: list[Any] = []
        """Keys of the entries of `last` that go next, the end of the list first."""
        self._packed = PackedReplies(limit)
        self._chances = 0
        """How often `_rarely` was asked."""

    def get(self, key: Any) -> Any:
        """The entry, or None."""
        entry = self.young.get(key)
        return self.older(key) if entry is None else entry

    def older(self, key: Any) -> Any:
        """The entry if it is anywhere but in `young`, else None. It moves to `young`, but for most
        of those that are packed."""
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

    def is_crowded(self) -> bool:
        """Whether the table has its share."""
        return self.table_bytes > self.limit // TABLE_SHARE

    def keep(self, key: Any, entry: Any) -> None:
        """Add an entry, or put it in the place of another one."""
        self.drop(key)
        self.add(key, entry)

    def keep_rarely(self, key: bytes, reply: bytes) -> None:
        """Keep a reply that can be made of another entry; in a crowded table only now and then."""
        self.drop(key)
        if not self.is_crowded() or self._rarely():
            self.add(key, reply)

    def add(self, key: Any, entry: Any) -> None:
        """Add an entry whose key has none; older ones make room for it."""
        if self.is_crowded() and self._pack(key, entry):
            if self.bytes > self.limit:
                self.shrink()
        else:
            self._put(key, entry)

    def _pack(self, key: Any, entry: Any) -> bool:
        """Pack an entry if it is of that kind."""
        if not isinstance(key, bytes) or not self._packed.add(key, entry):
            return False
        self.bytes = self.table_bytes + self._packed.bytes
        return True

    def _put(self, key: Any, entry: Any) -> None:
        """Add an entry to the table."""
        size = cost(key, entry)
        if size > self.limit // 2:  # it would push out everything else
            return
        self.young[key] = entry
        self.table_bytes += size
        self.bytes += size
        if self.bytes > self.limit:
            self.shrink()
        elif self.table_bytes > self.limit // 2 and not self.old and not self.last:
            self.old, self.young = self.young, {}  # else none would be older than others

    def drop(self, key: Any) -> Any:
        """Forget an entry; returns it, or None if there was none."""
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
        """Forget the prepared replies about a znode that `kinds` has the bits of (`Node.prepared`);
        returns that to getData if there was one."""
        request = about(path)
        data: bytes | None = None
        if kinds & 1 << 4:
            data = self.drop(GET_DATA + request)
        if kinds & 1 << 3:
            self.drop(EXISTS + request)
        if kinds & 1 << 12:
            self.drop(CHILDREN2 + request)
        if kinds & 1 << 8:
            self.drop(CHILDREN + request)
        if path == "/":  # which "" is another name of
            for op in (GET_DATA, EXISTS, CHILDREN, CHILDREN2):
                self.drop(op + b"\0\0\0\0\0")
        return data

    def shrink(self, most: int = 1 << 30) -> None:
        """Let entries go until the rest is within the limit, but no more than `most`."""
        while self.bytes > self.limit and most > 0:
            if not self.is_crowded() and self._packed.shrink():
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
        """Forget everything."""
        self.young, self.old, self.last, self._next = {}, {}, {}, []
        self.bytes = self.table_bytes = 0
        self._packed.clear()
