"""Keys of four-letter commands, the admin server, metrics and audit."""

# ruff: noqa: RUF009  (setting() gives a dataclass field; it is no mutable default)

from __future__ import annotations

from dataclasses import dataclass

from zkd.config.key import Java, KeyAction, group, own, setting
from zkd.config.kinds import ADDRESS, BOOL, FLAG, INT, MS, NAMES, TEXT, UNLESS_FALSE, WORDS, choice
from zkd.config.roles import MEMBERS, RoleMember
from zkd.config.sections.security import StoreSettings

_METRICS = "org.apache.zookeeper.metrics."
DEFAULT_METRICS_PROVIDER = _METRICS + "impl.DefaultMetricsProvider"


@dataclass(frozen=True)
class MetricsTlsSettings(StoreSettings):
    """TLS of the port for metrics."""

    need_client_auth: bool = setting(
        "need.client.auth", FLAG, True, "Require a certificate from scrapers."
    )
    want_client_auth: bool = setting(
        "want.client.auth", FLAG, True, "Request a certificate from scrapers."
    )


@dataclass(frozen=True, init=False, repr=False, eq=False)
class AdminSettings:
    """What an operator sees."""

    four_letter_whitelist: frozenset[str] = setting(
        "4lw.commands.whitelist",
        WORDS,
        frozenset({"srvr", "info"}),
        "Four-letter commands that any client may send; * allows all. Setting this key, even to "
        "the commands that are allowed anyway, empties the default 4lw.loopback.whitelist.",
        default_text="unset: srvr and info are allowed, and isro with readonlymode.enabled",
        reloadable=True,
    )
    admin_enable_server: bool = setting(
        "admin.enableServer", UNLESS_FALSE, True, "Run the HTTP admin server."
    )
    admin_server_address: str = setting(
        "admin.serverAddress",
        ADDRESS,
        "127.0.0.1",
        "Address on which the admin server listens.",
        apache="0.0.0.0",
    )
    admin_server_port: int = setting(
        "admin.serverPort",
        INT,
        8080,
        "Port of the admin server.",
        minimum=0,
        maximum=65535,
        java=Java.INT,
        needs="admin.enableServer=true",
    )
    admin_idle_timeout: int = setting(
        "admin.idleTimeout",
        MS,
        30_000,
        "Time after which an idle HTTP connection is closed; 0 means no limit.",
        raised_to=0,
        java=Java.INT,
    )
    admin_command_url: str = setting(
        "admin.commandURL", TEXT, "/commands", "URL path prefix of the admin commands."
    )
    admin_port_unification: bool = setting(
        "admin.portUnification", FLAG, False, "Accept both HTTP and HTTPS on the admin port."
    )
    admin_force_https: bool = setting(
        "admin.forceHttps", FLAG, False, "Accept only HTTPS on the admin port."
    )
    admin_need_client_auth: bool = setting(
        "admin.needClientAuth", FLAG, False, "Require a client certificate on the admin port."
    )
    admin_rate_limiter_interval: int = setting(
        "admin.rateLimiterIntervalInMS",
        MS,
        300_000,
        "Minimum time between two restores over HTTP. For snapshots, the minimum is one thousandth "
        "of this value.",
        raised_to=0,
        reloadable=True,
        java=Java.USE,
        needs="admin.enableServer=true",
    )
    admin_snapshot_enabled: bool = setting(
        "admin.snapshot.enabled",
        FLAG,
        True,
        "Allow snapshots over HTTP.",
        reloadable=True,
    )
    admin_restore_enabled: bool = setting(
        "admin.restore.enabled",
        FLAG,
        True,
        "Allow restores over HTTP.",
        reloadable=True,
    )
    admin_reading_auth: bool = own(
        "admin.reading.auth",
        BOOL,
        False,
        "Require authentication for all commands, the console and the change stream. Commands also "
        "require READ permission on /, or a role. An ip or digest identity is accepted only if the "
        "ACL of / or the role lists it.",
        reloadable=True,
    )
    admin_hosts: tuple[str, ...] = own(
        "admin.hosts",
        NAMES,
        (),
        "Additional host names by which browsers and scripts may reach the admin server; * is a "
        "wildcard. IP addresses, this machine's names and the names in this file are always "
        "accepted.",
        reloadable=True,
    )
    admin_weak_schemes: tuple[str, ...] | None = own(
        "admin.weak.schemes",
        NAMES,
        None,
        "Schemes of the Authorization header that do not prove an identity. Their users get "
        "access only through an ACL entry that lists them, not through world:anyone. The value "
        "none trusts every login. On a server that requires SASL, ip,digest is weaker than the "
        "default, because it admits callers who have only a certificate.",
        default_text="the schemes that the client port does not accept, plus ip,digest with "
        "admin.reading.auth",
        reloadable=True,
    )
    role_monitor: tuple[RoleMember, ...] = own(
        "role.monitor",
        MEMBERS,
        (),
        "Users and groups, as SCHEME:ID, who may read states, metrics, settings and sessions on "
        "the admin port, and the history of the znodes that they may read.",
        reloadable=True,
    )
    role_backup: tuple[RoleMember, ...] = own(
        "role.backup",
        MEMBERS,
        (),
        "As role.monitor; they may also take and download snapshots, which contain every znode.",
        reloadable=True,
    )
    role_admin: tuple[RoleMember, ...] = own(
        "role.admin",
        MEMBERS,
        (),
        "As role.backup; they may also restore, reset statistics, set the trace mask, and close "
        "connections and sessions.",
        reloadable=True,
    )
    roles_required: bool = own(
        "roles.required",
        BOOL,
        False,
        "Allow what a role allows only to its members and the superuser, whatever the ACL of / "
        "grants. Four-letter commands that show more than numbers then require 4lw.operators.",
        reloadable=True,
    )
    four_letter_operators: tuple[str, ...] = own(
        "4lw.operators",
        WORDS,
        (),
        "With roles.required, the common names of the certificates that may send every whitelisted "
        "four-letter command; * is a wildcard, and alone needs no certificate.",
        reloadable=True,
    )
    console_enabled: bool = own(
        "console.enabled",
        BOOL,
        True,
        "Serve the console and its JSON API on the admin port.",
        reloadable=True,
    )
    console_write: bool = own(
        "console.write",
        BOOL,
        False,
        "Let signed-in console users change znodes and close sessions, subject to ACLs.",
        reloadable=True,
    )
    console_restore_znodes: int = own(
        "console.restore.znodes",
        INT,
        50_000,
        "The largest subtree that the console restores, then or now.",
        minimum=1,
        reloadable=True,
    )
    console_login_timeout: int = own(
        "console.login.timeout",
        MS,
        8 * 3_600_000,
        "How long a console sign-in remains valid.",
        minimum=1,
        reloadable=True,
    )
    metrics_provider: str = setting(
        "metricsProvider.className",
        choice(
            "default",
            "prometheus",
            "none",
            aliases={
                DEFAULT_METRICS_PROVIDER.lower(): "default",
                (_METRICS + "impl.NullMetricsProvider").lower(): "none",
                (_METRICS + "prometheus.PrometheusMetricsProvider").lower(): "prometheus",
            },
        ),
        "default",
        "Metrics exporter to run in addition to the admin server.",
        action=KeyAction.MAP,
        note="Apache ZooKeeper's class names are recognized. Other classes are rejected: see "
        "metrics.exporters.",
    )
    metrics_exporters: tuple[str, ...] = own(
        "metrics.exporters", NAMES, (), "Names of plugins that export metrics."
    )
    metrics_sampling: bool = own(
        "metrics.sampling",
        BOOL,
        True,
        "Sample requests to measure read latency and to find the busiest paths, sessions and "
        "users.",
    )
    metrics_top_public: bool = own(
        "metrics.top.public",
        BOOL,
        False,
        "Show the busiest paths, sessions and users (zkd_top_*) to every client of the metrics "
        "port. If clients must authenticate, also show namespaces and tenants on that port and in "
        "mntr.",
    )
    metrics_scrapers: tuple[str, ...] = own(
        "metrics.scrapers",
        WORDS,
        (),
        "Common names of the certificates that may see the names of znodes, users and tenants on "
        "the metrics port. Needed if clients must authenticate and that port trusts a CA that "
        "also signs client certificates. If it is not set, every trusted certificate sees the "
        "names if the two ports share no CA, and none does otherwise.",
        default_text="",
    )
    metrics_counter_names: str = own(
        "metrics.counter.names",
        choice("3.9", "3.10", "both"),
        "3.9",
        "Prometheus names of Apache ZooKeeper's counters: as in 3.9 (commit_count), as in 3.10 "
        "(commit_count_total), or both.",
    )
    metrics_http_host: str = setting(
        "metricsProvider.httpHost", ADDRESS, "0.0.0.0", "Address on which the metrics port listens."
    )
    metrics_http_port: int = setting(
        "metricsProvider.httpPort",
        INT,
        -1,
        "HTTP port for metrics; -1 disables it.",
        default_text="7000 with the Prometheus provider, otherwise -1",
        minimum=0,
        special=-1,
        maximum=65535,
        java=Java.USE,
        needs="the Prometheus provider",
    )
    metrics_https_port: int = setting(
        "metricsProvider.httpsPort",
        INT,
        -1,
        "HTTPS port for metrics; -1 disables it. It may be the same as httpPort.",
        minimum=0,
        special=-1,
        maximum=65535,
        java=Java.USE,
        needs="the Prometheus provider",
    )
    metrics_tls: MetricsTlsSettings = group(
        MetricsTlsSettings,
        "metricsProvider.ssl.",
        "TLS of the metrics port",
        "metricsProvider.httpsPort",
    )
    audit_enable: bool = setting(
        "audit.enable", FLAG, False, "Record every change and its user in the audit log."
    )
    audit_impl_class: str = setting(
        "audit.impl.class",
        TEXT,
        "org.apache.zookeeper.audit.Slf4jAuditLogger",
        "Class that writes the audit log.",
        action=KeyAction.MAP,
        note="The default class selects zkd's audit log, and plugin:NAME selects an audit plugin. "
        "Other classes are rejected.",
    )
    audit_sinks: tuple[str, ...] = own(
        "audit.sinks",
        NAMES,
        (),
        "Names of the plugins that write the audit log, such as log,json. plugin.audit.log.file "
        "and plugin.audit.json.file name the files, and plugin.audit.syslog.tag replaces the tag "
        "zkd-audit. On a small volume, the files rotate earlier.",
        default_text="the sink selected by audit.impl.class",
    )
    audit_denied: bool = own(
        "audit.denied", BOOL, True, "Also audit reads denied by an ACL, and failed authentication."
    )
    audit_reads: bool = own("audit.reads", BOOL, False, "Audit every read. This slows down reads.")
    pause_monitor: bool = setting(
        "jvm.pause.monitor",
        BOOL,
        False,
        "Log pauses of the server.",
        note="Pauses of the event loops are always measured; this key only controls logging.",
    )
    pause_info_threshold: int = setting(
        "jvm.pause.info-threshold.ms",
        MS,
        1000,
        "Minimum pause that is logged at level info.",
        raised_to=0,
        note="Applies to the event loops.",
    )
    pause_warn_threshold: int = setting(
        "jvm.pause.warn-threshold.ms",
        MS,
        10_000,
        "Minimum pause that is logged as a warning.",
        raised_to=0,
        note="Applies to the event loops.",
    )
