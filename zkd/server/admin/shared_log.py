"""A connection to the log that the admin process's threads keep open between short reads."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from zkd.storage.files import LOG_NAME
from zkd.storage.repair.presence import Identity, identity
from zkd.storage.txnlog.log import LogReader


class SharedLog:
    """Opens the log in `folder` on first use, after an error, and after the file was replaced."""

    def __init__(self, folder: Path) -> None:
        self.path = folder / LOG_NAME
        self._lock = threading.RLock()
        self._reader: LogReader | None = None
        self._identity: Identity | None = None

    @contextmanager
    def reader(self) -> Iterator[LogReader]:
        """Lend the connection to one thread at a time."""
        with self._lock:
            if (present := identity(self.path)) != self._identity:
                self.close()
            if self._reader is None:
                self._reader, self._identity = LogReader(self.path), present
            try:
                yield self._reader
            except BaseException:
                self.close()
                raise

    def close(self) -> None:
        """Close the connection to the log. The next read opens a new connection."""
        with self._lock:
            if self._reader is not None:
                self._reader.close()
                self._reader = None
