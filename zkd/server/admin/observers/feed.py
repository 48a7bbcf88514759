"""Reads committed transactions for observers: from the log, and from the history after a purge."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from contextlib import closing
from itertools import takewhile
from pathlib import Path
from typing import Final

import apsw

from zkd.base import budget
from zkd.base.errors import OperatorError
from zkd.base.omitted import MARK
from zkd.ops.archive.packing import Damaged
from zkd.ops.archive.segment import Segment, zxid_of
from zkd.ops.archive.server import ServerTimeline
from zkd.ops.archive.store import Missing
from zkd.server.admin.shared_log import SharedLog
from zkd.storage.errors import LOG_DAMAGE
from zkd.storage.txnlog.damage import first_damage
from zkd.storage.txnlog.log import MAX_ZXID
from zkd.telemetry import logs

BATCH_MAX: Final = 1000
BATCH_BYTES: Final = budget.ADMIN_BATCH.of(budget.SMALL_BUDGET)
"""A batch ends with the transaction with which it reaches this size."""

PURGED: Final = "the log was purged"
BY_SNAPSHOT: Final = "the server received them as part of a snapshot"
LOG_DAMAGED: Final = "the log is damaged"
HISTORY_DAMAGED: Final = "the log was purged, and the history is damaged"
OMITTED: Final = "the log was purged, and the history omits values"

Row = tuple[int, bytes]
"""A transaction's zxid and body."""


class Gap(Exception):
    """This server cannot supply the next transactions, up to the zxid `upto`."""

    def __init__(self, upto: int, reason: str) -> None:
        super().__init__(f"{reason} (up to {upto:#x})")
        self.upto = upto
        self.reason = reason


def _batch(rows: Iterable[Row], batch: list[Row]) -> list[Row]:
    """Fill `batch` up to its limits. After an exception, it has the rows that were read."""
    size = 0
    for row in rows:
        batch.append(row)
        size += len(row[1])
        if len(batch) >= BATCH_MAX or size >= BATCH_BYTES:
            break
    return batch


class ObservedLog(SharedLog):
    """Reads the log for all observers."""

    def history(self) -> str | None:
        """Return the name of the history to which zxids belong: the log's ID, and how often the
        log's end was discarded. None if the log cannot be read."""
        try:
            with self.reader() as reader:
                meta = reader.meta()
            return meta.id.hex() + (f"-{meta.losses}" if meta.losses else "")
        except (apsw.Error, OperatorError) as error:
            logs.get("admin").warning("log.unreadable", file=str(self.path), error=str(error))
            return None

    def read(self, after: int, upto: int = MAX_ZXID) -> list[Row]:
        """Return a batch of the rows above `after` up to `upto`. Raises Gap, apsw.Error,
        OperatorError."""
        rows: list[Row] = []
        try:
            with self.reader() as reader:
                return _batch(reader.read(after, upto), rows)
        except LOG_DAMAGE:
            if rows:
                return rows
            with self.reader() as reader:
                meta = reader.meta()
            if meta.purged_to > after:
                # A snapshot starts a new chain of checksums; a purge continues the chain.
                raise Gap(meta.purged_to, PURGED if meta.chain_base else BY_SNAPSHOT) from None
            if (damage := first_damage(self.path, after, upto)) is None:
                raise
            if damage.after == after:
                raise Gap(min(damage.upto, upto), LOG_DAMAGED) from None
            return self.read(after, damage.after)


class ObserverFeed:
    """Reads for one observer. It holds one segment of the history while the log lacks the rows."""

    def __init__(self, log: ObservedLog, data_dir: Path) -> None:
        self._log = log
        self._data_dir = data_dir
        self._segment: Segment | None = None

    def read(self, after: int, upto: int) -> list[Row]:
        """As `ObservedLog.read`, but a gap is only what the history lacks too."""
        segment = self._segment
        if segment is None or not segment.after <= after < segment.last:
            self._segment = None
            try:
                return self._log.read(after, upto)
            except Gap as gap:
                segment = self._segment = self._filed(after, gap)
        bodies = map(segment.__getitem__, range(_index(segment, after), _index(segment, upto)))
        rows = _batch(((zxid_of(body), body) for body in bodies), [])
        if not segment.is_filtered:
            return rows
        if rows and MARK in rows[0][1]:
            # One gap for the segment, because an observer may reload the tree after each gap.
            raise Gap(next(zxid_of(body) for body in reversed(segment) if MARK in body), OMITTED)
        return list(takewhile(lambda row: MARK not in row[1], rows))

    def _filed(self, after: int, gap: Gap) -> Segment:
        """Return the history's segment that follows `after`. Raises Gap if it is missing."""
        with closing(ServerTimeline(self._data_dir, self._log.path.parent)) as timeline:
            while parts := timeline.covering(after, gap.upto):
                file, begin, end = parts[0]
                if begin > after:
                    raise Gap(begin, gap.reason)
                try:
                    return timeline.read(file)
                except Damaged:
                    raise Gap(end, HISTORY_DAMAGED) from None
                except Missing:  # it has expired, or was joined with others
                    timeline.list_again(set(timeline.store.names()) - {file.name})
        raise gap


def _index(segment: Segment, zxid: int) -> int:
    """Return the index of the segment's first transaction above a zxid."""
    return bisect_right(segment, zxid, key=zxid_of)
