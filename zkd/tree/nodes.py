"""The peer's znodes in memory: unwritten changes and a bounded cache over the tree file ("base").

One table holds all nodes, so a write needs one lookup. A node whose last change is not in the base
is pinned: it is never evicted. It becomes clean, without being visited, when a newer base includes
that change (`rebase`); pinned memory is therefore counted by spans of transactions. Clean nodes and
absent nodes (an empty `stat`) are a cache, evicted first in, first out, with a second chance.

Nodes are changed in place. Between `begin` and `commit`, a journal allows `rollback`.
"""

from __future__ import annotations

from collections import deque
from typing import Any, Final

from zkd.tree.base import Base
from zkd.tree.digest import path_data_crc, stat_digest
from zkd.tree.ephemeral import NORMAL, kind
from zkd.tree.paths import ROOT, SYSTEM_PREFIX
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import num_children, owner

NODE_COST: Final = 420
"""The bytes of memory per cached node, without its path and ACL; measured on CPython 3.11."""

_SPAN_TXNS: Final = 128
_SPAN_BYTES: Final = 128 << 10
"""Memory is freed by groups of transactions; a group ends at this many bytes of changed nodes."""
_EVICTIONS_PER_NODE: Final = 8
"""The maximum number of nodes that are considered for eviction when one node is added."""
_RELEASED_AT_ONCE: Final = 32


class _Missing:
    pass


_MISSING: Final = _Missing()


class _Span:
    """Consecutive transactions whose changed nodes are counted together, so that the nodes' memory
    can be marked as evictable in one step when the tree file has the changes."""

    __slots__ = ("bytes", "last", "owned")

    def __init__(self) -> None:
        self.last = 0
        """The zxid of the last transaction in this group; 0 while the group still grows."""
        self.bytes = 0
        """The bytes of the nodes last changed by these transactions; -1 once they are evictable."""
        self.owned: list[tuple[str, int]] = []
        """(path, ephemeralOwner) of the group's new ephemerals, containers and TTL nodes."""


class PNode:
    """A znode as the peer keeps it in memory: everything but the data.

    `born` and `zxid` are the zxids of its creation and last change, or 0 if loaded from disk.
    `pcrc` is the CRC-32 of its path and data, or None if the node has no digest. `top` is a name
    after which no child's name sorts, or None if unknown.
    """

    __slots__ = ("acl", "born", "cost", "digest", "pcrc", "span", "stat", "top", "used", "zxid")

    def __init__(self, stat: bytes, acl: bytes | None, pcrc: int | None, digest: int) -> None:
        self.stat = stat
        self.acl = acl
        self.pcrc = pcrc
        self.digest = digest
        self.zxid = self.born = 0
        self.top: str | None = None
        self.cost = 0
        """The bytes of memory that are counted for the node; 0 while it is not cached."""
        self.span: _Span | None = None
        """The group of transactions that last changed the node, and that counts its memory."""
        self.used = False
        """Whether the node was looked up since it was last considered for eviction."""


class _SavedNode:
    """A node's fields before a change that may have to be undone."""

    __slots__ = ("acl", "born", "digest", "node", "path", "pcrc", "stat", "top", "zxid")

    def __init__(self, path: str, node: PNode) -> None:
        self.path, self.node = path, node
        self.stat, self.acl, self.pcrc, self.digest = node.stat, node.acl, node.pcrc, node.digest
        self.zxid, self.born, self.top = node.zxid, node.born, node.top

    def restore(self) -> None:
        node = self.node
        node.stat, node.acl, node.pcrc, node.digest = self.stat, self.acl, self.pcrc, self.digest
        node.zxid, node.born, node.top = self.zxid, self.born, self.top


class _Gap:
    """A range of paths that the tree file lacks, below the parent of a run of creates. The run's
    second lookup also finds the next sibling, so that ascending names need no more lookups."""

    def __init__(self, parent_path: str) -> None:
        self.parent_path = parent_path
        self._lookups = 0
        self._after = self._before = ""

    def covers(self, path: str) -> bool:
        return self._after < path < self._before

    def note_absent(self, path: str, base: Base) -> None:
        self._lookups += 1
        if self._lookups == 2:
            prefix, _, name = path.rpartition("/")
            names, _ = base.children(self.parent_path, name, 1)
            self._after = path
            self._before = f"{prefix}/{names[0]}" if names else f"{prefix}0"


def _absent() -> PNode:
    return PNode(b"", None, None, 0)


def _memory_of(path: str, node: PNode) -> int:
    """Estimate the bytes of memory that a node takes."""
    return NODE_COST + len(path) + (len(node.acl) if node.acl is not None else 0)


class NodeStore:
    """The znodes by path: changed and cached ones in memory, the rest in the tree file (`base`)."""

    def __init__(self, base: Base, cache_bytes: int, settings: TreeSettings) -> None:
        """`cache_bytes` limits the memory for nodes, except changes not yet in the tree file."""
        self.base = base
        self._settings = settings
        self.floor = base.zxid
        """The last zxid in the tree file. Nodes changed after that zxid cannot be evicted."""
        self.pinned_bytes = 0
        self._nodes: dict[str, PNode] = {}
        self._bytes = 0
        """The estimated bytes of all nodes in memory."""
        self._cache_bytes = cache_bytes
        self._turns: deque[str] = deque()
        """The paths of all nodes in memory, in the order in which eviction considers them."""
        self._zxid = base.zxid
        """The zxid of the last transaction whose changes are complete."""
        self._span = _Span()
        self._span_end = 0
        self._spans: deque[_Span] = deque()
        """The completed groups of transactions whose memory is not released yet, oldest first."""

        self._digested = settings.digest_enabled
        self._ephemerals: dict[int, dict[str, None]] = {}
        """By session, the paths of the ephemerals that are not in the tree file yet."""
        self._specials: dict[str, int] = {}
        """By path, the ephemeralOwner of the containers and TTL nodes not in the tree file yet."""
        self.lists_children = settings.clickhouse_extensions
        """Whether `possible_children` can be used. Each create must then call `add_child`."""
        self._created: dict[str, dict[str, None]] = {}
        """By parent, the paths created since the last `rebase`, even if they are deleted again."""
        self._created_before: deque[tuple[int, dict[str, dict[str, None]]]] = deque()
        """The earlier values of `_created` that the tree file lacks, each with its last zxid."""
        self._gap: _Gap | None = None
        self._journal: list[_SavedNode] | None = None
        self._saved_entries: list[tuple[dict[str, Any], str, Any]] = []

    # ---- looking up

    def get(self, path: str) -> PNode | None:
        """Return the node at `path`, or None. Later transactions change the object in place."""
        node = self._nodes.get(path)
        if node is None:
            node = self._load(path)
            self._keep(path, node)
        else:
            node.used = True
        return node if len(node.stat) else None

    def exists_below(self, parent: PNode, parent_path: str, path: str) -> bool:
        """Return whether `parent` has the child `path`, reading the tree file only if necessary.
        Absence is not cached, because the node is about to be created."""
        if num_children(parent.stat) == 0:
            return False
        if self._is_above_top(parent, parent_path, path):
            return False
        node = self._nodes.get(path)
        if node is None:
            if parent.born > self.floor:
                return False  # base does not know the parent
            gap = self._gap
            if gap is None or gap.parent_path != parent_path:
                gap = self._gap = _Gap(parent_path)
            elif gap.covers(path):
                return False
            node = self._load(path)
            if node.stat:
                self._keep(path, node)
            else:
                gap.note_absent(path, self.base)
        return bool(node.stat)

    def add_child(self, parent_path: str, path: str) -> None:
        if parent_path not in self._created:
            self.save_entry(self._created, parent_path)
            self._created[parent_path] = {}
        paths = self._created[parent_path]
        self.save_entry(paths, path)
        paths[path] = None

    def possible_children(self, path: str, most: int) -> set[str] | None:
        """Return the paths of all children of a node below the root, and of some deleted children.
        Return None instead of more than `most` paths."""
        paths: set[str] = set()
        for created in (self._created, *[earlier for _, earlier in self._created_before]):
            paths.update(created.get(path, ()))
        after, more = "", True
        while more and len(paths) <= most:
            names, more = self.base.children(path, after)
            paths.update([f"{path}/{name}" for name in names])
            after = names[-1] if more else ""
        return paths if len(paths) <= most else None

    def is_in_memory(self, path: str) -> bool:
        """Return whether `get` needs no read of the tree file."""
        return path in self._nodes

    def in_table(self, path: str) -> PNode:
        """Return a node that must be in memory, such as one that has just been changed."""
        return self._nodes[path]

    def changed(self) -> dict[str, PNode]:
        """Return the nodes whose last change is not in the tree file, deleted ones included."""
        return {path: node for path, node in self._nodes.items() if node.zxid > self.floor}

    def _is_above_top(self, parent: PNode, parent_path: str, path: str) -> bool:
        """Return whether the name in `path` is known to sort after all of the parent's children, as
        a sequential name does. Such a node cannot exist."""
        if parent.top is None:
            if parent.zxid > self.floor:  # it may have children that base does not know yet
                return False
            parent.top = self.base.last_child(parent_path)
        return path[path.rfind("/") + 1 :] > parent.top

    def _load(self, path: str) -> PNode:
        if path[:1] != "/" or (path[-1] == "/" and path != ROOT):
            return _absent()
        stored = self.base.node(path)
        if stored is None:
            return _absent()
        data, stat, acl = stored
        if not self._digested or path.startswith(SYSTEM_PREFIX):
            return PNode(stat, acl, None, 0)
        pcrc = path_data_crc(path, data)
        return PNode(stat, acl, pcrc, stat_digest(stat, pcrc))

    # ---- the table

    def _keep(self, path: str, node: PNode) -> None:
        """Keep a node in memory, after evicting others to make room."""
        cost = _memory_of(path, node)
        self._evict(_EVICTIONS_PER_NODE, cost)
        before = self._nodes.get(path)
        if before is None:
            self._turns.append(path)
        else:
            self._uncount(before)
        self._nodes[path] = node
        node.cost = cost
        self._bytes += cost

    def _uncount(self, node: PNode) -> None:
        self._unpin(node)
        self._bytes -= node.cost
        node.cost = 0

    def _evict(self, limit: int, room: int) -> bool:
        """Try up to `limit` nodes for eviction; return True if `room` bytes are still not free."""
        while self.cached_bytes > max(self._cache_bytes - room, 0):
            if limit == 0:
                return True
            limit -= 1
            path: str = self._turns.popleft()
            node = self._nodes[path]
            if node.used or node.zxid > self.floor:
                node.used = False
                self._turns.append(path)
            else:
                del self._nodes[path]
                self._uncount(node)
        return False

    @property
    def cached_bytes(self) -> int:
        """The estimated bytes of the nodes in memory that can be evicted."""
        return self._bytes - self.pinned_bytes

    # ---- by owner

    def ephemerals(self, session: int, stored: list[str]) -> list[str]:
        """Return the sorted paths of a session's ephemerals, given those that the tree file has."""
        own, recent = self._nodes, self._ephemerals.get(session)
        paths: list[str] = []
        for path in stored:
            if recent is None or path not in recent:
                node = own.get(path)
                if node is None or (node.stat and owner(node.stat) == session):
                    paths.append(path)
        if recent is not None:
            paths.extend(recent)
        paths.sort()  # they are mostly in order, which a set would lose
        return paths

    def specials(self) -> list[tuple[str, int]]:
        """Return the path and the stored ephemeralOwner of each container and TTL node."""
        own = self._nodes
        existing = [
            (path, raw)
            for path, raw in self.base.specials()
            if (node := own.get(path)) is None or (node.stat and owner(node.stat) == raw)
        ]
        known = {path for path, _ in existing}
        existing.extend((path, raw) for path, raw in self._specials.items() if path not in known)
        return existing

    def add_owned(self, path: str, raw: int) -> None:
        """Index a new ephemeral, container or TTL node by `raw`, its stored ephemeralOwner."""
        self._span.owned.append((path, raw))
        if kind(raw, self._settings) == NORMAL:
            paths = self._ephemerals.setdefault(raw, {})
            self.save_entry(paths, path)
            paths[path] = None
        else:
            self.save_entry(self._specials, path)
            self._specials[path] = raw

    def remove_owned(self, path: str, raw: int) -> None:
        """Drop an ephemeral, container or TTL node from the memory index: it is gone or on disk."""
        paths: dict[str, Any] | None = self._ephemerals.get(raw)
        if paths is not None and path in paths:
            self.save_entry(paths, path)
            del paths[path]
            if not paths and self._journal is None:
                del self._ephemerals[raw]
        elif path in self._specials:
            self.save_entry(self._specials, path)
            del self._specials[path]

    # ---- pinning

    def vacant(self, path: str) -> PNode:
        """Return an empty PNode that the caller fills in to create the znode at `path`."""
        return self._nodes.get(path) or _absent()

    def touch(self, path: str, node: PNode, zxid: int) -> None:
        """Mark a node as changed by `zxid`, and keep it in memory until the change is on disk."""
        if node.cost == 0:
            self._keep(path, node)
        self._unpin(node)
        cost = _memory_of(path, node)
        self._bytes += cost - node.cost
        node.zxid, node.cost = zxid, cost
        if zxid > self.floor:
            node.span = self._span
            self._span.bytes += cost
            self.pinned_bytes += cost

    def _unpin(self, node: PNode) -> None:
        span = node.span
        if span is not None and span.bytes >= 0:
            span.bytes -= node.cost
            self.pinned_bytes -= node.cost
        node.span = None

    def reached(self, zxid: int) -> None:
        """Record that all changes of the transaction `zxid` have been made."""
        self._zxid, self._gap = zxid, None
        if zxid >= self._span_end or self._span.bytes >= _SPAN_BYTES:
            self._end_span()
            if self._spans[0].last <= self.floor:
                self.release(_SPAN_TXNS)

    def _end_span(self) -> None:
        self._span.last = self._zxid
        self._spans.append(self._span)
        self._span = _Span()
        self._span_end = self._zxid + _SPAN_TXNS

    def rebase(self, base: Base) -> None:
        """Switch to a newer view of the tree file, so that the changes in that view can leave
        memory. Only a few nodes are freed at once; later transactions and `release` free more."""
        self.base, self._gap = base, None
        self.floor = base.zxid
        if self._created:
            self._created_before.append((self._zxid, self._created))
            self._created = {}
        while self._created_before and self._created_before[0][0] <= self.floor:
            self._created_before.popleft()
        if self._zxid <= self.floor:
            self._end_span()
        self.release()

    def release(self, paths: int = _RELEASED_AT_ONCE) -> bool:
        """Free about `paths` nodes that are on disk and exceed the cache; True if work remains."""
        while not self._evict(paths, 0):
            if not self._spans or self._spans[0].last > self.floor:
                return False
            span: _Span = self._spans[0]
            while span.owned and paths:
                paths -= 1
                path, raw = span.owned.pop()
                node = self._nodes.get(path)
                if node is None or node.born <= self.floor:
                    self.remove_owned(path, raw)
            if span.owned:
                break
            self._spans.popleft()
            self.pinned_bytes -= span.bytes
            span.bytes = -1
        return True

    # ---- undoing

    def begin(self) -> None:
        """Begin to record changes for `rollback`."""
        self._journal = []

    def commit(self) -> None:
        """Keep the changes since `begin`."""
        self._journal = None
        self._saved_entries.clear()

    def rollback(self) -> None:
        """Undo the changes since `begin`."""
        journal, self._journal = self._journal or [], None
        while journal:
            before = journal.pop()
            before.restore()
            self.touch(before.path, before.node, before.zxid)
        while self._saved_entries:
            mapping, key, value = self._saved_entries.pop()
            if value is _MISSING:
                mapping.pop(key, None)
            else:
                mapping[key] = value

    def save(self, path: str, node: PNode) -> None:
        """Record a node for `rollback`. Call this before each change of the node."""
        if self._journal is not None:
            self._journal.append(_SavedNode(path, node))

    def save_entry(self, mapping: dict[str, Any], key: str) -> None:
        """Record `mapping[key]` for `rollback`. Call this before each change of the entry."""
        if self._journal is not None:
            self._saved_entries.append((mapping, key, mapping.get(key, _MISSING)))
