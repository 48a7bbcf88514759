"""Hosts for the Debian package: each has its own systemd, files and network namespace."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.project.systemd.machine import ROOT, Machine

PYTHON = Path(sys.executable).resolve()
"""The package's Python. The hosts have it, because their files are this machine's."""
APT = "DEBIAN_FRONTEND=noninteractive apt-get -y -qq"
LOGIN = {"PATH": "/usr/sbin:/usr/bin", "HOME": "/root", "LANG": "C.UTF-8", "COLUMNS": "160"}
"""The environment of root's shell."""

# A process boots one machine at most.
_BOOT = """
import pathlib, sys
from tests.project.systemd.machine import machine
with machine(pathlib.Path(sys.argv[1])) as booted:
    print(booted.enter[2], flush=True)
    sys.stdin.read()
"""
# Every host has the same key, as a host and for root, and trusts that key alone.
_SSHD = r"""
for package in /tmp/openssh-server_*.deb /tmp/libwrap0_*.deb; do dpkg -x $package /opt/sshd; done
rm -rf /root/.ssh; mkdir -p /root/.ssh /run/sshd; cd /root/.ssh
install -m 600 /tmp/key id_ed25519
cp /tmp/key.pub authorized_keys
echo "* $(cat /tmp/key.pub)" > known_hosts
id sshd || useradd --system sshd
usermod -p '*' root
printf '%s\n' 'HostKey /root/.ssh/id_ed25519' 'Subsystem sftp internal-sftp' \
  'PasswordAuthentication no' > /opt/sshd/config
systemd-run -p Type=notify -u sshd-of-test -E LD_LIBRARY_PATH="$(echo /opt/sshd/usr/lib/*-gnu)" \
  /opt/sshd/usr/sbin/sshd -D -f /opt/sshd/config
"""


def build(sources: Path, folder: Path, **environment: str) -> Path:
    command = [sources / "conf/debian/build", folder]
    environment = {**os.environ, "PYTHON": str(PYTHON), **environment}
    done = subprocess.run(command, capture_output=True, text=True, env=environment)
    assert done.returncode == 0, done.stderr[-5000:]
    return Path(done.stdout.strip())


def as_installed(booted: Machine, *, apache: bool = False) -> Machine:
    """Without the tests' zkd and Apache ZooKeeper, and without what an image for containers
    changes in Debian."""
    booted.run("rm -f /usr/bin/zkd /usr/sbin/policy-rc.d /etc/dpkg/dpkg.cfg.d/docker*")
    booted.run("rm -rf /etc/apt/sources.list* /etc/pip.conf /etc/xdg/pip")
    if not apache:
        booted.run("rm -rf /etc/zookeeper")
    return booted


def shell(booted: Machine, command: str) -> str:
    """Run a line of bash with the environment of a new login, and without a limit of time."""
    clean = ["env", "-i", "--chdir=/root", *(f"{name}={text}" for name, text in LOGIN.items())]
    done = subprocess.run(
        [*booted.enter, *clean, "bash", "-ec", command],
        capture_output=True,
        text=True,
        stdin=subprocess.DEVNULL,
    )
    if done.returncode:
        journal = booted.told("journalctl -n 80 -u 'zkd*'")
        pytest.fail(f"{command}\n{done.stdout}{done.stderr}\n{journal}")
    return done.stdout.strip()


def everywhere(machines: Iterable[Machine], command: str) -> list[str]:
    """`shell` on all these machines at the same time."""
    with ThreadPoolExecutor() as pool:
        return list(pool.map(lambda one: shell(one, command), machines))


def put(booted: Machine, file: Path) -> str:
    """Copy a file to the machine; its path there."""
    with file.open("rb") as source:
        subprocess.run(
            [*booted.enter, "sh", "-c", f"cat > /tmp/{file.name}"], stdin=source, check=True
        )
    return f"/tmp/{file.name}"


@contextlib.contextmanager
def network(
    folder: Path, names: Sequence[str], *, apache: bool = False
) -> Iterator[dict[str, Machine]]:
    """Machines with these host names, on a bridge in the first. Nothing else is reachable."""
    addresses = {name: f"198.18.0.{n}" for n, name in enumerate(names, 1)}
    with contextlib.ExitStack() as stack:
        machines: dict[str, Machine] = {}
        for name, address in addresses.items():
            (folder / name / "root").mkdir(parents=True)
            command = [sys.executable, "-c", _BOOT, str(folder / name / "root")]
            booting = subprocess.Popen(
                command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE
            )
            first = int(stack.enter_context(booting).stdout.readline())
            (folder / f"{name}.pid").write_text(str(first))
            booted = machines[name] = as_installed(Machine(first), apache=apache)
            # Each machine resolves its own name as Debian's installer sets it up.
            known = {"localhost": "127.0.0.1"} | addresses | {name: "127.0.1.1"}
            hosts = "\n".join(f"{number} {host}" for host, number in known.items())
            booted.run(f"echo '{hosts}' > /etc/hosts; hostname {name}")
            if name == names[0]:
                booted.run("ip link add eth0 type bridge")
            else:
                bridge = machines[names[0]]
                cable = f"ip link add to-{name} type veth peer name eth0 netns {first}"
                subprocess.run([*bridge.enter[:3], "--net", *cable.split()], check=True)
                bridge.run(f"ip link set to-{name} master eth0 up")
            booted.run(f"ip addr add {address}/24 dev eth0; ip link set eth0 up")
        yield machines


def start_sshd(machines: Mapping[str, Machine], folder: Path) -> None:
    """Let root reach every machine from every other by OpenSSH. The server's package is only
    unpacked, and only on these machines: an installation would start it on the real machine."""
    folder.mkdir()
    for command in (
        "apt-get download -qq openssh-server libwrap0",
        "ssh-keygen -qN '' -t ed25519 -f key",
    ):
        subprocess.run(command, shell=True, cwd=folder, check=True, capture_output=True)
    for booted in machines.values():
        for file in folder.iterdir():
            put(booted, file)
    everywhere(machines.values(), _SSHD)
