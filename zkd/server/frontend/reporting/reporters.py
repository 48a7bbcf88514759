"""The parts of a front-end that only observe its requests: metrics, audit, history and traces.

None of them changes how a request is answered. To keep requests cheap, metrics come from samples
and from `Counters`, which are read four times a second.
"""

from __future__ import annotations

import asyncio

from zkd.base.bus.messages import Txn
from zkd.plugins.auth import AuthRegistry
from zkd.plugins.loader import PluginSet
from zkd.server.child import Child
from zkd.server.frontend.connections.client import ClientConnection, Clients
from zkd.server.frontend.counters import CommitMetrics, Counters
from zkd.server.frontend.metrics import FrontEndMetrics
from zkd.server.frontend.replica.replica import Replica
from zkd.server.frontend.reporting.callers import CallerReports
from zkd.server.frontend.reporting.costs import Costs
from zkd.server.frontend.reporting.request_metrics import RequestMetrics
from zkd.server.frontend.reporting.sightings import Sightings
from zkd.server.frontend.reporting.slow_requests import Gather, SlowRequestLog
from zkd.server.frontend.reporting.traces import Traces
from zkd.server.frontend.writing.audit import Audit, open_audit
from zkd.server.frontend.writing.to_peer import ToPeer
from zkd.telemetry.logs import Log
from zkd.telemetry.logs.malformed import MalformedRequests


class Reporters:
    """Holds a front-end's metrics, audit, history and traces, and passes common events to them."""

    def __init__(
        self,
        child: Child,
        loop: asyncio.AbstractEventLoop,
        log: Log,
        plugins: PluginSet,
        auth: AuthRegistry,
        metrics: FrontEndMetrics,
        clients: Clients,
        replica: Replica,
        to_peer: ToPeer,
        gather: Gather,
    ) -> None:
        config, registry = child.config, metrics.registry
        metrics.count_faults(plugins.faults)
        child.plugins.register(registry.read_set)
        self.metrics = metrics
        self.counters = counters = Counters()
        self.commit_metrics = CommitMetrics(registry, sampling=config.metrics_sampling)
        self.audit: Audit | None = open_audit(child, log, registry, auth, plugins)
        self.callers = callers = CallerReports(config, child.launch, loop, auth)
        self.sightings = Sightings(child.launch, auth, clients, callers)
        self.request_metrics = RequestMetrics(
            config, log, registry, counters, auth, clients, replica
        )
        self.costs: Costs = Costs(config, registry)
        self.slow_requests = SlowRequestLog(log, loop, to_peer, gather)
        self.traces = Traces(config, loop, counters, auth, registry, lambda: callers.admin)
        self.malformed = MalformedRequests(log)
        self._config = config
        self._clients = clients
        self._replica = replica
        self._to_peer = to_peer
        clients.on_close(self.remove)

    def configure(self) -> None:
        slow_ms = self._config.slow_request
        self.counters.slow_ms = float(slow_ms) if slow_ms >= 0 else float("inf")
        self.callers.configure(self._clients.connections.values())

    def remove(self, client: ClientConnection) -> None:
        """Notify audit, history and metrics of a closed connection, whose writes may yet apply."""
        if self.audit is not None:
            self.audit.disconnected(client)
        if client.reported is not None or client.pending:
            self.callers.disconnected(client, self._replica.applied)
        self.sightings.disconnected(client)

    def applied_after_close(self, txn: Txn) -> None:
        """Report to audit and history a write that was applied after its client disconnected."""
        self.metrics.stale_replies.value += 1
        self.callers.wrote_later(txn)
        if self.audit is not None:
            self.audit.completed_later(txn)

    def tick(self, now: float, late_s: float, lag: int) -> None:
        """Update the metrics and the trace budget. This periodic call is `late_s` overdue, and the
        most advanced front-end is `lag` transactions ahead of this one."""
        self.request_metrics.tick(late_s)
        self.costs.tick(now)
        self.traces.tick(now)
        self.sightings.tick(now)
        self.metrics.tick(late_s, lag)
        self.commit_metrics.tick(self._to_peer.in_flight, self._clients.queue_lengths())
