"""What the transaction log says of the last writes: who made each, what it changed, how it ended.

The log has every write of the last `log.retain` transactions, of clients of all servers, also those
of sessions that are over: what a session's end deletes stands in the transaction that closes it.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from zkd.jute import records as rec
from zkd.jute.codec import Malformed, Reader
from zkd.jute.protocol import Err, Op
from zkd.jute.txn import HEADER_BYTES, TxnHeader, decode, decode_record
from zkd.server.frontend.replies import OP_LABELS
from zkd.storage.log import LOG_NAME, LogReader

Operation = tuple[str, str]
"""Its label, as `requests` and `cons` show it, and its path."""


@dataclass(frozen=True, slots=True)
class Transaction:
    """One row of the log. `error`: 0, or the code with which the write was refused."""

    zxid: int
    time_s: float
    session: int
    xid: int
    label: str
    bytes: int
    error: int
    operations: tuple[Operation, ...]


def newest(log_dir: Path, committed: int, below: str | None = None) -> Iterator[Transaction]:
    """The committed transactions, the newest first; with `below` only errors and those that touch a
    znode at or below this path. Raises OSError and the errors of SQLite."""
    path = log_dir / LOG_NAME
    path.with_name(f"{LOG_NAME}-shm").stat()  # of a stopped server SQLite would make one, as root
    log = LogReader(path)
    needle = b"" if below in (None, "/") else str(below).rstrip("/").encode()
    try:
        for zxid, body in log.backwards():
            if zxid > committed:
                continue
            header = TxnHeader.decode(body)
            if needle in body or header.type == Op.ERROR:
                yield _transaction(header, body)
    finally:
        log.close()


def _transaction(header: TxnHeader, body: bytes) -> Transaction:
    record = record_of(body)
    return Transaction(
        header.zxid,
        header.time_ms / 1000,
        header.session,
        header.cxid,
        OP_LABELS.get(header.type, "NA"),
        len(body) - HEADER_BYTES,
        error_of(record),
        tuple(
            (OP_LABELS.get(kind, "NA"), getattr(part, "path", None) or "")
            for kind, part in parts(header.type, record)
        ),
    )


def record_of(body: bytes) -> rec.Record | None:
    """What a transaction has behind its header; None if that cannot be read."""
    try:
        return decode(body).record
    except Malformed:
        return None


def error_of(record: rec.Record | None) -> int:
    """0, or the code with which a write was refused: for a multi, that of the part that failed."""
    if isinstance(record, rec.ErrorTxn):
        return record.err
    if isinstance(record, rec.MultiTxn):
        for part in record.txns or ():
            if part.type == Op.ERROR:
                error = decode_record(part.type, Reader(part.data or b""))
                assert isinstance(error, rec.ErrorTxn)
                if error.err not in (0, Err.RUNTIME_INCONSISTENCY):
                    return error.err
    return 0


def parts(kind: int, record: rec.Record | None) -> Iterator[tuple[int, rec.Record]]:
    """Each znode's change, as the opcode and the record of a transaction of its own. The end of a
    session deletes its ephemerals."""
    if isinstance(record, rec.MultiTxn):
        for part in record.txns or ():
            if part.type != Op.ERROR:
                yield part.type, decode_record(part.type, Reader(part.data or b""))
    elif isinstance(record, rec.CloseSessionTxn):
        yield from ((Op.DELETE, rec.DeleteTxn(path or "")) for path in record.paths2Delete or ())
    elif record is not None and getattr(record, "path", None):
        yield kind, record
