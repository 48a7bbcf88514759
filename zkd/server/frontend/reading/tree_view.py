"""A front-end's view of the tree: the tree on disk at T plus its own changes in (T, applied].

    reader.zxid (T) <= applied

The nodes that changed in (T, applied] are pinned in memory, because the reader lacks them. They
stay pinned until a reader at a higher T has them. All other nodes can be read again, and are cached
(cache.py) while there is room: pinned nodes and the cache share one budget. The absence of a node
is cached too. The most recently unpinned nodes, called settled, stay in the table of changed nodes,
because they tend to change again.

A node may be known in part: if only the stat of an uncached node changes, its data and ACL are
UNKNOWN. Both are unchanged since T, so they are read from the tree on disk when they are needed.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, Final, Protocol

from zkd.base.jute.codec import int_at
from zkd.server.frontend.connections.replies import NULL, data_reply
from zkd.server.frontend.reading.cache import (
    ABSENT,
    ALL_REPLIES,
    GET_DATA,
    Bucket,
    Cache,
    Node,
    path_record,
    payload,
)
from zkd.server.frontend.reading.packed import REPLY_MAX
from zkd.storage.errors import RowDamaged
from zkd.storage.treefile.writer import configuration_stat
from zkd.tree.effects import ACL, CHANGED, CREATED, QUOTA, SESSION, STAT
from zkd.tree.paths import CONFIG
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import CVERSION, STAT_BYTES, client_stat, num_children, owner

UNKNOWN: Final = b"not known"
"""Stands for the data or the ACL of a changed node that has not been read from the disk."""
LIST_COST: Final = 200
"""The bytes of memory that a cached listing takes beside its path and the names."""
PINNED_COST: Final = 600
"""The approximate bytes of memory that a pinned znode takes beside its path, data and ACL."""
BUCKET_TXNS: Final = 512
"""The maximum number of transactions in one bucket."""
BUCKET_BYTES: Final = 1 << 20
"""The memory at which a bucket ends before it has BUCKET_TXNS, as it may with multis."""
UNPIN_AT_ONCE: Final = 32
"""The number of paths that are unpinned in one iteration of the loop; more if many wait."""
SETTLED_A_READ: Final = 1024
"""The maximum number of changed nodes that a read examines to make room for its data."""
NAMES_A_PATH: Final = 16
"""The number of a bucket's names that take as long to free as one path takes to unpin."""
COUNT_AT_ONCE: Final = 10_000
"""The number of descendants that are counted on disk in one step."""
EVICTED_A_CHANGE: Final = 8
"""The maximum number of cache entries that one change evicts."""
PREPARED_DATA: Final = 1 << 4
"""The bit of getData in `Node.prepared`."""
NOT_LISTED: Final = 1 << 3 | PREPARED_DATA
"""The bits of exists and getData in `Node.prepared`. No other reply about a leaf is cached."""
CACHE_SHARE: Final = 8
"""An eighth of the budget is left to the cache, however much is pinned."""
SETTLED_SHARE: Final = 16
"""Changed nodes that are no longer pinned may take a sixteenth of the budget."""


class TreeOnDisk(Protocol):
    """The members of zkd.storage.treefile.reader.TreeReader that the view uses."""

    zxid: int
    generation: int

    def node(self, path: str) -> tuple[bytes | None, bytes, bytes | None] | None: ...
    def children(self, path: str, after: str = "", limit: int = 0) -> tuple[list[str], bool]: ...
    def ephemerals_for_client(self, owner: int) -> list[str]: ...
    def count_below(
        self, path: str, after: tuple[str, str] | None = None, limit: int = 0
    ) -> tuple[int, tuple[str, str] | None]: ...
    def close(self) -> None: ...


def is_leaf(stat: bytes) -> bool:
    """Return whether a node has never had children, given its raw stat or its stat for clients.

    For such a node the two stats are interchangeable: `client_stat` gives the same for both."""
    return len(stat) > 0 and int_at(stat, CVERSION) == 0 and num_children(stat) == 0


def node_of(reply: bytes) -> Node:
    """Return the node that a getData reply describes. It must be a leaf that anyone may read."""
    data = None if reply[:4] == NULL else reply[4:-STAT_BYTES]
    return Node(reply[-STAT_BYTES:], data, None, 0)


class TreeView:
    """One front-end's view of the tree at the applied zxid. Not thread-safe."""

    def __init__(
        self,
        reader: TreeOnDisk,
        open_reader: Callable[[], TreeOnDisk],
        cache: Cache,
        settings: TreeSettings,
        *,
        prepares: bool = True,
    ) -> None:
        """With `prepares`, replies to getData may be cached. The cache's present limit becomes the
        budget for the pinned nodes and the cache together."""
        self._open_reader = open_reader
        self.reader = reader
        self.applied = self.reader.zxid
        self.holds = 0
        """The number of long reads that need `reader` to stay at its zxid."""
        self._cache = cache
        self._budget = cache.limit
        self._cache_max = cache.limit
        self._settled_max = cache.limit // SETTLED_SHARE
        self._settings = settings
        self._prepares = prepares
        self._changed: dict[str, Node] = {}
        """The pinned and the settled nodes, by path."""
        self._changed_bytes = 0
        self._turns: deque[str] = deque()
        """Every path of `_changed`, in the order in which `unpin` examines them."""
        self._bucket = Bucket()
        self._bucket_end = 0
        self._buckets: deque[Bucket] = deque()
        """The finished buckets of changes above T, the oldest first. `_bucket` follows them."""
        self.pinned_bytes = 0
        self._configuration: tuple[bytes, int, int] | None = None
        """The text, version and time in ms of /zookeeper/config, unless the tree has a later
        version."""
        self.hits = 0
        self.misses = 0
        self._owned: dict[int, dict[str, int]] = {}
        """The ephemerals that changed above T, by session and path: the zxid of the creation, or
        minus the zxid of the deletion."""
        self._owned_pins: deque[tuple[int, int, str]] = deque()
        self._lists: dict[str, bytes] = {}
        """For some parents, the encoded vector of their children's names."""
        self._lists_bytes = 0

    @property
    def cache_bytes(self) -> int:
        """An estimate of the memory of the cache, the listings and the settled nodes."""
        return self._cache.bytes + self._lists_bytes + self._changed_bytes - self.pinned_bytes

    # -- reading -------------------------------------------------------------------------------

    def get(self, path: str) -> Node | None:
        """Return the node at `path` with its data and ACL, or None if it does not exist."""
        entry = self.find(path)
        if isinstance(entry, bytes):
            return node_of(entry)
        return entry if entry.stat else None

    def find(self, path: str, request: bytes = b"") -> bytes | Node:
        """Return the node at `path` with its data and ACL; its `stat` is empty if it does not
        exist. For a leaf that anyone may read, the result may be the body of the getData reply
        instead.

        `request` is that getData without a watch, if the caller has it."""
        node = self._changed.get(path)
        if node is not None:
            self.hits += 1
            if node.data is UNKNOWN or node.acl is UNKNOWN:
                self._complete(path, node)
            return node
        cache = self._cache
        prepares = self._prepares and path.isascii()
        cached: Node | None = cache.get(path)
        if cached is not None:
            self.hits += 1
            if cached.acl is None and prepares and cached.stat and is_leaf(cached.stat):
                cache.drop(path)
                return self._keep_reply(path, request, cached.data, cached.stat)
            return cached
        if prepares:
            request = request or GET_DATA + path_record(path)
            reply: bytes | None = cache.get(request)
            if reply is not None and is_leaf(reply[-STAT_BYTES:]):
                self.hits += 1
                return reply
        self.misses += 1
        row = self._read(path) if path[:1] == "/" else None
        if row is None:
            cache.add(path, ABSENT)
            return ABSENT
        data, stat, acl = row
        if acl is None and prepares and is_leaf(stat):
            return self._keep_reply(path, request, data, stat)
        node = Node(stat, data, acl, 0)
        node.prepared = ALL_REPLIES  # replies may have outlasted an earlier entry of the node
        cache.add(path, node)
        return node

    def _keep_reply(self, path: str, request: bytes, data: bytes | None, stat: bytes) -> bytes:
        """Cache a leaf that anyone may read as its getData reply, and return that reply."""
        reply = data_reply(data, client_stat(stat, self._settings))
        self._cache.keep(request or GET_DATA + path_record(path), reply)
        return reply

    def _read(self, path: str) -> tuple[bytes | None, bytes, bytes | None] | None:
        """Read the data, stat and ACL of a node that has not changed since T; None if it is
        absent."""
        row = self.reader.node(path)
        if path != CONFIG or row is None or self._configuration is None:
            return row
        text, version, time_ms = self._configuration
        if int.from_bytes(row[1][8:16], "big", signed=True) >= version:
            return row
        return text, configuration_stat(row[1], version, time_ms, len(text)), row[2]

    def configure(self, text: bytes, version: int, time_ms: int) -> None:
        """Set the content of /zookeeper/config, which an ensemble changes without a transaction."""
        self._configuration = text, version, time_ms
        node = self._changed.get(CONFIG)
        if node is not None and node.zxid <= self.reader.zxid:
            self._turns.remove(CONFIG)
            self._forget(CONFIG, node)
        self._cache.drop(CONFIG)
        self._cache.drop_replies(CONFIG)

    def _complete(self, path: str, node: Node) -> None:
        """Read the UNKNOWN data or ACL of a changed node from the disk, and count its memory."""
        row = self._read(path)
        if row is None:
            raise AssertionError(f"{path} is in use at {self.applied:#x} but not in the tree")
        if node.data is UNKNOWN:
            node.data = row[0]
        if node.acl is UNKNOWN:
            node.acl = row[2]
        bucket = node.bucket
        assert bucket is not None
        self._count(path, node, bucket)
        self._settle(SETTLED_A_READ)

    def children(self, path: str) -> bytes | None:
        """Return the cached, encoded names of a node's children, or None: then use `listing`."""
        return self._lists.get(path)

    def remember_children(self, path: str, body: bytes) -> None:
        """Cache a node's encoded listing until a child is created or deleted."""
        if len(body) < self._budget // 64:
            self._forget_children(path)
            size = _list_cost(path, body)
            if self._lists_bytes + size > self._budget // 8:
                self._lists.clear()
                self._lists_bytes = 0
            self._lists_bytes += size
            self._lists[path] = body

    def _forget_children(self, path: str) -> None:
        body = self._lists.pop(path, None)
        if body is not None:
            self._lists_bytes -= _list_cost(path, body)

    def _changed_names(self, path: str) -> dict[str, int]:
        """Return the children of `path` that were created or deleted above T, each with the zxid of
        that change, negated for a deletion."""
        changed: dict[str, int] = {}
        for bucket in self._buckets:
            changed.update(bucket.names.get(path, ()))
        changed.update(self._bucket.names.get(path, ()))
        return changed

    def listing(self, path: str, slice_names: int) -> Iterator[list[str]]:
        """Yield the names of a node's children in slices, as they were at the first step.

        The view may change between the slices. The caller must be counted in `holds` until the
        end."""
        changed = self._changed_names(path)
        reader = self.reader
        after = ""
        while True:
            names, more = reader.children(path, after, slice_names)
            after = names[-1] if more else ""
            if changed:
                names = [name for name in names if changed.get(name, 1) > 0]
                for name in names:
                    changed.pop(name, None)
            yield names
            if not more:
                break
        # The remaining names were created or deleted since T.
        yield [name for name, zxid in changed.items() if zxid > 0]

    def page(self, path: str, after: str, limit: int) -> tuple[list[str], bool]:
        """Return at most `limit` names of children after `after`, in the order of their UTF-8
        bytes, and whether there are more."""
        changed = self._changed_names(path)
        created = sorted(name for name, zxid in changed.items() if zxid > 0 and name > after)
        read: list[str] = []
        more = True
        last = after
        while more and len(read) <= limit:
            names, more = self.reader.children(path, last, limit + 1)
            last = names[-1] if names else last
            read += [name for name in names if name not in changed]
        if more:  # names beyond the last one read may still have unread names before them
            created = [name for name in created if name <= last]
        merged = sorted(read + created)
        return merged[:limit], more or len(merged) > limit

    def descendants(self, path: str, slice_names: int) -> Iterator[int]:
        """Yield numbers whose sum is the number of nodes below `path`, as it was at the first step.
        The caller must be counted in `holds` until the end."""
        reader = self.reader
        below = "/" if path == "/" else path + "/"
        latest = {
            (parent if parent != "/" else "") + "/" + name: zxid > 0
            for bucket in (*self._buckets, self._bucket)
            for parent, names in bucket.names.items()
            if parent == path or parent.startswith(below)
            for name, zxid in names.items()
        }
        changed = list(latest.items())
        place: tuple[str, str] | None = None
        while True:
            count, place = reader.count_below(path, place, COUNT_AT_ONCE)
            yield count
            if place is None:
                break
        for start in range(0, len(changed), slice_names):
            some = changed[start : start + slice_names]
            yield sum(there - (reader.node(child) is not None) for child, there in some)

    def ephemerals(self, owner: int) -> set[str]:
        """Return the paths of a session's ephemeral znodes."""
        paths = set(self.reader.ephemerals_for_client(owner))
        for path, zxid in self._owned.get(owner, {}).items():
            if zxid > 0:
                paths.add(path)
            else:
                paths.discard(path)
        return paths

    def may_own_ephemerals(self, owner: int) -> bool:
        """Return whether a session has ephemeral znodes. True if damage prevents the answer."""
        try:
            return bool(self.ephemerals(owner))
        except RowDamaged:
            return True

    # -- changing ------------------------------------------------------------------------------

    def install(self, zxid: int, effect: tuple[Any, ...]) -> None:
        """Apply one effect of the transaction `zxid` to the view."""
        kind: int = effect[0]
        if kind >= SESSION:
            return
        path: str = effect[1]
        node = self._changed.get(path)
        if node is None:
            node = self._changed[path] = self._node_to_change(path, kind)
            self._turns.append(path)
        elif node.prepared:
            self._cache.drop_replies(path, node.prepared)
            node.prepared = 0
        node.zxid = zxid
        if zxid >= self._bucket_end:
            self._next_bucket(zxid)
        if kind == CHANGED or kind == QUOTA:  # noqa: SIM109  faster
            node.stat = effect[2]
            node.data = effect[3]
        elif kind == STAT:
            node.stat = effect[2]
        elif kind == CREATED:
            node.stat, node.data, node.acl = effect[2], effect[3], effect[4]
            self._child_changed(path, zxid)
            if owner(node.stat):
                self._owner_changed(zxid, owner(node.stat), path, zxid)
        elif kind == ACL:
            node.stat = effect[2]
            node.acl = effect[3]
        else:
            node.stat, node.data, node.acl = b"", None, None
            self._child_changed(path, -zxid)
            if effect[2]:
                self._owner_changed(zxid, effect[2], path, -zxid)
        bucket = self._bucket
        bucket.last = zxid
        self._count(path, node, bucket)
        if bucket.bytes >= BUCKET_BYTES:
            self._bucket_end = zxid + 1
        self._make_room(EVICTED_A_CHANGE)

    def _count(self, path: str, node: Node, bucket: Bucket) -> None:
        """Recount the memory of a changed node, as a part of this bucket."""
        self._uncount(node)
        node.bucket = bucket
        cost = node.cost = PINNED_COST + len(path) + payload(node)
        self._changed_bytes += cost
        if bucket.bytes >= 0:
            bucket.bytes += cost
            self.pinned_bytes += cost

    def _uncount(self, node: Node) -> None:
        """Take the memory of a changed node out of all counts."""
        bucket = node.bucket
        if bucket is not None and bucket.bytes >= 0:
            bucket.bytes -= node.cost
            self.pinned_bytes -= node.cost
        self._changed_bytes -= node.cost
        node.bucket, node.cost = None, 0

    def _forget(self, path: str, node: Node) -> None:
        del self._changed[path]
        self._uncount(node)

    def _node_to_change(self, path: str, kind: int) -> Node:
        """Return the node object for a path that enters the table of changed nodes, and remove
        everything about that path from the cache."""
        cached: Node | None = self._cache.drop(path)
        if kind == CREATED:  # there were no replies about it
            return Node(b"", UNKNOWN, UNKNOWN, 0)
        if cached is not None and cached is not ABSENT:
            if cached.prepared:
                self._cache.drop_replies(path, cached.prepared)
                cached.prepared = 0
            return cached
        reply = self._cache.drop_replies(path, NOT_LISTED)
        if reply is None or not is_leaf(reply[-STAT_BYTES:]):
            self._cache.drop_replies(path, ALL_REPLIES & ~NOT_LISTED)
        if reply is not None:
            data = UNKNOWN if kind == CHANGED else node_of(reply).data
            return Node(b"", data, None, 0)
        return Node(b"", UNKNOWN, UNKNOWN, 0)

    def limit_cache(self, most_bytes: int) -> None:
        """Keep the cache below this size from now on. An eighth of the budget is always allowed."""
        self._cache_max = most_bytes
        self._make_room(0)

    def _make_room(self, most: int) -> None:
        """Limit the cache to the unpinned part of the budget, and evict at most `most` entries."""
        cache = self._cache
        free = min(self._budget - self.pinned_bytes, self._cache_max)
        settled = min(self._changed_bytes - self.pinned_bytes, self._settled_max)
        cache.limit = max(free, self._budget // CACHE_SHARE) - settled
        if cache.bytes > cache.limit:
            cache.shrink(most)

    def _next_bucket(self, zxid: int) -> None:
        if self._bucket.last:
            self._buckets.append(self._bucket)
            self._bucket = Bucket()
        self._bucket_end = zxid + BUCKET_TXNS

    def _child_changed(self, path: str, mark: int) -> None:
        slash = path.rfind("/")
        parent, name = path[:slash] or "/", path[slash + 1 :]
        changed = self._bucket.names
        names = changed.get(parent)
        if names is None:
            names = changed[parent] = {}
        names[name] = mark
        if parent in self._lists:
            self._forget_children(parent)

    def _owner_changed(self, zxid: int, session: int, path: str, mark: int) -> None:
        self._owned.setdefault(session, {})[path] = mark
        self._owned_pins.append((zxid, session, path))

    def advance(self) -> bool:
        """Move to the newest version of the tree on disk, unless it is beyond the applied zxid.
        Return whether the view has moved.

        The changes that this version holds stay pinned until `unpin`. Another generation is not a
        later state of the same tree, and needs a `restart`."""
        if self.holds:
            return False
        reader = self._open_reader()
        if reader.zxid > self.applied or reader.generation != self.reader.generation:
            reader.close()
            return False
        self.reader.close()
        self.reader = reader
        if self._bucket.last and self.applied <= reader.zxid:
            self._next_bucket(self.applied + 1)
        return True

    def unpin(self, limit: int = UNPIN_AT_ONCE) -> bool:
        """Unpin about `limit` of the changes that the reader now holds. Their nodes go into the
        cache, unless they are known only in part. Return True if the caller must call again."""
        zxid, buckets = self.reader.zxid, self._buckets
        limit += limit * (self._changed_bytes >> 20) // 4
        while buckets and buckets[0].last <= zxid and limit > 0:
            bucket: Bucket = buckets.popleft()
            self.pinned_bytes -= bucket.bytes
            bucket.bytes = -1
            limit -= sum([len(names) for names in bucket.names.values()]) // NAMES_A_PATH
            bucket.names = {}
        limit = self._settle(limit)
        return _drop_marks(self._owned, self._owned_pins, zxid, max(limit, 0)) == 0

    def _settle(self, limit: int) -> int:
        """Move unpinned nodes from the table of changed nodes into the cache, while they exceed
        their share. Examine at most `limit` nodes, and return the unused part of `limit`."""
        while self._changed_bytes - self.pinned_bytes > self._settled_max and limit > 0:
            limit -= 1
            path: str = self._turns.popleft()
            node = self._changed[path]
            if node.zxid > self.reader.zxid:
                self._turns.append(path)
            else:
                self._forget(path, node)
                self._make_room(0)
                self._release(path, node)
        self._make_room(0)
        return limit

    def _release(self, path: str, node: Node) -> None:
        """Put a node that was pinned into the cache, unless it is deleted or cached already."""
        if node.stat and node.data is not UNKNOWN and node.acl is not UNKNOWN:
            if (
                node.prepared & PREPARED_DATA
                and is_leaf(node.stat)
                and self._cache.get(GET_DATA + path_record(path)) is not None
            ):
                return
            if (
                self._cache.is_table_full()  # a reply can be packed
                and payload(node) < REPLY_MAX
                and node.acl is None
                and self._prepares
                and is_leaf(node.stat)
                and path.isascii()
            ):
                self._keep_reply(path, b"", node.data, node.stat)
                return
            node.zxid = 0
            self._cache.add(path, node)

    def restart(self, reader: TreeOnDisk) -> None:
        """Start again from another reader, with nothing pinned or cached."""
        if not self.holds:  # otherwise the last long read frees the old reader
            self.reader.close()
        self.reader = reader
        self.applied = reader.zxid
        self._changed = {}
        self._turns.clear()
        self._cache.clear()
        self._cache.limit = self._budget
        self.pinned_bytes = self._changed_bytes = self._lists_bytes = 0
        self._bucket, self._bucket_end = Bucket(), 0
        self._buckets.clear()
        self._owned_pins.clear()
        self._owned.clear()
        self._lists.clear()


def _list_cost(path: str, names: bytes) -> int:
    """Return the bytes of memory that a cached listing takes."""
    return LIST_COST + len(path) + len(names)


def _drop_marks(
    marks: dict[int, dict[str, int]], pins: deque[tuple[int, int, str]], zxid: int, limit: int
) -> int:
    """Remove at most `limit` entries of `TreeView._owned` that are not newer than `zxid`. Return
    the unused part of `limit`."""
    while limit and pins and pins[0][0] <= zxid:
        limit -= 1
        at, key, name = pins.popleft()
        inner = marks.get(key)
        if inner is not None and abs(inner.get(name, 0)) == at:
            del inner[name]
            if not inner:
                del marks[key]
    return limit
