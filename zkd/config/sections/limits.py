"""Keys that limit clients: connections, outstanding requests and throttles."""

from __future__ import annotations

from dataclasses import dataclass

from zkd.config.key import Java, setting
from zkd.config.kinds import BYTES, FLAG, INT, MIB, MS, REAL, YES_NO, YES_UNLESS_NO


@dataclass(frozen=True, init=False, repr=False, eq=False)
class LimitSettings:
    """Limits and throttles; they count over all front-ends of the server."""

    max_client_cnxns: int = setting(
        "maxClientCnxns",
        INT,
        60,
        "Maximum number of connections from one IP address; 0 means no limit.",
        reloadable=True,
    )
    max_cnxns: int | None = setting(
        "maxCnxns",
        INT,
        None,
        "Maximum total number of connections; 0 means no limit. TLS connections are counted "
        "separately.",
        default_text="what fits in a quarter of memory.budget",
        raised_to=0,
        reloadable=True,
        java=Java.INT,
    )
    global_outstanding_limit: int = setting(
        "globalOutstandingLimit",
        INT,
        1000,
        "Number of outstanding requests above which the server stops reading from busy "
        "connections.",
        raised_to=0,
        reloadable=True,
        java=Java.INT,
    )
    request_throttle_max_requests: int = setting(
        "request_throttle_max_requests",
        INT,
        0,
        "Number of outstanding requests above which new requests wait; 0 means no limit.",
        aliases=("requestThrottleLimit",),
        raised_to=0,
        reloadable=True,
        java=Java.INT,
    )
    request_throttle_stall_time: int = setting(
        "request_throttle_stall_time",
        MS,
        100,
        "Maximum time before a waiting request is checked again; 0 means until another request "
        "completes.",
        aliases=("requestThrottleStallTime",),
        raised_to=0,
        reloadable=True,
        java=Java.INT,
    )
    request_throttle_drop_stale: bool = setting(
        "request_throttle_drop_stale",
        FLAG,
        True,
        "Drop waiting requests that are stale.",
        aliases=("requestThrottleDropStale",),
        reloadable=True,
    )
    request_stale_latency_check: bool = setting(
        "request_stale_latency_check",
        FLAG,
        False,
        "Treat a request as stale if it is older than its session's timeout.",
        aliases=("requestStaleLatencyCheck",),
        reloadable=True,
    )
    request_stale_connection_check: bool = setting(
        "request_stale_connection_check",
        FLAG,
        True,
        "Treat a request as stale if its connection is closed.",
        aliases=("requestStaleConnectionCheck",),
        reloadable=True,
    )
    request_throttler_shutdown_timeout: int = setting(
        "request_throttler.shutdownTimeout",
        MS,
        10_000,
        "How long waiting requests are still served during shutdown.",
        minimum=1,
        note="Capped at 300 ms, because a process has 1.7 s to stop.",
        below=10_000,
        java=Java.INT,
    )
    throttled_op_wait_time: int = setting(
        "throttled_op_wait_time",
        MS,
        0,
        "Waiting time after which a request is rejected with THROTTLEDOP; 0 means no limit.",
        aliases=("throttledOpWaitTime",),
        raised_to=0,
        reloadable=True,
        java=Java.INT,
    )
    large_request_threshold: int = setting(
        "largeRequestThreshold",
        BYTES,
        -1,
        "Size at which a request is considered large; -1 disables the check.",
        minimum=1,
        special=-1,
        reloadable=True,
        below=-1,
        java=Java.INT,
    )
    large_request_max_bytes: int = setting(
        "largeRequestMaxBytes",
        BYTES,
        100 * MIB,
        "Maximum total size of outstanding large requests in each front-end. A request beyond it "
        "closes its connection.",
        minimum=1,
        reloadable=True,
        below=100 * MIB,
        java=Java.INT,
    )
    multi_read_max_ops: int = setting(
        "multiRead.maxOps",
        INT,
        0,
        "Maximum number of reads in one multiRead; 0 means no limit.",
        note="A larger request fails with BADARGUMENTS. Apache ZooKeeper added this key in 3.9.7, "
        "with a default of 1000.",
        reloadable=True,
    )
    multi_read_max_response_bytes: int = setting(
        "multiRead.maxResponseBytes",
        BYTES,
        64 * MIB,
        "Maximum size of a multiRead response; 0 means no limit.",
        note="A request that exceeds it fails with BADARGUMENTS. Responses that are streamed to "
        "ClickHouse are exempt.",
        reloadable=True,
    )
    connection_throttle_tokens: int = setting(
        "connection_throttle_tokens",
        INT,
        0,
        "Size of the token bucket from which new sessions take tokens; 0 disables the throttle.",
        aliases=("connectionMaxTokens",),
        minimum=0,
        reloadable=True,
        java=Java.INT,
    )
    connection_throttle_fill_time: int = setting(
        "connection_throttle_fill_time",
        MS,
        1,
        "Time between refills of the token bucket.",
        aliases=("connectionTokenFillTime",),
        minimum=1,
        reloadable=True,
        java=Java.INT,
        needs="connection_throttle_tokens",
    )
    connection_throttle_fill_count: int = setting(
        "connection_throttle_fill_count",
        INT,
        1,
        "Number of tokens added by each refill.",
        aliases=("connectionTokenFillCount",),
        minimum=1,
        reloadable=True,
        java=Java.INT,
        needs="connection_throttle_tokens",
    )
    connection_throttle_freeze_time: int = setting(
        "connection_throttle_freeze_time",
        MS,
        -1,
        "Time between adjustments of the drop probability; -1 disables random dropping of "
        "sessions.",
        aliases=("connectionFreezeTime",),
        raised_to=0,
        special=-1,
        reloadable=True,
        java=Java.INT,
    )
    connection_throttle_drop_increase: float = setting(
        "connection_throttle_drop_increase",
        REAL,
        0.02,
        "Amount by which the drop probability rises when the bucket is empty.",
        aliases=("connectionDropIncrease",),
        raised_to=0,
        maximum=1,
        reloadable=True,
        above=1,
    )
    connection_throttle_drop_decrease: float = setting(
        "connection_throttle_drop_decrease",
        REAL,
        0.002,
        "Amount by which the drop probability falls when the bucket is full enough.",
        aliases=("connectionDropDecrease",),
        minimum=0,
        maximum=1,
        reloadable=True,
        above=1,
        needs="connection_throttle_tokens",
    )
    connection_throttle_decrease_ratio: float = setting(
        "connection_throttle_decrease_ratio",
        REAL,
        0.0,
        "Fraction of the bucket that may be empty for the drop probability to fall.",
        aliases=("connectionDecreaseRatio",),
        minimum=0,
        maximum=1,
        reloadable=True,
        above=1,
        needs="connection_throttle_tokens",
    )
    connection_throttle_weight_enabled: bool = setting(
        "connection_throttle_weight_enabled",
        FLAG,
        False,
        "Use a different number of tokens for each kind of session.",
        reloadable=True,
    )
    connection_throttle_global_session_weight: int = setting(
        "connection_throttle_global_session_weight",
        INT,
        3,
        "Tokens required for a new global session.",
        reloadable=True,
        java=Java.INT,
    )
    connection_throttle_local_session_weight: int = setting(
        "connection_throttle_local_session_weight",
        INT,
        1,
        "Tokens required for a new local session.",
        reloadable=True,
        java=Java.INT,
    )
    connection_throttle_renew_session_weight: int = setting(
        "connection_throttle_renew_session_weight",
        INT,
        2,
        "Tokens required for a reconnecting session.",
        reloadable=True,
        java=Java.INT,
    )
    max_response_cache_size: int = setting(
        "maxResponseCacheSize",
        INT,
        400,
        "Cache for encoded getData responses; 0 or less disables it.",
        note="Its size is limited by cache.bytes, not by this number.",
        java=Java.INT,
    )
    max_get_children_response_cache_size: int = setting(
        "maxGetChildrenResponseCacheSize",
        INT,
        400,
        "Cache for encoded getChildren responses; 0 or less disables it.",
        note="Its size is limited by cache.bytes, not by this number.",
        java=Java.INT,
    )
    skip_acl: bool = setting(
        "skipACL",
        YES_NO,
        False,
        "Skip all ACL checks, so that every client can read, change and delete everything.",
    )
    leader_serves: bool = setting(
        "leaderServes", YES_UNLESS_NO, True, "Accept client connections on the leader."
    )
