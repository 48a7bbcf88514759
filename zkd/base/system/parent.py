"""Ties the life of a process to its parent.

Each SNAP starts two processes that need this, so the module imports nothing of zkd.
"""

from __future__ import annotations

import ctypes
import os
import signal

PR_SET_PDEATHSIG = 1


class SupervisorGone(Exception):
    """The control channel has ended: this process must end too."""


def die_with_parent(parent: int) -> None:
    """Have the kernel kill this process when its parent dies, however it dies (prctl(2))."""
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0) != 0:
        raise OSError(ctypes.get_errno(), "prctl(PR_SET_PDEATHSIG)")
    if os.getppid() != parent:
        raise SupervisorGone
