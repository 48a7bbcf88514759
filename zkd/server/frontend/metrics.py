"""A front-end's metrics other than the request metrics (request_metrics.py)."""

from __future__ import annotations

import math
import time

from zkd.config import Config
from zkd.plugins.guard import PluginFaults
from zkd.storage.errors import RowDamaged
from zkd.telemetry.logs import Log
from zkd.telemetry.metrics.loop_stalls import Stalls
from zkd.telemetry.metrics.registry import Metrics
from zkd.telemetry.status.answers import DEFAULT_TRACE_MASK


class FrontEndMetrics:
    """The metric objects of one front-end."""

    def __init__(self, name: str, config: Config, log: Log) -> None:
        self.registry = registry = Metrics(name)
        self.rejected = registry.counter("connection_rejected")
        self.connect_requests = registry.counter("connection_request_count")
        self.dropped = registry.counter("connection_drop_count")
        self.shed = registry.counter("zkd_connections_shed_total")
        self.sessionless = registry.counter("sessionless_connections_expired")
        self.auth_failed = registry.counter("auth_failed_count")
        self.auth_failed_by = registry.counter_set("zkd_auth_failed_total")
        self.auth_expired = registry.counter_set("zkd_auth_expired_total")
        self.auth_unavailable = registry.counter_set("zkd_auth_unavailable_total")
        self.logins_ended = registry.counter_set("zkd_logins_ended_total")
        self.logins_revoked = registry.counter_set("zkd_logins_revoked_total")
        self.ensemble_auth = {
            what: registry.counter(f"ensemble_auth_{what}") for what in ("success", "fail", "skip")
        }
        self.throttle_waits = registry.counter("request_throttle_wait_count")
        self.throttled_ops = registry.counter("throttled_ops")
        self._throttle_queue = registry.summary("request_throttle_queue_time_ms")
        self._stale = registry.counter("stale_requests")
        self.stale_dropped = registry.counter("stale_requests_dropped")
        self.plain = {
            True: registry.counter("non_mtls_local_conn_count"),
            False: registry.counter("non_mtls_remote_conn_count"),
        }
        """The counters of connections without TLS, by whether they come from this machine."""
        self.stale_replies = registry.counter("stale_replies")
        self.token_deficit = registry.summary("connection_token_deficit")
        self.queued_buffer = registry.summary("netty_queued_buffer_capacity")
        self.not_serving = registry.counter("cnxn_closed_without_zk_server_running")
        self.unconfirmed = registry.counter("zkd_connections_unconfirmed_total")
        self.resumed = registry.counter("zkd_connections_resumed_total")
        self.not_resumed = registry.counter("zkd_connections_not_resumed_total")
        self.cut_off = registry.counter("zkd_connections_cut_off_total")
        self.refused = registry.counter_set("zkd_requests_refused_total")
        self.denied = registry.counter_set("zkd_acl_denied_total")
        self._stalls = Stalls(registry, config, log)
        self.fired = {
            kind: registry.summary(f"node_{what}_watch_count")
            for kind, what in enumerate(("created", "deleted", "changed", "children"), 1)
        }
        """For each type of event, the summary of the number of watches that one event fired."""
        self.lag = 0
        """The number of transactions by which another front-end was ahead when last sampled."""
        self._delivery = registry.histogram("zkd_watch_delivery_seconds")
        self._interruption = registry.histogram("zkd_watch_interruption_seconds")
        self._interrupted_at = -math.inf
        """The last time at which this member lost its role."""
        self._damages = registry.counter("zkd_tree_damage_total")
        self.trace_mask = DEFAULT_TRACE_MASK
        self._config = config
        self._log = log

    def throttled(self, waited_ms: int, *, stale: bool) -> None:
        """Record a request's wait in the throttle's queue. `stale`: its client has given up."""
        self._throttle_queue.add(waited_ms)
        if stale:
            self._stale.value += 1

    def damaged(self, fault: RowDamaged) -> None:
        """Log and count damage in the tree's file."""
        self._damages.value += 1
        self._log.error("tree.damaged", per=fault.what, **fault.fields())

    def count_faults(self, faults: PluginFaults) -> None:
        """Count the faults of this process's plugins from now on."""
        faults.feed(self.registry.counter_set("zkd_plugin_faults_total").add)

    def watch_events(self, events: int, since: float) -> None:
        """Record the delivery time of `events` watch events, whose commits arrived at `since`."""
        self._delivery.add_many(time.monotonic() - since, events)

    def interrupted(self) -> None:
        """Record the time at which this member lost its role, for `missed_events`."""
        self._interrupted_at = time.monotonic()

    def missed_events(self, events: int) -> None:
        """Record the delay of watch events that a client missed and setWatches now delivers. The
        delay counts from the member's last loss of its role, if within maxSessionTimeout."""
        waited_s = time.monotonic() - self._interrupted_at
        if events and waited_s * 1000 < self._config.max_session_timeout:
            self._interruption.add_many(waited_s, events)

    def tick(self, late_s: float, lag: int) -> None:
        """Record the event loop's delay, and how many transactions another front-end is ahead."""
        self.lag = lag
        self._stalls.late(late_s)
