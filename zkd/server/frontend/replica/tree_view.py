"""A front-end's view of the tree: the tree file, plus the later changes, which are in memory.

A znode whose last change is not yet in the tree file is *pinned*: it must stay in memory. Once the
file has the change, the znode is *settled*: it stays among the changed znodes for a while, because
it is likely to change again. Other znodes, and missing paths, are cached (cache.py) while there is
room. Changed znodes, the cache and the listings (listings.py) share one memory budget. A znode that
no client has read never enters the cache, so its changes do not search the cache either.

If only the stat of an uncached znode changes, its data and ACL are UNKNOWN, and are read from the
tree file when they are needed.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final, Protocol

from librt.strings import BytesWriter

from zkd.base.jute.codec import int_at
from zkd.server.frontend.connections.replies import NULL, data_reply
from zkd.server.frontend.replica.cache import (
    ABSENT,
    ALL_REPLIES,
    GET_DATA,
    Bucket,
    Cache,
    Node,
    path_record,
    payload,
)
from zkd.server.frontend.replica.listings import Listings
from zkd.server.frontend.replica.packed import REPLY_MAX
from zkd.server.frontend.replica.sorted_names import SortedNames, Vector
from zkd.storage.errors import RowDamaged
from zkd.storage.treefile.writer import configuration_stat
from zkd.tree import effects as fx
from zkd.tree.paths import CONFIG, SiblingRun
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import CVERSION, STAT_BYTES, client_stat, data_length, num_children, owner

if TYPE_CHECKING:
    from mypy_extensions import i64

UNKNOWN: Final = b"not known"
"""The placeholder for a changed znode's data or ACL that has not been read from the tree file."""
PINNED_COST: Final = 600
"""The approximate bytes of memory that a changed znode takes beside its path, data and ACL."""
BUCKET_TXNS: Final = 512
"""The maximum number of consecutive transactions whose in-memory changes are freed together."""
BUCKET_BYTES: Final = 1 << 20
"""The bytes of in-memory changes at which a group that is freed together (`Bucket`) is closed."""
UNPIN_AT_ONCE: Final = 32
"""The base number of changed znodes examined in one step of freeing those now in the tree file."""
SETTLED_A_READ: Final = 1024
"""The maximum number of changed znodes that a read checks for eviction after loading znode data."""
NAMES_A_PATH: Final = 16
"""For sizing a step of freeing memory: this many child names count as one changed znode."""
COUNT_AT_ONCE: Final = 10_000
"""The maximum number of descendants counted in the tree file in one step of a long read."""
EVICTED_A_CHANGE: Final = 8
"""The maximum number of cache entries that are evicted to make room for one change of a znode."""
EVICTED_A_READ: Final = 1 << 30
"""A read evicts as many cache entries as its listing needs."""
PREPARED_DATA: Final = 1 << 4
"""The bit in `Node.prepared` that says that the znode's getData reply may be cached."""
NOT_LISTED: Final = 1 << 3 | PREPARED_DATA
"""The bits in `Node.prepared` for replies that list no children: exists and getData."""
SAMPLED_NAMES: Final = 4
NAME_BYTES: Final = 64
"""The least size of a name in the estimate of a listing."""
MANY_CHANGES: Final = 5000
"""A read that examines more unflushed changes than this makes the front-end ask for a flush."""
READ_SLOTS: Final = 1 << 19
"""The size of the table of paths that were read. As it fills, more changes search the cache."""
CACHE_SHARE: Final = 8
"""The cache keeps at least 1/CACHE_SHARE of the memory that it shares with changed znodes."""
LISTINGS_SHARE: Final = 4
"""Listings may use 1/LISTINGS_SHARE of the memory, and half of what changed znodes leave of it."""
SETTLED_SHARE: Final = 16
"""Changed znodes that are already in the tree file may use 1/SETTLED_SHARE of the cache memory."""

Row = tuple[bytes | None, bytes, bytes | None]
"""A znode's data, stat and ACL."""


class TreeOnDisk(Protocol):
    """The interface of the tree file's `TreeReader`, as far as `TreeView` uses it."""

    zxid: int
    generation: int

    def node(self, path: str) -> tuple[bytes | None, bytes, bytes | None] | None: ...
    def stat(self, path: str) -> bytes: ...
    def children(self, path: str, after: str = "", limit: int = 0) -> tuple[list[str], bool]: ...
    def ephemerals_for_client(self, owner: int) -> list[str]: ...
    def count_below(
        self, path: str, after: tuple[str, str] | None = None, limit: int = 0
    ) -> tuple[int, tuple[str, str] | None]: ...
    def close(self) -> None: ...


def is_leaf(stat: bytes) -> bool:
    """Return whether a znode has never had children. `stat` may be in the stored or the client's
    encoding, which are interchangeable for such a znode."""
    return len(stat) > 0 and int_at(stat, CVERSION) == 0 and num_children(stat) == 0


def node_of(reply: bytes) -> Node:
    """Build a `Node` from the getData reply of a world-readable znode that never had children."""
    data = None if reply[:4] == NULL else reply[4:-STAT_BYTES]
    return Node(reply[-STAT_BYTES:], data, None, 0)


class TreeView:
    """The tree at the applied zxid: the tree file plus later changes in memory. Not thread-safe."""

    def __init__(
        self,
        reader: TreeOnDisk,
        open_reader: Callable[[], TreeOnDisk],
        cache: Cache,
        settings: TreeSettings,
        *,
        prepares: bool = True,
        keeps_listings: bool = True,
    ) -> None:
        """Start at the zxid of `reader`. `cache.limit` becomes the budget for cached and changed
        znodes together. With `prepares`, znodes may be cached as getData replies."""
        self._open_reader = open_reader
        self.reader = reader
        self.applied = self.reader.zxid
        self.holds: list[TreeOnDisk] = []
        """The reader of each multi-step read in progress."""
        self._cache = cache
        self._budget = cache.limit
        self._cache_min = cache.limit // CACHE_SHARE
        self._cache_max = cache.limit
        self._listings_max = cache.limit // LISTINGS_SHARE if keeps_listings else 0
        self._settled_max = cache.limit // SETTLED_SHARE
        self._settings = settings
        self._prepares = prepares
        self._changed: dict[str, Node] = {}
        """The recently changed znodes by path, including all changes not yet in the tree file."""
        self._changed_bytes = 0
        self._turns: deque[str] = deque()
        """The paths of all changed znodes, in the order in which they are examined for eviction."""
        self._bucket = Bucket()
        self._bucket_end = 0
        self._buckets: deque[Bucket] = deque()
        """The closed groups of in-memory changes, oldest first. Each is freed as a whole."""
        self.pinned_bytes = 0
        self._configuration: tuple[bytes, int, int] | None = None
        """The text, version and time (ms) of /zookeeper/config. A newer one on disk prevails."""
        self.hits = 0
        self.misses = 0
        self._owned: dict[int, dict[str, int]] = {}
        """The ephemerals created or deleted after the tree file's zxid, by session and path: the
        zxid of the change, negated for a deletion."""
        self._owned_pins: deque[tuple[int, int, str]] = deque()
        self.listings = Listings()
        self.listings.limit = self._listings_max
        self._listed: dict[str, dict[str, int]] = {}
        """`_changed_names` of the parents that were listed since the tree file last changed."""
        self.needs_flush = False
        """Whether a read has had to examine many changes that the tree file lacks."""
        self._read_paths = BytesWriter()
        """By the hash of a path: 1 if a client has read such a path."""
        self._read_paths.write(bytes(READ_SLOTS))
        self._siblings = SiblingRun()

    @property
    def cache_bytes(self) -> int:
        """The estimated bytes of cached data, without the changes that the tree file lacks."""
        return self._cache.bytes + self.listings.bytes + self._changed_bytes - self.pinned_bytes

    # -- reading -------------------------------------------------------------------------------

    def get(self, path: str) -> Node | None:
        """Return the node at `path` with its data and ACL, or None if it does not exist."""
        entry = self.find(path)
        if isinstance(entry, bytes):
            return node_of(entry)
        return entry if entry.stat else None

    def find(self, path: str, request: bytes = b"") -> bytes | Node:
        """Return the znode at `path` as a `Node`, whose `stat` is empty if the znode is missing, or
        as the body of its getData reply if it is cached in that form. `request` is the encoded
        getData without a watch that asks for `path`, if any; a full cache may not keep its reply.
        """
        self._read_paths[_read_slot(path)] = 1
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
            reply: bytes | None = cache.get(request or GET_DATA + path_record(path))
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
            if request and not cache.admits(len(request) + data_length(stat)):
                return data_reply(data, client_stat(stat, self._settings))
            return self._keep_reply(path, request, data, stat)
        node = Node(stat, data, acl, 0)
        node.prepared = ALL_REPLIES  # replies may have outlasted an earlier entry of the node
        cache.add(path, node)
        return node

    def is_in_memory(self, path: str, with_names: bool) -> bool:
        """Return whether a znode, and perhaps its children's names, need no read of the file."""
        node: Node | None = self._changed.get(path)
        if node is None:
            node = self._cache.peek(path)
        if node is None:
            reply: bytes | None = self._cache.peek(GET_DATA + path_record(path))
            return reply is not None and is_leaf(reply[-STAT_BYTES:])
        if node.data is UNKNOWN or node.acl is UNKNOWN:
            return False
        if with_names and len(node.stat) > 0 and num_children(node.stat) > 0:
            return self.listings.has(path)
        return True

    def _keep_reply(self, path: str, request: bytes, data: bytes | None, stat: bytes) -> bytes:
        """Encode, cache and return the getData reply for a childless, world-readable znode."""
        reply = data_reply(data, client_stat(stat, self._settings))
        self._cache.keep(request or GET_DATA + path_record(path), reply)
        return reply

    def _read(self, path: str) -> tuple[bytes | None, bytes, bytes | None] | None:
        """Read a znode's data, stat and ACL from the tree file; None if it is not there."""
        row = self.reader.node(path)
        if path != CONFIG or row is None:
            return row
        data, stat = self._configured(row[0], row[1])
        return data, stat, row[2]

    def _configured(self, data: bytes | None, stat: bytes) -> tuple[bytes | None, bytes]:
        """Return the data and stat of /zookeeper/config, given those from the tree file or from a
        transaction. Both can be older than the configuration."""
        if self._configuration is None:
            return data, stat
        text, version, time_ms = self._configuration
        if int.from_bytes(stat[8:16], "big", signed=True) >= version:
            return data, stat
        return text, configuration_stat(stat, version, time_ms, len(text))

    def configure(self, text: bytes, version: int, time_ms: int) -> None:
        """Set the content of /zookeeper/config, which an ensemble changes without a transaction."""
        self._configuration = text, version, time_ms
        node = self._changed.get(CONFIG)
        if node is not None and node.zxid <= self.reader.zxid:
            self._turns.remove(CONFIG)
            self._forget(CONFIG, node)
        elif node is not None and node.bucket is not None:
            node.data, node.stat = self._configured(node.data, node.stat)
            self._count(CONFIG, node, node.bucket)
        self._cache.drop(CONFIG)
        self._cache.drop_replies(CONFIG)

    def _complete(self, path: str, node: Node) -> None:
        """Read a changed znode's missing data or ACL from the tree file, and count its memory."""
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

    def stat(self, path: str) -> bytes:
        """Return a znode's raw stat, which is empty if it is missing. The cache is not used."""
        node = self._changed.get(path)
        return self.reader.stat(path) if node is None else node.stat

    def data_bytes(self, path: str) -> int:
        """Return the length of a znode's data without loading the data."""
        stat = self.stat(path)
        return data_length(stat) if stat else 0

    def listing_bytes(self, path: str, count: int) -> int:
        """Return the size of a cached listing, or estimate it from a few of its `count` names."""
        listing = self.listings.peek(path)
        if listing is not None:
            return 4 + listing.names.size + listing.change_bytes
        names = list(islice(self._changed_names(path), SAMPLED_NAMES))
        if len(names) < min(count, SAMPLED_NAMES):
            names += self.reader.children(path, "", SAMPLED_NAMES)[0]
        return count * max([NAME_BYTES] + [4 + len(name.encode()) for name in names])

    def children(self, path: str, slice_names: int) -> SortedNames:
        """Return the names of a znode's children, however long that takes."""
        listings = self.listings
        before = listings.bytes
        names = listings.get(path)
        if names is None:
            names = listings.build(path, self.listing(path, slice_names))
        if listings.bytes > before:
            self._make_room(EVICTED_A_READ)
        return names

    def children_in_steps(self, path: str, slice_names: int, client: object) -> Iterator[Vector]:
        """Yield [] after each step, and at last the `children` as they were at the first step.
        The `client` of an unfinished iteration must be passed to `Listings.leave`."""
        if not self.listings.has(path):
            release = partial(self.release, self.hold())
            self.listings.begin(path, self.listing(path, slice_names), slice_names, release)
        yield from self.listings.wait(path, client, slice_names)
        self._make_room(EVICTED_A_READ)

    def owned(self, owner: int) -> SortedNames:
        """Return the paths of a session's ephemerals, and keep them as a listing."""
        paths = self.listings.get(owner)
        if paths is None:
            paths = self.listings.build(owner, iter([list(self.ephemerals(owner))]))
        self._make_room(EVICTED_A_READ)
        return paths

    def _changed_names(self, path: str) -> dict[str, int]:
        """Return the children of `path` that were created or deleted after the tree file's zxid,
        each with the zxid of that change, negated for a deletion."""
        if path in self._listed:
            return self._listed[path]
        changed: dict[str, int] = {}
        for bucket in (*self._buckets, self._bucket):
            if path in bucket.names:
                changed.update(bucket.names[path])
        if changed:
            self._listed[path] = changed
        return changed

    def listing(self, path: str, slice_names: int) -> Iterator[list[str]]:
        """Read a znode's child names in slices, as they were when the iteration began. The caller
        must `hold` the tree file's reader while it iterates."""
        current = self._changed_names(path)
        changed = current.copy()
        reader = self.reader
        after = ""
        while True:
            names, more = reader.children(path, after, slice_names)
            after = names[-1] if more else ""
            if changed:
                names = [name for name in names if changed.pop(name, 1) > 0]
            yield names
            if not more:
                break
        # The file lacks the remaining names. Forgetting the deleted ones keeps the listing of a
        # lock or a queue from growing with all children that came and went since the last flush.
        for name, zxid in changed.items():
            if zxid < 0 and current.get(name) == zxid:
                del current[name]
        yield [name for name, zxid in changed.items() if zxid > 0]

    def unflushed(self, prefix: str) -> dict[str, dict[str, Row]]:
        """Return the znodes that may differ from the tree file and whose paths begin with `prefix`,
        by the parts of the path around its last slash. A deleted znode has an empty stat."""
        found: dict[str, dict[str, Row]] = {}
        flushed = self.reader.zxid
        for path, node in self._changed.items():
            if node.zxid > flushed and path.startswith(prefix):
                parent, _, name = path.rpartition("/")
                found.setdefault(parent, {})[name] = (node.data, node.stat, node.acl)
        if CONFIG.startswith(prefix) and (config := self.get(CONFIG)) is not None:
            parent, _, name = CONFIG.rpartition("/")
            found.setdefault(parent, {})[name] = (config.data, config.stat, config.acl)
        return found

    def page(self, path: str, after: str, limit: int) -> tuple[list[str], bool]:
        """Return up to `limit` child names past `after` in UTF-8 order, and whether more exist."""
        changed = self._changed_names(path)
        self.needs_flush |= len(changed) > MANY_CHANGES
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
        """Yield partial counts that add up to the descendants of `path` when the iteration began.
        The caller must `hold` the tree file's reader while it iterates."""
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
        self.needs_flush |= len(changed) > MANY_CHANGES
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
        changed = self._owned.get(owner, {})
        self.needs_flush |= len(changed) > MANY_CHANGES
        for path, zxid in changed.items():
            if zxid > 0:
                paths.add(path)
            else:
                paths.discard(path)
        return paths

    def may_own_ephemerals(self, owner: int) -> bool:
        """Return whether a session has ephemerals; True if a damaged tree file cannot tell."""
        try:
            return bool(self.ephemerals(owner))
        except RowDamaged:
            return True

    # -- changing ------------------------------------------------------------------------------

    def install(self, zxid: int, effect: fx.Effect) -> None:
        """Apply one effect of the transaction `zxid` to the view."""
        kind: int = effect[fx.KIND]
        if kind >= fx.SESSION:
            if kind == fx.CLOSED:
                self.listings.drop(effect[fx.SESSION_ID])
            return
        path: str = effect[fx.PATH]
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
        if kind == fx.CHANGED or kind == fx.QUOTA:  # faster
            node.stat, node.data = effect[fx.NEW_STAT], effect[fx.DATA]
        elif kind == fx.STAT:
            node.stat = effect[fx.NEW_STAT]
            if path == CONFIG:
                node.data, node.stat = self._configured(node.data, node.stat)
        elif kind == fx.CREATED:
            _, _, node.stat, node.data, node.acl = effect
            self._child_changed(path, zxid)
            if owner(node.stat):
                self._owner_changed(zxid, owner(node.stat), path, zxid)
        elif kind == fx.ACL:
            node.stat, node.acl = effect[fx.NEW_STAT], effect[fx.NEW_ACL]
            if path == CONFIG:
                node.data, node.stat = self._configured(node.data, node.stat)
        else:
            node.stat, node.data, node.acl = b"", None, None
            self._child_changed(path, -zxid)
            self.listings.drop(path)
            if effect[fx.OWNER]:
                self._owner_changed(zxid, effect[fx.OWNER], path, -zxid)
        bucket = self._bucket
        bucket.last = zxid
        self._count(path, node, bucket)
        if bucket.bytes >= BUCKET_BYTES:
            self._bucket_end = zxid + 1
        self._make_room(EVICTED_A_CHANGE)

    def _count(self, path: str, node: Node, bucket: Bucket) -> None:
        """Recompute a changed znode's memory; charge it to `bucket`, its group of changes."""
        self._uncount(node)
        node.bucket = bucket
        cost = node.cost = PINNED_COST + len(path) + payload(node)
        self._changed_bytes += cost
        if bucket.bytes >= 0:
            bucket.bytes += cost
            self.pinned_bytes += cost

    def _uncount(self, node: Node) -> None:
        """Subtract a changed znode's memory from the byte counts of its bucket and this view."""
        bucket = node.bucket
        if bucket is not None and bucket.bytes >= 0:
            bucket.bytes -= node.cost
            self.pinned_bytes -= node.cost
        self._changed_bytes -= node.cost
        node.bucket, node.cost = None, 0

    def _forget(self, path: str, node: Node) -> None:
        del self._changed[path]
        self._uncount(node)

    def _may_be_read(self, path: str) -> bool:
        """Return False only if no client has read `path`, so that the cache has nothing of it."""
        return self._read_paths[_read_slot(path)] != 0

    def _node_to_change(self, path: str, kind: int) -> Node:
        """Return a `Node` for a path that is about to change, and drop the path's cache entries."""
        if not self._may_be_read(path):
            return Node(b"", UNKNOWN, UNKNOWN, 0)
        cached: Node | None = self._cache.drop(path)
        if kind == fx.CREATED:  # there were no replies about it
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
            data = UNKNOWN if kind == fx.CHANGED else node_of(reply).data
            return Node(b"", data, None, 0)
        return Node(b"", UNKNOWN, UNKNOWN, 0)

    def limit_cache(self, most_bytes: int) -> None:
        """Limit the cache to `most_bytes`, but to no less than an eighth of the memory budget."""
        self._cache_max = max(most_bytes, self._cache_min)
        self._make_room(0)

    def _make_room(self, most: int) -> None:
        """Divide the memory that changed znodes leave; evict up to `most` entries of the cache."""
        cache, listings = self._cache, self.listings
        free = max(self._budget - self.pinned_bytes, self._cache_min)
        listings.limit = min(min(free, self._cache_max) // 2, self._listings_max)
        if listings.bytes > listings.limit:
            listings.shrink()
        settled = min(self._changed_bytes - self.pinned_bytes, self._settled_max)
        cache.limit = min(free - listings.bytes, self._cache_max) - settled
        if cache.bytes > cache.limit:
            cache.shrink(most)

    def _next_bucket(self, zxid: int) -> None:
        if self._bucket.last:
            self._buckets.append(self._bucket)
            self._bucket = Bucket()
        self._bucket_end = zxid + BUCKET_TXNS

    def _child_changed(self, path: str, mark: int) -> None:
        prefix = self._siblings.parent(path)
        parent, name = prefix or "/", path[len(prefix) + 1 :]
        changed = self._bucket.names
        names = changed.get(parent)
        if names is None:
            names = changed[parent] = {}
        names[name] = mark
        if parent in self._listed:
            self._listed[parent][name] = mark
        self.listings.note(parent, name, mark > 0)

    def _owner_changed(self, zxid: int, session: int, path: str, mark: int) -> None:
        self._owned.setdefault(session, {})[path] = mark
        self._owned_pins.append((zxid, session, path))
        self.listings.note(session, path, mark > 0)

    def advance(self) -> bool:
        """Switch to the tree file's newest version, unless it is beyond the applied zxid or of
        another generation. Return whether it switched; if so, call `unpin` to free memory."""
        reader = self._open_reader()
        if reader.zxid > self.applied or reader.generation != self.reader.generation:
            reader.close()
            return False
        self._switch_to(reader)
        if self._bucket.last and self.applied <= reader.zxid:
            self._next_bucket(self.applied + 1)
        return True

    def _switch_to(self, reader: TreeOnDisk) -> None:
        if self.reader not in self.holds:
            self.reader.close()
        self.reader = reader
        self._listed, self.needs_flush = {}, False

    def hold(self) -> TreeOnDisk:
        """Return the current reader, and keep it open until `release`, even after a switch."""
        self.holds.append(self.reader)
        return self.reader

    def release(self, reader: TreeOnDisk) -> None:
        """End a hold. An old reader closes with its last hold, so that the WAL can be emptied."""
        self.holds.remove(reader)
        if reader is not self.reader and reader not in self.holds:
            reader.close()

    def unpin(self, limit: int = UNPIN_AT_ONCE) -> bool:
        """Do one step of freeing the changed znodes that are now in the tree file. `limit` scales
        the size of the step. Return True if the caller must call again."""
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
        """Move changed znodes that are now in the tree file to the cache, until those left take
        1/SETTLED_SHARE of the memory. Examine up to `limit` znodes; return the unused `limit`."""
        while self._changed_bytes - self.pinned_bytes > self._settled_max and limit > 0:
            limit -= 1
            path: str = self._turns.popleft()
            node = self._changed[path]
            if node.zxid > self.reader.zxid:
                self._turns.append(path)
            else:
                self._forget(path, node)
                self._make_room(0)
                if self._may_be_read(path):
                    self._release(path, node)
        self._make_room(0)
        return limit

    def _release(self, path: str, node: Node) -> None:
        """Cache a changed znode that is now on disk, unless it is deleted or only partly read."""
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
        """Discard all changes and cached entries, and continue at the zxid of `reader`."""
        self._switch_to(reader)
        self.applied = reader.zxid
        self._changed = {}
        self._turns.clear()
        self._cache.clear()
        self._cache.limit = self._budget
        self.pinned_bytes = self._changed_bytes = 0
        self._bucket, self._bucket_end = Bucket(), 0
        self._buckets.clear()
        self._owned_pins.clear()
        self._owned.clear()
        self.listings.clear()


def _read_slot(path: str) -> i64:
    hashed: i64 = hash(path)
    return hashed & READ_SLOTS - 1


def _drop_marks(
    marks: dict[int, dict[str, int]], pins: deque[tuple[int, int, str]], zxid: int, limit: int
) -> int:
    """Forget up to `limit` changes of ephemerals at or before `zxid`; return what is left of
    `limit`. `marks` has the changes by session and path, and `pins` has them in zxid order."""
    while limit and pins and pins[0][0] <= zxid:
        limit -= 1
        at, key, name = pins.popleft()
        inner = marks.get(key)
        if inner is not None and abs(inner.get(name, 0)) == at:
            del inner[name]
            if not inner:
                del marks[key]
    return limit
