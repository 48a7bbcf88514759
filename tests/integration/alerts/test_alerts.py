"""The rules in conf/, by `promtool test rules`: each alert fires for its fault and for no other.

The suite `operation` does the same with real servers (tests/integration/alerts).
"""

from __future__ import annotations

import graphlib
import re
import subprocess
import tomllib
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.harness import monitoring
from tests.harness.monitoring import CONF, RULE_FILES
from tests.integration.alerts.faults import FAULTS
from zkd.server.admin.standing import METRIC
from zkd.telemetry.metrics.table import SECONDS, TABLE
from zkd.telemetry.status.problems import OF_SERVICE

ROOT = CONF.parent
ALERTS = monitoring.alerts()
Series = dict[str, str]
"""Values by series, two a minute, in promtool's notation. `N` is the number of further values."""
STEPS = 60


def histogram(name: str, bound: str, slow: int, total: int = 1000) -> Series:
    """Of `total` events in each step `slow` take longer than the bound."""
    return {
        f'{name}_bucket{{le="{bound}"}}': f"0+{total - slow}xN",
        f'{name}_bucket{{le="10.0"}}': f"0+{total}xN",
        f'{name}_bucket{{le="+Inf"}}': f"0+{total}xN",
        f"{name}_count": f"0+{total}xN",
    }


def pair(series: str, fires: str, quiet: str, **others: str) -> tuple[Series, Series]:
    return {series: fires, **others}, {series: quiet, **others}


def problem(code: str, fires: str = "1xN", quiet: str = "1x9 0xN") -> tuple[Series, Series]:
    """A problem of server 1, as that server and another one export it."""
    labels = f'code="{code}",member="1",severity="warning"'
    names = (
        f'zkd_problem{{{labels},own="true"}}',
        f'zkd_problem{{{labels},own="false",instance="b"}}',
    )
    return dict.fromkeys(names, fires), dict.fromkeys(names, quiet)


def histograms(name: str, bound: str, fires: int, quiet: int) -> tuple[Series, Series]:
    return histogram(name, bound, fires), histogram(name, bound, quiet)


WRITES = "zkd_write_latency_seconds"
SERVES = {'zkd_accepting_writes{instance="b"}': "1xN"}
"""A second member."""
FOUR, THREE = "1x40 2x2 3x2 4x2 5xN", "1x40 2x2 3x2 4xN"

CASES: dict[str, tuple[Series, Series]] = {
    "ZkdQuorumLost": pair("zkd_accepting_writes", "1x58 0xN", "1x59 0", up="1xN"),
    "ZkdNoLeader": problem("no_leader", "0x57 1xN", "1x59 0"),
    "ZkdMemberDown": pair("up", "1x54 0xN", "1x57 0xN", **SERVES),
    "ZkdLeaderFlaps": pair(
        "zkd_failovers_total", FOUR, THREE, leader_unavailable_time_count="0+1xN"
    ),
    "ZkdFollowerLags": problem("member_lags"),
    "ZkdMemberSlow": problem("member_disk_slow", quiet="0x57 1xN"),
    "ZkdProblem": problem("clock_skew", quiet="0x40 1xN"),
    "ZkdRestarted": pair('zkd_process_starts_total{process="peer"}', "1x50 2xN", "1x30 2xN"),
    "ZkdProcessesRestart": (
        {'zkd_process_starts_total{process="peer"}': "1x32 2 3 4 5xN"},
        {f'zkd_process_starts_total{{process="{n}"}}': "1x32 2 3 4xN" for n in range(8)},
    ),
    "ZkdProcessHangs": problem("process_silent", "0x56 1xN", "0x58 1xN"),
    "ZkdOutOfMemory": pair("zkd_oom_kills_total", "0x50 1xN", "1xN"),
    "ZkdMemoryLow": problem("memory_low"),
    "ZkdMemoryPressure": (
        {'zkd_pressure_full_seconds_total{resource="memory"}': "0+4xN"},
        {'zkd_pressure_full_seconds_total{resource="io"}': "0+4xN"},
    ),
    "ZkdTenantRefused": pair('zkd_tenant_watches_refused_total{tenant="t"}', "0+1xN", "0x48 9xN"),
    "ZkdTenantNearLimit": pair("zkd_tenant_bytes", "91xN", "89xN", zkd_tenant_bytes_limit="100xN"),
    "ZkdTenantThrottled": pair('zkd_tenant_waits_total{tenant="t"}', "0+31xN", "0+29xN"),
    "ZkdOpenFilesLow": problem("files_low"),
    "ZkdWritesSlow": histograms(WRITES, "0.5", 11, 9),
    "ZkdDiskSlow": histograms("zkd_fsync_seconds", "0.1", 11, 9),
    "ZkdRequestsQueue": pair("outstanding_requests", "501xN", "0x50 1000xN"),
    "ZkdSyncsPending": pair("pending_syncs", "11xN", "10xN"),
    "ZkdSessionsExpire": pair('zkd_sessions_expired_total{reason="timeout"}', "0+31xN", "0+29xN"),
    "ZkdReconnectFlood": pair("connection_request_count", "0+1600xN", "0x48 30000xN"),
    "ZkdConnectionsRefused": pair("connection_rejected_total", "0+1xN", "0x48 500xN"),
    "ZkdManyConnections": pair("num_alive_connections", "10001xN", "10000xN"),
    "ZkdManyEphemerals": pair("ephemerals_count", "100001xN", "100000xN"),
    "ZkdManyWatches": pair("watch_count", "500001xN", "500000xN"),
    "ZkdWatchStorm": pair("zkd_watch_events_total", "0+310000xN", "0+290000xN"),
    "ZkdSequenceCeiling": problem("sequence_ceiling"),
    "ZkdDiskFull": pair("zkd_disk_free_bytes", "2e9x59 9e6", "2e9x59 2e7"),
    "ZkdDiskFullSoon": pair("zkd_disk_full_seconds", "14000xN", "15000xN"),
    "ZkdDiskLow": problem("disk_low"),
    "ZkdStartWillBeSlow": problem("backlog"),
    "ZkdTreeDamaged": pair("zkd_tree_damage_total", "0x50 1xN", "1xN"),
    "ZkdDiverged": pair("zkd_divergences_total", "0x9 1xN", "1xN"),
    "ZkdDataPutAside": problem("data_put_aside"),
    "ZkdHistoryShort": pair("zkd_history_shortfall_seconds", "60xN", "0x54 60xN"),
    "ZkdHistoryFails": pair("zkd_history_errors_total", "0+6xN", "0x48 1xN"),
    "ZkdLoginTrouble": problem("login_trouble"),
    "ZkdPluginNotRunning": problem("plugin_not_running"),
    "ZkdAuditFails": pair('zkd_audit_dropped_total{sink="log"}', "0x50 1xN", "0x9 1xN"),
    "ZkdRevocationList": problem("revocation"),
    "ZkdCertificateEnds": problem("certificate"),
    "ZkdFilesExposed": problem("files_exposed"),
    "ZkdBackupOld": problem("backup_old"),
    "ZkdBackupFails": problem("backup_failed", "1xN", "0x40 1xN"),
    "ZkdBackupShort": pair("zkd_backup_shortfall_seconds", "60xN", "0xN"),
    "ZkdBackupAmbiguous": pair("zkd_backup_ambiguous", "1xN", "0xN"),
    "ZkdBackupUnverified": pair("zkd_backup_verify_age_seconds", "800000xN", "700000xN"),
    "ZkdBackupDamaged": problem("backup_damaged"),
    "ZkdAvailabilityBurns": pair("zkd_accepting_writes", "1x40" + " 0 1x4" * 4, "1x48 0 1xN"),
    "ZkdLatencyBurns": (
        histogram(WRITES, "0.05", 260) | {f'{WRITES}_bucket{{le="0.1"}}': "0+1000xN"},
        histogram(WRITES, "0.05", 1, total=1) | {f'{WRITES}_bucket{{le="0.1"}}': "0+1xN"},
    ),
    "ZkdBudgetErodes": histograms("zkd_read_latency_seconds", "0.01", 51, 49),
}
"""For each alert: series that make it fire after half an hour, and similar ones that do not."""
ALSO = {"ZkdLatencyBurns": ["ZkdBudgetErodes"]}
ALERTED_AS = {
    "audit_dropped": "ZkdAuditFails",
    "audit_stalled": "ZkdAuditFails",
    "connections_refused": "ZkdConnectionsRefused",
    "disk_full_soon": "ZkdDiskFullSoon",
    "disk_slow": "ZkdDiskSlow",
    "diverged": "ZkdDiverged",
    "leader_flaps": "ZkdLeaderFlaps",
    "member_not_serving": "ZkdNoLeader",
    "process_died": "ZkdProcessesRestart",
    "requests_throttled": "ZkdRequestsQueue",
    "sessions_expire": "ZkdSessionsExpire",
    "tenant_near_limit": "ZkdTenantNearLimit",
    "tree_damaged": "ZkdTreeDamaged",
    "tree_full": "ZkdDiskFull",
    "watch_storm": "ZkdWatchStorm",
    "writes_slow": "ZkdLatencyBurns",
}
"""The problems whose alert reads another metric, or another code."""


def labelled(ensemble: str, series: Series) -> list[dict[str, str]]:
    """promtool's input series, as those of one ensemble."""
    found = []
    for name, values in series.items():
        metric, _, own = name.rstrip("}").partition("{")
        labels = ['job="zkd"', 'env="test"', f'ensemble="{ensemble}"', own]
        labels += [] if "instance=" in own else ['instance="a"']
        selector = f"{metric}{{{','.join(filter(None, labels))}}}"
        found.append({"series": selector, "values": values.replace("N", str(STEPS))})
    return found


def holds(expression: str, samples: dict[str, float], minute: int = 30) -> dict[str, Any]:
    """promtool's test that an expression has these values, by their labels."""
    expected = [{"labels": labels, "value": value} for labels, value in samples.items()]
    return {"expr": expression, "eval_time": f"{minute}m", "exp_samples": expected}


def firing(pairs: list[tuple[str, str]], minute: int = 30) -> dict[str, Any]:
    """promtool's test that exactly these (ensemble, alert) fire."""
    samples = {f'{{ensemble="{one}", alertname="{name}"}}': 1.0 for one, name in pairs}
    return holds('group by (ensemble, alertname) (ALERTS{alertstate="firing"})', samples, minute)


def promtool(folder: Path, ensembles: dict[str, Series], *checks: dict[str, Any]) -> None:
    series = [one for name, own in ensembles.items() for one in labelled(name, own)]
    file = {
        "rule_files": list(map(str, RULE_FILES)),
        "evaluation_interval": "30s",
        "group_eval_order": ["zkd", "zkd-objectives", "zkd-objectives-long"],
        "tests": [{"interval": "30s", "input_series": series, "promql_expr_test": list(checks)}],
    }
    (folder / "test.yaml").write_text(yaml.safe_dump(file))
    succeeds("promtool", "test", "rules", folder / "test.yaml")


def succeeds(*command: object) -> str:
    done = subprocess.run(list(map(str, command)), capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.mark.needs("prometheus")
def test_each_alert_rings_by_itself_and_none_in_quiet_times(tmp_path: Path) -> None:
    assert set(CASES) == set(ALERTS) - {"ZkdNotScraped"}
    ensembles = {name: fires for name, (fires, _) in CASES.items()}
    ensembles |= {f"not {name}": quiet for name, (_, quiet) in CASES.items()}
    expected = [(name, alert) for name in CASES for alert in (name, *ALSO.get(name, ()))]
    ensembles["no list"] = {"zkd_revocation_list_misses_total": "0x50 1xN"}
    expected.append(("no list", "ZkdRevocationList"))
    ensembles["stalled"] = {'zkd_audit_stalled{sink="log"}': "0x55 1xN"}
    ensembles["stalled once"] = {'zkd_audit_stalled{sink="log"}': "0x59 1"}
    expected.append(("stalled", "ZkdAuditFails"))
    for code in ("of_a_later_release", "disk_limited", "inodes_exhausted", "member_down"):
        ensembles[code] = problem(code)[0]
        expected.append((code, "ZkdProblem"))
    ensembles["throttled"] = {"throttled_ops": "0+1xN"}
    ensembles["throttled once"] = {"throttled_ops": "0x9 1xN"}
    expected.append(("throttled", "ZkdRequestsQueue"))
    ensembles["Apache"] = {"leader_unavailable_time_count": FOUR}
    expected.append(("Apache", "ZkdLeaderFlaps"))
    promtool(tmp_path, ensembles, firing(expected))


@pytest.mark.needs("prometheus")
def test_a_problem_that_all_members_export_is_one_alert(tmp_path: Path) -> None:
    series = problem("backup_failed")[0] | problem("member_cpu_slow")[0] | {"up": "1xN"}
    counts = {'{alertname="ZkdBackupFails"}': 1.0, '{alertname="ZkdMemberSlow"}': 1.0}
    promtool(tmp_path, {"a": series}, holds("count by (alertname) (ALERTS)", counts))


@pytest.mark.needs("prometheus")
def test_a_job_of_another_name_is_noticed(tmp_path: Path) -> None:
    alert = 'group by (alertname) (ALERTS{alertstate="firing"})'
    promtool(tmp_path, {}, holds(alert, {}, 4), holds(alert, {'{alertname="ZkdNotScraped"}': 1}, 6))


@pytest.mark.needs("prometheus")
def test_a_dead_ensemble_uses_its_budget_and_pages_once(tmp_path: Path) -> None:
    """It has no metrics for 10 of 61 samples. Apache ZooKeeper has no such metric."""
    dead = {"up": "1x19 0x9 1xN", "zkd_accepting_writes": "1x19 stale _x9 1xN"}
    burn = 'round(max by (ensemble) (objective:zkd_burn:rate30d{objective="availability"}))'
    promtool(
        tmp_path,
        {"dead": dead, "Apache": {"up": "1xN"}},
        firing([("dead", "ZkdQuorumLost"), ("dead", "ZkdMemberDown")], minute=14),
        *(firing([], minute) for minute in range(15, 22)),
        firing([("dead", "ZkdBudgetErodes")], minute=35),
        holds(burn, {'{ensemble="dead"}': round(10 / 61 / 0.001), '{ensemble="Apache"}': 0}),
    )


@pytest.mark.needs("prometheus")
def test_a_burn_rate_is_the_bad_share_divided_by_the_budget(tmp_path: Path) -> None:
    series = histogram(WRITES, "0.05", 50) | histogram("zkd_read_latency_seconds", "0.01", 100)
    series |= histogram("zkd_watch_delivery_seconds", "0.2", 500)
    rates = {'{objective="write"}': 1.0, '{objective="read"}': 2.0, '{objective="watch"}': 10.0}
    checks = [
        holds(f"round(100 * max by (objective) (objective:zkd_burn:rate{window})) / 100", rates)
        for window in ("5m", "1h", "6h", "3d", "30d")
    ]
    promtool(tmp_path, {"a": series}, *checks)


def test_rules_use_metrics_and_buckets_that_there_are() -> None:
    known = {spec.name for spec in TABLE} | {METRIC}
    suffixes = ("", "_bucket", "_count", "_total")
    for rule in monitoring.rules():
        text = re.sub(r'code[=!]~?".*?"', "", rule["expr"])
        text = re.sub(r"\w+:[\w:]+|\w+\(|\w+ \([\w, ]+\)|group_left", "", text)
        for name in re.findall(r"\b[a-z]+_\w+", text):
            assert any(name.removesuffix(suffix) in known for suffix in suffixes), name
        assert {float(bound) for bound in re.findall(r'le="(.*?)"', text)} <= set(SECONDS)


def test_rules_use_codes_that_there_are() -> None:
    groups = tomllib.loads((ROOT / "tests/project/codes.toml").read_text())
    known = {*groups["errors"], *groups["problems"], *OF_SERVICE, "process_silent"}
    for rule in monitoring.rules():
        for codes in re.findall(r'code[=!]~?"(.*?)"', rule["expr"]):
            assert set(codes.split("|")) <= known


def test_the_general_alert_leaves_out_only_the_codes_that_have_another_alert() -> None:
    left_out = "|".join(re.findall(r'code!~"(.*?)"', ALERTS["ZkdProblem"]["expr"]))
    read = re.findall(r'code=~?"(.*?)"', " ".join(rule["expr"] for rule in ALERTS.values()))
    assert set(left_out.split("|")) == {*"|".join(read).split("|"), *ALERTED_AS}
    assert set(ALERTED_AS.values()) <= set(ALERTS)


@pytest.mark.parametrize("name", ALERTS)
def test_every_alert_has_a_page_that_there_is(name: str) -> None:
    rule = ALERTS[name]
    assert rule["labels"]["severity"] in ("critical", "warning", "info")
    assert set(rule["annotations"]) == {"summary", "action", "runbook"}
    page = rule["annotations"]["runbook"]
    assert f"`{name}`" in (ROOT / page.partition("#")[0]).read_text()
    manual = (ROOT / "docs" / "monitoring.md").read_text()
    assert f"[`{name}`]({page.removeprefix('docs/')}) | {rule['labels']['severity']} |" in manual


def test_every_alert_has_a_real_fault() -> None:
    provoked = {name for fault in FAULTS.values() for name in fault.sent | fault.held}
    assert provoked == set(ALERTS)


@pytest.mark.needs("prometheus")
def test_the_sample_for_prometheus_is_valid() -> None:
    succeeds("promtool", "check", "config", CONF / "prometheus.yml")


def test_inhibitions_name_alerts_and_form_no_circle() -> None:
    """Two alerts that suppress each other would both be lost."""

    def named(matchers: list[str]) -> set[str]:
        pattern = matchers[0].split()[-1].strip('"')
        found = {name for name in ALERTS if re.fullmatch(pattern, name)}
        assert len(found) == pattern.count("|") + 1, pattern
        return found

    causes: dict[str, set[str]] = {name: set() for name in ALERTS}
    for rule in monitoring.read(CONF / "alertmanager.yml")["inhibit_rules"]:
        assert {"env", "ensemble"} <= set(rule["equal"])
        for target in named(rule["target_matchers"]):
            causes[target] |= named(rule["source_matchers"])
    assert causes["ZkdQuorumLost"] == set()
    graphlib.TopologicalSorter(causes).prepare()


@pytest.mark.suite("operation")
@pytest.mark.needs("alertmanager")
def test_alertmanager_routes_by_severity() -> None:
    file = CONF / "alertmanager.yml"
    succeeds("amtool", "check-config", file)
    routes = ("amtool", "config", "routes", "test", f"--config.file={file}")
    for severity, receiver in (("critical", "page"), ("warning", "ticket"), ("info", "discard")):
        assert succeeds(*routes, f"severity={severity}").split() == [receiver]
