"""Writes a file's dirty pages in pieces with pauses, so that syncing it does not delay the log.
Otherwise a small sync of the log, for which clients wait, could queue behind a sync of 40 MB."""

from __future__ import annotations

import ctypes
import errno
import os
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

PIECE_BYTES: Final = 256 << 10
WRITTEN_S: Final = 0.0001
"""If writing a piece of a file takes less than this, it had no dirty pages, so no pause follows."""
WRITE_AND_WAIT: Final = 7
"""The flags that make sync_file_range(2) write a range and wait for its completion."""
PAUSE_MAX_S: Final = 0.1
"""The longest pause between two writes. Pauses grow with write time, which a SIGSTOP inflates."""
UNSUPPORTED: Final = (errno.ENOSYS, errno.EPERM, errno.EINVAL, errno.ESPIPE)
_libc = ctypes.CDLL(None, use_errno=True)

Patience = Callable[[], float]
"""A function that returns how long a paced sync pauses after writing each piece of a file, as a
fraction of that piece's write time. Zero or less means to sync all remaining pieces at once."""


def write_range(fd: int, at: int, size: int) -> bool:
    """Write the dirty pages in a part of a file; return False if the system cannot. The caller must
    still sync, and must treat an OSError as a failed sync, because Linux reports it only once."""
    write = getattr(_libc, "sync_file_range", None)
    if write is None:
        return False
    if write(fd, ctypes.c_int64(at), ctypes.c_int64(size), WRITE_AND_WAIT):
        code = ctypes.get_errno()
        if code in UNSUPPORTED:
            return False
        raise OSError(code, os.strerror(code))
    return True


def write_back(fd: int, begin: int, end: int, patience: Patience) -> None:
    """Write a file's dirty pages between two offsets in pieces, pausing `patience()` times as long
    as each piece took. The rules of `write_range` apply."""
    for at in range(begin, end, PIECE_BYTES):
        share = patience()
        if share <= 0:
            return
        size = min(PIECE_BYTES, end - at)
        began = time.monotonic()
        if not write_range(fd, at, size):
            return
        took_s = time.monotonic() - began
        if took_s > WRITTEN_S:
            with suppress(OSError):  # a clock that was set may end a pause by an error
                time.sleep(min(took_s * share, PAUSE_MAX_S))
