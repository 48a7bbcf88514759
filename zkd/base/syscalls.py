"""System calls and constants that the standard library lacks in some builds of Python.

CPython offers a call only if the C library of its build machine has it. Portable builds, such as
conda-forge's, are made on old systems and lack `os.memfd_create` and `os.pidfd_open` on every
kernel. The functions here work in all builds, so there is no second path that is rarely run.
"""

from __future__ import annotations

import ctypes
import errno
import os
import time
from typing import Final

CLOCK_BOOTTIME: Final = 7
O_PATH: Final = 0o10000000
O_TMPFILE: Final = 0o20000000 | os.O_DIRECTORY
TCP_USER_TIMEOUT: Final = 18
_MFD_CLOEXEC: Final = 1
_RWF_NOWAIT: Final = 8
_POLL_S: Final = 0.002
_libc: Final = ctypes.CDLL(None, use_errno=True)


def memory_file(name: str) -> int:
    """The descriptor of a new file that is on no disk: memfd_create(2). Raises OSError."""
    descriptor: int = _libc.memfd_create(name.encode(), _MFD_CLOEXEC)
    if descriptor < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return descriptor


class PageCache:
    """The kernel's cache of one file, in pages that count from 0. All methods raise OSError."""

    def __init__(self, fd: int, page_bytes: int) -> None:
        if not hasattr(_libc, "preadv64v2"):
            raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))
        self.fd = fd
        self._size = page_bytes
        self._buffer = ctypes.create_string_buffer(page_bytes)
        self._vector = (ctypes.c_size_t * 2)(ctypes.addressof(self._buffer), page_bytes)
        self._offset = ctypes.c_int64()

    def request(self, first: int, count: int) -> None:
        """Have the disk read some pages in the background."""
        os.posix_fadvise(self.fd, first * self._size, count * self._size, os.POSIX_FADV_WILLNEED)

    def read(self, page: int, wait: bool) -> bytes | None:
        """Return a page. Without `wait`, return None unless it is in memory: preadv2(2)."""
        if wait:
            return os.pread(self.fd, self._size, page * self._size)
        self._offset.value = page * self._size
        count: int = _libc.preadv64v2(self.fd, self._vector, 1, self._offset, _RWF_NOWAIT)
        if count >= 0:
            return self._buffer.raw[:count]
        code = ctypes.get_errno()
        if code != errno.EAGAIN:
            raise OSError(code, os.strerror(code))
        return None


def reap_child(pid: int, deadline: float) -> bool:
    """Wait for a child process until `deadline` on the monotonic clock; whether it has ended.

    This polls, because pidfd_open(2) is also missing from Linux before 5.3.
    """
    while not os.waitpid(pid, os.WNOHANG)[0]:
        if time.monotonic() >= deadline:
            return False
        time.sleep(_POLL_S)
    return True
