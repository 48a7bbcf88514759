"""Finds the limit of a volume that refuses writes although `statvfs` shows free space: a quota.

The limit is the size of the server's files plus the space that a temporary file still gets. It is
measured after a refused write, and then at intervals, because a quota can be raised. A file in the
directory passes it to the other processes, and to the next start.
"""

from __future__ import annotations

import os
import shutil
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkd.base.system.files import replace_bytes
from zkd.storage.database import is_full
from zkd.storage.files import LIMIT_NAME
from zkd.storage.space.rule import MIB, VolumeUsage

CONFIRMING_BYTES: Final = 32 * MIB
"""A volume that grants this much has no hidden limit, and one that shows less needs none. It is
several times what a full disk frees by releasing the file `reserve`."""
RAISED_BYTES: Final = 4 * MIB
LIFTED_BYTES: Final = 1024 * MIB
"""A limit is measured again if it has grown by RAISED_BYTES, and forgotten beyond LIFTED_BYTES.
Finding a higher one would take too much of the volume from other programs."""
URGENT_S: Final = 2.0
ROUTINE_S: Final = 60.0
"""The intervals between two tests of a limit: while space is short, and otherwise. A test can take
all of the quota for a moment."""
PAUSE: Final = 20
"""The least pause after a test, as a multiple of its duration. Without fallocate(2), the C library
writes to every block."""


def read_limit(folder: Path) -> int | None:
    """Return the limit that is recorded in a directory, if any."""
    with suppress(OSError, ValueError):
        return max(0, int((folder / LIMIT_NAME).read_bytes()))
    return None


def measure_limit(folder: Path, usage: VolumeUsage, known: int | None = None) -> int | None:
    """Return the limit of a volume, or None if `usage` is right about its free space. `known` is
    the result of an earlier measurement. Raises OSError."""
    if usage.free < CONFIRMING_BYTES:
        return None
    most = CONFIRMING_BYTES if known is None else max(0, known - usage.own) + LIFTED_BYTES
    granted, refused = 0, min(most, usage.free // 2)
    if _grants(folder, refused):
        return None
    while refused - granted > MIB:
        size = (granted + refused) // 2
        granted, refused = (size, refused) if _grants(folder, size) else (granted, size)
    is_filled_since = shutil.disk_usage(folder).free < refused + CONFIRMING_BYTES // 4
    return None if is_filled_since else usage.own + granted


def _grants(folder: Path, size: int) -> bool:
    try:
        with tempfile.TemporaryFile(dir=folder) as file:
            try:
                os.posix_fallocate(file.fileno(), 0, size)
            finally:
                file.truncate(0)  # XFS frees a removed file only later
    except OSError as error:
        return not is_full(error)
    return True


class HiddenLimit:
    """The limit of one directory's volume, in the process that writes there."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._limit = self._recorded = read_limit(folder)
        self._tested_at = -ROUTINE_S
        self._pause_s = 0.0

    def update(
        self, usage: VolumeUsage, *, is_refused: bool, is_short: bool, is_idle: bool
    ) -> int | None:
        """Return the limit, after testing it if that is due. `is_refused` means that a write has
        just failed for lack of space. `is_idle` means that no write could fail by a test."""
        now, limit = time.monotonic(), self._limit
        interval_s = max(self._pause_s, URGENT_S if is_short else ROUTINE_S)
        if is_refused or (limit is not None and is_idle and now >= self._tested_at + interval_s):
            with suppress(OSError):  # the engine notices a removed directory
                if is_refused or self._is_raised(usage):
                    self._limit = measure_limit(self._folder, usage, limit)
            self._tested_at = time.monotonic()
            self._pause_s = PAUSE * (self._tested_at - now)
        if self._limit != self._recorded:
            with suppress(OSError):  # the file needs space too, so the next call tries again
                self._record()
        return self._limit

    def _is_raised(self, usage: VolumeUsage) -> bool:
        size = max(0, (self._limit or 0) - usage.own) + RAISED_BYTES
        return size > usage.free // 2 or _grants(self._folder, size)

    def _record(self) -> None:
        path = self._folder / LIMIT_NAME
        if self._limit is None:
            path.unlink(missing_ok=True)
        else:
            replace_bytes(path, b"%d\n" % self._limit, sync="nothing")
        self._recorded = self._limit
