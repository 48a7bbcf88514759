"""System calls that the module `os` lacks in some builds of Python.

CPython offers a call only if the C library of its build machine has it. Portable builds, such as
conda-forge's, are made on old systems and lack `os.memfd_create` and `os.pidfd_open` on every
kernel. The functions here work in all builds, so there is no second path that is rarely run.
"""

from __future__ import annotations

import ctypes
import os
import time
from typing import Final

_MFD_CLOEXEC: Final = 1
_POLL_S: Final = 0.002
_libc: Final = ctypes.CDLL(None, use_errno=True)


def memory_file(name: str) -> int:
    """The descriptor of a new file that is on no disk: memfd_create(2). Raises OSError."""
    descriptor: int = _libc.memfd_create(name.encode(), _MFD_CLOEXEC)
    if descriptor < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return descriptor


def reap_child(pid: int, deadline: float) -> bool:
    """Wait for a child process until `deadline` on the monotonic clock; whether it has ended.

    This polls, because pidfd_open(2) is also missing from Linux before 5.3.
    """
    while not os.waitpid(pid, os.WNOHANG)[0]:
        if time.monotonic() >= deadline:
            return False
        time.sleep(_POLL_S)
    return True
