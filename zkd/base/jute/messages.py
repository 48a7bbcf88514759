"""The record type of each opcode, and the framing of multi.

Source: `ZooDefs.java`, `MultiOperationRecord.java`, `MultiResponse.java` of Apache ZooKeeper;
docs/development/client-protocol.md 7, 8.6 and 8.7.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache
from typing import Final

from zkd.base.jute import records as rec
from zkd.base.jute.codec import Malformed, Reader
from zkd.base.jute.names import MULTI_OPS, MULTI_READ_OPS
from zkd.base.jute.protocol import Op

REQUESTS: Final[dict[int, type[rec.Record]]] = {
    Op.CREATE: rec.CreateRequest,
    Op.CREATE2: rec.CreateRequest,
    Op.CREATE_CONTAINER: rec.CreateRequest,
    Op.CREATE_TTL: rec.CreateTTLRequest,
    Op.DELETE: rec.DeleteRequest,
    Op.DELETE_CONTAINER: rec.PathRequest,
    Op.EXISTS: rec.ReadRequest,
    Op.GET_DATA: rec.ReadRequest,
    Op.GET_CHILDREN: rec.ReadRequest,
    Op.GET_CHILDREN2: rec.ReadRequest,
    Op.SET_DATA: rec.SetDataRequest,
    Op.GET_ACL: rec.PathRequest,
    Op.SET_ACL: rec.SetACLRequest,
    Op.SYNC: rec.PathRequest,
    Op.CHECK: rec.CheckVersionRequest,
    Op.RECONFIG: rec.ReconfigRequest,
    Op.CHECK_WATCHES: rec.WatchesRequest,
    Op.REMOVE_WATCHES: rec.WatchesRequest,
    Op.ADD_WATCH: rec.WatchesRequest,
    Op.AUTH: rec.AuthPacket,
    Op.SET_WATCHES: rec.SetWatches,
    Op.SET_WATCHES2: rec.SetWatches2,
    Op.SASL: rec.SASLToken,
    Op.GET_EPHEMERALS: rec.PathRequest,
    Op.GET_ALL_CHILDREN_NUMBER: rec.PathRequest,
    Op.GET_CHILDREN_PAGE: rec.GetChildrenPageRequest,
    Op.CHECK_NOT_EXISTS: rec.CheckVersionRequest,
    Op.CREATE_IF_NOT_EXISTS: rec.CreateRequest,
    Op.REMOVE_RECURSIVE: rec.DeleteRequest,  # with a limit in place of the version
}
"""The record type of each request's body, except for multis and requests without a body."""

_END: Final = rec.MultiHeader(-1, True, -1).encode()


def join_multi(ops: Iterable[tuple[int, bytes]]) -> bytes:
    """Return the body of a multi or multiRead from the opcodes and encoded records."""
    return b"".join([_header(op) + record for op, record in ops]) + _END


@cache
def _header(op: int) -> bytes:
    return rec.MultiHeader(op, False, -1).encode()


def decode_multi(reader: Reader) -> list[tuple[int, rec.Record]]:
    """Decode a multi or multiRead as (opcode, request) pairs. Mixing the two raises Malformed."""
    ops: list[tuple[int, rec.Record]] = []
    while not (header := rec.MultiHeader.decode(reader)).done:
        if header.type not in MULTI_OPS and header.type not in MULTI_READ_OPS:
            raise Malformed(f"operation {header.type} is not allowed in a multi")
        if ops and (header.type in MULTI_READ_OPS) != (ops[0][0] in MULTI_READ_OPS):
            raise Malformed("a multi mixes reads and writes")
        ops.append((header.type, REQUESTS[header.type].decode(reader)))
    return ops
