"""The units under a real systemd: installed by `zkd install-service`, killed, hung, stopped."""

from __future__ import annotations

import json
import re
import shlex
import time
from collections.abc import Iterator

import pytest

from tests.harness.waiting import until
from tests.project.systemd.machine import ROOT, Machine, machine

pytestmark = pytest.mark.needs("boot")


@pytest.fixture(scope="module", name="booted")
def _booted(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Machine]:
    folder = tmp_path_factory.mktemp("machine") / "root"
    folder.mkdir()
    with machine(folder) as booted:
        yield booted


def install(booted: Machine, config: str, *lines: str) -> str:
    """Write a configuration, install its service and do what is said then; the service's name."""
    text = "\n".join(lines)
    booted.run(f"mkdir -p $(dirname {config}); cat > {config} <<'END'\n{text}\nEND")
    told = json.loads(booted.told(f"zkd install-service {config} --program /usr/bin/zkd --json"))
    for step in told["next"]:
        booted.run(step)
    return str(told["service"])


@pytest.fixture(scope="module", name="zkd")
def _zkd(booted: Machine) -> str:
    return install(booted, "/etc/zkd/zoo.cfg", "dataDir=/var/lib/zkd", "clientPort=2181")


def property_of(booted: Machine, service: str, name: str) -> str:
    return booted.told(f"systemctl show --value -p {name} {service}")


def test_a_started_service_serves_and_says_so(booted: Machine, zkd: str) -> None:
    assert zkd == "zkd"
    assert property_of(booted, zkd, "ActiveState") == "active"
    booted.run("zkd shell create /kept yes")
    booted.until(f"systemctl status {zkd}", 'Status: "Serving on port 2181, standalone at zxid 0x')
    assert booted.told("zkd sessions /etc/zkd/zoo.cfg --json") == '{"sessions": []}'
    log = booted.told(f"journalctl -u {zkd} -o json --output-fields=MESSAGE,PRIORITY")
    ready = [
        line for line in map(json.loads, log.splitlines()) if "server.ready" in line["MESSAGE"]
    ]
    assert [line["PRIORITY"] for line in ready] == ["6"]


@pytest.mark.needs("curl")
def test_a_service_without_proc_stat_has_the_process_metrics(booted: Machine) -> None:
    lines = "clientPort=2190", "admin.enableServer=false", "metricsProvider.className=prometheus"
    began = time.time()
    service = install(booted, "/etc/zkd/scraped.cfg", "dataDir=/var/lib/zkd-scraped", *lines)
    assert property_of(booted, service, "ProcSubset") == "pid"
    scrape = "curl -s http://127.0.0.1:7000/metrics"
    booted.until(scrape, "znode_count")
    values = dict(re.findall(r"^process_(\w+) (\S+)$", booted.told(scrape), re.MULTILINE))
    booted.run(f"systemctl stop {service}")
    assert began <= float(values["start_time_seconds"]) <= time.time()
    assert float(values["resident_memory_bytes"]) > 0


def test_a_bundle_has_the_journal_of_the_service(booted: Machine, zkd: str) -> None:
    booted.run("mkdir /tmp/bundle; cd /tmp/bundle; zkd doctor --bundle /etc/zkd/zoo.cfg")
    journal = booted.told("tar -xOf /tmp/bundle/*.tar.gz --wildcards '*logs/journal.txt'")
    assert "server.ready" in journal


def test_a_reload_changes_a_limit(booted: Machine, zkd: str) -> None:
    first = property_of(booted, zkd, "MainPID")
    booted.run(f"echo maxClientCnxns=7 >> /etc/zkd/zoo.cfg; systemctl reload {zkd}")
    booted.until(f"journalctl -u {zkd}", "reload.done changed=maxClientCnxns")
    assert property_of(booted, zkd, "MainPID") == first


@pytest.mark.suite("operation")
def test_a_reload_fails_if_the_file_is_refused(booted: Machine, zkd: str) -> None:
    booted.run(f"echo tickTime=soon >> /etc/zkd/zoo.cfg; ! systemctl reload {zkd}")
    booted.until(f"journalctl -u {zkd} -o cat | grep '^zkd: '", "tickTime")
    booted.until("zkd status --json", '"reload_refused"')
    assert "reload.refused" in booted.told("zkd status --json")
    booted.run(f"sed -i /^tickTime/d /etc/zkd/zoo.cfg; systemctl reload {zkd}")
    until(lambda: "reload" not in booted.told("zkd status --json"))


@pytest.mark.suite("operation")
def test_a_unit_gives_up_only_for_a_fault_in_the_configuration(booted: Machine, zkd: str) -> None:
    lines = ["dataDir=/var/lib/zkd/again", "clientPort=2186", "admin.enableServer=false"]
    service = install(booted, "/etc/zkd/again.cfg", *lines)
    assert property_of(booted, service, "StartLimitIntervalUSec") == "0"
    booted.run(f"sed -i s/2186/none/ /etc/zkd/again.cfg; ! systemctl restart {service}")
    assert property_of(booted, service, "ActiveState") == "failed"
    assert property_of(booted, service, "ExecMainStatus") == "78"

    booted.run(f"sed -i s/none/2181/ /etc/zkd/again.cfg; ! systemctl start {service}")
    assert property_of(booted, service, "ActiveState") == "activating"
    status = "zkd status 127.0.0.1:2186 --json || true"
    booted.until(f"({status}) | grep -c 'again.*port_in_use.*unit_failed' || true", "1")
    booted.run("sed -i s/2181/2186/ /etc/zkd/again.cfg")
    booted.until(f"systemctl is-active {service}", "active")
    booted.run(f"systemctl disable --now {service} zkd-snapshot@again.timer")


@pytest.mark.suite("operation")
def test_a_member_without_a_leader_does_not_claim_to_serve(booted: Machine) -> None:
    lines = ["dataDir=/var/lib/zkd/lone", "clientPort=2187", "admin.enableServer=false"]
    lines += ["initLimit=5", "syncLimit=2"]
    lines += [f"server.{n}=localhost:289{n}:389{n}" for n in (1, 2, 3)]
    booted.run("systemd-sysusers; mkdir -p /var/lib/zkd/lone; echo 1 > /var/lib/zkd/lone/myid")
    service = install(booted, "/etc/zkd/lone.cfg", *lines)
    booted.until(f"systemctl status {service}", 'Status: "Not serving, looking at zxid 0x0: ')
    booted.run(f"systemctl disable --now {service} zkd-snapshot@lone.timer")


@pytest.mark.suite("operation")
@pytest.mark.parametrize("group", ["adm", "zkd"])
def test_the_log_keeps_its_group_at_a_rotation(booted: Machine, group: str) -> None:
    log = f"/var/log/zkd/{group}.log"
    output = f"outputs: [{{to: file, path: {log}, size: 2KB, keep: 2}}]"
    booted.run(f"mkdir -p /etc/zkd; echo '{output}' > /etc/zkd/{group}.yaml")
    lines = [f"dataDir=/var/lib/zkd/{group}", "clientPort=2188", "admin.enableServer=false"]
    service = install(booted, f"/etc/zkd/{group}.cfg", *lines, f"log.config=/etc/zkd/{group}.yaml")
    booted.run(f"chgrp {group} {log}; chmod 640 {log}; systemctl restart {service}")
    stacks = f"systemctl kill --kill-whom=main -s QUIT {service}"  # many lines for the log
    booted.run(f"rm -f {log}.*")
    booted.until(f"{stacks}; sleep 1; ls {log}.1 {log}", f"{log}\n{log}.1")
    assert booted.told(f"stat -c '%a %G' {log}") == f"640 {group}"
    booted.run(f"setpriv --reuid nobody --regid adm --groups {group} cat {log}")
    booted.run(f"systemctl disable --now {service} zkd-snapshot@{group}.timer")


_KEEP_A_SESSION = """
import subprocess
from kazoo.client import KazooClient
client = KazooClient("127.0.0.1:2181", timeout=20)
client.start()
before = client.client_id
client.create("/mine", ephemeral=True)
subprocess.run(["systemctl", "restart", "zkd"], check=True)
assert client.retry(client.exists, "/mine").owner_session_id == before[0]
assert client.client_id == before
client.stop()
"""


def test_a_restart_keeps_sessions(booted: Machine, zkd: str) -> None:
    """...and stops in order, unless the machine stands still just then: one of three restarts."""
    for _ in range(3):
        cursor = booted.told("journalctl --lines=0 --show-cursor").rpartition("cursor: ")[2]
        booted.run(f"python-of-zkd - <<'END'\n{_KEEP_A_SESSION}\nEND")
        since = f"journalctl -u {zkd} --after-cursor='{cursor}'"
        booted.until(since, "server.stopped")
        log = booted.told(since)
        soon = re.search(r"server\.stopped seconds=[01]\.", log)
        if soon and "process.killed" not in log:
            return
    pytest.fail(f"no restart of three was in order:\n{log}")


@pytest.mark.suite("operation")
def test_a_server_that_dies_or_hangs_is_started_anew(booted: Machine, zkd: str) -> None:
    booted.run(f"systemctl kill --kill-whom=main -s KILL {zkd}")
    booted.until(f"systemctl show --value -p NRestarts {zkd}", "1")
    booted.until(f"systemctl show -p ActiveState {zkd}", "=active")
    assert "yes" in booted.told("zkd shell get /kept")

    booted.run(
        f"mkdir -p /etc/systemd/system/{zkd}.service.d; systemctl daemon-reload;"
        f"printf '[Service]\\nWatchdogSec=8\\n' > /etc/systemd/system/{zkd}.service.d/quick.conf;"
        f"systemctl daemon-reload; systemctl restart {zkd}"
    )
    booted.run(f"systemctl kill --kill-whom=main -s STOP {zkd}")
    booted.until(f"journalctl -u {zkd}", "Watchdog timeout")
    booted.until(f"systemctl show -p ActiveState {zkd}", "=active")
    assert "yes" in booted.told("zkd shell get /kept")


@pytest.mark.suite("operation")
def test_several_servers_on_one_machine_each_with_its_snapshots(booted: Machine) -> None:
    east = install(booted, "/etc/zkd/east.cfg", "dataDir=/var/lib/zkd/east", "clientPort=2182")
    west = install(booted, "/srv/zk/west.cfg", "dataDir=/srv/zk/data", "clientPort=2183")
    assert (east, west) == ("zkd@east", "zkd@west")
    for port, name in ((2182, "east"), (2183, "west")):
        booted.run(f"zkd shell -s 127.0.0.1:{port} create /name {name}")
        booted.run(f"systemctl start zkd-snapshot@{name}")
        assert name in booted.told(f"zkd shell -s 127.0.0.1:{port} get /name")
    assert "snapshot." in booted.told("ls /var/lib/zkd/east/snapshots")
    assert "snapshot." in booted.told("ls /srv/zk/data/snapshots")
    assert "by-hand" not in booted.told("ls -A /var/lib/zkd/east/snapshots")
    booted.run("zkd snapshot /etc/zkd/east.cfg")
    assert "by-hand" in booted.told("ls -A /var/lib/zkd/east/snapshots")
    assert booted.told("find /var/lib/zkd /srv/zk/data -user root") == ""
    booted.run("systemctl stop zkd@east")
    assert property_of(booted, "zkd@west", "ActiveState") == "active"
    assert booted.told("systemctl --failed --no-legend") == ""


@pytest.mark.suite("operation")
def test_backups_run_in_their_closed_units(booted: Machine) -> None:
    """The server is a member, which the continuous backup has to ask also after its restart."""

    lines = ["dataDir=/var/lib/zkd/kept", "clientPort=2184", "admin.enableServer=false"]
    lines += [
        "standaloneEnabled=false",
        "initLimit=5",
        "syncLimit=2",
        "server.1=localhost:2888:3888",
    ]
    booted.run("systemd-sysusers; mkdir -p /var/lib/zkd/kept; echo 1 > /var/lib/zkd/kept/myid")
    service = install(booted, "/etc/zkd/kept.cfg", *lines, "backup.to=/srv/backup/kept")
    booted.run(f"systemctl restart {service}; zkd status -s 127.0.0.1:2184 --wait 30")
    restarted_s = time.time()
    booted.run("zkd shell -s 127.0.0.1:2184 create /kept")
    status = "cat /var/lib/zkd/kept/backup/last-backup.json || echo {}"
    until(lambda: (json.loads(booted.told(status)).get("good_s") or 0) > restarted_s)
    booted.run("systemctl stop zkd-backup-follow@kept")
    booted.run("systemctl start zkd-backup@kept && systemctl start zkd-backup-verify@kept")
    booted.until("journalctl -u zkd-backup-verify@kept", "digest: matches the server's")
    booted.run(f"systemctl disable --now {service} zkd-backup-follow@kept")


@pytest.mark.suite("operation")
def test_the_units_work_beside_root_and_after_a_new_destination(booted: Machine) -> None:
    config = "/etc/zkd/late.cfg"
    lines = ["dataDir=/var/lib/zkd/late", "clientPort=2185", "admin.enableServer=false"]
    service = install(booted, config, *lines)
    booted.run(f"install -d -o zkd /srv/backup/late; echo backup.to=/srv/backup/late >> {config}")
    booted.run("! systemctl start zkd-backup@late")
    booted.until("journalctl -u zkd-backup@late", f"`zkd install-service {config}`")
    booted.run(f"zkd install-service {config} --program /usr/bin/zkd && systemctl daemon-reload")
    booted.run("systemctl start zkd-backup@late")

    put = "backup.put=cat > /var/lib/zkd/late/sent-{name}"
    booted.run(f"sed -i 's|^backup.to=.*|{put}|' {config} && systemctl start zkd-backup@late")
    booted.run("ls /var/lib/zkd/late/sent-*-tree-*")

    unfinished = "/var/lib/zkd/late/snapshots/snapshot.1.zkd-1.tmp"
    snapshot = "systemctl start zkd-snapshot@late"
    booted.run(f"{snapshot} && install -o zkd /dev/null {unfinished}.lock && touch {unfinished}")
    booted.run(f"flock {unfinished}.lock {snapshot} && test -e {unfinished}")
    booted.run(f"{snapshot} && test ! -e {unfinished}")
    booted.run(f"systemctl disable --now {service} zkd-snapshot@late.timer")


def test_the_units_let_an_event_loop_start_a_process(booted: Machine, zkd: str) -> None:
    """A member sends and receives a snapshot by a child process that inherits a socket."""
    program = (
        "import asyncio, os, uvloop\n"
        "from zkd.base.system.child_process import ChildProcess\n"
        "async def main():\n"
        "    assert await ChildProcess(['true'], os.pipe()).wait() == 0\n"
        "uvloop.run(main())\n"
    )
    for unit in (zkd, "zkd@"):
        lines = (ROOT / f"systemd/{unit}.service").read_text().splitlines()
        sandbox = [f"--property={line}" for line in lines if line.startswith("SystemCall")]
        run = ["systemd-run", "--wait", "--pipe", "--uid=zkd", *sandbox]
        booted.run(shlex.join([*run, "python-of-zkd", "-c", program]))
