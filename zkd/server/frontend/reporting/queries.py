"""A front-end's replies to bus queries, and its own queries to the other processes.

zkd/telemetry/status/answers.py describes the statistics in the replies.
"""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

from zkd.base.bus import queries
from zkd.base.bus.open_queries import ANSWER_LIMIT_S, OpenQueries, OpenQuery
from zkd.base.bus.queries import (
    ConsoleQuery,
    Orders,
    Query,
    Reply,
    Reset,
    SetTraceMask,
    ShedConnections,
    Statistics,
)
from zkd.base.jute.names import OP_METRICS, WRITE_OPS
from zkd.base.jute.protocol import Op
from zkd.server.child import Child
from zkd.server.frontend.connections.client import Clients
from zkd.server.frontend.flow.admission import Admission
from zkd.server.frontend.grant import Grant
from zkd.server.frontend.replica.replica import Replica
from zkd.server.frontend.reporting import connection_stats
from zkd.server.frontend.reporting.console import ConsoleQueries
from zkd.server.frontend.reporting.reporters import Reporters
from zkd.server.frontend.writing.from_peer import FromPeer
from zkd.server.frontend.writing.resumption import Resumption
from zkd.server.frontend.writing.to_peer import ToPeer
from zkd.server.frontend.writing.write_queue import WriteQueue
from zkd.telemetry.logs import Log
from zkd.telemetry.metrics.registry import merge
from zkd.telemetry.status.answers import Gathered

READS: Final = frozenset(
    metric for op, metric in OP_METRICS.items() if op not in WRITE_OPS and op != Op.PING
)
"""The operations without a transaction, other than pings, as `op_count_*` names them."""


class QueryHandler:
    """Answers the bus queries to one front-end: statistics, resets, and the console's queries."""

    def __init__(
        self,
        child: Child,
        loop: asyncio.AbstractEventLoop,
        log: Log,
        open_queries: OpenQueries,
        clients: Clients,
        grant: Grant,
        replica: Replica,
        admission: Admission,
        to_peer: ToPeer,
        writes: WriteQueue,
        from_peer: FromPeer,
        resumption: Resumption,
        reporters: Reporters,
        console: ConsoleQueries,
    ) -> None:
        self._child = child
        self._loop = loop
        self._log = log
        self._open_queries = open_queries
        self._clients = clients
        self._grant = grant
        self._replica = replica
        self._admission = admission
        self._to_peer = to_peer
        self._writes = writes
        self._from_peer = from_peer
        self._resumption = resumption
        self._reporters = reporters
        self._console = console
        self._metrics = reporters.metrics
        self._request_metrics = reporters.request_metrics
        self._register_gauges()

    def gather(self, query: Query, then: Callable[[Gathered], None]) -> None:
        """Query all processes but admin, and call `then` with the answers that arrive in time."""
        own = {self._child.name: self.reply(query)}
        others = [name for name in self._child.launches if name not in ("admin", self._child.name)]

        def answered(pending: OpenQuery) -> None:
            then(Gathered.of(own | pending.answers, self._child.config.frontends))

        pending = self._open_queries.ask(query, others, answered)
        self._loop.call_later(ANSWER_LIMIT_S, self._open_queries.end, pending)

    def reply(self, query: Query) -> Reply:
        """Perform any action that a query requests, and return this front-end's reply."""
        if isinstance(query, ConsoleQuery):
            return self._console.answer(query)
        orders: Orders = {
            Reset: self._reset,
            SetTraceMask: self._set_trace_mask,
            ShedConnections: self._shed,
        }
        return queries.reply(query, self._collect, orders)

    def _reset(self, order: Reset) -> None:
        if order.scope == "connections":
            self._clients.reset_statistics()
        elif order.scope == "server":
            self._request_metrics.reset()
            self._replica.event_bytes = 0
            self._metrics.registry.reset()

    def _set_trace_mask(self, order: SetTraceMask) -> None:
        self._metrics.trace_mask = order.mask

    def _shed(self, order: ShedConnections) -> Reply:
        closed = self._clients.shed(order.percent)
        self._metrics.shed.value += closed
        left = len(self._clients.sessions)
        self._log.info("clients.shed", percent=order.percent, closed=closed, left=left)
        return {"shed": closed}

    # -- statistics --------------------------------------------------------------------------------

    def _collect(self, asked: Statistics) -> Reply:
        """Return the statistics of this front-end (answers.FrontEnd)."""
        parts = asked.parts
        # These three are asked for often, and replace the whole answer.
        if "sample" in parts:
            return self._sample()
        if "callers" in parts:
            return {
                "callers": list(self._reporters.callers.recent),
                "applied": self._replica.applied,
            }
        if "scrape" in parts:
            return {"name": self._child.name, "pid": os.getpid(), "metrics": self._dump_metrics()}
        answer = self._basic()
        for part, describe in connection_stats.BY_PART.items():
            if part in parts:
                answer["connections"] = describe(self._clients.connections.values())
        if "watches" in parts:
            watched = self._replica.watches.by_connection().items()
            answer["watches_by_session"] = {
                client.session: sorted(paths) for client, paths in watched
            }
        if "requests" in parts:
            answer["requests"] = self._request_metrics.last_requests()
            answer["log_dir"] = str(self._child.config.data_log_dir.absolute())
        if "metrics" in parts:
            answer["metrics"] = self._dump_metrics()
        if asked.clients:
            answer["clients"] = self._reporters.sightings.addresses(list(asked.clients))
        if asked.owners:
            answer["owners"] = self._request_metrics.owners(list(asked.owners))
        return answer

    def _basic(self) -> Reply:
        watch_counts = self._replica.watches.summary()
        count, total, least, greatest = self._request_metrics.latency()
        return {
            "name": self._child.name,
            "pid": os.getpid(),
            "packets_received": self._reporters.counters.packets_received,
            "packets_sent": self._reporters.counters.packets_sent,
            "connection_count": len(self._clients.connections),
            "outstanding": self._to_peer.in_flight,
            "latency_count": count,
            "latency_total": total,
            "latency_min": least,
            "latency_max": greatest,
            "watch_connections": watch_counts[0],
            "watch_paths": watch_counts[1],
            "watch_count": watch_counts[2],
            "trace_mask": self._metrics.trace_mask,
            "applied": self._replica.applied,
            "incarnation": self._from_peer.incarnation,
            "serving": self._grant.serving,
            "kept": len(self._resumption.kept),
            "reload_refused": self._child.reload_refused,
            "failing": self._child.failing,
        }

    def _sample(self) -> dict[str, Any]:
        """Return the numbers for the console's charts."""
        self._request_metrics.count()
        seconds = self._metrics.registry.histogram_set("zkd_request_seconds").values
        return {
            "pid": os.getpid(),
            "reads": [
                list(histogram.counts) for name, histogram in seconds.items() if name in READS
            ],
            "writes": [
                list(histogram.counts) for name, histogram in seconds.items() if name not in READS
            ],
            "events": self._replica.events,
            "watches": self._replica.watches.count,
            "connections": len(self._clients.connections),
            "outstanding": self._to_peer.in_flight,
            "kept": len(self._resumption.kept),
            "reload_refused": self._child.reload_refused,
            "failing": self._child.failing,
        }

    # -- metrics --------------------------------------------------------------------------------

    def _register_gauges(self) -> None:
        registry, name = self._metrics.registry, self._child.name
        clients, replica, to_peer = self._clients, self._replica, self._to_peer
        throttle, from_peer = self._admission.throttle, self._from_peer
        registry.gauge("num_alive_connections", lambda: len(clients.connections))
        registry.gauge("outstanding_requests", lambda: to_peer.in_flight)
        registry.gauge("watch_count", lambda: replica.watches.count)
        registry.gauge("connection_drop_probability", lambda: throttle.drop_chance)
        registry.gauge_set("zkd_apply_lag_txns", lambda: {name: self._metrics.lag})
        registry.gauge_set("zkd_queued_txns", lambda: {name: len(from_peer.txns)})
        registry.gauge_set("zkd_pinned_bytes", lambda: {name: replica.pinned_bytes})
        registry.gauge_set(
            "zkd_cache_bytes", lambda: {name: replica.view.cache_bytes if replica.started else 0}
        )
        registry.gauge_set("zkd_disk_total_bytes", self._volume_sizes)

    def _volume_sizes(self) -> dict[str, int]:
        config, sizes = self._child.config, {}
        for folder in {config.data_dir, config.data_log_dir}:
            with suppress(OSError):
                sizes[str(folder)] = shutil.disk_usage(folder).total
        return sizes

    def _dump_metrics(self) -> dict[str, Any]:
        """Bring all metrics up to date, and return them."""
        self._request_metrics.count()
        registry, counters, replica = (
            self._metrics.registry,
            self._reporters.counters,
            self._replica,
        )
        registry.counter("packets_received").value = counters.packets_received
        registry.counter("packets_sent").value = counters.packets_sent
        registry.counter("large_requests_rejected").value = self._writes.large.rejected
        registry.counter("bytes_received_count").value = counters.bytes_received
        registry.counter("response_bytes").value = counters.bytes_sent - replica.event_bytes
        registry.counter("watch_bytes").value = replica.event_bytes
        registry.counter("zkd_watch_events_total").value = replica.events
        registry.counter("zkd_watches_refused_total").value = replica.watches.refused
        if replica.started:
            registry.counter("zkd_cache_hits_total").value = replica.view.hits
            registry.counter("zkd_cache_misses_total").value = replica.view.misses
        dump = registry.dump()
        if "updatelatency" in dump:
            dump["write_commitproc_time_ms"] = dump["updatelatency"]
        both = [{"latency": dump[n]} for n in ("readlatency", "updatelatency") if n in dump]
        seconds = dump["zkd_request_seconds"]
        sums = [
            {f"zkd_{'read' if name in READS else 'write'}_latency_seconds": histogram}
            for name, histogram in seconds.items()
        ]
        return dump | merge([*both, *sums])
