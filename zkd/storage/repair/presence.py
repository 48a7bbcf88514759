"""Detection of open files that have been removed or moved.

A scheduled job may remove them, a person may move the directory away. The open files stay whole
then, but whoever opens them by name finds nothing, and with the last process that has them open
they are gone. Looking costs one stat a file.
"""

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
"""Files that are used get a new time when theirs is older: jobs remove what is some days old."""

Identity = tuple[int, int]
"""Device and inode."""


def identity(path: Path) -> Identity | None:
    """Device and inode of the file that has this name now."""
    try:
        found = path.stat()
    except OSError:
        return None
    return found.st_dev, found.st_ino


class Presence:
    """Knows files that were just opened by their names."""

    def __init__(self, paths: Iterable[Path]) -> None:
        self._known = {path: found for path in paths if (found := identity(path)) is not None}

    def lost(self) -> list[Path]:
        """The names that no longer lead to the files which this process has open."""
        lost = []
        for path, known in self._known.items():
            found = identity(path)
            if found == known:
                continue
            if found is not None and self._open_by_name(path):
                self._known[path] = found  # network file systems may give a file another inode
            else:
                lost.append(path)
        return lost

    def _open_by_name(self, path: Path) -> bool:
        real = os.path.realpath(path)
        return any(link == real for _, link in _links())

    def moved_to(self, path: Path) -> str:
        """The name that a lost file has now; "" if it was removed."""
        for descriptor, link in _links():
            if identity(descriptor) == self._known.get(path) and not link.endswith(" (deleted)"):
                return link
        return ""


def _links() -> Iterable[tuple[Path, str]]:
    """The open files of this process, each with its present name."""
    with suppress(OSError):
        for descriptor in OPEN_FILES.iterdir():
            with suppress(OSError):
                yield descriptor, str(descriptor.readlink())


def touch_live_files(folders: Iterable[Path]) -> None:
    """Give old files of a running server the present time. Others' files and snapshots keep
    theirs."""
    before = time.time() - YOUNG_S
    for folder in folders:
        for pattern in LIVE_FILES:
            for path in folder.glob(pattern):
                with suppress(OSError):  # another user's, or gone
                    if path.stat().st_mtime < before:
                        os.utime(path)
