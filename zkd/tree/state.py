"""The tree after the last transaction, and the changes that transactions make to it.

The same methods of `TreeState` change the tree when a request is prepared (operations.py) and when
a transaction is replayed (`replay`), so both give the same effects, digests and counts. Replay
validates nothing. After a fuzzy snapshot, a create may find its znode and a delete may find
children; the tree is correct again after the last transaction that the snapshot includes.

Source: `DataTree.java` of Apache ZooKeeper 3.9.5; docs/development/storage-formats.md 3. Unlike
there, cversion is compared as a 32-bit serial number, so it does not stop at 2147483647.
"""

from __future__ import annotations

from typing import Final

from librt.strings import read_i32_be, read_i64_be

from zkd.base.checksums import crc32
from zkd.base.jute.codec import Malformed, Reader, int_, int_at, long
from zkd.base.jute.protocol import Err, Op
from zkd.base.jute.txn import HEADER_BYTES, has_paths, part_error, read_digest
from zkd.base.pieces import Data, part_of
from zkd.tree import acl as acls
from zkd.tree import effects as fx
from zkd.tree.base import Base
from zkd.tree.digest import stat_digest, wrapped
from zkd.tree.effects import Effect, add_child_change
from zkd.tree.ephemeral import CONTAINER_OWNER, MAX_TTL_MS, NORMAL, TTL, kind, ttl_owner
from zkd.tree.errors import ClientRefusal
from zkd.tree.nodes import NodeStore, PNode
from zkd.tree.paths import ROOT, SYSTEM_PREFIX, SiblingRun
from zkd.tree.quota import Quotas, stats_path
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
    with_data_length,
)
from zkd.tree.tenant_usage import TenantUsage

_WORLD_SIZE: Final = len(acls.WORLD_ALL)
ROW_BYTES: Final = 110
"""The approximate bytes of a znode in the tree file, without its path, data and ACL."""


def acl_bytes(acl: bytes | None) -> int:
    """Return the bytes by which an ACL is longer than the open ACL."""
    return 0 if acl is None else len(acl) - _WORLD_SIZE


def overhead_of(path: str, acl: bytes | None) -> int:
    """Return what a znode takes besides its path and data. The index repeats the path."""
    return ROW_BYTES + len(path) + acl_bytes(acl)


class Applied:
    """A replayed transaction: the fields of its header, its error code and its effects."""

    __slots__ = (
        "cxid", "digest", "effects", "err", "results", "session", "time_ms", "type", "zxid",
    )  # fmt: skip

    def __init__(self, body: bytes) -> None:
        """Parse the header of the encoded transaction `body`. Raises Malformed."""
        if len(body) < HEADER_BYTES:
            raise Malformed(f"a transaction of {len(body)} bytes has no header")
        self.session: int = read_i64_be(body, 0)
        self.cxid: int = read_i32_be(body, 8)
        self.zxid: int = read_i64_be(body, 12)
        self.time_ms: int = read_i64_be(body, 20)
        self.type: int = read_i32_be(body, 28)
        self.err = 0
        self.effects: list[Effect] = []
        self.results: list[int] | None = None
        """For a multi, each operation's result type, or error code if it failed; otherwise None."""
        self.digest: int | None = None
        """The tree digest in the transaction; None if it has none."""


class TreeState:
    """A server's nodes, sessions and quotas after the transaction `zxid`. Not thread-safe.
    No part may refer back to this object: storage discards many states, and collects no garbage."""

    def __init__(self, base: Base, *, cache_bytes: int, settings: TreeSettings) -> None:
        """`cache_bytes` limits the memory for nodes, except changes not yet in the tree file."""
        self.settings = settings
        self.nodes = NodeStore(base, cache_bytes, settings)
        self.zxid = base.zxid
        self.digest = base.digest
        """The tree's digest, an unsigned 64-bit number."""
        self.digest_known = settings.digest_enabled and base.digest != 0
        """Whether `digest` is valid: digests are enabled, and the tree file has recorded one."""
        self.digest_mismatches = 0
        self.node_count = base.node_count
        self.data_bytes = base.data_bytes
        self._overhead = ROW_BYTES * base.node_count
        self.ephemerals_created = self.ephemerals_deleted = 0
        """The numbers of ephemerals created and deleted since this object was created."""
        self.ttl_created = self.ttl_deleted = 0
        self.sessions: dict[int, int] = dict(base.sessions())
        """The timeout of each session in ms, by session ID."""
        self.lost_sessions: set[int] = set()
        """The closed sessions whose ephemerals may remain, because they were unreadable on disk."""
        self.quotas = Quotas(self.nodes)
        self._limits = self.quotas.limits
        self.tenants = TenantUsage(self.nodes)
        self._tenant_paths = self.tenants.owners
        self._digested = settings.digest_enabled
        self._saved_totals = self._totals()
        self._in_group = False
        self._parent: PNode | None = None
        """In a group of changes, the last parent whose children changed. Its digest is outdated."""
        self._siblings = SiblingRun()
        self.has_views = False
        """Whether large data in the effects may be a view of its request or transaction."""

    def data_in(self, body: bytes, start: int, end: int) -> bytes | memoryview:
        """Return a znode's data for the effects, given its place in a request or transaction."""
        return part_of(body, start, end) if self.has_views else body[start:end]

    def parent_path(self, path: str) -> str:
        return self._siblings.parent(path) or ROOT

    def get(self, path: str) -> PNode | None:
        """Return the node at `path`, or None. Later transactions change the object in place."""
        return self.nodes.get(path)

    def footprint(self) -> int:
        """Estimate the bytes of the tree file. Only the changes of the estimate include ACLs."""
        return self.data_bytes + self._overhead

    def unflushed_growth(self) -> int:
        """Estimate by how many bytes the changes in memory will grow the tree file."""
        base = self.nodes.base
        return self.data_bytes - base.data_bytes + ROW_BYTES * (self.node_count - base.node_count)

    def specials(self) -> list[tuple[str, int]]:
        """Return the path and the stored ephemeralOwner of each container and TTL node."""
        return self.nodes.specials()

    # ---- transactions

    def apply(self, body: bytes) -> list[Effect]:
        """Apply a committed transaction and return its effects. Raises Malformed."""
        return self.process(body).effects

    def process(self, body: bytes) -> Applied:
        """Apply a committed transaction and return its outcome. Raises Malformed. Replaying one
        that the tree already holds is harmless. A digest mismatch is only counted."""
        applied = replay(self, body)
        if applied.zxid > self.zxid:
            self.reached(applied.zxid)
        expected = applied.digest
        if expected is not None and self._digested and expected != self.digest:
            self.digest_mismatches += 1
        return applied

    def reached(self, zxid: int) -> None:
        """Record that all changes of the transaction `zxid` have been made."""
        self.zxid = zxid
        self.nodes.reached(zxid)

    def begin(self) -> None:
        """Begin a group of changes, which the caller must end with `commit` or `rollback`.
        Until then, `digest` is not current."""
        self.nodes.begin()
        self._in_group = True
        self._saved_totals = self._totals()

    def commit(self) -> None:
        """Keep the changes since `begin`."""
        self._leave_parent()
        self._in_group = False
        self.nodes.commit()

    def rollback(self) -> None:
        """Undo the changes since `begin`."""
        (
            self.digest, self.node_count, self.data_bytes, self.ephemerals_created,
            self.ephemerals_deleted, self.ttl_created, self.ttl_deleted, self._overhead,
        ) = self._saved_totals  # fmt: skip
        self._in_group, self._parent = False, None
        self.nodes.rollback()

    def _totals(self) -> tuple[int, int, int, int, int, int, int, int]:
        return (
            self.digest, self.node_count, self.data_bytes, self.ephemerals_created,
            self.ephemerals_deleted, self.ttl_created, self.ttl_deleted, self._overhead,
        )  # fmt: skip

    # ---- changes

    def set_stat(self, path: str, node: PNode, stat: bytes, zxid: int) -> None:
        """Replace a node's stat, and update the tree's size and digest."""
        self.nodes.save(path, node)
        self.data_bytes += data_length(stat) - data_length(node.stat)
        node.stat = stat
        self._redigest(node)
        self.nodes.touch(path, node, zxid)

    def _publish_usage(self, prefix: str, zxid: int, effects: list[Effect]) -> None:
        """Write the usage of subtree `prefix` to its zookeeper_stats, and append the effect."""
        path = stats_path(prefix)
        try:
            node = self.get(path)
        except ClientRefusal:
            return
        if node is not None:
            data = self.quotas.stats_data(prefix)
            stat = with_data_length(node.stat, len(data))
            self.set_stat(path, node, stat, zxid)
            effects.append((fx.QUOTA, path, stat, data))

    def _redigest(self, node: PNode) -> None:
        """Update the digests of a node and of the tree after the node's stat has changed."""
        if node.pcrc is not None:
            after = stat_digest(node.stat, node.pcrc)
            self.digest = wrapped(self.digest - node.digest + after)
            node.digest = after

    def _set_parent_stat(self, path: str, parent: PNode, stat: bytes, zxid: int) -> None:
        """Replace a parent's stat. A multi that creates or deletes many of its children saves the
        parent and computes its digest only once."""
        if not self._in_group:
            self.set_stat(path, parent, stat, zxid)
            return
        if parent is not self._parent:
            self._leave_parent()
            self.nodes.save(path, parent)
            self.nodes.touch(path, parent, zxid)
            self._parent = parent
        parent.stat = stat

    def _leave_parent(self) -> None:
        parent, self._parent = self._parent, None
        if parent is not None and len(parent.stat):
            self._redigest(parent)

    def create(
        self,
        path: str,
        parent_path: str,
        parent: PNode,
        data: Data,
        acl: bytes | None,
        raw_owner: int,
        cversion: int,
        zxid: int,
        time_ms: int,
        effects: list[Effect],
    ) -> None:
        """Create a node below `parent`, and append the effects. The parent's stored cversion
        becomes `cversion`, and its pzxid `zxid`, only if `cversion` is ahead of the stored one."""
        node = self.nodes.vacant(path)
        self.nodes.save(path, node)
        size = len(data) if data else 0
        stat = of_new(zxid, time_ms, raw_owner, size)
        old = parent.stat
        count: int = read_i32_be(old, CVERSION)
        children: int = read_i32_be(old, NUM_CHILDREN)
        if 0 < (cversion - count & 0xFFFFFFFF) < 0x80000000:
            pstat = with_children(old, cversion, children + 1, zxid)
        else:
            pstat = with_children(old, count, children + 1, read_i64_be(old, PZXID))
        self._set_parent_stat(parent_path, parent, pstat, zxid)

        if self._digested and not path.startswith(SYSTEM_PREFIX):
            pcrc = crc32(path.encode())
            if data:
                pcrc = crc32(data, pcrc)
            digest = stat_digest(stat, pcrc)
            node.pcrc, node.digest = pcrc, digest
            self.digest = wrapped(self.digest + digest)
        else:
            node.pcrc, node.digest = None, 0
        node.stat, node.acl, node.born, node.top = stat, acl, zxid, ""
        if parent.top is not None:
            name = path[path.rfind("/") + 1 :]
            if name > parent.top:
                parent.top = name
        self.nodes.touch(path, node, zxid)
        if self.nodes.lists_children:
            self.nodes.add_child(parent_path, path)

        self.node_count += 1
        self.data_bytes += len(path) + size
        self._overhead += overhead_of(path, acl)
        if self._tenant_paths:
            self.tenants.charge(path, 1, size)
        add_child_change(effects, (fx.CREATED, path, stat, data, acl), parent_path, pstat)
        if raw_owner:
            owner_kind = kind(raw_owner, self.settings)
            self.ephemerals_created += owner_kind == NORMAL
            self.ttl_created += owner_kind == TTL
            self.nodes.add_owned(path, raw_owner)
        if self._limits or node.pcrc is None:
            for prefix in self.quotas.created(path, data):
                self._publish_usage(prefix, zxid, effects)

    def set_data(
        self,
        path: str,
        node: PNode,
        data: Data,
        version: int,
        zxid: int,
        time_ms: int,
        effects: list[Effect],
    ) -> None:
        self.nodes.save(path, node)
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
        self.nodes.touch(path, node, zxid)
        grown = size - data_length(old)
        self.data_bytes += grown
        if self._tenant_paths:
            self.tenants.charge(path, 0, grown)
        effects.append((fx.CHANGED, path, stat, data))
        if self._limits or node.pcrc is None:
            prefix = self.quotas.changed(path, data, grown)
            if prefix is not None:
                self._publish_usage(prefix, zxid, effects)

    def set_acl(
        self,
        path: str,
        node: PNode,
        acl: bytes | None,
        aversion: int,
        zxid: int,
        effects: list[Effect],
    ) -> None:
        self.nodes.save(path, node)
        old = node.stat
        node.stat = stat = old[:AVERSION] + int_(aversion) + old[OWNER:]
        self._redigest(node)
        self._overhead += acl_bytes(acl) - acl_bytes(node.acl)
        node.acl = acl
        self.nodes.touch(path, node, zxid)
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
        """Delete an existing node and append the effects. Only in a replay may it have children."""
        deleted = (fx.DELETED, path, owner(node.stat))
        prefix = self._remove(path, node, zxid)
        add_child_change(
            effects, deleted, parent_path, self._lose_children(parent_path, parent, 1, zxid)
        )
        if prefix is not None:
            self._publish_usage(prefix, zxid, effects)

    def _lose_children(self, path: str, parent: PNode, count: int, zxid: int) -> bytes:
        """Update and return the stat of a parent, `count` of whose children have been removed."""
        stat = parent.stat
        children: int = read_i32_be(stat, NUM_CHILDREN)
        pzxid: int = read_i64_be(stat, PZXID)
        if zxid > pzxid:
            pzxid = zxid
        stat = with_children(stat, read_i32_be(stat, CVERSION), children - count, pzxid)
        self._set_parent_stat(path, parent, stat, zxid)
        return stat

    def _remove(self, path: str, node: PNode, zxid: int) -> str | None:
        """Delete a node, but leave its parent and the effects to the caller. Return the subtree
        whose zookeeper_stats needs an update, or None."""
        self.nodes.save(path, node)
        old = node.stat
        raw_owner = owner(old)
        size = data_length(old)
        self._overhead -= overhead_of(path, node.acl)
        node.stat, node.acl = b"", None
        self.nodes.touch(path, node, zxid)
        self.digest = wrapped(self.digest - node.digest)

        self.node_count -= 1
        self.data_bytes -= len(path) + size
        if self._tenant_paths:
            self.tenants.charge(path, -1, -size)
        if raw_owner:
            owner_kind = kind(raw_owner, self.settings)
            self.ephemerals_deleted += owner_kind == NORMAL
            self.ttl_deleted += owner_kind == TTL
            self.nodes.remove_owned(path, raw_owner)
        if self._limits or node.pcrc is None:
            return self.quotas.deleted(path, size)
        return None

    def raise_pzxid(self, path: str, node: PNode, zxid: int, effects: list[Effect]) -> None:
        """Advance a parent's pzxid to `zxid`, for a replayed delete that removes nothing."""
        if zxid > read_i64_be(node.stat, PZXID):
            stat = node.stat[:PZXID] + long(zxid)
            self.set_stat(path, node, stat, zxid)
            effects.append((fx.STAT, path, stat))

    def keep_children(self, path: str, children: int, zxid: int, effects: list[Effect]) -> None:
        """Set numChildren of a node that a replay has recreated while its children still exist."""
        node = self.nodes.in_table(path)
        node.born = 0  # base may have these children
        node.top = None
        stat = with_children(node.stat, 0, children, zxid)
        self.set_stat(path, node, stat, zxid)
        effects.append((fx.STAT, path, stat))

    def create_session(self, session: int, timeout_ms: int, effects: list[Effect]) -> None:
        self.sessions[session] = timeout_ms
        effects.append((fx.SESSION, session, timeout_ms))

    def ephemerals(self, session: int) -> list[str]:
        """Return the sorted paths of a session's ephemerals."""
        return self._ephemerals(session, self.nodes.base.ephemerals(session))

    def ephemerals_by_session(self) -> dict[int, list[str]]:
        """Return the sorted paths of the ephemerals of each open session that has any."""
        stored: dict[int, list[str]] = {}
        for session, path in self.nodes.base.all_ephemerals():
            stored.setdefault(session, []).append(path)
        owned: dict[int, list[str]] = {}
        for session in self.sessions:
            paths = self._ephemerals(session, stored.get(session, []))
            if paths:
                owned[session] = paths
        return owned

    def _ephemerals(self, session: int, stored: list[str]) -> list[str]:
        """Return a session's ephemerals, given those in the tree file. A session ID of server 255
        can have the bits that mark a TTL node, so its nodes are sought among the TTL nodes."""
        if session < 0 and kind(session, self.settings) == TTL and session in self.sessions:
            return sorted([path for path, raw in self.specials() if raw == session])
        return self.nodes.ephemerals(session, stored)

    def close_session(
        self, session: int, paths: list[str], zxid: int, effects: list[Effect]
    ) -> None:
        """Remove a session and its ephemerals, which are at `paths`, in that order.

        If a node is missing or (after a fuzzy snapshot) has children, only its parent's pzxid
        advances. A node that is unreadable on disk stays until the session is closed again.
        """
        self.lost_sessions.discard(session)
        usage: dict[str, None] = {}
        start = 0
        while start < len(paths):
            parent_path, end = self.parent_path(paths[start]), start + 1
            while end < len(paths) and self.parent_path(paths[end]) == parent_path:
                end += 1
            self._remove_siblings(session, parent_path, paths[start:end], zxid, effects, usage)
            start = end
        self.sessions.pop(session, None)
        effects.append((fx.CLOSED, session, self.digest if self.digest_known else 0))
        for prefix in usage:
            self._publish_usage(prefix, zxid, effects)

    def _remove_siblings(
        self,
        session: int,
        parent_path: str,
        paths: list[str],
        zxid: int,
        effects: list[Effect],
        usage: dict[str, None],
    ) -> None:
        """Delete some children of one parent for a closing session, and change the parent once.
        `usage` gets the subtrees whose zookeeper_stats need an update."""
        try:
            parent = self.get(parent_path)
        except ClientRefusal:  # the base has reported it
            self.lost_sessions.add(session)
            return
        removed, is_skipped = 0, False
        for path in paths:
            try:
                node = self.get(path)
            except ClientRefusal:
                self.lost_sessions.add(session)
                continue
            if "/" not in path or parent is None:
                continue
            if node is None or path == ROOT or num_children(node.stat):
                is_skipped = True
                continue
            effects.append((fx.DELETED, path, owner(node.stat)))
            removed += 1
            prefix = self._remove(path, node, zxid)
            if prefix is not None:
                usage[prefix] = None
        if parent is not None and removed:
            stat = self._lose_children(parent_path, parent, removed, zxid)
            effects.append((fx.STAT, parent_path, stat))
        elif parent is not None and is_skipped:
            self.raise_pzxid(parent_path, parent, zxid, effects)

    def closable_sessions(self) -> list[int]:
        """Return the closed sessions with a once unreadable ephemeral that can now be deleted."""
        closable: list[int] = []
        for session in sorted(self.lost_sessions):
            paths = self.ephemerals(session)
            if not paths or session in self.sessions:
                self.lost_sessions.discard(session)
            elif any(self._is_deletable(path) for path in paths):
                closable.append(session)
        return closable

    def _is_deletable(self, path: str) -> bool:
        """Return whether a node and its parent are readable, and the node has no children."""
        try:
            parent, node = self.get(self.parent_path(path)), self.get(path)
        except ClientRefusal:
            return False
        return parent is not None and node is not None and not num_children(node.stat)


# ---- replay


def replay(state: TreeState, body: bytes) -> Applied:
    """Apply an encoded transaction to the tree. Raises Malformed, with the tree unchanged."""
    txn = Applied(body)
    op = txn.type
    reader = Reader(body, HEADER_BYTES)
    if op == Op.ERROR:
        txn.err = reader.int_()
        return txn
    if op == Op.MULTI:
        txn.results = _replay_multi(state, reader, txn)
    elif op == Op.CREATE_SESSION:
        state.create_session(txn.session, reader.int_(), txn.effects)
    elif op == Op.CLOSE_SESSION:
        _replay_close_session(state, reader, txn, has_paths(body))
    elif op == Op.RECONFIG:
        _replay_set_data(state, reader, txn)
    elif op == Op.SET_ACL:
        _replay_set_acl(state, reader, txn)
    elif op == Op.CHECK:
        raise Malformed(f"unknown transaction type {op}")
    else:
        _replay_operation(state, op, reader, txn)
    txn.digest = read_digest(reader)
    return txn


def _replay_close_session(state: TreeState, reader: Reader, txn: Applied, has_list: bool) -> None:
    """Delete the znodes that the transaction lists, in order, and then any other ephemerals."""
    listed = reader.vector(Reader.string) if has_list else None
    paths = [path for path in listed or () if path]
    owned = state.ephemerals(txn.session)
    if owned != paths:
        known = set(paths)
        paths += [path for path in owned if path not in known]
    state.close_session(txn.session, paths, txn.zxid, txn.effects)


def _replay_operation(state: TreeState, op: int, reader: Reader, txn: Applied) -> int:
    """Apply a create, delete, setData or check; return its result type for a multi's reply."""
    if op == Op.SET_DATA:
        _replay_set_data(state, reader, txn)
        return op
    if op in (Op.CREATE, Op.CREATE2, Op.CREATE_CONTAINER, Op.CREATE_TTL):
        _replay_create(state, reader, txn, op)
        return Op.CREATE if op == Op.CREATE else Op.CREATE2
    if op in (Op.DELETE, Op.DELETE_CONTAINER):
        _replay_delete(state, reader, txn)
        return Op.DELETE
    if op != Op.CHECK:
        raise Malformed(f"unknown transaction type {op}")
    _read_path(reader)
    reader.int_()
    return op


def _replay_multi(state: TreeState, reader: Reader, txn: Applied) -> list[int]:
    """Apply a multi's operations, or none if one is an error, and return their results."""
    ops: list[int] = []
    parts: list[Reader] = []
    failed = -1
    for place in range(reader.int_()):
        op = reader.int_()
        if op == Op.ERROR and failed < 0:
            failed = place
        ops.append(op)
        parts.append(reader.part())
    results: list[int] = []
    if failed >= 0:
        results += [Err.OK] * failed
        for place in range(failed, len(ops)):
            is_error = ops[place] == Op.ERROR
            code = parts[place].int_() if is_error else Err.RUNTIME_INCONSISTENCY
            results.append(part_error(code))
        return results
    state.begin()
    try:
        for place, part in enumerate(parts):
            results.append(_replay_operation(state, ops[place], part, txn))
    except Malformed:
        state.rollback()
        raise
    state.commit()
    return results


def _read_path(reader: Reader) -> str:
    path = reader.string()
    if path is None or path.rfind("/") < 0:
        raise Malformed("a transaction without a path")
    return path


def _read_data(state: TreeState, reader: Reader) -> Data:
    start = reader.pos + 4
    return state.data_in(reader.buf, start, reader.pos) if reader.skip() else None


def _read_acl(reader: Reader) -> bytes | None:
    start = reader.pos
    if reader.remaining() >= _WORLD_SIZE and acls.is_open_at(reader.buf, start):
        reader.pos = start + _WORLD_SIZE
        return None
    acls.skip(reader)
    return reader.buf[start : reader.pos]


def _replay_create(state: TreeState, reader: Reader, txn: Applied, op: int) -> None:
    path = _read_path(reader)
    parent_path, effects = state.parent_path(path), txn.effects
    data = _read_data(state, reader)
    acl = _read_acl(reader)
    cversion: int | None
    if op == Op.CREATE_CONTAINER:
        raw, cversion = CONTAINER_OWNER, reader.int_()
    elif op == Op.CREATE_TTL:
        cversion = reader.int_()
        ttl_ms = reader.long()
        if not 0 < ttl_ms <= MAX_TTL_MS:
            raise Malformed(f"invalid TTL of {ttl_ms} ms")
        raw = ttl_owner(ttl_ms)
    else:
        raw = txn.session if reader.boolean() else 0
        old_form = op == Op.CREATE and reader.remaining() == 0
        cversion = None if old_form else reader.int_()
    parent = state.get(parent_path)
    if parent is None:
        return
    if cversion is None or cversion == -1:
        cversion = int_at(parent.stat, CVERSION) + 1
    node = state.get(path) if state.nodes.exists_below(parent, parent_path, path) else None
    if node is None:
        state.create(
            path, parent_path, parent, data, acl, raw, cversion, txn.zxid, txn.time_ms, effects
        )
    elif node is not parent:  # from a fuzzy snapshot: the transactions that follow make it again
        children = num_children(node.stat)
        state.delete(path, node, parent_path, parent, txn.zxid, effects)
        state.create(
            path, parent_path, parent, data, acl, raw, cversion, txn.zxid, txn.time_ms, effects
        )
        if children:
            state.keep_children(path, children, txn.zxid, effects)


def _replay_delete(state: TreeState, reader: Reader, txn: Applied) -> None:
    path = _read_path(reader)
    parent_path = state.parent_path(path)
    parent = state.get(parent_path)
    node = state.get(path)
    if parent is not None:
        if node is None or node is parent or num_children(node.stat):
            state.raise_pzxid(parent_path, parent, txn.zxid, txn.effects)
        else:
            state.delete(path, node, parent_path, parent, txn.zxid, txn.effects)


def _replay_set_data(state: TreeState, reader: Reader, txn: Applied) -> None:
    path = _read_path(reader)
    data = _read_data(state, reader)
    version = reader.int_()
    node = state.get(path)
    if node is not None:
        state.set_data(path, node, data, version, txn.zxid, txn.time_ms, txn.effects)


def _replay_set_acl(state: TreeState, reader: Reader, txn: Applied) -> None:
    path = _read_path(reader)
    acl = _read_acl(reader)
    aversion = reader.int_()
    node = state.get(path)
    if node is not None:
        state.set_acl(path, node, acl, aversion, txn.zxid, txn.effects)
