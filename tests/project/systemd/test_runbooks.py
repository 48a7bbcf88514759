"""docs/runbooks: every command typed on servers that are in the state that the page is about."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.project.systemd.machine import ROOT, Machine, machine
from tests.project.systemd.pages import follow, follow_steps, steps
from tests.project.systemd.site import build

pytestmark = [
    pytest.mark.suite("operation"),
    pytest.mark.needs("boot"),
]

SERVICES = ("zkd", "zkd@zk2", "zkd@zk3")


def client(booted: Machine, code: str, more: str = "") -> None:
    """Run a program with a client of all servers, `zk`. `more`: for the shell that runs it."""
    lines = (
        "import os, time",
        "from kazoo.client import KazooClient",
        "zk = KazooClient('zk1:2181,zk2:2181,zk3:2181', timeout=2)",
        "zk.start()",
        code,
    )
    booted.run(f"python-of-zkd - <<'END' {more}\n" + "\n".join(lines) + "\nEND")


def quorum_loss(booted: Machine) -> None:
    booted.run("systemctl stop zkd@zk2 zkd@zk3")
    booted.until("zkd status -s zk1:2181 --json || true", "not currently serving")


def data_deleted(booted: Machine) -> None:
    client(booted, "zk.create('/app/config', b'workers=4', makepath=True)")
    booted.run("zkd shell -s zk2:2181 -a digest:ops:secret deleteall /app")


def tree_grown(booted: Machine) -> None:
    create = "zk.create('/app/jobs/job-', bytes(100), sequence=True, makepath=True)"
    client(booted, f"zk.add_auth('digest', 'worker:secret')\nfor n in range(300): {create}")


def leader_flapping(booted: Machine) -> None:
    for _ in range(2):
        service = leader(booted)
        booted.run(f"systemctl kill -s STOP {service}; sleep 5; systemctl kill -s CONT {service}")
        booted.run("zkd status -s zk1:2181,zk2:2181,zk3:2181 --wait 60")


def leader(booted: Machine) -> str:
    """The service that leads."""
    for number, service in enumerate(SERVICES, 1):
        if "leader" in booted.run(f"zkd status -s zk{number}:2181", check=False).stdout:
            return service
    raise AssertionError("nobody leads")


def session_expiry(booted: Machine) -> None:
    client(booted, "zk.create('/gone', ephemeral=True); os._exit(0)")
    booted.until("journalctl -u 'zkd*'", "session.expired")


def disk_full(booted: Machine) -> None:
    """A leak fills the tree. The small disk of zk1 counts, because the quorum needs zk1."""
    booted.run("systemctl stop zkd@zk3; zkd status -s zk1:2181,zk2:2181 --wait 60")
    create = "zk.create, '/leak/n', os.urandom(90_000), sequence=True, makepath=True"
    client(booted, f"for n in range(1000): zk.retry({create})", more="|| true")
    booted.until("journalctl -u zkd", "tree.full")


def one_disk_full() -> str:
    """The commands with which another program fills the disk of zk1, until zk1 stops serving."""
    replaced = "/var/lib/zkd/replaced-20260101-000000"
    return (
        "ssh zk3 systemctl start zkd; zkd status -s $ALL --wait 60; "
        f"install -d -m 700 -o zkd -g zkd {replaced}; "
        "until journalctl -u zkd | grep log.full; do "
        f"cat /dev/zero >> {replaced}/old; "
        "zkd shell -s zk2:2181 create -s /n $(printf %0100000d 0) || true; done"
    )


def slow_writes(booted: Machine) -> None:
    """The client connects first, so that its write waits for all of the storages' pause."""
    # in brackets: the shell that runs this has the pattern on its own command line
    signal = "os.system('pkill -{} -f \"zkd: [s]torage\"')".format
    lines = (
        "patient = KazooClient('zk1:2181', timeout=10); patient.start()",
        f"{signal('STOP')}; write = patient.create_async('/slow')",
        f"time.sleep(2.5); {signal('CONT')}; write.get()",
    )
    client(booted, "\n".join(lines))


def watches(booted: Machine) -> None:
    code = "for n in range(300): zk.exists(f'/no/{n}', watch=print)"
    client(booted, f"{code}\ntime.sleep(600)", more="> /dev/null 2>&1 &")
    booted.until("curl -s http://zk{1,2,3}:7000/metrics | grep ^watch_count", "watch_count 300")


def client_overload(booted: Machine) -> None:
    code = "zk.create('/big', bytes(500_000))\nwhile True: zk.get('/big'); time.sleep(0.1)"
    client(booted, code, more="> /dev/null 2>&1 &")
    booted.until("zkd top /etc/zkd/zoo.cfg --once", "/big")


def slow_start(booted: Machine) -> None:
    booted.run("systemctl stop zkd; rm -r /var/lib/zkd/*; zkd init /etc/zkd/zoo.cfg --myid 1")
    client(booted, "for n in range(1000): zk.create('/n', bytes(9000), sequence=True)")
    booted.run("chown -R zkd: /var/lib/zkd; systemctl start zkd")


def out_of_memory(booted: Machine) -> None:
    booted.run("pkill -KILL -f 'zkd: [f]rontend 1 .zoo.'")
    booted.until("journalctl -u zkd", "process.died")


def machine_replaced(booted: Machine) -> None:
    booted.run("systemctl stop zkd@zk3; rm -r /srv/zk3/* /etc/zkd/zk3.cfg")


def does_not_start(booted: Machine) -> None:
    booted.run(
        "systemctl stop zkd; chown root: /var/lib/zkd/transactions.db; systemctl start zkd || true"
    )


def clients_refused(booted: Machine) -> None:
    booted.run("echo maxClientCnxns=5 >> /etc/zkd/zoo.cfg; systemctl restart zkd")
    booted.run("zkd status -s zk1:2181 --wait 30; zkd bench zk1:2181 --conns 20 || true")


def backup_fails(booted: Machine) -> None:
    booted.run("install -d -o zkd /srv/backup; echo backup.to=/srv/backup >> /etc/zkd/zoo.cfg")
    booted.run("zkd backup /etc/zkd/zoo.cfg && rm /srv/backup/* && ! zkd backup /etc/zkd/zoo.cfg")


STATES: dict[str, Callable[[Machine], None]] = {
    "quorum-loss": quorum_loss,
    "data-deleted": data_deleted,
    "tree-grown": tree_grown,
    "leader-flapping": leader_flapping,
    "session-expiry": session_expiry,
    "disk-full": disk_full,
    "slow-writes": slow_writes,
    "watches": watches,
    "client-overload": client_overload,
    "slow-start": slow_start,
    "out-of-memory": out_of_memory,
    "machine-replaced": machine_replaced,
    "does-not-start": does_not_start,
    "clients-refused": clients_refused,
    "backup-fails": backup_fails,
}


def test_every_page_has_its_state() -> None:
    pages = {path.stem for path in (ROOT / "docs" / "runbooks").glob("*.md")}
    elsewhere = {"logins-fail"}  # tests/integration/logins/test_trouble.py has its directory
    elsewhere.add("audit-log")  # tests/integration/monitoring/test_audit_backlog.py has its states
    assert pages - {"README", "on-call"} - elsewhere == set(STATES)


SECTIONS = {
    "disk-full": {"One member's disk is full": one_disk_full()},
    "quorum-loss": {
        "If the others and their disks are lost": (
            "ssh zk2 systemctl stop zkd; ssh zk3 systemctl stop zkd"
        ),
    },
}
"""What happens before a section, where a page has ways for several states: see `pages.follow`."""
PROCEDURES = {"machine-replaced": ("ensembles.md", "On any other ensemble")}
"""The page and section that a runbook links to instead of repeating its commands."""


@pytest.mark.parametrize("page", STATES)
def test_a_runbook_mends_it(page: str, tmp_path: Path) -> None:
    (tmp_path / "root").mkdir()
    with machine(tmp_path / "root") as booted:
        environment = build(booted)
        STATES[page](booted)
        if page in PROCEDURES:
            name, section = PROCEDURES[page]
            assert f"../{name}#" in (ROOT / "docs" / "runbooks" / f"{page}.md").read_text()
            linked = [one for one in steps(ROOT / "docs" / name) if one.section == section]
            follow_steps(name, linked, booted, environment)
        follow(f"runbooks/{page}.md", booted, environment, SECTIONS.get(page))
