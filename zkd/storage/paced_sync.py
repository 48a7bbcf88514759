"""Paced syncs of many pages, which do not hold up the syncs of other files.

A disk serves all files together: the log's sync of a few KB, for which clients wait, is as slow as
a sync of 40 MB that is ahead of it. So flushes and checkpoints write in pieces, with pauses in
between, and their final sync has little left to do.
"""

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
"""A piece that was written in less time had no dirty pages, and needs no pause."""
WRITE_AND_WAIT: Final = 7
"""The flags of sync_file_range(2)."""
PAUSE_MAX_S: Final = 0.1
"""The longest pause. A piece can seem to take hours if this process was suspended."""
UNSUPPORTED: Final = (errno.ENOSYS, errno.EPERM, errno.EINVAL, errno.ESPIPE)
_libc = ctypes.CDLL(None, use_errno=True)

Patience = Callable[[], float]
"""Returns the length of the next pause, as a share of the time that the last piece took. At 0 or
below, the rest is left to the sync, because a caller is waiting."""


def write_back(fd: int, begin: int, end: int, patience: Patience) -> None:
    """Write the dirty pages between two offsets of a file to the disk, in pieces. The caller must
    still sync, and must treat an OSError as a failed sync: the descriptor reports an error only
    once."""
    write = getattr(_libc, "sync_file_range", None)
    if write is None:
        return
    for at in range(begin, end, PIECE_BYTES):
        share = patience()
        if share <= 0:
            return
        size = min(PIECE_BYTES, end - at)
        began = time.monotonic()
        if write(fd, ctypes.c_int64(at), ctypes.c_int64(size), WRITE_AND_WAIT):
            code = ctypes.get_errno()
            if code in UNSUPPORTED:
                return
            raise OSError(code, os.strerror(code))
        took_s = time.monotonic() - began
        if took_s > WRITTEN_S:
            with suppress(OSError):  # a clock that was set may end a pause by an error
                time.sleep(min(took_s * share, PAUSE_MAX_S))
