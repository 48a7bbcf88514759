"""The limits of time and memory of one query."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import apsw

MEMORY_BYTES: Final = 256 << 20
"""For SQLite. Beyond its cache it sorts in files, which have no name and go with the process."""
VALUE_BYTES: Final = 64 << 20
AGAIN_S: Final = 0.5


class TimeIsUp(BaseException):
    """The time limit has passed. Like KeyboardInterrupt, it is raised wherever the program is."""


@contextmanager
def time_limit(seconds: float) -> Iterator[None]:
    """Raise TimeIsUp in the main thread after this time, also in a write that waits for the reader
    of a pipe. 0 is no limit."""
    if not seconds:
        yield
        return

    def end(*_: object) -> None:
        raise TimeIsUp

    handler = signal.signal(signal.SIGALRM, end)
    timer = signal.setitimer(signal.ITIMER_REAL, seconds, AGAIN_S)  # a finaliser may swallow one
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_REAL, *timer)
        signal.signal(signal.SIGALRM, handler)


@contextmanager
def memory_limit() -> Iterator[None]:
    """Let SQLite fail with apsw.NoMemError when it needs MEMORY_BYTES more than it has now."""
    soft = apsw.soft_heap_limit(-1)
    hard = apsw.hard_heap_limit(apsw.memory_used() + MEMORY_BYTES)
    try:
        yield
    finally:
        apsw.hard_heap_limit(hard)
        apsw.soft_heap_limit(soft)
