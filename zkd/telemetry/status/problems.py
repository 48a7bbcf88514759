"""The rules that detect the problems of one server. Pure.

They use the readings of zkd/ops/local/symptoms.py. Four-letter commands give fewer readings, and a
rule whose reading is missing reports nothing. zkd/ops/ensemble/verdict.py joins the members'
problems for all views and for the alerts. The limits on rates and events are the same as in the
rules of conf/ that look at a longer time.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from math import inf
from typing import TYPE_CHECKING, Any, Final

from zkd.base.attempts import Attempts
from zkd.base.errors import NO_REASON, Reason
from zkd.base.escape import visible
from zkd.base.releases import UPGRADE_NEXT
from zkd.base.units import duration, size
from zkd.plugins.states import rows_in
from zkd.telemetry.status.contacts import contacts_in
from zkd.telemetry.status.reasons import LATE, LEADER_ONLY, OWN_FAILURES, STALE, STEPS, Complaint

if TYPE_CHECKING:
    from zkd.telemetry.status.events import TimelineEvent

CRITICAL: Final = "critical"
WARNING: Final = "warning"
OF_SERVICE: Final = frozenset(("no_answer", "no_leader", "not_serving", "writes_wait", "disk_full"))
"""The problems that say why a server takes no clients or no writes."""
INODES_LOW: Final = 32
"""A start, a snapshot and a member's synchronization each create several files."""
DISK_LOW_BYTES: Final = 1 << 30
FREE_SHARE: Final = 0.05
ROOM_SHARE: Final = 0.1
"""Less than DISK_LOW_BYTES is enough while the free space and the tree's room exceed these shares
of the volume."""
DISK_FULL_SOON_S: Final = 4 * 3600
TREND_AFTER_S: Final = 900
"""Before this uptime, the use of the disk shows the effects of the start, and no trend."""
CERTIFICATE_S: Final = 14 * 86400
BACKUP_OLD_S: Final = 26 * 3600
FILES_SHARE: Final = 0.8
LIMIT_SHARE: Final = 0.9
"""The share of the memory limit, a tenant's limit or a quota above which there is a warning. Open
files are critical above this share."""
SEQUENCE_HIGH: Final = 0.8 * (2**31 - 1)
BACKLOG_TXNS: Final = 5_000_000

RATE_LIMITS: Final = (
    ("write_p95_ms", 50, "writes_slow", "Writes are slow: their 95th percentile is {:,.0f} ms.",
     "Check where the slow requests spend their time.", "slow-writes"),
    ("fsync_p99_ms", 100, "disk_slow", "The disk is slow: an fsync takes up to {:,.0f} ms.",
     "Put the transaction log on a dedicated disk.", "slow-writes"),
    ("watch_events_per_s", 10_000, "watch_storm", "{:,.0f} watch events are sent per second.",
     "Find the most watched paths in the top lists.", "watches"),
)  # fmt: skip
"""The key in `Symptoms.rates`, its limit, and the problem's code, text, action and runbook."""
EVENT_LIMITS: Final = (
    ("election.finished", 3600, 3, "leader_flaps", "There were {} elections in the last hour.",
     "Check the event timeline for the reasons.", "leader-flapping"),
    ("session.expired", 300, 300, "sessions_expire", "{} sessions expired in the last 5 minutes.",
     "Check the clients for pauses, and the event timeline for stalls.", "session-expiry"),
    ("process.died", 900, 0, "process_died", "Processes that died in the last 15 minutes: {}.",
     "Check the server log for the reason, and the kernel log for OOM kills.", "out-of-memory"),
)  # fmt: skip
"""An event of the timeline, a period in seconds, the events allowed in it, and the problem."""
_LATENT: Final = {
    "port_unreachable": "Open that port in the firewalls, and check that no other program has it. "
    "Otherwise the next election can fail.",
    "name_lost": "Restore the name in DNS or the hosts file before a server restarts.",
}
"""The remedies for the faults that a member finds at a voter."""
_LEADERLESS: Final = ("looking", "read-only")
_PAGES: Final = {
    "tree_damaged": "repair.md",
    "data_put_aside": "repair.md",
    "diverged": "repair.md",
    "task_failing": "diagnosis.md",
    "plugin_not_running": "diagnosis.md",
    "keeper_stored": "applications/clickhouse.md",
    "files_exposed": "security.md",
    "unlisted_server": "sasl.md",
    "release_too_old": "operations.md",
    "clock_skew": "ensembles.md",
    "settings_differ": "ensembles.md",
    "port_unreachable": "ensembles.md",
    "name_lost": "ensembles.md",
    "sequence_ceiling": "metrics.md",
    "tenant_near_limit": "limits.md",
    "quota_near_limit": "limits.md",
}
"""The manual's page for problems that have no runbook."""


@dataclass(frozen=True, slots=True)
class Problem:
    """A condition that needs an operator. `runbook` is a name in docs/runbooks."""

    severity: str
    code: str
    text: str
    action: str
    runbook: str | None
    member: int | None = None
    """The member that it is about. A rule sets this only for another member than the reporter."""
    since_ms: int | None = None
    """The Unix time at which an outage began, if it is known."""
    reason_code: str | None = None
    """The code that the server gives for this problem in `srvr`, if any."""
    reporter: int | None = None
    """The member that has found the problem by itself. Only the verdict sets this."""

    def as_reason(self) -> Reason:
        """Return the problem with its most specific code."""
        return Reason(self.reason_code or self.code, str(self))

    def __str__(self) -> str:
        return f"{self.text} {self.action}"

    @property
    def page(self) -> str:
        """The path of the page in docs/ that helps."""
        return _PAGES.get(self.code) or f"runbooks/{self.runbook or 'README'}.md"

    def as_object(self) -> dict[str, Any]:
        """Return the problem as `zkd top --json` and the console's overview list it."""
        return asdict(self) | {"page": self.page}


@dataclass(frozen=True, slots=True)
class Symptoms:
    """What was read of one server. A field that keeps its default was not read."""

    answers: bool = True
    serving: bool = True
    role: str = ""
    leader_id: int | None = None
    disk_full: bool = False
    reason: Reason = NO_REASON
    """Why the server does not answer, does not serve, or makes writes wait."""
    kept: int = 0
    """The clients that still read old data while the server has no leader."""
    uptime_ms: float | None = None
    silent: Sequence[str] = ()
    """The names of the processes that did not answer."""
    complaints: Sequence[Complaint] = ()
    """The problems that the server itself states in `srvr`."""
    metrics: Mapping[str, Any] = field(default_factory=dict)
    """A merged dump of the metrics, or the numbers of `mntr` by their names without `zk_`."""
    rates: Mapping[str, float | None] = field(default_factory=dict)
    """The present rates and percentiles that RATE_LIMITS names."""
    events: Sequence[TimelineEvent] = ()
    time_ms: int = 0
    """The Unix time of the reading, from which the ages of `events` are counted."""
    backups: Attempts = field(default_factory=Attempts)
    """The failed backups, for a reader of dataDir only: the error can quote a command."""
    shows_paths: bool = False
    """The reader has access to dataDir, so a problem may name a znode that ACLs hide."""
    exposed_remedy: str = "see zkd doctor files CONFIG"
    """The command that closes exposed files, if the server's directories are known."""


def problems(symptoms: Symptoms) -> list[Problem]:
    """Return all problems that the symptoms show, the critical ones first."""
    rules = (_of_service, _of_data, _of_logins, _of_resources, _of_backups, _of_audit,
             _of_plugins, _of_tasks, _of_limits, _of_load)  # fmt: skip
    found = [problem for rule in rules for problem in rule(symptoms)]
    return sorted(found, key=lambda problem: problem.severity != CRITICAL)


def _of_reason(seen: Symptoms) -> Iterator[Problem]:
    """Yield the problem of a server that takes no clients or no writes, unless that is intended."""
    if seen.reason.code == LEADER_ONLY.code:
        return
    because = f": {seen.reason.text}." if seen.reason.text else "."
    if not seen.answers:
        action = "Start it, and check its log if it stops again."
        text = f"This server is not responding{because}"
        yield Problem(CRITICAL, "no_answer", text, action, "does-not-start")
    elif seen.role in _LEADERLESS and seen.reason.code not in OWN_FAILURES:
        action = "Start a majority of the voting servers, and check the network between them."
        since_ms = contacts_in(seen.events, seen.time_ms).leaderless_since_ms
        text = _outage(seen, because)
        yield Problem(CRITICAL, "no_leader", text, action, "quorum-loss", None, since_ms)
    elif seen.reason.code == STALE.code:
        text = f"This server refuses all clients{because}"
        action = "Check the bandwidth of the line to the leader, or raise `observer.maxStaleness`."
        yield Problem(CRITICAL, "not_serving", text, action, None)
    elif seen.reason.code == LATE.code:
        text = f"This server has sent its clients to the other members{because}"
        action = "Check its disk, its network and its CPU."
        yield Problem(CRITICAL, "not_serving", text, action, "slow-writes")
    elif not seen.serving and seen.reason.code and seen.reason.code not in STEPS:
        text = f"This server cannot serve clients{because}"
        yield Problem(CRITICAL, "not_serving", text, "Correct the cause.", "does-not-start")
    elif not seen.serving:
        text = f"This server is not serving clients yet{because}"
        action = "Wait while it loads or copies the data."
        yield Problem(CRITICAL, "not_serving", text, action, "slow-start")
    elif seen.reason.text and not seen.disk_full:
        yield Problem(
            CRITICAL, "writes_wait", f"Writes are blocked{because}", "Check the log.", "slow-writes"
        )


def _of_service(seen: Symptoms) -> Iterator[Problem]:
    for problem in _of_reason(seen):
        yield replace(problem, reason_code=seen.reason.code or None)
    if seen.disk_full:
        text = "The disk of this server is full, and writes are refused."
        yield Problem(CRITICAL, "disk_full", text, "Free up disk space.", "disk-full")
    if seen.silent:
        text = f"{', '.join(seen.silent)} did not respond in time."
        action = "Check this machine's load, memory and disk. The server restarts a hung process."
        yield Problem(CRITICAL, "process_silent", text, action, "slow-writes")
    if seen.metrics.get("zkd_standing_aside"):
        text = "This server was too slow as the leader, and is no candidate for up to ten minutes."
        action = (
            "Check its disk, its network and its CPU; see `leader.stood_aside` in its log. After a "
            "repair, `zkd leader move` can make it the leader again."
        )
        yield Problem(WARNING, "standing_aside", text, action, "slow-writes")
    for code, complaint, member in seen.complaints:
        sentence = complaint[:1].upper() + complaint[1:]
        if code == "tree_full":
            text = f"{sentence}, so adding data fails."
            yield Problem(
                CRITICAL, "tree_full", text, "Delete znodes, or add disk space.", "disk-full"
            )
        elif code == "unlisted_server":
            action = "Add that server, or stop it. TLS or SASL between servers keeps strangers out."
            yield Problem(WARNING, "unlisted_server", f"{sentence}.", action, None)
        elif code in _LATENT:
            yield Problem(WARNING, code, f"{sentence}.", _LATENT[code], None, member)
        elif code == "release_too_old":
            yield Problem(WARNING, "release_too_old", f"{sentence}.", UPGRADE_NEXT, None)
        else:
            text = f"The server reports that {complaint}."
            yield Problem(
                WARNING, "complaint", text, "Correct the cause.", None, reason_code=code or None
            )


def _outage(seen: Symptoms, because: str) -> str:
    """Say what the clients of a server without a leader get."""
    if seen.role == "read-only":
        service = "serves only reads, to clients that allow read-only mode"
    elif seen.kept:
        service = "refuses new clients; connected clients can only read old data"
    else:
        service = "serves no clients"
    return f"This server has no leader and {service}{because}"


def _of_data(seen: Symptoms) -> Iterator[Problem]:
    if count := seen.metrics.get("zkd_tree_damage_total"):
        text = f"Damaged data was encountered in {count:.0f} reads of the tree."
        action = "Run `zkd check`, and follow docs/repair.md."
        yield Problem(CRITICAL, "tree_damaged", text, action, None)
    if seen.metrics.get("zkd_rescued_trees"):
        text = "Committed data was moved aside before the leader's data replaced it."
        action = "Inspect dataDir/rescued-*, and follow docs/repair.md."
        yield Problem(CRITICAL, "data_put_aside", text, action, None)
    if _count(seen, "member.diverged", 3600):
        text = "In the last hour the tree of this server differed from the ensemble's."
        action = "Run `zkd doctor digest`, and follow docs/repair.md."
        yield Problem(CRITICAL, "diverged", text, action, None)
    if seen.metrics.get("zkd_keeper_stored"):
        text = "The tree has a znode /keeper, from which ClickHouse infers the server's operations."
        action = "If it was copied from ClickHouse Keeper, run `zkd shell deleteall /keeper`."
        yield Problem(WARNING, "keeper_stored", text, action, None)
    if any(by_label(seen.metrics, "zkd_exposed_files").values()):
        text = (
            "The permissions are wrong: any user on the machine can read or write the server's "
            "files."
        )
        yield Problem(WARNING, "files_exposed", text, f"To fix it: {seen.exposed_remedy}", None)


def _is_low(free: float, total: float | None, room: float) -> bool:
    is_enough = total and free > FREE_SHARE * total and room > ROOM_SHARE * total
    return free < DISK_LOW_BYTES and not is_enough


def _of_logins(seen: Symptoms) -> Iterator[Problem]:
    reasons = sorted(by_label(seen.metrics, "zkd_provider_troubles"))  # `mntr` has no sentences
    for scheme, failing in by_label(seen.metrics, "zkd_auth_trouble").items():
        if failing:
            said = next((one for one in reasons if one.startswith(f"{scheme}: ")), scheme)
            text = f"Logins fail or are at risk with the scheme {said.rstrip('.')}."
            action = "Run `zkd config check --connect`, and check the log."
            yield Problem(WARNING, "login_trouble", text, action, "logins-fail")


def _of_resources(seen: Symptoms) -> Iterator[Problem]:
    def least(name: str) -> float:
        return min(by_label(seen.metrics, name).values(), default=inf)

    metrics = seen.metrics
    totals, room = (
        by_label(seen.metrics, "zkd_disk_total_bytes"),
        metrics.get("zkd_tree_room_bytes", inf),
    )
    least_total = min(totals.values(), default=None)
    if low := [
        free
        for directory, free in by_label(seen.metrics, "zkd_disk_free_bytes").items()
        if _is_low(free, totals.get(directory, least_total), room)
    ]:
        text = f"This server has only {size(min(low))} of free disk space."
        yield Problem(WARNING, "disk_low", text, "Free up space on its disk.", "disk-full")
    if (limit := least("zkd_disk_limit_bytes")) < inf:
        text = f"The disk has refused writes beyond {size(limit)}, although it shows free space."
        action = "Raise the quota of the server's user or directory."
        yield Problem(WARNING, "disk_limited", text, action, "disk-full")
    if least("zkd_disk_free_inodes") < INODES_LOW:
        text = "The disk has almost no free inodes, so this server may fail to create files."
        action = "Delete other programs' files; `df -i` shows the inodes."
        yield Problem(WARNING, "inodes_exhausted", text, action, "disk-full")
    has_trend = (seen.uptime_ms or metrics.get("uptime", inf)) >= TREND_AFTER_S * 1000
    if has_trend and (left_s := least("zkd_disk_full_seconds")) < DISK_FULL_SOON_S:
        text = f"At the recent rate, the disk will be full in {left_s / 60:.0f} minutes."
        yield Problem(WARNING, "disk_full_soon", text, "Find out what is filling it.", "disk-full")
    if (left_s := least("zkd_certificate_expiry_seconds")) < CERTIFICATE_S:
        when = "has expired" if left_s <= 0 else f"expires in {duration(left_s * 1000)}"
        severity = CRITICAL if left_s <= 0 else WARNING
        action = "Renew it; `zkd tls check` shows the file."
        yield Problem(severity, "certificate", f"A certificate {when}.", action, "clients-refused")
    if any(by_label(seen.metrics, "zkd_revocation_problems").values()):
        text = "A revocation list is missing or due for renewal, or names a stored certificate."
        action = "Run `zkd tls check`, which names the CA and the file."
        yield Problem(WARNING, "revocation", text, action, "clients-refused")
    used, limit = (metrics.get(f"{which}_file_descriptor_count", 0) for which in ("open", "max"))
    if used > FILES_SHARE * limit > 0:
        text = f"{used:.0f} of {limit:.0f} file descriptors are in use."
        severity = CRITICAL if used > LIMIT_SHARE * limit else WARNING
        action = "Raise the limit on open files."
        yield Problem(severity, "files_low", text, action, "clients-refused")
    used, limit = (metrics.get(f"zkd_memory_{which}_bytes", 0) for which in ("used", "limit"))
    if used > LIMIT_SHARE * limit > 0:
        text = f"This server is using {used / limit:.0%} of its memory limit."
        action = "Raise the limit, or lower `cache.bytes`."
        yield Problem(WARNING, "memory_low", text, action, "out-of-memory")


def _of_backups(seen: Symptoms) -> Iterator[Problem]:
    action = "Run `zkd backup`, and check its error message."
    if seen.metrics.get("zkd_backup_failed"):
        text = seen.backups.after("The last backup failed")
        yield Problem(WARNING, "backup_failed", f"{text}.", action, "backup-fails")
    if (age_s := seen.metrics.get("zkd_backup_age_seconds", 0)) > BACKUP_OLD_S:
        text = f"The last successful backup is {age_s / 3600:.0f} hours old."
        yield Problem(WARNING, "backup_old", text, action, "backup-fails")
    if seen.metrics.get("zkd_backup_removal_failed"):
        text = "The backup cannot remove old files, so its destination keeps growing."
        action = "Read `removal_error` in dataDir/backup/last-backup.json."
        yield Problem(WARNING, "backup_not_purged", text, action, "backup-fails")
    if seen.metrics.get("zkd_backup_verify_failed"):
        text = "The last verification of the backup failed."
        action = "Run `zkd backup verify`, and check its error message."
        yield Problem(WARNING, "backup_damaged", text, action, "backup-fails")


def _of_audit(seen: Symptoms) -> Iterator[Problem]:
    action = "Check the log, and the sink's disk or receiver."
    for sink, frontends in by_label(seen.metrics, "zkd_audit_stalled").items():
        if frontends:
            text = f"The audit log makes no progress (sink: {sink})."
            yield Problem(WARNING, "audit_stalled", text, action, "audit-log")
    for sink, count in by_label(seen.metrics, "zkd_audit_dropped_total").items():
        if count:
            text = f"The audit sink {sink} has lost {count:,.0f} events since startup."
            yield Problem(WARNING, "audit_dropped", text, action, "audit-log")


def _of_plugins(seen: Symptoms) -> Iterator[Problem]:
    action = "Run `zkd plugins` on its host. Repair the plugin, or list it in `plugins.disabled`."
    for row in rows_in(seen.metrics):
        if row.is_problem:
            reason = f": {row.reason}" if seen.shows_paths else ""  # a plugin's error may be secret
            text = visible(f"The plugin {row.plugin} is not running{reason}.")
            yield Problem(WARNING, "plugin_not_running", text, action, None)


def _of_tasks(seen: Symptoms) -> Iterator[Problem]:
    for sentence in sorted(by_label(seen.metrics, "zkd_failing_tasks")):
        action = "Correct the cause; the server keeps trying."
        yield Problem(WARNING, "task_failing", f"{sentence}.", action, None)


def _of_limits(seen: Symptoms) -> Iterator[Problem]:
    if (backlog := seen.metrics.get("zkd_log_backlog_txns", 0)) > BACKLOG_TXNS:
        text = (
            f"{backlog:,.0f} transactions have not been flushed to the tree database: the next "
            "start will be slow."
        )
        yield Problem(WARNING, "backlog", text, "Check the disk that holds dataDir.", "slow-start")
    if max(by_label(seen.metrics, "zkd_sequence_highest").values(), default=0) > SEQUENCE_HIGH:
        text = "A znode's sequence numbers will soon turn negative."  # ACLs may hide its path
        action = (
            "Create the znodes under another parent; the log event `sequence.ceiling` shows the "
            "path."
        )
        yield Problem(WARNING, "sequence_ceiling", text, action, None)
    for what in ("znodes", "bytes", "watches"):
        usage = by_label(seen.metrics, f"zkd_tenant_{what}")
        for tenant, limit in by_label(seen.metrics, f"zkd_tenant_{what}_limit").items():
            if (used := usage.get(tenant, 0)) > LIMIT_SHARE * limit > 0:
                text = f"The tenant {tenant} uses {used:,.0f} of its {limit:,.0f} {what}."
                action = f"Raise `tenant.{tenant}.{what}`, or reduce the application's usage."
                yield Problem(WARNING, "tenant_near_limit", text, action, None)
    used_quotas = by_label(seen.metrics, "zkd_quota_used_percent").items()
    percent, name = max(((share, name) for name, share in used_quotas), default=(0.0, ""))
    if percent > 100 * LIMIT_SHARE:
        subtree = f"A subtree of /{name}" if seen.shows_paths else "A subtree"
        text = f"{subtree} uses {percent:,.0f}% of its hard quota."
        action = (
            "Find it with `zkd shell ls -R /zookeeper/quota` and `zkd shell listquota`. Raise the "
            "quota with `zkd shell setquota`, or reduce the application's usage."
        )
        yield Problem(WARNING, "quota_near_limit", text, action, None)


def _of_load(seen: Symptoms) -> Iterator[Problem]:
    if count := seen.metrics.get("connection_rejected"):
        text = (
            f"{count:.0f} connections refused by maxClientCnxns, maxCnxns or memory.budget since "
            "startup."
        )
        action = "Find the client, or raise the limit."
        yield Problem(WARNING, "connections_refused", text, action, "clients-refused")
    if count := seen.metrics.get("throttled_ops"):
        text = f"{count:.0f} requests refused since startup because they had waited too long."
        yield Problem(WARNING, "requests_throttled", text, "Find the busy clients.", "slow-writes")
    for name, limit, code, text, action, runbook in RATE_LIMITS:
        if (value := seen.rates.get(name) or 0) > limit:
            yield Problem(WARNING, code, text.format(value), action, runbook)
    for event, within_s, most, code, text, action, runbook in EVENT_LIMITS:
        if (count := _count(seen, event, within_s)) > most:
            yield Problem(WARNING, code, text.format(count), action, runbook)


def _count(seen: Symptoms, event: str, within_s: int) -> int:
    """Count the events of one name in the last seconds."""
    since_ms = seen.time_ms - within_s * 1000
    return sum(
        entry.count
        for entry in seen.events
        if entry.event == event and entry.until_ms >= since_ms and not _is_routine(entry)
    )


def _is_routine(entry: TimelineEvent) -> bool:
    """Whether a member has taken a role without a sign that a leader has failed. An observer also
    loses its role when the member that feeds it restarts."""
    return entry.event == "election.finished" and (
        entry.fields.get("after") in ("start", "handover")
        or entry.fields.get("role") == "observing"
    )


def by_label(metrics: Mapping[str, Any], name: str) -> Mapping[str, float]:
    """Return the values of a labelled metric. `mntr` puts the label before the metric's name."""
    if isinstance(found := metrics.get(name), Mapping):
        return found
    flat = metrics.items()
    return {key.removesuffix(f"_{name}"): value for key, value in flat if key.endswith(name)}
