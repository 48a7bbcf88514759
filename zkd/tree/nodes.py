"""Nodes in memory: local changes over a base, a bounded cache, and rollback.

    node = own change above base.zxid, else what base holds

One table holds all nodes, so a write needs one look-up. A node whose last change is above the base
is pinned: it is never evicted. When the base has grown past that change (`rebase`), the node is
clean without being touched; the memory of pinned nodes is counted by spans of transactions. Clean
nodes, and the knowledge that a node is absent, are a cache within a budget. They are evicted in the
order in which they came, but a node that was used meanwhile gets another turn.

`PNode`s are changed in place and belong here. One whose `stat` is empty is absent or deleted.
Inside `begin` ... `commit` or `rollback` every change can be undone: a journal holds what was.
"""

from __future__ import annotations

from collections import deque
from typing import Any, Final

from zkd.tree.base import Base
from zkd.tree.digest import path_data_crc, stat_digest, wrapped
from zkd.tree.ephemeral import CONTAINER_OWNER, NORMAL, kind
from zkd.tree.paths import ROOT, SYSTEM_PREFIX
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import data_length, num_children, owner

NODE_COST: Final = 420
"""Bytes of memory that one node takes here, without its path and ACL: measured on CPython 3.11."""

_SPAN_TXNS: Final = 128
_SPAN_BYTES: Final = 128 << 10
"""A span whose nodes take this much, because of multis, ends before it has _SPAN_TXNS."""
_LOOKED_AT_A_NODE: Final = 8
"""The nodes that are considered for eviction when one comes, at most."""
_RELEASED_AT_ONCE: Final = 32


class _Missing:
    pass


_MISSING: Final = _Missing()


class _Span:
    """The nodes whose last change was made by some consecutive transactions."""

    __slots__ = ("bytes", "last", "owned")

    def __init__(self) -> None:
        self.last = 0
        """The zxid of the last of these transactions, once the span has ended."""
        self.bytes = 0
        """The memory of the nodes; -1 when the base holds them."""
        self.owned: list[tuple[str, int]] = []
        """Path and raw owner of the ephemerals, containers and TTL nodes that were created."""


class PNode:
    """A node as the peer keeps it: everything but the data.

    `born` is the transaction that created it, if that went through this state, else 0.
    `pcrc` is the CRC32 of path and data, None where no digest is kept (below /zookeeper/, or
    digests disabled); `digest` is then 0. `zxid` is the last transaction that changed the node,
    as far as that is known here. `top`: no child's name is above it (order of code points); None
    while that is not known.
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
        """The bytes of memory that are counted for it; 0 while it is not in the table."""
        self.span: _Span | None = None
        """Where they are counted as pinned."""
        self.used = False
        """It was looked up since it was last considered for eviction."""


class _Before:
    """A node as it was before a change that may be undone."""

    __slots__ = ("acl", "born", "digest", "node", "path", "pcrc", "stat", "top", "zxid")

    def __init__(self, path: str, node: PNode) -> None:
        self.path, self.node = path, node
        self.stat, self.acl, self.pcrc, self.digest = node.stat, node.acl, node.pcrc, node.digest
        self.zxid, self.born, self.top = node.zxid, node.born, node.top

    def restore(self) -> None:
        node = self.node
        node.stat, node.acl, node.pcrc, node.digest = self.stat, self.acl, self.pcrc, self.digest
        node.zxid, node.born, node.top = self.zxid, self.born, self.top


def _absent() -> PNode:
    return PNode(b"", None, None, 0)


def _memory_of(path: str, node: PNode) -> int:
    """About how many bytes of memory the node takes."""
    return NODE_COST + len(path) + (len(node.acl) if node.acl is not None else 0)


class NodeStore:
    """The nodes of a tree, by path: those in the table, then `base`."""

    def __init__(self, base: Base, cache_bytes: int, settings: TreeSettings) -> None:
        """`cache_bytes` bounds the clean nodes; pinned ones come on top (`pinned_bytes`)."""
        self.base = base
        self.settings = settings
        self.zxid = base.zxid
        self.digest = base.digest
        self.digest_known = settings.digest_enabled and base.digest != 0
        """False: the base does not know its digest, so `digest` means nothing."""
        self.node_count = base.node_count
        self.data_bytes = base.data_bytes

        self.floor = base.zxid
        self.pinned_bytes = 0
        self._nodes: dict[str, PNode] = {}
        self._bytes = 0
        """The memory of all nodes in the table."""
        self._cache_bytes = cache_bytes
        self._turns: deque[str] = deque()
        """Every path of the table, in the order in which they are considered for eviction."""
        self._span = _Span()
        self._span_end = 0
        self._spans: deque[_Span] = deque()
        """Those that have ended and are not released yet."""

        self._digested = settings.digest_enabled
        self._ephemerals: dict[int, dict[str, None]] = {}  # own creations that still stand
        self._specials: dict[str, int] = {}
        self._journal: list[_Before] | None = None
        self._notes: list[tuple[dict[str, Any], str, Any]] = []
        self.ephemerals_created = self.ephemerals_deleted = 0
        """Through this state; the base's are not among them."""
        self.ttl_created = self.ttl_deleted = 0
        self._saved = self._counts()

    # ---- looking up

    def get(self, path: str) -> PNode | None:
        """The node as it is now; None if there is none. Changed in place by what follows."""
        node = self._nodes.get(path)
        if node is None:
            node = self._load(path)
            self._keep(path, node)
        else:
            node.used = True
        return node if len(node.stat) else None

    def exists_below(self, parent: PNode, parent_path: str, path: str) -> bool:
        """Is there a node at `path`, a child of `parent`? Spares a look at base where it can.

        That it is absent is not remembered: it is about to be created."""
        if num_children(parent.stat) == 0:
            return False
        if self._beyond(parent, parent_path, path):
            return False
        node = self._nodes.get(path)
        if node is None:
            if parent.born > self.floor:
                return False  # base does not know the parent
            node = self._load(path)
            if node.stat:
                self._keep(path, node)
        return bool(node.stat)

    def changed(self) -> dict[str, PNode]:
        """The nodes whose last change is not in the base, deleted ones included."""
        return {path: node for path, node in self._nodes.items() if node.zxid > self.floor}

    def _beyond(self, parent: PNode, parent_path: str, path: str) -> bool:
        """Is the name in `path` above all that were ever seen under this parent? So are names of
        sequential nodes, and of whatever else is numbered or dated."""
        if parent.top is None:
            if parent.zxid > self.floor:  # it may have children that base does not know yet
                return False
            parent.top = self.base.last_child(parent_path)
        return path[path.rfind("/") + 1 :] > parent.top

    def _load(self, path: str) -> PNode:
        if path[:1] != "/" or (path[-1] == "/" and path != ROOT):
            return _absent()
        found = self.base.node(path)
        if found is None:
            return _absent()
        data, stat, acl = found
        if not self._digested or path.startswith(SYSTEM_PREFIX):
            return PNode(stat, acl, None, 0)
        pcrc = path_data_crc(path, data)
        return PNode(stat, acl, pcrc, stat_digest(stat, pcrc))

    # ---- the table

    def _keep(self, path: str, node: PNode) -> None:
        """Put a node into the table, after making room for it."""
        cost = _memory_of(path, node)
        self._evict(_LOOKED_AT_A_NODE, cost)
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

    def _evict(self, most: int, room: int) -> bool:
        """Consider at most `most` nodes, until the cache has `room` bytes; True if it has not."""
        while self.cached_bytes > max(self._cache_bytes - room, 0):
            if most == 0:
                return True
            most -= 1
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
        """The approximate memory of the clean and absent nodes."""
        return self._bytes - self.pinned_bytes

    # ---- by owner

    def ephemerals(self, session: int) -> set[str]:
        """The paths of a session's ephemerals."""
        own = self._nodes
        found = set(self._ephemerals.get(session, ()))
        for path in self.base.ephemerals(session):
            node = own.get(path)
            if node is None or (node.stat and owner(node.stat) == session):
                found.add(path)
        return found

    def specials(self) -> list[tuple[str, int]]:
        """Containers and TTL nodes: path, raw owner."""
        own = self._nodes
        standing = [
            (path, raw)
            for path, raw in self.base.specials()
            if (node := own.get(path)) is None or (node.stat and owner(node.stat) == raw)
        ]
        known = {path for path, _ in standing}
        standing.extend(one for one in self._specials.items() if one[0] not in known)
        return standing

    def _own_owner(self, path: str, raw: int) -> None:
        self._span.owned.append((path, raw))
        if kind(raw, self.settings) == NORMAL:
            self.ephemerals_created += 1
            paths = self._ephemerals.setdefault(raw, {})
            self.note(paths, path)
            paths[path] = None
        else:
            self.ttl_created += raw != CONTAINER_OWNER
            self.note(self._specials, path)
            self._specials[path] = raw

    def _disown(self, path: str, raw: int) -> None:
        paths: dict[str, Any] | None = self._ephemerals.get(raw)
        if paths is not None and path in paths:
            self.note(paths, path)
            del paths[path]
            if not paths and self._journal is None:
                del self._ephemerals[raw]
        elif path in self._specials:
            self.note(self._specials, path)
            del self._specials[path]

    # ---- pinning

    def _vacant(self, path: str) -> PNode:
        """The object for a node that is absent and about to be created."""
        return self._nodes.get(path) or _absent()

    def _touch(self, path: str, node: PNode, zxid: int) -> None:
        """A transaction has changed the node: pin it, and recount its memory."""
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

    def set_stat(self, path: str, node: PNode, stat: bytes, zxid: int) -> None:
        """Give a node another stat, and the counts and the digest what follows from it."""
        self._save(path, node)
        self.data_bytes += data_length(stat) - data_length(node.stat)
        node.stat = stat
        self._redigest(node)
        self._touch(path, node, zxid)

    def _redigest(self, node: PNode) -> None:
        """Renew the digests of a node and of the tree after another stat."""
        if node.pcrc is not None:
            after = stat_digest(node.stat, node.pcrc)
            self.digest = wrapped(self.digest - node.digest + after)
            node.digest = after

    def reached(self, zxid: int) -> None:
        """The changes of this transaction are complete."""
        self.zxid = zxid
        if zxid >= self._span_end or self._span.bytes >= _SPAN_BYTES:
            self._end_span()
            if self._spans[0].last <= self.floor:
                self.release(_SPAN_TXNS)

    def _end_span(self) -> None:
        self._span.last = self.zxid
        self._spans.append(self._span)
        self._span = _Span()
        self._span_end = self.zxid + _SPAN_TXNS

    def rebase(self, base: Base) -> None:
        """`base` has grown: own changes that it holds are clean now.

        What follows from that is done in portions, by this and by later transactions, or by
        `release`."""
        self.base = base
        self.floor = base.zxid
        if self.zxid <= self.floor:
            self._end_span()
        self.release()

    def release(self, paths: int = _RELEASED_AT_ONCE) -> bool:
        """Forget some more of what base holds; True if there is still something to forget."""
        while not self._evict(paths, 0):
            if not self._spans or self._spans[0].last > self.floor:
                return False
            span: _Span = self._spans[0]
            while span.owned and paths:
                paths -= 1
                path, raw = span.owned.pop()
                node = self._nodes.get(path)
                if node is None or node.born <= self.floor:
                    self._disown(path, raw)
            if span.owned:
                break
            self._spans.popleft()
            self.pinned_bytes -= span.bytes
            span.bytes = -1
        return True

    # ---- undoing

    def _counts(self) -> tuple[int, int, int, int, int, int, int]:
        return (
            self.digest, self.node_count, self.data_bytes, self.ephemerals_created,
            self.ephemerals_deleted, self.ttl_created, self.ttl_deleted,
        )  # fmt: skip

    def begin(self) -> None:
        """From here on changes can be undone."""
        self._journal = []
        self._saved = self._counts()

    def commit(self) -> None:
        """Keep the changes since `begin`."""
        self._journal = None
        self._notes.clear()

    def rollback(self) -> None:
        """Undo the changes since `begin`."""
        journal, self._journal = self._journal or [], None
        (
            self.digest, self.node_count, self.data_bytes, self.ephemerals_created,
            self.ephemerals_deleted, self.ttl_created, self.ttl_deleted,
        ) = self._saved  # fmt: skip
        while journal:
            before = journal.pop()
            before.restore()
            self._touch(before.path, before.node, before.zxid)
        while self._notes:
            mapping, key, value = self._notes.pop()
            if value is _MISSING:
                mapping.pop(key, None)
            else:
                mapping[key] = value

    def _save(self, path: str, node: PNode) -> None:
        """Remember the node before a change, if that may have to be undone."""
        if self._journal is not None:
            self._journal.append(_Before(path, node))

    def note(self, mapping: dict[str, Any], key: str) -> None:
        """Remember what `mapping` holds at `key`, before a change."""
        if self._journal is not None:
            self._notes.append((mapping, key, mapping.get(key, _MISSING)))
