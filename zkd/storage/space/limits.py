"""Finds the limit of a volume that refuses writes although `statvfs` shows free space: a quota.

The limit is the size of the server's files plus the space that a temporary file still gets. It is
measured after a refused write. A file in the directory passes it to the other processes, and to the
next start.

A quota can be raised at any time, so an archive is deleted only for a limit that was just tested. A
test can take the rest of the quota for a moment, so a running server tests only if space is short.
"""

from __future__ import annotations

import math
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
"""A limit is measured again if it has grown by this much. It is forgotten if it has grown by
CONFIRMING_BYTES, because finding a higher one would take space that other writers may need."""
URGENT_S: Final = 2.0
ROUTINE_S: Final = 60.0
"""How long the result of a test holds: if the limit deletes files or refuses writes, and if it
only refuses snapshots."""
PAUSE: Final = 20
"""The least pause after a test, as a multiple of its duration. Without fallocate(2), the C library
writes to every block."""


def read_limit(folder: Path) -> int | None:
    """Return the limit that is recorded in a directory, if any."""
    with suppress(OSError, ValueError):
        return max(0, int((folder / LIMIT_NAME).read_bytes()))
    return None


def measure_limit(folder: Path, own: int, known: int = 0) -> int | None:
    """Return the limit of a volume, or None if it is right about its free space. `own` is the size
    of the server's files, and `known` the result of an earlier measurement. Raises OSError."""
    free = shutil.disk_usage(folder).free
    if free < CONFIRMING_BYTES:
        return None
    granted, refused = 0, min(max(0, known - own) + CONFIRMING_BYTES, free // 2)
    if _grants(folder, refused):
        return None
    while refused - granted > MIB:
        size = (granted + refused) // 2
        granted, refused = (size, refused) if _grants(folder, size) else (granted, size)
    is_filled_since = shutil.disk_usage(folder).free < refused + CONFIRMING_BYTES // 4
    return None if is_filled_since else own + granted


def _grants(folder: Path, size: int) -> bool:
    """Raises OSError if no file can be created, as without inodes. That says nothing about size."""
    with tempfile.TemporaryFile(dir=folder) as file:
        try:
            os.posix_fallocate(file.fileno(), 0, size)
        except OSError as error:
            return not is_full(error)
        finally:
            with suppress(OSError):
                file.truncate(0)  # XFS frees a removed file only later
    return True


class HiddenLimit:
    """The limit of one directory's volume, in the process that writes there."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._recorded = read_limit(folder)
        self._limit: int | None = None
        self._is_doubted = self._recorded is not None
        """Whether a measurement is due, after a start or a refused write."""
        self._tested_at = -math.inf
        self._pause_s = 0.0

    def update(self, usage: VolumeUsage, *, is_refused: bool) -> int | None:
        """Return the limit. `is_refused` means that a write has just failed for lack of space."""
        self._is_doubted |= is_refused
        if self._is_doubted:
            self._test(usage.own)
        if self._limit != self._recorded and not self._is_doubted:
            with suppress(OSError):  # the file needs space too, so the next call tries again
                self._record()
        return self._limit

    def confirm(self, usage: VolumeUsage, within_s: float, *, is_idle: bool) -> bool:
        """Return whether a test within this time has confirmed the limit of `usage`. Tests again
        if necessary, provided that no thread is writing (`is_idle`)."""
        is_recent = time.monotonic() < self._tested_at + max(within_s, self._pause_s)
        return (is_recent or (is_idle and self._test(usage.own))) and self._limit == usage.limit

    def _test(self, own: int) -> bool:
        """Bring the limit up to date, and return whether that was possible."""
        began = time.monotonic()
        try:
            if self._is_doubted or self._is_raised(own):
                self._limit = measure_limit(self._folder, own, self._limit or self._recorded or 0)
        except OSError:  # there is no inode; the engine notices a removed directory
            return False
        self._is_doubted, self._tested_at = False, time.monotonic()
        self._pause_s = PAUSE * (self._tested_at - began)
        return True

    def _is_raised(self, own: int) -> bool:
        size = max(0, (self._limit or 0) - own) + RAISED_BYTES
        return size > shutil.disk_usage(self._folder).free // 2 or _grants(self._folder, size)

    def _record(self) -> None:
        path = self._folder / LIMIT_NAME
        if self._limit is None:
            path.unlink(missing_ok=True)
        else:
            replace_bytes(path, b"%d\n" % self._limit, sync="nothing")
        self._recorded = self._limit
