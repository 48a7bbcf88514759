"""Finds the extent of damage in the log, so that a reader can treat the damaged rows as purged.

A reader of transactions reports a gap and continues above the damage. A reader that replays the log
begins again at a newer tree file (zkd/ops/local/replaying.py).
"""

from __future__ import annotations

from contextlib import closing, suppress
from pathlib import Path
from typing import NamedTuple

from zkd.storage.errors import LOG_DAMAGE
from zkd.storage.txnlog.log import LogReader
from zkd.storage.txnlog.scan import ZkdLog


class LogDamage(NamedTuple):
    """The transactions above the zxid `after` up to `upto` cannot be read."""

    after: int
    upto: int

    def __str__(self) -> str:
        return f"the log is damaged after 0x{self.after:x} up to 0x{self.upto:x}"


def first_damage(path: Path, after: int, upto: int) -> LogDamage | None:
    """Return the first run of damaged rows in (after, upto], or None if the rows are intact now.
    Raises apsw errors and OperatorError if the log as a whole cannot be read."""
    with closing(LogReader(path)) as log, closing(ZkdLog(path)) as scan:
        good = max(after, log.meta().purged_to)
        with suppress(*LOG_DAMAGE):
            for zxid, _ in log.read(good, upto):
                good = zxid
            return None
        end = min(upto, log.last())
        # A damaged page fails a whole query, so the exact ends are found row by row.
        for zxid, _ in scan.rows(good, end, lambda _: None):
            if _is_readable(log, zxid):
                if (before := log.floor(zxid - 1) or good) > good:
                    end = before
                    break
                good = zxid
        return LogDamage(good, end) if end > max(good, log.meta().purged_to) else None


def _is_readable(log: LogReader, zxid: int) -> bool:
    """Whether a read can begin and end with this row. Both need the pages of its neighbors."""
    with suppress(*LOG_DAMAGE):
        return bool(list(log.read(zxid - 1, zxid)))
    return False
