"""Transactions as they go over the quorum wire and into a log: header, record, digest.

    TxnHeader (32 bytes)   record of the header's type   [TxnDigest (12 bytes)]

Two old forms are read: a create without `parentCVersion` (then -1), and a closeSession that is a
header alone. Because a closeSession may lack its record while a digest may follow, 12 bytes that
begin with the digest's version are a digest: two paths do not fit into them.
Source: `SerializeUtils.java`, `zookeeper.jute` of Apache ZooKeeper;
docs/development/storage-formats.md 1.
"""

from __future__ import annotations

from dataclasses import dataclass
from struct import Struct
from typing import Final

from zkd.base.jute import records as rec
from zkd.base.jute.codec import NO_LIMIT, Malformed, Reader, long_at
from zkd.base.jute.protocol import Op

HEADER: Final = Struct(">qiqqi")
"""The layout of a TxnHeader: clientId (session), cxid, zxid, time in ms, type."""

HEADER_BYTES: Final = 32
DIGEST_BYTES: Final = 12
DIGEST_VERSION: Final = 2

RECORDS: Final[dict[int, type[rec.Record]]] = {
    Op.CREATE: rec.CreateTxn,
    Op.CREATE2: rec.CreateTxn,
    Op.CREATE_CONTAINER: rec.CreateContainerTxn,
    Op.CREATE_TTL: rec.CreateTTLTxn,
    Op.DELETE: rec.DeleteTxn,
    Op.DELETE_CONTAINER: rec.DeleteTxn,
    Op.SET_DATA: rec.SetDataTxn,
    Op.RECONFIG: rec.SetDataTxn,
    Op.SET_ACL: rec.SetACLTxn,
    Op.CHECK: rec.CheckVersionTxn,
    Op.MULTI: rec.MultiTxn,
    Op.ERROR: rec.ErrorTxn,
    Op.CREATE_SESSION: rec.CreateSessionTxn,
    Op.CLOSE_SESSION: rec.CloseSessionTxn,
}
"""The record class of each transaction type. `check` occurs only inside a multi."""


@dataclass(frozen=True, slots=True)
class TxnHeader:
    """The header of a transaction: the request's session and xid, and the zxid, time and type."""

    session: int
    cxid: int
    zxid: int
    time_ms: int
    type: int

    def encode(self) -> bytes:
        return HEADER.pack(self.session, self.cxid, self.zxid, self.time_ms, self.type)

    @classmethod
    def decode(cls, body: bytes) -> TxnHeader:
        """Decode the header at the start of a transaction. Raises Malformed."""
        if len(body) < HEADER_BYTES:
            raise Malformed(f"a transaction of {len(body)} bytes has no header")
        return cls(*HEADER.unpack_from(body))


@dataclass(frozen=True, slots=True)
class DecodedTxn:
    """A whole transaction. `record` is None for a closeSession without its paths."""

    header: TxnHeader
    record: rec.Record | None
    digest: int | None


def decode(body: bytes, limit: int = NO_LIMIT) -> DecodedTxn:
    """Decode a transaction, with strings and buffers of at most `limit` bytes. Raises Malformed."""
    header = TxnHeader.decode(body)
    kind = RECORDS.get(header.type)
    if kind is None or header.type == Op.CHECK:
        raise Malformed(f"unknown transaction type {header.type}")
    reader = Reader(body, HEADER_BYTES, limit)
    record: rec.Record | None
    if header.type == Op.CLOSE_SESSION and not has_paths(body):
        record = None
    else:
        record = decode_record(header.type, reader)
    return DecodedTxn(header, record, read_digest(reader))


def decode_record(kind: int, reader: Reader) -> rec.Record:
    """Decode the record of a transaction, or of a part of a multi. Raises Malformed."""
    start = reader.pos
    try:
        return RECORDS[kind].decode(reader)
    except Malformed:
        if kind != Op.CREATE:
            raise
    reader.pos = start
    old = rec.CreateTxnV0.decode(reader)
    return rec.CreateTxn(old.path, old.data, old.acl, old.ephemeral, -1)


def part_error(stored: int) -> int:
    """Return the error code of a failed multi's operation from the first int of its record.

    Apache ZooKeeper relabels the operations before the failed one as errors but keeps their records
    (`DataTree.processTxn`), and sends them so in a DIFF. Such a record begins with a path's length.
    Real error codes are negative, so a positive `stored` means no error (0).
    """
    return min(stored, 0)


def time_of(body: bytes) -> int:
    """Return the time in a transaction's header, in ms since 1970; 0 if `body` is too short."""
    return long_at(body, 20) if len(body) >= HEADER_BYTES else 0


def count_in_order(content: bytes, lengths: list[int]) -> int:
    """Count concatenated transactions up to the first one that is older than its predecessor."""
    at, latest_ms = 0, time_of(content)
    for count, length in enumerate(lengths):
        time_ms = long_at(content, at + 20)
        if time_ms < latest_ms:
            return count
        at, latest_ms = at + length, time_ms
    return len(lengths)


def has_paths(body: bytes) -> bool:
    """Whether a closeSession transaction lists the ephemeral znodes that it deletes."""
    rest = len(body) - HEADER_BYTES
    if rest == DIGEST_BYTES and body[HEADER_BYTES : HEADER_BYTES + 4] == b"\0\0\0\2":
        return False
    return rest >= 4


def read_digest(reader: Reader) -> int | None:
    """Read the digest behind a record. Return None if it is missing or has another version."""
    if reader.remaining() < DIGEST_BYTES:
        return None
    version, digest = reader.int_(), reader.long()
    if version != DIGEST_VERSION:
        return None
    return digest if digest >= 0 else digest + (1 << 64)
