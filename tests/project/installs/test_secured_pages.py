"""The manual, typed with the Debian package and OpenSSH on a workstation and four members.

The first test begins at the fresh installation. The others get a new secured ensemble by the same
page. Commands that are written for an open ensemble get the TLS port and the profile.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

import pytest

from tests.harness.waiting import until
from tests.project.installs.hosts import APT, LOGIN, everywhere, network, put, shell, start_sshd
from tests.project.systemd.machine import ROOT, Machine
from tests.project.systemd.pages import State, Step, follow_steps, steps

pytestmark = [
    pytest.mark.needs("boot"),
    pytest.mark.needs("debhelper"),
]

Hosts = Mapping[str, Machine]
PAGE, FIRST = "secure-ensemble.md", "Create and start it"
LOGINS = "Add company logins"
"""tests/integration/logins/test_secured_page.py types this section."""
MEMBERS = ("zk1", "zk2", "zk3")
ON_A_MEMBER = LOGIN | {"ZKD_PROFILE": "/etc/zkd/profile"}
SECURED = {";zk4:2181": "", ":2181": ":2281", " -a digest:super": ""}
"""What differs on a secured ensemble in the commands of ensembles.md."""
SECURED |= {
    "1 zk1 ": "1 zk1:2281 ",
    "4 with it, then add it": "4 with it, then add it\nit needs...",
}
"""The output also shows the TLS port, and asks for a new member's certificate."""
ERASE = """
systemctl disable --now zkd
rm -rf /etc/zkd/* /var/lib/zkd/* /srv/backup /root/zk? /root/*.cfg /root/main
cp /usr/share/zkd/zoo.cfg /etc/zkd
"""


@pytest.fixture(name="hosts", scope="module")
def _hosts(newer: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Hosts]:
    folder = tmp_path_factory.mktemp("hosts")
    with network(folder, ("desk", *MEMBERS, "zk4")) as hosts:
        start_sshd(hosts, folder / "ssh")
        (package,) = {put(one, newer) for one in hosts.values()}
        everywhere(hosts.values(), f"{APT} install {package}")
        yield hosts


def page(name: str, *sections: str, changed: Mapping[str, str] | None = None) -> list[Step]:
    """The steps of a page, or of these sections of it, with some words replaced."""
    found = [one for one in steps(ROOT / "docs" / name) if one.section in sections or not sections]
    assert {one.section for one in found} >= set(sections)
    for old, new in (changed or {}).items():
        for one in found:
            one.command = one.command.replace(old, new)
            one.printed = [line.replace(old, new) for line in one.printed]
    return found


def anew(hosts: Hosts) -> None:
    """Make a new ensemble by the page's commands, without Prometheus."""
    everywhere(hosts.values(), ERASE)
    chosen = [one for one in page(PAGE, FIRST) if not one.command.startswith("prometheus")]
    follow_steps(PAGE, chosen, hosts["desk"], LOGIN)


def on_zk1(
    hosts: Hosts, name: str, chosen: Iterable[Step], states: Mapping[str, State] | None = None
) -> None:
    follow_steps(name, chosen, hosts["zk1"], ON_A_MEMBER, states)


def prepare(hosts: Hosts, name: str) -> None:
    """Give a new machine its certificate and users, but do not start its server."""
    shell(hosts[name], ERASE)
    copy = f"zkd ensemble create main {name}; scp -qr main/{name} {name}:"
    shell(hosts["desk"], f"{copy}; ssh {name} zkd ensemble install {name} --start no")


def modes(machine: Machine, options: str) -> list[str]:
    servers = json.loads(shell(machine, f"zkd status {options} --wait 60 --json"))["servers"]
    return sorted(one["mode"] for one in servers)


def test_ten_commands_lead_to_a_secured_ensemble(hosts: Hosts) -> None:
    desk, typed = hosts["desk"], page(PAGE, FIRST)
    assert len(typed) <= 10
    assert not [one for one in typed if any(join in one.command for join in ("\n", ";", "&&", "|"))]
    follow_steps(PAGE, typed, desk, LOGIN)

    assert modes(desk, "--profile main/profile") == ["follower", "follower", "leader"]
    for name in MEMBERS:
        member = hosts[name]
        assert shell(member, "zkd config check /etc/zkd/zoo.cfg --security").startswith("Grade A")
        member.until("systemctl status zkd", "Serving on port 2281")
        assert shell(member, "systemctl is-enabled zkd") == "enabled"
        assert shell(member, "ps -o user= -p $(systemctl show -P MainPID zkd)") == "zkd"
        assert ":2181 " not in shell(member, "ss -Hltn")

    def scraped() -> list[str]:
        answer = shell(desk, "curl -sf localhost:9090/api/v1/query?query=znode_count")
        return sorted(one["metric"]["instance"] for one in json.loads(answer)["data"]["result"])

    desk.until("curl -s localhost:9090/api/v1/query?query='sum(up)'", '"3"]')
    until(lambda: scraped() == [f"{name}:7000" for name in MEMBERS])


def test_the_rest_of_that_page(hosts: Hosts) -> None:
    """Users, certificates, one member more and less, a restart, another leader."""
    anew(hosts)
    rest = [one for one in page(PAGE) if one.section not in (FIRST, LOGINS)]
    follow_steps(PAGE, rest, hosts["desk"], LOGIN)


def test_lost_machines_are_replaced(hosts: Hosts) -> None:
    """Both cases of the manual: a machine with the old name, and one with another name."""
    anew(hosts)
    desk = hosts["desk"]
    shell(hosts["zk3"], ERASE)
    follow_steps("ensembles.md", page("ensembles.md", "On a secured ensemble"), desk, LOGIN)
    shell(desk, "ssh zk3 rm -r zk3")
    assert modes(desk, "--profile main/profile") == ["follower", "follower", "leader"]

    shell(hosts["zk3"], ERASE)
    shell(desk, "zkd ensemble create main zk4; scp -qr main/zk4 zk4:")
    shell(desk, "ssh zk4 zkd ensemble install zk4")
    shell(desk, "zkd ensemble replace 3 4=zk4:2888:3888 --profile main/profile")
    members = shell(desk, "zkd shell --profile main/profile config")
    assert re.findall(r"server\.(\d)=", members) == ["1", "2", "4"]


def test_ensembles_are_changed_by_their_files(hosts: Hosts) -> None:
    anew(hosts)
    on_zk1(hosts, "regions.md", page("regions.md", "Multiple data centers"))
    on_zk1(hosts, "ensembles.md", page("ensembles.md", "Show the members", changed=SECURED))
    prepare(hosts, "zk3")
    on_zk1(hosts, "ensembles.md", page("ensembles.md", "On any other ensemble", changed=SECURED))


def test_ensembles_are_changed_while_they_run(hosts: Hosts) -> None:
    anew(hosts)
    prepare(hosts, "zk4")
    sections = ["Rolling restart", "Move the leader"]
    on_zk1(hosts, "ensembles.md", page("ensembles.md", *sections, changed=SECURED))
    # Without "Dynamic reconfiguration": a secured ensemble has reconfigEnabled and a superuser.
    sections = ["Add a member", "Remove a member"]
    on_zk1(hosts, "ensembles.md", page("ensembles.md", *sections, changed=SECURED))


def test_backup_and_restore(hosts: Hosts) -> None:
    anew(hosts)
    zk1 = hosts["zk1"]
    shell(zk1, "zkd shell create /app/config workers=4")
    with_units = steps(ROOT / "docs/backup.md", scripts=("sh",))
    on_zk1(hosts, "backup.md", [one for one in with_units if one.section == "Set up a backup"])
    shell(zk1, "systemctl is-active zkd-backup-follow@zoo; systemctl stop zkd-backup-follow@zoo")
    shell(zk1, "systemctl start zkd-backup@zoo; systemctl start zkd-backup-verify@zoo")

    shell(zk1, "zkd shell set /app/config workers=4; zkd backup /etc/zkd/zoo.cfg")
    shell(zk1, "zkd shell -y deleteall /app")
    typed = page("undo.md", "Undo a mistake")
    typed[0].printed = ["undoing the deletion of /app ... by ...sasl:operator...undid action ..."]
    on_zk1(hosts, "undo.md", typed)
    on_zk1(hosts, "restore.md", page("restore.md", "Restore a running ensemble"))

    # Disaster recovery: all members have lost their data.
    shell(
        zk1,
        "zkd backup /etc/zkd/zoo.cfg; scp -qr /srv/backup zk2:/srv; scp -qr /srv/backup zk3:/srv",
    )
    members = [hosts[name] for name in MEMBERS]
    everywhere(members, "systemctl stop zkd; find /var/lib/zkd -mindepth 1 ! -name myid -delete")
    everywhere(members, "zkd restore /srv/backup/zkd /etc/zkd/zoo.cfg")
    everywhere(members, "systemctl start zkd")
    assert modes(hosts["desk"], "--profile main/profile") == ["follower", "follower", "leader"]
    as_app = "zkd shell --profile main/users/app/profile get /app/config"
    assert shell(hosts["desk"], as_app) == "workers=4"
