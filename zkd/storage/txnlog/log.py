"""The transaction log: one row for each transaction, with a CRC chained to the previous row's.

After zxid z comes z + 1, or any zxid of a later epoch. A batch of appended rows is one SQLite
transaction, and a `meta` value changes together with the rows that it belongs to. In `meta`,
`purged_to` and `chain_base` are the zxid and CRC before the first row, and `cut` counts the
truncations and replacements of the log (see mark.py). The row of a large transaction may only refer
to it (see values.py).
"""

from __future__ import annotations

import itertools
import json
import os
import secrets
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from io import BytesIO
from pathlib import Path
from typing import Any, Final

import apsw

from zkd.base import budget, failpoints
from zkd.base.checksums import crc32
from zkd.base.errors import OperatorError
from zkd.storage import database, formats
from zkd.storage.errors import LOG_DAMAGE, LogCorrupt, RowsPurged
from zkd.storage.paced_sync import PIECE_BYTES, Patience, write_back
from zkd.storage.treefile.schema import PUT_META, put_meta, read_meta, require
from zkd.storage.txnlog.values import (
    HEADER_COPY_BYTES,
    IS_REFERENCE,
    KEY,
    REFERENCE_BYTES,
    TAG,
    ValueReader,
    ValueWriter,
    is_reference,
    length_of,
    wrong_checksum,
)

READ_SLICE = 256
READ_SLICE_BYTES = budget.LOG_SLICE.most
"""The bytes of transactions at which one query of the log stops reading further rows."""
ROWS_AT_ONCE: Final = 64
INSERTS: Final = [
    "INSERT INTO txn VALUES" + ",".join(["(?,?,?)"] * rows) for rows in range(ROWS_AT_ONCE + 1)
]
"""The INSERT statement for each number of rows. One statement is faster than one for each row."""
CRC = "ifnull(CAST(crc AS INTEGER), 0)"
"""A row's CRC in a query. Damage can give the column any type, and the next CRC starts from it."""
SELECT = f"SELECT zxid, body, {CRC} FROM txn WHERE zxid > ? AND zxid <= ? ORDER BY zxid LIMIT ?"
FIRST = "SELECT zxid FROM txn ORDER BY zxid LIMIT 1"
LAST = f"SELECT zxid, {CRC} FROM txn ORDER BY zxid DESC LIMIT 1"
CRC_UP_TO = f"SELECT zxid, {CRC} FROM txn WHERE zxid <= ? ORDER BY zxid DESC LIMIT 1"
NTH = f"SELECT zxid, {CRC} FROM txn WHERE zxid <= ? ORDER BY zxid LIMIT 1 OFFSET ?"
NEXT = "SELECT zxid FROM txn WHERE zxid > ? AND zxid <= ? ORDER BY zxid LIMIT 1"
JOINED = (
    "SELECT CAST(group_concat(body, '') AS BLOB), json_group_array(length(body)) FROM txn"
    " WHERE zxid > ? AND zxid <= ?"
)
"""The query that concatenates the transactions of a zxid range, and lists their lengths. SQLite
does not guarantee their order, so the caller must verify the chain of checksums."""
JOINED_ROW_BYTES = 4096
"""The mean row size from which `LogReader.joined` concatenates rows in Python instead of SQLite."""
JOINED_ROWS_FIRST = 64
JOINED_BYTES = 96 << 10
JOINED_BYTES_MAX = 4 << 20
"""The maximum bytes of transactions that one query concatenates, unless it reads a single row."""
BACKWARDS = f"SELECT zxid, body, {CRC} FROM txn WHERE zxid < ? ORDER BY zxid DESC LIMIT ?"
UNCHECKED = "SELECT zxid, body FROM txn WHERE zxid > ? ORDER BY zxid LIMIT ?"
SIZES = (
    f"SELECT ifnull(length(body), 0), CASE WHEN {IS_REFERENCE} THEN body END FROM txn"
    " WHERE zxid > ? AND zxid <= ? ORDER BY zxid {} LIMIT ?"
)
REFERENCES = (
    f"SELECT zxid, body FROM txn WHERE zxid > ? AND zxid <= ? AND {IS_REFERENCE} ORDER BY zxid"
)
SIZES_READ = 32
OLDEST = "SELECT total(n) FROM (SELECT length(body) AS n FROM txn ORDER BY zxid LIMIT ?)"
PURGE_BYTES = 1 << 20
"""The maximum bytes that one purge removes; each page of a large row must be read to free it."""
PURGE_SAMPLE = 4
"""The number of rows from which a purge first estimates the row size."""
OK: Final = apsw.SQLITE_OK
MAX_ZXID = 0x7FFF_FFFF_FFFF_FFFF
ALL_ZXIDS = -(1 << 63)


@dataclass
class LogMeta:
    """The values in the log's `meta` table."""

    format: int
    id: bytes
    generation: int = 0
    """The N of the tree-N.db that belongs to this log; 0 until the first tree is created."""
    incarnation: int = 0
    accepted_epoch: int = 0
    current_epoch: int = 0
    cut: int = 0
    purged_to: int = 0
    chain_base: int = 0
    losses: int = 0
    """How often this log has continued after losing durable transactions. After each loss, a zxid
    may denote a different transaction than before."""
    converted: int = -1
    """The generation that is only a converted copy of the one before it, if any."""
    incomplete_at: int = -1
    """The log's count of truncations (`cut`) when acknowledged transactions were found missing. The
    log counts as incomplete until the next truncation or replacement changes `cut`."""
    suspect: int = 0
    """1 after a damaged page has prevented the removal of rows. The next start checks the file."""

    @classmethod
    def read(cls, db: apsw.Connection, path: Path) -> LogMeta:
        """Read the values of an open log. Raises OperatorError if they are damaged, or if the file
        is not a log in a known format."""
        values = read_meta(db)
        known = {k: v for k, v in values.items() if k in cls.__dataclass_fields__}
        form = formats.LOGS.get(values.get("format", 0))  # type: ignore[arg-type]
        if form is None or not isinstance(values.get("id"), bytes):
            what, mend = formats.refusal(values, formats.LOGS)
            code = "unknown_format" if "format" in values else "log_empty"
            raise OperatorError(f"not a readable log: {what}", str(path), mend, code=code)
        require(db, form.tables, path)
        numbers = [k for k in values if k in known or KEY.fullmatch(str(k))]
        if not all(isinstance(values[k], int) for k in numbers if k != "id"):
            raise OperatorError(
                "the meta table is damaged",
                str(path),
                "run `zkd restore SNAPSHOT --replace` (docs/repair.md)",
                code="meta_damaged",
            )
        return cls(**known)  # type: ignore[arg-type]


def follows(zxid: int, before: int) -> bool:
    """Whether `zxid` may directly follow `before`: as the next counter, or in a later epoch."""
    return zxid == before + 1 or zxid >> 32 > before >> 32


def count_between(after: int, last: int) -> int:
    """Count the zxids in (after, last] that are in the epoch of `last`; others are unknowable."""
    if after >> 32 == last >> 32:
        return max(0, last - after)
    return last & 0xFFFF_FFFF if after < last else 0


def mean_row_bytes(db: apsw.Connection, after: int, upto: int) -> int:
    """Estimate the mean size of the rows in (after, upto] from both ends; 0 without rows."""
    sizes = [
        size if reference is None else length_of(reference)
        for order in ("", "DESC")
        for size, reference in db.execute(SIZES.format(order), (after, upto, SIZES_READ))
    ]
    return sum(sizes) // len(sizes) if sizes else 0


def chained(rows: Sequence[tuple[Any, ...]], end: int, crc: int) -> list[Any]:
    """Return zxid, body and chained CRC of each new log row, in one flat list. Each of `rows` is
    (zxid, body). The log now ends at zxid `end`, with CRC `crc`."""
    values: list[Any] = []
    chain: Any = crc
    for row in rows:
        zxid: int = row[0]
        body: bytes = row[1]
        assert zxid == end + 1 or zxid >> 32 > end >> 32, (hex(end), hex(zxid))
        chain = crc32(body, chain)
        end = zxid
        values.append(row[0])
        values.append(body)
        values.append(chain)
    return values


def insertion(values: list[Any]) -> tuple[list[tuple[str, Sequence[Any]]], int]:
    """Return (INSERT statement, values) pairs for a flat list of zxid, body, CRC, zxid, ..., and
    the total size of the bodies."""
    statements: list[tuple[str, Sequence[Any]]] = []
    most: int = database.VALUES_BYTES
    begin = size = total = 0
    for at in range(0, len(values), 3):
        body: bytes = values[at + 1]
        length = len(body)
        size += length
        total += length
        if at > begin and (size > most or at - begin == 3 * ROWS_AT_ONCE):
            statements.append((INSERTS[(at - begin) // 3], values[begin:at]))
            begin, size = at, length
    if values:
        statements.append((INSERTS[(len(values) - begin) // 3], values[begin:]))
    return statements, total


def _put_format(number: int) -> list[tuple[str, Sequence[Any]]]:
    return [(PUT_META, ("format", number)), (PUT_META, ("since", formats.LOGS[number].since))]


class LogWriter:
    """The only writer of the transaction log. `end` is the last zxid, and `wal_frames` the used
    length of the WAL. SQLite's and the system's errors are passed on.

    The large transactions of a batch go to a value file if they total `values_threshold` bytes; 0
    means never. That needs `force_sync`, because only a sync puts them on disk before their rows.
    """

    def __init__(
        self,
        path: Path,
        *,
        cache_bytes: int,
        vfs: str = "",
        force_sync: bool = True,
        values_threshold: int = 0,
    ) -> None:
        self.path = path
        self._synchronous = "FULL" if force_sync else "OFF"
        database.settle_wal(path)
        self.db = database.open_writer(
            path, synchronous=self._synchronous, cache_bytes=cache_bytes, vfs=vfs
        )
        self.page_bytes: int = self.db.pragma("page_size")
        self.wal_frames = 0
        self.db.set_wal_hook(self._wal_hook)
        self._execute = self.db.execute
        self._main = -1
        """A descriptor of the main file, or -1. It is closed only after the database, because
        closing any descriptor drops this process's locks on the file."""
        if not self.db.table_exists(None, "meta"):
            self._create()
        self.meta = LogMeta.read(self.db, path)
        self.end = self._crc = 0
        self._find_end()
        self._threshold = values_threshold if force_sync else 0
        self.values = ValueWriter(path, read_meta(self.db))
        self._reader = ValueReader(path, self.values.files)

    def _find_end(self) -> None:
        row: Any = self._execute(LAST).fetchone()
        self.end, self._crc = row or (self.meta.purged_to, self.meta.chain_base)

    def _create(self) -> None:
        with database.noting_cause(self.db), self.db:
            form = formats.LOGS[formats.LOG]
            self.db.execute(form.tables)
            put_meta(
                self.db,
                {"format": formats.LOG, "since": form.since, "id": secrets.token_bytes(16)},
            )

    def _wal_hook(self, db: apsw.Connection, name: str, frames: int) -> int:
        self.wal_frames = frames
        return OK

    # -- appending -----------------------------------------------------------------------------

    def append(self, rows: Sequence[tuple[Any, ...]]) -> None:
        """Commit (zxid, body) rows durably, all or none."""
        values = chained(rows, self.end, self._crc)  # SQLite's commit does the fsync
        failpoints.hit("log.before-insert")
        statements, size = insertion(values)
        if 0 < self._threshold <= size:
            self._append_large(values)
        elif len(statements) == 1 and not failpoints.armed():
            sql, bound = statements[0]
            self._execute(sql, bound)
        else:
            self._update(statements, "log.before-commit")
        self.end, self._crc = values[-3], values[-1]

    def _append_large(self, values: list[Any]) -> None:
        file = self.values.store(values, self._threshold)
        statements, _ = insertion(values)
        form = self.meta.format
        if file is not None:
            statements.append((PUT_META, (file.key, file.last)))
            form = formats.LOG_WITH_VALUES
        if form != self.meta.format:
            statements.extend(_put_format(form))
        self._update(statements, "log.before-commit")
        self.meta.format = form

    @contextmanager
    def syncing(self, level: str) -> Iterator[None]:
        """Use another level of `PRAGMA synchronous` within the block."""
        self._execute(f"PRAGMA synchronous = {level}")
        try:
            yield
        finally:
            self._execute(f"PRAGMA synchronous = {self._synchronous}")

    def _roll_back(self) -> None:
        if self.db.in_transaction:
            self._execute("ROLLBACK")

    # -- meta ----------------------------------------------------------------------------------

    def _update(self, statements: Iterable[tuple[str, Sequence[Any]]], point: str) -> None:
        """Run statements in one transaction. `point` names a failpoint before the commit."""
        self._execute("BEGIN IMMEDIATE")
        try:
            for sql, values in statements:
                self._execute(sql, values)
            failpoints.hit(point)
            self._execute("COMMIT")
        except apsw.IOError as error:
            database.note_cause(error, self.db)
            raise
        finally:
            self._roll_back()

    def open_incarnation(self) -> int:
        """Increase the incarnation durably, and return its new number."""
        number = self.meta.incarnation + 1
        self._update([(PUT_META, ("incarnation", number))], "log.incarnation")
        self.meta.incarnation = number
        return number

    def set_epochs(self, accepted: int, current: int) -> None:
        """Write both epochs in one durable transaction."""
        puts = [(PUT_META, ("accepted_epoch", accepted)), (PUT_META, ("current_epoch", current))]
        self._update(puts, "log.epoch")
        self.meta.accepted_epoch = accepted
        self.meta.current_epoch = current

    # -- shortening ------- ---------------------------------------------------------------------

    def _release(
        self, zxid: int, statements: Iterable[tuple[str, Sequence[Any]]], point: str, level: str
    ) -> None:
        """Commit `statements`, which leave no reference up to `zxid`, and remove the value files
        that become unused. `level` is the `PRAGMA synchronous` to use if there are none."""
        unused = self.values.ending_by(zxid)
        form = formats.LOG if len(unused) == len(self.values.files) else self.meta.format
        changes: list[tuple[str, Sequence[Any]]] = []
        for file in unused:
            changes.append(("DELETE FROM meta WHERE key = ?", (file.key,)))
        if form != self.meta.format:
            changes.extend(_put_format(form))
        with self.syncing("FULL" if unused else level):
            self._update(itertools.chain(changes, statements), point)
        self.meta.format = form
        self.values.remove(unused)

    def crc_at(self, zxid: int) -> int:
        """Return the CRC of the last row up to `zxid`, or else of the last purged row."""
        row: Any = self._execute(CRC_UP_TO, (zxid,)).fetchone()
        return int(row[1]) if row else self.meta.chain_base

    def has(self, zxid: int) -> bool:
        """Whether transaction `zxid` is in the log, or is the last one that was purged."""
        row = self._execute("SELECT 1 FROM txn WHERE zxid = ?", (zxid,)).fetchone()
        return row is not None or zxid == self.meta.purged_to

    def truncate(self, zxid: int) -> None:
        """Remove every row above `zxid` in one durable transaction."""
        self._update(
            [
                ("DELETE FROM txn WHERE zxid > ?", (zxid,)),
                (PUT_META, ("cut", self.meta.cut + 1)),
            ],
            "log.truncate",
        )
        self.meta.cut += 1
        self._find_end()

    def give_up(self, zxid: int, tree_zxid: int, cut: int) -> None:
        """Truncate the log to `zxid`, accepting a loss of durable data. If `tree_zxid` is beyond
        the log's end, empty the log and continue from `tree_zxid`. `cut` is the mark file's count
        of truncations; the log's count is raised above it, to void that file's durable zxid."""
        beyond = tree_zxid > self.end
        values = {"cut": max(self.meta.cut, cut) + 1, "losses": self.meta.losses + 1}
        if beyond:
            values |= {"purged_to": tree_zxid, "chain_base": 0}
        puts: list[tuple[str, tuple[Any, ...]]] = [(PUT_META, i) for i in values.items()]
        after = ALL_ZXIDS if beyond else zxid
        self._update([("DELETE FROM txn WHERE zxid > ?", (after,)), *puts], "log.truncate")
        for key, value in values.items():
            setattr(self.meta, key, value)
        self._find_end()

    def mark_incomplete(self) -> None:
        """Record durably that this log may lack acknowledged transactions."""
        self._update([(PUT_META, ("incomplete_at", self.meta.cut))], "log.truncate")
        self.meta.incomplete_at = self.meta.cut

    def succeed(self, tree_id: bytes, generation: int, zxid: int, *, losses: int) -> None:
        """Attach this new log to a tree file at `zxid` whose log was lost; flag it incomplete."""
        with self.db:
            put_meta(self.db, {"id": tree_id, "losses": losses})
        self.replace(generation, zxid, (zxid >> 32, zxid >> 32))
        self.mark_incomplete()
        self.db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)

    def unchecked(self, after: int, limit: int) -> list[tuple[int, bytes]]:
        """Return (zxid, body) of at most `limit` rows above `after`, without verifying them."""
        rows: list[Any] = self._reader.run(_all, self.db, self._reader, UNCHECKED, (after, limit))
        return [(zxid, body) for zxid, body in rows if body]

    def name_tree(self, generation: int, *, is_converted: bool = False) -> None:
        """Record durably which tree-N.db belongs to this log. The rows are kept."""
        converted = generation if is_converted else -1
        puts = [(PUT_META, ("generation", generation)), (PUT_META, ("converted", converted))]
        self._update(puts, "log.truncate")
        self.meta.generation, self.meta.converted = generation, converted

    def replace(
        self,
        generation: int,
        zxid: int,
        epochs: tuple[int, int] | None,
        batches: Iterable[Sequence[tuple[int, bytes]]] = (),
    ) -> None:
        """In one durable transaction, switch to the tree file `generation`, which is at `zxid`,
        replace all rows by those in `batches`, and set `epochs` (accepted, current) if given."""
        values: dict[str, int] = {
            "generation": generation,
            "purged_to": zxid,
            "chain_base": 0,
            "cut": self.meta.cut + 1,
        }
        if epochs is not None:
            values["accepted_epoch"], values["current_epoch"] = epochs
        puts: list[tuple[str, tuple[Any, ...]]] = [(PUT_META, i) for i in values.items()]
        statements: list[tuple[str, Sequence[Any]]] = [("DELETE FROM txn", ()), *puts]
        inserts = _insertions(batches, zxid)
        with self._noting_damage():
            self._release(
                MAX_ZXID, itertools.chain(statements, inserts), "log.truncate", self._synchronous
            )
        for key, value in values.items():
            setattr(self.meta, key, value)
        self._find_end()

    def purge(self, upto: int, limit: int, most_bytes: int = PURGE_BYTES) -> int:
        """Remove the oldest rows up to zxid `upto`, at most `limit` and about `most_bytes`, and
        return their number. A power loss before the next append may undo this change, which is
        synced only if it removes a value file."""
        with self._noting_damage():
            removed = self._purge(upto, limit, most_bytes)
        return removed

    @contextmanager
    def _noting_damage(self) -> Iterator[None]:
        """If the block meets a damaged page, tell the next start (repair/old_pages.py)."""
        try:
            yield
        except apsw.CorruptError:
            self._update([(PUT_META, ("suspect", 1))], "log.purge")
            raise

    def _purge(self, upto: int, limit: int, most_bytes: int) -> int:
        limit = min(
            limit, 1 + int(most_bytes * PURGE_SAMPLE / (1 + self._oldest_bytes(PURGE_SAMPLE)))
        )
        while limit > 1 and (size := self._oldest_bytes(limit)) > most_bytes:
            limit = max(1, int(limit * most_bytes / size))
        last: Any = self._execute(NTH, (upto, limit - 1)).fetchone()
        if last is None:  # there are fewer
            last = self._execute(CRC_UP_TO, (upto,)).fetchone()
        if last is None:
            return 0
        zxid, crc = last
        references: list[Any] = []
        if self.values.files:
            references = self._execute(f"{REFERENCES} DESC LIMIT 1", (ALL_ZXIDS, zxid)).fetchall()
        statements: list[tuple[str, Sequence[Any]]] = [
            (PUT_META, ("purged_to", zxid)),
            (PUT_META, ("chain_base", crc)),
            ("DELETE FROM txn WHERE zxid <= ?", (zxid,)),
        ]
        level = "NORMAL" if self._synchronous == "FULL" else "OFF"
        self._release(zxid, statements, "log.purge", level)
        if references:
            self.values.note_purged(references[0][1])
        self.meta.purged_to, self.meta.chain_base = zxid, crc
        return self.db.changes()

    def _oldest_bytes(self, rows: int) -> float:
        row: Any = self._execute(OLDEST, (rows,)).fetchone()
        return float(row[0])

    def first(self) -> int | None:
        """Return the zxid of the oldest row, or None if the log is empty."""
        row: Any = self._execute(FIRST).fetchone()
        return None if row is None else int(row[0])

    def count(self, after: int) -> int:
        """Return the number of rows above `after`. Rows are consecutive within an epoch, so only
        the ends of each epoch are read."""
        total = 0
        while True:
            row: Any = self._execute(
                "SELECT zxid FROM txn WHERE zxid > ? ORDER BY zxid LIMIT 1", (after,)
            ).fetchone()
            if row is None:
                return total
            first = row[0]
            next_epoch = min(((first >> 32) + 1) << 32, MAX_ZXID)
            row = self._execute(
                "SELECT zxid FROM txn WHERE zxid < ? ORDER BY zxid DESC LIMIT 1", (next_epoch,)
            ).fetchone()
            after = row[0]
            total += after - first + 1

    def used_bytes(self) -> int:
        """Return the size of the log's files without their free pages and purged transactions."""
        return self.values.used_bytes() + self.page_bytes * int(
            self.db.pragma("page_count") - self.db.pragma("freelist_count")
        )

    def verify(self, after: int, upto: int = MAX_ZXID) -> Iterator[tuple[int, bytes]]:
        """Yield (zxid, body) of the rows in (after, upto]. Raises LogCorrupt at a damaged row."""
        after = max(after, self.meta.purged_to)
        return _checked(self.db, self._reader, after, upto, self.crc_at(after))

    def sync_main(self, pages: Iterable[int], patience: Patience) -> None:
        """Sync `pages` of the main file, with pauses so that appends do not wait. Thread-safe."""
        if self._main < 0:
            self._main = os.open(self.path, os.O_RDONLY | os.O_CLOEXEC)
        pieces = sorted({(page - 1) * self.page_bytes // PIECE_BYTES for page in pages})
        with database.never_repeated(self.path):
            for piece in pieces:
                write_back(self._main, piece * PIECE_BYTES, (piece + 1) * PIECE_BYTES, patience)
            os.fdatasync(self._main)

    def close(self) -> None:
        self.values.close()
        self.db.close()
        if self._main >= 0:
            os.close(self._main)
            self._main = -1


def _insertions(
    batches: Iterable[Sequence[tuple[int, bytes]]], after: int
) -> Iterator[tuple[str, Sequence[Any]]]:
    """Yield the statements that fill an empty log with the (zxid, body) rows above `after`."""
    crc = 0
    for rows in batches:
        if rows:
            values = chained(rows, after, crc)
            after, crc = values[-3], values[-1]
            yield from insertion(values)[0]


def _resolved(reader: ValueReader, row: Any) -> Any:
    """Return a row (zxid, body, ...) with the transaction in place of a reference. A body of
    another type is damaged, and becomes empty."""
    body = row[1]
    if not isinstance(body, bytes) or len(body) == REFERENCE_BYTES:
        columns = list(row)
        columns[1] = reader.body(body) if isinstance(body, bytes) else b""
        return tuple(columns)
    return row


def _all(db: apsw.Connection, reader: ValueReader, sql: str, values: tuple[int, ...]) -> list[Any]:
    """Return all rows (zxid, body, ...) of a query."""
    return [_resolved(reader, row) for row in db.execute(sql, values).fetchall()]


def _slice(
    db: apsw.Connection, reader: ValueReader, sql: str, values: tuple[int, ...]
) -> tuple[list[Any], bool]:
    """Return the first rows (zxid, body, ...) of a query, and whether there may be more."""
    rows: list[Any] = []
    size = 0
    with closing(db.execute(sql, (*values, READ_SLICE))) as cursor:
        for stored in cursor:
            row = _resolved(reader, stored)
            rows.append(row)
            size += len(row[1])
            if size >= READ_SLICE_BYTES:
                return rows, True
    return rows, len(rows) == READ_SLICE


def _corrupt(path: Path, zxid: int, good: int, body: object) -> LogCorrupt:
    return LogCorrupt(
        wrong_checksum(zxid, body),
        str(path),
        zxid=zxid,
        good=good,
        mend="run `zkd check`, which shows whether the tree already contains this transaction",
    )


def _verified(path: Path, row: Any, good: int, crc: int) -> int:
    """Return the CRC of a row (zxid, body, CRC) that follows the row with zxid `good` and CRC
    `crc`. Raises LogCorrupt if the row is damaged."""
    zxid, body, stored = row
    crc = crc32(body, crc)
    if crc != stored or int.from_bytes(body[12:20], "big", signed=True) != zxid:
        raise _corrupt(path, zxid, good, body)
    return crc


def _are_intact(content: bytes, rows: list[Any], lengths: list[int], crc: int) -> bool:
    """Return whether `content` consists of the transactions that the rows (zxid, reference, CRC)
    refer to. `crc` is the CRC before the first row."""
    view, at = memoryview(content), 0
    for place, (zxid, reference, stored) in enumerate(rows):
        end = at + lengths[place]
        crc = crc32(view[at:end], crc)
        if crc != stored or not content.startswith(reference[:HEADER_COPY_BYTES], at):
            return False
        if int.from_bytes(reference[12:20], "big", signed=True) != zxid:
            return False
        at = end
    return at == len(content)


def _require_kept(path: Path, meta: LogMeta, after: int) -> None:
    """Raise RowsPurged unless the log still has all rows above `after`."""
    if after < meta.purged_to:
        raise RowsPurged(
            f"transactions up to 0x{meta.purged_to:x} have been removed",
            str(path),
            zxid=after + 1,
            good=after,
            mend="read the tree, then read the log from the zxid of the tree",
        )


def _checked(
    db: apsw.Connection, reader: ValueReader, after: int, upto: int, crc: int
) -> Iterator[tuple[int, bytes]]:
    """Yield the verified (zxid, body) in (after, upto]. `crc` is the chained CRC up to `after`."""
    good, path = after, reader.log
    while True:
        rows, more = reader.run(_slice, db, reader, SELECT, (good, upto))
        if good < upto and not (rows and rows[0][0] == good + 1):
            _require_kept(path, LogMeta.read(db, path), good)
        for row in rows:
            crc = _verified(path, row, good, crc)
            good = row[0]
            yield good, row[1]
        if not more:
            return


class LogReader:
    """Reads the log while its writer runs, in short read transactions. Rows that are purged before
    they are read raise RowsPurged."""

    def __init__(self, path: Path, *, cache_bytes: int = 1 << 20, vfs: str = "") -> None:
        self.path = path
        self.db = database.open_reader(path, cache_bytes, vfs)
        self.values = ValueReader(path)

    def meta(self) -> LogMeta:
        return LogMeta.read(self.db, self.path)

    def last(self) -> int:
        """Return the zxid at which the log ends. It is durable, because readers see a row only
        after the fsync of its commit."""
        with self.db:
            row: Any = self.db.execute(LAST).fetchone()
            end: int = row[0] if row else self.meta().purged_to
        return end

    def first(self) -> int | None:
        """Return the zxid of the oldest row, or None if the log is empty."""
        row: Any = self.db.execute(FIRST).fetchone()
        return None if row is None else int(row[0])

    def floor(self, zxid: int) -> int | None:
        """Return the zxid of the last row up to `zxid`, or None if there is no such row."""
        row: Any = self.db.execute(CRC_UP_TO, (zxid,)).fetchone()
        return None if row is None else int(row[0])

    def row_bytes(self, after: int, upto: int) -> int:
        """Estimate the mean size of the rows in (after, upto]; 0 if they cannot be read."""
        try:
            return mean_row_bytes(self.db, after, upto)
        except apsw.CorruptError:
            return 0

    def read(self, after: int, upto: int = MAX_ZXID) -> Iterator[tuple[int, bytes]]:
        """Yield the verified (zxid, body) of every row in (after, upto]. Raises LogCorrupt if a row
        is damaged or has been purged."""
        with self.db:
            meta = self.meta()
            row: Any = self.db.execute(CRC_UP_TO, (after,)).fetchone()
        _require_kept(self.path, meta, after)
        return _checked(self.db, self.values, after, upto, row[1] if row else meta.chain_base)

    def body(self, zxid: int) -> bytes | None:
        """Return the transaction with this zxid, unverified, or None if there is no such row."""
        sql = "SELECT zxid, body FROM txn WHERE zxid = ?"
        rows = self.values.run(_all, self.db, self.values, sql, (zxid,))
        return bytes(rows[0][1]) if rows else None

    def intact_body(self, zxid: int) -> bytes | None:
        """Return the transaction with this zxid; b"" if it is damaged, None without such a row."""
        return self.first_body(zxid - 1, zxid)

    def first_body(self, after: int, upto: int) -> bytes | None:
        """Return the first transaction in (after, upto]; b"" if it is damaged, None without one."""
        try:
            return self.values.run(self._joined_here, after, upto, MAX_ZXID, 1)[2] or None
        except LOG_DAMAGE:
            return b""

    def joined(self, after: int, upto: int, size: int) -> tuple[int, bytes, list[int]]:
        """Read about `size` bytes of transactions in (after, upto], concatenated for speed. Returns
        the zxid before the first (above `after` if rows were purged), the bytes, and the length of
        each transaction. Raises LogCorrupt if a row is damaged."""
        if self.row_bytes(after, upto) >= JOINED_ROW_BYTES:
            before, _, piece, piece_lengths = self.values.run(self._joined_large, after, upto, size)
            return before, piece, piece_lengths
        content = BytesIO()
        lengths: list[int] = []
        begin, rows = after, JOINED_ROWS_FIRST
        while size > 0:
            before, last, piece, piece_lengths = self.values.run(
                self._joined, after, upto, rows, size
            )
            if not lengths:
                begin = before
            if not piece_lengths or (lengths and before != after):
                break
            size -= content.write(piece)
            lengths += piece_lengths
            after, rows = last, max(1, JOINED_BYTES * len(piece_lengths) // len(piece))
        return begin, content.getvalue(), lengths

    def _chain_at(self, zxid: int) -> tuple[int, int]:
        """Return the zxid and CRC of the last row up to `zxid`, or else of the last purged row."""
        row: Any = self.db.execute(CRC_UP_TO, (zxid,)).fetchone()
        if row is None:
            meta = self.meta()
            return meta.purged_to, meta.chain_base
        return row[0], row[1]

    def _joined_large(self, after: int, upto: int, size: int) -> tuple[int, int, bytes, list[int]]:
        """Like `_joined_here`. Transactions that follow each other in one value file are read with
        one call, and are not copied."""
        rows: list[Any] = []
        lengths: list[int] = []
        total = 0
        with self.db:
            before, crc = self._chain_at(after)
            with closing(self.db.execute(SELECT, (before, upto, -1))) as cursor:
                for row in cursor:
                    if not is_reference(row[1]):
                        rows.clear()
                        break
                    rows.append(row)
                    lengths.append(length_of(row[1]))
                    total += lengths[-1]
                    if total >= size:
                        break
            content = self.values.adjacent([row[1] for row in rows])
        if not len(content) or not _are_intact(content, rows, lengths, crc):
            return self._joined_here(after, upto, size)
        return before, rows[-1][0], content, lengths

    def _joined_here(
        self, after: int, upto: int, size: int, rows: int = -1
    ) -> tuple[int, int, bytes, list[int]]:
        """Do the work of `_joined` in Python, which is faster than SQLite for large rows."""
        content = BytesIO()  # each row is freed at once, so that the next one reuses its pages
        lengths: list[int] = []
        with self.db:
            before, crc = self._chain_at(after)
            last = before
            with closing(self.db.execute(SELECT, (before, upto, rows))) as cursor:
                for stored in cursor:
                    row = _resolved(self.values, stored)
                    crc = _verified(self.path, row, last, crc)
                    last = row[0]
                    lengths.append(content.write(row[1]))
                    if content.tell() >= size:
                        break
        return before, last, content.getvalue(), lengths

    def _joined(
        self, after: int, upto: int, rows: int, size: int
    ) -> tuple[int, int, bytes, list[int]]:
        """Concatenate at most `rows` log rows in (after, upto], and of value files about `size`
        bytes. Returns (zxid before the first row, last zxid, bytes, length of each row)."""
        with self.db:
            result = self._joined_by_sqlite(after, upto, rows, size)
        return result

    def _joined_by_sqlite(
        self, after: int, upto: int, rows: int, size: int
    ) -> tuple[int, int, bytes, list[int]]:
        before, crc = self._chain_at(after)
        row: Any = self.db.execute(NEXT, (before, upto)).fetchone()
        if row is None:
            return before, before, b"", []
        (first,) = row
        result: Any = None
        while result is None:
            end = min(upto, first + rows - 1)
            longest = self.db.limit(apsw.SQLITE_LIMIT_LENGTH, JOINED_BYTES_MAX if rows > 1 else -1)
            try:
                result = self.db.execute(JOINED, (before, end)).fetchone()
            except apsw.TooBigError:
                if rows == 1:
                    raise
                rows = max(1, rows // 16)
            finally:
                self.db.limit(apsw.SQLITE_LIMIT_LENGTH, longest)
        piece, lengths = result
        last, last_crc = self._chain_at(end)
        if piece is None or crc32(piece, crc) != last_crc or TAG in piece:
            return self._joined_here(before, end, size)
        return before, last, piece, json.loads(lengths)

    def _slice_before(self, zxid: int) -> tuple[list[Any], bool, tuple[int, int]]:
        """Return the last rows below `zxid`, the newest first; whether there may be more; and the
        zxid and CRC before them."""
        with self.db:
            rows, more = _slice(self.db, self.values, BACKWARDS, (zxid,))
            first = self._chain_at(rows[-1][0] - 1) if rows else (0, 0)
        return rows, more, first

    def backwards(self, on_damage: Callable[[str], None]) -> Iterator[tuple[int, bytes]]:
        """Yield (zxid, body) of every intact row, the newest first. `on_damage` gets a message
        for each other row."""
        before = MAX_ZXID
        while True:
            rows, more, first = self.values.run(self._slice_before, before)
            earlier = [*((zxid, crc) for zxid, _, crc in rows[1:]), first]
            for (zxid, body, stored), (_, crc) in zip(rows, earlier, strict=False):
                if crc32(body, crc) == stored:
                    yield zxid, body
                else:
                    on_damage(wrong_checksum(zxid, body))
            if not more:
                return
            before = rows[-1][0]

    def close(self) -> None:
        self.db.close()
