"""What is wrong with a server and its ensemble, with the action and the runbook for each. Pure.

The thresholds are those of the alerts in conf/, over shorter times.
"""

from __future__ import annotations

import statistics
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from zkd.status.answers import Gathered
from zkd.status.health import LAG_MAX

CRITICAL: Final = "critical"
WARNING: Final = "warning"
DISK_LOW_BYTES: Final = 1 << 30
DISK_FULL_SOON_S: Final = 4 * 3600
CERTIFICATE_S: Final = 14 * 86400
BACKUP_OLD_S: Final = 26 * 3600
FILES_SHARE: Final = 0.8
LIMIT_SHARE: Final = 0.9
"""Of the memory limit, and of a tenant's limits."""
SEQUENCE_HIGH: Final = 0.8 * (2**31 - 1)
BACKLOG_TXNS: Final = 5_000_000
DIVERGED_WITHIN_S: Final = 3600
SAMPLES_MIN: Final = 3
"""A latency or a rate is a problem only if it was measured in so many samples."""

SAMPLE_LIMITS: Final = (
    ("write_p95_ms", 50, "writes_slow", "Writes are slow: their 95th percentile is {:,.0f} ms.",
     "Look at the hops of the slow requests.", "slow-writes"),
    ("fsync_p99_ms", 100, "disk_slow", "The disk is slow: a sync takes up to {:,.0f} ms.",
     "Give the log a disk that nothing else writes to.", "slow-writes"),
    ("watch_events_per_s", 10_000, "watch_storm", "{:,.0f} watch events are sent each second.",
     "Find the most watched paths in the top lists.", "watches"),
)  # fmt: skip
"""Field of a sample, its limit, and code, text, action and runbook of the problem."""
EVENT_LIMITS: Final = (
    ("election.finished", 3600, 3, "leader_flaps", "There were {} elections in the last hour.",
     "Read their reasons on the timeline.", "leader-flapping"),
    ("session.expired", 300, 300, "sessions_expire", "{} sessions expired in the last 5 minutes.",
     "Look for pauses of the clients, and for stalls on the timeline.", "session-expiry"),
    ("process.died", 900, 0, "process_died", "Processes that died in the last 15 minutes: {}.",
     "Look for the reason in the log, and for kills in the kernel's log.", "out-of-memory"),
)  # fmt: skip
"""Event of the timeline, seconds, the most events in them, and the problem as above."""


@dataclass(frozen=True, slots=True)
class Problem:
    """One entry of `problems` in the overview. `runbook` is a name in docs/runbooks."""

    severity: str
    code: str
    text: str
    action: str
    runbook: str | None
    member: int | None = None


def problems(
    state: Gathered,
    members: Sequence[Mapping[str, Any]],
    metrics: Mapping[str, Any],
    samples: Sequence[Mapping[str, Any]],
    events: Sequence[tuple[str, float, int]],
) -> list[Problem]:
    """All problems, the critical ones first. `members`: as the overview has them. `samples`: of
    the last minute. `events`: name, age in seconds and count of each event of the timeline."""
    found = [*_of_server(state), *_of_members(members), *_of_metrics(metrics), *_of_limits(metrics)]
    if any(name == "member.diverged" and age_s <= DIVERGED_WITHIN_S for name, age_s, _ in events):
        text = "In the last hour the tree of this server differed from the ensemble's."
        action = "Run `zkd doctor digest`, and follow docs/recovery.md."
        found.append(Problem(CRITICAL, "diverged", text, action, None))
    for field, limit, code, text, action, runbook in SAMPLE_LIMITS:
        values = [one[field] for one in samples if one[field] is not None]
        if len(values) >= SAMPLES_MIN and (value := statistics.median(values)) > limit:
            found.append(Problem(WARNING, code, text.format(value), action, runbook))
    for event, within_s, most, code, text, action, runbook in EVENT_LIMITS:
        count = sum(times for name, age_s, times in events if name == event and age_s <= within_s)
        if count > most:
            found.append(Problem(WARNING, code, text.format(count), action, runbook))
    return sorted(found, key=lambda problem: problem.severity != CRITICAL)


def _of_server(state: Gathered) -> Iterator[Problem]:
    peer = state.peer
    if peer is not None and peer["mode"] in ("looking", "read-only"):
        text = "This server has no leader, so its clients cannot write."
        action = "Start a majority of the voting servers, and check the network between them."
        yield Problem(CRITICAL, "no_leader", text, action, "quorum-loss")
    elif peer is not None and not peer["serving"]:
        text = "This server does not serve clients yet."
        action = "Wait while it loads or copies the data; the log shows the progress."
        yield Problem(CRITICAL, "not_serving", text, action, "slow-start")
    if state.storage is not None and state.storage["full"]:
        text = "The disk of this server is full, and writes are refused."
        yield Problem(CRITICAL, "disk_full", text, "Free space on the disk.", "disk-full")
    if state.missing:
        text = f"No answer within a second from: {', '.join(state.missing)}."
        action = "Check the load and the memory of this machine, and read the log."
        yield Problem(CRITICAL, "process_silent", text, action, "out-of-memory")


def _of_members(members: Sequence[Mapping[str, Any]]) -> Iterator[Problem]:
    voters = [one for one in members if one["voter"]]
    absent = sum(one["serving"] is False for one in voters)
    if absent and len(voters) - absent == len(voters) // 2 + 1:
        text = "The ensemble stops if one more voting server fails."
        action = "Bring the missing servers back before you restart any other."
        yield Problem(CRITICAL, "quorum_at_risk", text, action, "quorum-loss")
    has_leader = any(one["role"] == "leader" for one in members)
    for one in members:
        name = "This server" if one["self"] else f"Server {one['id']}"
        found = []
        if one["role"] == "down":
            action = "Start it, or replace its machine."
            found.append(("member_down", f"{name} does not answer.", action, "machine-replaced"))
        elif one["serving"] is False and has_leader and not one["self"]:
            action = "Read its log: it may still be copying the leader's data."
            found.append(("member_not_serving", f"{name} serves no clients.", action, "slow-start"))
        if (one["lag"] or 0) > LAG_MAX:
            text = f"{name} is {one['lag']:,} transactions behind the leader."
            found.append(("member_lags", text, "Check its disk and its network.", "slow-writes"))
        if (free := one["disk_free_bytes"]) is not None and free < DISK_LOW_BYTES:
            text = f"{name} has only {free >> 20} MiB of free disk space."
            found.append(("disk_low", text, "Free space on its disk.", "disk-full"))
        yield from (Problem(WARNING, *fields, one["id"]) for fields in found)


def _of_metrics(metrics: Mapping[str, Any]) -> Iterator[Problem]:
    def least(name: str) -> float:
        return float(min(metrics.get(name, {}).values(), default=float("inf")))

    if metrics.get("zkd_tree_damage_total"):
        text = "This server has read damaged data from its tree."
        action = "Run `zkd check`, and follow docs/recovery.md."
        yield Problem(CRITICAL, "tree_damaged", text, action, None)
    if metrics.get("zkd_rescued_trees"):
        text = "The leader's data have replaced committed data of this server, which are put aside."
        action = "Look at dataDir/rescued-*, and follow docs/recovery.md."
        yield Problem(CRITICAL, "data_put_aside", text, action, None)
    if (left_s := least("zkd_disk_full_seconds")) < DISK_FULL_SOON_S:
        text = f"At the rate of the last hour the disk is full in {left_s / 60:.0f} minutes."
        yield Problem(WARNING, "disk_full_soon", text, "Find out what fills it.", "disk-full")
    if (left_s := least("zkd_certificate_expiry_seconds")) < CERTIFICATE_S:
        when = "has expired" if left_s <= 0 else f"expires in {left_s / 3600:.0f} hours"
        severity = CRITICAL if left_s <= 0 else WARNING
        action = "Renew it; `zkd doctor` names the file."
        yield Problem(severity, "certificate", f"A certificate {when}.", action, "clients-refused")
    files = metrics.get("open_file_descriptor_count", 0)
    if files > FILES_SHARE * metrics.get("max_file_descriptor_count", float("inf")) > 0:
        text = f"{files:,} files and connections are open, which is close to the limit."
        action = "Raise the limit of open files."
        yield Problem(WARNING, "files_low", text, action, "clients-refused")
    action = "Run `zkd backup`, and read its error."
    if metrics.get("zkd_backup_failed"):
        yield Problem(WARNING, "backup_failed", "The last backup failed.", action, "backup-fails")
    elif (age_s := metrics.get("zkd_backup_age_seconds", 0)) > BACKUP_OLD_S:
        text = f"The last good backup is {age_s / 3600:.0f} hours old."
        yield Problem(WARNING, "backup_old", text, action, "backup-fails")
    if metrics.get("zkd_backup_verify_failed"):
        text = "The last verification of the backup failed."
        action = "Run `zkd backup verify`, and read its error."
        yield Problem(WARNING, "backup_damaged", text, action, "backup-fails")


def _of_limits(metrics: Mapping[str, Any]) -> Iterator[Problem]:
    used, limit = metrics.get("zkd_memory_used_bytes", 0), metrics.get("zkd_memory_limit_bytes")
    if limit and used > LIMIT_SHARE * limit:
        text = f"This server uses {used / limit:.0%} of its memory limit."
        action = "Raise the limit, or lower `cache.bytes`."
        yield Problem(WARNING, "memory_low", text, action, "out-of-memory")
    if (backlog := metrics.get("zkd_log_backlog_txns", 0)) > BACKLOG_TXNS:
        text = f"{backlog:,} transactions are not in the tree's file: the next start will be slow."
        yield Problem(WARNING, "backlog", text, "Check the disk of dataDir.", "slow-start")
    if max(metrics.get("zkd_sequence_highest", {}).values(), default=0) > SEQUENCE_HIGH:
        text = "The sequential names below a znode will soon be negative."  # ACLs may hide its path
        action = "Create them below another parent; `sequence.ceiling` in the log has the path."
        yield Problem(WARNING, "sequence_ceiling", text, action, None)
    for what in ("znodes", "bytes", "watches"):
        for tenant, limit in metrics.get(f"zkd_tenant_{what}_limit", {}).items():
            used = metrics.get(f"zkd_tenant_{what}", {}).get(tenant, 0)
            if limit and used > LIMIT_SHARE * limit:
                text = f"The tenant {tenant} uses {used:,} of its {limit:,} {what}."
                action = f"Raise `tenant.{tenant}.{what}`, or have the application use less."
                yield Problem(WARNING, "tenant_near_limit", text, action, None)
