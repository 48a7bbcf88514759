"""Reading a transaction log for inspection, with all intact transactions and all damage.

What a server may go on from is another matter: it stops at the first fault (log.py, log_file.py).
Here a damaged transaction is reported and left out, and what follows it is read. No more than a
slice of the log is in memory.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final, Protocol

import apsw

from zkd.base.jute.txn import HEADER_BYTES
from zkd.storage.apache.log_file import (
    LOG_HEADER_BYTES,
    LOG_MAGIC,
    Flaw,
    read_records,
)
from zkd.storage.txnlog.log import (
    CRC_UP_TO,
    READ_SLICE,
    READ_SLICE_BYTES,
    SELECT,
    LogMeta,
    LogReader,
    follows,
)

Row = tuple[int, bytes]
"""The zxid and the bytes of a transaction."""

UNREADABLE: Final = (apsw.CorruptError, apsw.IOError)
TORN: Final = "the file ends in the middle of a transaction"


@dataclass(frozen=True, slots=True)
class Fault:
    """Something that is not as it should be. `harmless`: the server has done it on purpose."""

    where: str
    what: str
    harmless: bool = False


Tell = Callable[[Fault], None]


class ScannedLog(Protocol):
    """The log of one server."""

    def rows(self, after: int, upto: int, tell: Tell) -> Iterator[Row]:
        """The good transactions in (after, upto], in their order; `tell` gets each fault."""

    def close(self) -> None:
        """Close the files."""


def zxid_of(body: bytes) -> int:
    """The zxid that a transaction has in its header."""
    return int.from_bytes(body[12:20], "big", signed=True)


# -- the log of zkd --------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class _Slice:
    """Rows (zxid, body, crc) behind `before`, the row in front of them, which has this `crc`."""

    purged_to: int
    before: int
    crc: int
    rows: list[tuple[int, Any, int]]
    more: bool


class ZkdLog:
    """transactions.db, also beside its writer: each slice is one short read transaction."""

    def __init__(self, path: Path) -> None:
        """Raises OperatorError, apsw.Error."""
        self._log = LogReader(path)
        self._where = str(path)
        self._log.meta()

    def rows(self, after: int, upto: int, tell: Tell) -> Iterator[Row]:
        place = max(after, self._log.meta().purged_to)
        chain: tuple[int, set[int]] | None = None
        """The last zxid that was read, and the values from which the next row's CRC may go on."""
        while True:
            try:
                found = self._slice(place, upto)
            except UNREADABLE as error:
                there = self._readable_after(place, upto)
                end = "" if there is None else f" and before 0x{there:x}"
                what = f"the transactions after 0x{place:x}{end} cannot be read: {error}"
                tell(Fault(self._where, what))
                if there is None:
                    return
                place, chain = there - 1, (there - 1, set())
                continue
            if chain is not None and found.purged_to > place:
                what = f"the server has removed the transactions up to 0x{found.purged_to:x}"
                tell(Fault(self._where, f"{what} meanwhile", harmless=True))
            if chain is None or (chain[1] and chain[0] != found.before):
                chain = found.before, {found.crc}  # a member may have replaced the log's end
            for row in found.rows:
                good, chain = self._judge(chain, row, tell)
                if good:
                    yield row[:2]
            if not found.more:
                return
            place = max(chain[0], place + 1)

    def _judge(
        self, chain: tuple[int, set[int]], row: tuple[int, Any, int], tell: Tell
    ) -> tuple[bool, tuple[int, set[int]]]:
        """Whether a row is good, and how the chain goes on behind it. An empty set of values: what
        lies before the row is not known."""
        (before, values), (zxid, body, stored) = chain, row
        fits = not values or follows(zxid, before)
        if not isinstance(body, bytes) or len(body) < HEADER_BYTES or zxid_of(body) != zxid:
            tell(Fault(self._where, f"transaction 0x{zxid:x} is damaged"))
            return False, (zxid if fits else before + 1, {stored})
        if not fits:
            tell(Fault(self._where, missing(before, zxid)))
        elif values:
            possible = {zlib.crc32(body, value) for value in values}
            if stored not in possible:
                tell(Fault(self._where, f"the checksum of transaction 0x{zxid:x} is wrong"))
                return False, (zxid, possible | {stored})
        return True, (zxid, {stored})

    def _slice(self, place: int, upto: int) -> _Slice:
        """The next rows; fewer if what follows them cannot be read."""
        db = self._log.db
        db.execute("BEGIN")
        try:
            meta = self._log.meta()
            found = _Slice(meta.purged_to, *self._row_before(place, meta), [], more=True)
            size = 0
            cursor = db.execute(SELECT, (place, upto, READ_SLICE))
            try:
                for zxid, body, stored in cursor:
                    found.rows.append((zxid, body, stored))
                    size += len(body) if isinstance(body, bytes) else 0
                    if size >= READ_SLICE_BYTES:
                        return found
            except UNREADABLE:
                if not found.rows:
                    raise
                return found
            finally:
                cursor.close(True)  # it would raise the same error again
        finally:
            db.execute("ROLLBACK")  # after such an error nothing can be committed
        return replace(found, more=len(found.rows) == READ_SLICE)

    def _row_before(self, place: int, meta: LogMeta) -> tuple[int, int]:
        """The last row up to `place`, and its CRC."""
        try:
            row: Any = self._log.db.execute(CRC_UP_TO, (place,)).fetchone()
        except UNREADABLE:  # `rows` has just passed over it
            return place, 0
        return row or (meta.purged_to, meta.chain_base)

    def _readable_after(self, place: int, upto: int) -> int | None:
        """The first zxid behind damaged pages: found in ever longer steps, then by halves."""
        low, step, there = place, 1, None
        while (there := self._first_after(place + step, upto)) is None:
            low = place + step
            step *= 2
            if place + step >= upto:
                return None
        high = place + step
        while high - low > 1:
            middle = (low + high) // 2
            found = self._first_after(middle, upto)
            if found is None:
                low = middle
            else:
                high, there = middle, found
        return there

    def _first_after(self, place: int, upto: int) -> int | None:
        """The zxid of the next row; None if there is none, or it cannot be read."""
        try:
            row: Any = self._log.db.execute(SELECT, (place, upto, 1)).fetchone()
        except UNREADABLE:
            return None
        return None if row is None else int(row[0])

    def close(self) -> None:
        self._log.close()


def missing(before: int, zxid: int) -> str:
    """What to say when `zxid` does not follow `before`."""
    return f"the transactions after 0x{before:x} and before 0x{zxid:x} are missing"


# -- the log of Apache ZooKeeper -------------------------------------------------------------------


class ApacheLog:
    """Files log.ZXID, in their order."""

    def __init__(self, files: Sequence[Path]) -> None:
        self._files = files

    def rows(self, after: int, upto: int, tell: Tell) -> Iterator[Row]:
        last: int | None = None
        for path in self._files:
            begun = False
            for zxid, body in _file_rows(path, tell):
                if last is not None and not follows(zxid, last):
                    what = missing(last, zxid)
                    if not begun:
                        what += (
                            ": the server received them in a snapshot, or their file was removed"
                        )
                    tell(Fault(str(path), what, harmless=not begun))
                last, begun = zxid, True
                if zxid > upto:
                    return
                if zxid > after and body:
                    yield zxid, body

    def close(self) -> None:
        """Nothing stays open."""


def _file_rows(path: Path, tell: Tell) -> Iterator[Row]:
    """Yield the transactions of one file. A transaction with a wrong checksum has an empty body."""
    with path.open("rb") as file:
        header = file.read(LOG_HEADER_BYTES)
        if header and not header.startswith(LOG_MAGIC):
            tell(Fault(str(path), "this is not an Apache ZooKeeper transaction log"))
            return
        last = -1
        for record in read_records(file):
            where = f"{path}, byte {record.offset}"
            if record.flaw is None:
                last = record.zxid
                yield last, record.body
            elif record.flaw is Flaw.TORN:
                tell(Fault(where, TORN))
            elif record.flaw is Flaw.LENGTH:
                what = f"invalid length ({record.size}): the rest of the file is skipped"
                tell(Fault(where, what))
            else:
                after = "" if last < 0 else f" after 0x{last:x}"
                tell(Fault(where, f"the checksum of the transaction{after} is wrong"))
                if last >= 0:
                    last += 1
                    yield last, b""
