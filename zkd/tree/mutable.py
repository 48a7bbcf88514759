"""The effect of each change on the tree: nodes, counters, digest, quotas and effects.

The same methods change the tree for preparation and for replay, so both give the same effects,
digests and counts. Where nodes are kept, pinned and undone is in nodes.py.

Source: `DataTree.java` of Apache ZooKeeper 3.9.5 (createNode, deleteNode, setData, setACL,
killSession). One thing differs: the counter of creates is compared as a 32-bit serial number, so
that it goes on after 2147483647 (there it stops, and names are used again).
"""

from __future__ import annotations

from librt.strings import read_i32_be, read_i64_be

from zkd.base.checksums import crc32
from zkd.base.jute.codec import int_, long
from zkd.tree import effects as fx
from zkd.tree.base import Base
from zkd.tree.digest import stat_digest, wrapped
from zkd.tree.effects import Effect
from zkd.tree.ephemeral import NORMAL, TTL, kind
from zkd.tree.errors import ClientRefusal
from zkd.tree.nodes import NodeStore, PNode
from zkd.tree.paths import ROOT, SYSTEM_PREFIX
from zkd.tree.quotas import QuotaBook
from zkd.tree.settings import TreeSettings
from zkd.tree.stat import (
    AVERSION,
    CVERSION,
    NUM_CHILDREN,
    OWNER,
    PZXID,
    data_length,
    num_children,
    of_new,
    owner,
    with_children,
    with_data,
)
from zkd.tree.tenant_usage import TenantBook


class MutableTree(NodeStore):
    """The nodes, sessions and quotas, and the ways in which transactions change them."""

    def __init__(self, base: Base, *, cache_bytes: int, settings: TreeSettings) -> None:
        """`cache_bytes` bounds the clean nodes; pinned ones come on top (`pinned_bytes`)."""
        super().__init__(base, cache_bytes, settings)
        self.sessions: dict[int, int] = dict(base.sessions())
        """Timeouts in ms, by session id."""
        self.lost_sessions: set[int] = set()
        """Sessions that have ended, but may still own ephemerals that could not be read."""
        self.book = QuotaBook(self)
        self._limits = self.book.limits
        self.tenants = TenantBook(self)
        self._tenant_paths = self.tenants.owners

    # ---- changing

    def create(
        self,
        path: str,
        parent_path: str,
        parent: PNode,
        data: bytes | None,
        acl: bytes | None,
        raw_owner: int,
        cversion: int,
        zxid: int,
        time_ms: int,
        effects: list[Effect],
    ) -> None:
        """Add a node that is absent, below `parent`, whose counter of creates becomes `cversion`.

        The parent's counter and pzxid move together, and only forward.
        """
        node = self._vacant(path)
        self._save(path, node)
        self._save(parent_path, parent)
        size = len(data) if data else 0
        stat = of_new(zxid, time_ms, raw_owner, size)
        old = parent.stat
        count: int = read_i32_be(old, CVERSION)
        children: int = read_i32_be(old, NUM_CHILDREN)
        if 0 < (cversion - count & 0xFFFFFFFF) < 0x80000000:
            pstat = with_children(old, cversion, children + 1, zxid)
        else:
            pstat = with_children(old, count, children + 1, read_i64_be(old, PZXID))
        parent.stat = pstat

        if self._digested and not path.startswith(SYSTEM_PREFIX):
            pcrc = crc32(path.encode())
            if data:
                pcrc = crc32(data, pcrc)
            digest = stat_digest(stat, pcrc)
            node.pcrc, node.digest = pcrc, digest
            before = parent.digest
            after = stat_digest(pstat, parent.pcrc or 0)
            parent.digest = after
            self.digest = wrapped(self.digest + digest - before + after)
        else:
            node.pcrc, node.digest = None, 0
            if parent.pcrc is not None:
                self._redigest(parent)
        node.stat, node.acl, node.born, node.top = stat, acl, zxid, ""
        if parent.top is not None:
            name = path[path.rfind("/") + 1 :]
            if name > parent.top:
                parent.top = name
        self._touch(parent_path, parent, zxid)
        self._touch(path, node, zxid)

        self.node_count += 1
        self.data_bytes += len(path) + size
        if self._tenant_paths:
            self.tenants.charge(path, 1, size)
        effects.append((fx.CREATED, path, stat, data, acl))
        effects.append((fx.STAT, parent_path, pstat))
        if raw_owner:
            self._own_owner(path, raw_owner)
        if self._limits or node.pcrc is None:
            self.book.created(path, data, zxid, effects)

    def set_data(
        self,
        path: str,
        node: PNode,
        data: bytes | None,
        version: int,
        zxid: int,
        time_ms: int,
        effects: list[Effect],
    ) -> None:
        """Replace the data of a node that exists."""
        self._save(path, node)
        old = node.stat
        size = len(data) if data else 0
        stat = with_data(old, zxid, time_ms, version, size)
        node.stat = stat
        if node.pcrc is not None:
            pcrc = crc32(path.encode()) if path != ROOT else 0
            if data:
                pcrc = crc32(data, pcrc)
            node.pcrc = pcrc
            before = node.digest
            after = stat_digest(stat, pcrc)
            node.digest = after
            self.digest = wrapped(self.digest - before + after)
        self._touch(path, node, zxid)
        grown = size - data_length(old)
        self.data_bytes += grown
        if self._tenant_paths:
            self.tenants.charge(path, 0, grown)
        effects.append((fx.CHANGED, path, stat, data))
        if self._limits or node.pcrc is None:
            self.book.changed(path, data, grown, zxid, effects)

    def set_acl(
        self,
        path: str,
        node: PNode,
        acl: bytes | None,
        aversion: int,
        zxid: int,
        effects: list[Effect],
    ) -> None:
        """Replace the ACL of a node that exists."""
        self._save(path, node)
        old = node.stat
        node.stat = stat = old[:AVERSION] + int_(aversion) + old[OWNER:]
        self._redigest(node)
        node.acl = acl
        self._touch(path, node, zxid)
        effects.append((fx.ACL, path, stat, acl))

    def delete(
        self,
        path: str,
        node: PNode,
        parent_path: str,
        parent: PNode,
        zxid: int,
        effects: list[Effect],
    ) -> None:
        """Remove a node that exists. If it has children, `create` and `keep_children` follow."""
        prefix = self._delete(path, node, parent_path, parent, zxid, effects)
        if prefix is not None:
            self.book.publish(prefix, zxid, effects)

    def _delete(
        self,
        path: str,
        node: PNode,
        parent_path: str,
        parent: PNode,
        zxid: int,
        effects: list[Effect],
    ) -> str | None:
        """`delete` without QUOTA; returns the subtree whose usage has changed."""
        self._save(path, node)
        self._save(parent_path, parent)
        old = node.stat
        raw_owner = owner(old)
        size = data_length(old)
        node.stat, node.acl = b"", None
        self._touch(path, node, zxid)

        pstat = parent.stat
        children: int = read_i32_be(pstat, NUM_CHILDREN)
        pzxid: int = read_i64_be(pstat, PZXID)
        if zxid > pzxid:
            pzxid = zxid
        pstat = with_children(pstat, read_i32_be(pstat, CVERSION), children - 1, pzxid)
        parent.stat = pstat
        if parent.pcrc is not None:
            after = stat_digest(pstat, parent.pcrc)
            self.digest = wrapped(self.digest - node.digest - parent.digest + after)
            parent.digest = after
        self._touch(parent_path, parent, zxid)

        self.node_count -= 1
        self.data_bytes -= len(path) + size
        if self._tenant_paths:
            self.tenants.charge(path, -1, -size)
        effects.append((fx.DELETED, path, raw_owner))
        effects.append((fx.STAT, parent_path, pstat))
        if raw_owner:
            what = kind(raw_owner, self.settings)
            self.ephemerals_deleted += what == NORMAL
            self.ttl_deleted += what == TTL
            self._disown(path, raw_owner)
        if self._limits or node.pcrc is None:
            return self.book.deleted(path, size)
        return None

    def raise_pzxid(self, path: str, node: PNode, zxid: int, effects: list[Effect]) -> None:
        """Replay of a delete that removes nothing: only the parent's pzxid may move."""
        if zxid > read_i64_be(node.stat, PZXID):
            stat = node.stat[:PZXID] + long(zxid)
            self.set_stat(path, node, stat, zxid)
            effects.append((fx.STAT, path, stat))

    def keep_children(self, path: str, children: int, zxid: int, effects: list[Effect]) -> None:
        """Replay of a create that has replaced a node: the new one gets its number of children."""
        node = self._nodes[path]
        node.born = 0  # base may have these children
        node.top = None
        stat = with_children(node.stat, 0, children, zxid)
        self.set_stat(path, node, stat, zxid)
        effects.append((fx.STAT, path, stat))

    def create_session(self, session: int, timeout_ms: int, effects: list[Effect]) -> None:
        """A session begins."""
        self.sessions[session] = timeout_ms
        effects.append((fx.SESSION, session, timeout_ms))

    def ephemerals(self, session: int) -> set[str]:
        """The paths of a session's ephemerals, also if its ID looks like a TTL (ephemeral.py)."""
        if session < 0 and kind(session, self.settings) == TTL and session in self.sessions:
            return {path for path, raw in self.specials() if raw == session}
        return super().ephemerals(session)

    def close_session(
        self, session: int, paths: list[str], zxid: int, effects: list[Effect]
    ) -> None:
        """A session ends: `paths` go first, in that order, then all others that it owns.

        A path that is gone still moves its parent's pzxid, and so does one that has children in a
        fuzzy snapshot, which stays. QUOTA comes last, once a subtree. An ephemeral that cannot be
        read, or whose parent cannot, stays until the session is closed again (`closable_sessions`).
        """
        self.lost_sessions.discard(session)
        usage: dict[str, None] = {}
        for path in [*paths, *sorted(self.ephemerals(session).difference(paths))]:
            slash = path.rfind("/")
            parent_path = path[:slash] or ROOT
            try:
                parent = self.get(parent_path)
                node = self.get(path)
            except ClientRefusal:  # the base has reported it
                self.lost_sessions.add(session)
                continue
            if slash < 0 or parent is None:
                continue
            if node is None or num_children(node.stat):
                self.raise_pzxid(parent_path, parent, zxid, effects)
                continue
            prefix = self._delete(path, node, parent_path, parent, zxid, effects)
            if prefix is not None:
                usage[prefix] = None
        self.sessions.pop(session, None)
        effects.append((fx.CLOSED, session, self.digest if self.digest_known else 0))
        for prefix in usage:
            self.book.publish(prefix, zxid, effects)

    def closable_sessions(self) -> list[int]:
        """The lost sessions with an ephemeral that can be deleted now. Those without any ephemerals
        are forgotten."""
        found: list[int] = []
        for session in sorted(self.lost_sessions):
            paths = self.ephemerals(session)
            if not paths or session in self.sessions:
                self.lost_sessions.discard(session)
            elif any(self._is_deletable(path) for path in paths):
                found.append(session)
        return found

    def _is_deletable(self, path: str) -> bool:
        """Whether `close_session` would delete a node."""
        try:
            parent, node = self.get(path[: path.rfind("/")] or ROOT), self.get(path)
        except ClientRefusal:
            return False
        return parent is not None and node is not None and not num_children(node.stat)
