"""The transaction log, one row a transaction, each with a CRC chained to the row before.

    row(z).crc = crc32(row(z).body, row(before z).crc)        chain_base: crc before the first row
    purged_to <= every zxid in the log                        end = last row, or purged_to if none

Rows are consecutive: z + 1 follows z, or any row of a later epoch. A batch is one SQLite
transaction, so it is there as a whole or not at all. A meta value changes in the same transaction
as the rows that it belongs to.

`cut` grows with every transaction that makes the log end earlier (see mark.py).
"""

from __future__ import annotations

import json
import os
import secrets
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import apsw

from zkd.base import failpoints
from zkd.base.checksums import crc32
from zkd.base.errors import OperatorError
from zkd.storage import database, formats
from zkd.storage.errors import LogCorrupt
from zkd.storage.paced_sync import PIECE_BYTES, Patience, write_back
from zkd.storage.treefile.schema import PUT_META, put_meta, read_meta, require

READ_SLICE = 256
READ_SLICE_BYTES = 8 << 20
"""A slice with this many bytes ends before it has READ_SLICE rows."""
ROWS_AT_ONCE: Final = 64
INSERTS: Final = [
    "INSERT INTO txn VALUES" + ",".join(["(?,?,?)"] * rows) for rows in range(ROWS_AT_ONCE + 1)
]
"""By the number of rows: a statement of many costs less than one for each."""
SELECT = "SELECT zxid, body, crc FROM txn WHERE zxid > ? AND zxid <= ? ORDER BY zxid LIMIT ?"
FIRST = "SELECT zxid FROM txn ORDER BY zxid LIMIT 1"
LAST = "SELECT zxid, crc FROM txn ORDER BY zxid DESC LIMIT 1"
CRC_UP_TO = "SELECT zxid, crc FROM txn WHERE zxid <= ? ORDER BY zxid DESC LIMIT 1"
NTH = "SELECT zxid, crc FROM txn WHERE zxid <= ? ORDER BY zxid LIMIT 1 OFFSET ?"
NEXT = "SELECT zxid FROM txn WHERE zxid > ? AND zxid <= ? ORDER BY zxid LIMIT 1"
JOINED = (
    "SELECT CAST(group_concat(body, '') AS BLOB), json_group_array(length(body)) FROM txn"
    " WHERE zxid > ? AND zxid <= ?"
)
"""SQLite does not promise the order of the rows here; the chain of checksums shows it."""
JOINED_ROW_BYTES = 4096
"""Rows of this size or more are not joined by SQLite."""
JOINED_ROWS_FIRST = 64
JOINED_BYTES = 96 << 10
JOINED_BYTES_MAX = 4 << 20
"""The bytes that one such query should give, and that it may give for more than one row."""
BACKWARDS = "SELECT zxid, body, crc FROM txn WHERE zxid < ? ORDER BY zxid DESC LIMIT ?"
UNCHECKED = "SELECT zxid, body FROM txn WHERE zxid > ? ORDER BY zxid LIMIT ?"
SIZES = "SELECT length(body) FROM txn WHERE zxid > ? AND zxid <= ? ORDER BY zxid {} LIMIT ?"
SIZES_READ = 32
OLDEST = "SELECT total(n) FROM (SELECT length(body) AS n FROM txn ORDER BY zxid LIMIT ?)"
PURGE_BYTES = 1 << 20
"""How many bytes of large rows are removed at once: each of their pages has to be read."""
PURGE_SAMPLE = 4
"""This many rows give the first estimate of how many rows that is."""
OK: Final = apsw.SQLITE_OK
MAX_ZXID = 0x7FFF_FFFF_FFFF_FFFF
ALL_ZXIDS = -(1 << 63)


@dataclass
class LogMeta:
    """The row values of the log's `meta`."""

    format: int
    id: bytes
    generation: int = 0
    """The tree that belongs to this log; 0 until the first one is made."""
    incarnation: int = 0
    accepted_epoch: int = 0
    current_epoch: int = 0
    cut: int = 0
    purged_to: int = 0
    chain_base: int = 0
    losses: int = 0
    """How often the operator let the log go on below what was durable: since then the same zxid
    may be another transaction."""
    incomplete_at: int = -1
    """The `cut` at which a member's log was found to lack something that it had acknowledged. A
    snapshot of the leader and the operator's word both end that state with the next cut."""

    @classmethod
    def read(cls, db: apsw.Connection, path: Path) -> LogMeta:
        """From an open log; OperatorError if it is not a zkd file."""
        found = read_meta(db)
        known = {k: v for k, v in found.items() if k in cls.__dataclass_fields__}
        form = formats.LOGS.get(found.get("format", 0))  # type: ignore[arg-type]
        if form is None or not isinstance(found.get("id"), bytes):
            what, mend = formats.refusal(found, formats.LOGS)
            raise OperatorError(f"not a readable log: {what}", str(path), mend)
        require(db, form.tables, path)
        if not all(isinstance(v, int) for k, v in known.items() if k != "id"):
            raise OperatorError(
                "the meta table is damaged",
                str(path),
                "run `zkd restore SNAPSHOT --replace` (docs/repair.md)",
            )
        return cls(**known)  # type: ignore[arg-type]


def follows(zxid: int, before: int) -> bool:
    """Whether `zxid` may be the row after `before`."""
    return zxid == before + 1 or zxid >> 32 > before >> 32


def count_between(after: int, last: int) -> int:
    """How many transactions lie above one zxid up to another; of several epochs only the last."""
    if after >> 32 == last >> 32:
        return max(0, last - after)
    return last & 0xFFFF_FFFF if after < last else 0


def chained(rows: Sequence[tuple[Any, ...]], place: int, end: int, crc: int) -> list[Any]:
    """The zxid, body and checksum of each row of the log, in one list. The rows follow one that
    ends at `end` with the checksum `crc`; each has its zxid first, its body at `place`."""
    values: list[Any] = []
    chain: Any = crc
    for row in rows:
        zxid: int = row[0]
        body: bytes = row[place]
        assert zxid == end + 1 or zxid >> 32 > end >> 32, (hex(end), hex(zxid))
        chain = crc32(body, chain)
        end = zxid
        values.append(row[0])
        values.append(body)
        values.append(chain)
    return values


def insertion(values: list[Any]) -> list[tuple[str, Sequence[Any]]]:
    """The statements that insert the rows from `chained`, with their values."""
    statements: list[tuple[str, Sequence[Any]]] = []
    most: int = database.VALUES_BYTES
    begin = size = 0
    for at in range(0, len(values), 3):
        body: bytes = values[at + 1]
        size += len(body)
        if at > begin and (size > most or at - begin == 3 * ROWS_AT_ONCE):
            statements.append((INSERTS[(at - begin) // 3], values[begin:at]))
            begin, size = at, len(body)
    if values:
        statements.append((INSERTS[(len(values) - begin) // 3], values[begin:]))
    return statements


class LogWriter:
    """The only writer of the log. Errors of SQLite go through as they are: the engine judges them.

    `wal_frames` is the length of the WAL that is in use; the file itself is kept at its size.
    """

    def __init__(
        self, path: Path, *, cache_bytes: int, vfs: str = "", force_sync: bool = True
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
        """A descriptor of the main file. It is closed behind the database, whose locks end with
        the first descriptor of this process that is closed."""
        if not self.db.table_exists(None, "meta"):
            self._create()
        self.meta = LogMeta.read(self.db, path)
        self.end = self._crc = 0
        self._find_end()

    def _find_end(self) -> None:
        row: Any = self._execute(LAST).fetchone()
        self.end, self._crc = row or (self.meta.purged_to, self.meta.chain_base)

    def _create(self) -> None:
        with self.db:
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

    def append(self, rows: Sequence[tuple[Any, ...]], place: int = 1) -> None:
        """Commit rows of (zxid, ..., body at `place`, ...), durably; `end` is the last of them.
        Nothing, or all."""
        values = chained(rows, place, self.end, self._crc)
        failpoints.hit("log.before-insert")
        statements = insertion(values)
        if len(statements) == 1 and not failpoints.armed():
            sql, bound = statements[0]
            self._execute(sql, bound)
        else:
            self._update(statements, "log.before-commit")
        self.end, self._crc = values[-3], values[-1]

    @contextmanager
    def syncing(self, level: str) -> Iterator[None]:
        """Use another level of `PRAGMA synchronous` meanwhile."""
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
        """Some statements in one transaction."""
        self._execute("BEGIN IMMEDIATE")
        try:
            for sql, values in statements:
                self._execute(sql, values)
            failpoints.hit(point)
            self._execute("COMMIT")
        finally:
            self._roll_back()

    def open_incarnation(self) -> int:
        """The next incarnation, committed durably."""
        number = self.meta.incarnation + 1
        self._update([(PUT_META, ("incarnation", number))], "log.incarnation")
        self.meta.incarnation = number
        return number

    def set_epochs(self, accepted: int, current: int) -> None:
        """Both epochs in one durable transaction."""
        puts = [(PUT_META, ("accepted_epoch", accepted)), (PUT_META, ("current_epoch", current))]
        self._update(puts, "log.epoch")
        self.meta.accepted_epoch = accepted
        self.meta.current_epoch = current

    # -- making it shorter ---------------------------------------------------------------------

    def crc_at(self, zxid: int) -> int:
        """The chain's value after the last row up to `zxid`."""
        row: Any = self._execute(CRC_UP_TO, (zxid,)).fetchone()
        return int(row[1]) if row else self.meta.chain_base

    def has(self, zxid: int) -> bool:
        """Whether the log may end at `zxid`: it is one of its rows, or where it begins."""
        found = self._execute("SELECT 1 FROM txn WHERE zxid = ?", (zxid,)).fetchone()
        return found is not None or zxid == self.meta.purged_to

    def truncate(self, zxid: int) -> None:
        """Remove every row above `zxid`, which stays; one durable transaction."""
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
        """The operator's word: the log ends at `zxid`, though it had promised more (`cut`: the
        mark's, which counts less from now on). Rows below a tree that is beyond the log go too."""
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
        """Remember durably that this log lacks something."""
        self._update([(PUT_META, ("incomplete_at", self.meta.cut))], "log.truncate")
        self.meta.incomplete_at = self.meta.cut

    def succeed(self, tree_id: bytes, generation: int, zxid: int, *, losses: int) -> None:
        """Make this new log the incomplete successor of the lost log of a tree."""
        with self.db:
            put_meta(self.db, {"id": tree_id, "losses": losses})
        self.replace(generation, zxid, (zxid >> 32, zxid >> 32))
        self.mark_incomplete()
        self.db.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_TRUNCATE)

    def unchecked(self, after: int, limit: int) -> list[tuple[int, bytes]]:
        """(zxid, body) of rows above `after` as they are there, good or not."""
        rows: list[Any] = self._execute(UNCHECKED, (after, limit)).fetchall()
        return [(zxid, body) for zxid, body in rows if isinstance(body, bytes)]

    def name_tree(self, generation: int) -> None:
        """Name another tree, whose zxid is one of this log's; one durable transaction."""
        self._update([(PUT_META, ("generation", generation))], "log.truncate")
        self.meta.generation = generation

    def replace(
        self,
        generation: int,
        zxid: int,
        epochs: tuple[int, int] | None,
        rows: Sequence[tuple[int, bytes]] = (),
    ) -> None:
        """Name another tree that holds everything up to `zxid`: no row stays, the log begins above
        it with `rows`, in one durable transaction that sets (accepted, current) epochs too."""
        inserts = chained(rows, 1, zxid, 0)
        values: dict[str, int] = {
            "generation": generation,
            "purged_to": zxid,
            "chain_base": 0,
            "cut": self.meta.cut + 1,
        }
        if epochs is not None:
            values["accepted_epoch"], values["current_epoch"] = epochs
        puts: list[tuple[str, tuple[Any, ...]]] = [(PUT_META, i) for i in values.items()]
        self._update([("DELETE FROM txn", ()), *puts, *insertion(inserts)], "log.truncate")
        for key, value in values.items():
            setattr(self.meta, key, value)
        self.end, _, self._crc = inserts[-3:] or (zxid, b"", 0)

    def purge(self, upto: int, limit: int, most_bytes: int = PURGE_BYTES) -> int:
        """Remove at most `limit` of the oldest rows and about `most_bytes`, none above `upto`; how
        many went.

        Without an fsync of its own: it may be undone by a power loss, the next append's makes it
        last."""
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
        with self.syncing("NORMAL" if self._synchronous == "FULL" else "OFF"):
            self._update(
                [
                    (PUT_META, ("purged_to", zxid)),
                    (PUT_META, ("chain_base", crc)),
                    ("DELETE FROM txn WHERE zxid <= ?", (zxid,)),
                ],
                "log.purge",
            )
        self.meta.purged_to, self.meta.chain_base = zxid, crc
        return self.db.changes()

    def _oldest_bytes(self, rows: int) -> float:
        row: Any = self._execute(OLDEST, (rows,)).fetchone()
        return float(row[0])

    def first(self) -> int | None:
        """The oldest zxid that is there."""
        row: Any = self._execute(FIRST).fetchone()
        return None if row is None else int(row[0])

    def count(self, after: int) -> int:
        """How many rows there are above a zxid. They are consecutive in each epoch, so only the
        ends of the epochs are looked up."""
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
        """Bytes of the log's file that hold something."""
        return self.page_bytes * int(
            self.db.pragma("page_count") - self.db.pragma("freelist_count")
        )

    def verify(self, after: int) -> Iterator[tuple[int, bytes]]:
        """The rows above `after`, each checked; LogCorrupt at the first that does not fit."""
        return _checked(self.db, self.path, after, MAX_ZXID, self.crc_at(after))

    def sync_main(self, pages: Iterable[int], patience: Patience) -> None:
        """Bring to the disk what a checkpoint has copied into these pages of the main file. For any
        thread."""
        if self._main < 0:
            self._main = os.open(self.path, os.O_RDONLY | os.O_CLOEXEC)
        pieces = sorted({(page - 1) * self.page_bytes // PIECE_BYTES for page in pages})
        with database.never_repeated(self.path):
            for piece in pieces:
                write_back(self._main, piece * PIECE_BYTES, (piece + 1) * PIECE_BYTES, patience)
            os.fdatasync(self._main)

    def close(self) -> None:
        """Close the file."""
        self.db.close()
        if self._main >= 0:
            os.close(self._main)
            self._main = -1


def _slice(
    db: apsw.Connection, sql: str, values: tuple[int, ...], slice_bytes: int = READ_SLICE_BYTES
) -> tuple[list[Any], bool]:
    """The first rows (zxid, body, ...) of a query, and whether there may be more."""
    rows: list[Any] = []
    size = 0
    with closing(db.execute(sql, (*values, READ_SLICE))) as cursor:
        for row in cursor:
            rows.append(row)
            size += len(row[1])
            if size >= slice_bytes:
                return rows, True
    return rows, len(rows) == READ_SLICE


def _corrupt(path: Path, zxid: int, good: int) -> LogCorrupt:
    return LogCorrupt(
        f"the checksum of transaction 0x{zxid:x} is wrong",
        str(path),
        zxid=zxid,
        good=good,
        mend=f"see `zkd check`; the log is intact up to 0x{good:x}, and `zkd check "
        "--accept-log-end` continues from there",
    )


def _checked(
    db: apsw.Connection,
    path: Path,
    after: int,
    upto: int,
    crc: int,
    slice_bytes: int = READ_SLICE_BYTES,
) -> Iterator[tuple[int, bytes]]:
    """Rows in (after, upto] in slices, the chain going on from `crc`."""
    good = after
    while True:
        rows, more = _slice(db, SELECT, (good, upto), slice_bytes)
        for zxid, body, stored in rows:
            crc = crc32(body, crc)
            in_body = int.from_bytes(body[12:20], "big", signed=True)
            if crc != stored or in_body != zxid:
                raise _corrupt(path, zxid, good)
            good = zxid
            yield zxid, body
        if not more:
            return


class LogReader:
    """Reads the log beside its writer, in read transactions that last one slice each.

    A reader that is slower than the purge gets LogCorrupt with `good` = where it was.
    """

    def __init__(self, path: Path, *, cache_bytes: int = 1 << 20, vfs: str = "") -> None:
        self.path = path
        self.db = database.open_reader(path, cache_bytes, vfs)

    def meta(self) -> LogMeta:
        """The present meta values."""
        return LogMeta.read(self.db, self.path)

    def last(self) -> int:
        """Where the log ends. (Durable: a row is seen only after its commit's fsync.)"""
        with self.db:
            row: Any = self.db.execute(LAST).fetchone()
            end: int = row[0] if row else self.meta().purged_to
        return end

    def first(self) -> int | None:
        """The oldest zxid that is there."""
        row: Any = self.db.execute(FIRST).fetchone()
        return None if row is None else int(row[0])

    def floor(self, zxid: int) -> int | None:
        """The highest zxid that is there and not above this one."""
        row: Any = self.db.execute(CRC_UP_TO, (zxid,)).fetchone()
        return None if row is None else int(row[0])

    def row_bytes(self, after: int, upto: int) -> int:
        """The mean size of a row in (after, upto], of some at its ends; 0 if there is none."""
        sizes = [
            size
            for order in ("", "DESC")
            for (size,) in self.db.execute(SIZES.format(order), (after, upto, SIZES_READ))
        ]
        return sum(sizes) // len(sizes) if sizes else 0

    def read(self, after: int, upto: int = MAX_ZXID) -> Iterator[tuple[int, bytes]]:
        """(zxid, body) of every row in (after, upto], checked against the chain. LogCorrupt if
        rows above `after` have been purged, or one is damaged."""
        with self.db:
            meta = self.meta()
            row: Any = self.db.execute(CRC_UP_TO, (after,)).fetchone()
        if after < meta.purged_to:
            raise LogCorrupt(
                f"transactions up to 0x{meta.purged_to:x} have been removed",
                str(self.path),
                zxid=after + 1,
                good=after,
                mend="read the tree, then read the log from the zxid of the tree",
            )
        return _checked(self.db, self.path, after, upto, row[1] if row else meta.chain_base)

    def body(self, zxid: int) -> bytes | None:
        """The transaction with this zxid, unchecked; None if there is no such row."""
        row: Any = self.db.execute("SELECT body FROM txn WHERE zxid = ?", (zxid,)).fetchone()
        return None if row is None else bytes(row[0])

    def joined(self, after: int, upto: int, size: int) -> tuple[int, bytes, list[int]]:
        """The first transactions in (after, upto], about `size` bytes of them: the zxid before the
        first one, which is above `after` if rows have been purged; their bodies, one behind the
        other; and the length of each. LogCorrupt if one is damaged.

        SQLite joins the rows, and the chain is checked for many at once: no object is made for a
        row, which would take three times as long."""
        if self.row_bytes(after, upto) >= JOINED_ROW_BYTES:
            return self._joined_here(after, upto, size)
        pieces: list[bytes] = []
        lengths: list[int] = []
        begin, rows = after, JOINED_ROWS_FIRST
        while size > 0:
            with self.db:
                before, last, piece, some = self._joined(after, upto, rows)
            if not pieces:
                begin = before
            if not some or (pieces and before != after):
                break
            pieces.append(piece)
            lengths += some
            size -= len(piece)
            after, rows = last, max(1, JOINED_BYTES * len(some) // len(piece))
        return begin, b"".join(pieces), lengths

    def _chain_at(self, zxid: int) -> tuple[int, int]:
        """The zxid and the checksum of the last row up to a zxid, or those before the first row."""
        row: Any = self.db.execute(CRC_UP_TO, (zxid,)).fetchone()
        if row is None:
            meta = self.meta()
            return meta.purged_to, meta.chain_base
        return row[0], row[1]

    def _joined_here(self, after: int, upto: int, size: int) -> tuple[int, bytes, list[int]]:
        """`joined` for large rows, of which SQLite would read each several times."""
        bodies: list[bytes] = []
        with self.db:
            before, crc = self._chain_at(after)
            for _, body in _checked(self.db, self.path, before, upto, crc, JOINED_BYTES):
                bodies.append(body)
                size -= len(body)
                if size <= 0:
                    break
        return before, b"".join(bodies), [len(body) for body in bodies]

    def _joined(self, after: int, upto: int, rows: int) -> tuple[int, int, bytes, list[int]]:
        """At most this many rows of `joined`, within a read transaction: the zxid before them, the
        last one, the bodies and their lengths."""
        before, crc = self._chain_at(after)
        row: Any = self.db.execute(NEXT, (before, upto)).fetchone()
        if row is None:
            return before, before, b"", []
        (first,) = row
        found: Any = None
        while found is None:
            end = min(upto, first + rows - 1)
            longest = self.db.limit(apsw.SQLITE_LIMIT_LENGTH, JOINED_BYTES_MAX if rows > 1 else -1)
            try:
                found = self.db.execute(JOINED, (before, end)).fetchone()
            except apsw.TooBigError:
                if rows == 1:
                    raise
                rows = max(1, rows // 16)
            finally:
                self.db.limit(apsw.SQLITE_LIMIT_LENGTH, longest)
        piece, lengths = found
        last, last_crc = self._chain_at(end)
        if crc32(piece, crc) != last_crc:
            bodies = [body for _, body in _checked(self.db, self.path, before, end, crc)]
            return before, last, b"".join(bodies), list(map(len, bodies))
        return before, last, piece, json.loads(lengths)

    def backwards(self) -> Iterator[tuple[int, bytes]]:
        """(zxid, body) of every row, the newest first. Raises LogCorrupt at a damaged row."""
        before = MAX_ZXID
        while True:
            with self.db:
                rows, more = _slice(self.db, BACKWARDS, (before,))
                first = self._chain_at(rows[-1][0] - 1) if rows else (0, 0)
            earlier = [*((zxid, crc) for zxid, _, crc in rows[1:]), first]
            for (zxid, body, stored), (good, crc) in zip(rows, earlier, strict=False):
                if not isinstance(body, bytes) or crc32(body, crc) != stored:
                    raise _corrupt(self.path, zxid, good)
                yield zxid, body
            if not more:
                return
            before = rows[-1][0]

    def close(self) -> None:
        """Close the file."""
        self.db.close()
