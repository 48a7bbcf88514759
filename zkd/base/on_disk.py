"""Whether a file exists, and of which type it is.

pathlib's methods of the same names return False after any error. A data directory behind a failing
disk, or without the right to search it, would then look empty. These functions raise OSError.
"""

from __future__ import annotations

import errno
import stat
from pathlib import Path

_ABSENT = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)
"""The errors of stat(2) which prove that a path leads to no file."""


def exists(path: Path) -> bool:
    return _mode(path) != 0


def is_dir(path: Path) -> bool:
    return stat.S_ISDIR(_mode(path))


def is_file(path: Path) -> bool:
    return stat.S_ISREG(_mode(path))


def is_socket(path: Path) -> bool:
    return stat.S_ISSOCK(_mode(path))


def is_symlink(path: Path) -> bool:
    return stat.S_ISLNK(_mode(path, follow_symlinks=False))


def _mode(path: Path, *, follow_symlinks: bool = True) -> int:
    """Return a file's type and permissions, or 0 if there is no such file."""
    try:
        return path.stat(follow_symlinks=follow_symlinks).st_mode
    except ValueError:  # no file's name can have such a character
        return 0
    except OSError as error:
        if error.errno in _ABSENT:
            return 0
        raise
