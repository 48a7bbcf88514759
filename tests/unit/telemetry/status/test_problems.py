"""The rules of problems, and their agreement with the alerts in conf/."""

from __future__ import annotations

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from zkd.base.errors import Reason
from zkd.ops.local.symptoms import read_symptoms
from zkd.telemetry.metrics.render import monitor
from zkd.telemetry.status import problems as rules
from zkd.telemetry.status.answers import Gathered
from zkd.telemetry.status.events import TimelineEvent
from zkd.telemetry.status.problems import Symptoms, problems
from zkd.telemetry.status.reasons import DISK_FULL, LATE, LEADER_ONLY, STALE, Complaint

ROOT = Path(__file__).parents[4]
RATES = {code: limit for _, limit, code, *_ in rules.RATE_LIMITS}
EVENTS = {code: (within_s, most) for _, within_s, most, code, *_ in rules.EVENT_LIMITS}


def codes(symptoms: Symptoms) -> list[str]:
    found = problems(symptoms)
    assert all((ROOT / "docs" / one.page).is_file() for one in found)
    return [one.code for one in found]


def event(name: str, age_s: int, count: int = 1, **fields: str) -> TimelineEvent:
    return TimelineEvent(0, "", "", "", fields, event=name, count=count, until_ms=-1000 * age_s)


def near_limits(share: float) -> dict[str, object]:
    return {
        "zkd_exposed_files": {"read": 1} if share > 0.9 else {},
        "zkd_disk_free_bytes": {"/a": (1 << 30) * 0.9 / share, "/b": 1 << 40},
        "open_file_descriptor_count": 900 * share,
        "max_file_descriptor_count": 1000,
        "zkd_memory_used_bytes": 1000 * share,
        "zkd_memory_limit_bytes": 1000,
        "zkd_backup_age_seconds": 100_000 * share,
        "zkd_log_backlog_txns": 6_000_000 * share,
        "zkd_sequence_highest": {"/locks": 2_000_000_000 * share},
        "zkd_tenant_bytes": {"shop": 100 * share, "free": 500},
        "zkd_tenant_bytes_limit": {"shop": 100, "uncounted": 5},
        "zkd_quota_used_percent": {"app": 100 * share},
    }


def test_a_rule_without_its_reading_says_nothing() -> None:
    unread = read_symptoms(Gathered([], None, None, []), {}, [], None)
    assert codes(Symptoms()) == codes(unread) == []
    assert (
        codes(Symptoms(metrics={"open_file_descriptor_count": 9, "zkd_memory_used_bytes": 9})) == []
    )


@pytest.mark.parametrize(
    ("role", "after", "expected"),
    [
        ("following", "election", ["leader_flaps"]),
        ("leading", "election", ["leader_flaps"]),
        ("leading", "handover", []),
        ("following", "start", []),
        ("observing", "election", []),
    ],
)
def test_only_lost_leaders_count_as_elections(role: str, after: str, expected: list[str]) -> None:
    finished = event("election.finished", 10, 4, role=role, after=after)
    assert codes(Symptoms(events=[finished])) == expected


def test_problems_come_worst_first() -> None:
    state = Gathered([{"reload_refused": True}], None, {"full": True}, ["peer"])
    symptoms = replace(
        read_symptoms(state, {}, [], None),
        time_ms=0,
        metrics={"zkd_backup_failed": 1, "zkd_certificate_expiry_seconds": {"a": 3600}},
        rates={"write_p95_ms": 80, "fsync_p99_ms": None, "watch_events_per_s": 20_000},
        events=[
            event("election.finished", 10, 4), event("process.died", 5000),
            event("member.diverged", 60),
        ],
    )  # fmt: skip
    assert codes(symptoms) == [
        "disk_full", "process_silent", "diverged", "complaint", "certificate", "backup_failed",
        "writes_slow", "watch_storm", "leader_flaps",
    ]  # fmt: skip
    assert codes(Symptoms(events=[event("member.diverged", 4000)])) == []


@pytest.mark.parametrize(
    ("fields", "code"),
    [
        ({"answers": False, "serving": False}, "no_answer"),
        ({"role": "looking", "serving": False}, "no_leader"),
        ({"role": "read-only"}, "no_leader"),
        ({"serving": False}, "not_serving"),
        ({"reason": Reason("storage_starting", "why")}, "writes_wait"),
        ({"reason": STALE._replace(text="why")}, "not_serving"),
        ({"reason": LATE, "serving": False}, "not_serving"),
        ({"reason": DISK_FULL, "disk_full": True}, "disk_full"),
        ({"complaints": [Complaint("tree_full", "why")]}, "tree_full"),
        ({"complaints": [Complaint("reload_refused", "why")]}, "complaint"),
    ],
)
def test_a_server_that_takes_no_writes_has_one_problem(fields: dict, code: str) -> None:
    assert codes(Symptoms(**fields)) == [code]


@pytest.mark.parametrize("code", ["port_unreachable", "name_lost"])
def test_a_latent_fault_is_about_the_member_that_has_it(code: str) -> None:
    (problem,) = problems(Symptoms(complaints=[Complaint(code, "it is at ZK:2888", 12)]))
    assert (problem.code, problem.member) == (code, 12)
    assert "ZK:2888" in problem.text


@pytest.mark.parametrize(
    ("fields", "facts"),
    [
        ({}, "leader"),
        ({"reason": Reason("disk_stalled", "WHY")}, "leader WHY"),
        ({"kept": 2}, "leader old"),
        ({"role": "read-only", "serving": True}, "leader read-only"),
    ],
)
def test_an_outage_says_what_clients_get(fields: dict, facts: str) -> None:
    own = {"role": "looking", "serving": False} | fields
    ended = TimelineEvent(7000, "", "", "", {}, event="role.ended")
    [found] = problems(Symptoms(**own, events=[ended], time_ms=9000))
    possible = ("leader", "WHY", "old", "read-only")
    assert [fact for fact in possible if fact in found.text] == facts.split()
    assert (found.code, found.since_ms) == ("no_leader", 7000)


def test_a_server_that_has_just_started_predicts_no_full_disk() -> None:
    metrics = {"zkd_disk_full_seconds": {"/a": 600}}
    assert codes(Symptoms(metrics=metrics, uptime_ms=120_000)) == []
    assert codes(Symptoms(metrics=metrics | {"uptime": 120_000})) == []
    assert codes(Symptoms(metrics=metrics, uptime_ms=3_600_000)) == ["disk_full_soon"]


@pytest.mark.parametrize(
    ("name", "code"),
    [("zkd_audit_stalled", "audit_stalled"), ("zkd_audit_dropped_total", "audit_dropped")],
)
def test_an_audit_sink_that_stalls_or_loses_events_is_named(name: str, code: str) -> None:
    metrics = {name: {"log": 0, "syslog": 1}}
    [found] = problems(Symptoms(metrics=metrics))
    assert (found.code, "syslog" in found.text) == (code, True)
    assert problems(Symptoms(metrics=monitor(metrics))) == [found]


def test_a_dump_and_mntr_show_the_same_limits() -> None:
    assert codes(Symptoms(metrics=near_limits(0.8))) == []
    dump = Symptoms(metrics=near_limits(0.95))
    assert codes(dump) == [
        "files_exposed", "disk_low", "files_low", "memory_low", "backup_old", "backlog",
        "sequence_ceiling", "tenant_near_limit", "quota_near_limit",
    ]  # fmt: skip
    assert problems(Symptoms(metrics=monitor(near_limits(0.95)))) == problems(dump)


@pytest.mark.parametrize(
    ("alert", "condition"),
    [
        ("ZkdDiskFullSoon", f"< {rules.DISK_FULL_SOON_S / 3600:g} * 3600"),
        ("ZkdTenantNearLimit", f"> {rules.LIMIT_SHARE})"),
        ("ZkdDiskSlow", f"> {RATES['disk_slow'] / 1000}"),
        ("ZkdWatchStorm", f"> {RATES['watch_storm']}"),
        ("ZkdLeaderFlaps", "[{:g}h])) > {}.5".format(
            EVENTS["leader_flaps"][0] / 3600, EVENTS["leader_flaps"][1])),
        ("ZkdSessionsExpire", "[{:g}m])) > {:g}".format(
            EVENTS["sessions_expire"][0] / 60,
            EVENTS["sessions_expire"][1] / EVENTS["sessions_expire"][0])),
    ],
)  # fmt: skip
def test_the_thresholds_are_the_same_as_in_the_alerts(alert: str, condition: str) -> None:
    groups = yaml.safe_load((ROOT / "conf" / "alerts.yaml").read_text())["groups"]
    (rule,) = (one for group in groups for one in group["rules"] if one.get("alert") == alert)
    assert rule["expr"].endswith(condition)


def test_writes_are_slow_when_they_miss_their_objective() -> None:
    bucket = f'zkd_write_latency_seconds_bucket{{le="{RATES["writes_slow"] / 1000}"}}'
    assert bucket in (ROOT / "conf" / "objectives.yaml").read_text()


def test_the_console_loads_no_client_for_the_rules() -> None:
    code = "import sys, zkd.server.admin.console.ensemble_routes; print(*sys.modules)"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    loaded = done.stdout.split()
    assert "zkd.telemetry.status.problems" in loaded
    clients = ("click", "rich", "kazoo", "zkd.ops.client.session", "zkd.ops.client.server_status")
    assert [one for one in loaded if one.startswith(clients)] == []


def test_a_stale_observer_is_not_taken_for_one_that_starts() -> None:
    for serving in (True, False):  # by its peer process, and by `srvr`
        [found] = problems(Symptoms(serving=serving, reason=STALE))
        assert (found.code, found.runbook) == ("not_serving", None)


@pytest.mark.parametrize(
    ("free", "total", "room", "is_low"),
    [(165, 200, 110, False), (80, 200, 15, True), (900, 100_000, 50_000, True)],
)
def test_a_small_volume_is_judged_by_its_size(
    free: int, total: int, room: int, is_low: bool
) -> None:
    metrics = {
        "zkd_disk_free_bytes": {"/a": free << 20},
        "zkd_disk_total_bytes": {"/a": total << 20},
        "zkd_tree_room_bytes": room << 20,
    }
    for form in (metrics, monitor(metrics)):
        assert codes(Symptoms(metrics=form)) == ["disk_low"] * is_low


@pytest.mark.parametrize("role", ["looking", "follower"])
def test_a_problem_has_the_code_of_the_servers_reason(role: str) -> None:
    reason, refused = Reason("join_failed", "WHY"), Complaint("reload_refused", "")
    found = problems(Symptoms(serving=False, role=role, reason=reason, complaints=[refused]))
    assert [problem.code for problem in found] == ["not_serving", "complaint"]
    assert [problem.as_reason().code for problem in found] == ["join_failed", "reload_refused"]


def test_a_leader_that_takes_no_clients_on_purpose_has_no_problem() -> None:
    assert codes(Symptoms(serving=False, role="leader", reason=LEADER_ONLY)) == []
