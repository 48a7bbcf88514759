"""The time and memory limits of a query."""

from __future__ import annotations

import os
import resource
import select
import signal
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

import apsw

from zkd.base.errors import INTERRUPTED

MEMORY_BYTES: Final = 256 << 20
"""For SQLite. Beyond its cache it sorts in files, which have no name and go with the process."""
VALUE_BYTES: Final = 64 << 20
PROCESS_BYTES: Final = 1 << 30
"""For SQLite and the output together: escapes make a value up to six times as long."""
AGAIN_S: Final = 0.5
GRACE_S: Final = 2.0
"""How long the main thread has to react to the time limit or to Ctrl-C."""


class TimeIsUp(BaseException):
    """The time limit has passed. Like KeyboardInterrupt, it is raised wherever the program is."""


@contextmanager
def time_limit(seconds: float, message: str) -> Iterator[None]:
    """Raise TimeIsUp in the main thread after this time, also in a write that waits for the reader
    of a pipe. 0 is no limit. If the thread is within one long step of SQLite, the process prints
    `message` and exits."""

    def end(*_: object) -> None:
        raise TimeIsUp

    with _watchdog(message):
        handler = signal.signal(signal.SIGALRM, end)
        timer = signal.setitimer(signal.ITIMER_REAL, seconds, AGAIN_S)  # finalisers swallow one
        try:
            yield
        finally:
            signal.setitimer(signal.ITIMER_REAL, *timer)
            signal.signal(signal.SIGALRM, handler)


@contextmanager
def _watchdog(message: str) -> Iterator[None]:
    """End the process if the block still runs GRACE_S after SIGALRM or SIGINT.

    Python's handlers do not run during one call of a function such as LIKE, and SQLite cannot
    interrupt one. A thread learns of the signal by the wakeup descriptor. A query writes only
    files without a name, so there is nothing to clean up."""
    signals, wakeup = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
    ended = threading.Event()

    def watch() -> None:
        while select.select([signals], [], [])[0] and (number := os.read(signals, 1)):
            if number[0] in (signal.SIGALRM, signal.SIGINT) and not ended.wait(GRACE_S):
                is_ctrl_c = number[0] == signal.SIGINT
                if select.select([], [2], [], 0)[1]:  # nobody may be reading that pipe either
                    with suppress(OSError):
                        os.write(2, f"{'zkd: interrupted' if is_ctrl_c else message}\n".encode())
                os._exit(INTERRUPTED if is_ctrl_c else 2)

    thread = threading.Thread(target=watch, name="watchdog", daemon=True)
    thread.start()
    before = signal.set_wakeup_fd(wakeup, warn_on_full_buffer=False)
    try:
        yield
    finally:
        ended.set()
        signal.set_wakeup_fd(before)
        os.close(wakeup)
        thread.join()
        os.close(signals)


@contextmanager
def memory_limit() -> Iterator[None]:
    """Let SQLite fail with apsw.NoMemError when it needs MEMORY_BYTES more than it has now, and
    Python with MemoryError when the process needs PROCESS_BYTES more."""
    before = resource.getrlimit(resource.RLIMIT_DATA)
    data_pages = int(Path("/proc/self/statm").read_text().split()[5])
    most = data_pages * resource.getpagesize() + PROCESS_BYTES
    if before[0] == resource.RLIM_INFINITY or most < before[0]:
        resource.setrlimit(resource.RLIMIT_DATA, (most, before[1]))
    soft = apsw.soft_heap_limit(-1)
    hard = apsw.hard_heap_limit(apsw.memory_used() + MEMORY_BYTES)
    try:
        yield
    finally:
        resource.setrlimit(resource.RLIMIT_DATA, before)
        apsw.hard_heap_limit(hard)
        apsw.soft_heap_limit(soft)
