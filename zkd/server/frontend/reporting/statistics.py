"""A front-end's statistics, for four-letter commands, metrics and commands.

zkd/telemetry/status/answers.py describes the values.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable
from typing import Any, Final

from zkd.base.bus.queries import Part, Reply, Statistics
from zkd.server.frontend.connections import replies, states
from zkd.server.frontend.connections.client import Client
from zkd.server.frontend.shared import Shared
from zkd.telemetry.metrics.registry import merge

READS: Final = frozenset(
    {
        "exists", "get_data", "get_children", "get_acl", "multi_read", "get_ephemerals",
        "get_all_children_number", "check_watches", "remove_watches", "set_watches", "add_watch",
        "who_am_i", "sync",
    }
)  # fmt: skip
"""Operations without a transaction, as `op_count_*` names them."""


def collect(shared: Shared, asked: Statistics) -> Reply:
    """Return the statistics of this front-end (answers.FrontEnd)."""
    for part, alone in INSTEAD.items():
        if part in asked.parts:
            return alone(shared)
    answer = _basic(shared)
    for part, more in PARTS.items():
        if part in asked.parts:
            answer |= more(shared)
    if asked.clients:
        answer["clients"] = shared.request_metrics.clients(list(asked.clients))
    if asked.owners:
        answer["owners"] = shared.request_metrics.owners(list(asked.owners))
    return answer


def _basic(shared: Shared) -> Reply:
    watch_counts = shared.replica.watches.summary()
    count, total, least, greatest = shared.request_metrics.latency()
    return {
        "name": shared.child.name,
        "pid": os.getpid(),
        "packets_received": shared.counters.packets_received,
        "packets_sent": shared.clients.packets_sent(),
        "connection_count": len(shared.clients.connections),
        "outstanding": shared.to_peer.in_flight,
        "latency_count": count,
        "latency_total": total,
        "latency_min": least,
        "latency_max": greatest,
        "watch_connections": watch_counts[0],
        "watch_paths": watch_counts[1],
        "watch_count": watch_counts[2],
        "trace_mask": shared.metrics.trace_mask,
        "applied": shared.replica.applied,
        "incarnation": shared.from_peer.incarnation,
        "serving": shared.serving,
        "kept": len(shared.resumption.kept),
        "reload_refused": shared.child.reload_refused,
    }


def _connections(shared: Shared) -> Reply:
    return {"connections": [_connection(one) for one in shared.clients.connections.values()]}


def _watches(shared: Shared) -> Reply:
    watched = shared.replica.watches.by_connection()
    return {"watches_by_session": {one.session: sorted(paths) for one, paths in watched.items()}}


def _requests(shared: Shared) -> Reply:
    log_dir = str(shared.config.data_log_dir.absolute())
    return {"requests": shared.request_metrics.last_requests(), "log_dir": log_dir}


def _scrape(shared: Shared) -> Reply:
    return {"name": shared.child.name, "pid": os.getpid(), "metrics": _metrics(shared)}


def _sample(shared: Shared) -> dict[str, Any]:
    """The numbers for the console's charts. Their cost does not depend on the number of clients."""
    shared.request_metrics.count()
    seconds = shared.metrics.registry.histogram_set("zkd_request_seconds").values
    return {
        "pid": os.getpid(),
        "reads": [list(one.counts) for name, one in seconds.items() if name in READS],
        "writes": [list(one.counts) for name, one in seconds.items() if name not in READS],
        "events": shared.replica.events,
        "watches": shared.replica.watches.count,
        "connections": len(shared.clients.connections),
        "outstanding": shared.to_peer.in_flight,
        "kept": len(shared.resumption.kept),
        "reload_refused": shared.child.reload_refused,
    }


def _callers(shared: Shared) -> Reply:
    return {"callers": list(shared.callers.recent), "applied": shared.replica.applied}


def _connection(client: Client) -> dict[str, Any]:
    now_mono, now = time.monotonic(), time.time()
    return {
        "address": client.address[0],
        "port": client.address[1],
        "interest": 1 if client.transport.is_reading() and client.state != states.WORD else 0,
        "queued": len(client.pending),
        "recved": client.received,
        "sent": client.sent,
        "sid": client.session,
        "secure": client.secure,
        "lop": replies.LAST_OPERATIONS.get(client.last_op, "NA"),
        "established_ms": int(client.established * 1000),
        "timeout_ms": client.timeout_ms,
        "lcxid": client.last_xid,
        "lzxid": client.last_zxid,
        "lresp_ms": int((now - (now_mono - client.heard)) * 1000),
        "llat": round(client.last_latency),
        "minlat": round(max(client.latency_min, 0)),
        "avglat": round(client.latency_sum / max(client.timed, 1)),
        "maxlat": round(client.latency_max),
        "expires_ms": int((now - (now_mono - client.heard)) * 1000) + (client.timeout_ms or 10000),
    }


PARTS: Final[dict[Part, Callable[[Shared], Reply]]] = {
    "connections": _connections,
    "watches": _watches,
    "requests": _requests,
    "metrics": lambda shared: {"metrics": _metrics(shared)},
}
INSTEAD: Final[dict[Part, Callable[[Shared], Reply]]] = {
    "sample": _sample,
    "callers": _callers,
    "scrape": _scrape,
}
"""Parts that replace the whole answer, because the basic figures cost time for each connection."""


# -- metrics ------------------------------------------------------------------------------------


def register_gauges(shared: Shared) -> None:
    """Add to the metrics what is looked up when they are asked for."""
    registry, name = shared.metrics.registry, shared.child.name
    clients, replica, to_peer = shared.clients, shared.replica, shared.to_peer
    throttle, from_peer = shared.admission.throttle, shared.from_peer
    registry.gauge("num_alive_connections", lambda: len(clients.connections))
    registry.gauge("outstanding_requests", lambda: to_peer.in_flight)
    registry.gauge("watch_count", lambda: replica.watches.count)
    registry.gauge("connection_drop_probability", lambda: throttle.drop_chance)
    registry.gauge_set("zkd_apply_lag_txns", lambda: {name: shared.metrics.lag})
    registry.gauge_set("zkd_queued_txns", lambda: {name: len(from_peer.txns)})
    registry.gauge_set("zkd_pinned_bytes", lambda: {name: replica.pinned_bytes})
    registry.gauge_set(
        "zkd_cache_bytes", lambda: {name: replica.view.cache_bytes if replica.started else 0}
    )


def _metrics(shared: Shared) -> dict[str, Any]:
    """All metrics, up to date."""
    shared.request_metrics.count()
    registry, counters, replica = shared.metrics.registry, shared.counters, shared.replica
    registry.counter("packets_received").value = counters.packets_received
    registry.counter("packets_sent").value = shared.clients.packets_sent()
    registry.counter("large_requests_rejected").value = shared.to_peer.large.rejected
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
