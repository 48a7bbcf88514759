"""The runner of metrics exporters. Each has its own thread, so it cannot block the others.

An exporter's `start` is retried until it succeeds, with a delay that doubles up to BACK_OFF_MAX_S.
Before each retry, `stop` cleans up after the failed attempt.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Sequence
from functools import partial
from typing import Final

from zkd.base.attempts import BACKGROUND
from zkd.base.system.flag import Flag
from zkd.plugins.api import MetricsExporter, ReadMetrics
from zkd.plugins.guard import PluginFaults
from zkd.plugins.loader import Loaded

BACK_OFF_S: Final = 1.0
BACK_OFF_MAX_S: Final = 60.0


class ExporterRunner:
    """Starts and stops all exporters. `read_metrics` must bear calls from any thread."""

    def __init__(
        self,
        exporters: Sequence[Loaded[MetricsExporter]],
        read_metrics: ReadMetrics,
        *,
        faults: PluginFaults,
    ) -> None:
        self._exporters = exporters
        self._faults = faults
        self._read_metrics = read_metrics
        self._stopping = Flag()
        self._threads: list[threading.Thread] = []

    def start(self) -> None:
        """Start a thread for each exporter."""
        for loaded in self._exporters:
            name = f"exporter {loaded.item.name}"
            thread = threading.Thread(target=self._run, args=(loaded,), name=name, daemon=True)
            thread.start()
            self._threads.append(thread)

    def stop(self, timeout_s: float = 2.0) -> None:
        """Stop all exporters. An exporter that does not return in time is logged and left
        behind."""
        self._stopping.set()
        deadline = time.monotonic() + timeout_s
        for loaded, thread in zip(self._exporters, self._threads, strict=False):
            thread.join(max(0.0, deadline - time.monotonic()))
            if thread.is_alive():
                self._faults.report(
                    loaded.source, "late", f"exporter {loaded.item.name} did not stop in time"
                )

    def _run(self, loaded: Loaded[MetricsExporter]) -> None:
        exporter, attempt = loaded.item, partial(self._faults.attempt, loaded.source)
        pause, task = BACK_OFF_S, f"Starting the exporter {exporter.name}"
        while not attempt("start", lambda: exporter.start(self._read_metrics), task):
            attempt("stop", exporter.stop)
            if self._stopping.wait(pause):
                BACKGROUND.clear(task)
                return
            pause = min(pause * 2, BACK_OFF_MAX_S)
        self._stopping.wait()
        attempt("stop", exporter.stop)
