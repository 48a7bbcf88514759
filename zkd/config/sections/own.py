"""Keys specific to zkd."""

# ruff: noqa: RUF009  (setting() gives a dataclass field; it is no mutable default)

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from zkd.base.budget import SMALL_BUDGET
from zkd.base.bus.places import TRANSPORTS, UNIX
from zkd.config import kinds
from zkd.config.key import own, pattern
from zkd.config.omission import SUBTREES

HISTORY = kinds.Retention(7 * kinds.DAY, kinds.GIB)


@dataclass(frozen=True, init=False, repr=False, eq=False)
class OwnSettings:
    """zkd's processes, memory, directories and safeguards."""

    name: str = own(
        "name",
        kinds.TEXT,
        "zkd",
        "Name of this server in process titles and logs.",
        default_text="the configuration file's name without its suffix; standalone without a file",
    )
    frontends: int = own(
        "frontends",
        kinds.INT,
        1,
        "Number of front-end processes. Limits such as maxClientCnxns, globalOutstandingLimit and "
        "cache.bytes apply to the whole server, not to each process.",
        default_text="half the cores that affinity and cgroup allow; 1 to 8, and at most one per "
        "128MB of `memory.budget`",
        minimum=1,
        maximum=64,
    )
    bus_transport: str = own(
        "bus.transport",
        kinds.choice(*TRANSPORTS),
        UNIX,
        "Transport that carries writes between the server's processes: Unix sockets (faster) or "
        "ZeroMQ.",
    )
    memory_budget: int = own(
        "memory.budget",
        kinds.BYTES,
        SMALL_BUDGET,
        "Memory for all processes of the server. The limits of all queues and buffers derive from "
        "it. The minimum is 256MB. A value above the default has no effect.",
        default_text="the memory that machine and cgroup allow",
        minimum=256 * kinds.MIB,
    )
    cache_bytes: int = own(
        "cache.bytes",
        kinds.BYTES,
        256 * kinds.MIB,
        "Total memory for the caches of all processes.",
        default_text="256MB, and at most a quarter of `memory.budget`",
        minimum=8 * kinds.MIB,
    )
    memory_shed: bool = own(
        "memory.shed",
        kinds.BOOL,
        True,
        "Empty the caches and refuse new sessions when memory use approaches the cgroup limit.",
    )
    clickhouse_extensions: bool = own(
        "clickhouse.extensions",
        kinds.BOOL,
        False,
        "Offer the additional operations of ClickHouse Keeper, while all voters have this setting.",
    )
    election_wait: int = own(
        "election.wait",
        kinds.duration("s"),
        4000,
        "How long a member that has no leader, or is much slower than the others, keeps its "
        "clients' connections. Reads continue and writes wait. With 0, a member closes them as "
        "soon as it has no leader, as Apache ZooKeeper does.",
        minimum=0,
        reloadable=True,
    )
    heartbeat_timeout: int = own(
        "heartbeat.timeout",
        kinds.duration("ms"),
        1000,
        "The shortest silence after which a member suspects its leader. The timeout grows on a "
        "slow network or a busy machine, up to syncLimit. 0 turns heartbeats off.",
        minimum=0,
    )
    observer_max_staleness: int = own(
        "observer.maxStaleness",
        kinds.duration("s"),
        0,
        "The greatest age of the data that an observer serves, at least two ticks. Until then an "
        "observer that is cut off answers the reads of sessions without ephemeral znodes. With 0, "
        "reads end after `election.wait` in a cut, and have no limit on a slow line.",
        minimum=0,
        reloadable=True,
    )
    ensemble_join: bool | None = own(
        "ensemble.join",
        kinds.BOOL,
        None,
        "With false on one voter, empty voters found an ensemble as soon as they are a quorum. "
        "With true, a voter founds no empty ensemble, even if all voters are empty.",
        note="Without the key, an ensemble is founded when every voter has said that it is empty. "
        "The key has no effect on a member with data, or on a standalone server.",
        default_text="not set",
    )
    leader_preferred: tuple[int, ...] = own(
        "leader.preferred",
        kinds.SERVER_NUMBERS,
        (),
        "IDs of the preferred leaders, in order of preference.",
        reloadable=True,
    )
    leader_preferred_after: int = own(
        "leader.preferred.after",
        kinds.duration("s"),
        kinds.MINUTE,
        "How long a preferred server must follow without lagging before leadership is transferred "
        "to it.",
        minimum=0,
        reloadable=True,
    )
    regions: Mapping[str, tuple[int, ...]] = pattern(
        "region.*",
        kinds.SERVER_NUMBERS,
        "IDs of the servers in a region, as in region.east=4,5,6. The observers of a region share "
        "one replication stream. The line may list servers that you will add later.",
        own=True,
    )
    quorum_compression: bool = own(
        "quorum.compression",
        kinds.BOOL,
        True,
        "Compress connections between servers of different regions, if both servers enable it, "
        "and large answers to other members. Small writes to a remote observer then wait up to "
        "50 ms for each other.",
    )
    quorum_early_commits: bool = own(
        "quorum.commits.early",
        kinds.BOOL,
        True,
        "Let a follower answer a write after one round trip to the leader instead of two, if the "
        "two servers form a quorum and both enable it. The write is on both disks by then. With "
        "either value, a read without sync can miss another client's write, on the leader and on "
        "observers too.",
    )
    quorum_answers: bool = own(
        "quorum.answers",
        kinds.BOOL,
        True,
        "Answer other members' questions about this server's clients, load, events and problems, "
        "for their consoles and commands. Unless the election port requires mutual TLS or SASL, "
        "anyone who reaches it can ask too.",
    )
    log_retain: int = own(
        "log.retain",
        kinds.INT,
        100_000,
        "Number of transactions that purging keeps in the transaction log, unless they exceed "
        "txnLogSizeLimitInKb (1 GB by default).",
        note="Under load, the log can hold twice as many. Purging also waits for the history "
        "and for members that are being synchronized, until the log reaches 2 GB. A small "
        "volume lowers all these limits.",
        minimum=0,
        reloadable=True,
    )
    log_values_threshold: int = own(
        "log.values.threshold",
        kinds.BYTES,
        64 * 1024,
        "Total size from which the large transactions of one batch are written to a value file "
        "beside transactions.db. This saves CPU time and disk writes, but takes a second fsync.",
        note="Transactions are large from 1 kB. Raise the threshold if fsync is slow. "
        "With 0, forceSync=no or autopurge.purgeInterval=0, no value files are written. "
        "Existing files remain until their transactions are purged.",
        minimum=0,
    )
    history_retain: kinds.Retention = own(
        "history.retain",
        kinds.retention(HISTORY),
        HISTORY,
        "Retention time and maximum size of the history in dataDir/history; off disables the "
        "history. Earlier states are rebuilt from a compressed copy of the tree, which is added "
        "about daily and after a million transactions. A copy may use a quarter of the size, by "
        "default enough for about five million small znodes. With a larger tree, the server logs "
        "history.no_tree and commands start from dataDir/snapshots.",
        reloadable=True,
        note="The history never uses more than a tenth of the disk space that the tree leaves.",
    )
    history_omit: tuple[str, ...] = own(
        "history.omit",
        SUBTREES,
        (),
        "Subtrees whose values the history and the change stream omit, for example: "
        "/secrets,/app/keys.",
        note="The log, the tree, snapshots and backups still contain the values.",
    )
    reserve_bytes: int = own(
        "reserve.bytes",
        kinds.BYTES,
        8 * kinds.MIB,
        "Disk space held in reserve. When the disk is full, the server releases it to finish the "
        "work in progress.",
        minimum=0,
    )
    flush_interval: int = own(
        "flush.interval",
        kinds.duration(),
        30_000,
        "Maximum time before a committed change is flushed to the tree database; at least 10 ms.",
        note="A flush waits 10 ms per changed znode, and at least a fifteenth of this time.",
        minimum=10,
        reloadable=True,
    )
    log_config: Path | None = own(
        "log.config",
        kinds.PATH,
        None,
        "YAML file that configures the levels and outputs of the server log.",
        default_text="none: level info and above, to stderr",
        reloadable=True,
    )
    sasl_users: Path | None = own(
        "sasl.users",
        kinds.PATH,
        None,
        "File with the DIGEST-MD5 users, both clients and other servers. Manage it with `zkd "
        "users`.",
        note="The file is reloaded when it changes.",
    )
    sasl_keytab: Path | None = own(
        "sasl.keytab", kinds.PATH, None, "Kerberos keytab of this server."
    )
    sasl_principal: str = own(
        "sasl.principal",
        kinds.TEXT,
        "",
        "Principal in sasl.keytab that clients authenticate to, such as zookeeper/HOST.",
        default_text="any principal in the keytab",
    )
    datadir_public: bool = own(
        "datadir.public",
        kinds.BOOL,
        False,
        "Accept that every local user can read dataDir and dataLogDir, as on a share with fixed "
        "file modes.",
    )
    runtime_dir: Path = own(
        "runtime.dir",
        kinds.PATH,
        Path(),
        "Private directory for the sockets between the server's processes. Without systemd, it is "
        "created in the first usable one of /dev/shm, TMPDIR, /tmp, /var/tmp and dataDir/run. "
        "Commands find it through the file dataDir/runtime.dir. To run them in a container that "
        "shares only the data volume, put this directory on that volume.",
        default_text="under RUNTIME_DIRECTORY for a systemd service, otherwise in /dev/shm",
    )
    session_key: Path = own(
        "session.key",
        kinds.PATH,
        Path(),
        "File with the secret from which all session passwords are derived, in place of the key "
        "that the servers make.",
        default_text="a key in dataDir, created automatically: session.key, or ensemble.key with "
        "server lines",
    )
    watch_limit_connection: int | None = own(
        "watch.limit.connection",
        kinds.INT,
        None,
        "Maximum number of watches per connection; 0 means no limit, not even by memory.budget.",
        default_text="what fits in a quarter of memory.budget",
        minimum=0,
        reloadable=True,
    )
    watch_limit_path: int = own(
        "watch.limit.path",
        kinds.INT,
        0,
        "Maximum number of watches per path; 0 means no limit.",
        minimum=0,
        reloadable=True,
    )
    acl_limit_entries: int = own(
        "acl.limit.entries",
        kinds.INT,
        1000,
        "Maximum number of entries in an ACL set by a client; 0 means no limit. It applies before "
        "and after auth: is expanded. The distinct ACLs of over ten entries in one multi may "
        "total ten times as many. Stored ACLs remain valid, but zkd subtree import is limited. An "
        "Apache ZooKeeper leader has no limit.",
        minimum=0,
        reloadable=True,
    )
    acl_limit_bytes: int = own(
        "acl.limit.bytes",
        kinds.BYTES,
        128 * 1024,
        "Maximum size of an ACL set by a client; 0 means no limit. An entry takes 12 bytes plus "
        "its scheme and ID.",
        minimum=0,
        reloadable=True,
    )
    default_acl_settings: Mapping[str, str] = pattern(
        "acl.default.*",
        kinds.TEXT,
        "Defines a default ACL. At and below acl.default.NAME.path, acl.default.NAME.acl replaces "
        "the open ACL in creates and in setACL. It does not affect /zookeeper or restores, and it "
        "counts toward jute.maxbuffer. With auth::cdrwa, a client without a login gets "
        "InvalidACL.",
        own=True,
        reloadable=True,
    )
    acl_trial: tuple[str, ...] = own(
        "acl.trial",
        kinds.WORDS,
        (),
        "Record the clients that the ACLs in these files of zkd apply would refuse. If several "
        "files manage a znode, the last one counts. Descendants are not checked in ClickHouse's "
        "recursive removals and filtered listings.",
        reloadable=True,
    )
    address_connections_rate: float = own(
        "address.connections.rate",
        kinds.REAL,
        0.0,
        "Maximum new connections per second from one IP address; 0 means no limit. Excess "
        "connections are refused.",
        minimum=0,
        reloadable=True,
    )
    address_requests_rate: float = own(
        "address.requests.rate",
        kinds.REAL,
        0.0,
        "Maximum requests per second from one IP address; 0 means no limit. Excess requests wait.",
        minimum=0,
        reloadable=True,
    )
    address_rate_burst: int = own(
        "address.rate.burst",
        kinds.duration(),
        5000,
        "Burst allowance of the two address rate limits: an idle address saves up at most this "
        "much time's worth of connections and requests.",
        minimum=0,
        reloadable=True,
    )
    address_rate_exempt: tuple[kinds.Network, ...] = own(
        "address.rate.exempt",
        kinds.NETWORKS,
        (),
        "Networks that are exempt from address.connections.rate and address.requests.rate.",
        reloadable=True,
    )
    four_letter_loopback_whitelist: frozenset[str] = own(
        "4lw.loopback.whitelist",
        kinds.NAMES,
        frozenset(),
        "Additional four-letter commands that are allowed from 4lw.loopback.networks.",
        default_text="unset: the read-only commands that show no path and no session ID are "
        "allowed, unless 4lw.commands.whitelist is set",
        reloadable=True,
    )
    four_letter_loopback_networks: tuple[kinds.Network, ...] = own(
        "4lw.loopback.networks",
        kinds.NETWORKS,
        (),
        "Networks to which 4lw.loopback.whitelist applies.",
        default_text="127.0.0.0/8,::1/128",
        reloadable=True,
    )
    slow_request: int = own(
        "slow.request.ms",
        kinds.MS,
        1000,
        "Threshold at which a write, or a long listing or count, is logged as slow; -1 disables "
        "this.",
        minimum=0,
        special=-1,
        reloadable=True,
    )
    watchdog_timeout: int = own(
        "watchdog.timeout",
        kinds.MS,
        20_000,
        "Time after which an unresponsive server process is killed and restarted. The storage "
        "process gets three times as long.",
        minimum=1000,
    )
    auth_timeout: int = own(
        "auth.timeout",
        kinds.MS,
        5000,
        "Time limit for an authentication plugin.",
        minimum=1,
        reloadable=True,
    )
    plugins_disabled: tuple[str, ...] = own(
        "plugins.disabled",
        kinds.NAMES,
        (),
        "Names of installed plugins that must not be loaded; * is a wildcard.",
    )
    plugin_settings: Mapping[str, str] = pattern(
        "plugin.*",
        kinds.TEXT,
        "Plugin settings, in the form plugin.KIND.NAME.KEY. See the plugin's documentation, which "
        "also says whether it can reload them.",
        own=True,
    )
    snapshot_interval: int = own(
        "snapshot.interval",
        kinds.duration("s"),
        0,
        "Time between automatic snapshots in dataDir/snapshots; 0 disables them. It counts from "
        "the latest snapshot, so combining it with the service's timer does not double the "
        "snapshots.",
        minimum=0,
        reloadable=True,
    )
    snapshot_slot: int = own(
        "snapshot.slot",
        kinds.duration("s"),
        30_000,
        "Offset between the scheduled snapshots of the members of an ensemble; with 0, all start "
        "at once. If a snapshot takes more than half of this time, set twice its duration on all "
        "members. The interval should be at least this time multiplied by the number of members.",
        minimum=0,
        reloadable=True,
    )
    snapshot_format: str = own(
        "snapshot.format",
        kinds.TEXT,
        "zkd",
        "Format of automatic snapshots: the name of a plugin, such as apache.",
        reloadable=True,
    )
    snapshot_keep_hourly: int = own(
        "snapshot.keep.hourly",
        kinds.INT,
        24,
        "Number of hourly snapshots that purging keeps: the last one of each hour that has any. "
        "With 100 MB of znodes, one snapshot takes 100 to 130 MB, and the default retention takes "
        "4 GB.",
        minimum=0,
        reloadable=True,
    )
    snapshot_keep_daily: int = own(
        "snapshot.keep.daily",
        kinds.INT,
        7,
        "Number of daily snapshots that purging keeps: the last one of each day (UTC) that has "
        "any.",
        minimum=0,
        reloadable=True,
    )
    snapshot_keep_weekly: int = own(
        "snapshot.keep.weekly",
        kinds.INT,
        4,
        "Number of weekly snapshots that purging keeps: the last one of each week that has any.",
        minimum=0,
        reloadable=True,
    )
    snapshot_keep_manual: int = own(
        "snapshot.keep.manual",
        kinds.duration("h"),
        7 * kinds.DAY,
        "How long purging keeps a snapshot that was taken manually. That includes snapshots saved "
        "over HTTP or before a live restore. `zkd purge --remove NAME` removes one earlier.",
        minimum=0,
        reloadable=True,
    )
    snapshot_keep_share: float = own(
        "snapshot.keep.share",
        kinds.REAL,
        0.2,
        "Maximum fraction of the volume, without the tree, that snapshots may use.",
        minimum=0,
        maximum=1,
        reloadable=True,
        note="Above this limit, purging first removes the snapshots that are closest in time to "
        "others, relative to their age. Manual snapshots and the newest "
        "autopurge.snapRetainCount snapshots are not removed for space.",
    )
    trusted_proxies: tuple[kinds.Network, ...] = own(
        "trusted.proxies",
        kinds.NETWORKS,
        (),
        "Networks of proxies whose X-Forwarded-For header the admin server trusts.",
        reloadable=True,
    )


@dataclass(frozen=True, init=False, repr=False, eq=False)
class TraceSettings:
    """How many requests are traced, and where their spans go."""

    trace_rate: float = own(
        "trace.rate",
        kinds.REAL,
        0.0,
        "Maximum number of requests traced per second, at most 1000. If it is above 0, slow writes "
        "and slow long listings are traced in addition.",
        minimum=0,
        maximum=1000,
        reloadable=True,
    )
    trace_exporter: str = own(
        "trace.exporter", kinds.TEXT, "otlp", "Name of the plugin that exports spans."
    )
    trace_id_prefix: int = own(
        "trace.id.prefix",
        kinds.INT,
        1,
        "Upper half of a write's trace ID; the lower half is the zxid. Use a different number for "
        "each ensemble.",
        minimum=1,
    )


@dataclass(frozen=True, init=False, repr=False, eq=False)
class TenantSettings:
    """Limits for applications that share a server."""

    tenant_settings: Mapping[str, str] = pattern(
        "tenant.*",
        kinds.TEXT,
        "Defines a tenant. tenant.NAME.paths and tenant.NAME.identities select its subtrees and "
        "clients. tenant.NAME.requests (per second), .znodes, .bytes, .metadata and .watches set "
        "its limits. NAME may contain letters, digits, - and _. An unset or zero limit only "
        "measures usage.",
        own=True,
        reloadable=True,
    )
