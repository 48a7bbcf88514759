"""The hook specifications, one for each kind of plugin. See docs/plugins.md.

Each process that uses a kind of plugin calls the hook of each such plugin once, after the process
has started. The process refuses the plugin if the hook raises an exception, times out, or does not
return a list of the expected objects. It then logs the plugin with its distribution and version,
and continues with the other plugins. However, the server does not start if the configuration
requires a refused auth plugin, or if an auth plugin has a wrong setting.

`zkd plugins` also calls the hooks, and `zkd config check` calls the hooks of auth plugins and of
plugins that declare their settings. Such a hook should neither create files nor need its back end.
"""

from __future__ import annotations

from typing import Final

import pluggy

from zkd.plugins import api

hookspec = pluggy.HookspecMarker(api.PROJECT)

HOOK_OF_KIND: Final = {
    "auth": "zkd_auth_providers",
    "observer": "zkd_commit_observers",
    "snapshot": "zkd_snapshot_formats",
    "metrics": "zkd_metrics_exporters",
    "audit": "zkd_audit_sinks",
    "traces": "zkd_trace_exporters",
}

CLASS_OF_KIND: Final[dict[str, type]] = {
    "auth": api.AuthProvider,
    "observer": api.CommitObserver,
    "snapshot": api.SnapshotFormat,
    "metrics": api.MetricsExporter,
    "audit": api.AuditSink,
    "traces": api.TraceExporter,
}


@hookspec
def zkd_auth_providers(config: api.Config) -> list[api.AuthProvider]:  # type: ignore[empty-body]
    """Return the authentication providers of this plugin.

    Runs in: each front-end; the peer, which checks the ACLs of every write; and the admin process,
    which loads auth plugins when an HTTP request first needs them.

    May block: the hook itself briefly; `authenticate`, `recheck`, the methods for signing in and
    `reload` up to a time limit, outside the event loop. The pure methods and `metrics` must not do
    I/O and must return within 50 ms.

    If `authenticate` raises Unavailable or times out, the client is disconnected and tries again.
    After an unexpected exception, the client gets AUTHFAILED. An exception in a pure method counts
    as "no". A timeout in `is_valid` or `matches` fails the request with OPERATIONTIMEOUT. Both are
    logged and counted. After three timeouts within a minute, the pure methods are suspended for a
    minute.

    Built in: auth.digest (plugins/zkd_auth_digest), auth.ip (plugins/zkd_auth_ip) and others.
    """


@hookspec
def zkd_commit_observers(config: api.Config) -> list[api.CommitObserver]:  # type: ignore[empty-body]
    """Return the commit observers of this plugin.

    Runs in: the admin process, each observer in its own thread. May block: yes.

    If `on_commit` raises an exception, the error is logged and counted, and the same batch is
    delivered again with exponential backoff.

    Built in: observer.commit_counter (plugins/zkd_commit_counter) and observer.change_stream
    (plugins/zkd_change_stream).
    """


@hookspec
def zkd_snapshot_formats(config: api.Config) -> list[api.SnapshotFormat]:  # type: ignore[empty-body]
    """Return the snapshot formats of this plugin.

    Runs in: the short-lived child process that takes or reads a snapshot. May block: yes.

    If it raises an exception, the snapshot fails with that message and the server keeps running.

    Built in: snapshot.zkd (plugins/zkd_snapshot_zkd) and snapshot.apache
    (plugins/zkd_snapshot_apache).
    """


@hookspec
def zkd_metrics_exporters(config: api.Config) -> list[api.MetricsExporter]:  # type: ignore[empty-body]
    """Return the metrics exporters of this plugin.

    Runs in: the admin process, each exporter in its own thread. May block: yes.

    If `start` raises an exception, the error is logged and counted, and `start` is retried with
    exponential backoff.

    Built in: metrics.prometheus (plugins/zkd_metrics_prometheus) and others.
    """


@hookspec
def zkd_audit_sinks(config: api.Config) -> list[api.AuditSink]:  # type: ignore[empty-body]
    """Return the audit sinks of this plugin.

    Runs in: each front-end, each sink in its own thread with a bounded queue.

    May block: yes, without affecting clients. Events that do not fit in the queue are dropped and
    counted.

    If `write` raises an exception, the error is logged and counted, and that sink loses the event.

    Built in: audit.log (plugins/zkd_audit_log) and others.
    """


@hookspec
def zkd_trace_exporters(config: api.Config) -> list[api.TraceExporter]:  # type: ignore[empty-body]
    """Return the trace exporters of this plugin.

    Runs in: one thread of the admin process, starting at the first traced request.

    May block: yes, without affecting clients. Requests that do not fit in the queue are dropped and
    counted.

    If `export` raises an exception, the spans are dropped and counted. The first failure is logged.

    Built in: traces.otlp (plugins/zkd_traces_otlp).
    """
