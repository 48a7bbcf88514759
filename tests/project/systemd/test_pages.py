"""The pages that need systemd, typed on a machine of their own."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.project.systemd.machine import ROOT, Machine, machine
from tests.project.systemd.pages import Step, follow, follow_steps, steps
from tests.project.systemd.site import build

pytestmark = pytest.mark.needs("boot")


@pytest.fixture(name="booted")
def _booted(tmp_path: Path) -> Iterator[Machine]:
    (tmp_path / "root").mkdir()
    with machine(tmp_path / "root") as booted:
        yield booted


def newcomer(booted: Machine) -> dict[str, str]:
    """A home and a checkout; pip takes what zkd needs from the packages of these tests."""
    booted.run(
        "mkdir /home/newcomer; cd /opt/zkd/sources;"
        "tar c --exclude='*.so' --exclude=__pycache__ pyproject.toml hatch_build.py README.md"
        " LICENSE zkd plugins conf systemd docs"
        " | tar x --one-top-level=/home/newcomer/zkd"
    )
    return {
        "HOME": "/home/newcomer/zkd",
        "PATH": "/opt/zkd/python/bin:/usr/bin:/usr/sbin",
        "LD_LIBRARY_PATH": "/opt/zkd/python/lib",
        "PYTHONPATH": "/opt/zkd/packages",
        "PIP_NO_DEPS": "1",
        "PIP_NO_INDEX": "1",
        "PIP_IGNORE_INSTALLED": "1",  # the one that the tests run stays
        "PIP_NO_BUILD_ISOLATION": "0",  # that is: without isolation
        "PIP_DISABLE_PIP_VERSION_CHECK": "1",
        "ZKD_COMPILE": "0",
        "COLUMNS": "160",
    }


def test_getting_started(booted: Machine) -> None:
    follow("getting-started.md", booted, newcomer(booted))


# ---- docs/operations.md: on a new machine, and from the upgrade on in an ensemble

ENVIRONMENT = "PYTHONPATH=/opt/zkd/packages LD_LIBRARY_PATH=/opt/zkd/python/lib"
"""Services, too, take what zkd needs from the packages of these tests."""


def ensemble(booted: Machine) -> None:
    """Three servers in the place of the one that the page has installed. They run the zkd of these
    tests, which finds its packages in every environment."""
    booted.run("systemctl disable --now zkd zkd-snapshot@zoo.timer; rm -r /var/lib/zkd/*")
    booted.run("ln -sf /usr/bin/zkd /usr/local/bin/zkd")
    build(booted)


@pytest.mark.suite("operation")
def test_operations(booted: Machine) -> None:
    environment = newcomer(booted)
    environment["PATH"] = f"/usr/local/bin:{environment['PATH']}"
    booted.run(f"systemctl set-environment {ENVIRONMENT}")
    pip = [one for one in steps(ROOT / "docs" / "install.md") if one.section == "pip"]
    assert pip
    follow_steps("install.md", pip, booted, environment)
    states = {
        "": 'ln -s "$PWD" /srv/zkd',
        "Upgrade": lambda: ensemble(booted),
    }
    follow("operations.md", booted, environment, states)


# ---- docs/ensembles.md: on an ensemble of three and a new machine

PAGE = "ensembles.md"
RUNNING = ("Show the members", "Rolling restart", "Move the leader")
REPLACING = "On any other ensemble"
RENAMING = "Change an IP address or host name"
RESIZING = ("Dynamic reconfiguration", "Add a member", "Remove a member")
GROWING = "From one server to three, and back"
STANDALONE = """
systemctl stop zkd zkd@zk2 zkd@zk3
rm -r /var/lib/zkd/* /srv/zk[23]/*
sed -i '/^server\\./d; /Limit=/d' /etc/zkd/*.cfg
systemctl start zkd zkd@zk2 zkd@zk3
zkd shell -s zk1 create /app precious
cp /var/lib/zkd/identity.json /var/lib/zkd.identity
"""
"""Three standalone servers, as the package starts them. Only zk1 has been used."""
LOSE_ZK3 = """
zkd shell -s zk1 create /app precious
ssh zk3 systemctl stop zkd
rm -r /srv/zk3/*
sed -i '/^server\\./d; /Limit=/d' /etc/zkd/zk3.cfg
ssh zk3 systemctl start zkd
zkd shell -s zk3 create /standalone data
"""
"""The new machine runs a standalone server, as the package starts it."""


def below(*sections: str) -> list[Step]:
    """The steps of these sections of the page."""
    found = [one for one in steps(ROOT / "docs" / PAGE) if one.section in sections]
    assert {one.section for one in found} == set(sections)
    return found


@pytest.mark.suite("operation")
def test_ensembles(booted: Machine) -> None:
    follow_steps(PAGE, below(*RUNNING), booted, build(booted))


@pytest.mark.suite("operation")
def test_a_member_is_added_and_removed(booted: Machine) -> None:
    follow_steps(PAGE, below(*RESIZING), booted, build(booted) | {"ZKD_PASSWORD": "secret"})


@pytest.mark.parametrize("host", ["zk3", "zk4"])
@pytest.mark.suite("operation")
def test_a_member_is_replaced(host: str, booted: Machine) -> None:
    """The new machine has the name of the lost one, or another name."""
    chosen = [replace(one, command=one.command.replace("zk3", host)) for one in below(REPLACING)]
    if host != "zk3":
        *edit, restart = below(RENAMING)
        chosen = [*edit, *chosen, restart]
    chosen += [
        Step(0, f"zkd ensemble -s {host}", ["...3 of 3 voters are serving..."]),
        Step(0, f"zkd shell -s {host} get /app", ["precious"]),
    ]
    follow_steps(PAGE, chosen, booted, build(booted), {"": LOSE_ZK3})


@pytest.mark.suite("operation")
def test_from_one_server_to_three_and_back(booted: Machine) -> None:
    section = below(GROWING)
    back = next(at for at, one in enumerate(section) if one.command.startswith("apply()"))
    as_three = [
        Step(0, "zkd ensemble -s zk1", ["...3 of 3 voters are serving..."]),
        Step(0, "zkd shell -s zk3 get /app", ["precious"]),
        Step(0, "cmp /var/lib/zkd/session.key /srv/zk3/session.key"),
        Step(0, "zkd shell -s zk3 set /app changed"),
    ]
    as_one = [
        Step(0, "zkd status -s zk1:2181 --wait 60", ["...standalone..."]),
        Step(0, "zkd shell -s zk1 get /app", ["changed"]),
        Step(0, 'grep -qF "$(cut -d, -f1 /var/lib/zkd.identity)" /var/lib/zkd/identity.json'),
    ]
    environment = build(booted)
    booted.run(STANDALONE)
    chosen = [*section[:back], *as_three, *section[back:], *as_one]
    follow_steps(PAGE, chosen, booted, environment)


# ---- `zkd ensemble install` as root, after pip: there are no units and no user yet

AS_PIP_INSTALLS = """
python-of-zkd -m venv --without-pip /opt/venv
cp /usr/bin/zkd /opt/venv/bin/zkd
sed -i 's|exec /opt/zkd/python/|exec /opt/venv/|' /usr/bin/python-of-zkd
echo '127.0.1.1 zk1' >> /etc/hosts
zkd ensemble create /root/main zk1 --user app --set frontends=1
"""


@pytest.mark.suite("operation")
def test_the_service_and_a_background_process_run_as_the_user_zkd(booted: Machine) -> None:
    booted.run(AS_PIP_INSTALLS)
    said = booted.told("zkd ensemble install /root/main/zk1")
    assert all(term in said for term in ("created /app ", "user app"))
    assert said.endswith("Grade A")
    assert booted.told("systemctl is-enabled zkd zkd-snapshot@zoo.timer") == "enabled\nenabled"
    modes = booted.told("cd /etc/zkd; stat -c '%a %U:%G' server.pem operator.password")
    assert modes == "640 root:zkd\n600 root:root"
    assert "sasl: operator" in booted.told("zkd shell whoami")
    booted.run("zkd tls check /etc/zkd/zoo.cfg; systemctl start zkd-snapshot@zoo")

    pid = booted.told("systemctl show -P MainPID zkd")
    assert "wrote" not in booted.told("zkd ensemble install /root/main/zk1")
    assert booted.told("systemctl show -P MainPID zkd") == pid

    booted.run("systemctl stop zkd")
    said = booted.told("zkd ensemble install /root/main/zk1 --start background")
    pid = said.partition("started process ")[2].partition(",")[0]
    assert booted.told(f"stat -c %U /proc/{pid} /var/lib/zkd/zkd.log") == "zkd\nzkd"
    assert booted.told("zkd shell ls /") == "[app, zookeeper]"
