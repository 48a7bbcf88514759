"""The Debian package under a real systemd: by apt on one machine, and by Ansible on three.

The older package from which the tests upgrade is built from the same sources with a lower version.
ZKD_DEB and ZKD_OLDER_DEB name packages of an earlier run, which saves building them.
"""

from __future__ import annotations

import contextlib
import itertools
import json
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.project.installs.hosts import APT, PYTHON, as_installed, build, network, put, shell
from tests.project.installs.wheels import badge, wheel
from tests.project.systemd.machine import ROOT, Machine, machine
from zkd import __version__

pytestmark = [
    pytest.mark.needs("boot"),
    pytest.mark.needs("debhelper"),
]

OLDER = "0.0.1"
# Ansible's ssh: the last two arguments are the host and the command.
SSH = """#!/bin/bash
exec nsenter --target "$(cat "$(dirname "$0")/${@: -2:1}.pid")" --all \\
  env -i PATH=/usr/sbin:/usr/bin HOME=/root sh -c "${@: -1}"
"""


@pytest.fixture(name="older", scope="module")
def _older(tmp_path_factory: pytest.TempPathFactory) -> Path:
    if given := os.environ.get("ZKD_OLDER_DEB"):
        return Path(given).absolute()
    folder = tmp_path_factory.mktemp("older")
    sources = folder / "sources"
    sources.mkdir()
    files = ["pyproject.toml", "constraints.txt", "hatch_build.py", "README.md", "CHANGELOG.md"]
    parts = [*files, "LICENSE", "zkd", "plugins", "conf", "systemd", "docs"]
    subprocess.run(["cp", "-r", *parts, sources], cwd=ROOT, check=True)
    module = sources / "zkd/__init__.py"
    module.write_text(module.read_text().replace(__version__, OLDER))
    return build(sources, folder, ZKD_COMPILE="0", DPKG_DEB_COMPRESSOR_TYPE="gzip")


def starts(booted: Machine, unit: str = "zkd") -> list[int]:
    """When systemd began each start of a unit, in microseconds."""
    lines = shell(booted, f"journalctl --sync; journalctl -o json -u {unit} _PID=1").splitlines()
    entries = [entry for entry in map(json.loads, lines) if entry["MESSAGE"].startswith("Starting")]
    return [int(entry["__REALTIME_TIMESTAMP"]) for entry in entries]


def version(booted: Machine, port: int = 2181) -> str:
    """The version of the server that runs."""
    answer = shell(booted, f"exec 3<>/dev/tcp/127.0.0.1/{port}; printf srvr >&3; cat <&3")
    return re.search(r"zkd\D*(\d+(\.\w+)+)", answer)[1]


def logs_in_by_badge(booted: Machine) -> bool:
    """Whether the running server accepts a login and an ACL with the scheme of the plugin."""
    command = "zkd shell -a badge:ann create -e -s /private x badge:ann:cdrwa"
    return shell(booted, f"{command} >&2 && echo yes || true") == "yes"


@pytest.mark.needs("debhelper")
def test_lintian_finds_no_error(newer: Path) -> None:
    done = subprocess.run(["lintian", "--fail-on=error", newer], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_package_has_kerberos(newer: Path, tmp_path: Path) -> None:
    """The library is compiled when the package is built, and apt installs what it links to."""
    assert "libgssapi-krb5-2" in subprocess.check_output(
        ["dpkg", "-f", newer, "Depends"], text=True
    )
    subprocess.run(["dpkg", "-x", newer, tmp_path], check=True)
    program = "from zkd.base.sasl.gss import library; print(library().Name('zk@EXAMPLE.COM'))"
    inside = tmp_path / PYTHON.relative_to("/")  # links within /usr are relative
    inside.parent.mkdir(parents=True, exist_ok=True)
    inside.symlink_to(PYTHON)
    python = tmp_path / "usr/lib/zkd/bin/python"
    assert subprocess.check_output([python, "-Ic", program], text=True) == "zk@EXAMPLE.COM\n"


def test_the_package_is_installed_upgraded_removed_and_purged(
    older: Path, newer: Path, tmp_path: Path
) -> None:
    (tmp_path / "root").mkdir()
    with machine(tmp_path / "root") as booted:
        as_installed(booted)

        def sh(command: str) -> str:
            return shell(booted, command)

        sh(f"{APT} install {put(booted, older)}")
        sh("systemctl is-enabled zkd; systemctl is-active zkd zkd-snapshot@zoo.timer")
        assert version(booted) == OLDER
        assert sh("ps -o user= -p $(systemctl show -P MainPID zkd)") == "zkd"
        assert sh("stat -c '%a %U:%G' /etc/zkd /var/lib/zkd") == "750 root:zkd\n700 zkd:zkd"
        assert set(re.findall(r"(\S+):\d+ ", sh("ss -Hltn"))) == {"127.0.0.1"}
        sh("zkd shell create /kept yes")
        sh("systemctl start zkd-snapshot@zoo; ls /var/lib/zkd/snapshots/*")
        sh("test -s /usr/share/man/man1/zkd.1.gz")
        assert sh("PATH= /usr/share/zkd/bin/zkServer.sh status").endswith("Mode: standalone")
        assert sh("PATH= /usr/share/zkd/bin/zkCli.sh get /kept").endswith("\nyes")
        manual = "/usr/share/doc/zkd/docs"
        sh(f"cd {manual}; ls backup.md runbooks/README.md ../conf/alerts.yaml")
        sh("cd /usr/share/doc/zkd/examples; ls alertmanager.yml grafana/dashboards/on-call.json")
        sh("cd /usr/share/doc/zkd/examples; ls prometheus.yml alerts.yaml objectives.yaml")
        assert json.loads(sh("zkd version --json"))["manual"] == sh(f"realpath {manual}")
        assert "_ZKD_COMPLETE" in sh("cat /usr/share/bash-completion/completions/zkd")

        wheels = " ".join(put(booted, one) for one in badge(tmp_path))
        sh(f"umask 027; zkd install-plugins {wheels}")
        sh("echo authProvider.1=plugin:badge >> /etc/zkd/zoo.cfg")
        second = "dataDir=/var/lib/zkd/b\nclientPort=2182\nadmin.enableServer=false"
        sh(f"echo '{second}' > /etc/zkd/b.cfg; systemctl enable --now zkd@b")

        sh(f"{APT} install {put(booted, newer)}")
        assert (version(booted), version(booted, 2182)) == (__version__, __version__)
        assert (len(starts(booted)), len(starts(booted, "zkd@b"))) == (2, 2)
        assert sh("zkd shell get /kept") == "yes"
        assert "plugin:badge" in sh("cat /etc/zkd/zoo.cfg")
        assert logs_in_by_badge(booted)
        assert sh("dpkg --verify zkd || true").split()[-2:] == ["c", "/etc/zkd/zoo.cfg"]
        assert sh("ls -d /usr/lib/zkd/lib/*/site-packages/zkd_server-* | wc -l") == "1"
        compiled = json.loads(sh("zkd version --json"))["compiled"]
        assert compiled is (os.environ.get("ZKD_COMPILE") != "0")

        sh(f"{APT} remove zkd")
        assert (
            sh("systemctl list-units --no-legend --state=active 'zkd*.service' 'zkd*.timer'") == ""
        )
        sh("test ! -e /usr/bin/zkd; test -e /etc/zkd/zoo.cfg")
        sh(f"{APT} install /tmp/{newer.name}")
        assert sh("zkd shell get /kept") == "yes"

        sh(f"rm /etc/zkd/b.cfg; {APT} purge zkd")
        left = "/etc/zkd /usr/lib/zkd /var/log/zkd /var/lib/zkd /etc/systemd/system/*/zkd*"
        assert sh(f"ls -d {left} 2>/dev/null || true") == "/var/lib/zkd"
        sh(f"{APT} install /tmp/{newer.name}")
        assert sh("zkd shell get /kept") == "yes"

        sh(f"echo zkd zkd/purge_data boolean true | debconf-set-selections; {APT} purge zkd")
        assert sh(f"ls -d {left} 2>/dev/null || true") == ""


def test_the_build_refuses_a_python_that_the_units_cannot_reach() -> None:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        hidden = shutil.copy(PYTHON, folder)
        home = {"PYTHONHOME": sys.base_prefix, "LD_LIBRARY_PATH": f"{sys.base_prefix}/lib"}
        with pytest.raises(AssertionError, match=f"{hidden}, where .* cannot reach it"):
            build(ROOT, Path(folder), PYTHON=hidden, ZKD_COMPILE="0", **home)


def test_a_host_without_the_right_python_is_refused_and_stays_as_it_is(
    older: Path, newer: Path, tmp_path: Path
) -> None:
    faults = {
        "true": "does not exist",
        f"printf '#!/bin/sh\\necho 3.9' > {PYTHON}; chmod 755 {PYTHON}": "is Python 3.9",
        f"install -m 700 {PYTHON}.kept {PYTHON}": "cannot run",
        f"cp {PYTHON}.kept /home/python; ln -s /home/python {PYTHON}": "cannot reach it",
    }
    needs = f"it needs Python {sysconfig.get_python_version()} at {PYTHON}, which"
    (tmp_path / "root").mkdir()
    with machine(tmp_path / "root") as booted:

        def is_refused(package: str) -> None:
            shell(booted, f"mv {PYTHON} {PYTHON}.kept")
            for fault, reason in faults.items():
                said = shell(booted, f"{fault}; ! {APT} install {package} 2>&1")
                assert re.search(f"{re.escape(needs)} .*{reason}", said), said
                shell(booted, f"rm -f {PYTHON}")
            shell(booted, f"mv {PYTHON}.kept {PYTHON}")

        is_refused(put(as_installed(booted), older))
        assert shell(booted, "ls -d /usr/lib/zkd /etc/zkd 2>/dev/null || id zkd || true") == ""

        shell(booted, f"{APT} install /tmp/{older.name}")
        is_refused(put(booted, newer))
        assert shell(booted, "dpkg-query -Wf '${Version} ${db:Status-Abbrev}' zkd").split() == [
            f"{OLDER}-1",
            "ii",
        ]
        assert (version(booted), len(starts(booted))) == (OLDER, 1)


def test_an_upgrade_keeps_the_plugins_of_another_python(newer: Path, tmp_path: Path) -> None:
    """The manual of 1.3.0 installs plugins by pip, into the directory of that package's Python."""
    (tmp_path / "root").mkdir()
    with machine(tmp_path / "root") as booted:
        package = put(as_installed(booted), newer)
        assert "plugins" not in shell(booted, f"{APT} install {package} 2>&1")
        old = "/usr/lib/zkd/lib/python3.11"

        def upgrade_with(*wheels: Path) -> str:
            for one in wheels:
                shell(booted, f"python3 -m zipfile -e {put(booted, one)} {old}/site-packages")
            return shell(booted, f"{APT} reinstall {package} 2>&1")

        assert not logs_in_by_badge(booted)
        said = upgrade_with(*badge(tmp_path), wheel(tmp_path, "fast", tag="cp311-cp311-any"))
        assert logs_in_by_badge(booted)
        assert re.search(r"package:\s+fast 1 is not supported.*\s+Run .* --replace", said), said
        shell(booted, f"test ! -e {old}; zkd install-plugins --replace /tmp/badge*.whl")

        said = upgrade_with(wheel(tmp_path, "late"))
        assert re.search(f"libraries: late-1\\s+.*zkd install-plugins.*{old}", said), said
        assert "may not work" not in said
        assert logs_in_by_badge(booted)


@pytest.mark.parametrize(
    ("other", "reason"),
    [
        ("mkdir -p /etc/zookeeper/conf; touch /etc/zookeeper/conf/zoo.cfg", "is installed"),
        (
            "systemd-run -u other python3 -m http.server 2181 -d /var/empty;"
            "until ss -Hltn | grep :2181; do sleep 0.1; done",
            "port 2181 is in use",
        ),
    ],
    ids=["installed", "running"],
)
def test_the_package_leaves_the_port_to_apache_zookeeper(
    newer: Path, tmp_path: Path, other: str, reason: str
) -> None:
    (tmp_path / "root").mkdir()
    with machine(tmp_path / "root") as booted:
        shell(as_installed(booted), other)
        package = put(booted, newer)
        assert reason in shell(booted, f"{APT} install {package} 2>&1")
        state = "systemctl show -P UnitFileState -P ActiveState zkd | sort | xargs"
        assert shell(booted, state) == "disabled inactive"
        shell(booted, f"{APT} reinstall {package}")
        assert shell(booted, state) == "disabled inactive"
        shell(booted, "systemctl enable --now zkd")
        assert shell(booted, state) == "enabled inactive"  # and not waiting for another try
        booted.until("journalctl -u zkd", reason)
        shell(booted, "sed -i s/2181/2182/ /etc/zkd/zoo.cfg; systemctl start zkd")
        assert version(booted, 2182) == __version__


def test_the_package_takes_over_from_units_in_etc(newer: Path, tmp_path: Path) -> None:
    (tmp_path / "root").mkdir()
    with machine(tmp_path / "root") as booted:
        shell(as_installed(booted), f"{APT} install {put(booted, newer)}")
        shell(booted, "cp /lib/systemd/system/zkd.service /etc/systemd/system")
        shell(booted, "systemctl daemon-reload; systemctl reenable zkd")
        warning = shell(booted, "zkd install-service /etc/zkd/zoo.cfg 2>&1 >/dev/null")
        shell(booted, warning.partition("\n")[2])
        link = shell(booted, "realpath -e /etc/systemd/system/multi-user.target.wants/zkd.service")
        assert link.endswith("/lib/systemd/system/zkd.service")


@contextlib.contextmanager
def three_machines(folder: Path) -> Iterator[list[Machine]]:
    """zk1 to zk3, on a bridge in zk1. `folder`/ssh reaches them."""
    (folder / "ssh").write_text(SSH)
    (folder / "ssh").chmod(0o755)
    with network(folder, ("zk1", "zk2", "zk3")) as machines:
        yield list(machines.values())


def play(folder: Path, package: Path, **variables: object) -> subprocess.CompletedProcess[str]:
    """Run the playbook on the machines that `three_machines` has made in `folder`."""
    settings = {
        "ANSIBLE_HOME": str(folder / "ansible"),
        "ANSIBLE_SSH_EXECUTABLE": str(folder / "ssh"),
        "ANSIBLE_SSH_TRANSFER_METHOD": "piped",
        "ANSIBLE_PIPELINING": "1",
        "ANSIBLE_REMOTE_USER": "root",
        "ANSIBLE_PYTHON_INTERPRETER": "/usr/bin/python3",
        "LC_ALL": "C.UTF-8",
    }
    extra = json.dumps({"zkd_deb": str(package), **variables})
    return subprocess.run(
        ["ansible-playbook", "-i", "inventory.ini", "zkd.yaml", "-e", extra],
        cwd=ROOT / "conf/ansible",
        env=os.environ | settings,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


@pytest.mark.needs("ansible")
def test_the_playbook_installs_three_servers_and_restarts_one_at_a_time(
    older: Path, newer: Path, tmp_path: Path
) -> None:
    with three_machines(tmp_path) as machines:
        done = play(tmp_path, older)
        assert done.returncode == 0, done.stdout
        assert [len(starts(one)) for one in machines] == [1, 1, 1]
        shell(machines[0], "zkd shell -s zk2:2181 create /kept yes")

        settings = {"maxClientCnxns": 77, "extendedTypesEnabled": True}
        done = play(tmp_path, newer, zkd_settings=settings)
        assert done.returncode == 0, done.stdout
        assert [version(one) for one in machines] == [__version__] * 3
        assert [len(starts(one)) for one in machines] == [2, 2, 2]
        for before, after in itertools.pairwise(machines):
            serving = shell(before, "systemctl show -P ActiveEnterTimestamp --timestamp=unix zkd")
            assert int(serving.lstrip("@")) * 10**6 < starts(after)[-1]
        assert shell(machines[2], "zkd shell get /kept") == "yes"

        done = play(tmp_path, newer, zkd_settings=settings)
        assert done.stdout.count("changed=0") == 3, done.stdout

        done = play(tmp_path, newer, zkd_settings={"maxClientCnxn": 77})
        assert done.returncode != 0
        assert "unknown key maxClientCnxn" in done.stdout
        assert [len(starts(one)) for one in machines] == [2, 2, 2]


@pytest.mark.needs("ansible")
def test_a_plugin_of_the_playbook_still_runs_after_the_upgrade(
    older: Path, newer: Path, tmp_path: Path
) -> None:
    """The plugin is a wheel of the control node. Its library is a name for the hosts' pip."""
    plugin, library = badge(tmp_path)
    settings = {"authProvider.1": "plugin:badge"}

    def play_with(package: Path, *plugins: object) -> subprocess.CompletedProcess[str]:
        return play(tmp_path, package, zkd_plugins=list(map(str, plugins)), zkd_settings=settings)

    def count_starts() -> list[int]:
        return [len(starts(one)) for one in machines]

    with three_machines(tmp_path) as machines:
        for one in machines:
            put(one, library)
            shell(one, r"printf '[global]\nno-index = yes\nfind-links = /tmp\n' > /etc/pip.conf")
        done = play_with(older, plugin, "badge-ids>=1")
        assert done.returncode == 0, done.stdout
        assert count_starts() == [1, 1, 1]
        assert all(map(logs_in_by_badge, machines))

        shell(machines[0], f"{APT} install {put(machines[0], newer)}; zkd status --wait 60")
        assert version(machines[0]) == __version__
        assert logs_in_by_badge(machines[0])
        done = play_with(newer, plugin, "badge-ids>=1")
        assert done.returncode == 0, done.stdout
        assert [version(one) for one in machines] == [__version__] * 3
        assert count_starts() == [3, 2, 2]
        assert all(map(logs_in_by_badge, machines))

        done = play_with(newer, plugin, "badge-ids>=1")
        assert done.stdout.count("changed=0") == 3, done.stdout

        done = play_with(newer, plugin, wheel(tmp_path, "greedy", requires=("click<1",)))
        assert done.returncode != 0
        assert "nothing was changed" in done.stdout
        done = play_with(newer)
        assert done.returncode != 0
        assert "auth.badge cannot be used" in done.stdout
        assert count_starts() == [3, 2, 2]

        done = play_with(newer, plugin)
        assert done.returncode == 0, done.stdout
        assert count_starts() == [4, 3, 3]
        assert all(map(logs_in_by_badge, machines))
