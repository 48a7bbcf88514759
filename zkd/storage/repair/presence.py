"""Detects open files that were removed or moved; a removed file's data is lost once it is
closed."""

from __future__ import annotations

import os
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkd.storage.files import LIVE_FILES

OPEN_FILES: Final = Path("/proc/self/fd")
YOUNG_S: Final = 3600.0
"""The age at which a data file gets a new timestamp, so that jobs removing old files spare it."""

Identity = tuple[int, int]


def identity(path: Path) -> Identity | None:
    """Return the device and inode of the file at `path`, or None if it cannot be examined."""
    try:
        status = path.stat()
    except OSError:
        return None
    return status.st_dev, status.st_ino


class Presence:
    """Detects the removal or renaming of files that were just opened, by their inodes."""

    def __init__(self, paths: Iterable[Path]) -> None:
        self._known = {path: inode for path in paths if (inode := identity(path)) is not None}

    def lost(self) -> list[Path]:
        """Return the paths that no longer lead to the files which this process has open."""
        lost = []
        for path, known in self._known.items():
            inode = identity(path)
            if inode == known:
                continue
            if inode is not None and self._open_by_name(path):
                self._known[path] = inode  # network file systems may give a file another inode
            else:
                lost.append(path)
        return lost

    def _open_by_name(self, path: Path) -> bool:
        real = os.path.realpath(path)
        return any(link == real for _, link in _links())

    def moved_to(self, path: Path) -> str:
        """Return the current name of the file opened as `path`, or "" if it was removed."""
        for descriptor, link in _links():
            if identity(descriptor) == self._known.get(path) and not link.endswith(" (deleted)"):
                return link
        return ""


def has_name(fd: int, path: Path) -> bool:
    """Whether `path` leads to the open file `fd`."""
    try:
        if os.path.samestat(os.fstat(fd), path.stat()):
            return True
        return (OPEN_FILES / str(fd)).readlink() == path.resolve()  # see `Presence.lost`
    except OSError:
        return False


def _links() -> Iterable[tuple[Path, str]]:
    """Yield the /proc path and the current name of each open file of this process."""
    with suppress(OSError):
        for descriptor in OPEN_FILES.iterdir():
            with suppress(OSError):
                yield descriptor, str(descriptor.readlink())


def touch_live_files(folders: Iterable[Path]) -> None:
    """Touch a running server's old files, except snapshots, so that cleanup jobs spare them."""
    before = time.time() - YOUNG_S
    for folder in folders:
        for pattern in LIVE_FILES:
            for path in folder.glob(pattern):
                with suppress(OSError):  # another user's, or gone
                    if path.stat().st_mtime < before:
                        os.utime(path)
