"""Opens, reads and counts the transactions of a log for `zkd log` and `zkd requests`.

The log has every write of the last `log.retain` transactions, from the clients of all servers, also
from sessions that have ended. The transaction that closes a session names the znodes it deletes.
"""

from __future__ import annotations

import math
import os
from collections import Counter, deque
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

import apsw

from zkd.base import on_disk
from zkd.base.errors import OperatorError
from zkd.base.jute.changes import TxnChange, changes, refusal
from zkd.base.jute.codec import Malformed
from zkd.base.jute.names import OP_LABELS, OP_NAMES, UNKNOWN_LABEL, UNKNOWN_NAME, op_name
from zkd.base.jute.protocol import Op
from zkd.base.jute.txn import HEADER, HEADER_BYTES, TxnHeader, decode
from zkd.ops.archive.history import Moment, time_text
from zkd.ops.client.target import Target
from zkd.ops.client.text import code_name
from zkd.ops.local.server_files import is_binary
from zkd.storage.apache.log_file import FOLDER, LOG_MAGIC, log_files
from zkd.storage.apache.snapshot_file import SNAPSHOT_MAGIC
from zkd.storage.database import leaving_no_trace
from zkd.storage.files import LOG_NAME, find_log
from zkd.storage.snapshots.recognition import SQLITE_MAGIC
from zkd.storage.treefile.schema import unsigned
from zkd.storage.treefile.stored_settings import log_dir_of
from zkd.storage.txnlog.log import ALL_ZXIDS, MAX_ZXID, LogReader
from zkd.storage.txnlog.scan import ApacheLog, OnFault, Row, ScannedLog, ZkdLog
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
            header, decoded = entry.header, changes(entry)
        except Malformed:
            header, decoded = TxnHeader.decode(body), []
        of_znodes = tuple(change for change in decoded if change.path)
        return cls(header, len(body) - HEADER_BYTES, refusal(decoded), of_znodes)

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

    def transactions(self, log: ScannedLog, tell: OnFault) -> Iterator[Transaction]:
        """Yield the wanted transactions in their order. Raises OperatorError."""
        for _, body in self._candidates(log, tell):
            transaction = Transaction.decode(body)
            if self.path is None or any(
                is_below(change.path, self.path) for change in transaction.changes
            ):
                yield transaction

    def last(self, count: int, log: ScannedLog, tell: OnFault) -> Iterator[Transaction]:
        """Yield the last `count` wanted transactions. The log is read twice, so that only their
        zxids have to be kept in memory."""
        if self.path is None:
            zxids = deque((zxid for zxid, _ in self._candidates(log, tell)), count)
        else:
            zxids = deque(
                (transaction.header.zxid for transaction in self.transactions(log, tell)), count
            )
        if zxids:
            chosen = set(zxids)
            again = replace(self, since=Moment(zxids[0]), until=Moment(zxids[-1]))
            for candidate in again.transactions(log, lambda fault: None):
                if candidate.header.zxid in chosen:
                    yield candidate

    def _candidates(self, log: ScannedLog, tell: OnFault) -> Iterator[Row]:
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


def newest(
    log_dir: Path, committed: int, below: str | None, on_damage: Callable[[str], None]
) -> Iterator[Transaction]:
    """Yield the committed transactions of a running server, the newest first. With `below`, yield
    only errors and transactions that contain this path. `on_damage` gets a message for each damaged
    transaction. Raises OSError and the errors of SQLite."""
    path = log_dir / LOG_NAME
    path.with_name(f"{LOG_NAME}-shm").stat()  # of a stopped server SQLite would make one, as root
    needle = _needle(below)
    with closing(LogReader(path)) as log:
        for zxid, body in log.backwards(on_damage):
            if zxid <= committed and (needle in body or TxnHeader.decode(body).type == Op.ERROR):
                yield Transaction.decode(body)


def _needle(path: str | None) -> bytes:
    """Return the bytes that every transaction at or below a path contains."""
    return os.fsencode((path or "").rstrip("/"))


# -- opening the log of zkd or Apache ZooKeeper that a command refers to ---------------------------


@contextmanager
def opened_log(target: Target) -> Iterator[ScannedLog]:
    """Open the log file that a target names, the log in its directory, or the log of its server.
    No file is created or changed. Raises OperatorError."""
    try:
        with leaving_no_trace(), closing(_opened(target)) as log:
            yield log
    except (apsw.Error, UnicodeDecodeError) as error:
        raise OperatorError(
            f"the log cannot be read: {error}",
            str(target.path or ""),
            "see `zkd check`",
            code="cannot_open",
        ) from error


def _opened(target: Target) -> ScannedLog:
    given = target.path
    if given is not None and on_disk.is_dir(given):
        return _in_directory(target.log_dir or given)
    if given is not None and on_disk.is_file(given):
        with given.open("rb") as file:
            head = file.read(len(SQLITE_MAGIC))
        if head.startswith(SQLITE_MAGIC):
            return ZkdLog(given)
        if head.startswith(LOG_MAGIC):
            return ApacheLog([given])
        if head.startswith(SNAPSHOT_MAGIC):
            raise OperatorError(
                "this is a snapshot, not a log",
                str(given),
                f"see `zkd snapshot dump {given}`",
                code="unknown_format",
            )
        if is_binary(given):
            raise OperatorError(
                "this is neither a transaction log nor a configuration",
                str(given),
                f"specify the server's CONFIG, its {LOG_NAME}, or an Apache ZooKeeper log.* file",
                code="unknown_format",
            )
    return _in_directory(target.files.data_log_dir)


def _in_directory(directory: Path) -> ScannedLog:
    for place in (directory, log_dir_of(directory)):
        if on_disk.exists(path := find_log(place)):
            return ZkdLog(path)
    for place in (directory / FOLDER, directory):
        if files := log_files(place, ALL_ZXIDS):
            return ApacheLog(files)
    raise OperatorError(
        f"there is no transaction log: neither {LOG_NAME} nor {FOLDER}/log.*",
        str(directory),
        "specify the server's CONFIG, its dataLogDir, or a log file",
        code="log_missing",
    )


# -- counts by operation, path and session, in constant memory -------------------------------------

TOP: Final = 10
HELD: Final = 10_000
"""The number of paths or sessions that are counted in memory before they go into a file."""


class NameCounter:
    """Counts any number of names exactly: what does not fit into memory is in a temporary file."""

    def __init__(self) -> None:
        self._db = apsw.Connection("")
        self._db.execute("CREATE TABLE seen(name TEXT PRIMARY KEY, n INTEGER) WITHOUT ROWID")
        self._held: Counter[str] = Counter()

    def add(self, name: str) -> None:
        self._held[name] += 1
        if len(self._held) >= HELD:
            self._store()

    def _store(self) -> None:
        with self._db:
            self._db.executemany(
                "INSERT INTO seen VALUES(?, ?) ON CONFLICT(name) DO UPDATE SET n = n + excluded.n",
                self._held.items(),
            )
        self._held.clear()

    def top(self) -> list[tuple[str, int]]:
        """Return the most frequent names with their counts."""
        self._store()
        sql = "SELECT name, n FROM seen ORDER BY n DESC, name LIMIT ?"
        rows: list[Any] = self._db.execute(sql, (TOP,)).fetchall()
        return rows


@dataclass(slots=True)
class LogStatistics:
    """The counts of the transactions that were added. `operations` counts by label."""

    first: Transaction | None = None
    last: Transaction | None = None
    transactions: int = 0
    bytes: int = 0
    operations: Counter[str] = field(default_factory=Counter)
    errors: Counter[str] = field(default_factory=Counter)
    paths: NameCounter = field(default_factory=NameCounter)
    sessions: NameCounter = field(default_factory=NameCounter)

    def add(self, transaction: Transaction, below: str | None) -> None:
        """Count a transaction. Of its paths, only those at or below `below` are counted."""
        self.first = self.first or transaction
        self.last = transaction
        self.transactions += 1
        self.bytes += transaction.size
        self.operations[transaction.label] += 1
        if transaction.error:
            self.errors[transaction.result] += 1
            return
        self.sessions.add(hex(transaction.session))
        for change in transaction.changes:
            if change.type != Op.CHECK and (below is None or is_below(change.path, below)):
                self.paths.add(change.path)

    def as_object(self) -> dict[str, Any]:
        """Return the counts as `zkd log stats --json` prints them."""
        seconds = 0.0
        if self.first and self.last:
            seconds = (self.last.header.time_ms - self.first.header.time_ms) / 1000
        by_name: Counter[str] = Counter()
        for label, count in self.operations.items():
            by_name[op_name(label)] += count
        return {
            "first": _end(self.first),
            "last": _end(self.last),
            "transactions": self.transactions,
            "bytes": self.bytes,
            "per_second": round(self.transactions / seconds, 3) if seconds > 0 else None,
            "operations": dict(self.operations.most_common()),
            "by_operation": dict(by_name.most_common()),
            "errors": dict(self.errors.most_common()),
            "paths": [{"path": name, "writes": n} for name, n in self.paths.top()],
            "sessions": [{"session": name, "writes": n} for name, n in self.sessions.top()],
        }


def _end(transaction: Transaction | None) -> dict[str, str] | None:
    if transaction is None:
        return None
    return {"zxid": hex(transaction.header.zxid), "time": time_text(transaction.header.time_ms)}
