"""Replay: a committed transaction's bytes become changes of a `MutableTree`.

Nothing is checked again: the transaction was validated where it was prepared. A snapshot that was
taken while its server worked may hold more than its name says, so a create may find its znode and
a delete may find children. The tree is right again after the last transaction that it held.

Source: `DataTree.processTxn` of Apache ZooKeeper; docs/development/storage-formats.md 3.
"""

from __future__ import annotations

from typing import Final

from librt.strings import read_i32_be, read_i64_be

from zkd.base.jute.codec import Malformed, Reader, int_at
from zkd.base.jute.protocol import Err, Op
from zkd.base.jute.txn import HEADER_BYTES, has_paths, part_error, read_digest
from zkd.tree import acl as acls
from zkd.tree.effects import Effect, settled
from zkd.tree.ephemeral import CONTAINER_OWNER, MAX_TTL_MS, ttl_owner
from zkd.tree.mutable import MutableTree
from zkd.tree.paths import ROOT
from zkd.tree.stat import CVERSION, num_children

_WORLD_SIZE: Final = len(acls.WORLD_ALL)


class Applied:
    """A transaction that was applied: its header, and what has come of it."""

    __slots__ = (
        "cxid", "digest", "effects", "err", "results", "session", "time_ms", "type", "zxid",
    )  # fmt: skip

    def __init__(self, body: bytes) -> None:
        """Read the header. Raises Malformed."""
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
        """Of a multi: RESULTS in zkd/base/bus/txns.py."""
        self.digest: int | None = None
        """The digest that the transaction carries."""


def process(state: MutableTree, body: bytes) -> Applied:
    """Apply one transaction. Raises Malformed, and then has changed nothing."""
    txn = Applied(body)
    kind = txn.type
    reader = Reader(body, HEADER_BYTES)
    if kind == Op.ERROR:
        txn.err = reader.int_()
        return txn
    if kind == Op.MULTI:
        txn.results = _multi(state, reader, txn)
    elif kind == Op.CREATE_SESSION:
        state.create_session(txn.session, reader.int_(), txn.effects)
    elif kind == Op.CLOSE_SESSION:
        paths = reader.vector(Reader.string) if has_paths(body) else None
        state.close_session(txn.session, [one for one in paths or () if one], txn.zxid, txn.effects)
    elif kind == Op.RECONFIG:
        _set_data(state, reader, txn)
    elif kind == Op.SET_ACL:
        _set_acl(state, reader, txn)
    elif kind == Op.CHECK:
        raise Malformed(f"unknown transaction type {kind}")
    else:
        _operation(state, kind, reader, txn)
    txn.digest = read_digest(reader)
    txn.effects = settled(txn.effects)
    return txn


def _operation(state: MutableTree, kind: int, reader: Reader, txn: Applied) -> int:
    """Apply an operation that may be a part of a multi; returns the type of its result."""
    if kind == Op.SET_DATA:
        _set_data(state, reader, txn)
        return kind
    if kind in (Op.CREATE, Op.CREATE2, Op.CREATE_CONTAINER, Op.CREATE_TTL):
        _create(state, reader, txn, kind)
        return Op.CREATE if kind == Op.CREATE else Op.CREATE2
    if kind in (Op.DELETE, Op.DELETE_CONTAINER):
        _delete(state, reader, txn)
        return Op.DELETE
    if kind != Op.CHECK:
        raise Malformed(f"unknown transaction type {kind}")
    _path(reader)
    reader.int_()
    return kind


def _multi(state: MutableTree, reader: Reader, txn: Applied) -> list[int]:
    """The operations of a multi; if one of them is an error, none is applied."""
    kinds: list[int] = []
    parts: list[Reader] = []
    failed = -1
    for place in range(reader.int_()):
        kind = reader.int_()
        if kind == Op.ERROR and failed < 0:
            failed = place
        kinds.append(kind)
        parts.append(reader.part())
    results: list[int] = []
    if failed >= 0:
        results += [Err.OK] * failed
        for place in range(failed, len(kinds)):
            is_error = kinds[place] == Op.ERROR
            code = parts[place].int_() if is_error else Err.RUNTIME_INCONSISTENCY
            results.append(part_error(code))
        return results
    state.begin()
    try:
        for place, part in enumerate(parts):
            results.append(_operation(state, kinds[place], part, txn))
    except Malformed:
        state.rollback()
        raise
    state.commit()
    return results


def _path(reader: Reader) -> str:
    path = reader.string()
    if path is None or path.rfind("/") < 0:
        raise Malformed("a transaction without a path")
    return path


def _parent(path: str) -> str:
    return path[: path.rfind("/")] or ROOT


def _acl(reader: Reader) -> bytes | None:
    start = reader.pos
    if reader.remaining() >= _WORLD_SIZE and acls.is_open_at(reader.buf, start):
        reader.pos = start + _WORLD_SIZE
        return None
    acls.skip(reader)
    return reader.buf[start : reader.pos]


def _create(state: MutableTree, reader: Reader, txn: Applied, kind: int) -> None:
    path = _path(reader)
    parent_path, effects = _parent(path), txn.effects
    data = reader.buffer()
    acl = _acl(reader)
    cversion: int | None
    if kind == Op.CREATE_CONTAINER:
        raw, cversion = CONTAINER_OWNER, reader.int_()
    elif kind == Op.CREATE_TTL:
        cversion = reader.int_()
        ttl_ms = reader.long()
        if not 0 < ttl_ms <= MAX_TTL_MS:
            raise Malformed(f"invalid TTL of {ttl_ms} ms")
        raw = ttl_owner(ttl_ms)
    else:
        raw = txn.session if reader.boolean() else 0
        old_form = kind == Op.CREATE and reader.remaining() == 0
        cversion = None if old_form else reader.int_()
    parent = state.get(parent_path)
    if parent is None:
        return
    if cversion is None or cversion == -1:
        cversion = int_at(parent.stat, CVERSION) + 1
    node = state.get(path)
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


def _delete(state: MutableTree, reader: Reader, txn: Applied) -> None:
    path = _path(reader)
    parent_path = _parent(path)
    parent = state.get(parent_path)
    node = state.get(path)
    if parent is not None:
        if node is None or node is parent or num_children(node.stat):
            state.raise_pzxid(parent_path, parent, txn.zxid, txn.effects)
        else:
            state.delete(path, node, parent_path, parent, txn.zxid, txn.effects)


def _set_data(state: MutableTree, reader: Reader, txn: Applied) -> None:
    path = _path(reader)
    data = reader.buffer()
    version = reader.int_()
    node = state.get(path)
    if node is not None:
        state.set_data(path, node, data, version, txn.zxid, txn.time_ms, txn.effects)


def _set_acl(state: MutableTree, reader: Reader, txn: Applied) -> None:
    path = _path(reader)
    acl = _acl(reader)
    aversion = reader.int_()
    node = state.get(path)
    if node is not None:
        state.set_acl(path, node, acl, aversion, txn.zxid, txn.effects)
