"""A value that all viewers of the console share for a short time."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Final, Generic, TypeVar

T = TypeVar("T")
KEPT_S: Final = 10.0
"""The least time for which a result is kept."""


class Cached(Generic[T]):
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
