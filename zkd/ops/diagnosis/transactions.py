"""Reads the transactions of a log for `zkd log` and `zkd requests`.

The log has every write of the last `log.retain` transactions, from the clients of all servers, also
from sessions that have ended. The transaction that closes a session names the znodes it deletes.
"""

from __future__ import annotations

import math
import os
from collections import deque
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

from zkd.base.jute.changes import TxnChange, changes, refusal
from zkd.base.jute.codec import Malformed
from zkd.base.jute.names import OP_LABELS, OP_NAMES, UNKNOWN_LABEL, UNKNOWN_NAME
from zkd.base.jute.protocol import Op
from zkd.base.jute.txn import HEADER, HEADER_BYTES, TxnHeader, decode
from zkd.ops.archive.history import Moment
from zkd.ops.client.text import code_name
from zkd.storage.files import LOG_NAME
from zkd.storage.treefile.schema import unsigned
from zkd.storage.txnlog.log import ALL_ZXIDS, MAX_ZXID, LogReader
from zkd.storage.txnlog.scan import Row, ScannedLog, Tell
from zkd.tree.paths import is_below


@dataclass(frozen=True, slots=True)
class Transaction:
    """One transaction of a log.

    `size` is its length without the header. `error` is 0, or the code with which the write was
    refused. `changes` are its operations on znodes, including checks.
    """

    header: TxnHeader
    size: int
    error: int
    changes: tuple[TxnChange, ...]

    @classmethod
    def decode(cls, body: bytes) -> Transaction:
        """Take a transaction apart. If its record cannot be read, it has no changes."""
        try:
            entry = decode(body)
            header, found = entry.header, changes(entry)
        except Malformed:
            header, found = TxnHeader.decode(body), []
        of_znodes = tuple(one for one in found if one.path)
        return cls(header, len(body) - HEADER_BYTES, refusal(found), of_znodes)

    @property
    def op(self) -> str:
        """The name of the operation. The log does not say which request has led to an `error`."""
        return OP_NAMES.get(self.header.type, UNKNOWN_NAME)

    @property
    def label(self) -> str:
        """The short label of the operation."""
        return OP_LABELS.get(self.header.type, UNKNOWN_LABEL)

    @property
    def session(self) -> int:
        """The session id as an unsigned number; 0 for the server itself."""
        return unsigned(self.header.session)

    @property
    def result(self) -> str:
        """`ok`, or the name of the error."""
        return code_name(self.error) if self.error else "ok"


@dataclass(frozen=True, slots=True)
class Selection:
    """Which transactions of a log are wanted. `since` and `until` are both included."""

    since: Moment | None = None
    until: Moment | None = None
    path: str | None = None
    session: int | None = None

    def transactions(self, log: ScannedLog, tell: Tell) -> Iterator[Transaction]:
        """Yield the wanted transactions in their order. Raises OperatorError."""
        for _, body in self._candidates(log, tell):
            found = Transaction.decode(body)
            if self.path is None or any(is_below(one.path, self.path) for one in found.changes):
                yield found

    def last(self, count: int, log: ScannedLog, tell: Tell) -> Iterator[Transaction]:
        """Yield the last `count` wanted transactions. The log is read twice, so that only their
        zxids have to be kept in memory."""
        if self.path is None:
            zxids = deque((zxid for zxid, _ in self._candidates(log, tell)), count)
        else:
            zxids = deque((one.header.zxid for one in self.transactions(log, tell)), count)
        if zxids:
            chosen = set(zxids)
            again = replace(self, since=Moment(zxids[0]), until=Moment(zxids[-1]))
            for one in again.transactions(log, lambda fault: None):
                if one.header.zxid in chosen:
                    yield one

    def _candidates(self, log: ScannedLog, tell: Tell) -> Iterator[Row]:
        """Yield the rows whose header is wanted and whose bytes contain the path."""
        since, until = self.since or Moment(), self.until or Moment()
        after = ALL_ZXIDS if since.zxid is None else since.zxid - 1
        upto = MAX_ZXID if until.zxid is None else until.zxid
        earliest = -math.inf if since.time_ms is None else since.time_ms
        latest = math.inf if until.time_ms is None else until.time_ms
        needle = _needle(self.path)
        for row in log.rows(after, upto, tell):
            body = row[1]
            session, _, _, time_ms, _ = HEADER.unpack_from(body)
            if (
                earliest <= time_ms <= latest
                and (self.session is None or unsigned(session) == self.session)
                and needle in body
            ):
                yield row


def newest(log_dir: Path, committed: int, below: str | None = None) -> Iterator[Transaction]:
    """Yield the committed transactions of a running server, the newest first. With `below`, yield
    only errors and transactions that contain this path. Raises OSError, LogCorrupt and the
    errors of SQLite."""
    path = log_dir / LOG_NAME
    path.with_name(f"{LOG_NAME}-shm").stat()  # of a stopped server SQLite would make one, as root
    needle = _needle(below)
    with closing(LogReader(path)) as log:
        for zxid, body in log.backwards():
            if zxid <= committed and (needle in body or TxnHeader.decode(body).type == Op.ERROR):
                yield Transaction.decode(body)


def _needle(path: str | None) -> bytes:
    """Return the bytes that every transaction at or below a path contains."""
    return os.fsencode((path or "").rstrip("/"))
