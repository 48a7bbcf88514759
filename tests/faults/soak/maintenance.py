"""The end of a soak: planned work on the healthy ensemble, which must raise no alarm.

The soak takes a backup, restores a subtree, moves the leader four times, gives one member the last
release, and restarts all members with this checkout. Prometheus evaluates the shipped rules
meanwhile. `alarms` counts the alerts and refused writes of this phase, and the errors and gaps of
the whole run. ZkdRestarted is exempt because nobody receives it, and ZkdHistoryShort because the
history is small on purpose.
"""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import yaml

from tests.faults.nemesis.site import last_release
from tests.faults.soak.load import TOP
from tests.faults.soak.members import MEMBERS, Members, log_of
from tests.harness import alarms, monitoring
from tests.harness.commands import zkd_process
from tests.harness.secured import Secured
from tests.harness.waiting import until

WITHIN_S = 120
MOVES = 4
"""One more than the elections that ZkdLeaderFlaps allows."""
ALERTS = 'ALERTS{{alertstate="{}", severity!="info", alertname!="ZkdHistoryShort"}}'
"""Nobody receives an alert of the severity `info`. The soak's history is too small on purpose."""


def false_alarms(members: Members, out: Path, pending_s: float) -> list[str]:
    """Do the work, and return its alarms, with the errors and gaps of the whole run. A pending
    alert has `pending_s` seconds to fire."""
    ensemble = members.ensemble
    with _prometheus(ensemble) as prometheus:
        _await_scrapes(prometheus)
        members.stop_backup()
        first_zxid = _back_up_and_restore(ensemble)
        for _ in range(MOVES):
            leader = members.leader()
            zkd_process("leader", "move", leader % len(MEMBERS) + 1, ensemble.config(leader))
        _await_scrapes(prometheus)  # a restart resets the counters
        members.restart(members.leader(), last_release())
        for member in MEMBERS:
            members.leader()
            members.restart(member)
        members.leader()
        _await_scrapes(prometheus)
        deadline = time.monotonic() + pending_s
        while prometheus.query(ALERTS.format("pending")) and time.monotonic() < deadline:
            time.sleep(monitoring.STEP_S)
        fired = prometheus.query(f"max_over_time({ALERTS.format('firing')}[1d])")
    found = [f"alert {labels['alertname']} {labels.get('instance', '')}" for labels, _ in fired]
    for member in MEMBERS:
        log = log_of(out, member).read_text(errors="replace")
        refused = alarms.refused_writes(ensemble.data(member), first_zxid)
        lines = (*alarms.errors(log), *alarms.gaps(log), *refused)
        found += (f"member {member}: {line}" for line in lines)
    return found


def _back_up_and_restore(ensemble: Secured) -> int:
    """Undo a write from a backup. Return the backup's zxid."""
    config, backup = ensemble.config(1), ensemble.directory / "continuous"
    zxid = json.loads(zkd_process("backup", config, "--json").stdout)["zxid"]
    ensemble.run("shell", "set", f"{TOP}/registers/1", "mistake", user="app")
    zkd_process("restore", backup, config, "--path", f"{TOP}/registers")
    return int(str(zxid), 0)


@contextmanager
def _prometheus(ensemble: Secured) -> Iterator[monitoring.Prometheus]:
    """Prometheus with the shipped rules and their real durations."""
    folder = ensemble.directory / "prometheus"
    tls = dict.fromkeys(("cert_file", "key_file"), str(folder / "prometheus.pem"))
    job = {
        "job_name": "zkd",
        "scheme": "https",
        "tls_config": tls | {"ca_file": str(ensemble.directory / "ca.pem")},
        "static_configs": [{"targets": [ensemble.address(one, "metrics") for one in MEMBERS]}],
    }
    config = {
        "global": {"scrape_interval": "5s", "evaluation_interval": "1s"},
        "rule_files": list(map(str, monitoring.RULE_FILES)),
        "scrape_configs": [job],
    }
    (folder / "soak.yaml").write_text(yaml.safe_dump(config))
    with monitoring.configured(folder, folder / "soak.yaml") as prometheus:
        yield prometheus


def _await_scrapes(prometheus: monitoring.Prometheus) -> None:
    """Wait until the rules have seen the present metrics of all members."""
    query = f"timestamp(zkd_failovers_total offset 2s) > {time.time()}"
    until(lambda: len(prometheus.query(query)) == len(MEMBERS), WITHIN_S, "a member is not scraped")
