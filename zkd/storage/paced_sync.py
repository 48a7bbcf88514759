"""Paced syncs of many pages, which do not hold up the syncs of other files.

A disk serves all files together: a sync of a few KB that comes behind one of 40 MB takes as long as
that. So a large amount is written piece by piece, with pauses in between, and the sync itself has
little left to do.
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
"""A piece that took less time had nothing to write."""
WRITE_AND_WAIT: Final = 7
"""The flags of sync_file_range(2)."""
PAUSE_MAX_S: Final = 0.1
"""A piece may seem to have taken hours, if this process was stopped meanwhile."""
UNSUPPORTED: Final = (errno.ENOSYS, errno.EPERM, errno.EINVAL, errno.ESPIPE)
_libc = ctypes.CDLL(None, use_errno=True)

Patience = Callable[[], float]
"""How long a pause is, compared with the writing before it. At 0 or below the rest is left to the
sync: somebody waits for its end."""


def write_back(fd: int, begin: int, end: int, patience: Patience) -> None:
    """Have the system write what has changed between two places of a file, in pieces. OSError if
    that fails: a sync by the same descriptor would not report it again."""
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
