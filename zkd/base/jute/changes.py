"""Reads a transaction as a list of changes, for the history, `zkd log` and commit observers."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from zkd.base.jute import records as rec
from zkd.base.jute.codec import Malformed, Reader, int_at, text
from zkd.base.jute.names import CREATES, OP_NAMES, ZNODE_WRITES
from zkd.base.jute.protocol import Err, Op
from zkd.base.jute.txn import HEADER_BYTES, DecodedTxn, TxnHeader, decode, decode_record, part_error
from zkd.base.omitted import is_omitted, size_of

MULTI: Final = "multi"
CLOSED: Final = "session closed"
EXPIRED: Final = "session expired"
REAPED: Final = "container or TTL"
"""The `TxnChange.cause` when the server deletes an empty container or an expired TTL node."""

_IN_MULTI: Final = ZNODE_WRITES | {Op.CHECK, Op.ERROR}


@dataclass(slots=True)
class TxnChange:
    """One operation of a transaction, with the whole transaction's `header`. `record` is None for a
    closeSession and its deletions of ephemerals. `path` is empty if no znode is concerned."""

    header: TxnHeader
    type: int
    path: str
    record: rec.Record | None

    @property
    def op(self) -> str:
        """The name of the operation, such as setData."""
        return OP_NAMES[self.type]

    @property
    def zxid(self) -> int:
        return self.header.zxid

    @property
    def time_ms(self) -> int:
        return self.header.time_ms

    @property
    def session(self) -> int:
        """The session id as an unsigned number; 0 for the server itself."""
        return self.header.session & (1 << 64) - 1

    @property
    def data(self) -> bytes | None:
        """The data written, or None. Data that `history.omit` left out is a placeholder."""
        return getattr(self.record, "data", None)

    @property
    def omitted(self) -> bool:
        """Whether the recorded history holds only a placeholder instead of the data."""
        return is_omitted(self.data)

    @property
    def size(self) -> int | None:
        """The length of the data; None for an operation without data."""
        return size_of(self.data) if hasattr(self.record, "data") else None

    @property
    def version(self) -> int | None:
        """The new version of the data or the ACL, or the version that a check has found."""
        return 0 if self.type in CREATES else getattr(self.record, "version", None)

    @property
    def acl(self) -> tuple[rec.ACL, ...] | None:
        """The ACL that a create or a setAcl has set."""
        return getattr(self.record, "acl", None)

    @property
    def ephemeral(self) -> bool:
        """Whether the operation creates an ephemeral znode."""
        return isinstance(self.record, rec.CreateTxn) and self.record.ephemeral

    @property
    def error(self) -> int:
        """The error code if the operation has the type error; otherwise 0."""
        return self.record.err if isinstance(self.record, rec.ErrorTxn) else 0

    @property
    def cause(self) -> str:
        """A label for a multi, a session's end, or a container's or TTL node's expiry; else ""."""
        header = self.header
        if header.type == Op.CLOSE_SESSION:
            return CLOSED if header.cxid else EXPIRED
        if header.type == Op.DELETE_CONTAINER and not header.session:
            return REAPED
        return MULTI if header.type == Op.MULTI else ""

    @property
    def by_server(self) -> bool:
        """Whether no client has asked for the change."""
        return self.cause in (EXPIRED, REAPED)


def changes(transaction: DecodedTxn) -> list[TxnChange]:
    """Return a transaction's operations in order. Raises Malformed. A failed multi has errors among
    them and no effect. A closeSession is preceded by a delete for each ephemeral that it lists."""
    header, record = transaction.header, transaction.record
    if header.type == Op.CLOSE_SESSION:
        paths = record.paths2Delete or () if isinstance(record, rec.CloseSessionTxn) else ()
        deletes = [TxnChange(header, Op.DELETE, path, None) for path in paths if path]
        return [*deletes, TxnChange(header, Op.CLOSE_SESSION, "", None)]
    if not isinstance(record, rec.MultiTxn):
        return [TxnChange(header, header.type, getattr(record, "path", None) or "", record)]
    operations = []
    for part in record.txns or ():
        if part.type not in _IN_MULTI:
            raise Malformed(f"type {part.type} is not allowed in a multi")
        inner = decode_record(part.type, Reader(part.data or b""))
        if isinstance(inner, rec.ErrorTxn):
            inner = rec.ErrorTxn(part_error(inner.err))
        operations.append(TxnChange(header, part.type, getattr(inner, "path", None) or "", inner))
    return operations


def named_znodes(body: bytes) -> list[tuple[int, str]]:
    """Return the type and the path of each of a transaction's `changes` that writes a znode. This
    takes a fraction of the time of decoding it. Raises Malformed."""
    op = int_at(body, HEADER_BYTES - 4)
    if op in ZNODE_WRITES:
        return [(op, _path_at(body, HEADER_BYTES))]
    if op == Op.CLOSE_SESSION:
        return [(change.type, change.path) for change in changes(decode(body))[:-1]]
    named = []
    if op == Op.MULTI:
        reader = Reader(body, HEADER_BYTES)
        for _ in range(reader.int_()):
            if (kind := reader.int_()) in ZNODE_WRITES:
                named.append((kind, _path_at(body, reader.pos + 4)))
            reader.skip()
    return named


def _path_at(body: bytes, at: int) -> str:
    """Read the path with which the record of every write begins."""
    return text(body[at + 4 : at + 4 + int_at(body, at)])


def refusal(operations: Iterable[TxnChange]) -> int:
    """The error code of a failed transaction, or of the failed part of a multi; otherwise 0."""
    return next(
        (
            change.error
            for change in operations
            if change.error not in (0, Err.RUNTIME_INCONSISTENCY)
        ),
        0,
    )
