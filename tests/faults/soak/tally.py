"""What the clients of a soak observe, and the threads in which they run."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TextIO

from tests.faults.soak.samples import Figures, percentile

LOGGED_MAX = 1000
"""Further failures are only counted."""


class Tally:
    """Latencies, gauges and failures. It is safe for threads."""

    def __init__(self, log: TextIO) -> None:
        self.ending = threading.Event()
        self._log = log
        self._began = time.monotonic()
        self._lock = threading.Lock()
        self._threads: list[threading.Thread] = []
        self._latencies: dict[str, list[float]] = {}
        self._gauges: dict[tuple[str, str], float] = {}
        self._totals: dict[tuple[str, str], float] = {("clients", "failures"): 0}

    @property
    def seconds(self) -> float:
        return time.monotonic() - self._began

    def repeat(self, step: Callable[[], None], every_s: float, first_s: float = 0.0) -> None:
        """Call `step` in a thread until the end. A failure is counted, and a late step is not made
        up for."""

        def run() -> None:
            due = time.monotonic() + first_s
            while not self.ending.wait(max(due - time.monotonic(), 0)):
                try:
                    step()
                except Exception as error:  # noqa: BLE001  the run goes on
                    self._failed(error)
                due = max(due + every_s, time.monotonic())

        self._threads.append(threading.Thread(target=run, daemon=True))
        self._threads[-1].start()

    def end(self, within_s: float = 30.0) -> None:
        self.ending.set()
        deadline = time.monotonic() + within_s
        for thread in self._threads:
            thread.join(max(deadline - time.monotonic(), 0))

    def _failed(self, error: Exception) -> None:
        with self._lock:
            self._totals["clients", "failures"] += 1
            if self._totals["clients", "failures"] <= LOGGED_MAX and not self._log.closed:
                print(f"{self.seconds:.0f} s: {error!r}"[:500], file=self._log, flush=True)

    @contextmanager
    def timed(self, kind: str) -> Iterator[None]:
        began = time.monotonic()
        yield
        took_ms = (time.monotonic() - began) * 1000
        with self._lock:
            self._latencies.setdefault(kind, []).append(took_ms)
            self._totals[kind, "done"] = self._totals.get((kind, "done"), 0) + 1

    def note(self, figures: Figures) -> None:
        with self._lock:
            self._gauges.update(figures)

    def take(self) -> Figures:
        """The totals, and what was observed since the last call."""
        with self._lock:
            latencies, self._latencies = self._latencies, {}
            figures, self._gauges = self._gauges | self._totals, {}
        for kind, values in latencies.items():
            for figure, share in (("p50_ms", 0.5), ("p99_ms", 0.99), ("max_ms", 1.0)):
                figures[kind, figure] = percentile(values, share)
        return figures
