"""A log entry as commit observers see it. Pure."""

from __future__ import annotations

import struct
from typing import Final

from zkd.jute import records as rec
from zkd.jute import txn
from zkd.jute.codec import Reader
from zkd.jute.protocol import Op
from zkd.plugins.api import Change, Commit
from zkd.tree.acl import WORLD_ALL, compact, encode

CREATES: Final = (rec.CreateTxn, rec.CreateContainerTxn, rec.CreateTTLTxn)
_BEGINNING: Final = struct.Struct(">qiqqii")
"""The header, and the length of the path."""
_INT: Final = struct.Struct(">i")
_SET_DATA, _DELETE = int(Op.SET_DATA), int(Op.DELETE)
_COMMON: Final = frozenset({_SET_DATA, _DELETE, int(Op.CREATE), int(Op.CREATE2)})


def decode(zxid: int, body: bytes) -> Commit:
    """`body`: TxnHeader, record, optional digest. Raises Malformed."""
    try:
        return _decode_common(zxid, body) or decode_records(zxid, body)
    except (struct.error, UnicodeDecodeError):
        return decode_records(zxid, body)


def _decode_common(zxid: int, body: bytes) -> Commit | None:
    """A setData, a delete, or a create with the open ACL, without records; otherwise None.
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
    """The same as `decode`, by the records of the protocol."""
    entry = txn.decode(body)
    header = entry.header
    changes = _changes(header.type, header.session, entry.record)
    return Commit(
        zxid, header.time_ms, header.session, header.cxid, header.type, tuple(changes), body
    )


def _changes(kind: int, session: int, record: rec.Record | None) -> list[Change]:
    if kind == Op.CLOSE_SESSION:
        paths = record.paths2Delete or () if isinstance(record, rec.CloseSessionTxn) else ()
        deletes = [Change("delete", path, owner=session) for path in paths]
        return [*deletes, Change("close_session", owner=session)]
    if isinstance(record, rec.MultiTxn):
        found: list[Change] = []
        for part in record.txns or ():
            inner = txn.decode_record(part.type, Reader(part.data or b""))
            found += _changes(part.type, session, inner)
        return found
    return [_change(session, record)]


def _list(acl: tuple[rec.ACL, ...] | None) -> bytes | None:
    """As znodes keep it."""
    return compact(encode((one.perms, one.id.scheme, one.id.id) for one in acl or ()))


def _change(session: int, record: rec.Record | None) -> Change:
    if isinstance(record, CREATES):
        ephemeral = isinstance(record, rec.CreateTxn) and record.ephemeral
        owner = session if ephemeral else 0
        return Change("create", record.path, record.data, owner=owner, acl=_list(record.acl))
    if isinstance(record, rec.DeleteTxn):
        return Change("delete", record.path)
    if isinstance(record, rec.SetDataTxn):
        return Change("set_data", record.path, record.data, record.version)
    if isinstance(record, rec.SetACLTxn):
        return Change("set_acl", record.path, version=record.version, acl=_list(record.acl))
    if isinstance(record, rec.CheckVersionTxn):
        return Change("check", record.path, version=record.version)
    if isinstance(record, rec.CreateSessionTxn):
        return Change("create_session", owner=session)
    assert isinstance(record, rec.ErrorTxn)
    return Change("error", error=record.err)
