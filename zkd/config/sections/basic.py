"""Keys of ports, directories, sessions, the transaction log and snapshots."""

# ruff: noqa: RUF009  (setting() gives a dataclass field; it is no mutable default)

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from zkd.config import kinds
from zkd.config.key import Java, setting

JUTE_MAXBUFFER = 0xFFFFF


@dataclass(frozen=True, init=False, repr=False, eq=False)
class BasicSettings:
    """Ports, directories, time, log and snapshots. Durations in ms, sizes in bytes."""

    client_port: int = setting(
        "clientPort",
        kinds.INT,
        -1,
        "Port for clients without TLS.",
        default_text="none; 2181 without a configuration file",
        minimum=0,
        maximum=65535,
    )
    client_port_address: str = setting(
        "clientPortAddress",
        kinds.ADDRESS,
        "",
        "Address on which the client port listens. An empty value means 127.0.0.1.",
        default_text="all addresses; 127.0.0.1 without a configuration file",
    )
    secure_client_port: int = setting(
        "secureClientPort",
        kinds.INT,
        -1,
        "Port for clients with TLS.",
        default_text="none",
        minimum=0,
        maximum=65535,
    )
    secure_client_port_address: str = setting(
        "secureClientPortAddress",
        kinds.ADDRESS,
        "",
        "Address on which the TLS client port listens. An empty value means 127.0.0.1.",
        default_text="all",
    )
    client_port_listen_backlog: int = setting(
        "clientPortListenBacklog",
        kinds.INT,
        -1,
        "Length of the queue of connections waiting to be accepted.",
        default_text="-1 (1024 or the system's limit)",
        minimum=1,
        special=-1,
        note="-1 means 1024, because Java's 50 is too small when many clients reconnect at once.",
        below=-1,
        maximum=kinds.INT_MAX,
        above=kinds.INT_MAX,
    )
    data_dir: Path = setting(
        "dataDir",
        kinds.PATH,
        Path("zkd-data"),
        "Directory for the data and the myid file.",
        default_text="required; ./zkd-data without a configuration file",
        note="The znode tree is stored here in a database, tree-N.db.",
    )
    data_log_dir: Path = setting(
        "dataLogDir",
        kinds.PATH,
        Path("zkd-data"),
        "Directory for the transaction log.",
        default_text="dataDir",
        note="The log is stored here in a database, transactions.db.",
    )
    tick_time: int = setting(
        "tickTime",
        kinds.MS,
        3000,
        "The basic unit of time. Sessions expire in steps of one tick.",
        minimum=1,
    )
    min_session_timeout: int = setting(
        "minSessionTimeout",
        kinds.MS,
        -1,
        "Minimum session timeout that a client can negotiate; 0 means no minimum.",
        default_text="-1 (2 ticks)",
        raised_to=0,
        special=-1,
        maximum=kinds.INT_MAX,
    )
    max_session_timeout: int = setting(
        "maxSessionTimeout",
        kinds.MS,
        -1,
        "Maximum session timeout that a client can negotiate.",
        default_text="-1 (20 ticks)",
        minimum=1,
        special=-1,
    )
    pre_alloc_bytes: int = setting(
        "preAllocSize",
        kinds.KILOBYTES,
        64 * kinds.MIB,
        "Disk space that the transaction log preallocates.",
        raised_to=0,
        note="A value below 32 MB shrinks the log's write-ahead file; larger values have no "
        "effect.",
        java=Java.WORD,
    )
    snap_count: int = setting(
        "snapCount",
        kinds.INT,
        100_000,
        "Number of changed znodes after which they are flushed to the tree database.",
        default_text="unset: a flush is due after 50000 changed znodes",
        raised_to=2,
        note="Apache ZooKeeper takes a snapshot after this many transactions, by default 100000.",
        java=Java.INT,
    )
    snap_size_limit_bytes: int = setting(
        "snapSizeLimitInKb",
        kinds.KILOBYTES,
        4096 * kinds.MIB,
        "Volume of changes after which they are flushed to the tree database.",
        reloadable=True,
        note="Only values below 64 MB have an effect. Apache ZooKeeper takes a snapshot at this "
        "interval.",
        java=Java.LONG,
    )
    txn_log_size_limit_bytes: int = setting(
        "txnLogSizeLimitInKb",
        kinds.KILOBYTES,
        -1,
        "Size to which purging reduces the transaction log; -1 means 1 GB.",
        note="Under load, the log can be twice as large, and a lagging history delays purging. "
        "Apache ZooKeeper starts a new log file instead.",
        java=Java.LONG,
    )
    commit_log_count: int = setting(
        "commitLogCount",
        kinds.INT,
        500,
        "A learner that is at most this many transactions behind catches up from the log instead "
        "of a snapshot.",
        raised_to=500,
        java=Java.INT,
    )
    snapshot_size_factor: float = setting(
        "snapshotSizeFactor",
        kinds.REAL,
        0.33,
        "A learner that is more than commitLogCount behind still catches up from the log if the "
        "missing transactions are smaller than this fraction of the tree; 0 means any size.",
        note="With a negative value, only commitLogCount applies.",
        maximum=1,
        above=0.33,
        java=Java.WORD,
    )
    autopurge_snap_retain_count: int = setting(
        "autopurge.snapRetainCount",
        kinds.INT,
        3,
        "Number of most recent snapshots that purging always keeps.",
        raised_to=3,
        reloadable=True,
    )
    autopurge_purge_interval: int = setting(
        "autopurge.purgeInterval",
        kinds.duration("h"),
        kinds.HOUR,
        "Time between purges. A number without a unit means hours; 0 disables purging, except of "
        "a log that would fill its volume.",
        apache="0 (off)",
        raised_to=0,
        reloadable=True,
    )
    snapshot_compression_method: str = setting(
        "snapshot.compression.method",
        kinds.choice("", "gz", "snappy"),
        "",
        "Compression of snapshots in Apache ZooKeeper's format.",
        java=Java.WORD,
    )
    snapshot_trust_empty: bool = setting(
        "snapshot.trust.empty",
        kinds.FLAG,
        False,
        "Start even if there is a transaction log but no snapshot.",
        note="A missing tree is rebuilt from the log, provided the log still contains the first "
        "transaction. Remove the line afterwards.",
    )
    serialize_last_processed_zxid_enabled: bool = setting(
        "serializeLastProcessedZxid.enabled",
        kinds.FLAG,
        True,
        "Write the last zxid at the end of snapshots in Apache ZooKeeper's format.",
    )
    digest_enabled: bool = setting(
        "digest.enabled", kinds.FLAG, True, "Store a digest of the tree with each transaction."
    )
    force_sync: bool = setting(
        "forceSync",
        kinds.YES_UNLESS_NO,
        True,
        "Sync the transaction log to disk before a write is acknowledged. With no, acknowledged "
        "writes can be lost.",
    )
    fsync_warning_threshold: int = setting(
        "fsync.warningthresholdms",
        kinds.MS,
        1000,
        "Threshold at which an fsync of the transaction log is logged as slow.",
        raised_to=0,
        reloadable=True,
        java=Java.LONG,
    )
    flush_delay: int = setting(
        "flushDelay",
        kinds.MS,
        0,
        "How long a write waits for other writes to share its fsync; 0 means no wait.",
        raised_to=0,
        reloadable=True,
        java=Java.LONG,
    )
    max_write_queue_poll_time: int = setting(
        "maxWriteQueuePollTime",
        kinds.MS,
        -1,
        "If flushDelay is set, how long the log waits for another write before it syncs.",
        default_text="flushDelay / 3",
        raised_to=0,
        reloadable=True,
        java=Java.LONG,
    )
    max_batch_size: int = setting(
        "maxBatchSize",
        kinds.INT,
        1000,
        "Maximum number of transactions in one fsync; 0 means no limit.",
        raised_to=0,
        reloadable=True,
        java=Java.INT,
    )
    force_snapshot_sync: bool = setting(
        "forceSnapshotSync",
        kinds.FLAG,
        False,
        "Always send learners a full snapshot (for testing).",
    )
    datadir_autocreate: bool = setting(
        "datadir.autocreate",
        kinds.FLAG,
        True,
        "Create dataDir and dataLogDir if they are missing. If false, the server also refuses an "
        "empty directory, such as a mount point, unless `zkd init` has prepared it.",
    )
    db_autocreate: bool = setting(
        "db.autocreate",
        kinds.FLAG,
        True,
        "Start with an empty tree if there is no data. If false, a server without data starts only "
        "if dataDir contains a file named initialize, which `zkd init` creates.",
    )
    jute_maxbuffer: int = setting(
        "jute.maxbuffer",
        kinds.BYTES,
        JUTE_MAXBUFFER,
        "Maximum size of a packet from a client.",
        minimum=64,  # a connect request has 45 bytes
        note="zkd also reads it from the file; Apache ZooKeeper reads it only as a -D option.",
        below=JUTE_MAXBUFFER,
        java=Java.INT,
    )
    jute_maxbuffer_extrasize: int = setting(
        "jute.maxbuffer.extrasize",
        kinds.BYTES,
        -1,
        "Number of bytes by which a record created by a server may exceed jute.maxbuffer.",
        default_text="jute.maxbuffer",
        raised_to=1024,
        java=Java.INT,
    )
    close_session_txn_enabled: bool = setting(
        "closeSessionTxn.enabled",
        kinds.FLAG,
        True,
        "Store the deleted paths in the transaction that closes a session.",
    )


@dataclass(frozen=True, init=False, repr=False, eq=False)
class BehaviorSettings:
    """What the server does beyond limits: kinds of sessions and znodes."""

    enforce_quota: bool = setting(
        "enforceQuota", kinds.FLAG, False, "Reject writes that exceed a hard quota."
    )
    enable_eager_acl_check: bool = setting(
        "enableEagerACLCheck",
        kinds.FLAG,
        False,
        "Check ACLs on followers and observers before forwarding a write to the leader.",
    )
    local_sessions_enabled: bool = setting(
        "localSessionsEnabled",
        kinds.BOOL,
        False,
        "Keep new sessions local to the client's server, so that creating them needs no "
        "transaction. Such a session owns no ephemeral znodes, and ends when its server restarts "
        "or its client moves.",
    )
    local_sessions_upgrading_enabled: bool = setting(
        "localSessionsUpgradingEnabled",
        kinds.BOOL,
        False,
        "Upgrade a local session to a global session when it creates an ephemeral znode.",
    )
    extended_types_enabled: bool = setting(
        "extendedTypesEnabled",
        kinds.FLAG,
        False,
        "Allow TTL znodes. This limits server IDs to 254.",
        note="Existing TTL znodes keep their TTL without this key; Apache ZooKeeper deletes them.",
    )
    emulate_353_ttl_nodes: bool = setting(
        "emulate353TTLNodes",
        kinds.FLAG,
        False,
        "Read TTL znodes in the format of Apache ZooKeeper 3.5.3.",
    )
    container_check_interval: int = setting(
        "znode.container.checkIntervalMs",
        kinds.MS,
        60_000,
        "Time between checks for empty containers and expired TTL znodes.",
        minimum=1,
        below=60_000,
        java=Java.INT,
    )
    container_max_per_minute: int = setting(
        "znode.container.maxPerMinute",
        kinds.INT,
        10_000,
        "Maximum number of containers and TTL znodes deleted per minute.",
        minimum=1,
        below=10_000,
        java=Java.INT,
    )
    container_max_never_used_interval: int = setting(
        "znode.container.maxNeverUsedIntervalMs",
        kinds.MS,
        0,
        "Age at which a container that never had a child is deleted; 0 means never.",
        raised_to=0,
        java=Java.LONG,
    )
    read_only_mode_enabled: bool = setting(
        "readonlymode.enabled",
        kinds.FLAG,
        False,
        "Serve reads while the server is cut off from a quorum.",
    )
    tcp_keep_alive: bool = setting(
        "tcpKeepAlive", kinds.FLAG, False, "Use TCP keep-alive between servers."
    )
    client_tcp_keep_alive: bool = setting(
        "clientTcpKeepAlive", kinds.FLAG, False, "Use TCP keep-alive on client connections."
    )
    sessionless_cnxn_timeout: int = setting(
        "nio.sessionlessCnxnTimeout",
        kinds.MS,
        10_000,
        "Time after which a connection without a session is closed.",
        minimum=1,
        reloadable=True,
        java=Java.INT,
    )
    path_stats_enabled: bool = setting(
        "pathStats.enabled",
        kinds.FLAG,
        False,
        "Log the busiest paths periodically.",
        note="The `zkd_top_*` metrics report them regardless of this key.",
    )
    path_stats_slot_capacity: int = setting(
        "pathStats.slotCapacity",
        kinds.INT,
        60,
        "Number of time slots of path statistics to keep.",
        raised_to=1,
        java=Java.INT,
    )
    path_stats_slot_duration: int = setting(
        "pathStats.slotDuration",
        kinds.duration("s"),
        15_000,
        "Length of each time slot of path statistics.",
        minimum=1,
        java=Java.INT,
        needs="pathStats.enabled=true",
    )
    path_stats_max_depth: int = setting(
        "pathStats.maxDepth",
        kinds.INT,
        6,
        "Number of path components that path statistics distinguish.",
        raised_to=1,
        java=Java.INT,
    )
    path_stats_initial_delay: int = setting(
        "pathStats.initialDelay",
        kinds.duration("m"),
        300_000,
        "Time before the busiest paths are first logged.",
        raised_to=0,
        java=Java.LONG,
    )
    path_stats_delay: int = setting(
        "pathStats.delay",
        kinds.duration("m"),
        300_000,
        "Time between log entries with the busiest paths.",
        minimum=1,
        java=Java.LONG,
        needs="pathStats.enabled=true",
    )
    path_stats_top_path_max: int = setting(
        "pathStats.topPathMax",
        kinds.INT,
        20,
        "Number of busiest paths to report.",
        raised_to=0,
        java=Java.INT,
    )
    message_tracker_enabled: bool = setting(
        "messageTracker.Enabled",
        kinds.FLAG,
        False,
        "Keep the most recent messages between servers, and log them when a connection closes.",
        note="Also records every client request for `zkd requests` instead of a sample, at some "
        "cost in speed.",
    )
    message_tracker_buffer_size: int = setting(
        "messageTracker.BufferSize",
        kinds.INT,
        10,
        "Number of messages that the message tracker keeps.",
        minimum=1,
        java=Java.INT,
        needs="several servers",
    )
