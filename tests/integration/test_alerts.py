"""conf/alerts.yaml: every alert rings when it should, and says where to read on."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

ROOT = Path(__file__).parents[2]
ALERTS = ROOT / "conf" / "alerts.yaml"
RULES: list[dict[str, Any]] = yaml.safe_load(ALERTS.read_text())["groups"][0]["rules"]

RINGS = {
    "ZkdDiskLow": {'zkd_disk_free_bytes{directory="/d"}': "1000x40"},
    "ZkdDiskFullSoon": {'zkd_disk_full_seconds{directory="/d"}': "9000x40"},
    "ZkdCertificateEnds": {'zkd_certificate_expiry_seconds{file="/c"}': "100000x40"},
    "ZkdOpenFilesLow": {
        "open_file_descriptor_count": "900x40",
        "max_file_descriptor_count": "1024x40",
    },
    "ZkdFilesExposed": {'zkd_exposed_files{right="read"}': "1x40"},
    "ZkdSequenceCeiling": {'zkd_sequence_highest{path="/q"}': "2000000000x40"},
    "ZkdTreeDamaged": {"zkd_tree_damage_total": "0+1x40"},
    "ZkdDiverged": {"zkd_divergences_total": "0+1x40"},
    "ZkdNoLeader": {"zkd_leaderless_seconds_total": "0+60x40"},
    "ZkdLeaderFlaps": {"looking_count": "0+1x40"},
    "ZkdSessionsExpire": {'zkd_sessions_expired_total{reason="timeout"}': "0+300x40"},
    "ZkdWritesSlow": {
        'zkd_write_latency_seconds_bucket{le="1.0"}': "0x40",
        'zkd_write_latency_seconds_bucket{le="+Inf"}': "0+10x40",
    },
    "ZkdDiskSlow": {
        'zkd_fsync_seconds_bucket{le="0.25"}': "0x40",
        'zkd_fsync_seconds_bucket{le="+Inf"}': "0+10x40",
    },
    "ZkdFollowerLags": {'zkd_follower_lag_txns{sid="2"}': "20000x40"},
    "ZkdWatchStorm": {"zkd_watch_events_total": "0+1000000x40"},
    "ZkdStartWillBeSlow": {"zkd_log_backlog_txns": "6000000x40"},
    "ZkdBackupOld": {"zkd_backup_age_seconds": "100000x40"},
    "ZkdBackupFails": {"zkd_backup_failed": "1x40"},
    "ZkdBackupUnverified": {"zkd_backup_verify_age_seconds": "800000x40"},
    "ZkdBackupDamaged": {"zkd_backup_verify_failed": "1x40"},
    "ZkdProcessesRestart": {'zkd_process_starts_total{process="peer"}': "0+1x40"},
}
"""Series, a value a minute, that make it ring within half an hour."""


def test_each_alert_rings_by_itself_and_none_in_quiet_times(tmp_path: Path) -> None:
    def firing(series: dict[str, str], name: str, count: int) -> dict[str, Any]:
        counted = f'count(ALERTS{{alertname="{name}", alertstate="firing"}}) or vector(0)'
        return {
            "interval": "1m",
            "input_series": [{"series": s, "values": v} for s, v in series.items()],
            "promql_expr_test": [
                {
                    "expr": counted,
                    "eval_time": "30m",
                    "exp_samples": [{"labels": "{}", "value": count}],
                }
            ],
        }

    quiet = {series: "0x40" for one in RINGS.values() for series in one}
    quiet['zkd_disk_free_bytes{directory="/d"}'] = "100000000000x40"
    quiet['zkd_certificate_expiry_seconds{file="/c"}'] = "9000000x40"
    quiet['zkd_disk_full_seconds{directory="/d"}'] = "1000000x40"
    tests = [firing(series, name, 1) for name, series in RINGS.items()]
    tests += [firing(quiet, name, 0) for name in RINGS]
    file = {"rule_files": [str(ALERTS)], "evaluation_interval": "1m", "tests": tests}
    (tmp_path / "test.yaml").write_text(yaml.safe_dump(file))
    for command in (
        ["promtool", "check", "rules", str(ALERTS)],
        ["promtool", "test", "rules", str(tmp_path / "test.yaml")],
    ):
        done = subprocess.run(command, capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.parametrize("rule", RULES, ids=lambda rule: rule["alert"])
def test_every_alert_has_a_page_that_there_is(rule: dict[str, Any]) -> None:
    page = rule["annotations"]["runbook"].partition("#")[0]
    assert page.startswith("docs/")
    assert (ROOT / page).is_file()
