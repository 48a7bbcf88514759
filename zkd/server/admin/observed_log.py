"""The transaction log reader for commit observers.

An error of `zkd.storage.txnlog.log` about purged rows becomes the runner's LogPurged. Other errors
propagate, and the runner retries later. The file is opened on first use and reopened after an
error.
"""

from __future__ import annotations

from pathlib import Path

import apsw

from zkd.base.errors import OperatorError
from zkd.server.admin.observers import BATCH_BYTES, LogPurged
from zkd.storage.errors import LogCorrupt
from zkd.storage.files import LOG_NAME
from zkd.storage.repair.presence import Identity, identity
from zkd.storage.txnlog.log import LogReader
from zkd.telemetry import logs


class ObservedLog:
    """Reads the log in `folder`. For one thread at a time."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / LOG_NAME
        self._reader: LogReader | None = None
        self._identity: Identity | None = None
        """Which file is open."""

    def history(self) -> str | None:
        """What names the history that zxids belong to: the log's id, and how often its end was
        given up; None if it cannot be read."""
        try:
            meta = self._open().meta()
            return meta.id.hex() + (f"-{meta.losses}" if meta.losses else "")
        except (apsw.Error, OperatorError) as error:
            logs.get("admin").warning("log.unreadable", file=str(self._path), error=str(error))
            self.close()
            return None

    def read(self, after: int, limit: int) -> list[tuple[int, bytes]]:
        """At most `limit` rows (zxid, body) above `after`, not many more bytes than BATCH_BYTES.
        Raises LogPurged, apsw.Error, OperatorError."""
        rows: list[tuple[int, bytes]] = []
        size = 0
        try:
            for row in self._open().read(after):
                rows.append(row)
                size += len(row[1])
                if len(rows) >= limit or size >= BATCH_BYTES:
                    break
        except LogCorrupt as error:
            meta = self._open().meta()
            if meta.purged_to <= error.good:
                raise
            if not rows:
                # A snapshot starts a new chain of checksums; a purge continues the chain.
                raise LogPurged(meta.purged_to, by_snapshot=meta.chain_base == 0) from None
        except BaseException:
            self.close()
            raise
        return rows

    def _open(self) -> LogReader:
        if self._reader is not None and identity(self._path) != self._identity:
            self.close()  # the file was removed, and storage has written another one
        if self._reader is None:
            self._reader = LogReader(self._path)
            self._identity = identity(self._path)
        return self._reader

    def close(self) -> None:
        """Until the next use."""
        if self._reader is not None:
            self._reader.close()
            self._reader = None
