"""Removes damaged pages from the part of the log that the tree file already contains.

SQLite can neither count nor delete the rows of a damaged page, so the purge cannot pass it. The
rows that the tree file lacks are therefore copied to a new database, which then replaces the log's
content in one transaction. Readers keep their connections, and find the older rows purged.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import apsw

from zkd.storage import database, formats
from zkd.storage.files import SAVED
from zkd.storage.treefile.schema import put_meta, read_meta
from zkd.storage.txnlog.log import ALL_ZXIDS, CRC_UP_TO, SELECT, LogMeta, LogWriter

STEPS_BETWEEN_REPORTS: Final = 100_000


def has_damaged_page(
    log: LogWriter, progress: Callable[[int, int], None] | None, *, thorough: bool
) -> bool:
    """Whether a page of the log is damaged. The whole file is read only if `thorough` is true, or
    if an earlier attempt to remove rows has failed."""

    def report() -> bool:
        if progress is not None:
            progress(0, 1)
        return False

    log.db.set_progress_handler(report, STEPS_BETWEEN_REPORTS)
    try:
        log.count(ALL_ZXIDS)
        if (thorough or log.meta.suspect) and log.db.pragma("quick_check", 1) != "ok":
            return True
    except apsw.CorruptError:
        return True
    finally:
        log.db.set_progress_handler(None)
    if log.meta.suspect:  # SQLite also reports a failed read as damage
        put_meta(log.db, {"suspect": 0})
    return False


def keep_only_rows_above(log: LogWriter, zxid: int) -> None:
    """Rewrite the log without the rows up to `zxid`. If the other rows cannot be read, raise
    SQLite's error and change nothing."""
    row: Any = log.db.execute(CRC_UP_TO, (zxid,)).fetchone()
    purged_to, crc = row or (log.meta.purged_to, log.meta.chain_base)
    meta = read_meta(log.db) | {"purged_to": purged_to, "chain_base": crc, "suspect": 0}
    draft = log.path.with_name(f"rewritten{SAVED}")
    draft.unlink(missing_ok=True)
    try:
        with database.writing(apsw.Connection(str(draft))) as copy:
            copy.pragma("page_size", log.page_bytes)
            copy.pragma("auto_vacuum", database.INCREMENTAL)
            copy.pragma("journal_mode", "memory")
            with copy:
                copy.execute(formats.LOGS[log.meta.format].tables)
                put_meta(copy, meta)
                rows = log.db.execute(SELECT, (purged_to, log.end, -1))
                copy.executemany("INSERT INTO txn VALUES(?,?,?)", rows)
            with log.syncing("FULL"), log.db.backup("main", copy, "main") as backup:
                backup.step()
    finally:
        draft.unlink(missing_ok=True)
    log.meta = LogMeta.read(log.db, log.path)
