"""Spares a periodic check the reading of small files that have not changed."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Final

SETTLED_S: Final = 2.0
"""The age from which a directory's time shows each further change. No file system is coarser."""
TRUSTED_S: Final = 10.0
"""How long a file that is overwritten in place can go unnoticed. zkd never writes one that way."""


class FolderWatch:
    """Notices that files of a directory were created, replaced or removed, with one system call."""

    def __init__(self) -> None:
        self._stamp: tuple[int, int] | None = None
        self._trusted_until = 0.0

    def has_changed(self, folder: Path) -> bool:
        """Return whether the files may differ from those at the last call that returned True."""
        try:
            status = folder.stat()
        except OSError:
            self._stamp = None
            return True
        stamp, now = (status.st_ino, status.st_ctime_ns), time.monotonic()
        if stamp == self._stamp and now < self._trusted_until:
            return False
        is_settled = time.time() - status.st_ctime > SETTLED_S
        self._stamp, self._trusted_until = stamp if is_settled else None, now + TRUSTED_S
        return True
