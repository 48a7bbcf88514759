"""The trace runner, which adds write timings to the front-ends' samples and exports the spans.

    front-end -- TRACES --> main loop -- QUERY --> peer, storage
                                      -- queue --> thread: the plugin

The plugin is imported at the start if the configuration selects it. Otherwise it is imported at the
first sample after a reload, so a server without traces does not need its packages.

Under overload a write may lack child spans, because this low-priority process must collect their
times within one second and 512 commits. `zkd_traces_dropped_total` has these reasons:

    export   the collector or the plugin failed. A partly rejected batch counts as lost, because
             the collector does not say which spans it rejected.
    queue    5,000 requests were already waiting for the collector.
    busy     a front-end had more than 50 samples in 50 ms, or this process had not started.
"""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final

from zkd.base import budget
from zkd.base.bus.open_queries import OpenQuery
from zkd.base.bus.queries import Query, Statistics
from zkd.base.system.flag import Flag
from zkd.base.system.priority import lower_priority
from zkd.config import Config
from zkd.plugins import inventory, loader, states
from zkd.plugins.api import TraceExporter
from zkd.plugins.configuration import plugin_config
from zkd.plugins.guard import Imports, described
from zkd.telemetry.logs import Log
from zkd.telemetry.metrics.registry import Metrics
from zkd.telemetry.traces import TracedRequest, spans_of

QUEUED_MAX: Final = 5000
"""Further requests are dropped while this many wait for the exporter."""
SAMPLE_BYTES: Final = 3 << 10
"""The size of a sample with the longest path and user name that a front-end sends."""
BATCH_MAX: Final = 250
"""The most requests in one call of the exporter."""
EXPORT_EVERY_S: Final = 1.0
IMPORT_LIMIT_S: Final = 300.0
"""Traces are often switched on under overload, when the admin process gets little CPU time."""

Ask = Callable[[Query, Sequence[str], Callable[[OpenQuery], None]], None]


class TraceRunner:
    """The traces of one server. `start` and `take` are for the main thread, `stop` for any."""

    def __init__(
        self, config: Config, log: Log, registry: Metrics, ask: Ask, imports: Imports | None = None
    ) -> None:
        """Prepare the export of traces. `ask` sends a query to the named processes, and calls a
        function with their answers."""
        self._config = config
        self._log = log
        self._ask = ask
        self._imports = imports
        self._exported = registry.counter("zkd_traces_exported_total")
        self._dropped = registry.counter_set("zkd_traces_dropped_total")
        self._faults = registry.counter_set("zkd_plugin_faults_total")
        self._queue: deque[tuple[TracedRequest, Mapping[str, float]]] = deque()
        room = budget.ADMIN_QUEUE.of(config.memory_budget)
        self._queued_max = min(QUEUED_MAX, room // SAMPLE_BYTES)
        self._stopping = Flag()
        self._thread = threading.Thread(target=self._run, name="traces", daemon=True)
        self._is_failing = False
        self._has_samples = False
        self._woken = threading.Event()
        self.rows: Sequence[states.PluginRow] = ()
        """The state of the trace plugins; empty while one is first imported."""

    def start(self) -> None:
        """Start the thread, unless it has been started."""
        if self._thread.ident is None:
            self._thread.start()

    def take(self, rows: Sequence[tuple[Any, ...]]) -> None:
        """Take the samples of a TRACES message."""
        if not self._has_samples:
            for reason in ("queue", "export"):  # each thread then changes only its own key
                self._dropped.add(reason, 0)
            self._has_samples = True
            self._woken.set()
            self.start()
        samples = [TracedRequest._make(row) for row in rows]
        for sample in samples:
            if not sample.is_write:
                self._put(sample, {})
        if writes := [sample for sample in samples if sample.is_write]:
            query = Statistics(steps=[sample.zxid for sample in writes])
            self._ask(query, ("peer", "storage"), partial(self._put_writes, writes))

    def stop(self, timeout_s: float) -> None:
        """Export the queued traces and stop, within a time limit."""
        self._stopping.set()
        self._woken.set()
        if self._thread.is_alive():
            self._thread.join(timeout_s)

    def _put_writes(self, writes: Sequence[TracedRequest], pending: OpenQuery) -> None:
        steps = [answer.get("steps", {}) for answer in pending.answers.values()]
        for sample in writes:
            moments = {name: at for step in steps for name, at in step.get(sample.zxid, {}).items()}
            self._put(sample, moments)

    def _put(self, sample: TracedRequest, moments: Mapping[str, float]) -> None:
        if len(self._queue) < self._queued_max:
            self._queue.append((sample, moments))
        else:
            self._dropped.add("queue")

    # -- the thread ----------------------------------------------------------------------------

    def _run(self) -> None:
        config = plugin_config(self._config, loader.KINDS_OF_ROLE["traces"])
        if not any(name.startswith("traces.") for name in loader.named(config)):
            self._load(config)  # imports nothing, and finds the keys of missing plugins
            self._woken.wait()
            if not self._has_samples:
                return
            config = plugin_config(self._config, loader.KINDS_OF_ROLE["traces"])
        lower_priority()
        plugins = self._load({**config, "trace.exporter": self._config.trace_exporter})
        exporters = [loaded.item for loaded in plugins.tracers]
        is_last = False
        while not is_last:
            is_last = self._stopping.wait(EXPORT_EVERY_S)
            self._export(exporters)
            while len(self._queue) >= (1 if is_last else BATCH_MAX):
                self._export(exporters)

    def _load(self, config: Mapping[str, str]) -> loader.PluginSet:
        plugins = loader.load(config, "traces", limit_s=IMPORT_LIMIT_S, imports=self._imports)
        plugins.faults.feed(self._faults.add)
        self.rows = inventory.rows_of(plugins)
        return plugins

    def _export(self, exporters: Sequence[TraceExporter]) -> None:
        """Give one batch to the exporters. It is dropped if one of them raises."""
        batch = [self._queue.popleft() for _ in range(min(BATCH_MAX, len(self._queue)))]
        if not batch:
            return
        make = partial(
            spans_of,
            id_prefix=self._config.trace_id_prefix,
            server_id=self._config.my_id or 0,
            clock_ns=time.time_ns() - time.monotonic_ns(),
        )
        spans = [span for sample, moments in batch for span in make(sample, moments)]
        failure = "" if exporters else f"plugin {self._config.trace_exporter} is not in use"
        for exporter in exporters:
            try:
                exporter.export(spans)
            except (Exception, SystemExit) as error:  # noqa: BLE001  a plugin call
                failure = described(error)
        self._count(len(batch), failure)

    def _count(self, requests: int, failure: str) -> None:
        """Count a batch; log the first of several failures, and the first success after them."""
        if failure:
            self._dropped.add("export", requests)
            if not self._is_failing:
                self._log.warning("traces.not_sent", error=failure)
        else:
            self._exported.add(requests)
            if self._is_failing:
                self._log.info("traces.sent_again")
        self._is_failing = bool(failure)
