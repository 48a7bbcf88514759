"""The operations of a multi: parsing the request and building the parts of its transaction.

Source: `MultiOperationRecord.java`, `Op.java`, `CreateOptions.java` of Apache ZooKeeper 3.9.5;
docs/development/client-protocol.md 8.6.
"""

from __future__ import annotations

from typing import Final

from zkd.base.jute.codec import NULL, Malformed, Reader, int_
from zkd.base.jute.names import CLICKHOUSE_WRITES
from zkd.base.jute.protocol import Op
from zkd.tree import acl as acls

SEQUENTIAL_FLAGS: Final = frozenset({2, 3, 6})
"""The create flags of sequential znodes."""
_TTL_FLAGS: Final = (5, 6)
EXTENDED: Final = b"zk"
"""The mark of a multi that may hold ClickHouse Keeper's writes (clickhouse/requests.py)."""
_REMOVAL: Final = int_(Op.REMOVE_RECURSIVE)


def is_extended(body: bytes) -> bool:
    return body[-4:-2] == EXTENDED


def may_remove_subtrees(body: bytes) -> bool:
    """Return whether a multi may cause much more work than its size suggests."""
    return is_extended(body) and _REMOVAL in body


def read_path_and_acl(op: int, reader: Reader) -> tuple[str | None, int, int]:
    """Read a create or setACL; return (path, ACL's start offset, end offset). Raises Malformed."""
    path = reader.string()
    if op != Op.SET_ACL:
        reader.skip()
    start = reader.pos
    acls.skip(reader)
    return path, start, reader.pos


def split(body: bytes, extended: bool = False) -> list[tuple[int, bytes]]:
    """Split a multi into (opcode, request) pairs; raise Malformed as Apache ZooKeeper would. A
    create with the container flag becomes createContainer; createTTL without TTL flags, create.
    `extended` allows ClickHouse Keeper's writes."""
    reader = Reader(body)
    ops: list[tuple[int, bytes]] = []
    while True:
        op = reader.int_()
        done = reader.boolean()
        reader.int_()
        if done:
            return ops
        start = reader.pos
        if op in (Op.CREATE, Op.CREATE2, Op.CREATE_CONTAINER, Op.CREATE_TTL):
            op, request = _create(op, reader)
        elif op == Op.SET_DATA:
            _path(reader)
            reader.skip()
            reader.int_()
            request = body[start : reader.pos]
        elif extended and op == Op.CREATE_IF_NOT_EXISTS:
            request = _create(op, reader)[1]
        elif op in (Op.DELETE, Op.CHECK) or (extended and op in CLICKHOUSE_WRITES):
            _path(reader)
            reader.int_()
            request = body[start : reader.pos]
        else:
            raise Malformed(f"operation {op} is not allowed in a multi")
        ops.append((op, request))


class UnreadableMulti(Malformed):
    """A malformed multi that, as in Apache ZooKeeper, is refused without consuming a zxid."""


def _path(reader: Reader) -> None:
    if not reader.skip():
        raise Malformed("an operation without a path")


def _create(op: int, reader: Reader) -> tuple[int, bytes]:
    start = reader.pos
    _path(reader)
    reader.skip()
    acl_start = reader.pos
    acls.skip(reader)
    null_acl = reader.buf.startswith(NULL, acl_start)
    flags = reader.int_()
    end = reader.pos
    if op == Op.CREATE_TTL:
        reader.long()
        if flags in _TTL_FLAGS:
            return op, reader.buf[start : reader.pos]
        op = Op.CREATE
    elif not 0 <= flags <= 6:
        raise Malformed("a create with invalid flags in a multi")
    elif null_acl:
        raise UnreadableMulti("a create with a null ACL within a multi")
    elif flags in _TTL_FLAGS:
        raise Malformed("a create with TTL flags in a multi")
    return (Op.CREATE_CONTAINER if flags == 4 else op), reader.buf[start:end]


def result(op: int) -> int:
    """Return the result type in a multi's reply for a successful operation with this opcode."""
    return Op.CREATE2 if op > Op.CHECK else op
