"""The hooks of zkd, one for each kind of plugin. For authors of plugins: docs/plugins.md.

Each hook is called once for each plugin in each process that uses its kind, after that process was
started. A plugin is refused in a process if its hook raises, takes longer than the loader's limit,
or returns anything but a list of the right objects. The log then names the plugin with its
distribution and version, and the other plugins are used. An auth plugin that the configuration
names stops the start of the server instead.
"""

from __future__ import annotations

from typing import Final

import pluggy

from zkd.plugins.api import (
    PROJECT,
    AuditSink,
    AuthProvider,
    CommitObserver,
    Config,
    MetricsExporter,
    SnapshotFormat,
    TraceExporter,
)

hookspec = pluggy.HookspecMarker(PROJECT)

HOOK_OF_KIND: Final = {
    "auth": "zkd_auth_providers",
    "observer": "zkd_commit_observers",
    "snapshot": "zkd_snapshot_formats",
    "metrics": "zkd_metrics_exporters",
    "audit": "zkd_audit_sinks",
    "traces": "zkd_trace_exporters",
}

CLASS_OF_KIND: Final[dict[str, type]] = {
    "auth": AuthProvider,
    "observer": CommitObserver,
    "snapshot": SnapshotFormat,
    "metrics": MetricsExporter,
    "audit": AuditSink,
    "traces": TraceExporter,
}


@hookspec
def zkd_auth_providers(config: Config) -> list[AuthProvider]:  # type: ignore[empty-body]
    """The authentication schemes of this plugin.

    Runs in: each front-end, and the peer (which checks the ACLs of every write).

    May block: the hook itself for a moment; `authenticate` up to a time limit, outside the event
    loop; all other methods never: no I/O, 50 ms at most.

    If a method raises or is late: after `authenticate` that client gets AUTHFAILED. Other methods
    count as "no", and the fault is logged and counted. After three late calls within a minute the
    provider is off for a minute.

    Shipped: auth.digest (plugins/zkd_auth_digest), auth.ip (plugins/zkd_auth_ip), and others.
    """


@hookspec
def zkd_commit_observers(config: Config) -> list[CommitObserver]:  # type: ignore[empty-body]
    """Observers of committed transactions.

    Runs in: the admin process, each observer in its own thread. May block: yes.

    If `on_commit` raises: the fault is logged and counted, and the same batch comes again after a
    pause, which gets longer each time.

    Shipped: observer.commit_counter (plugins/zkd_commit_counter), observer.change_stream
    (plugins/zkd_change_stream).
    """


@hookspec
def zkd_snapshot_formats(config: Config) -> list[SnapshotFormat]:  # type: ignore[empty-body]
    """File formats of snapshots.

    Runs in: the short-lived child process that takes or reads a snapshot. May block: yes.

    If it raises: that snapshot fails with its message; the server keeps running.

    Shipped: snapshot.zkd (plugins/zkd_snapshot_zkd), snapshot.apache (plugins/zkd_snapshot_apache).
    """


@hookspec
def zkd_metrics_exporters(config: Config) -> list[MetricsExporter]:  # type: ignore[empty-body]
    """Exporters of the server's metrics.

    Runs in: the admin process, each exporter in its own thread. May block: yes.

    If `start` raises: the fault is logged and counted, and `start` is called again after a pause,
    which gets longer each time.

    Shipped: metrics.prometheus (plugins/zkd_metrics_prometheus), and others.
    """


@hookspec
def zkd_audit_sinks(config: Config) -> list[AuditSink]:  # type: ignore[empty-body]
    """Sinks of audit events.

    Runs in: each front-end, each sink in its own thread with a limited queue.

    May block: yes, without an effect on clients, but events that do not fit into the queue are
    dropped and counted.

    If `write` raises: the fault is logged and counted, and the event is lost to that sink.

    Shipped: audit.log (plugins/zkd_audit_log), and others.
    """


@hookspec
def zkd_trace_exporters(config: Config) -> list[TraceExporter]:  # type: ignore[empty-body]
    """Exporters of the spans of traced requests.

    Runs in: the admin process, in one thread, from the first traced request on.

    May block: yes, without an effect on clients, but requests that do not fit into the queue are
    dropped and counted.

    If `export` raises: these spans are dropped and counted, and the first failure is logged.

    Shipped: traces.otlp (plugins/zkd_traces_otlp).
    """
