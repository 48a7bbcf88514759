"""A POSIX semaphore in memory that two processes share.

Python has no memory barrier, but POSIX requires `sem_post` and a successful `sem_trywait` to
synchronize memory. Neither call blocks or holds a lock, so either process may die at any moment.
"""

from __future__ import annotations

import ctypes
from collections.abc import Callable
from functools import partial
from typing import Final

SEMAPHORE_BYTES: Final = 32
"""The size of `sem_t` on 64-bit Linux."""
_BETWEEN_PROCESSES: Final = 1
_libc: Final = ctypes.PyDLL(None)  # keeps the GIL, which a busy thread would return only after 5 ms


class Semaphore:
    """The semaphore in the first SEMAPHORE_BYTES of `memory`, which must be aligned to 8 bytes."""

    def __init__(self, memory: memoryview, *, create: bool) -> None:
        """With `create`, set the semaphore up with the value 0. Raises OSError."""
        address = ctypes.byref((ctypes.c_char * SEMAPHORE_BYTES).from_buffer(memory))
        if create and _libc.sem_init(address, _BETWEEN_PROCESSES, 0):
            raise OSError("this system has no semaphores between processes")
        self.post: Callable[[], int] = partial(_libc.sem_post, address)
        """Adds 1, after all earlier reads and writes of the caller."""
        self.try_wait: Callable[[], int] = partial(_libc.sem_trywait, address)
        """Subtracts 1 and returns 0, before all later reads and writes. At 0, returns -1."""
