"""Distinguishes temporary files that are being written from those that a killed process has left.

The writer of NAME holds a lock on the file NAME.lock, which the kernel releases when the writer
ends. A process ID proves nothing: /proc can hide the processes of other users and containers, and
IDs are reused. The lock has its own file because SQLite and plugins create and lock theirs.
"""

from __future__ import annotations

import fcntl
import os
import re
from collections import defaultdict
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from zkd.base.system import ownership
from zkd.base.system.files import open_descriptor

LOCK_SUFFIX: Final = ".lock"
_FLAGS: Final = os.O_NOFOLLOW | os.O_NONBLOCK


@contextmanager
def claimed(path: Path) -> Iterator[None]:
    """Within the block, keep `path` and files whose names begin with it from being removed as
    abandoned. Waits while another process holds the same path. Raises OSError."""
    lock = path.with_name(path.name + LOCK_SUFFIX)
    while True:
        with open_descriptor(lock, os.O_RDWR | os.O_CREAT | _FLAGS, 0o600) as descriptor:
            with suppress(OSError):  # not every file system has owners
                ownership.adopt(lock)
            with suppress(OSError):  # without locks, `remove_abandoned` removes nothing
                fcntl.flock(descriptor, fcntl.LOCK_EX)
            if not os.fstat(descriptor).st_nlink:
                continue  # it was removed before it was locked
            try:
                yield
            finally:
                with suppress(OSError):
                    lock.unlink()
            return


def remove_abandoned(folder: Path, temporary: re.Pattern[str]) -> list[Path]:
    """Remove the temporary files that killed processes have left, and return their paths.
    `temporary` matches the start of such a file's name. Raises OSError."""
    groups: dict[str, list[Path]] = defaultdict(list)
    with suppress(FileNotFoundError):
        for name in os.listdir(folder):  # noqa: PTH208  a Path for each name is slow
            if match := temporary.match(name):
                groups[match[0]].append(folder / name)
    removed = []
    for name, paths in groups.items():
        with ExitStack() as stack:
            try:
                descriptor = os.open(folder / (name + LOCK_SUFFIX), os.O_RDONLY | _FLAGS)
                stack.callback(os.close, descriptor)
                fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
            except FileNotFoundError:
                pass
            except OSError:  # it is locked, or that cannot be tested
                continue
            for path in sorted(paths, key=lambda file: file.suffix == LOCK_SUFFIX):
                path.unlink(missing_ok=True)
            removed += paths
    return removed
