"""The table of all metrics: name, kind, feeding processes, description and merge rule.

One table; `mntr`, the AdminServer's `monitor`, exporters and docs/metrics.md come from it. Apache
ZooKeeper's names come first (apache_names.py), then zkd's own, which begin with `zkd_`.

Feeders: f front-end, p peer, s storage, a admin, - none.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from enum import Enum
from typing import Final, Literal

from zkd.base.jute.names import OPERATIONS
from zkd.telemetry.metrics import apache_names as apache


class MetricType(Enum):
    """How a metric is fed and shown."""

    GAUGE = "gauge"  # a callable, read when asked
    TALLY = "tally"  # fed as a counter, shown as a gauge, reset by srst
    COUNTER = "counter"
    BASIC = "basic"  # summary: avg min max cnt sum
    ADVANCED = "advanced"  # and p50 p95 p99 p999
    SIZES = "sizes"  # last, min, max; -1 before the first
    HISTOGRAM = "histogram"  # of seconds; zkd's own only
    DERIVED = "derived"  # a gauge computed from a field of another metric
    GAUGE_SET = "gauge set"
    COUNTER_SET = "counter set"
    HISTOGRAM_SET = "histogram set"
    BASIC_SET = "basic set"
    ADVANCED_SET = "advanced set"


SUMMARIES: Final = (MetricType.BASIC, MetricType.ADVANCED)
SUMMARY_SETS: Final = (MetricType.BASIC_SET, MetricType.ADVANCED_SET)
HISTOGRAMS: Final = (MetricType.HISTOGRAM, MetricType.HISTOGRAM_SET)
SETS: Final = (
    MetricType.GAUGE_SET,
    MetricType.COUNTER_SET,
    MetricType.HISTOGRAM_SET,
    *SUMMARY_SETS,
)

Merge = Literal["sum", "max", "min"]


@dataclass(frozen=True, slots=True)
class Spec:
    """One metric.

    `merge`: how the values of several processes become one (counters and summaries: always their
    sum). `default`: what a gauge shows if no process has it, None: it is left out. `source`: of
    DERIVED: (metric, field). `label`: of a set. `hidden`: feeds a DERIVED one or a top list,
    shown by itself nowhere. `optional`: a counter that is left out, instead of 0, if no process
    has it.
    """

    name: str
    kind: MetricType
    feeds: str
    help: str
    merge: Merge = "sum"
    default: int | float | None = None
    label: str = ""
    source: tuple[str, str] = ("", "")
    hidden: bool = False
    optional: bool = False

    @property
    def flat(self) -> bool:
        """Whether mntr and monitor have it: not where the keys are paths and sessions."""
        return not self.hidden and not self.name.startswith("zkd_top_")

    @property
    def own(self) -> bool:
        """zkd's, not Apache ZooKeeper's."""
        return self.name.startswith("zkd_")


SECONDS: Final = (
    0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025,
    0.05, 0.1, 0.2, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0,
)  # fmt: skip
"""Upper bounds of the buckets of all histograms, in seconds."""

_HIDDEN: Final = (
    Spec("latency", MetricType.BASIC, "f", "of all requests, in ms", hidden=True),
    Spec(
        "client_response_size",
        MetricType.SIZES,
        "f",
        "of replies, in bytes",
        default=-1,
        hidden=True,
    ),
    Spec(
        "proposal_size", MetricType.SIZES, "p", "of proposals, in bytes (leader only)", hidden=True
    ),
    Spec("zkd_failing_tasks", MetricType.GAUGE_SET, "a", "by their sentences", hidden=True),
    Spec("zkd_plugin_states", MetricType.GAUGE_SET, "fpa", "by their rows", hidden=True),
    Spec("zkd_provider_counts_total", MetricType.COUNTER_SET, "fpa", "of providers", hidden=True),
    Spec("zkd_provider_gauges", MetricType.GAUGE_SET, "fpa", "of auth providers", hidden=True),
    Spec("zkd_provider_troubles", MetricType.GAUGE_SET, "fpa", "by their sentences", hidden=True),
    Spec("zkd_top_path_reads_rate", MetricType.GAUGE_SET, "f", "a second, now", hidden=True),
    Spec("zkd_top_path_writes_rate", MetricType.GAUGE_SET, "s", "a second, now", hidden=True),
    Spec("zkd_top_session_requests_rate", MetricType.GAUGE_SET, "f", "a second, now", hidden=True),
    Spec("zkd_top_session_operations_rate", MetricType.GAUGE_SET, "f", "a second", hidden=True),
    Spec("zkd_top_session_bytes_rate", MetricType.GAUGE_SET, "f", "a second", hidden=True),
    Spec("zkd_top_session_events_rate", MetricType.GAUGE_SET, "f", "a second", hidden=True),
    Spec("zkd_top_path_cost_rate", MetricType.GAUGE_SET, "f", "a second", hidden=True),
    Spec("zkd_top_path_cost", MetricType.GAUGE_SET, "f", "of the costliest paths", hidden=True),
    Spec("zkd_top_user_requests_rate", MetricType.GAUGE_SET, "f", "a second, now", hidden=True),
)

_OWN: Final = (
    Spec("zkd_request_seconds", MetricType.HISTOGRAM_SET, "f",
         "latency of requests, from arrival to reply", label="op"),
    Spec("zkd_read_latency_seconds", MetricType.HISTOGRAM, "f",
         "latency of reads, from arrival to reply"),
    Spec("zkd_write_latency_seconds", MetricType.HISTOGRAM, "f",
         "latency of writes, from arrival to reply"),
    Spec("zkd_watch_delivery_seconds", MetricType.HISTOGRAM, "f",
         "time from a commit until its watch event is sent"),
    Spec("zkd_watch_interruption_seconds", MetricType.HISTOGRAM, "f",
         "time from the loss of the leader until missed watch events are sent"),
    Spec("zkd_loop_stall_seconds", MetricType.HISTOGRAM, "fpsa",
         "duration of event loop iterations that took more than 5 ms"),
    Spec("zkd_fsync_seconds", MetricType.HISTOGRAM, "s", "duration of transaction log fsyncs"),
    Spec("zkd_tree_flush_seconds", MetricType.HISTOGRAM, "s",
         "duration of flushes to the tree database"),
    Spec("zkd_election_seconds", MetricType.HISTOGRAM, "p",
         "time from the loss of a leader until there is a new leader"),
    Spec("zkd_failovers_total", MetricType.COUNTER, "p",
         "elections that this server won, and handovers that its stalled disk forced"),
    Spec("zkd_ephemerals_created_total", MetricType.COUNTER, "p", "ephemeral znodes created"),
    Spec("zkd_ephemerals_deleted_total", MetricType.COUNTER, "p", "ephemeral znodes deleted"),
    Spec("zkd_watch_events_total", MetricType.COUNTER, "f", "watch events sent"),
    Spec("zkd_leaderless_seconds_total", MetricType.COUNTER, "p", "time without a leader"),
    Spec("zkd_tree_full", MetricType.GAUGE, "p", "1 while writes that grow the tree are refused"),
    Spec("zkd_tree_room_bytes", MetricType.GAUGE, "p", "how much the tree file may still grow"),
    Spec("zkd_growth_refused_total", MetricType.COUNTER, "p", "writes refused by a full tree"),
    Spec("zkd_accepting_writes", MetricType.GAUGE, "p",
         "1 if writes are accepted; 0 with no quorum, stale data, a full disk or a silent peer",
         default=0),
    Spec("zkd_stall_returned_seconds_total", MetricType.COUNTER, "p",
         "time by which sessions were extended because the server itself had stalled"),
    Spec("zkd_cache_hits_total", MetricType.COUNTER, "fp", "znodes found in a process's cache"),
    Spec("zkd_cache_misses_total", MetricType.COUNTER, "fp", "znodes read from the tree database"),
    Spec("zkd_watches_refused_total", MetricType.COUNTER, "f",
         "watches refused by watch.limit.* or memory.budget"),
    Spec("zkd_connections_shed_total", MetricType.COUNTER, "f", "connections closed by `zkd shed`"),
    Spec("zkd_tree_damage_total", MetricType.COUNTER, "fp", "reads of damaged data in the tree"),
    Spec("zkd_divergences_total", MetricType.COUNTER, "p",
         "times the tree was found to differ from the ensemble's tree"),
    Spec("zkd_sessions_expired_total", MetricType.COUNTER_SET, "p",
         "sessions that timed out; the reason is always `timeout`", label="reason"),
    Spec("zkd_connections_unconfirmed_total", MetricType.COUNTER, "f",
         "connections closed because the leader did not confirm their sessions in time"),
    Spec("zkd_connections_resumed_total", MetricType.COUNTER, "f",
         "connections that outlasted an election or a lost link to the leader"),
    Spec("zkd_connections_not_resumed_total", MetricType.COUNTER, "f",
         "connections closed after an election, for example because a write had no known result"),
    Spec("zkd_connections_cut_off_total", MetricType.COUNTER, "f",
         "connections that began to read old data under `observer.maxStaleness`"),
    Spec("zkd_acl_denied_total", MetricType.COUNTER_SET, "fp",
         "requests denied by an ACL", label="op"),
    Spec("zkd_auth_failed_total", MetricType.COUNTER_SET, "f", "failed authentication requests",
         label="scheme"),
    Spec("zkd_auth_expired_total", MetricType.COUNTER_SET, "f",
         "authentication requests with expired credentials", label="scheme"),
    Spec("zkd_auth_trouble", MetricType.GAUGE_SET, "fpa",
         "processes whose auth plugin reports an outage or a wrong setting", label="scheme"),
    Spec("zkd_auth_unavailable_total", MetricType.COUNTER_SET, "f",
         "logins and rechecks that the back end did not answer", label="scheme"),
    Spec("zkd_logins_ended_total", MetricType.COUNTER_SET, "f",
         "connections closed at the end of a login", label="scheme"),
    Spec("zkd_logins_revoked_total", MetricType.COUNTER_SET, "f",
         "connections closed because a recheck revoked a login", label="scheme"),
    Spec("zkd_requests_refused_total", MetricType.COUNTER_SET, "f",
         "refused connections and requests",
         label="reason"),
    Spec("zkd_plugin_faults_total", MetricType.COUNTER_SET, "fpsa",
         "plugin errors", label="plugin"),
    Spec("zkd_audit_dropped_total", MetricType.COUNTER_SET, "fa",
         "audit events lost", label="sink"),
    Spec("zkd_audit_stalled", MetricType.GAUGE_SET, "f",
         "front-ends whose audit sink makes no progress; the sink is `none` if none was loaded",
         label="sink"),
    Spec("zkd_traces_exported_total", MetricType.COUNTER, "a",
         "requests whose spans were exported"),
    Spec("zkd_traces_dropped_total", MetricType.COUNTER_SET, "fa",
         "traced requests that were dropped",
         label="reason"),
    Spec("zkd_process_cpu_seconds_total", MetricType.COUNTER_SET, "fpsa", "CPU time used",
         label="process"),
    Spec("zkd_process_starts_total", MetricType.COUNTER_SET, "a",
         "starts of each process; not reset when the server restarts", label="process"),
    Spec("zkd_compiled", MetricType.GAUGE, "fpsa",
         "1 if this zkd is compiled, 0 if it is plain Python",
         merge="min"),
    Spec("zkd_process_resident_bytes", MetricType.GAUGE_SET, "fpsa",
         "resident memory", label="process"),
    Spec("zkd_pressure_some_seconds_total", MetricType.COUNTER_SET, "a",
         "time during which at least one task waited for cpu, memory or io "
         "(PSI of the cgroup, or else of the machine)", label="resource"),
    Spec("zkd_pressure_full_seconds_total", MetricType.COUNTER_SET, "a",
         "time during which all non-idle tasks waited for the resource (PSI)", label="resource"),
    Spec("zkd_memory_limit_bytes", MetricType.GAUGE, "a",
         "cgroup memory limit; absent if there is no limit"),
    Spec("zkd_memory_used_bytes", MetricType.GAUGE, "a",
         "memory used by the cgroup, excluding the page cache"),
    Spec("zkd_oom_kills_total", MetricType.COUNTER, "a",
         "processes in the cgroup killed by the kernel's OOM killer", optional=True),
    Spec("zkd_swap_bytes", MetricType.GAUGE, "a", "swap used by the server's processes"),
    Spec("zkd_process_open_files", MetricType.GAUGE_SET, "fpsa", "open files and connections",
         label="process"),
    Spec("zkd_cache_bytes", MetricType.GAUGE_SET, "fp",
         "size of a process's cache", label="process"),
    Spec("zkd_pinned_bytes", MetricType.GAUGE_SET, "fp",
         "memory held by changes not yet flushed to the tree database", label="process"),
    Spec("zkd_disk_free_bytes", MetricType.GAUGE_SET, "s",
         "free disk space in the server's directories",
         merge="min", label="directory"),
    Spec("zkd_disk_total_bytes", MetricType.GAUGE_SET, "f", "size of each directory's volume",
         merge="min", label="directory"),
    Spec("zkd_disk_limit_bytes", MetricType.GAUGE_SET, "s",
         "space that a quota leaves the server; known only after a refused write",
         merge="min", label="directory"),
    Spec("zkd_disk_free_inodes", MetricType.GAUGE_SET, "s",
         "files that can still be created, if the file system limits their number",
         merge="min", label="directory"),
    Spec("zkd_disk_full_seconds", MetricType.GAUGE_SET, "s",
         "time until the disk is full, at the rate of the last hour", merge="min",
         label="directory"),
    Spec("zkd_certificate_expiry_seconds", MetricType.GAUGE_SET, "a",
         "time until a certificate expires",
         merge="min", label="file"),
    Spec("zkd_revocation_list_expiry_seconds", MetricType.GAUGE_SET, "a",
         "time until a required revocation list expires; 0 if one is missing",
         merge="min", label="file"),
    Spec("zkd_revocation_list_misses_total", MetricType.COUNTER, "f",
         "clients refused because the trust store has no revocation list of their CA"),
    Spec("zkd_revocation_problems", MetricType.GAUGE_SET, "a",
         "missing, expired or expiring revocation lists, and revoked certificates in the stores",
         merge="max", label="file"),
    Spec("zkd_backup_age_seconds", MetricType.GAUGE, "a",
         "time since the last successful backup; absent if no backup is configured or attempted"),
    Spec("zkd_backup_failed", MetricType.GAUGE, "a", "1 if the last backup failed, otherwise 0"),
    Spec("zkd_backup_removal_failed", MetricType.GAUGE, "a",
         "1 if the last successful backup could not remove old files, otherwise 0"),
    Spec("zkd_backup_shortfall_seconds", MetricType.GAUGE, "a",
         "part of backup.keep.transactions that precedes the backup's last gap; 0 without a gap"),
    Spec("zkd_backup_ambiguous", MetricType.GAUGE, "a",
         "1 if the backup also holds a latest state from a copy of this server "
         "or another ensemble"),
    Spec("zkd_backup_verify_age_seconds", MetricType.GAUGE, "a",
         "time since the last successful `zkd backup verify`, or else since the first backup"),
    Spec("zkd_backup_verify_failed", MetricType.GAUGE, "a",
         "1 if the last `zkd backup verify` failed, otherwise 0"),
    Spec("zkd_backup_restore_seconds", MetricType.GAUGE, "a",
         "duration of the restore in the last successful `zkd backup verify`"),
    Spec("zkd_rescued_trees", MetricType.GAUGE, "s",
         "trees saved in `dataDir/rescued-*` before a leader's data replaced them"),
    Spec("zkd_keeper_stored", MetricType.GAUGE, "p",
         "1 if the tree has a znode `/keeper`, which can mislead ClickHouse"),
    Spec("zkd_exposed_files", MetricType.GAUGE_SET, "s",
         "files and directories that any user can read or write", label="right"),
    Spec("zkd_sequence_highest", MetricType.GAUGE_SET, "s",
         "highest sequence number of sequential znodes", merge="max", label="path"),
    Spec("zkd_apply_lag_txns", MetricType.GAUGE_SET, "f",
         "transactions that another front-end has applied and this one has not", label="process"),
    Spec("zkd_queued_txns", MetricType.GAUGE_SET, "fp",
         "transactions forwarded but not yet committed or applied", label="process"),
    Spec("zkd_top_path_reads", MetricType.GAUGE_SET, "f",
         "reads of the busiest paths", label="path"),
    Spec("zkd_top_path_writes", MetricType.GAUGE_SET, "s",
         "writes of the busiest paths", label="path"),
    Spec("zkd_top_path_watches", MetricType.GAUGE_SET, "f", "watches on the most watched paths",
         label="path"),
    Spec("zkd_top_session_requests", MetricType.GAUGE_SET, "f",
         "requests from the busiest sessions",
         label="session"),
    Spec("zkd_top_user_requests", MetricType.GAUGE_SET, "f",
         "requests from the busiest users, by certificate or SASL name, digest name or IP address",
         label="user"),
    Spec("zkd_quota_used_percent", MetricType.GAUGE_SET, "p",
         "highest use of an enforced hard quota below this top-level znode", label="key"),
    Spec("zkd_tenant_znodes", MetricType.GAUGE_SET, "p", "znodes in the tenant's subtrees",
         label="tenant"),
    Spec("zkd_tenant_znodes_limit", MetricType.GAUGE_SET, "p", "tenant.NAME.znodes, if it is set",
         label="tenant"),
    Spec("zkd_tenant_bytes", MetricType.GAUGE_SET, "p", "bytes of data in the tenant's subtrees",
         label="tenant"),
    Spec("zkd_tenant_bytes_limit", MetricType.GAUGE_SET, "p", "tenant.NAME.bytes, if it is set",
         label="tenant"),
    Spec("zkd_tenant_writes_refused_total", MetricType.COUNTER_SET, "p",
         "writes refused by a tenant limit; counted on the leader", label="tenant"),
    Spec("zkd_tenant_watches", MetricType.GAUGE_SET, "f", "the tenant's watches on this server",
         label="tenant"),
    Spec("zkd_tenant_watches_limit", MetricType.GAUGE_SET, "f", "tenant.NAME.watches, if it is set",
         merge="max", label="tenant"),
    Spec("zkd_tenant_watches_refused_total", MetricType.COUNTER_SET, "f",
         "watches refused by tenant.NAME.watches", label="tenant"),
    Spec("zkd_tenant_requests_total", MetricType.COUNTER_SET, "f",
         "the tenant's requests; each operation in a multi counts as one", label="tenant"),
    Spec("zkd_tenant_requests_per_second", MetricType.GAUGE_SET, "f",
         "the tenant's requests in the last second", label="tenant"),
    Spec("zkd_tenant_requests_limit", MetricType.GAUGE_SET, "f",
         "tenant.NAME.requests (per second), if it is set", merge="max", label="tenant"),
    Spec("zkd_tenant_waits_total", MetricType.COUNTER_SET, "f",
         "requests delayed by tenant.NAME.requests", label="tenant"),
    Spec("zkd_tenant_waiting_requests", MetricType.GAUGE_SET, "f",
         "requests currently waiting because of tenant.NAME.requests", label="tenant"),
    Spec("zkd_log_bytes", MetricType.GAUGE, "s", "size of the transaction log, including its WAL"),
    Spec("zkd_tree_bytes", MetricType.GAUGE, "s", "size of the tree database, including its WAL"),
    Spec("zkd_log_backlog_txns", MetricType.GAUGE, "s",
         "transactions not yet flushed to the tree database"),
    Spec("zkd_follower_lag_txns", MetricType.GAUGE_SET, "p",
         "transactions by which a follower or observer is behind the leader", label="sid"),
    Spec("zkd_follower_lag_bytes", MetricType.GAUGE_SET, "p",
         "bytes by which a follower or observer is behind the leader", label="sid"),
    Spec("zkd_replication_lag_seconds", MetricType.GAUGE, "p",
         "time by which this follower or observer is known to be behind its leader"),
    Spec("zkd_leader_timeout_seconds", MetricType.GAUGE, "p",
         "silence after which this follower or observer suspects its leader"),
    Spec("zkd_write_wait_seconds", MetricType.GAUGE, "p",
         "time for which writes through this member have recently waited for other members"),
    Spec("zkd_disk_wait_seconds", MetricType.GAUGE, "p",
         "time that this member's log has recently taken to make a write durable"),
    Spec("zkd_cpu_wait_seconds", MetricType.GAUGE, "p",
         "length of the recent pauses of this member's peer process"),
    Spec("zkd_learner_wait_seconds", MetricType.GAUGE_SET, "p",
         "recent round trip to a follower or observer, beyond the shortest one", label="sid"),
    Spec("zkd_standing_aside", MetricType.GAUGE, "p",
         "1 while this member is no candidate because it has been a late leader"),
    Spec("zkd_compression_input_bytes_total", MetricType.COUNTER, "p",
         "bytes sent to other regions, before compression; excludes snapshots"),
    Spec("zkd_compression_output_bytes_total", MetricType.COUNTER, "p",
         "bytes sent to other regions, after compression; excludes snapshots"),
    Spec("zkd_data_age_seconds", MetricType.GAUGE, "p",
         "time since this member last knew that it had everything that the leader had committed"),
    Spec("zkd_history_bytes", MetricType.GAUGE, "a", "size of the history on disk"),
    Spec("zkd_history_reach_seconds", MetricType.GAUGE, "a",
         "age of the oldest transaction in the history"),
    Spec("zkd_history_shortfall_seconds", MetricType.GAUGE, "a",
         "part of the history.retain period that cannot be restored; 0 if nothing is missing"),
    Spec("zkd_history_errors_total", MetricType.COUNTER, "a",
         "failed attempts to write the history"),
    Spec("zkd_observer_lag_txns", MetricType.GAUGE_SET, "a",
         "committed transactions that the observer plugin has not yet received", label="observer"),
)  # fmt: skip


def _apache(text: str, kind: MetricType, label: str = "") -> Iterator[Spec]:
    for line in filter(None, text.split("\n")):
        head, _, meaning = line.partition(" | ")
        name, feeds, *more = head.split()
        if feeds.startswith("<"):
            metric, _, part = feeds[1:].partition(".")
            yield Spec(name, MetricType.DERIVED, "-", meaning, source=(metric, part))
        elif more == ["tally"]:
            yield Spec(name, MetricType.TALLY, feeds, meaning)
        else:
            merge: Merge = "max" if "max" in more else "sum"
            default = None
            if len(more) == 2:
                default = float(more[1]) if "." in more[1] else int(more[1])
            yield Spec(name, kind, feeds, meaning, merge=merge, default=default, label=label)


def _operation_counts() -> Iterator[Spec]:
    """Yield the `op_count_*` of each operation, in Apache ZooKeeper's order."""
    for metric in sorted({row.metric for row in OPERATIONS} - {""}):
        name = next(row.name for row in OPERATIONS if row.metric == metric)
        meaning = apache.OPERATION_COUNTS.get(metric, f"{name} requests")
        yield Spec(f"op_count_{metric}", MetricType.COUNTER, "f", meaning)


TABLE: Final[tuple[Spec, ...]] = (
    *_apache(apache.GAUGES, MetricType.GAUGE),
    *_apache(apache.GAUGE_SETS, MetricType.GAUGE_SET, "key"),
    *_apache(apache.COUNTERS, MetricType.COUNTER),
    *_apache(apache.COUNTERS_3_10, MetricType.COUNTER),
    *_operation_counts(),
    *_apache(apache.COUNTER_SETS, MetricType.COUNTER_SET, "key"),
    *_apache(apache.BASIC, MetricType.BASIC),
    *_apache(apache.ADVANCED, MetricType.ADVANCED),
    *_apache(apache.BASIC_SETS, MetricType.BASIC_SET, "key"),
    *_apache(apache.ADVANCED_SETS, MetricType.ADVANCED_SET, "key"),
    *_HIDDEN,
    *_OWN,
)
"""All metrics, in the order in which mntr prints them."""

BY_NAME: Final[dict[str, Spec]] = {spec.name: spec for spec in TABLE}
