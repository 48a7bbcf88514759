"""The main loop of the admin process, with the history, commit observers and metrics exporters.

    exporter's thread -- read_metrics --> main loop -- QUERY --> all other processes
                      <-- their dumps --            <-- REPLY --

Plugins run in threads of their own, also while they are imported, so the main loop waits for none
of them: one that blocks or raises is named in the log, and the loop goes on. A plugin that holds
the interpreter's lock silences the loop; the supervisor then ends the process, which harms nobody.

The threads that answer probes, scrapers and commands have the server's priority. The threads whose
work grows with the writes have a low priority: what is left of the machine is enough for them.
"""

from __future__ import annotations

import os
import threading
import time
from collections.abc import Sequence
from functools import partial
from queue import SimpleQueue
from typing import TYPE_CHECKING, Any, Final

import zmq

from zkd.base.bus import messages
from zkd.base.bus.queries import AskMembers, Query, Reply, Statistics, unpack
from zkd.base.system.heap import free_scattered_objects
from zkd.base.system.priority import in_background
from zkd.ops.archive.callers import Caller
from zkd.plugins import loader
from zkd.plugins.api import MetricFamily
from zkd.plugins.configuration import access_entries, plugin_config
from zkd.server.admin.author_collector import AuthorCollector
from zkd.server.admin.certificates import Certificates
from zkd.server.admin.exporters import ExporterRunner
from zkd.server.admin.history import Recorder
from zkd.server.admin.known_callers import KnownCallers
from zkd.server.admin.member_answers import Answering
from zkd.server.admin.member_reports import MemberState
from zkd.server.admin.metrics import (
    AdminMetrics,
    CounterTotals,
    as_families,
    process_families,
    with_hidden_namespaces,
)
from zkd.server.admin.observers.authors import CommitAuthors
from zkd.server.admin.observers.delivery import ObserverContext
from zkd.server.admin.observers.feed import ObservedLog, ObserverFeed
from zkd.server.admin.observers.runner import ObserverRunner, pages_of
from zkd.server.admin.observers.turn import ObserverTurn
from zkd.server.admin.own_views import OwnViews
from zkd.server.admin.snapshots import Snapshots
from zkd.server.admin.thread_queries import ThreadQueries
from zkd.server.admin.traces import TraceRunner
from zkd.server.child import ALIVE_INTERVAL_S, TRIM_INTERVAL_S, Child, collect_cycles
from zkd.telemetry import logs
from zkd.telemetry.logs.event_file import EventFileWriter
from zkd.telemetry.status.health import lag

if TYPE_CHECKING:
    from zkd.base.bus.sockets import Outbox
    from zkd.server.admin.web.handlers import Site
    from zkd.server.admin.web.server import WebServer

STOP_LIMIT_S: Final = 0.35
"""The time for the threads to end. A thread that takes longer is left behind."""
LOG_S: Final = 0.1
"""The further time in which the log names the threads that have not ended."""
WAIT_S: Final = 0.5
"""The longest wait of the main loop."""
COLLECT_EVERY_S: Final = 10.0
"""The interval of full garbage collections, which Python itself postpones without a limit."""
FOLDER: Final = "observers"
"""The subdirectory of dataDir with the observers' cursors."""


class Admin:
    """The main loop of the admin process, which owns the observers, the exporters, the admin server
    and the snapshots.

    All methods but `read_metrics` are for the main thread.
    """

    def __init__(self, child: Child) -> None:
        self.child = child
        self.config = child.config
        self.log = logs.get(child.name)
        self.bus = child.join_bus()
        self.storage: Outbox | None = None
        self.committed = -1
        """The last zxid that storage has reported as committed; -1 before its first report."""
        self.plugins: loader.PluginSet | None = None
        self.observers: ObserverRunner | None = None
        self.exporters: ExporterRunner | None = None
        self._access: dict[str, str] = {}
        """The `access_entries` with which the exporters were made."""
        self._renewing = threading.Lock()
        self.certificates = Certificates(self.log, self.config)
        self._history = ""
        """The name of the history whose log the observers read."""
        self._has_heard = False
        """Whether this launch of storage has reported a zxid. Until then it may replace the log."""
        self._is_known = False
        """Whether the log's history has been identified since storage was last launched."""
        self.metrics = AdminMetrics(child.name, self.config, self.log)
        registry = self.metrics.registry
        registry.gauge_set("zkd_observer_lag_txns", self._observer_lags)
        registry.gauge_set("zkd_certificate_expiry_seconds", self.certificates.left)
        registry.gauge_set("zkd_revocation_list_expiry_seconds", self.certificates.lists_left)
        registry.gauge_set("zkd_revocation_problems", self.certificates.list_problems)
        child.plugins.register(registry.read_set)
        self.sums = CounterTotals()
        self.queries = queries = ThreadQueries(self.bus, self._reply)
        config, log, sockets = self.config, self.log, lambda: child.runtime_dir
        count_failure = partial(self.metrics.count, "snapshot_error_count")
        self.snapshots = Snapshots(config, log, queries, count_failure, sockets)
        self.recorder = Recorder(config, log, registry)
        self._callers = KnownCallers(config, log)
        self.views = OwnViews(config, queries, self._callers)
        self._authors = AuthorCollector(config, log, self.recorder, queries)
        self.recorder.collect = self._authors.collect
        ports = (listener.getsockname()[1] for listener in child.admin_listeners)
        port = next(ports, config.admin_server_port)
        state = MemberState(
            config, port, queries, self.recorder, sockets, self.views, self._authors
        )
        self._answering = Answering(state, self.bus, self.log)
        self._event_recorder = EventRecorder(child)
        self.traces = TraceRunner(config, log, registry, queries.ask_named, child.plugins.imports)
        self._kept: int | None = None
        """The zxid above which this launch of storage was last asked to keep the log."""
        self.site: Site | None = None
        self.web: WebServer | None = None
        self._loaded: SimpleQueue[loader.PluginSet | BaseException] = SimpleQueue()
        child.on_launches = self._launches
        child.on_reload = self._follow_access

    # -- the loop ------------------------------------------------------------------------------

    def run(self) -> None:
        """Run the main loop until the supervisor says stop."""
        child = self.child
        self._event_recorder.start()
        control = child.control.fileno()
        wake = self.queries.wake
        sockets = [(self.bus.inbox.socket, zmq.POLLIN), (control, zmq.POLLIN), (wake, zmq.POLLIN)]
        child.ready()
        self._start_web()
        threading.Thread(target=self.snapshots.run, name="snapshots", daemon=True).start()
        threading.Thread(
            target=in_background(self.recorder.run), name="history", daemon=True
        ).start()
        threading.Thread(target=self._callers.run, name="callers", daemon=True).start()
        if self.config.distributed:
            collect = in_background(self._authors.run)
            threading.Thread(target=collect, name="authors", daemon=True).start()
        self._join(child.launches)
        threading.Thread(target=self._load, name="plugins", daemon=True).start()
        collected = time.monotonic()
        while not child.stopping:
            timeout_s = self.queries.timeout_s(WAIT_S)
            began = time.monotonic()
            ready = zmq.zmq_poll(sockets, int(timeout_s * 1000) + 1)
            if not ready:
                self.metrics.stalls.late(time.monotonic() - began - timeout_s)
            for source, _ in ready:
                if source == control:
                    child.read_control()
                    self._start_observers()
                elif source == wake:
                    os.eventfd_read(wake)
            if began - collected >= COLLECT_EVERY_S:
                collected = began
                free_scattered_objects()
            # Except for a busy history, the tasks of this process are large, short and rare.
            child.trim_interval_s = TRIM_INTERVAL_S if self.recorder.is_busy() else ALIVE_INTERVAL_S
            child.alive()
            self.certificates.look(time.monotonic())
            self.metrics.memory.look(time.monotonic())
            self._take_loaded()
            self._drain()
            self._ask_to_keep()
            self.queries.send_and_end()
            logs.tick()
        self._stop()

    def _start_web(self) -> None:
        """Start the admin server if it is enabled. Its modules are imported only then."""
        if self.config.admin_enable_server:
            from zkd.server.admin.web.handlers import Site
            from zkd.server.admin.web.schemes import Schemes
            from zkd.server.admin.web.server import WebServer

            self.site = Site(
                self.config,
                self.log,
                self.queries,
                Schemes(self.config, self.child.plugins),
                self.snapshots,
                self.metrics,
                partial(self.child.say, restart="a restore was requested"),
                lambda: self.child.runtime_dir,
                self.views,
            )
            self.web = WebServer(self.site, self.child.admin_listeners)
            collect_cycles()  # later collections skip the modules, which takes most of their time
            self.web.start()

    def _drain(self) -> None:
        while True:
            try:
                frame = self.bus.inbox.socket.recv(zmq.DONTWAIT)
            except zmq.Again:
                return
            if not frame:  # a further slot of a long notice
                continue
            message = messages.decode(frame)
            if isinstance(message, messages.DurableMessage):
                self._heard(message.durable)
            elif isinstance(message, messages.CallersMessage):
                self.recorder.callers.add(message.launch, map(Caller._make, message.callers))
            elif isinstance(message, messages.SightingsMessage):
                self._callers.take(message)
            elif isinstance(message, messages.TracesMessage):
                self.traces.take(message.samples)
            elif isinstance(message, messages.ReplyMessage):
                self.queries.take_reply(message)
            elif isinstance(message, messages.QueryMessage):
                self._on_query(message)

    def _on_query(self, message: messages.QueryMessage) -> None:
        query = unpack(message.form)
        if isinstance(query, AskMembers):
            self._answering.take(message, query)
        else:
            self.bus.reply(message, self._reply(query))

    def _launches(self, launches: dict[str, int]) -> None:
        """Handle the restart of a process: count it, and subscribe again if storage was
        restarted."""
        self.metrics.count_starts(launches)
        self._join(launches)

    def _ask_to_keep(self) -> None:
        """Inform storage which rows of the log the history still needs, if that has changed."""
        needed = self.recorder.needed_above
        if self.storage is not None and needed is not None and needed != self._kept:
            self._kept = needed
            self.storage.send(messages.KeepMessage(needed))

    def _join(self, launches: dict[str, int]) -> None:
        """Ask the current launch of storage to report the committed zxid."""
        self.recorder.launches = tuple(launches.values())
        launch = launches.get("storage", 0)
        if not launch:
            return
        if self.storage is None or self.storage.launch < launch:
            if self.storage is not None:
                self.storage.close()
            self.storage = self.bus.connect_notices("storage", launch)
            self.storage.send(messages.JoinMessage(self.child.name, self.child.launch, []))
            self._has_heard, self._is_known, self._kept = False, False, None

    def _stop(self) -> None:
        """Ask all plugins to stop at the same time. A plugin that does not stop is abandoned."""
        plugins = self.observers, self.exporters, self.traces
        threads = self.snapshots, self.recorder, self._authors, self.web, self._event_recorder
        enders = [
            threading.Thread(target=runner.stop, args=(STOP_LIMIT_S,), daemon=True)
            for runner in (*plugins, *threads)
            if runner is not None
        ]
        enders.append(threading.Thread(target=self._callers.write, daemon=True))
        deadline = time.monotonic() + STOP_LIMIT_S + LOG_S
        for ender in enders:
            ender.start()
        for ender in enders:
            ender.join(max(0.0, deadline - time.monotonic()))
        logs.flush()

    # -- plugins -------------------------------------------------------------------------------

    def _load(self) -> None:
        """Import the configured plugins. This method runs in a thread."""
        try:
            self._access = access_entries(self.config)
            loaded = self.child.plugins.load("admin")
            self._loaded.put(loaded)
        except Exception as error:  # noqa: BLE001  the thread's main loop; raised in the process's
            self._loaded.put(error)
            os.eventfd_write(self.queries.wake, 1)
            return
        os.eventfd_write(self.queries.wake, 1)
        if self.site is not None:
            self.site.pages = pages_of(loaded.observers, loaded.faults)

    def _take_loaded(self) -> None:
        """The plugins have been imported: start the exporters and the observers."""
        if self._loaded.empty():
            return
        loaded = self._loaded.get()
        if isinstance(loaded, BaseException):
            raise loaded
        self.plugins = loaded
        loaded.faults.feed(self.metrics.registry.counter_set("zkd_plugin_faults_total").add)
        self.exporters = ExporterRunner(loaded.exporters, self.read_metrics, faults=loaded.faults)
        self.exporters.start()
        self._follow_access()
        self.traces.start()
        self.child.plugins.include(lambda: [*self.traces.rows, *self.snapshots.rows])
        self._start_observers()
        self.log.info(
            "plugins.loaded",
            observers=[observer.item.name for observer in loaded.observers],
            exporters=[exporter.item.name for exporter in loaded.exporters],
            refused=len(loaded.refused),
        )

    def _follow_access(self) -> None:
        if self.plugins is not None and self.plugins.exporters:
            threading.Thread(target=self._renew_exporters, name="exporters", daemon=True).start()

    def _renew_exporters(self) -> None:
        """Make the exporters again if a reload has changed who may see names, because they read
        that only once. This method runs in a thread."""
        assert self.plugins is not None
        assert self.exporters is not None
        with self._renewing:
            if (access := access_entries(self.config)) == self._access:
                return
            self._access, faults = access, self.plugins.faults
            self.exporters.stop()
            made = loader.gather(
                plugin_config(self.config), ("metrics",), permissions=False, faults=faults
            )
            self.exporters = ExporterRunner(made.exporters, self.read_metrics, faults=faults)
            self.exporters.start()

    def _heard(self, committed: int) -> None:
        """Pass the committed zxid that storage has reported to the recorder and the observers."""
        self.committed = self.recorder.committed = committed
        self._has_heard = True
        self._start_observers()
        if self.observers is not None:
            self.observers.committed(committed)

    def _start_observers(self) -> None:
        """Start the observers once the plugins and storage are ready. Restart them if storage has
        restarted with another log."""
        plugins, first_zxid = self.plugins, self.child.started_zxid
        if self._is_known or not self._has_heard:
            return
        if plugins is None or not plugins.observers or first_zxid is None:
            return
        observed = ObservedLog(self.config.data_log_dir)
        history = observed.history()
        if history is None:
            return  # the next word of storage finds it there
        self._is_known = True
        if self.observers is not None and history == self._history:
            observed.close()
            return
        if self.observers is not None:
            self.observers.stop(STOP_LIMIT_S, for_good=False)
            first_zxid = self.committed
        self._history = history
        runner = ObserverRunner(plugins.observers, self._context(plugins, observed))
        runner.start(first_zxid)
        runner.committed(self.committed)
        self.observers = runner

    def _context(self, plugins: loader.PluginSet, observed: ObservedLog) -> ObserverContext:
        config = self.config

        def new_turn(name: str) -> ObserverTurn:
            return ObserverTurn(name, config.my_id or 0, lambda: self.child.runtime_dir)

        return ObserverContext(
            plugins.faults,
            config.data_dir / FOLDER,
            self._history,
            observed.read,
            lambda: ObserverFeed(observed, config.data_dir).read,
            CommitAuthors(config.data_dir, self.recorder.callers, self._authors).added_to,
            new_turn if config.distributed else None,
        )

    # -- metrics -------------------------------------------------------------------------------

    def read_metrics(self) -> Sequence[MetricFamily]:
        """Return the metrics of the whole server. A process that does not answer in time counts
        with its last values. Any thread but the main thread may call this method. Raises
        TimeoutError if the main loop is stalled."""
        answers = self.queries.wait(Statistics(["metrics", "scrape"]))
        if answers.missing:
            self.log.warning("metrics.missing", processes=answers.missing)
        dumps = self.sums.complete(answers.by_name)
        others = observers.metrics() if (observers := self.observers) is not None else []
        usual = process_families(dumps, os.getppid(), self.child.server_started)
        verdict = self.views.standing.metric(answers.by_name)
        found = as_families(dumps, len(answers.missing), [*usual, *verdict, *others])
        answering = [name for name in self.views.frontends.names if name in answers.by_name]
        return with_hidden_namespaces(found, partial(self.views.frontends.listed, answering[:1]))

    def _observer_lags(self) -> dict[str, int]:
        """How many transactions each observer is behind."""
        if self.observers is None:
            return {}
        return {name: lag(zxid, self.committed) for name, zxid in self.observers.handled().items()}

    def _reply(self, query: Query) -> Reply:
        """Return the statistics of this process, which no order concerns."""
        answer: dict[str, Any] = {"name": self.child.name, "pid": os.getpid()}
        answer["data_dir"] = str(self.config.data_dir.absolute())
        answer["path_depth"] = self.config.path_stats_max_depth
        if isinstance(query, Statistics) and "metrics" in query.parts:
            answer["metrics"] = self.metrics.dump()
        return answer


def main(child: Child) -> None:
    """Run the admin process."""
    Admin(child).run()


class EventRecorder:
    """Moves the entries of all processes from their queue into the file in dataDir."""

    def __init__(self, child: Child) -> None:
        self._child = child
        self._thread = threading.Thread(target=self._run, name="events", daemon=True)

    def start(self) -> None:
        """Start the thread."""
        self._thread.start()

    def stop(self, limit_s: float) -> None:
        """Write the entries in the queue and end the thread. Waits at most `limit_s` seconds."""
        if self._child.events is not None:
            self._child.events.put(b"")
        self._thread.join(limit_s)

    def _run(self) -> None:
        child, config = self._child, self._child.config
        if child.events is not None:
            writer = EventFileWriter(config.data_dir, sync=config.force_sync, started=child.served)
            writer.follow(child.events)
