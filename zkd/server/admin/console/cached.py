"""Values that all viewers of the console share for a short time."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, wait
from typing import Final

KEPT_S: Final = 10.0
"""The least time for which a result is kept."""
PATIENCE_S: Final = 0.3
"""How long a renewal is awaited. That is enough for a healthy member in another region."""
STALE_S: Final = 5.0
"""For how long an outdated result replaces a late renewal. That covers the interval of a page."""


class Cached[T]:
    """The last result of a function. Threads that ask at the same time wait for one call. A
    result is dropped when it is too old for all who have asked, so that it holds no memory."""

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._lock = threading.Lock()
        self._last: tuple[float, T] | None = None
        self._kept_s = KEPT_S
        self._timer: threading.Timer | None = None
        self.took_s = 0.0
        """The duration of the last call."""

    def get(self, age_max_s: float) -> T:
        """The last result if it is younger than `age_max_s`, otherwise a new one."""
        with self._lock:
            if self._last is None or time.monotonic() - self._last[0] >= age_max_s:
                self._last = None  # so that the new result can take its memory
                began, value = time.monotonic(), self._make()
                self.took_s = time.monotonic() - began
                self._last = time.monotonic(), value
            self._kept_s = max(self._kept_s, age_max_s)
            if self._timer is None:
                self._drop_after(self._kept_s)
            return self._last[1]

    def _drop_after(self, seconds: float) -> None:
        self._timer = threading.Timer(min(seconds, threading.TIMEOUT_MAX), self._drop_if_old)
        self._timer.daemon = True
        self._timer.start()

    def _drop_if_old(self) -> None:
        with self._lock:
            if self._last and (left_s := self._last[0] + self._kept_s - time.monotonic()) > 0:
                self._drop_after(left_s)
            else:
                self._last = self._timer = None


class Refreshed[T]:
    """The last result of a function that waits for other servers. A thread renews the result on
    request, so a server that does not answer delays only a caller that has no recent result."""

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._lock = threading.Lock()
        self._last: tuple[float, T] | None = None
        self._renewal: tuple[float, Future[T]] | None = None

    def get(self, age_max_s: float, stale_s: float = STALE_S) -> T:
        """The last result if it is younger than `age_max_s`, otherwise a new one if it is quick.
        After a further `stale_s`, the new one is always awaited."""
        with self._lock:
            now, last = time.monotonic(), self._last
            if last is not None and now - last[0] < age_max_s:
                return last[1]
            if self._renewal is None or self._renewal[1].done():
                future: Future[T] = Future()
                threading.Thread(target=self._renew, args=(future,), daemon=True).start()
                self._renewal = now, future
            began, future = self._renewal
        if last is None or now - last[0] >= age_max_s + stale_s:
            return future.result()
        return future.result() if wait([future], began + PATIENCE_S - now).done else last[1]

    def _renew(self, future: Future[T]) -> None:
        try:
            value = self._make()
        except Exception as error:  # noqa: BLE001  the thread's main loop; raised in the callers
            future.set_exception(error)
        else:
            self._last = time.monotonic(), value
            future.set_result(value)
