"""Converts a transaction to the `Commit` that commit observers get. Pure."""

from __future__ import annotations

import struct
from typing import Final

from zkd.base.jute import txn
from zkd.base.jute.changes import TxnChange, changes
from zkd.base.jute.protocol import Op
from zkd.plugins.api import Change, ChangeKind, Commit
from zkd.tree.acl import WORLD_ALL, compact, encode

KINDS: Final[dict[str, ChangeKind]] = {
    "create": "create",
    "delete": "delete",
    "setData": "set_data",
    "reconfig": "set_data",
    "setAcl": "set_acl",
    "check": "check",
    "createSession": "create_session",
    "closeSession": "close_session",
    "error": "error",
}
"""How the plugin API spells the name of each operation."""
_BEGINNING: Final = struct.Struct(">qiqqii")
"""The header, and the length of the path."""
_INT: Final = struct.Struct(">i")
_SET_DATA, _DELETE = int(Op.SET_DATA), int(Op.DELETE)
_COMMON: Final = frozenset({_SET_DATA, _DELETE, int(Op.CREATE), int(Op.CREATE2)})


def decode(zxid: int, body: bytes) -> Commit:
    """Return the commit of a transaction: TxnHeader, record, optional digest. Raises Malformed."""
    try:
        return _decode_common(zxid, body) or decode_records(zxid, body)
    except struct.error, UnicodeDecodeError:
        return decode_records(zxid, body)


def _decode_common(zxid: int, body: bytes) -> Commit | None:
    """Decode a setData, a delete, or a create with the open ACL directly; otherwise return None.
    Every server with metrics decodes each transaction, for the observer commit_counter."""
    session, cxid, _, time_ms, kind, length = _BEGINNING.unpack_from(body)
    at = _BEGINNING.size + length
    if kind not in _COMMON or length < 0 or at > len(body):
        return None
    path = body[_BEGINNING.size : at].decode()
    if kind == _DELETE:
        return Commit(zxid, time_ms, session, cxid, kind, (Change("delete", path),), body)
    (length,) = _INT.unpack_from(body, at)
    if length < 0:
        return None
    data, at = body[at + 4 : at + 4 + length], at + 4 + length
    if kind == _SET_DATA:
        change = Change("set_data", path, data, _INT.unpack_from(body, at)[0])
    elif body.startswith(WORLD_ALL, at) and at + len(WORLD_ALL) + 5 <= len(body):
        change = Change("create", path, data, None, session if body[at + len(WORLD_ALL)] else 0)
    else:
        return None
    return Commit(zxid, time_ms, session, cxid, kind, (change,), body)


def decode_records(zxid: int, body: bytes) -> Commit:
    """Return the same as `decode`, for any transaction, by way of its records."""
    entry = txn.decode(body)
    header, converted = entry.header, tuple(map(_public, changes(entry)))
    if len(converted) > 1 and any(change.kind == "error" for change in converted):
        # A failed multi has the records of the operations before the failure, which were undone.
        converted = tuple(Change("error", error=change.error) for change in converted)
    return Commit(zxid, header.time_ms, header.session, header.cxid, header.type, converted, body)


def _public(change: TxnChange) -> Change:
    """Convert a change to the type of the plugin API."""
    kind, header = KINDS[change.op], change.header
    owned = change.ephemeral or header.type in (Op.CREATE_SESSION, Op.CLOSE_SESSION)
    acl = None
    if kind in ("create", "set_acl"):
        acl = compact(
            encode((entry.perms, entry.id.scheme, entry.id.id) for entry in change.acl or ())
        )
    version = None if kind == "create" else change.version
    owner = header.session if owned else 0
    return Change(kind, change.path or None, change.data, version, owner, change.error, acl)
