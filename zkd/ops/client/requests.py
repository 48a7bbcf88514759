"""Builds client protocol requests and decodes their responses. Does no I/O.

The functions build the requests that callers send in bulk or as parts of a multi. The simplest
requests are encoded without a record, which is faster.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final, NamedTuple

from zkd.base.jute import records as rec
from zkd.base.jute.codec import Reader, boolean, buffer, int_, string
from zkd.base.jute.messages import join_multi
from zkd.base.jute.protocol import WHY, CreateMode, Op

HEADER_BYTES: Final = 8
"""The size of a request's xid and opcode."""
REQUEST_MAX: Final = 0xFFFFF
"""The default of `jute.maxbuffer`: a server closes the connection at a longer request."""
_WITH_TTL: Final = (CreateMode.PERSISTENT_WITH_TTL, CreateMode.PERSISTENT_SEQUENTIAL_WITH_TTL)
_RESPONSES: Final[dict[int, type[rec.Record]]] = {
    Op.CREATE: rec.CreateResponse,
    Op.CREATE2: rec.Create2Response,
    Op.CREATE_CONTAINER: rec.Create2Response,
    Op.CREATE_TTL: rec.Create2Response,
    Op.EXISTS: rec.StatResponse,
    Op.GET_DATA: rec.GetDataResponse,
    Op.SET_DATA: rec.StatResponse,
    Op.GET_ACL: rec.GetACLResponse,
    Op.SET_ACL: rec.StatResponse,
    Op.GET_CHILDREN: rec.GetChildrenResponse,
    Op.GET_CHILDREN2: rec.GetChildren2Response,
    Op.RECONFIG: rec.GetDataResponse,
    Op.GET_EPHEMERALS: rec.GetChildrenResponse,
    Op.GET_ALL_CHILDREN_NUMBER: rec.IntResponse,
    Op.WHO_AM_I: rec.WhoAmIResponse,
}


class WireRequest(NamedTuple):
    """An opcode and its encoded record."""

    type: int
    record: bytes = b""

    @property
    def size(self) -> int:
        """The number of bytes that a server compares with `jute.maxbuffer`."""
        return HEADER_BYTES + len(self.record)

    def frame(self, xid: int) -> bytes:
        """Return the request as it is sent."""
        return int_(self.size) + int_(xid) + int_(self.type) + self.record


def response(op: int, reader: Reader) -> Any:
    """Read the record of a successful reply; None if it has no content. Raises Malformed.

    A multi or multiRead gives a list with a result for each part. If a part has failed, the result
    is its error code. A sync gives the decision of `dry_run`, if the reply has one.
    """
    if op == Op.SYNC:
        reader.string()
        return (reader.int_(), reader.string() or "") if reader.pos < len(reader.buf) else None
    if op not in (Op.MULTI, Op.MULTI_READ):
        return _RESPONSES[op].decode(reader) if op in _RESPONSES else None
    results = []
    while not (header := rec.MultiHeader.decode(reader)).done:
        if header.type == Op.ERROR:
            results.append(reader.int_())
        else:  # in ClickHouse Keeper's form, a failed read has its own opcode and no record
            results.append(header.err or response(header.type, reader))
    return results


def create(
    path: str, data: bytes | None, acl: Sequence[rec.ACL], mode: int, ttl_ms: int
) -> WireRequest:
    """Build a create. The opcode follows from the mode, as in Apache ZooKeeper's client."""
    if mode in _WITH_TTL:
        record = rec.CreateTTLRequest(path, data, tuple(acl), mode, ttl_ms)
        return WireRequest(Op.CREATE_TTL, record.encode())
    op = Op.CREATE_CONTAINER if mode == CreateMode.CONTAINER else Op.CREATE
    return WireRequest(op, rec.CreateRequest(path, data, tuple(acl), mode).encode())


def delete(path: str, version: int) -> WireRequest:
    return WireRequest(Op.DELETE, string(path) + int_(version))


def remove_recursive(path: str, limit: int) -> WireRequest:
    """Build ClickHouse Keeper's deletion of a subtree with at most `limit` znodes."""
    return WireRequest(Op.REMOVE_RECURSIVE, string(path) + int_(limit))


def read(op: int, path: str, watch: bool = False) -> WireRequest:
    """Build an exists, getData, getChildren or getChildren2."""
    return WireRequest(op, string(path) + boolean(watch))


def set_data(path: str, data: bytes | None, version: int) -> WireRequest:
    return WireRequest(Op.SET_DATA, string(path) + buffer(data) + int_(version))


def about(op: int, path: str) -> WireRequest:
    """Build a request that consists of a path, such as getACL or sync."""
    return WireRequest(op, string(path))


def dry_run(path: str, perm: int, others: Sequence[tuple[str, str]] = ()) -> WireRequest:
    """Build a sync that asks about the request that needs `perm`, by `others` or by its sender."""
    named = int_(len(others)) + b"".join(string(scheme) + string(id_) for scheme, id_ in others)
    return WireRequest(Op.SYNC, string(path) + buffer(WHY) + int_(perm) + named)


def set_acl(path: str, acl: Sequence[rec.ACL], version: int) -> WireRequest:
    return WireRequest(Op.SET_ACL, rec.SetACLRequest(path, tuple(acl), version).encode())


def multi(operations: Iterable[WireRequest]) -> WireRequest:
    """Build a transaction: either all operations are done, or none."""
    return WireRequest(Op.MULTI, join_multi(operations))


def multi_read(op: int, paths: Iterable[str]) -> WireRequest:
    """Build one request with a getData or a getChildren of each path."""
    return WireRequest(Op.MULTI_READ, join_multi(read(op, path) for path in paths))
