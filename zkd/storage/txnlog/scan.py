"""Reads a transaction log for inspection, reporting and skipping damage instead of stopping."""

from __future__ import annotations

import zlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final, Protocol

import apsw

from zkd.base.jute.txn import HEADER_BYTES
from zkd.storage.apache.log_file import LOG_HEADER_BYTES, LOG_MAGIC, Flaw, read_records
from zkd.storage.txnlog.log import (
    CRC_UP_TO,
    READ_SLICE,
    READ_SLICE_BYTES,
    SELECT,
    LogMeta,
    LogReader,
    follows,
)
from zkd.storage.txnlog.values import is_reference, wrong_checksum

Row = tuple[int, bytes]
"""The zxid and the bytes of a transaction."""

UNREADABLE: Final = (apsw.CorruptError, apsw.IOError, UnicodeDecodeError)
TORN: Final = "the file ends in the middle of a transaction"


@dataclass(frozen=True, slots=True)
class Fault:
    """Damage or a gap in a log. A `harmless` gap has a normal cause, such as a purge."""

    where: str
    what: str
    harmless: bool = False


OnFault = Callable[[Fault], None]


class ScannedLog(Protocol):
    """The log of a zkd or Apache ZooKeeper server, open for inspection."""

    def rows(self, after: int, upto: int, on_fault: OnFault) -> Iterator[Row]:
        """Yield the intact transactions in (after, upto], and pass each fault to `on_fault`."""

    def close(self) -> None:
        """Close the files."""


def zxid_of(body: bytes) -> int:
    """Return the zxid in a transaction's header."""
    return int.from_bytes(body[12:20], "big", signed=True)


# -- the log of zkd --------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class _Slice:
    """Log rows (zxid, body, CRC) from one query, after the row with zxid `before` and CRC `crc`."""

    purged_to: int
    before: int
    crc: int
    rows: list[tuple[int, Any, int]]
    more: bool


class ZkdLog:
    """Reads transactions.db for inspection, in short transactions, so the server may be running."""

    def __init__(self, path: Path) -> None:
        """Open the log. Raises OperatorError and apsw errors."""
        self._log = LogReader(path)
        self._where = str(path)
        self._log.meta()

    def rows(self, after: int, upto: int, on_fault: OnFault) -> Iterator[Row]:
        position = max(after, self._log.meta().purged_to)
        chain: tuple[int, set[int]] | None = None
        """The previous row's zxid and its possible CRCs, to which this row's CRC is chained."""
        while True:
            try:
                part = self._log.values.run(self._slice, position, upto)
            except UNREADABLE as error:
                readable = self._readable_after(position, upto)
                end = "" if readable is None else f" and before 0x{readable:x}"
                what = f"the transactions after 0x{position:x}{end} cannot be read: {error}"
                on_fault(Fault(self._where, what))
                if readable is None:
                    return
                position, chain = readable - 1, (readable - 1, set())
                continue
            if chain is not None and part.purged_to > position:
                what = f"the server has removed the transactions up to 0x{part.purged_to:x}"
                on_fault(Fault(self._where, f"{what} meanwhile", harmless=True))
            if chain is None or (chain[1] and chain[0] != part.before):
                chain = part.before, {part.crc}  # a member may have replaced the log's end
            for row in part.rows:
                good, chain = self._check_row(chain, row, on_fault)
                if good:
                    yield row[:2]
            if not part.more:
                return
            position = max(chain[0], position + 1)

    def _check_row(
        self, chain: tuple[int, set[int]], row: tuple[int, Any, int], on_fault: OnFault
    ) -> tuple[bool, tuple[int, set[int]]]:
        """Return whether a log row (zxid, body, CRC) is intact, and the `chain` for the next row. A
        CRC continues the previous row's, so `chain` has that row's zxid and possible CRCs."""
        (before, values), (zxid, body, stored) = chain, row
        fits = not values or follows(zxid, before)
        if not isinstance(body, bytes) or len(body) < HEADER_BYTES or zxid_of(body) != zxid:
            on_fault(Fault(self._where, f"transaction 0x{zxid:x} is damaged"))
            return False, (zxid if fits else before + 1, {stored})
        if is_reference(body):
            on_fault(Fault(self._where, wrong_checksum(zxid, body)))
            return False, (zxid, {stored})
        if not fits:
            on_fault(Fault(self._where, missing(before, zxid)))
        elif values:
            possible = {zlib.crc32(body, value) for value in values}
            if stored not in possible:
                on_fault(Fault(self._where, wrong_checksum(zxid, body)))
                return False, (zxid, possible | {stored})
        return True, (zxid, {stored})

    def _slice(self, place: int, upto: int) -> _Slice:
        """Read a batch of log rows with zxids in (place, upto], up to any unreadable page."""
        db = self._log.db
        db.execute("BEGIN")
        try:
            meta = self._log.meta()
            part = _Slice(meta.purged_to, *self._row_before(place, meta), [], more=True)
            size = 0
            cursor = db.execute(SELECT, (place, upto, READ_SLICE))
            try:
                for zxid, column, stored in cursor:
                    body = self._log.values.body(column)
                    part.rows.append((zxid, body, stored))
                    size += len(body) if isinstance(body, bytes) else 0
                    if size >= READ_SLICE_BYTES:
                        return part
            except UNREADABLE:
                if not part.rows:
                    raise
                return part
            finally:
                cursor.close(True)  # it would raise the same error again
        finally:
            db.execute("ROLLBACK")  # after such an error nothing can be committed
        return replace(part, more=len(part.rows) == READ_SLICE)

    def _row_before(self, place: int, meta: LogMeta) -> tuple[int, int]:
        """Return the zxid and the CRC of the last row up to `place`."""
        try:
            row: Any = self._log.db.execute(CRC_UP_TO, (place,)).fetchone()
        except UNREADABLE:  # `rows` has just passed over it
            return place, 0
        return row or (meta.purged_to, meta.chain_base)

    def _readable_after(self, place: int, upto: int) -> int | None:
        """Return the first readable zxid after the damaged pages that follow `place`, or None."""
        low, step, readable = place, 1, None
        while (readable := self._first_after(place + step, upto)) is None:
            low = place + step
            step *= 2
            if place + step >= upto:
                return None
        high = place + step
        while high - low > 1:
            middle = (low + high) // 2
            zxid = self._first_after(middle, upto)
            if zxid is None:
                low = middle
            else:
                high, readable = middle, zxid
        return readable

    def _first_after(self, place: int, upto: int) -> int | None:
        """Return the zxid of the row after `place`, or None if it is missing or unreadable."""
        try:
            row: Any = self._log.db.execute(SELECT, (place, upto, 1)).fetchone()
        except UNREADABLE:
            return None
        return None if row is None else int(row[0])

    def close(self) -> None:
        self._log.close()


def missing(before: int, zxid: int) -> str:
    """Return the message for a gap between `before` and `zxid`."""
    return f"the transactions after 0x{before:x} and before 0x{zxid:x} are missing"


# -- the log of Apache ZooKeeper -------------------------------------------------------------------


class ApacheLog:
    """Reads Apache ZooKeeper's log files, given in zxid order, for inspection."""

    def __init__(self, files: Sequence[Path]) -> None:
        self._files = files

    def rows(self, after: int, upto: int, on_fault: OnFault) -> Iterator[Row]:
        last: int | None = None
        for path in self._files:
            begun = False
            for zxid, body in _file_rows(path, on_fault):
                if last is not None and not follows(zxid, last):
                    what = missing(last, zxid)
                    if not begun:
                        what += (
                            ": the server received them in a snapshot, or their file was removed"
                        )
                    on_fault(Fault(str(path), what, harmless=not begun))
                last, begun = zxid, True
                if zxid > upto:
                    return
                if zxid > after and body:
                    yield zxid, body

    def close(self) -> None:
        """Do nothing: each file is open only while it is read."""


def _file_rows(path: Path, on_fault: OnFault) -> Iterator[Row]:
    """Yield the transactions of one file. A transaction with a wrong checksum has an empty body."""
    with path.open("rb") as file:
        header = file.read(LOG_HEADER_BYTES)
        if header and not header.startswith(LOG_MAGIC):
            on_fault(Fault(str(path), "this is not an Apache ZooKeeper transaction log"))
            return
        last = -1
        for record in read_records(file):
            where = f"{path}, byte {record.offset}"
            if record.flaw is None:
                last = record.zxid
                yield last, record.body
            elif record.flaw is Flaw.TORN:
                on_fault(Fault(where, TORN))
            elif record.flaw is Flaw.LENGTH:
                what = f"invalid length ({record.size}): the rest of the file is skipped"
                on_fault(Fault(where, what))
            else:
                after = "" if last < 0 else f" after 0x{last:x}"
                on_fault(Fault(where, f"the checksum of the transaction{after} is wrong"))
                if last >= 0:
                    last += 1
                    yield last, b""
