"""A value that all viewers of the console share for a short time."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from typing import Generic, TypeVar

T = TypeVar("T")


class Cached(Generic[T]):
    """The last result of a function. Threads that ask at the same time wait for one call."""

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._lock = threading.Lock()
        self._last: tuple[float, T] | None = None
        self.took_s = 0.0
        """The duration of the last call."""

    def get(self, age_max_s: float) -> T:
        """The last result if it is younger than `age_max_s`, otherwise a new one."""
        with self._lock:
            if self._last is None or time.monotonic() - self._last[0] >= age_max_s:
                began, value = time.monotonic(), self._make()
                self.took_s = time.monotonic() - began
                self._last = time.monotonic(), value
            return self._last[1]
