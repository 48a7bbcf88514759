"""Apache ZooKeeper's metrics, each moved by doing the thing: what the tests of it share.

A metric that nothing can move here is in `STILL` with its reason, one that another file's test
moves in `ELSEWHERE`. test_apache_metrics.py sees to it that no name is left out.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from tests.harness import words
from tests.harness.waiting import until
from zkd.telemetry.metrics.table import BY_NAME, SETS, SUMMARIES, MetricType
from zkd.testing.throwaway import Server

TESTS = Path(__file__).parents[2]

_ONE_THREAD = "a front-end, one thread, does what takes Apache ZooKeeper a queue and a pool"
_WATCHES = "watches of a closed connection go with it; Apache's default manager has none, too"
STILL = {
    "dead_watchers_queued": _WATCHES,
    "dead_watchers_cleared": _WATCHES,
    "dead_watchers_cleaner_latency": _WATCHES,
    "add_dead_watcher_stall_time": _WATCHES,
    "requests_not_forwarded_to_commit_processor": _ONE_THREAD,
    "skip_learner_request_to_next_processor_count": _ONE_THREAD,
    "time_waiting_empty_pool_in_commit_processor_read_ms": _ONE_THREAD,
    "concurrent_request_processing_in_commit_processor": _ONE_THREAD,
    "op_count_check": "check alone is refused as an unknown operation, as in Apache ZooKeeper",
    "op_count_reconfig": "every reconfig is refused, and refused writes do not count",
    "digest_mismatches_count": "needs a member whose tree differs: tests of the digest",
    "non_mtls_remote_conn_count": "needs a client on another machine",
    **dict.fromkeys(
        (
            "insecure_admin_count",
            "restore_error_count",
            "restore_rate_limited_count",
            "restore_time",
            "snapshot_error_count",
            "snapshot_rate_limited_count",
        ),
        "counts what the admin server does",
    ),
    **dict.fromkeys(
        ("ensemble_auth_fail", "ensemble_auth_skip", "ensemble_auth_success"),
        "counts what the plugin of the scheme ensemble does",
    ),
}
ELSEWHERE = {
    **dict.fromkeys(
        ("outstanding_tls_handshake", "tls_handshake_exceeded", "unsuccessful_handshake"),
        "integration/security/test_tls_port.py",
    ),
    "outstanding_requests": "integration/requests/test_limits_live.py",
    "large_requests_rejected": "integration/requests/test_limits_live.py",
    "connection_drop_probability": "integration/requests/test_limits_live.py",
    "request_throttle_queue_time_ms": "integration/requests/test_limits_live.py",
    "pending_syncs": "unit/server/peer/test_member_status.py",
    "synced_non_voting_followers": "unit/server/peer/test_member_status.py",
    "quit_leading_due_to_disloyal_voter": "unit/server/peer/test_member_metrics.py",
    "throttled_ops": "integration/requests/test_limits_live.py",
    "stale_requests": "integration/requests/test_limits_live.py",
    "stale_requests_dropped": "integration/requests/test_limits_live.py",
    "connection_drop_count": "integration/requests/test_limits_live.py",
    "request_throttle_wait_count": "integration/requests/test_limits_live.py",
}


def numbers(server: Server) -> dict[str, float]:
    """What mntr says, without `zk_`; words are left out."""
    found = {}
    for line in words.complete(server.port, "mntr").splitlines():
        name, _, value = line.partition("\t")
        try:
            found[name.removeprefix("zk_")] = float(value)
        except ValueError:
            continue
    return found


def value(name: str, told: Mapping[str, float]) -> float:
    """One number for a metric: the count of a summary, the sum over the keys of a set."""
    spec = BY_NAME[name]
    if spec.kind in SUMMARIES:
        return told[f"cnt_{name}"]
    if spec.kind in SETS:
        start = "" if spec.kind in (MetricType.GAUGE_SET, MetricType.COUNTER_SET) else "cnt_"
        return sum(
            number
            for told_name, number in told.items()
            if told_name.startswith(start)
            and told_name.endswith(f"_{name}")
            and told_name.removeprefix(start) not in BY_NAME
        )
    return told.get(name, 0)


def moves(server: Server, names: Iterable[str], act: Callable[[], object]) -> None:
    """Doing this changes each of these metrics."""
    before = numbers(server)
    act()
    wanted = set(names)

    def still() -> set[str]:
        now = numbers(server)
        return {name for name in wanted if value(name, now) == value(name, before)}

    try:
        until(lambda: not still())
    except AssertionError:
        raise AssertionError(f"not moved: {sorted(still())}") from None


AT_START = """
    startup_snap_load_time dbinittime election_time unavailable_time quorum_size
    max_file_descriptor_count open_file_descriptor_count
    """
OF_A_LEADER = """
    learners synced_followers leader_uptime leader_unavailable_time diff_count inflight_diff_count
    learner_handler_qp_size learner_handler_qp_time_ms
    """
BY_WRITES = {
    "leader": """
        proposal_count commit_count quorum_ack_latency ack_latency proposal_ack_creation_latency
        last_proposal_size max_proposal_size
        """,
    "follower": """
        learner_proposal_received_count learner_commit_received_count proposal_latency
        commit_propagation_latency learner_request_processor_queue_size
        server_write_committed_time_ms
        """,
    "observer": "learner_commit_received_count commit_propagation_latency",
}
BY_SNAPSHOTS = "snap_count inflight_snap_count"
MOVED_IN_ENSEMBLES = [
    AT_START,
    OF_A_LEADER,
    *BY_WRITES.values(),
    BY_SNAPSHOTS,
    "follower_sync_time observer_sync_time min_proposal_size local_sessions",
    "om_proposal_process_time_ms om_commit_process_time_ms synced_observers",
    "revalidate_count connection_revalidate_count looking_count socket_closing_time",
    "cnxn_closed_without_zk_server_running",
]
