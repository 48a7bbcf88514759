"""Answers of the name service for callers that must not wait for it.

A lookup of a host or a user can take minutes if DNS or the directory of users is down.
"""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Final

FRESH_S: Final = 30.0


class Known[T]:
    """The last answer of a lookup. One thread at a time looks it up. Safe for threads."""

    def __init__(self, look_up: Callable[[], T], fresh_s: float = FRESH_S) -> None:
        """`fresh_s`: the time from the end of one lookup until another is due."""
        self._look_up = look_up
        self._fresh_s = fresh_s
        self._lock = threading.Lock()
        self._answer: T | None = None
        self._began = 0.0
        self._due = 0.0
        self._has_ended = threading.Event()

    def get(self, wait_s: float = 0.0) -> T | None:
        """Return the last answer, or None if there is none. Begin a lookup if one is due.

        A caller waits only if there is no answer, and only until the lookup is `wait_s` old.
        """
        with self._lock:
            now = time.monotonic()
            if now >= self._due:
                with suppress(RuntimeError):  # at the limit of threads, the next caller tries
                    threading.Thread(target=self._ask, name="name lookup", daemon=True).start()
                    self._began, self._due = now, float("inf")
                    self._has_ended.clear()
            left_s = self._began + wait_s - now
        if self._answer is None and left_s > 0:
            self._has_ended.wait(left_s)
        return self._answer

    def _ask(self) -> None:
        with suppress(KeyError, OSError, RuntimeError, ValueError):
            self._answer = self._look_up()
        with self._lock:
            self._due = time.monotonic() + self._fresh_s
            self._has_ended.set()


def add_machine_names(names: set[str]) -> None:
    """Add the host names of this machine to `names`, in a thread, because DNS may take long."""

    def ask() -> None:
        names.add(socket.gethostname().lower())
        names.add(socket.getfqdn().lower())

    threading.Thread(target=ask, name="host names", daemon=True).start()
