"""Keys of ensembles: members, election, synchronisation, SASL between servers."""

# ruff: noqa: RUF009  (setting() gives a dataclass field; it is no mutable default)

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from zkd.config.key import Java, KeyAction, setting
from zkd.config.kinds import BOOL, BYTES, FLAG, INT, MIB, MS, OPTIONAL_PATH, PATH, TEXT, choice


@dataclass(frozen=True, init=False, repr=False, eq=False)
class QuorumSettings:
    """How servers find, follow and trust each other. Limits in ticks say so."""

    init_limit: int = setting(
        "initLimit",
        INT,
        0,
        "Number of ticks within which a follower must connect to the leader and synchronise.",
        default_text="none; required in an ensemble",
        minimum=1,
        needs="several servers",
    )
    sync_limit: int = setting(
        "syncLimit",
        INT,
        0,
        "Number of ticks by which a follower may lag behind its leader.",
        default_text="none; required in an ensemble",
        minimum=1,
        needs="several servers",
    )
    connect_to_learner_master_limit: int = setting(
        "connectToLearnerMasterLimit",
        INT,
        0,
        "Number of ticks within which a learner must connect to the leader after an election.",
        default_text="initLimit",
        raised_to=0,
    )
    peer_type: str = setting(
        "peerType",
        choice("participant", "observer"),
        "participant",
        "Whether this server votes. The server's own server.N line takes precedence.",
    )
    dynamic_config_file: Path | None = setting(
        "dynamicConfigFile", PATH, None, "File with the server, group and weight lines."
    )
    standalone_enabled: bool = setting(
        "standaloneEnabled",
        BOOL,
        True,
        "Run a single voter as a standalone server. If false, it runs as an ensemble of one.",
    )
    reconfig_enabled: bool = setting(
        "reconfigEnabled",
        BOOL,
        False,
        "Allow dynamic reconfiguration with `reconfig`.",
        note="Only the superuser may reconfigure, unless you change the ACL of /zookeeper/config.",
    )
    oracle_path: Path | None = setting(
        "oraclePath",
        OPTIONAL_PATH,
        None,
        "File that decides which server of a two-server ensemble may continue alone.",
    )
    election_alg: int = setting(
        "electionAlg",
        INT,
        3,
        "Election algorithm; only 3 is supported.",
        minimum=3,
        maximum=3,
    )
    election_port_bind_retry: int = setting(
        "electionPortBindRetry",
        INT,
        3,
        "Number of attempts to bind the election port; 0 means no limit.",
        minimum=0,
        below=3,
        java=Java.INT,
    )
    cnx_timeout: int = setting(
        "cnxTimeout",
        MS,
        5000,
        "Timeout for opening an election connection to another server; 0 means the system's "
        "timeout.",
        minimum=0,
        java=Java.USE,
        needs="several servers",
    )
    quorum_cnxn_timeout: int = setting(
        "quorumCnxnTimeoutMs",
        MS,
        -1,
        "Read timeout of an election connection.",
        default_text="-1 (syncLimit ticks)",
        minimum=1,
        special=-1,
        below=-1,
        java=Java.INT,
    )
    quorum_listen_on_all_ips: bool = setting(
        "quorumListenOnAllIPs",
        BOOL,
        False,
        "Listen on all addresses on the quorum and election ports.",
    )
    multi_address_enabled: bool = setting(
        "multiAddress.enabled", BOOL, False, "Allow multiple addresses for each server."
    )
    multi_address_reachability_check_timeout: int = setting(
        "multiAddress.reachabilityCheckTimeoutMs",
        MS,
        1000,
        "Time without a response after which a server's next address is used.",
        minimum=1,
        note="A new connection tries the next address as soon as one address does not respond "
        "immediately.",
        needs="multiAddress.enabled=true",
    )
    multi_address_reachability_check_enabled: bool = setting(
        "multiAddress.reachabilityCheckEnabled",
        BOOL,
        True,
        "Check that the address in use still responds.",
        note="If false, the next address is used only after syncLimit.",
    )
    observer_master_port: int = setting(
        "observerMasterPort",
        INT,
        0,
        "Port on which followers serve observers.",
        default_text="none",
        maximum=65535,
        needs="several servers",
    )
    observer_master_size_limit: int = setting(
        "observerMaster.sizeLimit",
        BYTES,
        32 * MIB,
        "Maximum number of bytes that a follower queues in memory for each of its observers.",
        minimum=1,
        note="A slow observer gets its transactions from the log, and those do not count.",
        java=Java.INT,
        below=32 * MIB,
    )
    sync_enabled: bool = setting(
        "syncEnabled",
        BOOL,
        True,
        "Make observers sync their transaction log to disk.",
        note="If false, the log is still written, but after a power failure an observer may need a "
        "snapshot from the leader, or `zkd restore`.",
        aliases=("observer.syncEnabled",),
    )
    observer_reconnect_delay: int = setting(
        "observer.reconnectDelayMs",
        MS,
        0,
        "Upper bound of the random delay after an observer has tried every observer master.",
        raised_to=0,
        java=Java.LONG,
    )
    observer_election_delay: int = setting(
        "observer.election.DelayMs",
        MS,
        200,
        "Maximum time that an observer waits before it looks for a new leader.",
        raised_to=0,
        java=Java.LONG,
    )
    fastleader_min_notification_interval: int = setting(
        "fastleader.minNotificationInterval",
        MS,
        200,
        "Initial time to wait for votes in an election.",
        raised_to=1,
        java=Java.INT,
    )
    fastleader_max_notification_interval: int = setting(
        "fastleader.maxNotificationInterval",
        MS,
        60_000,
        "Maximum time to wait for votes in an election. An observer waits at most four times the "
        "minimum.",
        raised_to=1,
        java=Java.INT,
    )
    leader_max_time_to_wait_for_epoch: int = setting(
        "leader.maxTimeToWaitForEpoch",
        MS,
        -1,
        "How long a new leader waits for followers to agree on the epoch. By default it gives up "
        "after at most one tick if a zkd voter has begun another election.",
        default_text="-1 (initLimit ticks)",
        minimum=0,
        special=-1,
        below=-1,
        java=Java.INT,
    )
    leader_max_concurrent_snap_syncs: int = setting(
        "leader.maxConcurrentSnapSyncs",
        INT,
        10,
        "Maximum number of learners that receive a snapshot at the same time.",
        aliases=("maxConcurrentSnapSyncs",),
        minimum=1,
        java=Java.INT,
        needs="several servers",
    )
    leader_max_concurrent_diff_syncs: int = setting(
        "leader.maxConcurrentDiffSyncs",
        INT,
        100,
        "Maximum number of learners that catch up from the log at the same time.",
        aliases=("maxConcurrentDiffSyncs",),
        minimum=1,
        java=Java.INT,
        needs="several servers",
    )
    leader_connect_delay_during_retry: int = setting(
        "leaderConnectDelayDuringRetryMs",
        MS,
        100,
        "Delay between attempts to connect to the leader.",
        raised_to=0,
        java=Java.INT,
    )
    leader_nodelay: bool = setting(
        "leader.nodelay", FLAG, True, "Set TCP_NODELAY on the leader's connections to learners."
    )
    follower_nodelay: bool = setting(
        "follower.nodelay", FLAG, True, "Set TCP_NODELAY on a learner's connection to the leader."
    )
    quorum_auth_enable_sasl: bool = setting(
        "quorum.auth.enableSasl", BOOL, False, "Enable SASL authentication between servers."
    )
    quorum_auth_learner_require_sasl: bool = setting(
        "quorum.auth.learnerRequireSasl",
        BOOL,
        False,
        "Authenticate with SASL when connecting to other servers.",
    )
    quorum_auth_server_require_sasl: bool = setting(
        "quorum.auth.serverRequireSasl",
        BOOL,
        False,
        "Require SASL authentication from servers that connect to this server.",
    )
    quorum_auth_learner_sasl_login_context: str = setting(
        "quorum.auth.learner.saslLoginContext",
        TEXT,
        "QuorumLearner",
        "Section of the JAAS file for outgoing connections to other servers.",
    )
    quorum_auth_server_sasl_login_context: str = setting(
        "quorum.auth.server.saslLoginContext",
        TEXT,
        "QuorumServer",
        "Section of the JAAS file for incoming connections from other servers.",
    )
    quorum_auth_kerberos_service_principal: str = setting(
        "quorum.auth.kerberos.servicePrincipal",
        TEXT,
        "zkquorum/localhost",
        "Kerberos principal of the servers. _HOST is replaced with each server's host name.",
    )
    kerberos_canonicalize_host_names: bool = setting(
        "kerberos.canonicalizeHostNames",
        FLAG,
        False,
        "Canonicalize the host names of the server lines before using them in principals.",
    )
    ssl_quorum: bool = setting("sslQuorum", BOOL, False, "Use TLS between servers.")
    port_unification: bool = setting(
        "portUnification",
        BOOL,
        False,
        "Accept both TLS and plaintext connections from other servers on the same port.",
    )
    ssl_quorum_reload_cert_files: bool = setting(
        "sslQuorumReloadCertFiles",
        BOOL,
        False,
        "Reload key stores and trust stores when they change.",
        action=KeyAction.IGNORE,
        note="Changed files are always reloaded.",
    )
