"""A flag on which a thread pauses between its periodic jobs.

`threading.Event` times its waits by the wall clock if Python was built without `sem_clockwait`, as
conda-forge's is. If that clock is set back by an hour, the pause lasts an hour longer. `poll` uses
the monotonic clock in every build.
"""

from __future__ import annotations

import os
import selectors
import weakref
from contextlib import suppress
from typing import Final

WAIT_MAX_S: Final = 2_000_000
"""`poll` takes milliseconds in 31 bits. A longer wait ends after these 23 days."""


class Flag:
    """Has the methods of `threading.Event`, and holds a file descriptor as long as it exists."""

    def __init__(self) -> None:
        self._descriptor = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        closing = weakref.finalize(self, os.close, self._descriptor)
        closing.atexit = False  # a daemon thread can still be waiting then

    def set(self) -> None:
        os.eventfd_write(self._descriptor, 1)

    def clear(self) -> None:
        with suppress(BlockingIOError):  # it was not set
            os.eventfd_read(self._descriptor)

    def is_set(self) -> bool:
        return self.wait(0)

    def wait(self, timeout_s: float | None = None) -> bool:
        """Wait until the flag is set, at most `timeout_s`. Return whether it is set."""
        with selectors.PollSelector() as selector:
            selector.register(self._descriptor, selectors.EVENT_READ)
            return bool(selector.select(timeout_s and min(timeout_s, WAIT_MAX_S)))
